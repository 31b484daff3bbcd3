//! Publishes all outputs of a run: one decision, and then only forward.
//!
//! ```text
//! prepare   checks whatever could prevent the publish later, and returns what it needs
//! decide    writes all of this to the publish journal; an error until here leaves all outputs as they were
//! publish   makes the outputs visible; each step can be repeated, by this process or another one
//! ```

use super::batch::Batch;
use super::journal::{Decision, PublishJournal};
use crate::connector::Connectors;
use crate::error::EngineError;
use runi_model::ir::{AlertNode, KAFKA, PLUGIN, scheme};
use runi_model::record::{FileRecord, NotWritten, RunError, RunRecord, RunStatus, UnwrittenRecord};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::{Path, PathBuf};

/// An output that is ready to be published.
pub type Staged = Box<dyn StagedOutput>;

/// A complete output that no reader sees yet. Dropping it removes it, unless a publish journal needs it.
pub trait StagedOutput: Debug + Send {
    /// Describes the output for the run log.
    fn published(&self) -> Published;

    /// Checks now whatever could prevent the publish later, such as missing rights, and returns all that [`Connector::publish`] needs.
    /// Another process may publish the output if this one is killed, so the rows must be in durable storage.
    ///
    /// [`Connector::publish`]: crate::connector::Connector::publish
    ///
    /// # Errors
    /// When the output cannot be published. Then the run publishes nothing.
    fn prepare(&mut self, batch: &Batch) -> Result<serde_json::Value, EngineError>;

    /// Whether a publish journal needs the output from now on. If so, dropping it must keep its rows, because another process may publish
    /// them.
    fn keep(&mut self, is_needed: bool);
}

/// A completed output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Published {
    /// The file, or the directory of the table, without symbolic links. For other connectors, the address.
    pub path: PathBuf,
    /// The number of bytes that this run has written.
    pub bytes: u64,
    /// `blake3:` and the hash of these bytes.
    pub digest: String,
    /// The number of rows that this run has written.
    pub rows: u64,
}

/// How the publish of an output ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ending {
    Published,
    NotWritten(NotWritten),
}

impl Ending {
    /// `message` is a phrase that continues the sentence after the path, such as "was changed …".
    pub fn refused(message: impl Into<String>) -> Self {
        Self::NotWritten(NotWritten::Refused {
            message: message.into(),
        })
    }
}

/// One output in a publish journal.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) output: FileRecord,
    /// For the connector.
    pub(super) plan: serde_json::Value,
}

/// A run that is not in the run log yet. If it is killed, the next run adds it and sends its alerts.
#[derive(Debug, Serialize, Deserialize)]
pub struct Running {
    /// The record that the run will have if it succeeds.
    pub record: RunRecord,
    pub alerts: Vec<AlertNode>,
}

/// What a publish has done.
#[derive(Debug, Default)]
pub struct Outcome {
    pub written: Vec<FileRecord>,
    pub unwritten: Vec<UnwrittenRecord>,
}

/// Publishes all outputs of a run, which are given with the names of their sinks.
///
/// The caller removes the returned journal after it has written the run log. If the process is killed before, the next run completes the
/// publish. `run` is `None` if the run is not added to the run log.
///
/// # Errors
/// [`EngineError::Incomplete`] when the run has decided to publish, but some outputs could not be published. The next run completes this.
/// After any other error, all outputs are as before.
pub fn publish(
    root: &Path,
    connectors: &Connectors,
    mut outputs: Vec<(String, Staged)>,
    batch: &Batch,
    run: Option<Running>,
) -> Result<(Outcome, PublishJournal), EngineError> {
    let prepare = |(name, output): &mut (String, Staged)| {
        let Published {
            path,
            bytes,
            digest,
            rows,
        } = output.published();
        let path = crate::connector::display_path(root, &path);
        Ok(Step {
            output: FileRecord {
                name: name.clone(),
                path,
                bytes,
                digest,
                rows,
            },
            plan: output.prepare(batch)?,
        })
    };
    let steps = outputs
        .iter_mut()
        .map(prepare)
        .collect::<Result<Vec<_>, EngineError>>()?;
    let decision = Decision {
        root: root.canonicalize().map_err(EngineError::io("read", root))?,
        steps,
        run,
    };
    let journal = PublishJournal::write(root, &decision);
    if matches!(journal, Ok(_) | Err(EngineError::Incomplete { .. })) {
        outputs.iter_mut().for_each(|(_, output)| output.keep(true));
    }
    let mut journal = journal?;
    journal.outputs = outputs.into_iter().map(|(_, output)| output).collect();
    let outcome = Outcome::of(&decision.steps, connectors)?;
    Ok((outcome, journal))
}

