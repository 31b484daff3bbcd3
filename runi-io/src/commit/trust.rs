//! Decides whether an unsigned commit journal, which may have come with a repository, is safe to
//! recover.

use super::JournalStep;
use crate::connector::{Connector, Connectors};
use crate::error::StorageError;
use crate::path::{is_hidden, linked_log};
use crate::sink::LocalEffect;
use crate::source::local::display_path;
use crate::temp;
use runi_model::ir::{is_partition_file, scheme};
use runi_state as state;
use std::path::{Component, Path, PathBuf};

/// Describes the first step that no sink of the workspace may perform, as a phrase that continues
/// "would …".
pub(crate) fn forbidden_step(
    root: &Path,
    connectors: &Connectors,
    steps: &[JournalStep],
) -> Result<Option<String>, StorageError> {
    let root = root
        .canonicalize()
        .map_err(StorageError::io("read", root))?;

    for JournalStep {
        output, prepared, ..
    } in steps
    {
        let sink = connectors
            .named(&prepared.connector)
            .and_then(Connector::sink)
            .filter(|_| scheme(&output.path).is_none());
        let Some(effects) = sink.and_then(|sink| sink.local_effects(prepared)) else {
            return Ok(Some(format!("write `{}`", output.path)));
        };
        if let Some(step) = effects
            .iter()
            .find_map(|effect| forbidden_effect(&root, effect))
        {
            return Ok(Some(step));
        }
    }
    Ok(None)
}

fn forbidden_effect(root: &Path, effect: &LocalEffect) -> Option<String> {
    let LocalEffect {
        target,
        partition_files,
        table_files,
        staged,
    } = effect;

    let is_own =
        |path: &Path| path.starts_with(target) && may_write(root, path) && is_file_or_missing(path);
    let other_partition_file = partition_files
        .iter()
        .find(|path| !is_own(path) || !is_partition_file(&display_path(target, path)));
    let other_table_file = table_files.iter().find(|path| !is_own(path));
    if let Some(other) = other_partition_file.or(other_table_file) {
        return Some(format!("write `{}`", other.display()));
    }
    if !may_write(root, target) || linked_log(target).is_some() {
        return Some(format!("write `{}`", target.display()));
    }

    let is_staged = |path: &&PathBuf| {
        // A file is staged next to its target. Tables and partitioned datasets stage inside their
        // directory.
        let target_dir = path.ancestors().nth(2);
        let is_near = target_dir == target.parent() || target_dir == Some(target);
        temp::is_temporary(path) && is_near && is_file_or_missing(path)
    };
    let other = staged.iter().find(|path| !is_staged(path))?;
    Some(format!("move `{}`", other.display()))
}

/// A journal must only move regular files. By moving a link, or a directory that contains one, it
/// could redirect a path of a later step, which has already been checked.
fn is_file_or_missing(path: &Path) -> bool {
    path.symlink_metadata()
        .map_or(true, |found| found.is_file())
}

/// Whether a sink could write to `target`. The path must be inside the workspace and must not
/// contain links. It must not be hidden, except for the quarantine of a run, and it must not be a
/// source file or the manifest of the workspace.
fn may_write(root: &Path, target: &Path) -> bool {
    let plain = target.is_absolute()
        && !target
            .components()
            .any(|part| matches!(part, Component::ParentDir | Component::CurDir));
    let existing = target
        .ancestors()
        .find(|path| path.symlink_metadata().is_ok());
    let real =
        existing.is_some_and(|existing| existing.canonicalize().is_ok_and(|real| real == existing));

    let Ok(inside) = target.strip_prefix(root) else {
        return false;
    };
    let text = inside.extension().is_some_and(|extension| {
        ["contract", "dsl", "herd"]
            .iter()
            .any(|own| extension == *own)
    });
    let own = text
        || inside.as_os_str().is_empty()
        || inside == Path::new("Runi.toml")
        || inside == Path::new("Runi.lock");
    let quarantine = inside.starts_with(Path::new(state::DIRECTORY).join("quarantine"));

    plain && real && !own && (quarantine || !is_hidden(inside))
}
