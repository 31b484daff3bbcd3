//! Decides where the values of each field come from.

use super::column::{CellRequest, ColumnGenerator, ValueSource};
use super::constraints::{ConstraintOperator, FieldConstraint, comparisons, fields_in};
use super::domain::{ValueDomain, ValuePick};
use super::keys::{self, DistinctValues};
use super::numbers::NumberDomain;
use super::pattern::{MAX_LENGTH, PatternGenerator};
use super::random::{derive, of_text};
use super::scale::{scale, to_integers};
use super::text::{StringGenerator, lengths};
use super::validator::{RowValidator, evaluate};
use super::{DEFAULT_TARGET_ROWS, GenerationFailure, Result, SynthOptions, problems};
use crate::rules::explicit;
use arrow::array::{
    Array, ArrayRef, BooleanArray, StringViewArray, new_empty_array, new_null_array,
};
use arrow::compute::{concat, filter};
use runi_formats::plain;
use runi_io::types::to_arrow;
use runi_lang::check::ContractEntry;
use runi_model::contract::{Contract, Field, ForeignKey};
use runi_model::types::DataType;
use runi_sql::RunClock;
use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

/// The number of trial strings used to rate a generator against the rules.
const TRIALS: u64 = 256;
/// The number of distinct strings that is enough for any key.
const PLENTY: u64 = 1 << 24;
/// A boundary value for free text: it needs CSV quoting, JSON escapes and multibyte characters.
const ESCAPING_TEST_STRING: &str = "Zoë \"O'Neil\", 東京";

pub(super) struct SynthPlanner<'a> {
    pub contracts: &'a [ContractEntry],
    pub options: &'a SynthOptions,
}

