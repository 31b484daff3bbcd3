//! Encrypted spill files for joins, sorts and aggregates that exceed the memory limit.

use bytes::Bytes;
use datafusion::common::DataFusionError;
use datafusion::execution::spill_file::{SpillFile, SpillWriter, TempFileFactory};
use futures::Stream;
use runi_io::sealed::SealedFile;
use std::io::{self, Write};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

/// The size of the blocks in bytes. A flush ends a block early.
const BLOCK: usize = 128 << 10;

/// Creates the files in a directory.
pub(super) struct SealedSpills(pub(super) PathBuf);

struct SealedSpill(Arc<SealedFile>);

struct SealedSpillWriter {
    file: Arc<SealedFile>,
    block: Vec<u8>,
}

impl TempFileFactory for SealedSpills {
    fn create_temp_file(&self, _purpose: &str) -> Result<Arc<dyn SpillFile>, DataFusionError> {
        Ok(Arc::new(SealedSpill(Arc::new(SealedFile::create_in(
            &self.0,
        )?))))
    }
}

impl SpillFile for SealedSpill {
    fn size(&self) -> Option<u64> {
        Some(self.0.size())
    }

    fn read_stream(
        &self,
    ) -> Result<Pin<Box<dyn Stream<Item = Result<Bytes, DataFusionError>> + Send>>, DataFusionError>
    {
        let file = Arc::clone(&self.0);
        let blocks = (0..).map_while(move |index| file.read(index).transpose());
        Ok(Box::pin(futures::stream::iter(
            blocks.map(|block| Ok(Bytes::from(block?))),
        )))
    }

    fn open_writer(&self) -> Result<Box<dyn SpillWriter>, DataFusionError> {
        Ok(Box::new(SealedSpillWriter {
            file: Arc::clone(&self.0),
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
            self.file.append(std::mem::take(&mut self.block))?;
        }
        Ok(())
    }
}

impl SpillWriter for SealedSpillWriter {
    fn finish(&mut self) -> Result<(), DataFusionError> {
        Ok(self.flush()?)
    }
}
