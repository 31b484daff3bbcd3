//! The vocabulary of a history: what is loaded, and everything that can happen to it.

/// Intervals are the first days of January 2026.
pub(super) const DAYS: i64 = 3;

/// The filter keeps the rows with at least this amount.
pub(super) const MIN_AMOUNT: i64 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Storage {
    Delta,
    Sqlite,
    /// A directory with one partition for each day.
    Parquet,
    Postgres,
    MariaDb,
    DuckDb,
}

impl Storage {
    pub(super) fn is_database(self) -> bool {
        !matches!(self, Self::Delta | Self::Parquet)
    }

    pub(super) fn workloads(self) -> Vec<Workload> {
        let all = [
            (Source::Cursor, Mode::Merge),
            (Source::Days, Mode::Append),
            (Source::NewFiles, Mode::Append),
            (Source::Days, Mode::Replace),
            (Source::Cursor, Mode::Append),
            (Source::NewFiles, Mode::Merge),
            (Source::Days, Mode::Merge),
            (Source::Snapshot, Mode::Overwrite),
        ];
        all.into_iter()
            .filter(|(_, mode)| {
                self != Self::Parquet || matches!(mode, Mode::Replace | Mode::Overwrite)
            })
            .map(|(source, mode)| Workload { source, mode })
            .collect()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// An SQLite table with `since=revision`.
    Cursor,
    /// One file for each version of a row, with `since=last`.
    NewFiles,
    /// One file for each day, with `@interval(day)`.
    Days,
    /// The same files, which each run reads completely.
    Snapshot,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Append,
    Merge,
    /// By day.
    Replace,
    Overwrite,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Workload {
    pub(super) source: Source,
    pub(super) mode: Mode,
}

impl Workload {
    /// Whether a database table has the column `_runi_load`.
    pub(super) fn is_tagged(self) -> bool {
        matches!(self.mode, Mode::Append | Mode::Replace)
    }

    /// The command that brings the whole target up to date.
    pub(super) fn complete_run(self) -> Command {
        match self.source {
            Source::Days => Command::Backfill {
                first: 1,
                last: DAYS,
                is_forced: false,
            },
            _ => Command::Run,
        }
    }
}

/// One version of a source row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) id: i64,
    /// Unique among all versions.
    pub(super) revision: i64,
    pub(super) amount: i64,
}

impl Version {
    pub(super) fn day(self) -> i64 {
        self.id % DAYS + 1
    }

    pub(super) fn email(self) -> String {
        format!("user{}@example.com", self.id)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Mask {
    /// The column has no label either.
    None,
    #[default]
    Hash,
    Redact,
}

/// The parts of the scenario and its contracts that a history edits.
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
pub(super) struct Settings {
    pub(super) code: Code,
    /// Each byte of the key.
    pub(super) mask_key: u8,
    pub(super) allows_empty: bool,
}

impl Settings {
    pub(super) fn mask_key_bytes(self) -> [u8; 32] {
        [self.mask_key; 32]
    }
}

/// The flags of `runi run`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    Run,
    Force,
    Backfill {
        first: i64,
        last: i64,
        is_forced: bool,
    },
    FullRefresh,
    Adopt,
}

/// Ends a run after its commit decision.
#[derive(Debug, Clone, Copy)]
pub(super) struct Crash {
    pub(super) is_after_commit: bool,
    /// Whether `.runi` is gone afterwards, as on another node.
    pub(super) loses_journal: bool,
}

/// What another tool does to the target.
#[derive(Debug, Clone, Copy)]
pub(super) enum Foreign {
    BackUp,
    Restore,
    Truncate,
    Drop,
    /// The scenario then writes to the new name.
    Rename,
    Compact,
    DamageState,
    DeleteState,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Insert(Version),
    Update(Version),
    /// An insert whose revision is below those of earlier rows.
    LateCommit(Version),
    Edit(Settings),
    Run(Command),
    Crash(Command, Crash),
    Foreign(Foreign),
    /// `runi table widen`.
    Widen,
    /// `runi table mask`.
    MaskRows,
    /// An `--adopt` that may duplicate or miss rows, as its error says, and then a full refresh.
    AdoptAtRisk,
}
