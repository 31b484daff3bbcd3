//! A checksum of the rows of a table, which does not depend on their order or their files.
//!
//! Once the log has expired, only the rows can tell a compaction from a restore that was followed by
//! one. The checksum is the wrapping sum of the hashes of all rows, so a commit updates it from the
//! rows that it adds and removes. States store it, so the hash function must not change. It is
//! built on `SplitMix64`, because BLAKE3 would take longer than writing the rows.
//!
//! Labeled columns are left out: the difference of two checksums would confirm a guess of a value.

use super::DeltaSinkTable;
use super::commit::DeltaChange;
use super::data_file::NewFile;
use super::mapping;
use super::old_files::{ListedFile, OldFile, RowSubset, list, open_files};
use super::state::Witness;
use crate::object::ObjectStores;
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Field, FieldRef, Float64Type, Int64Type, Schema};
use deltalake_core::kernel::StructType;
use deltalake_core::kernel::engine::arrow_conversion::TryIntoArrow;
use deltalake_core::table::state::DeltaTableState;
use rayon::prelude::*;
use runi_formats::encode::EncodeError;
use runi_formats::encode::columns::conform;
use runi_io::dataset::StoredDataset;
use runi_io::{StorageError, canonical};
use runi_model::splitmix64;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

const CONTEXT: &str = "cannot compute the checksum of a table";

/// The checksum of some rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RowChecksum {
    pub(super) sum: u64,
    /// The columns that it leaves out. One that loses its labels stays here until all rows are
    /// replaced.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) omitted: BTreeSet<String>,
}

/// What a commit does to the checksum of its table.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ChecksumUpdate {
    /// The checksum is unknown from now on.
    #[default]
    Discard,
    Keep,
    Set(RowChecksum),
    Add(RowChecksum),
}

impl ChecksumUpdate {
    /// The checksum after a commit to the `stored` dataset.
    pub(super) fn apply(&self, stored: &StoredDataset) -> Option<RowChecksum> {
        match self {
            Self::Discard => None,
            Self::Keep => stored_checksum(stored),
            Self::Set(checksum) => Some(checksum.clone()),
            Self::Add(difference) => {
                let mut checksum = stored_checksum(stored)?;
                checksum.sum = checksum.sum.wrapping_add(difference.sum);
                (checksum.omitted == difference.omitted).then_some(checksum)
            }
        }
    }
}

fn stored_checksum(stored: &StoredDataset) -> Option<RowChecksum> {
    if !stored.has_rows {
        return Some(RowChecksum {
            sum: 0,
            omitted: BTreeSet::new(),
        });
    }
    Witness::of(stored.state.as_ref()?)?.checksum
}

impl DeltaSinkTable {
    /// The columns that the checksum leaves out after this load.
    fn omitted_columns(&self, stored: &StoredDataset) -> BTreeSet<String> {
        let mut omitted: BTreeSet<String> = self.labeled_columns.iter().cloned().collect();
        if self.keeps_rows {
            let states = stored.state.iter();
            omitted.extend(states.flat_map(|it| it.layout.labeled_columns()).cloned());
            omitted.extend(
                stored_checksum(stored)
                    .into_iter()
                    .flat_map(|it| it.omitted),
            );
        }
        omitted
    }

    /// Whether a column has gained a label, so that the stored rows must be hashed again.
    pub(super) fn needs_rehash(&self, stored: &StoredDataset) -> bool {
        let earlier = stored_checksum(stored).filter(|_| stored.has_rows);
        earlier.is_some_and(|earlier| earlier.omitted != self.omitted_columns(stored))
    }
}

/// The columns that a checksum covers.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct HashedColumns {
    /// The columns of the table after the commit.
    columns: StructType,
    omitted: BTreeSet<String>,
}

/// The matched rows of the files that a commit has searched row by row.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SearchedRows {
    files: BTreeSet<String>,
    sum: u64,
}

