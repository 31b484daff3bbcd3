//! The run log, a hash chain.
//!
//! `.runi/runs/log.jsonl` has one line per run, another one if alerts were sent, and one for each
//! scenario with [skipped intervals](SkippedIntervals). Each line contains its own hash and the
//! hash of the previous line, so [`RunLog::verify`] detects changed, removed and reordered lines.
//! Anyone with write access can still rewrite the whole chain. To detect that, keep a copy of the
//! newest hash elsewhere.
//!
//! `.runi/runs/failed` has an empty file for each scenario or interval whose last run has failed, so
//! that no run needs to read the log.

use crate::dataset::Fingerprint;
use crate::digests::digest;
use crate::error::{StorageError, if_found};
use chrono::{DateTime, SecondsFormat, Utc};
use runi_model::interval::Interval;
use runi_model::record::{AlertRecord, RunRecord, RunStatus};
use runi_state as state;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

/// The previous hash of the first line.
const GENESIS: &str = "blake3:0000000000000000000000000000000000000000000000000000000000000000";

/// The run log of a workspace.
#[derive(Debug)]
pub struct RunLog {
    root: PathBuf,
    path: PathBuf,
}

/// Relative to `.runi`.
const LOG: &str = "runs/log.jsonl";
const FAILED: &str = "runs/failed";

/// The alerts of a run. They have their own line because they are sent after the run is logged.
#[derive(Debug, Serialize, Deserialize)]
struct AlertLine {
    run_id: String,
    alerts: Vec<AlertRecord>,
}

/// The intervals that a command was asked to load, but did not start because of a failure.
#[derive(Debug, Serialize, Deserialize)]
pub struct SkippedIntervals {
    pub slug: String,
    pub environment: String,
    pub skipped: Vec<Interval>,
}

/// The content of one line.
#[derive(Debug)]
pub enum LogEntry {
    Run(Box<RunRecord>),
    /// The alerts of the run with this ID.
    Alerts(String, Vec<AlertRecord>),
    Skipped(SkippedIntervals),
    /// A line that this version cannot parse.
    Unreadable,
}

impl LogEntry {
    fn parse(line: &str) -> Self {
        let text = RunLogLine::parse(line).map_or("", |line| line.record);
        if let Ok(record) = serde_json::from_str(text) {
            Self::Run(record)
        } else if let Ok(AlertLine { run_id, alerts }) = serde_json::from_str(text) {
            Self::Alerts(run_id, alerts)
        } else if let Ok(intervals) = serde_json::from_str(text) {
            Self::Skipped(intervals)
        } else {
            Self::Unreadable
        }
    }
}

/// The result of [`RunLog::read_last`].
#[derive(Debug, Default)]
pub struct LogContents {
    /// Oldest first.
    pub records: Vec<RunRecord>,
    /// The number of lines that this version cannot parse.
    pub unreadable: usize,
}

/// Identifies the runs that repeat each other.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunKey {
    pub slug: String,
    pub environment: String,
    pub interval: Option<String>,
}

impl RunKey {
    fn file_name(&self) -> String {
        let interval = self.interval.as_deref().unwrap_or_default();
        Fingerprint::of([self.slug.as_str(), self.environment.as_str(), interval]).to_string()
    }
}

/// The result of [`RunLog::failed_runs`].
#[derive(Debug, Default)]
pub struct FailedRuns(BTreeSet<String>);

impl FailedRuns {
    #[must_use]
    pub fn contains(&self, key: &RunKey) -> bool {
        !self.0.is_empty() && self.0.contains(&key.file_name())
    }
}

/// The parts of a [`RunRecord`] that bear on the status of its outputs.
#[derive(Debug)]
pub struct RunSummary {
    pub key: RunKey,
    pub status: RunStatus,
    pub input_versions: BTreeMap<String, String>,
}

