//! One source of a stream: what it has read, what is new, and what it has counted since the last
//! batch.

use super::batch::{RepeatedRows, SourceBatch, TimeRejection};
use super::clock::{DAY, PartitionClock, UNTIMED, WallTime, times};
use super::input::{
    HeldRecordReader, InputBatches, InputPartition, StreamInput, offsets, origins, take,
};
use super::release::{self, ReleasedRows};
use super::state::{OffsetRanges, SeenFile, SourceState, StreamState};
use super::window_buffer::{BatchCut, BufferLimits, BufferedRow, WindowBuffer, session_keys};
use crate::error::EngineError;
use crate::run::RunOptions;
use crate::run::checkpoint::refresh_error;
use runi_io::digests::digest;
use runi_io::redaction::SourcePrivacy;
use runi_io::rewrites::InputRewrites;
use runi_io::rows::RowBatch;
use runi_io::source::{
    DataFile, DecodedBatch, InputFile, PartitionOffsets, content_digest, still_has,
};
use runi_model::contract::OnFail;
use runi_model::ir::{EventTime, NodeId, Pipeline, StreamSource, StreamWindow, WindowKind};
use runi_model::record::{ClauseCount, RuleCount, StageKind, StageRecord};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// The size that a record in a file is assumed to have, to limit a step.
const RECORD_BYTES: u64 = 64;

pub(super) struct StreamSourceState {
    node: NodeId,
    input: Arc<StreamInput>,
    time: Option<EventTime>,
    /// The columns that separate sessions.
    by: Vec<String>,
    filters_late: bool,
    privacy: SourcePrivacy,
    /// The checkpoint state, except for `held`, which the window buffer tracks.
    state: SourceState,
    pub(super) window_buffer: WindowBuffer,
    /// The log's offset ranges at the last poll.
    available: PartitionOffsets,
    unread: VecDeque<DataFile>,
    activity: SourceActivity,
}

/// What has happened since the last batch.
#[derive(Default)]
struct SourceActivity {
    held_before: u64,
    read: u64,
    inputs: Vec<InputFile>,
    filtered: u64,
    rejected: Vec<(TimeRejection, RowBatch)>,
    /// Batches that only have malformed records.
    malformed: Vec<DecodedBatch>,
    drift: BTreeSet<String>,
    gaps: Vec<String>,
}

impl StreamSourceState {
    /// Connects, and reads the held records again.
    pub(super) fn open(
        pipeline: &Pipeline,
        source: &StreamSource,
        window: Option<&StreamWindow>,
        mut state: SourceState,
        limits: BufferLimits,
        options: &RunOptions,
    ) -> Result<Self, EngineError> {
        let found = pipeline
            .sources()
            .find(|(node, _)| node.name == source.name);
        let found = found.and_then(|(node, source)| {
            Some((node.id, source.location.clone(), source.contract.clone()?))
        });
        let (node, location, binding) = found.ok_or_else(|| {
            EngineError::bug(
                "cannot read a stream",
                "a source or its contract is missing",
            )
        })?;

        let key = options.connectors.key(&location)?;
        let root = options.root.clone();
        let mut input = StreamInput {
            slug: pipeline.slug.clone(),
            name: source.name.clone(),
            location,
            binding,
            root,
            key,
            log: None,
        };
        if let Some(logs) = options.connectors.get(input.spec().location)?.log() {
            input.location = options.connectors.locate_stream(&input.spec(), |spec| {
                let log = logs.open_log(spec)?;
                log.offsets(&PartitionOffsets::new(), Duration::ZERO)
                    .map(drop)
            })?;
            input.log = Some(logs.open_log(&input.spec())?);
        }

        let mut held = std::mem::take(&mut state.held);
        let mut source = Self {
            node,
            input: Arc::new(input),
            time: source.time.clone(),
            by: if let Some(WindowKind::Session { by, .. }) = window.map(|window| &window.kind) {
                by.clone()
            } else {
                Vec::new()
            },
            filters_late: window.is_some_and(|window| window.filters_late),
            privacy: SourcePrivacy::new(pipeline),
            state,
            window_buffer: WindowBuffer::new(limits, &options.root),
            available: PartitionOffsets::new(),
            unread: VecDeque::new(),
            activity: SourceActivity::default(),
        };

        if source.is_other_log()? {
            let gap = "its topic was deleted and created again, or is on another cluster, so the \
                 stored offsets mean other records";
            if !options.stream.accepts_gaps {
                return Err(source.input.gone(gap.to_owned()));
            }

            source.activity.gaps.push(gap.to_owned());
            source.state.first.clear();
            source.state.next.clear();
            source.state.last.clear();
            held.clear();
        }

        source.poll_and_restore(Duration::ZERO, held, options.stream.accepts_gaps, options)?;
        source.activity.held_before = source.window_buffer.len() as u64;
        Ok(source)
    }

