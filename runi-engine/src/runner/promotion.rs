//! Decides which runs of one environment are promoted to another, and commits their outputs.

use crate::erase::last_logged_erasure;
use crate::error::EngineError;
use crate::run::{Promotion, RunOptions};
use runi_io::StorageError;
use runi_io::connector::{OutputRedirect, StateTarget, StoredState};
use runi_io::dataset::KnownErasures;
use runi_io::secret::SecretOrigins;
use runi_model::graph::ScenarioGraph;
use runi_model::interval::Interval;
use runi_model::ir::{DataLocation, Pipeline, SinkNode};
use runi_model::record::{RunRecord, RunStatus};
use std::collections::{BTreeMap, BTreeSet};

/// What to promote, and from where.
#[derive(Debug)]
pub struct PromotionRequest<'a> {
    /// Compiled for the target environment, in dependency order.
    pub pipelines: &'a [Pipeline],
    /// All scenarios of the workspace, whose datasets may have recorded an erasure.
    pub workspace: &'a [Pipeline],
    /// The run log, oldest first.
    pub records: &'a [RunRecord],
    /// Where the source environment writes its outputs.
    pub source: &'a OutputRedirect,
    pub source_keys: EnvironmentKeys,
    pub target_keys: EnvironmentKeys,
}

/// The keys with which an environment masks and encrypts outputs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnvironmentKeys {
    /// The secret reference of the default masking key.
    pub mask_key: String,
    /// The secret reference of the default encryption key.
    pub encryption_key: String,
    /// The origins of these two secrets, and of those that the pipelines use.
    pub origins: SecretOrigins,
}

/// Why outputs cannot be promoted.
#[derive(Debug, thiserror::Error)]
pub enum PromotionError {
    /// The target could neither join the masked values nor decrypt the encrypted ones.
    #[error(
        "`{source_environment}` uses different keys than `{target_environment}`, so its outputs \
         cannot be published there"
    )]
    DifferentKeys {
        source_environment: String,
        target_environment: String,
    },
    /// One explanation for each run that is out of date or must be repeated in the target.
    #[error("{}", .0.join("; "))]
    Conflicts(Vec<String>),
    /// One explanation for each dataset of the target whose erasures are unknown.
    #[error("{}", .0.join("; "))]
    LostStates(Vec<String>),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// The runs of a source environment whose outputs the target environment does not have yet.
#[derive(Debug)]
pub struct PromotionPlan<'a> {
    promotions: Vec<Promotion<'a>>,
    /// See [`PromotionRequest::workspace`].
    workspace: &'a [Pipeline],
}

impl<'a> PromotionPlan<'a> {
    /// Plans the promotion of the last successful run of each pipeline and interval.
    ///
    /// # Errors
    /// If the environments use different keys, or any of the runs cannot be promoted.
    pub fn new(
        request: &PromotionRequest<'a>,
        options: &RunOptions,
    ) -> Result<Self, PromotionError> {
        request.check_keys()?;

        let (promotions, mut conflicts) = request.candidates();
        let plan = Self {
            promotions,
            workspace: request.workspace,
        };

        // This comes first, because it knows in which environment a damaged state is repaired.
        let erasures = plan.find_erasures(options)?;

        for promotion in &plan.promotions {
            conflicts.extend(promotion.conflict(options)?);
        }
        reject_conflicts(conflicts)?;

        plan.check_erasures(&erasures, options)?;
        Ok(plan)
    }

    /// Rejects outputs that may have rows from before an erasure.
    fn check_erasures(
        &self,
        erasures: &KnownErasures,
        options: &RunOptions,
    ) -> Result<(), PromotionError> {
        let mut conflicts = Vec::new();
        for promotion in &self.promotions {
            conflicts.extend(promotion.erasure_conflict(erasures, options)?);
        }
        reject_conflicts(conflicts)
    }

