//! The run log, a hash chain.
//!
//! `.runi/runs/log.jsonl` has one line per run, and another one if alerts were sent. Each line
//! contains its own hash and the hash of the previous line, so [`RunLog::verify`] detects changed,
//! removed and reordered lines. Anyone with write access can still rewrite the whole chain. To
//! detect that, keep a copy of the newest hash elsewhere.

use crate::digests::digest;
use crate::error::{StorageError, if_found};
use crate::rewrites::InputRewrites;
use chrono::{DateTime, SecondsFormat, Utc};
use runi_model::record::{
    AlertRecord, BatchRecord, FileRecord, RunRecord, RunStatus, WrittenOutput,
};
use runi_state as state;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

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
/// The outputs of other scenarios, for a scenario that does not share their log.
const WRITERS: &str = "runs/writers.json";

/// The alerts of a run. They have their own line because they are sent after the run is logged.
#[derive(Debug, Serialize, Deserialize)]
struct AlertLine {
    run_id: String,
    alerts: Vec<AlertRecord>,
}

/// The result of [`RunLog::read`].
#[derive(Debug, Default)]
pub struct LogContents {
    /// All readable records, oldest first.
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

/// The parts of a [`RunRecord`] that bear on the status of its outputs.
#[derive(Debug)]
pub struct RunSummary {
    pub key: RunKey,
    pub status: RunStatus,
    pub input_versions: BTreeMap<String, String>,
}

impl RunSummary {
    /// `None` for a replay, and for a line without a run.
    fn parse(line: &[u8]) -> Option<Self> {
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

        let line = RunLogLine::parse(str::from_utf8(line).ok()?.trim_end())?;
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
        self.write(record)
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

    fn write(&self, entry: &impl Serialize) -> Result<(), StorageError> {
        state::writable_path(&self.root, LOG)?;
        let io = |action| StorageError::io(action, &self.path);
        let mut file = OpenOptions::new()
            .create(true)
            .read(true)
            .append(true)
            .open(&self.path)
            .map_err(io("open"))?;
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
        Ok(self.read()?.records)
    }

    /// All records, and the number of unreadable lines. A missing log is empty.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn read(&self) -> Result<LogContents, StorageError> {
        let mut contents = LogContents::default();
        for line in self.text()?.lines() {
            let text = RunLogLine::parse(line).map_or("", |line| line.record);
            if let Ok(record) = serde_json::from_str::<RunRecord>(text) {
                contents.records.push(record);
            } else if let Ok(AlertLine { run_id, alerts }) = serde_json::from_str(text) {
                // The run is usually only a few lines above its alerts.
                let run = contents
                    .records
                    .iter_mut()
                    .rev()
                    .find(|record| record.run_id == run_id);
                run.into_iter()
                    .for_each(|record| record.alerts.clone_from(&alerts));
            } else {
                contents.unreadable += 1;
            }
        }
        Ok(contents)
    }

    /// The runs from the first one with this status on, oldest first and without replays. The lines
    /// before it are not parsed.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn summaries_from(&self, status: RunStatus) -> Result<Vec<RunSummary>, StorageError> {
        let failed = |error: std::io::Error| StorageError::io("read", &self.path)(error);
        let file = File::open(state::readable_path(&self.root, LOG)?);
        let Some(file) = if_found(file).map_err(failed)? else {
            return Ok(Vec::new());
        };

        let field = format!("\"status\":\"{status}\"");
        let finder = memchr::memmem::Finder::new(&field);
        let mut reader = BufReader::with_capacity(1 << 16, file);
        let (mut line, mut summaries) = (Vec::new(), Vec::new());
        while reader.read_until(b'\n', &mut line).map_err(failed)? > 0 {
            if !summaries.is_empty() || finder.find(&line).is_some() {
                summaries.extend(RunSummary::parse(&line));
            }
            line.clear();
        }
        Ok(summaries)
    }

    /// All breaks in the chain; empty if it is intact.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn verify(&self) -> Result<Vec<ChainProblem>, StorageError> {
        let text = self.text()?;
        let mut problems = Vec::new();
        let mut prev = GENESIS.to_owned();

