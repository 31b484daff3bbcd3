//! Reads ranges of offsets, one partition after the other. So the same ranges always result in the same pieces.

use super::client::Cluster;
use super::decode::{Decoder, Messages};
use super::fetch::Fetcher;
use runi_io::StorageError;
use runi_io::source::{
    Drift, InputFile, Log, Offsets, OpenSource, Piece, ReadOptions, SourceReader, SourceSpec,
};
use runi_model::lock;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

/// The time between two questions for new messages.
const PAUSE: Duration = Duration::from_millis(20);

/// Brokers do not tell the size of a range, so progress counts this many bytes for each offset.
const GUESSED_BYTES: u64 = 128;

/// What the open readers of each topic read.
pub(super) type Snapshots = Mutex<BTreeMap<String, Weak<Snapshot>>>;

/// A run may read a source twice, and must get the same messages.
pub(super) struct Snapshot {
    offsets: Offsets,
    /// The [`Messages::outline`] of each piece.
    pieces: Mutex<Vec<u64>>,
}

#[derive(Clone)]
pub(super) struct TopicLog {
    cluster: Arc<Cluster>,
    topic: String,
    source: String,
    /// It goes on fetching while no reader has it.
    idle: Arc<Mutex<Option<Fetcher>>>,
    last: Arc<Mutex<Weak<Snapshot>>>,
}

impl fmt::Debug for TopicLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TopicLog")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

impl TopicLog {
    pub(super) fn new(cluster: Arc<Cluster>, topic: &str, source: &str) -> Self {
        Self {
            cluster,
            topic: topic.to_owned(),
            source: source.to_owned(),
            idle: Arc::default(),
            last: Arc::default(),
        }
    }

    fn address(&self) -> String {
        self.cluster
            .brokers
            .address(&self.topic)
            .unwrap_or_default()
    }

    /// Reads all that the topic has now, or that it had when another open reader started. As in a file, the first messages tell the drift.
    pub(super) fn read_all(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let open = lock(&self.cluster.snapshots)
            .get(&self.topic)
            .and_then(Weak::upgrade);
        let snapshot = match open {
            Some(open) => open,
            None => Arc::new(Snapshot {
                offsets: self.offsets(&Offsets::new(), Duration::ZERO)?,
                pieces: Mutex::default(),
            }),
        };
        lock(&self.cluster.snapshots).insert(self.topic.clone(), Arc::downgrade(&snapshot));
        let mut pass = Pass::new(self, snapshot, Messages::like(spec.contract, options));
        pass.first = pass.next()?;
        self.open(spec, pass, options)
    }

    /// Calls `each` with the oldest messages, until it returns false.
    pub(super) fn sample(
        &self,
        mut each: impl FnMut(&Messages) -> bool,
    ) -> Result<(), StorageError> {
        let snapshot = Snapshot {
            offsets: self.offsets(&Offsets::new(), Duration::ZERO)?,
            pieces: Mutex::default(),
        };
        let mut pass = Pass::new(
            self,
            Arc::new(snapshot),
            Messages::like(None, &ReadOptions::default()),
        );
        while pass.next()?.is_some_and(|messages| each(&messages)) {}
        Ok(())
    }

    fn open(
        &self,
        spec: &SourceSpec<'_>,
        pass: Pass,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let (decoder, drift) = Decoder::new(
            spec,
            super::topic(spec.location)?,
            self.cluster.registry.clone(),
            pass.first.as_ref(),
            options,
        )?;
        let (schema, total) = (decoder.schema(), size(&pass.snapshot.offsets));
        let reader = Reader {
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

impl Log for TopicLog {
    fn offsets(&self, known: &Offsets, wait: Duration) -> Result<Offsets, StorageError> {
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
        offsets: &Offsets,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let mut last = lock(&self.last);
        let same = last.upgrade().filter(|open| open.offsets == *offsets);
        let snapshot = same.unwrap_or_else(|| {
            Arc::new(Snapshot {
                offsets: offsets.clone(),
                pieces: Mutex::default(),
            })
        });
        *last = Arc::downgrade(&snapshot);
        self.open(
            spec,
            Pass::new(self, snapshot, Messages::like(spec.contract, options)),
            options,
        )
    }
}

fn size(offsets: &Offsets) -> u64 {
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
struct Pass {
    log: TopicLog,
    snapshot: Arc<Snapshot>,
    left: Offsets,
    /// Only from the first message to the last one. An error drops it, so that the next read starts anew.
    fetcher: Option<Fetcher>,
    /// Each piece starts as a copy of this.
    empty: Messages,
    /// A piece that was fetched as a sample.
    first: Option<Messages>,
    pieces: usize,
    hasher: blake3::Hasher,
    bytes: u64,
    records: u64,
}

impl Pass {
    fn new(log: &TopicLog, snapshot: Arc<Snapshot>, empty: Messages) -> Self {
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

    fn next(&mut self) -> Result<Option<Messages>, StorageError> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let next = self.fetch()?;
        let outline = next.as_ref().map_or(0, Messages::outline);

        let mut known = lock(&self.snapshot.pieces);
        match known.get(self.pieces) {
            None => known.push(outline),
            Some(same) if *same == outline => {}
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
                .update(&outline.to_le_bytes())
                .update(messages.bytes());
            self.pieces += 1;
            self.bytes += messages.bytes().len() as u64;
            self.records += messages.len() as u64;
        }
        Ok(next)
    }

    fn fetch(&mut self) -> Result<Option<Messages>, StorageError> {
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
                None => Fetcher::at(cluster, topic, &self.left, lock(idle).take())?,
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

struct Reader {
    decoder: Arc<Decoder>,
    /// With the position of the next piece.
    pass: Mutex<(Pass, u64)>,
    done: AtomicU64,
    total: u64,
}

impl SourceReader for Reader {
    fn next(&self) -> Result<Option<Box<dyn Piece>>, StorageError> {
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
            records: pass.records,
        }])
    }

    /// Each piece is compared when it is read.
    fn check_unchanged(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn late_drift(&self) -> Vec<Drift> {
        self.decoder.late_drift()
    }

    fn position(&self) -> (u64, u64) {
        (self.done.load(Relaxed), self.total)
    }
}
