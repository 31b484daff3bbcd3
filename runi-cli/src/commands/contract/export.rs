//! `runi contract export`: converts contracts to another format.

use super::{parse_format, select};
use crate::cli::values::ArgValueError;
use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::files;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_interop::export::{ExportFormat, ExportOptions, export};
use serde_json::{Value, json};
use std::path::Path;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "\
Formats: odcs, json-schema, avro, protobuf, sql, arrow, markdown.

Examples:
  runi contract export OrderRaw --to odcs
  runi contract export --to avro --out schemas
  runi contract export OrderRaw --to sql --dialect postgres")]
pub(crate) struct ContractExportArgs {
    /// Contracts to export (default: all)
    #[arg(value_name = "CONTRACT")]
    pub names: Vec<String>,
    /// Format to export to
    #[arg(long, value_name = "FORMAT", value_parser = export_format)]
    pub to: ExportFormat,
    /// SQL dialect: postgres, snowflake, bigquery, …
    #[arg(long, value_name = "NAME")]
    pub dialect: Option<String>,
    /// Output directory; `-` prints the files (default for a single file)
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &ContractExportArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (workspace, report) = workspace::check(global)?;
    let mut entries = Vec::new();
    if args.names.is_empty() {
        entries = select(&workspace, &report, None)?;
    }
    for name in &args.names {
        entries.extend(select(&workspace, &report, Some(name))?);
    }

    // The export of a contract with errors would be incomplete.
    let mut errors = report
        .diagnostics
        .iter()
        .filter(|diagnostic| diagnostic.is_error());
    if let Some(error) =
        errors.find(|error| entries.iter().any(|entry| *entry.path == *error.span.path))
    {
        return Err(CommandError::problems(format!(
            "`{}` has errors, so nothing was exported",
            error.span.path
        ))
        .hint("`runi check` shows them"));
    }

    let contracts: Vec<_> = entries
        .iter()
        .map(|entry| entry.binding.contract.clone())
        .collect();
    let exported = export(
        args.to,
        &contracts,
        &ExportOptions {
            dialect: args.dialect.clone(),
        },
    )?;

    let to_stdout = match args.out.as_deref() {
        Some(out) => out == Path::new("-"),
        None => exported.files.len() == 1,
    };
    if let Some(folder) = args.out.as_deref().filter(|_| !to_stdout) {
        let folder = global.directory().join(folder);
        for file in &exported.files {
            let path = folder.join(&file.name);
            files::write(&path, &file.text)?;
            shell.status(StatusTone::Good, "Exported", &path.display().to_string());
        }
    }

    if args.format == DataFormat::Json {
        let files: Vec<Value> = exported
            .files
            .iter()
            .map(|file| json!({ "name": file.name, "text": file.text }))
            .collect();
        shell.print_json(&json!({ "files": files, "losses": exported.losses }))?;
        return Ok(Exit::Ok);
    }

    if args.out.is_none() && !to_stdout {
        return Err(
            CommandError::usage(format!("the export has {} files", exported.files.len()))
                .hint("write them with `--out DIR`, or print them with `--out -`"),
        );
    }
    if to_stdout {
        for file in &exported.files {
            shell.print(&file.text);
        }
    }

    for loss in &exported.losses {
        shell.warn(&format!("not exported: {loss}"));
    }
    Ok(Exit::Ok)
}

fn export_format(text: &str) -> Result<ExportFormat, ArgValueError> {
    parse_format(text, ExportFormat::ALL, ExportFormat::name)
}