impl RunSummary {
    /// `None` for a replay, and for a line without a run.
    fn parse(line: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Fields {
            slug: String,
            environment: String,
            interval: Option<String>,
            status: RunStatus,
            #[serde(default)]
            input_versions: BTreeMap<String, String>,
            replayed: Option<IgnoredAny>,
        }

        let line = RunLogLine::parse(line)?;
        let fields: Fields = serde_json::from_str(line.record).ok()?;
        fields.replayed.is_none().then_some(Self {
            key: RunKey {
                slug: fields.slug,
                environment: fields.environment,
                interval: fields.interval,
            },
            status: fields.status,
            input_versions: fields.input_versions,
        })
    }
}

/// One line, `{"prev":"…","hash":"…","record":{…}}`. The hash covers the exact bytes of the record.
#[derive(Debug)]
struct RunLogLine<'a> {
    prev: &'a str,
    hash: &'a str,
    record: &'a str,
}

impl<'a> RunLogLine<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let rest = line.strip_prefix("{\"prev\":\"")?;
        let (prev, rest) = rest.split_once("\",\"hash\":\"")?;
        let (hash, rest) = rest.split_once("\",\"record\":")?;
        Some(Self {
            prev,
            hash,
            record: rest.strip_suffix('}')?,
        })
    }
}

/// A line that breaks the chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChainProblem {
    /// The line number, from 1.
    pub line: usize,
    /// A phrase that continues "line 3 …".
    pub message: String,
}

