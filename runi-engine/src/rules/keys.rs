//! `@key` and `@unique`: no two rows of a source have the same values in these columns.
//!
//! A [`KeyCollector`] collects the identity and the position of every row, in limited memory.
//! [`KeyCollector::finish`] keeps only the positions of the duplicates. [`DuplicateKeys::mark`] then
//! finds their rows in a second pass over the batches. Rows with a null in the key pass, but a
//! `@key` makes its columns `required`, which is a separate rule.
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
use runi_io::keys::{
    BatchEntries, KeyIdentities, KeyPartitions, PARTITIONS, PartitionEntries, ranks,
};
use runi_model::contract::{DuplicatePolicy as Policy, UniqueKey};
use rustc_hash::FxHashSet;
use serde::{Deserialize, Serialize};
use std::ops::AddAssign;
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

    /// The `seq` of a row's position.
    pub(crate) fn chunk_of(position: u64) -> u64 {
        position >> 32
    }

    /// The position of the first row as one number. It increases in the order of the source.
    fn first_row(self, rows: usize) -> Result<u64, EngineError> {
        let fits = self.seq < Self::chunk_of(INVALID)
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

/// Set in the position of an entry whose row violates another rule.
const INVALID: u64 = 1 << 63;

/// Collects the keys of a source from several threads.
///
/// An entry ends with the position of its row. Before that come the file if the key is checked per
/// file, and the rank if it has an ordering column.
pub struct KeyCollector {
    columns: Arc<KeyColumns>,
    partitions: KeyPartitions,
    policy: Policy,
    /// The column that decides which duplicate is kept.
    order: Option<String>,
    is_per_file: bool,
}

/// The rows whose key occurs more than once.
#[derive(Debug, Default)]
pub struct DuplicateKeys {
    pub(crate) counts: DuplicateCounts,
    /// The positions of the rows that violate the key, ascending.
    pub(crate) rejected: Vec<u64>,
    /// If keys are checked per file: the positions of the rows that are not the last valid one of a
    /// repeated key, ascending.
    pub(crate) superseded: Vec<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DuplicateCounts {
    /// The keys that occur more than once.
    pub(crate) keys: usize,
    /// The keys that several files have. Zero unless keys are checked per file.
    pub(crate) keys_in_several_files: usize,
}

impl AddAssign for DuplicateCounts {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.keys_in_several_files += other.keys_in_several_files;
    }
}

/// An entry whose identity is repeated.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct KeyRow {
    identity: u128,
    /// Zero unless the key is checked per file.
    file: u64,
    /// Zero unless the key has an ordering column.
    rank: u64,
    position: u64,
    is_valid: bool,
}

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

    /// Only rejects the duplicates within one file. `budget` is in bytes.
    pub(crate) fn check_per_file(&mut self, dir: &Path, budget: usize) {
        self.partitions = KeyPartitions::new(2 + usize::from(self.order.is_some()), budget, dir);
        self.is_per_file = true;
    }

    /// A collector for the same key, without any rows.
    pub(crate) fn empty_copy(&self) -> Self {
        Self {
            columns: Arc::clone(&self.columns),
            partitions: self.partitions.empty_copy(),
            order: self.order.clone(),
            ..*self
        }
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
        self.add_entries(&self.entries(batch, invalid, at, 0)?)
    }

    /// The entries for a batch of the file that `file` identifies. They can be added to any collector
    /// for this key.
    pub(crate) fn entries(
        &self,
        batch: &RecordBatch,
        invalid: Option<&BooleanBuffer>,
        at: BatchPosition,
        file: u64,
    ) -> Result<BatchEntries, EngineError> {
        let first_row = at.first_row(batch.num_rows())?;
        let identities = self.columns.identities(batch)?;
        let ranks = self
            .order
            .as_ref()
            .map(|order| ranks(column(batch, order)?, self.policy))
            .transpose()?;

        let mut entries = self.partitions.batch();
        for (row, identity) in identities.into_iter().enumerate() {
            let Some(identity) = identity else {
                continue;
            };
            let is_invalid = invalid.is_some_and(|invalid| invalid.value(row));
            let position = (first_row + row as u64) | if is_invalid { INVALID } else { 0 };

            match ranks.as_ref().and_then(|ranks| ranks.get(row)) {
                Some(rank) if self.is_per_file => entries.push(identity, &[file, *rank, position]),
                None if self.is_per_file => entries.push(identity, &[file, position]),
                Some(rank) => entries.push(identity, &[*rank, position]),
                None => entries.push(identity, &[position]),
            }
        }
        Ok(entries)
    }

    pub(crate) fn add_entries(&self, entries: &BatchEntries) -> Result<(), EngineError> {
        Ok(self.partitions.add(entries)?)
    }

    /// Adds one of [`BatchEntries::partitions`].
    pub(crate) fn add_words(&self, partition: usize, words: &[u64]) -> Result<(), EngineError> {
        Ok(self.partitions.add_words(partition, words)?)
    }

    /// Finds the duplicates, and removes all keys. The memory of the result is proportional to their
    /// number.
    ///
    /// # Errors
    /// When a temporary file cannot be read.
    pub fn finish(&self) -> Result<DuplicateKeys, EngineError> {
        let mut all = DuplicateKeys::default();
        for first in (0..PARTITIONS).step_by(CONCURRENT_PARTITIONS) {
            let loaded = (first..first + CONCURRENT_PARTITIONS)
                .map(|partition| self.partitions.take(partition))
                .collect::<Result<Vec<_>, _>>()?;

            let found: Vec<_> = loaded.into_par_iter().map(|it| self.search(&it)).collect();
            for found in found {
                all.counts += found.counts;
                all.rejected.extend(found.rejected);
                all.superseded.extend(found.superseded);
            }
        }

        self.partitions.remove_file();
        all.sort();
        Ok(all)
    }

    fn search(&self, entries: &PartitionEntries) -> DuplicateKeys {
        let mut found = DuplicateKeys::default();
        let repeated = repeated_rows(entries, self.is_per_file);
        for rows in repeated.chunk_by(|one, other| one.identity == other.identity) {
            if self.is_per_file {
                found.add_versions(rows, self.policy);
            } else {
                found.add_duplicates(rows, self.policy);
            }
        }
        found
    }
}

