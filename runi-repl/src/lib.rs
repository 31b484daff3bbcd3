//! The shell behind `runi repl`, without a terminal.
//!
//! Each line becomes steps of a scenario. The compiler checks them, so they have types and privacy labels, and the engine runs them.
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
mod operations;
mod paths;
pub mod render;
mod rows;
mod select;
mod session;
mod tokens;

pub use catalog::Catalog;
pub use complete::Candidate;
pub use error::Error;
pub use export::Host;
pub use rows::PreviewRows;
pub use session::{Note, Output, ReplReply, Session};
pub use tokens::is_complete;
