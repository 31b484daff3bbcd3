//! Differences between a scenario and the stored state, each with the command that resolves it.

use super::DatasetSpec;
use crate::error::{ErrorCategory, StorageError};
use runi_model::diagnostics::run::{
    CHANGE_TOO_LATE, DELETE_REJECTED, LAYOUT_CHANGED, STATE_DIVERGED,
};
use runi_model::interval::Interval;
use runi_model::text::{plural, quoted};

/// Why a load would lose, duplicate or expose rows. Nothing has been changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateConflict {
    #[error(
        "its rows are unique by {}, but the key is now {}, so one new row could replace several",
        quoted(stored),
        quoted(planned)
    )]
    KeyChanged {
        stored: Vec<String>,
        planned: Vec<String>,
    },

    #[error(
        "its rows were loaded without the key {}, so it may have duplicates that no load removes",
        quoted(key)
    )]
    KeyAdded { key: Vec<String> },

    #[error("`{column}` is now part of the key, but is null in the rows from before it was added")]
    KeyIncomplete { column: String },

    #[error(
        "the key column `{column}` was loaded as `{stored}`, but is now `{planned}`, so new rows \
         may not match the stored ones"
    )]
    KeyRetyped {
        column: String,
        stored: String,
        planned: String,
    },

    #[error("`{column}` now has a mask, but the stored rows are not masked")]
    MaskAdded { column: String },

    #[error("the stored values of `{column}` have a different mask")]
    MaskChanged { column: String },

    #[error("the stored values of `{column}` were masked with a different key")]
    MaskKeyChanged { column: String },

    #[error("it was restored or replaced, so `{column}` may have values from before its mask")]
    MaskUndone { column: String },

    #[error(
        "`[lineage] records` or `metadata=` has changed, so new files would have other columns \
         than the stored ones"
    )]
    MetadataColumnsChanged,

    #[error(
        "rows were erased from it, and it was changed or restored since, so this run could load \
         them again"
    )]
    ErasureUndone,

    #[error("Runi has loaded rows into it, but its state is missing or damaged")]
    StateLost,

    #[error("it has rows but no state, so it may already have those of this scenario")]
    UnknownRows,

    #[error("it has rows that are older than its state, and may include those of this scenario")]
    NotAdopted,

    #[error(
        "it was restored, renamed or replaced, has lost its last load, or was rewritten by another \
         tool and has no log that shows how, so its state may no longer describe its rows"
    )]
    Diverged,

    /// [`Self::Diverged`], for a scenario whose checkpoint skips the described `input`.
    #[error("{}, and {input} would not be read again", StateConflict::Diverged)]
    CheckpointInDoubt { input: String },

    #[error("its rows were loaded without `since=`, so it has no checkpoint")]
    MissingCheckpoint,

    #[error(
        "the rows of the last load must be replaced, but either they were loaded with another \
         `mode`, or another tool has rewritten them"
    )]
    LoadNotFound,

    #[error(
        "this interval was loaded with another `mode` or `@interval`, so its rows cannot be replaced"
    )]
    IntervalsChanged,

    #[error(
        "its rows were appended before `since=` or `@interval` was added or removed, so they \
         would be appended again"
    )]
    BatchingChanged,

    #[error(
        "it may already have this batch, which cannot be compared with the last one because this \
         or an upstream scenario has not hashed its inputs"
    )]
    BatchUnknown { has_same_count: bool },

    #[error(
        "it has rows of {}, which may be an earlier name of this scenario, so they could be \
         appended again or left behind",
        quoted(writers)
    )]
    NewWriter { writers: Vec<String> },

    #[error(
        "it has intervals of an unknown writer, which may be this scenario under another name or \
         with another `@interval`, so their rows could be appended again or left behind"
    )]
    UnknownWriter,

    #[error("it belongs to the workspace `{workspace}`, whose rows this run would overwrite")]
    OtherOwner { workspace: String },

    #[error("another tool has written its rows, and this run would overwrite them")]
    ForeignRows,

    #[error(
        "this run would overwrite it and drop {}, which another tool or sink has written",
        quoted(columns)
    )]
    ForeignColumns { columns: Vec<String> },

    #[error(
        "the scenario builds on its previous output, in which {first} was computed before an \
         earlier interval was loaded"
    )]
    PreviousOutdated { first: Interval },

    #[error("the scenario builds on its previous output, which lacks the intervals from {first}")]
    IntervalSkipped { first: Interval },

    #[error(
        "it was loaded without a materialized step whose files are left from an earlier \
         `@materialize`, so they could undo corrections"
    )]
    StepBypassed,

    #[error(
        "it stores a materialized step of `{scenario}`, and another tool has changed its rows, \
         which the later steps would take for the step's results"
    )]
    StepModified { scenario: String },

    #[error("its intervals were loaded in another time zone, so new ones would not adjoin them")]
    ZoneChanged,

    #[error("some rows are older than the changes that it remembers, and could undo one")]
    TombstonesExpired,

    #[error(
        "some rows are older than an update that was filtered out or quarantined, but is dated in \
         the future"
    )]
    FutureRetraction,

    #[error(
        "it would ignore a row of a change data feed, because an earlier run has removed that key \
         with a higher ordering value"
    )]
    ReinsertIgnored,

    #[error(
        "its deletes were recorded for another key, ordering column or mask key, by another \
         scenario or before an edit, so a late row could undo one"
    )]
    TombstonesUnusable,

    #[error("another run has written to it since this one started")]
    ConcurrentRun,

    #[error("this run would leave it empty by deleting {}", plural(*rows, "row"))]
    WouldEmpty { rows: u64 },

    #[error("this run would leave it empty, because all of its new rows were quarantined")]
    AllQuarantined,

    #[error("this run would delete rows that another interval or scenario has loaded")]
    IntervalsOverlap,

    #[error(
        "this interval has {stored} rows that the state does not record, and this run would \
         replace them with only {loaded}"
    )]
    WouldShrink { stored: u64, loaded: u64 },

    #[error(
        "this run would empty an interval with {} that is only reloaded because the code or a \
         key has changed, and that the sources may have purged",
        plural(*rows, "row")
    )]
    WouldEmptyInterval { rows: u64 },

    #[error(
        "this run would empty an interval with {}, which the sources may have purged",
        plural(*rows, "row")
    )]
    IntervalPurged { rows: u64 },

    #[error(
        "this interval has {} from other sources, and this run would replace them with only \
         {loaded}",
        plural(*stored, "row")
    )]
    SourcesReplaced { stored: u64, loaded: u64 },

    #[error(
        "this interval has {} from before a key or its time column changed, and this run would \
         replace them with only {loaded}, although the sources may have purged the others",
        plural(*stored, "row")
    )]
    BasisChanged { stored: u64, loaded: u64 },

    #[error("it was loaded with `mode=history`, and another mode would not preserve its versions")]
    HistoryReplaced,

    #[error(
        "this run would change or delete {} that other code has loaded",
        plural(*versions, "stored version")
    )]
    VersionsRewritten { versions: u64 },

    #[error(
        "this interval may no longer have some of the changes that it has loaded before, and a \
         history cannot take them back"
    )]
    ChangesWithdrawn,

    #[error(
        "this run deletes rows, and a foreign key with `on delete` would also delete or change \
         rows of the table `{table}`"
    )]
    Cascade { table: String },

    #[error(
        "it has adopted partitions that this run does not replace, and the state does not record \
         whether they have earlier rows of this interval"
    )]
    PartitionsUnknown,

    #[error("some of its data files are missing or truncated, so it cannot be read")]
    FilesMissing,

    /// At least two conflicts. `--adopt` would resolve them all at once, so the user must see each.
    #[error("{}", join_conflicts(.0))]
    Several(Vec<StateConflict>),
}