impl Outcome {
    /// Publishes all outputs of a decision that are not published yet.
    pub(super) fn of(steps: &[Step], connectors: &Connectors) -> Result<Self, EngineError> {
        // A connector gets all of its outputs at once, because it may be able to publish them atomically.
        let mut by_connector: BTreeMap<Option<&str>, Vec<usize>> = BTreeMap::new();
        for (at, step) in steps.iter().enumerate() {
            by_connector
                .entry(scheme(&step.output.path))
                .or_default()
                .push(at);
        }
        let mut endings: BTreeMap<usize, Ending> = BTreeMap::new();
        let mut failed: Option<EngineError> = None;
        // A topic or a plugin comes before the tables that store what has been read. If the machine is lost between them, it gets rows twice, and misses none.
        let first = [KAFKA, PLUGIN].map(|scheme| by_connector.remove_entry(&Some(scheme)));
        for (scheme, members) in first.into_iter().flatten().chain(by_connector) {
            let Some(connector) = connectors.of_scheme(scheme) else {
                failed.get_or_insert_with(|| EngineError::NoConnector {
                    path: format!("{}://", scheme.unwrap_or_default()),
                });
                continue;
            };
            let plans: Vec<&serde_json::Value> = members
                .iter()
                .filter_map(|at| Some(&steps.get(*at)?.plan))
                .collect();
            // After an error, go on with the other outputs.
            for (at, result) in members.into_iter().zip(connector.publish(&plans)) {
                match result {
                    Ok(ending) => {
                        endings.insert(at, ending);
                    }
                    Err(error) => {
                        failed.get_or_insert(error);
                    }
                }
            }
            // No table may store a position after rows that a topic lacks.
            if matches!(scheme, Some(KAFKA | PLUGIN)) && failed.is_some() {
                break;
            }
        }
        let missing = steps
            .iter()
            .enumerate()
            .filter(|(at, _)| !endings.contains_key(at));
        let missing: Vec<String> = missing.map(|(_, step)| step.output.path.clone()).collect();
        if !missing.is_empty() {
            let error = failed.unwrap_or_else(|| {
                EngineError::bug(
                    "cannot publish the outputs",
                    "a connector did not report all of them",
                )
            });
            return Err(EngineError::Incomplete {
                paths: missing,
                error: Box::new(error),
            });
        }
        let mut outcome = Self::default();
        for (Step { output, .. }, ending) in steps.iter().zip(endings.into_values()) {
            match ending {
                Ending::Published => outcome.written.push(output.clone()),
                Ending::NotWritten(reason) => {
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

    /// The error of a run whose outputs were refused.
    pub(crate) fn error(&self, record: &RunRecord) -> Option<EngineError> {
        let refused = self
            .unwritten
            .iter()
            .filter_map(|output| Some(format!("`{}` {}", output.path, output.reason.message()?)));
        let refused: Vec<String> = refused.collect();
        let again = match &record.interval {
            Some(interval) => format!(
                "{} --start {interval} --end {interval} --rerun",
                record.slug
            ),
            None => record.slug.clone(),
        };
        (!refused.is_empty()).then(|| EngineError::Refused {
            reasons: refused.join("; "),
            again,
        })
    }

    /// Adds the outputs to the record of the run.
    pub(crate) fn describe(self, record: &mut RunRecord) {
        if let Some(error) = self.error(record)
            && record.error.is_none()
        {
            record.status = RunStatus::Failed;
            record.error = Some(RunError {
                code: error.code().to_owned(),
                message: error.to_string(),
            });
        }
        (record.outputs, record.unwritten) = (self.written, self.unwritten);
    }
}
