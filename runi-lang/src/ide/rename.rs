//! Renames a contract, a field, a reusable step, or a source or step of a scenario. The compiler
//! checks the result before the editor gets it.

use super::WorkspaceAnalysis;
use super::buffers::BufferTexts;
use super::document::{EditorDocument, words};
use super::names::{OccurrenceRole, Symbol};
use super::rename_field::FieldRename;
use crate::ast::{ScenarioDef, SinkRoute};
use crate::check::{StepKey, WorkspaceLookup};
use crate::workspace::{CheckReport, OpenError};
use rowan::{TextRange, TextSize};
use runi_model::diagnostic::{Diagnostic, FileEdit, Severity};
use runi_model::name::snake_case;
use runi_model::sql::readable_name;
use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Why a symbol cannot be renamed.
#[derive(Debug, thiserror::Error)]
pub enum RenameError {
    #[error("put the cursor on the name of a contract, a field, a source or a step")]
    NoSymbol,
    #[error("this file is not part of a workspace, so the uses of the name are unknown")]
    OutsideWorkspace,
    #[error("a herd cannot be renamed here, because clusters identify it by name")]
    Herd,
    #[error(
        "a computed column or a parameter cannot be renamed here; if a contract has it, rename \
         its field there"
    )]
    ComputedColumn,
    #[error("`{new}` cannot be a name; use letters, digits and `_`, and avoid SQL keywords")]
    InvalidName { new: String },
    #[error("another step has the name `{new}`; choose a different one")]
    DuplicateStep { new: String },
    #[error("correct {code} in {path} first, because it may hide a use: {message}")]
    ExistingError {
        code: String,
        path: String,
        message: String,
    },
    #[error("a `with` in {path} defines its own `{name}`; give that query another name first")]
    Shadowed { path: String, name: String },
    #[error("the name `{new}` would cause {code} in {path}: {message}")]
    NewError {
        new: String,
        code: String,
        path: String,
        message: String,
    },
    #[error(
        "{view} would get different columns; use `as` in its SQL, or rename the column in its \
         step first"
    )]
    ChangesColumns { view: String },
    #[error("`{scenario}` in {path} {reason}")]
    BlockedByScenario {
        scenario: String,
        path: String,
        reason: String,
    },
    #[error(transparent)]
    Workspace(#[from] OpenError),
}

/// Ranges in one file, with their replacements.
pub(super) type TextReplacements = Vec<(TextRange, String)>;

/// The result of [`WorkspaceAnalysis::rename`].
#[derive(Debug, Default)]
pub struct RenameEdits {
    pub edits: Vec<FileEdit>,
    /// A follow-up note for the user.
    pub note: Option<String>,
}

impl WorkspaceAnalysis {
    /// The range of the name at `offset`.
    ///
    /// # Errors
    /// When the name cannot be renamed.
    pub fn renamable(&self, path: &str, offset: TextSize) -> Result<TextRange, RenameError> {
        self.rename_target(path, offset).map(|(_, range)| range)
    }

    fn rename_target(
        &self,
        path: &str,
        offset: TextSize,
    ) -> Result<(Symbol, TextRange), RenameError> {
        let name = self
            .document(path)
            .and_then(|document| document.name_at(offset));
        let name = name.ok_or(RenameError::NoSymbol)?;
        if !self.current.workspace.has_file(path) {
            return Err(RenameError::OutsideWorkspace);
        }
        match &name.symbol {
            Symbol::Herd(_) => Err(RenameError::Herd),
            Symbol::Column { .. } => Err(RenameError::ComputedColumn),
            Symbol::Contract(_) | Symbol::Field { .. } | Symbol::Step(_) | Symbol::View { .. } => {
                Ok((name.symbol.clone(), name.range))
            }
        }
    }