    /// Whether the log has another record at an offset that the stream has read. A record that
    /// retention or compaction has removed proves nothing.
    fn is_other_log(&self) -> Result<bool, EngineError> {
        let known = &self.state.last;
        let Some(log) = self.input.log.as_ref().filter(|_| !known.is_empty()) else {
            return Ok(false);
        };

        let available = log.offsets(&PartitionOffsets::new(), Duration::ZERO)?;
        let wanted: PartitionOffsets = available
            .iter()
            .filter_map(|(partition, range)| {
                let offset = known.get(partition)?.offset;
                range
                    .contains(&offset)
                    .then(|| (*partition, offset..offset + 1))
            })
            .collect();

        let found = log.last_records(&wanted)?;
        Ok(found
            .iter()
            .any(|(partition, stamp)| known.get(partition) != Some(stamp)))
    }

    /// Fails if the batch to be redone cannot be reread in full. `replaced` is the state after that
    /// batch.
    pub(super) fn check_repeatable(&self, replaced: &StreamState) -> Result<(), EngineError> {
        let old = replaced
            .sources
            .iter()
            .find(|old| old.name == self.state.name && old.path == self.state.path);
        let (Some(old), mut unread) = (old, BTreeSet::new()) else {
            return Ok(());
        };

        for (file, seen) in self
            .unread
            .iter()
            .filter_map(|file| Some((file, old.files.get(&*file.name)?)))
        {
            if !still_has(
                file,
                seen.bytes,
                &seen.digest,
                &InputRewrites::load(&self.input.root)?,
            )? {
                return Err(self.input.gone(format!(
                    "`{}` has changed, but only some of the outputs have its earlier rows",
                    file.name
                )));
            }
            unread.insert(&*file.name);
        }

        self.state.lacks(old, &unread).map_or(Ok(()), |lost| {
            Err(self.input.gone(format!(
                "{lost} is gone, but only some of the outputs have its rows"
            )))
        })
    }

    /// Fails if a full refresh cannot reread the records that the `discarded` state has read.
    pub(super) fn check_refresh(&self, discarded: &StreamState) -> Result<(), EngineError> {
        let mut sources = discarded.sources.iter();
        let Some(old) = sources.find(|old| old.path == self.state.path) else {
            return Ok(());
        };

        let unread: BTreeSet<&str> = self.unread.iter().map(|file| &*file.name).collect();
        let lost = self.state.lacks(old, &unread).or_else(|| {
            old.has_forgotten_files
                .then(|| format!("the files that were removed from `{}`", old.path))
        });
        lost.map_or(Ok(()), |lost| Err(refresh_error(&self.input.slug, &lost)))
    }

    pub(super) fn record_gap(&mut self, gap: Option<String>) {
        self.activity.gaps.extend(gap);
    }

    /// Polls for new records.
    pub(super) fn poll(&mut self, wait: Duration, options: &RunOptions) -> Result<(), EngineError> {
        self.poll_and_restore(wait, BTreeMap::new(), false, options)
    }

