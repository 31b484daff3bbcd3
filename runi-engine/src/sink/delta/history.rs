//! Keeps all versions of the rows of a table.
//!
//! For each key of the new rows, all versions are computed again from those in the table and the new ones, in the order of the time from which
//! they are valid. So it does not matter in which order the rows arrive, and the same rows again change nothing.

use super::Table;
use super::data_file::NewFile;
use super::old_files::OldFile;
use super::sink::new_files;
use crate::error::EngineError;
use crate::rows::DELETED;
use crate::sink::data_files::DataFiles;
use crate::sink::encode::EncodeError;
use crate::sink::staging::Staging;
use crate::sink::versions::versions_query;
use crate::sink::writer::Encoding;
use crate::sql::types::canonical_layout;
use crate::sql::{QuerySession, RunClock, SessionOptions};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::catalog::streaming::StreamingTable;
use datafusion::common::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use deltalake_core::kernel::StructType;
use deltalake_core::kernel::engine::arrow_conversion::TryIntoArrow;
use futures::StreamExt;
use runi_model::ir::Format;
use std::path::Path;
use std::sync::Arc;

/// The memory in bytes for the versions of the changed rows. Further ones are sorted on the disk.
const MEMORY: usize = 256 << 20;

/// Rows for a query.
#[derive(Debug)]
struct Versions {
    file: OldFile,
    schema: SchemaRef,
}

impl PartitionStream for Versions {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let failed =
            |error: EncodeError| DataFusionError::External(Box::new(error.at("", Path::new(""))));
        let batches = match self.file.rows(true, Arc::clone(&self.schema)) {
            Ok(rows) => futures::stream::iter(rows.map(move |batch| batch.map_err(failed))).boxed(),
            Err(error) => futures::stream::iter([Err(failed(error))]).boxed(),
        };
        Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&self.schema),
            batches,
        ))
    }
}

impl Table {
    /// Writes all versions of the rows with new keys to staged files. `old` are the files that have some, and `new` has the new versions.
    /// `columns` are those of the table after the commit.
    pub(super) async fn versions(
        &self,
        columns: &StructType,
        old: &[OldFile],
        new: &Path,
        key: &[String],
        staging: &mut Staging,
    ) -> Result<Vec<NewFile>, EngineError> {
        let written: Schema = columns
            .try_into_arrow()
            .map_err(EngineError::engine("cannot read the columns of a table"))?;
        let written: Vec<FieldRef> = written.fields().to_vec();
        let fields = written
            .iter()
            .map(|field| Field::new(field.name(), canonical_layout(field.data_type()), true));
        let fields: Vec<Field> = fields.collect();
        let schema = Arc::new(Schema::new(fields.clone()));
        let with_ends = Arc::new(Schema::new(
            [fields, vec![Field::new(DELETED, DataType::Boolean, true)]].concat(),
        ));
        let spills = new.parent().map(Path::to_owned);
        let new = OldFile::of_new_rows(&self.sink, new)?;
        let table = |files: Vec<OldFile>,
                     schema: &SchemaRef|
         -> Result<Arc<dyn TableProvider>, EngineError> {
            let parts = files.into_iter().map(|file| {
                Arc::new(Versions {
                    file,
                    schema: Arc::clone(schema),
                }) as Arc<dyn PartitionStream>
            });
            let table = StreamingTable::try_new(Arc::clone(schema), parts.collect())
                .map_err(|error| QuerySession::failure(&self.sink, &error))?;
            Ok(Arc::new(table))
        };
        let tables = [
            ("old".to_owned(), table(old.to_vec(), &schema)?),
            ("new".to_owned(), table(vec![new], &with_ends)?),
        ];
        let options = SessionOptions {
            memory_limit: Some(MEMORY),
            spill_directory: spills,
            ..SessionOptions::default()
        };
        let session = QuerySession::new(RunClock(chrono::Utc::now()), &options)?;
        let names: Vec<&str> = written.iter().map(|field| field.name().as_str()).collect();
        let frame = session.plan(
            &versions_query(&names, key, &|name| self.schema.field(name).is_some()),
            &Vec::new(),
            &tables,
        )?;
        let mut batches = frame
            .execute_stream()
            .await
            .map_err(|error| QuerySession::failure(&self.sink, &error))?;
        let mut files = DataFiles::new(
            &self.sink,
            &self.path,
            written,
            &self.partitioned_by,
            Encoding::plain(Format::parquet()),
        );
        while let Some(batch) = batches.next().await {
            files.write(
                &batch.map_err(|error| QuerySession::failure(&self.sink, &error))?,
                staging,
            )?;
        }
        Ok(new_files(files.finish(staging)?))
    }
}
