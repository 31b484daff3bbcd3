//! Compares expected with actual rows and columns.

mod align;

pub use crate::golden::GoldenProblem;

use crate::error::TestError;
use crate::table::{TestRow, TestTable, texts};
use align::{ApproximateColumn, ApproximateValue, ComparedTables, RowPairs};
use arrow::array::{ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::{DataType, Int64Type, SchemaRef, TimeUnit};
use runi_formats::plain;
use runi_io::json;
use runi_io::types::from_arrow;
use runi_model::ir::GoldenMode;
use serde_json::Value;
use std::cmp::Reverse;
use std::fmt;

/// The text of a cell that is not a value of its column's type.
pub(crate) struct UnparsedCell(pub(crate) String);

/// How many values of a new column are shown.
const SAMPLES: usize = 3;

/// Which columns are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ComparedColumns {
    /// Only the columns of the expected table.
    ExpectedColumns,
    /// All columns: an actual column that the expected table lacks is a difference.
    All,
}

/// The differences between an expected and an actual table.
#[derive(Debug, Clone, PartialEq, Eq, Default, serde::Serialize)]
pub struct TableDiff {
    /// A problem with the golden file itself. If set, the other fields show what an update would
    /// change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<GoldenProblem>,
    /// Expected columns that the output lacks.
    pub missing_columns: Vec<String>,
    /// Columns that only the output has, for [`ComparedColumns::All`].
    pub extra_columns: Vec<String>,
    /// For each of `extra_columns`, its first values.
    pub samples: Vec<TestRow>,
    /// Whether the tables have no column in common. If so, `columns` lists the columns of both, and
    /// each row has values only in its own table's columns.
    pub disjoint: bool,
    /// The compared columns.
    pub columns: Vec<String>,
    /// The columns used to match changed rows. Empty if rows were matched by similarity.
    pub key: Vec<String>,
    /// Expected cells that are invalid for the column's type, so that no row can match.
    pub unreadable: Vec<InvalidCell>,
    /// Expected rows that the output lacks, with their row number from 1.
    pub missing: Vec<(usize, TestRow)>,
    /// Rows that only the output has.
    pub extra: Vec<TestRow>,
    /// The 1-based output row number of each row in `extra`. Empty unless order matters.
    pub extra_at: Vec<usize>,
    pub changed: Vec<ChangedRow>,
    /// Rows at a different position. Empty unless order matters.
    pub moved: Vec<MovedRow>,
    /// The number of expected rows that are neither changed nor moved.
    pub unchanged: usize,
    /// The columns of the changed cells, the most frequent one first.
    pub by_column: Vec<ChangedColumn>,
    /// Whether the input was generated.
    #[serde(skip)]
    pub(crate) is_synthetic: bool,
    /// The output that a golden was compared with. An update writes exactly these rows, because a
    /// rerun could produce different ones.
    #[serde(skip)]
    pub(crate) output: Option<TestTable>,
}

/// An expected cell that is invalid for the type of the actual column.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct InvalidCell {
    /// The row number in the expected table, from 1.
    pub row: usize,
    pub column: String,
    pub text: String,
    #[serde(rename = "type")]
    pub ty: String,
}

impl fmt::Display for InvalidCell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "`{}` is `{:.100}`, which is not a valid {}",
            self.column, self.text, self.ty
        )
    }
}

/// An expected row paired with an actual row that has the same key or is similar.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct ChangedRow {
    /// The row number in the expected table, from 1.
    pub row: usize,
    pub expected: TestRow,
    pub actual: TestRow,
    /// The cells that differ by more than their tolerance.
    pub cells: Vec<ChangedCell>,
}

/// A cell with its expected (`old`) and actual (`new`) value. `None` is null.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct ChangedCell {
    pub column: String,
    pub old: Option<String>,
    pub new: Option<String>,
}

/// An expected row that appears at a different position in the output.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct MovedRow {
    /// The row number in the expected table, from 1.
    pub row: usize,
    /// The row number in the output.
    pub to: usize,
    pub cells: TestRow,
}

/// The number of changes in one column.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct ChangedColumn {
    pub column: String,
    /// The number of rows in which the column changed.
    pub rows: usize,
}

/// The table that a row of a diff comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowSide {
    Expected,
    Actual,
}

