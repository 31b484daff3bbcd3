//! Renames a contract, a field, a reusable step, or a source or step of a scenario. The compiler checks the result before the editor gets it.

use super::Analysis;
use super::document::{Document, words};
use super::names::{Role, Symbol};
use crate::ast::{Scenario, SinkRoute};
use crate::check::{Lookup, StepKey};
use crate::workspace::Report;
use rowan::{TextRange, TextSize};
use runi_model::diagnostic::{Diagnostic, Edit, Severity};
use runi_model::name::snake_case;
use runi_model::sql::readable_name;
use std::collections::BTreeMap;
use std::ops::Range;

impl Analysis {
    /// The range of the name at `offset`.
    ///
    /// # Errors
    /// The reason why it cannot be renamed.
    pub fn renamable(&self, path: &str, offset: TextSize) -> Result<TextRange, String> {
        self.rename_target(path, offset).map(|(_, range)| range)
    }

    fn rename_target(&self, path: &str, offset: TextSize) -> Result<(Symbol, TextRange), String> {
        let name = self.document(path).and_then(|document| document.name_at(offset));
        let name = name.ok_or("put the cursor on the name of a contract, a field, a source or a step")?;
        if !self.current.workspace.has_file(path) {
            return Err("this file is not part of a workspace, so the uses of the name are unknown".to_owned());
        }
        match &name.symbol {
            Symbol::Herd(_) => Err("a herd cannot be renamed here, because clusters know it by its name".to_owned()),
            Symbol::Column { .. } => {
                Err("columns and parameters cannot be renamed here; outputs and tests may depend on the name".to_owned())
            }
            Symbol::Field { contract, name: field } => {
                let whole = Symbol::Contract(contract.clone());
                let uses = |path: &String| {
                    self.document(path).is_some_and(|file| file.feature().is_some() && !file.occurrences(&whole).is_empty())
                };
                match self.files_with(&whole, path).into_iter().find(uses) {
                    Some(user) => Err(format!(
                        "`{field}` is also a column in the data of {user}, which an editor cannot change; \
                         rename it by hand, and add `@renamed_from({field}, to=NEW)` to `{contract}`"
                    )),
                    None => Ok((name.symbol.clone(), name.range)),
                }
            }
            Symbol::Contract(_) | Symbol::Step(_) | Symbol::View { .. } => Ok((name.symbol.clone(), name.range)),
        }
    }

    /// The edits that give the name at `offset` a new one.
    ///
    /// # Errors
    /// The reason why it cannot be renamed, such as a problem that the new name would cause.
    pub fn rename(&mut self, path: &str, offset: TextSize, new: &str) -> Result<Vec<Edit>, String> {
        self.rename_target(path, offset)?;
        if readable_name(new) != new || new == "input" {
            return Err(format!("`{new}` cannot be a name; use letters, digits and `_`, and avoid the keywords of SQL"));
        }
        // The editor may not have told of all changes on disk.
        let before = self.current.check(self.texts.clone(), &self.settings).map_err(|error| error.to_string())?;
        let (symbol, _) = self.rename_target(path, offset)?;
        // A use could refer to the other step afterwards, without any error.
        if matches!(&symbol, Symbol::Step(key) if key.name != new) && !self.current.workspace.lookup().steps(new).is_empty() {
            return Err(format!("another step has the name `{new}`; choose a different one"));
        }
        let (mut edits, mut texts) = (Vec::new(), self.texts.clone());
        for path in self.files_with(&symbol, path) {
            let Some(document) = self.document(&path) else { continue };
            let mut own = document.renames(&symbol, new);
            if own.is_empty() {
                continue;
            }
            if let Some(error) = document.model.diagnostics.iter().find(|found| found.is_error()) {
                return Err(format!("correct {} in {path} first, because it may hide a use: {}", error.code, error.message));
            }
            if let Some(name) = document.shadowed(&symbol, new, &own) {
                return Err(format!("a `with` in {path} defines its own `{name}`; give that query another name first"));
            }
            own.sort_by_key(|(range, _)| (range.start(), range.end()));
            own.dedup();
            let mut text = document.text.to_string();
            own.iter().rev().for_each(|(range, new)| text.replace_range(Range::<usize>::from(*range), new));
            texts.insert(path.clone(), text.into());
            edits.extend(own.into_iter().map(|(range, text)| Edit { path: path.clone(), range, text }));
        }
        let after = self.current.check(texts, &self.settings);
        let restored = self.current.check(self.texts.clone(), &self.settings);
        match new_problem(&before, &restored.and(after).map_err(|error| error.to_string())?) {
            Some(found) => Err(format!("the name `{new}` would cause {} in {}: {}", found.code, found.place.path, found.message)),
            None => Ok(edits),
        }
    }
}

