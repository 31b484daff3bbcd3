//! Coordinates the two-phase commit across all outputs of a run.
//!
//! ```text
//! prepare   each sink checks that it can commit, and returns what it needs to do so
//! decide    the journal is synced to disk; until then, an error leaves all outputs unchanged
//! commit    each sink makes its output visible; any process can repeat this from the journal
//! ```
//!
//! [`sweep`] removes the staged files of runs that crashed before the decision, and [`recover`]
//! rolls forward those that crashed after it.

mod journal;
pub(crate) mod lock;
mod trust;

pub use journal::{CommitJournal, RecoveredCommits, SweepReport, is_committing, recover, sweep};
pub use lock::{OutputLock, OutputLocks};

use crate::connector::{Connector, Connectors, DeliveryGuarantee};
use crate::error::StorageError;
use crate::sink::{BatchIdentity, BoxedStagedOutput, CommitOutcome, OutputSummary, PreparedCommit};
use journal::CommitDecision;
use runi_model::ir::AlertNode;
use runi_model::record::{FileRecord, RowChanges, RunError, RunRecord, RunStatus, UnwrittenRecord};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;

/// One output in a commit journal.
#[derive(Debug, Serialize, Deserialize)]
pub struct JournalStep {
    pub(crate) output: FileRecord,
    #[serde(default)]
    changes: RowChanges,
    #[serde(flatten)]
    pub(crate) prepared: PreparedCommit,
}

/// A run that is not in the run log yet. If it is killed, the next run adds it and sends its
/// alerts.
#[derive(Debug, Serialize, Deserialize)]
pub struct PendingRunRecord {
    /// The record that the run will have if it succeeds.
    pub record: RunRecord,
    pub alerts: Vec<AlertNode>,
}

/// The outputs that a commit wrote or skipped.
#[derive(Debug, Default)]
pub struct CommitReport {
    pub written: Vec<FileRecord>,
    /// What each written output did to its target, by sink name.
    pub changes: BTreeMap<String, RowChanges>,
    pub unwritten: Vec<UnwrittenRecord>,
}

/// Commits all outputs of a run, each paired with the name of its sink.
///
/// The caller removes the returned journal after writing the run log. If the process is killed
/// before that, the next run completes the commit. `run` is `None` if the run is not logged.
///
/// # Errors
/// [`StorageError::Incomplete`] when the run has decided to commit, but some outputs could not be
/// committed. The next run completes this. After any other error, all outputs are as before.
pub fn commit_outputs(
    root: &Path,
    connectors: &Connectors,
    mut outputs: Vec<(String, BoxedStagedOutput)>,
    batch: &BatchIdentity,
    run: Option<PendingRunRecord>,
) -> Result<(CommitReport, CommitJournal), StorageError> {
    let prepare = |(name, output): &mut (String, BoxedStagedOutput)| {
        let OutputSummary {
            path,
            bytes,
            digest,
            rows,
        } = output.summary();
        let path = crate::source::local::display_path(root, &path);

        // A changed part is the cause of any failure to read or copy it.
        let prepared = output.prepare(batch);
        if prepared.is_err() {
            output.verify()?;
        }
        let prepared = prepared?;

        Ok(JournalStep {
            output: FileRecord {
                name: name.clone(),
                path,
                bytes,
                digest,
                rows,
            },
            changes: output.changes(),
            prepared,
        })
    };
    let steps = outputs
        .iter_mut()
        .map(prepare)
        .collect::<Result<Vec<_>, StorageError>>()?;

    // The later outputs may have taken a long time to prepare.
    outputs.iter().try_for_each(|(_, output)| output.verify())?;

    let decision = CommitDecision {
        root: root
            .canonicalize()
            .map_err(StorageError::io("read", root))?,
        steps,
        run,
    };
    let journal = CommitJournal::write(root, &decision);
    if matches!(journal, Ok(_) | Err(StorageError::Incomplete { .. })) {
        outputs.iter_mut().for_each(|(_, output)| output.keep(true));
    }
    let mut journal = journal?;
    journal.outputs = outputs.into_iter().map(|(_, output)| output).collect();

    let outcome = CommitReport::commit(&decision.steps, connectors)?;
    Ok((outcome, journal))
}

/// The order in which connectors commit. Tables come last, because runs resume from their
/// checkpoints: if the node is lost along with its journal, the next run then repeats rows instead
/// of skipping them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CommitPhase {
    AtLeastOnce,
    Files,
    Tables,
}

