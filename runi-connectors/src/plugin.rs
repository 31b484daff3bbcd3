//! Connectors implemented by plugins.
//!
//! A source fetches one page at a time. A sink stages its rows and delivers them in batches at
//! commit. After an interruption, the next run delivers all of them again, with the same batch IDs.

use crate::common::staged;
use arrow::ipc::reader::FileReader;
use runi_formats::plugin::rows::{encode, wrong};
use runi_formats::plugin::{PluginPages, check_reads};
use runi_io::StorageError;
use runi_io::connector::{Connector, DeliveryGuarantee};
use runi_io::secret::{SecretOrigin, SecretOrigins, password};
use runi_io::sink::{CommitOutcome, SinkSpec, SinkWriter, TransactionalSink};
use runi_io::source::{OpenSource, ReadOptions, Source, SourceSpec};
use runi_model::ir::{DataLocation, PLUGIN, Plugin, PluginType, StorageFormat};
use runi_model::lock;
use runi_plugin::{PluginError, PluginHost, PluginRequest};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};

/// The maximum number of rows in one call of a sink.
const BATCH_ROWS: usize = 8192;

/// Dispatches `plugin://` locations to the plugins of a workspace.
pub struct PluginConnector {
    plugins: Vec<Arc<Plugin>>,
    origin: Arc<FindSecret>,
    root: PathBuf,
    /// The sources that are open. A run may open one twice, and must get the same rows.
    open: Mutex<Vec<(DataLocation, Weak<PluginPages>)>>,
}

type FindSecret = dyn Fn(&str) -> Option<SecretOrigin> + Send + Sync;

impl fmt::Debug for PluginConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plugins")
            .field("plugins", &self.plugins)
            .finish_non_exhaustive()
    }
}

/// A connector with its options and secrets.
struct PluginConnection<'a> {
    used: &'a PluginType,
    host: PluginHost,
    options: Vec<(String, String)>,
}

impl PluginConnection<'_> {
    fn options_with(&self, name: &str, value: Option<&String>) -> Vec<(String, String)> {
        self.options
            .iter()
            .cloned()
            .chain(value.map(|value| (name.to_owned(), value.clone())))
            .collect()
    }

    /// Redacts secrets, because a plugin may quote a request in its error.
    fn without_secrets(&self, error: PluginError) -> PluginError {
        self.options
            .iter()
            .filter(|(name, _)| self.used.secrets.contains_key(name))
            .fold(error, |error, (_, secret)| error.without(secret))
    }
}

impl PluginConnector {
    /// Creates the connector. `origin` resolves secret references, and `root` is the workspace.
    #[must_use]
    pub fn new(
        plugins: Vec<Arc<Plugin>>,
        root: PathBuf,
        origin: impl Fn(&str) -> Option<SecretOrigin> + Send + Sync + 'static,
    ) -> Self {
        Self {
            plugins,
            origin: Arc::new(origin),
            root,
            open: Mutex::default(),
        }
    }

    /// Always uses the workspace's current code and hosts, so that a fixed plugin can complete a
    /// commit that it failed earlier.
    fn connect<'a>(
        &self,
        location: &'a DataLocation,
    ) -> Result<PluginConnection<'a>, StorageError> {
        let missing = || StorageError::NoConnector {
            path: location.path.clone(),
        };
        let used = location.plugin_connector().ok_or_else(missing)?;
        let plugin = self
            .plugins
            .iter()
            .find(|plugin| plugin.name == used.plugin.name)
            .ok_or_else(missing)?;

        let mut more = vec![(
            "path".to_owned(),
            location
                .path
                .splitn(4, '/')
                .last()
                .unwrap_or_default()
                .to_owned(),
        )];
        for (name, reference) in &used.secrets {
            let origins: SecretOrigins = (self.origin)(reference)
                .map(|origin| (reference.clone(), origin))
                .into_iter()
                .collect();
            more.push((
                name.clone(),
                String::from_utf8_lossy(&password(reference, &origins, &self.root)?).into_owned(),
            ));
        }

        Ok(PluginConnection {
            used,
            host: PluginHost::new(Arc::clone(plugin)),
            options: runi_formats::plugin::plugin_options(used, more),
        })
    }

    fn fetch(&self, spec: &SourceSpec<'_>) -> Result<PluginPages, StorageError> {
        let connection = self.connect(spec.location)?;
        let path = &spec.location.path;
        check_reads(spec, connection.used)?;
        if path.contains('*') {
            return Err(spec.bad_input(
                path,
                "stands for all intervals, but a connector reads one at a time",
            ));
        }

        let name = format!("{}.read", connection.used.name);
        let mut pages = PluginPages::new()?;
        let failed = |error| StorageError::Plugin {
            reading: Some((spec.name.to_owned(), path.clone())),
            error: Box::new(connection.without_secrets(error)),
        };
        let (mut cursor, mut seen) = (None, BTreeSet::new());
        while !spec.interrupt.load(Relaxed) {
            let call = PluginRequest {
                name: &name,
                options: &connection.options_with("cursor", cursor.as_ref()),
                input: &[],
                is_connector: true,
            };
            let rows = match pages.add(&connection.host, connection.used, call, path) {
                Err(StorageError::Plugin { error, .. }) => return Err(failed(*error)),
                rows => rows?,
            };

            let Some(next) = rows
                .schema_ref()
                .metadata()
                .get("cursor")
                .filter(|next| !next.is_empty())
            else {
                return Ok(pages);
            };
            if !seen.insert(*blake3::hash(next.as_bytes()).as_bytes()) {
                return Err(failed(PluginError::new(
                    &connection.used.plugin,
                    &name,
                    wrong("the same cursor twice, so it would never end"),
                )));
            }
            cursor = Some(next.clone());
        }
        Err(StorageError::Interrupted)
    }

    fn deliver(&self, plan: PluginCommitPlan) -> Result<CommitOutcome, StorageError> {
        let unreadable = || StorageError::io("read", &plan.file);
        // A journal is replayed by every run until all of its outputs succeed, so skip rows that
        // were already delivered.
        let receipt = runi_state::path_without_links(&self.root, &plan.file)
            .map_err(unreadable())?
            .with_extension("delivered");
        if runi_io::path::exists(&receipt)? {
            return Ok(CommitOutcome::Committed);
        }

        let Some(file) =
            staged::unchanged(&self.root, &plan.file, &plan.digest).map_err(unreadable())?
        else {
            return Ok(CommitOutcome::conflict(
                "was not written: its staged rows are gone, or were changed",
            ));
        };

        let connection = self.connect(&plan.location)?;
        let name = format!("{}.write", connection.used.name);
        let mut number = 0;
        let damaged = || StorageError::context(format!("cannot read `{}`", plan.file));
        for rows in FileReader::try_new_buffered(file, None).map_err(damaged())? {
            let rows = rows.map_err(damaged())?;
            for start in (0..rows.num_rows()).step_by(BATCH_ROWS) {
                number += 1;
                let input = encode(&rows.slice(start, BATCH_ROWS.min(rows.num_rows() - start)))
                    .map_err(damaged())?;
                let options =
                    connection.options_with("batch", Some(&format!("{}-{number}", plan.batch)));
                let sent = connection.host.call(PluginRequest {
                    name: &name,
                    options: &options,
                    input: &input,
                    is_connector: true,
                });
                sent.map_err(|error| connection.without_secrets(error))?;
            }
        }

        if let Err(error) = File::create_new(&receipt) {
            tracing::warn!(%error, "cannot note that rows were delivered");
        }
        Ok(CommitOutcome::Committed)
    }
}

