//! Applies fixes. The edits of a fix are applied together or not at all, never overlap, and never
//! introduce a new error.

use super::{CheckReport, FileTree, OpenError, Workspace};
use runi_model::diagnostic::{Applicability, Diagnostic, FileEdit, Fix};
use runi_model::sql::SqlEngine;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The result of applying fixes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AppliedFixes {
    /// The new file contents, by path.
    pub files: BTreeMap<String, String>,
    /// Titles of the applied fixes, in order.
    pub applied: Vec<String>,
    /// The number of fixes that overlap with an applied one. A second run may apply them.
    pub skipped: usize,
    /// Titles of the fixes that would introduce new errors.
    pub rejected: Vec<String>,
    /// The number of fixes that may change the meaning and were not requested.
    pub unsafe_left: usize,
}

/// The first applicable fix of each diagnostic, and the number of diagnostics for which there is
/// only a fix that may change the meaning. With `safe_only`, such fixes are not applied.
fn select_fixes(diagnostics: &[Diagnostic], safe_only: bool) -> (Vec<&Fix>, usize) {
    let first = |trust: &[Applicability], diagnostic: &'_ Diagnostic| {
        diagnostic
            .fixes
            .iter()
            .position(|fix| trust.contains(&fix.applicability))
    };
    let wanted: &[Applicability] = if safe_only {
        &[Applicability::Safe]
    } else {
        &[Applicability::Safe, Applicability::Unsafe]
    };
    let taken = diagnostics
        .iter()
        .filter_map(|diagnostic| diagnostic.fixes.get(first(wanted, diagnostic)?))
        .collect();
    let has_only_unsafe = |diagnostic: &&Diagnostic| {
        first(wanted, diagnostic).is_none() && first(&[Applicability::Unsafe], diagnostic).is_some()
    };
    (taken, diagnostics.iter().filter(has_only_unsafe).count())
}

/// Applies fixes; `text` returns the current text of a file.
fn apply(fixes: &[&Fix], text: impl Fn(&str) -> Option<Arc<str>>) -> AppliedFixes {
    let mut changes = AppliedFixes::default();
    let mut taken: BTreeMap<&str, Vec<&FileEdit>> = BTreeMap::new();
    for fix in fixes {
        let known = |edit: &FileEdit| {
            taken
                .get(edit.path.as_str())
                .is_some_and(|others| others.contains(&edit))
        };
        if fix.edits.iter().all(known) {
            // Two diagnostics may suggest the same edit; it is applied once.
            continue;
        }

        let clashes = |edit: &FileEdit| {
            taken
                .get(edit.path.as_str())
                .is_some_and(|others| others.iter().any(|other| overlap(edit, other)))
        };
        if fix.edits.iter().any(clashes) {
            changes.skipped += 1;
            continue;
        }

        for edit in &fix.edits {
            taken.entry(&edit.path).or_default().push(edit);
        }
        changes.applied.push(fix.title.clone());
    }

    for (path, mut edits) in taken {
        let Some(before) = text(path) else { continue };
        edits.sort_by_key(|edit| (edit.range.start(), edit.range.end()));
        if let Some(after) = rewrite(&before, &edits)
            && *after != *before
        {
            changes.files.insert(path.to_owned(), after);
        }
    }

    changes
}

/// Applies the safe fixes for one file whose result passes `is_valid`. Returns `None` if nothing
/// changes.
pub(crate) fn with_safe_fixes(
    diagnostics: &[Diagnostic],
    path: &str,
    text: &Arc<str>,
    mut is_valid: impl FnMut(&str) -> bool,
) -> Option<String> {
    let mut fixes = select_fixes(diagnostics, true).0;
    fixes.retain(|fix| fix.edits.iter().all(|edit| edit.path == path));
    let fixed = |fixes: &[&Fix]| apply(fixes, |_| Some(Arc::clone(text))).files.remove(path);
    let mut trial = FixSearch::default();
    trial
        .add_valid(&fixes, &mut |fixes| {
            Ok(fixed(fixes).is_none_or(|text| is_valid(&text)))
        })
        .ok()?;
    fixed(&trial.taken)
}

/// Whether two edits exclude each other. Two insertions at the same offset do, because their order
/// is unknown.
fn overlap(a: &FileEdit, b: &FileEdit) -> bool {
    a.range.start() == b.range.start()
        || (a.range.start() < b.range.end() && b.range.start() < a.range.end())
}

fn rewrite(before: &str, edits: &[&FileEdit]) -> Option<String> {
    let mut after = String::with_capacity(before.len());
    let mut at = 0;
    for edit in edits {
        let start = usize::from(edit.range.start());
        let end = usize::from(edit.range.end());
        after.push_str(before.get(at..start)?);
        after.push_str(&edit.text);
        at = end;
    }
    after.push_str(before.get(at..)?);
    Some(after)
}

