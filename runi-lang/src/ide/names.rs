//! Finds the names in a file, and what each refers to.

use super::document::{EditorDocument, SqlWord, arguments, child_text, tag_name, words};
use super::scope::{SqlScope, VisibleTable};
use crate::ast::{
    ArgValue, ParamType, ScenarioDef, SinkRoute, Spanned, SpannedSql, StepAction, StepBody, StepDef,
};
use crate::check::{ColumnFacts, StepKey, WorkspaceLookup, step_entry};
use crate::lower::children;
use crate::syntax::{SyntaxKind, SyntaxNode};
use rowan::{TextRange, TextSize};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Symbol {
    Contract(String),
    Field {
        contract: String,
        name: String,
    },
    Step(StepKey),
    Herd(String),
    /// A source or a step of the scenario that begins at `item`.
    View {
        item: TextSize,
        name: String,
    },
    /// A computed column or a parameter, in the scenario or the reusable step that begins at
    /// `item`.
    Column {
        item: TextSize,
        name: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OccurrenceRole {
    Use,
    Definition,
    /// The range is a tag without `as`, whose view is named after its contract or its reusable
    /// step.
    Unnamed,
}

#[derive(Debug, Clone)]
pub(super) struct SymbolOccurrence {
    pub(super) range: TextRange,
    pub(super) symbol: Symbol,
    pub(super) role: OccurrenceRole,
    /// What is known about a column at this location.
    pub(super) column: Option<ColumnFacts>,
}

impl EditorDocument<'_> {
    /// The names in the items that touch `range`. Without `with_columns`, those of columns in
    /// scenarios are left out, which is much faster.
    pub(super) fn names(&self, range: TextRange, with_columns: bool) -> Vec<SymbolOccurrence> {
        let mut finder = OccurrenceFinder {
            document: self,
            item: TextSize::new(0),
            has_views: false,
            found: Vec::new(),
        };
        let touches = |item: TextRange| item.intersect(range).is_some();

        for contract in children(&self.tree, SyntaxKind::Contract)
            .filter(|contract| touches(contract.text_range()))
        {
            finder.contract(&contract);
        }

        for step in self
            .feature()
            .into_iter()
            .flat_map(|feature| &feature.steps)
            .filter(|step| touches(step.range))
        {
            (finder.item, finder.has_views) = (step.range.start(), false);
            finder.definition(step);
        }

        for scenario in self
            .feature()
            .into_iter()
            .flat_map(|feature| &feature.scenarios)
            .filter(|scenario| touches(scenario.range))
        {
            (finder.item, finder.has_views) = (scenario.range.start(), true);
            finder.scenario(scenario, &self.tables(scenario, with_columns));
        }

        finder.found
    }

    pub(super) fn name_at(&self, offset: TextSize) -> Option<SymbolOccurrence> {
        let names = self.names(TextRange::empty(offset), true);
        names.into_iter().find(|name| {
            name.role != OccurrenceRole::Unnamed && name.range.contains_inclusive(offset)
        })
    }
}

struct OccurrenceFinder<'d> {
    document: &'d EditorDocument<'d>,
    item: TextSize,
    /// Whether the item is a scenario.
    has_views: bool,
    found: Vec<SymbolOccurrence>,
}

