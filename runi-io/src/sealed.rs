//! Encrypted spill files that only this process can read.
//!
//! Spilled rows may be sensitive, so each file is encrypted with a random key that exists only in
//! memory. After a crash, or on a stolen disk, the file is unreadable. It is also unlinked, so the
//! operating system frees its space when the process exits.

use crate::source::ReadAt;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use runi_model::lock;
use std::fmt;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Mutex;
use zeroize::Zeroizing;

/// An append-only file of blocks encrypted with AES-256-GCM. Several threads can append and read
/// at the same time.
pub struct SealedFile {
    key: LessSafeKey,
    file: File,
    /// Where each block ends, in bytes.
    ends: Mutex<Vec<u64>>,
}

impl SealedFile {
    pub fn create_in(directory: &Path) -> io::Result<Self> {
        let mut key = Zeroizing::new([0; 32]);
        let no_key = |_| io::Error::other("cannot get a random key from the system");
        SystemRandom::new().fill(&mut *key).map_err(no_key)?;
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*key).map_err(no_key)?);
        Ok(Self {
            key,
            file: tempfile::tempfile_in(directory)?,
            ends: Mutex::default(),
        })
    }

    /// The size in bytes.
    pub fn size(&self) -> u64 {
        lock(&self.ends).last().copied().unwrap_or(0)
    }

    /// Adds a block, and returns its index.
    pub fn append(&self, mut block: Vec<u8>) -> io::Result<usize> {
        // The block counts even if it cannot be written, because its nonce must not be used again.
        let (index, start) = {
            let mut ends = lock(&self.ends);
            let start = ends.last().copied().unwrap_or(0);
            ends.push(start + (block.len() + AES_256_GCM.tag_len()) as u64);
            (ends.len() - 1, start)
        };

        self.key
            .seal_in_place_append_tag(nonce(index), Aad::empty(), &mut block)
            .map_err(io::Error::other)?;
        write_all_at(&self.file, &block, start)?;
        Ok(index)
    }

    /// Reads and decrypts a block whose [`Self::append`] has returned. Returns `None` if `index` is
    /// out of range.
    pub fn read(&self, index: usize) -> io::Result<Option<Vec<u8>>> {
        let (start, end) = {
            let ends = lock(&self.ends);
            let Some(end) = ends.get(index).copied() else {
                return Ok(None);
            };
            let previous = index.checked_sub(1).and_then(|before| ends.get(before));
            (previous.copied().unwrap_or(0), end)
        };

        let mut block = vec![0; usize::try_from(end - start).map_err(io::Error::other)?];
        read_exact_at(&self.file, &mut block, start)?;

        let changed =
            |_| io::Error::new(io::ErrorKind::InvalidData, "a temporary file was changed");
        let length = self
            .key
            .open_in_place(nonce(index), Aad::empty(), &mut block)
            .map_err(changed)?
            .len();
        block.truncate(length);
        Ok(Some(block))
    }
}

fn read_exact_at(file: &File, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
    while !buffer.is_empty() {
        match ReadAt::read_at(file, buffer, offset) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => {
                buffer = buffer.get_mut(read..).unwrap_or_default();
                offset += read as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(unix)]
fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::write_all_at(file, bytes, offset)
}

#[cfg(windows)]
fn write_all_at(file: &File, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        let written = std::os::windows::fs::FileExt::seek_write(file, bytes, offset)?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        bytes = bytes.get(written..).unwrap_or_default();
        offset += written as u64;
    }
    Ok(())
}

/// Nonces are unique within a file, and each file has its own key.
fn nonce(index: usize) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&(index as u64).to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

impl fmt::Debug for SealedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SealedFile")
            .field("size", &self.size())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_read_in_any_order_and_changes_are_found() {
        let file = SealedFile::create_in(&std::env::temp_dir()).unwrap();
        let blocks = [b"ada@example.com".to_vec(), Vec::new(), vec![7; 100_000]];
        for (index, block) in blocks.iter().enumerate() {
            assert_eq!(file.append(block.clone()).unwrap(), index);
        }
        for index in [2, 0, 1] {
            assert_eq!(file.read(index).unwrap().unwrap(), blocks[index]);
        }
        assert!(file.read(3).unwrap().is_none());
        let mut bytes = vec![0; file.size() as usize];
        read_exact_at(&file.file, &mut bytes, 0).unwrap();
        assert!(
            !bytes
                .windows(4)
                .any(|part| part == b"ada@" || part == [7; 4])
        );
        write_all_at(&file.file, &[bytes[0] ^ 1], 0).unwrap();
        assert_eq!(file.read(0).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
