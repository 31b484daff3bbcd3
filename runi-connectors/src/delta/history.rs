//! Implements `mode=history`, which keeps every version of a row.
//!
//! For each key in the new rows, all versions are recomputed from the existing and the new ones,
//! ordered by their start time. The result is therefore idempotent, and independent of the order in
//! which rows arrive.

use super::DeltaSinkTable;
use super::data_file::NewFile;
use super::old_files::{OldFile, RowSubset};
use super::row_writer::new_files;
use crate::common::data_files::DataFiles;
use crate::common::staging::StagingArea;
use crate::common::versions::versions_query;
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use deltalake_core::kernel::StructType;
use deltalake_core::kernel::engine::arrow_conversion::TryIntoArrow;
use runi_formats::encode::EncodeError;
use runi_io::StorageError;
use runi_io::rows::DELETED;
use runi_io::sink::{QueryPartition, QueryTable, SinkQuery};
use runi_io::types::canonical_layout;
use runi_model::ir::VALID_FROM;
use runi_model::sql::quote_name;
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

/// The memory budget for the versions of the changed rows, in bytes. Larger sorts spill to disk.
const MEMORY: usize = 256 << 20;

impl QueryPartition for OldFile {
    fn scan(
        &self,
        schema: SchemaRef,
    ) -> Box<dyn Iterator<Item = Result<RecordBatch, StorageError>> + Send> {
        let failed = |error: EncodeError| error.at("", Path::new(""));
        match self.rows(RowSubset::Matched, schema) {
            Ok(rows) => Box::new(rows.map(move |batch| batch.map_err(failed))),
            Err(error) => Box::new(std::iter::once(Err(failed(error)))),
        }
    }
}

impl DeltaSinkTable {
    /// Writes every version of the changed keys to staged files. `old` holds their existing
    /// versions, and `new` the incoming ones. `columns` is the table's schema after the commit.
    pub(super) fn versions(
        &self,
        columns: &StructType,
        old: &[OldFile],
        new: &[NewFile],
        staging: &mut StagingArea,
    ) -> Result<Vec<NewFile>, StorageError> {
        let fields = arrow_fields(columns)?;
        let names: Vec<&str> = fields.iter().map(|field| field.name().as_str()).collect();
        let is_written = |name: &str| self.schema.field(name).is_some();
        let sql = versions_query(&names, self.mode.key(), &is_written);

        let mut files = DataFiles::new(
            &self.sink,
            &self.path,
            fields.clone(),
            &self.partitioned_by,
            self.encoding(),
        );
        self.query(&sql, &fields, old, new, &mut |batch| {
            files.write(&batch, staging)
        })?;

        Ok(new_files(files.finish(staging)?, Uuid::now_v7()))
    }

    /// Counts the `old` versions that are still among the `new` ones, and how many of these have
    /// changed. A version is identified by its key and its start.
    pub(super) fn compare_versions(
        &self,
        columns: &StructType,
        old: &[OldFile],
        new: &[NewFile],
    ) -> Result<(u64, u64), StorageError> {
        let (mut kept, mut changed) = (0, 0);
        if old.is_empty() || new.is_empty() {
            return Ok((kept, changed));
        }

        let fields = arrow_fields(columns)?;
        let sql = comparison_query(&fields, self.mode.key());
        self.query(&sql, &fields, old, new, &mut |batch| {
            kept += batch.num_rows() as u64;
            changed += batch.column(0).as_boolean().true_count() as u64;
            Ok(())
        })?;
        Ok((kept, changed))
    }

    /// Runs `sql` on the tables `old` and `new`, which also has the column [`DELETED`].
    pub(super) fn query(
        &self,
        sql: &str,
        fields: &[FieldRef],
        old: &[OldFile],
        new: &[NewFile],
        each: &mut (dyn FnMut(RecordBatch) -> Result<(), StorageError> + Send),
    ) -> Result<(), StorageError> {
        let Some(engine) = &self.query_engine else {
            return Err(StorageError::bug(
                "cannot query the rows of a sink",
                "the sink has no query engine",
            ));
        };

        let fields: Vec<Field> = fields
            .iter()
            .map(|field| Field::new(field.name(), canonical_layout(field.data_type()), true))
            .collect();
        let mut with_ends = fields.clone();
        with_ends.push(Field::new(DELETED, DataType::Boolean, true));
        let staged = new
            .iter()
            .map(|file| OldFile::of_new_rows(self, file))
            .collect::<Result<Vec<_>, _>>()?;

        let table = |name, fields: Vec<Field>, files: Vec<OldFile>| QueryTable {
            name,
            schema: Arc::new(Schema::new(fields)),
            partitions: files.into_iter().map(|file| Arc::new(file) as _).collect(),
        };
        let query = SinkQuery {
            sink: &self.sink,
            sql,
            tables: vec![
                table("old", fields, old.to_vec()),
                table("new", with_ends, staged),
            ],
            memory_limit: MEMORY,
            spill_directory: new.first().and_then(|file| file.staged.parent()),
        };
        engine.execute(query, each)
    }
}

pub(super) fn arrow_fields(columns: &StructType) -> Result<Vec<FieldRef>, StorageError> {
    let schema: Schema = columns
        .try_into_arrow()
        .map_err(StorageError::context("cannot read the columns of a table"))?;
    Ok(schema.fields().to_vec())
}

/// Returns one row for each version that is in both `old` and `new`: whether they differ. Unlike a
/// join, a window can spill to disk.
fn comparison_query(fields: &[FieldRef], key: &[String]) -> String {
    let key_list: Vec<String> = key.iter().map(|name| quote_name(name)).collect();
    let window = format!(
        "over (partition by {}, {VALID_FROM} order by \"$rank\")",
        key_list.join(", ")
    );

    let (mut names, mut differences) = (Vec::new(), Vec::new());
    for field in fields {
        let name = quote_name(field.name());
        if !key.contains(field.name()) {
            differences.push(format!("({name} is distinct from lag({name}) {window})"));
        }
        names.push(name);
    }

    let (all, differs) = (names.join(", "), differences.join(" or "));
    format!(
        "with versions as (
  select {all}, 0 as \"$rank\" from old
  union all select {all}, 1 from new
), compared as (
  select \"$rank\", lag(\"$rank\") {window} as \"$previous\", {differs} as \"$differs\" from versions
)
select \"$differs\" from compared where \"$rank\" = 1 and \"$previous\" = 0"
    )
}
