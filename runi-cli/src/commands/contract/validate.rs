//! `runi contract validate`: checks contracts, or a data file against a contract.

use super::select;
use crate::cli::{DiagnosticFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::render::run;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use crate::{comparison, topics, workspace};
use clap::Args;
use runi_engine::EngineError;
use runi_engine::run::RunOutcome;
use runi_io::StorageError;
use runi_lang::check::{ContractEntry, validation};
use runi_lang::workspace::Workspace;
use runi_model::ir::{DataLocation, NodeKind, StorageFormat};
use runi_model::record::RunStatus;
use runi_test::labels::sensitive_columns;
use serde_json::json;
use std::ffi::OsStr;
use std::path::Path;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi contract validate
  runi contract validate OrderRaw --data data/orders.csv
  runi contract validate Order --connection shop --data sales.orders")]
pub(crate) struct ContractValidateArgs {
    /// Contract to check (default: all)
    #[arg(value_name = "CONTRACT")]
    pub name: Option<String>,
    /// Data file to check against the contract
    #[arg(long, value_name = "FILE", requires = "name")]
    pub data: Option<String>,
    /// Connection that holds the table or topic named by `--data`
    #[arg(long, value_name = "NAME", requires = "data")]
    pub connection: Option<String>,
    /// Secret with the key of an encrypted Parquet file
    #[arg(
        long,
        value_name = "SECRET",
        requires = "data",
        conflicts_with = "connection"
    )]
    pub file_key: Option<String>,
    /// String that represents null in a CSV file (repeatable)
    #[arg(long, value_name = "TOKEN")]
    pub null: Vec<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DiagnosticFormat::Human, value_name = "FORMAT")]
    pub format: DiagnosticFormat,
}

/// With `--data`, runs a pipeline that only reads the file under the contract.
pub(super) fn exec(
    args: &ContractValidateArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (workspace, mut report) = workspace::check(global)?;
    let entries = match &args.name {
        Some(name) => select(&workspace, &report, Some(name))?,
        None => workspace.contracts(),
    };
    report.diagnostics.retain(|diagnostic| {
        diagnostic.span.path.ends_with(".contract")
            && (args.name.is_none()
                || entries
                    .iter()
                    .any(|entry| *entry.path == *diagnostic.span.path))
    });

    // With `--data`, the JSON output is one document with diagnostics and the run.
    let combined_json = args.format == DiagnosticFormat::Json && args.data.is_some();
    if !combined_json {
        workspace::print_diagnostics(
            &report,
            args.format,
            &comparison::prefix(&workspace::root(global)?),
            shell,
        );
    }

    let exit = workspace::exit_code(&report, false);
    let (Some(data), Some(entry)) = (&args.data, entries.first()) else {
        if exit == Exit::Ok && args.format == DiagnosticFormat::Human {
            shell.status(
                StatusTone::Good,
                "Checked",
                &plural(entries.len() as u64, "contract"),
            );
        }
        return Ok(exit);
    };

    if exit != Exit::Ok {
        if combined_json {
            shell.print_json(
                &json!({ "diagnostics": workspace::diagnostics_json(&report), "run": null }),
            )?;
        }
        return Ok(exit);
    }

    let mut location = match &args.connection {
        Some(connection) if topics::has_connection(&workspace, connection) => topics::location(
            &workspace::connector_settings(global, &workspace, &workspace::root(global)?).kafka(),
            connection,
            data,
        )?,
        Some(connection) => table(&workspace, connection, data)?,
        None => match shaped_source(&workspace, &entry.binding.contract.name, data)
            .filter(|_| args.file_key.is_none())
        {
            Some(source) => {
                let path = workspace::data_path(global, data)?;
                DataLocation {
                    path: path.to_string_lossy().replace('\\', "/"),
                    ..source
                }
            }
            None => workspace::data_location(global, data, args.file_key.as_ref())?,
        },
    };

    if !args.null.is_empty() {
        let StorageFormat::Csv(csv) = &mut location.format else {
            return Err(CommandError::ignored_flag("--null", "CSV files"));
        };
        csv.nulls.clone_from(&args.null);
    }

    let outcome = validate(&workspace, entry, location, data, global)?;
    match args.format {
        DiagnosticFormat::Json => {
            shell.print_json(&json!({
                "diagnostics": workspace::diagnostics_json(&report),
                "run": outcome.record,
            }))?;
        }
        DiagnosticFormat::Sarif | DiagnosticFormat::Github => {
            shell.message(&run::to_text(&outcome.record))
        }
        DiagnosticFormat::Human | DiagnosticFormat::Concise => {
            shell.print(&run::to_text(&outcome.record))
        }
    }

    if let Some(error) = outcome.error {
        return Err(error.into());
    }
    Ok(if outcome.record.status == RunStatus::Succeeded {
        Exit::Ok
    } else {
        Exit::Problems
    })
}

/// Reads the data under the contract. Messages hide the sensitive columns of the location, even if
/// the contract does not label them.
fn validate(
    workspace: &Workspace,
    entry: &ContractEntry,
    location: DataLocation,
    data: &str,
    global: &GlobalArgs,
) -> Result<RunOutcome, CommandError> {
    let mut options = workspace::run_options(global, workspace, &workspace::root(global)?, &[]);
    options.recorded = false;

    // If the stored labels are unknown, any field may have one.
    let contract = &entry.binding.contract;
    let labeled = sensitive_columns(workspace, &location, Some(contract), &options);
    let labeled = labeled.unwrap_or_else(|_| {
        let fields = contract.fields.iter();
        fields.map(|field| field.name.clone()).collect()
    });

    let mut pipeline = validation(entry, location, data, &workspace.environment().name);
    for node in &mut pipeline.nodes {
        node.sensitive.extend(labeled.iter().cloned());
    }
    Ok(runi_engine::run::run(&pipeline, &options))
}

/// The location of a source that reads such a file with this contract, if it has options that the
/// file name does not imply, such as a sheet or an encoding.
fn shaped_source(workspace: &Workspace, contract: &str, data: &str) -> Option<DataLocation> {
    let pipelines = workspace.pipelines(&*workspace::engine(), &[]).ok()?;
    let sources = pipelines
        .iter()
        .flat_map(|pipeline| &pipeline.nodes)
        .filter_map(|node| match &node.kind {
            NodeKind::Source(source)
                if source
                    .contract
                    .as_ref()
                    .is_some_and(|binding| binding.contract.name == contract) =>
            {
                Some(&source.location)
            }
            _ => None,
        });

    let extension = |path: &str| Path::new(path).extension().map(OsStr::to_owned);
    let fits = |source: &&DataLocation| {
        source.format.record_format().has_file(data) || extension(&source.path) == extension(data)
    };
    // Prefer a source that reads this exact file.
    sources
        .filter(fits)
        .min_by_key(|source| !Path::new(data).ends_with(&source.path))
        .filter(|source| source.is_shaped())
        .cloned()
}

fn table(
    workspace: &Workspace,
    connection: &str,
    name: &str,
) -> Result<DataLocation, CommandError> {
    let missing = || {
        EngineError::Storage(StorageError::NoConnection {
            connection: connection.to_owned(),
        })
    };
    let found = workspace
        .environment()
        .connections
        .get(connection)
        .ok_or_else(missing)?;
    let location = DataLocation::in_database(&found.url, connection, name);
    location.ok_or_else(|| {
        CommandError::usage(format!("`{name}` is not a valid table name"))
            .hint("write `name` or `schema.name`; a part with a dot needs double quotes, as in SQL")
    })
}
