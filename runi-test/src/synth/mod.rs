//! Synthetic data: rows that keep a contract, and rows that break one of its rules.
//!
//! A value is a function of the seed, the names of the contract and the field, and the number of
//! the row. So the rows are the same for any size of batches and any number of threads, and a
//! reference can compute the value of its target without reading a file.
//!
//! ```text
//! plan        chooses the values of each field: numbers, text, domain
//! column      draws the values of one field; keys makes them unique, like makes them resemble real ones
//! group       makes fields satisfy the rules that connect them, with the comparisons that facts and forms find
//! judge       lets the engine check each value, and draws again
//! violations  breaks one rule at a time
//! problems    explains why there are no rows
//! ```

mod column;
mod domain;
mod facts;
mod formats;
mod forms;
mod group;
mod judge;
mod keys;
mod like;
mod locale;
mod meaning;
mod numbers;
pub(crate) mod pattern;
mod plan;
mod problems;
pub(crate) mod random;
pub(crate) mod scale;
pub(crate) mod text;
mod violations;

pub use like::DataProfile;
pub use locale::{LOCALES, Locale};
pub use violations::{SyntheticViolation, ViolatingRows};

use crate::rules::explicit;
use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use chrono::{DateTime, Utc};
use column::{ColumnGenerator, ValueSource};
use group::FieldGroup;
use plan::SynthPlanner;
use problems::RuleRef;
use rayon::prelude::*;
use runi_engine::EngineError;
use runi_io::StorageError;
use runi_io::source::contract_schema;
use runi_lang::check::ContractEntry;
use runi_model::contract::Contract;
use runi_model::diagnostic::Diagnostic;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// How many rows of another contract are referred to, unless [`SynthOptions::rows_of`] has its
/// number of rows.
pub const DEFAULT_TARGET_ROWS: u64 = 100;

/// The size of a batch in [`RowGenerator::stream`], and how many are generated at a time.
const BATCH_ROWS: u64 = 8192;
const BATCH_BYTES: u64 = 4 << 20;
const BATCHES: u64 = 16;
/// How many rows are generated at once to see whether the rules allow any.
const TRIAL_ROWS: u64 = 64;

#[derive(Debug, Clone)]
pub struct SynthOptions {
    pub rows: u64,
    pub seed: u64,
    pub locale: &'static Locale,
    /// The numbers of rows of contracts that references lead to.
    pub rows_of: BTreeMap<String, u64>,
    /// What the rows of a contract should resemble. The profile of a target changes the values that
    /// references to it have.
    pub like: BTreeMap<String, DataProfile>,
    /// The value of `now()` in rules. Nothing else depends on the time.
    pub now: DateTime<Utc>,
}

