//! The consumer side of a shuffle.

use super::error::{FileError, ShuffleError};
use super::fetch::Fetcher;
use super::{Channel, Digest, FileId, ROWS, TRAILER, Trailer, envelope};
use crate::ipc;
use arrow::array::RecordBatch;
use ballista_core::serde::scheduler::PartitionLocation;
use datafusion::common::{DataFusionError, Result, exec_datafusion_err};
use datafusion::execution::SendableRecordBatchStream;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use runi_io::sealed::RunKey;
use runi_model::lock;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

/// The number of files that are opened ahead of the one that is being read.
const PREFETCHED_FILES: usize = 4;

/// What a task reads of one earlier stage.
pub(crate) struct ShuffleInput {
    key: RunKey,
    fetcher: Fetcher,
    fragment: usize,
    consumer: Option<usize>,
    producers: usize,
    /// By producer. They are read in this order, so that a repeated task sees the same rows in the
    /// same order.
    files: BTreeMap<usize, PartitionLocation>,
    trailers: Mutex<BTreeMap<usize, Trailer>>,
    is_started: AtomicBool,
    bytes_read: AtomicU64,
    /// Operators may convert errors, but Ballista needs this one as it is.
    failure: Mutex<Option<ShuffleError>>,
}

impl ShuffleInput {
    /// Chooses the latest of the `listed` files for each of the `producers` of `fragment`. See
    /// [`Channel::consumer`] for `consumer`.
    pub(crate) fn new(
        key: RunKey,
        fetcher: Fetcher,
        (fragment, producers): (usize, usize),
        consumer: Option<usize>,
        listed: Vec<PartitionLocation>,
    ) -> Self {
        let by_producer = |file: PartitionLocation| Some((FileId(file.file_id?).partition(), file));

        Self {
            key,
            fetcher,
            fragment,
            consumer,
            producers,
            files: listed.into_iter().filter_map(by_producer).collect(),
            trailers: Mutex::default(),
            is_started: AtomicBool::new(false),
            bytes_read: AtomicU64::new(0),
            failure: Mutex::default(),
        }
    }

    pub(crate) fn producers(&self) -> usize {
        self.producers
    }

    pub(crate) fn consumer(&self) -> Option<usize> {
        self.consumer
    }

    pub(crate) fn bytes_read(&self) -> u64 {
        self.bytes_read.load(Relaxed)
    }

    /// The first error of [`Self::read`] or [`Self::verify`].
    pub(crate) fn failure(&self) -> Option<ShuffleError> {
        lock(&self.failure).clone()
    }

    /// The rows of these producers, one after the other.
    pub(crate) fn read(
        self: Arc<Self>,
        producers: Range<usize>,
    ) -> BoxStream<'static, Result<RecordBatch>> {
        let input = Arc::clone(&self);
        let blocks = stream::iter(producers)
            .map(move |producer| Arc::clone(&input).open(producer))
            .buffered(PREFETCHED_FILES)
            .map_ok(|reader| stream::try_unfold(reader, ChannelReader::next_rows))
            .try_flatten()
            .map_err(move |error| exec_datafusion_err!("{}", self.record_failure(error)));

        let decode =
            |block| Ok::<_, DataFusionError>(stream::iter(ipc::decode(block?)?).err_into());
        blocks.map(decode).try_flatten().boxed()
    }

    /// Checks that the producers agree on their own inputs, and returns the digest of their outputs.
    /// `None` if the task has not used this input. Call it when the task has all of its rows.
    pub(crate) async fn verify(self: &Arc<Self>) -> Result<Option<Digest>, ShuffleError> {
        if !self.is_started.load(Relaxed) {
            return Ok(None);
        }

        let read = self.read_missing_trailers().await;
        read.map_err(|error| self.record_failure(error))?;
        agreed_digest(lock(&self.trailers).values()).map(Some)
    }

    fn record_failure(&self, error: ShuffleError) -> ShuffleError {
        lock(&self.failure).get_or_insert_with(|| error.clone());
        error
    }

    /// A limit ends a task before it has seen all trailers.
    async fn read_missing_trailers(self: &Arc<Self>) -> Result<(), ShuffleError> {
        for producer in 0..self.producers() {
            if !lock(&self.trailers).contains_key(&producer) {
                let mut reader = Arc::clone(self).open(producer).await?;
                while let Some((_, rest)) = reader.next_rows().await? {
                    reader = rest;
                }
            }
        }
        Ok(())
    }

    async fn open(self: Arc<Self>, producer: usize) -> Result<ChannelReader, ShuffleError> {
        self.is_started.store(true, Relaxed);
        let file = self.files.get(&producer).ok_or(ShuffleError::Missing)?;
        let envelopes = self.fetcher.open(file).await;

        Ok(ChannelReader {
            channel: Channel {
                job: file.partition_id.job_id.to_string(),
                fragment: self.fragment,
                file: FileId(file.file_id.unwrap_or_default()),
                consumer: self.consumer,
            },
            envelopes: envelopes.map_err(|reason| self.unreadable(producer, reason))?,
            received: VecDeque::new(),
            blocks: 0,
            producer,
            input: Arc::clone(&self),
        })
    }

    fn unreadable(&self, producer: usize, reason: FileError) -> ShuffleError {
        ShuffleError::Unreadable {
            file: Box::new(self.files[&producer].clone()),
            reason,
        }
    }
}

