//! Replays quarantined records through their scenario, so that each reaches the outputs once.
//!
//! - `pending` finds the records that have not reached the outputs.
//! - `rules` decides which scenarios and records can be replayed.
//! - `corrections` parses records that a user has exported and corrected.
//! - `input` serves the records as a source, with their masked cells restored.
//!
//! A replay is a run without a checkpoint, an interval or a batch identity, so it does not affect
//! later runs.

mod corrections;
mod input;
mod pending;
mod rules;

pub use corrections::{CorrectionError, CorrectionErrorKind};
pub use pending::PendingRecord;

use crate::error::EngineError;
use crate::labels::load_source_states;
use crate::lineage::InheritedSchemes;
use crate::run::{RunOptions, RunOutcome, run};
use input::{ADDRESS, ReplayCsv, SCHEME, cell, originals, with_path};
use runi_formats::plain::JsonRecord;
use runi_io::StorageError;
use runi_io::connector::Connector;
use runi_io::redaction::{HIDDEN, SourcePrivacy};
use runi_io::run_log::RunLog;
use runi_model::contract::Contract;
use runi_model::ir::{
    CsvDialect, DataLocation, FileOptions, NodeId, NodeKind, Pipeline, RowRoute, StorageFormat,
};
use runi_model::record::{ReplayedRecord, RunRecord};
use serde::Serialize;
use std::collections::{BTreeMap, HashMap};
use std::fs::{File, OpenOptions};
use std::sync::Arc;

/// A scenario's quarantine, opened for replay. Holds the workspace's replay lock until dropped.
#[derive(Debug)]
pub struct QuarantineReplay<'a> {
    pipeline: &'a Pipeline,
    options: &'a RunOptions,
    log: Vec<RunRecord>,
    privacy: SourcePrivacy,
    /// The records that have not reached the outputs, by run, file and row.
    pub pending: Vec<PendingRecord>,
    /// How many other rows were quarantined after a `select`. They cannot be replayed, because they
    /// are no records of a source.
    pub computed_rows: usize,
    _lock: File,
}

/// A record that was not replayed, and stays in the quarantine.
#[derive(Debug, Serialize)]
pub struct RejectedRecord {
    pub id: String,
    /// A phrase that continues "the record …".
    pub why: String,
}

/// The result of [`QuarantineReplay::run`].
#[derive(Debug, Default)]
pub struct ReplayOutcome {
    /// One run per source and interval.
    pub runs: Vec<RunOutcome>,
    pub rejected: Vec<RejectedRecord>,
}

/// A record, and the cells with which it is replayed.
type ReplayAttempt<'a> = (&'a PendingRecord, JsonRecord);

impl<'a> QuarantineReplay<'a> {
    /// Takes the replay lock and loads the pending records.
    ///
    /// # Errors
    ///
    /// If the quarantine or the run log cannot be read, or an interrupted commit cannot be
    /// recovered.
    pub fn open(pipeline: &'a Pipeline, options: &'a RunOptions) -> Result<Self, EngineError> {
        let path = runi_state::writable_path(&options.root, "replay.lock")?;
        let lock = OpenOptions::new().create(true).append(true).open(&path);
        let lock = lock
            .and_then(|file| file.lock().map(|()| file))
            .map_err(EngineError::io("lock", &path))?;

        // A killed replay only appears in the run log after recovery.
        if let Some(unfinished) = runi_io::commit::recover(&options.root, &options.connectors)?
            .unfinished
            .pop()
        {
            return Err(EngineError::Storage(StorageError::Unfinished(unfinished)));
        }

        let log = RunLog::at(&options.root).records()?;
        let privacy = SourcePrivacy::new(pipeline);
        let rows = pending::pending_rows(pipeline, &log, options)?;
        Ok(Self {
            pipeline,
            options,
            pending: rows.records,
            computed_rows: rows.computed,
            log,
            privacy,
            _lock: lock,
        })
    }

    /// Explains why the scenario cannot be replayed, or returns `None` if it can.
    #[must_use]
    pub fn unsupported_reason(&self) -> Option<String> {
        let has_pending = |name: &str| {
            self.pending.is_empty() || self.pending.iter().any(|record| record.source == name)
        };
        let mut first_reason = None;
        for (node, source) in self.pipeline.sources() {
            if !has_pending(&node.name) {
                continue;
            }
            // One replayable source is enough.
            let reason = rules::unsupported_source_reason(self.pipeline, node.id, source)?;
            first_reason.get_or_insert(reason);
        }
        first_reason
    }

