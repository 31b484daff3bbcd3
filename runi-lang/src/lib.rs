//! The Runi compiler: from a tree of files to checked contracts, pipelines and diagnostics.
//!
//! The modules, roughly in the order in which a file passes through them:
//!
//! ```text
//! syntax      bytes → lossless tree (never fails); no salsa, no SQL
//! ast         the contents of one file as plain values with source ranges
//! lower       tree → ast                                    one file alone
//! workspace   the files of a working copy; Runi.toml, environments; the check cache
//! db          salsa: inputs, summaries, the queries between files
//! check       the proofs: names, types, sink contracts, privacy, environment
//! select      scenario selectors
//! privacy     a report about sensitive fields and their processing
//! ide         what an editor asks: names, types, completions and edits, with unsaved texts
//! ```
//!
//! This crate neither runs pipelines nor prints. SQL is typed through [`runi_model::sql::SqlEngine`], which the engine crate implements.

pub mod ast;
pub mod check;
pub mod db;
pub mod ide;
pub mod lower;
pub mod privacy;
pub mod select;
pub mod syntax;
pub mod workspace;
