//! Hash-partitioned key entries that spill to disk when they exceed a memory budget.

use crate::error::StorageError;
use crate::sealed::SealedFile;
use std::path::{Path, PathBuf};

/// The number of partitions. The first bits of an identity select the partition. With 10⁹ rows,
/// each one has less than 100 MiB.
pub const PARTITIONS: usize = 256;
/// The number of words of an identity.
const IDENTITY: usize = 2;

/// Fixed-width entries: two words for the identity of a key, followed by a payload.
pub struct KeyPartitions {
    width: usize,
    /// The entries in memory, by partition.
    entries: Vec<Vec<u64>>,
    /// A partition is written to disk when it has this number of words.
    partition_limit: usize,
    dir: PathBuf,
    spill: Option<KeySpill>,
}

struct KeySpill {
    file: SealedFile,
    /// The blocks of each partition.
    blocks: Vec<Vec<usize>>,
}

impl KeyPartitions {
    /// Creates partitions for entries with `payload` words after the identity. `budget` is the
    /// memory limit in bytes. Spill files are created in `dir`.
    pub fn new(payload: usize, budget: usize, dir: &Path) -> Self {
        let width = IDENTITY + payload;
        let partition_limit = (budget / PARTITIONS / size_of::<u64>() / width).max(1) * width;
        Self {
            width,
            entries: vec![Vec::new(); PARTITIONS],
            partition_limit,
            dir: dir.to_owned(),
            spill: None,
        }
    }

    /// An empty collection for the entries of a batch.
    pub fn batch(&self) -> BatchEntries {
        BatchEntries {
            width: self.width,
            entries: vec![Vec::new(); PARTITIONS],
        }
    }

    pub fn add(&mut self, batch: &BatchEntries) -> Result<(), StorageError> {
        for (partition, new) in batch
            .entries
            .iter()
            .enumerate()
            .filter(|(_, new)| !new.is_empty())
        {
            let Some(entries) = self.entries.get_mut(partition) else {
                continue;
            };

            if entries.capacity() - entries.len() < new.len() {
                // Doubling the capacity could exceed the memory limit.
                entries.reserve_exact(
                    entries
                        .len()
                        .min(self.partition_limit.saturating_sub(entries.len()))
                        .max(new.len()),
                );
            }

            entries.extend_from_slice(new);
            if entries.len() >= self.partition_limit {
                self.spill_partition(partition)?;
            }
        }
        Ok(())
    }

    /// Removes and returns all entries of one partition.
    pub fn take(&mut self, partition: usize) -> Result<PartitionEntries, StorageError> {
        let mut words = self
            .entries
            .get_mut(partition)
            .map(std::mem::take)
            .unwrap_or_default();

        if let Some(spill) = &mut self.spill {
            for block in spill
                .blocks
                .get_mut(partition)
                .map(std::mem::take)
                .unwrap_or_default()
            {
                let bytes = spill
                    .file
                    .read(block)
                    .map_err(StorageError::io("read", &self.dir))?
                    .unwrap_or_default();
                words.extend(
                    bytes
                        .as_chunks()
                        .0
                        .iter()
                        .map(|word| u64::from_le_bytes(*word)),
                );
            }
        }

        Ok(PartitionEntries {
            width: self.width,
            words,
        })
    }

    /// Removes the spill file. Call this after all partitions have been taken.
    pub fn remove_file(&mut self) {
        self.spill = None;
    }

    fn spill_partition(&mut self, partition: usize) -> Result<(), StorageError> {
        let Some(entries) = self.entries.get_mut(partition) else {
            return Ok(());
        };
        let spill = match &mut self.spill {
            Some(spill) => spill,
            none => {
                let file = SealedFile::create_in(&self.dir)
                    .map_err(StorageError::io("create", &self.dir))?;
                none.insert(KeySpill {
                    file,
                    blocks: vec![Vec::new(); PARTITIONS],
                })
            }
        };

        let bytes = entries.drain(..).flat_map(u64::to_le_bytes).collect();
        let block = spill
            .file
            .append(bytes)
            .map_err(StorageError::io("write", &self.dir))?;
        if let Some(blocks) = spill.blocks.get_mut(partition) {
            blocks.push(block);
        }
        Ok(())
    }
}

/// The entries of a batch, by partition. Threads build these before locking the [`KeyPartitions`].
pub struct BatchEntries {
    width: usize,
    entries: Vec<Vec<u64>>,
}

impl BatchEntries {
    pub fn push(&mut self, identity: u128, payload: &[u64]) {
        debug_assert_eq!(IDENTITY + payload.len(), self.width);
        let high = (identity >> 64) as u64;
        if let Some(entries) = self.entries.get_mut((high >> 56) as usize) {
            entries.extend_from_slice(&[high, identity as u64]);
            entries.extend_from_slice(payload);
        }
    }
}

/// The entries of a partition.
pub struct PartitionEntries {
    width: usize,
    words: Vec<u64>,
}

impl PartitionEntries {
    /// The identity and the payload of each entry.
    pub fn iter(&self) -> impl Iterator<Item = (u128, &[u64])> {
        self.words
            .chunks_exact(self.width)
            .filter_map(|entry| match entry {
                [high, low, payload @ ..] => {
                    Some((u128::from(*high) << 64 | u128::from(*low), payload))
                }
                _ => None,
            })
    }
}