    fn poll_and_restore(
        &mut self,
        wait: Duration,
        held: BTreeMap<String, OffsetRanges>,
        accepts_gaps: bool,
        options: &RunOptions,
    ) -> Result<(), EngineError> {
        let mut gaps = Vec::new();
        let parts = match self.input.log.clone() {
            Some(log) => {
                self.available = log.offsets(&self.available, wait)?;
                self.compare_offsets(&mut gaps)
            }
            None => self.compare_files(options.connectors.files(&self.input.spec())?, &mut gaps)?,
        };
        let parts: BTreeMap<String, InputPartition> = parts
            .into_iter()
            .filter(|_| !held.is_empty())
            .map(|part| (part.name(), part))
            .collect();

        for (name, ranges) in held {
            let Some(part) = parts.get(&name) else {
                let origin = if self.input.log.is_some() {
                    format!("partition {name}")
                } else {
                    format!("`{name}`")
                };
                gaps.push(format!(
                    "{origin} has lost {} of the records that wait for their windows",
                    ranges.count()
                ));
                continue;
            };

            let available = if let InputPartition::Partition(partition) = part {
                self.available.get(partition).cloned()
            } else {
                None
            };
            let mut reader = HeldRecordReader::new(
                &self.input,
                part.clone(),
                ranges,
                available.unwrap_or(0..u64::MAX),
            );
            while let Some(decoded) = reader.next_batch()? {
                self.admit(part.clone(), decoded, None)?;
            }
            gaps.extend(reader.missing());
        }

        if let Some(gap) = gaps.first().filter(|_| !accepts_gaps) {
            return Err(self.input.gone(gap.clone()));
        }
        self.activity.gaps.extend(gaps);
        Ok(())
    }

    /// Returns the partitions whose earlier offsets still mean the same records.
    fn compare_offsets(&mut self, gaps: &mut Vec<String>) -> Vec<InputPartition> {
        let mut parts = Vec::new();
        for (partition, available) in &self.available {
            self.state.clocks.entry(*partition).or_default();
            self.state
                .first
                .entry(*partition)
                .or_insert(available.start);
            let next = self.state.next.entry(*partition).or_insert(available.start);

            if *next > available.end {
                gaps.push(format!(
                    "partition {partition} ends at offset {}, but the stream has \
                     read it up to {next}",
                    available.end
                ));
                *next = available.start;
                self.state.last.remove(partition);
                continue;
            }
            if *next < available.start {
                gaps.push(format!(
                    "partition {partition} has lost the offsets {next} to {} before they were read",
                    available.start - 1
                ));
                *next = available.start;
            }
            parts.push(InputPartition::Partition(*partition));
        }

        parts
    }

    /// Returns the files that were read, and have not changed since.
    fn compare_files(
        &mut self,
        files: Vec<DataFile>,
        gaps: &mut Vec<String>,
    ) -> Result<Vec<InputPartition>, EngineError> {
        let (now, mut parts) = (WallTime::new(), Vec::new());
        self.state.clocks.entry(0).or_default();
        self.state
            .files
            .values_mut()
            .for_each(|seen| _ = seen.gone.get_or_insert(now.0));
        self.unread.clear();

        // An empty file may just have been created.
        for file in files.into_iter().filter(|file| file.bytes > 0) {
            if self.privacy.shown_path(&self.input.name, &file.name) != *file.name {
                let why = "has sensitive values in its paths, which a stream's checkpoint would \
                     show; write them into the files instead";
                return Err(self
                    .input
                    .spec()
                    .bad_input(&self.input.location.path, why)
                    .into());
            }
            let Some(seen) = self.state.files.get_mut(&*file.name) else {
                self.unread.push_back(file);
                continue;
            };

            let changed = changed(&file);
            let is_untouched =
                seen.bytes == file.bytes && changed.is_some() && seen.changed == changed;
            let digest = if is_untouched {
                seen.digest.clone()
            } else {
                content_digest(&file)?
            };
            let is_same = digest == seen.digest;
            *seen = SeenFile {
                bytes: file.bytes,
                digest,
                changed,
                gone: None,
            };
            if is_same {
                parts.push(InputPartition::File(file));
            } else {
                gaps.push(format!(
                    "`{}` has changed after the stream has read it",
                    file.name
                ));
            }
        }

        // A directory that is missing for a while must not make its files new.
        let forgets = !parts.is_empty() || !self.unread.is_empty();
        let known = self.state.files.len();
        self.state.files.retain(|_, seen| {
            !forgets
                || seen
                    .gone
                    .is_none_or(|gone| now.0.saturating_sub(gone) < DAY)
        });
        self.state.has_forgotten_files |= self.state.files.len() < known;
        Ok(parts)
    }