impl SynthPlanner<'_> {
    pub(super) fn clock(&self) -> RunClock {
        RunClock(self.options.now)
    }

    pub(super) fn entry(&self, name: &str) -> Result<&ContractEntry> {
        let entry = self
            .contracts
            .iter()
            .find(|entry| entry.binding.contract.name == name);
        entry.ok_or_else(|| GenerationFailure::internal(format!("there is no contract `{name}`")))
    }

    /// The columns of all fields, with unique keys.
    pub(super) fn columns(&self, contract: &Contract) -> Result<Vec<Arc<ColumnGenerator>>> {
        let rows = self.options.rows.max(1);
        let columns = contract
            .fields
            .iter()
            .map(|field| self.column(contract, field, rows, &[]));
        let mut columns = columns.collect::<Result<Vec<_>>>()?;

        let mut is_tied = vec![false; columns.len()];
        for fields in contract
            .rules
            .iter()
            .map(|rule| fields_in(&rule.sql, contract))
            .filter(|fields| fields.len() > 1)
        {
            fields.into_iter().for_each(|at| is_tied[at] = true);
        }

        keys::assign(
            self.entry(&contract.name)?,
            contract,
            &mut columns,
            rows,
            &is_tied,
        )?;
        Ok(columns.into_iter().map(Arc::new).collect())
    }

    /// Plans one column. `path` lists the references that led to the field, each with its contract.
    pub(super) fn column(
        &self,
        contract: &Contract,
        field: &Field,
        rows: u64,
        path: &[(&str, &ForeignKey)],
    ) -> Result<ColumnGenerator> {
        let at = contract
            .fields
            .iter()
            .position(|other| other.name == field.name)
            .unwrap_or(0);
        // Rules that mention no field are assigned to the first field.
        let is_own = |fields: Vec<usize>| fields == [at] || fields.is_empty() && at == 0;
        let rules: Vec<_> = contract
            .rules
            .iter()
            .filter(|rule| is_own(fields_in(&rule.sql, contract)))
            .cloned()
            .collect();

        let ty = to_arrow(&field.ty);
        let is_target = |reference: &ForeignKey| {
            reference.contract == contract.name && reference.target == field.name
        };
        let learned = self
            .options
            .like
            .get(&contract.name)
            .and_then(|profile| profile.field(&field.name, self.options.seed));
        let is_exact = rules.is_empty() && field.ty.is_ordered() && learned.is_none();

        let repairs = rules
            .iter()
            .flat_map(|rule| comparisons(&rule.sql, contract))
            .flatten()
            .filter(|constraint| constraint.test == ConstraintOperator::Repair);
        let repairs: Vec<String> = repairs.flat_map(|constraint| constraint.operands).collect();
        let validator = RowValidator::new(vec![field.clone()], rules, self.clock())?;
        let is_unique = contract
            .unique_columns()
            .any(|key| *key == [field.name.as_str()]);

        let mut column = ColumnGenerator {
            contract: contract.name.clone(),
            name: field.name.clone(),
            seed: of_text(of_text(self.options.seed, &contract.name), &field.name),
            source: ValueSource::Own(ValueDomain::Bytes),
            is_exact,
            has_valid_table: OnceLock::new(),
            repairs: repairs
                .iter()
                .filter_map(|sql| validator.compile(sql))
                .collect(),
            validator,
            is_unique,
            nullable: false,
            edges: new_empty_array(&ty),
            distinct: None,
            is_pinned: self
                .contracts
                .iter()
                .flat_map(|entry| &entry.binding.contract.references)
                .any(is_target),
            learned,
            ty,
        };

        let null = new_null_array(&column.ty, 1);
        column.nullable = column.accepts(&null)? == [true];
        let is_in_key = contract
            .unique_columns()
            .any(|key| key.contains(&field.name));
        let mut references = contract
            .references
            .iter()
            .filter(|reference| reference.column == field.name);

        let mut edges = if let Some(reference) = references.next() {
            column.source = self.reference(contract, reference, rows, is_in_key, path)?;
            column.is_exact = false;
            for other in references {
                if !values_of(&column.source)?.is_subset(&values_of(
                    &self.reference(contract, other, rows, is_in_key, path)?,
                )?) {
                    return Err(column.stuck(0));
                }
            }
            new_empty_array(&column.ty)
        } else {
            let domain = self.domain(contract, field, at, &column, is_unique)?;
            column.is_exact &= matches!(domain, ValueDomain::Numbers(_));
            let edges = domain.edges(&column.ty)?;
            column.source = ValueSource::Own(domain);
            edges
        };

        // Null comes after the bounds, which are in the first two rows for all fields.
        edges = concat(&[&edges, &null])?;
        column.edges = filter(&edges, &BooleanArray::from(column.accepts(&edges)?))?;

        // Referencing contracts recompute these values independently, so they must not depend on
        // the other fields of a key.
        if is_unique || is_in_key && column.is_pinned {
            column.distinct = Some(DistinctValues::new(&column, rows)?);
        }
        Ok(column)
    }

    fn reference(
        &self,
        from: &Contract,
        reference: &ForeignKey,
        rows: u64,
        is_in_key: bool,
        path: &[(&str, &ForeignKey)],
    ) -> Result<ValueSource> {
        if let Some(start) = path
            .iter()
            .position(|(contract, earlier)| *contract == from.name && *earlier == reference)
        {
            return Err(problems::cycle(self, &path[start..]));
        }

        let contract = explicit(&self.entry(&reference.contract)?.binding.contract);
        let field = contract.field(&reference.target);
        let field = field.ok_or_else(|| {
            GenerationFailure::internal(format!(
                "`{}` has no field `{}`",
                contract.name, reference.target
            ))
        })?;

        let given = self.options.rows_of.get(&contract.name).copied();
        let known = if contract.name == from.name {
            Some(
                given
                    .filter(|_| !is_in_key)
                    .map_or(rows, |given| given.min(rows)),
            )
        } else {
            given
        };
        let usual = known.unwrap_or(rows.min(DEFAULT_TARGET_ROWS)).max(1);
        let mut most = if is_in_key && known.is_none() {
            rows
        } else {
            usual
        };

        let path = [path, &[(from.name.as_str(), reference)]].concat();
        let target = self.column(&contract, field, most, &path)?;
        if let Some(distinct) = &target.distinct {
            most = most.min(distinct.values);
        } else if is_in_key {
            return Err(problems::target_repeats(self.entry(&from.name)?, reference));
        }

        Ok(ValueSource::Reference {
            target: Box::new(target),
            rows: usual.min(most),
            most,
        })
    }

    /// The values of a field's type that satisfy the rules of its nested fields.
    fn domain_of_parts(
        &self,
        contract: &Contract,
        field: &Field,
        column: &ColumnGenerator,
    ) -> Result<ValueDomain> {
        let mut domain = ValueDomain::of_type(&field.name, &field.ty, self.options.locale)?;

        for (path, nested) in field.nested_fields() {
            let Some(part) = domain.at_path(&field.ty, &path.0) else {
                continue;
            };

            if nested.ty.is_ordered() || nested.ty == DataType::String {
                let alone = Contract {
                    fields: vec![nested.clone()],
                    ..Contract::new(&contract.name)
                };
                match self.column(&alone, &nested, 1, &[]).map(|it| it.source) {
                    Ok(ValueSource::Own(values)) => *part = values,
                    Ok(_) | Err(GenerationFailure::Stuck { .. }) => return Err(column.stuck(0)),
                    Err(other) => return Err(other),
                }
            }
            if nested.is_required() {
                let values = std::mem::replace(part, ValueDomain::Bytes);
                *part = ValueDomain::NotNull(Box::new(values));
            }
        }
        Ok(domain)
    }

    /// The values of a field without a reference. Comparisons with constants narrow them.
    fn domain(
        &self,
        contract: &Contract,
        field: &Field,
        at: usize,
        column: &ColumnGenerator,
        is_unique: bool,
    ) -> Result<ValueDomain> {
        let constraints = contract
            .rules
            .iter()
            .flat_map(|rule| comparisons(&rule.sql, contract))
            .flatten();
        let constraints: Vec<FieldConstraint> = constraints
            .filter(|constraint| {
                constraint.field == at && constraint.needs.is_empty() && !constraint.optional
            })
            .collect();
        let one_row = column.validator.batch(&[new_null_array(&column.ty, 1)])?;
        let constant = |sql: &String| {
            evaluate(&column.validator.compile(sql)?, &one_row, &column.ty)
                .ok()
                .filter(|value| value.is_valid(0))
        };

        if let Some(constraint) = constraints
            .iter()
            .find(|constraint| constraint.test == ConstraintOperator::Equal)
        {
            let mut seen = HashSet::new();
            let values: Vec<ArrayRef> = constraint
                .operands
                .iter()
                .filter_map(constant)
                .filter(|one| seen.insert(plain::texts(one).ok()))
                .collect();
            if !values.is_empty() {
                return Ok(ValueDomain::OneOf(concat(
                    &values.iter().map(|value| &**value).collect::<Vec<_>>(),
                )?));
            }
        }

        if field.ty.is_ordered() {
            let limits = ordered_limits(contract, at, field, column, &constraints, constant)?;
            return NumberDomain::new(field, limits)?
                .map(|numbers| ValueDomain::Numbers(Box::new(numbers)))
                .ok_or_else(|| column.stuck(0));
        }

        if field.ty != DataType::String {
            let least = constraints
                .iter()
                .filter(|constraint| constraint.test == ConstraintOperator::Items)
                .filter_map(|constraint| constraint.operands.first()?.parse().ok())
                .max();
            return Ok(match self.domain_of_parts(contract, field, column)? {
                ValueDomain::List(item, _) => ValueDomain::List(item, least.unwrap_or(0)),
                other => other,
            });
        }

        let of_pattern = field
            .rules
            .matches
            .as_ref()
            .map_or(0, |(pattern, _)| PatternGenerator::lengths(pattern).0);
        for (tag, shortest) in [("matches", of_pattern), ("length", lengths(field).0)] {
            if shortest > MAX_LENGTH {
                return Err(problems::too_long(
                    self.entry(&contract.name)?,
                    &field.name,
                    tag,
                    shortest,
                ));
            }
        }

        let patterns: Vec<String> = constraints
            .into_iter()
            .filter(|constraint| constraint.test == ConstraintOperator::Matches)
            .flat_map(|constraint| constraint.operands)
            .collect();
        texts(
            StringGenerator::generators(field, &patterns, self.options.locale),
            field,
            column,
            is_unique,
        )
    }
}

