//! Replaces the values of columns in all files of a table, as `runi table mask` does.
//!
//! The commit changes data. An incremental reader therefore notices it, and does not go on to read
//! the replaced files of the versions that it has missed.

use super::DeltaSinkTable;
use super::checksum::SearchedRows;
use super::commit::{CommitPurpose, DeltaChange, PendingState};
use super::data_file::NewFile;
use super::maintenance::ExistingTable;
use super::old_files::{OldFile, RowSubset, list, removed};
use super::parts::{parts, parts_metadata};
use crate::common::staging::StagingArea;
use arrow::array::RecordBatch;
use arrow::datatypes::{FieldRef, Schema};
use deltalake_core::kernel::engine::arrow_conversion::{TryIntoArrow, TryIntoKernel};
use deltalake_core::kernel::{StructField, StructType};
use runi_formats::encode::columns::{conform, delta_fields, schema_of};
use runi_formats::encode::{EncodeError, FileEncoder, HashingOutput};
use runi_formats::parquet::ParquetEncoder;
use runi_io::StorageError;
use runi_io::connector::ColumnRewrite;
use runi_io::dataset::{DatasetSpec, StateConflict, TargetChanges};
use runi_model::ir::Compression;
use std::sync::Arc;
use uuid::Uuid;

const CONTEXT: &str = "cannot rewrite the columns of a table";

impl ExistingTable {
    /// Implements [`rewrite_columns`](runi_io::connector::TableMaintenance::rewrite_columns).
    pub(super) fn rewrite_columns(
        &self,
        dataset: &DatasetSpec,
        columns: &[ColumnRewrite],
    ) -> Result<(), StorageError> {
        let mut staging = self.output_lock()?;
        let (found, stored) = self.table.wait(self.table.load_with_state())?;
        let rejected = |conflict: StateConflict| conflict.into_error(&self.table.sink, dataset);

        let plan = stored.plan_rewrite(dataset).map_err(rejected)?;
        let Some(state) = self.table.files_of(found.as_deref())? else {
            return Err(rejected(StateConflict::ConcurrentRun));
        };

        let earlier: StructType = state.schema().as_ref().clone();
        let table = DeltaSinkTable {
            schema: schema_after(&earlier, columns)?,
            keeps_rows: false,
            labeled_columns: dataset.layout.labeled_columns().cloned().collect(),
            ..self.table.clone()
        };
        table
            .check(state.snapshot().table_configuration())
            .map_err(|error| StorageError::sink(&table.sink, error.to_string()))?;

        let rewriter = FileRewriter {
            table: &table,
            read: file_fields(&earlier, &table.partitioned_by)?,
            written: file_fields(&table.schema, &table.partitioned_by)?,
            columns,
        };
        let files = list(state);
        let mut change = DeltaChange::new(&table, CommitPurpose::Write);
        change.removed = removed(&files);
        change.copies_rows = true;
        for listed in files {
            for file in table.old_files(vec![listed])? {
                change.files.push(rewriter.rewrite(&file, &mut staging)?);
            }
        }

        let searched = SearchedRows::default();
        change.update_checksum(Some(state), &stored, &table.schema, &searched, None)?;
        change.state = Some(PendingState {
            update: plan.update,
            changes: TargetChanges::default(),
            integrity: stored.integrity,
        });
        self.commit(change, staging, || Ok(()))
    }
}

/// The columns of a table, with the new types of the rewritten ones.
fn schema_after(
    earlier: &StructType,
    columns: &[ColumnRewrite],
) -> Result<StructType, StorageError> {
    let fields: Vec<FieldRef> = columns.iter().map(|it| Arc::clone(&it.field)).collect();
    let fields = delta_fields(&schema_of(&fields, &[])).map_err(StorageError::context(CONTEXT))?;
    let rewritten: StructType = schema_of(&fields, &[])
        .as_ref()
        .try_into_kernel()
        .map_err(StorageError::context(CONTEXT))?;

    let field = |column: &StructField| match rewritten.field(column.name()) {
        Some(new) => StructField {
            data_type: new.data_type().clone(),
            nullable: column.is_nullable() || new.is_nullable(),
            ..column.clone()
        },
        None => column.clone(),
    };
    StructType::try_new(earlier.fields().map(field)).map_err(StorageError::context(CONTEXT))
}

/// The columns that the data files store.
fn file_fields(
    columns: &StructType,
    partitioned_by: &[String],
) -> Result<Vec<FieldRef>, StorageError> {
    let schema: Schema = columns
        .try_into_arrow()
        .map_err(StorageError::context(CONTEXT))?;

    let mut fields = schema.fields().to_vec();
    fields.retain(|field| !partitioned_by.contains(field.name()));
    Ok(fields)
}

struct FileRewriter<'a> {
    table: &'a DeltaSinkTable,
    read: Vec<FieldRef>,
    /// The same columns, with their new types.
    written: Vec<FieldRef>,
    columns: &'a [ColumnRewrite],
}

impl FileRewriter<'_> {
    /// Stages the successor of a file, which records the loads of its rows as a compacted one does.
    fn rewrite(&self, file: &OldFile, staging: &mut StagingArea) -> Result<NewFile, StorageError> {
        let failed = |error: EncodeError| error.at(&self.table.sink, &self.table.path);

        let (staged, output) = staging.create()?;
        let metadata = parts_metadata(&parts(file))?;
        let encoder = ParquetEncoder::new(
            HashingOutput::new(output),
            &self.written,
            &metadata,
            None,
            &self.table.mapping,
            Compression::Auto,
        );
        let mut encoder = Box::new(encoder.map_err(failed)?);

        let batches = file.rows(RowSubset::Remaining, schema_of(&self.read, &[]));
        for batch in batches.map_err(failed)? {
            let batch = self.convert(&batch.map_err(failed)?)?;
            let columns = conform(&self.written, &batch, false).map_err(failed)?;
            encoder.write(columns, batch.num_rows()).map_err(failed)?;
        }

        Ok(NewFile::new(
            (Uuid::now_v7(), 0),
            file.partition.clone(),
            file.count(RowSubset::Remaining) as u64,
            encoder.finish().map_err(failed)?.bytes,
            staged,
        ))
    }

    fn convert(&self, batch: &RecordBatch) -> Result<RecordBatch, StorageError> {
        let mut converted = Vec::with_capacity(self.read.len());
        for (field, values) in self.read.iter().zip(batch.columns()) {
            let mut rewrites = self.columns.iter();
            let values = match rewrites.find(|column| column.field.name() == field.name()) {
                Some(column) => (column.convert)(values)?,
                None => Arc::clone(values),
            };
            converted.push((field.name(), values));
        }

        RecordBatch::try_from_iter(converted).map_err(StorageError::context(CONTEXT))
    }
}