impl Workspace {
    /// Applies the fixes of a report and checks the result. A fix that introduces an error of a new
    /// kind in a file is left out. Writes nothing: the caller writes [`AppliedFixes::files`].
    ///
    /// # Errors
    /// When the workspace cannot be read.
    pub fn fix(
        &self,
        report: &CheckReport,
        safe_only: bool,
        engine: impl Fn() -> Arc<dyn SqlEngine>,
    ) -> Result<AppliedFixes, OpenError> {
        let (fixes, unsafe_left) = select_fixes(&report.diagnostics, safe_only);
        let changes = |fixes: &[&Fix]| {
            apply(fixes, |path| {
                report
                    .sources
                    .get(path)
                    .cloned()
                    .or_else(|| self.text(path))
            })
        };

        let mut trial = FixSearch::default();
        trial.add_valid(&fixes, &mut |fixes| {
            let files = changes(fixes).files;
            if files.is_empty() {
                return Ok(true);
            }
            let tree = PatchedTree {
                below: Arc::clone(self.tree()),
                files,
            };
            let after =
                Self::with_tree(Arc::new(tree), Some(&self.environment_name))?.check(&engine)?;
            Ok(has_no_new_errors(&report.diagnostics, &after.diagnostics))
        })?;

        let rejected = trial.rejected.iter().map(|fix| fix.title.clone()).collect();
        Ok(AppliedFixes {
            rejected,
            unsafe_left,
            ..changes(&trial.taken)
        })
    }
}

/// Searches for the fixes that introduce no error.
#[derive(Default)]
struct FixSearch<'t> {
    taken: Vec<&'t Fix>,
    rejected: Vec<&'t Fix>,
}

impl<'t> FixSearch<'t> {
    /// Adds the fixes that introduce no error together with those already taken. A set with an
    /// error is split in half, so that a single bad fix among many costs few checks.
    fn add_valid(
        &mut self,
        fixes: &[&'t Fix],
        is_valid: &mut impl FnMut(&[&Fix]) -> Result<bool, OpenError>,
    ) -> Result<(), OpenError> {
        let together = [self.taken.as_slice(), fixes].concat();
        if fixes.is_empty() || is_valid(&together)? {
            self.taken = together;
            return Ok(());
        }
        if let [bad] = fixes {
            self.rejected.push(bad);
            return Ok(());
        }
        let (first, second) = fixes.split_at(fixes.len() / 2);
        self.add_valid(first, is_valid)?;
        self.add_valid(second, is_valid)
    }
}

/// Whether no error occurs more often than before. They are counted by file and code, because edits
/// move offsets.
pub(crate) fn has_no_new_errors(before: &[Diagnostic], after: &[Diagnostic]) -> bool {
    let mut counts: BTreeMap<(&str, &str), isize> = BTreeMap::new();
    for (diagnostics, sign) in [(before, 1), (after, -1)] {
        for diagnostic in diagnostics
            .iter()
            .filter(|diagnostic| diagnostic.is_error())
        {
            *counts
                .entry((&diagnostic.span.path, &diagnostic.code))
                .or_default() += sign;
        }
    }
    counts.values().all(|count| *count >= 0)
}

/// A tree with some files replaced. It has no disk root, so that the check does not write to the
/// cache.
#[derive(Debug)]
struct PatchedTree {
    below: Arc<dyn FileTree>,
    files: BTreeMap<String, String>,
}

impl FileTree for PatchedTree {
    fn list(
        &self,
        scope: &super::files::WorkspaceScope,
    ) -> std::io::Result<Vec<super::files::FileEntry>> {
        self.below.list(scope)
    }

    fn read(&self, path: &str) -> std::io::Result<Vec<u8>> {
        match self.files.get(path) {
            Some(text) => Ok(text.as_bytes().to_vec()),
            None => self.below.read(path),
        }
    }

    fn stat(&self, path: &str) -> Option<super::files::FileStat> {
        self.below.stat(path)
    }

    fn names(&self, dir: &str) -> Vec<String> {
        self.below.names(dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_model::diagnostic::{DiagnosticSpan, TextRange};
    use runi_model::diagnostics::workspace::INVALID_TOML;

    fn fixing(at: std::ops::Range<u32>, text: &str, applicability: Applicability) -> Diagnostic {
        let range = TextRange::new(at.start.into(), at.end.into());
        Diagnostic::new(&INVALID_TOML, DiagnosticSpan::range("a.dsl", range), "x").with_fix(
            applicability,
            text,
            range,
            text,
        )
    }

    fn fixed(diagnostics: &[Diagnostic], safe_only: bool) -> (Option<String>, usize) {
        let changes = apply(&select_fixes(diagnostics, safe_only).0, |_| {
            Some("hello world".into())
        });
        (changes.files.get("a.dsl").cloned(), changes.skipped)
    }

    #[test]
    fn overlapping_edits_are_skipped() {
        let diagnostics = [
            fixing(6..11, "moon", Applicability::Safe),
            fixing(0..5, "bye", Applicability::Safe),
            fixing(3..7, "x", Applicability::Safe),
        ];
        assert_eq!(fixed(&diagnostics, true), (Some("bye moon".to_owned()), 1));
    }

    #[test]
    fn fixes_that_may_change_the_meaning_must_be_requested() {
        let diagnostics = [
            fixing(0..5, "bye", Applicability::Unsafe),
            fixing(6..11, "x", Applicability::DisplayOnly),
        ];
        assert_eq!(fixed(&diagnostics, true), (None, 0));
        assert_eq!(
            (
                select_fixes(&diagnostics, true).1,
                select_fixes(&diagnostics, false).1
            ),
            (1, 0)
        );
        assert_eq!(
            fixed(&diagnostics, false),
            (Some("bye world".to_owned()), 0)
        );
    }

    #[test]
    fn an_edit_suggested_twice_is_applied_once() {
        let diagnostics = [
            fixing(0..5, "bye", Applicability::Safe),
            fixing(0..5, "bye", Applicability::Safe),
        ];
        assert_eq!(fixed(&diagnostics, true), (Some("bye world".to_owned()), 0));
    }
}
