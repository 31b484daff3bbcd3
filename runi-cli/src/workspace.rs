//! Opens and checks the workspace, selects scenarios, and prints diagnostics. Most commands begin
//! with this.

use crate::cli::{DataFormat, DiagnosticFormat, GlobalArgs};
use crate::comparison;
use crate::error::{CommandError, Exit};
use crate::render::diagnostic;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use runi_connectors::ConnectorSettings;
use runi_connectors::adbc::DriverHost;
use runi_embed::HostContext;
use runi_engine::run::RunOptions;
use runi_io::connector::Connectors;
use runi_io::secret::SecretOrigins;
use runi_lang::workspace::{
    CheckReport, MissingRequirements, OpenError, RunnableScenarios, WorkingCopy, Workspace,
};
use runi_model::diagnostic::{Severity, render};
use runi_model::diagnostics::workspace::{MISPLACED_FILE, UNREADABLE_FILE};
use runi_model::ir::{DataLocation, Pipeline, StorageFormat};
use runi_model::sql::SqlEngine;
use runi_sql::DataFusionEngine;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The workspace root, which contains `Runi.toml`. An artifact runs in the working directory, which
/// need not have one, and later commands find its runs there.
pub(crate) fn root(global: &GlobalArgs) -> Result<PathBuf, CommandError> {
    let start = existing_directory(global)?;
    if global.files.is_some() {
        return std::path::absolute(start).map_err(CommandError::io("use", start));
    }
    let has_runs =
        |start: &&Path| runi_state::readable_path(start, "runs").is_ok_and(|runs| runs.is_dir());
    let found =
        WorkingCopy::find(start).or_else(|| Some(start).filter(has_runs).map(Path::to_path_buf));
    found.ok_or_else(|| OpenError::NotAWorkspace(start.to_owned()).into())
}

fn existing_directory(global: &GlobalArgs) -> Result<&Path, CommandError> {
    let start = global.directory();
    if start.is_dir() {
        Ok(start)
    } else {
        let error = CommandError::usage(format!("`{}` is not a directory", start.display()));
        Err(error.suggest_path(start, "pass the directory of a workspace to `-C`"))
    }
}

/// The SQL engine, which is created on first use.
pub(crate) fn engine() -> Arc<dyn SqlEngine> {
    Arc::<DataFusionEngine>::clone(DataFusionEngine::shared())
}

/// Opens the workspace in the selected environment.
pub(crate) fn open(global: &GlobalArgs) -> Result<Workspace, CommandError> {
    Ok(match &global.files {
        Some(files) => Workspace::with_tree(Arc::clone(files), global.env.as_deref())?,
        None => Workspace::open(existing_directory(global)?, global.env.as_deref())?,
    })
}

/// Opens the workspace in the selected environment, and checks it.
pub(crate) fn check(global: &GlobalArgs) -> Result<(Workspace, CheckReport), CommandError> {
    let mut workspace = open(global)?;
    if !global.variables.is_empty() {
        workspace = workspace.with_variables(global.variables.clone())?;
    }
    let mut workspace = workspace.at_time(comparison::now());
    let report = workspace.check(engine)?;
    Ok((workspace, report))
}

/// The pipelines of the selected scenarios, in execution order. If one of them has errors, prints
/// them and fails. Their data may be missing.
pub(crate) fn select_pipelines(
    global: &GlobalArgs,
    selectors: &[String],
    error_format: DataFormat,
    shell: &Shell,
) -> Result<(Workspace, Vec<Pipeline>), CommandError> {
    let (workspace, selected) = select(
        global,
        selectors,
        MissingRequirements::Allow,
        error_format,
        shell,
    )?;
    if selected.is_ready() {
        Ok((workspace, selected.pipelines))
    } else {
        Err(CommandError::reported(Exit::for_errors(&selected.errors)))
    }
}

