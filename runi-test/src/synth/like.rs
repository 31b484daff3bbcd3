//! Learns value distributions from real rows, and the real values that must never be generated.
//!
//! Each cell is modeled on one row of a sample. A field picks a row similar to the one picked by
//! its best predictor, the earlier field with the highest mutual information. This preserves
//! correlations without copying sample rows.

use super::column::CellRequest;
use super::numbers::NumberRange;
use super::random::{below, derive, index, of_text};
use super::scale::{float, position, scale, to_integers};
use super::{Result, SynthError};
use arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use arrow::compute::{concat_batches, filter_record_batch};
use runi_engine::EngineError;
use runi_formats::plain;
use runi_io::StorageError;
use runi_io::connector::Connectors;
use runi_io::source::{ReadOptions, SourceSpec, contract_schema};
use runi_lang::check::ContractEntry;
use runi_model::contract::{Contract, DriftPolicy, Field, OnFail};
use runi_model::types::DataType;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// The sample has at most about this many rows.
const SAMPLE: usize = 40_000;
/// The minimum frequency of a string that may be copied. Rarer strings could identify a data
/// subject.
const FREQUENT: usize = 5;
/// The number of bins used to measure the correlation between fields.
const CLASSES: usize = 32;
/// The number of preceding fields that are considered as predictors.
const NEIGHBOURS: usize = 64;

/// What a cell learns from its row of the sample.
#[derive(Clone, Copy)]
pub(super) enum SampleHint {
    Null,
    /// The value in this row of the sample.
    Copy(usize),
    Between(NumberRange),
    /// A generated value, which is the same for the same number.
    Same(u64),
    Fresh,
}

/// The value distributions learned from a file. It contains real values, so its `Debug` output is
/// redacted.
#[derive(Clone)]
pub struct DataProfile(Arc<Vec<FieldProfile>>);

impl std::fmt::Debug for DataProfile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Profile").finish_non_exhaustive()
    }
}

struct FieldProfile {
    name: String,
    ty: DataType,
    sample: ArrayRef,
    /// For each row of the sample.
    hints: Vec<SampleHint>,
    class_of: Vec<usize>,
    /// The rows of each class.
    classes: Vec<Vec<usize>>,
    follows: Option<usize>,
    /// For a sensitive or unique field, the [`hashes`] of its values in the whole file.
    real: HashSet<u64>,
}

impl DataProfile {
    /// Profiles all rows of `source`, typed by `contract`. References are resolved in `contracts`.
    /// The fields in `labeled` count as sensitive, even if the contract does not say so.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, has no rows, or lacks a field.
    pub fn learn(
        contract: &Contract,
        contracts: &[ContractEntry],
        labeled: &BTreeSet<String>,
        connectors: &Connectors,
        source: &SourceSpec<'_>,
    ) -> std::result::Result<Self, SynthError> {
        let mut lenient = contract.clone();
        lenient.drift = DriftPolicy {
            missing: OnFail::Fail,
            extra: OnFail::Warn,
            retyped: OnFail::Warn,
            reordered: OnFail::Warn,
        };
        let open = connectors.read(
            &SourceSpec {
                contract: Some(&lenient),
                ..*source
            },
            &ReadOptions::default(),
        )?;

        let mut sensitive = sensitive_fields(contract, contracts);
        sensitive.extend(labeled.iter().cloned());
        let is_secret = |field: &Field| {
            sensitive.contains(&field.name)
                || contract
                    .unique_columns()
                    .any(|key| *key == [field.name.as_str()])
        };
        // Sensitive booleans and enums have no substitute values, and their frequencies are the
        // secret, so they are not profiled.
        let is_ignored = |field: &Field| {
            is_secret(field) && matches!(field.ty, DataType::Boolean | DataType::Enum(_))
        };
        let is_avoided = |field: &Field| is_secret(field) && !is_ignored(field);

        let mut real = vec![HashSet::new(); contract.fields.len()];
        let mut sample = RowReservoir {
            batches: Vec::new(),
            one_in: 1,
            seen: 0,
        };
        let mut malformed = 0;
        while let Some(mut piece) = open.reader.next()? {
            while let Some(decoded) = piece.next_batch()? {
                let batch = &decoded.rows.batch;
                malformed += decoded.malformed.len();
                for ((field, values), real) in
                    contract.fields.iter().zip(batch.columns()).zip(&mut real)
                {
                    if is_avoided(field) {
                        real.extend(
                            plain::texts(values)?
                                .iter()
                                .flatten()
                                .flat_map(|text| hashes(&field.ty, text)),
                        );
                    }
                }
                sample.add(batch).map_err(super::engine_error)?;
            }
        }

        if sample.batches.iter().all(|batch| batch.num_rows() == 0) {
            let (source_name, file) = (contract.name.clone(), source.name.to_owned());
            let reason = if malformed > 0 {
                format!(", because all of its records are malformed ({malformed})")
            } else {
                String::new()
            };
            return Err(EngineError::Storage(StorageError::BadInput {
                source_name,
                file,
                message: format!("has no rows to learn from{reason}"),
            })
            .into());
        }

        let sample = concat_batches(&contract_schema(contract), &sample.batches)
            .map_err(super::engine_error)?;
        let mut fields: Vec<FieldProfile> = Vec::new();
        for ((field, values), real) in contract
            .fields
            .iter()
            .zip(sample.columns())
            .zip(real)
            .filter(|((field, _), _)| !is_ignored(field))
        {
            let mut profile = FieldProfile::new(field, values, is_secret(field), real)?;
            profile.follows = best_predictor(&profile, &fields);
            fields.push(profile);
        }

        Ok(Self(Arc::new(fields)))
    }

