//! Edits the cells of synthetic source rows without violating their contract.

use crate::error::TestError;
use crate::rules::{compile_rules, explicit};
use crate::table::{TestRow, TestTable};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use runi_engine::rules::ContractRules;
use runi_formats::plain;
use runi_io::types::to_arrow;
use runi_model::contract::{Contract, Field, ForeignKey};
use runi_model::ir::Pipeline;
use runi_model::types::DataType;
use runi_sql::RunClock;
use std::collections::HashSet;

pub(super) type SampleCell = Option<String>;

/// A source that gets synthetic rows. Its tables have the fields of its contract, in their order.
pub(super) struct SyntheticSource {
    pub(super) name: String,
    /// The contract, restricted to the references that the scenario checks.
    pub(super) contract: Contract,
    schema: SchemaRef,
    rules: ContractRules,
}

impl SyntheticSource {
    /// The sources of a scenario, except for `type=previous`.
    pub(super) fn all(pipeline: &Pipeline) -> Result<Vec<Self>, TestError> {
        let mut found = Vec::new();
        for (node, source) in pipeline.sources() {
            let binding =
                source
                    .contract
                    .as_ref()
                    .ok_or_else(|| TestError::SourceWithoutContract {
                        name: node.name.clone(),
                    })?;
            found.extend((!source.previous).then_some((&node.name, &binding.contract)));
        }

        let source = |(name, contract): &(&String, &Contract)| {
            let mut contract = (*contract).clone();
            contract.references.retain(|reference| {
                found
                    .iter()
                    .any(|(_, other)| other.name == reference.contract)
            });

            let mut of_row = Contract {
                fields: explicit(&contract).fields,
                rules: contract.rules.clone(),
                ..Contract::new("Row")
            };
            of_row
                .fields
                .iter_mut()
                .for_each(|field| field.rules.unique = None);
            let (schema, rules) = compile_rules(&of_row, RunClock(chrono::Utc::now()))?;
            Ok(Self {
                name: (*name).clone(),
                contract,
                schema,
                rules,
            })
        };

        found.iter().map(source).collect()
    }

    pub(super) fn position(&self, name: &str) -> Option<usize> {
        self.contract
            .fields
            .iter()
            .position(|field| field.name == name)
    }

    pub(super) fn refers(&self, field: &Field) -> bool {
        self.contract
            .references
            .iter()
            .any(|reference| reference.column == field.name)
    }

    /// Whether the field links a row to another one of the same source. Other values could make a
    /// row its own ancestor.
    pub(super) fn is_self_reference(&self, field: &Field) -> bool {
        self.contract.references.iter().any(|to| {
            to.contract == self.contract.name && [&to.column, &to.target].contains(&&field.name)
        })
    }

    /// For each row, the row-level rules that it violates.
    pub(super) fn broken(&self, rows: &[TestRow]) -> Option<Vec<Vec<usize>>> {
        let column = |(at, field): (usize, &Field)| {
            Some(
                plain::values(
                    &to_arrow(&field.ty),
                    rows.iter().map(|row| row[at].as_deref()),
                )
                .ok()??
                .0,
            )
        };

        let columns = self
            .contract
            .fields
            .iter()
            .enumerate()
            .map(column)
            .collect::<Option<_>>()?;

        let verdicts = self
            .rules
            .evaluate(
                &RecordBatch::try_new(SchemaRef::clone(&self.schema), columns).ok()?,
                &[],
            )
            .ok()?;
        Some(
            (0..rows.len())
                .map(|row| verdicts.broken(row).collect())
                .collect(),
        )
    }