impl OccurrenceFinder<'_> {
    fn add(&mut self, text: &str, range: TextRange, symbol: Symbol, role: OccurrenceRole) {
        self.found.extend(
            self.document
                .range_of(text, range)
                .map(|range| SymbolOccurrence {
                    range,
                    symbol,
                    role,
                    column: None,
                }),
        );
    }

    fn field(&mut self, contract: &str, name: &str, range: TextRange, role: OccurrenceRole) {
        self.add(
            name,
            range,
            Symbol::Field {
                contract: contract.to_owned(),
                name: name.to_owned(),
            },
            role,
        );
    }

    fn contract_use(&mut self, name: &str, range: TextRange) {
        self.add(
            name,
            range,
            Symbol::Contract(name.to_owned()),
            OccurrenceRole::Use,
        );
    }

    fn contract_argument(&mut self, value: Option<&Spanned<ArgValue>>) {
        if let Some(value) = value {
            self.contract_use(value.value.as_str(), value.range);
        }
    }

    fn view(&mut self, name: &str, range: TextRange, role: OccurrenceRole) {
        if self.has_views {
            self.add(
                name,
                range,
                Symbol::View {
                    item: self.item,
                    name: name.to_owned(),
                },
                role,
            );
        }
    }

    fn unnamed_view(&mut self, name: String, range: TextRange) {
        self.found.push(SymbolOccurrence {
            range,
            symbol: Symbol::View {
                item: self.item,
                name,
            },
            role: OccurrenceRole::Unnamed,
            column: None,
        });
    }

    /// Adds the column of the first table that has it. Returns whether one has.
    fn column<'t>(
        &mut self,
        tables: impl IntoIterator<Item = &'t VisibleTable>,
        name: &str,
        range: TextRange,
        role: OccurrenceRole,
    ) -> bool {
        let Some(column) = tables.into_iter().find_map(|table| table.column(name)) else {
            return false;
        };

        let (symbol, role) = match &column.field {
            Some((contract, field)) if field == name => (
                Symbol::Field {
                    contract: contract.clone(),
                    name: field.clone(),
                },
                OccurrenceRole::Use,
            ),
            _ => (
                Symbol::Column {
                    item: self.item,
                    name: name.to_owned(),
                },
                role,
            ),
        };

        self.found.push(SymbolOccurrence {
            range,
            symbol,
            role,
            column: Some(column.clone()),
        });
        true
    }

    fn contract(&mut self, node: &SyntaxNode) {
        let Some((contract, range)) = child_text(node, SyntaxKind::Name) else {
            return;
        };
        self.add(
            &contract,
            range,
            Symbol::Contract(contract.clone()),
            OccurrenceRole::Definition,
        );

        let fields: Vec<_> = children(node, SyntaxKind::Field)
            .filter_map(|field| child_text(&field, SyntaxKind::Name))
            .collect();
        for (name, range) in &fields {
            self.field(&contract, name, *range, OccurrenceRole::Definition);
        }
        for nested in children(node, SyntaxKind::NestedField) {
            if let Some((column, range)) = child_text(&nested, SyntaxKind::Name) {
                self.field(&contract, &column, range, OccurrenceRole::Use);
            }
        }

        for tag in children(node, SyntaxKind::Tag) {
            let name = tag_name(&tag);
            for (argument, value, range) in arguments(&tag) {
                match (name.as_str(), argument.as_str(), value.split_once('.')) {
                    ("references", "", Some((other, field))) => {
                        let Some(first) = self.document.range_of(other, range) else {
                            continue;
                        };
                        self.contract_use(other, first);
                        self.field(
                            other,
                            field,
                            TextRange::new(first.end(), range.end()),
                            OccurrenceRole::Use,
                        );
                    }
                    ("key" | "unique", "" | "order", _)
                    | ("references", "", _)
                    | ("freshness", "on", _)
                    | ("renamed_from", "to", _) => {
                        self.field(&contract, &value, range, OccurrenceRole::Use);
                    }
                    _ => {}
                }
            }

            for body in children(&tag, SyntaxKind::Body) {
                let words = words(&body.to_string(), body.text_range().start());
                for (at, word) in words.iter().enumerate() {
                    let previous = at.checked_sub(1).and_then(|before| words.get(before));
                    // After these, a name is a part of a struct or a type.
                    let is_other = previous.is_some_and(|previous| {
                        previous.is(".") || previous.is("as") || previous.is(":")
                    });
                    if is_value(&words, at)
                        && !is_other
                        && fields.iter().any(|(name, _)| *name == word.text)
                    {
                        self.field(&contract, &word.text, word.range, OccurrenceRole::Use);
                    }
                }
            }
        }
    }

    fn definition(&mut self, step: &StepDef) {
        self.add(
            &step.name.value,
            step.name.range,
            Symbol::Step(step_entry(self.document.path, step).key),
            OccurrenceRole::Definition,
        );

        let tables = self.document.tables_of_step(step);
        let scope = SqlScope::of_definition(&tables);
        for param in &step.params {
            self.column(
                scope.input,
                &format!("${}", param.name.value),
                param.name.range,
                OccurrenceRole::Definition,
            );
            if let ParamType::Table(contract) = &param.ty.value
                && let Some(bracket) = self.document.range_of("<", param.ty.range)
            {
                self.contract_use(
                    contract,
                    TextRange::new(bracket.end(), param.ty.range.end()),
                );
            }
        }

        for (columns, table) in [(&step.needs, scope.input), (&step.gives, scope.output)] {
            for (name, _) in columns {
                self.column(table, &name.value, name.range, OccurrenceRole::Definition);
            }
        }

        self.body(&step.body, scope);
    }

    fn scenario(&mut self, scenario: &ScenarioDef, tables: &[VisibleTable]) {
        if let Some(herd) = &scenario.herd {
            self.add(
                &herd.value,
                herd.range,
                Symbol::Herd(herd.value.clone()),
                OccurrenceRole::Use,
            );
        }

        for source in &scenario.sources {
            self.contract_argument(source.args.named("contract"));
            match &source.name {
                Some(name) => self.view(&name.value, name.range, OccurrenceRole::Definition),
                None if source.is_implicit() => {}
                None => self.unnamed_view(source.view(), source.range),
            }
        }

        for index in 0..scenario.steps.len() {
            self.step(scenario, index, SqlScope::of_step(tables, scenario, index));
        }
        let of_steps = scenario.steps.iter().flat_map(|step| &step.releases);
        for release in scenario
            .sources
            .iter()
            .flat_map(|source| &source.releases)
            .chain(of_steps)
        {
            if let Some((contract, _)) = release.value.field.split_once('.')
                && let Some(range) = self.document.range_of(&release.value.field, release.range)
            {
                self.contract_use(contract, range);
            }
        }

        for sink in &scenario.sinks {
            self.contract_argument(sink.args.named("contract"));
            if let SinkRoute::When(sql) = &sink.route {
                self.sql(sql, SqlScope::after(tables, scenario, sink.after));
            }
        }

        let last = SqlScope::after(tables, scenario, scenario.steps.len());
        scenario
            .checks
            .iter()
            .for_each(|check| self.sql(&check.sql, last));
        for assertion in &scenario.asserts {
            let words = words(&assertion.sql.text, assertion.sql.range.start());
            for (_, word) in words
                .iter()
                .enumerate()
                .filter(|(at, word)| is_value(&words, *at) && last.table(&word.text).is_some())
            {
                self.view(&word.text, word.range, OccurrenceRole::Use);
            }
        }

        for name in scenario.narration.iter().flat_map(|line| &line.names) {
            if last.table(&name.value).is_some() {
                self.view(&name.value, name.range, OccurrenceRole::Use);
            } else if self.document.lookup.contract(&name.value).is_some() {
                self.contract_use(&name.value, name.range);
            } else {
                self.column(
                    tables.iter().rev(),
                    &name.value,
                    name.range,
                    OccurrenceRole::Use,
                );
            }
        }

        for column in scenario
            .window
            .iter()
            .flat_map(|window| window.on.iter().chain(&window.by))
        {
            self.column(tables, &column.value, column.range, OccurrenceRole::Use);
        }
        scenario
            .quality
            .iter()
            .flat_map(|quality| &quality.of)
            .for_each(|of| self.view(&of.value, of.range, OccurrenceRole::Use));

        self.tests(scenario, last);
    }

    fn tests(&mut self, scenario: &ScenarioDef, scope: SqlScope<'_>) {
        let sources: Vec<String> = scenario
            .sources
            .iter()
            .map(|source| source.view())
            .collect();
        for golden in &scenario.goldens {
            if let Some(of) = golden.args.named("of") {
                self.view(of.value.as_str(), of.range, OccurrenceRole::Use);
            }
            golden
                .named_inputs(&sources)
                .for_each(|(name, _)| self.view(&name.value, name.range, OccurrenceRole::Use));
        }

        for given in scenario.examples.iter().flat_map(|example| &example.input) {
            given
                .name
                .iter()
                .for_each(|name| self.view(&name.value, name.range, OccurrenceRole::Use));
            let table = given
                .name
                .as_ref()
                .map_or(scope.earlier.first(), |name| scope.table(&name.value));
            for column in &given.header {
                self.column(table, &column.value, column.range, OccurrenceRole::Use);
            }
        }

        for column in scenario
            .examples
            .iter()
            .flat_map(|example| &example.output)
            .flat_map(|expected| &expected.header)
        {
            self.column(
                scope.earlier.iter().rev(),
                &column.value,
                column.range,
                OccurrenceRole::Use,
            );
        }
    }

    fn step(&mut self, scenario: &ScenarioDef, index: usize, scope: SqlScope<'_>) {
        let Some(step) = scenario.steps.get(index) else {
            return;
        };

        let used = self.document.definition_of(scenario, step);
        if let Some(entry) = &used {
            self.add(
                &step.name.value,
                step.name.range,
                Symbol::Step(entry.key.clone()),
                OccurrenceRole::Use,
            );
            for (param, value) in entry
                .params
                .iter()
                .filter_map(|param| Some((param, step.args.named(&param.name)?)))
            {
                match param.ty {
                    ParamType::Table(_) => {
                        self.view(value.value.as_str(), value.range, OccurrenceRole::Use)
                    }
                    ParamType::Column(_) => {
                        self.column(
                            scope.input,
                            value.value.as_str(),
                            value.range,
                            OccurrenceRole::Use,
                        );
                    }
                    ParamType::Value(_) => {}
                }
            }
        }

        match &step.alias {
            Some(alias) => self.view(&alias.value, alias.range, OccurrenceRole::Definition),
            None if step.body.is_empty() => self.unnamed_view(step.name.value.clone(), step.range),
            None => self.view(
                &step.name.value,
                step.name.range,
                OccurrenceRole::Definition,
            ),
        }

        step.from
            .iter()
            .for_each(|from| self.view(&from.value, from.range, OccurrenceRole::Use));
        step.contract
            .iter()
            .for_each(|contract| self.contract_use(&contract.value, contract.range));
        self.body(&step.body, scope);
    }

    fn body(&mut self, body: &StepBody, scope: SqlScope<'_>) {
        for block in &body.actions {
            let (read, written): (Vec<&Spanned<String>>, Vec<&Spanned<String>>) =
                match &block.action {
                    StepAction::Assign(assignments) => (
                        Vec::new(),
                        assignments.iter().map(|(target, _)| target).collect(),
                    ),
                    StepAction::Rename(pairs) => pairs.iter().map(|(old, new)| (old, new)).unzip(),
                    StepAction::DropColumns(columns) | StepAction::KeepColumns(columns) => {
                        (columns.iter().collect(), Vec::new())
                    }
                    StepAction::DropWhere(_)
                    | StepAction::KeepWhere(_)
                    | StepAction::Query(_)
                    | StepAction::Broken => {
                        continue;
                    }
                };
            for column in read {
                self.column(
                    scope.input,
                    &column.value,
                    column.range,
                    OccurrenceRole::Use,
                );
            }

            // The signature of a reusable step defines its columns.
            let role = if self.has_views {
                OccurrenceRole::Definition
            } else {
                OccurrenceRole::Use
            };
            for column in written {
                self.column(
                    scope.output.into_iter().chain(scope.input),
                    &column.value,
                    column.range,
                    role,
                );
            }
        }

        let after = SqlScope {
            input: scope.output,
            output: scope.input,
            ..scope
        };
        for sql in body.sql() {
            self.sql(
                sql,
                if body.then.iter().any(|then| then.sql.range == sql.range) {
                    after
                } else {
                    scope
                },
            );
        }
    }

    fn sql(&mut self, sql: &SpannedSql, scope: SqlScope<'_>) {
        let words = words(&sql.text, sql.range.start());
        let read = scope.read_by(&words);
        let is_alias = |name: &str| read.iter().any(|read| read.alias.as_deref() == Some(name));

        for (at, word) in words
            .iter()
            .enumerate()
            .filter(|(at, _)| is_value(&words, *at))
        {
            let back = |count: usize| at.checked_sub(count).and_then(|before| words.get(before));
            let qualifies = words.get(at + 1).is_some_and(|next| next.is("."));
            let names_table = read.iter().any(|read| {
                read.word == at
                    || qualifies && read.table.name == word.text && !is_alias(&word.text)
            });

            if back(1).is_some_and(|previous| previous.is(".")) {
                self.column(
                    back(2).and_then(|table| scope.qualified(&table.text, &read)),
                    &word.text,
                    word.range,
                    OccurrenceRole::Use,
                );
            } else if names_table && self.has_views {
                // `input` is not the name of a view.
                if word.text != "input" {
                    self.view(&word.text, word.range, OccurrenceRole::Use);
                }
            } else if back(1).is_some_and(|previous| previous.is("as")) {
                self.column(
                    scope.output,
                    &word.text,
                    word.range,
                    if self.has_views {
                        OccurrenceRole::Definition
                    } else {
                        OccurrenceRole::Use
                    },
                );
            } else if !(qualifies && is_alias(&word.text)) {
                self.column(
                    read.iter()
                        .map(|read| read.table)
                        .chain(scope.input)
                        .chain(scope.output),
                    &word.text,
                    word.range,
                    OccurrenceRole::Use,
                );
            }
        }
    }
}

/// Whether a word is a name, but not that of a function or of the type of a literal, as in
/// `date '2026-01-05'`.
pub(super) fn is_value(words: &[SqlWord], at: usize) -> bool {
    words.get(at).is_some_and(SqlWord::is_name)
        && !words
            .get(at + 1)
            .is_some_and(|next| next.is("(") || next.text.starts_with('\''))
}
