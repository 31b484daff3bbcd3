//! `runi fmt`: formats contract and feature files.

use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::files;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_lang::syntax;
use runi_lang::syntax::FileKind;
use std::io::Read;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi fmt
  runi fmt --check
  runi fmt - --stdin-path orders.dsl < features/orders.dsl")]
pub(crate) struct FmtArgs {
    /// Files or directories; `-` reads stdin and writes stdout
    #[arg(value_name = "PATH")]
    pub paths: Vec<PathBuf>,
    /// Change nothing; list unformatted files and exit with 3 if there are any
    #[arg(long)]
    pub check: bool,
    /// File name for stdin; its extension determines the kind of file
    #[arg(long, value_name = "NAME", default_value = "stdin.dsl")]
    pub stdin_path: PathBuf,
}

/// Formats files in place, or stdin to stdout.
pub(super) fn exec(
    args: &FmtArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    if args.paths.iter().any(|path| path == Path::new("-")) {
        if args.paths.len() > 1 {
            return Err(CommandError::usage(
                "`-` cannot be combined with other paths",
            ));
        }
        return format_stdin(args, shell);
    }

    let paths = if args.paths.is_empty() {
        workspace_files(global)?
    } else {
        named_files(&args.paths, global.directory())?
    };

    let mut changed = 0;
    for path in &paths {
        let bytes = std::fs::read(path).map_err(CommandError::io("read", path))?;
        let Some(kind) = FileKind::of(&path.to_string_lossy()) else {
            return Err(CommandError::usage(format!(
                "`{}` is neither a .contract nor a .dsl file",
                path.display()
            )));
        };
        let Ok(text) = String::from_utf8(bytes) else {
            shell.status(
                StatusTone::Warn,
                "Skipped",
                &format!("{}: it is not UTF-8", path.display()),
            );
            continue;
        };

        let formatted = syntax::fmt::format(&text, kind);
        if formatted == text {
            continue;
        }

        changed += 1;
        if args.check {
            shell.print(&path.display().to_string());
        } else {
            files::write(path, &formatted)?;
            shell.status(StatusTone::Good, "Formatted", &path.display().to_string());
        }
    }

    if args.check && changed > 0 {
        shell.status(
            StatusTone::Bad,
            "Found",
            &format!(
                "{changed} of {} files unformatted; run `runi fmt` to format them",
                paths.len()
            ),
        );
        return Ok(Exit::Differences);
    }
    Ok(Exit::Ok)
}

fn format_stdin(args: &FmtArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let mut text = String::new();
    std::io::stdin()
        .read_to_string(&mut text)
        .map_err(|error| CommandError::environment(format!("cannot read stdin: {error}")))?;
    let kind = FileKind::of(&args.stdin_path.to_string_lossy())
        .ok_or_else(|| CommandError::usage("--stdin-path must end in .contract or .dsl"))?;
    let formatted = syntax::fmt::format(&text, kind);
    if args.check {
        return Ok(if formatted == text {
            Exit::Ok
        } else {
            Exit::Differences
        });
    }
    shell.print_file(&formatted);
    Ok(Exit::Ok)
}

fn workspace_files(global: &GlobalArgs) -> Result<Vec<PathBuf>, CommandError> {
    let (workspace, _) = workspace::check(global)?;
    let root = workspace::root(global)?;
    Ok(workspace
        .paths()
        .filter(|path| FileKind::of(path).is_some())
        .map(|path| root.join(path))
        .collect())
}

fn named_files(paths: &[PathBuf], start: &Path) -> Result<Vec<PathBuf>, CommandError> {
    let mut files = Vec::new();
    for path in paths {
        let path = start.join(path);
        if path.is_dir() {
            find_files(&path, &mut files)?;
        } else if path.is_file() {
            files.push(path);
        } else {
            let error = CommandError::usage(format!("`{}` does not exist", path.display()));
            return Err(error.suggest_path(&path, "omit the paths to format the whole workspace"));
        }
    }
    files.sort();
    Ok(files)
}

/// Finds the files that can be formatted. Skips hidden directories.
fn find_files(folder: &Path, files: &mut Vec<PathBuf>) -> Result<(), CommandError> {
    let fail = CommandError::io("list", folder);
    for entry in std::fs::read_dir(folder).map_err(&fail)? {
        let entry = entry.map_err(&fail)?;
        let kind = entry.file_type().map_err(&fail)?;
        let is_hidden = entry.file_name().to_string_lossy().starts_with('.');
        if kind.is_dir() && !is_hidden {
            find_files(&entry.path(), files)?;
        } else if kind.is_file() && FileKind::of(&entry.path().to_string_lossy()).is_some() {
            files.push(entry.path());
        }
    }
    Ok(())
}