/// The digest of the outputs of all producers, if they have seen the same inputs.
fn agreed_digest<'a>(trailers: impl Iterator<Item = &'a Trailer>) -> Result<Digest, ShuffleError> {
    let mut inputs: BTreeMap<usize, &Digest> = BTreeMap::new();
    let mut outputs = blake3::Hasher::new();

    for trailer in trailers {
        outputs.update(&trailer.output);
        for (input, digest) in trailer.inputs.iter().enumerate() {
            if let Some(digest) = digest
                && *inputs.entry(input).or_insert(digest) != digest
            {
                return Err(ShuffleError::Inconsistent);
            }
        }
    }
    Ok(outputs.finalize().into())
}

struct ChannelReader {
    input: Arc<ShuffleInput>,
    producer: usize,
    channel: Channel,
    envelopes: SendableRecordBatchStream,
    /// The blocks that were received, but not opened yet.
    received: VecDeque<Vec<u8>>,
    /// The number of opened blocks.
    blocks: u64,
}

impl ChannelReader {
    /// The next block of rows, decrypted. `None` once the trailer was read.
    async fn next_rows(mut self) -> Result<Option<(Vec<u8>, Self)>, ShuffleError> {
        let block = self.next_block().await;
        let unreadable = |reason: FileError| self.input.unreadable(self.producer, reason);
        let mut block = block.map_err(unreadable)?;

        match block.pop() {
            Some(ROWS) => Ok(Some((block, self))),
            Some(TRAILER) => {
                let trailer = postcard::from_bytes(&block);
                let trailer = trailer.map_err(|_| unreadable(FileError::Modified))?;
                lock(&self.input.trailers).insert(self.producer, trailer);
                Ok(None)
            }
            _ => Err(unreadable(FileError::Modified)),
        }
    }

    async fn next_block(&mut self) -> Result<Vec<u8>, FileError> {
        loop {
            if let Some(sealed) = self.received.pop_front() {
                self.input
                    .bytes_read
                    .fetch_add(sealed.len() as u64, Relaxed);
                let block = self
                    .input
                    .key
                    .open(sealed, &self.channel.associated_data(self.blocks));
                self.blocks += 1;
                return block.map_err(|_| FileError::Modified);
            }

            let Some(Ok(envelopes)) = self.envelopes.next().await else {
                return Err(FileError::Incomplete);
            };
            self.received = envelope::unwrap(&envelopes).into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest_of(outputs: [u8; 2], inputs: [Option<u8>; 2]) -> Option<Digest> {
        let trailers = [0, 1].map(|producer| Trailer {
            output: [outputs[producer]; 32],
            inputs: vec![inputs[producer].map(|input| [input; 32])],
        });
        agreed_digest(trailers.iter()).ok()
    }

    #[test]
    fn producers_must_have_read_the_same_attempts() {
        assert!(digest_of([1, 2], [Some(7), Some(7)]).is_some());
        assert!(digest_of([1, 2], [Some(7), None]).is_some());
        assert!(digest_of([1, 2], [Some(7), Some(8)]).is_none());
    }

    #[test]
    fn an_attempt_with_other_rows_changes_the_digest() {
        assert_ne!(digest_of([1, 2], [None; 2]), digest_of([1, 3], [None; 2]));
    }
}
