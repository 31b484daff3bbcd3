//! Connectors read and write the places where data is stored.
//!
//! A [`Location`] is a path or an address. The scheme of an address, such as `s3` in `s3://bucket/rows.csv`, selects the connector. A path
//! refers to the local disk.
//!
//! # Write a connector
//!
//! Implement [`Connector`], and pass it to [`Connectors::with`].
//!
//! - [`Connector::read`] for files or objects: find them, describe each as a [`DataFile`] with a [`Blob`] that opens it, and pass them to
//!   [`open_files`](crate::source::open_files), which supports all formats except for Delta tables.
//! - [`Connector::read`] for rows, for example of a database: return an [`OpenSource`] with a
//!   [`SourceReader`](crate::source::SourceReader), which returns Arrow batches.
//! - [`Connector::write`]: return a [`Sink`]. It gets all rows, stores them where no reader looks, and becomes a [`StagedOutput`](crate::sink::StagedOutput). A
//!   [`FormatWriter`](crate::sink::FormatWriter) writes the rows to a local file in the format of the location.
//! - [`Connector::publish`]: make staged outputs visible. The run calls this when all of its outputs are complete. If it is killed, another
//!   process calls it again.
//!
//! All methods are synchronous, but the thread that calls them may belong to an async runtime. So if the client of a service is asynchronous,
//! run it in another thread.
//!
//! Return these errors, because they determine the exit code and the help that people get:
//!
//! | Problem | Error |
//! |---|---|
//! | nothing exists at the location | [`EngineError::NoInput`] |
//! | a file exists, but its content cannot be read | [`SourceSpec::bad_input`] |
//! | the system or the service reports an error | [`EngineError::io`] |
//! | another run writes to the same location | [`EngineError::Busy`] |
//! | the connector cannot store the rows, or does not support an option of the sink | [`EngineError::sink`] |
//!
//! `tests/suite/connector.rs` contains two small connectors: one for files, and one for rows.

mod arrivals;
mod background;
mod beside;
mod databases;
mod delta_guard;
mod feed;
mod file;
pub(crate) mod kafka;
mod local;
mod log;
pub(crate) mod object;
mod postgres;
pub(crate) mod staged;
mod tls;

pub use crate::file_key::FileKey;
pub use crate::plugin::Plugins;
pub use beside::OwnPlace;
pub use databases::Databases;
pub(crate) use databases::what_remains;
pub use feed::{Bounds, ChangeFeed, Changes, Cursor, Included, Next};
pub use file::{Blob, DataFile, ReadAt};
pub(crate) use file::{OpenFile, Reader};
pub use kafka::{Described, Kafka, KafkaLogin};
pub use local::Local;
pub(crate) use local::{
    check_inside, data_file, display_path, list_files, no_input, resolve, walk,
};
pub use log::{Log, Offsets};
pub use object::{StoreSettings, configure_stores};
pub use postgres::{Login, Postgres};

use crate::erase::{Found, Sieve};
use crate::error::EngineError;
use crate::file_key::FileKeys;
use crate::run::SecretOrigin;
use crate::sink::{Ending, SinkSpec, Staged};
use crate::source::{OpenSource, ReadOptions, SourceSpec};
use arrow::array::RecordBatch;
use runi_model::ir::{Location, OBJECT_SCHEMES, WriteMode};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, Weak};

