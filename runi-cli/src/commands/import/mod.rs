//! `runi import dbt`: converts a dbt project to a workspace, and reports the differences.

mod compare;

use super::init::{print_created, reject_existing, write_files};
use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use runi_interop::dbt::{self, DbtDialect, DbtImport, DbtImportOptions, FindingEffect};
use runi_model::data_diff::DataDiff;
use runi_model::name::MANIFEST;
use runi_model::text::quoted;
use std::path::{Path, PathBuf};

#[derive(Debug, Subcommand)]
pub(crate) enum ImportCommand {
    /// Convert dbt models, seeds, sources, snapshots and tests to contracts and scenarios
    Dbt(DbtArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Run `dbt docs generate` first, which compiles the project. The exit code is 1 if a model or a test \
was not imported, or if a compared table differs. For an existing workspace, only the comparison \
counts.

Examples:
  runi import dbt jaffle_shop --out shop
  runi import dbt jaffle_shop --out shop --compare
  runi import dbt jaffle_shop/target/manifest.json --dry-run --format json")]
pub(crate) struct DbtArgs {
    /// Directory of the dbt project, or its `manifest.json`
    #[arg(value_name = "PROJECT")]
    project: PathBuf,
    /// Directory of the new workspace
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
    /// SQL dialect of the project [default: the adapter of the manifest]
    #[arg(
        long,
        value_name = "NAME",
        value_parser = PossibleValuesParser::new(DbtDialect::ALL.map(DbtDialect::name))
            .try_map(|name| DbtDialect::named(&name).ok_or("unknown dialect"))
    )]
    dialect: Option<DbtDialect>,
    /// Print the report, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// Compute each dataset, and compare it with dbt's table. Keeps an existing workspace
    #[arg(long, conflicts_with = "dry_run")]
    compare: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human)]
    format: DataFormat,
}

pub(super) fn exec(
    args: &DbtArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let project = global.directory().join(&args.project);
    let target = global.directory().join(&args.out);
    if !project.exists() {
        let message = format!("`{}` does not exist", args.project.display());
        return Err(CommandError::usage(message)
            .suggest_path(&project, "name the directory in which you run `dbt build`"));
    }

    let options = DbtImportOptions {
        dialect: args.dialect,
    };
    let mut import = dbt::import(&project, &options)?;
    if target.join(".gitignore").symlink_metadata().is_ok() {
        import.files.remove(".gitignore");
    }

    let is_kept = args.compare && target.join(MANIFEST).is_file();
    let writes = !args.dry_run && !is_kept && !import.imported.is_empty();
    if writes {
        write(&import, &target)?;
    }

    if args.format == DataFormat::Human && !is_kept {
        let directory = dbt::project_directory(&project);
        print_report(
            &import,
            directory
                .strip_prefix(global.directory())
                .unwrap_or(directory),
            shell,
        );
    }
    // An existing workspace may have been completed by hand, so only the comparison judges it.
    let is_complete = is_kept || print_summary(&import, shell);
    if writes {
        print_created(
            &args.out,
            import.files.len(),
            &["check", "run"],
            global,
            shell,
        );
    }

    let comparison = match args.compare && (writes || is_kept) {
        true => Some(compare::compare(
            &import,
            &target,
            args.format,
            global,
            shell,
        )?),
        false => None,
    };
    if args.format == DataFormat::Json {
        shell.print_json(&JsonReport {
            import: &import,
            comparison: comparison.as_ref(),
        })?;
    }

    let is_equal = comparison.as_ref().is_none_or(compare::is_equal);
    Ok(if is_complete && is_equal {
        Exit::Ok
    } else {
        Exit::Problems
    })
}

#[derive(serde::Serialize)]
struct JsonReport<'a> {
    #[serde(flatten)]
    import: &'a DbtImport,
    #[serde(skip_serializing_if = "Option::is_none")]
    comparison: Option<&'a DataDiff>,
}

/// Prints the findings, and then the causes. `directory` is that of the project.
fn print_report(import: &DbtImport, directory: &Path, shell: &Shell) {
    const MAX_NAMES: usize = 3;

    for finding in &import.findings {
        shell.print(&format!(
            "{}:{}: {}: {}: {}",
            directory.join(&finding.file).display(),
            finding.line,
            finding.effect,
            finding.subject,
            finding.reason
        ));
    }

    if !import.causes.is_empty() {
        shell.print("\nWhat blocks the most models:");
    }
    for cause in &import.causes {
        let names = quoted(cause.resources.iter().take(MAX_NAMES));
        let more = if cause.resources.len() > MAX_NAMES {
            ", …"
        } else {
            ""
        };
        let blocked = plural(cause.blocked_models as u64, "model");
        shell.print(&format!("{blocked:>12}  {} ({names}{more})", cause.reason));
    }
}

/// Returns whether everything was imported.
fn print_summary(import: &DbtImport, shell: &Shell) -> bool {
    let count = |effect| {
        import
            .findings
            .iter()
            .filter(|finding| finding.effect == effect)
            .count()
    };
    let missing = count(FindingEffect::NotImported);
    let rest = format!(
        "{missing} not imported, {} changed, {} ignored",
        count(FindingEffect::Changed),
        count(FindingEffect::Ignored)
    );
    shell.status(
        if missing == 0 {
            StatusTone::Good
        } else {
            StatusTone::Warn
        },
        "Imported",
        &format!("{}; {rest}", import.summary()),
    );

    missing == 0 && !import.imported.is_empty()
}

fn write(import: &DbtImport, target: &Path) -> Result<(), CommandError> {
    // The target can be the project itself, whose links may lead anywhere.
    let folders = import
        .files
        .keys()
        .flat_map(|path| Path::new(path).ancestors().skip(1))
        .filter(|folder| *folder != Path::new(""));
    let links = folders
        .filter(|folder| target.join(folder).is_symlink())
        .filter_map(Path::to_str)
        .take(1);
    let taken = import
        .files
        .keys()
        .map(String::as_str)
        .filter(|path| target.join(path).symlink_metadata().is_ok());
    reject_existing(target, links.chain(taken.take(3)))?;
    write_files(target, &import.files)
}