impl SynthOptions {
    #[must_use]
    pub fn new(rows: u64, seed: u64) -> Self {
        Self {
            rows,
            seed,
            locale: &LOCALES[0],
            rows_of: BTreeMap::new(),
            like: BTreeMap::new(),
            now: Utc::now(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SynthError {
    /// The contract allows no such rows. `Workspace::resolve` finds the locations.
    #[error("{}", .0.message)]
    Contract(Box<Diagnostic>),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

enum GenerationFailure {
    /// No values were found for these fields in this row. It takes time to find out why, so that is
    /// left to the caller.
    Stuck {
        contract: String,
        fields: Vec<String>,
        row: u64,
    },
    Problem(Box<Diagnostic>),
    Engine(Box<EngineError>),
}

type Result<T> = std::result::Result<T, GenerationFailure>;

fn engine_error(error: impl std::fmt::Display) -> EngineError {
    EngineError::Other {
        context: "cannot generate rows".to_owned(),
        message: error.to_string(),
    }
}

impl GenerationFailure {
    fn internal(message: String) -> Self {
        engine_error(message).into()
    }

    fn explained(self, planner: &SynthPlanner<'_>) -> SynthError {
        match self {
            Self::Stuck {
                contract,
                fields,
                row,
            } => match problems::contradiction(planner, &contract, &fields, row) {
                Ok(diagnostic) => SynthError::Contract(Box::new(diagnostic)),
                Err(failure) => failure.explained(planner),
            },
            Self::Problem(diagnostic) => SynthError::Contract(diagnostic),
            Self::Engine(error) => SynthError::Engine(*error),
        }
    }
}

impl From<StorageError> for GenerationFailure {
    fn from(error: StorageError) -> Self {
        EngineError::from(error).into()
    }
}

impl From<StorageError> for SynthError {
    fn from(error: StorageError) -> Self {
        EngineError::from(error).into()
    }
}

impl From<EngineError> for GenerationFailure {
    fn from(error: EngineError) -> Self {
        Self::Engine(Box::new(error))
    }
}

impl From<ArrowError> for GenerationFailure {
    fn from(error: ArrowError) -> Self {
        engine_error(error).into()
    }
}

/// The rows of one contract.
pub struct RowGenerator<'a> {
    planner: SynthPlanner<'a>,
    contract: Contract,
    schema: SchemaRef,
    columns: Vec<Arc<ColumnGenerator>>,
    groups: Vec<FieldGroup>,
    batch_rows: u64,
}

impl<'a> RowGenerator<'a> {
    /// `contracts` are all contracts of the workspace, because references to a field decide how it
    /// is generated.
    ///
    /// # Errors
    /// When the contract allows no rows, or not that many.
    pub fn new(
        name: &str,
        contracts: &'a [ContractEntry],
        options: &'a SynthOptions,
    ) -> std::result::Result<Self, SynthError> {
        let planner = SynthPlanner { contracts, options };
        let plan = || -> Result<Self> {
            let contract = explicit(&planner.entry(name)?.binding.contract);
            let (schema, columns) = (contract_schema(&contract), planner.columns(&contract)?);
            let groups = FieldGroup::all(&contract, &columns, planner.clock())?;

            // One row shows a contradiction much sooner than many.
            assemble(&groups, &schema, &[0])?;
            let rows: Vec<u64> = (0..options.rows.clamp(1, TRIAL_ROWS)).collect();
            let bytes = assemble(&groups, &schema, &rows)?.get_array_memory_size() as u64;
            let batch_rows = (BATCH_BYTES * TRIAL_ROWS / bytes.max(1)).clamp(16, BATCH_ROWS);

            Ok(Self {
                planner: SynthPlanner { contracts, options },
                contract,
                schema,
                columns,
                groups,
                batch_rows,
            })
        };

        plan().map_err(|failure| failure.explained(&planner))
    }

    /// All columns are nullable, as those of a source are.
    #[must_use]
    pub fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    /// The other contracts that the rows refer to, each with the number of rows that it needs.
    #[must_use]
    pub fn targets(&self) -> BTreeMap<&str, u64> {
        let mut targets = BTreeMap::new();
        for (at, column) in self.columns.iter().enumerate() {
            if let ValueSource::Reference { target, rows, .. } = &column.source
                && target.contract != self.contract.name
            {
                let needed = targets.entry(target.contract.as_str()).or_default();
                // A row refers to a later one only when earlier values were rejected.
                let takes_any = column.ty == target.ty
                    && target.distinct.is_some()
                    && column.learned.is_none()
                    && !self.has_rules(at);
                let rows = if takes_any {
                    self.planner.options.rows.min(*rows)
                } else {
                    *rows
                };
                *needed = column
                    .distinct
                    .as_ref()
                    .map_or(rows, keys::DistinctValues::end)
                    .max(*needed);
            }
        }

        targets
    }

    /// Whether a rule can reject a value that a field takes from its target.
    fn has_rules(&self, at: usize) -> bool {
        let limits = |rule: &RuleRef| matches!(rule, RuleRef::OfField(kind, name) if *name == self.columns[at].name && !["required", "references"].contains(kind));
        RuleRef::all(&self.contract).iter().any(limits)
            || self
                .contract
                .rules
                .iter()
                .any(|rule| facts::fields_in(&rule.sql, &self.contract).contains(&at))
    }

    /// For rows that resemble real ones: the contracts whose sensitive values they refer to, and
    /// whose real values are not known.
    #[must_use]
    pub fn unlearned_targets(&self) -> BTreeSet<&str> {
        let like = &self.planner.options.like;
        let fields = self
            .contract
            .fields
            .iter()
            .filter(|_| like.contains_key(&self.contract.name));
        let targets = fields.flat_map(|field| {
            like::sensitive_targets(self.planner.contracts, &self.contract, &field.name)
        });
        targets
            .filter(|target| !like.contains_key(*target))
            .collect()
    }

    /// The rows with these numbers, counted from 0. Numbers from [`SynthOptions::rows`] on are left
    /// out.
    ///
    /// # Errors
    /// When valid rows are so rare that none was found for a number.
    pub fn batch(&self, rows: Range<u64>) -> std::result::Result<RecordBatch, SynthError> {
        self.rows(rows)
            .map_err(|failure| failure.explained(&self.planner))
    }

    fn rows(&self, rows: Range<u64>) -> Result<RecordBatch> {
        assemble(
            &self.groups,
            &self.schema,
            &(rows.start..rows.end.min(self.planner.options.rows)).collect::<Vec<_>>(),
        )
    }

    /// Passes the first `rows` rows to `write`, in order. All cores generate the next batches
    /// meanwhile.
    ///
    /// # Errors
    /// As [`RowGenerator::batch`], and the first error of `write`.
    pub fn stream(
        &self,
        rows: u64,
        mut write: impl FnMut(&RecordBatch) -> std::result::Result<(), EngineError> + Send,
    ) -> std::result::Result<(), SynthError> {
        let (size, mut start, mut ready) = (self.batch_rows, 0, Vec::new());
        while start < rows || !ready.is_empty() {
            let starts: Vec<u64> = (start..rows)
                .step_by(size as usize)
                .take(BATCHES as usize)
                .collect();
            let generate = || {
                starts
                    .par_iter()
                    .map(|start| self.rows(*start..rows.min(start.saturating_add(size))))
                    .collect::<Vec<_>>()
            };

            let (written, next) = rayon::join(|| ready.iter().try_for_each(&mut write), generate);
            written?;
            ready = next
                .into_iter()
                .collect::<Result<_>>()
                .map_err(|failure| failure.explained(&self.planner))?;
            start = start.saturating_add(size * BATCHES);
        }

        Ok(())
    }
}

fn assemble(groups: &[FieldGroup], schema: &SchemaRef, rows: &[u64]) -> Result<RecordBatch> {
    let mut columns: Vec<(usize, ArrayRef)> = Vec::new();
    for group in groups {
        columns.extend(group.fields.iter().copied().zip(group.values(rows)?));
    }
    columns.sort_by_key(|(at, _)| *at);
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    Ok(RecordBatch::try_new_with_options(
        Arc::clone(schema),
        columns.into_iter().map(|(_, values)| values).collect(),
        &options,
    )?)
}
