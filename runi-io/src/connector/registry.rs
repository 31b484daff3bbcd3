//! Resolves locations to connectors.

use super::Connector;
use super::interruptible::InterruptibleStore;
use super::redirect::{OutputRedirect, ReadLocations};
use crate::error::StorageError;
use crate::secret::file_key::FileKeys;
use crate::secret::{FileKey, SecretOrigin};
use crate::sink::{DynSink, SinkSpec, SinkWriter};
use crate::source::{
    CursorColumn, DataFile, FileListing, OpenSource, ReadOptions, SourceSpec, SourceStatus,
    content_digest,
};
use runi_model::ir::{DataLocation, WriteMode};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The connectors of a run. The default registry is empty.
#[derive(Debug, Clone, Default)]
pub struct Connectors {
    registered: Vec<Connector>,
    /// Redirects sinks, and the sources of [`Self::read_locations`].
    outputs: Option<OutputRedirect>,
    /// Whether only sources use `outputs`.
    writes_in_place: bool,
    keys: FileKeys,
}

impl Connectors {
    /// Registers a connector. If several handle a location, the last one wins.
    #[must_use]
    pub fn with(mut self, connector: Connector) -> Self {
        self.registered.push(connector);
        self
    }

    /// Applies [`Source::for_run`](crate::source::Source::for_run) to each connector.
    #[must_use]
    pub fn for_run<'a>(&self, sources: impl IntoIterator<Item = &'a DataLocation>) -> Self {
        let mut locations = Vec::new();
        for source in sources {
            let ReadLocations { preferred, last } = self.read_locations(source);
            locations.push(last);
            locations.extend(preferred);
        }

        let mut scoped = self.clone();
        for connector in &mut scoped.registered {
            let handled: Vec<_> = locations
                .iter()
                .filter(|location| (connector.handles)(location))
                .collect();
            if let Some(own) = connector
                .source()
                .and_then(|source| source.for_run(&handled))
            {
                connector.source = Some(own);
            }
        }
        scoped
    }

    /// Wraps the sink of every connector, for example to inject faults.
    #[must_use]
    pub fn map_sinks(mut self, wrap: impl Fn(Arc<DynSink>) -> Arc<DynSink>) -> Self {
        for connector in &mut self.registered {
            connector.sink = connector.sink.take().map(&wrap);
        }
        self
    }

    /// Makes each read of a state fail with [`StorageError::Interrupted`] if it is still blocked
    /// after `interrupt` is set, as by a table lock or an unresponsive server.
    #[must_use]
    pub fn with_interrupt(mut self, interrupt: &Arc<AtomicBool>) -> Self {
        for connector in &mut self.registered {
            if let Some(inner) = connector.state.take() {
                let interrupt = Arc::clone(interrupt);
                connector.state = Some(Arc::new(InterruptibleStore { inner, interrupt }));
            }
        }
        self
    }

    /// Redirects all sinks. Sources read the redirected location if it exists, and otherwise their
    /// declared one.
    #[must_use]
    pub fn with_outputs(self, outputs: OutputRedirect) -> Self {
        Self {
            outputs: Some(outputs),
            ..self
        }
    }

    /// The redirect of [`Connectors::with_outputs`].
    #[must_use]
    pub fn outputs(&self) -> Option<&OutputRedirect> {
        self.outputs.as_ref()
    }

    /// Sets how the secret references of file encryption keys are resolved. `root` is the
    /// workspace.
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
    pub fn key(&self, location: &DataLocation) -> Result<Option<FileKey>, StorageError> {
        location
            .encryption_key()
            .map(|reference| self.keys.find(reference))
            .transpose()
    }

    /// Maps a redirected path back to the path that the scenario declares.
    pub fn declared_path<'a>(&self, path: &'a str) -> &'a str {
        let mut layers = self.outputs.iter().flat_map(OutputRedirect::layers);
        let inside = layers.find_map(|layer| {
            let inside = path.strip_prefix(layer.path.trim_end_matches('/'))?;
            inside.strip_prefix('/')
        });
        inside.unwrap_or(path)
    }

    /// Stops redirecting sinks, for those that only serve a command such as `runi show`.
    pub fn without_sink_redirect(self) -> Self {
        Self {
            writes_in_place: true,
            ..self
        }
    }

    /// The connector of a location.
    ///
    /// # Errors
    /// When no connector handles it.
    pub fn get(&self, location: &DataLocation) -> Result<&Connector, StorageError> {
        self.registered
            .iter()
            .rfind(|connector| (connector.handles)(location))
            .ok_or_else(|| StorageError::no_connector(location))
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Connector> {
        self.registered
            .iter()
            .rfind(|connector| connector.name == name)
    }

    /// An opaque string that changes with the rows of a source. `None` if it is unknown, and after
    /// an error, which reading the source reports.
    #[must_use]
    pub fn version(&self, spec: &SourceSpec<'_>) -> Option<String> {
        if spec.location.format.is_table() {
            // With redirected outputs, the run may read another table than this one.
            let source = self
                .get(spec.location)
                .ok()?
                .source()
                .filter(|_| self.outputs.is_none())?;
            return source.version(spec).ok()?;
        }

        let files = self.files(spec).ok().filter(|files| !files.is_empty())?;
        files.iter().map(|file| content_digest(file).ok()).collect()
    }

    /// The names of the files or objects that match a pattern, regardless of redirected outputs.
    ///
    /// # Errors
    /// When they cannot be listed.
    pub fn file_names(
        &self,
        pattern: &DataLocation,
        root: &Path,
    ) -> Result<Vec<String>, StorageError> {
        let spec = SourceSpec::of(&pattern.path, pattern, None, root);
        let files = self.get(pattern)?.existing_files(&spec)?;
        Ok(files.iter().map(|file| file.name.to_string()).collect())
    }

    /// The files that [`Connectors::read`] would read, sorted by path.
    ///
    /// # Errors
    /// When they cannot be listed.
    pub fn files(&self, spec: &SourceSpec<'_>) -> Result<Vec<DataFile>, StorageError> {
        Ok(self.listing(spec)?.files)
    }

    /// Like [`Connectors::files`], with the location that has the files.
    ///
    /// # Errors
    /// When they cannot be listed.
    pub fn listing(&self, spec: &SourceSpec<'_>) -> Result<FileListing, StorageError> {
        self.reject_split_source(spec)?;

        let ReadLocations { preferred, last } = self.source_locations(spec);
        for (layer, location) in preferred.into_iter().enumerate() {
            let files = self.files_at(&location, spec)?;
            if !files.is_empty() || self.has_enclosing_dataset(layer, spec)? {
                return Ok(FileListing { location, files });
            }
        }

        Ok(FileListing {
            files: self.files_at(&last, spec)?,
            location: last,
        })
    }

    pub(super) fn files_at(
        &self,
        location: &DataLocation,
        spec: &SourceSpec<'_>,
    ) -> Result<Vec<DataFile>, StorageError> {
        let connector = self.get(location)?;
        connector.existing_files(&SourceSpec { location, ..*spec })
    }

    /// Opens a source at the first of its [`Self::read_locations`] that exists.
    ///
    /// # Errors
    /// As [`Connectors::get`] and [`Connector::read`].
    pub fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let key = self.key(spec.location)?;
        let spec = &SourceSpec {
            key: key.as_ref(),
            ..*spec
        };

        self.reject_split_source(spec)?;
        self.with_first_input(spec, |spec| self.get(spec.location)?.read(spec, options))
    }

    /// The status of the table that [`Connectors::read`] would open.
    ///
    /// # Errors
    /// As [`Connectors::get`] and [`Source::status`](crate::source::Source::status).
    pub fn status(
        &self,
        spec: &SourceSpec<'_>,
        cursor: Option<CursorColumn<'_>>,
    ) -> Result<SourceStatus, StorageError> {
        self.with_first_input(spec, |spec| {
            let source = self.get(spec.location)?.source();
            let source = source.ok_or_else(|| StorageError::no_connector(spec.location))?;
            source.status(spec, cursor)
        })
    }

    /// Begins a write to the effective location of a sink.
    ///
    /// # Errors
    /// As [`Connectors::get`] and [`Connector::write`].
    pub fn write(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter>, StorageError> {
        self.with_sink(spec, |sink, written| sink.begin(written))
    }

    /// Calls `action` with the connector and the spec for the effective location of a sink.
    ///
    /// # Errors
    /// When no connector can write to the location, its key is missing, or `action` fails.
    pub fn with_sink<T>(
        &self,
        spec: &SinkSpec<'_>,
        action: impl FnOnce(&DynSink, &SinkSpec<'_>) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let location = self.written(spec.location);
        let mode = self.written_mode(spec.location, spec.mode);
        let path_template = spec
            .path_template
            .is_some()
            .then(|| self.written(&spec.dataset_location()).path);

        let mut written = SinkSpec {
            location: &location,
            mode: &mode,
            path_template,
            key: self.key(spec.location)?,
            ..spec.clone()
        };
        written.dataset.mode.clone_from(&mode);

        let sink = self.get(&location)?.sink();
        action(
            sink.ok_or_else(|| StorageError::no_connector(&location))?,
            &written,
        )
    }

    /// The effective write mode of a sink. The file that replaces a plugin's connector holds only
    /// the rows of the last run.
    #[must_use]
    pub fn written_mode(&self, location: &DataLocation, mode: &WriteMode) -> WriteMode {
        if self.written(location).format == location.format {
            mode.clone()
        } else {
            WriteMode::Replace {
                by: Vec::new(),
                delete: mode.delete().map(str::to_owned),
                order: None,
            }
        }
    }

    /// The effective location of a sink, after any redirect.
    pub fn written(&self, location: &DataLocation) -> DataLocation {
        self.outputs
            .as_ref()
            .filter(|_| !self.writes_in_place)
            .map_or_else(|| location.clone(), |outputs| outputs.of(location))
    }
}