/// The sorted entries whose identity occurs more than once.
fn repeated_rows(entries: &PartitionEntries, is_per_file: bool) -> Vec<KeyRow> {
    // Sorting is faster than a hash map, and immune to hash flooding.
    let mut sorted: Vec<u128> = entries.iter().map(|(identity, _)| identity).collect();
    sorted.sort_unstable();
    let runs = sorted.chunk_by(PartialEq::eq).filter(|run| run.len() > 1);
    let repeated: FxHashSet<u128> = runs.map(|run| run[0]).collect();
    if repeated.is_empty() {
        return Vec::new();
    }

    let row = |(identity, payload): (u128, &[u64])| {
        let (position, qualifiers) = payload.split_last()?;
        let (file, rank) = qualifiers.split_at_checked(usize::from(is_per_file))?;
        repeated.contains(&identity).then(|| KeyRow {
            identity,
            file: file.first().copied().unwrap_or(0),
            rank: rank.first().copied().unwrap_or(0),
            position: position & !INVALID,
            is_valid: position & INVALID == 0,
        })
    };
    let mut rows: Vec<KeyRow> = entries.iter().filter_map(row).collect();
    rows.sort_unstable();
    rows
}

fn column<'b>(batch: &'b RecordBatch, name: &str) -> Result<&'b ArrayRef, EngineError> {
    batch.column_by_name(name).ok_or_else(|| {
        EngineError::context("cannot check a key")(format!("the batch has no column `{name}`"))
    })
}

impl DuplicateKeys {
    /// Has these totals, but no rows yet.
    pub(crate) fn with_counts(counts: DuplicateCounts) -> Self {
        Self {
            counts,
            ..Self::default()
        }
    }

