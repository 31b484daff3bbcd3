//! Explains why a row violates a rule.

use super::compile::{ColumnCheck, ContractRules, RuleCheck};
use super::nested::NestedValues;
use arrow::array::RecordBatch;
use runi_io::canonical;
use rustc_hash::FxHashSet;

/// The maximum number of characters of a value in an explanation.
const MAX_VALUE_CHARS: usize = 80;

impl ContractRules {
    /// Explains in one line why a row violates a rule, with the values of the rule's columns (at
    /// most 80 characters each). The explanation never contains values of `sensitive` columns, or
    /// values that a `@rule` reads.
    #[must_use]
    pub fn explain(
        &self,
        rule: usize,
        batch: &RecordBatch,
        row: usize,
        sensitive: &FxHashSet<String>,
    ) -> String {
        let Some(info) = self.rules.get(rule) else {
            return "unknown rule".to_owned();
        };
        let fields = format!("{}{}", info.columns.join("`, `"), info.path);
        if info.columns.iter().any(|column| sensitive.contains(column)) {
            return match info.id {
                "required" => format!("`{fields}` is null"),
                _ => format!("invalid value in `{fields}`; sensitive values are not shown"),
            };
        }
        if let Some(value) = self.violating_nested_value(rule, batch, row) {
            return format!("`{fields}` is {value}");
        }

        let values = || {
            info.columns
                .iter()
                .map(|column| format!("`{column}` is {}", self.value(batch, column, row)))
                .collect::<Vec<_>>()
                .join(", ")
        };
        match info.id {
            "type" => format!(
                "`{}` cannot be converted to its type",
                info.columns.join("`, `")
            ),
            "rule" => self
                .condition_error(rule, batch, row)
                .unwrap_or_else(|| "the condition is not true".to_owned()),
            "key" | "unique" => format!("another row has the same values: {}", values()),
            "references" => format!(
                "{}, which has no valid row in the referenced source",
                values()
            ),
            _ => values(),
        }
    }

    /// The first value in a row that violates the rule of a nested field.
    fn violating_nested_value(
        &self,
        rule: usize,
        batch: &RecordBatch,
        row: usize,
    ) -> Option<String> {
        let RuleCheck::Column(column, ColumnCheck::Nested(path, check)) = self.checks.get(rule)?
        else {
            return None;
        };

        let cell = batch.columns().get(*column).filter(|it| row < it.len())?;
        let nested = NestedValues::select(&cell.slice(row, 1), path).ok()?;
        let (_, at) = nested.violations(check).ok()?.next()?;

        let text = canonical::text(&nested.values, at).ok()?;
        Some(text.map_or_else(|| "null".to_owned(), |text| quoted(&text)))
    }

    /// The error of a condition that cannot be evaluated for a row.
    fn condition_error(&self, rule: usize, batch: &RecordBatch, row: usize) -> Option<String> {
        let Some(RuleCheck::Predicate(condition)) =
            self.checks.get(rule).filter(|_| row < batch.num_rows())
        else {
            return None;
        };
        let error = condition
            .fallible()
            .then(|| condition.evaluate_bool(&batch.slice(row, 1)).err())
            .flatten()?;
        Some(error.to_string())
    }

    fn value(&self, batch: &RecordBatch, column: &str, row: usize) -> String {
        let column = self
            .positions
            .get(column)
            .and_then(|at| batch.columns().get(*at));
        match column
            .filter(|array| row < array.len())
            .map(|array| canonical::text(array, row))
        {
            Some(Ok(Some(text))) => quoted(&text),
            Some(Ok(None)) => "null".to_owned(),
            _ => "unknown".to_owned(),
        }
    }
}

/// A value in backticks, cut after 80 characters.
pub(crate) fn quoted(text: &str) -> String {
    match text.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => format!("`{}…`", text.get(..end).unwrap_or_default()),
        None => format!("`{text}`"),
    }
}
