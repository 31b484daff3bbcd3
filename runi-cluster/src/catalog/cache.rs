//! The catalog of each deployment, with the locations that its runs use under the current
//! overrides.
//!
//! A catalog is derived from an artifact and its variables, so it is never stored. Large ones take
//! seconds to build, so every server keeps them warm in case it becomes the leader. Catalogs cover
//! all herds; handlers filter them for the caller.

use super::tracks::UNCREDITED;
use crate::deploy::artifacts::ArtifactStore;
use crate::deploy::deployment::{DEPLOYMENTS, DeclaredState, Deployment};
use crate::deploy::overrides::{self, HerdVariables, OVERRIDES};
use crate::store::table::TableRow;
use crate::store::{Barn, BarnError};
use crate::util::blocking;
use runi_api::v1::Run;
use runi_catalog::Catalog;
use runi_model::ir::Pipeline;
use runi_model::name::slug;
use runi_sbom::{ArtifactError, CompiledArtifact};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;
use tonic::Status;

/// The polling interval for changes.
const TICK: Duration = Duration::from_millis(250);
/// The refresh interval without changes, which catches expired overrides.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// How long an unused catalog stays cached.
const IDLE_TTL: Duration = Duration::from_secs(30);

/// The fields of a deployment that identify its catalog.
#[derive(Clone, Deserialize)]
struct CatalogSource {
    artifact: String,
    workspace: String,
    environment: String,
}

/// Everything that a catalog depends on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct CatalogKey {
    artifact: String,
    environment: String,
    variables: HerdVariables,
}

impl CatalogKey {
    /// Whether this catalog has the locations that the run's herd uses with `variables`.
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
pub(crate) struct CurrentCatalogs {
    pub built: Vec<Arc<Catalog>>,
    /// The deployments whose catalogs cannot be built, and why.
    pub failed: Vec<(TableRow<Deployment>, Status)>,
}

/// A catalog that is built at most once, even with concurrent requests.
type CatalogSlot = Arc<OnceCell<Arc<Catalog>>>;

#[derive(Default)]
struct CacheEntries {
    /// The sources and their revisions, by deployment key. Deployments are large and rarely change.
    sources: BTreeMap<String, (u64, CatalogSource)>,
    /// The catalogs and the time of their last use.
    slots: BTreeMap<CatalogKey, (CatalogSlot, Instant)>,
    /// The last result of [`CatalogCache::current`].
    latest: Vec<Arc<Catalog>>,
}

/// Builds catalogs on demand and keeps them in memory.
#[derive(Clone)]
pub(crate) struct CatalogCache {
    pub(super) barn: Barn,
    artifacts: ArtifactStore,
    entries: Arc<Mutex<CacheEntries>>,
}

impl CatalogCache {
    pub(crate) fn new(barn: Barn, artifacts: ArtifactStore) -> Self {
        Self {
            barn,
            artifacts,
            entries: Arc::default(),
        }
    }

    fn lock_entries(&self) -> MutexGuard<'_, CacheEntries> {
        runi_model::lock(&self.entries)
    }

    fn slot(&self, key: CatalogKey) -> CatalogSlot {
        let mut cached = self.lock_entries();
        let (slot, used) = cached
            .slots
            .entry(key)
            .or_insert_with(|| (CatalogSlot::default(), Instant::now()));
        *used = Instant::now();
        Arc::clone(slot)
    }

    fn source(&self, deployment: &TableRow<Deployment>) -> Result<CatalogSource, BarnError> {
        let mut cached = self.lock_entries();
        if let Some((_, source)) = cached
            .sources
            .get(&deployment.key)
            .filter(|(revision, _)| *revision == deployment.revision)
        {
            return Ok(source.clone());
        }
        let source: CatalogSource = deployment.project()?;
        cached.sources.insert(
            deployment.key.clone(),
            (deployment.revision, source.clone()),
        );
        Ok(source)
    }

    /// Like [`Self::catalog_for`], but returns `None` instead of building the catalog.
    pub(crate) fn ready_for(
        &self,
        run: &Run,
        variables: &[(String, String)],
    ) -> Option<Arc<Catalog>> {
        self.lock_entries()
            .slots
            .iter()
            .filter(|(key, _)| key.fits(run, variables))
            .find_map(|(_, (slot, _))| slot.get().cloned())
    }

    /// Seeds the cache with a catalog that was built as a by-product.
    pub(crate) fn offer(&self, artifact: &str, catalog: Catalog) {
        let key = CatalogKey {
            artifact: artifact.to_owned(),
            environment: catalog.environment.clone(),
            variables: HerdVariables::new(),
        };
        // An existing entry is identical.
        drop(self.slot(key).set(Arc::new(catalog)));
    }
}

/// Builds catalogs ahead of requests, and evicts idle ones. Never returns.
pub(crate) async fn keep_warm(cache: CatalogCache) {
    let barn = &cache.barn;
    let is_same = |seen| {
        !DEPLOYMENTS.changed_since(barn, seen)
            && !OVERRIDES.changed_since(barn, seen)
            && !UNCREDITED.changed_since(barn, seen)
    };

    let (mut seen, mut last_refresh) = (None, Instant::now());
    loop {
        let revision = *barn.revisions().borrow();
        if !seen.is_some_and(is_same) || last_refresh.elapsed() > REFRESH_INTERVAL {
            last_refresh = Instant::now();
            if let Err(error) = cache.current().await {
                tracing::debug!(error = error.message(), "the catalogs are not ready");
            }
            if barn.is_leader()
                && let Err(error) = cache.credit_waiting().await
            {
                tracing::debug!(%error, "some results are not stored yet");
            }
            cache
                .lock_entries()
                .slots
                .retain(|_, (_, used)| *used + IDLE_TTL > last_refresh);
        }

        seen = Some(revision);
        tokio::time::sleep(TICK).await;
    }
}

