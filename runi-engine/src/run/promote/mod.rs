//! Promotes a run's outputs to another environment without recomputing them.
//!
//! Rows are read and rewritten rather than copied as files, because tables and databases need their
//! own commits. Writing is deterministic, so a promoted file is byte-identical.

mod comparison;
mod key;

pub(crate) use comparison::PromotedOutputs;
pub(super) use key::SourceVersions;

use super::build::written_schema;
use super::datasets::{Datasets, dataset_spec, load_dataset_for};
use super::evidence::batch_evidence;
use super::identity::{has_unhashed_inputs, identity};
use super::{RunOptions, recover, row_times, unordered_rows};
use crate::erase::last_logged_erasure;
use crate::error::EngineError;
use crate::labels::{StoredSources, load_source_states};
use crate::mask::keys::mask_keys;
use crate::quarantine;
use crate::status::{InputVersions, locate_dataset};
use chrono::{DateTime, Utc};
use comparison::{SourceComparison, SourceMismatch};
use key::{PipelineSource, settings_version};
use runi_io::StorageError;
use runi_io::commit::PendingRunRecord;
use runi_io::connector::{OutputRedirect, StateTarget, contract_of};
use runi_io::dataset::{BatchEvidence, DatasetSpec, Fingerprint, InputFingerprint, RowIntegrity};
use runi_io::digests::directory_digest;
use runi_io::run_log::{RunLog, rfc3339};
use runi_io::sink::{BatchIdentity, BoxedStagedOutput, SinkSpec};
use runi_io::source::{ReadOptions, SourceSpec};
use runi_model::contract::{Contract, DriftPolicy, OnFail};
use runi_model::ir::{Pipeline, RowRoute, SinkNode};
use runi_model::location_pattern::LocationPattern;
use runi_model::record::{FileRecord, PromotionKey, RunRecord};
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
    /// The run that computed their rows. It differs from `run` if that was a promotion itself.
    pub computed_by: &'a RunRecord,
    /// The scenario's latest run in the target environment.
    pub current: Option<&'a RunRecord>,
    /// The redirect under which `run` wrote its outputs.
    pub redirect: &'a OutputRedirect,
}

/// What a promotion does if an input has changed since a run, or has no version. An input is a
/// source that no scenario of the workspace writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StaleInputs {
    Reject,
    Allow,
}

/// Whether the outputs of a run with these `options` could be promoted.
pub(super) fn is_promotable(pipeline: &Pipeline, options: &RunOptions) -> bool {
    options.connectors.outputs().is_some() && own_rows_dependency(pipeline).is_none()
}

