//! Encrypted spill files for joins, sorts and aggregates that exceed the memory limit.

use bytes::Bytes;
use datafusion::common::DataFusionError;
use datafusion::execution::spill_file::{SpillFile, SpillWriter, TempFileFactory};
use futures::Stream;
use runi_io::sealed::SealedFile;
use runi_model::lock;
use std::io::{self, Write};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};

/// The size of the blocks in bytes. A flush ends a block early.
const BLOCK: usize = 128 << 10;

/// The purpose that `RepartitionExec` names. It creates a file for each batch that it spills.
const BATCH_FILE: &str = "SpillPool";

/// The size in bytes from which no more batches are added to a shared file.
const SHARED_FILE_BYTES: u64 = 128 << 20;

/// Creates the files in a directory.
pub(super) struct SealedSpills {
    directory: PathBuf,
    /// The file that single batches share, so that they do not need a descriptor each.
    shared: Mutex<Weak<SealedFile>>,
}

/// Some blocks of a file.
#[derive(Clone)]
struct SealedSpill {
    file: Arc<SealedFile>,
    /// The index and the size of each block.
    blocks: Arc<Mutex<Vec<(usize, u64)>>>,
}

struct SealedSpillWriter {
    spill: SealedSpill,
    block: Vec<u8>,
}

impl SealedSpills {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            shared: Mutex::default(),
        }
    }

    fn shared_file(&self) -> io::Result<Arc<SealedFile>> {
        let mut shared = lock(&self.shared);
        if let Some(file) = shared.upgrade().filter(|it| it.size() < SHARED_FILE_BYTES) {
            return Ok(file);
        }

        let file = Arc::new(SealedFile::create_in(&self.directory)?);
        *shared = Arc::downgrade(&file);
        Ok(file)
    }
}

impl TempFileFactory for SealedSpills {
    fn create_temp_file(&self, purpose: &str) -> Result<Arc<dyn SpillFile>, DataFusionError> {
        let file = if purpose == BATCH_FILE {
            self.shared_file()?
        } else {
            Arc::new(SealedFile::create_in(&self.directory)?)
        };
        let blocks = Arc::default();
        Ok(Arc::new(SealedSpill { file, blocks }))
    }
}

impl SpillFile for SealedSpill {
    fn size(&self) -> Option<u64> {
        Some(lock(&self.blocks).iter().map(|(_, size)| size).sum())
    }

    fn read_stream(
        &self,
    ) -> Result<Pin<Box<dyn Stream<Item = Result<Bytes, DataFusionError>> + Send>>, DataFusionError>
    {
        let Self { file, blocks } = self.clone();
        let blocks = (0..).map_while(move |position| {
            let (index, _) = lock(&blocks).get(position).copied()?;
            file.read(index).transpose()
        });
        Ok(Box::pin(futures::stream::iter(
            blocks.map(|block| Ok(Bytes::from(block?))),
        )))
    }

    fn open_writer(&self) -> Result<Box<dyn SpillWriter>, DataFusionError> {
        Ok(Box::new(SealedSpillWriter {
            spill: self.clone(),
            block: Vec::new(),
        }))
    }
}

impl Write for SealedSpillWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.block.extend_from_slice(bytes);
        if self.block.len() >= BLOCK {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if !self.block.is_empty() {
            let size = self.block.len() as u64;
            let index = self.spill.file.append(std::mem::take(&mut self.block))?;
            lock(&self.spill.blocks).push((index, size));
        }
        Ok(())
    }
}

impl SpillWriter for SealedSpillWriter {
    fn finish(&mut self) -> Result<(), DataFusionError> {
        Ok(self.flush()?)
    }
}