fn join_conflicts(conflicts: &[StateConflict]) -> String {
    let clauses: Vec<String> = conflicts.iter().map(ToString::to_string).collect();
    clauses.join("; also, ")
}

impl StateConflict {
    /// Fails with all `conflicts`, if there are any. The first determines the error code.
    pub(super) fn reject_all(mut conflicts: Vec<Self>) -> Result<(), Self> {
        if conflicts.len() > 1 {
            return Err(Self::Several(conflicts));
        }
        conflicts.pop().map_or(Ok(()), Err)
    }

    /// The error of the run, with a next step. Only a concurrent run is transient.
    #[must_use]
    pub fn into_error(self, sink: &str, spec: &DatasetSpec) -> StorageError {
        if self == Self::ConcurrentRun {
            return StorageError::ConcurrentRun {
                sink: sink.to_owned(),
            };
        }

        StorageError::External {
            code: self.code(),
            category: ErrorCategory::Data,
            message: format!(
                "cannot write to sink `{sink}`: {self}; {}",
                self.next_step(spec)
            ),
        }
    }

    fn code(&self) -> &'static str {
        match self {
            Self::Several(conflicts) => conflicts.first().map_or(STATE_DIVERGED.id, Self::code),
            Self::KeyChanged { .. }
            | Self::KeyAdded { .. }
            | Self::KeyIncomplete { .. }
            | Self::KeyRetyped { .. }
            | Self::MaskAdded { .. }
            | Self::MaskChanged { .. }
            | Self::MaskUndone { .. }
            | Self::MetadataColumnsChanged
            | Self::MaskKeyChanged { .. } => LAYOUT_CHANGED.id,
            Self::StateLost
            | Self::ConcurrentRun
            | Self::PartitionsUnknown
            | Self::FilesMissing
            | Self::ErasureUndone
            | Self::UnknownRows
            | Self::NotAdopted
            | Self::BatchingChanged
            | Self::BatchUnknown { .. }
            | Self::ZoneChanged
            | Self::StepBypassed
            | Self::StepModified { .. }
            | Self::ChangesWithdrawn
            | Self::IntervalSkipped { .. }
            | Self::PreviousOutdated { .. }
            | Self::OtherOwner { .. }
            | Self::ForeignRows
            | Self::ForeignColumns { .. }
            | Self::NewWriter { .. }
            | Self::UnknownWriter
            | Self::Diverged
            | Self::CheckpointInDoubt { .. }
            | Self::MissingCheckpoint
            | Self::LoadNotFound
            | Self::IntervalsChanged => STATE_DIVERGED.id,
            Self::TombstonesExpired
            | Self::FutureRetraction
            | Self::ReinsertIgnored
            | Self::TombstonesUnusable => CHANGE_TOO_LATE.id,
            Self::WouldEmpty { .. }
            | Self::AllQuarantined
            | Self::IntervalsOverlap
            | Self::WouldShrink { .. }
            | Self::WouldEmptyInterval { .. }
            | Self::IntervalPurged { .. }
            | Self::SourcesReplaced { .. }
            | Self::BasisChanged { .. }
            | Self::HistoryReplaced
            | Self::VersionsRewritten { .. }
            | Self::Cascade { .. } => DELETE_REJECTED.id,
        }
    }

    /// `--full-refresh` is safe to paste: without `--yes`, it only counts the rows to delete.
    #[expect(clippy::too_many_lines, reason = "one match arm per conflict")]
    fn next_step(&self, spec: &DatasetSpec) -> String {
        let scenario = &spec.scenario;
        let refresh = format!("reload it with `runi run {scenario} --full-refresh`");

        // Without the flag that has resolved an earlier error, that error would come back.
        let run = if spec.accepts_gaps {
            format!("runi run {scenario} --accept-gaps")
        } else {
            format!("runi run {scenario}")
        };
        let adopt = format!("`{run} --adopt`");

        match self {
            Self::Several(conflicts) => Self::common_next_step(conflicts, spec, &refresh),
            Self::PartitionsUnknown => {
                format!("delete those that do, if any, and add `--force`; or {refresh}")
            }
            Self::StepBypassed => "delete the directories of the scenario's materialized steps, \
                 which `runi ls` lists, including their state in `_runi`, and run it again"
                .to_owned(),
            Self::StepModified { scenario } => format!(
                "reload the scenario with `runi run {scenario} --full-refresh`; if the rows were \
                 added on purpose, keep them with `runi run {scenario} --adopt`"
            ),
            Self::FilesMissing => format!("restore these files from a backup, or {refresh}"),
            Self::KeyChanged { .. } | Self::MaskChanged { .. } => {
                format!("undo the change, or {refresh}")
            }
            Self::KeyAdded { .. } => {
                format!("undo the change, or {refresh}; if its rows are unique, use {adopt}")
            }
            Self::KeyRetyped { .. } => format!(
                "undo the change, or {refresh}; if you have converted the stored values, use {adopt}"
            ),
            Self::KeyIncomplete { .. } => {
                format!("undo the change, or {refresh}; if all rows have a value, use {adopt}")
            }
            Self::BatchingChanged | Self::ZoneChanged => format!(
                "undo the change, or {refresh}; `--adopt` keeps the rows instead, but may \
                 duplicate or miss some"
            ),
            Self::BatchUnknown {
                has_same_count: false,
            } => format!(
                "if the original inputs are a new batch, load it with `{run} --adopt --force`; \
                 otherwise, wait for the next batch, or {refresh}"
            ),
            Self::BatchUnknown { .. } => format!(
                "if the original inputs have the same rows as at the last load, keep the stored \
                 rows with {adopt}; if they are a new batch, add `--force` to that command to \
                 load it"
            ),
            Self::NewWriter { writers } if writers.len() == 1 => format!(
                "continue its loads with {adopt}, or add `allow_new_writer=true` to the sink if \
                 this scenario has other rows"
            ),
            Self::NewWriter { .. } => "change only one name between two runs, or add \
                 `allow_new_writer=true` to the sink if this scenario has other rows"
                .to_owned(),
            Self::UnknownWriter => format!(
                "load one interval under the earlier name, or {refresh}; if these rows belong to \
                 another scenario, add `allow_new_writer=true` to the sink"
            ),
            Self::MaskUndone { .. } => format!(
                "{refresh}; `--adopt` keeps the rows instead, along with their privacy labels"
            ),
            Self::MetadataColumnsChanged => format!(
                "undo the change, or keep the files with {adopt} if their readers match columns \
                 by name; if the sources still have all of its rows, {refresh}"
            ),
            Self::ErasureUndone => {
                format!("once the sources no longer have these rows, continue with {adopt}")
            }
            Self::MaskAdded { .. } if spec.is_per_interval => refresh,
            Self::MaskAdded { .. } => {
                format!("mask them with `runi table mask {scenario}`, or {refresh}")
            }
            Self::MaskKeyChanged { .. } => format!(
                "each cluster and each `.runi` generates its own key, so if local runs and a cluster \
                 both write here, deploy to an environment with its own `outputs`, and start its runs \
                 with `runi runs trigger {scenario}`; otherwise, name the earlier key in \
                 `[env.NAME.secrets]`; to replace the key, {refresh}"
            ),
            Self::StateLost if spec.can_reload() => {
                format!("keep the rows and rebuild the state with {adopt}, or {refresh}")
            }
            Self::UnknownRows => format!(
                "if its rows came from elsewhere, keep them with {adopt}, which loads all input \
                 and so may duplicate rows in any other case; otherwise, {refresh}"
            ),
            Self::NotAdopted => format!(
                "if this scenario has never loaded it, keep the rows with {adopt}, which may \
                 duplicate some in any other case; to delete all of its rows, including those of \
                 other scenarios and tools, {refresh}"
            ),
            Self::CheckpointInDoubt { .. } => format!(
                "if it still has these rows, as after a compaction, or to give up those that it \
                 has lost, continue with `runi run {scenario} --accept-gaps --adopt`; to delete \
                 all of its rows, including those of other tools, {refresh}"
            ),
            Self::Diverged if !spec.is_idempotent() && spec.has_other_appends => format!(
                "if it still has its last load, as after a compaction, continue with {adopt}, \
                 which skips the input that its state records as loaded; appending that input \
                 again may duplicate it in the other sinks of the scenario, so if a restore has \
                 removed the load, see `runi explain E0841`; to delete all of its rows, including \
                 those of other tools, {refresh}"
            ),
            Self::Diverged if !spec.is_idempotent() => format!(
                "if it still has its last load, as after a compaction, continue with {adopt}, \
                 which skips the input that its state records as loaded; if a restore has removed \
                 that load, append the input with `{run} --adopt --force`, which may duplicate \
                 the last batch in any other case; neither brings back other lost rows; to delete \
                 all of its rows, including those of other tools, {refresh}"
            ),
            Self::Diverged => format!(
                "if its rows were changed on purpose, continue with `--adopt`; after a restore, \
                 that may duplicate or miss rows; to delete all of its rows, including those of \
                 other tools, {refresh}"
            ),
            Self::StateLost
            | Self::MissingCheckpoint
            | Self::LoadNotFound
            | Self::IntervalsChanged => {
                format!(
                    "{refresh}; `--adopt` keeps the rows instead, but may duplicate or miss some"
                )
            }
            Self::TombstonesExpired => format!(
                "{refresh}, or add `allow_late=true` to the sink if the changes of each row arrive \
                 in order"
            ),
            Self::FutureRetraction => {
                format!(
                    "if that date was a mistake, apply the rows with {adopt}; otherwise, {refresh}"
                )
            }
            Self::ReinsertIgnored => format!(
                "raise the ordering value of the row in the source; or, to delete all of its rows, \
                 including those of other scenarios, {refresh}"
            ),
            Self::TombstonesUnusable => format!(
                "give all scenarios that write to it the same key and `order=`, or undo the edit; \
                 otherwise, {refresh}, or forget the deletes of all scenarios with {adopt}"
            ),
            Self::OtherOwner { .. } => format!(
                "give the sink another location; if that was the earlier name of this workspace, \
                 take it over with {adopt}"
            ),
            Self::ForeignRows | Self::ForeignColumns { .. } => format!(
                "to keep this data, give the sink a `mode=` such as `append`, or another location; \
                 to overwrite it, use `runi run {scenario} --full-refresh`"
            ),
            Self::PreviousOutdated { .. } => {
                format!("{refresh}; if the order of the intervals does not matter, use {adopt}")
            }
            Self::IntervalSkipped { first } => format!(
                "once its sources have them, load them with `runi run {scenario} --start {first}`; \
                 `--force` leaves the gap instead"
            ),
            Self::ConcurrentRun => "run again to continue from there".to_owned(),
            Self::WouldEmpty { .. } if spec.mode.delete().is_some() => {
                "a row is retracted if its new version is filtered out or quarantined; check the \
                 sources and the latest edit, or add `allow_empty=true` to the sink"
                    .to_owned()
            }
            Self::WouldEmpty { .. } => {
                "check the sources, or add `allow_empty=true` to the sink".to_owned()
            }
            Self::AllQuarantined => {
                "correct the input or the contract, or add `allow_empty=true` to the sink"
                    .to_owned()
            }
            Self::IntervalsOverlap => "replace by a column that differs between intervals, or \
                 add `allow_overlap=true` to the sink"
                .to_owned(),
            Self::SourcesReplaced { .. } if spec.steps.iter().any(|steps| !steps.is_empty()) => {
                "a materialized step was rebuilt, and its sources may have purged rows: add \
                 `--adopt` to keep the loaded intervals, or `--force` if the sources are complete"
                    .to_owned()
            }
            Self::SourcesReplaced { .. } => "add `--adopt` to keep the loaded intervals, choose a \
                 later `--start`, or add `--force` if the new sources are complete"
                .to_owned(),
            Self::BasisChanged { .. } => "add `--adopt` to keep the loaded intervals, or add \
                 `--force` if the sources are complete"
                .to_owned(),
            Self::WouldEmptyInterval { .. } => format!(
                "keep the loaded intervals with {adopt}, or add `--force` to delete these rows"
            ),
            Self::IntervalPurged { .. } => "if they have, shorten `lookback=`; if the interval \
                 should be empty, add `--force`, or add `allow_empty=true` to the sink"
                .to_owned(),
            Self::HistoryReplaced => format!(
                "undo the change, or give the sink another location; to give up the versions, \
                 {refresh}"
            ),
            Self::VersionsRewritten { .. } if spec.interval.is_some() => {
                "undo the edit, keep the loaded intervals with `--adopt`, or add `--force` to \
                 rewrite these versions"
                    .to_owned()
            }
            Self::VersionsRewritten { .. } => {
                "undo the edit, give the changed rows a later `valid_from`, or add `--force` to \
                 rewrite these versions"
                    .to_owned()
            }
            Self::ChangesWithdrawn => format!(
                "restore these rows in the input, or {refresh}; `--adopt` keeps the rows instead, \
                 including the versions that the input no longer has"
            ),
            Self::WouldShrink { .. } => {
                "if the sources still have all of its rows, add `--force`".to_owned()
            }
            Self::Cascade { .. } => "write `mode=merge`, with a unique key of the table as the \
                 `@key` of the contract"
                .to_owned(),
        }
    }

    fn common_next_step(conflicts: &[Self], spec: &DatasetSpec, refresh: &str) -> String {
        let needs_edit = |conflict: &&Self| {
            matches!(
                conflict,
                Self::KeyChanged { .. }
                    | Self::MaskAdded { .. }
                    | Self::MaskChanged { .. }
                    | Self::MaskKeyChanged { .. }
            )
        };
        if let Some(conflict) = conflicts.iter().find(needs_edit) {
            return conflict.next_step(spec);
        }

        let condition = if conflicts.contains(&Self::ErasureUndone) {
            "once the sources no longer have the erased rows, "
        } else {
            ""
        };
        format!(
            "{condition}{refresh}; `--adopt` keeps the rows instead and accepts all of this, but \
             may duplicate or miss some"
        )
    }
}

