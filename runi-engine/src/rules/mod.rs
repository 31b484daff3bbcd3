//! Contract rules, compiled to one bit per rule and row.
//!
//! [`ContractRules`] checks all rules that need only one row: types, required values, ranges,
//! lengths, patterns, formats, enumerations and `@rule` expressions. [`keys`] and [`references`]
//! check rules that need several rows, and set their bits in the same [`RuleVerdicts`] later.
//! [`freshness`] checks the age of a source.
//!
//! Null passes every rule except `required`.

mod bounds;
mod compile;
mod enumeration;
mod evaluate;
pub(crate) mod explain;
mod format;
pub mod freshness;
mod iso_codes;
pub mod keys;
mod nested;
mod pattern;
mod proofs;
pub mod references;
mod text;
mod verdicts;

pub use bounds::ColumnBounds;
pub use compile::ContractRules;
pub use format::{FORMATS, luhn_sum, mod97};
pub use iso_codes::{COUNTRIES, CURRENCIES};
pub use verdicts::{RuleMask, RuleVerdicts};

use crate::error::EngineError;
use arrow::array::{ArrayRef, RecordBatch};
use runi_model::contract::{FieldPath, OnFail};
use runi_sql::CompiledExpr;

/// A rule of a contract. It has one bit in [`RuleVerdicts`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleInfo {
    /// The kind: `type`, `required`, `enum`, `range`, `length`, `matches`, `format`, `unique`,
    /// `key`, `references` or `rule`.
    pub id: &'static str,
    /// A sentence that is true for valid rows: "price is more than 0".
    pub title: String,
    /// All columns of the rule. Empty for `@rule` expressions.
    pub columns: Vec<String>,
    /// For the rule of a nested field, its path in the column. Otherwise empty.
    pub path: FieldPath,
    /// The policy for rows that violate the rule. Defaults to the contract's policy.
    pub on_fail: OnFail,
    pub bit: usize,
}

impl RuleInfo {
    /// The name of the rule in row counts and in the quarantine: `range:price`, `key:a,b`,
    /// `rule:settles after it trades`.
    #[must_use]
    pub fn name(&self) -> String {
        if self.columns.is_empty() {
            format!("{}:{}", self.id, self.title)
        } else {
            format!("{}:{}{}", self.id, self.columns.join(","), self.path)
        }
    }
}

/// Compiles the SQL of a `@rule`. A row violates the rule if the result is false; null passes.
pub type PredicateCompiler<'a> = dyn FnMut(&str) -> Result<CompiledExpr, EngineError> + 'a;

/// The column at `index`. `context` is the operation that needs it.
pub(crate) fn column_at<'a>(
    batch: &'a RecordBatch,
    index: usize,
    context: &str,
) -> Result<&'a ArrayRef, EngineError> {
    batch
        .columns()
        .get(index)
        .ok_or_else(|| EngineError::Other {
            context: context.to_owned(),
            message: format!(
                "the batch has only {} columns, but column {} is needed",
                batch.num_columns(),
                index + 1
            ),
        })
}
