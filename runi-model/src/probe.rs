//! The interface for checking existing data against a changed contract.

use crate::contract::Contract;
use crate::ir::DataLocation;
use crate::types::DataType;
use serde::Serialize;
use std::path::Path;

/// A query that counts the existing rows that violate a contract change.
///
/// Columns have the names of the *old* contract, because these are the names in the data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum ProbeQuery {
    /// How many rows are null in this column?
    Nulls { column: String },
    /// How many values cannot be converted to the new type?
    NotConvertible {
        column: String,
        #[serde(rename = "type")]
        ty: DataType,
    },
    /// How many rows break one of these new rules?
    Broken {
        /// For example `range` on `price`.
        rules: Vec<RuleName>,
    },
    /// How many rows have a duplicate or incomplete key? Columns have the names of the new
    /// contract.
    Key { columns: Vec<String> },
    /// How many rows have the same values in these columns as another row?
    Duplicates { columns: Vec<String> },
}

/// The name of a rule, as in the quarantine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct RuleName {
    /// The field; empty for rules of the whole row.
    pub field: String,
    /// `range`, `matches`, `rule` and others, or the title of a rule of the whole row.
    pub rule: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ProbeMethod {
    /// From the statistics of Parquet or Delta, without reading rows.
    Statistics,
    Scan,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ViolationSample {
    /// File and row, `trades.parquet:17`.
    pub position: String,
    /// The invalid value, or its mask.
    pub value: String,
}

/// The data to examine, and the contracts to compare.
#[derive(Debug, Clone, Copy)]
pub struct ProbeTarget<'a> {
    /// The name of the source or sink, for messages.
    pub name: &'a str,
    pub location: &'a DataLocation,
    pub contract: &'a Contract,
    /// The old contract. Without it, no row counts as already invalid.
    pub before: Option<&'a Contract>,
    /// Columns whose values must not be shown, by their new names.
    pub sensitive: &'a [String],
    pub root: &'a Path,
}

/// The result of one [`ProbeQuery`].
#[derive(Debug, Clone, PartialEq)]
pub struct ProbeResult {
    /// The number of rows.
    pub rows: u64,
    /// Rows that break one of the rules and are valid under the old contract.
    pub violating: u64,
    /// Rows that break one of the rules and are already invalid under the old contract.
    pub already_invalid: u64,
    /// Rows that break one of the rules with the policy `fail` in the new contract, whether they
    /// were valid or not.
    pub failing: u64,
    pub method: ProbeMethod,
    /// The first few rows that break a rule.
    pub samples: Vec<ViolationSample>,
}

/// A difference between the columns of a source and its contract.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaDifference {
    pub message: String,
    /// The field, if its column has another type; `None` for other differences.
    pub retyped: Option<String>,
    /// Whether the contract's `@drift` allows it.
    pub allowed: bool,
}

/// Why existing data could not be examined.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message} ({code})")]
pub struct ProbeError {
    /// The code of the runtime error, such as `E0801`.
    pub code: &'static str,
    /// Contains no sensitive values.
    pub message: String,
}

/// Runs queries against existing data. The engine implements it for `runi diff`.
///
/// Errors are shown with the results and do not stop a comparison.
pub trait DataProbe {
    /// Runs all queries against one source, and returns the results in order. A result is `None`
    /// when the contract does not have the rule.
    ///
    /// # Errors
    /// When a file is missing or unreadable, or a rule does not compile.
    fn run_queries(
        &self,
        probe: &ProbeTarget<'_>,
        queries: &[ProbeQuery],
    ) -> Result<Vec<Option<ProbeResult>>, ProbeError>;

    /// Compares the columns of a source with its contract, without reading rows.
    ///
    /// # Errors
    /// When a file is missing or has another format.
    fn differences(&self, probe: &ProbeTarget<'_>) -> Result<Vec<SchemaDifference>, ProbeError>;
}
