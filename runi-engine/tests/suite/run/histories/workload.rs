//! What stays the same during a history: the sources, the scenarios and their tables.

use super::steps::{Command, DAYS, Version};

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
    fn supports(self, mode: Mode) -> bool {
        match mode {
            Mode::Replace | Mode::Overwrite => true,
            Mode::Append | Mode::Merge | Mode::OrderedMerge | Mode::UnorderedMerge => {
                self != Self::Parquet
            }
            Mode::History => matches!(self, Self::Delta | Self::Postgres),
        }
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
    /// A file that an upstream scenario overwrites. Each new content is a batch.
    Upstream,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Append,
    Merge,
    /// The key of the sink has `order=revision`, instead of only that of the source.
    OrderedMerge,
    /// No key has `order=`, so the row of a later file is the newer version.
    UnorderedMerge,
    History,
    /// By day.
    Replace,
    Overwrite,
}

impl Mode {
    pub(super) fn is_merge(self) -> bool {
        matches!(
            self,
            Self::Merge | Self::OrderedMerge | Self::UnorderedMerge
        )
    }

    pub(super) fn has_key(self) -> bool {
        self.is_merge() || self == Self::History
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Topology {
    Single,
    /// One scenario writes two tables, with different connectors.
    TwoSinks,
    /// Two scenarios write the rows of their own sources to one table.
    TwoWriters,
    /// Two scenarios with identical code append to one table.
    Twins,
    /// A downstream scenario with `@interval(day)` reads the table.
    Reader,
    /// The same, with a lookback that covers all days.
    LookbackReader,
}

const WORKLOADS: &[(Source, Mode, Topology)] = &[
    (Source::Cursor, Mode::Merge, Topology::Single),
    (Source::Days, Mode::Append, Topology::Reader),
    (Source::NewFiles, Mode::History, Topology::Single),
    (Source::Days, Mode::Replace, Topology::Single),
    (Source::NewFiles, Mode::Append, Topology::TwoSinks),
    (Source::Upstream, Mode::Append, Topology::Single),
    (Source::Snapshot, Mode::Replace, Topology::Single),
    (Source::Cursor, Mode::Append, Topology::Single),
    (Source::NewFiles, Mode::Merge, Topology::Single),
    (Source::Days, Mode::Append, Topology::TwoWriters),
    (Source::Days, Mode::Merge, Topology::Reader),
    (Source::Snapshot, Mode::Overwrite, Topology::Single),
    (Source::NewFiles, Mode::Append, Topology::Twins),
    (Source::Cursor, Mode::History, Topology::Single),
    (Source::Days, Mode::Replace, Topology::TwoSinks),
    (Source::NewFiles, Mode::OrderedMerge, Topology::Single),
    (Source::NewFiles, Mode::Append, Topology::LookbackReader),
    (Source::Cursor, Mode::Merge, Topology::TwoWriters),
    (Source::Days, Mode::Append, Topology::Single),
    (Source::Cursor, Mode::Append, Topology::TwoSinks),
    (Source::Days, Mode::Replace, Topology::Reader),
    (Source::NewFiles, Mode::Append, Topology::TwoWriters),
    (Source::NewFiles, Mode::Merge, Topology::TwoSinks),
    (Source::Days, Mode::Merge, Topology::Single),
    (Source::Days, Mode::Append, Topology::Twins),
    (Source::NewFiles, Mode::Append, Topology::Single),
    (Source::Days, Mode::Append, Topology::LookbackReader),
    (Source::NewFiles, Mode::Append, Topology::Reader),
    (Source::NewFiles, Mode::UnorderedMerge, Topology::Single),
];

#[derive(Debug, Clone, Copy)]
pub(super) struct Workload {
    pub(super) storage: Storage,
    pub(super) source: Source,
    pub(super) mode: Mode,
    pub(super) topology: Topology,
}

impl Workload {
    pub(super) fn new(storage: Storage, source: Source, mode: Mode, topology: Topology) -> Self {
        Self {
            storage,
            source,
            mode,
            topology,
        }
    }

    /// Consecutive seeds take turns with the workloads that the storage supports.
    pub(super) fn of_seed(storage: Storage, seed: u64) -> Self {
        let mut supported = WORKLOADS.to_vec();
        supported.retain(|(_, mode, _)| storage.supports(*mode));

        // The offset lets a short run cover other workloads on each storage.
        let index = seed.wrapping_add(3 * storage as u64) % supported.len() as u64;
        let (source, mode, topology) = supported[index as usize];
        Self::new(storage, source, mode, topology)
    }

    /// The storage of each table.
    pub(super) fn tables(self) -> Vec<Storage> {
        match (self.topology, self.storage) {
            (Topology::TwoSinks, Storage::Delta) => vec![Storage::Delta, Storage::Sqlite],
            (Topology::TwoSinks, storage) => vec![storage, Storage::Delta],
            (_, storage) => vec![storage],
        }
    }

    /// The number of scenarios that write the tables.
    pub(super) fn writers(self) -> usize {
        match self.topology {
            Topology::TwoWriters | Topology::Twins => 2,
            _ => 1,
        }
    }

    /// The writers that a command runs.
    pub(super) fn selected(self, command: Command) -> Vec<usize> {
        match command.only {
            Some(writer) => vec![writer],
            None => (0..self.writers()).collect(),
        }
    }

    /// The number of the source that a writer reads.
    pub(super) fn source_of_writer(self, writer: usize) -> usize {
        usize::from(self.topology == Topology::TwoWriters && writer == 1)
    }

    /// The number of the source that has a row.
    pub(super) fn source_of_row(self, version: Version) -> usize {
        usize::from(self.topology == Topology::TwoWriters && version.id % 2 == 1)
    }

    /// The day whose file has a row. For a reader, some rows arrive on the last day.
    pub(super) fn arrival(self, version: Version) -> i64 {
        let is_late = self.has_reader() && self.mode != Mode::Replace && version.id % 2 == 1;
        if is_late { DAYS } else { version.day() }
    }

    pub(super) fn has_reader(self) -> bool {
        matches!(self.topology, Topology::Reader | Topology::LookbackReader)
    }

    pub(super) fn has_checkpoint(self) -> bool {
        matches!(self.source, Source::Cursor | Source::NewFiles)
    }

    /// Whether retractions may delete the last row of a table.
    pub(super) fn may_retract_all(self) -> bool {
        self.mode.has_key() || self.mode == Mode::Replace && self.source != Source::Days
    }

    /// Whether a source row can go back to an earlier version, along with its cursor value.
    pub(super) fn can_undo(self) -> bool {
        self.source == Source::Cursor && self.mode == Mode::Merge
    }

    pub(super) fn can_replay(self) -> bool {
        let is_supported = matches!(
            (self.source, self.mode),
            (Source::NewFiles, Mode::Append) | (Source::Days, Mode::Merge)
        );
        is_supported && self.writers() == 1 && self.topology != Topology::TwoSinks
    }

    /// The command that brings all tables up to date.
    pub(super) fn complete_run(self) -> Command {
        Command {
            range: (self.source == Source::Days).then_some((1, DAYS)),
            ..Command::default()
        }
    }
}