        for (number, line) in text.lines().enumerate() {
            let mut problem = |message: &str| {
                problems.push(ChainProblem {
                    line: number + 1,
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
        }

        Ok(problems)
    }

    fn text(&self) -> Result<String, StorageError> {
        Ok(String::from_utf8_lossy(&self.bytes(0)?).into_owned())
    }

    fn bytes(&self, start: u64) -> Result<Vec<u8>, StorageError> {
        let mut bytes = Vec::new();
        let file = File::open(state::readable_path(&self.root, LOG)?);
        let read = file.and_then(|mut file| {
            file.seek(SeekFrom::Start(start))
                .and_then(|_| file.read_to_end(&mut bytes))
        });
        if_found(read).map_err(StorageError::io("read", &self.path))?;
        Ok(bytes)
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

/// The latest output at each path. The log is read incrementally, so a backfill of thousands of
/// intervals parses each line only once.
#[derive(Debug, Default)]
pub struct LastOutputs(Mutex<KnownOutputs>);

#[derive(Debug, Default)]
pub struct KnownOutputs {
    /// The number of bytes of the log that were read.
    read: u64,
    /// For each path, the digest of the latest output and the batch of its run.
    pub by_path: HashMap<String, (String, BatchRecord)>,
}

impl LastOutputs {
    /// Loads upstream outputs for a cluster run, whose log contains no other scenarios. Each string
    /// is a JSON list of [`WrittenOutput`], and later ones take precedence.
    ///
    /// The same bytes must keep their identity, or their rows would be appended again. The scenario
    /// therefore retains entries that the cluster drops, and ignores the writer of bytes that it
    /// has already read without one.
    ///
    /// # Errors
    /// When the state at `root` cannot be read or written.
    pub fn from_upstream(root: &Path, lists: &[String]) -> Result<Self, StorageError> {
        let path = state::writable_path(root, WRITERS)?;
        let stored = if_found(std::fs::read(&path))
            .map_err(StorageError::io("read", &path))?
            .unwrap_or_default();
        let mut by_path: HashMap<String, (String, BatchRecord)> =
            serde_json::from_slice(&stored).unwrap_or_default();

        if !lists.is_empty() {
            let last = RunLog::at(root)
                .records()?
                .into_iter()
                .rfind(|record| record.batch.is_some());
            let inputs = last.map(|last| last.inputs).unwrap_or_default();
            let rewrites = InputRewrites::load(root)?;
            let was_read = |digest: &String| {
                inputs
                    .iter()
                    .any(|input| rewrites.history(&input.digest).any(|read| read == digest))
            };

            for (output, digest, batch) in lists
                .iter()
                .filter_map(|list| serde_json::from_str::<Vec<WrittenOutput>>(list).ok())
                .flatten()
            {
                if !was_read(&digest)
                    || by_path
                        .get(&output)
                        .is_some_and(|(known, _)| *known == digest)
                {
                    by_path.insert(output, (digest, batch));
                }
            }
            state::write_file(&path, &serde_json::to_vec(&by_path).unwrap_or_default())
                .map_err(StorageError::io("write", &path))?;
        }

        Ok(Self(Mutex::new(KnownOutputs { read: 0, by_path })))
    }

    /// Reads the new lines in the log of the workspace at `root`.
    pub fn update(&self, root: &Path) -> Result<MutexGuard<'_, KnownOutputs>, StorageError> {
        #[derive(Deserialize)]
        struct Outputs {
            #[serde(default)]
            outputs: Vec<FileRecord>,
            batch: Option<BatchRecord>,
        }

        let mut known = runi_model::lock(&self.0);
        let text = RunLog::at(root).bytes(known.read)?;
        for line in text
            .split_inclusive(|byte| *byte == b'\n')
            .filter_map(|line| line.strip_suffix(b"\n"))
        {
            known.read += line.len() as u64 + 1;
            let record = std::str::from_utf8(line)
                .ok()
                .and_then(RunLogLine::parse)
                .map(|line| serde_json::from_str(line.record));
            if let Some(Ok(Outputs {
                outputs,
                batch: Some(batch),
            })) = record
            {
                known.by_path.extend(
                    outputs
                        .into_iter()
                        .map(|output| (output.path, (output.digest, batch.clone()))),
                );
            }
        }

        Ok(known)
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
            environment: "dev".to_owned(),
            interval: None,
            status: RunStatus::Succeeded,
            error: None,
            started_at: String::new(),
            finished_at: String::new(),
            duration_ms: 1,
            stages: Vec::new(),
            drift: Vec::new(),
            verdicts: Vec::new(),
            alerts: Vec::new(),
            contracts: BTreeMap::new(),
            lineage: Vec::new(),
            inputs: Vec::new(),
            input_versions: BTreeMap::new(),
            checkpoints: BTreeMap::new(),
            stream: None,
            batch: None,
            outputs: Vec::new(),
            changes: BTreeMap::new(),
            unwritten: Vec::new(),
            notices: Vec::new(),
            is_first_load: false,
            artifact: None,
            promoted: None,
            replayed: Vec::new(),
            completed_at: None,
        }
    }

    #[test]
    fn summaries_begin_at_a_status() {
        let dir = tempfile::tempdir().unwrap();
        let log = RunLog::at(dir.path());
        assert!(log.summaries_from(RunStatus::Failed).unwrap().is_empty());

        let statuses = [
            RunStatus::Succeeded,
            RunStatus::Failed,
            RunStatus::Succeeded,
        ];
        for status in statuses {
            log.append(&RunRecord {
                status,
                ..record("a")
            })
            .unwrap();
            log.append_alerts("a", &[]).unwrap();
        }

        let summaries = log.summaries_from(RunStatus::Failed).unwrap();
        let found: Vec<RunStatus> = summaries.iter().map(|run| run.status).collect();
        assert_eq!(found, statuses[1..]);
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
        let contents = log.read().unwrap();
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