/// The lowest and highest value that comparisons with constants allow for the field at index `at`.
fn ordered_limits(
    contract: &Contract,
    at: usize,
    field: &Field,
    column: &ColumnGenerator,
    constraints: &[FieldConstraint],
    constant: impl Fn(&String) -> Option<ArrayRef>,
) -> Result<(i128, i128)> {
    let mut limits = (i128::MIN, i128::MAX);
    for constraint in constraints {
        let Some(value) = constraint.operands.first().and_then(&constant) else {
            continue;
        };
        // The type may have rounded the constant, so the bound itself stays if the rules accept it.
        let test = match (
            constraint.test,
            column.validator.accepts(&[Arc::clone(&value)])? == [true],
        ) {
            (ConstraintOperator::Less, true) if stands_alone(contract, at) => {
                ConstraintOperator::AtMost
            }
            (ConstraintOperator::More, true) if stands_alone(contract, at) => {
                ConstraintOperator::AtLeast
            }
            (test, _) => test,
        };
        limits = to_integers(&value)?
            .into_iter()
            .flatten()
            .fold(limits, |limits, bound| test.narrow(limits, bound));
    }

    if let Some(day) = day(&field.ty).filter(|_| constraints.iter().any(expires)) {
        let now = constant(&"now()".to_owned()).and_then(|now| to_integers(&now).ok()?.pop()?);
        let end = now
            .filter(|now| *now > limits.0)
            .map_or(limits.1, |now| now.min(limits.1));
        // Leave a margin, so that the rows are still valid when they are read.
        limits.0 += (end.saturating_sub(limits.0) / 2).clamp(0, day);
    }

    Ok(limits)
}