/// Selects the scenarios to run, and prints any errors. As JSON, they go to stdout as one object,
/// so that scripts always get a single document.
pub(crate) fn select(
    global: &GlobalArgs,
    selectors: &[String],
    missing: MissingRequirements,
    error_format: DataFormat,
    shell: &Shell,
) -> Result<(Workspace, RunnableScenarios), CommandError> {
    let (workspace, mut report) = check(global)?;
    let mut selected = workspace.runnable(&*engine(), &report, selectors, missing)?;
    // A cluster gives each scenario its own slice, and that includes materialized steps.
    if let (Some(_), [slug]) = (&global.slice, selectors) {
        let is_own = |pipeline: &Pipeline| pipeline.slug == *slug || !pipeline.stores_step();
        selected.pipelines.retain(is_own);
    }

    if !selected.is_ready() {
        report.diagnostics.clone_from(&selected.errors);
        if error_format == DataFormat::Json {
            shell.print_json(&serde_json::json!({ "diagnostics": diagnostics_json(&report) }))?;
        } else {
            print_diagnostics(&report, DiagnosticFormat::Human, "", shell);
        }
        shell.status(
            StatusTone::Bad,
            "Stopped",
            "before any scenario was run; `runi check` shows all problems",
        );
        return Ok((workspace, selected));
    }

    for draft in &selected.drafts {
        shell.note(&format!(
            "`{draft}` has no sources and no sinks yet, so there is nothing to run"
        ));
    }

    if workspace.scenarios().next().is_none() {
        // The scenarios may be in files outside of the configured directories. Show the warnings
        // about those.
        report
            .diagnostics
            .retain(|diagnostic| diagnostic.code == MISPLACED_FILE.id);
        print_diagnostics(&report, DiagnosticFormat::Human, "", shell);
        shell.warn("the workspace has no scenarios; add a `*.dsl` file in `features/`");
    }
    Ok((workspace, selected))
}

/// Lists the warnings of the selected scenarios, because they often explain a wrong result.
pub(crate) fn print_warnings(
    global: &GlobalArgs,
    workspace: &Workspace,
    selected: &RunnableScenarios,
    shell: &Shell,
) {
    const MAX_LISTED: usize = 5;

    // Whoever runs an artifact cannot correct its code.
    let is_artifact = global.files.is_some();
    let warnings = &selected.warnings;
    if is_artifact || warnings.is_empty() || selected.pipelines.is_empty() {
        return;
    }

    let (listed, others) = warnings.split_at(warnings.len().min(MAX_LISTED));
    let paths = listed.iter().map(|warning| &warning.span.path);
    let sources: render::SourceTexts = paths
        .filter_map(|path| Some((path.clone(), workspace.text(path)?)))
        .collect();
    shell.message(render::concise(listed, &sources).trim_end());

    if others.is_empty() {
        shell.help("`runi check` shows the details");
    } else {
        let more = plural(others.len() as u64, "more warning");
        shell.help(&format!("`runi check` shows the details, and {more}"));
    }
}

/// What this process contributes to its runs.
fn host_context(global: &GlobalArgs) -> HostContext {
    match &global.slice {
        // A slice cannot start programs, and its agent already survives its crash.
        Some(slice) => HostContext {
            secrets: slice.secrets.clone(),
            driver_host: DriverHost::InProcess,
        },
        None => HostContext {
            secrets: BTreeMap::new(),
            driver_host: driver_host(),
        },
    }
}

/// Resolves secret references to their origins in the selected environment.
pub(crate) fn secrets<'a>(
    global: &GlobalArgs,
    workspace: &Workspace,
    references: impl IntoIterator<Item = &'a String>,
) -> SecretOrigins {
    host_context(global).secret_origins(workspace, references)
}

/// See [`HostContext::run_options`].
pub(crate) fn run_options(
    global: &GlobalArgs,
    workspace: &Workspace,
    root: &Path,
    pipelines: &[Pipeline],
) -> RunOptions {
    host_context(global).run_options(workspace, root, pipelines)
}

/// The connectors for the selected environment.
pub(crate) fn connectors(global: &GlobalArgs, workspace: &Workspace, root: &Path) -> Connectors {
    host_context(global).connectors(workspace, root)
}

/// The connections, plugins and secrets of the selected environment.
pub(crate) fn connector_settings(
    global: &GlobalArgs,
    workspace: &Workspace,
    root: &Path,
) -> ConnectorSettings {
    host_context(global).connector_settings(workspace, root)
}

/// Loads ADBC drivers in child processes of this program.
pub(crate) fn driver_host() -> DriverHost {
    std::env::current_exe().map_or(DriverHost::InProcess, DriverHost::Program)
}