impl SearchedRows {
    /// Reads the matched rows of `files`.
    pub(super) fn hash(
        sink: &str,
        hashed: &HashedColumns,
        files: &[OldFile],
    ) -> Result<Self, StorageError> {
        let hasher = FileHasher::new(sink, &hashed.columns, &hashed.omitted)?;
        Ok(Self {
            files: files.iter().map(|file| file.name.clone()).collect(),
            sum: hasher.hash_all(files, RowSubset::Matched)?,
        })
    }

    /// Adds the rows of other files.
    pub(super) fn extend(&mut self, other: Self) {
        self.files.extend(other.files);
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

/// A file whose rows are all hashed, except for those that its deletion vector masks.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum HashedFile {
    Stored(ListedFile),
    Staged(NewFile),
}

impl HashedFile {
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::Stored(file) => file.bytes,
            Self::Staged(file) => file.bytes,
        }
    }
}

impl DeltaSinkTable {
    /// How to hash the rows that a load removes from a table that will have these `columns`. `None`
    /// if the next checksum does not build on the stored one.
    pub(super) fn hashed_columns(
        &self,
        stored: &StoredDataset,
        columns: &StructType,
    ) -> Option<HashedColumns> {
        (self.keeps_rows && stored_checksum(stored).is_some()).then(|| HashedColumns {
            columns: columns.clone(),
            omitted: self.omitted_columns(stored),
        })
    }

    /// The checksum of the rows of `files`, computed by this process.
    pub(super) fn hash_files(
        &self,
        hashed: &HashedColumns,
        files: Vec<HashedFile>,
    ) -> Result<u64, StorageError> {
        let hasher = FileHasher::new(&self.sink, &hashed.columns, &hashed.omitted)?;
        let hash = |file: HashedFile| -> Result<u64, StorageError> {
            self.check_interrupt()?;
            let opened = match file {
                HashedFile::Stored(file) => self.old_files(vec![file])?,
                HashedFile::Staged(file) => vec![OldFile::staged(self, &file)?],
            };
            hasher.hash_all(&opened, RowSubset::Remaining)
        };
        files.into_par_iter().map(hash).try_reduce(|| 0, add)
    }
}

impl DeltaChange {
    /// Computes [`DeltaChange::checksum`] from the staged and the removed files. `columns` are those
    /// of the table after the commit.
    ///
    /// The `searched` files lose only their matched rows. Call this before the files with their
    /// other rows are added to the change. The staged files are only read if the checksum of their
    /// rows, `added`, is unknown. `before` is needed if the commit removes files, or with
    /// [`DeltaSinkTable::needs_rehash`].
    pub(super) fn update_checksum(
        &mut self,
        before: Option<&DeltaTableState>,
        stored: &StoredDataset,
        columns: &StructType,
        searched: &SearchedRows,
        added: Option<RowChecksum>,
    ) -> Result<(), StorageError> {
        let table = &self.table;
        let earlier = stored_checksum(stored);
        // Reading all columns of the deleted rows would defeat the purpose of deletion vectors.
        if table.keeps_rows && (!self.vectors.files.is_empty() || earlier.is_none()) {
            return Ok(());
        }

        let omitted = table.omitted_columns(stored);
        let hashed = HashedColumns {
            columns: columns.clone(),
            omitted: omitted.clone(),
        };
        let hash_stored = |files: Vec<ListedFile>| {
            let files = files.into_iter().map(HashedFile::Stored);
            table.checksum_of(&hashed, files.collect())
        };

        let added = match added.filter(|added| added.omitted == omitted) {
            Some(added) => added.sum,
            None => {
                let files = self.files.iter().cloned().map(HashedFile::Staged);
                table.checksum_of(&hashed, files.collect())?
            }
        };
        if !table.keeps_rows {
            self.checksum = ChecksumUpdate::Set(RowChecksum {
                sum: added,
                omitted,
            });
            return Ok(());
        }

        let mut removed = searched.sum;
        if let Some(before) = before.filter(|_| self.removed.len() > searched.files.len()) {
            let mut whole = list(before);
            whole.retain(|file| {
                self.removed.contains_key(&file.name) && !searched.files.contains(&file.name)
            });
            removed = removed.wrapping_add(hash_stored(whole)?);
        }

        let mut sum = added.wrapping_sub(removed);
        if earlier.is_some_and(|earlier| earlier.omitted == omitted) {
            self.checksum = ChecksumUpdate::Add(RowChecksum { sum, omitted });
            return Ok(());
        }

        if let Some(before) = before {
            sum = sum.wrapping_add(hash_stored(list(before))?);
        }
        self.checksum = ChecksumUpdate::Set(RowChecksum { sum, omitted });
        Ok(())
    }
}

