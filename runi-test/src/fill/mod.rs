//! Generates deterministic, valid values for the columns that an example omits, unique where the
//! contract requires it.
//!
//! Candidates are derived from a field's type and rules, simplest first. The engine's own rules
//! then filter them, so a generated value never violates a rule of its field.

mod ordered;
mod text;

use crate::error::TestError;
use crate::rules::compile_rules;
use crate::table::TestTable;
use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::datatypes::SchemaRef;
use runi_engine::rules::ContractRules;
use runi_formats::plain;
use runi_io::rows::CellFailures;
use runi_model::contract::{Contract, Field};
use runi_model::types::DataType;
use runi_sql::RunClock;
use std::collections::HashSet;

/// How many candidates are validated at a time.
const BATCH: usize = 1024;
/// How many candidates are tried per value. With check digits, only one in 97 may be valid.
const MAX_CANDIDATES: usize = 1000;

/// The example rows of one source, with its contract.
#[derive(Debug)]
pub struct ExampleSource<'a> {
    pub contract: Option<&'a Contract>,
    /// The rows, with the columns that the example has.
    pub table: TestTable,
}

/// Adds the fields that each table omits. Optional fields become null, references take values from
/// the referenced table, and all other fields get generated values.
///
/// # Errors
///
/// If the example has a column that the contract lacks, or no valid values can be generated for an
/// omitted field.
pub fn fill(sources: &mut [ExampleSource<'_>]) -> Result<(), TestError> {
    let mut references = Vec::new();
    for (at, source) in sources.iter_mut().enumerate() {
        let Some(contract) = source.contract else {
            continue;
        };
        if let Some(unknown) = source
            .table
            .columns
            .iter()
            .find(|column| contract.field(column).is_none())
        {
            return Err(TestError::UnknownField {
                contract: contract.name.clone(),
                unknown: unknown.clone(),
            });
        }

        let omitted: Vec<&Field> = contract
            .fields
            .iter()
            .filter(|field| !source.table.columns.contains(&field.name))
            .collect();
        for field in &omitted {
            let reference = contract
                .references
                .iter()
                .find(|reference| reference.column == field.name && is_needed(contract, field));
            match reference {
                Some(reference) => references.push((at, *field, reference)),
                None => add_column(contract, field, &omitted, &mut source.table)?,
            }
        }
    }

    // A referenced column may itself be a reference, which must be filled first.
    while !references.is_empty() {
        let before = references.len();
        let mut waiting = Vec::new();
        for (at, field, reference) in references {
            let target = sources.iter().find(|source| {
                source
                    .contract
                    .is_some_and(|contract| contract.name == reference.contract)
            });
            match target.map(|source| {
                source
                    .table
                    .position(&reference.target)
                    .map(|at| source.table.distinct(at))
            }) {
                // The target does not have the column yet.
                Some(None) => waiting.push((at, field, reference)),
                values => add_reference(sources, at, field, &values.flatten().unwrap_or_default())?,
            }
        }

        if waiting.len() == before {
            // A cycle of references: fill these columns like ordinary ones.
            for (at, field, _) in std::mem::take(&mut waiting) {
                add_reference(sources, at, field, &[])?;
            }
        }
        references = waiting;
    }

    Ok(())
}

/// Adds a column with values from `known`, or with generated ones if `known` is empty.
fn add_reference(
    sources: &mut [ExampleSource<'_>],
    at: usize,
    field: &Field,
    known: &[String],
) -> Result<(), TestError> {
    let Some(ExampleSource {
        contract: Some(contract),
        table,
    }) = sources.get_mut(at)
    else {
        return Ok(());
    };
    if known.is_empty() {
        return add_column(contract, field, &[field], table);
    }

    let rows = table.rows.len();
    if is_unique(contract, field) && known.len() < rows {
        return Err(too_few(contract, field, known.len(), rows));
    }
    push_column(
        table,
        field,
        known.iter().cycle().take(rows).cloned().map(Some),
    );
    Ok(())
}

fn push_column(table: &mut TestTable, field: &Field, cells: impl Iterator<Item = Option<String>>) {
    table.columns.push(field.name.clone());
    table
        .rows
        .iter_mut()
        .zip(cells)
        .for_each(|(row, cell)| row.push(cell));
}

/// Adds a column with generated values, or with nulls if the field is optional.
fn add_column(
    contract: &Contract,
    field: &Field,
    omitted: &[&Field],
    table: &mut TestTable,
) -> Result<(), TestError> {
    let rows = table.rows.len();
    if !is_needed(contract, field) || rows == 0 {
        push_column(table, field, std::iter::repeat_n(None, rows));
        return Ok(());
    }

    let unique = is_unique(contract, field);
    let key = contract
        .keys
        .iter()
        .find(|key| key.columns.len() > 1 && key.columns.contains(&field.name));
    let wanted = if unique || key.is_some() { rows } else { 1 };
    let values = values(field, wanted)?;
    if values.is_empty() || unique && values.len() < rows {
        return Err(too_few(contract, field, values.len(), rows));
    }

    // The columns of a key are combined like the digits of a number: the first one changes with
    // each row.
    let before = key.iter().flat_map(|key| {
        key.columns
            .iter()
            .take_while(|column| **column != field.name)
    });
    let mut stride = 1;
    for other in before
        .filter_map(|column| omitted.iter().find(|field| field.name == *column))
        .filter(|_| !unique)
    {
        stride *= self::values(other, rows)?.len().max(1);
    }

    let cell = |row: usize| values.get(row / stride % values.len().max(1)).cloned();
    push_column(table, field, (0..rows).map(cell));
    Ok(())
}

fn too_few(contract: &Contract, field: &Field, found: usize, rows: usize) -> TestError {
    let found = match found {
        0 => "no valid value was found".to_owned(),
        1 => format!("only one valid value was found for {rows} rows"),
        several => format!("only {several} different valid values were found for {rows} rows"),
    };
    TestError::TooFewValues {
        field: field.name.clone(),
        contract: contract.name.clone(),
        found,
    }
}

/// Whether null is invalid.
fn is_needed(contract: &Contract, field: &Field) -> bool {
    field.is_required()
        || contract
            .keys
            .iter()
            .any(|key| key.primary && key.columns.contains(&field.name))
}

fn is_unique(contract: &Contract, field: &Field) -> bool {
    field.rules.unique.is_some()
        || contract
            .keys
            .iter()
            .any(|key| key.columns.len() == 1 && key.columns.contains(&field.name))
}

/// Up to `wanted` distinct valid values of a field, the simplest first.
fn values(field: &Field, wanted: usize) -> Result<Vec<String>, TestError> {
    let mut alone = field.clone();
    alone.rules.unique = None;
    let alone = Contract {
        fields: vec![alone],
        ..Contract::new("Alone")
    };
    let (schema, rules) = compile_rules(&alone, RunClock(chrono::Utc::now()))?;

    let mut candidates = candidates(field, wanted)?;
    let (mut found, mut seen) = (Vec::new(), HashSet::new());
    let mut remaining = MAX_CANDIDATES.saturating_mul(wanted.saturating_add(10));
    // Usually, the first candidates are valid.
    let mut size = wanted.min(BATCH);
    while found.len() < wanted && remaining > 0 {
        let batch: Vec<String> = candidates.by_ref().take(size).collect();
        if batch.is_empty() {
            break;
        }
        remaining = remaining.saturating_sub(batch.len());
        size = BATCH;

        let valid = are_valid(&batch, &schema, &rules)?;
        found.extend(
            batch
                .into_iter()
                .zip(valid)
                .filter(|(text, valid)| *valid && seen.insert(text.clone()))
                .map(|(text, _)| text),
        );
    }

    found.truncate(wanted);
    Ok(found)
}

type CandidateValues = Box<dyn Iterator<Item = String>>;

fn candidates(field: &Field, wanted: usize) -> Result<CandidateValues, TestError> {
    let fixed = |values: &[&str]| {
        values
            .iter()
            .map(|value| (*value).to_owned())
            .collect::<Vec<_>>()
    };
    Ok(match &field.ty {
        DataType::Boolean => Box::new(fixed(&["true", "false"]).into_iter()),
        DataType::Enum(values) => Box::new(values.clone().into_iter()),
        DataType::String => text::candidates(field, wanted),
        DataType::Binary => Box::new((0..).map(|step| {
            if step == 0 {
                "61".to_owned()
            } else {
                format!("{step:08x}")
            }
        })),
        ty if ty.is_ordered() => Box::new(ordered::candidates(field, wanted)?.into_iter()),
        DataType::List(_) => Box::new(fixed(&["[]"]).into_iter()),
        _ => Box::new(fixed(&["{}"]).into_iter()),
    })
}

/// For each string, whether it satisfies the rules of the only field of `schema`.
fn are_valid(
    texts: &[String],
    schema: &SchemaRef,
    rules: &ContractRules,
) -> Result<Vec<bool>, TestError> {
    let ty = schema.field(0).data_type();
    let Some((values, failed)) = plain::values(ty, texts.iter().map(|text| Some(text.as_str())))?
    else {
        return Ok(vec![false; texts.len()]);
    };
    let failures: Vec<CellFailures> = failed
        .into_iter()
        .map(|rows| CellFailures { column: 0, rows })
        .collect();
    let batch = RecordBatch::try_new(SchemaRef::clone(schema), vec![values])?;
    let verdicts = rules.evaluate(&batch, &failures)?;
    Ok((0..texts.len())
        .map(|row| verdicts.broken(row).next().is_none())
        .collect())
}

/// Converts generated values, which are never null, to text.
fn to_strings(values: &ArrayRef) -> Result<Vec<String>, TestError> {
    debug_assert_eq!(values.null_count(), 0);
    Ok(plain::texts(values)?.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests;