    pub(super) fn field(&self, name: &str, seed: u64) -> Option<LearnedField> {
        Some(LearnedField {
            at: self.0.iter().position(|field| field.name == name)?,
            fields: Arc::clone(&self.0),
            seed,
        })
    }
}

/// The fields that are sensitive themselves, or that reference a sensitive field.
fn sensitive_fields(contract: &Contract, contracts: &[ContractEntry]) -> Vec<String> {
    let mut sensitive = contract.sensitive_fields();
    let inherits = |name: &&String| !sensitive_targets(contracts, contract, name).is_empty();
    sensitive.extend(
        contract
            .references
            .iter()
            .map(|reference| &reference.column)
            .filter(inherits)
            .cloned(),
    );
    sensitive
}

/// The index of the preceding field that shares the most information with `profile`.
fn best_predictor(profile: &FieldProfile, fields: &[FieldProfile]) -> Option<usize> {
    let earlier = fields
        .iter()
        .enumerate()
        .rev()
        .take(NEIGHBOURS)
        .map(|(at, other)| (at, profile.shared_information(other)));
    earlier
        .filter(|(_, shared)| *shared > 0.0)
        .max_by(|one, other| one.1.total_cmp(&other.1))
        .map(|(at, _)| at)
}

/// The contracts with a sensitive field that this field references, directly or transitively.
pub(super) fn sensitive_targets<'a>(
    contracts: &'a [ContractEntry],
    contract: &'a Contract,
    field: &'a str,
) -> Vec<&'a str> {
    let mut open = vec![(contract, field)];
    let mut seen = HashSet::new();
    let mut found = Vec::new();
    while let Some((contract, field)) = open.pop() {
        for reference in contract
            .references
            .iter()
            .filter(|reference| reference.column == field)
        {
            let target = contracts
                .iter()
                .map(|entry| &entry.binding.contract)
                .find(|target| target.name == reference.contract);
            let Some(target) =
                target.filter(|_| seen.insert((&reference.contract, &reference.target)))
            else {
                continue;
            };
            if target.sensitive_fields().contains(&reference.target) {
                found.push(target.name.as_str());
            }
            open.push((target, reference.target.as_str()));
        }
    }

    found
}

/// The hashes of a value and of the strings nested in it. Case and surrounding whitespace are
/// ignored, as they would be in a search.
fn hashes(ty: &DataType, text: &str) -> impl Iterator<Item = u64> + use<> {
    let mut inner = Vec::new();
    if matches!(
        ty,
        DataType::List(_) | DataType::Struct(_) | DataType::Map(..)
    ) && let Ok(value) = serde_json::from_str::<Value>(text)
    {
        add_string_hashes(ty, &value, &mut inner);
    }
    std::iter::once(hash(text)).chain(inner)
}

