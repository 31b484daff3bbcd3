//! Tracks the documents that the editor opens, changes and closes, and schedules their checks.

use crate::lines::Utf16LineIndex;
use crate::project::EditorProject;
use crate::server::{BUG, LanguageServer, ServerEvent};
use lsp_types::{
    DidChangeTextDocumentParams, DidOpenTextDocumentParams, MessageType, PublishDiagnosticsParams,
    Url,
};
use runi_lang::ide::{FullCheck, FullCheckResult, WorkspaceAnalysis};
use runi_lang::workspace::WorkingCopy;
use runi_lang::workspace::files::FileRole;
use runi_model::name::MANIFEST;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The debounce delay between the last keystroke and a full check.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// The workspace of a file on disk, and the path of the file in it.
fn workspace_of(uri: &Url) -> Option<(PathBuf, String)> {
    let file = uri.to_file_path().ok().filter(|_| uri.scheme() == "file")?;
    let root = WorkingCopy::find(file.parent()?)?;
    let path = file
        .strip_prefix(&root)
        .ok()?
        .to_str()?
        .replace(std::path::MAIN_SEPARATOR, "/");
    (path == MANIFEST || FileRole::of(&path).is_some()).then_some((root, path))
}

/// A synthetic name with the right extension for a file outside any workspace. `None` if it is not
/// a Runi file.
fn standalone_name(uri: &Url, language: &str) -> Option<&'static str> {
    match (FileRole::of(uri.path()), language) {
        (Some(FileRole::Feature), _) | (None, "runi-feature") => Some("file.dsl"),
        (Some(FileRole::Contract), _) | (None, "runi-contract") => Some("file.contract"),
        (Some(FileRole::Herd), _) => Some("file.herd"),
        (None, _) => (uri.path().rsplit('/').next() == Some(MANIFEST)).then_some(MANIFEST),
    }
}

fn run(check: FullCheck, now: fn() -> i64) -> Option<FullCheckResult> {
    catch_unwind(AssertUnwindSafe(|| check.run(now()))).ok()
}

impl LanguageServer {
    /// The key of a file's project, and its path there.
    pub(crate) fn locate(&self, uri: &Url) -> Option<(Url, String)> {
        self.documents.get(uri).cloned().or_else(|| {
            let (root, path) = workspace_of(uri)?;
            Some((Url::from_directory_path(root).ok()?, path))
        })
    }

    pub(crate) fn file(&self, uri: &Url) -> Option<(&EditorProject, String)> {
        let (key, path) = self.locate(uri)?;
        Some((self.projects.get(&key)?, path))
    }

    pub(crate) fn open_folder(&mut self, directory: &Path) {
        if let Some(root) = WorkingCopy::find(directory)
            && let Ok(key) = Url::from_directory_path(&root)
        {
            self.open_project(&key, Some(root));
        }
    }

    /// Opens a project and runs its first full check synchronously, because requests depend on it.
    fn open_project(&mut self, key: &Url, root: Option<PathBuf>) {
        if self.projects.contains_key(key) {
            return;
        }
        let Ok(mut analysis) = WorkspaceAnalysis::new(root.clone(), self.host.settings.clone())
        else {
            return;
        };
        let check = analysis.full_check();
        self.projects
            .insert(key.clone(), EditorProject::new(root, analysis));
        if let Some(check) = check {
            let finished = run(check, self.host.now);
            self.finish_check(key, finished);
        }
    }

    pub(crate) fn did_open(
        &mut self,
        DidOpenTextDocumentParams {
            text_document: file,
        }: DidOpenTextDocumentParams,
    ) {
        self.open(file.uri, &file.language_id, file.version, file.text.into());
    }

    fn open(&mut self, uri: Url, language: &str, version: i32, text: Arc<str>) {
        self.did_close(&uri);
        let in_workspace = workspace_of(&uri).and_then(|(root, path)| {
            Some((Url::from_directory_path(&root).ok()?, Some(root), path))
        });
        let Some((key, root, path)) = in_workspace.or_else(|| {
            Some((
                uri.clone(),
                None,
                standalone_name(&uri, language)?.to_owned(),
            ))
        }) else {
            return;
        };
        self.open_project(&key, root);
        let Some(project) = self.projects.get_mut(&key) else {
            return;
        };
        project.analysis.set_text(&path, text);
        project.open.insert(path.clone(), (uri.clone(), version));
        project.check_after(Duration::ZERO);
        self.documents.insert(uri, (key, path));
    }

