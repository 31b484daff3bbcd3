//! `@key` and `@unique`: no two rows of a source have the same values in these columns.
//!
//! A [`KeyCollector`] collects the identity and the position of every row, in limited memory.
//! [`KeyCollector::finish`] keeps only the identities that occur more than once.
//! [`DuplicateKeys::mark`] then finds their rows in a second pass over the batches. Rows with a
//! null in the key pass, but a `@key` makes its columns `required`, which is a separate rule.
//!
//! Identities are exact for keys of at most 16 bytes (integers, dates, decimals, timestamps). Other
//! keys have 128 bits of a BLAKE3 hash: among 10⁹ different keys, the probability of a collision is
//! 1.5 · 10⁻²¹.

use super::verdicts::RuleVerdicts;
use crate::error::EngineError;
use arrow::array::{ArrayRef, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::SchemaRef;
use rayon::prelude::*;
use runi_io::keys::{KeyIdentities, KeyPartitions, PARTITIONS, PartitionEntries, ranks};
use runi_model::contract::{DuplicatePolicy as Policy, UniqueKey};
use rustc_hash::{FxHashMap, FxHashSet};
use std::path::Path;
use std::sync::Arc;

/// The maximum memory of a collector in bytes. It writes further keys to disk.
pub(crate) const BUDGET: usize = 48 << 20;

/// The position of a batch in its source: row `i` of the batch is row `first + i` of chunk `seq`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchPosition {
    seq: u64,
    first: usize,
}

impl BatchPosition {
    /// The batch starts at row `first` of chunk `seq`.
    #[must_use]
    pub fn new(seq: u64, first: usize) -> Self {
        Self { seq, first }
    }

    /// The position of the first row as one number. It increases in the order of the source.
    fn first_row(self, rows: usize) -> Result<u64, EngineError> {
        let fits = self.seq <= u64::from(u32::MAX)
            && self
                .first
                .checked_add(rows)
                .is_some_and(|end| u32::try_from(end).is_ok());
        if !fits {
            let message = format!(
                "the source is too large: chunk {} has {} rows",
                self.seq, rows
            );
            return Err(EngineError::Other {
                context: "cannot check a key".to_owned(),
                message,
            });
        }
        Ok(self.seq << 32 | self.first as u64)
    }
}

/// The number of partitions that are loaded into memory and searched concurrently.
const CONCURRENT_PARTITIONS: usize = 4;

/// Collects the keys of a source from several threads.
pub struct KeyCollector {
    columns: Arc<KeyColumns>,
    partitions: KeyPartitions,
    policy: Policy,
    /// The column that decides which duplicate is kept.
    order: Option<String>,
    /// Whether each entry is a [`FileRow`].
    is_per_file: bool,
}

/// The keys that occur more than once.
pub struct DuplicateKeys {
    columns: Arc<KeyColumns>,
    /// The position of the surviving row for each identity.
    found: FxHashMap<u128, u64>,
    policy: Policy,
    /// Set if a key only has to be unique within each file.
    per_file: Option<FileDuplicates>,
}

#[derive(Default)]
struct FileDuplicates {
    /// The positions of the rows whose key repeats within their file.
    rejected: FxHashSet<u64>,
    /// The number of keys that several files have.
    keys_in_several_files: usize,
}

/// A row of a key that only has to be unique within each file.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FileRow {
    identity: u128,
    file: u64,
    position: u64,
    is_valid: bool,
}

/// The position of the surviving row of a key whose rows are all invalid.
const NO_SURVIVOR: u64 = u64::MAX;

struct KeyColumns {
    names: Vec<String>,
    identities: KeyIdentities,
}

impl KeyCollector {
    /// Creates a collector for batches of `schema`. It needs at most 48 MiB of memory, and writes
    /// further keys to an unnamed temporary file in `dir`.
    ///
    /// # Errors
    /// When a column is not in the schema, or its type cannot be compared.
    pub fn new(key: &UniqueKey, schema: &SchemaRef, dir: &Path) -> Result<Self, EngineError> {
        Self::with_budget(key, schema, dir, BUDGET)
    }

    /// Like [`KeyCollector::new`], but with another memory limit in bytes.
    ///
    /// # Errors
    /// As [`KeyCollector::new`].
    pub fn with_budget(
        key: &UniqueKey,
        schema: &SchemaRef,
        dir: &Path,
        budget: usize,
    ) -> Result<Self, EngineError> {
        let types = key.columns.iter().map(|column| {
            schema
                .field_with_name(column)
                .map(|field| field.data_type().clone())
        });
        let types = types
            .collect::<Result<_, _>>()
            .map_err(EngineError::context("cannot check a key"))?;

        let columns = KeyColumns {
            names: key.columns.clone(),
            identities: KeyIdentities::new(types)?,
        };
        let order = key
            .order
            .clone()
            .filter(|_| key.duplicates != Policy::RejectAll);
        let partitions = KeyPartitions::new(1 + usize::from(order.is_some()), budget, dir);

        Ok(Self {
            columns: Arc::new(columns),
            partitions,
            policy: key.duplicates,
            order,
            is_per_file: false,
        })
    }

