//! Skips the rules that the writer of a dataset has already checked.
//!
//! A sink signs a [`ValidationRecord`] for the file that it has written. A source relies on it if
//! the witness of the dataset shows that no other tool has changed its files. A run that hashes its
//! inputs also confirms the record before the commit. If the digests are not the recorded ones, it
//! starts again and checks every rule.

use super::context::RunContext;
use super::execution::Execution;
use crate::error::EngineError;
use crate::status::find_dataset_in;
use runi_io::dataset::{DatasetState, Fingerprint, RowIntegrity, ValidationRecord};
use runi_io::digests::is_version_digest;
use runi_io::sink::BoxedStagedOutput;
use runi_io::source::{InputFile, OpenSource};
use runi_model::contract::{Contract, Field, OnFail, UniqueKey, ValueRange};
use runi_model::ir::{DataLocation, Pipeline, RowEncoding, SinkNode, SourceNode, WriteMode};
use runi_model::sql::{SqlBindings, SqlEngine};
use runi_model::types::{DataType, TimeUnit};
use runi_sql::DataFusionEngine;
use runi_state::UserKey;
use std::collections::{BTreeMap, BTreeSet};

/// The kind of the rule that a field has a value.
const REQUIRED: &str = "required";

/// The rules that a source skips, and the record that proves them.
pub(crate) struct ProvenRules {
    /// As [`RuleInfo::name`](crate::rules::RuleInfo::name) returns them.
    pub(super) names: Vec<String>,
    record: ValidationRecord,
    key: UserKey,
}

impl ProvenRules {
    /// `None` if the source with this `name` has to check all of its rules. Call it after the source
    /// was opened, and before its rows are read.
    pub(super) fn find(
        name: &str,
        source: &SourceNode,
        opened: &OpenSource,
        context: &RunContext,
    ) -> Option<Self> {
        // Without pushdown, the user doubts the files. Streams never use it.
        if !context.pushes_down || source.disables_pushdown {
            return None;
        }

        let record = context.datasets.validation(name)?;
        let (_, bytes) = opened.reader.progress();
        let reads_recorded_rows = bytes > 0
            && (bytes, opened.rows) == (record.bytes, Some(record.rows))
            && opened.drift.is_empty()
            && keeps_values(&source.location);
        if !reads_recorded_rows || !context.recorded || context.stream.is_some() {
            return None;
        }

        let contract = &source.contract.as_ref()?.contract;
        let rules = provable_rules(contract, &|_| true)
            .into_iter()
            .filter(|rule| record.rules.contains(&rule.fingerprint));
        let keys = provable_keys(contract, &|_| true)
            .into_iter()
            .filter(|key| record.keys.contains(&key.fingerprint));
        let names: Vec<String> = rules.chain(keys).map(|rule| rule.name).collect();
        if names.is_empty() {
            return None;
        }

        let key = UserKey::for_workspace(&context.root)?;
        let state = intact_state(name, &source.location, context)?;
        let is_current =
            state.validation.as_ref() == Some(record) && record.belongs_to(&key, &state);
        is_current.then(|| Self {
            names,
            record: record.clone(),
            key,
        })
    }

    fn hold_for(&self, inputs: &[InputFile]) -> bool {
        let digests = inputs.iter().flat_map(InputFile::file_digests);
        inputs.iter().any(|input| is_version_digest(&input.digest))
            || self.record.covers(&self.key, digests)
    }
}

/// The state of the dataset of an open source, if it describes the files that the source reads.
///
/// The same revision before and after opening rules out a commit in between. Any later change of a
/// file fails the run when the source finishes.
fn intact_state(
    source: &str,
    location: &DataLocation,
    context: &RunContext,
) -> Option<DatasetState> {
    // Without a readable state, the rules are checked.
    let stored = find_dataset_in(location, &context.connectors, &context.root).ok()??;
    if stored.integrity != RowIntegrity::Intact {
        return None;
    }

    let state = stored.state?;
    let mut earlier = context.datasets.source_states(source).iter();
    earlier
        .any(|earlier| (earlier.id, earlier.revision) == (state.id, state.revision))
        .then_some(state)
}

