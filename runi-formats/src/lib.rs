//! File formats: CSV, JSON, Parquet, Arrow IPC, Avro, fixed-width text, spreadsheets, PostgreSQL's
//! binary `COPY` format, and plugin-defined formats.
//!
//! [`open_files`] decodes files into batches with the types of a contract, wherever a connector
//! found them. [`FormatWriter`] encodes batches; the same rows give the same bytes however they are
//! batched. Each format has one module with its reader and its writer. Readers share [`text`] for
//! record framing, [`convert`] for cells and [`typed`] for columnar files; writers share
//! [`encode`].
//!
//! # Example
//!
//! ```
//! use runi_io::source::{DataFile, ReadOptions, SourceSpec};
//! use runi_model::ir::{Compression, StorageFormat, DataLocation};
//! use std::path::Path;
//!
//! let content = bytes::Bytes::from(r#"{"city": "Lima"}"#);
//! let file = DataFile::fixed("cities.jsonl", content.len() as u64, content);
//! let location = DataLocation::new("cities.jsonl", StorageFormat::Json { compression: Compression::None });
//! let spec = SourceSpec::of("cities", &location, None, Path::new("."));
//!
//! let source = runi_formats::open_files(&spec, vec![file], &ReadOptions::default())?;
//! assert_eq!(source.schema.field(0).name(), "city");
//! # Ok::<(), runi_io::StorageError>(())
//! ```

pub mod avro;
mod concatenate;
pub mod convert;
mod csv;
mod detect;
pub mod encode;
mod fixed_width;
pub mod ipc;
pub mod json;
mod open;
pub mod parquet;
mod path_columns;
pub mod pgcopy;
pub mod plain;
pub mod plugin;
pub mod shapes;
#[cfg_attr(not(feature = "xlsx"), path = "sheet/disabled.rs")]
pub mod sheet;
mod struct_drift;
pub mod text;
pub mod typed;
pub mod uuids;
mod writer;

pub use open::open_files;
pub use writer::{FileEncoding, FormatWriter};