/// The absolute path of a local data file or table directory that an argument names.
pub(crate) fn data_path(global: &GlobalArgs, data: &str) -> Result<PathBuf, CommandError> {
    crate::files::require_local(data)?;
    std::path::absolute(global.directory().join(data)).map_err(CommandError::io("use", data))
}

/// Detects the location and format of a data file or table directory. `key` references the secret
/// that encrypts the file.
pub(crate) fn data_location(
    global: &GlobalArgs,
    data: &str,
    key: Option<&String>,
) -> Result<DataLocation, CommandError> {
    let path = data_path(global, data)?;
    let text = path.to_string_lossy().replace('\\', "/");
    let location = match crate::database_tables::table_in_file(&text)
        .or_else(|| DataLocation::from_path(&*text))
    {
        Some(location) => location,
        None if path.is_dir() => DataLocation::new(text, StorageFormat::Delta),
        None => {
            return Err(CommandError::usage(format!(
                "the format of `{}` cannot be detected",
                path.display()
            ))
            .hint(
                "use a .csv, .tsv, .jsonl, .parquet or .arrow file, the directory of a \
                     Delta table, or a table of a database file: `shop.db/orders`",
            ));
        }
    };

    match (location.format, key) {
        (StorageFormat::Parquet { compression, .. }, key) => Ok(DataLocation::new(
            location.path,
            StorageFormat::Parquet {
                encryption_key: key.cloned(),
                compression,
            },
        )),
        (format, None) => Ok(DataLocation::new(location.path, format)),
        (_, Some(_)) => {
            Err(CommandError::usage("only Parquet files can be encrypted")
                .hint("remove `--file-key`"))
        }
    }
}

pub(crate) fn diagnostics_json(report: &CheckReport) -> serde_json::Value {
    render::json_value(&report.diagnostics, &report.sources)
}

/// Prints diagnostics: machine-readable formats to stdout, text to stderr. `prefix` is the
/// workspace's directory in its repository, because paths in SARIF and on GitHub are relative to
/// the repository.
pub(crate) fn print_diagnostics(
    report: &CheckReport,
    format: DiagnosticFormat,
    prefix: &str,
    shell: &Shell,
) {
    match format {
        DiagnosticFormat::Json => shell.print(&render::json(&report.diagnostics, &report.sources)),
        DiagnosticFormat::Sarif => {
            shell.print(&render::sarif(&report.diagnostics, &report.sources, prefix))
        }
        DiagnosticFormat::Github => shell.print(&render::github(
            &report.diagnostics,
            &report.sources,
            prefix,
        )),
        DiagnosticFormat::Concise => {
            shell.print(&render::concise(&report.diagnostics, &report.sources))
        }
        DiagnosticFormat::Human => {
            diagnostic::print(
                &report.diagnostics,
                &|path| report.sources.get(path).map(ToString::to_string),
                shell,
            );
        }
    }

    for (path, count) in &report.hidden {
        shell.note(&format!("{path}: {count} more problems are not shown"));
    }
}

/// Summarizes the diagnostics, such as `1 error, 2 warnings`.
pub(crate) fn count_problems(report: &CheckReport) -> String {
    let count = |severity, unit| plural(report.count(severity) as u64, unit);
    let notes = if report.count(Severity::Note) > 0 {
        format!(", {}", count(Severity::Note, "note"))
    } else {
        String::new()
    };
    format!(
        "{}, {}{notes}",
        count(Severity::Error, "error"),
        count(Severity::Warning, "warning")
    )
}

pub(crate) fn exit_code(report: &CheckReport, deny_warnings: bool) -> Exit {
    if report.has_errors() {
        Exit::for_errors(&report.diagnostics)
    } else if deny_warnings && report.count(Severity::Warning) > 0 {
        Exit::Problems
    } else {
        Exit::Ok
    }
}

/// Checks that all files whose names end with `extension` could be read.
///
/// # Errors
/// When one of them is unreadable.
pub(crate) fn require_readable(report: &CheckReport, extension: &str) -> Result<(), CommandError> {
    match report
        .diagnostics
        .iter()
        .find(|error| error.code == UNREADABLE_FILE.id && error.span.path.ends_with(extension))
    {
        Some(error) => Err(CommandError::unreadable(error)),
        None => Ok(()),
    }
}