/// Returns the names of the skipped rules by source. Call it after all sources were read.
///
/// # Errors
/// [`EngineError::ValidationVoid`] if a source has read other files than its record covers.
pub(super) fn confirm(execution: &Execution) -> Result<BTreeMap<String, Vec<String>>, EngineError> {
    let mut skipped = BTreeMap::new();
    for node in execution.trees.iter().flat_map(|tree| tree.stages.values()) {
        let contract = node.contract.as_ref();
        let Some(proven) = contract.and_then(|contract| contract.stage.proven()) else {
            continue;
        };

        let source_name = node.meter.name().to_owned();
        if !proven.hold_for(&execution.inputs_of(node.id)) {
            return Err(EngineError::ValidationVoid { source_name });
        }
        skipped.insert(source_name, proven.names.clone());
    }
    Ok(skipped)
}

/// The records for the `staged` outputs of a run, by sink name.
pub(super) fn sign(
    pipeline: &Pipeline,
    staged: &[(String, BoxedStagedOutput)],
    context: &RunContext,
) -> BTreeMap<String, ValidationRecord> {
    let record = |(name, output): &(String, BoxedStagedOutput)| {
        let mut sinks = pipeline.sinks.iter();
        let sink = sinks.find(|sink| sink.name == *name && writes_one_file(sink))?;
        let (rules, keys) = (enforced_rules(sink), enforced_keys(pipeline, sink));
        if rules.is_empty() && keys.is_empty() {
            return None;
        }

        let key = UserKey::for_workspace(&context.root)?;
        let file = output.summary();
        let record = ValidationRecord::new(&key, rules, keys, &file.digest, file.bytes, file.rows);
        Some((name.clone(), record))
    };

    if !context.recorded {
        return BTreeMap::new();
    }
    staged.iter().filter_map(record).collect()
}

/// Whether the rows of a load are stored as they are, in a single file.
fn writes_one_file(sink: &SinkNode) -> bool {
    sink.partition.is_empty()
        && (sink.mode == WriteMode::Append || !sink.mode.is_incremental())
        && sink.mode.delete().is_none()
        && keeps_values(&sink.location)
}

/// The row-level rules that every written row satisfies.
fn enforced_rules(sink: &SinkNode) -> BTreeSet<Fingerprint> {
    let mut rules = BTreeSet::new();
    if let Some(binding) = &sink.contract {
        let declared = provable_rules(&binding.contract, &|field| is_unmasked(sink, field));
        rules = without_warnings(&declared);
    }

    // Even without a contract, a sink cannot write a null to such a column.
    for column in &sink.columns {
        if !column.nullable && column.mask.is_none() {
            let field = Field::new(column.name.clone(), column.ty.clone());
            rules.insert(field_fingerprint(&field, REQUIRED, ""));
        }
    }
    rules
}

/// The keys that are unique in the whole dataset after a load of `sink`.
fn enforced_keys(pipeline: &Pipeline, sink: &SinkNode) -> BTreeSet<Fingerprint> {
    // With `since=last`, a key may only be checked within each input file.
    let checks_all_rows = !sink.mode.is_incremental() && !pipeline.has_checkpoints();
    let Some(binding) = sink.contract.as_ref().filter(|_| checks_all_rows) else {
        return BTreeSet::new();
    };

    let keys = provable_keys(&binding.contract, &|field| is_unmasked(sink, field));
    without_warnings(&keys)
}

/// The rules of a sink see the values before their masks.
fn is_unmasked(sink: &SinkNode, field: &Field) -> bool {
    let mut columns = sink.columns.iter();
    columns.any(|it| it.name == field.name && it.ty == field.ty && it.mask.is_none())
}

fn without_warnings(rules: &[ProvableRule]) -> BTreeSet<Fingerprint> {
    let enforced = rules.iter().filter(|rule| rule.on_fail != OnFail::Warn);
    enforced.map(|rule| rule.fingerprint).collect()
}

/// Whether a reader gets the values that were written. Text formats have to parse them again.
fn keeps_values(location: &DataLocation) -> bool {
    location.format.capabilities().encoding == RowEncoding::Parquet && location.shape.is_plain()
}

/// A rule whose result depends only on stored values.
struct ProvableRule {
    name: String,
    /// Identifies the condition, and the names and types of the fields that it reads.
    fingerprint: Fingerprint,
    on_fail: OnFail,
}

