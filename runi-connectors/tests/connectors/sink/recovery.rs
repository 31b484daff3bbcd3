//! Kills runs while they commit, and checks that all outputs come from the same run after the
//! recovery. The test binary runs itself as the child process.

use crate::sink::support::{
    arrow, commit_outputs, csv, delta, json, leftovers, open, opened, parquet, rows, schema, spec,
    sweep,
};
use crate::sink::tables::active_files;
use runi_connectors::file_connectors;
use runi_io::StorageError;
use runi_io::commit::{PendingRunRecord, RecoveredCommits, SweepReport};
use runi_io::run_log::RunLog;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, CommitOutcome, DynSink, PreparedCommit, SinkSpec, SinkWriter,
    TransactionalSink,
};
use runi_model::ir::{DataLocation, WriteMode};
use runi_model::record::{RunRecord, RunStatus};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use tempfile::{TempDir, tempdir};

const ROOT: &str = "RUNI_TEST_COMMIT_ROOT";
const STEP: &str = "RUNI_TEST_COMMIT_STEP";
/// A variable with a file outside of the workspace, which the child commits first.
const OUTSIDE: &str = "RUNI_TEST_COMMIT_OUTSIDE";

/// The child can die after its decision, and after each of the outputs.
const STEPS: usize = 1 + 6;

fn outputs() -> [DataLocation; 6] {
    [
        delta("out/table"),
        csv("out/a.csv"),
        parquet("out/b.parquet"),
        json("other/c.jsonl"),
        delta("appended"),
        arrow("out/d.arrow"),
    ]
}

fn staged(root: &Path, run: i64) -> Vec<BoxedStagedOutput> {
    let stage = |location: &DataLocation| {
        let mode = &if location.path == "appended" {
            WriteMode::Append
        } else {
            WriteMode::OVERWRITE
        };
        let mut sink = open(&SinkSpec {
            mode,
            ..spec(root, location, schema())
        })
        .unwrap();
        sink.write(&rows(run * 100, run * 100 + 10)).unwrap();
        sink.finish().unwrap()
    };
    outputs().iter().map(stage).collect()
}

/// The record of run 2.
fn record() -> RunRecord {
    let text = r#"{"run_id":"two","engine":"0","feature":"F","scenario":"S","slug":"s","environment":"dev","status":"succeeded",
        "started_at":"2026-01-01T00:00:00.000Z","finished_at":"2026-01-01T00:00:01.000Z","duration_ms":1000,"stages":[],"contracts":{},
        "lineage":[],"inputs":[],"outputs":[{"name":"a","path":"out/a.csv","bytes":1,"digest":"blake3:0","rows":10}]}"#;
    serde_json::from_str(text).unwrap()
}

/// The status and the numbers of written and conflicting outputs of run 2 in the run log.
fn logged(root: &Path) -> Vec<(RunStatus, usize, usize)> {
    let log = RunLog::at(root);
    assert_eq!(log.verify().unwrap(), []);
    let told = |record: RunRecord| {
        assert!(record.run_id == "two" && record.completed_at.is_some());
        (record.status, record.outputs.len(), record.unwritten.len())
    };
    log.records().unwrap().into_iter().map(told).collect()
}

fn killed() -> ! {
    let me = std::process::id().to_string();
    let _ = Command::new("kill").args(["-KILL", &me]).status();
    std::process::abort()
}

/// The local disk. The process dies after some steps of a commit.
#[derive(Debug)]
struct CrashingSink(Arc<AtomicUsize>, Arc<DynSink>);

impl CrashingSink {
    fn die_if_due(&self) {
        if self.0.load(Relaxed) == 1 {
            killed();
        }
    }
}

impl TransactionalSink for CrashingSink {
    type Prepared = PreparedCommit;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter>, StorageError> {
        self.1.begin(spec)
    }

    fn commit(&self, prepared: Vec<PreparedCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        let commit = |plan| {
            self.die_if_due();
            let commit_outcome = self.1.commit(vec![plan]).remove(0);
            self.0.fetch_sub(1, Relaxed);
            self.die_if_due();
            commit_outcome
        };
        prepared.into_iter().map(commit).collect()
    }
}