    /// The log has the erasures of this machine. The datasets of the target and of its bases have
    /// those of clusters and of other users.
    ///
    /// A promotion must not depend on systems that it does not use. So the other databases are left
    /// out, and so are the other datasets that cannot be reached.
    fn find_erasures(&self, options: &RunOptions) -> Result<KnownErasures, PromotionError> {
        let mut erasures = KnownErasures::default();
        if self.promotions.is_empty() {
            return Ok(erasures);
        }
        erasures.logged = last_logged_erasure(&options.root)?;

        let used = self.used_datasets();
        let mut lost = Vec::new();
        for writer in self.workspace {
            for sink in &writer.sinks {
                let declared = sink.dataset_location();
                let is_used = used.contains(&declared.path);
                if !is_used && declared.format.is_database() {
                    continue;
                }

                for copy in options.connectors.read_locations(&declared).iter() {
                    match find_state(sink, copy, options) {
                        Ok(StoredState::Found(state)) => {
                            let known = erasures.datasets.entry(state.id).or_default();
                            *known = state.erased_at.max(*known);
                        }
                        Ok(StoredState::Lost) => {
                            lost.push(lost_state_conflict(writer, &declared, copy, options));
                        }
                        Ok(StoredState::Absent) | Err(StorageError::NoInput { .. }) => {}
                        Err(error) if is_used => return Err(EngineError::from(error).into()),
                        Err(error) => tracing::warn!("cannot look for erasures: {error}"),
                    }
                }
            }
        }

        if !lost.is_empty() {
            lost.dedup();
            return Err(PromotionError::LostStates(lost));
        }
        Ok(erasures)
    }

    /// The declared paths of the promoted outputs, and of all datasets upstream of them.
    fn used_datasets(&self) -> BTreeSet<String> {
        let outputs = |pipeline: &Pipeline| -> Vec<String> {
            let sinks = pipeline.sinks.iter();
            sinks.map(|sink| sink.dataset_location().path).collect()
        };
        let mut writers = BTreeMap::<String, Vec<&Pipeline>>::new();
        for pipeline in self.workspace {
            for path in outputs(pipeline) {
                writers.entry(path).or_default().push(pipeline);
            }
        }

        let mut pending: Vec<&Pipeline> = self.promotions.iter().map(|it| &it.pipeline).collect();
        let mut used: BTreeSet<String> = pending.iter().copied().flat_map(outputs).collect();
        while let Some(pipeline) = pending.pop() {
            for (_, upstream) in &pipeline.upstream_sinks {
                used.insert(upstream.path.clone());
                pending.extend(writers.remove(&upstream.path).into_iter().flatten());
            }
        }
        used
    }

    /// The promotions, in the order of the pipelines.
    #[must_use]
    pub fn promotions(&self) -> &[Promotion<'a>] {
        &self.promotions
    }

    /// Commits the outputs with the state of their datasets, and returns the new run records.
    ///
    /// # Errors
    /// If an output cannot be staged or an erasure has outdated it, in which case nothing is
    /// committed. If a commit fails, the scenarios before it stay committed.
    pub fn execute(&self, options: &RunOptions) -> Result<Vec<RunRecord>, PromotionError> {
        let staged = self
            .promotions
            .iter()
            .map(|promotion| promotion.stage(options))
            .collect::<Result<Vec<_>, _>>()?;

        // Staging takes time. From now on, its locks keep erasures away from the outputs.
        self.check_erasures(&self.find_erasures(options)?, options)?;

        self.promotions
            .iter()
            .zip(staged)
            .map(|(promotion, staged)| Ok(promotion.commit(staged, options)?))
            .collect()
    }
}

/// The state of the copy of a sink's dataset at `location`. A deleted one is lost, if the rows show it.
fn find_state(
    sink: &SinkNode,
    location: &DataLocation,
    options: &RunOptions,
) -> Result<StoredState, StorageError> {
    let Some(store) = options.connectors.get(location)?.state() else {
        return Ok(StoredState::Absent);
    };

    let target = StateTarget {
        root: &options.root,
        location,
    };
    // Runi tags database tables and names partition files, but `read_state` looks at neither.
    let format = &location.format;
    let is_marked = format.is_database() || (!format.is_table() && !sink.partition.is_empty());

    match store.read_state(&target)? {
        StoredState::Absent if is_marked && store.load(&target)?.has_lost_state() => {
            Ok(StoredState::Lost)
        }
        state => Ok(state),
    }
}

/// Explains why the lost state of a `copy` of the `declared` dataset prevents a promotion.
fn lost_state_conflict(
    writer: &Pipeline,
    declared: &DataLocation,
    copy: &DataLocation,
    options: &RunOptions,
) -> String {
    let (slug, target) = (&writer.slug, &writer.environment);
    let repair = if *copy == options.connectors.written(declared) {
        format!("with `runi run {slug} --env {target} --adopt`")
    } else {
        format!("by running `{slug}` with `--adopt` in the environment that writes it")
    };

    format!(
        "the state of `{}` is damaged or missing, so its erasures are unknown; repair it \
         {repair}, and then recompute the outputs to promote",
        copy.path
    )
}

