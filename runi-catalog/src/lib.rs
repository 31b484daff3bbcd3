//! The data catalog: datasets, lineage, health, and the dashboard pages that show them.
//!
//! - [`Catalog`] derives datasets and column-level lineage from compiled pipelines.
//! - [`summarize`] reduces a run to the bounded summary that a dataset's history keeps.
//! - [`Health`] rates a dataset by its latest runs.
//! - [`pages`] renders HTML, which a cluster serves and `runi dashboard --out` writes to files.
//! - [`web`] has the origin checks and security headers for serving those pages.
//!
//! # Example
//!
//! ```
//! use runi_api::v1::Run;
//! use runi_api::v1::run::State;
//!
//! let run = Run {
//!     scenario: "load-orders".to_owned(),
//!     state: State::Failed.into(),
//!     ..Default::default()
//! };
//!
//! // A run that failed before it wrote a record has no row counts.
//! let summary = runi_catalog::summarize(&run);
//! assert_eq!((summary.state(), summary.rows_read), (State::Failed, 0));
//! ```

mod catalog;
mod health;
pub mod pages;
mod summary;
pub mod web;

pub use catalog::{Catalog, Dataset, DatasetColumn, DatasetWriter};
pub use health::{Health, RunOutcomes};
pub use summary::summarize;
