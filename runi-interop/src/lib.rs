//! Imports contracts from other schema formats, and exports them.
//!
//! Nothing is lost silently: whatever a format or a contract cannot express is reported as a
//! [`ConversionLoss`] with its location. [`import::ImportFormat`] and [`export::ExportFormat`] link
//! to the specifications.
//!
//! # Example
//!
//! Convert a table definition to an Avro schema:
//!
//! ```
//! use runi_interop::{export, import};
//!
//! let input = import::ImportInput {
//!     name: "trade.sql",
//!     bytes: b"create table trade (id bigint not null, note text)",
//!     path: None,
//!     options: &Default::default(),
//! };
//! let contracts = import::import(import::ImportFormat::Sql, &input)?.contracts;
//! assert!(contracts[0].fields[0].is_required());
//!
//! let avro = export::export(export::ExportFormat::Avro, &contracts, &Default::default())?;
//! assert!(avro.files[0].text.contains("\"long\""));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Modules
//!
//! | Module | Contents |
//! |---|---|
//! | [`import`] | from ODCS, JSON Schema, Avro, Protobuf, SQL DDL, Go, Rust and data samples |
//! | [`discovery`] | from the tables and topics that a connector discovers |
//! | [`export`] | to ODCS, JSON Schema, Avro, Protobuf, SQL DDL, Arrow and Markdown |
//! | [`generate`] | regenerates contracts from source code, and keeps manual edits |
//! | [`dbt`] | converts a dbt project to a workspace |

mod annotate;
mod check;
mod comments;
mod compare;
pub mod dbt;
pub mod discovery;
mod document;
mod error;
pub mod export;
pub mod generate;
pub mod import;
mod loss;
mod names;
mod parts;
mod pattern;
mod sql;
mod text;

pub use annotate::annotate;
pub use error::{ExportError, ImportError};
pub use loss::{ConversionLoss, ImportNote, ImportedContracts};
pub use names::{contract_name, snake_case, table_contracts};