/// The row-level rules of `contract` that read only fields for which `is_stored` holds. Types depend
/// on the reader's conversion, and references on other datasets.
fn provable_rules(contract: &Contract, is_stored: &dyn Fn(&Field) -> bool) -> Vec<ProvableRule> {
    let is_usable = |field: &&Field| is_stored(field) && is_read_exactly(contract, field);

    let mut rules = Vec::new();
    for field in contract.fields.iter().filter(is_usable) {
        for (kind, condition, on_fail) in field_conditions(contract, field) {
            rules.push(ProvableRule {
                name: format!("{kind}:{}", field.name),
                fingerprint: field_fingerprint(field, kind, &condition),
                on_fail: on_fail.unwrap_or(contract.on_fail),
            });
        }
    }

    // A rule may seem not to read a column if it can assume that there is a value.
    let mut schema = contract.schema();
    for column in &mut schema.columns {
        column.nullable = true;
    }

    let engine = DataFusionEngine::shared();
    for rule in &contract.rules {
        let Ok(typed) = engine.expr(&rule.sql, &schema, &SqlBindings::new()) else {
            continue;
        };
        let namesakes = contract.rules.iter().filter(|it| it.title == rule.title);
        if typed.volatile || typed.reads_clock || namesakes.count() > 1 {
            continue;
        }

        let fields: Option<Vec<String>> = typed
            .reads
            .iter()
            .map(|(name, _)| contract.field(name).filter(is_usable).map(declaration))
            .collect();
        let Some(fields) = fields else {
            continue;
        };

        let parts = ["rule".to_owned(), rule.sql.clone()];
        rules.push(ProvableRule {
            name: format!("rule:{}", rule.title),
            fingerprint: Fingerprint::of(parts.into_iter().chain(fields)),
            on_fail: rule.on_fail.unwrap_or(contract.on_fail),
        });
    }
    rules
}

/// The `@key` and `@unique` rules of `contract` on fields for which `is_stored` holds. Both kinds
/// have the same fingerprint, because the values that a key requires are separate rules.
fn provable_keys(contract: &Contract, is_stored: &dyn Fn(&Field) -> bool) -> Vec<ProvableRule> {
    let is_usable = |field: &&Field| is_stored(field) && is_read_exactly(contract, field);
    let provable = |key: &UniqueKey| {
        let fields: BTreeSet<String> = key
            .columns
            .iter()
            .map(|name| contract.field(name).filter(is_usable).map(declaration))
            .collect::<Option<_>>()?;

        let kind = if key.primary { "key" } else { "unique" };
        Some(ProvableRule {
            name: format!("{kind}:{}", key.columns.join(",")),
            fingerprint: Fingerprint::of(fields),
            on_fail: key.on_fail.unwrap_or(contract.on_fail),
        })
    };

    let fields = contract.fields.iter();
    let of_fields = fields.filter_map(|field| field.rules.unique.as_ref());
    let keys = contract.keys.iter().chain(of_fields);
    keys.filter_map(provable).collect()
}

fn declaration(field: &Field) -> String {
    format!("{} {:?}", field.name, field.ty)
}

fn field_fingerprint(field: &Field, kind: &str, condition: &str) -> Fingerprint {
    Fingerprint::of([kind, condition, declaration(field).as_str()])
}

/// The kind, the arguments and the policy of each rule on the values of a field.
fn field_conditions(
    contract: &Contract,
    field: &Field,
) -> Vec<(&'static str, String, Option<OnFail>)> {
    let rules = &field.rules;
    let bounds = |range: &ValueRange| format!("{:?}", (&range.min, &range.max, range.exclusive));

    let mut conditions = Vec::new();
    if let Some(on_fail) = contract.required_rule(field) {
        conditions.push((REQUIRED, String::new(), on_fail));
    }
    if matches!(field.ty, DataType::Enum(_)) {
        conditions.push(("enum", String::new(), rules.enumeration));
    }
    for (kind, range) in [("range", &rules.range), ("length", &rules.length)] {
        if let Some(range) = range {
            conditions.push((kind, bounds(range), range.on_fail));
        }
    }
    for (kind, rule) in [("matches", &rules.matches), ("format", &rules.format)] {
        if let Some((argument, on_fail)) = rule {
            conditions.push((kind, argument.clone(), *on_fail));
        }
    }
    conditions
}

/// Whether a source gets the very values that a sink has written to the column with this name.
fn is_read_exactly(contract: &Contract, field: &Field) -> bool {
    let is_renamed = contract
        .renamed
        .iter()
        .any(|renamed| renamed.from == field.name || renamed.to == field.name);

    // A table may store other types as text, or with less precision.
    let is_lossless = match &field.ty {
        DataType::Boolean | DataType::String | DataType::Enum(_) | DataType::Date => true,
        DataType::Timestamp { unit, .. } => *unit != TimeUnit::Nanosecond,
        other => other.is_numeric(),
    };
    is_lossless && !is_renamed && field.default.is_none()
}