    /// Returns `record` with its sensitive cells masked. They are stored in the clear if the herd
    /// has `raw_quarantine`.
    #[must_use]
    pub fn masked(&self, record: &PendingRecord) -> PendingRecord {
        let is_sensitive = |name: &String| {
            let in_a_step = self.pipeline.raw_quarantine
                && self
                    .pipeline
                    .nodes
                    .iter()
                    .any(|node| node.sensitive.contains(name));
            in_a_step || self.privacy.hides(&record.source, name)
        };

        let mut masked = PendingRecord {
            file: self
                .privacy
                .shown_path(&record.source, &record.file)
                .into_owned(),
            ..record.clone()
        };
        for (at, (name, text)) in masked.record.iter_mut().enumerate() {
            if is_sensitive(name)
                && text.replace(HIDDEN.to_owned()).as_deref() != Some(HIDDEN)
                && self.privacy.hides_name(&record.source, name)
            {
                *name = format!("{HIDDEN} {}", at + 1);
            }
        }
        masked
    }

    /// Restores the stored value of each cell that was not edited since [`Self::masked`].
    fn unmasked(&self, record: &PendingRecord, cells: &JsonRecord) -> JsonRecord {
        let shown = self.masked(record).record;
        let stored = |cell| {
            shown
                .iter()
                .zip(&record.record)
                .find(|(shown, _)| *shown == cell)
                .map_or(cell, |(_, stored)| stored)
                .clone()
        };
        cells.iter().map(stored).collect()
    }

    /// Whether an earlier replay has read a record.
    #[must_use]
    pub fn has_replayed(&self, id: &str) -> bool {
        self.log
            .iter()
            .flat_map(|run| &run.replayed)
            .any(|record| record.id == id)
    }

    /// Replays the pending records whose IDs are keys of `cells`. Stops after the first failed run.
    ///
    /// # Errors
    ///
    /// If a source cannot be read to restore masked cells, or a mask key differs from the one that
    /// earlier runs used.
    pub fn run(&self, cells: &HashMap<String, JsonRecord>) -> Result<ReplayOutcome, EngineError> {
        for reference in self.pipeline.secrets().filter(|_| !self.pending.is_empty()) {
            crate::mask::keys::stored_key(reference, self.options)?;
        }

        let own: Vec<&RunRecord> = self
            .log
            .iter()
            .filter(|run| {
                run.slug == self.pipeline.slug && run.environment == self.pipeline.environment
            })
            .collect();

        let schemes = self.current_schemes()?;

        let mut done = ReplayOutcome::default();
        let mut groups: BTreeMap<(NodeId, Option<&String>), Vec<ReplayAttempt<'_>>> =
            BTreeMap::new();
        for record in &self.pending {
            let Some(cells) = cells
                .get(&record.id)
                .map(|cells| self.unmasked(record, cells))
            else {
                continue;
            };
            match self.check(record, &cells, &own, &schemes) {
                Ok(group) => {
                    let mut sources = self.pipeline.sources();
                    let source = sources.find(|(node, _)| node.id == group.0);
                    let binding = source.and_then(|(_, source)| source.contract.as_ref());

                    let cells = with_path(cells, &record.file, binding.map(|it| &it.contract));
                    groups.entry(group).or_default().push((record, cells));
                }
                Err(error) => done.rejected.push(RejectedRecord {
                    id: record.id.clone(),
                    why: error.to_string(),
                }),
            }
        }

        for ((id, during), attempts) in groups {
            let Some((node, source)) = self.pipeline.sources().find(|(node, _)| node.id == id)
            else {
                continue;
            };
            let Some(binding) = &source.contract else {
                continue;
            };
            let attempts = self.with_hidden_cells(
                &source.location,
                &binding.contract,
                attempts,
                &mut done.rejected,
            )?;
            if attempts.is_empty() {
                continue;
            }

            let listed = |(
                PendingRecord {
                    id,
                    run_id,
                    file,
                    row,
                    ..
                },
                _,
            ): &ReplayAttempt<'_>| ReplayedRecord {
                id: id.clone(),
                run_id: run_id.clone(),
                file: file.clone(),
                row: *row,
            };
            let replayed = attempts.iter().map(listed).collect();
            let records = ReplayCsv::new(
                &binding.contract,
                &attempts
                    .into_iter()
                    .map(|(_, cells)| cells)
                    .collect::<Vec<_>>(),
            );

            let connectors = self.options.connectors.clone().with(
                Connector::new(SCHEME, |location| location.scheme() == Some(SCHEME))
                    .with_source(Arc::new(records)),
            );
            let outcome = run(
                &self.pipeline_for(id, during),
                &RunOptions {
                    replayed,
                    replayed_schemes: BTreeMap::from([(id, schemes.of_stage(&node.name))]),
                    connectors,
                    ..self.options.clone()
                },
            );

            let has_failed = outcome.error.is_some() || outcome.log_error.is_some();
            done.runs.push(outcome);
            if has_failed {
                break;
            }
        }

