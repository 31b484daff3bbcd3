//! The commit journal: the decision of a run to commit its outputs.
//!
//! Before a run commits, it records all prepared outputs in one file in `.runi/commits`.
//! Without this file, nothing is committed. Once it exists, all outputs will be, either by the run
//! itself or by recovery. A process locks its journal, so an unlocked journal belongs to a run that
//! was killed or could not commit all outputs. Recovery has two entry points:
//!
//! - [`recover`], before a run opens its sources.
//! - [`recover_abandoned`], when a sink locks an output that a killed run had locked, possibly from
//!   another workspace.
//!
//! Each journal is signed with the user's key. One without a valid signature may have come with the
//! workspace, for example from a repository, so it is only replayed if a sink would be allowed to
//! write to the same paths. The same applies to a copied workspace. A moved workspace keeps its
//! journals. An untrusted journal of another workspace is never replayed.

use super::trust::forbidden_step;
use super::{CommitReport, JournalStep, PendingRunRecord};
use crate::alerts;
use crate::connector::{Connector, Connectors};
use crate::error::{StorageError, UnfinishedCommit, if_found};
use crate::path::sync_parent;
use crate::run_log::{RunLog, rfc3339};
use crate::sink::BoxedStagedOutput;
use crate::temp::{self, create_locked, open_to_lock};
use runi_model::diagnostics::run::INCOMPLETE_COMMIT;
use runi_model::record::{NotWritten, RunRecord, UnwrittenRecord};
use runi_state as state;
use runi_state::UserKey;
use serde::{Deserialize, Serialize};
use std::fs::{File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The subdirectory of `.runi` that holds the journals.
const DIRECTORY: &str = "commits";

/// How long a sink waits while another process recovers the journal of a killed run.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The content of a commit journal.
#[derive(Debug, Serialize, Deserialize)]
pub struct CommitDecision {
    /// The workspace of the run.
    #[serde(default, with = "crate::path::exact")]
    pub(crate) root: PathBuf,
    pub(crate) steps: Vec<JournalStep>,
    /// `None` if the run is not added to the run log.
    pub(crate) run: Option<PendingRunRecord>,
}

/// A journal on disk that this process has locked, and the staged outputs that it refers to.
#[derive(Debug)]
pub struct CommitJournal {
    path: PathBuf,
    pub outputs: Vec<BoxedStagedOutput>,
    _file: File,
}

/// The commits that were completed for other runs.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RecoveredCommits {
    /// The slugs of their scenarios; empty if the run has no record.
    pub completed: Vec<String>,
    /// The records that were added to the run log for these runs.
    pub records: Vec<RunRecord>,
    /// The outputs of these runs that had write conflicts, with the slugs of their scenarios.
    pub conflicts: Vec<(String, UnwrittenRecord)>,
    /// The commits that cannot be completed now. They only block scenarios that use their
    /// outputs.
    pub unfinished: Vec<UnfinishedCommit>,
}

impl RecoveredCommits {
    /// Whether another writer changed an output of these runs. Nothing may run then, because it would
    /// overwrite that change before it is reviewed.
    #[must_use]
    pub fn blocks_runs(&self) -> bool {
        let mut outputs = self.conflicts.iter();
        outputs.any(|(_, output)| matches!(output.reason, NotWritten::Conflict { .. }))
    }

    /// Whether these runs lost an output for any reason. This fails a command that otherwise
    /// succeeds.
    #[must_use]
    pub fn has_lost_outputs(&self) -> bool {
        !self.conflicts.is_empty()
    }
}

/// Whose journals are recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RecoveryScope {
    /// The workspace that the user runs.
    OwnWorkspace,
    /// A workspace that a lock file names.
    OtherWorkspace,
}

/// Signs a journal with the user's key; the signature is its second line. `None` if there is no
/// key.
fn seal(root: &Path, text: &[u8]) -> Option<blake3::Hash> {
    Some(UserKey::for_workspace(root)?.seal("commit", text))
}

