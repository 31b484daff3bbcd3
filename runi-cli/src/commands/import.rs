//! `runi import dbt`: converts a dbt project to a workspace, and reports the differences.

use super::init::{print_created, reject_existing, write_new};
use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use runi_interop::dbt::{self, DbtDialect, DbtImport, DbtImportOptions, FindingEffect};
use std::path::{Path, PathBuf};

#[derive(Debug, Subcommand)]
pub(crate) enum ImportCommand {
    /// Convert dbt models, seeds, sources, snapshots and tests to contracts and scenarios
    Dbt(DbtArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
`--var` sets a variable of the dbt project. The exit code is 1 if a model or a test was not \
imported.

Examples:
  runi import dbt jaffle_shop --out shop
  runi import dbt jaffle_shop --dialect snowflake --dry-run --format json")]
pub(crate) struct DbtArgs {
    /// Directory with `dbt_project.yml`
    #[arg(value_name = "DIRECTORY")]
    project: PathBuf,
    /// Directory of the new workspace
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
    /// SQL dialect of the project [default: from its `profiles.yml`]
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
    if !project.join(dbt::PROJECT_FILE).is_file() {
        return Err(CommandError::usage(format!(
            "`{}` does not contain `{}`",
            args.project.display(),
            dbt::PROJECT_FILE
        ))
        .hint("name the directory in which you run `dbt build`"));
    }

    let mut import = dbt::import(
        &project,
        &DbtImportOptions {
            dialect: args.dialect,
            variables: global.variables.clone(),
        },
    )?;
    if target.join(".gitignore").symlink_metadata().is_ok() {
        import.files.remove(".gitignore");
    }

    let writes = !args.dry_run && !import.imported.is_empty();
    if writes {
        write(&import, &target)?;
    }

    match args.format {
        DataFormat::Json => shell.print_json(&import)?,
        DataFormat::Human => {
            for finding in &import.findings {
                let file = args.project.join(&finding.file);
                shell.print(&format!(
                    "{}:{}: {}: {}: {}",
                    file.display(),
                    finding.line,
                    finding.effect,
                    finding.subject,
                    finding.reason
                ));
            }
        }
    }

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

    if writes {
        print_created(&args.out, import.files.len(), &["check", "run"], shell);
    }
    Ok(if missing == 0 && !import.imported.is_empty() {
        Exit::Ok
    } else {
        Exit::Problems
    })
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
    import
        .files
        .iter()
        .try_for_each(|(path, text)| write_new(&target.join(path), text))
}
