//! Static facts about each kind of location.
//!
//! Code outside of a connector asks for these instead of naming a system. They live in the model,
//! because the compiler needs them without any connector.

use super::{DatabaseSystem, MessageFormat, StorageFormat};

/// What a location can store, and how it can be read and written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capabilities {
    pub storage: StorageKind,
    pub encoding: RowEncoding,
    pub non_finite_floats: NonFiniteFloats,
    /// Whether strings may contain U+0000.
    pub stores_nul: bool,
    /// Whether a stream reads the location through change data capture.
    pub has_change_feed: bool,
}

/// How a location organizes its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StorageKind {
    /// Files that are replaced as a whole.
    Files,
    /// A directory of data files with a transaction log. Old versions retain deleted rows.
    VersionedTable,
    /// A table that a database system manages.
    Database,
    /// An unbounded, append-only log that is read by offset.
    Log,
}

/// The form in which a source receives rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowEncoding {
    /// Cells that are converted to the contract's types one by one.
    Cells,
    /// One JSON object per row.
    Json,
    /// Typed columns.
    Arrow,
    /// Typed columns, with statistics in the file footers.
    Parquet,
}

/// Where NaN and infinity can be stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NonFiniteFloats {
    Anywhere,
    /// Not inside lists, maps or structs, which are stored as JSON.
    TopLevel,
    Nowhere,
}

impl StorageFormat {
    /// The capabilities of every location with this format.
    #[must_use]
    pub fn capabilities(&self) -> Capabilities {
        use NonFiniteFloats::{Anywhere, Nowhere, TopLevel};
        use RowEncoding::{Arrow, Cells, Json, Parquet};
        use StorageKind::{Database, Files, Log, VersionedTable};

        let row = |storage, encoding, non_finite_floats| Capabilities {
            storage,
            encoding,
            non_finite_floats,
            stores_nul: true,
            has_change_feed: false,
        };

        match self {
            Self::Csv(_) => row(Files, Cells, TopLevel),
            Self::FixedWidth(_) | Self::Spreadsheet(_) | Self::Plugin(_) => {
                row(Files, Cells, Anywhere)
            }
            Self::Json { .. } => row(Files, Json, Nowhere),
            Self::Arrow | Self::Avro => row(Files, Arrow, Anywhere),
            Self::Parquet { .. } => row(Files, Parquet, Anywhere),
            Self::Delta => row(VersionedTable, Parquet, Anywhere),
            Self::Kafka(topic) if topic.format == MessageFormat::Json => row(Log, Json, Nowhere),
            Self::Kafka(_) => row(Log, Json, Anywhere),
            Self::Database {
                system: DatabaseSystem::Adbc,
                ..
            } => row(Database, Arrow, Anywhere),
            Self::Database { system, .. } => row(Database, Cells, system.spec().non_finite_floats),
            Self::Postgres { .. } => Capabilities {
                stores_nul: false,
                has_change_feed: true,
                ..row(Database, Cells, Anywhere)
            },
        }
    }

    /// The name of the environment's connection, if the location is on a server.
    #[must_use]
    pub fn connection(&self) -> Option<&str> {
        match self {
            Self::Kafka(topic) => Some(&topic.connection),
            Self::Postgres { connection } => Some(connection),
            Self::Database { connection, .. } => connection.as_deref(),
            _ => None,
        }
    }

    /// Whether a sink can keep and update the rows of earlier runs.
    #[must_use]
    pub fn is_table(&self) -> bool {
        self.is_versioned() || self.is_database()
    }

    /// Whether this is a [`StorageKind::VersionedTable`].
    #[must_use]
    pub fn is_versioned(&self) -> bool {
        self.capabilities().storage == StorageKind::VersionedTable
    }

    /// Whether this is a [`StorageKind::Database`].
    #[must_use]
    pub fn is_database(&self) -> bool {
        self.capabilities().storage == StorageKind::Database
    }

    /// Whether this is a [`StorageKind::Log`].
    #[must_use]
    pub fn is_log(&self) -> bool {
        self.capabilities().storage == StorageKind::Log
    }
}
