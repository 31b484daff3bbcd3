//! Promotes a run's outputs to another environment without recomputing them.
//!
//! Rows are read and rewritten rather than copied as files, because tables and databases need their
//! own commits. Writing is deterministic, so a promoted file is byte-identical.

use super::build::written_schema;
use super::datasets::dataset_spec;
use super::evidence::batch_evidence;
use super::identity::{has_unhashed_inputs, identity};
use super::{RunOptions, recover, row_times, unordered_rows};
use crate::error::EngineError;
use crate::labels::{StoredSources, check_sources};
use crate::quarantine;
use crate::status::{InputVersions, find_dataset_in};
use chrono::{DateTime, Utc};
use runi_io::StorageError;
use runi_io::commit::PendingRunRecord;
use runi_io::connector::{Connectors, OutputRedirect, contract_of};
use runi_io::dataset::{BatchEvidence, DatasetSpec, KnownErasures, OldestRuns, RowAge};
use runi_io::digests::directory_digest;
use runi_io::run_log::{RunLog, rfc3339};
use runi_io::sink::{BatchIdentity, BoxedStagedOutput, SinkSpec};
use runi_io::source::{ReadOptions, SourceSpec};
use runi_model::contract::{Contract, DriftPolicy, OnFail};
use runi_model::ir::{Pipeline, RowRoute, SinkNode};
use runi_model::record::RunRecord;
use runi_model::text::{rewrite_commands, shell_word};
use runi_sql::DataFusionSinkQueries;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The promotion of one run's outputs to a target environment.
#[derive(Debug, Clone)]
pub struct Promotion<'a> {
    /// The scenario, compiled for the target environment.
    pub pipeline: Pipeline,
    /// The run that wrote the outputs.
    pub run: &'a RunRecord,
    /// The scenario's latest run in the target environment.
    pub current: Option<&'a RunRecord>,
    /// The redirect under which `run` wrote its outputs.
    pub redirect: &'a OutputRedirect,
}

/// The outputs of a promotion that are ready to be committed. Dropping it removes them.
#[derive(Debug)]
pub(crate) struct StagedPromotion {
    started: DateTime<Utc>,
    run_id: String,
    evidence: BatchEvidence,
    outputs: Vec<(String, BoxedStagedOutput)>,
}

