//! Finds the scenarios of other deployments that a change breaks. `runi diff` does this within a
//! repository.

use super::artifacts::ArtifactStore;
use super::broken_inputs;
use super::datasets::Dataset;
use super::deployment::Deployment;
use super::ownership::DatasetChange;
use super::sink_change::SinkChange;
use crate::store::keys::{HerdId, ScenarioId};
use crate::store::{Barn, Transaction};
use crate::util::blocking;
use runi_api::v1::BrokenConsumer;
use runi_model::ir::{Pipeline, SinkNode};
use runi_model::scalar::Date;
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::Status;

/// The most reasons that a plan lists for one herd. Consumers choose their names and their number, and
/// must not be able to make a plan too large to apply.
const MAX_REASONS: usize = 100;
/// In characters.
const MAX_TEXT: usize = 300;

fn shorten(text: &str) -> String {
    match text.char_indices().nth(MAX_TEXT) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    }
}

/// A scenario of another deployment that reads a dataset of the changed one.
struct Consumer<'c> {
    deployment: &'c Deployment,
    scenario: &'c str,
    herd: HerdId,
    dataset: &'c Arc<Dataset>,
}

/// Opens each artifact at most once.
struct PipelineCache<'a> {
    artifacts: &'a ArtifactStore,
    /// By digest and environment.
    opened: BTreeMap<(String, String), Vec<Arc<Pipeline>>>,
}

impl PipelineCache<'_> {
    async fn get(
        &mut self,
        of: &Deployment,
        scenario: &str,
    ) -> Result<Option<Arc<Pipeline>>, Status> {
        let key = (of.artifact.clone(), of.environment.clone());
        if !self.opened.contains_key(&key) {
            let (artifact, _directory) = self.artifacts.open(&of.artifact).await?;
            let environment = of.environment.clone();
            let read = move || {
                let pipelines = artifact.plan(&environment);
                pipelines.map_err(|error| Status::internal(error.to_string()))
            };
            let pipelines = blocking(read).await?.into_iter().flatten();
            self.opened
                .insert(key.clone(), pipelines.map(Arc::new).collect());
        }

        let mut pipelines = self.opened.get(&key).into_iter().flatten();
        Ok(pipelines.find(|it| it.slug == scenario).cloned())
    }

    async fn sink(&mut self, dataset: &Dataset) -> Result<Option<SinkNode>, Status> {
        let pipeline = self.get(&dataset.deployment, &dataset.scenario).await?;
        let mut sinks = pipeline.iter().flat_map(|pipeline| &pipeline.sinks);
        Ok(sinks.find(|sink| sink.name == dataset.sink).cloned())
    }
}

impl DatasetChange {
    pub(crate) async fn broken_consumers(
        &self,
        artifacts: &ArtifactStore,
    ) -> Result<Vec<BrokenConsumer>, Status> {
        let opened = BTreeMap::new();
        let mut pipelines = PipelineCache { artifacts, opened };

        let mut broken = Vec::new();
        let mut counts: BTreeMap<HerdId, usize> = BTreeMap::new();
        for consumer in self.consumers() {
            if !self.before.may_read(&consumer.herd, consumer.dataset) {
                continue;
            }

            let count = counts.entry(consumer.herd.clone()).or_default();
            if *count >= MAX_REASONS {
                continue;
            }

            let reasons = match self.successor(consumer.dataset) {
                Some(new) if !self.after.may_read(&consumer.herd, new) => {
                    vec!["its read grant is removed".to_owned()]
                }
                _ => self.reasons(&consumer, &mut pipelines).await?,
            };
            for reason in reasons.iter().take(MAX_REASONS - *count) {
                let found = BrokenConsumer {
                    workspace: shorten(&consumer.deployment.workspace),
                    environment: consumer.deployment.environment.clone(),
                    scenario: shorten(consumer.scenario),
                    herd: consumer.herd.name().to_owned(),
                    dataset: consumer.dataset.declared.to_string(),
                    reason: shorten(reason),
                };
                if !broken.contains(&found) {
                    broken.push(found);
                    *count += 1;
                }
            }
        }
        Ok(broken)
    }