    fn unread_of(&self, partition: i32) -> u64 {
        let next = self.state.next.get(&partition);
        self.available
            .get(&partition)
            .zip(next)
            .map_or(self.unread.len() as u64, |(available, next)| {
                available.end.saturating_sub(*next)
            })
    }

    /// The number of known but unread records or files.
    pub(super) fn lag(&self) -> u64 {
        self.state
            .clocks
            .keys()
            .map(|partition| self.unread_of(*partition))
            .sum()
    }

    pub(super) fn has_unread_files(&self) -> bool {
        !self.unread.is_empty()
    }

    /// The clock of each partition, and whether it has unread records.
    pub(super) fn clocks(&self) -> impl Iterator<Item = (PartitionClock, bool)> {
        self.state
            .clocks
            .iter()
            .map(|(partition, clock)| (*clock, self.unread_of(*partition) > 0))
    }

    /// `from` and `to` of its [`EventTime`].
    pub(super) fn reach(&self) -> (i64, i64) {
        self.time
            .as_ref()
            .map_or((0, 0), |time| (time.from, time.to))
    }

    /// Reads some of the new records. Partitions that are ahead of `slowest` are skipped.
    pub(super) fn read(
        &mut self,
        slowest: Option<Option<i64>>,
        closed: Option<i64>,
        now: WallTime,
    ) -> Result<(), EngineError> {
        let clocks = self
            .state
            .clocks
            .iter()
            .filter(|(_, clock)| slowest.is_none_or(|slowest| clock.newest <= slowest));
        let behind: Vec<i32> = clocks
            .map(|(partition, _)| *partition)
            .filter(|partition| self.unread_of(*partition) > 0)
            .collect();
        if behind.is_empty() {
            return Ok(());
        }

        let step = self.window_buffer.limits.step as u64;
        if self.input.log.is_none() {
            let (mut files, mut bytes) = (BTreeMap::new(), 0);
            while bytes < step.saturating_mul(RECORD_BYTES)
                && let Some(file) = self.unread.pop_front()
            {
                bytes += file.bytes;
                files.insert(Arc::clone(&file.name), file);
            }
            let batches = self.input.read_files(files.values().cloned().collect())?;
            for read in self.admit_all(batches, &files, closed, now)? {
                let changed = files.get(read.path.as_str()).and_then(changed);
                self.state.files.insert(
                    read.path.clone(),
                    SeenFile {
                        bytes: read.bytes,
                        digest: read.digest.clone(),
                        changed,
                        gone: None,
                    },
                );
                self.activity.inputs.push(read);
            }
            return Ok(());
        }

        let share = (step / behind.len() as u64).max(1);
        let range = |partition: &i32| {
            self.state.next.get(partition).map(|next| {
                (
                    *partition,
                    *next..next + self.unread_of(*partition).min(share),
                )
            })
        };
        let offsets: PartitionOffsets = behind.iter().filter_map(range).collect();
        let read = self.admit_all(
            self.input.read_log(&offsets)?,
            &BTreeMap::new(),
            closed,
            now,
        )?;

        let stamps = self.input.log.iter().flat_map(|log| log.last_read());
        self.state.last.extend(stamps.filter(|(partition, stamp)| {
            offsets
                .get(partition)
                .is_some_and(|range| range.contains(&stamp.offset))
        }));
        self.state.next.extend(
            offsets
                .into_iter()
                .map(|(partition, range)| (partition, range.end)),
        );

        // A batch may follow thousands of steps, so a log is one input.
        let all = self
            .activity
            .inputs
            .pop()
            .into_iter()
            .chain(read)
            .reduce(|all, more| InputFile {
                bytes: all.bytes + more.bytes,
                digest: digest(blake3::hash(
                    format!("{}{}", all.digest, more.digest).as_bytes(),
                )),
                records: all.records + more.records,
                ..all
            });
        self.activity.inputs.extend(all.map(|all| InputFile {
            path: self.input.location.path.clone(),
            ..all
        }));
        Ok(())
    }