impl TableDiff {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.problem.is_none()
            && self.moved.is_empty()
            && self.missing_columns.is_empty()
            && self.extra_columns.is_empty()
            && self.unreadable.is_empty()
            && self.missing.is_empty()
            && self.extra.is_empty()
            && self.changed.is_empty()
    }

    /// Whether a row on this side has a cell in the column.
    pub(crate) fn has_cell(&self, column: &String, side: RowSide) -> bool {
        !self.disjoint || self.extra_columns.contains(column) == (side == RowSide::Actual)
    }

    /// Whether any expected row is missing or changed.
    #[must_use]
    pub fn lacks_rows(&self) -> bool {
        !self.missing.is_empty() || !self.changed.is_empty()
    }
}

/// Compares expected and actual rows on the expected columns. Row and column order are ignored, but
/// duplicate rows count.
///
/// Expected strings are parsed as the actual column's type, by the same rules as source cells. As
/// `decimal(9, 2)`, `1`, `1.0` and `1.00` are equal, and `1.999` is invalid. Floats are compared to
/// twelve significant digits.
///
/// # Errors
///
/// If a value cannot be converted to a string.
pub fn compare(
    expected: &TestTable,
    schema: &SchemaRef,
    actual: &[RecordBatch],
) -> Result<TableDiff, TestError> {
    compare_in_mode(
        expected,
        schema,
        actual,
        ComparedColumns::ExpectedColumns,
        &GoldenMode::default(),
    )
}

/// Like [`compare`], but on the columns of `scope`, with the order, key and tolerances of `mode`.
/// The key is used only if all of its columns are compared exactly.
pub(crate) fn compare_in_mode(
    expected: &TestTable,
    schema: &SchemaRef,
    actual: &[RecordBatch],
    scope: ComparedColumns,
    mode: &GoldenMode,
) -> Result<TableDiff, TestError> {
    let mut diff = TableDiff::default();
    let tables = tables(expected, schema, actual, mode, &mut diff)?;

    if scope == ComparedColumns::All {
        let names = schema.fields().iter().map(|field| field.name());
        diff.extra_columns = names
            .filter(|name| !expected.columns.contains(name))
            .cloned()
            .collect();
        if !diff.extra_columns.is_empty() {
            let output = TestTable::from_batches(schema, actual)?;
            let new = (0..output.columns.len())
                .filter(|at| diff.extra_columns.contains(&output.columns[*at]));
            diff.samples = new
                .map(|at| {
                    output
                        .rows
                        .iter()
                        .take(SAMPLES)
                        .map(|row| row[at].clone())
                        .collect()
                })
                .collect();
            if diff.columns.is_empty() {
                return Ok(disjoint(expected, &output, diff));
            }
        }
    }

    let position = |name: &String| {
        diff.columns
            .iter()
            .position(|column| column == name)
            .filter(|at| tables.measures[*at].is_none())
    };
    let key: Vec<usize> = mode
        .key
        .iter()
        .map(position)
        .collect::<Option<_>>()
        .unwrap_or_default();
    diff.key = key.iter().map(|at| diff.columns[*at].clone()).collect();

    let pairs = tables.pairs(&key, mode.ordered);
    add_changed_rows(&mut diff, &tables, &pairs);
    diff.extra = tables
        .actual
        .iter()
        .zip(&pairs.expected)
        .filter(|(_, partner)| partner.is_none())
        .map(|(row, _)| row.clone())
        .collect();

    if mode.ordered {
        diff.extra_at = (0..pairs.expected.len())
            .filter(|at| pairs.expected[*at].is_none())
            .map(|at| at + 1)
            .collect();
        let moved = |(row, to): (usize, usize)| MovedRow {
            row: row + 1,
            to: to + 1,
            cells: tables.actual[to].clone(),
        };
        diff.moved = pairs.moved().into_iter().map(moved).collect();
        diff.unchanged -= diff
            .moved
            .iter()
            .filter(|moved| tables.is_same_row(moved.row - 1, moved.to - 1))
            .count();
    }

    Ok(diff)
}