impl CatalogCache {
    /// Returns the catalogs of all deployments, building them if necessary.
    pub(crate) async fn current(&self) -> Result<CurrentCatalogs, Status> {
        let mut catalogs = CurrentCatalogs::default();
        for entry in DEPLOYMENTS.rows(&self.barn)? {
            let read = async {
                let CatalogSource {
                    artifact,
                    workspace,
                    environment,
                } = self.source(&entry)?;
                let variables = overrides::variables(&self.barn, &workspace, &environment)?;
                self.catalog(CatalogKey {
                    artifact,
                    environment,
                    variables,
                })
                .await
            };

            match read.await {
                Ok(catalog) => catalogs.built.push(catalog),
                // One broken workspace must not hide the other catalogs.
                Err(error) => {
                    tracing::warn!(
                        deployment = entry.key,
                        error = error.message(),
                        "a deployment is missing from the catalog"
                    );
                    catalogs.failed.push((entry, error));
                }
            }
        }

        self.lock_entries().latest.clone_from(&catalogs.built);
        Ok(catalogs)
    }

    /// Like [`Self::current`], but never waits. It lags behind a deployment until its catalog is built.
    pub(crate) fn latest(&self) -> Vec<Arc<Catalog>> {
        self.lock_entries().latest.clone()
    }

    /// Returns the catalog that an artifact declares, whether or not it is deployed.
    pub(crate) async fn declared(
        &self,
        artifact: &str,
        environment: &str,
    ) -> Result<Arc<Catalog>, Status> {
        let key = CatalogKey {
            artifact: artifact.to_owned(),
            environment: environment.to_owned(),
            variables: HerdVariables::new(),
        };
        self.get_or_build(key, None).await
    }

    /// Returns a catalog with the locations that the run's herd uses with `variables`.
    pub(crate) async fn catalog_for(
        &self,
        run: &Run,
        variables: Vec<(String, String)>,
    ) -> Result<Arc<Catalog>, Status> {
        let cached = self
            .lock_entries()
            .slots
            .keys()
            .find(|key| key.fits(run, &variables))
            .cloned();
        let variables = (!variables.is_empty())
            .then(|| (run.herd.clone(), variables))
            .into_iter()
            .collect();
        self.catalog(cached.unwrap_or_else(|| CatalogKey {
            artifact: run.artifact.clone(),
            environment: run.environment.clone(),
            variables,
        }))
        .await
    }

    async fn catalog(&self, key: CatalogKey) -> Result<Arc<Catalog>, Status> {
        let declared = self.declared(&key.artifact, &key.environment).await?;
        if key.variables.is_empty() {
            Ok(declared)
        } else {
            self.get_or_build(key, Some(declared)).await
        }
    }

    async fn get_or_build(
        &self,
        key: CatalogKey,
        declared: Option<Arc<Catalog>>,
    ) -> Result<Arc<Catalog>, Status> {
        let cache = self.clone();
        let slot = self.slot(key.clone());
        if let Some(catalog) = slot.get() {
            return Ok(Arc::clone(catalog));
        }
        // Build in a separate task, so that a cancelled request does not discard the work.
        let built = tokio::spawn(async move {
            slot.get_or_try_init(|| cache.build_catalog(key, declared))
                .await
                .cloned()
        });
        built
            .await
            .map_err(|error| Status::internal(error.to_string()))?
    }

    /// Builds a catalog. `declared` is the catalog without overrides, or `None` when building that
    /// one.
    async fn build_catalog(
        &self,
        key: CatalogKey,
        declared: Option<Arc<Catalog>>,
    ) -> Result<Arc<Catalog>, Status> {
        let (artifact, _directory) = self.artifacts.open(&key.artifact).await?;
        let CatalogKey {
            environment,
            variables,
            ..
        } = key;
        let engine = self.artifacts.engine;
        let unreadable = |error: ArtifactError| Status::internal(error.to_string());

        let build = move || {
            let mut pipelines = artifact
                .plan(&environment)
                .map_err(unreadable)?
                .unwrap_or_default();
            let own_herd = slug(artifact.name());
            for values in variables.values().collect::<BTreeSet<_>>() {
                // If the values no longer compile, runs fail before they use any location.
                let Ok(compiled) =
                    CompiledArtifact::of(&artifact, &environment, values.clone(), &engine)
                else {
                    continue;
                };
                let gets_them = |pipeline: &Pipeline| {
                    variables.get(pipeline.herd.as_ref().unwrap_or(&own_herd)) == Some(values)
                };
                pipelines.retain(|pipeline| !gets_them(pipeline));
                pipelines.extend(compiled.pipelines.into_iter().filter(gets_them));
            }

            let mut catalog = DeclaredState::catalog_of(&artifact, &environment, &pipelines)
                .map_err(unreadable)?
                .unwrap_or_default();
            if let Some(declared) = &declared {
                catalog.note_moves(declared);
            }
            Ok(Arc::new(catalog))
        };

        blocking(build).await
    }
}
