//! `runi contract bump`: raises versions to match the changes since the base.

use crate::cli::{DiagnosticFormat, GlobalArgs};
use crate::comparison::{self, WorkspaceComparison};
use crate::error::{CommandError, Exit};
use crate::files;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_diff::edit::{with_version, with_workspace_version};
use runi_diff::judge::next_version;
use runi_diff::{DiffRequest, ItemKind};
use runi_lang::workspace::manifest;
use runi_lang::workspace::manifest::FILE as MANIFEST;
use runi_model::scalar::SemanticVersion;
use std::path::Path;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi contract bump
  runi contract bump Order --against v1.2.0 --dry-run")]
pub(crate) struct ContractBumpArgs {
    /// Contracts to bump (default: all that changed)
    #[arg(value_name = "CONTRACT")]
    pub names: Vec<String>,
    /// Revision to compare with (default: merge base of HEAD and the default branch)
    #[arg(long, value_name = "REF")]
    pub against: Option<String>,
    /// Show changes without writing them; exit with 3 if there are any
    #[arg(long)]
    pub dry_run: bool,
}

pub(super) fn exec(
    args: &ContractBumpArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let request = args
        .against
        .as_ref()
        .map_or(DiffRequest::Branch, |revision| {
            DiffRequest::Range(revision.clone())
        });
    let WorkspaceComparison {
        diff,
        version_before,
        ..
    } = comparison::compare(
        &request,
        &comparison::ComparisonOptions::default(),
        global,
        shell,
    )?;

    let root = workspace::root(global)?;
    let (workspace, report) = workspace::check(global)?;
    for name in &args.names {
        super::select(&workspace, &report, Some(name))?;
    }

    // A file that could not be compared may contain the most severe change.
    let mut broken = diff.uncompared();
    broken.extend(diff.errors.iter().map(|error| error.span.path.as_str()));
    if !broken.is_empty() {
        workspace::print_diagnostics(&report, DiagnosticFormat::Human, "", shell);
        let files = Vec::from_iter(broken).join("`, `");
        return Err(CommandError::problems(format!(
            "no version was raised, because of errors in `{files}`"
        ))
        .hint(
            "`runi diff` shows them; if they are in the earlier revision, choose another \
                 one with `--against`",
        ));
    }

    let mut raised = 0;
    for item in diff
        .items
        .iter()
        .filter(|item| item.item.kind == ItemKind::Contract)
    {
        let name = &item.item.name;
        if !args.names.is_empty() && !args.names.contains(name) {
            continue;
        }
        let (Some(before), Some(path)) = (item.version_before, &item.path_after) else {
            continue;
        };

        let required = next_version(before, item.bump);
        if item.version_after.is_some_and(|now| now >= required) {
            continue;
        }

        let text = files::read(&root.join(path))?;
        let Some(new) = with_version(&text, name, required) else {
            shell.warn(&format!(
                "{name} has no `@version`; add `@version({required})`"
            ));
            continue;
        };

        files::change(&root, path, &text, &new, args.dry_run, shell)?;
        raised += 1;
        if !args.dry_run {
            shell.status(
                StatusTone::Good,
                "Raised",
                &format!("{name} {before} → {required} ({})", item.bump),
            );
        }
    }

    // The workspace version is bumped for its most severe change.
    if let Some(before) = version_before.filter(|_| args.names.is_empty()) {
        let bump = diff
            .items
            .iter()
            .map(|item| item.bump)
            .max()
            .unwrap_or_default();
        raised += usize::from(raise_workspace(
            &root,
            before,
            next_version(before, bump),
            args.dry_run,
            shell,
        )?);
    }

    if raised == 0 {
        shell.note("all versions match their changes");
    }
    Ok(if args.dry_run && raised > 0 {
        Exit::Differences
    } else {
        Exit::Ok
    })
}

/// Raises the workspace's version in Runi.toml. Returns whether it was too low.
fn raise_workspace(
    root: &Path,
    before: SemanticVersion,
    required: SemanticVersion,
    dry_run: bool,
    shell: &Shell,
) -> Result<bool, CommandError> {
    let text = files::read(&root.join(MANIFEST))?;
    if manifest::read(MANIFEST, &text)
        .manifest
        .version
        .is_some_and(|now| now >= required)
    {
        return Ok(false);
    }

    let Some(new) = with_workspace_version(&text, required) else {
        return Ok(false);
    };

    files::change(root, MANIFEST, &text, &new, dry_run, shell)?;
    if !dry_run {
        shell.status(
            StatusTone::Good,
            "Raised",
            &format!("the workspace {before} → {required}"),
        );
    }
    Ok(true)
}
