//! Finds the scenarios of other deployments that a change breaks. `runi diff` does this within a
//! repository.

use super::artifacts::ArtifactStore;
use super::broken_inputs::{BrokenInput, SinkVersion};
use super::datasets::Dataset;
use super::deployment::Deployment;
use super::ownership::DatasetChange;
use super::sink_change::SinkChange;
use crate::store::keys::HerdId;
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
    digest: &'c str,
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
        digest: &str,
        environment: &str,
        scenario: &str,
    ) -> Result<Option<Arc<Pipeline>>, Status> {
        let key = (digest.to_owned(), environment.to_owned());
        if !self.opened.contains_key(&key) {
            let (artifact, _directory) = self.artifacts.open(digest).await?;
            let environment = environment.to_owned();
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

    /// `None` if its artifact is no longer retained, or was built by another version of Runi.
    async fn sink(&mut self, of: &SinkVersion) -> Result<Option<SinkNode>, Status> {
        if self.artifacts.find(&of.artifact)?.is_none() {
            return Ok(None);
        }

        let pipeline = self
            .get(&of.artifact, &of.environment, &of.scenario)
            .await?;
        let mut sinks = pipeline.iter().flat_map(|pipeline| &pipeline.sinks);
        Ok(sinks.find(|sink| sink.name == of.sink).cloned())
    }
}

impl Dataset {
    fn version(&self) -> SinkVersion {
        SinkVersion {
            artifact: self.deployment.artifact.clone(),
            workspace: self.deployment.workspace.clone(),
            environment: self.deployment.environment.clone(),
            scenario: self.scenario.clone(),
            sink: self.sink.clone(),
        }
    }

    fn has_same_writer(&self, other: &Self) -> bool {
        self.deployment.scenarios.get(&self.scenario)
            == other.deployment.scenarios.get(&other.scenario)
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

            let reasons = self.reasons(&consumer, &mut pipelines).await?;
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

    /// Adds the inputs that the change breaks or repairs to the transaction that deploys it.
    pub(crate) async fn record_broken_inputs(
        &self,
        barn: &Barn,
        artifacts: &ArtifactStore,
        mut transaction: Transaction,
    ) -> Result<Transaction, Status> {
        let opened = BTreeMap::new();
        let mut pipelines = PipelineCache { artifacts, opened };
        let known = BrokenInput::written_by(barn, &self.desired)?;

        let mut current = BTreeMap::new();
        for consumer in self.consumers() {
            if let Some(input) = self.broken_input(&consumer, &known, &mut pipelines).await? {
                current.insert(input.key().to_string(), input);
            }
        }

        for key in known.keys().filter(|key| !current.contains_key(*key)) {
            transaction = transaction.remove(key.clone());
        }
        for (key, input) in &current {
            if known.get(key) != Some(input) {
                transaction = transaction.try_put(&input.key(), input)?;
            }
        }
        Ok(transaction)
    }

    /// Compares the new sink with the last one that the consumer could read.
    async fn broken_input(
        &self,
        consumer: &Consumer<'_>,
        known: &BTreeMap<String, BrokenInput>,
        pipelines: &mut PipelineCache<'_>,
    ) -> Result<Option<BrokenInput>, Status> {
        let old = consumer.dataset;
        let unbroken = BrokenInput {
            workspace: consumer.deployment.workspace.clone(),
            environment: consumer.deployment.environment.clone(),
            scenario: consumer.scenario.to_owned(),
            digest: consumer.digest.to_owned(),
            dataset: old.declared.to_string(),
            baseline: old.version(),
            reason: String::new(),
        };
        let known = known
            .get(&unbroken.key().to_string())
            .filter(|known| known.digest == unbroken.digest);

        let Some(new) = self.successor(old).filter(|new| !new.has_same_writer(old)) else {
            return Ok(known.cloned());
        };
        let input = known.cloned().unwrap_or(unbroken);
        let regressions = self.regressions(consumer, &input.baseline, new, pipelines);
        let Some(reasons) = regressions.await? else {
            return Ok(known.cloned());
        };

        Ok(reasons.first().map(|reason| BrokenInput {
            reason: shorten(reason),
            ..input
        }))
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
                            digest: &deployed.digest,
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

    async fn reasons(
        &self,
        consumer: &Consumer<'_>,
        pipelines: &mut PipelineCache<'_>,
    ) -> Result<Vec<String>, Status> {
        let old = consumer.dataset;
        let Some(new) = self.successor(old) else {
            return Ok(vec!["it is no longer written".to_owned()]);
        };
        if !self.after.may_read(&consumer.herd, new) {
            return Ok(vec!["its read grant is removed".to_owned()]);
        }
        if new.has_same_writer(old) {
            return Ok(Vec::new());
        }

        let baseline = old.version();
        let regressions = self.regressions(consumer, &baseline, new, pipelines);
        Ok(regressions.await?.unwrap_or_default())
    }

    /// What `new` takes away from a consumer of `baseline`. `None` if they cannot be compared.
    async fn regressions(
        &self,
        consumer: &Consumer<'_>,
        baseline: &SinkVersion,
        new: &Dataset,
        pipelines: &mut PipelineCache<'_>,
    ) -> Result<Option<Vec<String>>, Status> {
        let (Some(before), Some(after)) = (
            pipelines.sink(baseline).await?,
            pipelines.sink(&new.version()).await?,
        ) else {
            return Ok(None);
        };
        let Consumer {
            deployment,
            scenario,
            dataset: old,
            ..
        } = consumer;
        let reader = pipelines
            .get(&deployment.artifact, &deployment.environment, scenario)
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
        Ok(Some(reasons))
    }
}
