//! Runs the tests of a workspace: `Examples:` tables (unit tests), goldens (snapshot tests) and
//! property tests on synthetic data.
//!
//! [`suite::TestSuite`] finds the tests. Each runs the real pipeline, except that its sources read
//! the test's rows, its sinks are captured, and it writes no run log and sends no alerts.
//!
//! # Example
//!
//! Expected cells are compared as values of the column's type, in any row order:
//!
//! ```
//! use arrow::array::{ArrayRef, Float64Array, RecordBatch};
//! use runi_test::diff::compare;
//! use runi_test::table::TestTable;
//! use std::sync::Arc;
//!
//! let prices: ArrayRef = Arc::new(Float64Array::from(vec![Some(1.5), None]));
//! let actual = RecordBatch::try_from_iter([("price", prices)])?;
//! let expected = TestTable::new(["price"], vec![vec![None], vec![Some("1.50".to_owned())]]);
//!
//! assert!(compare(&expected, &actual.schema(), &[actual])?.is_empty());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Modules
//!
//! | Module | Contents |
//! |---|---|
//! | [`suite`], [`case`], [`runs`], [`partition`] | test discovery, execution and sharding |
//! | [`capture`], [`view`] | runs a pipeline or one step in isolation |
//! | [`data_diff`] | compares the outputs of two versions on real data |
//! | [`labels`] | the sensitive columns of a location |
//! | [`table`], [`diff`], [`report`] | expected rows, their comparison, and the results |
//! | [`synth`], [`fill`] | generates rows and cells that satisfy a contract |
//! | [`properties`], [`coverage`], [`mutants`] | property tests, coverage and mutation testing |
//! | [`watch`], [`fingerprint`] | finds the tests that an edit affects |

pub mod capture;
pub mod case;
pub mod coverage;
pub mod data_diff;
pub mod diff;
mod error;
mod example;
pub mod fill;
pub mod fingerprint;
mod golden;
pub mod labels;
mod limits;
pub mod mutants;
mod parallel;
pub mod partition;
mod pipelines;
pub mod properties;
pub mod report;
mod rules;
pub mod runs;
pub mod suite;
pub mod synth;
mod synthetic;
pub mod table;
pub mod view;
pub mod watch;

pub use error::TestError;
pub use golden::GoldenUpdates;