impl CommitJournal {
    /// Writes the decision. For a recorded run, also syncs it to the disk, so that it survives a
    /// power failure.
    ///
    /// # Errors
    /// When the journal cannot be written, in which case the run must not commit anything. The
    /// error is [`StorageError::Incomplete`] if the next run may still commit the outputs.
    pub fn write(root: &Path, decision: &CommitDecision) -> Result<Self, StorageError> {
        let mut text = serde_json::to_vec(decision)
            .map_err(StorageError::context("cannot write the commit journal"))?;
        let seal = seal(root, &text);
        text.push(b'\n');
        text.extend(
            seal.iter()
                .flat_map(|seal| format!("{}\n", seal.to_hex()).into_bytes()),
        );

        let (path, mut file) =
            create_locked(&temp::work_directory(root, DIRECTORY)?, File::try_lock)?;
        let sync = |file: &File| {
            if decision.run.is_some() {
                file.sync_all().and_then(|()| sync_parent(&path))
            } else {
                Ok(())
            }
        };

        match file.write_all(&text).and_then(|()| sync(&file)) {
            Ok(()) => Ok(Self {
                path,
                outputs: Vec::new(),
                _file: file,
            }),
            Err(error) => {
                // The decision may or may not be on disk, so revoke it.
                let revoked = std::fs::remove_file(&path).or_else(|_| file.set_len(0));
                let error = StorageError::io("write", path)(error);
                if revoked.is_ok() {
                    return Err(error);
                }

                let paths = decision
                    .steps
                    .iter()
                    .map(|step| step.output.path.clone())
                    .collect();
                Err(StorageError::Incomplete {
                    paths,
                    error: Box::new(error),
                })
            }
        }
    }

    /// Removes the journal, once all outputs are committed and the run is logged. If this fails,
    /// the next run removes it.
    ///
    /// The outputs stay locked until then, so recovery can always tell what has been committed.
    pub fn remove(mut self) {
        match temp::remove(&self.path) {
            Ok(_) => self
                .outputs
                .iter_mut()
                .for_each(|output| output.keep(false)),
            Err(error) => tracing::warn!(%error, "cannot remove a commit journal"),
        }
    }
}

/// Completes the commits of runs that were killed, or that could not commit all of their
/// outputs.
///
/// # Errors
/// [`StorageError::Untrusted`] when a journal has no valid seal and would write where no sink may
/// write, and [`StorageError::Io`] when `.runi` cannot be read.
pub fn recover(root: &Path, connectors: &Connectors) -> Result<RecoveredCommits, StorageError> {
    recover_all(
        root,
        RecoveryScope::OwnWorkspace,
        connectors,
        Duration::ZERO,
    )
}

/// Like [`recover`], for the workspace `home` of a killed run that wrote to `target`, which a run
/// in `root` now wants to write. Waits for a concurrent recovery. Returns whether the commit of
/// `target` is complete.
pub(crate) fn recover_abandoned(
    root: &Path,
    home: &Path,
    target: &Path,
    connectors: &Connectors,
) -> Result<bool, StorageError> {
    let target = crate::source::local::display_path(home, target);
    let scope = if home == root {
        RecoveryScope::OwnWorkspace
    } else {
        RecoveryScope::OtherWorkspace
    };

    let recovered = recover_all(home, scope, connectors, RECOVERY_TIMEOUT).and_then(|recovered| {
        let unfinished = recovered
            .unfinished
            .into_iter()
            .find(|unfinished| unfinished.outputs.contains(&target));
        unfinished.map_or_else(
            || temp::sweep(home, connectors),
            |unfinished| Err(StorageError::Unfinished(unfinished)),
        )
    });

    match recovered {
        Err(error) if home == root || matches!(error, StorageError::Busy { .. }) => Err(error),
        // The other workspace will find that the output was changed since, and will not overwrite
        // it.
        Err(error) => {
            tracing::warn!(
                workspace = %home.display(),
                %error,
                "cannot complete the publish of a killed run in another workspace"
            );
            Ok(false)
        }
        Ok(_) => Ok(true),
    }
}

fn recover_all(
    root: &Path,
    scope: RecoveryScope,
    connectors: &Connectors,
    timeout: Duration,
) -> Result<RecoveredCommits, StorageError> {
    let mut recovered = RecoveredCommits::default();
    let start = Instant::now();

    for path in journals(root, "")? {
        let Some(mut file) = open_journal(&path)? else {
            continue;
        };

        loop {
            match file.try_lock() {
                Ok(()) => {
                    match recover_journal(root, scope, connectors, &path, &mut file, &mut recovered)
                    {
                        Err(StorageError::Unfinished(unfinished)) => {
                            break recovered.unfinished.push(unfinished);
                        }
                        ended => break ended?,
                    }
                }
                // Its run is still running, or another process is recovering it.
                Err(TryLockError::WouldBlock) if timeout.is_zero() => break,
                Err(TryLockError::WouldBlock) if start.elapsed() >= timeout => {
                    return Err(StorageError::Busy { path });
                }
                Err(TryLockError::WouldBlock) => std::thread::sleep(Duration::from_millis(5)),
                Err(TryLockError::Error(error)) => {
                    return Err(StorageError::io("lock", path)(error));
                }
            }
        }
    }

    Ok(recovered)
}

