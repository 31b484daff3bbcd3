//! Errors with databases while a pipeline runs.

codes! {
    /// The `duckdb` binary is not installed.
    NO_DUCKDB = "E2001", "no-duckdb", Error;
    /// The ADBC driver of a connection is not installed, or cannot be loaded.
    NO_ADBC_DRIVER = "E2002", "no-adbc-driver", Error;
}