/// Reads and writes one kind of storage.
pub trait Connector: Debug + Send + Sync {
    /// Opens a location for reading. A run opens large sources with keys twice, and must get the same rows in the same order.
    ///
    /// # Errors
    /// When there is no data, it cannot be read, or the contract does not allow its drift.
    fn read(&self, spec: &SourceSpec<'_>, options: &ReadOptions)
    -> Result<OpenSource, EngineError>;

    /// A connector that needs a long time to open a source gives up when `interrupt` is set.
    ///
    /// # Errors
    /// As [`Connector::read`], and [`EngineError::Interrupted`].
    fn read_until(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
        _interrupt: &AtomicBool,
    ) -> Result<OpenSource, EngineError> {
        self.read(spec, options)
    }

    /// Returns an instance with its own snapshots, or `None` if the connector takes none. A run
    /// must not join the snapshot of a concurrent run, which may predate its upstream's commit.
    fn for_run(&self) -> Option<Arc<dyn Connector>> {
        None
    }

    /// Connects to a location whose records have offsets. `None` for all other locations.
    ///
    /// # Errors
    /// When the settings of the connection are invalid.
    fn log(&self, _spec: &SourceSpec<'_>) -> Result<Option<Arc<dyn Log>>, EngineError> {
        Ok(None)
    }

    /// Connects to the changes of a table. `series` names the stream that reads them.
    ///
    /// # Errors
    /// When the server cannot be reached, or has no log of changes.
    fn changes(
        &self,
        spec: &SourceSpec<'_>,
        _series: &str,
    ) -> Result<Box<dyn ChangeFeed>, EngineError> {
        Err(EngineError::NoConnector {
            path: spec.location.path.clone(),
        })
    }

    /// Opens a location for writing. Existing data stays unchanged until the run publishes its outputs.
    ///
    /// # Errors
    /// When the location cannot be written, or another run is writing to it.
    fn write(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn Sink>, EngineError>;

    /// Publishes outputs of one run, given what [`StagedOutput::prepare`](crate::sink::StagedOutput::prepare) has returned for each. Returns how each of them ended.
    ///
    /// Only goes forward: an error means that the output may be visible or not, and that the next run calls this again. So publishing an
    /// output twice must be the same as once, and must not replace what somebody else has written since [`StagedOutput::prepare`](crate::sink::StagedOutput::prepare). If an
    /// output cannot be published any more, it has [`Ending::refused`].
    fn publish(&self, plans: &[&serde_json::Value]) -> Vec<Result<Ending, EngineError>>;

    /// The bytes of the last [`Batch::new_position`](crate::sink::Batch::new_position) that the series has published to this table. `sink` is
    /// for errors. Only connectors for tables need this.
    ///
    /// # Errors
    /// When the table exists, but cannot be read.
    fn position(&self, _table: &Target<'_>, _sink: &str) -> Result<Option<Vec<u8>>, EngineError> {
        Ok(None)
    }

    /// All notes of a series at a table or a directory, in any order. Without notes, each interval counts as missing.
    ///
    /// # Errors
    /// When the place exists, but cannot be read.
    fn notes(&self, _place: &Target<'_>) -> Result<Vec<String>, EngineError> {
        Ok(Vec::new())
    }

    /// Keeps a short text beside the rows, as long as they exist. It is a valid name for a file.
    ///
    /// # Errors
    /// When the place cannot be written.
    fn add_note(&self, _place: &Target<'_>, _note: &str) -> Result<(), EngineError> {
        Ok(())
    }

    /// Deletes the rows that `sieve` finds, all at once, or only counts them. Only connectors for databases need this.
    ///
    /// # Errors
    /// When the table exists, but cannot be changed, or a run is writing to it.
    fn erase(
        &self,
        table: &Target<'_>,
        _sieve: &mut Sieve,
        _is_preview: bool,
    ) -> Result<Found, EngineError> {
        Err(EngineError::NoConnector {
            path: table.location.path.clone(),
        })
    }
}

/// The names of the files or objects that match a pattern.
pub(crate) fn find_files(spec: &SourceSpec<'_>) -> Result<Vec<String>, EngineError> {
    match if spec.location.scheme().is_some() {
        object::read::list(spec)
    } else {
        list_files(spec)
    } {
        Err(EngineError::NoInput { .. }) => Ok(Vec::new()),
        files => Ok(files?.iter().map(|file| file.name.to_string()).collect()),
    }
}

/// What the runs of a process share for as long as one of them uses it.
type InUse<K, V> = Mutex<BTreeMap<K, Weak<V>>>;

/// The value that is in use for a key, or a new one.
fn in_use<K: Ord, V>(
    all: &InUse<K, V>,
    key: K,
    new: impl FnOnce() -> Result<V, EngineError>,
) -> Result<Arc<V>, EngineError> {
    let mut all = crate::lock(all);
    all.retain(|_, value| value.strong_count() > 0);
    if let Some(found) = all.get(&key).and_then(Weak::upgrade) {
        return Ok(found);
    }
    let new = Arc::new(new()?);
    all.insert(key, Arc::downgrade(&new));
    Ok(new)
}

/// Explains why a sink cannot replace rows that the table `referencing` has a cascading key to.
fn cascade_refusal(referencing: &str) -> String {
    format!(
        "this run deletes rows and inserts them again, so a foreign key with `on delete` would \
         delete or change rows of the table `{referencing}`; write `mode=merge`, with a unique key \
         of the table as the `@key` of the contract"
    )
}

/// What to do about a problem that may go away.
const LATER: &str = "run again later, or let `@retry(times=3, backoff=1m)` do so";

/// The directory for positions and notes. Readers of tables skip names that start with `_`.
pub(crate) const NOTES: &str = "_runi";

/// A place to which a scenario writes.
#[derive(Debug, Clone, Copy)]
pub struct Target<'a> {
    /// The workspace.
    pub root: &'a Path,
    pub location: &'a Location,
    /// See [`Batch::series`](crate::sink::Batch::series).
    pub series: &'a str,
}

impl Target<'_> {
    /// The path or the address of the directory with the notes. Each of them is the name of an empty file, so one listing reads them all.
    fn notes(&self) -> String {
        let series = blake3::hash(self.series.as_bytes()).to_hex();
        format!(
            "{}/{NOTES}/intervals-{}",
            self.location.path.trim_end_matches('/'),
            series.get(..16).unwrap_or_default()
        )
    }
}

