//! Editor features as plain values, with workspace paths and byte ranges. This module is
//! independent of the language server protocol.
//!
//! [`WorkspaceAnalysis`] checks at two speeds. [`WorkspaceAnalysis::check_buffers`] runs after each
//! keystroke and checks only open files. A [`FullCheck`] checks all files on disk, on another
//! thread and in a second [`Workspace`]. When it finishes, the two workspaces are swapped.
//!
//! ```text
//! buffers      unsaved buffers over the files on disk
//! document     one file with its tree
//! scope        the tables and columns that SQL can see
//! names        what each name in a file refers to
//! navigation   definitions and references
//! outline      symbols, previews and tests
//! hover, completion, rename
//! rename_field a field, with its column in scenarios
//! vocabulary   tags, their arguments and their values
//! ```

mod buffers;
mod completion;
mod datasets;
mod document;
mod hover;
mod names;
mod navigation;
mod outline;
mod rename;
mod rename_field;
mod scope;
mod vocabulary;

pub use completion::{Completion, Completions};
pub use hover::HoverInfo;
pub use outline::{LensAction, OutlineItem, OutlineKind, RunLens};
pub use rename::{RenameEdits, RenameError};

use crate::lower::read_model;
use crate::syntax::{self, FileKind};
use crate::workspace::files::FileRole;
use crate::workspace::{
    CheckReport, FileTree, MemoryTree, OpenError, WorkingCopy, Workspace, fix, herd, manifest,
};
use buffers::{BufferTexts, EditorBuffers};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, SpanTarget, TextRange, TextSize};
use runi_model::sql::SqlEngine;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

/// The SQL functions by name, each with an example of a call if it has one.
pub type SqlFunctionExamples = BTreeMap<String, Option<String>>;

/// How workspaces are checked.
#[derive(Debug, Clone)]
pub struct AnalysisSettings {
    pub engine: Arc<dyn SqlEngine>,
    pub environment: Option<String>,
    pub variables: Vec<(String, String)>,
}

/// The work done by a call of [`WorkspaceAnalysis::check_buffers`].
#[derive(Debug, Clone, Copy, Default)]
pub struct BufferCheckStats {
    pub parsed: usize,
    pub checked: usize,
    /// How often it listed, read or looked for files.
    pub disk_calls: usize,
}

/// A workspace combined with an editor's unsaved buffers.
#[derive(Debug)]
pub struct WorkspaceAnalysis {
    root: Option<PathBuf>,
    settings: AnalysisSettings,
    /// The workspace that serves requests. It is empty until a full check has succeeded.
    current: BufferedWorkspace,
    is_loaded: bool,
    /// The workspace for the next full check.
    spare: Option<BufferedWorkspace>,
    texts: BufferTexts,
    /// The paths whose buffers changed after the last [`Self::check_buffers`].
    edited: BTreeSet<String>,
    problems: BTreeMap<String, FileDiagnostics>,
    /// Incremented by every change to a buffer or to the disk.
    revision: u64,
    /// The revision that the last full check saw.
    settled: u64,
    work: BufferCheckStats,
}

#[derive(Debug)]
struct BufferedWorkspace {
    workspace: Workspace,
    files: Arc<EditorBuffers>,
}

impl BufferedWorkspace {
    fn check(
        &mut self,
        texts: BufferTexts,
        settings: &AnalysisSettings,
    ) -> Result<CheckReport, OpenError> {
        self.files.replace(texts);
        self.workspace.check(|| Arc::clone(&settings.engine))
    }
}

/// The problems of one file.
#[derive(Debug, Default, PartialEq)]
struct FileDiagnostics {
    own: Vec<Diagnostic>,
    /// The problems that only a full check finds, such as a missing file or a cycle.
    shared: Vec<Diagnostic>,
}

/// A check of all files, which may run on another thread.
#[derive(Debug)]
pub struct FullCheck {
    root: PathBuf,
    settings: AnalysisSettings,
    instance: Option<BufferedWorkspace>,
    texts: BufferTexts,
    revision: u64,
}