    /// Computes the edits that rename the symbol at `offset` to `new`.
    ///
    /// # Errors
    /// When the symbol cannot be renamed, for example because the new name would cause a problem.
    pub fn rename(
        &mut self,
        path: &str,
        offset: TextSize,
        new: &str,
    ) -> Result<RenameEdits, RenameError> {
        self.rename_target(path, offset)?;
        if readable_name(new) != new || new == "input" {
            return Err(RenameError::InvalidName {
                new: new.to_owned(),
            });
        }

        // The editor may not have reported all changes on disk.
        let before = self.current.check(self.texts.clone(), &self.settings)?;
        let (symbol, _) = self.rename_target(path, offset)?;
        // A use could refer to the other step afterwards, without any error.
        if matches!(&symbol, Symbol::Step(key) if key.name != new)
            && !self.current.workspace.lookup().steps(new).is_empty()
        {
            return Err(RenameError::DuplicateStep {
                new: new.to_owned(),
            });
        }

        let field = match &symbol {
            Symbol::Field { name, .. } if name == new => return Ok(RenameEdits::default()),
            Symbol::Field { contract, name } => {
                Some(FieldRename::new(self, path, contract, name, new))
            }
            _ => None,
        };
        let (edits, texts) = self.collect_edits(path, &symbol, field.as_ref(), new)?;

        let columns = |analysis: &Self, expected| {
            field
                .as_ref()
                .map(|field| field.columns(analysis, expected))
                .unwrap_or_default()
        };

        let expected = columns(self, true);
        let after = self.current.check(texts.clone(), &self.settings);
        let originals = std::mem::replace(&mut self.texts, texts);
        // Restore the editor's buffers even after a panic.
        let actual = catch_unwind(AssertUnwindSafe(|| columns(self, false)));
        self.texts = originals;
        let actual = actual.unwrap_or_else(|panic| resume_unwind(panic));

        let restored = self.current.check(self.texts.clone(), &self.settings);
        if let Some(found) = new_problem(&before, &restored.and(after)?) {
            return Err(RenameError::NewError {
                new: new.to_owned(),
                code: found.code.clone(),
                path: found.span.path.clone(),
                message: found.message.clone(),
            });
        }

        match expected
            .iter()
            .find(|(view, columns)| actual.get(*view) != Some(*columns))
        {
            Some((view, _)) => Err(RenameError::ChangesColumns { view: view.clone() }),
            None => Ok(RenameEdits {
                edits,
                note: field.and_then(|field| field.note()),
            }),
        }
    }

    /// The edits that rename `symbol` in all files, and the buffers with these edits applied.
    fn collect_edits(
        &self,
        path: &str,
        symbol: &Symbol,
        field: Option<&FieldRename<'_>>,
        new: &str,
    ) -> Result<(Vec<FileEdit>, BufferTexts), RenameError> {
        let (paths, names): (_, Vec<&str>) = match (field, symbol) {
            (Some(field), _) => (field.paths.clone(), field.contracts().collect()),
            (None, Symbol::Contract(name) | Symbol::Step(StepKey { name, .. })) => {
                (self.files_with(symbol, path), vec![name.as_str()])
            }
            (None, _) => (self.files_with(symbol, path), Vec::new()),
        };

        let (mut edits, mut texts) = (Vec::new(), self.texts.clone());
        for path in paths {
            let Some(document) = self.document(&path) else {
                continue;
            };
            let mut own = field.map_or_else(
                || Ok(document.renames(symbol, new)),
                |field| field.edits(&document),
            )?;

            // After any error, the columns of the next steps may be unknown.
            let problems = if field.is_some() {
                self.current.workspace.problems_of(&path)
            } else {
                document.model.diagnostics.to_vec()
            };
            if let Some(error) = problems.iter().find(|found| found.is_error())
                && (!own.is_empty() || names.iter().any(|name| document.text.contains(name)))
            {
                return Err(RenameError::ExistingError {
                    code: error.code.clone(),
                    path: path.clone(),
                    message: error.message.clone(),
                });
            }

            if own.is_empty() {
                continue;
            }
            if let Some(name) = document.shadowed(symbol, new, &own) {
                return Err(RenameError::Shadowed {
                    path: path.clone(),
                    name: name.to_string(),
                });
            }

            own.sort_by_key(|(range, _)| (range.start(), range.end()));
            own.dedup();
            let mut text = document.text.to_string();
            own.iter()
                .rev()
                .for_each(|(range, new)| text.replace_range(Range::<usize>::from(*range), new));
            texts.insert(path.clone(), text.into());
            edits.extend(own.into_iter().map(|(range, text)| FileEdit {
                path: path.clone(),
                range,
                text,
            }));
        }

        Ok((edits, texts))
    }
}