/// An open output. Dropping it removes the data that it has written.
pub trait Sink: Debug + Send {
    /// Adds rows. After an error, the sink must not be used again.
    ///
    /// # Errors
    /// When the rows cannot be stored, or their columns differ from the schema of the sink.
    fn write(&mut self, batch: &RecordBatch) -> Result<(), EngineError>;

    /// Writes the rows to durable storage. They become visible when the output is published.
    ///
    /// # Errors
    /// As [`Sink::write`].
    fn finish(self: Box<Self>) -> Result<Staged, EngineError>;
}

/// The connectors of a run, by scheme. The local disk has no scheme.
#[derive(Debug, Clone)]
pub struct Connectors {
    by_scheme: BTreeMap<String, Arc<dyn Connector>>,
    /// Where sinks write instead of their own places. Sources read there what exists.
    outputs: Option<OwnPlace>,
    /// Whether only sources use `outputs`.
    writes_in_place: bool,
    keys: FileKeys,
}

impl Default for Connectors {
    /// The local disk and object stores.
    fn default() -> Self {
        let objects = OBJECT_SCHEMES.into_iter().map(|scheme| {
            (
                scheme.to_owned(),
                Arc::new(object::Objects) as Arc<dyn Connector>,
            )
        });
        let by_scheme = objects
            .chain([(String::new(), Arc::new(Local) as _)])
            .collect();
        Self {
            by_scheme,
            outputs: None,
            writes_in_place: false,
            keys: FileKeys::default(),
        }
    }
}

impl Connectors {
    /// Adds a connector for addresses that start with `scheme://`. An empty scheme replaces the connector for paths.
    #[must_use]
    pub fn with(mut self, scheme: impl Into<String>, connector: Arc<dyn Connector>) -> Self {
        self.by_scheme.insert(scheme.into(), connector);
        self
    }

    /// Lets all sinks write to another place than their own. Sources read there what exists, and everything else from its own place.
    #[must_use]
    pub fn with_outputs(self, outputs: OwnPlace) -> Self {
        Self {
            outputs: Some(outputs),
            ..self
        }
    }