    fn admit_all(
        &mut self,
        mut batches: InputBatches,
        files: &BTreeMap<Arc<str>, DataFile>,
        closed: Option<i64>,
        now: WallTime,
    ) -> Result<Vec<InputFile>, EngineError> {
        loop {
            // An error may mean that the file is still being written. `check_unchanged` then
            // returns a better one.
            let next = batches.next_batch().or_else(|error| {
                batches
                    .source
                    .reader
                    .check_unchanged()
                    .and(Err(error.into()))
            });
            let Some(mut decoded) = next? else { break };
            self.activity.read += (decoded.rows.len() + decoded.malformed.len()) as u64;
            if !decoded.malformed.is_empty() {
                let malformed = std::mem::take(&mut decoded.malformed);
                let rows = RowBatch {
                    batch: decoded.rows.batch.slice(0, 0),
                    origin: None,
                };
                self.activity.malformed.push(DecodedBatch {
                    rows,
                    failures: Vec::new(),
                    records: malformed.len() as u64,
                    malformed,
                });
            }

            if decoded.rows.is_empty() {
                continue;
            }

            let origins = origins(&decoded.rows)?;
            let partition = origins
                .chunk
                .raw
                .offset(origins.record(0))
                .map(|(partition, _)| InputPartition::Partition(partition));
            let part = partition.or_else(|| {
                files
                    .get(&origins.chunk.file)
                    .cloned()
                    .map(InputPartition::File)
            });
            let part = part.ok_or_else(|| {
                EngineError::bug("cannot read a stream", "its records have no offsets")
            })?;
            self.admit(part, decoded, Some((closed, now)))?;
        }

        let read = batches.source.reader.finish()?;
        self.activity.drift.extend(
            batches
                .source
                .drift
                .iter()
                .chain(&batches.source.reader.late_drift())
                .map(ToString::to_string),
        );
        Ok(read)
    }

    /// Buffers the rows. `arrival` holds the end of the closed windows and the current time; it is
    /// `None` for rows restored from a checkpoint.
    fn admit(
        &mut self,
        part: InputPartition,
        decoded: DecodedBatch,
        arrival: Option<(Option<i64>, WallTime)>,
    ) -> Result<(), EngineError> {
        let DecodedBatch { rows, failures, .. } = decoded;
        let (times, has_zone) = match &self.time {
            Some(time) => times(&rows.batch, &time.column)?,
            None => (vec![UNTIMED; rows.len()], false),
        };
        let keys = session_keys(&rows.batch, &self.by)?;
        let to = self.reach().1;

        let clock = self
            .state
            .clocks
            .entry(if let InputPartition::Partition(partition) = part {
                partition
            } else {
                0
            })
            .or_default();

        let mut entries = Vec::with_capacity(rows.len());
        let mut late = Vec::new();
        let mut early = Vec::new();
        for ((row, offset), time) in (0..).zip(offsets(&rows)?).zip(times) {
            if let Some((closed, now)) = arrival.filter(|_| time != UNTIMED) {
                if now.is_far_before(time) {
                    early.push(row);
                    continue;
                }
                if closed.is_some_and(|closed| time < closed.saturating_add(to)) {
                    late.push(row);
                    continue;
                }
                clock.observe(time, has_zone, now);
            }
            entries.push(BufferedRow {
                offset,
                time,
                key: keys.get(row as usize).copied().unwrap_or(0),
                row,
            });
        }

        if self.filters_late {
            self.activity.filtered += std::mem::take(&mut late).len() as u64;
        }
        for (why, indices) in [(TimeRejection::Late, late), (TimeRejection::Future, early)]
            .into_iter()
            .filter(|(_, indices)| !indices.is_empty())
        {
            self.activity
                .rejected
                .push((why, take(&rows, &[], indices)?.rows));
        }

        self.window_buffer.hold(part, entries, rows, failures)?;
        if self.window_buffer.len() > self.window_buffer.limits.rows {
            return Err(EngineError::TooManyHeld {
                source_name: self.input.name.clone(),
                limit: self.window_buffer.limits.rows,
            });
        }
        Ok(())
    }

