//! A workspace or a standalone file, and the diagnostics published for it.

use crate::lines::Utf16LineIndex;
use lsp_types::{
    CodeDescription, DiagnosticRelatedInformation, DiagnosticSeverity, Location, NumberOrString,
    PublishDiagnosticsParams, Url,
};
use runi_lang::ide::WorkspaceAnalysis;
use runi_model::diagnostic::{Diagnostic, Severity, TextRange};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

pub(crate) struct EditorProject {
    /// `None` for a file without a workspace.
    pub(crate) root: Option<PathBuf>,
    pub(crate) analysis: WorkspaceAnalysis,
    /// The open files by path, with the editor's URI and version.
    pub(crate) open: BTreeMap<String, (Url, i32)>,
    /// When the next full check may begin.
    pub(crate) due: Option<Instant>,
    pub(crate) is_checking: bool,
    /// Why the last full check failed. Each failure is shown only once.
    pub(crate) failure: Option<String>,
    published: BTreeMap<String, PublishDiagnosticsParams>,
}

impl EditorProject {
    pub(crate) fn new(root: Option<PathBuf>, analysis: WorkspaceAnalysis) -> Self {
        Self {
            root,
            analysis,
            open: BTreeMap::new(),
            due: None,
            is_checking: false,
            failure: None,
            published: BTreeMap::new(),
        }
    }

    /// Schedules a full check. A later change postpones it.
    pub(crate) fn check_after(&mut self, pause: Duration) {
        self.due = self.root.is_some().then(|| Instant::now() + pause);
    }

    pub(crate) fn uri(&self, path: &str) -> Option<Url> {
        self.open
            .get(path)
            .map(|(uri, _)| uri.clone())
            .or_else(|| Url::from_file_path(self.root.as_ref()?.join(path)).ok())
    }

    pub(crate) fn lines(&self, path: &str) -> Utf16LineIndex {
        let text = self.analysis.text(path).unwrap_or_default();
        if self.open.contains_key(path) {
            Utf16LineIndex::new(text)
        } else {
            Utf16LineIndex::from_disk(text)
        }
    }

    /// Converts byte ranges to locations. Consecutive ranges in one file share a line index.
    pub(crate) fn locations(&self, ranges: &[(String, TextRange)]) -> Vec<Location> {
        let mut locations = Vec::new();
        for in_file in ranges.chunk_by(|a, b| a.0 == b.0) {
            let Some((uri, lines)) = in_file
                .first()
                .and_then(|(path, _)| Some((self.uri(path)?, self.lines(path))))
            else {
                continue;
            };
            locations.extend(
                in_file
                    .iter()
                    .map(|(_, range)| Location::new(uri.clone(), lines.range(*range))),
            );
        }
        locations
    }

    /// The diagnostics to publish, for files whose problems or versions have changed.
    pub(crate) fn changed_diagnostics(
        &mut self,
        paths: impl IntoIterator<Item = String>,
    ) -> Vec<PublishDiagnosticsParams> {
        let mut updates = Vec::new();
        for path in paths {
            let Some(uri) = self.uri(&path) else { continue };
            let lines = self.lines(&path);
            let diagnostics = self
                .analysis
                .diagnostics(&path)
                .iter()
                .map(|found| self.diagnostic(found, &lines))
                .collect();
            let params = PublishDiagnosticsParams::new(
                uri,
                diagnostics,
                self.open.get(&path).map(|(_, version)| *version),
            );

            if self.published.get(&path) != Some(&params) {
                self.published.insert(path, params.clone());
                updates.push(params);
            }
        }

        updates
    }

    /// Converts a diagnostic to its LSP form. `lines` indexes its file.
    pub(crate) fn diagnostic(
        &self,
        found: &Diagnostic,
        lines: &Utf16LineIndex,
    ) -> lsp_types::Diagnostic {
        let mut message = found.message.clone();
        let label = Some(found.label.clone()).filter(|label| !label.is_empty());
        let notes = found.notes.iter().map(|note| format!("note: {note}"));
        for line in label
            .into_iter()
            .chain(notes)
            .chain(found.help.iter().map(|help| format!("help: {help}")))
        {
            message.push('\n');
            message.push_str(&line);
        }

        let related = found.labels.iter().filter_map(|label| {
            let location = self
                .locations(&[(
                    label.span.path.clone(),
                    label.span.text_range().unwrap_or_default(),
                )])
                .pop()?;
            Some(DiagnosticRelatedInformation {
                location,
                message: label.message.clone(),
            })
        });
        let page = runi_model::release::file_url(&format!("docs/errors/{}.md", found.code))
            .and_then(|url| Url::parse(&url).ok());
        lsp_types::Diagnostic {
            range: lines.range(found.span.text_range().unwrap_or_default()),
            severity: Some(match found.severity {
                Severity::Error => DiagnosticSeverity::ERROR,
                Severity::Warning => DiagnosticSeverity::WARNING,
                Severity::Note => DiagnosticSeverity::INFORMATION,
            }),
            code: Some(NumberOrString::String(found.code.clone())),
            code_description: page.map(|href| CodeDescription { href }),
            source: Some("runi".to_owned()),
            message,
            related_information: Some(related.collect::<Vec<_>>())
                .filter(|related| !related.is_empty()),
            ..lsp_types::Diagnostic::default()
        }
    }
}
