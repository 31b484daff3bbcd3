//! Renames a field together with its column: in the scenarios that use its contract, and in the
//! contracts that they pass the column on to.
//!
//! In such a scenario, each column with the old name gets the new one, which must not occur there
//! yet. Then no name can refer to something else afterwards. Data keeps the old name, so the
//! contracts get a `@renamed_from`.

use super::WorkspaceAnalysis;
use super::document::{EditorDocument, SqlWord, arguments, child_text, tag_name, tokens, words};
use super::names::{Symbol, is_value};
use super::rename::{RenameError, TextReplacements};
use super::scope::{SqlScope, VisibleTable};
use crate::ast::{ScenarioDef, TagArgs};
use crate::check::WorkspaceLookup;
use crate::lower::children;
use crate::syntax::SyntaxKind;
use crate::syntax::text::unquote;
use rowan::{TextRange, TextSize};
use runi_model::sql::readable_name;
use std::collections::{BTreeMap, BTreeSet};

/// The rename of a field in several contracts.
pub(super) struct FieldRename<'a> {
    old: &'a str,
    new: &'a str,
    contracts: BTreeSet<String>,
    /// The files that may use one of the contracts.
    pub(super) paths: BTreeSet<String>,
    /// Whether a scenario uses one of the contracts.
    is_used: bool,
}

/// The contracts that a scenario writes or checks, each with the number of steps above it.
fn written(scenario: &ScenarioDef) -> impl Iterator<Item = (&str, usize)> {
    let sinks = scenario
        .sinks
        .iter()
        .filter_map(|sink| Some((sink.args.text("contract")?, sink.after)));
    sinks.chain(
        scenario
            .steps
            .iter()
            .enumerate()
            .filter_map(|(at, step)| Some((step.contract.as_ref()?.value.as_str(), at + 1))),
    )
}

fn contracts_of(scenario: &ScenarioDef) -> impl Iterator<Item = &str> {
    scenario
        .sources
        .iter()
        .filter_map(|source| source.args.text("contract"))
        .chain(written(scenario).map(|(contract, _)| contract))
}

impl<'a> FieldRename<'a> {
    /// Follows the field from `contract` through the scenarios, in both directions.
    pub(super) fn new(
        analysis: &WorkspaceAnalysis,
        path: &str,
        contract: &str,
        old: &'a str,
        new: &'a str,
    ) -> Self {
        let mut rename = Self {
            old,
            new,
            contracts: BTreeSet::new(),
            paths: BTreeSet::new(),
            is_used: false,
        };

        let mut next = vec![contract.to_owned()];
        while let Some(contract) = next.pop() {
            if !rename.contracts.insert(contract.clone()) {
                continue;
            }
            for path in analysis.files_with(&Symbol::Contract(contract.clone()), path) {
                let Some(document) = analysis.document(&path) else {
                    continue;
                };
                for scenario in document
                    .scenarios()
                    .filter(|scenario| contracts_of(scenario).any(|used| used == contract))
                {
                    rename.is_used = true;
                    let links = document
                        .links(scenario, old)
                        .into_iter()
                        .filter(|link| link.contains(&contract.as_str()));
                    next.extend(links.flatten().map(str::to_owned));
                }
                rename.paths.insert(path.clone());
            }
        }

        rename
    }

    /// The contracts whose field is renamed.
    pub(super) fn contracts(&self) -> impl Iterator<Item = &str> {
        self.contracts.iter().map(String::as_str)
    }

    fn scenarios<'d>(&self, document: &'d EditorDocument<'_>) -> Vec<&'d ScenarioDef> {
        document
            .scenarios()
            .filter(|scenario| contracts_of(scenario).any(|used| self.contracts.contains(used)))
            .collect()
    }