/// Classifies each expected row as missing, unchanged or changed, and counts the changes by column.
fn add_changed_rows(diff: &mut TableDiff, tables: &ComparedTables, pairs: &RowPairs) {
    let mut counts = vec![0; diff.columns.len()];
    for (at, (row, partner)) in tables.expected.iter().zip(&pairs.actual).enumerate() {
        match *partner {
            None => diff.missing.push((at + 1, row.clone())),
            Some(other) if tables.is_same_row(at, other) => diff.unchanged += 1,
            Some(other) => {
                let actual = tables.actual[other].clone();
                let mut cells = Vec::new();
                for (column, name) in diff
                    .columns
                    .iter()
                    .enumerate()
                    .filter(|(column, _)| !tables.is_same_cell(at, other, *column))
                {
                    counts[column] += 1;
                    cells.push(ChangedCell {
                        column: name.clone(),
                        old: row[column].clone(),
                        new: actual[column].clone(),
                    });
                }
                diff.changed.push(ChangedRow {
                    row: at + 1,
                    expected: row.clone(),
                    actual,
                    cells,
                });
            }
        }
    }

    let counted = diff
        .columns
        .iter()
        .zip(counts)
        .filter(|(_, rows)| *rows > 0);
    diff.by_column = counted
        .map(|(column, rows)| ChangedColumn {
            column: column.clone(),
            rows,
        })
        .collect();
    diff.by_column.sort_by_key(|changed| Reverse(changed.rows));
}

/// The diff of two tables without a common column: every row is either missing or extra.
fn disjoint(expected: &TestTable, output: &TestTable, diff: TableDiff) -> TableDiff {
    let [before, after] =
        [expected, output].map(|table| -> TestRow { vec![None; table.columns.len()] });

    TableDiff {
        disjoint: true,
        columns: expected
            .columns
            .iter()
            .chain(&output.columns)
            .cloned()
            .collect(),
        missing: expected
            .rows
            .iter()
            .zip(1..)
            .map(|(row, number)| (number, row.iter().chain(&after).cloned().collect()))
            .collect(),
        extra: output
            .rows
            .iter()
            .map(|row| before.iter().chain(row).cloned().collect())
            .collect(),
        ..diff
    }
}

/// Extracts the common columns of both tables, and records them and any unparsable cells in `diff`.
fn tables(
    expected: &TestTable,
    schema: &SchemaRef,
    actual: &[RecordBatch],
    mode: &GoldenMode,
    diff: &mut TableDiff,
) -> Result<ComparedTables, TestError> {
    let mut tables = ComparedTables {
        expected: vec![TestRow::new(); expected.rows.len()],
        actual: vec![TestRow::new(); actual.iter().map(RecordBatch::num_rows).sum()],
        is_valid: vec![true; expected.rows.len()],
        measures: Vec::new(),
    };

    for (index, name) in expected.columns.iter().enumerate() {
        let Ok(at) = schema.index_of(name) else {
            diff.missing_columns.push(name.clone());
            continue;
        };

        diff.columns.push(name.clone());
        let ty = schema.field(at).data_type();
        let texts: Vec<Option<&str>> = expected
            .rows
            .iter()
            .map(|row| row.get(index).and_then(Option::as_deref))
            .collect();
        let rows = tables
            .expected
            .iter_mut()
            .zip(&mut tables.is_valid)
            .enumerate();
        for (cell, (number, (row, is_valid))) in
            canonical_strings(&texts, ty)?.into_iter().zip(rows)
        {
            match cell {
                Ok(cell) => row.push(cell),
                Err(UnparsedCell(text)) => {
                    let ty = from_arrow(ty).map_or_else(|| ty.to_string(), |ty| ty.to_string());
                    diff.unreadable.push(InvalidCell {
                        row: number + 1,
                        column: name.clone(),
                        text: text.clone(),
                        ty,
                    });
                    row.push(Some(text));
                    *is_valid = false;
                }
            }
        }

        let mut rows = tables.actual.iter_mut();
        for batch in actual {
            canonical(batch.column(at))?
                .into_iter()
                .zip(rows.by_ref())
                .for_each(|(cell, row)| row.push(cell));
        }

        let mut of_column = None;
        if let Some(&tolerance) = mode.tolerances.get(name)
            && let Some((values, _)) = plain::values(ty, texts)?
        {
            let actual = actual
                .iter()
                .map(|batch| measures(batch.column(at)))
                .collect::<Result<Vec<_>, _>>()?
                .concat();
            let expected = measures(&values)?;
            // With an explicit tolerance, floats are not rounded.
            if ty.is_floating() {
                for (row, measure) in tables
                    .expected
                    .iter_mut()
                    .zip(&expected)
                    .chain(tables.actual.iter_mut().zip(&actual))
                {
                    if let (Some(cell), Some(ApproximateValue::Number(number))) =
                        (row.last_mut(), measure)
                    {
                        *cell = Some(float_text(*number));
                    }
                }
            }
            of_column = Some(ApproximateColumn {
                tolerance,
                expected,
                actual,
            });
        }
        tables.measures.push(of_column);
    }

    diff.unreadable.sort_by_key(|cell| cell.row);
    Ok(tables)
}