fn reject_conflicts(mut conflicts: Vec<String>) -> Result<(), PromotionError> {
    conflicts.dedup();
    if conflicts.is_empty() {
        return Ok(());
    }
    Err(PromotionError::Conflicts(conflicts))
}

impl<'a> PromotionRequest<'a> {
    /// Requires equal keys, unless no pipeline uses one.
    fn check_keys(&self) -> Result<(), PromotionError> {
        let keyed = self
            .pipelines
            .iter()
            .find(|pipeline| pipeline.secrets().next().is_some());
        match keyed {
            Some(pipeline) if self.source_keys != self.target_keys => {
                Err(PromotionError::DifferentKeys {
                    source_environment: self.source.environment.clone(),
                    target_environment: pipeline.environment.clone(),
                })
            }
            _ => Ok(()),
        }
    }

    /// The runs that the target lacks, and an explanation for each one that was computed from an
    /// upstream output of which the target has a newer version.
    fn candidates(&self) -> (Vec<Promotion<'a>>, Vec<String>) {
        let source_environment = &self.source.environment;
        let pipelines = self.expand_intervals();
        let graph = ScenarioGraph::new(
            pipelines
                .iter()
                .map(|pipeline| (pipeline.inputs(), pipeline.outputs())),
        );

        let mut promotions = Vec::new();
        let mut conflicts = Vec::new();
        let mut newer_in_target = BTreeSet::new();
        for (index, pipeline) in pipelines.iter().enumerate() {
            let Some(run) = last_successful_run(self.records, pipeline, source_environment) else {
                continue;
            };
            let current = last_successful_run(self.records, pipeline, &pipeline.environment);

            if let Some(current) = current
                && is_up_to_date(current, run)
            {
                if current.batch != run.batch {
                    newer_in_target.insert(index);
                }
                continue;
            }

            let stale_upstream = graph
                .upstream(index)
                .iter()
                .find(|upstream| newer_in_target.contains(*upstream))
                .and_then(|upstream| pipelines.get(*upstream));
            if let Some(upstream) = stale_upstream {
                let slug = &pipeline.slug;
                conflicts.push(format!(
                    "`{slug}` has read `{}` in `{source_environment}`, but `{}` has newer rows of \
                     it; run both again: `runi run +{slug} --env {source_environment}`",
                    upstream.slug, pipeline.environment
                ));
            }

            promotions.push(Promotion {
                pipeline: pipeline.clone(),
                run,
                current,
                redirect: self.source,
            });
        }

        (promotions, conflicts)
    }

    /// Replaces each pipeline that runs per interval with one pipeline for every interval that has
    /// run in the source environment.
    fn expand_intervals(&self) -> Vec<Pipeline> {
        let mut expanded = Vec::new();
        for pipeline in self.pipelines {
            if pipeline.interval.is_none() {
                expanded.push(pipeline.clone());
                continue;
            }

            let intervals: BTreeSet<Interval> = self
                .records
                .iter()
                .filter(|record| {
                    record.slug == pipeline.slug && record.environment == self.source.environment
                })
                .filter_map(|record| record.interval.as_ref()?.parse().ok())
                .collect();
            expanded.extend(
                intervals
                    .into_iter()
                    .map(|interval| pipeline.during(interval)),
            );
        }
        expanded
    }
}

/// The last run of `pipeline` in `environment` that succeeded and has outputs.
fn last_successful_run<'a>(
    records: &'a [RunRecord],
    pipeline: &Pipeline,
    environment: &str,
) -> Option<&'a RunRecord> {
    records.iter().rev().find(|record| {
        record.slug == pipeline.slug
            && record.environment == environment
            && record.interval == pipeline.during
            && record.status == RunStatus::Succeeded
            && !record.outputs.is_empty()
    })
}

/// Whether the target's `current` run has the same batch as `candidate`, or newer rows from the
/// same version of the scenario. Newer rows must not be replaced by older ones.
fn is_up_to_date(current: &RunRecord, candidate: &RunRecord) -> bool {
    let (Some(current_batch), Some(candidate_batch)) = (&current.batch, &candidate.batch) else {
        return false;
    };
    let is_newer = current_batch.scenario == candidate_batch.scenario
        && current.started_at > candidate.started_at;
    current_batch == candidate_batch || is_newer
}
