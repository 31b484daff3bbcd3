//! The catalog of each deployment, with the places that its runs use under the current overrides.
//!
//! A catalog follows from an artifact and from variables, so it is only in memory. A large one takes seconds, so each member builds them before
//! anybody asks, and a new leader has them already. They have all herds: each call decides what its caller may see.

use crate::artifacts::blocking;
use crate::barn::{BarnError, Entry};
use crate::cluster::Cluster;
use crate::deployment::Declared;
use crate::overrides::{self, Variables};
use crate::records::{DEPLOYMENTS, OVERRIDES, UNCREDITED, from_json};
use runi_api::v1::Run;
use runi_catalog::Catalog;
use runi_model::ir::Pipeline;
use runi_model::name::slug;
use runi_sbom::{ArtifactError, Compiled};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;
use tonic::Status;

/// How often a member looks for changes.
const TICK: Duration = Duration::from_millis(250);
/// How often it looks although nothing has changed, because overrides end by themselves.
const ROUND: Duration = Duration::from_secs(10);
/// How long a catalog stays after its last use.
const KEPT: Duration = Duration::from_secs(30);

/// The part of a deployment that names its catalog.
#[derive(Clone, Deserialize)]
struct Source {
    artifact: String,
    workspace: String,
    environment: String,
}

/// All that a catalog depends on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    artifact: String,
    environment: String,
    variables: Variables,
}

impl Key {
    /// Whether the herd of a run has the places here that these variables give it.
    fn fits(&self, run: &Run, variables: &[(String, String)]) -> bool {
        let own = self
            .variables
            .get(&run.herd)
            .map(Vec::as_slice)
            .unwrap_or_default();
        self.artifact == run.artifact && self.environment == run.environment && own == variables
    }
}

/// The catalogs of all deployments, in the order of their keys.
#[derive(Default)]
pub(crate) struct Current {
    pub built: Vec<Arc<Catalog>>,
    /// The deployments whose catalogs cannot be built, and why.
    pub failed: Vec<(Entry, Status)>,
}

/// A catalog that is built once, however many wait for it.
type Slot = Arc<OnceCell<Arc<Catalog>>>;

#[derive(Default)]
struct Known {
    /// With their revisions, by key. Deployments are large, and rarely change.
    sources: BTreeMap<String, (u64, Source)>,
    /// With the time of their last use.
    slots: BTreeMap<Key, (Slot, Instant)>,
}

#[derive(Default)]
pub(crate) struct Catalogs(Mutex<Known>);

impl Catalogs {
    fn known(&self) -> MutexGuard<'_, Known> {
        runi_model::lock(&self.0)
    }

    fn slot(&self, key: Key) -> Slot {
        let mut known = self.known();
        let (slot, used) = known
            .slots
            .entry(key)
            .or_insert_with(|| (Slot::default(), Instant::now()));
        *used = Instant::now();
        Arc::clone(slot)
    }

    fn source(&self, deployment: &Entry) -> Result<Source, BarnError> {
        let mut known = self.known();
        if let Some((_, source)) = known
            .sources
            .get(&deployment.key)
            .filter(|(revision, _)| *revision == deployment.revision)
        {
            return Ok(source.clone());
        }
        let source: Source = from_json(deployment)?;
        known.sources.insert(
            deployment.key.clone(),
            (deployment.revision, source.clone()),
        );
        Ok(source)
    }

    /// What [`Cluster::catalog_for`] gives, if it is built already.
    pub(crate) fn ready_for(
        &self,
        run: &Run,
        variables: &[(String, String)],
    ) -> Option<Arc<Catalog>> {
        self.known()
            .slots
            .iter()
            .filter(|(key, _)| key.fits(run, variables))
            .find_map(|(_, (slot, _))| slot.get().cloned())
    }

    /// Keeps the catalog of an artifact that somebody has read anyway.
    pub(crate) fn offer(&self, artifact: &str, catalog: Catalog) {
        let key = Key {
            artifact: artifact.to_owned(),
            environment: catalog.environment.clone(),
            variables: Variables::new(),
        };
        // If it is there already, it is the same.
        drop(self.slot(key).set(Arc::new(catalog)));
    }
}

/// Works until the process ends.
pub(crate) async fn keep_ready(cluster: Cluster) {
    let barn = &cluster.barn;
    let is_same = |seen| {
        [DEPLOYMENTS, OVERRIDES, UNCREDITED]
            .iter()
            .all(|keys| barn.changes(seen, keys).is_some_and(|new| new.is_empty()))
    };
    let (mut seen, mut looked) = (None, Instant::now());
    loop {
        let revision = *barn.revisions().borrow();
        if !seen.is_some_and(is_same) || looked.elapsed() > ROUND {
            looked = Instant::now();
            if let Err(error) = cluster.catalogs().await {
                tracing::debug!(error = error.message(), "the catalogs are not ready");
            }
            if barn.leads()
                && let Err(error) = cluster.credit_waiting().await
            {
                tracing::debug!(%error, "some results are not stored yet");
            }
            cluster
                .catalogs
                .known()
                .slots
                .retain(|_, (_, used)| *used + KEPT > looked);
        }
        seen = Some(revision);
        tokio::time::sleep(TICK).await;
    }
}

