//! Decides which runs of one environment are promoted to another, and commits their outputs.

use crate::error::EngineError;
use crate::run::{PromotedOutputs, Promotion, RunOptions, StaleInputs};
use crate::status::{have_different_keys, is_missing, is_unreadable};
use runi_io::connector::OutputRedirect;
use runi_io::secret::SecretOrigins;
use runi_model::interval::Interval;
use runi_model::ir::{DataLocation, Pipeline, SinkNode};
use runi_model::location_pattern::LocationPattern;
use runi_model::record::{RunRecord, RunStatus};
use std::collections::{BTreeMap, BTreeSet};

/// What to promote, and from where.
#[derive(Debug)]
pub struct PromotionRequest<'a> {
    /// Compiled for the target environment, in dependency order.
    pub pipelines: &'a [Pipeline],
    /// The slugs of the `pipelines` that the user has asked for. Their outputs must still exist.
    pub selected: BTreeSet<String>,
    /// The run log, oldest first.
    pub records: &'a [RunRecord],
    /// Where the source environment writes its outputs.
    pub source: &'a OutputRedirect,
    pub source_keys: EnvironmentKeys,
    pub target_keys: EnvironmentKeys,
    pub stale_inputs: StaleInputs,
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
    /// A commit has failed after those of the `published` scenarios.
    #[error("{error}")]
    PartlyPublished {
        published: Vec<String>,
        error: Box<EngineError>,
    },
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// The runs of a source environment whose outputs the target environment does not have yet.
#[derive(Debug)]
pub struct PromotionPlan<'a> {
    promotions: Vec<Promotion<'a>>,
    deleted: BTreeSet<String>,
    stale_inputs: StaleInputs,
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

        let is_discarded = |Candidate { promotion, .. }: &Candidate<'_>| {
            let outputs = outputs_with_rows(promotion.run, &promotion.pipeline);
            are_all_deleted(outputs.map(|it| request.source.of(it)), options)
        };
        let candidates = request.candidates(options).into_iter();
        let (deleted, candidates): (Vec<_>, Vec<_>) = candidates.partition(is_discarded);

        // The last interval stands for its scenario.
        let deleted = deleted.into_iter().filter(|it| it.is_needed);
        let deleted: BTreeMap<String, Promotion<'_>> = deleted
            .map(|it| (it.promotion.pipeline.slug.clone(), it.promotion))
            .collect();

        let mut conflicts = Vec::new();
        for (slug, promotion) in &deleted {
            let has_other_intervals = candidates.iter().any(|it| it.promotion.run.slug == *slug);
            if request.selected.contains(slug) && !has_other_intervals {
                conflicts.push(promotion.describe_deletion());
            }
        }

        let plan = Self {
            promotions: select(candidates, options)?,
            deleted: deleted.into_keys().collect(),
            stale_inputs: request.stale_inputs,
        };
        for promotion in &plan.promotions {
            if request.has_deleted_output(promotion, options) {
                conflicts.push(promotion.describe_deletion());
                continue;
            }

            let is_strict = plan.stale_inputs == StaleInputs::Reject;
            let unverifiable = || promotion.unverifiable_output().filter(|_| is_strict);
            conflicts.extend(promotion.conflict(options)?.or_else(unverifiable));
        }
        reject_conflicts(conflicts)?;

        plan.check_sources(options)?;
        Ok(plan)
    }

    /// Rejects the runs that have read other rows than a run in the target would.
    fn check_sources(&self, options: &RunOptions) -> Result<(), PromotionError> {
        let promoted = PromotedOutputs::of(&self.promotions);

        let mut conflicts = Vec::new();
        for promotion in &self.promotions {
            conflicts.extend(promotion.source_conflict(&promoted, self.stale_inputs, options)?);
        }
        reject_conflicts(conflicts)
    }

    /// The promotions, in the order of the pipelines.
    #[must_use]
    pub fn promotions(&self) -> &[Promotion<'a>] {
        &self.promotions
    }

    /// The slugs of the scenarios with a run that is left out, because all of its outputs were deleted.
    #[must_use]
    pub fn deleted(&self) -> &BTreeSet<String> {
        &self.deleted
    }

    /// Commits the outputs with the state of their datasets, and returns the new run records.
    ///
    /// # Errors
    /// If an output cannot be staged or one of its sources has changed, in which case nothing is
    /// committed. If a commit fails, the scenarios before it stay committed.
    pub fn execute(&self, options: &RunOptions) -> Result<Vec<RunRecord>, PromotionError> {
        let staged = self
            .promotions
            .iter()
            .map(|promotion| promotion.stage(options))
            .collect::<Result<Vec<_>, _>>()?;

        // Staging takes time. From now on, its locks keep erasures away from the outputs.
        self.check_sources(options)?;

        let mut records: Vec<RunRecord> = Vec::new();
        for (promotion, staged) in self.promotions.iter().zip(staged) {
            match promotion.commit(staged, options) {
                Ok(record) => records.push(record),
                Err(error) if records.is_empty() => return Err(error.into()),
                Err(error) => {
                    let mut published: Vec<_> = records.into_iter().map(|it| it.slug).collect();
                    published.dedup();
                    let error = Box::new(error);
                    return Err(PromotionError::PartlyPublished { published, error });
                }
            }
        }
        Ok(records)
    }
}