    /// Applies the values from `propose` to a column, unless that changes which rules a row
    /// violates or duplicates a key. References are repaired by [`connect`]. Returns the number of
    /// rows that now have the proposed value.
    pub(super) fn edit(
        &self,
        table: &mut TestTable,
        at: usize,
        mut propose: impl FnMut(usize, &TestRow) -> Option<SampleCell>,
    ) -> usize {
        let field = &self.contract.fields[at];
        let mut proposals = Vec::new();
        for (number, row) in table.rows.iter().enumerate() {
            match propose(number, row) {
                Some(None) => proposals.push((number, None)),
                Some(Some(text)) => {
                    proposals.extend(fit(&text, &field.ty).map(|text| (number, Some(text))))
                }
                None => {}
            }
        }

        let old: Vec<TestRow> = proposals
            .iter()
            .map(|(number, _)| table.rows[*number].clone())
            .collect();
        let mut new = old.clone();
        new.iter_mut()
            .zip(&proposals)
            .for_each(|(row, (_, cell))| row[at].clone_from(cell));
        let Some((before, after)) = (!new.is_empty())
            .then(|| self.broken(&old).zip(self.broken(&new)))
            .flatten()
        else {
            return 0;
        };

        let keys = self
            .contract
            .unique_columns()
            .filter(|key| key.contains(&field.name));
        let keys: Vec<Vec<usize>> = keys
            .map(|key| key.iter().filter_map(|name| self.position(name)).collect())
            .collect();
        let keys_of = |row: &TestRow| -> Vec<(usize, TestRow)> {
            keys.iter()
                .map(|key| key.iter().map(|at| row[*at].clone()).collect())
                .enumerate()
                .collect()
        };
        let mut taken = HashSet::new();
        let repeated: HashSet<(usize, TestRow)> = table
            .rows
            .iter()
            .flat_map(keys_of)
            .filter(|key| !key.1.contains(&None) && !taken.insert(key.clone()))
            .collect();

        let mut accepted = 0;
        for (((number, _), row), _) in proposals
            .iter()
            .zip(new)
            .zip(before.iter().zip(&after))
            .filter(|(_, (before, after))| before == after)
        {
            let is_free = keys_of(&row)
                .iter()
                .all(|key| key.1.contains(&None) || !taken.contains(key));
            if row == table.rows[*number]
                || is_free
                    && keys_of(&table.rows[*number])
                        .iter()
                        .all(|key| !repeated.contains(key))
            {
                taken.extend(keys_of(&row));
                table.rows[*number] = row;
                accepted += 1;
            }
        }

        accepted
    }
}

/// Normalizes a string to the output format of `ty`. `None` if it is not a valid value, or cannot
/// appear in an example.
pub(super) fn fit(text: &str, ty: &DataType) -> Option<String> {
    let text = match ty {
        DataType::Date => text.get(..10)?.to_owned(),
        DataType::Timestamp { .. } if text.len() == 10 => format!("{text}T00:00:00"),
        _ => text.to_owned(),
    };
    let (values, failed) = plain::values(&to_arrow(ty), [Some(text.as_str())]).ok()??;
    let is_valid = failed.is_none_or(|failed| failed.count_set_bits() == 0) && is_printable(&text);
    plain::texts(&values).ok().filter(|_| is_valid)?.pop()?
}

pub(super) fn is_printable(text: &str) -> bool {
    !text.contains(char::is_control)
}

/// The column of a reference, and the values that it may have.
fn allowed(
    sources: &[SyntheticSource],
    tables: &[TestTable],
    from: &SyntheticSource,
    reference: &ForeignKey,
) -> Option<(usize, Vec<String>)> {
    let target = sources
        .iter()
        .position(|source| source.contract.name == reference.contract)?;
    let at = from.position(&reference.column)?;
    let known = tables[target].distinct(sources[target].position(&reference.target)?);
    Some((
        at,
        known
            .iter()
            .filter_map(|text| fit(text, &from.contract.fields[at].ty))
            .collect(),
    ))
}

/// Points dangling references at an existing row, and removes the rows for which that fails.
pub(super) fn connect(sources: &[SyntheticSource], tables: &mut [TestTable]) {
    for (number, source) in sources.iter().enumerate() {
        for reference in &source.contract.references {
            let Some((at, known)) = allowed(sources, tables, source, reference) else {
                continue;
            };
            source.edit(&mut tables[number], at, |number, row| {
                row[at].as_ref().filter(|cell| !known.contains(cell))?;
                Some(known.get(number % known.len().max(1)).cloned())
            });
        }
    }
    remove_orphans(sources, tables);
}

/// Removes the rows that refer to a missing one.
pub(super) fn remove_orphans(sources: &[SyntheticSource], tables: &mut [TestTable]) {
    loop {
        let before = size(tables);
        for (number, source) in sources.iter().enumerate() {
            for reference in &source.contract.references {
                let Some((at, known)) = allowed(sources, tables, source, reference) else {
                    continue;
                };
                tables[number]
                    .rows
                    .retain(|row| row[at].as_ref().is_none_or(|cell| known.contains(cell)));
            }
        }
        if size(tables) == before {
            return;
        }
    }
}

/// The number of rows.
pub(super) fn size(tables: &[TestTable]) -> usize {
    tables.iter().map(|table| table.rows.len()).sum()
}
