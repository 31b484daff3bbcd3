//! Encrypted spill files for joins, sorts and aggregates that exceed the memory limit.
//!
//! Each file needs a descriptor, but frees its space only when all spills in it are dropped. So a
//! spill gets its own file while few are open, and otherwise shares one with spills of the same
//! purpose, which tend to end together. The number of descriptors thus grows with the logarithm of
//! the spilled bytes, and not with the number of partitions.

use bytes::Bytes;
use datafusion::common::DataFusionError;
use datafusion::execution::spill_file::{SpillFile, SpillWriter, TempFileFactory};
use futures::Stream;
use runi_io::sealed::{SealedFile, SpillContent};
use runi_model::lock;
use std::collections::HashMap;
use std::io::{self, Write};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};

/// The size of the blocks in bytes. A flush ends a block early.
const BLOCK: usize = 128 << 10;

/// The purpose that `RepartitionExec` names. It creates a file for each batch that it spills.
const BATCH_FILE: &str = "SpillPool";

/// The number of open files from which all spills share files.
const UNSHARED_FILES: usize = 32;

/// A shared file takes new spills until it has this size in bytes, and 1/[`SHARED_FILE_DIVISOR`] of
/// all spilled bytes.
const SHARED_FILE_BYTES: u64 = 128 << 20;
const SHARED_FILE_DIVISOR: u64 = 16;

/// Creates the files in a directory.
pub(super) struct SealedSpills {
    directory: PathBuf,
    files: Mutex<OpenFiles>,
}

#[derive(Default)]
struct OpenFiles {
    all: Vec<Weak<SealedFile>>,
    /// The latest shared file of each purpose.
    shared: HashMap<String, Weak<SealedFile>>,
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
            files: Mutex::default(),
        }
    }

    fn file_for(&self, purpose: &str) -> io::Result<Arc<SealedFile>> {
        let mut files = lock(&self.files);
        files.all.retain(|file| file.strong_count() > 0);

        let is_shared = purpose == BATCH_FILE || files.all.len() >= UNSHARED_FILES;
        if is_shared && let Some(file) = files.shared_with_room(purpose) {
            return Ok(file);
        }

        let file = Arc::new(SealedFile::create_in(&self.directory, SpillContent::Query)?);
        let handle = Arc::downgrade(&file);
        if is_shared {
            files
                .shared
                .insert(purpose.to_owned(), Weak::clone(&handle));
        }
        files.all.push(handle);
        Ok(file)
    }
}

impl OpenFiles {
    fn shared_with_room(&self, purpose: &str) -> Option<Arc<SealedFile>> {
        let shared = self.shared.get(purpose)?.upgrade()?;
        let open = self.all.iter().filter_map(Weak::upgrade);
        let total_bytes: u64 = open.map(|file| file.size()).sum();

        let max_bytes = SHARED_FILE_BYTES.max(total_bytes / SHARED_FILE_DIVISOR);
        (shared.size() < max_bytes).then_some(shared)
    }
}

impl TempFileFactory for SealedSpills {
    fn create_temp_file(&self, purpose: &str) -> Result<Arc<dyn SpillFile>, DataFusionError> {
        let file = self.file_for(purpose)?;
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
            file.read(index).map_err(io::Error::from).transpose()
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

#[cfg(test)]
mod tests {
    use super::*;
    use futures::executor::block_on_stream;

    #[test]
    fn many_spills_need_few_descriptors() {
        let factory = SealedSpills::new(std::env::temp_dir());
        let create = |_| factory.create_temp_file("join").unwrap();
        let spills: Vec<Arc<dyn SpillFile>> = (0..2000).map(create).collect();
        assert_eq!(lock(&factory.files).all.len(), UNSHARED_FILES + 1);

        // The blocks of different spills alternate in the shared file.
        let mut writers: Vec<_> = spills.iter().map(|it| it.open_writer().unwrap()).collect();
        for part in ["a", "b"] {
            for (index, writer) in writers.iter_mut().enumerate() {
                write!(writer, "{index}{part}").unwrap();
                writer.flush().unwrap();
            }
        }

        for (index, spill) in spills.iter().enumerate() {
            let blocks = block_on_stream(spill.read_stream().unwrap());
            let bytes: Vec<u8> = blocks.flat_map(|block| block.unwrap()).collect();
            assert_eq!(bytes, format!("{index}a{index}b").into_bytes());
        }

        drop((writers, spills));
        let files = lock(&factory.files);
        assert!(files.all.iter().all(|file| file.strong_count() == 0));
    }
}
