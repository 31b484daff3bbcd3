//! The Runi compiler: from a tree of files to checked contracts, pipelines and diagnostics.
//!
//! [`workspace::Workspace`] is the entry point. It parses each file into a lossless [rowan] tree,
//! and checks names, types and privacy labels incrementally with [salsa]. Mistakes in the input are
//! returned as diagnostics, not as errors. The compiler neither runs pipelines nor prints, and it
//! types SQL through [`runi_model::sql::SqlEngine`].
//!
//! [rowan]: https://docs.rs/rowan
//! [salsa]: https://salsa-rs.github.io/salsa/
//!
//! # Example
//!
//! A single file can be parsed and lowered without a workspace:
//!
//! ```
//! use runi_lang::lower;
//! use runi_lang::syntax::{FileKind, parse};
//!
//! let text = "Contract: Trade\n  id  string  @required\n";
//! let tree = parse(text, FileKind::Contract);
//! let (file, diagnostics) = lower::contracts("contracts/trade.contract", &tree);
//!
//! assert_eq!(tree.syntax().text(), text);
//! assert!(diagnostics.is_empty());
//! assert!(file.contracts[0].fields[0].is_required());
//! ```
//!
//! # Modules
//!
//! | Module | Contents |
//! |---|---|
//! | [`syntax`] | the lexer, the parser and the formatter |
//! | [`ast`], [`lower`] | one file as plain values with source ranges |
//! | [`workspace`] | file discovery, `Runi.toml`, environments and the check cache |
//! | [`db`] | the incremental queries between files |
//! | [`check`] | name resolution, type checking and the privacy proof |
//! | [`select`] | scenario selectors |
//! | [`privacy`] | the report on sensitive fields |
//! | [`ide`] | hover, completion, references and rename for editors |

pub mod ast;
pub mod check;
pub mod db;
pub mod ide;
pub mod lower;
pub mod privacy;
pub mod select;
pub mod syntax;
pub mod workspace;