impl Cluster {
    /// Waits for the catalogs that are not ready yet.
    pub(crate) async fn catalogs(&self) -> Result<Current, Status> {
        let mut catalogs = Current::default();
        for entry in self.barn.all(DEPLOYMENTS)? {
            let read = async {
                let Source {
                    artifact,
                    workspace,
                    environment,
                } = self.catalogs.source(&entry)?;
                let variables = overrides::variables(&self.barn, &workspace, &environment)?;
                self.catalog(Key {
                    artifact,
                    environment,
                    variables,
                })
                .await
            };
            match read.await {
                Ok(catalog) => catalogs.built.push(catalog),
                // One workspace must not take the catalogs of all others away.
                Err(error) => {
                    tracing::warn!(
                        deployment = entry.key,
                        error = error.message(),
                        "the catalog lacks a deployment"
                    );
                    catalogs.failed.push((entry, error));
                }
            }
        }
        Ok(catalogs)
    }

    /// A catalog in which the herd of a run has the places that these variables give it.
    pub(crate) async fn catalog_for(
        &self,
        run: &Run,
        variables: Vec<(String, String)>,
    ) -> Result<Arc<Catalog>, Status> {
        let known = self
            .catalogs
            .known()
            .slots
            .keys()
            .find(|key| key.fits(run, &variables))
            .cloned();
        let variables = (!variables.is_empty())
            .then(|| (run.herd.clone(), variables))
            .into_iter()
            .collect();
        self.catalog(known.unwrap_or_else(|| Key {
            artifact: run.artifact.clone(),
            environment: run.environment.clone(),
            variables,
        }))
        .await
    }

    async fn catalog(&self, key: Key) -> Result<Arc<Catalog>, Status> {
        let declared = self
            .once(
                Key {
                    variables: Variables::new(),
                    ..key.clone()
                },
                None,
            )
            .await?;
        if key.variables.is_empty() {
            Ok(declared)
        } else {
            self.once(key, Some(declared)).await
        }
    }

    async fn once(&self, key: Key, declared: Option<Arc<Catalog>>) -> Result<Arc<Catalog>, Status> {
        let (cluster, slot) = (self.clone(), self.catalogs.slot(key.clone()));
        if let Some(catalog) = slot.get() {
            return Ok(Arc::clone(catalog));
        }
        // A caller that gives up must not undo the work for a large workspace.
        let built = tokio::spawn(async move {
            slot.get_or_try_init(|| cluster.build_catalog(key, declared))
                .await
                .cloned()
        });
        built
            .await
            .map_err(|error| Status::internal(error.to_string()))?
    }

    /// `declared` is the catalog without variables, unless that one is wanted.
    async fn build_catalog(
        &self,
        key: Key,
        declared: Option<Arc<Catalog>>,
    ) -> Result<Arc<Catalog>, Status> {
        let (artifact, _directory) = self.open_artifact(&key.artifact).await?;
        let (
            Key {
                environment,
                variables,
                ..
            },
            engine,
        ) = (key, self.engine);
        let unreadable = |error: ArtifactError| Status::internal(error.to_string());
        let build = move || {
            let mut pipelines = artifact
                .plan(&environment)
                .map_err(unreadable)?
                .unwrap_or_default();
            let own_herd = slug(artifact.name());
            for values in variables.values().collect::<BTreeSet<_>>() {
                // With values that do not compile any more, runs fail before they use any place.
                let Ok(compiled) = Compiled::of(&artifact, &environment, values.clone(), &engine)
                else {
                    continue;
                };
                let gets_them = |pipeline: &Pipeline| {
                    variables.get(pipeline.herd.as_ref().unwrap_or(&own_herd)) == Some(values)
                };
                pipelines.retain(|pipeline| !gets_them(pipeline));
                pipelines.extend(compiled.pipelines.into_iter().filter(gets_them));
            }
            let changed =
                Declared::with(&artifact, &environment, &pipelines).map_err(unreadable)?;
            let mut catalog = changed.map(|changed| changed.catalog).unwrap_or_default();
            if let Some(declared) = &declared {
                catalog.note_moves(declared);
            }
            Ok(Arc::new(catalog))
        };
        blocking(build).await
    }
}