/// An error or a warning that a file has more often than before. Offsets and messages change with the name.
fn new_problem<'r>(before: &'r Report, after: &'r Report) -> Option<&'r Diagnostic> {
    let mut counts: BTreeMap<(&str, &str), isize> = BTreeMap::new();
    for found in &before.diagnostics {
        *counts.entry((&found.place.path, &found.code)).or_default() += 1;
    }
    after.diagnostics.iter().filter(|found| found.severity != Severity::Note).find(|&found| {
        let left = counts.entry((&found.place.path, &found.code)).or_default();
        *left -= 1;
        *left < 0
    })
}

impl Document<'_> {
    /// The old or the new name of a view, if a `with` in a scenario with one of these edits defines it too. The query would still compile, but
    /// read other rows.
    fn shadowed(&self, symbol: &Symbol, new: &str, edits: &[(TextRange, String)]) -> Option<String> {
        let (Symbol::View { name: old, .. } | Symbol::Step(StepKey { name: old, .. })) = symbol else { return None };
        let is_edited = |scenario: &&Scenario| edits.iter().any(|(range, _)| scenario.range.contains_range(*range));
        self.feature()?.scenarios.iter().filter(is_edited).flat_map(|scenario| scenario.sql()).find_map(|sql| {
            let words = words(&sql.text, sql.range.start());
            words.windows(3).find_map(|three| {
                let [before, name, after] = three else { return None };
                let begins = before.is("with") || before.is("recursive") || before.is(",") && words.iter().any(|word| word.is("with"));
                (begins && (after.is("as") || after.is("(")) && (name.text == *old || name.text == new)).then(|| name.text.clone())
            })
        })
    }

    fn renames(&self, symbol: &Symbol, new: &str) -> Vec<(TextRange, String)> {
        let insert = |at: TextSize, text: String| (TextRange::empty(at), text);
        let occurrences = self.occurrences(symbol);
        let mut edits = Vec::new();
        for name in &occurrences {
            edits.push(if name.role == Role::Unnamed {
                insert(name.range.end(), format!(" as {new}"))
            } else {
                (name.range, new.to_owned())
            });
        }
        for scenario in self.feature().into_iter().flat_map(|feature| &feature.scenarios) {
            match symbol {
                // Sources and sinks keep their names, because environments, tests and earlier runs know them.
                Symbol::Contract(old) if snake_case(old) != snake_case(new) => {
                    for source in
                        scenario.sources.iter().filter(|source| source.name.is_none() && source.args.text("contract") == Some(old))
                    {
                        edits.push(insert(source.range.end(), format!(" as {}", source.view())));
                    }
                    for sink in scenario.sinks.iter().filter(|sink| sink.route != SinkRoute::Invalid && sink.args.named("name").is_none()) {
                        let contract = sink.args.named("contract").filter(|contract| contract.value.as_str() == old);
                        edits.extend(contract.map(|contract| insert(contract.range.end(), format!(", name={}", sink.base_name()))));
                    }
                }
                // Without `as`, the view has the name of the reusable step.
                Symbol::Step(key) => {
                    let mut unnamed = scenario.steps.iter().filter(|step| step.alias.is_none());
                    if unnamed.any(|step| occurrences.iter().any(|name| step.name.range.contains_range(name.range))) {
                        let uses = self.occurrences(&Symbol::View { item: scenario.range.start(), name: key.name.clone() });
                        edits.extend(uses.iter().filter(|name| name.role == Role::Use).map(|name| (name.range, new.to_owned())));
                    }
                }
                _ => {}
            }
        }
        edits
    }
}