    /// A follow-up note for the user.
    pub(super) fn note(&self) -> Option<String> {
        let contracts: Vec<String> = self
            .contracts()
            .map(|contract| format!("`{contract}`"))
            .collect();
        self.is_used.then(|| {
            format!(
                "`{}` is now `{}` in {}. Sources may keep the old name, but outputs get the new \
                 one. Save all files; `runi test --update` then updates the goldens, and \
                 `runi diff` shows who is affected.",
                self.old,
                self.new,
                contracts.join(", ")
            )
        })
    }

    /// The columns of each source and step with their types, as they have to be after the rename if
    /// `expected` is set.
    pub(super) fn columns(
        &self,
        analysis: &WorkspaceAnalysis,
        expected: bool,
    ) -> BTreeMap<String, Vec<(String, String)>> {
        let mut found = BTreeMap::new();
        let renamed = |name: String| {
            if expected && name == self.old {
                self.new.to_owned()
            } else {
                name
            }
        };

        for document in self.paths.iter().filter_map(|path| analysis.document(path)) {
            for scenario in self.scenarios(&document) {
                for VisibleTable { name, columns } in document.tables(scenario, true) {
                    let columns = columns
                        .into_iter()
                        .map(|column| (renamed(column.name), column.ty))
                        .collect();
                    found.insert(
                        format!("`{name}` in `{}` ({})", scenario.name.value, document.path),
                        columns,
                    );
                }
            }
        }

        found
    }

    pub(super) fn edits(
        &self,
        document: &EditorDocument<'_>,
    ) -> Result<TextReplacements, RenameError> {
        let mut ranges = Vec::new();
        for scenario in self.scenarios(document) {
            let tables = document.tables(scenario, true);
            if let Some(reason) = self.blocking_reason(document, scenario, &tables) {
                return Err(RenameError::BlockedByScenario {
                    scenario: scenario.name.value.clone(),
                    path: document.path.to_owned(),
                    reason,
                });
            }
            ranges.extend(self.uses(document, scenario, &tables));
        }

        for contract in &self.contracts {
            let field = Symbol::Field {
                contract: contract.clone(),
                name: self.old.to_owned(),
            };
            // A scenario has its uses already, and a reusable step may read the contract through a
            // parameter.
            let is_in_scenario = |range: &TextRange| {
                document
                    .scenarios()
                    .any(|scenario| scenario.range.contains_range(*range))
            };
            ranges.extend(
                document
                    .occurrences(&field)
                    .iter()
                    .map(|name| name.range)
                    .filter(|range| !is_in_scenario(range)),
            );
        }

        let mut edits: TextReplacements = ranges
            .into_iter()
            .map(|range| (range, self.new.to_owned()))
            .collect();
        for (range, text) in self.aliases(document) {
            edits.retain(|(other, _)| !range.contains_range(*other));
            edits.push((range, text));
        }
        Ok(edits)
    }

    /// Why the column cannot be renamed in the whole scenario.
    fn blocking_reason(
        &self,
        document: &EditorDocument<'_>,
        scenario: &ScenarioDef,
        tables: &[VisibleTable],
    ) -> Option<String> {
        let (old, new) = (self.old, self.new);
        let by_hand = format!(
            "rename the field by hand, and add `@renamed_from({}, to={new})` to its contract",
            readable_name(old)
        );

        if let Some(other) = contracts_of(scenario)
            .find(|used| !self.contracts.contains(*used) && document.has_field(used, old))
        {
            return Some(format!(
                "also uses `{other}.{old}`, which is a different field; {by_hand}"
            ));
        }
        if scenario
            .sources
            .iter()
            .any(|source| source.args.text("since") == Some(old))
        {
            return Some(format!(
                "has `since={old}`, so its checkpoints use this name; {by_hand}"
            ));
        }

        let mentions = |text: &str| {
            let words = words(text, TextSize::new(0));
            words
                .iter()
                .enumerate()
                .any(|(at, word)| word.text == new && is_value(&words, at))
        };
        let is_taken = tables.iter().any(|table| table.column(new).is_some())
            || scenario.sql().any(|sql| mentions(&sql.text));
        is_taken.then(|| format!("has the name `{new}` already; choose a different one"))
    }