fn hash(text: &str) -> u64 {
    of_text(0, &text.trim().to_lowercase())
}

fn add_string_hashes(ty: &DataType, value: &Value, hashes: &mut Vec<u64>) {
    match (ty, value) {
        (DataType::String, Value::String(text)) => hashes.push(hash(text)),
        (DataType::List(item), Value::Array(items)) => items
            .iter()
            .for_each(|one| add_string_hashes(item, one, hashes)),
        (DataType::Struct(parts), _) => parts
            .iter()
            .for_each(|(name, ty)| add_string_hashes(ty, &value[name.as_str()], hashes)),
        (DataType::Map(key, item), Value::Object(entries)) => {
            for (name, one) in entries {
                hashes.extend((**key == DataType::String).then(|| hash(name)));
                add_string_hashes(item, one, hashes);
            }
        }
        _ => {}
    }
}

/// The neighborhood of a frequent value: within 1% for numbers, and at least a few steps wide.
fn around(key: i128, ty: &DataType, sample: &ArrayRef) -> NumberRange {
    let Some(scale) = scale(ty) else {
        let ty = sample.data_type();
        let value = float(key, sample.data_type());
        let width = if key == 0 { 1.0 } else { value.abs() / 100.0 };
        return (
            position(value - width, ty).min(key),
            position(value + width, ty).max(key),
        );
    };
    let steps = FREQUENT as i128;
    let width = if sample.data_type().is_numeric() {
        (key / 100).abs().max(steps)
    } else {
        steps * scale.step
    };
    (
        key.saturating_sub(width).max(scale.least).min(key),
        key.saturating_add(width).min(scale.most).max(key),
    )
}

/// A uniform sample of a file's rows. Whenever it overflows, half of the rows are dropped.
struct RowReservoir {
    batches: Vec<RecordBatch>,
    one_in: u64,
    seen: u64,
}

impl RowReservoir {
    fn add(&mut self, batch: &RecordBatch) -> std::result::Result<(), arrow::error::ArrowError> {
        let mut thinned = |batch: &RecordBatch, one_in: u64| {
            let first = self.seen;
            self.seen += batch.num_rows() as u64;
            let kept: Vec<bool> = (first..self.seen)
                .map(|row| below(derive(0, row), one_in) == 0)
                .collect();
            filter_record_batch(batch, &BooleanArray::from(kept))
        };

        self.batches.push(thinned(batch, self.one_in)?);
        if self
            .batches
            .iter()
            .map(RecordBatch::num_rows)
            .sum::<usize>()
            > SAMPLE
        {
            self.batches = self
                .batches
                .iter()
                .map(|batch| thinned(batch, 2))
                .collect::<std::result::Result<_, _>>()?;
            self.one_in *= 2;
        }
        Ok(())
    }
}