/// The result of a [`FullCheck`], for [`WorkspaceAnalysis::finish`].
#[derive(Debug)]
pub struct FullCheckResult {
    result: Result<(BufferedWorkspace, BTreeMap<String, FileDiagnostics>), OpenError>,
    revision: u64,
}

impl FullCheck {
    /// Runs the check. `now` is a Unix timestamp in seconds.
    #[must_use]
    pub fn run(self, now: i64) -> FullCheckResult {
        FullCheckResult {
            revision: self.revision,
            result: self.check(now),
        }
    }

    fn check(
        self,
        now: i64,
    ) -> Result<(BufferedWorkspace, BTreeMap<String, FileDiagnostics>), OpenError> {
        let BufferedWorkspace { workspace, files } = match self.instance {
            Some(instance) => instance,
            None => {
                let files = Arc::new(EditorBuffers::new(
                    Box::new(WorkingCopy::new(self.root)),
                    self.texts.clone(),
                ));
                let workspace = Workspace::with_tree(
                    Arc::<EditorBuffers>::clone(&files),
                    self.settings.environment.as_deref(),
                )?;
                BufferedWorkspace {
                    workspace: workspace
                        .with_variables(self.settings.variables.clone())?
                        .without_storing(),
                    files,
                }
            }
        };

        let mut instance = BufferedWorkspace {
            workspace: workspace.at_time(now),
            files,
        };
        let report = instance.check(self.texts, &self.settings)?;

        let mut by_path: BTreeMap<String, Vec<Diagnostic>> = BTreeMap::new();
        for diagnostic in report.diagnostics {
            let path = if diagnostic.span.path.is_empty() {
                manifest::FILE
            } else {
                &diagnostic.span.path
            };
            by_path.entry(path.to_owned()).or_default().push(diagnostic);
        }

        let split = |(path, all): (String, Vec<Diagnostic>)| {
            let text = report.sources.get(&path).cloned().unwrap_or_default();
            let found = own_problems(&instance.workspace, &path, &text);
            let is_own = |one: &Diagnostic| {
                found
                    .iter()
                    .any(|other| other.code == one.code && other.span == one.span)
            };
            let (own, shared) = all.into_iter().partition(is_own);
            (path, FileDiagnostics { own, shared })
        };

        let problems = by_path.into_iter().map(split).collect();
        Ok((instance, problems))
    }
}

/// The problems that follow from one file. Outside the workspace, only its syntax is checked.
fn own_problems(workspace: &Workspace, path: &str, text: &str) -> Vec<Diagnostic> {
    if let (_, Some(problem)) = syntax::decode(text.as_bytes()) {
        return vec![problem.into_diagnostic(path)];
    }
    let found = match (FileRole::of(path), FileKind::of(path)) {
        (_, Some(_)) if workspace.has_file(path) => return workspace.problems_of(path),
        (_, Some(kind)) => read_model(path, kind, text).diagnostics,
        (Some(_), None) => herd::read(path, text).diagnostics,
        (None, None) if path == manifest::FILE => manifest::read(path, text).diagnostics,
        (None, None) => Vec::new(),
    };
    found
        .iter()
        .filter_map(|diagnostic| workspace.manifest().apply_lint(diagnostic))
        .collect()
}

impl WorkspaceAnalysis {
    /// Creates an analysis. `root` is the directory with `Runi.toml`, or `None` for a standalone
    /// file. Nothing is read before the first full check.
    ///
    /// # Errors
    /// When a workspace without files cannot be opened.
    pub fn new(root: Option<PathBuf>, settings: AnalysisSettings) -> Result<Self, OpenError> {
        let files = Arc::new(EditorBuffers::new(
            Box::new(MemoryTree::new([(manifest::FILE, "")])),
            BufferTexts::new(),
        ));
        let workspace = Workspace::with_tree(Arc::<EditorBuffers>::clone(&files), None)?;
        Ok(Self {
            revision: 1,
            root,
            settings,
            current: BufferedWorkspace { workspace, files },
            is_loaded: false,
            spare: None,
            texts: BufferTexts::new(),
            edited: BTreeSet::new(),
            problems: BTreeMap::new(),
            settled: 0,
            work: BufferCheckStats::default(),
        })
    }