    /// All locations at which a scenario names the column.
    fn uses(
        &self,
        document: &EditorDocument<'_>,
        scenario: &ScenarioDef,
        tables: &[VisibleTable],
    ) -> Vec<TextRange> {
        let in_sql = |sql: &str, start: TextSize| {
            let words = words(sql, start);
            let is_use = |(at, word): &(usize, &SqlWord)| {
                word.text == self.old && is_column(&words, *at, tables)
            };
            words
                .iter()
                .enumerate()
                .filter(is_use)
                .map(|(_, word)| word.range)
                .collect::<Vec<_>>()
        };

        let in_args = |args: &TagArgs, names: &[&str]| {
            let texts = names
                .iter()
                .filter_map(|name| args.named(name))
                .filter_map(|arg| {
                    let text = arg.value.as_str();
                    Some(in_sql(text, document.range_of(text, arg.range)?.start()))
                });
            texts.flatten().collect::<Vec<_>>()
        };

        // Such as `Order.amount`.
        let in_path = |path: &str, tag: TextRange| {
            let mut values = document.tree.descendants().filter(|node| {
                node.kind() == SyntaxKind::Value && tag.contains_range(node.text_range())
            });
            let value = values.find(|value| unquote(&value.to_string()) == path)?;
            let end = document
                .range_of(path, value.text_range())
                .filter(|_| path.rsplit('.').next() == Some(self.old))?
                .end();
            Some(TextRange::new(end - TextSize::of(self.old), end))
        };

        let mut found: Vec<TextRange> = scenario
            .sql()
            .flat_map(|sql| in_sql(&sql.text, sql.range.start()))
            .collect();

        let mut views = Vec::new();
        for name in document.names(TextRange::empty(scenario.range.start()), true) {
            let is_in_sql = scenario
                .sql()
                .any(|sql| sql.range.contains_range(name.range));
            match name.symbol {
                Symbol::View { .. } => views.push(name.range),
                Symbol::Field { name: column, .. } | Symbol::Column { name: column, .. }
                    if column == self.old
                        && !is_in_sql
                        && scenario.range.contains_range(name.range) =>
                {
                    found.push(name.range);
                }
                _ => {}
            }
        }
        found.retain(|range| !views.contains(range));

        found.extend(
            scenario
                .sinks
                .iter()
                .flat_map(|sink| in_args(&sink.args, &["by", "partition", "delete"])),
        );
        found.extend(
            scenario
                .goldens
                .iter()
                .flat_map(|golden| in_args(&golden.args, &["key", "columns", "ignore"])),
        );

        let of_steps = scenario.steps.iter().flat_map(|step| &step.releases);
        let releases = scenario
            .sources
            .iter()
            .flat_map(|source| &source.releases)
            .chain(of_steps);
        found.extend(releases.filter_map(|release| in_path(&release.value.field, release.range)));
        found.extend(
            scenario
                .steps
                .iter()
                .flat_map(|step| &step.min_group)
                .filter_map(|group| in_path(&group.value.of, group.range)),
        );

        found
    }

