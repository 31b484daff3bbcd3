//! Finds the names in a file, and what each refers to.

use super::document::{Document, Word, arguments, child_text, tag_name, words};
use super::scope::{Scope, Table};
use crate::ast::{
    Action, ArgValue, ParamType, Scenario, SinkRoute, Spanned, Sql, StepBody, StepDef,
};
use crate::check::{ColumnFacts, Lookup, StepKey, step_entry};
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
    /// A computed column or a parameter, in the scenario or the reusable step that begins at `item`.
    Column {
        item: TextSize,
        name: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Use,
    Definition,
    /// The range is a tag without `as`, whose view is named after its contract or its reusable step.
    Unnamed,
}

#[derive(Debug, Clone)]
pub(super) struct Name {
    pub(super) range: TextRange,
    pub(super) symbol: Symbol,
    pub(super) role: Role,
    /// What is known about a column at this place.
    pub(super) column: Option<ColumnFacts>,
}

impl Document<'_> {
    /// The names in the items that touch `range`. Without `with_columns`, those of columns in scenarios are left out, which is much faster.
    pub(super) fn names(&self, range: TextRange, with_columns: bool) -> Vec<Name> {
        let mut finder = Finder {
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

    pub(super) fn name_at(&self, offset: TextSize) -> Option<Name> {
        let names = self.names(TextRange::empty(offset), true);
        names
            .into_iter()
            .find(|name| name.role != Role::Unnamed && name.range.contains_inclusive(offset))
    }
}

struct Finder<'d> {
    document: &'d Document<'d>,
    item: TextSize,
    /// Whether the item is a scenario.
    has_views: bool,
    found: Vec<Name>,
}

