//! Publishes the outputs on the local disk.

use super::delta::TableStep;
use super::file::FileStep;
use super::partitioned::DirectoryStep;
use super::path::{is_hidden, linked_log, sync_directory};
use super::publish::{Ending, Step};
use super::temp;
use crate::connector::display_path;
use crate::error::EngineError;
use runi_model::ir::{is_partition_file, scheme};
use runi_model::record::NotWritten;
use runi_state as state;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

/// How to publish a file, a directory with partitions, or a Delta table in any place.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LocalStep {
    File(FileStep),
    Directory(DirectoryStep),
    Table(Box<TableStep>),
    /// The table has these rows already.
    Unchanged,
}

impl LocalStep {
    pub(super) fn to_json(&self) -> Result<Value, EngineError> {
        serde_json::to_value(self).map_err(EngineError::engine("cannot plan a publish"))
    }

    fn from_json(plan: &Value) -> Result<Self, EngineError> {
        Self::deserialize(plan).map_err(EngineError::engine("cannot read the plan of a publish"))
    }

    fn relocate(&mut self, from: &Path, to: &Path) -> Result<(), EngineError> {
        match self {
            Self::File(step) => step.relocate(from, to),
            Self::Directory(step) => step.relocate(from, to),
            Self::Table(step) => step.relocate(from, to),
            Self::Unchanged => Ok(()),
        }
    }

    fn publish(&self) -> Result<Ending, EngineError> {
        match self {
            Self::File(step) => step.publish(),
            Self::Directory(step) => step.publish(),
            Self::Table(step) => step.publish(),
            Self::Unchanged => Ok(Ending::NotWritten(NotWritten::Unchanged)),
        }
    }
}

/// Publishes a table in an object store.
pub(crate) fn publish_table(plan: &Value) -> Result<Ending, EngineError> {
    LocalStep::from_json(plan)?.publish()
}

pub(crate) fn publish(plans: &[&Value]) -> Vec<Result<Ending, EngineError>> {
    let mut renamed: BTreeMap<PathBuf, usize> = BTreeMap::new();
    let mut publish = |(at, plan): (usize, &&Value)| {
        let step = LocalStep::from_json(plan)?;
        let ending = step.publish()?;
        if let (LocalStep::File(file), Ending::Published) = (&step, &ending) {
            renamed.insert(file.target.parent().unwrap_or(&file.target).to_owned(), at);
        }
        Ok(ending)
    };
    let mut endings: Vec<_> = plans.iter().enumerate().map(&mut publish).collect();
    // Each directory is synced once, for all of its files.
    for (directory, at) in renamed {
        match (sync_directory(&directory), endings.get_mut(at)) {
            // Somebody has deleted the directory with the published files since.
            (Err(error), _) if error.kind() == std::io::ErrorKind::NotFound => {}
            (Err(error), Some(ending)) => *ending = Err(EngineError::io("write", directory)(error)),
            _ => {}
        }
    }
    endings
}

/// Adapts the steps of a workspace that was moved from `from` to `to`.
pub(super) fn relocate(steps: &mut [Step], from: &Path, to: &Path) -> Result<(), EngineError> {
    for step in steps {
        let mut plan = match LocalStep::from_json(&step.plan) {
            // The plan of another connector.
            Err(_) if scheme(&step.output.path).is_some() => continue,
            plan => plan?,
        };
        plan.relocate(from, to)?;
        step.plan = plan.to_json()?;
    }
    Ok(())
}

/// A step that no sink of the workspace may do, as a phrase that continues "would …". `None` if there is none.
pub(super) fn forbidden_step(root: &Path, steps: &[Step]) -> Result<Option<String>, EngineError> {
    let root = root.canonicalize().map_err(EngineError::io("read", root))?;
    for Step { output, plan } in steps {
        if scheme(&output.path).is_some() {
            return Ok(Some(format!("write `{}`", output.path)));
        }
        let (target, staged) = match LocalStep::from_json(plan)? {
            LocalStep::File(step) => (step.target, vec![step.staged]),
            LocalStep::Directory(DirectoryStep {
                directory,
                files,
                outdated,
            }) => {
                let outdated = outdated.iter().map(|(name, _)| directory.join(name));
                let is_own = |path: &Path| {
                    path.starts_with(&directory)
                        && is_partition_file(&display_path(&directory, path))
                };
                let mut changed = files.iter().map(|file| file.target.clone()).chain(outdated);
                if let Some(other) = changed.find(|path| !is_own(path) || !may_write(&root, path)) {
                    return Ok(Some(format!("write `{}`", other.display())));
                }
                (
                    directory,
                    files.into_iter().map(|file| file.staged).collect(),
                )
            }
            LocalStep::Table(step) => (step.table().to_owned(), step.staged()),
            LocalStep::Unchanged => continue,
        };
        if !may_write(&root, &target) || linked_log(&target).is_some() {
            return Ok(Some(format!("write `{}`", target.display())));
        }
        let is_staged = |path: &&PathBuf| {
            // Files are staged beside their target, those of a table or of partitions in their directory.
            let place = path.ancestors().nth(2);
            let is_near = place == target.parent() || place == Some(&target);
            temp::is_temporary(path)
                && is_near
                && path
                    .symlink_metadata()
                    .map_or(true, |found| found.is_file())
        };
        if let Some(other) = staged.iter().find(|path| !is_staged(path)) {
            return Ok(Some(format!("move `{}`", other.display())));
        }
    }
    Ok(None)
}

/// Whether a sink could write to `target`. The path must be inside the workspace and must not contain links. It must not be hidden, except
/// for the quarantine of a run, and it must not be a source file or the manifest of the workspace.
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