    pub(crate) fn did_change(
        &mut self,
        DidChangeTextDocumentParams {
            text_document,
            content_changes,
        }: DidChangeTextDocumentParams,
    ) {
        let Some((key, path)) = self.documents.get(&text_document.uri) else {
            return;
        };
        let Some(project) = self.projects.get_mut(key) else {
            return;
        };

        let mut text = project.analysis.text(path).unwrap_or_default();
        for change in content_changes {
            text = match change.range {
                Some(range) => {
                    let range = Utf16LineIndex::new(Arc::clone(&text)).text_range(range);
                    [
                        &text[..usize::from(range.start())],
                        change.text.as_str(),
                        &text[usize::from(range.end())..],
                    ]
                    .concat()
                    .into()
                }
                None => change.text.into(),
            };
        }

        project.analysis.set_text(path, text);
        project
            .open
            .insert(path.clone(), (text_document.uri, text_document.version));
        project.check_after(DEBOUNCE);
    }

    pub(crate) fn did_close(&mut self, uri: &Url) {
        let Some((key, path)) = self.documents.remove(uri) else {
            return;
        };
        let Some(project) = self.projects.get_mut(&key) else {
            return;
        };
        project.analysis.close(&path);
        project.open.remove(&path);
        project.check_after(Duration::ZERO);
        if project.root.is_none() {
            self.projects.remove(&key);
            self.publish(vec![PublishDiagnosticsParams::new(
                uri.clone(),
                Vec::new(),
                None,
            )]);
        }
    }

    pub(crate) fn did_change_files(&mut self) {
        self.disk_changed(DEBOUNCE);
        // A new `Runi.toml` may have made a workspace around an open file.
        let has_moved = |uri: &Url, project: &EditorProject| {
            workspace_of(uri).is_some_and(|(root, _)| project.root != Some(root))
        };
        let mut moved = Vec::new();
        for project in self.projects.values() {
            let files = project
                .open
                .iter()
                .filter(|(_, (uri, _))| has_moved(uri, project));
            moved.extend(files.map(|(path, (uri, version))| {
                (
                    uri.clone(),
                    *version,
                    project.analysis.text(path).unwrap_or_default(),
                )
            }));
        }
        moved
            .into_iter()
            .for_each(|(uri, version, text)| self.open(uri, "", version, text));
    }

    pub(crate) fn disk_changed(&mut self, pause: Duration) {
        for project in self.projects.values_mut() {
            project.analysis.disk_changed();
            project.check_after(pause);
        }
    }

    /// Checks the edited buffers and publishes their diagnostics.
    pub(crate) fn check_buffers(&mut self) {
        let for_project = |project: &mut EditorProject| {
            let paths = project.analysis.check_buffers();
            project.changed_diagnostics(paths)
        };
        let updates = self.projects.values_mut().flat_map(for_project).collect();
        self.publish(updates);
    }

    /// Starts the full checks that are due, and returns the next deadline.
    pub(crate) fn start_checks(&mut self) -> Option<Instant> {
        for (key, project) in self
            .projects
            .iter_mut()
            .filter(|(_, project)| !project.is_checking)
        {
            let Some(check) = project
                .due
                .take_if(|due| *due <= Instant::now())
                .and_then(|_| project.analysis.full_check())
            else {
                continue;
            };

            project.is_checking = true;
            let (key, events, now) = (key.clone(), self.events.clone(), self.host.now);
            self.pool.spawn(move || {
                drop(events.send(ServerEvent::Checked(key, run(check, now).map(Box::new))))
            });
        }

        self.projects
            .values()
            .filter(|project| !project.is_checking)
            .filter_map(|project| project.due)
            .min()
    }

    /// Publishes the result of a full check. `finished` is `None` after a panic.
    pub(crate) fn finish_check(&mut self, key: &Url, finished: Option<FullCheckResult>) {
        let Some(project) = self.projects.get_mut(key) else {
            return;
        };
        project.is_checking = false;

        let result = finished.ok_or(BUG.to_owned()).and_then(|finished| {
            project
                .analysis
                .finish(finished)
                .map_err(|error| describe_error(&error))
        });

        match result {
            Ok(paths) => {
                project.failure = None;
                let updates = project.changed_diagnostics(paths);
                self.publish(updates);
            }
            Err(reason) if project.failure.as_ref() == Some(&reason) => {}
            Err(reason) => {
                let message = format!("Runi cannot check the workspace {}: {reason}", key.path());
                project.failure = Some(reason);
                self.show_message(MessageType::ERROR, message);
            }
        }
    }

    fn publish(&mut self, updates: Vec<PublishDiagnosticsParams>) {
        updates
            .into_iter()
            .for_each(|params| self.notify("textDocument/publishDiagnostics", params));
    }
}

fn describe_error(error: &dyn std::error::Error) -> String {
    error
        .source()
        .map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}