/// The checksum of the rows that a sink has encoded so far.
#[derive(Debug)]
pub(super) struct RunningChecksum {
    /// The columns, in the types in which they are stored.
    fields: Vec<FieldRef>,
    pub(super) total: RowChecksum,
}

impl RunningChecksum {
    pub(super) fn new(table: &DeltaSinkTable, fields: Vec<FieldRef>) -> Self {
        let omitted = table.labeled_columns.iter().cloned().collect();
        Self {
            fields,
            total: RowChecksum { sum: 0, omitted },
        }
    }

    pub(super) fn add(
        &mut self,
        table: &DeltaSinkTable,
        batch: &RecordBatch,
    ) -> Result<(), StorageError> {
        if batch.num_rows() == 0 {
            return Ok(());
        }

        let columns = conform(&self.fields, batch, true)
            .map_err(|error| error.at(&table.sink, &table.path))?;
        let (fields, columns): (Vec<FieldRef>, Vec<ArrayRef>) = self
            .fields
            .iter()
            .cloned()
            .zip(columns)
            .filter(|(field, _)| !self.total.omitted.contains(field.name()))
            .unzip();

        let hash = hash_rows(&fields, &columns, batch.num_rows())?;
        self.total.sum = self.total.sum.wrapping_add(hash);
        Ok(())
    }
}

/// Reads all rows of the table at `path`.
pub(super) fn table_checksum(
    stores: &ObjectStores,
    path: &Path,
    state: &DeltaTableState,
    omitted: &BTreeSet<String>,
) -> Result<u64, StorageError> {
    let name = path.to_string_lossy();
    let partitioned_by = state.metadata().partition_columns();
    let mapping = mapping::of_table(state.snapshot().table_configuration());
    let files = open_files(stores, path, &name, partitioned_by, &mapping, list(state))?;

    FileHasher::new(&name, &state.schema(), omitted)?.hash_all(&files, RowSubset::Remaining)
}

/// Hashes rows in the types of their table, which other writers may store differently.
struct FileHasher<'a> {
    sink: &'a str,
    schema: Arc<Schema>,
}

impl<'a> FileHasher<'a> {
    fn new(
        sink: &'a str,
        columns: &StructType,
        omitted: &BTreeSet<String>,
    ) -> Result<Self, StorageError> {
        let schema: Schema = columns
            .try_into_arrow()
            .map_err(StorageError::context(CONTEXT))?;

        let fields = schema.fields().iter();
        let nullable: Vec<Field> = fields
            .filter(|field| !omitted.contains(field.name()))
            .map(|field| field.as_ref().clone().with_nullable(true))
            .collect();
        Ok(Self {
            sink,
            schema: Arc::new(Schema::new(nullable)),
        })
    }

    fn hash_all(&self, files: &[OldFile], subset: RowSubset) -> Result<u64, StorageError> {
        let hashes = files.par_iter().map(|file| self.hash(file, subset));
        hashes.try_reduce(|| 0, add)
    }

    fn hash(&self, file: &OldFile, subset: RowSubset) -> Result<u64, StorageError> {
        let failed = |error: EncodeError| error.at(self.sink, file.file.path());

        let mut sum = 0_u64;
        for batch in file
            .rows(subset, Arc::clone(&self.schema))
            .map_err(failed)?
        {
            sum = sum.wrapping_add(hash_batch(&batch.map_err(failed)?)?);
        }
        Ok(sum)
    }
}

fn add(first: u64, second: u64) -> Result<u64, StorageError> {
    Ok(first.wrapping_add(second))
}

fn hash_batch(batch: &RecordBatch) -> Result<u64, StorageError> {
    hash_rows(
        batch.schema_ref().fields(),
        batch.columns(),
        batch.num_rows(),
    )
}