/// A difference that a run resolves by itself, but that the user should know about.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateNotice {
    #[error("was emptied or dropped, so it is loaded from the start")]
    Emptied,

    #[error(
        "was restored or replaced, so it is loaded from the start; any lost rows that the sources \
         no longer have stay missing"
    )]
    Reloaded,

    #[error("continues the loads of the scenario `{scenario}`, which had the same code")]
    Renamed { scenario: String },

    #[error("was adopted despite this difference: {0}")]
    Adopted(StateConflict),

    #[error(
        "is assumed to still have its last batch, so unchanged input is not appended again; if a \
         restore has removed that batch, see `runi explain E0841` before the input changes"
    )]
    LastBatchAssumed,

    #[error(
        "gets the input appended even if it is that of its last batch, which duplicates that \
         batch unless a restore has removed it"
    )]
    LastBatchRepeated,

    #[error(
        "has no record of this scenario's loads, so all input is appended, which duplicates any \
         of these rows that it already has"
    )]
    AllInputAppended,

    #[error("keeps the rows that older code has loaded, which now count as current")]
    CodeAdopted,

    #[error("continues the loads of `{writer}`")]
    WriterAdopted { writer: String },

    #[error(
        "no longer counts the removed scenario `{writer}` as a writer, so a change from a feed may \
         replace its rows, whatever their ordering values are"
    )]
    WriterRetired { writer: String },

    #[error(
        "also has rows of the scenario `{scenario}`; if that was this scenario's earlier name, \
         they are added again"
    )]
    OtherWriter { scenario: String },

    #[error(
        "may have unmasked values of `{column}` in its earlier rows, so its readers still need \
         their labels"
    )]
    Unmasked { column: String },

    #[error(
        "no longer writes `{column}`, but its earlier rows keep their values, which have no label; \
         if they are sensitive, reload all rows with `--full-refresh`"
    )]
    ColumnKept { column: String },

    #[error("no longer has the label `{label}` on `{column}`, not even in its earlier rows")]
    LabelRemoved { column: String, label: String },
}
