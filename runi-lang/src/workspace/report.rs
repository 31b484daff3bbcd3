//! The result of a check: its problems, sorted, with resolved spans.

use super::Workspace;
use crate::ast::ItemSpans;
use crate::db::QueryCounts;
use crate::lower::LoweredFile;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, Severity, SpanTarget, TextRange};
use runi_model::diagnostics::names::{UNKNOWN_COLUMN, UNKNOWN_CONTRACT};
use runi_model::diagnostics::syntax::{CONTRACT_NAME_MISSING, FIELD_NAME_MISSING};
use rustc_hash::FxHashMap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of problems that are shown per file.
pub(super) const SHOWN_PER_FILE: usize = 50;

/// The result of [`Workspace::check`].
#[derive(Debug, Clone, Default)]
pub struct CheckReport {
    /// The problems, by path and offset. Their spans are ranges or whole files.
    pub diagnostics: Vec<Diagnostic>,
    /// The number of further problems per file that are not shown.
    pub hidden: BTreeMap<String, usize>,
    /// The contents of the files that the diagnostics refer to.
    pub sources: BTreeMap<String, Arc<str>>,
    pub stats: CheckStats,
    pub promises: PromiseCounts,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CheckStats {
    /// The number of contracts, features and herds.
    pub files: usize,
    pub parsed: usize,
    pub summarised: usize,
    pub checked: usize,
    /// Contracts and features whose result was still valid.
    pub cached: usize,
}

/// The number of `Then` lines, and how many of them are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PromiseCounts {
    pub checked: usize,
    pub total: usize,
}

impl CheckReport {
    /// The number of shown problems with this severity.
    #[must_use]
    pub fn count(&self, severity: Severity) -> usize {
        self.diagnostics
            .iter()
            .filter(|diagnostic| diagnostic.severity == severity)
            .count()
    }

    #[must_use]
    pub fn has_errors(&self) -> bool {
        self.diagnostics.iter().any(Diagnostic::is_error)
    }
}

impl Workspace {
    /// The diagnostics of the per-file checks. Spans in other files are not resolved yet.
    pub fn file_diagnostics(&self) -> impl Iterator<Item = &Diagnostic> {
        self.files
            .values()
            .flat_map(|file| &file.check.checked.diagnostics)
    }

    /// Collects the problems of all files and of the workspace as a whole.
    pub(super) fn report(&self, counts: QueryCounts) -> CheckReport {
        let of_workspace = self.verify();
        let manifest = self.manifest();
        let mut spans = SpanResolver {
            workspace: self,
            models: FxHashMap::default(),
        };
        let found = of_workspace
            .iter()
            .chain(self.file_diagnostics())
            .filter_map(|diagnostic| manifest.apply_lint(diagnostic));
        let mut all: Vec<Diagnostic> = found.map(|diagnostic| spans.resolve(diagnostic)).collect();
        self.drop_follow_up_errors(&mut all);
        all.sort_by(|a, b| key(a).cmp(&key(b)));
        all.dedup();

        let mut report = CheckReport {
            stats: self.stats(counts),
            promises: self.promises(),
            ..CheckReport::default()
        };
        let mut shown: BTreeMap<String, usize> = BTreeMap::new();
        // Errors come first, so that warnings never use up the limit.
        for errors in [true, false] {
            for diagnostic in all
                .iter()
                .filter(|diagnostic| diagnostic.is_error() == errors)
            {
                let count = shown.entry(diagnostic.span.path.clone()).or_default();
                if *count < SHOWN_PER_FILE {
                    *count += 1;
                    report.diagnostics.push(diagnostic.clone());
                } else {
                    *report
                        .hidden
                        .entry(diagnostic.span.path.clone())
                        .or_default() += 1;
                }
            }
        }
        report.diagnostics.sort_by(|a, b| key(a).cmp(&key(b)));
        for diagnostic in &report.diagnostics {
            let paths = std::iter::once(&diagnostic.span.path)
                .chain(diagnostic.labels.iter().map(|label| &label.span.path))
                .chain(
                    diagnostic
                        .fixes
                        .iter()
                        .flat_map(|fix| fix.edits.iter().map(|edit| &edit.path)),
                );
            for path in paths {
                if !report.sources.contains_key(path)
                    && let Some(text) = self.text(path)
                {
                    report.sources.insert(path.clone(), text);
                }
            }
        }
        report
    }

