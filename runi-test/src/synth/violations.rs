//! Generates rows that violate exactly one rule.
//!
//! Either one field gets an invalid value, or one `@rule` is negated. The other fields are
//! generated as usual, so they stay valid. The engine then confirms that the row violates this rule
//! and no other.

use super::column::{CellRequest, ColumnGenerator, ValueSource};
use super::constraints::fields_in;
use super::domain::{ValueDomain, ValuePick};
use super::group::FieldGroup;
use super::plan::missing_value;
use super::problems::RuleRef;
use super::scale::from_integers;
use super::text::lengths;
use super::validator::RowValidator;
use super::{GenerationFailure, Result, RowGenerator, SynthError, assemble};
use crate::rules::key_name;
use arrow::array::{
    Array, ArrayRef, AsArray, RecordBatch, StringViewArray, new_empty_array, new_null_array,
};
use arrow::compute::{cast, concat_batches};
use runi_io::types::to_arrow;
use runi_model::contract::{Contract, ContractRule, DuplicatePolicy, Field, UniqueKey, ValueRange};
use runi_model::types::DataType;
use serde::Serialize;
use std::sync::{Arc, OnceLock};

/// How many values of a field are tried.
const CANDIDATES: u64 = 64;

/// A row, and the only rule that it violates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SyntheticViolation {
    /// The 1-based row number.
    pub row: u64,
    /// The rule's name in the quarantine, such as `range:price`.
    pub rule: String,
}

/// Generated rows that each violate one rule of a contract.
#[derive(Debug, Clone)]
pub struct ViolatingRows {
    /// The rows, which replace the last rows of the generator.
    pub rows: RecordBatch,
    /// The expected violations in row order. Of two rows with the same key, one may be valid.
    pub expected: Vec<SyntheticViolation>,
    /// The rules that no row violates, because they cannot be violated in isolation or there are
    /// too few rows.
    pub unbroken: Vec<String>,
    /// Whether a rule was not tried, because no row was left for it.
    pub lacks_rows: bool,
}

/// The modified contract that a violating row satisfies, and the columns that differ from the valid
/// ones.
type ContractVariant = (Contract, Vec<(usize, ColumnGenerator)>);