    /// Where the keys of encrypted files come from, by the references of their secrets. `root` is the workspace.
    #[must_use]
    pub fn with_secrets(
        self,
        root: &Path,
        origin: impl Fn(&str) -> Option<SecretOrigin> + Send + Sync + 'static,
    ) -> Self {
        Self {
            keys: FileKeys::new(root, origin),
            ..self
        }
    }

    /// The key of the files at a location, if they are encrypted.
    ///
    /// # Errors
    /// When there is no such secret, or it is not a key.
    pub(crate) fn key(&self, location: &Location) -> Result<Option<FileKey>, EngineError> {
        location
            .encryption_key()
            .map(|reference| self.keys.find(reference))
            .transpose()
    }

    /// The path that a scenario has for an output at `path`.
    pub(crate) fn declared_path<'a>(&self, path: &'a str) -> &'a str {
        let inside = self
            .outputs
            .as_ref()
            .and_then(|outputs| path.strip_prefix(outputs.path.trim_end_matches('/')));
        inside.map_or(path, |inside| inside.trim_start_matches('/'))
    }

    /// For sinks that only serve a command, such as the rows of `runi show`.
    pub(crate) fn writing_in_place(self) -> Self {
        Self {
            writes_in_place: true,
            ..self
        }
    }

    /// The connector of a location.
    ///
    /// # Errors
    /// When no connector supports the scheme of the address.
    pub fn get(&self, location: &Location) -> Result<&dyn Connector, EngineError> {
        // A table in a database file has a path, but the connector of its system.
        let scheme = location
            .database_file()
            .map_or_else(|| location.scheme(), |_| Some(location.format.name()));
        self.of_scheme(scheme)
            .ok_or_else(|| EngineError::NoConnector {
                path: location.path.clone(),
            })
    }

    /// `None` is the scheme of paths.
    pub(crate) fn of_scheme(&self, scheme: Option<&str>) -> Option<&dyn Connector> {
        self.by_scheme
            .get(scheme.unwrap_or_default())
            .map(|connector| &**connector)
    }

    /// # Errors
    /// As [`Connectors::get`] and [`Connector::read`].
    pub fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, EngineError> {
        self.read_until(spec, options, &AtomicBool::new(false))
    }

    /// Applies [`Connector::for_run`] to each connector.
    pub(crate) fn for_run(&self) -> Self {
        let mut scoped = self.clone();
        for connector in scoped.by_scheme.values_mut() {
            if let Some(own) = connector.for_run() {
                *connector = own;
            }
        }
        scoped
    }

    pub(crate) fn read_until(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
        interrupt: &AtomicBool,
    ) -> Result<OpenSource, EngineError> {
        let key = self.key(spec.location)?;
        let spec = &SourceSpec {
            key: key.as_ref(),
            ..*spec
        };
        if let Some(outputs) = &self.outputs {
            let location = outputs.of(spec.location);
            match self.get(&location)?.read_until(
                &SourceSpec {
                    location: &location,
                    ..*spec
                },
                options,
                interrupt,
            ) {
                Err(EngineError::NoInput { .. }) => {}
                read => return read,
            }
        }
        self.get(spec.location)?
            .read_until(spec, options, interrupt)
    }

    /// # Errors
    /// As [`Connectors::get`] and [`Connector::write`].
    pub fn write(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn Sink>, EngineError> {
        let spec = &SinkSpec {
            key: self.key(spec.location)?,
            ..spec.clone()
        };
        let location = self.written(spec.location);
        // A file that stands in for the connector of a plugin has the rows of the last run.
        let overwrite = WriteMode::OVERWRITE;
        let mode = if location.format == spec.location.format {
            spec.mode
        } else {
            &overwrite
        };
        self.get(&location)?.write(&SinkSpec {
            location: &location,
            mode,
            ..spec.clone()
        })
    }

    /// Where a sink with this location writes.
    pub(crate) fn written(&self, location: &Location) -> Location {
        self.outputs
            .as_ref()
            .filter(|_| !self.writes_in_place)
            .map_or_else(|| location.clone(), |outputs| outputs.of(location))
    }
}
