//! Imports contracts from other formats, and exports them.
//!
//! ```text
//! import   ODCS, JSON Schema, Avro, Protobuf, SQL DDL, Go and Rust sources, samples of data → contracts
//! export   contracts → ODCS, JSON Schema, Avro, Protobuf, SQL DDL, Arrow, Markdown
//! dbt      a dbt project → a workspace
//! ```
//!
//! Nothing is lost silently: everything that a format or a contract cannot express is a [`Loss`] with its location.

mod annotate;
mod check;
mod comments;
mod compare;
pub mod dbt;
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
pub use loss::{ImportNote, Imported, Loss};
pub use names::{contract_name, snake_case, table_contracts};
