//! `runi contract changelog`: generates a changelog section from the semantic diff.

use crate::cli::GlobalArgs;
use crate::comparison::{self, WorkspaceComparison};
use crate::error::{CommandError, Exit};
use crate::files;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_diff::DiffRequest;
use runi_diff::git::GitRepository;
use runi_diff::render::{UNRELEASED, changelog, insert_section};
use runi_model::contract::CompatibilityHistory;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi contract changelog
  runi contract changelog v1.0.0..v1.1.0 --release 1.1.0
  runi contract changelog --write")]
pub(crate) struct ChangelogArgs {
    /// BASE or BASE..HEAD (default: from the newest version tag to the working copy)
    #[arg(value_name = "BASE[..HEAD]")]
    pub range: Option<String>,
    /// Version in the heading of the section (default: Unreleased)
    #[arg(long, value_name = "VERSION")]
    pub release: Option<String>,
    /// Insert the section into this file instead of printing it
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "CHANGELOG.md")]
    pub write: Option<String>,
}

pub(super) fn exec(
    args: &ChangelogArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let range = match &args.range {
        Some(range) => range.clone(),
        None => newest_version_tag(global)?,
    };

    // Only the two versions are compared, even if contracts have to be compatible with earlier
    // ones.
    let options = comparison::ComparisonOptions {
        history: Some(CompatibilityHistory::Last),
        ..comparison::ComparisonOptions::default()
    };
    let WorkspaceComparison { diff, .. } =
        comparison::compare(&DiffRequest::Range(range.clone()), &options, global, shell)?;

    let date = args
        .release
        .as_ref()
        .map(|_| comparison::today().to_string());
    let section = changelog(
        &diff,
        args.release.as_deref().unwrap_or(UNRELEASED),
        date.as_deref(),
    );

    let Some(file) = &args.write else {
        shell.print(&section);
        return Ok(Exit::Ok);
    };

    let path = workspace::root(global)?.join(file);
    files::write(
        &path,
        &insert_section(&files::read_or_empty(&path)?, &section),
    )?;
    shell.status(
        StatusTone::Good,
        "Wrote",
        &format!("the changes since {range} to {file}"),
    );
    Ok(Exit::Ok)
}

/// The newest version tag before HEAD.
fn newest_version_tag(global: &GlobalArgs) -> Result<String, CommandError> {
    let repository = GitRepository::discover(&workspace::root(global)?)?;
    let tag = repository.newest_version(&repository.head_commit()?)?;
    tag.map(|tag| tag.name).ok_or_else(|| {
        CommandError::usage("there is no version tag before HEAD")
            .hint("name the versions to compare: `runi contract changelog BASE..HEAD`")
    })
}