impl From<PluginConnector> for Connector {
    fn from(inner: PluginConnector) -> Self {
        let inner = Arc::new(inner);
        Self::new(PLUGIN, |location| location.scheme() == Some(PLUGIN))
            .with_source(inner.clone())
            .with_sink(inner, DeliveryGuarantee::AtLeastOnce)
    }
}

impl Source for PluginConnector {
    fn for_run(&self, _: &[&DataLocation]) -> Option<Arc<dyn Source>> {
        Some(Arc::new(Self {
            plugins: self.plugins.clone(),
            origin: Arc::clone(&self.origin),
            root: self.root.clone(),
            open: Mutex::default(),
        }))
    }

    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let find = || {
            lock(&self.open)
                .iter()
                .filter(|(location, _)| location == spec.location)
                .find_map(|(_, pages)| pages.upgrade())
        };
        let pages = match find() {
            Some(pages) => pages,
            None => {
                let fetched = Arc::new(self.fetch(spec)?);
                // If another source of this run fetched first, share its pages, so that every pass
                // sees the same rows.
                let mut open = lock(&self.open);
                open.retain(|(_, pages)| pages.strong_count() > 0);
                let other = open
                    .iter()
                    .filter(|(location, _)| location == spec.location)
                    .find_map(|(_, pages)| pages.upgrade());
                other.unwrap_or_else(|| {
                    open.push((spec.location.clone(), Arc::downgrade(&fetched)));
                    fetched
                })
            }
        };

        pages.open(
            spec,
            options,
            vec![(pages.as_input(&spec.location.path)?, None)],
        )
    }
}

impl TransactionalSink for PluginConnector {
    type Prepared = PluginCommitPlan;

    fn begin(
        &self,
        spec: &SinkSpec<'_>,
    ) -> Result<Box<dyn SinkWriter<PluginCommitPlan>>, StorageError> {
        // Fail early: after the commit decision, a missing secret or binary would block the output
        // until it is fixed.
        let connection = self.connect(spec.location)?;
        connection.host.prepare()?;

        let file = DataLocation::new("", StorageFormat::Arrow);
        let (writer, directory, file) = staged::create(
            &SinkSpec {
                location: &file,
                ..spec.clone()
            },
            &self.root,
        )?;
        let mut plan = PluginCommitPlan {
            location: spec.location.clone(),
            file,
            digest: String::new(),
            batch: spec.run_id.to_owned(),
        };

        let (sink, dataset) = (spec.name.to_owned(), spec.dataset.clone());
        Ok(staged::sink(
            writer,
            directory,
            spec.location.path.clone(),
            move |written, batch| {
                plan.digest.clone_from(&written.digest);
                plan.batch = batch.idempotency_key(&dataset, &sink, &plan.batch, &plan.digest);
                Ok(plan.clone())
            },
        ))
    }

    fn commit(&self, prepared: Vec<PluginCommitPlan>) -> Vec<Result<CommitOutcome, StorageError>> {
        prepared
            .into_iter()
            .map(|plan| self.deliver(plan))
            .collect()
    }
}

/// A prepared delivery to a plugin's connector.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PluginCommitPlan {
    location: DataLocation,
    /// The staged rows, relative to the workspace.
    file: String,
    digest: String,
    /// The prefix of the batch IDs.
    batch: String,
}
