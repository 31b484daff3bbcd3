//! `runi import dbt --compare`: computes the datasets of the workspace, and compares them with the
//! tables that dbt has built.

use crate::cli::{DataFormat, GlobalArgs};
use crate::commands::run::enforce_shutdown_timeout;
use crate::comparison::SAMPLES;
use crate::error::CommandError;
use crate::interrupt::interrupt_flag;
use crate::render::diff::dataset_text;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use runi_interop::dbt::{CONNECTION, DbtImport, DbtRelation, DbtResourceKind};
use runi_lang::workspace::Workspace;
use runi_model::data_diff::{DataDiff, UncomparedDataset};
use runi_model::ir::{DataLocation, DatabaseSystem, Pipeline, VALID_FROM, VALID_TO};
use runi_test::data_diff::{Baseline, StoredTable, WorkspaceVersion, compare_with_baselines};
use std::path::Path;
use std::sync::Arc;

/// The columns of a snapshot that depend on when it ran.
const SNAPSHOT_COLUMNS: &[&str] = &[
    "dbt_scd_id",
    "dbt_updated_at",
    "dbt_valid_from",
    "dbt_valid_to",
    VALID_FROM,
    VALID_TO,
];

/// Compares the workspace in `root` with the warehouse, whose tables count as the old version.
pub(super) fn compare(
    import: &DbtImport,
    root: &Path,
    format: DataFormat,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<DataDiff, CommandError> {
    let global = &GlobalArgs {
        directory: Some(root.to_owned()),
        ..global.clone()
    };
    let (workspace, pipelines) = workspace::select_pipelines(global, &[], format, shell)?;

    let (mut baselines, mut missing) = (Vec::new(), Vec::new());
    for relation in &import.relations {
        match baseline(relation, &workspace) {
            Some(baseline) => baselines.push(baseline),
            None => missing.push(UncomparedDataset {
                name: relation.dataset.clone(),
                reason: "dbt's catalog does not have its table".to_owned(),
                is_regression: false,
            }),
        }
    }
    if baselines.is_empty() {
        return Err(
            CommandError::problems("dbt's catalog has no table that Runi can connect to").hint(
                "run `dbt build` and `dbt docs generate` with DuckDB, PostgreSQL or Snowflake",
            ),
        );
    }

    let mut options =
        workspace::run_options(global, &workspace, &workspace::root(global)?, &pipelines);
    options.interrupt = interrupt_flag();
    enforce_shutdown_timeout(Arc::clone(&options.interrupt));

    let version = WorkspaceVersion {
        workspace: &workspace,
        pipelines: &pipelines,
        options,
    };
    let mut announce =
        |pipeline: &Pipeline| shell.status(StatusTone::Note, "Running", &pipeline.slug);
    let mut diff =
        compare_with_baselines(&version, &baselines, usize::from(SAMPLES), &mut announce)?;
    diff.uncompared.append(&mut missing);

    if format == DataFormat::Human {
        print_differences(&diff, shell);
    }
    let equal = diff.datasets.len() - diff.changed().count();
    let tone = if is_equal(&diff) {
        StatusTone::Good
    } else {
        StatusTone::Bad
    };
    let total = plural(
        (diff.datasets.len() + diff.uncompared.len()) as u64,
        "table",
    );
    shell.status(
        tone,
        "Compared",
        &format!("{equal} of {total} equal those of dbt"),
    );
    Ok(diff)
}

pub(super) fn is_equal(diff: &DataDiff) -> bool {
    diff.uncompared.is_empty() && diff.changed().next().is_none()
}

fn baseline(relation: &DbtRelation, workspace: &Workspace) -> Option<Baseline> {
    let table = relation.warehouse_table.as_ref()?;
    let location = match &table.file {
        Some(file) => DataLocation::in_file(DatabaseSystem::DuckDb, file, &table.table)?,
        None => {
            let connection = workspace.environment().connections.get(CONNECTION)?;
            DataLocation::in_database(&connection.url, CONNECTION, &table.table)?
        }
    };

    Some(Baseline {
        dataset: relation.dataset.clone(),
        table: StoredTable {
            location,
            schema: table.schema.clone(),
            renames: table.renames.clone(),
        },
        excluded_columns: match relation.kind {
            DbtResourceKind::Snapshot => SNAPSHOT_COLUMNS,
            _ => &[],
        },
    })
}

fn print_differences(diff: &DataDiff, shell: &Shell) {
    for dataset in diff.changed() {
        shell.print(&dataset_text(&format!("× {}", dataset.name), dataset));
    }
    for dataset in &diff.uncompared {
        shell.print(&format!(
            "  × {}: not compared: {}",
            dataset.name, dataset.reason
        ));
    }

    if diff.changed().next().is_some() {
        shell.note(
            "dbt's values come first. Runi computes a first load, so incremental models and snapshots \
             lack the rows of dbt's earlier runs. Two runs of dbt also differ where SQL uses the \
             current time, the times of a `check` snapshot, or an order with ties",
        );
    }
}
