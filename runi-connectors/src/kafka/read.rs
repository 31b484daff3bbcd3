//! Reads ranges of offsets, one partition after the other. So the same ranges always result in the
//! same pieces.

use super::client::KafkaCluster;
use super::decode::{FetchedMessages, MessageDecoder};
use super::fetch::MessageFetcher;
use runi_io::StorageError;
use runi_io::source::{
    InputFile, LogConnection, OpenSource, PartitionOffsets, ReadOptions, RecordStamp, SchemaDrift,
    SourcePiece, SourceReader, SourceSpec,
};
use runi_model::lock;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

/// The interval at which the brokers are polled for new messages.
const PAUSE: Duration = Duration::from_millis(20);

/// The assumed size of a message for progress reports, because brokers do not report the size of a
/// range.
const GUESSED_BYTES: u64 = 128;

/// What the open readers of one run read, by topic address.
pub(super) type TopicSnapshots = Mutex<BTreeMap<String, Weak<TopicSnapshot>>>;

/// A run may read a source twice, and must get the same messages.
pub(super) struct TopicSnapshot {
    offsets: PartitionOffsets,
    /// The [`FetchedMessages::offsets_hash`] of each piece.
    pieces: Mutex<Vec<u64>>,
}

#[derive(Clone)]
pub(super) struct TopicLog {
    cluster: Arc<KafkaCluster>,
    topic: String,
    source: String,
    /// Keeps prefetching while no reader uses it.
    idle: Arc<Mutex<Option<MessageFetcher>>>,
    last: Arc<Mutex<Weak<TopicSnapshot>>>,
    /// See [`LogConnection::last_read`].
    last_read: Arc<Mutex<BTreeMap<i32, RecordStamp>>>,
}

impl fmt::Debug for TopicLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TopicLog")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

impl TopicLog {
    pub(super) fn new(cluster: Arc<KafkaCluster>, topic: &str, source: &str) -> Self {
        Self {
            cluster,
            topic: topic.to_owned(),
            source: source.to_owned(),
            idle: Arc::default(),
            last: Arc::default(),
            last_read: Arc::default(),
        }
    }

    fn address(&self) -> String {
        self.cluster
            .brokers
            .address(&self.topic)
            .unwrap_or_default()
    }

    /// Reads the whole topic as of now, or as of the start of another open reader. As with a file,
    /// the first messages determine the drift.
    pub(super) fn read_all(
        &self,
        snapshots: &TopicSnapshots,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let open = lock(snapshots).get(&self.address()).and_then(Weak::upgrade);
        let snapshot = match open {
            Some(open) => open,
            None => Arc::new(TopicSnapshot {
                offsets: self.offsets(&PartitionOffsets::new(), Duration::ZERO)?,
                pieces: Mutex::default(),
            }),
        };
        lock(snapshots).insert(self.address(), Arc::downgrade(&snapshot));
        let mut pass = SnapshotPass::new(
            self,
            snapshot,
            FetchedMessages::for_source(spec.contract, options),
        );
        pass.first = pass.next()?;
        self.open(spec, pass, options)
    }

    /// Calls `each` with the oldest messages, until it returns false.
    pub(super) fn sample(
        &self,
        mut each: impl FnMut(&FetchedMessages) -> bool,
    ) -> Result<(), StorageError> {
        let snapshot = TopicSnapshot {
            offsets: self.offsets(&PartitionOffsets::new(), Duration::ZERO)?,
            pieces: Mutex::default(),
        };
        let mut pass = SnapshotPass::new(
            self,
            Arc::new(snapshot),
            FetchedMessages::for_source(None, &ReadOptions::default()),
        );
        while pass.next()?.is_some_and(|messages| each(&messages)) {}
        Ok(())
    }

    fn open(
        &self,
        spec: &SourceSpec<'_>,
        pass: SnapshotPass,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let (decoder, drift) = MessageDecoder::new(
            spec,
            super::topic(spec.location)?,
            self.cluster.registry.clone(),
            pass.first.as_ref(),
            options,
        )?;
        let schema = decoder.schema();
        let total = size(&pass.snapshot.offsets);
        let reader = TopicReader {
            decoder: Arc::new(decoder),
            pass: Mutex::new((pass, 0)),
            done: AtomicU64::new(0),
            total,
        };

        Ok(OpenSource {
            schema,
            drift,
            rows: None,
            reader: Box::new(reader),
        })
    }
}

impl LogConnection for TopicLog {
    fn offsets(
        &self,
        known: &PartitionOffsets,
        wait: Duration,
    ) -> Result<PartitionOffsets, StorageError> {
        let start = Instant::now();
        let missing = || StorageError::NoInput {
            source_name: self.source.clone(),
            pattern: self.address(),
            nearest: None,
        };
        let partitions = self.cluster.partitions(&self.topic)?.ok_or_else(missing)?;
        loop {
            let ends = self.cluster.ends(&self.topic, &partitions)?;
            let has_more = ends
                .iter()
                .any(|(partition, end)| *end > known.get(partition).map_or(0, |range| range.end));
            let left = wait.saturating_sub(start.elapsed());
            if has_more || left.is_zero() {
                return self.cluster.until(&self.topic, &ends);
            }
            std::thread::sleep(PAUSE.min(left));
        }
    }

    fn read(
        &self,
        spec: &SourceSpec<'_>,
        offsets: &PartitionOffsets,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let mut last = lock(&self.last);
        let same = last.upgrade().filter(|open| open.offsets == *offsets);
        let snapshot = same.unwrap_or_else(|| {
            Arc::new(TopicSnapshot {
                offsets: offsets.clone(),
                pieces: Mutex::default(),
            })
        });
        *last = Arc::downgrade(&snapshot);
        self.open(
            spec,
            SnapshotPass::new(
                self,
                snapshot,
                FetchedMessages::for_source(spec.contract, options),
            ),
            options,
        )
    }

