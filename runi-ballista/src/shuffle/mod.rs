//! Moves rows between stages as encrypted blocks, and makes sure that retries cannot change a result.
//!
//! A producer task writes a *channel* for each consumer: numbered blocks of rows, and then a
//! [`Trailer`]. Ballista's writers, readers and Flight service only see [`envelope`]s.
//!
//! Three things can go wrong when tasks are repeated:
//!
//! - After repeating a stage, Ballista lists the files of both attempts. So a file is named after the
//!   partition that has produced it, and a consumer reads exactly one for each partition.
//! - A file could be incomplete, or be another one. So each block is authenticated together with its
//!   position, and a channel must end with its trailer.
//! - A task that is not deterministic, because of `random()` or of ties in a window, can route other
//!   rows in its second attempt, after some consumers have read the first one. So trailers have the
//!   digest of the whole output, and the next stage checks that all consumers have seen the same.
//!   If not, the job starts again.

pub(crate) mod envelope;
pub(crate) mod error;
pub(crate) mod fetch;
pub(crate) mod read;
pub(crate) mod write;

use datafusion::physical_plan::Partitioning;
use serde::{Deserialize, Serialize};

/// Where the rows of a fragment go.
#[derive(Debug, Clone)]
pub(crate) enum Routing {
    /// To every task of the next stage that wants them.
    Whole,
    /// Partition `n` of `keys` goes to the task `first_task + n`, of `tasks` in total.
    Hash {
        keys: Partitioning,
        first_task: usize,
        tasks: usize,
    },
}

pub(crate) type Digest = [u8; 32];

/// The last block of a channel.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Trailer {
    /// Covers the blocks of all channels of the producer.
    output: Digest,
    /// For each input of the producer, a digest of the outputs that it was given. `None` if it did
    /// not read that input.
    inputs: Vec<Option<Digest>>,
}

/// The last byte of a block's plaintext.
const ROWS: u8 = 0;
const TRAILER: u8 = 1;

/// Identifies the shuffle file of one attempt of a task. Ballista's own IDs start from 0 again when
/// a stage is repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileId(pub(crate) u64);

impl FileId {
    pub(crate) fn for_new_attempt(partition: usize) -> Self {
        let (random, ..) = uuid::Uuid::new_v4().as_fields();
        Self((partition as u64) << 32 | u64::from(random))
    }

    fn partition(self) -> usize {
        (self.0 >> 32) as usize
    }
}

/// The blocks from one producer for one consumer.
#[derive(Debug, Clone)]
pub(crate) struct Channel {
    /// Ballista's ID, which differs for each submission.
    pub(crate) job: String,
    pub(crate) fragment: usize,
    pub(crate) file: FileId,
    /// `None` with [`Routing::Whole`].
    pub(crate) consumer: Option<usize>,
}

impl Channel {
    /// Binds the block with this number to its position, so that it cannot be passed off as another.
    fn associated_data(&self, block: u64) -> Vec<u8> {
        let Self {
            job,
            fragment,
            file: FileId(file),
            consumer,
        } = self;
        format!("shuffle {job} {fragment} {file} {consumer:?} {block}").into_bytes()
    }
}