impl Promotion<'_> {
    /// Explains why the outputs cannot be promoted, or returns `None` if they can.
    ///
    /// # Errors
    ///
    /// If the state of a source cannot be read.
    pub(crate) fn conflict(&self, options: &RunOptions) -> Result<Option<String>, EngineError> {
        let name = &self.pipeline.slug;
        let source_env = &self.redirect.environment;
        let target_env = &self.pipeline.environment;
        let during = self
            .pipeline
            .during
            .as_ref()
            .map(|interval| format!(" --start {interval} --end {interval}"))
            .unwrap_or_default();
        let remedy = format!("run it again: `runi run {name} --env {source_env}{during} --force`");

        if let Some(sink) = self
            .pipeline
            .sinks
            .iter()
            .find(|sink| sink.mode.is_incremental())
        {
            let why = format!(
                "`{name}` adds to the rows of `{}`, so it must run in `{target_env}`: \
                 `runi run {name} --env {target_env}`",
                sink.name
            );
            return Ok(Some(why));
        }

        if self.pipeline.reads_previous() {
            return Ok(Some(format!(
                "`{name}` reads its previous output, so it must run in `{target_env}`: \
                 `runi run {name} --env {target_env}`"
            )));
        }

        let upstream = self.sources(options)?.loads;
        let batch = identity(&self.pipeline, &options.root, &upstream, &self.run.inputs)?;
        if self.run.batch.is_none() || batch != self.run.batch {
            return Ok(Some(format!(
                "`{name}`, or what it has read, has changed since its run in `{source_env}`, or \
                 has other settings in `{target_env}`; {remedy}"
            )));
        }

        if self
            .current
            .is_some_and(|current| current.started_at > self.run.started_at)
        {
            return Ok(Some(format!(
                "`{target_env}` has newer rows of `{name}` than `{source_env}`; {remedy}"
            )));
        }

        Ok(None)
    }

    /// Explains the conflict if an output may have rows from before one of the `erasures`.
    ///
    /// # Errors
    ///
    /// If the state of an output cannot be read.
    pub(crate) fn erasure_conflict(
        &self,
        erasures: &KnownErasures,
        options: &RunOptions,
    ) -> Result<Option<String>, EngineError> {
        let (name, target) = (&self.pipeline.slug, &self.pipeline.environment);
        let source = &self.redirect.environment;

        let mut runs = OldestRuns::default();
        for sink in &self.pipeline.sinks {
            runs.merge(&self.oldest_runs(sink, options)?);
        }

        // A run in the target would read the outputs of the target and its bases as well.
        let is_of_target = |environment: &str| {
            environment == target || is_readable_by_target(environment, options)
        };
        let imported = || runs.iter().filter(|(it, _)| !is_of_target(it));

        let missed = imported().filter_map(|(_, age)| age.missed_erasure(erasures));
        let mut unchecked = imported().flat_map(|(_, age)| age.unchecked_environments(erasures));
        let problem = match missed.max() {
            Some(at) if at > Utc::now() => {
                return Ok(Some(format!(
                    "an erasure at {} is in the future for this machine, so `{name}` cannot be \
                     shown to have run after it; correct the clocks, or run `{name}` in `{target}`",
                    rfc3339(at)
                )));
            }
            Some(at) => format!(
                "ran in `{source}` before an erasure or the repair of a damaged state at {}, or read \
                 rows of unknown age",
                rfc3339(at)
            ),
            None if unchecked.any(is_of_target) => format!(
                "read a dataset of `{target}` whose state has since been deleted or rebuilt, along \
                 with its record of erasures"
            ),
            None => return Ok(None),
        };

        Ok(Some(format!(
            "`{name}` or its upstream {problem}, so its outputs may contain erased rows; run \
             `{name}` in `{target}`, or recompute them: `runi run +{name} --env {source} --full-refresh`"
        )))
    }

    /// The oldest runs that an output in the source environment derives from.
    fn oldest_runs(
        &self,
        sink: &SinkNode,
        options: &RunOptions,
    ) -> Result<OldestRuns, EngineError> {
        let connectors = self.source_connectors(options);
        let dataset = find_dataset_in(&sink.dataset_location(), &connectors, &options.root)?;
        let environment = &self.redirect.environment;

        let mut runs = OldestRuns::default();
        if let Some(dataset) = dataset {
            let stored = dataset.state.map(|state| state.oldest_runs());
            runs = stored.unwrap_or_default().stored_in(environment);
        }
        let age = self.run.started_at.parse().map(RowAge::of_run);
        runs.add(environment, &age.unwrap_or_default());
        Ok(runs)
    }

    /// The [`Self::oldest_runs`] of the promoted output. They now count as runs of the target, whose
    /// later erasures reach the rows.
    fn promoted_runs(
        &self,
        sink: &SinkNode,
        options: &RunOptions,
    ) -> Result<OldestRuns, EngineError> {
        let mut promoted = OldestRuns::default();
        let Some(target) = options.connectors.outputs() else {
            return Ok(promoted);
        };

        for (name, age) in self.oldest_runs(sink, options)?.iter() {
            if is_readable_by_target(name, options) {
                promoted.add(name, age);
            } else {
                promoted.add(&target.environment, age);
            }
        }
        Ok(promoted)
    }

    fn source_connectors(&self, options: &RunOptions) -> Connectors {
        let connectors = options.connectors.clone();
        connectors.with_outputs(self.redirect.clone())
    }

    /// The states of the sources in the environment of the run.
    fn sources(&self, options: &RunOptions) -> Result<StoredSources, EngineError> {
        let source_options = RunOptions {
            connectors: self.source_connectors(options),
            ..options.clone()
        };

        // The commands that other errors suggest are for the target environment.
        check_sources(&self.pipeline, &source_options).map_err(|error| {
            let environment = shell_word(&self.redirect.environment);
            let in_source = |command: &str| format!("{command} --env {environment}");
            EngineError::Storage(StorageError::External {
                code: error.code(),
                category: error.category(),
                message: rewrite_commands(&error.to_string(), in_source),
            })
        })
    }

    /// Stages the outputs at their destination, where they stay invisible until [`Self::commit`].
    ///
    /// # Errors
    ///
    /// If an output has changed since the run, is part of an unfinished commit, or cannot be
    /// written.
    pub(crate) fn stage(&self, options: &RunOptions) -> Result<StagedPromotion, EngineError> {
        recover(&self.pipeline, options)?;

        let states = self.sources(options)?.states;
        let states_of = |source: &str| states.get(source).map(Vec::as_slice).unwrap_or_default();
        let is_distributed = self.run.distribution.is_some();
        let evidence = batch_evidence(&self.pipeline, &self.run.inputs, states_of, is_distributed);

        let started = Utc::now();
        let run_id = uuid::Uuid::now_v7().to_string();
        let copy = |sink: &SinkNode| Ok((sink.name.clone(), self.copy(sink, &run_id, options)?));
        let outputs = self
            .pipeline
            .sinks
            .iter()
            .map(copy)
            .collect::<Result<Vec<_>, EngineError>>()?;
        Ok(StagedPromotion {
            started,
            run_id,
            evidence,
            outputs,
        })
    }

    /// Commits the outputs, and adds a run to the log.
    ///
    /// # Errors
    /// When an output cannot be committed. Unless the error is [`StorageError::Incomplete`], all
    /// outputs of the scenario are as before.
    pub(crate) fn commit(
        &self,
        staged: StagedPromotion,
        options: &RunOptions,
    ) -> Result<RunRecord, EngineError> {
        let StagedPromotion {
            started,
            run_id,
            evidence,
            outputs,
        } = staged;
        let mut record = RunRecord {
            engine: env!("CARGO_PKG_VERSION").to_owned(),
            environment: self.pipeline.environment.clone(),
            started_at: rfc3339(started),
            finished_at: rfc3339(Utc::now()),
            duration_ms: u64::try_from((Utc::now() - started).num_milliseconds()).unwrap_or(0),
            alerts: Vec::new(),
            outputs: Vec::new(),
            changes: BTreeMap::new(),
            notices: Vec::new(),
            promoted: Some(self.run.run_id.clone()),
            run_id,
            ..self.run.clone()
        };

        let batch = BatchIdentity {
            identity: record.batch.clone(),
            has_unhashed_inputs: has_unhashed_inputs(&record.inputs),
            evidence: Some(evidence),
            // Without versions, a later correction would not make a promoted interval stale. Other
            // outputs are recomputed once, because their inputs may have changed since the run.
            input_versions: self.pipeline.interval.and_then(|_| {
                let versions = InputVersions::observe(&self.pipeline, options);
                versions.wait_until_stable();
                versions.fingerprint()
            }),
            ..BatchIdentity::default()
        };
        let pending = PendingRunRecord {
            record: record.clone(),
            alerts: Vec::new(),
        };

        let (outcome, journal) = runi_io::commit::commit_outputs(
            &options.root,
            &options.connectors,
            outputs,
            &batch,
            Some(pending),
        )?;

        let rejection = outcome.error(&record).map(EngineError::from);
        outcome.apply_to(&mut record);
        RunLog::at(&options.root).append(&record)?;
        journal.remove();
        rejection.map_or(Ok(record), Err)
    }

    /// Reads an output as the run has written it, and writes it to its new location.
    fn copy(
        &self,
        sink: &SinkNode,
        run_id: &str,
        options: &RunOptions,
    ) -> Result<BoxedStagedOutput, EngineError> {
        let schema = if sink.route == RowRoute::Invalid {
            quarantine::schema_for(&sink.location.format)?
        } else {
            written_schema(sink)
        };
        let contract = Contract {
            drift: DriftPolicy {
                extra: OnFail::Fail,
                ..DriftPolicy::default()
            },
            ..contract_of(&sink.name, &schema)
        };

        let location = self.redirect.of(&sink.location);
        let key = options.connectors.key(&location)?;
        let written = SourceSpec {
            key: key.as_ref(),
            interrupt: &options.interrupt,
            ..SourceSpec::of(&sink.name, &location, Some(&contract), &options.root)
        };

        let changed = || {
            let why = format!(
                "`{}` has changed since run {}; run the scenario again",
                location.path, self.run.run_id
            );
            EngineError::sink(&sink.name, why)
        };

        let source = options
            .connectors
            .get(&location)?
            .read(&written, &ReadOptions::default())?;
        let spec = SinkSpec {
            dataset: DatasetSpec {
                oldest_runs: self.promoted_runs(sink, options)?,
                ..dataset_spec(&self.pipeline, sink, options)
            },
            ..SinkSpec::of(sink, schema, &options.root, run_id, &options.interrupt)
        }
        .with_query_engine(Arc::new(DataFusionSinkQueries));
        let target = row_times::wrap(sink, &spec, options.connectors.write(&spec)?);
        let mut target = unordered_rows::wrap_copy(&self.pipeline, sink, &spec, target);

        while let Some(mut piece) = source.reader.next()? {
            while let Some(decoded) = piece.next_batch()? {
                if options.interrupt.load(Relaxed) {
                    return Err(EngineError::Interrupted);
                }
                if !decoded.malformed.is_empty() || !decoded.failures.is_empty() {
                    return Err(changed());
                }
                target.write(&decoded.rows.batch)?;
            }
        }

        let recorded = self
            .run
            .outputs
            .iter()
            .find(|output| output.name == sink.name);
        // Table digests are not compared, because compaction changes them too.
        let is_same = |digest: &str| {
            sink.location.format.is_table()
                || recorded.is_some_and(|output| output.digest == digest)
        };
        let files = source.reader.finish()?;
        let is_unchanged = match sink.partition.is_empty() {
            true => files.iter().all(|file| is_same(&file.digest)),
            false => is_same(&directory_digest(
                &location.path,
                files
                    .iter()
                    .map(|file| (file.path.as_str(), file.digest.as_str())),
            )),
        };
        if !is_unchanged {
            return Err(changed());
        }

        Ok(target.finish()?)
    }
}

/// Whether the target's sources fall back to the outputs of `environment`. `options` are those of
/// the target.
fn is_readable_by_target(environment: &str, options: &RunOptions) -> bool {
    let outputs = options.connectors.outputs();
    if environment == OldestRuns::DECLARED {
        return outputs.is_none_or(|it| !it.hides_declared);
    }

    let mut bases = outputs.into_iter().flat_map(|it| &it.bases);
    bases.any(|base| base.environment == environment)
}