impl RowGenerator<'_> {
    /// Generates one violating row per rule, or two for a key or a rule with two bounds. The
    /// generator's first row always stays valid.
    ///
    /// # Errors
    ///
    /// If the engine fails.
    pub fn violations(&self) -> std::result::Result<ViolatingRows, SynthError> {
        self.find_violations()
            .map_err(|failure| failure.explained(&self.planner))
    }

    fn find_violations(&self) -> Result<ViolatingRows> {
        let validator = RowValidator::new(
            self.contract.fields.clone(),
            self.contract.rules.clone(),
            self.planner.clock(),
        )?;
        let (mut rows, mut expected, mut unbroken) = (Vec::new(), Vec::new(), Vec::new());
        // The rows are filled from the end, because it is not known how many there will be.
        let mut free = self.planner.options.rows;
        let mut lacks_rows = false;

        let of_fields = self
            .contract
            .fields
            .iter()
            .filter_map(|field| field.rules.unique.as_ref());
        for key in of_fields.chain(&self.contract.keys).rev() {
            let rule = key_name(key);
            let Some(pair) = (free > 2)
                .then(|| self.duplicate(key, free - 2, &validator))
                .transpose()?
                .flatten()
            else {
                lacks_rows |= free <= 2;
                unbroken.push(rule);
                continue;
            };

            let rejected = [
                (free, DuplicatePolicy::KeepLast),
                (free - 1, DuplicatePolicy::KeepFirst),
            ]
            .into_iter();
            expected.extend(rejected.filter(|(_, kept)| key.duplicates != *kept).map(
                |(row, _)| SyntheticViolation {
                    row,
                    rule: rule.clone(),
                },
            ));
            rows.extend(pair.into_iter().rev());
            free -= 2;
        }

        for rule in RuleRef::all(&self.contract).iter().rev() {
            let before = free;
            let broken = seen_in_one_row(rule);
            for variant in self.variants(rule)?.into_iter().rev() {
                if let Some(row) = (free > 1)
                    .then(|| self.row(variant, free - 1, &validator, &broken))
                    .transpose()?
                    .flatten()
                {
                    rows.push(row);
                    expected.push(SyntheticViolation {
                        row: free,
                        rule: rule.id(),
                    });
                    free -= 1;
                }
            }
            if free == before {
                lacks_rows |= free <= 1;
                unbroken.push(rule.id());
            }
        }

        expected.reverse();
        unbroken.reverse();
        Ok(ViolatingRows {
            rows: concat_batches(&self.schema, rows.iter().rev())?,
            expected,
            unbroken,
            lacks_rows,
        })
    }

    /// Generates the row of a variant, if it violates exactly the rules in `broken`.
    fn row(
        &self,
        (contract, changed): ContractVariant,
        row: u64,
        validator: &RowValidator,
        broken: &[String],
    ) -> Result<Option<RecordBatch>> {
        let mut columns = self.columns.clone();
        // A reference to another violating row would be invalid too, so reference the first row. In
        // a key, that could create a duplicate, so use null.
        for (at, column) in self
            .columns
            .iter()
            .enumerate()
            .filter(|(_, column)| self.may_refer_to_violation(column, row))
        {
            let pick = if column.distinct.is_some() {
                ValuePick::Null
            } else {
                ValuePick::Nth(0)
            };
            columns[at] = Arc::new(self.constant(at, column.pick(&[pick])?)?);
        }
        for (at, column) in changed {
            columns[at] = Arc::new(column);
        }

        let Some(groups) = if_possible(FieldGroup::all(&contract, &columns, self.planner.clock()))?
        else {
            return Ok(None);
        };
        let Some(batch) = if_possible(assemble(&groups, &self.schema, &[row]))? else {
            return Ok(None);
        };

        // A key that is computed in the valid rows, but not in this one, could repeat any of them.
        let is_safe = |at: usize| {
            batch.column(at).is_null(0)
                || groups
                    .iter()
                    .flat_map(FieldGroup::computed_keys)
                    .any(|other| other == at)
        };
        Ok((self
            .groups
            .iter()
            .flat_map(FieldGroup::computed_keys)
            .all(is_safe)
            && validator.broken(batch.columns())? == [broken])
        .then_some(batch))
    }

    /// Whether the usual value of a column in this row may lead to one of the last rows of its own
    /// contract.
    fn may_refer_to_violation(&self, column: &ColumnGenerator, row: u64) -> bool {
        let most_violations = 2
            * (RuleRef::all(&self.contract).len() + self.contract.unique_columns().count()) as u64;
        let valid = self
            .planner
            .options
            .rows
            .saturating_sub(most_violations)
            .max(1);
        matches!(&column.source, ValueSource::Reference { target, .. } if target.contract == self.contract.name)
            && column
                .distinct
                .as_ref()
                .is_none_or(|distinct| distinct.number(CellRequest::first(row)) >= valid)
    }

    /// The valid row `row`, and the next one with the same key.
    fn duplicate(
        &self,
        key: &UniqueKey,
        row: u64,
        validator: &RowValidator,
    ) -> Result<Option<[RecordBatch; 2]>> {
        // With equal `order` values, the row position decides which row is kept.
        let is_copied =
            |name: &String| key.columns.contains(name) || key.order.as_ref() == Some(name);
        let stays_unique = |other: &[String]| {
            let is_alone = |name: &String| {
                !is_copied(name)
                    && self
                        .contract
                        .unique_columns()
                        .any(|one| *one == [name.as_str()])
            };
            !other.iter().any(is_copied) || other.iter().any(is_alone)
        };

        let Some(first) = self.row((self.contract.clone(), Vec::new()), row, validator, &[])?
        else {
            return Ok(None);
        };
        let copied: Vec<usize> = (0..self.columns.len())
            .filter(|at| is_copied(&self.columns[*at].name))
            .collect();

        // Nulls are never duplicates, so fill in the value that the null replaced.
        let mut filled = Vec::new();
        for at in copied.iter().copied().filter(|at| {
            first.column(*at).is_null(0) && !self.may_refer_to_violation(&self.columns[*at], row)
        }) {
            if let Some(distinct) = &self.columns[at].distinct {
                filled.push((
                    at,
                    self.constant(
                        at,
                        self.columns[at]
                            .pick(&[ValuePick::Nth(distinct.number(CellRequest::first(row)))])?,
                    )?,
                ));
            }
        }
        let first = if filled.is_empty() {
            Some(first)
        } else {
            self.row((self.contract.clone(), filled), row, validator, &[])?
        };
        let Some(first) = first else { return Ok(None) };

        if self
            .contract
            .unique_columns()
            .filter(|other| !stays_unique(other))
            .count()
            > 1
            || copied.iter().any(|at| first.column(*at).is_null(0))
        {
            return Ok(None);
        }

        let changed = copied
            .into_iter()
            .map(|at| Ok((at, self.constant(at, Arc::clone(first.column(at)))?)))
            .collect::<Result<_>>()?;
        Ok(self
            .row((self.contract.clone(), changed), row + 1, validator, &[])?
            .map(|second| [first, second]))
    }

    fn variants(&self, rule: &RuleRef) -> Result<Vec<ContractVariant>> {
        let without = rule.removed_from(&self.contract);
        let (at, candidates) = match rule {
            RuleRef::OfField(kind, name) => {
                let fields = &self.contract.fields;
                let contains = |field: &Field| field.nested_fields().any(|it| it.1.name == *name);

                if let Some(at) = fields.iter().position(|field| field.name == *name) {
                    (at, self.wrong_values(kind, at, &without)?)
                } else if let Some(at) = fields.iter().position(contains) {
                    (at, self.wrong_nested_values(kind, name, at, &without)?)
                } else {
                    return Ok(Vec::new());
                }
            }
            RuleRef::Titled(title) => {
                let Some(rule) = self.contract.rules.iter().find(|rule| rule.title == *title)
                else {
                    return Ok(Vec::new());
                };
                let mut opposite = without.clone();
                opposite.rules.push(ContractRule {
                    sql: format!("({}\n) is false", rule.sql),
                    ..rule.clone()
                });
                match fields_in(&rule.sql, &self.contract)[..] {
                    [at] => (
                        at,
                        vec![
                            self.sample(&opposite, &opposite.fields[at])?,
                            new_null_array(&self.columns[at].ty, 1),
                        ],
                    ),
                    _ => return Ok(vec![(opposite, Vec::new())]),
                }
            }
        };

        let (column, mut variants) = (&self.columns[at], Vec::new());
        let broken = seen_in_one_row(rule);
        for values in candidates {
            let mut fits: Vec<bool> = column
                .validator
                .broken(&[Arc::clone(&values)])?
                .into_iter()
                .map(|rules| rules == broken)
                .collect();
            column.reject_real(&values, &mut fits)?;
            if let Some(found) = fits.iter().position(|fits| *fits) {
                variants.push((
                    without.clone(),
                    vec![(at, self.constant(at, values.slice(found, 1))?)],
                ));
            }
        }

        // Only the two bounds of a rule give values that are sure to differ.
        variants.truncate(if matches!(rule, RuleRef::OfField("range" | "length", _)) {
            2
        } else {
            1
        });
        Ok(variants)
    }

    /// Lists of values that may violate a rule of a field. `without` is the contract minus that
    /// rule.
    fn wrong_values(&self, kind: &str, at: usize, without: &Contract) -> Result<Vec<ArrayRef>> {
        let (column, field) = (&self.columns[at], &self.contract.fields[at]);

        Ok(match (kind, &column.source) {
            ("required", _) => vec![new_null_array(&column.ty, 1)],
            ("references", _) => {
                let value = missing_value(column, self.planner.options.rows)?
                    .map(|value| cast(&value, &column.ty))
                    .transpose()?;
                value
                    .into_iter()
                    .filter(|value| value.is_valid(0))
                    .collect()
            }
            // Any other value could break the reference, too.
            (_, ValueSource::Reference { .. }) => Vec::new(),
            ("range", _) => {
                let Some(numbers) = column.numbers() else {
                    return Ok(Vec::new());
                };
                let outside = [numbers.of_range.0 - 1, numbers.of_range.1 + 1].into_iter();
                let possible =
                    outside.filter(|value| (numbers.of_type.0..=numbers.of_type.1).contains(value));
                possible
                    .map(|value| Ok(from_integers([Some(value)].into_iter(), &column.ty)?))
                    .collect::<Result<_>>()?
            }
            ("length", _) => {
                let with_length = |length: usize| {
                    let mut field = field.clone();
                    let bound = Some(length.to_string());
                    field.rules.length = Some(ValueRange {
                        min: bound.clone(),
                        max: bound,
                        ..ValueRange::default()
                    });
                    self.sample(without, &field)
                };
                let (lo, hi) = lengths(field);
                [lo.checked_sub(1), hi.checked_add(1)]
                    .into_iter()
                    .flatten()
                    .map(with_length)
                    .collect::<Result<_>>()?
            }
            _ => {
                let valid = self.sample(&self.contract, field)?;
                let typos = valid
                    .as_string_view()
                    .iter()
                    .flatten()
                    .rev()
                    .flat_map(typos);
                vec![
                    Arc::new(StringViewArray::from_iter_values(typos)),
                    self.sample(without, &without.fields[at])?,
                ]
            }
        })
    }

    /// Lists of values of the column at `at` that may violate a rule of its nested field `name`.
    fn wrong_nested_values(
        &self,
        kind: &str,
        name: &str,
        at: usize,
        without: &Contract,
    ) -> Result<Vec<ArrayRef>> {
        let mut samples = vec![self.sample(without, &without.fields[at])?];

        let nested = self.contract.fields[at].nested_fields().enumerate();
        for (index, (_, field)) in nested.filter(|(_, (_, field))| field.name == name) {
            // A field's name can suggest valid values, such as those of an `email`.
            if kind == "matches" || kind == "format" && field.rules.matches.is_none() {
                let mut column = without.fields[at].clone();
                column.rules.nested[index].rules.matches = Some(("~+".to_owned(), None));
                samples.push(self.sample(without, &column)?);
            }

            // Random values are rarely out of range, so invert each bound.
            let bounds = match kind {
                "range" => field.rules.range,
                "length" => field.rules.length,
                _ => None,
            };
            let Some(bounds) = bounds else { continue };

            for (min, max) in [(None, bounds.min), (bounds.max, None)] {
                let mut column = without.fields[at].clone();
                let rules = &mut column.rules.nested[index].rules;
                let inverted = (min.is_some() || max.is_some()).then_some(ValueRange {
                    min,
                    max,
                    exclusive: !bounds.exclusive,
                    on_fail: None,
                });
                match kind {
                    "range" => rules.range = inverted,
                    _ => rules.length = inverted,
                }
                samples.push(self.sample(without, &column)?);
            }
        }
        Ok(samples)
    }

    /// Some valid values of a field, the boundary values first.
    fn sample(&self, contract: &Contract, field: &Field) -> Result<ArrayRef> {
        let cells: Vec<CellRequest> = (0..CANDIDATES).map(CellRequest::first).collect();
        let rows = self.planner.options.rows.max(1);
        let values = self
            .planner
            .column(contract, field, rows.min(CANDIDATES), &[])
            .and_then(|column| column.values(&cells));
        Ok(if_possible(values)?.unwrap_or_else(|| new_empty_array(&to_arrow(&field.ty))))
    }

    /// A column that always has this value.
    fn constant(&self, at: usize, value: ArrayRef) -> Result<ColumnGenerator> {
        let field = &self.contract.fields[at];
        let ty = if matches!(field.ty, DataType::Enum(_)) {
            DataType::String
        } else {
            field.ty.clone()
        };

        Ok(ColumnGenerator {
            contract: self.contract.name.clone(),
            name: field.name.clone(),
            ty: value.data_type().clone(),
            seed: 0,
            validator: RowValidator::new(
                vec![Field::new(&field.name, ty)],
                Vec::new(),
                self.planner.clock(),
            )?,
            is_exact: true,
            has_valid_table: OnceLock::new(),
            repairs: Vec::new(),
            nullable: false,
            is_unique: false,
            edges: new_empty_array(value.data_type()),
            source: ValueSource::Own(ValueDomain::OneOf(value)),
            distinct: None,
            is_pinned: true,
            learned: None,
        })
    }
}

/// The violations that a [`RowValidator`] reports for a row that violates only this rule. It cannot
/// detect invalid references.
fn seen_in_one_row(rule: &RuleRef) -> Vec<String> {
    if matches!(rule, RuleRef::OfField("references", _)) {
        Vec::new()
    } else {
        vec![rule.id()]
    }
}

/// Maps an unsatisfiable contract to `None`.
fn if_possible<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(GenerationFailure::Stuck { .. } | GenerationFailure::Problem(_)) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Slightly corrupted variants of a valid string.
fn typos(text: &str) -> Vec<String> {
    let mut start = text.chars();
    start.next_back();
    let start = start.as_str();
    let ends = ["0", "1", "x", "X", "?"]
        .into_iter()
        .map(|end| format!("{start}{end}"));
    ends.chain([
        format!("{text}?"),
        text.replacen(|c: char| c.is_alphanumeric(), "\"", 1),
    ])
    .collect()
}