/// Whether a run is committing, or was killed while committing. `directory` is the subdirectory of
/// `.runi` that holds its state, or empty.
pub fn is_committing(root: &Path, directory: &str) -> Result<bool, StorageError> {
    Ok(!journals(root, directory)?.is_empty())
}

fn journals(root: &Path, directory: &str) -> Result<Vec<PathBuf>, StorageError> {
    let directory = state::readable_path(root, &format!("{directory}/{DIRECTORY}"))?;
    let entries =
        if_found(std::fs::read_dir(&directory)).map_err(StorageError::io("read", &directory))?;
    let paths = entries
        .into_iter()
        .flatten()
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<io::Result<Vec<_>>>();
    let mut paths = paths.map_err(StorageError::io("read", directory))?;
    // The names start with the time, so this is the order of the commits.
    paths.sort_unstable();
    Ok(paths)
}

/// Opens a journal. Returns `None` if another process has just removed it.
fn open_journal(path: &Path) -> Result<Option<File>, StorageError> {
    state::check_file(path)?;
    if_found(open_to_lock(path)).map_err(StorageError::io("read", path))
}

/// Returns the decision and, if it is untrusted, the reason as a phrase that continues "the journal
/// …". Returns `None` for a torn journal, whose commit never started.
fn read_journal(
    root: &Path,
    connectors: &Connectors,
    path: &Path,
    file: &mut File,
) -> Result<Option<(CommitDecision, Option<String>)>, StorageError> {
    let mut text = Vec::new();
    file.read_to_end(&mut text)
        .map_err(StorageError::io("read", path))?;
    // The first line break follows the decision, so a torn decision has none.
    let is_complete = text.contains(&b'\n');
    let mut lines = text.split(|byte| *byte == b'\n');
    let text = lines.next().unwrap_or_default();
    let given = lines.next().unwrap_or_default();
    let is_sealed =
        blake3::Hash::from_hex(given).is_ok_and(|given| seal(root, text) == Some(given));
    let mut decision = match serde_json::from_slice::<CommitDecision>(text) {
        Ok(decision) => decision,
        // Some outputs of a complete journal may be committed.
        Err(error) if is_complete || error.is_data() => {
            let why = if is_sealed || error.is_data() {
                format!(
                    "another version of Runi wrote this commit journal ({error}); run that \
                     version once to complete the commit, and keep the journal, because its \
                     unpublished rows can be lost without it"
                )
            } else {
                format!(
                    "this commit journal is damaged ({error}), so some outputs of its run may \
                     not be published; to abandon the commit, see `runi explain E0812`"
                )
            };
            return Err(StorageError::io("read", path)(io::Error::new(
                io::ErrorKind::InvalidData,
                why,
            )));
        }
        Err(_) => return Ok(None),
    };

    let here = root
        .canonicalize()
        .map_err(StorageError::io("read", root))?;
    let is_copy = decision.root != here && decision.root.exists();
    let distrust_reason = if !is_sealed {
        Some("is not signed with your key".to_owned())
    } else {
        is_copy.then(|| {
            format!(
                "belongs to the workspace `{}`, from which this one was copied",
                decision.root.display()
            )
        })
    };

    if decision.root != here {
        for JournalStep { prepared, .. } in &mut decision.steps {
            if let Some(sink) = connectors
                .named(&prepared.connector)
                .and_then(Connector::sink)
            {
                sink.relocate(prepared, &decision.root, &here)?;
            }
        }
    }

    Ok(Some((decision, distrust_reason)))
}

/// Replays a journal. The caller must hold its lock.
fn recover_journal(
    root: &Path,
    scope: RecoveryScope,
    connectors: &Connectors,
    path: &Path,
    file: &mut File,
    recovered: &mut RecoveredCommits,
) -> Result<(), StorageError> {
    // Another process has already recovered it.
    if !crate::path::exists(path)? {
        return Ok(());
    }

    if let Some((decision, distrust_reason)) = read_journal(root, connectors, path, file)? {
        if scope == RecoveryScope::OtherWorkspace
            && let Some(reason) = &distrust_reason
        {
            return Err(StorageError::Untrusted {
                path: path.to_owned(),
                step: "change another workspace".to_owned(),
                reason: reason.clone(),
            });
        }

        let is_trusted = distrust_reason.is_none();
        let record = match logged_record(root, decision.run.as_ref())? {
            Some(record) => Some(record),
            None => complete(
                root,
                connectors,
                path,
                &decision,
                distrust_reason,
                recovered,
            )?,
        };

        // The run may have been killed before or while sending its alerts.
        if let (Some(record), Some(run)) = (record, &decision.run)
            && record.alerts.is_empty()
            && is_trusted
        {
            let sent = alerts::send_all(&run.alerts, &record, root);
            if !sent.is_empty() {
                RunLog::at(root).append_alerts(&record.run_id, &sent)?;
            }
        }
    }

    temp::remove(path).map(drop)
}

