//! A log in memory, and a local disk that fails on demand.

use runi_formats::open_files;
use runi_io::StorageError;
use runi_io::connector::Connector;
use runi_io::rows::{RawCell, RawRecords, SourceChunk};
use runi_io::sink::{
    CommitOutcome, DynSink, PreparedCommit, SinkSpec, SinkWriter, TransactionalSink,
};
use runi_io::source::{
    Blob, DataFile, DecodedBatch, InputFile, LogConnection, LogSource, OpenSource,
    PartitionOffsets, ReadAt, ReadOptions, RecordStamp, Source, SourcePiece, SourceReader,
    SourceSpec,
};
use runi_model::ir::{Compression, DataLocation};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The first offset that was not deleted, and all lines of JSON.
type Partition = (u64, Vec<String>);

#[derive(Debug, Clone, Default)]
pub(super) struct Topic {
    pub(super) partitions: Arc<Mutex<BTreeMap<i32, Partition>>>,
    pub(super) is_down: Arc<AtomicBool>,
    last_read: Arc<Mutex<BTreeMap<i32, RecordStamp>>>,
}

impl Topic {
    pub(super) fn add(&self, partition: i32, lines: impl IntoIterator<Item = String>) {
        self.partitions
            .lock()
            .unwrap()
            .entry(partition)
            .or_default()
            .1
            .extend(lines);
    }
}

fn failure() -> StorageError {
    StorageError::io("reach", "the server")(io::ErrorKind::ConnectionRefused.into())
}

impl LogConnection for Topic {
    fn offsets(&self, _: &PartitionOffsets, _: Duration) -> Result<PartitionOffsets, StorageError> {
        if self.is_down.load(Relaxed) {
            return Err(failure());
        }
        Ok(self
            .partitions
            .lock()
            .unwrap()
            .iter()
            .map(|(partition, (first, lines))| (*partition, *first..lines.len() as u64))
            .collect())
    }

    fn read(
        &self,
        spec: &SourceSpec<'_>,
        offsets: &PartitionOffsets,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        let stamps = self.last_records(offsets)?;
        self.last_read.lock().unwrap().extend(stamps);

        let partitions = self.partitions.lock().unwrap();
        let file = |(partition, range): (&i32, &std::ops::Range<u64>)| {
            assert!(
                range.start >= partitions[partition].0,
                "deleted offsets were read"
            );
            let text =
                partitions[partition].1[range.start as usize..range.end as usize].join("\n") + "\n";
            DataFile::new(
                format!("{partition}:{}", range.start),
                text.len() as u64,
                Compression::None,
                Arc::new(Text(text.into())),
            )
        };
        let source = open_files(
            spec,
            offsets
                .iter()
                .filter(|(_, range)| !range.is_empty())
                .map(file)
                .collect(),
            options,
        )?;
        Ok(OpenSource {
            reader: Box::new(WithOffsets(source.reader)),
            ..source
        })
    }

    fn last_read(&self) -> BTreeMap<i32, RecordStamp> {
        self.last_read.lock().unwrap().clone()
    }

    fn last_records(
        &self,
        offsets: &PartitionOffsets,
    ) -> Result<BTreeMap<i32, RecordStamp>, StorageError> {
        let partitions = self.partitions.lock().unwrap();
        let stamp = |(partition, range): (&i32, &std::ops::Range<u64>)| {
            let offset = range.clone().next_back()?;
            let stamp = RecordStamp {
                offset,
                timestamp: None,
                bytes: partitions[partition].1[offset as usize].len() as u64,
            };
            Some((*partition, stamp))
        };
        Ok(offsets.iter().filter_map(stamp).collect())
    }
}

impl Source for Topic {
    fn read(
        &self,
        spec: &SourceSpec<'_>,
        options: &ReadOptions,
    ) -> Result<OpenSource, StorageError> {
        LogConnection::read(
            self,
            spec,
            &self.offsets(&PartitionOffsets::new(), Duration::ZERO)?,
            options,
        )
    }
}

impl LogSource for Topic {
    fn open_log(&self, _: &SourceSpec<'_>) -> Result<Arc<dyn LogConnection>, StorageError> {
        Ok(Arc::new(self.clone()))
    }
}

impl Topic {
    pub(super) fn connector(
        &self,
        name: &'static str,
        handles: fn(&DataLocation) -> bool,
    ) -> Connector {
        Connector::new(name, handles)
            .with_source(Arc::new(self.clone()))
            .with_log(Arc::new(self.clone()))
    }
}

#[derive(Debug, Clone)]
struct Text(Arc<str>);

impl Blob for Text {
    fn open(&self) -> io::Result<Arc<dyn ReadAt>> {
        Ok(Arc::new(self.clone()))
    }

    fn is_unchanged(&self) -> bool {
        true
    }
}

impl ReadAt for Text {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        io::Read::read(
            &mut self.0.as_bytes().get(offset as usize..).unwrap_or_default(),
            buffer,
        )
    }
}

/// Takes the partition and the first offset from the name of each file.
#[derive(Debug)]
struct WithOffsets<T>(T);

impl SourceReader for WithOffsets<Box<dyn SourceReader>> {
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        Ok(self
            .0
            .next()?
            .map(|piece| Box::new(WithOffsets(piece)) as Box<dyn SourcePiece>))
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        self.0.finish()
    }

    fn check_unchanged(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn progress(&self) -> (u64, u64) {
        self.0.progress()
    }
}

impl SourcePiece for WithOffsets<Box<dyn SourcePiece>> {
    fn seq(&self) -> u64 {
        self.0.seq()
    }

    fn next_batch(&mut self) -> Result<Option<DecodedBatch>, StorageError> {
        let mut decoded = self.0.next_batch()?;
        if let Some(origin) = decoded
            .as_mut()
            .and_then(|decoded| decoded.rows.origin.as_mut())
        {
            let inner = Arc::clone(&origin.chunk);
            origin.chunk = Arc::new(SourceChunk {
                source: inner.source.clone(),
                file: inner.file.clone(),
                raw: Box::new(WithOffsets(inner)),
            });
        }
        Ok(decoded)
    }
}

impl RawRecords for WithOffsets<Arc<SourceChunk>> {
    fn cells(&self, row: usize) -> Vec<RawCell> {
        self.0.raw.cells(row)
    }

    fn number(&self, row: usize) -> u64 {
        self.0.raw.number(row)
    }

    fn line(&self, _: usize) -> Option<u64> {
        None
    }

    fn offset(&self, row: usize) -> Option<(i32, u64)> {
        let (partition, first) = self.0.file.split_once(':').unwrap();
        Some((
            partition.parse().unwrap(),
            first.parse::<u64>().unwrap() + self.number(row) - 1,
        ))
    }
}

/// Publishes only this many more outputs.
#[derive(Debug)]
pub(super) struct Disk(pub(super) AtomicUsize);

#[derive(Debug)]
pub(super) struct DiskSink(pub(super) Arc<Disk>, pub(super) Arc<DynSink>);

impl TransactionalSink for DiskSink {
    type Prepared = PreparedCommit;

    fn begin(&self, spec: &SinkSpec<'_>) -> Result<Box<dyn SinkWriter>, StorageError> {
        self.1.begin(spec)
    }

    fn commit(&self, prepared: Vec<PreparedCommit>) -> Vec<Result<CommitOutcome, StorageError>> {
        let commit = |plan| {
            self.0
                .0
                .fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1))
                .map_err(|_| failure())?;
            self.1.commit(vec![plan]).remove(0)
        };
        prepared.into_iter().map(commit).collect()
    }
}