/// Whether a comparison sets a lower bound that depends on the current time.
fn expires(constraint: &FieldConstraint) -> bool {
    let has_clock = |sql: String| sql.contains("now(") || sql.contains("current_");
    matches!(
        constraint.test,
        ConstraintOperator::More | ConstraintOperator::AtLeast
    ) && constraint
        .operands
        .iter()
        .any(|sql| has_clock(sql.to_lowercase()))
}

/// The length of a day, for a type that has days.
fn day(ty: &DataType) -> Option<i128> {
    match ty {
        DataType::Date => Some(1),
        DataType::Timestamp { .. } => scale(ty).map(|scale| scale.step * 86_400),
        _ => None,
    }
}

/// Whether no rule connects a field with another one.
fn stands_alone(contract: &Contract, at: usize) -> bool {
    contract
        .rules
        .iter()
        .map(|rule| fields_in(&rule.sql, contract))
        .all(|fields| fields.len() == 1 || !fields.contains(&at))
}

/// Chooses the first generator whose strings are mostly valid, or else the best one.
fn texts(
    mut generators: Vec<StringGenerator>,
    field: &Field,
    column: &ColumnGenerator,
    is_unique: bool,
) -> Result<ValueDomain> {
    let accepted = |texts: &[String]| {
        column
            .validator
            .accepts(&[Arc::new(StringViewArray::from_iter_values(texts)) as ArrayRef])
    };

    let mut best = None;
    for (at, generator) in generators.iter().enumerate() {
        let text = |trial: u64| {
            // Keys also use the strings with a numeric suffix.
            let mut text = if is_unique {
                generator.nth(derive(0, trial) % generator.count().clamp(1, PLENTY), 0)
            } else {
                String::new()
            };
            if !is_unique {
                generator.any(derive(0, trial), &mut text);
            }
            text
        };
        let valid = accepted(&(0..TRIALS).map(text).collect::<Vec<_>>())?
            .into_iter()
            .filter(|valid| *valid)
            .count() as u64;

        let (score, enough) = if is_unique {
            (valid * generator.count().min(PLENTY), PLENTY * TRIALS / 2)
        } else {
            (valid, TRIALS / 2)
        };
        if score > best.map_or(0, |(_, score)| score) {
            best = Some((at, score));
        }
        if score >= enough {
            break;
        }
    }

    let (at, _) = best.ok_or_else(|| column.stuck(0))?;
    // Only rules define boundary strings. Many CSV readers treat an empty string as null.
    let is_bounded = field.rules.length.is_some() || field.rules.matches.is_some();
    let mut found: Vec<String> = generators
        .iter()
        .filter(|_| is_bounded)
        .flat_map(|generator| generator.extremes(column.seed))
        .collect();
    let mut valid = accepted(&found)?.into_iter();
    found.retain(|text| {
        valid.next() == Some(true) && (!text.is_empty() || column.nullable && !is_unique)
    });

    let length = |text: &&String| text.chars().count();
    let mut edges: Vec<String> = found
        .iter()
        .min_by_key(length)
        .into_iter()
        .chain(found.iter().rev().max_by_key(length))
        .cloned()
        .collect();
    edges.dedup();
    if !is_unique && super::semantic_type::of(field).is_none() {
        edges.push(ESCAPING_TEST_STRING.to_owned());
    }

    Ok(ValueDomain::Strings(generators.swap_remove(at), edges))
}

/// The values that a reference can have, as text.
fn values_of(source: &ValueSource) -> Result<HashSet<Option<String>>> {
    let ValueSource::Reference { target, most, .. } = source else {
        return Ok(HashSet::new());
    };
    Ok(
        plain::texts(&target.values(&(0..*most).map(CellRequest::first).collect::<Vec<_>>())?)?
            .into_iter()
            .collect(),
    )
}

/// A value that the target of a reference does not have in a file with at most `rows` rows.
pub(super) fn missing_value(column: &ColumnGenerator, rows: u64) -> Result<Option<ArrayRef>> {
    let ValueSource::Reference { target, most, .. } = &column.source else {
        return Ok(None);
    };
    if target.distinct.is_none() || matches!(target.source, ValueSource::Reference { .. }) {
        return missing_value(target, rows);
    }
    let last = target.count().min(2_000_000_000) - 1;
    let used = target
        .distinct
        .as_ref()
        .map_or(0, DistinctValues::end)
        .max(rows)
        .max(*most);
    (last >= used)
        .then(|| target.pick(&[ValuePick::Nth(last)]))
        .transpose()
}
