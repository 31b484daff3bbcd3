//! Checks edited files without touching the disk or other files, so that keystroke latency does not
//! grow with the workspace.

use super::index::{ExportNamespace, WorkspaceIndex};
use super::report::SHOWN_PER_FILE;
use super::{OpenError, Workspace};
use crate::db::LookupDependency;
use runi_model::diagnostic::Diagnostic;
use runi_model::sql::SqlEngine;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Workspace {
    /// Reads the check cache, but never writes it.
    pub(crate) fn without_storing(self) -> Self {
        Self {
            stores_cache: false,
            ..self
        }
    }

    /// Whether the last [`Self::check`] has found this file.
    pub(crate) fn has_file(&self, path: &str) -> bool {
        self.files.contains_key(path)
    }

    pub(crate) fn index(&self) -> &WorkspaceIndex {
        &self.index
    }

    /// Sets the contents of these contracts and features, and checks those among them that are
    /// affected. Returns their paths. All other files keep their results until the next
    /// [`Self::check`].
    pub(crate) fn edit(
        &mut self,
        texts: &BTreeMap<&str, &Arc<str>>,
        engine: &Arc<dyn SqlEngine>,
    ) -> Result<Vec<Arc<str>>, OpenError> {
        let mut changed = Vec::new();
        for (&path, &text) in texts {
            let is_same = self.loaded_text(path).as_ref() == Some(text);
            let Some(file) = self
                .files
                .get_mut(path)
                .filter(|file| !is_same && file.role.grammar().is_some())
            else {
                continue;
            };
            (file.stat, file.unreadable, file.hash) =
                (None, None, *blake3::hash(text.as_bytes()).as_bytes());
            changed.push((Arc::from(path), Arc::clone(text)));
        }

        self.db.engine_or(|| Arc::clone(engine));
        let mut paths = self.update_texts(changed);
        self.add_outdated(texts, &mut paths);
        if self.update_flows(&paths)? {
            self.mark_exports_changed();
            self.add_outdated(texts, &mut paths);
        }

        if !paths.is_empty() {
            self.update_datasets(&paths)?;
            // The next check must look at the other readers.
            self.exports_changed |= !self.datasets.is_empty();
        }
        self.add_outdated(texts, &mut paths);

        self.check_files(&paths)?;
        Ok(paths)
    }

    /// Updates the index, and adds to `paths` the edited files whose dependencies have changed.
    fn add_outdated(&mut self, texts: &BTreeMap<&str, &Arc<str>>, paths: &mut Vec<Arc<str>>) {
        if self.index_is_stale {
            self.update_world();
        }
        let files = texts
            .keys()
            .filter_map(|path| self.files.get_key_value(*path));
        paths.extend(
            files
                .filter(|(_, file)| {
                    !self.dependencies_unchanged(file) || self.has_changed_datasets(file)
                })
                .map(|(path, _)| Arc::clone(path)),
        );
        paths.sort_unstable();
        paths.dedup();
    }

    /// The diagnostics of one file, as they would appear in a report.
    pub(crate) fn problems_of(&self, path: &str) -> Vec<Diagnostic> {
        let found = self
            .files
            .get(path)
            .into_iter()
            .flat_map(|file| &file.check.checked.diagnostics);
        let mut found: Vec<Diagnostic> = found
            .filter_map(|diagnostic| self.manifest().apply_lint(diagnostic))
            .collect();
        self.drop_follow_up_errors(&mut found);
        found.sort_by_key(|diagnostic| !diagnostic.is_error());
        found
            .into_iter()
            .take(SHOWN_PER_FILE)
            .map(|diagnostic| self.resolve(diagnostic))
            .collect()
    }

    /// The files that define or may use this contract or step. Files with errors are included,
    /// since their checks may have stopped before the lookup.
    pub(crate) fn files_with(&self, space: ExportNamespace, name: &str) -> Vec<String> {
        let wanted = if space == ExportNamespace::Step {
            LookupDependency::Steps(name.to_owned())
        } else {
            LookupDependency::Contract(name.to_owned())
        };
        let users = self.files.iter().filter(|(_, file)| {
            file.check.dependencies.contains(&wanted)
                || file
                    .check
                    .checked
                    .diagnostics
                    .iter()
                    .any(Diagnostic::is_error)
        });
        users
            .map(|(path, _)| path.to_string())
            .chain(self.index.exporters(&wanted))
            .collect()
    }
}
