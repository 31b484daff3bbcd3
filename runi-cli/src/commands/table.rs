//! `runi table`: inspects and maintains Delta tables, and masks stored rows.

mod mask;

use super::contract;
use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::interrupt::interrupt_flag;
use crate::render::text::{bytes, number, plural, table};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::{Args, Subcommand};
use runi_connectors::delta::{ExistingTable, MaintenanceTask, TableChange, TableVersion};
use runi_connectors::object::ObjectStores;
use runi_io::connector::OutputRedirect;
use runi_lang::workspace::WorkingCopy;
use runi_model::diagnostics::quoted_list;
use runi_model::ir::{DataLocation, StorageFormat, scheme};
use runi_model::scalar::Duration;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

#[derive(Debug, Subcommand)]
#[command(after_help = "Commands that modify a table do a dry run unless you pass `--yes`.")]
pub(crate) enum TableCommand {
    /// List the versions of a table
    History(HistoryArgs),
    /// Compact small files to speed up reads
    Compact(CompactArgs),
    /// Widen column types to match a contract
    Widen(WidenArgs),
    /// Apply the new masks of a scenario to its stored rows
    Mask(mask::TableMaskArgs),
    /// Delete the files of old versions
    Vacuum(VacuumArgs),
    /// Restore an earlier version
    Restore(TableRestoreArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi table history out/orders
  runi table history out/orders --last 100 --format json")]
pub(crate) struct HistoryArgs {
    /// Path or URL of a Delta table
    #[arg(value_name = "TABLE")]
    pub table: String,
    /// Number of versions to list, newest first
    #[arg(long, value_name = "N", default_value = "20")]
    pub last: NonZeroUsize,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

/// The arguments of the commands that change a table.
#[derive(Debug, Args)]
pub(crate) struct TaskArgs {
    /// Path or URL of a Delta table
    #[arg(value_name = "TABLE")]
    pub table: String,
    /// Apply the changes (default: dry run)
    #[arg(long)]
    pub yes: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The rows and their order in each partition stay the same.

Examples:
  runi table compact out/orders --yes")]
pub(crate) struct CompactArgs {
    #[command(flatten)]
    pub task: TaskArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
An incremental sink needs this after a contract field is widened, for example from int32 to \
int64. Rewrites all files.

Examples:
  runi table widen out/orders Order --yes")]
pub(crate) struct WidenArgs {
    #[command(flatten)]
    pub task: TaskArgs,
    /// Contract with the new types
    #[arg(value_name = "CONTRACT")]
    pub contract: String,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi table vacuum out/orders
  runi table vacuum out/orders --keep 30d --yes")]
pub(crate) struct VacuumArgs {
    #[command(flatten)]
    pub task: TaskArgs,
    /// Retention period (default: the table's setting, or 7d)
    #[arg(long, value_name = "TIME")]
    pub keep: Option<Duration>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The result is a new version with the old rows, so this can be undone too.

Examples:
  runi table restore out/orders --to 12 --yes")]
pub(crate) struct TableRestoreArgs {
    #[command(flatten)]
    pub task: TaskArgs,
    /// Version to restore, as listed by `runi table history`
    #[arg(long, value_name = "VERSION")]
    pub to: u64,
}

impl TableCommand {
    pub(super) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        match self {
            Self::History(args) => history(args, global, shell),
            Self::Compact(args) => change(&args.task, MaintenanceTask::Compact, global, shell),
            Self::Widen(args) => {
                let (workspace, report) = workspace::check(global)?;
                let entries = contract::select(&workspace, &report, Some(&args.contract))?;
                let Some(entry) = entries.first() else {
                    return Ok(Exit::Usage);
                };
                change(
                    &args.task,
                    MaintenanceTask::Widen(&entry.binding.contract),
                    global,
                    shell,
                )
            }
            Self::Mask(args) => mask::exec(args, global, shell),
            Self::Vacuum(args) => change(
                &args.task,
                MaintenanceTask::Vacuum(args.keep),
                global,
                shell,
            ),
            Self::Restore(args) => {
                change(&args.task, MaintenanceTask::Restore(args.to), global, shell)
            }
        }
    }
}

/// Opens a table in the selected environment. Outside of a workspace, only the environment
/// variables of the process configure the object stores.
fn open(path: &str, global: &GlobalArgs) -> Result<ExistingTable, CommandError> {
    let given = if scheme(path).is_some() {
        PathBuf::from(path)
    } else {
        global.directory().join(path)
    };

    let is_standalone = global.env.is_none() && WorkingCopy::find(global.directory()).is_none();
    let (root, stores, table) = if is_standalone {
        (
            global.directory().to_owned(),
            ObjectStores::default(),
            given,
        )
    } else {
        let root = workspace::root(global)?;
        let workspace = workspace::open(global)?;
        let stores = workspace::connector_settings(global, &workspace, &root).object_stores();
        // An environment must not change the tables of another one.
        let table = match runi_embed::output_redirect(&workspace) {
            Some(location) => redirect_table(&location, &given, &root),
            None => given,
        };
        (root, stores, table)
    };

    let not_a_table = || {
        let shown = table.strip_prefix(global.directory()).unwrap_or(&table);
        CommandError::usage(format!("`{}` is not a Delta table", shown.display())).suggest_path(
            &table,
            "name the directory that a sink with `type=delta` has as its `path`",
        )
    };
    let is_address = scheme(&table.to_string_lossy()).is_some();
    if !is_address && !table.join("_delta_log").is_dir() {
        return Err(not_a_table());
    }

    ExistingTable::try_open(&stores, &root, &table, interrupt_flag())?.ok_or_else(not_a_table)
}

/// Redirects a table into an environment's output location, unless it is already there.
fn redirect_table(location: &OutputRedirect, given: &Path, root: &Path) -> PathBuf {
    let inside = path_in_workspace(given, root)
        .unwrap_or_else(|| given.to_owned())
        .to_string_lossy()
        .replace('\\', "/");
    if Path::new(&*inside).starts_with(&location.path) {
        return given.to_owned();
    }
    let own = location
        .of(&DataLocation::new(
            inside.trim_start_matches("./"),
            StorageFormat::Delta,
        ))
        .path;
    if scheme(&own).is_some() {
        own.into()
    } else {
        root.join(own)
    }
}

/// A local path relative to the workspace. Links inside of the workspace are not resolved, because
/// runs redirect a path as it is declared.
fn path_in_workspace(path: &Path, root: &Path) -> Option<PathBuf> {
    if scheme(&path.to_string_lossy()).is_some() {
        return None;
    }

    let root = root.canonicalize().ok()?;
    let path = std::path::absolute(path).ok()?;
    let is_root = |ancestor: &&Path| ancestor.canonicalize().is_ok_and(|real| real == root);
    let inside = match path.ancestors().find(is_root) {
        Some(ancestor) => path.strip_prefix(ancestor).ok()?.to_owned(),
        None => path
            .canonicalize()
            .ok()?
            .strip_prefix(&root)
            .ok()?
            .to_owned(),
    };
    Some(inside)
}

fn history(args: &HistoryArgs, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let versions = open(&args.table, global)?.history(args.last.get())?;
    match args.format {
        DataFormat::Json => shell.print_json(&versions)?,
        DataFormat::Human => shell.print(&list(&versions)),
    }
    Ok(Exit::Ok)
}

fn list(versions: &[TableVersion]) -> String {
    let row = |version: &TableVersion| {
        vec![
            version.version.to_string(),
            version.written_at.clone().unwrap_or_default(),
            version.operation.clone().unwrap_or_default().to_lowercase(),
            version.rows.map(number).unwrap_or_default(),
            number(version.files_added),
            number(version.files_removed),
            version.run_id.clone().unwrap_or_default(),
        ]
    };

    let rows: Vec<_> = versions.iter().map(row).collect();
    table(
        &[
            "version",
            "written",
            "operation",
            "rows in new files",
            "new files",
            "removed files",
            "run",
        ],
        &[true, false, false, true, true, true, false],
        &rows,
    )
}

fn change(
    args: &TaskArgs,
    task: MaintenanceTask<'_>,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let table = open(&args.table, global)?;
    let change = if args.yes {
        table.execute(task)?
    } else {
        table.preview(task)?
    };

    if args.format == DataFormat::Json {
        shell.print_json(&change)?;
        return Ok(Exit::Ok);
    }

    let is_empty = change.is_empty();
    match describe(&args.table, task, &change) {
        (_, text) if is_empty => shell.note(&text),
        ([_, done], text) if args.yes => shell.status(StatusTone::Good, done, &text),
        ([planned, _], text) => shell.status(StatusTone::Note, planned, &text),
    }

    if let Some(first) = change.undone_runs.first() {
        let runs = plural(change.undone_runs.len() as u64, "run");
        shell.warn(&format!(
            "this undoes {runs}; `runi runs {first}` shows the first one"
        ));
    }
    if !is_empty && !args.yes {
        shell.help("add `--yes` to apply the changes");
    }
    Ok(Exit::Ok)
}

/// The status words for a dry run and a real run, and the text that follows them. If there is
/// nothing to do, the text is a full sentence.
fn describe(
    path: &str,
    task: MaintenanceTask<'_>,
    change: &TableChange,
) -> ([&'static str; 2], String) {
    let size = change
        .bytes_removed
        .map(|size| format!(" ({})", bytes(size)))
        .unwrap_or_default();
    let files = plural(change.files_removed, "file");
    let added = plural(change.files_added, "file");
    let is_empty = change.is_empty();

    let words = match task {
        MaintenanceTask::Compact => ["Would combine", "Combined"],
        MaintenanceTask::Widen(_) => ["Would widen", "Widened"],
        MaintenanceTask::Vacuum(_) => ["Would delete", "Deleted"],
        MaintenanceTask::Restore(_) => ["Would restore", "Restored"],
    };

    let text = match task {
        MaintenanceTask::Compact if is_empty => {
            format!("`{path}` has no small files to combine, and no deleted rows")
        }
        MaintenanceTask::Widen(contract) if is_empty => format!(
            "no column of `{path}` has a wider type in `{}`",
            contract.name
        ),
        MaintenanceTask::Vacuum(_) if is_empty => {
            format!("`{path}` has no files that only old versions need")
        }
        MaintenanceTask::Restore(version) if is_empty => {
            format!("`{path}` has the same files as version {version}")
        }
        MaintenanceTask::Compact => format!(
            "{files} of `{path}`{size} into {}",
            number(change.files_added)
        ),
        MaintenanceTask::Widen(contract) => {
            format!(
                "{} of `{path}` to the types of `{}`, in {files}{size}",
                quoted_list(&change.widened),
                contract.name
            )
        }
        MaintenanceTask::Vacuum(_) => format!("{files} of old versions of `{path}`{size}"),
        MaintenanceTask::Restore(version) => {
            format!(
                "version {version} of `{path}` in place of version {}; this removes {files} and \
                 brings back {added}",
                change.version
            )
        }
    };
    (words, text)
}