    pub(super) fn has_read(&self) -> bool {
        self.activity.read > 0 || !self.activity.inputs.is_empty()
    }

    /// Whether records were skipped since the last batch.
    pub(super) fn has_gaps(&self) -> bool {
        !self.activity.gaps.is_empty()
    }

    /// Whether it has something for the outputs, or has skipped records.
    pub(super) fn is_due(&self, cut: &BatchCut) -> bool {
        !self.activity.rejected.is_empty()
            || !self.activity.malformed.is_empty()
            || self.has_gaps()
            || self.window_buffer.is_due(cut)
    }

    /// Releases the rows in `cut`. If a row can be in several batches, `repeats` is the previous
    /// end of the closed windows.
    pub(super) fn release(
        &mut self,
        cut: &BatchCut,
        repeats: Option<i64>,
    ) -> Result<SourceBatch, EngineError> {
        let before = self.window_buffer.len() as u64;
        let mut released = self.window_buffer.release(cut)?;
        let held = self.window_buffer.len() as u64;
        let activity = std::mem::replace(
            &mut self.activity,
            SourceActivity {
                held_before: held,
                ..SourceActivity::default()
            },
        );

        let count = |wanted: TimeRejection| {
            activity
                .rejected
                .iter()
                .filter(|(why, _)| *why == wanted)
                .map(|(_, rows)| rows.len() as u64)
                .sum::<u64>()
        };
        let rule = |why: TimeRejection| RuleCount {
            rule: why.rule().to_owned(),
            title: why.title().to_owned(),
            on_fail: OnFail::Quarantine,
            rows: count(why),
        };

        let stage = StageRecord {
            name: format!("{}#stream", self.input.name),
            kind: StageKind::Rows,
            rows_in: activity.held_before + activity.read,
            passed: before - held
                + activity
                    .malformed
                    .iter()
                    .map(|decoded| decoded.records)
                    .sum::<u64>(),
            quarantined: count(TimeRejection::Late) + count(TimeRejection::Future),
            filtered: self
                .filters_late
                .then(|| ClauseCount {
                    clause: "late".to_owned(),
                    rows: activity.filtered,
                })
                .into_iter()
                .collect(),
            consumed: 0,
            pruned: 0,
            held,
            rules: [TimeRejection::Late, TimeRejection::Future]
                .map(rule)
                .into_iter()
                .filter(|rule| rule.rows > 0)
                .collect(),
            busy_ms: 0,
        };

        let late = count(TimeRejection::Late) + activity.filtered;
        released.extend(activity.malformed.into_iter().map(ReleasedRows::Rows));
        Ok(SourceBatch {
            node: self.node,
            source: Some(release::open(&self.input, released, activity.inputs)).into(),
            repeated: self
                .time
                .as_ref()
                .zip(repeats)
                .map(|(time, closed)| RepeatedRows::Before {
                    column: time.column.clone(),
                    before: closed.saturating_add(time.to),
                }),
            rejected: activity.rejected,
            notes: activity.gaps.into_iter().chain(activity.drift).collect(),
            name: self.input.name.clone(),
            stage,
            read: activity.read,
            late,
        })
    }

    pub(super) fn state(&self) -> SourceState {
        SourceState {
            held: self.window_buffer.held(),
            ..self.state.clone()
        }
    }
}

/// When a file was last changed, rounded up to a second. It is `None` until then, because another
/// change would get the same time.
fn changed(file: &DataFile) -> Option<i64> {
    let changed = i64::try_from(
        file.changed_at()?
            .duration_since(UNIX_EPOCH)
            .ok()?
            .as_micros(),
    )
    .ok()?;
    (!(0..=1_000_000).contains(&changed.saturating_sub(WallTime::new().0))).then_some(changed)
}
