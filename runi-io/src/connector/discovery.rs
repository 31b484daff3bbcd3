//! Discovers the schemas of existing tables and topics, from which contracts are generated.

use crate::error::StorageError;
use arrow::datatypes::Schema;
use runi_model::ir::{DataLocation, TableName};
use std::fmt::Debug;

/// Lists and describes the datasets of a connection.
///
/// `any` is any location in the database or cluster, such as
/// [`DataLocation::in_connection`]. Its own table or topic need not exist.
pub trait SchemaDiscovery: Debug + Send + Sync {
    /// Finds the datasets that `names` selects, or all of them if it is empty.
    ///
    /// # Errors
    /// When the server cannot be read, and [`StorageError::NoInput`] if a name matches no table.
    fn discover(
        &self,
        any: &DataLocation,
        names: &[String],
    ) -> Result<DiscoveredDatasets, StorageError>;

    /// Describes one of the [`DiscoveredDatasets::Topics`], from at most `sample` messages if it
    /// has no schema. Databases do not implement this.
    ///
    /// # Errors
    /// When the topic does not exist, or cannot be read.
    fn describe_topic(
        &self,
        any: &DataLocation,
        _topic: &str,
        _sample: usize,
    ) -> Result<TopicDescription, StorageError> {
        Err(StorageError::no_connector(any))
    }
}

/// The result of [`SchemaDiscovery::discover`].
#[derive(Debug)]
pub enum DiscoveredDatasets {
    /// Tables are described together, because they can refer to each other.
    Tables(TableDefinitions),
    /// Tables that are only known by their Arrow schemas.
    Schemas {
        selected: Vec<TableSchema>,
        /// See [`TableDefinitions::all_tables`].
        all_tables: Vec<TableName>,
    },
    /// The names of topics. They are described one at a time, because samples can be large.
    Topics(Vec<String>),
}

/// The definitions of the tables of a database.
#[derive(Debug)]
pub struct TableDefinitions {
    /// The statements that would create the selected tables.
    pub sql: String,
    /// The dialect of `sql`, as `runi contract gen --dialect` names it.
    pub dialect: &'static str,
    /// All tables that the user may read, so that contract names do not depend on the selection.
    pub all_tables: Vec<TableName>,
}

/// The columns and the key of a table.
#[derive(Debug)]
pub struct TableSchema {
    pub table: TableName,
    pub schema: Schema,
    /// Empty if the table has none.
    pub primary_key: Vec<String>,
}

/// What the values of a topic look like.
#[derive(Debug)]
pub enum TopicDescription {
    /// Some messages as JSON lines.
    Json(Vec<u8>),
    /// The newest schema, after those that it refers to.
    Avro(Vec<String>),
    /// The newest schema, the full name of its first message, and the path and the text of each
    /// file that it may import.
    Protobuf {
        text: String,
        message: Option<String>,
        imports: Vec<(String, String)>,
    },
}