fn hash_rows(fields: &[FieldRef], columns: &[ArrayRef], count: usize) -> Result<u64, StorageError> {
    let mut rows = vec![0; count];
    for (field, column) in fields.iter().zip(columns) {
        add_column(&mut rows, field.name(), column)?;
    }

    // A single round could be inverted, which would reveal a value of a commit with one row.
    let hashes = rows
        .into_iter()
        .map(|row| splitmix64(row).wrapping_add(splitmix64(!row)));
    Ok(hashes.fold(0, u64::wrapping_add))
}

/// Adds the hash of each value to its row. Nulls add nothing, and numbers are hashed in their widest
/// type, so adding or widening a column keeps the checksum.
fn add_column(rows: &mut [u64], name: &str, column: &ArrayRef) -> Result<(), StorageError> {
    let seed = hash_bytes(name.as_bytes());
    let mut rows = rows.iter_mut();
    let mut add_value = |value: Option<u64>| {
        if let (Some(row), Some(value)) = (rows.next(), value) {
            *row = row.wrapping_add(splitmix64(seed ^ value));
        }
    };
    let widened = |ty: DataType| cast(column, &ty).map_err(StorageError::context(CONTEXT));

    match column.data_type() {
        DataType::Int8
        | DataType::Int16
        | DataType::Int32
        | DataType::Int64
        | DataType::Date32
        | DataType::Timestamp(..) => {
            let values = widened(DataType::Int64)?;
            for value in values.as_primitive::<Int64Type>() {
                add_value(value.map(i64::cast_unsigned));
            }
        }
        DataType::Float32 | DataType::Float64 => {
            let values = widened(DataType::Float64)?;
            for value in values.as_primitive::<Float64Type>() {
                add_value(value.map(f64::to_bits));
            }
        }
        DataType::Decimal128(..) => {
            for value in column.as_primitive::<Decimal128Type>() {
                add_value(value.map(|value| hash_bytes(&value.to_le_bytes())));
            }
        }
        DataType::Struct(fields) => {
            let mut values = vec![0; column.len()];
            for (field, child) in fields.iter().zip(column.as_struct().columns()) {
                add_column(&mut values, field.name(), child)?;
            }
            for (row, value) in values.into_iter().enumerate() {
                add_value(column.is_valid(row).then_some(value));
            }
        }
        _ => canonical::visit(column, &mut |text| add_value(text.map(hash_bytes)))?,
    }
    Ok(())
}

fn hash_bytes(bytes: &[u8]) -> u64 {
    bytes
        .chunks(8)
        .fold(splitmix64(bytes.len() as u64), |hash, chunk| {
            let word = chunk
                .iter()
                .fold(0, |word: u64, byte| (word << 8) | u64::from(*byte));
            splitmix64(hash ^ word)
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{Int32Array, Int64Array, StringArray};

    fn checksum(columns: Vec<(&str, ArrayRef)>) -> u64 {
        hash_batch(&RecordBatch::try_from_iter(columns).unwrap()).unwrap()
    }

    #[test]
    fn only_the_values_of_each_row_count() {
        let ids = |ids: [i64; 2]| -> ArrayRef { Arc::new(Int64Array::from(ids.to_vec())) };
        let names = |names: [&str; 2]| -> ArrayRef { Arc::new(StringArray::from(names.to_vec())) };
        let original = checksum(vec![("id", ids([1, 2])), ("name", names(["a", "b"]))]);
        assert_eq!(
            original, 0xe8ea_344b_c670_63db,
            "stored states have this value"
        );

        let narrow: ArrayRef = Arc::new(Int32Array::from(vec![2, 1]));
        let nulls: ArrayRef = Arc::new(Int64Array::new_null(2));
        let rewritten = vec![("name", names(["b", "a"])), ("id", narrow), ("new", nulls)];
        assert_eq!(checksum(rewritten), original);

        let swapped = vec![("id", ids([1, 2])), ("name", names(["b", "a"]))];
        assert_ne!(checksum(swapped), original);
    }
}
