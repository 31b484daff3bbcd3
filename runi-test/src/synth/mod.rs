//! Generates synthetic rows that satisfy a contract, and rows that violate exactly one rule.
//!
//! Each value is a pure function of the seed, the contract and field names, and the row number. The
//! output is therefore independent of batch size and thread count, and a reference can compute its
//! target's value without reading a file.
//!
//! | Module | Purpose |
//! |---|---|
//! | `plan` | chooses each field's domain (`domain`, `numbers`, `text`) |
//! | `column`, `keys` | draw the values of one field, and make keys unique |
//! | `like` | models values on real data |
//! | `group`, `constraints`, `forms` | solve the rules that link several fields |
//! | `validator` | checks each value with the engine, and redraws invalid ones |
//! | `violations` | violates one rule at a time |
//! | `problems` | diagnoses unsatisfiable contracts |

mod column;
mod constraints;
mod domain;
mod formats;
mod forms;
mod group;
mod keys;
mod like;
mod locale;
mod numbers;
pub(crate) mod pattern;
mod plan;
mod problems;
pub(crate) mod random;
pub(crate) mod scale;
mod semantic_type;
pub(crate) mod text;
mod validator;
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

/// The number of rows assumed for a referenced contract that is not in [`SynthOptions::rows_of`].
pub const DEFAULT_TARGET_ROWS: u64 = 100;

/// The size of a batch in [`RowGenerator::stream`], and how many are generated at a time.
const BATCH_ROWS: u64 = 8192;
const BATCH_BYTES: u64 = 4 << 20;
const BATCHES: u64 = 16;
/// The number of trial rows generated to check that the rules are satisfiable.
const TRIAL_ROWS: u64 = 64;

/// Options for a [`RowGenerator`].
#[derive(Debug, Clone)]
pub struct SynthOptions {
    pub rows: u64,
    pub seed: u64,
    pub locale: &'static Locale,
    /// The row counts of referenced contracts, by name.
    pub rows_of: BTreeMap<String, u64>,
    /// The profiles that rows should resemble, by contract name. A referenced contract's profile
    /// also affects the referencing columns.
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

/// An error from generating synthetic rows.
#[derive(Debug, thiserror::Error)]
pub enum SynthError {
    /// The contract cannot be satisfied. `Workspace::resolve` resolves the diagnostic's spans.
    #[error("{}", .0.message)]
    Contract(Box<Diagnostic>),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

enum GenerationFailure {
    /// No valid values were found for these fields in this row. Diagnosing the cause is expensive,
    /// so it is left to the caller.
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

/// The contracts from which the rows of the contract `name` take values: the targets of its
/// references, and the targets of those fields in turn.
#[must_use]
pub fn referenced_contracts<'a>(contracts: &'a [ContractEntry], name: &str) -> BTreeSet<&'a str> {
    let references_of = |name: &str| {
        contracts
            .iter()
            .map(|entry| &entry.binding.contract)
            .find(|contract| contract.name == name)
            .into_iter()
            .flat_map(|contract| &contract.references)
    };

    let mut targets = BTreeSet::new();
    let mut pending: Vec<_> = references_of(name).collect();
    while let Some(reference) = pending.pop() {
        if targets.insert((reference.contract.as_str(), reference.target.as_str())) {
            let next = references_of(&reference.contract);
            pending.extend(next.filter(|next| next.column == reference.target));
        }
    }

    targets.into_iter().map(|(contract, _)| contract).collect()
}

/// Generates the rows of one contract.
pub struct RowGenerator<'a> {
    planner: SynthPlanner<'a>,
    contract: Contract,
    schema: SchemaRef,
    columns: Vec<Arc<ColumnGenerator>>,
    groups: Vec<FieldGroup>,
    batch_rows: u64,
}

impl<'a> RowGenerator<'a> {
    /// Plans the generation of the contract `name`. `contracts` must list all contracts of the
    /// workspace, because incoming references affect how a field is generated.
    ///
    /// # Errors
    ///
    /// If the contract is unsatisfiable, or allows fewer rows than requested.
    pub fn new(
        name: &str,
        contracts: &'a [ContractEntry],
        options: &'a SynthOptions,
    ) -> std::result::Result<Self, SynthError> {
        let planner = SynthPlanner { contracts, options };
        let plan = || -> Result<Self> {
            let contract = explicit(&planner.entry(name)?.binding.contract);
            let schema = contract_schema(&contract);
            let columns = planner.columns(&contract)?;
            let groups = FieldGroup::all(&contract, &columns, planner.clock())?;

            // A single row reveals a contradiction much faster than a batch.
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

    /// The schema of the generated batches. All columns are nullable, as in a source.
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
        let limits = |rule: &RuleRef| {
            matches!(
                rule,
                RuleRef::OfField(kind, name)
                    if *name == self.columns[at].name && !["required", "references"].contains(kind)
            )
        };
        RuleRef::all(&self.contract).iter().any(limits)
            || self
                .contract
                .rules
                .iter()
                .any(|rule| constraints::fields_in(&rule.sql, &self.contract).contains(&at))
    }

    /// The referenced contracts that have sensitive values but no profile, so their real values
    /// cannot be avoided. Empty unless this contract has a profile.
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

    /// Generates the rows in this 0-based range, truncated to [`SynthOptions::rows`].
    ///
    /// # Errors
    ///
    /// If valid rows are so rare that the search gives up on one.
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

    /// Passes the first `rows` rows to `write` in order, while generating the next batches in
    /// parallel.
    ///
    /// # Errors
    ///
    /// Same as [`RowGenerator::batch`], plus the first error from `write`.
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