/// Commits what is left, and adds the run to the run log.
fn complete(
    root: &Path,
    connectors: &Connectors,
    path: &Path,
    decision: &CommitDecision,
    distrust_reason: Option<String>,
    recovered: &mut RecoveredCommits,
) -> Result<Option<RunRecord>, StorageError> {
    let CommitDecision { steps, run, .. } = decision;
    if let Some(reason) = distrust_reason
        && let Some(step) = forbidden_step(root, connectors, steps)?
    {
        return Err(StorageError::Untrusted {
            path: path.to_owned(),
            step,
            reason,
        });
    }

    let outcome = CommitReport::commit(steps, connectors).map_err(|error| {
        let (missing, cause) = if let StorageError::Incomplete { paths, error } = error {
            (paths, *error)
        } else {
            (Vec::new(), error)
        };
        let outputs = steps.iter().map(|step| step.output.path.clone()).collect();
        let (code, message) = (cause.code(), cause.to_string());
        StorageError::Unfinished(UnfinishedCommit {
            journal: path.to_owned(),
            outputs,
            missing,
            code,
            message,
        })
    })?;

    let mut record = run.as_ref().map(|run| run.record.clone());
    // Report the commit even without a record, so that no file is written silently.
    let slug = record
        .as_ref()
        .map(|record| record.slug.clone())
        .unwrap_or_default();

    if let Some(record) = &mut record {
        let conflicts = outcome
            .unwritten
            .iter()
            .filter(|output| output.reason != NotWritten::Unchanged);
        recovered
            .conflicts
            .extend(conflicts.map(|output| (slug.clone(), output.clone())));

        outcome.apply_to(record);
        record.completed_at = Some(rfc3339(chrono::Utc::now()));
        RunLog::at(root)
            .append(record)
            .map_err(|error| StorageError::NotLogged {
                done: "the outputs of an earlier run are published",
                what: "the run log",
                next: "solve this problem and run again",
                error: Box::new(error),
            })?;
    }

    recovered.completed.push(slug);
    recovered.records.extend(record.clone());
    Ok(record)
}

/// The final record of a run in the run log. If it exists, all outputs of the run are committed.
fn logged_record(
    root: &Path,
    run: Option<&PendingRunRecord>,
) -> Result<Option<RunRecord>, StorageError> {
    let Some(PendingRunRecord { record, .. }) = run else {
        return Ok(None);
    };
    let is_final = |known: &RunRecord| {
        known
            .error
            .as_ref()
            .is_none_or(|error| error.code != INCOMPLETE_COMMIT.id)
    };
    let is_wanted = |known: &RunRecord| known.run_id == record.run_id && is_final(known);
    let found = RunLog::at(root).read_last(usize::MAX, is_wanted)?;
    Ok(found.records.into_iter().next())
}

/// The result of [`sweep`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SweepReport {
    /// Commits of other runs.
    pub commits: RecoveredCommits,
    /// The number of removed temporary files.
    pub files: usize,
}

/// Recovers from killed runs: completes their commits and removes their temporary files.
///
/// # Errors
/// As [`recover`].
pub fn sweep(root: &Path, connectors: &Connectors) -> Result<SweepReport, StorageError> {
    let commits = recover(root, connectors)?;
    Ok(SweepReport {
        commits,
        files: temp::sweep(root, connectors)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_journal_is_reported_and_kept() {
        let root = tempfile::tempdir().unwrap();
        let path = state::create_directory(root.path(), DIRECTORY)
            .unwrap()
            .join("journal");
        let signature = "0".repeat(64);
        std::fs::write(&path, format!("x\"steps\":[]}}\n{signature}\n")).unwrap();

        let error = recover(root.path(), &Connectors::default()).unwrap_err();
        assert!(error.to_string().contains("is damaged"), "{error}");
        assert!(path.exists());
    }

    #[test]
    fn a_torn_journal_is_discarded_but_one_in_an_unknown_format_is_kept() {
        let root = tempfile::tempdir().unwrap();
        let path = state::create_directory(root.path(), DIRECTORY)
            .unwrap()
            .join("journal");

        std::fs::write(&path, r#"{"steps": ["#).unwrap();
        recover(root.path(), &Connectors::default()).unwrap();
        assert!(!path.exists());

        std::fs::write(&path, r#"{"participants": []}"#).unwrap();
        let error = recover(root.path(), &Connectors::default()).unwrap_err();
        assert!(error.to_string().contains("another version"), "{error}");
        assert!(path.exists());
    }
}