impl RunLog {
    /// The log of the workspace at `root`. Creates nothing.
    #[must_use]
    pub fn at(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            path: root.join(state::DIRECTORY).join(LOG),
        }
    }

    /// Appends a record and syncs the file.
    ///
    /// If a killed process left an incomplete line, this first moves that line to `log.torn`.
    ///
    /// # Errors
    /// When the log cannot be locked, read or written.
    pub fn append(&self, record: &RunRecord) -> Result<(), StorageError> {
        self.update_failed_runs(record)?;
        self.write(record)
    }

    fn update_failed_runs(&self, record: &RunRecord) -> Result<(), StorageError> {
        if !record.replayed.is_empty() {
            return Ok(());
        }

        let key = RunKey {
            slug: record.slug.clone(),
            environment: record.environment.clone(),
            interval: record.interval.clone(),
        };
        let marker = format!("{FAILED}/{}", key.file_name());
        match record.status {
            RunStatus::Failed => {
                let path = state::writable_path(&self.root, &marker)?;
                File::create(&path).map_err(StorageError::io("create", &path))?;
            }
            RunStatus::Succeeded => {
                let path = state::readable_path(&self.root, &marker)?;
                if_found(std::fs::remove_file(&path)).map_err(StorageError::io("remove", &path))?;
            }
            // It has changed nothing.
            RunStatus::Interrupted => {}
        }
        Ok(())
    }

    /// The scenarios and intervals whose last run has failed. Replays do not count.
    ///
    /// # Errors
    /// When their directory cannot be read.
    pub fn failed_runs(&self) -> Result<FailedRuns, StorageError> {
        let path = state::readable_path(&self.root, FAILED)?;
        let failed = |error: std::io::Error| StorageError::io("read", &path)(error);

        let entries = if_found(std::fs::read_dir(&path)).map_err(failed)?;
        let mut names = BTreeSet::new();
        for entry in entries.into_iter().flatten() {
            let name = entry.map_err(failed)?.file_name();
            names.insert(name.to_string_lossy().into_owned());
        }
        Ok(FailedRuns(names))
    }

    /// Appends the alerts of a run that is already in the log.
    ///
    /// # Errors
    /// As [`RunLog::append`].
    pub fn append_alerts(&self, run_id: &str, alerts: &[AlertRecord]) -> Result<(), StorageError> {
        self.write(&AlertLine {
            run_id: run_id.to_owned(),
            alerts: alerts.to_vec(),
        })
    }

    /// Appends intervals that have no run, so that they count as missing until they are loaded.
    ///
    /// # Errors
    /// As [`RunLog::append`].
    pub fn append_skipped(&self, intervals: &SkippedIntervals) -> Result<(), StorageError> {
        self.write(intervals)
    }

    /// Checks that records can be appended, so that a run publishes nothing that it cannot log.
    ///
    /// # Errors
    /// When the log cannot be opened.
    pub fn check_writable(&self) -> Result<(), StorageError> {
        self.open().map(drop)
    }

    fn open(&self) -> Result<File, StorageError> {
        state::writable_path(&self.root, LOG)?;
        OpenOptions::new()
            .create(true)
            .read(true)
            .append(true)
            .open(&self.path)
            .map_err(StorageError::io("open", &self.path))
    }

    fn write(&self, entry: &impl Serialize) -> Result<(), StorageError> {
        let io = |action| StorageError::io(action, &self.path);
        let mut file = self.open()?;
        file.lock().map_err(io("lock"))?;

        let (start, text) = last_line(&mut file).map_err(io("read"))?;
        let complete = text
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |end| end + 1);
        let whole = start + complete as u64;
        if let Some(torn) = text.get(complete..).filter(|torn| !torn.is_empty()) {
            self.save_torn(torn)?;
            file.set_len(whole).map_err(io("truncate"))?;
        }

        let prev = text
            .get(..complete)
            .and_then(last_hash)
            .unwrap_or_else(|| GENESIS.to_owned());
        let body = serde_json::to_string(entry)
            .map_err(StorageError::context("cannot write the run log"))?;
        let hash = chain_hash(&prev, &body);
        let line = format!("{{\"prev\":\"{prev}\",\"hash\":\"{hash}\",\"record\":{body}}}\n");

        let written = file.write_all(line.as_bytes());
        if written.is_err() {
            // Remove a partial line, which a full disk can leave behind.
            let _ = file.set_len(whole);
        }
        written.and_then(|()| file.sync_data()).map_err(io("write"))
    }

    fn save_torn(&self, torn: &[u8]) -> Result<(), StorageError> {
        let path = state::writable_path(&self.root, "runs/log.torn")?;
        let mut file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&path)
            .map_err(StorageError::io("open", &path))?;
        file.write_all(torn)
            .and_then(|()| file.write_all(b"\n"))
            .map_err(StorageError::io("write", &path))
    }

    /// All readable records, oldest first. A missing log is empty.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn records(&self) -> Result<Vec<RunRecord>, StorageError> {
        Ok(self.read_last(usize::MAX, |_| true)?.records)
    }

    /// The newest `limit` records that `keep` accepts, and the number of unreadable lines. `keep`
    /// sees all records, oldest first. Only the result is held in memory.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn read_last(
        &self,
        limit: usize,
        mut keep: impl FnMut(&RunRecord) -> bool,
    ) -> Result<LogContents, StorageError> {
        let (mut records, mut unreadable) = (VecDeque::new(), 0);
        self.for_each_line(|line| match LogEntry::parse(line) {
            LogEntry::Run(record) if keep(&record) => {
                records.push_back(*record);
                if records.len() > limit {
                    records.pop_front();
                }
            }
            LogEntry::Alerts(run_id, alerts) => {
                // The run is usually only a few lines above its alerts.
                if let Some(run) = records.iter_mut().rfind(|run| run.run_id == run_id) {
                    run.alerts = alerts;
                }
            }
            LogEntry::Run(_) | LogEntry::Skipped(_) => {}
            LogEntry::Unreadable => unreadable += 1,
        })?;

        Ok(LogContents {
            records: records.into(),
            unreadable,
        })
    }

    /// Passes each complete line after the byte `offset` to `visit`, and returns the offset at which
    /// to continue. `None` if the log is shorter than `offset`, because it was deleted.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn read_from(
        &self,
        mut offset: u64,
        mut visit: impl FnMut(LogEntry),
    ) -> Result<Option<u64>, StorageError> {
        let failed = |error: std::io::Error| StorageError::io("read", &self.path)(error);
        let file = File::open(state::readable_path(&self.root, LOG)?);
        let Some(mut file) = if_found(file).map_err(failed)? else {
            return Ok((offset == 0).then_some(0));
        };
        if file.metadata().map_err(failed)?.len() < offset {
            return Ok(None);
        }

        file.seek(SeekFrom::Start(offset)).map_err(failed)?;
        let mut reader = BufReader::with_capacity(1 << 16, file);
        let mut line = Vec::new();
        while reader.read_until(b'\n', &mut line).map_err(failed)? > 0 && line.ends_with(b"\n") {
            offset += line.len() as u64;
            visit(LogEntry::parse(String::from_utf8_lossy(&line).trim_end()));
            line.clear();
        }
        Ok(Some(offset))
    }

    /// All runs, oldest first and without replays. This is faster than [`RunLog::records`].
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn summaries(&self) -> Result<Vec<RunSummary>, StorageError> {
        let mut summaries = Vec::new();
        self.for_each_line(|line| summaries.extend(RunSummary::parse(line)))?;
        Ok(summaries)
    }

    /// Like [`RunLog::summaries`], for the runs that a cluster has made in this workspace. `state` is
    /// the [`cluster_state`](runi_model::ir::Pipeline::cluster_state) of their scenario.
    ///
    /// # Errors
    /// When that log cannot be read.
    pub fn cluster_summaries(&self, state: &str) -> Result<Vec<RunSummary>, StorageError> {
        let mut summaries = Vec::new();
        let log = format!("{state}/{LOG}");
        self.for_each_line_of(&log, |line| summaries.extend(RunSummary::parse(line)))?;
        Ok(summaries)
    }

    /// All breaks in the chain; empty if it is intact.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn verify(&self) -> Result<Vec<ChainProblem>, StorageError> {
        let mut problems = Vec::new();
        let mut prev = GENESIS.to_owned();
        let mut number = 0;

        self.for_each_line(|line| {
            number += 1;
            let mut problem = |message: &str| {
                problems.push(ChainProblem {
                    line: number,
                    message: message.to_owned(),
                })
            };
            match RunLogLine::parse(line) {
                None => problem("is not a valid record"),
                Some(line) => {
                    if line.prev != prev {
                        problem("does not follow the previous line");
                    }
                    if chain_hash(line.prev, line.record) != line.hash {
                        problem("was changed after it was written");
                    }
                    prev = line.hash.to_owned();
                }
            }
        })?;

        Ok(problems)
    }

    /// Passes each line to `visit`, including an incomplete last one.
    fn for_each_line(&self, visit: impl FnMut(&str)) -> Result<(), StorageError> {
        self.for_each_line_of(LOG, visit)
    }

    /// `log` is relative to `.runi`.
    fn for_each_line_of(&self, log: &str, mut visit: impl FnMut(&str)) -> Result<(), StorageError> {
        let path = state::readable_path(&self.root, log)?;
        let failed = |error: std::io::Error| StorageError::io("read", &path)(error);
        let Some(file) = if_found(File::open(&path)).map_err(failed)? else {
            return Ok(());
        };

        for line in BufReader::with_capacity(1 << 16, file).split(b'\n') {
            visit(String::from_utf8_lossy(&line.map_err(failed)?).trim_end_matches('\r'));
        }
        Ok(())
    }
}