/// A run of the source environment that the target has not superseded.
struct Candidate<'a> {
    promotion: Promotion<'a>,
    /// `false` if the target has processed the same batch, and no promoted run needs its outputs.
    is_needed: bool,
}

/// The promotions that the target needs. The same batch can give other bytes or rows, as with
/// encryption or `now()`, so these include upstream runs whose outputs differ from the target's.
fn select<'a>(
    mut candidates: Vec<Candidate<'a>>,
    options: &RunOptions,
) -> Result<Vec<Promotion<'a>>, EngineError> {
    while candidates.iter().any(|candidate| !candidate.is_needed) {
        let needed = || candidates.iter().filter(|it| it.is_needed);
        let promoted = PromotedOutputs::of(needed().map(|it| &it.promotion));
        let mut unpublished = Vec::new();
        for reader in needed() {
            unpublished.extend(reader.promotion.unpublished_sources(&promoted, options)?);
        }

        let mut has_grown = false;
        for candidate in candidates.iter_mut().filter(|it| !it.is_needed) {
            let promotion = &candidate.promotion;
            let is_read = promotion.pipeline.sinks.iter().any(|sink| {
                let output = LocationPattern::new(&sink.location.path);
                unpublished.iter().any(|source| source.overlaps(&output))
            });

            // Loading the same batch again would bring back the rows that an erasure has removed.
            candidate.is_needed = is_read
                && promotion.run.promotion_key.is_some()
                && !promotion.is_edited_in_target(options)?;
            has_grown |= candidate.is_needed;
        }
        if !has_grown {
            break;
        }
    }

    let needed = candidates.into_iter().filter(|it| it.is_needed);
    Ok(needed.map(|it| it.promotion).collect())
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

    /// Whether an output of a run no longer exists in the source environment.
    fn has_deleted_output(&self, promotion: &Promotion<'_>, options: &RunOptions) -> bool {
        outputs_with_rows(promotion.run, &promotion.pipeline)
            .any(|location| is_deleted(&self.source.of(location), options))
    }

    /// The last runs of the source environment, in the order of the pipelines.
    fn candidates(&self, options: &RunOptions) -> Vec<Candidate<'a>> {
        let mut candidates = Vec::new();
        for pipeline in self.expand_intervals() {
            let last_run_in =
                |environment| last_successful_run(self.records, &pipeline, environment);
            let Some(run) = last_run_in(&self.source.environment) else {
                continue;
            };
            let current = last_run_in(&pipeline.environment).filter(|current| {
                let outputs = outputs_with_rows(current, &pipeline);
                !are_all_deleted(outputs.map(|it| options.connectors.written(it)), options)
            });

            let has_same_batch = current.is_some_and(|it| has_same_batch_and_keys(it, run));
            if !has_same_batch && current.is_some_and(|current| supersedes(current, run)) {
                continue;
            }

            let promotion = Promotion {
                pipeline,
                run,
                computed_by: self.computing_run(run),
                current,
                redirect: self.source,
            };
            candidates.push(Candidate {
                promotion,
                is_needed: !has_same_batch,
            });
        }
        candidates
    }

    /// Follows promotions back to the run that computed the rows, as far as the log reaches.
    fn computing_run(&self, run: &'a RunRecord) -> &'a RunRecord {
        if run.promoted.is_none() {
            return run;
        }

        // A promotion is logged after the run that it promotes.
        self.records.iter().rev().fold(run, |later, record| {
            let is_promoted = later.promoted.as_ref() == Some(&record.run_id);
            if is_promoted { record } else { later }
        })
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

/// The declared locations of the sinks to which `run` wrote rows.
fn outputs_with_rows<'a>(
    run: &'a RunRecord,
    pipeline: &'a Pipeline,
) -> impl Iterator<Item = &'a DataLocation> {
    let has_rows = |sink: &&SinkNode| {
        let mut outputs = run.outputs.iter();
        outputs.any(|output| output.name == sink.name && output.rows > 0)
    };
    let sinks = pipeline.sinks.iter().filter(has_rows);
    sinks.map(|sink| &sink.location)
}

fn is_deleted(location: &DataLocation, options: &RunOptions) -> bool {
    is_missing(location, options) && !is_unreadable(location, options)
}

/// Whether there are `outputs`, and all of them are gone.
fn are_all_deleted(outputs: impl Iterator<Item = DataLocation>, options: &RunOptions) -> bool {
    let mut outputs = outputs.peekable();
    outputs.peek().is_some() && outputs.all(|location| is_deleted(&location, options))
}

fn has_same_batch_and_keys(left: &RunRecord, right: &RunRecord) -> bool {
    left.batch.is_some() && left.batch == right.batch && !have_different_keys(left, right)
}

/// Whether the target's `current` run has newer rows than `candidate`, from the same version of the
/// scenario. Newer rows must not be replaced by older ones.
fn supersedes(current: &RunRecord, candidate: &RunRecord) -> bool {
    let batches = current.batch.as_ref().zip(candidate.batch.as_ref());
    batches.is_some_and(|(current, candidate)| current.scenario == candidate.scenario)
        && current.started_at > candidate.started_at
}