        Ok(done)
    }

    /// The hash schemes that the sources have now. Their states are only read if a record has hashes.
    fn current_schemes(&self) -> Result<InheritedSchemes, EngineError> {
        if self.pending.iter().all(|it| it.hash_schemes.is_empty()) {
            return Ok(InheritedSchemes::default());
        }
        Ok(load_source_states(self.pipeline, self.options)?.hash_schemes)
    }

    /// The source and the interval of a record, or why it cannot be replayed with these cells.
    fn check<'r>(
        &self,
        record: &PendingRecord,
        cells: &JsonRecord,
        log: &[&'r RunRecord],
        schemes: &InheritedSchemes,
    ) -> Result<(NodeId, Option<&'r String>), UnreplayableRecord> {
        let run = log.iter().find(|run| run.run_id == record.run_id);
        let run = run.ok_or(UnreplayableRecord::UnknownRun)?;

        let source = self
            .pipeline
            .sources()
            .find(|(node, _)| node.name == record.source);
        let (node, source) =
            source.ok_or_else(|| UnreplayableRecord::UnknownSource(record.source.clone()))?;
        if let Some(why) = rules::unsupported_source_reason(self.pipeline, node.id, source) {
            return Err(UnreplayableRecord::UnsupportedSource(why));
        }

        // A column that the source no longer has is not replayed.
        let current = schemes.of_stage(&node.name);
        for (column, stored) in &record.hash_schemes {
            let is_outdated = match current.get(column) {
                Some(current) => !stored.is_subset(current),
                None => node.schema.names().any(|name| name == column),
            };
            if is_outdated {
                return Err(UnreplayableRecord::OutdatedHash(column.clone()));
            }
        }

        if let Some(contract) = source.contract.as_ref().map(|binding| &binding.contract) {
            let is_known = |name: &String| {
                name.starts_with(HIDDEN)
                    || contract.field(name).is_some()
                    || record.record.iter().any(|(own, _)| own == name)
            };
            if let Some((name, _)) = cells.iter().find(|(name, _)| !is_known(name)) {
                return Err(UnreplayableRecord::UnknownField {
                    name: name.clone(),
                    contract: contract.name.clone(),
                });
            }
            if contract
                .fields
                .iter()
                .all(|field| cell(cells, contract, &field.name).is_none())
            {
                return Err(UnreplayableRecord::Unparsed);
            }
        }

        rules::record_conflict(self.pipeline, node.id, record, *cells != record.record, log)
            .map_or(Ok((node.id, run.interval.as_ref())), |why| {
                Err(UnreplayableRecord::Conflict(why))
            })
    }

    /// Restores each `***` from the source. Records that cannot be restored are rejected.
    fn with_hidden_cells<'r>(
        &self,
        location: &DataLocation,
        contract: &Contract,
        attempts: Vec<ReplayAttempt<'r>>,
        rejected: &mut Vec<RejectedRecord>,
    ) -> Result<Vec<ReplayAttempt<'r>>, EngineError> {
        let is_hidden = |cells: &JsonRecord, field: &str| match cell(cells, contract, field) {
            Some(text) => text.as_deref() == Some(HIDDEN),
            // The quarantine also masks the names of unknown columns, and the contract may have
            // gained one of them since.
            None => cells.iter().any(|(name, _)| name.starts_with(HIDDEN)),
        };
        let hidden = |cells: &JsonRecord| {
            contract
                .fields
                .iter()
                .map(|field| &field.name)
                .filter(|name| is_hidden(cells, name))
                .collect::<Vec<_>>()
        };

        let mut by_file: BTreeMap<(&String, &String), Vec<&PendingRecord>> = BTreeMap::new();
        for (record, _) in attempts
            .iter()
            .filter(|(_, cells)| !hidden(cells).is_empty())
        {
            by_file
                .entry((&record.run_id, &record.file))
                .or_default()
                .push(record);
        }

        let mut read = HashMap::new();
        for ((run_id, file), records) in by_file {
            let run = self.log.iter().find(|run| run.run_id == *run_id);
            let digests = run
                .zip(records.first())
                .map(|(run, record)| pending::input_digests(run, record))
                .unwrap_or_default();
            read.insert(
                (run_id.clone(), file.clone()),
                originals(location, contract, &records, &digests, self.options)?
                    .unwrap_or_default(),
            );
        }

        let complete = |(record, mut cells): ReplayAttempt<'r>| {
            let original = read
                .get(&(record.run_id.clone(), record.file.clone()))
                .and_then(|file| file.get(&record.row));
            for field in hidden(&cells) {
                // A sensitive value in the path stays hidden. Another directory could have a file
                // with the same content.
                let text =
                    original.map(|original| cell(original, contract, field).cloned().flatten());
                let Some(text) = text.filter(|text| text.as_deref() != Some(HIDDEN)) else {
                    let why = format!(
                        "has `{HIDDEN}` in `{field}`, and `{}` cannot restore the original \
                         value; write the value into its `record`",
                        record.file
                    );
                    rejected.push(RejectedRecord {
                        id: record.id.clone(),
                        why,
                    });
                    return None;
                };
                cells.insert(0, (field.clone(), text));
            }
            Some((record, cells))
        };

        Ok(attempts.into_iter().filter_map(complete).collect())
    }

    /// Builds a pipeline that reads the replayed records in place of a source. Other sources are
    /// only read for `@references`.
    fn pipeline_for(&self, replaced: NodeId, during: Option<&String>) -> Pipeline {
        let interval = during.and_then(|interval| interval.parse().ok());
        let mut pipeline = interval.map_or_else(
            || self.pipeline.clone(),
            |interval| self.pipeline.during(interval),
        );

        // A quarantine that is overwritten would lose its other records, so the new reasons go to
        // `.runi` instead.
        let quarantines = pipeline
            .sinks
            .iter()
            .filter(|sink| sink.route == RowRoute::Invalid && sink.mode.is_incremental());
        let sinks = rules::sinks_of(&pipeline, replaced)
            .chain(quarantines)
            .cloned()
            .collect();

        for node in &mut pipeline.nodes {
            let NodeKind::Source(source) = &mut node.kind else {
                continue;
            };
            (source.only_new, source.since) = (false, None);
            if node.id == replaced {
                // The quarantine holds the original strings, so they keep the source's notation.
                let shape = Box::new(FileOptions {
                    notation: source.location.notation(),
                    ..FileOptions::default()
                });
                source.location = DataLocation {
                    shape,
                    ..DataLocation::new(ADDRESS, StorageFormat::Csv(CsvDialect::default()))
                };
            }
        }

        // Thresholds and assertions only apply to complete inputs.
        Pipeline {
            sinks,
            during: None,
            quality: Vec::new(),
            asserts: Vec::new(),
            ..pipeline
        }
    }
}

/// Why a quarantined record cannot be replayed. Each message continues "the record …".
#[derive(Debug, thiserror::Error)]
enum UnreplayableRecord {
    #[error(
        "comes from a run that is not in the log of this workspace; replay it where the scenario \
         runs, or with `--cluster`"
    )]
    UnknownRun,
    #[error("comes from the source `{0}`, which the scenario no longer has")]
    UnknownSource(String),
    #[error("cannot be replayed: {0}; correct its source, and run the scenario again")]
    UnsupportedSource(String),
    #[error(
        "has a hash in `{0}` from another mask key or mask than its source has now; run the \
         scenario again, which quarantines the current row"
    )]
    OutdatedHash(String),
    #[error("has `{name}`, which is not a field of `{contract}`")]
    UnknownField { name: String, contract: String },
    #[error("could not be split into cells; write them into its `record`")]
    Unparsed,
    #[error("{0}")]
    Conflict(String),
}
