//! The shell behind `runi repl`, independent of any terminal.
//!
//! A [`ReplSession`] evaluates SQL, data-frame operations and [jq]-style paths over the tables of a
//! [`ReplCatalog`]. Each line is lowered to scenario steps, so the compiler gives it types and
//! privacy labels before the engine runs it, and a session can be exported as a scenario.
//!
//! [jq]: https://jqlang.org/manual/
//!
//! # Example
//!
//! ```
//! use runi_repl::{ReplSession, is_complete, render};
//! use std::sync::atomic::AtomicBool;
//!
//! /// The first rows of the line that the user is typing, as a table of at most 80 columns.
//! fn live_preview(session: &ReplSession, line: &str) -> Option<Vec<String>> {
//!     let rows = session.preview(line, 5, &AtomicBool::new(false))?;
//!     Some(render::table(&rows, Some(80)).0)
//! }
//!
//! // A line editor keeps reading until the input is complete.
//! assert!(!is_complete("trades | filter (price > 10"));
//! assert!(is_complete("trades | filter (price > 10)"));
//! ```
//!
//! # Modules
//!
//! ```text
//! tokens                  splits a line
//! operations, paths       lower data-frame operations and jq-style paths to a `select`
//! chain                   compiles the steps, and connects them with the tables of the catalog
//! rows                    runs them until there are enough rows
//! export                  writes them as a scenario, and checks it
//! ```

mod catalog;
mod chain;
mod commands;
mod complete;
mod error;
mod export;
pub mod history;
mod join_keys;
mod operations;
mod paths;
pub mod render;
mod rows;
mod select;
mod session;
mod tokens;
mod trace;

pub use catalog::ReplCatalog;
pub use complete::CompletionCandidate;
pub use error::ReplError;
pub use export::ExportHost;
pub use rows::PreviewRows;
pub use session::{ReplOutput, ReplReply, ReplSession, ReplyNote};
pub use tokens::{continues_with, is_complete};
pub use trace::{RowTrace, TraceError, TracedRows, trace_rows};
