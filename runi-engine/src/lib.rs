//! Executes compiled pipelines: batch runs, backfills and streams.
//!
//! The engine reads and writes through the connector traits of `runi-io`, and evaluates SQL with
//! `runi-sql`. The caller supplies the connectors.
//!
//! ```text
//! source → rules → steps → mask → sink → two-phase commit
//!            └───────┴──→ quarantine
//! ```
//!
//! - [`mod@run`] executes one pipeline or stream, and accounts for every row.
//! - [`status`] derives whether the outputs of a pipeline are fresh.
//! - [`runner`] executes the pipelines and intervals that are not, in dependency order and with
//!   retries.
//! - [`rules`], [`steps`], [`mask`] and [`quarantine`] implement the stages.
//! - [`labels`] finds the privacy labels of stored rows.
//! - [`replay`], [`erase`], [`decrypt`] and [`SourceProbe`] work on existing data.
//!
//! ```
//! use runi_engine::run::{RunOptions, run};
//! use runi_lang::workspace::Workspace;
//! use runi_sql::DataFusionEngine;
//! use std::fs;
//!
//! let directory = tempfile::tempdir()?;
//! let root = directory.path();
//! # fs::create_dir(root.join("contracts"))?;
//! # fs::create_dir(root.join("features"))?;
//! # fs::write(root.join("Runi.toml"), "[workspace]\nname = \"demo\"\n")?;
//! fs::write(root.join("in.csv"), "id\n1\n2\n")?;
//! fs::write(root.join("contracts/row.contract"), "Contract: Row\n  id int64\n")?;
//! fs::write(root.join("features/copy.dsl"), r#"Feature: Copy
//!
//! Scenario: Copy
//!   @source(type=csv, path="in.csv", contract=Row) as rows
//!   @sink(type=csv, path="out.csv")
//! "#)?;
//!
//! let mut workspace = Workspace::open(root, None)?;
//! workspace.check(|| DataFusionEngine::shared().clone())?;
//! let pipelines = workspace.pipelines(&**DataFusionEngine::shared(), &[])?;
//!
//! let options = RunOptions::new(root, "demo", runi_connectors::file_connectors());
//! assert_eq!(run(&pipelines[0], &options).record.rows_written(), 2);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod decrypt;
pub mod erase;
mod error;
pub mod labels;
pub mod lineage;
pub mod mask;
mod probe;
pub mod quarantine;
pub mod replay;
pub mod rules;
pub mod run;
pub mod runner;
pub mod status;
pub mod steps;

pub use error::EngineError;
pub use probe::SourceProbe;
