//! Errors while a pipeline runs.

codes! {
    IO_FAILED = "E0801", "io-failed", Error;
    /// No file matches the path of a source.
    NO_INPUT = "E0802", "no-input", Error;
    /// A file cannot be read as the type of its source.
    BAD_INPUT = "E0803", "bad-input", Error;
    /// The columns of a file differ from its contract in a way that `@drift` does not allow.
    DRIFTED = "E0804", "drifted", Error;
    /// A rule with `on_fail=fail` was broken, or a threshold or assertion failed.
    RULE_FAILED = "E0805", "rule-failed", Error;
    /// A `select` failed on the data.
    QUERY_FAILED = "E0806", "query-failed", Error;
    /// The row counts of a stage do not add up: a bug in the engine.
    ROWS_LOST = "E0807", "rows-lost", Error;
    SECRET_NOT_FOUND = "E0808", "secret-not-found", Error;
    OUTPUT_BUSY = "E0809", "output-busy", Error;
    INTERRUPTED = "E0810", "interrupted", Error;
    /// A library of the engine returned an error that has no specific code.
    ENGINE_FAILED = "E0811", "engine-failed", Error;
    /// The publish of an earlier run cannot be completed.
    UNFINISHED_COMMIT = "E0812", "unfinished-commit", Error;
    /// A file was changed while it was read.
    SOURCE_CHANGED = "E0813", "source-changed", Error;
    /// The journal of an interrupted publish would write to a location that this workspace may not
    /// write to.
    UNTRUSTED_JOURNAL = "E0814", "untrusted-journal", Error;
    /// A run could not publish all of its outputs. The next run completes this.
    INCOMPLETE_COMMIT = "E0815", "incomplete-commit", Error;
    /// Another writer changed an output's target during the commit.
    OUTPUT_CONFLICT = "E0816", "output-conflict", Error;
    /// A run finished, but the run log could not be written.
    NOT_LOGGED = "E0817", "not-logged", Error;
    /// `runi privacy decrypt` cannot decrypt a value.
    NOT_DECRYPTED = "E0818", "not-decrypted", Error;
    /// A run took longer than the `@timeout` of its scenario.
    TIMED_OUT = "E0819", "timed-out", Error;
    /// A `select` needs more memory than a run may use.
    OUT_OF_MEMORY = "E0820", "out-of-memory", Error;
    /// A step's slice exited before the run finished.
    SLICE_LOST = "E0821", "slice-lost", Error;
    /// The target of a sink does not accept its rows.
    SINK_REJECTED = "E0822", "sink-rejected", Error;
    /// The binary was built without a cargo feature that the operation needs.
    MISSING_FEATURE = "E0830", "missing-cargo-feature", Error;
    /// The key, a mask or a mask key of a sink differs from that of its stored rows.
    LAYOUT_CHANGED = "E0840", "layout-changed", Error;
    /// The state of a dataset no longer describes its rows.
    STATE_DIVERGED = "E0841", "state-diverged", Error;
    /// A run would delete rows that its write mode does not give it.
    DELETE_REJECTED = "E0842", "delete-rejected", Error;
    /// A full refresh would delete rows whose inputs are gone.
    REFRESH_INPUT_MISSING = "E0870", "refresh-input-missing", Error;
    /// The stored rows of a source have a label that the source's contract lacks.
    STORED_LABEL_LOST = "E0850", "stored-label-lost", Error;
    /// The state of a source's dataset, which has its labels, may not be read.
    STATE_UNREADABLE = "E0868", "state-unreadable", Error;
    /// `runi table mask` cannot mask the stored rows of a sink.
    NOT_MASKABLE = "E0851", "not-maskable", Error;
    /// A step of the scenario has produced rows that violate the key of a sink.
    DUPLICATE_KEYS = "E0852", "duplicate-keys", Error;
    /// The tombstones of a table cannot tell whether a row would undo a delete.
    CHANGE_TOO_LATE = "E0853", "change-too-late", Error;
    /// The checkpoint of `since=` belongs to another table, column or state of its source.
    SOURCE_REPLACED = "E0846", "source-replaced", Error;
    /// The checkpoint of `since=COLUMN` cannot tell new rows from those that were appended before.
    ROWS_AMBIGUOUS = "E0847", "ambiguous-rows", Error;
    /// A file was rewritten after `since=last` had read it, and cannot be loaded again.
    FILE_REWRITTEN = "E0848", "file-rewritten", Error;
    /// A new file of a `since=last` source repeats records that a sink appends from another file.
    FILE_COPIED = "E0854", "file-copied", Error;
    /// A driver and its executors cannot reach each other, or do not match.
    EXECUTORS_UNAVAILABLE = "E0880", "executors-unavailable", Error;
    /// A distributed job keeps failing for a reason other than its rows.
    DISTRIBUTED_JOB_FAILED = "E0881", "distributed-job-failed", Error;
    /// An executor cannot open a source or the staging area as the driver sees it.
    STORAGE_NOT_SHARED = "E0882", "storage-not-shared", Error;
    /// A file that a task has written was changed or deleted before the commit.
    PART_CHANGED = "E0883", "part-changed", Error;
    /// The key of a CDC stream's target is not a key of the source table.
    NOT_A_SOURCE_KEY = "E0849", "not-a-source-key", Error;
}
