//! The bodies of the responses, which are encrypted on disk because nothing has masked them yet.

use runi_io::sealed::{SealedFile, SpillContent, SpillError};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::Path;

/// Each read decrypts whole blocks.
const BLOCK_BYTES: usize = 64 << 10;

pub(super) struct ResponseSpool {
    file: SealedFile,
    blocks: Vec<SpoolBlock>,
}

struct SpoolBlock {
    /// Its index in the file, which also has the discarded blocks.
    index: usize,
    /// The offsets of its plaintext.
    start: u64,
    end: u64,
}

impl ResponseSpool {
    pub(super) fn create_in(directory: &Path) -> Result<Self, SpillError> {
        Ok(Self {
            file: SealedFile::create_in(directory, SpillContent::Spool)?,
            blocks: Vec::new(),
        })
    }

    /// The size of the plaintext in bytes.
    pub(super) fn size(&self) -> u64 {
        self.blocks.last().map_or(0, |block| block.end)
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        for chunk in bytes.chunks(BLOCK_BYTES) {
            let index = self.file.append(chunk.to_vec())?;
            let start = self.size();
            let end = start + chunk.len() as u64;
            self.blocks.push(SpoolBlock { index, start, end });
        }
        Ok(())
    }

    /// Discards what has been appended since [`Self::size`] returned `size`.
    pub(super) fn truncate(&mut self, size: u64) {
        let kept = self.blocks.partition_point(|block| block.end <= size);
        self.blocks.truncate(kept);
    }

    /// Discards what was appended between two calls of [`Self::size`]. Later bytes take its place.
    pub(super) fn remove(&mut self, range: Range<u64>) {
        let first = self.blocks.partition_point(|it| it.end <= range.start);
        self.blocks.retain(|it| !range.contains(&it.start));

        for block in self.blocks.iter_mut().skip(first) {
            block.start -= range.end - range.start;
            block.end -= range.end - range.start;
        }
    }

    /// Fills `buffer` with the bytes from `offset`.
    pub(super) fn read_exact_at(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buffer.is_empty() {
            let position = self.blocks.partition_point(|block| block.end <= offset);
            let block = self.blocks.get(position).ok_or(ErrorKind::UnexpectedEof)?;
            let plaintext = self.file.read(block.index)?;
            let plaintext = plaintext.ok_or(ErrorKind::UnexpectedEof)?;

            let (_, bytes) = plaintext.split_at((offset - block.start) as usize);
            let length = bytes.len().min(buffer.len());
            let (filled, rest) = std::mem::take(&mut buffer).split_at_mut(length);
            filled.copy_from_slice(bytes.split_at(length).0);

            buffer = rest;
            offset += length as u64;
        }
        Ok(())
    }
}