impl Finder<'_> {
    fn add(&mut self, text: &str, range: TextRange, symbol: Symbol, role: Role) {
        self.found
            .extend(self.document.range_of(text, range).map(|range| Name {
                range,
                symbol,
                role,
                column: None,
            }));
    }

    fn field(&mut self, contract: &str, name: &str, range: TextRange, role: Role) {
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
        self.add(name, range, Symbol::Contract(name.to_owned()), Role::Use);
    }

    fn contract_argument(&mut self, value: Option<&Spanned<ArgValue>>) {
        if let Some(value) = value {
            self.contract_use(value.value.as_str(), value.range);
        }
    }

    fn view(&mut self, name: &str, range: TextRange, role: Role) {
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
        self.found.push(Name {
            range,
            symbol: Symbol::View {
                item: self.item,
                name,
            },
            role: Role::Unnamed,
            column: None,
        });
    }

    /// Adds the column of the first table that has it. Returns whether one has.
    fn column<'t>(
        &mut self,
        tables: impl IntoIterator<Item = &'t Table>,
        name: &str,
        range: TextRange,
        role: Role,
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
                Role::Use,
            ),
            _ => (
                Symbol::Column {
                    item: self.item,
                    name: name.to_owned(),
                },
                role,
            ),
        };
        self.found.push(Name {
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
            Role::Definition,
        );
        let fields: Vec<_> = children(node, SyntaxKind::Field)
            .filter_map(|field| child_text(&field, SyntaxKind::Name))
            .collect();
        for (name, range) in &fields {
            self.field(&contract, name, *range, Role::Definition);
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
                            Role::Use,
                        );
                    }
                    ("key" | "unique", "" | "order", _)
                    | ("references", "", _)
                    | ("freshness", "on", _)
                    | ("renamed_from", "to", _) => {
                        self.field(&contract, &value, range, Role::Use);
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
                        self.field(&contract, &word.text, word.range, Role::Use);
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
            Role::Definition,
        );
        let tables = self.document.tables_of_step(step);
        let scope = Scope::of_definition(&tables);
        for param in &step.params {
            self.column(
                scope.input,
                &format!("${}", param.name.value),
                param.name.range,
                Role::Definition,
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
                self.column(table, &name.value, name.range, Role::Definition);
            }
        }
        self.body(&step.body, scope);
    }

    fn scenario(&mut self, scenario: &Scenario, tables: &[Table]) {
        if let Some(herd) = &scenario.herd {
            self.add(
                &herd.value,
                herd.range,
                Symbol::Herd(herd.value.clone()),
                Role::Use,
            );
        }
        for source in &scenario.sources {
            self.contract_argument(source.args.named("contract"));
            match &source.name {
                Some(name) => self.view(&name.value, name.range, Role::Definition),
                None => self.unnamed_view(source.view(), source.range),
            }
        }
        for index in 0..scenario.steps.len() {
            self.step(scenario, index, Scope::of_step(tables, scenario, index));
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
                self.sql(sql, Scope::after(tables, scenario, sink.after));
            }
        }
        let last = Scope::after(tables, scenario, scenario.steps.len());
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
                self.view(&word.text, word.range, Role::Use);
            }
        }
        for name in scenario.narration.iter().flat_map(|line| &line.names) {
            if last.table(&name.value).is_some() {
                self.view(&name.value, name.range, Role::Use);
            } else if self.document.lookup.contract(&name.value).is_some() {
                self.contract_use(&name.value, name.range);
            } else {
                self.column(tables.iter().rev(), &name.value, name.range, Role::Use);
            }
        }
        for column in scenario
            .window
            .iter()
            .flat_map(|window| window.on.iter().chain(&window.by))
        {
            self.column(tables, &column.value, column.range, Role::Use);
        }
        scenario
            .quality
            .iter()
            .flat_map(|quality| &quality.of)
            .for_each(|of| self.view(&of.value, of.range, Role::Use));
        self.tests(scenario, last);
    }

    fn tests(&mut self, scenario: &Scenario, scope: Scope<'_>) {
        let sources: Vec<String> = scenario
            .sources
            .iter()
            .map(|source| source.view())
            .collect();
        for golden in &scenario.goldens {
            if let Some(of) = golden.args.named("of") {
                self.view(of.value.as_str(), of.range, Role::Use);
            }
            golden
                .named_inputs(&sources)
                .for_each(|(name, _)| self.view(&name.value, name.range, Role::Use));
        }
        for given in scenario.examples.iter().flat_map(|example| &example.input) {
            given
                .name
                .iter()
                .for_each(|name| self.view(&name.value, name.range, Role::Use));
            let table = given
                .name
                .as_ref()
                .map_or(scope.earlier.first(), |name| scope.table(&name.value));
            for column in &given.header {
                self.column(table, &column.value, column.range, Role::Use);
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
                Role::Use,
            );
        }
    }

    fn step(&mut self, scenario: &Scenario, index: usize, scope: Scope<'_>) {
        let Some(step) = scenario.steps.get(index) else {
            return;
        };
        let used = self.document.definition_of(scenario, step);
        if let Some(entry) = &used {
            self.add(
                &step.name.value,
                step.name.range,
                Symbol::Step(entry.key.clone()),
                Role::Use,
            );
            for (param, value) in entry
                .params
                .iter()
                .filter_map(|param| Some((param, step.args.named(&param.name)?)))
            {
                match param.ty {
                    ParamType::Table(_) => self.view(value.value.as_str(), value.range, Role::Use),
                    ParamType::Column(_) => {
                        self.column(scope.input, value.value.as_str(), value.range, Role::Use);
                    }
                    ParamType::Value(_) => {}
                }
            }
        }
        match &step.alias {
            Some(alias) => self.view(&alias.value, alias.range, Role::Definition),
            None if step.body.is_empty() => self.unnamed_view(step.name.value.clone(), step.range),
            None => self.view(&step.name.value, step.name.range, Role::Definition),
        }
        step.from
            .iter()
            .for_each(|from| self.view(&from.value, from.range, Role::Use));
        step.contract
            .iter()
            .for_each(|contract| self.contract_use(&contract.value, contract.range));
        self.body(&step.body, scope);
    }

    fn body(&mut self, body: &StepBody, scope: Scope<'_>) {
        for block in &body.actions {
            let (read, written): (Vec<&Spanned<String>>, Vec<&Spanned<String>>) = match &block
                .action
            {
                Action::Assign(assignments) => (
                    Vec::new(),
                    assignments.iter().map(|(target, _)| target).collect(),
                ),
                Action::Rename(pairs) => pairs.iter().map(|(old, new)| (old, new)).unzip(),
                Action::DropColumns(columns) | Action::KeepColumns(columns) => {
                    (columns.iter().collect(), Vec::new())
                }
                Action::DropWhere(_) | Action::KeepWhere(_) | Action::Query(_) | Action::Broken => {
                    continue;
                }
            };
            for column in read {
                self.column(scope.input, &column.value, column.range, Role::Use);
            }
            // The signature of a reusable step defines its columns.
            let role = if self.has_views {
                Role::Definition
            } else {
                Role::Use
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
        let after = Scope {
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

    fn sql(&mut self, sql: &Sql, scope: Scope<'_>) {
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
                    Role::Use,
                );
            } else if names_table && self.has_views {
                // `input` is not the name of a view.
                if word.text != "input" {
                    self.view(&word.text, word.range, Role::Use);
                }
            } else if back(1).is_some_and(|previous| previous.is("as")) {
                self.column(
                    scope.output,
                    &word.text,
                    word.range,
                    if self.has_views {
                        Role::Definition
                    } else {
                        Role::Use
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
                    Role::Use,
                );
            }
        }
    }
}

/// Whether a word is a name, but not that of a function or of the type of a literal, as in `date '2026-01-05'`.
pub(super) fn is_value(words: &[Word], at: usize) -> bool {
    words.get(at).is_some_and(Word::is_name)
        && !words
            .get(at + 1)
            .is_some_and(|next| next.is("(") || next.text.starts_with('\''))
}