    /// Only rejects the duplicates within one file. Rows must then be added with
    /// [`KeyCollector::add_from_file`]. `budget` is in bytes.
    pub(crate) fn check_per_file(&mut self, dir: &Path, budget: usize) {
        self.partitions = KeyPartitions::new(3, budget, dir);
        self.is_per_file = true;
    }

    pub(crate) fn is_per_file(&self) -> bool {
        self.is_per_file
    }

    /// As [`KeyCollector::add`], for rows of the file that `file` identifies.
    pub(crate) fn add_from_file(
        &self,
        batch: &RecordBatch,
        invalid: Option<&BooleanBuffer>,
        at: BatchPosition,
        file: u64,
    ) -> Result<(), EngineError> {
        let first_row = at.first_row(batch.num_rows())?;
        let identities = self.columns.identities(batch)?;

        let mut entries = self.partitions.batch();
        for (row, identity) in identities.into_iter().enumerate() {
            if let Some(identity) = identity {
                let is_valid = invalid.is_none_or(|invalid| !invalid.value(row));
                let position = first_row + row as u64;
                entries.push(identity, &[file, position, u64::from(is_valid)]);
            }
        }
        Ok(self.partitions.add(&entries)?)
    }

    /// Whether invalid rows are ignored, so that `keep_first` keeps the first *valid* duplicate.
    #[must_use]
    pub fn ignores_invalid(&self) -> bool {
        self.policy != Policy::RejectAll
    }

    /// Adds the keys of a batch. `invalid` are the rows that break another rule.
    ///
    /// # Errors
    /// When the batch lacks a column of the key, or the disk is full.
    pub fn add(
        &self,
        batch: &RecordBatch,
        invalid: Option<&BooleanBuffer>,
        at: BatchPosition,
    ) -> Result<(), EngineError> {
        let first_row = at.first_row(batch.num_rows())?;
        let invalid = invalid.filter(|_| self.ignores_invalid());
        let identities = self.columns.identities(batch)?;
        let ranks = self
            .order
            .as_ref()
            .map(|order| ranks(column(batch, order)?, self.policy))
            .transpose()?;

        let mut entries = self.partitions.batch();
        for (row, identity) in identities.into_iter().enumerate() {
            if let Some(identity) = identity
                && invalid.is_none_or(|invalid| !invalid.value(row))
            {
                let position = first_row + row as u64;
                match ranks.as_ref().and_then(|ranks| ranks.get(row)) {
                    Some(rank) => entries.push(identity, &[*rank, position]),
                    None => entries.push(identity, &[position]),
                }
            }
        }
        Ok(self.partitions.add(&entries)?)
    }

    /// Finds the keys that occur more than once, and removes all keys. The memory of the result is
    /// proportional to their number.
    ///
    /// # Errors
    /// When a temporary file cannot be read.
    pub fn finish(&self) -> Result<DuplicateKeys, EngineError> {
        let mut found = FxHashMap::default();
        let mut per_file = self.is_per_file.then(FileDuplicates::default);
        for first in (0..PARTITIONS).step_by(CONCURRENT_PARTITIONS) {
            let loaded = (first..first + CONCURRENT_PARTITIONS)
                .map(|partition| self.partitions.take(partition))
                .collect::<Result<Vec<_>, _>>()?;
            if let Some(per_file) = &mut per_file {
                let sorted: Vec<Vec<FileRow>> = loaded.par_iter().map(sorted_rows).collect();
                for rows in &sorted {
                    per_file.add(rows, &mut found);
                }
                continue;
            }

            found.par_extend(
                loaded
                    .into_par_iter()
                    .flat_map_iter(|entries| duplicate_survivors(&entries, self.policy)),
            );
        }
        self.partitions.remove_file();
        Ok(DuplicateKeys {
            columns: Arc::clone(&self.columns),
            found,
            policy: self.policy,
            per_file,
        })
    }
}

fn sorted_rows(entries: &PartitionEntries) -> Vec<FileRow> {
    let mut rows = Vec::new();
    for (identity, payload) in entries.iter() {
        if let &[file, position, is_valid] = payload {
            rows.push(FileRow {
                identity,
                file,
                position,
                is_valid: is_valid != 0,
            });
        }
    }
    rows.sort_unstable();
    rows
}

