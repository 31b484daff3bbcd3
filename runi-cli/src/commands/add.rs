//! `runi add`: adds a package, whose contracts and reusable steps the workspace can use.

use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::files;
use crate::packages;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::{ArgGroup, Args};
use runi_diff::edit::with_package;
use runi_lang::workspace::manifest::{self, FILE, PACKAGES, PackageSource, is_package_name};
use runi_package::{Fetcher, UpdateMode};

#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("source").required(true).args(["git", "artifact"]),
    after_help = "The package is vendored into `packages/NAME`. Commit it, so that builds are \
         reproducible and updates show up in code review.\n\n\
         Examples:\n  \
         runi add base --git . --tag v1.0.0\n  \
         runi add orders --artifact registry/orders:1.0.0"
)]
pub(crate) struct AddArgs {
    /// Name of the package in this workspace
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Git repository to fetch from: a URL or a directory
    #[arg(long, value_name = "URL")]
    pub git: Option<String>,
    /// Git tag to use
    #[arg(long, value_name = "TAG", requires = "git", group = "reference")]
    pub tag: Option<String>,
    /// Git branch to track with `runi update`
    #[arg(long, value_name = "BRANCH", requires = "git", group = "reference")]
    pub branch: Option<String>,
    /// Git revision to use
    #[arg(long, value_name = "REV", requires = "git", group = "reference")]
    pub rev: Option<String>,
    /// Workspace directory within the repository (default: the root)
    #[arg(long, value_name = "DIR", requires = "git")]
    pub subdirectory: Option<String>,
    /// Artifact with the package: DIR, DIR:VERSION or DIR@sha256:DIGEST
    #[arg(long, value_name = "ARTIFACT")]
    pub artifact: Option<String>,
}

pub(super) fn exec(
    args: &AddArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let root = workspace::root(global)?;
    let text = files::read(&root.join(FILE))?;

    if !is_package_name(&args.name) {
        return Err(
            CommandError::usage(format!("`{}` is not a valid package name", args.name))
                .hint("use lower-case letters, digits, `-` and `_`"),
        );
    }
    if manifest::read(FILE, &text)
        .manifest
        .packages
        .contains_key(&args.name)
    {
        return Err(
            CommandError::usage(format!("there already is a package `{}`", args.name)).hint(
                format!("`runi update {}` fetches its newest version", args.name),
            ),
        );
    }

    let keys = [
        ("tag", &args.tag),
        ("branch", &args.branch),
        ("rev", &args.rev),
        ("directory", &args.subdirectory),
    ];
    let source = match (&args.git, &args.artifact) {
        (Some(address), _) => PackageSource::git(
            address.clone(),
            args.tag.clone(),
            args.branch.clone(),
            args.rev.clone(),
            args.subdirectory.clone(),
        )
        .map_err(|wanted| {
            CommandError::usage(format!("`{}` cannot be added", args.name))
                .hint(format!("use {wanted}"))
        })?,
        (None, artifact) => PackageSource::Artifact(artifact.clone().unwrap_or_default()),
    };

    let fetcher = Fetcher {
        root: &root,
        trust: packages::trust(&source, global)?,
        offline: false,
    };
    let fetched = fetcher.fetch(&args.name, &source, UpdateMode::Latest)?;
    packages::print_warnings(&fetched, &source, shell);
    fetched.check_directory(&root, None)?;

    let first = [("git", &args.git), ("artifact", &args.artifact)];
    let settings: Vec<(&str, &str)> = first
        .iter()
        .chain(&keys)
        .filter_map(|(key, value)| Some((*key, value.as_deref()?)))
        .collect();
    files::change_manifest(
        &root,
        |text| with_package(text, &args.name, &settings),
        || Ok(fetched.install(&root)?),
    )?;

    let count = plural(fetched.files() as u64, "file");
    shell.status(
        StatusTone::Good,
        "Added",
        &format!(
            "the package `{}` with {count} in `{PACKAGES}/{}`; commit them",
            args.name, args.name
        ),
    );
    for setting in fetched.unused_plugins(&manifest::read(FILE, &text).manifest) {
        shell.help(&format!(
            "to use its plugin, write {setting} in `Runi.toml`"
        ));
    }
    Ok(Exit::Ok)
}
