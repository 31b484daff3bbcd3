//! Turns a dbt project into a workspace, without dbt and without a warehouse.
//!
//! ```text
//! project, properties   files → resources with their settings
//! jinja                 a template → the SQL of the warehouse
//! sql                   this SQL → Runi's SQL, with the types of its columns
//! build, tables, tests  resources → contracts and queries, each after those that it reads
//! scenario, examples    → feature files
//! workspace             → all files, which the compiler checks
//! ```
//!
//! Whatever is left out, or means something else afterwards, is a [`DbtFinding`].
//!
//! See the [dbt project reference](https://docs.getdbt.com/reference/dbt_project.yml).

mod build;
mod examples;
mod external;
mod files;
mod jinja;
mod project;
mod properties;
mod report;
mod scenario;
mod sql;
mod tables;
mod tests;
mod workspace;

pub use report::{DbtFinding, DbtImport, DbtResourceKind, FindingEffect, ImportedResource};

use crate::ImportError;
use serde::Serialize;
use std::path::Path;

/// The file that marks the root of a dbt project.
pub const PROJECT_FILE: &str = "dbt_project.yml";

/// The name of the format in errors.
const FORMAT: &str = "dbt";

/// The stack size of the import thread, in bytes. Macros, queries and chains of models are
/// traversed recursively.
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
}

/// Options of [`import`].
#[derive(Debug, Clone, Default)]
pub struct DbtImportOptions {
    /// The SQL dialect. Defaults to the adapter of the profile in the project directory.
    pub dialect: Option<DbtDialect>,
    /// Overrides of project variables: names, and values in YAML.
    pub variables: Vec<(String, String)>,
}

/// Reads the project in `directory`, and nothing outside it. Writes nothing.
///
/// # Errors
/// `dbt_project.yml` cannot be read. Problems in other files are findings.
pub fn import(directory: &Path, options: &DbtImportOptions) -> Result<DbtImport, ImportError> {
    let work = || {
        let mut findings = report::DbtFindings::default();
        let project = project::DbtProject::load(directory, options, &mut findings)?;
        workspace::write(build::ResourceBuilder::run(&project, findings))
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