    /// Adds `@renamed_from` to the contracts of a file. It replaces one that the new name would
    /// contradict.
    fn aliases(&self, document: &EditorDocument<'_>) -> TextReplacements {
        let alias = format!(
            "@renamed_from({}, to={})",
            readable_name(self.old),
            self.new
        );
        let mut edits = Vec::new();
        for contract in children(&document.tree, SyntaxKind::Contract).filter(|_| self.is_used) {
            if !child_text(&contract, SyntaxKind::Name)
                .is_some_and(|(name, _)| self.contracts.contains(&name))
            {
                continue;
            }

            let reverse = children(&contract, SyntaxKind::Tag)
                .filter(|tag| tag_name(tag) == "renamed_from")
                .find(|tag| {
                    let has = |name: &str, value: &str| {
                        arguments(tag)
                            .iter()
                            .any(|argument| argument.0 == name && argument.1 == value)
                    };
                    has("", self.new) && has("to", self.old)
                });

            let Some(part) = reverse.clone().or_else(|| contract.last_child()) else {
                continue;
            };
            let ranges = tokens(&part)
                .filter(|token| !token.kind().is_trivia() && !token.text().trim().is_empty());
            let Some(range) = ranges
                .map(|token| token.text_range())
                .reduce(TextRange::cover)
            else {
                continue;
            };

            let rest = document.slice(TextRange::new(range.end(), TextSize::of(&*document.text)));
            let line_end =
                range.end() + TextSize::of(rest.split(['\r', '\n']).next().unwrap_or_default());
            edits.push(match (reverse, part.kind()) {
                (Some(_), _) => (range, alias.clone()),
                (None, SyntaxKind::Tag) => (TextRange::empty(line_end), format!("\n  {alias}")),
                (None, _) => (TextRange::empty(line_end), format!("\n\n  {alias}")),
            });
        }

        edits
    }
}

/// Whether a word may be a column. A part of a struct, the type of a cast and the unit of `extract`
/// or of an interval are not.
fn is_column(words: &[SqlWord], at: usize, tables: &[VisibleTable]) -> bool {
    let back = |count: usize| at.checked_sub(count).and_then(|before| words.get(before));
    let follows = |count: usize, text: &str| back(count).is_some_and(|word| word.is(text));

    let is_struct = |word: &SqlWord| {
        tables.iter().any(|table| {
            table
                .column(&word.text)
                .is_some_and(|found| found.ty.starts_with("struct"))
        })
    };

    let is_in_cast = || {
        let mut depth = 0;
        let bracket = words.iter().take(at).rposition(|word| {
            depth += i32::from(word.is(")")) - i32::from(word.is("("));
            depth < 0
        });
        bracket
            .and_then(|bracket| words.get(bracket.checked_sub(1)?))
            .is_some_and(|name| name.is("cast") || name.is("try_cast"))
    };

    let is_type = follows(1, ":") && follows(2, ":") || follows(1, "as") && is_in_cast();
    let is_unit = follows(2, "extract") || follows(2, "interval");
    is_value(words, at)
        && !(is_type || is_unit || follows(1, ".") && back(2).is_some_and(is_struct))
}

impl EditorDocument<'_> {
    fn scenarios(&self) -> impl Iterator<Item = &ScenarioDef> {
        self.feature()
            .into_iter()
            .flat_map(|feature| &feature.scenarios)
    }

    fn has_field(&self, contract: &str, field: &str) -> bool {
        self.lookup
            .contract(contract)
            .is_some_and(|entry| entry.binding.contract.field(field).is_some())
    }

    /// Groups of contracts that have to agree on the name of a field: those that get the same
    /// column, and the sources of its values.
    fn links<'s>(&self, scenario: &'s ScenarioDef, field: &str) -> Vec<Vec<&'s str>> {
        let tables = self.tables(scenario, true);
        let mut links = Vec::new();
        for (contract, steps) in
            written(scenario).filter(|(contract, _)| self.has_field(contract, field))
        {
            let column = SqlScope::after(&tables, scenario, steps)
                .input
                .and_then(|table| table.column(field));
            let origins = column
                .into_iter()
                .flat_map(|column| &column.origins)
                .filter(|(origin, _)| origin.column == field);

            let sources = origins.filter_map(|(origin, _)| {
                scenario
                    .sources
                    .iter()
                    .find(|source| source.view() == origin.view)
            });
            let beside = written(scenario)
                .filter(|(other, after)| *after == steps && self.has_field(other, field))
                .map(|(other, _)| other);
            links.push(
                sources
                    .filter_map(|source| source.args.text("contract"))
                    .chain(beside)
                    .chain([contract])
                    .collect(),
            );
        }

        links
    }
}