/// An error or a warning that a file has more often than before. Offsets and messages change with
/// the name.
fn new_problem<'r>(before: &'r CheckReport, after: &'r CheckReport) -> Option<&'r Diagnostic> {
    let mut counts: BTreeMap<(&str, &str), isize> = BTreeMap::new();
    for found in &before.diagnostics {
        *counts.entry((&found.span.path, &found.code)).or_default() += 1;
    }
    after
        .diagnostics
        .iter()
        .filter(|found| found.severity != Severity::Note)
        .find(|&found| {
            let left = counts.entry((&found.span.path, &found.code)).or_default();
            *left -= 1;
            *left < 0
        })
}

impl EditorDocument<'_> {
    /// The old or the new name of a view, if a `with` in a scenario with one of these edits defines
    /// it too. The query would still compile, but read other rows.
    fn shadowed(
        &self,
        symbol: &Symbol,
        new: &str,
        edits: &[(TextRange, String)],
    ) -> Option<String> {
        let (Symbol::View { name: old, .. } | Symbol::Step(StepKey { name: old, .. })) = symbol
        else {
            return None;
        };

        let is_edited = |scenario: &&ScenarioDef| {
            edits
                .iter()
                .any(|(range, _)| scenario.range.contains_range(*range))
        };

        self.feature()?
            .scenarios
            .iter()
            .filter(is_edited)
            .flat_map(|scenario| scenario.sql())
            .find_map(|sql| {
                let words = words(&sql.text, sql.range.start());
                words.windows(3).find_map(|three| {
                    let [before, name, after] = three else {
                        return None;
                    };
                    let begins = before.is("with")
                        || before.is("recursive")
                        || before.is(",") && words.iter().any(|word| word.is("with"));
                    (begins
                        && (after.is("as") || after.is("("))
                        && (name.text == *old || name.text == new))
                        .then(|| name.text.clone())
                })
            })
    }

    fn renames(&self, symbol: &Symbol, new: &str) -> TextReplacements {
        let insert = |at: TextSize, text: String| (TextRange::empty(at), text);
        let occurrences = self.occurrences(symbol);
        let mut edits = Vec::new();
        for name in &occurrences {
            edits.push(if name.role == OccurrenceRole::Unnamed {
                insert(name.range.end(), format!(" as {new}"))
            } else {
                (name.range, new.to_owned())
            });
        }

        for scenario in self
            .feature()
            .into_iter()
            .flat_map(|feature| &feature.scenarios)
        {
            match symbol {
                // Sources and sinks keep their names, because environments, tests and earlier runs
                // refer to them.
                Symbol::Contract(old) if snake_case(old) != snake_case(new) => {
                    for source in scenario.sources.iter().filter(|source| {
                        source.name.is_none() && source.args.text("contract") == Some(old)
                    }) {
                        edits.push(insert(source.range.end(), format!(" as {}", source.view())));
                    }
                    for sink in scenario.sinks.iter().filter(|sink| {
                        sink.route != SinkRoute::Invalid && sink.args.named("name").is_none()
                    }) {
                        let contract = sink
                            .args
                            .named("contract")
                            .filter(|contract| contract.value.as_str() == old);
                        edits.extend(contract.map(|contract| {
                            insert(contract.range.end(), format!(", name={}", sink.base_name()))
                        }));
                    }
                }
                // Without `as`, the view has the name of the reusable step.
                Symbol::Step(key) => {
                    let mut unnamed = scenario.steps.iter().filter(|step| step.alias.is_none());
                    if unnamed.any(|step| {
                        occurrences
                            .iter()
                            .any(|name| step.name.range.contains_range(name.range))
                    }) {
                        let uses = self.occurrences(&Symbol::View {
                            item: scenario.range.start(),
                            name: key.name.clone(),
                        });
                        edits.extend(
                            uses.iter()
                                .filter(|name| name.role == OccurrenceRole::Use)
                                .map(|name| (name.range, new.to_owned())),
                        );
                    }
                }
                _ => {}
            }
        }

        edits
    }
}
