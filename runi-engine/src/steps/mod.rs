//! Row-level steps, which apply guards, actions and `then` conditions to batches.
//!
//! The guards choose rows. The actions are applied to these rows in order. Then the conditions are
//! checked for the rows that remain. Every row either passes, is filtered by a clause, or fails, so
//! the row counts add up:
//!
//! ```text
//! rows.len() = output.rows.len() + Σ filtered + Σ failed[i].rows.len()
//! ```
//!
//! If an evaluation fails (a cast, an overflow, a division by zero), only its row fails. To find
//! this row, a batch that fails is divided in half until single rows remain.

mod apply;
mod compile;
mod demand;
mod isolate;

pub(crate) use demand::{Demand, Predicate, map_columns};

use crate::quarantine::QuarantineReason;
use arrow::datatypes::SchemaRef;
use runi_io::rows::RowBatch;
use runi_model::contract::OnFail;
use runi_sql::CompiledExpr;

/// A row-level step, compiled for one input schema.
#[derive(Debug)]
pub struct RowStep {
    output: SchemaRef,
    when: Vec<CompiledExpr>,
    actions: Vec<CompiledAction>,
    conditions: Vec<ThenCondition>,
    /// The source text of the `drop where` and `keep where` clauses, in order.
    clauses: Vec<String>,
    on_fail: OnFail,
    /// Whether an expression can fail for some values.
    fallible: bool,
}

/// A change to the chosen rows.
#[derive(Debug)]
enum CompiledAction {
    Assign {
        targets: Vec<(AssignmentTarget, CompiledExpr)>,
        after: SchemaRef,
    },
    /// Selects the columns at `indices`, and gives them the names in `after`.
    Columns {
        indices: Vec<usize>,
        after: SchemaRef,
    },
    Where {
        clause: usize,
        /// `true` for `keep where`, `false` for `drop where`.
        keep: bool,
        condition: CompiledExpr,
    },
}

/// The column for an assigned value.
#[derive(Debug, Clone, Copy)]
enum AssignmentTarget {
    Replace(usize),
    Append,
}

/// A condition that must not be false after the actions.
#[derive(Debug)]
struct ThenCondition {
    title: String,
    condition: CompiledExpr,
}

/// The result of a step for one batch.
#[derive(Debug)]
pub struct StepOutput {
    /// The rows that passed.
    pub rows: RowBatch,
    /// The number of rows that each clause filtered, with the index of the clause in
    /// [`RowStep::clauses`]. Clauses that filtered no rows are omitted.
    pub filtered: Vec<(usize, u64)>,
    /// The rows that failed, with the reasons.
    pub failed: Vec<FailedRows>,
    /// The number of rows that violated each rule in [`RowStep::rules`], regardless of the policy.
    pub violations: Vec<u64>,
}

/// Rows that failed in a step.
#[derive(Debug)]
pub struct FailedRows {
    /// If an action could not be evaluated, these are the values before the step. If a condition
    /// was violated, these are the values after the actions.
    pub rows: RowBatch,
    /// All reasons for each row.
    pub reasons: Vec<Vec<QuarantineReason>>,
    /// The policy for these rows. It is never `warn`.
    pub policy: OnFail,
}

impl RowStep {
    /// The schema of the rows that pass.
    #[must_use]
    pub fn output_schema(&self) -> SchemaRef {
        SchemaRef::clone(&self.output)
    }

    /// The clauses that filter, as written: `drop where …`, `keep where …`.
    #[must_use]
    pub fn clauses(&self) -> Vec<String> {
        self.clauses.clone()
    }

    /// The name and title of each condition. If an expression can fail for some values, the last
    /// entry is the rule `eval`, which counts the rows that failed.
    #[must_use]
    pub fn rules(&self) -> Vec<(String, String)> {
        let mut rules: Vec<(String, String)> = self
            .conditions
            .iter()
            .map(|condition| (condition.rule(), condition.title.clone()))
            .collect();
        if self.fallible {
            rules.push((
                EVAL.to_owned(),
                "every expression can be evaluated".to_owned(),
            ));
        }
        rules
    }
}

impl ThenCondition {
    fn rule(&self) -> String {
        format!("then:{}", self.title)
    }
}

/// The rule that a row violates if an expression cannot be evaluated for it.
const EVAL: &str = "eval";