/// The child commits run 2 and is killed after a given step.
#[test]
#[ignore = "other tests start it as a child process"]
fn child_dies_while_it_commits() {
    let (Ok(root), Ok(step)) = (std::env::var(ROOT), std::env::var(STEP)) else {
        return;
    };
    let (step, mut staged) = (step.parse::<usize>().unwrap(), staged(Path::new(&root), 2));
    if let Ok(outside) = std::env::var(OUTSIDE) {
        let mut sink = opened(Path::new(&root), &csv(&outside)).unwrap();
        sink.write(&rows(200, 210)).unwrap();
        staged.insert(0, sink.finish().unwrap());
    }
    let steps_left = Arc::new(AtomicUsize::new(step));
    let connectors =
        file_connectors().map_sinks(|sink| Arc::new(CrashingSink(Arc::clone(&steps_left), sink)));
    let outputs = staged
        .into_iter()
        .map(|staged| ("out".to_owned(), staged))
        .collect();
    let result = runi_io::commit::commit_outputs(
        Path::new(&root),
        &connectors,
        outputs,
        &BatchIdentity::default(),
        Some(PendingRunRecord {
            record: record(),
            alerts: Vec::new(),
        }),
    );
    panic!("the child was not killed: {result:?}");
}

/// A workspace with the outputs of run 1, where run 2 was killed after `step` steps.
pub(crate) fn died_after(step: usize) -> TempDir {
    died_with(step, None)
}

/// [`died_after`], with an output outside of the workspace.
fn died_with(step: usize, outside: Option<&Path>) -> TempDir {
    let root = tempdir().unwrap();
    commit_outputs(root.path(), staged(root.path(), 1)).unwrap();
    let mut child = Command::new(std::env::current_exe().unwrap());
    child
        .args([
            "sink::recovery::child_dies_while_it_commits",
            "--exact",
            "--ignored",
        ])
        .env(ROOT, root.path())
        .env(STEP, step.to_string());
    if let Some(outside) = outside {
        child.env(OUTSIDE, outside);
    }
    let status = child
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .unwrap();
    assert_eq!(status.code(), None, "step {step}: the child was not killed");
    root
}

fn parts(table: &Path) -> usize {
    let names = std::fs::read_dir(table)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.ends_with(".parquet")).count()
}

/// The run of each output, according to its content.
fn runs(root: &Path) -> Vec<i64> {
    use arrow::array::AsArray;
    use arrow::datatypes::Int64Type;
    let first = |batch: arrow::array::RecordBatch| {
        batch
            .column(0)
            .as_primitive::<Int64Type>()
            .values()
            .to_vec()
    };
    let table = |path: &str| {
        let table = root.join(path);
        active_files(&table)
            .iter()
            .map(|part| first(crate::sink::support::read_parquet(&table.join(part)))[0] / 100)
            .collect::<Vec<_>>()
    };
    let text = |path: &str| std::fs::read_to_string(root.join(path)).unwrap();
    let csv = text("out/a.csv")
        .lines()
        .nth(1)
        .unwrap()
        .split(',')
        .next()
        .unwrap()
        .parse::<i64>()
        .unwrap()
        / 100;
    let json =
        serde_json::from_str::<serde_json::Value>(text("other/c.jsonl").lines().next().unwrap())
            .unwrap()["id"]
            .as_i64()
            .unwrap()
            / 100;
    let parquet = first(crate::sink::support::read_parquet(
        &root.join("out/b.parquet"),
    ))[0]
        / 100;
    let ipc = first(crate::sink::support::read_arrow(&root.join("out/d.arrow")))[0] / 100;
    let overwritten = table("out/table");
    assert_eq!(overwritten.len(), 1);
    // The appended table contains the rows of all runs. Use the last one.
    let appended = table("appended");
    assert_eq!(appended, (1..=appended.len() as i64).collect::<Vec<_>>());
    vec![
        csv,
        json,
        parquet,
        ipc,
        overwritten[0],
        appended.len() as i64,
    ]
}

fn assert_clean(root: &Path) {
    for directory in ["", "out", "other", "out/table", "appended"] {
        assert!(
            !root.join(directory).join(".runi-tmp").exists(),
            "{directory}: {:?}",
            leftovers(&root.join(directory))
        );
    }
    for directory in [".runi/tmp", ".runi/commits"] {
        assert_eq!(
            std::fs::read_dir(root.join(directory)).unwrap().count(),
            0,
            "{directory}"
        );
    }
    // All data files of a table are in its log.
    assert_eq!(
        (
            parts(&root.join("out/table")),
            parts(&root.join("appended"))
        ),
        (2, 2)
    );
}