impl FieldProfile {
    fn new(
        field: &Field,
        sample: &ArrayRef,
        is_secret: bool,
        real: HashSet<u64>,
    ) -> std::result::Result<Self, EngineError> {
        let keys: Vec<Option<i128>> = if field.ty.is_ordered() {
            to_integers(sample).map_err(super::engine_error)?
        } else {
            // Replace strings with opaque IDs.
            let mut numbers = HashMap::new();
            let number = |text: Option<String>| {
                let next = numbers.len() as i128;
                Some(*numbers.entry(text?).or_insert(next))
            };
            plain::texts(sample)?.into_iter().map(number).collect()
        };

        let mut sorted: Vec<usize> = (0..keys.len()).collect();
        sorted.sort_by_key(|row| keys[*row]);
        let present: Vec<i128> = sorted.iter().filter_map(|row| keys[*row]).collect();

        let mut hints = vec![SampleHint::Null; keys.len()];
        let mut class_of = vec![0; keys.len()];
        let mut classes = Vec::<Vec<usize>>::new();
        let size = (keys.len() / CLASSES).max(FREQUENT);
        let mut before = 0_usize;
        for equal in sorted.chunk_by(|one, other| keys[*one] == keys[*other]) {
            if equal.len() >= size || classes.last().is_none_or(|class| class.len() >= size) {
                classes.push(Vec::new());
            }
            let class = classes.len() - 1;
            classes[class].extend(equal);
            for row in equal {
                class_of[*row] = class;
                let Some(key) = keys[*row] else { continue };
                hints[*row] = match &field.ty {
                    ty if ty.is_ordered() && is_secret && equal.len() >= FREQUENT => {
                        SampleHint::Between(around(key, ty, sample))
                    }
                    ty if ty.is_ordered() && is_secret => {
                        let last = (before + equal.len() + FREQUENT).min(present.len()) - 1;
                        SampleHint::Between((
                            present[before.saturating_sub(FREQUENT)],
                            present[last],
                        ))
                    }
                    DataType::Boolean | DataType::Enum(_) => SampleHint::Copy(*row),
                    ty if ty.is_ordered() => SampleHint::Copy(*row),
                    _ if equal.len() < FREQUENT => SampleHint::Fresh,
                    _ if is_secret => SampleHint::Same(key as u64),
                    _ => SampleHint::Copy(*row),
                };
            }
            before += equal.iter().filter(|row| keys[**row].is_some()).count();
        }

        Ok(Self {
            name: field.name.clone(),
            ty: field.ty.clone(),
            sample: Arc::clone(sample),
            hints,
            class_of,
            classes,
            follows: None,
            real,
        })
    }

    /// The mutual information of two binned fields, minus the amount expected by chance.
    fn shared_information(&self, other: &Self) -> f64 {
        let (rows, width) = (self.class_of.len() as f64, other.classes.len());
        let mut counts = vec![0_u32; self.classes.len() * width];
        self.class_of
            .iter()
            .zip(&other.class_of)
            .for_each(|(own, other)| counts[own * width + other] += 1);
        let part = |(at, count): (usize, &u32)| {
            let expected = self.classes[at / width].len() as f64
                * other.classes[at % width].len() as f64
                / rows;
            f64::from(*count) * (f64::from(*count) / expected).ln()
        };
        let by_chance = ((self.classes.len() - 1) * (width - 1)) as f64 * 0.7;
        counts
            .iter()
            .enumerate()
            .filter(|(_, count)| **count > 0)
            .map(part)
            .sum::<f64>()
            - by_chance
    }
}

/// One field of a profile.
pub(super) struct LearnedField {
    fields: Arc<Vec<FieldProfile>>,
    at: usize,
    seed: u64,
}

impl LearnedField {
    pub(super) fn sample(&self) -> &ArrayRef {
        &self.fields[self.at].sample
    }

    pub(super) fn real_values(&self) -> u64 {
        self.fields[self.at].real.len() as u64
    }

    /// The hint for a cell. `attempt` is the number of values that the field's rules have rejected.
    pub(super) fn hint(&self, cell: CellRequest, attempt: u64) -> SampleHint {
        let hash = derive(
            derive(derive(self.seed, cell.row), cell.attempt),
            attempt / 8,
        );
        self.fields[self.at].hints[self.row(self.at, hash)]
    }

    /// The sample row that a field is modeled on.
    fn row(&self, at: usize, hash: u64) -> usize {
        let field = &self.fields[at];
        let own = derive(hash, at as u64);
        let Some(earlier) = field.follows else {
            return index(own, field.hints.len());
        };
        let similar =
            &self.fields[earlier].classes[self.fields[earlier].class_of[self.row(earlier, hash)]];
        similar[index(own, similar.len())]
    }

    /// Marks the values that the file has in a sensitive or unique field as invalid.
    pub(super) fn reject_real(&self, values: &ArrayRef, valid: &mut [bool]) -> Result<()> {
        let FieldProfile { real, ty, .. } = &self.fields[self.at];
        if !real.is_empty() {
            for (text, valid) in plain::texts(values)?.iter().zip(valid) {
                *valid &= !text
                    .as_ref()
                    .is_some_and(|text| hashes(ty, text).any(|hash| real.contains(&hash)));
            }
        }
        Ok(())
    }
}
