//! Encrypted spill files that only this process can read.
//!
//! Spilled rows may be sensitive, so each file is encrypted with a random key that exists only in
//! memory. After a crash, or on a stolen disk, the file is unreadable. It is also unlinked, so the
//! operating system frees its space when the process exits.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use runi_model::lock;
use std::fmt;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Mutex;
use zeroize::Zeroizing;

/// An append-only file of blocks encrypted with AES-256-GCM. Blocks can be read in any order,
/// concurrently with appends.
pub struct SealedFile {
    key: LessSafeKey,
    stored: Mutex<SealedBlocks>,
}

struct SealedBlocks {
    file: File,
    /// Where each block ends, in bytes.
    ends: Vec<u64>,
}

impl SealedFile {
    pub fn create_in(directory: &Path) -> io::Result<Self> {
        let mut key = Zeroizing::new([0; 32]);
        let no_key = |_| io::Error::other("cannot get a random key from the system");
        SystemRandom::new().fill(&mut *key).map_err(no_key)?;
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*key).map_err(no_key)?);
        Ok(Self {
            key,
            stored: Mutex::new(SealedBlocks {
                file: tempfile::tempfile_in(directory)?,
                ends: Vec::new(),
            }),
        })
    }

    /// The size in bytes.
    pub fn size(&self) -> u64 {
        lock(&self.stored).ends.last().copied().unwrap_or(0)
    }

    /// Adds a block, and returns its index.
    pub fn append(&self, mut block: Vec<u8>) -> io::Result<usize> {
        let mut stored = lock(&self.stored);
        let index = stored.ends.len();
        let start = stored.ends.last().copied().unwrap_or(0);
        self.key
            .seal_in_place_append_tag(nonce(index), Aad::empty(), &mut block)
            .map_err(io::Error::other)?;
        // Count the block even if it cannot be written, because its nonce must not be used again.
        stored.ends.push(start + block.len() as u64);
        stored.file.seek(SeekFrom::Start(start))?;
        stored.file.write_all(&block)?;
        Ok(index)
    }

    /// Reads and decrypts a block. Returns `None` if `index` is out of range.
    pub fn read(&self, index: usize) -> io::Result<Option<Vec<u8>>> {
        let mut block = {
            let mut stored = lock(&self.stored);
            let Some(end) = stored.ends.get(index).copied() else {
                return Ok(None);
            };
            let start = index
                .checked_sub(1)
                .and_then(|before| stored.ends.get(before).copied())
                .unwrap_or(0);
            let mut block = vec![0; usize::try_from(end - start).map_err(io::Error::other)?];
            stored.file.seek(SeekFrom::Start(start))?;
            stored.file.read_exact(&mut block)?;
            block
        };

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
        let mut bytes = Vec::new();
        let mut stored = file.stored.lock().unwrap();
        stored.file.rewind().unwrap();
        stored.file.read_to_end(&mut bytes).unwrap();
        assert!(
            !bytes
                .windows(4)
                .any(|part| part == b"ada@" || part == [7; 4])
        );
        stored.file.rewind().unwrap();
        stored.file.write_all(&[bytes[0] ^ 1]).unwrap();
        drop(stored);
        assert_eq!(file.read(0).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
