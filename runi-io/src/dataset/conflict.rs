//! Differences between a scenario and the stored state, each with the command that resolves it.

use super::DatasetSpec;
use crate::error::{ErrorCategory, StorageError};
use runi_model::diagnostics::run::{
    CHANGE_TOO_LATE, DELETE_REJECTED, LAYOUT_CHANGED, STATE_DIVERGED,
};
use runi_model::text::quoted;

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

    #[error("`{column}` is now part of the key, but is null in the rows from before it was added")]
    KeyIncomplete { column: String },

    #[error("`{column}` now has a mask, but the stored rows are not masked")]
    MaskAdded { column: String },

    #[error("the stored values of `{column}` have a different mask")]
    MaskChanged { column: String },

    #[error("the stored values of `{column}` were masked with a different key")]
    MaskKeyChanged { column: String },

    #[error("Runi has loaded rows into it, but its state is missing or damaged")]
    StateLost,

    #[error(
        "it was restored, renamed or replaced, or has lost its last load, so its state no longer \
         describes its rows"
    )]
    Diverged,

    #[error("its rows were loaded without `since=`, so it has no checkpoint")]
    MissingCheckpoint,

    #[error("the rows of the last load must be replaced, but another tool has rewritten them")]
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
        "it has rows of {}, which may be an earlier name of this scenario, so they could be \
         appended again",
        quoted(writers)
    )]
    NewWriter { writers: Vec<String> },

    #[error("its intervals were loaded in another time zone, so new ones would not adjoin them")]
    ZoneChanged,

    #[error("some rows are older than the deletes that it remembers, and could undo one")]
    TombstonesExpired,

    #[error(
        "its deletes were recorded for another key, ordering column or mask key, so a late row \
         could undo one"
    )]
    TombstonesUnusable,

    #[error("another run has written to it since this one started")]
    ConcurrentRun,

    #[error("this run would delete all of its {rows} rows")]
    WouldEmpty { rows: u64 },

    #[error("this run would delete rows that another interval or scenario has loaded")]
    IntervalsOverlap,

    #[error(
        "this interval has {stored} rows that the state does not record, and this run would \
         replace them with only {loaded}"
    )]
    WouldShrink { stored: u64, loaded: u64 },

    #[error(
        "this run deletes rows, and a foreign key with `on delete` would also delete or change \
         rows of the table `{table}`"
    )]
    Cascade { table: String },
}

impl StateConflict {
    /// The error of the run, with a next step. Only a concurrent run is transient.
    #[must_use]
    pub fn into_error(self, sink: &str, spec: &DatasetSpec) -> StorageError {
        let code = match self {
            Self::ConcurrentRun => {
                return StorageError::ConcurrentRun {
                    sink: sink.to_owned(),
                };
            }
            Self::KeyChanged { .. }
            | Self::KeyIncomplete { .. }
            | Self::MaskAdded { .. }
            | Self::MaskChanged { .. }
            | Self::MaskKeyChanged { .. } => LAYOUT_CHANGED.id,
            Self::StateLost
            | Self::BatchingChanged
            | Self::ZoneChanged
            | Self::NewWriter { .. }
            | Self::Diverged
            | Self::MissingCheckpoint
            | Self::LoadNotFound
            | Self::IntervalsChanged => STATE_DIVERGED.id,
            Self::TombstonesExpired | Self::TombstonesUnusable => CHANGE_TOO_LATE.id,
            Self::WouldEmpty { .. }
            | Self::IntervalsOverlap
            | Self::WouldShrink { .. }
            | Self::Cascade { .. } => DELETE_REJECTED.id,
        };

        StorageError::External {
            code,
            category: ErrorCategory::Data,
            message: format!(
                "cannot write to sink `{sink}`: {self}; {}",
                self.next_step(spec)
            ),
        }
    }

    /// `--full-refresh` is safe to paste: without `--yes`, it only counts the rows to delete.
    fn next_step(&self, spec: &DatasetSpec) -> String {
        let scenario = &spec.scenario;
        let refresh = format!("reload it with `runi run {scenario} --full-refresh`");
        let adopt = format!("`runi run {scenario} --adopt`");

        match self {
            Self::KeyChanged { .. } | Self::MaskChanged { .. } => {
                format!("undo the change, or {refresh}")
            }
            Self::KeyIncomplete { .. } => {
                format!("undo the change, or {refresh}; if all rows have a value, use {adopt}")
            }
            Self::BatchingChanged | Self::ZoneChanged => format!(
                "undo the change, or {refresh}; `--adopt` keeps the rows instead, but may \
                 duplicate or miss some"
            ),
            Self::NewWriter { writers } if writers.len() == 1 => format!(
                "continue its loads with {adopt}, or add `allow_new_writer=true` to the sink if \
                 this scenario has other rows"
            ),
            Self::NewWriter { .. } => "change only one name between two runs, or add \
                 `allow_new_writer=true` to the sink if this scenario has other rows"
                .to_owned(),
            Self::MaskAdded { .. } if spec.is_per_interval => refresh,
            Self::MaskAdded { .. } => {
                format!("mask them with `runi table mask {scenario}`, or {refresh}")
            }
            Self::MaskKeyChanged { .. } => format!(
                "a generated key exists only in one `.runi`, so name the earlier key in \
                 `[env.NAME.secrets]`, or {refresh}"
            ),
            Self::StateLost if spec.can_reload() => {
                format!("keep the rows and rebuild the state with {adopt}, or {refresh}")
            }
            Self::Diverged => format!(
                "if its latest rows were deleted on purpose, continue with `--adopt`; after a \
                 restore, that may duplicate or miss rows, so {refresh}"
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
                "{refresh}, or add `allow_late=true` to the sink if the source never sends a \
                 deleted row again"
            ),
            Self::TombstonesUnusable => {
                format!("undo the change, {refresh}, or forget the deletes with {adopt}")
            }
            Self::ConcurrentRun => "run again to continue from there".to_owned(),
            Self::WouldEmpty { .. } if spec.mode.delete().is_some() => {
                "a row is retracted if its new version is filtered out or quarantined; if that may \
                 happen to all rows, add `allow_empty=true` to the sink"
                    .to_owned()
            }
            Self::WouldEmpty { .. } => {
                "check the sources, or add `allow_empty=true` to the sink".to_owned()
            }
            Self::IntervalsOverlap => "replace by a column that differs between intervals, or \
                 add `allow_overlap=true` to the sink"
                .to_owned(),
            Self::WouldShrink { .. } => {
                "if the sources still have all of its rows, add `--force`".to_owned()
            }
            Self::Cascade { .. } => "write `mode=merge`, with a unique key of the table as the \
                 `@key` of the contract"
                .to_owned(),
        }
    }
}

/// A difference that a run resolves by itself, but that the user should know about.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateNotice {
    #[error("was emptied or dropped, so it is loaded from the start")]
    Emptied,

    #[error("was restored or replaced, so it is loaded from the start")]
    Reloaded,

    #[error("continues the loads of the scenario `{scenario}`, which had the same code")]
    Renamed { scenario: String },

    #[error(
        "also has rows of the scenario `{scenario}`; if that was this scenario's earlier name, \
         they are added again"
    )]
    OtherWriter { scenario: String },

    #[error(
        "keeps the unmasked values of `{column}` in its earlier rows, so its readers still need \
         their labels"
    )]
    Unmasked { column: String },

    #[error("no longer has the label `{label}` on `{column}`, not even in its earlier rows")]
    LabelRemoved { column: String, label: String },
}
