//! `runi contract rollback`: restores an earlier version of a contract in the working copy.

use super::history;
use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::files;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_diff::ParsedContract;
use runi_diff::contract;
use runi_diff::edit::{with_contract, with_version};
use runi_diff::git::{GitCommit, GitRepository};
use runi_diff::history::{ContractVersion, released};
use runi_diff::judge::{next_version, required_bump};
use runi_model::compatibility::VersionBump;
use runi_model::scalar::SemanticVersion;
use std::path::Path;

#[derive(Debug, Args)]
#[command(after_help = "\
Changes only the working copy. The restored contract gets a new version.

Examples:
  runi contract rollback Order 1.1.0
  runi contract rollback Order 3f2a91c --dry-run")]
pub(crate) struct ContractRollbackArgs {
    /// Contract to restore
    #[arg(value_name = "CONTRACT")]
    pub name: String,
    /// Version to restore, or the commit that introduced it
    #[arg(value_name = "VERSION")]
    pub to: String,
    /// Show changes without writing them; exit with 3 if there are any
    #[arg(long)]
    pub dry_run: bool,
}

pub(super) fn exec(
    args: &ContractRollbackArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let root = workspace::root(global)?;
    let versions = history::versions(&args.name, None, global)?;
    let (commit, old) = find_version(&versions, args, &root)?;
    let commit = commit.id.short();
    let (workspace, _) = workspace::check(global)?;
    let current = workspace
        .contracts()
        .into_iter()
        .find(|entry| entry.binding.contract.name == args.name);
    let path = current
        .as_ref()
        .map_or_else(|| old.path.to_string(), |entry| entry.path.to_string());
    let text = match current
        .as_ref()
        .and_then(|entry| workspace.text(&entry.path))
    {
        Some(text) => text.to_string(),
        // The contract was deleted. Its file may contain other contracts, which are kept.
        None => files::read_or_empty(&root.join(&path))?,
    };
    let Some(mut new) = with_contract(&text, &args.name, &old.text) else {
        return Err(CommandError::environment(format!(
            "cannot insert `{}` of commit {commit} into `{path}`",
            args.name
        )));
    };

    // For users of the current version, the rollback is another change, so it needs a new version.
    let mut bump = VersionBump::None;
    if let Some(entry) = &current {
        let changes = contract::compare(&entry.binding.contract, &old.contract, &workspace::engine);
        bump = changes
            .iter()
            .filter(|change| !matches!(change.rule.id, "X005" | "X006"))
            .map(required_bump)
            .max()
            .unwrap_or_default();
        if let Some(now) = entry.binding.contract.version {
            new = with_version(&new, &args.name, next_version(now, bump)).unwrap_or(new);
        }
    }
    if new == text {
        shell.status(
            StatusTone::Good,
            "Unchanged",
            &format!("{path}: it is the same as in commit {commit}"),
        );
        return Ok(Exit::Ok);
    }
    files::change(&root, &path, &text, &new, args.dry_run, shell)?;
    if args.dry_run {
        return Ok(Exit::Differences);
    }
    let change = if bump == VersionBump::None {
        String::new()
    } else {
        format!("this is a {bump} change; ")
    };
    let summary = format!(
        "`{}` in {path} from commit {commit}; {change}`runi diff` shows who is affected",
        args.name
    );
    shell.status(StatusTone::Good, "Restored", &summary);
    Ok(Exit::Ok)
}

/// Finds a contract version by commit or by version number. A number selects the released version,
/// since later commits may have changed the contract without a bump. Without a release tag, it
/// selects the commit that introduced the number.
fn find_version(
    versions: &[ContractVersion],
    args: &ContractRollbackArgs,
    root: &Path,
) -> Result<(GitCommit, ParsedContract), CommandError> {
    let readable: Vec<(&ContractVersion, &ParsedContract)> = versions
        .iter()
        .filter_map(|version| Some((version, version.parsed.as_ref()?)))
        .collect();
    let is_wanted = |version: &ContractVersion| {
        args.to.len() >= 7 && version.commit.id.to_string().starts_with(&args.to)
    };
    if let Some((version, parsed)) = readable.iter().find(|(version, _)| is_wanted(version)) {
        return Ok((version.commit.clone(), (*parsed).clone()));
    }

    let number = args.to.parse::<SemanticVersion>().ok();
    // The newest version comes first.
    let first = readable
        .iter()
        .rfind(|(_, parsed)| number.is_some() && parsed.contract.version == number);
    let Some(((version, parsed), number)) = first.zip(number) else {
        let mut known: Vec<String> = readable
            .iter()
            .filter_map(|(_, parsed)| Some(parsed.contract.version?.to_string()))
            .collect();
        known.dedup();
        return Err(
            CommandError::usage(format!("`{}` has no version {}", args.name, args.to)).hint(
                format!(
                    "its versions are {}; a commit needs at least seven digits",
                    known.join(", ")
                ),
            ),
        );
    };

    let repository = GitRepository::discover(root)?;
    let released = released(
        &repository,
        &args.name,
        &parsed.path,
        number,
        &repository.head_commit()?,
    )?;
    Ok(released.unwrap_or_else(|| (version.commit.clone(), (*parsed).clone())))
}
