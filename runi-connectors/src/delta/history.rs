//! Implements `mode=history`, which keeps every version of a row.
//!
//! For each key in the new rows, all versions are recomputed from the existing and the new ones,
//! ordered by their start time. The result is therefore idempotent, and independent of the order in
//! which rows arrive.

use super::DeltaSinkTable;
use super::data_file::NewFile;
use super::old_files::{OldFile, RowSubset};
use super::sink::new_files;
use crate::common::data_files::DataFiles;
use crate::common::staging::StagingArea;
use crate::common::versions::versions_query;
use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use deltalake_core::kernel::StructType;
use deltalake_core::kernel::engine::arrow_conversion::TryIntoArrow;
use runi_formats::FileEncoding;
use runi_formats::encode::EncodeError;
use runi_io::StorageError;
use runi_io::rows::DELETED;
use runi_io::sink::{QueryPartition, QueryTable, SinkQuery};
use runi_io::types::canonical_layout;
use runi_model::ir::StorageFormat;
use std::path::Path;
use std::sync::Arc;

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
        new: &Path,
        key: &[String],
        staging: &mut StagingArea,
    ) -> Result<Vec<NewFile>, StorageError> {
        let written: Schema = columns
            .try_into_arrow()
            .map_err(StorageError::context("cannot read the columns of a table"))?;
        let written: Vec<FieldRef> = written.fields().to_vec();
        let fields = written
            .iter()
            .map(|field| Field::new(field.name(), canonical_layout(field.data_type()), true));
        let fields: Vec<Field> = fields.collect();
        let schema = Arc::new(Schema::new(fields.clone()));
        let with_ends = Arc::new(Schema::new(
            [fields, vec![Field::new(DELETED, DataType::Boolean, true)]].concat(),
        ));

        let table = |name, schema, files: Vec<OldFile>| QueryTable {
            name,
            schema,
            partitions: files.into_iter().map(|file| Arc::new(file) as _).collect(),
        };
        let names: Vec<&str> = written.iter().map(|field| field.name().as_str()).collect();
        let query = SinkQuery {
            sink: &self.sink,
            sql: &versions_query(&names, key, &|name| self.schema.field(name).is_some()),
            tables: vec![
                table("old", schema, old.to_vec()),
                table(
                    "new",
                    with_ends,
                    vec![OldFile::of_new_rows(&self.sink, new)?],
                ),
            ],
            memory_limit: MEMORY,
            spill_directory: new.parent(),
        };

        let Some(engine) = &self.query_engine else {
            return Err(StorageError::bug(
                "cannot compute row history",
                "the sink has no query engine",
            ));
        };
        let mut files = DataFiles::new(
            &self.sink,
            &self.path,
            written,
            &self.partitioned_by,
            FileEncoding::plain(StorageFormat::parquet()),
        );
        engine.execute(query, &mut |batch| files.write(&batch, staging))?;

        Ok(new_files(files.finish(staging)?))
    }
}
