//! Errors with MySQL, SQLite and DuckDB while a pipeline runs.

codes! {
    /// The `duckdb` binary is not installed.
    NO_DUCKDB = "E2001", "no-duckdb", Error;
}