/// Groups the steps, with their indexes, by connector, which may commit them in one transaction.
fn commit_order<'a>(
    steps: &'a [JournalStep],
    connectors: &Connectors,
) -> BTreeMap<(CommitPhase, &'a str), BTreeMap<usize, &'a JournalStep>> {
    let mut groups: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for (index, step) in steps.iter().enumerate() {
        let name = step.prepared.connector.as_str();
        let phase = match connectors.named(name) {
            Some(found) if found.delivery() == DeliveryGuarantee::AtLeastOnce => {
                CommitPhase::AtLeastOnce
            }
            _ if step.prepared.is_table => CommitPhase::Tables,
            _ => CommitPhase::Files,
        };
        groups.entry((phase, name)).or_default().insert(index, step);
    }
    groups
}

impl CommitReport {
    /// Phase two: commits every step that is not committed yet.
    ///
    /// # Errors
    /// [`StorageError::Incomplete`] if any output could not be committed.
    pub fn commit(steps: &[JournalStep], connectors: &Connectors) -> Result<Self, StorageError> {
        let mut commit_outcomes: BTreeMap<usize, CommitOutcome> = BTreeMap::new();
        let mut failed: Option<StorageError> = None;
        let mut failed_phase = None;
        for ((phase, name), group) in commit_order(steps, connectors) {
            // A checkpoint must not advance past rows that another output lacks.
            if failed_phase.is_some_and(|earlier| earlier < phase) {
                break;
            }

            let results = match connectors.named(name).and_then(Connector::sink) {
                Some(sink) => {
                    sink.commit(group.values().map(|step| step.prepared.clone()).collect())
                }
                None => group
                    .values()
                    .map(|step| {
                        Err(StorageError::NoConnector {
                            path: step.output.path.clone(),
                        })
                    })
                    .collect(),
            };

            for (index, result) in group.into_keys().zip(results) {
                match result {
                    Ok(commit_outcome) => {
                        commit_outcomes.insert(index, commit_outcome);
                    }
                    Err(error) => {
                        failed.get_or_insert(error);
                        failed_phase = Some(phase);
                    }
                }
            }
        }

        let missing = steps
            .iter()
            .enumerate()
            .filter(|(at, _)| !commit_outcomes.contains_key(at));
        let missing: Vec<String> = missing.map(|(_, step)| step.output.path.clone()).collect();
        if !missing.is_empty() {
            let error = failed.unwrap_or_else(|| {
                StorageError::bug(
                    "cannot publish the outputs",
                    "a connector did not report all of them",
                )
            });
            return Err(StorageError::Incomplete {
                paths: missing,
                error: Box::new(error),
            });
        }

        let mut outcome = Self::default();
        for (step, commit_outcome) in steps.iter().zip(commit_outcomes.into_values()) {
            let output = &step.output;
            match commit_outcome {
                CommitOutcome::Committed => {
                    outcome.written.push(output.clone());
                    outcome.changes.insert(output.name.clone(), step.changes);
                }
                CommitOutcome::NotWritten(reason) => {
                    outcome.unwritten.push(UnwrittenRecord {
                        name: output.name.clone(),
                        path: output.path.clone(),
                        reason,
                    });
                }
            }
        }
        Ok(outcome)
    }

    /// The error to report if any output had a write conflict.
    pub fn error(&self, record: &RunRecord) -> Option<StorageError> {
        let conflicts = self
            .unwritten
            .iter()
            .filter_map(|output| Some(format!("`{}` {}", output.path, output.reason.message()?)));
        let conflicts: Vec<String> = conflicts.collect();
        let run_args = match &record.interval {
            Some(interval) => format!(
                "{} --start {interval} --end {interval} --force",
                record.slug
            ),
            None => format!("{} --force", record.slug),
        };
        (!conflicts.is_empty()).then(|| StorageError::Conflict {
            reasons: conflicts.join("; "),
            run_args,
        })
    }

    /// Adds the outputs to the record of the run.
    pub fn apply_to(self, record: &mut RunRecord) {
        if let Some(error) = self.error(record)
            && record.error.is_none()
        {
            record.status = RunStatus::Failed;
            record.error = Some(RunError {
                code: error.code().to_owned(),
                message: error.to_string(),
            });
        }

        record.outputs = self.written;
        record.changes = self.changes;
        record.unwritten = self.unwritten;
    }
}
