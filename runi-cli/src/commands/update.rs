//! `runi update`: fetches packages again.

use crate::cli::Global;
use crate::error::{CommandError, Exit};
use crate::files;
use crate::packages;
use crate::shell::{Shell, Tone};
use crate::workspace;
use clap::Args;
use runi_lang::workspace::lock::LockedPackage;
use runi_lang::workspace::manifest::PackageSource;
use runi_lang::workspace::{WorkingCopy, Workspace};
use runi_model::diagnostics::nearest;
use std::sync::Arc;

#[derive(Debug, Args)]
#[command(
    after_help = "Afterwards, `runi diff` shows what the new versions change for this workspace.\n\nExamples:\n  runi update\n  runi update --locked"
)]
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
    global: &Global,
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
    let lock = packages::read_lock(&root)?;
    let mut exit = Exit::Ok;
    for (name, source) in manifest
        .packages
        .iter()
        .filter(|(name, _)| args.names.is_empty() || args.names.contains(name))
    {
        let locked = lock.packages.iter().find(|locked| locked.name == *name);
        if args.offline && is_remote(source) {
            return Err(
                CommandError::usage(format!("the package `{name}` is on another machine"))
                    .hint("run this without `--offline`"),
            );
        }
        if args.locked && locked.is_none_or(|locked| locked.source != source.to_string()) {
            shell.status(
                Tone::Bad,
                "Refused",
                &format!("`{name}`: it is not in `Runi.lock`; run `runi update {name}`"),
            );
            exit = Exit::Differences;
            continue;
        }
        let revision = locked
            .filter(|_| args.locked)
            .map(|locked| locked.revision.as_str());
        let fetched = packages::get(name, source, revision, &root, global, shell)?;
        // Since then, somebody may have signed it, too.
        let is_locked = |locked: &LockedPackage| {
            *locked
                == LockedPackage {
                    signed: locked.signed && fetched.locked.signed,
                    ..fetched.locked.clone()
                }
        };
        if args.locked && !locked.is_some_and(is_locked) {
            shell.status(
                Tone::Bad,
                "Refused",
                &format!("`{name}`: its revision has other contents than `Runi.lock` says"),
            );
            exit = Exit::Differences;
            continue;
        }
        if !args.locked {
            fetched.check_directory(&root, locked)?;
        }
        if let Some(locked) = locked {
            packages::check_successor(locked, &fetched.locked, source)?;
        }
        files::while_locked(&root, || fetched.install(&root))?;
        let short = |revision: &str| {
            revision
                .trim_start_matches("sha256:")
                .chars()
                .take(12)
                .collect::<String>()
        };
        match locked {
            Some(locked) if locked.revision == fetched.locked.revision => {
                shell.status(Tone::Good, "Unchanged", &format!("`{name}`"))
            }
            Some(locked) => {
                let text = |package: &LockedPackage| {
                    let version = package
                        .version
                        .as_ref()
                        .map_or_else(String::new, |version| format!("{version} "));
                    format!("{version}({})", short(&package.revision))
                };
                shell.status(
                    Tone::Good,
                    "Updated",
                    &format!("`{name}` {} → {}", text(locked), text(&fetched.locked)),
                );
            }
            None => shell.status(
                Tone::Good,
                "Fetched",
                &format!("`{name}` {}", short(&fetched.locked.revision)),
            ),
        }
    }
    Ok(exit)
}

/// Whether a source needs the network.
fn is_remote(source: &PackageSource) -> bool {
    match source {
        PackageSource::Git { address, .. } => {
            !address.starts_with("file:")
                && address
                    .split('/')
                    .next()
                    .is_some_and(|first| first.contains(':'))
        }
        PackageSource::Artifact(_) => false,
    }
}
