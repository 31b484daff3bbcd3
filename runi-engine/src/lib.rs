//! The engine of Runi, based on Apache DataFusion: it checks the types of SQL, reads sources, checks rows and writes sinks.
//!
//! No other crate depends on DataFusion. The modules, in the order in which a row passes them:
//!
//! ```text
//! source      splits files into records and decodes them
//! rules       checks every rule of a contract: one bit per rule and row
//! steps       applies row-level steps
//! run         drives all stages, executes `select`s and counts every row
//! quarantine  stores rejected rows with their reasons
//! mask, sink  masks rows, encodes them and publishes files atomically
//! plugin      exchanges rows with the functions, steps, formats and connectors of plugins
//! decrypt     reads an output with encrypted fields again
//! erase       removes the rows of a person from all outputs
//! replay      lets quarantined records go through their scenario again
//! probe       finds existing data that a changed contract would reject
//! record      writes the run log
//! intervals   notes beside the outputs which days are done
//! alerts      sends the alerts of a run
//! ```
//!
//! `run` runs one pipeline. `runner` runs several pipelines that may read each other's outputs. `run::follow` runs a stream.

pub mod decrypt;
pub mod erase;
mod error;
pub mod intervals;
pub mod mask;
mod probe;
pub mod quarantine;
pub mod replay;
pub mod rules;
pub mod run;
pub mod runner;
pub mod steps;

pub use error::EngineError;
pub use probe::SourceProbe;
