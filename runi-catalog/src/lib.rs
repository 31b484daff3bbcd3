//! The data catalog: datasets, lineage, health, and the dashboard pages that show them.
//!
//! - [`Catalog`] derives datasets and column-level lineage from compiled pipelines.
//! - [`summarize`] reduces a run to the bounded summary that a dataset's history keeps.
//! - [`RatedCatalog`] has the status of each dataset, with its root cause. The CLI, the metrics and
//!   the pages all use it.
//! - [`local`] derives that status from a workspace's run log, without a cluster.
//! - [`pages`] renders HTML, which a cluster or `runi dashboard` serves, or writes to files.
//! - [`web`] has the origin checks and security headers for serving those pages, and [`Action`]
//!   translates their forms to API requests.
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

mod action;
mod anomaly;
mod catalog;
mod intervals;
mod layout;
pub mod local;
mod metrics;
pub mod pages;
mod scenario;
mod status;
mod summary;
pub mod web;

pub use action::{Action, ActionForm};
pub use anomaly::{BASELINE_RUNS, find_anomalies};
pub use catalog::{Catalog, Dataset, DatasetColumn, DatasetWriter};
pub use intervals::{IntervalLedger, IntervalRange, IntervalState};
pub use scenario::CatalogScenario;
pub use status::{
    Allows, DatasetRow, DatasetStatus, Health, RatedCatalog, RunOutcomes, keeps_warning,
};
pub use summary::summarize;