impl FileDuplicates {
    /// Adds the repeated keys among the sorted `rows`, and their last valid rows to `survivors`.
    fn add(&mut self, rows: &[FileRow], survivors: &mut FxHashMap<u128, u64>) {
        for versions in rows.chunk_by(|one, other| one.identity == other.identity) {
            let [first, .., last] = versions else {
                continue;
            };
            self.keys_in_several_files += usize::from(first.file != last.file);

            let mut survivor: Option<u64> = None;
            for in_file in versions.chunk_by(|one, other| one.file == other.file) {
                match in_file {
                    [row] => survivor = survivor.max(row.is_valid.then_some(row.position)),
                    _ => self.rejected.extend(in_file.iter().map(|row| row.position)),
                }
            }
            survivors.insert(first.identity, survivor.unwrap_or(NO_SURVIVOR));
        }
    }
}

/// The identities that occur more than once, each with the position of its surviving row.
fn duplicate_survivors(entries: &PartitionEntries, policy: Policy) -> FxHashMap<u128, u64> {
    // Sorting is faster than a hash map, and immune to hash flooding.
    let mut sorted: Vec<u128> = entries.iter().map(|(identity, _)| identity).collect();
    sorted.sort_unstable();
    let mut kept: FxHashMap<u128, Option<&[u64]>> = sorted
        .windows(2)
        .filter_map(|pair| {
            if let [one, other] = pair {
                (one == other).then_some((*one, None))
            } else {
                None
            }
        })
        .collect();

    if kept.is_empty() {
        return FxHashMap::default();
    }

    for (identity, position) in entries.iter() {
        if let Some(best) = kept.get_mut(&identity) {
            *best = match *best {
                Some(other) if policy == Policy::KeepLast => Some(other.max(position)),
                Some(other) => Some(other.min(position)),
                None => Some(position),
            };
        }
    }

    kept.into_iter()
        .filter_map(|(identity, position)| Some((identity, *position?.last()?)))
        .collect()
}

fn column<'b>(batch: &'b RecordBatch, name: &str) -> Result<&'b ArrayRef, EngineError> {
    batch.column_by_name(name).ok_or_else(|| {
        EngineError::context("cannot check a key")(format!("the batch has no column `{name}`"))
    })
}

impl DuplicateKeys {
    /// The number of keys that occur more than once.
    #[must_use]
    pub fn len(&self) -> usize {
        self.found.len()
    }

    /// Whether every key is unique.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Sets `bit` for rows with a duplicate key: with `reject_all` for all of them, otherwise for
    /// all except the one that is kept. `at` must be the same position as in [`KeyCollector::add`].
    ///
    /// # Errors
    /// When the batch lacks a column of the key.
    pub fn mark(
        &self,
        batch: &RecordBatch,
        at: BatchPosition,
        verdicts: &mut RuleVerdicts,
        bit: usize,
    ) -> Result<(), EngineError> {
        if self.found.is_empty() {
            return Ok(());
        }
        let first_row = at.first_row(batch.num_rows())?;
        if let Some(per_file) = &self.per_file {
            for row in 0..batch.num_rows() {
                if per_file.rejected.contains(&(first_row + row as u64)) {
                    verdicts.set(row, bit);
                }
            }
            return Ok(());
        }

        for (row, identity) in self.columns.identities(batch)?.into_iter().enumerate() {
            if let Some(kept) = identity.and_then(|identity| self.found.get(&identity))
                && (self.policy == Policy::RejectAll || *kept != first_row + row as u64)
            {
                verdicts.set(row, bit);
            }
        }
        Ok(())
    }

    /// The number of keys that several files have. Zero unless keys are checked per file.
    pub(crate) fn keys_in_several_files(&self) -> usize {
        let per_file = self.per_file.as_ref();
        per_file.map_or(0, |per_file| per_file.keys_in_several_files)
    }

    /// The rows that are not the last valid one of a repeated key.
    pub(crate) fn superseded(
        &self,
        batch: &RecordBatch,
        at: BatchPosition,
    ) -> Result<BooleanBuffer, EngineError> {
        let first_row = at.first_row(batch.num_rows())?;
        let identities = self.columns.identities(batch)?.into_iter().enumerate();
        let superseded = identities.map(|(row, identity)| {
            let survivor = identity.and_then(|identity| self.found.get(&identity));
            survivor.is_some_and(|survivor| *survivor != first_row + row as u64)
        });
        Ok(superseded.collect())
    }
}

impl KeyColumns {
    /// One identity per row; `None` if a part of the key is null.
    fn identities(&self, batch: &RecordBatch) -> Result<Vec<Option<u128>>, EngineError> {
        let columns = self
            .names
            .iter()
            .map(|name| column(batch, name).cloned())
            .collect::<Result<Vec<ArrayRef>, _>>()?;
        Ok(self.identities.compute(&columns)?)
    }
}
