//! The built-in connectors: local files, object stores, Delta Lake, PostgreSQL, other SQL
//! databases, ADBC drivers, HTTP APIs, Kafka, and plugins.
//!
//! Each connector is one module that implements the traits in [`runi_io::connector`]. This crate
//! does not depend on DataFusion, and the engine does not depend on this crate: an application
//! builds a registry and passes it to a run.
//!
//! # Example
//!
//! ```
//! use runi_model::ir::{StorageFormat, DataLocation};
//!
//! let connectors = runi_connectors::file_connectors();
//!
//! // A Delta table can be compacted. A Parquet file cannot.
//! let table = connectors.get(&DataLocation::new("s3://lake/orders", StorageFormat::Delta))?;
//! let file = connectors.get(&DataLocation::new("out/orders.parquet", StorageFormat::parquet()))?;
//! assert!(table.maintenance().is_some() && file.maintenance().is_none());
//! # Ok::<(), runi_io::StorageError>(())
//! ```

pub mod adbc;
mod common;
mod content;
pub mod delta;
mod http;
#[cfg_attr(not(feature = "kafka"), path = "kafka/disabled.rs")]
pub mod kafka;
mod local;
pub mod object;
pub mod plugin;
pub mod postgres;
mod registration;
pub mod sql;

pub use common::connections::DatabaseLogin;
pub use content::describe_content;
pub use registration::{
    ConnectorSettings, SecretResolver, all_connectors, file_connectors, file_connectors_with,
};