    /// Adds the consumers that the change breaks to the transaction that deploys it.
    pub(crate) async fn record_broken_inputs(
        &self,
        barn: &Barn,
        artifacts: &ArtifactStore,
        mut transaction: Transaction,
    ) -> Result<Transaction, Status> {
        let opened = BTreeMap::new();
        let mut pipelines = PipelineCache { artifacts, opened };

        let mut changes: BTreeMap<ScenarioId, Vec<String>> = BTreeMap::new();
        for consumer in self.consumers() {
            let old = consumer.dataset;
            let mut reasons = self.reasons(&consumer, &mut pipelines).await?;

            // A former reader must not learn about new columns.
            let may_read = match self.successor(old) {
                Some(new) => self.after.may_read(&consumer.herd, new),
                None => self.before.may_read(&consumer.herd, old),
            };
            if !may_read && !reasons.is_empty() {
                reasons = vec!["it changed while the read grant was revoked".to_owned()];
            }

            let reader = consumer.deployment;
            let id = ScenarioId::new(&reader.workspace, &reader.environment, consumer.scenario);
            for reason in reasons {
                let change = format!(
                    "`{}` of `{}`: {reason}",
                    old.declared, self.desired.workspace
                );
                changes
                    .entry(id.clone())
                    .or_default()
                    .push(shorten(&change));
            }
        }

        for (scenario, changes) in changes {
            transaction = broken_inputs::record(barn, transaction, &scenario, changes)?;
        }
        Ok(transaction)
    }

    /// Includes those whose grant was revoked, because it can be restored.
    fn consumers(&self) -> Vec<Consumer<'_>> {
        let id = self.desired.id();
        let others = self.before.sources.deployments.values();

        let mut consumers = Vec::new();
        for deployment in others.filter(|deployment| deployment.id() != id) {
            for (scenario, deployed) in &deployment.scenarios {
                let herd = deployment.herd(&deployed.herd);
                for dataset in self.before.read_by(&herd, deployed) {
                    if dataset.deployment.id() == id && self.before.may_follow(&herd, dataset) {
                        consumers.push(Consumer {
                            deployment,
                            scenario,
                            herd: herd.clone(),
                            dataset,
                        });
                    }
                }
            }
        }
        consumers
    }

    /// The dataset at the same location after the change.
    fn successor(&self, old: &Dataset) -> Option<&Arc<Dataset>> {
        let candidates = self.after.overlapping(&old.resolved).into_iter();
        // Several sinks can write to the same table.
        candidates
            .filter(|it| it.resolved == old.resolved)
            .min_by_key(|it| (it.scenario != old.scenario, it.sink != old.sink))
    }

    /// The guarantees of the dataset that a consumer loses.
    async fn reasons(
        &self,
        consumer: &Consumer<'_>,
        pipelines: &mut PipelineCache<'_>,
    ) -> Result<Vec<String>, Status> {
        let old = consumer.dataset;
        let Some(new) = self.successor(old) else {
            return Ok(vec!["it is no longer written".to_owned()]);
        };
        if new.deployment.scenarios.get(&new.scenario)
            == old.deployment.scenarios.get(&old.scenario)
        {
            return Ok(Vec::new());
        }

        let (Some(before), Some(after)) = (pipelines.sink(old).await?, pipelines.sink(new).await?)
        else {
            return Ok(Vec::new());
        };
        let reader = pipelines
            .get(consumer.deployment, consumer.scenario)
            .await?;

        let mut reasons = Vec::new();
        for (_, source) in reader.iter().flat_map(|reader| reader.sources()) {
            let location = self.before.resolve(&consumer.herd, &source.location.path);
            if location.overlaps(&old.resolved) {
                let change = SinkChange {
                    before: &before,
                    after: &after,
                    reader: &source.location,
                    reads_part: location != old.resolved,
                    today: Date::from_unix(chrono::Utc::now().timestamp()),
                };
                let contract = source.contract.as_ref().map(|it| &it.contract);
                reasons.extend(change.regressions(contract));
            }
        }
        Ok(reasons)
    }
}