fn recover(root: &Path) -> Result<RecoveredCommits, StorageError> {
    runi_io::commit::recover(root, &file_connectors())
}

/// The records have the time of the recovery, so they cannot be compared.
fn without_records(mut recovered: RecoveredCommits) -> RecoveredCommits {
    recovered.records.clear();
    recovered
}

/// The report after run 2 has been completed.
fn completed() -> RecoveredCommits {
    RecoveredCommits {
        completed: vec![record().slug],
        ..RecoveredCommits::default()
    }
}

/// The journal of run 2.
fn journal(root: &Path) -> PathBuf {
    std::fs::read_dir(root.join(".runi/commits"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path()
}

/// The run log after run 2 has been completed.
const COMPLETED: [(RunStatus, usize, usize); 1] = [(RunStatus::Succeeded, 6, 0)];

#[test]
fn an_interrupted_commit_is_completed_after_any_step() {
    for step in 1..=STEPS {
        let root = died_after(step);
        assert_eq!(
            without_records(sweep(root.path()).commits),
            completed(),
            "step {step}"
        );
        assert_eq!(runs(root.path()), [2; 6], "step {step}");
        assert_clean(root.path());
        assert_eq!(
            sweep(root.path()),
            SweepReport::default(),
            "step {step}: there is nothing left to recover"
        );
        assert_eq!(logged(root.path()), COMPLETED, "step {step}");
    }
}

#[test]
fn a_sink_completes_the_commit_before_it_writes() {
    for step in [1, 3, STEPS - 1] {
        let root = died_after(step);
        let sink = opened(root.path(), &arrow("out/d.arrow")).unwrap();
        assert_eq!(runs(root.path()), [2; 6], "step {step}");
        drop(sink);
        assert_eq!(logged(root.path()), COMPLETED, "step {step}");
    }
}

#[test]
fn another_workspace_completes_the_commit_before_it_writes() {
    let (root, other) = (died_after(3), tempdir().unwrap());
    let path = root.path().join("out/d.arrow");
    let sink = opened(other.path(), &arrow(path.to_str().unwrap())).unwrap();
    assert_eq!(runs(root.path()), [2; 6]);
    drop(sink);
    assert_eq!(logged(root.path()), COMPLETED);
}

#[test]
fn several_processes_can_recover_at_the_same_time() {
    let root = died_after(4);
    std::thread::scope(|scope| {
        let all: Vec<_> = (0..4)
            .map(|_| {
                scope.spawn(|| match opened(root.path(), &arrow("out/d.arrow")) {
                    Ok(_) => assert_eq!(runs(root.path()), [2; 6]),
                    Err(error) => assert!(matches!(error, StorageError::Busy { .. }), "{error}"),
                })
            })
            .collect();
        all.into_iter().for_each(|thread| thread.join().unwrap());
    });
    sweep(root.path());
    assert_eq!(runs(root.path()), [2; 6]);
    assert_eq!(logged(root.path()).len(), 1);
    assert_clean(root.path());
}

#[test]
fn an_output_that_was_changed_since_is_not_overwritten() {
    let root = died_after(1);
    std::fs::write(root.path().join("out/a.csv"), "newer").unwrap();
    // Somebody else commits to the table that run 2 overwrites.
    let log = root.path().join("out/table/_delta_log");
    let foreign = r#"{"commitInfo":{"timestamp":1,"operation":"WRITE"}}"#;
    std::fs::write(log.join("00000000000000000001.json"), foreign).unwrap();
    let conflicts = sweep(root.path()).commits.conflicts;
    let conflicts: Vec<_> = conflicts
        .iter()
        .map(|(slug, output)| (slug.as_str(), output.path.as_str()))
        .collect();
    assert_eq!(conflicts, [("s", "out/table"), ("s", "out/a.csv")]);
    assert_eq!(
        std::fs::read_to_string(root.path().join("out/a.csv")).unwrap(),
        "newer"
    );
    assert_eq!(
        std::fs::read_to_string(log.join("00000000000000000001.json")).unwrap(),
        foreign
    );
    assert!(!log.join("00000000000000000002.json").exists());
    assert_eq!(logged(root.path()), [(RunStatus::Failed, 4, 2)]);
    assert_eq!(sweep(root.path()), SweepReport::default());
}

#[test]
fn a_conflict_persists_until_it_is_logged() {
    let root = died_after(1);
    std::fs::write(root.path().join("out/a.csv"), "newer").unwrap();
    let log = root.path().join(".runi/runs");
    std::fs::write(&log, "no directory").unwrap();
    recover(root.path()).unwrap_err();
    std::fs::remove_file(log).unwrap();
    let conflicts = sweep(root.path()).commits.conflicts;
    assert_eq!(
        conflicts
            .iter()
            .map(|(_, output)| output.path.as_str())
            .collect::<Vec<_>>(),
        ["out/a.csv"]
    );
    assert_eq!(leftovers(&root.path().join("out")), Vec::<String>::new());
    assert_eq!(logged(root.path()), [(RunStatus::Failed, 5, 1)]);
}

#[test]
fn a_sweep_keeps_the_locks_of_other_workspaces() {
    let (other, location) = (tempdir().unwrap(), tempdir().unwrap());
    let outside = location.path().canonicalize().unwrap().join("bound.csv");
    let root = died_with(1, Some(&outside));
    // A run of the other workspace was killed too, before it could lock the same output.
    let names: Vec<_> = std::fs::read_dir(location.path().join(".runi-tmp"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    let output_lock = names
        .iter()
        .find(|path| path.to_str().unwrap().contains("lock-"))
        .unwrap();
    std::fs::create_dir_all(other.path().join(".runi/tmp")).unwrap();
    std::fs::write(
        other.path().join(".runi/tmp/list"),
        format!("{}\0", output_lock.display()),
    )
    .unwrap();
    sweep(other.path());
    assert!(output_lock.exists());
    drop(opened(other.path(), &csv(outside.to_str().unwrap())).unwrap());
    assert!(
        std::fs::read_to_string(&outside)
            .unwrap()
            .contains("\n200,"),
        "the publish is completed first"
    );
    assert_eq!(logged(root.path()), [(RunStatus::Succeeded, 7, 0)]);
}

#[test]
fn deleted_staged_rows_are_reported() {
    let root = died_after(1);
    std::fs::remove_dir_all(root.path().join("other/.runi-tmp")).unwrap();
    let conflicts = sweep(root.path()).commits.conflicts;
    assert_eq!(
        conflicts
            .iter()
            .map(|(_, output)| output.path.as_str())
            .collect::<Vec<_>>(),
        ["other/c.jsonl"]
    );
    assert_eq!(runs(root.path()), [2, 1, 2, 2, 2, 2]);
}

#[test]
fn a_commit_that_cannot_be_completed_is_an_error_and_nothing_is_lost() {
    let root = died_after(1);
    let (directory, aside) = (root.path().join("other"), root.path().join("aside"));
    std::fs::rename(&directory, &aside).unwrap();
    std::fs::write(&directory, "no directory").unwrap();
    for _ in 0..2 {
        let unfinished = recover(root.path()).unwrap().unfinished.remove(0);
        assert_eq!(unfinished.outputs.len(), 6);
        // The other files are committed, but the tables wait.
        assert_eq!(
            unfinished.missing,
            ["out/table", "other/c.jsonl", "appended"]
        );
        let error = opened(root.path(), &delta("appended")).unwrap_err();
        assert!(
            error.code() == "E0812" && error.to_string().contains(".runi/commits/"),
            "{error}"
        );
        assert!(error.to_string().contains("can be lost"), "{error}");
        assert!(opened(root.path(), &csv("out/unrelated.csv")).is_ok());
    }
    std::fs::remove_file(&directory).unwrap();
    std::fs::rename(&aside, &directory).unwrap();
    assert_eq!(recover(root.path()).unwrap().completed.len(), 1);
    assert_eq!(runs(root.path()), [2; 6]);
}

#[test]
fn only_a_sealed_journal_can_write_outside_of_the_workspace() {
    let other = tempfile::tempdir().unwrap();
    let outside = other.path().canonicalize().unwrap().join("bound.csv");
    for step in [1, 2] {
        std::fs::write(&outside, "before").unwrap();
        let root = died_with(step, Some(&outside));
        let there = std::fs::read(&outside).unwrap();
        assert_eq!(there == b"before", step == 1);
        let journal = journal(root.path());
        let text = std::fs::read_to_string(&journal).unwrap();
        let (decision, seal) = text.trim_end().split_once('\n').expect("a seal");
        let turned = format!(
            "{}{}",
            if seal.starts_with('0') { '1' } else { '0' },
            &seal[1..]
        );
        let moved = decision.replacen("bound.csv\"", "other.csv\"", 1);
        for forged in [
            decision.to_owned(),
            format!("{decision}\n"),
            format!("{decision}\n{turned}\n"),
            format!("{moved}\n{seal}\n"),
        ] {
            std::fs::write(&journal, forged).unwrap();
            let error = recover(root.path()).unwrap_err();
            assert_eq!(error.code(), "E0814", "{error}");
            assert!(
                error.to_string().contains(journal.to_str().unwrap()),
                "{error}"
            );
            assert!(matches!(
                opened(root.path(), &csv("out/a.csv")),
                Err(StorageError::Untrusted { .. })
            ));
        }
        assert_eq!(
            std::fs::read(&outside).unwrap(),
            there,
            "the file is unchanged"
        );
        // The seal is not valid in another workspace.
        let clone = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(clone.path().join(".runi/commits")).unwrap();
        std::fs::write(clone.path().join(".runi/commits/0"), &text).unwrap();
        assert_eq!(recover(clone.path()).unwrap_err().code(), "E0814");
        std::fs::write(&journal, &text).unwrap();
        assert_eq!(recover(root.path()).unwrap().completed.len(), 1);
        assert_eq!(runs(root.path()), [2; 6]);
        assert!(
            std::fs::read_to_string(&outside)
                .unwrap()
                .contains("\n200,")
        );
    }
}

#[test]
fn a_forged_table_path_is_rejected() {
    let other = tempfile::tempdir().unwrap();
    let root = died_after(2);
    let journal = journal(root.path());
    let text = std::fs::read_to_string(&journal).unwrap();
    for location in [
        other.path().to_str().unwrap().to_owned(),
        format!("file://{}", other.path().display()),
        "appended".to_owned(),
    ] {
        let mut decision: serde_json::Value =
            serde_json::from_str(text.lines().next().unwrap()).unwrap();
        decision["steps"][0]["plan"]["table"]["change"]["table"]["path"] = location.clone().into();
        std::fs::write(&journal, decision.to_string()).unwrap();
        assert_eq!(
            recover(root.path()).unwrap_err().code(),
            "E0814",
            "{location}"
        );
    }
    assert_eq!(std::fs::read_dir(other.path()).unwrap().count(), 0);
}

/// Changes the first step of the journal, which commits a Delta table, and drops the signature.
fn forge_table_step(root: &Path, forge: impl FnOnce(&mut serde_json::Value)) {
    let text = std::fs::read_to_string(journal(root)).unwrap();
    let mut decision: serde_json::Value =
        serde_json::from_str(text.lines().next().unwrap()).unwrap();
    forge(&mut decision["steps"][0]["plan"]["table"]);
    std::fs::write(journal(root), decision.to_string()).unwrap();
}

#[test]
#[cfg(unix)]
fn a_forged_file_name_cannot_leave_its_table() {
    let (root, other) = (died_after(1), tempdir().unwrap());
    let table = root.path().canonicalize().unwrap().join("out/table");
    let (payload, victim) = (table.join(".runi-tmp/x"), other.path().join("victim"));
    std::fs::write(&payload, "payload").unwrap();
    std::fs::write(&victim, "mine").unwrap();
    std::os::unix::fs::symlink(other.path(), table.join("day=1")).unwrap();

    for name in [
        victim.to_str().unwrap(),
        "../a.csv",
        "day=1/victim",
        "_delta_log",
    ] {
        forge_table_step(root.path(), |step| {
            step["change"]["vectors"]["files"] = serde_json::json!([[payload, name]]);
        });
        assert_eq!(recover(root.path()).unwrap_err().code(), "E0814", "{name}");
    }
    assert_eq!(std::fs::read_to_string(&victim).unwrap(), "mine");
    assert_eq!(runs(root.path()), [1; 6]);
}

#[test]
fn forged_numbers_that_are_out_of_range_are_rejected() {
    for (field, value) in [("version", u64::MAX), ("checkpoint_interval", 0)] {
        let root = died_after(1);
        forge_table_step(root.path(), |step| step[field] = value.into());
        assert_eq!(recover(root.path()).unwrap_err().code(), "E0814", "{field}");
    }
}

#[test]
fn another_workspace_is_only_recovered_with_a_signed_lock_and_journal() {
    let unsign_journal: fn(&Path) = |root| forge_table_step(root, |_| {});
    let unsign_locks: fn(&Path) = |root| {
        for entry in std::fs::read_dir(root.join("out/.runi-tmp")).unwrap() {
            let entry = entry.unwrap();
            if entry.file_name().to_string_lossy().starts_with("lock-") {
                std::fs::write(entry.path(), root.to_str().unwrap()).unwrap();
            }
        }
    };

    for unsign in [unsign_journal, unsign_locks] {
        let (root, other) = (died_after(1), tempdir().unwrap());
        unsign(root.path());
        let path = root.path().join("out/d.arrow");
        drop(opened(other.path(), &arrow(path.to_str().unwrap())).unwrap());
        assert_eq!(runs(root.path()), [1; 6]);

        // Its own workspace can still complete the commit.
        assert_eq!(without_records(recover(root.path()).unwrap()), completed());
        assert_eq!(runs(root.path()), [2; 6]);
    }
}

#[test]
fn the_journal_of_a_logged_run_changes_nothing() {
    let root = died_after(2);
    let journal = journal(root.path());
    let text = std::fs::read(&journal).unwrap();
    sweep(root.path());
    // The run log is written, but the journal is still there. Then somebody moves an output and
    // changes another one.
    std::fs::write(&journal, text).unwrap();
    std::fs::rename(
        root.path().join("out/b.parquet"),
        root.path().join("moved.parquet"),
    )
    .unwrap();
    std::fs::write(root.path().join("out/a.csv"), "newer").unwrap();
    assert_eq!(sweep(root.path()), SweepReport::default());
    assert!(!journal.exists() && !root.path().join("out/b.parquet").exists());
    assert_eq!(
        std::fs::read_to_string(root.path().join("out/a.csv")).unwrap(),
        "newer"
    );
    assert_eq!(logged(root.path()), COMPLETED);
}

#[test]
fn later_rows_of_the_same_sink_do_not_hide_a_commit() {
    let root = died_after(2);
    let journal = journal(root.path());
    let text = std::fs::read(&journal).unwrap();
    sweep(root.path());
    // Everything is committed, but the run is not logged. Then another run writes to all outputs.
    std::fs::remove_dir_all(root.path().join(".runi/runs")).unwrap();
    commit_outputs(root.path(), staged(root.path(), 3)).unwrap();
    std::fs::write(&journal, text).unwrap();
    assert_eq!(without_records(sweep(root.path()).commits), completed());
    assert_eq!(runs(root.path()), [3; 6], "no file of a table is missing");
}

#[test]
fn an_incomplete_journal_is_ignored() {
    let root = died_after(1);
    let journal = journal(root.path());
    let text = std::fs::read(&journal).unwrap();
    std::fs::write(&journal, &text[..text.len() / 2]).unwrap();
    assert_eq!(sweep(root.path()).commits, RecoveredCommits::default());
    assert_eq!(runs(root.path()), [1; 6]);
    for directory in [".runi/commits", ".runi/tmp"] {
        assert_eq!(
            std::fs::read_dir(root.path().join(directory))
                .unwrap()
                .count(),
            0,
            "{directory}"
        );
    }
}

/// The temporary directories below these directories.
fn temporary(root: &Path, locations: &[&str]) -> Vec<String> {
    locations
        .iter()
        .filter(|location| root.join(location).join(".runi-tmp").exists())
        .map(|location| (*location).to_owned())
        .collect()
}

#[test]
fn unrecoverable_staged_rows_are_removed() {
    let location = tempdir().unwrap();
    let outside = location.path().canonicalize().unwrap().join("bound.csv");
    for step in 1..=STEPS {
        let root = died_with(step, Some(&outside));
        // Without the journal, the decision of the killed run is lost.
        std::fs::remove_dir_all(root.path().join(".runi")).unwrap();
        assert_eq!(sweep(root.path()), SweepReport::default());
        commit_outputs(root.path(), staged(root.path(), 3)).unwrap();
        drop(opened(root.path(), &csv(outside.to_str().unwrap())).unwrap());
        assert_eq!(
            temporary(root.path(), &["", "out", "other", "out/table", "appended"]),
            Vec::<String>::new(),
            "step {step}"
        );
        assert_eq!(
            temporary(location.path(), &[""]),
            Vec::<String>::new(),
            "step {step}"
        );
    }
}

#[test]
fn a_moved_workspace_completes_its_commit() {
    let location = tempdir().unwrap();
    let outside = location.path().canonicalize().unwrap().join("bound.csv");
    for step in [1, 2, 4, STEPS] {
        let home = tempdir().unwrap();
        let (root, moved) = (died_with(step, Some(&outside)), home.path().join("moved"));
        std::fs::rename(root.path(), &moved).unwrap();
        // Another workspace cannot know whether the first one still exists, perhaps on another
        // machine.
        let other = tempdir().unwrap();
        drop(opened(other.path(), &csv(outside.to_str().unwrap())).unwrap());
        assert_eq!(
            without_records(sweep(&moved).commits),
            completed(),
            "step {step}"
        );
        assert_eq!(runs(&moved), [2; 6], "step {step}");
        assert!(
            std::fs::read_to_string(&outside)
                .unwrap()
                .contains("\n200,"),
            "step {step}"
        );
        assert_clean(&moved);
        assert_eq!(logged(&moved), [(RunStatus::Succeeded, 7, 0)]);
        std::fs::remove_file(&outside).unwrap();
    }
}

#[test]
#[cfg(unix)]
fn a_workspace_that_was_restored_to_its_own_path_completes_its_commit() {
    for step in [1, 2, 4] {
        let (root, home) = (died_after(step), tempdir().unwrap());
        let backup = home.path().join("backup");
        let mut copy = Command::new("cp");
        copy.arg("-a").args([root.path(), backup.as_path()]);
        assert!(copy.status().unwrap().success());
        std::fs::remove_dir_all(root.path()).unwrap();
        std::fs::rename(&backup, root.path()).unwrap();

        assert_eq!(
            without_records(sweep(root.path()).commits),
            completed(),
            "step {step}"
        );
        assert_eq!(runs(root.path()), [2; 6], "step {step}");
    }
}

#[test]
#[cfg(unix)]
fn a_copy_of_a_workspace_completes_a_commit_only_inside_of_itself() {
    let location = tempdir().unwrap();
    let outside = location.path().canonicalize().unwrap().join("bound.csv");
    let copied = |root: &Path, home: &Path| {
        // Like a move to another disk, this keeps the times of the files.
        assert!(
            Command::new("cp")
                .arg("-a")
                .args([root, &home.join("copy")])
                .status()
                .unwrap()
                .success()
        );
        home.join("copy")
    };
    let (root, home) = (died_after(3), tempdir().unwrap());
    let copy = copied(root.path(), home.path());
    assert_eq!(without_records(sweep(&copy).commits), completed());
    assert_eq!(runs(&copy), [2; 6]);
    assert_ne!(
        runs(root.path()),
        [2; 6],
        "the first workspace is unchanged"
    );
    assert_eq!(sweep(root.path()).commits.completed.len(), 1);

    let (root, home) = (died_with(1, Some(&outside)), tempdir().unwrap());
    let copy = copied(root.path(), home.path());
    let error = recover(&copy).unwrap_err();
    let first = root.path().canonicalize().unwrap();
    let parts = [
        "bound.csv",
        "from which this one was copied",
        first.to_str().unwrap(),
        "delete it",
    ];
    assert!(
        error.code() == "E0814" && parts.iter().all(|part| error.to_string().contains(part)),
        "{error}"
    );
    std::fs::remove_dir_all(root.path()).unwrap();
    assert_eq!(
        recover(&copy).unwrap().completed.len(),
        1,
        "now it is a move"
    );
}
