//! Everything that can happen in a history.
//!
//! A step does nothing if it is not possible, like a restore without a backup. So a history stays
//! valid when steps are removed from it.

use runi_io::dataset::Resolution;

/// Intervals are the first days of January 2026.
pub(super) const DAYS: i64 = 3;

/// The filter keeps the rows with at least this amount.
pub(super) const MIN_AMOUNT: i64 = 5;

/// The interval of one run. `None` without `@interval`.
pub(super) type Day = Option<i64>;

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    /// Inserts or updates a source row.
    Write(Version),
    /// Inserts a source row whose amount cannot be parsed.
    WriteInvalid(Version),
    /// Takes back the last update of the source row with this ID.
    Undo(i64),
    /// Rewrites the source files without changing a row that reaches the writers.
    Touch,
    Edit(Edit),
    Run(Command),
    Crash(Command, Crash),
    /// Tries a full refresh while a loaded file is archived.
    RefreshWithoutFile,
    /// Replays the quarantined record of this row, with the right amount.
    Replay(Version),
    /// Runs the downstream scenario.
    RunReader {
        is_backfill: bool,
    },
    /// Another tool changes the table with this index.
    Foreign(usize, Foreign),
    /// Deletes `.runi`, with the run log and the journals, as when another node takes over.
    DeleteLocalState,
    /// Follows one of the suggestions of the previous step.
    Follow(usize),
    /// Follows suggestions until a complete run succeeds.
    Converge(usize),
}

/// One version of a source row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) id: i64,
    /// Unique among all versions, and less than 3,600.
    pub(super) revision: i64,
    pub(super) amount: i64,
}

impl Version {
    pub(super) fn day(self) -> i64 {
        day_of(self.id)
    }

    pub(super) fn email(self) -> String {
        format!("user{}@example.com", self.id)
    }

    /// The revision as a timestamp.
    pub(super) fn valid_from(self) -> String {
        let (minutes, seconds) = (self.revision / 60, self.revision % 60);
        format!("2026-01-01T00:{minutes:02}:{seconds:02}Z")
    }
}

/// The day of the row with this ID.
pub(super) fn day_of(id: i64) -> i64 {
    id % DAYS + 1
}

pub(super) fn date(day: i64) -> String {
    format!("2026-01-{day:02}")
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Mask {
    /// The column has no label either.
    None,
    #[default]
    Hash,
    Redact,
}

/// The parts of the writers and their contracts that determine the rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Code {
    /// `@key(id, day)` instead of `@key(id)`.
    pub(super) has_wide_key: bool,
    /// `amount` is `int64` instead of `int32`.
    pub(super) has_wide_type: bool,
    pub(super) has_filter: bool,
    pub(super) mask: Mask,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Names {
    /// Of the first writer.
    pub(super) is_scenario_renamed: bool,
    pub(super) is_workspace_renamed: bool,
}

/// Everything that a history edits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) code: Code,
    pub(super) names: Names,
    /// Each byte of the key.
    pub(super) mask_key: u8,
    pub(super) allows_empty: bool,
    pub(super) allows_overlap: bool,
}

impl Settings {
    pub(super) fn mask_key_bytes(self) -> [u8; 32] {
        [self.mask_key; 32]
    }

    pub(super) fn apply(&mut self, edit: Edit) {
        match edit {
            Edit::ToggleKey => self.code.has_wide_key ^= true,
            Edit::ToggleType => self.code.has_wide_type ^= true,
            Edit::ToggleFilter => self.code.has_filter ^= true,
            Edit::Mask(mask) => self.code.mask = mask,
            Edit::ToggleMaskKey => self.mask_key ^= 1,
            Edit::RenameScenario => self.names.is_scenario_renamed ^= true,
            Edit::RenameWorkspace => self.names.is_workspace_renamed ^= true,
            Edit::AllowEmpty => self.allows_empty = true,
            Edit::AllowOverlap => self.allows_overlap = true,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Edit {
    ToggleKey,
    ToggleType,
    ToggleFilter,
    Mask(Mask),
    ToggleMaskKey,
    RenameScenario,
    RenameWorkspace,
    AllowEmpty,
    AllowOverlap,
}

/// The arguments of `runi run`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Command {
    /// The selected writer. `None` selects all.
    pub(super) only: Option<usize>,
    /// The first and the last day.
    pub(super) range: Option<(i64, i64)>,
    pub(super) resolution: Resolution,
    pub(super) is_forced: bool,
    pub(super) accepts_gaps: bool,
}

impl Command {
    pub(super) fn is_full_refresh(self) -> bool {
        self.resolution == Resolution::FullRefresh
    }
}

/// Ends a command between the commit decision of a run and its end.
#[derive(Debug, Clone, Copy)]
pub(super) struct Crash {
    /// How many commits succeed first. A run has one for each connector.
    pub(super) successes: usize,
    /// Whether the next commit still takes effect.
    pub(super) is_after_commit: bool,
}

/// What another tool does to a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Foreign {
    BackUp,
    /// A database deletes the rows and inserts the old ones, but keeps the current state.
    Restore,
    /// Like `Restore`, but a database drops the table and creates it again.
    Recreate,
    /// Restores the file of one day in a partitioned directory.
    RestorePartition(i64),
    Truncate,
    Drop,
    /// The scenarios then use the new name.
    Rename,
    /// `optimize`, `vacuum full` and the like.
    Compact,
    DamageState,
    DeleteState,
}

impl Foreign {
    pub(super) fn needs_backup(self) -> bool {
        matches!(
            self,
            Self::Restore | Self::Recreate | Self::RestorePartition(_)
        )
    }
}