/// Reads the tail of a file, including at least its last complete line. Also returns its offset.
fn last_line(file: &mut File) -> std::io::Result<(u64, Vec<u8>)> {
    let size = file.metadata()?.len();
    let mut wanted = 1 << 16;
    loop {
        let start = size.saturating_sub(wanted);
        let mut text = Vec::new();
        file.seek(SeekFrom::Start(start))?;
        file.read_to_end(&mut text)?;
        if start == 0 || memchr::memchr_iter(b'\n', &text).nth(1).is_some() {
            return Ok((start, text));
        }
        wanted *= 8;
    }
}

fn chain_hash(prev: &str, body: &str) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher
        .update(prev.as_bytes())
        .update(b"\n")
        .update(body.as_bytes());
    digest(hasher.finalize())
}

fn last_hash(text: &[u8]) -> Option<String> {
    let text = text.strip_suffix(b"\n")?;
    let start = text
        .iter()
        .rposition(|byte| *byte == b'\n')
        .map_or(0, |at| at + 1);
    let line = std::str::from_utf8(text.get(start..)?).ok()?;
    Some(RunLogLine::parse(line)?.hash.to_owned())
}

/// Formats a time in RFC 3339, with milliseconds.
pub fn rfc3339(at: DateTime<Utc>) -> String {
    at.to_rfc3339_opts(SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(id: &str) -> RunRecord {
        RunRecord {
            version: Default::default(),
            run_id: id.to_owned(),
            engine: "0".to_owned(),
            feature: "f".to_owned(),
            scenario: "s".to_owned(),
            slug: "s".to_owned(),
            part_of: None,
            environment: "dev".to_owned(),
            interval: None,
            status: RunStatus::Succeeded,
            error: None,
            started_at: String::new(),
            finished_at: String::new(),
            duration_ms: 1,
            stages: Vec::new(),
            timeline: Vec::new(),
            drift: Vec::new(),
            verdicts: Vec::new(),
            alerts: Vec::new(),
            contracts: BTreeMap::new(),
            lineage: Vec::new(),
            inputs: Vec::new(),
            input_versions: BTreeMap::new(),
            promotion_key: None,
            checkpoints: BTreeMap::new(),
            stream: None,
            batch: None,
            outputs: Vec::new(),
            changes: BTreeMap::new(),
            unwritten: Vec::new(),
            notices: Vec::new(),
            skipped_rules: std::collections::BTreeMap::new(),
            is_first_load: false,
            is_full_refresh: false,
            distribution: None,
            artifact: None,
            promoted: None,
            replayed: Vec::new(),
            completed_at: None,
        }
    }

    #[test]
    fn a_run_counts_as_failed_until_it_succeeds() {
        let dir = tempfile::tempdir().unwrap();
        let log = RunLog::at(dir.path());
        assert!(log.summaries().unwrap().is_empty());

        for (status, is_failed) in [
            (RunStatus::Succeeded, false),
            (RunStatus::Failed, true),
            (RunStatus::Interrupted, true),
            (RunStatus::Succeeded, false),
        ] {
            log.append(&RunRecord {
                status,
                ..record("a")
            })
            .unwrap();
            log.append_alerts("a", &[]).unwrap();

            let last = log.summaries().unwrap().pop().unwrap();
            assert_eq!(last.status, status);
            assert_eq!(log.failed_runs().unwrap().contains(&last.key), is_failed);
        }
    }

    #[test]
    fn changed_and_removed_lines_are_detected() {
        let dir = tempfile::tempdir().unwrap();
        let log = RunLog::at(dir.path());
        for id in ["a", "b", "c"] {
            log.append(&record(id)).unwrap();
        }
        assert_eq!(log.verify().unwrap(), []);

        let text = std::fs::read_to_string(&log.path).unwrap();
        std::fs::write(&log.path, text.replace("\"b\"", "\"x\"")).unwrap();
        assert_eq!(
            log.verify().unwrap(),
            [ChainProblem {
                line: 2,
                message: "was changed after it was written".to_owned()
            }]
        );

        let without: Vec<&str> = text
            .lines()
            .enumerate()
            .filter(|(i, _)| *i != 1)
            .map(|(_, line)| line)
            .collect();
        std::fs::write(&log.path, without.join("\n") + "\n").unwrap();
        assert_eq!(
            log.verify().unwrap(),
            [ChainProblem {
                line: 2,
                message: "does not follow the previous line".to_owned()
            }]
        );
    }

    #[test]
    fn alerts_are_added_to_their_run_and_unreadable_lines_are_counted() {
        let dir = tempfile::tempdir().unwrap();
        let log = RunLog::at(dir.path());
        log.append(&record("a")).unwrap();
        log.append(&record("b")).unwrap();
        let sent = [AlertRecord {
            on: "failure".to_owned(),
            target: "alerts.jsonl".to_owned(),
            error: None,
        }];
        log.append_alerts("a", &sent).unwrap();
        assert_eq!(log.verify().unwrap(), []);

        let mut file = OpenOptions::new().append(true).open(&log.path).unwrap();
        file.write_all(b"no record\n").unwrap();
        let contents = log.read_last(usize::MAX, |_| true).unwrap();
        assert_eq!(
            contents
                .records
                .iter()
                .map(|record| record.alerts.len())
                .collect::<Vec<_>>(),
            [1, 0]
        );
        assert_eq!(
            (contents.records[0].alerts.as_slice(), contents.unreadable),
            (sent.as_slice(), 1)
        );
    }

    #[cfg(unix)]
    #[test]
    fn a_linked_log_is_not_written() {
        let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for linked in ["", "/runs", "/runs/log.jsonl"] {
            let link = dir.path().join(format!(".runi{linked}"));
            std::fs::create_dir_all(link.parent().unwrap()).unwrap();
            let target = other.path().join("target");
            if linked.ends_with("jsonl") {
                std::fs::write(&target, "")
            } else {
                std::fs::create_dir(&target)
            }
            .unwrap();
            std::os::unix::fs::symlink(&target, &link).unwrap();

            let error = RunLog::at(dir.path()).append(&record("a")).unwrap_err();
            assert!(
                error.code() == "E0801" && error.to_string().contains("symbolic link"),
                "{error}"
            );
            assert!(RunLog::at(dir.path()).records().is_err());
            assert!(if target.is_dir() {
                std::fs::read_dir(&target).unwrap().count() == 0
            } else {
                std::fs::read(&target).unwrap().is_empty()
            });

            std::fs::remove_file(&link).unwrap();
            if target.is_dir() {
                std::fs::remove_dir(&target)
            } else {
                std::fs::remove_file(&target)
            }
            .unwrap();
        }
    }

    #[test]
    fn lines_without_newer_fields_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let log = RunLog::at(dir.path());
        log.append(&record("a")).unwrap();
        assert!(
            !std::fs::read_to_string(&log.path)
                .unwrap()
                .contains("completed_at")
        );
        let completed_at = Some("2026-01-01T00:00:00.000Z".to_owned());
        log.append(&RunRecord {
            completed_at: completed_at.clone(),
            ..record("b")
        })
        .unwrap();
        assert_eq!(
            log.records()
                .unwrap()
                .into_iter()
                .map(|record| record.completed_at)
                .collect::<Vec<_>>(),
            [None, completed_at]
        );
    }

    #[test]
    fn an_incomplete_line_is_moved_and_the_chain_continues() {
        let dir = tempfile::tempdir().unwrap();
        let log = RunLog::at(dir.path());
        log.append(&record("a")).unwrap();
        let mut file = OpenOptions::new().append(true).open(&log.path).unwrap();
        file.write_all(b"{\"prev\":\"half").unwrap();
        log.append(&record("b")).unwrap();
        assert_eq!(log.verify().unwrap(), []);
        assert_eq!(
            log.records()
                .unwrap()
                .iter()
                .map(|r| r.run_id.as_str())
                .collect::<Vec<_>>(),
            ["a", "b"]
        );
        assert_eq!(
            std::fs::read_to_string(log.path.with_extension("torn")).unwrap(),
            "{\"prev\":\"half\n"
        );
    }
}
