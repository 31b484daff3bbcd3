//! The storage interface of Runi: the traits that connectors implement, and the two-phase commit
//! that commits all outputs of a run.
//!
//! This crate depends on neither DataFusion nor any connector.
//!
//! | Modules | Contents |
//! |---|---|
//! | [`connector`] | What a connector can do, and the registry that resolves locations |
//! | [`source`], [`sink`] | The read path and the transactional write path |
//! | [`dataset`] | The state that is committed with the rows, and the decisions based on it |
//! | [`commit`], [`temp`], [`path`] | The commit coordinator, its journal, and crash recovery |
//! | [`run_log`], [`alerts`], [`rewrites`] | What a run, or its recovery, records and reports |
//! | [`rows`], [`types`], [`batches`], [`floats`], [`json`], [`keys`] | Arrow batches with row provenance |
//! | [`secret`], [`sealed`], [`redaction`] | Secrets, encrypted spill files, and sensitive values |
//!
//! # Example
//!
//! A read-only connector for the scheme `empty://`:
//!
//! ```
//! use runi_io::StorageError;
//! use runi_io::connector::{Connector, Connectors};
//! use runi_io::source::{OpenSource, ReadOptions, Source, SourceSpec};
//! use runi_model::ir::{StorageFormat, DataLocation};
//! use std::sync::Arc;
//!
//! #[derive(Debug)]
//! struct Empty;
//!
//! impl Source for Empty {
//!     fn read(&self, spec: &SourceSpec<'_>, _: &ReadOptions) -> Result<OpenSource, StorageError> {
//!         match spec.contract {
//!             Some(contract) => Ok(OpenSource::empty(contract)),
//!             None => Err(spec.bad_input(&spec.location.path, "needs a contract")),
//!         }
//!     }
//! }
//!
//! let empty = Connector::new("empty", |location| location.scheme() == Some("empty"))
//!     .with_source(Arc::new(Empty));
//! let connectors = Connectors::default().with(empty);
//!
//! let connector = connectors.get(&DataLocation::new("empty://orders", StorageFormat::Arrow))?;
//! assert!(connector.source().is_some() && connector.sink().is_none());
//! # Ok::<(), StorageError>(())
//! ```

pub mod alerts;
pub mod batches;
pub mod calendar;
pub mod canonical;
mod cause;
pub mod cell;
pub mod commit;
pub mod connector;
pub mod dataset;
pub mod digests;
pub mod display;
mod error;
pub mod floats;
pub mod hive;
pub mod interval_text;
pub mod json;
pub mod keys;
pub mod path;
pub mod payload;
pub mod redaction;
pub mod rewrites;
pub mod rows;
pub mod run_log;
pub mod runtime;
pub mod sealed;
pub mod secret;
pub mod sink;
pub mod source;
pub mod staging;
pub mod temp;
pub mod types;

pub use cause::{ServiceFailure, library_message, system_cause};
pub use error::{
    BoxedError, ErrorCategory, RETRY_HINT, StaleSnapshot, StorageError, UnfinishedCommit, if_found,
};
