//! Turns a compiled dbt project into a workspace.
//!
//! ```text
//! manifest, project      dbt's artifacts → resources with their settings
//! compiled               compiled SQL → the query of a full refresh
//! sql                    this query → Runi's SQL, with the types of its columns
//! build, tables, tests   resources → contracts and queries, each after those that it reads
//! warehouse              dbt's own tables, which stand in for what cannot be translated
//! scenario, examples     → feature files
//! workspace              → all files, which the compiler checks
//! ```
//!
//! Whatever is left out, or means something else afterwards, is a [`DbtFinding`].
//!
//! See the [dbt artifacts reference](https://docs.getdbt.com/reference/artifacts/dbt-artifacts).

mod build;
mod compiled;
mod data_tests;
mod examples;
mod external;
mod files;
mod manifest;
mod project;
mod report;
mod scenario;
mod snapshots;
mod sql;
mod tables;
mod warehouse;
mod workspace;

pub use report::{
    BlockingCause, DbtFinding, DbtImport, DbtRelation, DbtResourceKind, FindingEffect,
    ImportedResource, WarehouseTable,
};
pub use warehouse::CONNECTION;

use crate::ImportError;
use manifest::MANIFEST_FILE;
use serde::Serialize;
use std::path::Path;

/// The file that marks the root of a dbt project.
const PROJECT_FILE: &str = "dbt_project.yml";

/// The name of the format in errors.
const FORMAT: &str = "dbt";

/// The stack size of the import thread, in bytes. Queries and chains of models are traversed
/// recursively.
const STACK_BYTES: usize = 512 * 1024 * 1024;

/// The warehouse for which the SQL of a project is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DbtDialect {
    DuckDb,
    Postgres,
    Snowflake,
    BigQuery,
}

impl DbtDialect {
    pub const ALL: [Self; 4] = [
        Self::DuckDb,
        Self::Postgres,
        Self::Snowflake,
        Self::BigQuery,
    ];

    /// The name of the dbt adapter.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::DuckDb => "duckdb",
            Self::Postgres => "postgres",
            Self::Snowflake => "snowflake",
            Self::BigQuery => "bigquery",
        }
    }

    /// Finds a dialect by the name of its dbt adapter.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|dialect| dialect.name() == name)
    }

    /// The name in the workspace of a quoted or stored identifier. It is in lower case if a name
    /// without quotes would match it in the warehouse.
    fn stored_name(self, name: &str) -> String {
        let is_case_sensitive = match self {
            Self::Postgres => true,
            Self::Snowflake => name != name.to_uppercase(),
            Self::DuckDb | Self::BigQuery => false,
        };

        if is_case_sensitive {
            name.to_owned()
        } else {
            name.to_lowercase()
        }
    }

    /// Whether Runi's functions have the names and the arguments of this dialect's.
    fn shares_functions(self) -> bool {
        matches!(self, Self::DuckDb | Self::Postgres)
    }
}

/// Options of [`import`].
#[derive(Debug, Clone, Default)]
pub struct DbtImportOptions {
    /// The SQL dialect. Defaults to the adapter that has compiled the manifest.
    pub dialect: Option<DbtDialect>,
}

/// The directory to which the files of findings are relative. `path` is the argument of [`import`].
#[must_use]
pub fn project_directory(path: &Path) -> &Path {
    if path.is_dir() {
        return path;
    }

    let mut directories = path.ancestors().skip(1).map(|directory| {
        let is_current = directory.as_os_str().is_empty();
        if is_current {
            Path::new(".")
        } else {
            directory
        }
    });
    let project = directories
        .clone()
        .find(|directory| directory.join(PROJECT_FILE).is_file());
    project.or(directories.next()).unwrap_or(path)
}

/// Converts the project whose directory or `manifest.json` is at `path`. Runs none of its code,
/// reads no data outside it, and writes nothing.
///
/// # Errors
/// The manifest is missing, invalid, not compiled, or of an unknown version or adapter. Problems
/// with single resources are findings.
pub fn import(path: &Path, options: &DbtImportOptions) -> Result<DbtImport, ImportError> {
    let work = || {
        let mut findings = report::DbtFindings::default();
        let project = project::DbtProject::load(path, options, &mut findings)?;
        workspace::write(&project, &findings)
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn_scoped(scope, work);
        let thread = thread.map_err(|error| {
            ImportError::unreadable(FORMAT, format!("cannot start a thread: {error}"), None)
        })?;
        thread
            .join()
            .unwrap_or_else(|_| Err(ImportError::unreadable(FORMAT, "the import failed", None)))
    })
}