/// How the outputs of a scenario depend on their own earlier rows, as a phrase that continues "it …".
fn own_rows_dependency(pipeline: &Pipeline) -> Option<String> {
    let incremental = pipeline.sinks.iter().find(|it| it.mode.is_incremental());
    let adds = incremental.map(|sink| format!("adds to the rows of `{}`", sink.name));
    let reads = || "reads its previous output".to_owned();

    adds.or_else(|| pipeline.reads_previous().then(reads))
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
    /// If a state cannot be read, or a run in the target could not write an output either.
    pub(crate) fn conflict(&self, options: &RunOptions) -> Result<Option<String>, EngineError> {
        let name = &self.pipeline.slug;
        let source_env = &self.redirect.environment;
        let target_env = &self.pipeline.environment;
        let remedy = format!("run it again: {}", self.rerun_command(name));

        if let Some(dependency) = own_rows_dependency(&self.pipeline) {
            return Ok(Some(format!(
                "`{name}` {dependency}, so it must run in `{target_env}`: \
                 `runi run {name} --env {target_env}`"
            )));
        }

        let upstream = self.sources(options)?.loads;
        let batch = identity(&self.pipeline, &options.root, &upstream, &self.run.inputs)?;
        if self.run.batch.is_none() || batch != self.run.batch {
            return Ok(Some(format!(
                "`{name}`, or what it has read, has changed since its run in `{source_env}`; \
                 {remedy}; if `{target_env}` has other sources or variables, {}",
                self.run_in_target()
            )));
        }

        let settings = self.run.promotion_key.as_ref().map(|key| &key.settings);
        if settings != Some(&settings_version(&self.pipeline, options)) {
            return Ok(Some(format!(
                "`{name}` has other keys or checks in `{target_env}` than its run in \
                 `{source_env}` had, or a key is not available; {remedy}"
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

        // After a key rotation, the same batch would bring back the rows that an erasure has removed.
        let repeats_batch = self.current.is_some_and(|it| it.batch == self.run.batch);
        if repeats_batch && self.is_edited_in_target(options)? {
            return Ok(Some(format!(
                "rows of `{name}` may have been erased or edited in `{target_env}`, and its run in \
                 `{source_env}` has read the same input, so it could bring them back; correct the \
                 input and {remedy}, or {}",
                self.run_in_target()
            )));
        }

        self.dataset_specs(options)?;
        Ok(self.emptied_sink(options)?.map(|sink| {
            format!(
                "`{name}` wrote no rows to `{}`, and would delete all of them in `{target_env}`; \
                 if that is intended, add `allow_empty=true` to the sink, or {}",
                sink.name,
                self.run_in_target()
            )
        }))
    }

    /// Explains the conflict if a source differs in the target from what the run read, even with the
    /// `promoted` outputs.
    ///
    /// # Errors
    ///
    /// If the files or the state of a source cannot be read.
    pub(crate) fn source_conflict(
        &self,
        promoted: &PromotedOutputs,
        stale_inputs: StaleInputs,
        options: &RunOptions,
    ) -> Result<Option<String>, EngineError> {
        let comparison = SourceComparison::observe(self, promoted, options);
        for source in PipelineSource::all(&self.pipeline) {
            let Some(mismatch) = comparison.mismatch(&source)? else {
                continue;
            };
            if stale_inputs == StaleInputs::Reject || !mismatch.is_stale_input(&source) {
                return Ok(Some(self.describe_mismatch(&source, mismatch)));
            }

            if let Some(erased_at) = self.later_erasure(options)? {
                return Ok(Some(format!(
                    "`{}` read source `{}` before the erasure at {}, so its outputs may contain \
                     erased rows; run it again: {}",
                    self.pipeline.slug,
                    source.name(),
                    rfc3339(erased_at),
                    self.rerun_command(&self.pipeline.slug)
                )));
            }
        }
        Ok(None)
    }

    /// The sources that read a copy which differs from the target's, and is not `promoted`.
    ///
    /// # Errors
    ///
    /// If the files of a source cannot be read.
    pub(crate) fn unpublished_sources(
        &self,
        promoted: &PromotedOutputs,
        options: &RunOptions,
    ) -> Result<Vec<LocationPattern>, EngineError> {
        let comparison = SourceComparison::observe(self, promoted, options);

        let mut unpublished = Vec::new();
        for source in PipelineSource::all(&self.pipeline) {
            if comparison.mismatch(&source)? == Some(SourceMismatch::OtherCopy) {
                unpublished.push(source.pattern());
            }
        }
        Ok(unpublished)
    }

    /// Whether rows may have been erased from an output in the target, or edited, since its last load.
    ///
    /// # Errors
    ///
    /// If the state of an output cannot be read.
    pub(crate) fn is_edited_in_target(&self, options: &RunOptions) -> Result<bool, EngineError> {
        for sink in &self.pipeline.sinks {
            let stored = load_dataset_for(&sink.dataset_location(), None, options)?;
            let is_unedited = stored.is_some_and(|stored| {
                stored.integrity == RowIntegrity::Intact
                    && stored.state.is_some_and(|state| !state.has_erasure())
            });
            if !is_unedited {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Explains the conflict if an edit of an output could go unnoticed, because the checksum of a
    /// database table omits its labeled columns.
    pub(crate) fn unverifiable_output(&self) -> Option<String> {
        let has_labels = |sink: &SinkNode| {
            let mut columns = sink.columns.iter();
            columns.any(|column| !sink.stored_labels(column).is_empty())
        };
        let mut sinks = self.pipeline.sinks.iter();
        let sink = sinks.find(|sink| sink.location.format.is_database() && has_labels(sink))?;

        Some(format!(
            "sink `{}` of `{}` is a database table with sensitive columns, which another client may \
             have changed since its run in `{}`; accept that with `--allow-stale-inputs`, or {}",
            sink.name,
            self.pipeline.slug,
            self.redirect.environment,
            self.run_in_target()
        ))
    }

    /// Explains that an output of the run no longer exists.
    pub(crate) fn describe_deletion(&self) -> String {
        let name = &self.pipeline.slug;
        let remedy = match own_rows_dependency(&self.pipeline) {
            Some(_) => self.run_in_target(),
            None => format!("run it again: {}", self.rerun_command(name)),
        };

        let source_env = &self.redirect.environment;
        format!("an output of `{name}` was deleted in `{source_env}`; {remedy}")
    }

    /// The spec with which a run in the target would write each sink. Fails where that run would, for
    /// example because the stored rows were masked with another key.
    fn dataset_specs(&self, options: &RunOptions) -> Result<Vec<DatasetSpec>, EngineError> {
        let keys = mask_keys(&self.pipeline, options)?;
        let datasets = Datasets::reconcile_sinks(&self.pipeline, options, &keys)?;
        let sources = self.sources(options)?;

        let spec = |sink| {
            let mut spec = datasets.spec(sink, &keys);
            sources.add_lineage(sink, &mut spec.layout);
            spec
        };
        Ok(self.pipeline.sinks.iter().map(spec).collect())
    }

    /// The first sink that would lose all of its rows in the target, which a run there rejects.
    fn emptied_sink(&self, options: &RunOptions) -> Result<Option<&SinkNode>, EngineError> {
        // A single file may be emptied by a filter, but not by invalid input.
        let may_be_emptied = |sink: &SinkNode| {
            let policy = dataset_spec(&self.pipeline, sink, options).deletes;
            let is_requested = sink.allow_empty || sink.route == RowRoute::Invalid;
            is_requested || policy.allows_empty && self.run.rows_quarantined() == 0
        };

        for sink in &self.pipeline.sinks {
            let mut outputs = self.run.outputs.iter();
            let is_empty = outputs.any(|output| output.name == sink.name && output.rows == 0);
            if !is_empty || may_be_emptied(sink) {
                continue;
            }

            if load_dataset_for(&sink.location, None, options)?.is_some_and(|it| it.has_rows) {
                return Ok(Some(sink));
            }
        }
        Ok(None)
    }

    fn describe_mismatch(&self, source: &PipelineSource<'_>, mismatch: SourceMismatch) -> String {
        let (name, source_name) = (&self.pipeline.slug, source.name());
        let (source_env, target_env) = (&self.redirect.environment, &self.pipeline.environment);
        let run_in_target = self.run_in_target();

        match mismatch {
            SourceMismatch::Changed => format!(
                "source `{source_name}` of `{name}` has changed since its run in `{source_env}`; \
                 run it again: {}",
                self.rerun_command(name)
            ),
            SourceMismatch::Unversioned if source.is_input() => format!(
                "source `{source_name}` of `{name}` has no version, so it may have changed since \
                 its run in `{source_env}`; accept that with `--allow-stale-inputs`, or \
                 {run_in_target}"
            ),
            SourceMismatch::Unversioned => format!(
                "source `{source_name}` of `{name}` has no version, so it cannot be compared with \
                 `{target_env}`; {run_in_target}"
            ),
            SourceMismatch::SharedTable => format!(
                "source `{source_name}` of `{name}` is a database table, which another client may \
                 have changed since its run in `{source_env}`; accept that with \
                 `--allow-stale-inputs`, or {run_in_target}"
            ),
            SourceMismatch::OtherCopy => format!(
                "`{name}` read a copy of source `{source_name}` that differs from the one in \
                 `{target_env}` and is not being promoted; delete `{}` and run `{name}` again so \
                 that it reads the latter, recompute both with {} if the copy is only outdated, \
                 or {run_in_target}",
                self.redirect.of(source.location()).path,
                self.rerun_command(&format!("+{name}"))
            ),
        }
    }

    fn run_in_target(&self) -> String {
        let (name, target) = (&self.pipeline.slug, &self.pipeline.environment);
        let interval = self.interval_flags();
        format!("run it in `{target}`: `runi run {name} --env {target}{interval}`")
    }

    /// The command that repeats the run for a `selector`, in backticks.
    fn rerun_command(&self, selector: &str) -> String {
        let (environment, interval) = (&self.redirect.environment, self.interval_flags());
        format!("`runi run {selector} --env {environment}{interval} --force`")
    }

    fn interval_flags(&self) -> String {
        let interval = self.pipeline.during.as_ref();
        let flags = interval.map(|interval| format!(" --start {interval} --end {interval}"));
        flags.unwrap_or_default()
    }

    /// The last erasure in this machine's log, unless the rows were computed after it.
    fn later_erasure(&self, options: &RunOptions) -> Result<Option<DateTime<Utc>>, EngineError> {
        let computed_at = self.computed_by.started_at.parse().ok();
        let erased_at = last_logged_erasure(&options.root)?;
        Ok(erased_at.filter(|_| erased_at >= computed_at))
    }

    /// The target's `options`, redirected to the environment of the run.
    fn source_options(&self, options: &RunOptions) -> RunOptions {
        let connectors = options.connectors.clone();
        RunOptions {
            connectors: connectors.with_outputs(self.redirect.clone()),
            ..options.clone()
        }
    }

    /// The states of the sources in the environment of the run.
    fn sources(&self, options: &RunOptions) -> Result<StoredSources, EngineError> {
        // The commands that other errors suggest are for the target environment.
        load_source_states(&self.pipeline, &self.source_options(options)).map_err(|error| {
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
        let mut outputs = Vec::new();
        for (sink, dataset) in self.pipeline.sinks.iter().zip(self.dataset_specs(options)?) {
            let staged = self.copy(sink, dataset, &run_id, options)?;
            outputs.push((sink.name.clone(), staged));
        }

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
        let (promotion_key, input_versions) = self.versions_in_target(options);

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
            promotion_key: Some(promotion_key),
            promoted: Some(self.run.run_id.clone()),
            run_id,
            ..self.run.clone()
        };

        let batch = BatchIdentity {
            identity: record.batch.clone(),
            has_unhashed_inputs: has_unhashed_inputs(&record.inputs),
            evidence: Some(evidence),
            input_versions,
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

    /// The [`PromotionKey`] and the [`BatchIdentity::input_versions`] of the promoted outputs. The
    /// upstream outputs must have been committed.
    fn versions_in_target(&self, options: &RunOptions) -> (PromotionKey, Option<InputFingerprint>) {
        let versions = InputVersions::observe(&self.pipeline, options);
        let sources = SourceVersions::of(&self.pipeline, &versions, options);
        let current = sources.into_key(&self.pipeline, options);

        // The datasets of the target have been verified, but its inputs may be newer than the run.
        let mut key = current.clone();
        let recorded = self.run.promotion_key.clone();
        let mut recorded = recorded.map(|key| key.sources).unwrap_or_default();
        for input in PipelineSource::all(&self.pipeline).filter(PipelineSource::is_input) {
            key.sources.remove(input.name());
            key.sources.extend(recorded.remove_entry(input.name()));
        }

        // Without versions, a later correction would not make a promoted interval stale. Other
        // outputs are recomputed once by the next run.
        let mut fingerprint = self.pipeline.interval.and_then(|_| {
            versions.wait_until_stable();
            versions.fingerprint()
        });
        if let Some(fingerprint) = fingerprint.as_mut().filter(|_| key != current) {
            // No input has this version, so the next run reloads an interval with stale inputs.
            fingerprint.loads = Fingerprint::of([uuid::Uuid::new_v4()]);
        }
        (key, fingerprint)
    }

    /// Whether the table of `sink` still has the load that wrote this `output`. Its digest cannot be
    /// computed again, because a compaction changes it too.
    fn is_last_load(
        &self,
        sink: &SinkNode,
        output: &FileRecord,
        options: &RunOptions,
    ) -> Result<bool, EngineError> {
        let options = self.source_options(options);
        let found = locate_dataset(&sink.dataset_location(), &options.connectors, &options.root)?;
        let Some((location, dataset)) = found else {
            return Ok(false);
        };

        let interval = self.pipeline.bound_interval();
        let writers = dataset.state.iter().flat_map(|it| it.writers.values());
        let mut loads = writers.filter_map(|writer| writer.load_of(interval));

        let is_recorded = loads.any(|load| load.output == Fingerprint::of([&output.digest]));
        let store = options.connectors.get(&location)?.state();
        let Some(store) = store.filter(|_| is_recorded) else {
            return Ok(false);
        };

        let target = StateTarget {
            root: &options.root,
            location: &location,
        };
        Ok(dataset.integrity == RowIntegrity::Intact
            && store.verify_rows(&target, interval)? == RowIntegrity::Intact)
    }

    /// Reads an output as the run has written it, and writes it to its new location.
    fn copy(
        &self,
        sink: &SinkNode,
        dataset: DatasetSpec,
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

        // The run has written a valid output, so an invalid one must have changed.
        let changed_if_invalid = |error: StorageError| match error {
            StorageError::BadInput { .. } | StorageError::BadShape { .. } => changed(),
            error => error.into(),
        };

        let connector = options.connectors.get(&location)?;
        let source = connector
            .read(&written, &ReadOptions::default())
            .map_err(changed_if_invalid)?;
        let spec = SinkSpec {
            dataset,
            ..SinkSpec::of(sink, schema, &options.root, run_id, &options.interrupt)
        }
        .with_query_engine(Arc::new(DataFusionSinkQueries));
        let target = row_times::wrap(sink, &spec, options.connectors.write(&spec)?);
        let mut target = unordered_rows::wrap_copy(&self.pipeline, sink, &spec, target);

        let mut rows = 0;
        while let Some(mut piece) = source.reader.next().map_err(changed_if_invalid)? {
            while let Some(decoded) = piece.next_batch().map_err(changed_if_invalid)? {
                if options.interrupt.load(Relaxed) {
                    return Err(EngineError::Interrupted);
                }
                if !decoded.malformed.is_empty() || !decoded.failures.is_empty() {
                    return Err(changed());
                }
                rows += decoded.rows.batch.num_rows() as u64;
                target.write(&decoded.rows.batch)?;
            }
        }

        let files = source.reader.finish().map_err(changed_if_invalid)?;
        let mut outputs = self.run.outputs.iter();
        let Some(recorded) = outputs.find(|output| output.name == sink.name) else {
            return Err(changed());
        };

        let is_unchanged = if sink.location.format.is_table() {
            rows == recorded.rows && self.is_last_load(sink, recorded, options)?
        } else if sink.partition.is_empty() {
            files.iter().all(|file| file.digest == recorded.digest)
        } else {
            let digests = files
                .iter()
                .map(|it| (it.path.as_str(), it.digest.as_str()));
            directory_digest(&location.path, digests) == recorded.digest
        };
        if !is_unchanged {
            return Err(changed());
        }

        Ok(target.finish()?)
    }
}