fn measures(column: &ArrayRef) -> Result<Vec<Option<ApproximateValue>>, TestError> {
    let (DataType::Timestamp(unit, _) | DataType::Time64(unit)) = column.data_type() else {
        let number = |text: Option<String>| {
            text?
                .parse()
                .ok()
                .filter(|number: &f64| number.is_finite())
                .map(ApproximateValue::Number)
        };
        return Ok(texts(column)?.into_iter().map(number).collect());
    };
    let factor: i128 = match unit {
        TimeUnit::Second => 1_000_000_000,
        TimeUnit::Millisecond => 1_000_000,
        TimeUnit::Microsecond => 1_000,
        TimeUnit::Nanosecond => 1,
    };
    let ticks = arrow::compute::cast(column, &DataType::Int64)?;
    Ok(ticks
        .as_primitive::<Int64Type>()
        .iter()
        .map(|ticks| Some(ApproximateValue::Nanoseconds(i128::from(ticks?) * factor)))
        .collect())
}

/// Converts expected strings to the canonical form of `ty`. Invalid cells become `Err`.
pub(crate) fn canonical_strings(
    texts: &[Option<&str>],
    ty: &DataType,
) -> Result<Vec<Result<Option<String>, UnparsedCell>>, TestError> {
    let Some((values, failures)) = plain::values(ty, texts.iter().copied())? else {
        return Ok(texts
            .iter()
            .map(|text| Ok(text.map(str::to_owned)))
            .collect());
    };

    let has_digit = |text: &str| text.bytes().any(|byte| byte.is_ascii_digit());
    let cells = texts
        .iter()
        .zip(canonical(&values)?)
        .enumerate()
        .map(|(row, (text, value))| {
            let failed = failures
                .as_ref()
                .is_some_and(|failures| failures.value(row));
            // A number that is too large for the type is parsed as infinity.
            let overflows = ty.is_floating()
                && value.as_deref().is_some_and(|value| value.ends_with("inf"))
                && text.is_some_and(has_digit);
            match text {
                Some(text) if failed || overflows => Err(UnparsedCell((*text).to_owned())),
                _ => Ok(value),
            }
        });
    Ok(cells.collect())
}

/// Formats each value so that equal values have equal strings.
fn canonical(column: &ArrayRef) -> Result<Vec<Option<String>>, TestError> {
    let texts = texts(column)?;
    Ok(match column.data_type() {
        // Rounded, because the last bits of a sum depend on the order of its terms.
        ty if ty.is_floating() => texts
            .into_iter()
            .map(|cell| cell.map(|text| text.parse::<f64>().map_or(text, round)))
            .collect(),
        // JSON numbers are not rounded. A table cannot distinguish JSON `null` from SQL null.
        ty if json::has_json(ty) => texts
            .into_iter()
            .map(|cell| {
                cell.filter(|text| text != "null")
                    .map(|text| json::sorted(&text))
            })
            .collect(),
        ty if ty.is_nested() => texts
            .into_iter()
            .map(|cell| cell.map(|text| canonical_json(&text)))
            .collect(),
        _ => texts,
    })
}

fn round(value: f64) -> String {
    let text = format!("{value:.11e}");
    float_text(text.parse().unwrap_or(value))
}

fn float_text(value: f64) -> String {
    let plain = (value + 0.0).to_string();
    if plain.len() > 25 {
        format!("{value:e}")
    } else {
        plain
    }
}

fn canonical_json(text: &str) -> String {
    serde_json::from_str(text).map_or_else(
        |_| text.to_owned(),
        |value| canonical_value(value).to_string(),
    )
}

/// Sorts the entries of maps and rounds floats.
fn canonical_value(value: Value) -> Value {
    match value {
        Value::Array(items) => Value::Array(items.into_iter().map(canonical_value).collect()),
        Value::Object(mut entries) => {
            entries.sort_keys();
            Value::Object(
                entries
                    .into_iter()
                    .map(|(key, value)| (key, canonical_value(value)))
                    .collect(),
            )
        }
        Value::Number(number) if number.is_f64() => number
            .as_f64()
            .map_or(Value::Null, |float| Value::String(round(float))),
        other => other,
    }
}

#[cfg(test)]
mod tests;