    /// Adds the sorted `rows` of one key.
    fn add_duplicates(&mut self, rows: &[KeyRow], policy: Policy) {
        // An invalid row is never kept, and makes no valid row a duplicate.
        let mut valid = rows.iter().filter(|row| row.is_valid);
        let kept = match (policy, valid.next(), valid.next_back()) {
            (Policy::RejectAll, ..) => None,
            (Policy::KeepFirst, Some(first), Some(_)) => Some(first.position),
            (Policy::KeepLast, Some(_), Some(last)) => Some(last.position),
            _ => return,
        };

        self.counts.keys += 1;
        self.rejected.extend(positions_except(rows, kept));
    }

    /// Adds the sorted `rows` of a key that only has to be unique within each file. `policy` is
    /// `reject_all` or `keep_last`.
    fn add_versions(&mut self, rows: &[KeyRow], policy: Policy) {
        let (mut files, mut newest) = (0, None);
        for in_file in rows.chunk_by(|one, other| one.file == other.file) {
            files += 1;
            if policy == Policy::RejectAll && in_file.len() > 1 {
                self.rejected.extend(positions_except(in_file, None));
                continue;
            }

            let mut valid = in_file.iter().filter(|row| row.is_valid);
            let kept = valid.next_back();
            if valid.next().is_some() {
                let kept = kept.map(|row| row.position);
                self.rejected.extend(positions_except(in_file, kept));
            }
            newest = newest.max(kept.map(|row| (row.rank, row.position)));
        }

        let survivor = newest.map(|(_, position)| position);
        self.counts.keys += 1;
        self.counts.keys_in_several_files += usize::from(files > 1);
        self.superseded.extend(positions_except(rows, survivor));
    }

    /// Call it after positions were added.
    pub(crate) fn sort(&mut self) {
        self.rejected.sort_unstable();
        self.superseded.sort_unstable();
    }

    /// The number of keys that occur more than once.
    #[must_use]
    pub fn len(&self) -> usize {
        self.counts.keys
    }

    /// Whether every key is unique.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.counts.keys == 0
    }

    /// Sets `bit` for rows with a duplicate key: with `reject_all` for all of them, otherwise for
    /// all except the one that is kept. `at` must be the same position as in [`KeyCollector::add`].
    ///
    /// # Errors
    /// When the position is out of range.
    pub fn mark(
        &self,
        batch: &RecordBatch,
        at: BatchPosition,
        verdicts: &mut RuleVerdicts,
        bit: usize,
    ) -> Result<(), EngineError> {
        for row in rows_at(&self.rejected, at, batch.num_rows())? {
            verdicts.set(row, bit);
        }
        Ok(())
    }

    /// The rows that are not the last valid one of a repeated key.
    pub(crate) fn superseded(
        &self,
        batch: &RecordBatch,
        at: BatchPosition,
    ) -> Result<BooleanBuffer, EngineError> {
        let mut rows = rows_at(&self.superseded, at, batch.num_rows())?.peekable();
        let is_superseded = |row| rows.next_if_eq(&row).is_some();
        Ok(BooleanBuffer::collect_bool(batch.num_rows(), is_superseded))
    }
}

fn positions_except(rows: &[KeyRow], kept: Option<u64>) -> impl Iterator<Item = u64> {
    let positions = rows.iter().map(|row| row.position);
    positions.filter(move |position| Some(*position) != kept)
}

/// The indices of the `rows` at `at` whose positions are among the sorted `positions`.
fn rows_at(
    positions: &[u64],
    at: BatchPosition,
    rows: usize,
) -> Result<impl Iterator<Item = usize>, EngineError> {
    let first = at.first_row(rows)?;
    let start = positions.partition_point(|position| *position < first);
    let indices = positions[start..]
        .iter()
        .map(move |position| position - first);
    Ok(indices
        .take_while(move |row| *row < rows as u64)
        .map(|row| row as usize))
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
