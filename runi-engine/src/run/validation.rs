//! Skips the rules that the writer of a dataset has already checked.
//!
//! A sink signs a [`ValidationRecord`] for the file that it has written. A source relies on it while
//! it reads, and confirms it before the commit, when it knows the digests of the files. If they are
//! not the recorded ones, the run starts again and checks every rule.

use super::context::RunContext;
use super::executor::Executor;
use crate::error::EngineError;
use runi_io::dataset::{Fingerprint, ValidationRecord};
use runi_io::sink::BoxedStagedOutput;
use runi_io::source::{InputFile, OpenSource};
use runi_model::contract::{Contract, Field, OnFail, ValueRange};
use runi_model::ir::{DataLocation, Pipeline, RowEncoding, SinkNode, SourceNode, WriteMode};
use runi_model::sql::{SqlBindings, SqlEngine};
use runi_model::types::{DataType, TimeUnit};
use runi_sql::DataFusionEngine;
use runi_state::UserKey;
use std::collections::{BTreeMap, BTreeSet};

/// The rules that a source skips, and the record that proves them.
pub(crate) struct ProvenRules {
    /// As [`RuleInfo::name`](crate::rules::RuleInfo::name) returns them.
    pub(super) names: Vec<String>,
    record: ValidationRecord,
    key: UserKey,
}

impl ProvenRules {
    /// `None` if the source with this `name` has to check all of its rules.
    pub(super) fn find(
        name: &str,
        source: &SourceNode,
        opened: &OpenSource,
        context: &RunContext,
    ) -> Option<Self> {
        let record = context.datasets.validation(name)?;
        let (_, bytes) = opened.reader.progress();
        let reads_recorded_rows = bytes > 0
            && (bytes, opened.rows) == (record.bytes, Some(record.rows))
            && opened.drift.is_empty()
            && keeps_values(&source.location);
        if !reads_recorded_rows || !context.recorded || context.stream.is_some() {
            return None;
        }

        let key = UserKey::for_workspace(&context.root).filter(|key| record.is_signed_by(key))?;
        let names: Vec<String> = provable_rules(&source.contract.as_ref()?.contract, &|_| true)
            .into_iter()
            .filter(|rule| record.rules.contains(&rule.fingerprint))
            .map(|rule| rule.name)
            .collect();

        (!names.is_empty()).then(|| Self {
            names,
            record: record.clone(),
            key,
        })
    }

    fn hold_for(&self, inputs: &[InputFile]) -> bool {
        let digests = inputs.iter().flat_map(InputFile::file_digests);
        self.record.covers(&self.key, digests)
    }
}

/// Returns the names of the skipped rules by source. Call it after all sources were read.
///
/// # Errors
/// [`EngineError::ValidationVoid`] if a source has read other files than its record covers.
pub(super) fn confirm(executor: &Executor) -> Result<BTreeMap<String, Vec<String>>, EngineError> {
    let mut skipped = BTreeMap::new();
    for node in executor.trees.iter().flat_map(|tree| tree.stages.values()) {
        let contract = node.contract.as_ref();
        let Some(proven) = contract.and_then(|contract| contract.stage.proven()) else {
            continue;
        };

        let source_name = node.meter.name().to_owned();
        if !proven.hold_for(&executor.inputs_of(node.id)) {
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
        let sink = pipeline.sinks.iter().find(|sink| sink.name == *name)?;
        let rules = enforced_rules(sink).filter(|rules| !rules.is_empty())?;
        let key = UserKey::for_workspace(&context.root)?;

        let file = output.summary();
        let record = ValidationRecord::new(&key, rules, &file.digest, file.bytes, file.rows);
        Some((name.clone(), record))
    };

    if !context.recorded {
        return BTreeMap::new();
    }
    staged.iter().filter_map(record).collect()
}

/// The rules that every written row satisfies. `None` unless the rows are stored as they are, in a
/// single file.
fn enforced_rules(sink: &SinkNode) -> Option<BTreeSet<Fingerprint>> {
    let writes_one_file = sink.partition.is_empty()
        && (sink.mode == WriteMode::Append || !sink.mode.is_incremental())
        && sink.mode.delete().is_none();
    if !writes_one_file || !keeps_values(&sink.location) {
        return None;
    }

    // The rules see the values before their masks.
    let is_unmasked = |field: &Field| {
        let mut columns = sink.columns.iter();
        columns.any(|it| it.name == field.name && it.ty == field.ty && it.mask.is_none())
    };
    let rules = provable_rules(&sink.contract.as_ref()?.contract, &is_unmasked);
    let enforced = rules.iter().filter(|rule| rule.on_fail != OnFail::Warn);
    Some(enforced.map(|rule| rule.fingerprint).collect())
}

/// Whether a reader gets the values that were written. Text formats have to parse them again.
fn keeps_values(location: &DataLocation) -> bool {
    location.format.capabilities().encoding == RowEncoding::Parquet && location.shape.is_plain()
}

/// A rule whose result depends only on the stored values of one row.
struct ProvableRule {
    name: String,
    /// Identifies the condition, and the names and types of the fields that it reads.
    fingerprint: Fingerprint,
    on_fail: OnFail,
}

/// The rules of `contract` that read only fields for which `is_stored` holds. Types and required
/// values are cheap to check, and keys and references depend on other rows.
fn provable_rules(contract: &Contract, is_stored: &dyn Fn(&Field) -> bool) -> Vec<ProvableRule> {
    let is_usable = |field: &&Field| is_stored(field) && is_read_exactly(contract, field);
    let declaration = |field: &Field| format!("{} {:?}", field.name, field.ty);

    let mut rules = Vec::new();
    for field in contract.fields.iter().filter(is_usable) {
        for (kind, condition, on_fail) in field_conditions(field) {
            rules.push(ProvableRule {
                name: format!("{kind}:{}", field.name),
                fingerprint: Fingerprint::of([kind.to_owned(), condition, declaration(field)]),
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

/// The kind, the arguments and the policy of each rule on the values of a field.
fn field_conditions(field: &Field) -> Vec<(&'static str, String, Option<OnFail>)> {
    let rules = &field.rules;
    let bounds = |range: &ValueRange| format!("{:?}", (&range.min, &range.max, range.exclusive));

    let mut conditions = Vec::new();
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