    fn last_read(&self) -> BTreeMap<i32, RecordStamp> {
        lock(&self.last_read).clone()
    }

    fn last_records(
        &self,
        offsets: &PartitionOffsets,
    ) -> Result<BTreeMap<i32, RecordStamp>, StorageError> {
        let snapshot = TopicSnapshot {
            offsets: offsets.clone(),
            pieces: Mutex::default(),
        };
        let empty = FetchedMessages::for_source(None, &ReadOptions::default());
        let mut pass = SnapshotPass::new(self, Arc::new(snapshot), empty);

        let mut stamps = BTreeMap::new();
        while let Some(messages) = pass.next()? {
            stamps.extend(
                messages
                    .last_stamp()
                    .map(|stamp| (messages.partition, stamp)),
            );
        }
        Ok(stamps)
    }
}

fn size(offsets: &PartitionOffsets) -> u64 {
    offsets.values().fold(0, |sum: u64, range| {
        sum.saturating_add(
            range
                .end
                .saturating_sub(range.start)
                .saturating_mul(GUESSED_BYTES),
        )
    })
}

/// One pass over the ranges of a snapshot.
struct SnapshotPass {
    log: TopicLog,
    snapshot: Arc<TopicSnapshot>,
    left: PartitionOffsets,
    /// Held from the first message to the last. An error drops it, so that the next read starts
    /// fresh.
    fetcher: Option<MessageFetcher>,
    /// Each piece starts as a copy of this.
    empty: FetchedMessages,
    /// A piece that was fetched as a sample.
    first: Option<FetchedMessages>,
    pieces: usize,
    hasher: blake3::Hasher,
    bytes: u64,
    records: u64,
}

impl SnapshotPass {
    fn new(log: &TopicLog, snapshot: Arc<TopicSnapshot>, empty: FetchedMessages) -> Self {
        let (log, left, hasher) = (log.clone(), snapshot.offsets.clone(), blake3::Hasher::new());
        Self {
            log,
            snapshot,
            left,
            fetcher: None,
            empty,
            first: None,
            pieces: 0,
            hasher,
            bytes: 0,
            records: 0,
        }
    }

    fn next(&mut self) -> Result<Option<FetchedMessages>, StorageError> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let next = self.fetch()?;
        let offsets_hash = next.as_ref().map_or(0, FetchedMessages::offsets_hash);

        let mut known = lock(&self.snapshot.pieces);
        match known.get(self.pieces) {
            None => known.push(offsets_hash),
            Some(same) if *same == offsets_hash => {}
            // Compaction has removed a message since the first pass.
            Some(_) => {
                return Err(StorageError::Changed {
                    source_name: self.log.source.clone(),
                    file: self.log.address(),
                });
            }
        }

        if let Some(messages) = &next {
            self.hasher
                .update(&offsets_hash.to_le_bytes())
                .update(messages.bytes());
            self.pieces += 1;
            self.bytes += messages.bytes().len() as u64;
            self.records += messages.len() as u64;
            lock(&self.log.last_read).extend(
                messages
                    .last_stamp()
                    .map(|stamp| (messages.partition, stamp)),
            );
        }
        Ok(next)
    }

    fn fetch(&mut self) -> Result<Option<FetchedMessages>, StorageError> {
        let TopicLog {
            cluster,
            topic,
            idle,
            ..
        } = &self.log;
        while let Some((partition, end)) = self
            .left
            .iter()
            .find(|(_, range)| !range.is_empty())
            .map(|(id, range)| (*id, range.end))
        {
            let mut fetcher = match self.fetcher.take() {
                Some(fetcher) => fetcher,
                None => MessageFetcher::at(cluster, topic, &self.left, lock(idle).take())?,
            };

            let mut messages = self.empty.clone();
            messages.partition = partition;
            self.left
                .insert(partition, fetcher.fill(&mut messages, end)?..end);

            if size(&self.left) == 0 {
                *lock(idle) = Some(fetcher)
            } else {
                self.fetcher = Some(fetcher)
            }
            if messages.len() > 0 {
                return Ok(Some(messages));
            }
        }
        Ok(None)
    }
}

struct TopicReader {
    decoder: Arc<MessageDecoder>,
    /// The pass, and the sequence number of the next piece.
    pass: Mutex<(SnapshotPass, u64)>,
    done: AtomicU64,
    total: u64,
}

impl SourceReader for TopicReader {
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        let (pass, seq) = &mut *lock(&self.pass);
        let Some(messages) = pass.next()? else {
            return Ok(None);
        };
        self.done
            .store(self.total.saturating_sub(size(&pass.left)), Relaxed);
        *seq += 1;
        Ok(Some(self.decoder.piece(*seq - 1, messages)))
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        let (pass, _) = &*lock(&self.pass);
        Ok(vec![InputFile {
            path: pass.log.address(),
            bytes: pass.bytes,
            digest: runi_io::digests::digest(pass.hasher.finalize()),
            parts: Vec::new(),
            records: pass.records,
        }])
    }

    /// Each piece is compared when it is read.
    fn check_unchanged(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn late_drift(&self) -> Vec<SchemaDrift> {
        self.decoder.late_drift()
    }

    fn progress(&self) -> (u64, u64) {
        (self.done.load(Relaxed), self.total)
    }
}