    /// Uses this text instead of the file on disk.
    pub fn set_text(&mut self, path: &str, text: Arc<str>) {
        let before = self.text(path).unwrap_or_default();
        if let Some(problems) = self.problems.get_mut(path) {
            let (replaced, inserted) = difference(&before, &text);
            problems.shared.retain_mut(|diagnostic| {
                diagnostic.labels.retain_mut(|label| {
                    label.span.path != path || shift(&mut label.span, replaced, inserted)
                });
                shift(&mut diagnostic.span, replaced, inserted)
            });
        }
        self.texts.insert(path.to_owned(), text);
        self.edited.insert(path.to_owned());
        self.revision += 1;
    }

    /// Reverts to the file on disk, starting with the next full check.
    pub fn close(&mut self, path: &str) {
        self.texts.remove(path);
        self.edited.remove(path);
        self.revision += 1;
    }

    /// Notes that something on disk has changed.
    pub fn disk_changed(&mut self) {
        self.revision += 1;
    }

    /// Whether a full check has seen all changes.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.root.is_none() || self.settled == self.revision
    }

    /// Checks the edited buffers, and the other open files that depend on them. Returns the paths
    /// whose problems may have changed.
    pub fn check_buffers(&mut self) -> BTreeSet<String> {
        if self.edited.is_empty() {
            return BTreeSet::new();
        }

        let mut paths = std::mem::take(&mut self.edited);
        let BufferedWorkspace { workspace, files } = &mut self.current;
        let (counts, disk_calls) = (workspace.counts(), files.calls());

        let readable = self
            .texts
            .iter()
            .filter(|(_, text)| syntax::decode(text.as_bytes()).1.is_none());
        let texts = readable.map(|(path, text)| (path.as_str(), text)).collect();
        // Only reading a file can fail, and the next full check reports this.
        paths.extend(
            workspace
                .edit(&texts, &self.settings.engine)
                .unwrap_or_default()
                .iter()
                .map(ToString::to_string),
        );

        for (path, text) in paths
            .iter()
            .filter_map(|path| self.texts.get_key_value(path))
        {
            self.problems.entry(path.clone()).or_default().own =
                own_problems(workspace, path, text);
        }

        let counts = workspace.counts().since(counts);
        self.work = BufferCheckStats {
            parsed: counts.parsed,
            checked: counts.checked,
            disk_calls: files.calls() - disk_calls,
        };
        paths
    }

    /// The statistics of the last buffer check.
    #[must_use]
    pub fn last_work(&self) -> BufferCheckStats {
        self.work
    }

    /// Prepares a full check. `None` without a workspace.
    pub fn full_check(&mut self) -> Option<FullCheck> {
        let root = self.root.clone()?;
        Some(FullCheck {
            root,
            settings: self.settings.clone(),
            instance: self.spare.take(),
            texts: self.texts.clone(),
            revision: self.revision,
        })
    }

    /// Applies the result of a full check. Returns the paths whose problems may have changed.
    ///
    /// # Errors
    /// When the workspace could not be opened. The earlier results stay.
    pub fn finish(&mut self, finished: FullCheckResult) -> Result<BTreeSet<String>, OpenError> {
        let (instance, mut problems) = finished.result?;
        self.settled = finished.revision;
        let earlier = std::mem::replace(&mut self.current, instance);
        self.spare = std::mem::replace(&mut self.is_loaded, true).then_some(earlier);

        if !self.is_settled() {
            // Its ranges refer to older buffer contents, but its view of the disk is current.
            self.edited.extend(self.texts.keys().cloned());
            return Ok(self.check_buffers());
        }

        let workspace = &self.current.workspace;
        for (path, text) in self
            .texts
            .iter()
            .filter(|(path, _)| FileRole::of(path).is_some() && !workspace.has_file(path))
        {
            problems.entry(path.clone()).or_default().own = own_problems(workspace, path, text);
        }

        let before = std::mem::replace(&mut self.problems, problems);
        let changed = before
            .keys()
            .chain(self.problems.keys())
            .filter(|path| before.get(*path) != self.problems.get(*path));
        Ok(changed.chain(self.texts.keys()).cloned().collect())
    }

    /// The text in the editor, or else that of the file.
    #[must_use]
    pub fn text(&self, path: &str) -> Option<Arc<str>> {
        self.texts
            .get(path)
            .cloned()
            .or_else(|| self.current.workspace.text(path))
    }

    /// The problems of a file, by offset.
    #[must_use]
    pub fn diagnostics(&self, path: &str) -> Vec<Diagnostic> {
        let Some(FileDiagnostics { own, shared }) = self.problems.get(path) else {
            return Vec::new();
        };

        // The ranges of these fixes may be in any file, so they only hold until the next change.
        let shared = shared.iter().map(|one| Diagnostic {
            fixes: if self.is_settled() {
                one.fixes.clone()
            } else {
                Vec::new()
            },
            ..one.clone()
        });

        let mut all: Vec<Diagnostic> = own.iter().cloned().chain(shared).collect();
        all.sort_by_cached_key(|one| {
            (
                one.span
                    .text_range()
                    .map(|range| (range.start(), range.end())),
                one.code.clone(),
            )
        });
        all.dedup();
        all
    }

    /// The text of a file after all its safe fixes that cause no new error in it. `None` if it
    /// stays the same.
    pub fn fixed(&mut self, path: &str) -> Option<String> {
        let text = self.text(path)?;
        let diagnostics = self.diagnostics(path);
        let (workspace, engine) = (&mut self.current.workspace, &self.settings.engine);
        let mut problems_with = |text: &Arc<str>| {
            // Only reading a file can fail, and the next full check reports this.
            drop(workspace.edit(&BTreeMap::from([(path, text)]), engine));
            own_problems(workspace, path, text)
        };
        fix::with_safe_fixes(&diagnostics, path, &text, |tried| {
            let after = problems_with(&Arc::from(tried));
            // This also restores the original text.
            fix::has_no_new_errors(&problems_with(&text), &after)
        })
    }

    /// The text as `runi fmt` writes it.
    #[must_use]
    pub fn formatted(&self, path: &str) -> Option<String> {
        let text = self
            .text(path)
            .filter(|text| text.len() <= syntax::MAX_BYTES)?;
        Some(syntax::fmt::format(&text, FileKind::of(path)?))
    }

    /// A snapshot of the files with the current buffers, for running a command. `None` without a
    /// workspace.
    #[must_use]
    pub fn snapshot(&self) -> Option<Arc<dyn FileTree>> {
        Some(Arc::new(EditorBuffers::new(
            Box::new(WorkingCopy::new(self.root.clone()?)),
            self.texts.clone(),
        )))
    }
}

/// The smallest replacement that turns `before` into `after`: the range in `before`, and the new
/// text.
#[must_use]
pub fn difference<'a>(before: &str, after: &'a str) -> (TextRange, &'a str) {
    let same = |(a, b): (char, char)| (a == b).then(|| a.len_utf8());
    let start: usize = before.chars().zip(after.chars()).map_while(same).sum();
    let (old, new) = (&before[start..], &after[start..]);
    let end: usize = old
        .chars()
        .rev()
        .zip(new.chars().rev())
        .map_while(same)
        .sum();
    (
        TextRange::at(
            TextSize::of(&before[..start]),
            TextSize::of(&old[..old.len() - end]),
        ),
        &new[..new.len() - end],
    )
}

/// Adjusts a span for an edit. Returns false if the edit overlaps it.
fn shift(span: &mut DiagnosticSpan, replaced: TextRange, inserted: &str) -> bool {
    match &mut span.at {
        SpanTarget::Range(range) if range.end() <= replaced.start() => true,
        SpanTarget::Range(range) if range.start() >= replaced.end() => {
            *range = *range - replaced.len() + TextSize::of(inserted);
            true
        }
        SpanTarget::Range(_) => false,
        SpanTarget::Item(_) | SpanTarget::File => true,
    }
}
