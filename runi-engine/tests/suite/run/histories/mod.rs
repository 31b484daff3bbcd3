//! A model-based test of incremental loads.
//!
//! A history is a random sequence of source changes, runs, crashes, edits and changes by other
//! tools. It often follows the commands that errors and warnings suggest. After each step:
//!
//! - each table has the rows of an in-memory model, also if Runi has skipped a run as fresh;
//! - a command has only failed if the history explains its error, and has then changed nothing;
//! - a suggested command has resolved the error that suggested it.
//!
//! `generator` chooses the `steps` for a `workload`. `history` takes them in a `workspace` and in
//! the `model`, and `soak` shrinks and reports the histories that fail. `CONTRIBUTING.md` describes
//! the variables. The tests marked `#[ignore]` are run by `tests/oracles/databases/test_histories.py`.

mod crash;
mod generator;
mod history;
mod model;
mod regressions;
mod report;
mod scenarios;
mod soak;
mod sources;
mod steps;
mod suggestions;
mod target;
mod workload;
mod workspace;

use soak::check_histories;
use workload::Storage;

#[test]
fn delta() {
    check_histories(Storage::Delta);
}

#[test]
fn sqlite() {
    check_histories(Storage::Sqlite);
}

#[test]
fn parquet_partitions() {
    check_histories(Storage::Parquet);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn postgres() {
    check_histories(Storage::Postgres);
}

#[test]
#[ignore = "needs MariaDB"]
fn mariadb() {
    check_histories(Storage::MariaDb);
}

#[test]
#[ignore = "needs the DuckDB CLI"]
fn duckdb() {
    check_histories(Storage::DuckDb);
}
