//! The tables and columns that SQL can see in a scenario or in a reusable step.

use super::document::{EditorDocument, SqlWord};
use crate::ast::{ParamType, ScenarioDef, Spanned, StepDef};
use crate::check::{ColumnFacts, WorkspaceLookup, columns_of_views};
use runi_model::contract::Contract;
use runi_model::sql::readable_name;
use runi_model::types::DataType;

pub(super) struct VisibleTable {
    pub(super) name: String,
    pub(super) columns: Vec<ColumnFacts>,
}

impl VisibleTable {
    pub(super) fn column(&self, name: &str) -> Option<&ColumnFacts> {
        self.columns.iter().find(|column| column.name == name)
    }
}

/// The name of a table, a column or a parameter as SQL needs it.
pub(super) fn sql_name(name: &str) -> String {
    if name.starts_with('$') {
        name.to_owned()
    } else {
        readable_name(name)
    }
}

/// The fields of a contract as the columns of a table.
pub(super) fn table_of(name: String, contract: &Contract) -> VisibleTable {
    let columns = contract.fields.iter().map(|field| ColumnFacts {
        name: field.name.clone(),
        ty: field.ty.to_string(),
        field: Some((contract.name.clone(), field.name.clone())),
        ..ColumnFacts::default()
    });
    VisibleTable {
        name,
        columns: columns.collect(),
    }
}

impl EditorDocument<'_> {
    /// The sources of a scenario, and then its steps. Finding their columns costs as much as a
    /// check.
    pub(super) fn tables(&self, scenario: &ScenarioDef, with_columns: bool) -> Vec<VisibleTable> {
        let feature = self.feature().filter(|_| with_columns);
        let mut columns = feature.into_iter().flat_map(|file| {
            columns_of_views(self.path, file, scenario, &self.lookup, self.engine)
        });
        let names = scenario
            .sources
            .iter()
            .map(|source| source.view())
            .chain(scenario.steps.iter().map(|step| step.view().to_owned()));
        names
            .map(|name| VisibleTable {
                name,
                columns: columns.next().unwrap_or_default(),
            })
            .collect()
    }

    /// The input of a reusable step with its parameters as columns, the tables that it is given,
    /// and its output.
    pub(super) fn tables_of_step(&self, step: &StepDef) -> Vec<VisibleTable> {
        let column = |name: String, ty: String| ColumnFacts {
            name,
            ty,
            ..ColumnFacts::default()
        };
        let declared = |(name, ty): &(Spanned<String>, Spanned<DataType>)| {
            column(name.value.clone(), ty.value.to_string())
        };

        let params = step
            .params
            .iter()
            .map(|param| column(format!("${}", param.name.value), param.ty.value.to_string()));
        let mut tables = vec![VisibleTable {
            name: "input".to_owned(),
            columns: params.chain(step.needs.iter().map(declared)).collect(),
        }];

        for param in &step.params {
            if let ParamType::Table(contract) = &param.ty.value {
                tables.extend(self.lookup.contract(contract).map(|entry| {
                    table_of(format!("${}", param.name.value), &entry.binding.contract)
                }));
            }
        }

        tables.push(VisibleTable {
            name: step.name.value.clone(),
            columns: step.gives.iter().map(declared).collect(),
        });
        tables
    }
}

/// What one piece of SQL can see.
#[derive(Clone, Copy)]
pub(super) struct SqlScope<'t> {
    /// The tables that a `select` can name.
    pub(super) earlier: &'t [VisibleTable],
    pub(super) input: Option<&'t VisibleTable>,
    pub(super) output: Option<&'t VisibleTable>,
}

impl<'t> SqlScope<'t> {
    /// For the step of a scenario with this index.
    pub(super) fn of_step(
        tables: &'t [VisibleTable],
        scenario: &ScenarioDef,
        index: usize,
    ) -> Self {
        let own = scenario.sources.len() + index;
        let earlier = tables.get(..own).unwrap_or_default();
        let input = match scenario
            .steps
            .get(index)
            .and_then(|step| step.from.as_ref())
        {
            Some(from) => earlier.iter().find(|table| table.name == from.value),
            None => Self::after(tables, scenario, index).input,
        };
        Self {
            earlier,
            input,
            output: tables.get(own),
        }
    }

    /// For a sink or a check below this number of steps.
    pub(super) fn after(tables: &'t [VisibleTable], scenario: &ScenarioDef, steps: usize) -> Self {
        let input = steps
            .checked_sub(1)
            .map_or(0, |last| scenario.sources.len() + last);
        Self {
            earlier: tables,
            input: tables.get(input),
            output: None,
        }
    }

    /// For the result of [`EditorDocument::tables_of_step`].
    pub(super) fn of_definition(tables: &'t [VisibleTable]) -> Self {
        Self {
            earlier: tables.split_last().map_or(&[], |(_, earlier)| earlier),
            input: tables.first(),
            output: tables.last(),
        }
    }

    pub(super) fn table(self, name: &str) -> Option<&'t VisibleTable> {
        if name == "input" {
            self.input
        } else {
            self.earlier.iter().find(|table| table.name == name)
        }
    }

    /// The tables that SQL reads with `from` and `join`.
    pub(super) fn read_by(self, words: &[SqlWord]) -> Vec<FromItem<'t>> {
        const CLAUSES: [&str; 7] = [
            "select", "where", "group", "having", "qualify", "order", "limit",
        ];

        let mut found = Vec::new();
        // For each open bracket, whether a comma in it comes before a table.
        let mut in_from = vec![false];
        for (before, pair) in words.windows(2).enumerate() {
            let [previous, word] = pair else { continue };
            if previous.is("(") {
                in_from.push(false);
            } else if previous.is(")") && in_from.len() > 1 {
                in_from.pop();
            }

            let Some(is_list) = in_from.last_mut() else {
                continue;
            };
            *is_list = previous.is("from")
                || *is_list && !CLAUSES.iter().any(|clause| previous.is(clause));

            let is_table = word.is_name()
                && (previous.is("from") || previous.is("join") || previous.is(",") && *is_list);
            if let Some(table) = self.table(&word.text).filter(|_| is_table) {
                let alias = words
                    .iter()
                    .skip(before + 2)
                    .find(|next| !next.is("as"))
                    .filter(|next| next.is_name());
                found.push(FromItem {
                    table,
                    word: before + 1,
                    alias: alias.map(|alias| alias.text.clone()),
                });
            }
        }

        found
    }

    /// The table that `name.` refers to.
    pub(super) fn qualified(self, name: &str, read: &[FromItem<'t>]) -> Option<&'t VisibleTable> {
        read.iter()
            .find(|read| read.alias.as_deref() == Some(name))
            .map(|read| read.table)
            .or_else(|| self.table(name))
    }
}

/// A table after `from` or `join`.
pub(super) struct FromItem<'t> {
    pub(super) table: &'t VisibleTable,
    /// The index of its name.
    pub(super) word: usize,
    /// The next name. If this is a keyword, nothing is qualified with it.
    pub(super) alias: Option<String>,
}