    /// Drops "unknown name" errors that may be caused by a contract or field with a missing name,
    /// unless they suggest a fix.
    pub(super) fn drop_follow_up_errors(&self, diagnostics: &mut Vec<Diagnostic>) {
        let paths = |code: &str| -> BTreeSet<String> {
            diagnostics
                .iter()
                .filter(|diagnostic| diagnostic.code == code)
                .map(|diagnostic| diagnostic.span.path.clone())
                .collect()
        };
        let unnamed_contracts = paths(CONTRACT_NAME_MISSING.id);
        let unnamed_fields = paths(FIELD_NAME_MISSING.id);

        let uses_unnamed_field = |path: &str| {
            unnamed_fields.contains(path)
                || self
                    .dependencies(path)
                    .any(|dependency| unnamed_fields.contains(&dependency))
        };

        diagnostics.retain(|diagnostic| {
            let is_follow_up = match diagnostic.code.as_str() {
                code if code == UNKNOWN_CONTRACT.id => !unnamed_contracts.is_empty(),
                code if code == UNKNOWN_COLUMN.id => uses_unnamed_field(&diagnostic.span.path),
                _ => false,
            };
            !is_follow_up || !diagnostic.fixes.is_empty()
        });
    }

    fn stats(&self, counts: QueryCounts) -> CheckStats {
        let readable = self
            .files
            .values()
            .filter(|file| file.is_readable())
            .count();
        CheckStats {
            files: self.files.len(),
            parsed: counts.parsed,
            summarised: counts.summarised,
            checked: counts.checked,
            cached: readable.saturating_sub(counts.checked),
        }
    }

    fn promises(&self) -> PromiseCounts {
        self.scenarios()
            .fold(PromiseCounts::default(), |sum, (_, facts)| PromiseCounts {
                checked: sum.checked + facts.promises_checked,
                total: sum.total + facts.promises_total,
            })
    }
}

fn key(diagnostic: &Diagnostic) -> (&str, SpanOffsets, &str, &str) {
    (
        &diagnostic.span.path,
        diagnostic
            .span
            .text_range()
            .map(|range| (range.start().into(), range.end().into())),
        &diagnostic.code,
        &diagnostic.message,
    )
}

type SpanOffsets = Option<(u32, u32)>;

impl Workspace {
    /// Resolves the item spans of a diagnostic to byte ranges.
    #[must_use]
    pub fn resolve(&self, diagnostic: Diagnostic) -> Diagnostic {
        SpanResolver {
            workspace: self,
            models: FxHashMap::default(),
        }
        .resolve(diagnostic)
    }
}

/// Resolves items to ranges.
struct SpanResolver<'w> {
    workspace: &'w Workspace,
    models: FxHashMap<String, Option<Arc<LoweredFile>>>,
}

impl SpanResolver<'_> {
    fn resolve(&mut self, mut diagnostic: Diagnostic) -> Diagnostic {
        self.span(&mut diagnostic.span);
        for label in &mut diagnostic.labels {
            self.span(&mut label.span);
        }
        diagnostic
    }

    fn span(&mut self, span: &mut DiagnosticSpan) {
        let SpanTarget::Item(item) = &span.at else {
            return;
        };
        let model = self
            .models
            .entry(span.path.clone())
            .or_insert_with(|| self.workspace.model(&span.path));
        let range = model
            .as_ref()
            .and_then(|model| find(model.items.spans(), &item.0));
        span.at = range.map_or(SpanTarget::File, SpanTarget::Range);
    }
}

/// The range of an item, or of the closest item that contains it.
fn find(spans: &ItemSpans, item: &str) -> Option<TextRange> {
    let mut item = item;
    loop {
        if let Some(range) = spans.get(item) {
            return Some(range);
        }
        item = item.rsplit_once('/')?.0;
    }
}
