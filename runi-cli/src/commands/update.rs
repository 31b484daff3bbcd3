//! `runi update`: updates packages.

use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::files;
use crate::packages;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_lang::workspace::lock::LockedPackage;
use runi_lang::workspace::{WorkingCopy, Workspace};
use runi_model::diagnostics::nearest;
use runi_package::{Fetcher, PackageError, UpdateMode};
use std::sync::Arc;

#[derive(Debug, Args)]
#[command(after_help = "\
Afterwards, `runi diff` shows what the new versions change for this workspace.

Examples:
  runi update
  runi update --locked")]
pub(crate) struct UpdateArgs {
    /// Packages to update (default: all)
    #[arg(value_name = "PACKAGE")]
    pub names: Vec<String>,
    /// Fetch exactly the revisions in Runi.lock, and exit with 3 if their contents differ from it
    #[arg(long)]
    pub locked: bool,
    /// Fail if a package requires network access
    #[arg(long)]
    pub offline: bool,
}

pub(super) fn exec(
    args: &UpdateArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let root = workspace::root(global)?;
    let manifest = Workspace::with_tree(Arc::new(WorkingCopy::new(&root)), None)?
        .manifest()
        .clone();
    if let Some(unknown) = args
        .names
        .iter()
        .find(|name| !manifest.packages.contains_key(*name))
    {
        let error = CommandError::usage(format!("`Runi.toml` has no package `{unknown}`"));
        return Err(error.suggest(
            nearest(unknown, manifest.packages.keys()),
            format!("add it with `runi add {unknown} --git URL`"),
        ));
    }

    let mode = if args.locked {
        UpdateMode::Locked
    } else {
        UpdateMode::Latest
    };
    let mut exit = Exit::Ok;
    for (name, source) in &manifest.packages {
        if !args.names.is_empty() && !args.names.contains(name) {
            continue;
        }

        let fetcher = Fetcher {
            root: &root,
            trust: packages::trust(source, global)?,
            offline: args.offline,
        };
        let fetched = match fetcher.fetch(name, source, mode) {
            Err(error @ (PackageError::NotLocked { .. } | PackageError::LockMismatch { .. })) => {
                shell.status(StatusTone::Bad, "Rejected", &error.to_string());
                exit = Exit::Differences;
                continue;
            }
            result => result?,
        };
        packages::print_warnings(&fetched, source, shell);

        fetched.check_update(&root, source, mode)?;
        files::while_locked(&root, || Ok(fetched.install(&root)?))?;
        print_update(fetched.previous.as_ref(), &fetched.locked, shell);
    }

    Ok(exit)
}

fn print_update(old: Option<&LockedPackage>, new: &LockedPackage, shell: &Shell) {
    let revision =
        |package: &LockedPackage| format!("{:.12}", package.revision.trim_start_matches("sha256:"));
    let release = |package: &LockedPackage| match &package.version {
        Some(version) => format!("{version} ({})", revision(package)),
        None => format!("({})", revision(package)),
    };

    let name = &new.name;
    let (verb, text) = match old {
        Some(old) if old.revision == new.revision => ("Unchanged", format!("`{name}`")),
        Some(old) => (
            "Updated",
            format!("`{name}` {} → {}", release(old), release(new)),
        ),
        None => ("Fetched", format!("`{name}` {}", revision(new))),
    };
    shell.status(StatusTone::Good, verb, &text);
}
