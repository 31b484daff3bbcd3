//! Runs the tests that users write: goldens and `Examples:` tables.
//!
//! A test runs the real pipeline, but its sources read the rows of the test, its sinks are captured, and it writes no log and sends no
//! alert ([`capture`]). The result is compared with the expected rows ([`diff`]). [`view`] shows the rows of one step.

pub mod capture;
pub mod case;
pub mod coverage;
pub mod diff;
mod error;
mod example;
pub mod fill;
pub mod fingerprint;
mod golden;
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
pub use golden::Updates;
