//! Lets a sink run SQL without depending on a query engine.

use crate::error::StorageError;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

/// Runs SQL on behalf of a sink whose storage has no query engine of its own.
pub trait SinkQueryEngine: Debug + Send + Sync {
    /// Runs a query and passes its result to `each`, batch by batch and in order.
    ///
    /// # Errors
    /// When the query, one of its inputs or `each` fails.
    fn execute(
        &self,
        query: SinkQuery<'_>,
        each: &mut (dyn FnMut(RecordBatch) -> Result<(), StorageError> + Send),
    ) -> Result<(), StorageError>;
}

/// A `select` and its inputs.
pub struct SinkQuery<'a> {
    /// The name of the sink, for error messages.
    pub sink: &'a str,
    pub sql: &'a str,
    pub tables: Vec<QueryTable>,
    /// In bytes. Larger sorts spill to `spill_directory`.
    pub memory_limit: usize,
    pub spill_directory: Option<&'a Path>,
}

/// An input of a [`SinkQuery`].
pub struct QueryTable {
    pub name: &'static str,
    pub schema: SchemaRef,
    pub partitions: Vec<Arc<dyn QueryPartition>>,
}

/// Rows that a query can scan more than once.
pub trait QueryPartition: Debug + Send + Sync {
    /// Reads all rows with the columns of `schema`.
    fn scan(
        &self,
        schema: SchemaRef,
    ) -> Box<dyn Iterator<Item = Result<RecordBatch, StorageError>> + Send>;
}
