//! Builds the input samples of property tests.
//!
//! The generator knows only contracts, so its rows rarely match in a join, tie in a sort, or hit a
//! constant in a condition. Each sample therefore starts from generated rows and replaces cells
//! wherever the contract allows it.

use super::PropertySettings;
use super::source::{SampleCell, SyntheticSource, connect, fit, is_printable, remove_orphans};
use super::sql::{ResolvedToken, SqlHints};
use crate::error::TestError;
use crate::synth::random::{derive, index};
use crate::synth::scale::{from_integers, scale, to_integers};
use crate::synth::{RowGenerator, SynthError, SynthOptions};
use crate::table::TestTable;
use runi_formats::plain;
use runi_io::types::to_arrow;
use runi_lang::check::ContractEntry;
use runi_model::contract::Field;
use runi_model::diagnostics::synth::TOO_FEW_VALUES;
use runi_model::ir::{ContractBinding, Pipeline};
use runi_model::types::DataType;
use std::sync::Arc;

/// The bound for numbers without a `@range`. At the limits of their types, every sum would
/// overflow.
const LARGE: f64 = 1_000_000.0;
/// The first and last year for dates without a `@range`.
const YEARS: [&str; 2] = ["1900", "2100"];
/// The number of rows of a source in a small sample.
const FEW: usize = 4;

/// A table for each source.
#[derive(Debug, Clone)]
pub(super) struct InputSample {
    pub(super) tables: Vec<TestTable>,
    /// Whether all rows satisfy their contracts.
    pub(super) is_valid: bool,
}

/// A sequence of random numbers.
struct SampleRng(u64);

impl SampleRng {
    fn below(&mut self, count: usize) -> usize {
        self.0 = derive(self.0, 0);
        index(self.0, count)
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.below(items.len())).cloned()
    }
}

pub(super) fn samples(
    pipeline: &Pipeline,
    sources: &[SyntheticSource],
    settings: PropertySettings,
) -> Result<Vec<InputSample>, TestError> {
    let fields: Vec<&str> = sources
        .iter()
        .flat_map(|source| &source.contract.fields)
        .map(|field| field.name.as_str())
        .collect();
    let mut mixer = SampleMixer {
        sources,
        hints: SqlHints::of(pipeline, &fields),
        rng: SampleRng(settings.seed),
    };
    let (plain, mut violating) = generate(sources, settings)?;

    let mut samples = Vec::new();
    // With few values in each column there are ties and large groups. With many, there are rare
    // values and groups of one row.
    for variety in [Some(3), None, Some(2), None, Some(6)] {
        let mut tables = plain.clone();
        mixer.vary(&mut tables, variety);
        mixer.join(&mut tables);
        connect(sources, &mut tables);
        samples.push(InputSample {
            tables,
            is_valid: true,
        });
    }

    // A sum of zero, or a group with only nulls, needs few rows.
    for (from, rows) in [(0, FEW), (2, 1), (0, 0)] {
        let mut tables = samples[from].tables.clone();
        for (source, table) in sources.iter().zip(&mut tables) {
            let is_target = sources
                .iter()
                .flat_map(|other| &other.contract.references)
                .any(|to| to.contract == source.contract.name);
            if rows == 0 || !is_target {
                table.rows.truncate(rows);
            }
        }
        remove_orphans(sources, &mut tables);
        samples.push(InputSample {
            tables,
            is_valid: true,
        });
    }

    let mut combined = plain;
    if mixer.combine(&mut combined) {
        mixer.join(&mut combined);
        connect(sources, &mut combined);
        samples.push(InputSample {
            tables: combined,
            is_valid: true,
        });
    }

    mixer.join(&mut violating);
    refer_to_first_rows(sources, &mut violating);
    for (source, table) in sources.iter().zip(&mut violating) {
        // The generator only produces well-typed values, so inject type errors. Violating rows come
        // last and reference the first row.
        typed(source)
            .zip(table.rows.iter_mut().skip(1))
            .for_each(|(at, row)| row[at] = Some("wrong".to_owned()));
    }
    samples.push(InputSample {
        tables: violating,
        is_valid: false,
    });

    Ok(samples)
}

/// The indexes of the fields for which a string can fail to parse.
fn typed(source: &SyntheticSource) -> impl Iterator<Item = usize> {
    let fields = source.contract.fields.iter().enumerate();
    fields
        .filter(|(_, field)| !matches!(field.ty, DataType::String | DataType::Enum(_)))
        .map(|(at, _)| at)
}

/// Points the references of invalid rows at a valid row, so that each violates only one rule.
fn refer_to_first_rows(sources: &[SyntheticSource], tables: &mut [TestTable]) {
    for (number, source) in sources.iter().enumerate() {
        let wrong = 1..=typed(source).count();
        let broken = source.broken(&tables[number].rows).unwrap_or_default();
        let is_invalid = |row: usize| {
            wrong.contains(&row) || broken.get(row).is_some_and(|rules| !rules.is_empty())
        };

        for reference in &source.contract.references {
            let target = sources
                .iter()
                .zip(tables.iter())
                .find(|(other, _)| other.contract.name == reference.contract);
            let first = target.and_then(|(other, table)| {
                table
                    .rows
                    .first()?
                    .get(other.position(&reference.target)?)
                    .cloned()
            });
            if let Some((at, first)) = source.position(&reference.column).zip(first) {
                source.edit(&mut tables[number], at, |row, _| {
                    is_invalid(row).then(|| first.clone())
                });
            }
        }
    }
}

/// Generates valid tables, and copies of them that end in violating rows.
fn generate(
    sources: &[SyntheticSource],
    settings: PropertySettings,
) -> Result<(Vec<TestTable>, Vec<TestTable>), TestError> {
    let entry = |source: &SyntheticSource| ContractEntry {
        binding: Arc::new(ContractBinding {
            contract: source.contract.clone(),
            hash: String::new(),
        }),
        path: Arc::from(""),
    };
    let contracts: Vec<ContractEntry> = sources.iter().map(entry).collect();
    let mut options = SynthOptions::new(settings.rows, settings.seed);

    let mut valid = vec![TestTable::default(); sources.len()];
    let mut violating = vec![TestTable::default(); sources.len()];
    let mut waiting: Vec<usize> = (0..sources.len()).collect();
    while !waiting.is_empty() {
        // Generate referenced contracts first, because their row counts are needed.
        let is_ready = |at: &usize| {
            let contract = &sources[*at].contract;
            contract.references.iter().all(|to| {
                to.contract == contract.name || options.rows_of.contains_key(&to.contract)
            })
        };
        let at = waiting.remove(waiting.iter().position(is_ready).unwrap_or(0));
        let (source, name) = (&sources[at], &sources[at].contract.name);

        // Two sources with one contract should not have the same rows.
        let earlier_uses = sources
            .iter()
            .take(at)
            .filter(|other| other.contract.name == *name)
            .count();
        (options.rows, options.seed) = (
            settings.rows,
            settings.seed.wrapping_add(earlier_uses as u64),
        );

        let batches = loop {
            let rows = RowGenerator::new(name, &contracts, &options)
                .and_then(|rows| Ok([rows.batch(0..options.rows)?, rows.violations()?.rows]));
            match rows {
                Ok(batches) => break batches,
                Err(SynthError::Contract(problem))
                    if problem.code == TOO_FEW_VALUES.id && options.rows > 1 =>
                {
                    options.rows = options.rows * 3 / 4
                }
                Err(SynthError::Contract(problem)) => {
                    return Err(TestError::SyntheticContract(problem));
                }
                Err(SynthError::Engine(error)) => return Err(error.into()),
            }
        };

        options.rows_of.insert(name.clone(), options.rows);
        let [good, bad] = batches;
        let kept = good.slice(0, good.num_rows().saturating_sub(bad.num_rows()));
        valid[at] = TestTable::from_batches(&good.schema(), std::slice::from_ref(&good))?;
        violating[at] = TestTable::from_batches(&good.schema(), &[kept, bad])?;
        for table in [&mut valid[at], &mut violating[at]] {
            table
                .rows
                .retain(|row| row.iter().flatten().all(|cell| is_printable(cell)));
            clamp_extremes(source, table);
        }
    }

    Ok((valid, violating))
}

/// Clamps extreme values, unless `@range` requires them.
fn clamp_extremes(source: &SyntheticSource, table: &mut TestTable) {
    // A rule may tie a field to a later one, or reject the replacement. The last pass falls back to
    // another row's value.
    for pass in 0..3 {
        for (at, field) in source.contract.fields.iter().enumerate() {
            let usual: Vec<String> = table
                .distinct(at)
                .into_iter()
                .filter(|text| clamped(field, text).is_none())
                .collect();
            source.edit(table, at, |number, row| {
                let text = clamped(field, row[at].as_ref()?)?;
                if pass < 2 {
                    Some(Some(text))
                } else {
                    usual.get(number % usual.len().max(1)).cloned().map(Some)
                }
            });
        }
    }
}

fn clamped(field: &Field, text: &str) -> Option<String> {
    let (has_min, has_max) = field.rules.range.as_ref().map_or((false, false), |range| {
        (range.min.is_some(), range.max.is_some())
    });
    if matches!(field.ty, DataType::Date | DataType::Timestamp { .. }) {
        let (year, rest) = text.split_at_checked(4)?;
        let limit = if year < YEARS[0] && !has_min {
            Some(YEARS[0])
        } else {
            (year > YEARS[1] && !has_max).then_some(YEARS[1])
        };
        return limit.map(|year| format!("{year}{rest}"));
    }

    let number: f64 = text.parse().ok().filter(|_| field.ty.is_numeric())?;
    let mut limited = if number.is_nan() || number > LARGE && !has_max {
        LARGE
    } else if number < -LARGE && !has_min {
        -LARGE
    } else {
        number
    };

    // Sums of eighths are exact, so they do not depend on their order, not even after `round`.
    if matches!(field.ty, DataType::Float32 | DataType::Float64) && limited.abs() < LARGE {
        limited = if limited > 0.0 {
            (limited * 8.0).ceil() / 8.0
        } else {
            (limited * 8.0).floor() / 8.0
        };
    }
    (limited != number).then(|| limited.to_string())
}

/// The least and the greatest of some numbers, if `@range` limits this side.
fn bounds(field: &Field, mut numbers: Vec<String>) -> Vec<String> {
    let Some(range) = &field.rules.range else {
        return Vec::new();
    };
    let value = |text: &String| text.parse::<f64>().unwrap_or_default();
    numbers.sort_by(|a, b| value(a).total_cmp(&value(b)));
    numbers
        .first()
        .filter(|_| range.min.is_some())
        .into_iter()
        .chain(numbers.last().filter(|_| range.max.is_some()))
        .cloned()
        .collect()
}

/// A constant and its neighboring values, converted to a type.
fn neighbours(constant: &ResolvedToken, ty: &DataType) -> Vec<String> {
    let texts = match (constant, ty) {
        (ResolvedToken::Text(text), DataType::String) => vec![
            text.replace('%', ""),
            text.replace(['%', '_'], "x"),
            text.clone(),
        ],
        (ResolvedToken::Text(text), DataType::Enum(known)) if known.contains(text) => {
            vec![text.clone()]
        }
        // It may be compared with a length.
        (ResolvedToken::Number(number), DataType::String) => match number.parse::<usize>() {
            Ok(length @ 1..=100) => vec!["x".repeat(length), "x".repeat(length + 1)],
            _ => Vec::new(),
        },
        (ResolvedToken::Number(number), ty) if ty.is_numeric() => {
            let near = |number: f64| {
                [number - 1.0, number.floor(), number.ceil(), number + 1.0]
                    .map(|number| number.to_string())
            };
            std::iter::once(number.clone())
                .chain(number.parse().into_iter().flat_map(near))
                .collect()
        }
        (
            ResolvedToken::Text(text),
            DataType::Date | DataType::Time | DataType::Timestamp { .. },
        ) => {
            vec![text.clone()]
        }
        _ => Vec::new(),
    };

    let mut texts: Vec<String> = texts.iter().filter_map(|text| fit(text, ty)).collect();
    let beside = |text: &String| {
        let scale = scale(ty)?;
        let arrow = to_arrow(ty);
        let value = to_integers(&plain::values(&arrow, [Some(text.as_str())]).ok()??.0)
            .ok()?
            .pop()??;
        let step = if ty.is_numeric() { 1 } else { scale.step };
        let near = [value - step, value + step]
            .into_iter()
            .filter(|near| (scale.least..=scale.most).contains(near));
        plain::texts(&from_integers(near.map(Some), &arrow).ok()?).ok()
    };

    texts.extend(
        texts
            .first()
            .and_then(beside)
            .into_iter()
            .flatten()
            .flatten(),
    );
    texts
}

struct SampleMixer<'a> {
    sources: &'a [SyntheticSource],
    hints: SqlHints,
    rng: SampleRng,
}

impl SampleMixer<'_> {
    /// The constants that follow the field in the SQL, and other common edge cases.
    fn special(&self, field: &Field) -> [Vec<SampleCell>; 2] {
        let (mut own, mut others) = (Vec::new(), Vec::new());
        for (near, constant) in &self.hints.constants {
            let list = if near.as_ref() == Some(&field.name) {
                &mut own
            } else {
                &mut others
            };
            list.extend(neighbours(constant, &field.ty).into_iter().map(Some));
        }

        let common: &[&str] = if field.ty.is_numeric() {
            &["0", "0", "1", "-1"]
        } else {
            &["", "ab", " Ab "]
        };
        let mut common: Vec<SampleCell> = common
            .iter()
            .filter_map(|text| fit(text, &field.ty))
            .map(Some)
            .chain([None])
            .collect();
        // The smallest amounts are the ones that get rounded to zero.
        if matches!(field.ty, DataType::Decimal { .. }) {
            common.extend(
                neighbours(&ResolvedToken::Number("0".to_owned()), &field.ty)
                    .pop()
                    .map(Some),
            );
        }

        // Many constants must not make nulls and zeros rare.
        others.extend(
            common
                .iter()
                .cycle()
                .take(others.len().max(common.len()))
                .cloned()
                .collect::<Vec<_>>(),
        );
        [own, others]
    }

    /// Replaces cells with edge cases. `variety` limits the approximate number of distinct values
    /// per column.
    fn vary(&mut self, tables: &mut [TestTable], variety: Option<usize>) {
        for (source, table) in self.sources.iter().zip(tables) {
            let fields = &source.contract.fields;
            for (at, field) in fields.iter().enumerate() {
                if source.is_self_reference(field) {
                    continue;
                }
                let [own, others] = self.special(field);
                let usual: Vec<SampleCell> = table.distinct(at).into_iter().map(Some).collect();
                let alike: Vec<usize> = (0..fields.len())
                    .filter(|other| {
                        *other != at && fields[*other].ty == field.ty && field.ty.is_ordered()
                    })
                    .collect();

                let rng = &mut self.rng;
                let few: Vec<SampleCell> = (0..variety.unwrap_or(0))
                    .filter_map(|_| rng.pick(&usual))
                    .collect();
                source.edit(table, at, |_, row| match rng.below(20) {
                    0..8 if !own.is_empty() => rng.pick(&own),
                    8..11 => rng.pick(&others),
                    // A difference of two fields may be a divisor.
                    11 => rng.pick(&alike).map(|other| row[other].clone()),
                    _ => rng.pick(&few),
                });
            }
        }
    }

    /// Rows for sums and products. In most of them, one number is a constant of the SQL, and the
    /// others are zero or one. In the rest, all numbers are at the bounds of their `@range`.
    /// Returns whether a cell was set.
    fn combine(&mut self, tables: &mut [TestTable]) -> bool {
        let numbers = self.hints.constants.iter().filter_map(|(_, part)| {
            if let ResolvedToken::Number(number) = part {
                Some(number)
            } else {
                None
            }
        });
        let numbers: Vec<&String> = numbers
            .filter(|number| !["0", "1"].contains(&number.as_str()))
            .collect();

        let mut is_changed = false;
        for (source, table) in self.sources.iter().zip(tables) {
            let fields = &source.contract.fields;
            let is_free = |field: &Field| {
                field.ty.is_numeric()
                    && !source.is_self_reference(field)
                    && self.hints.names.contains(&field.name)
            };
            let free: Vec<usize> = (0..fields.len())
                .filter(|at| is_free(&fields[*at]))
                .collect();

            let rng = &mut self.rng;
            let plan = |_| {
                rng.pick(&free)
                    .zip(rng.pick(&numbers))
                    .zip(rng.pick(&[Some("0"), Some("1"), None]).flatten())
            };
            let plans: Vec<_> = (0..table.rows.len()).map(plan).collect();
            for &at in &free {
                let bounds = bounds(&fields[at], table.distinct(at));
                is_changed |= 0 < source.edit(table, at, |row, _| match plans[row] {
                    Some(((chosen, constant), neutral)) => Some(Some(if chosen == at {
                        constant.clone()
                    } else {
                        neutral.to_owned()
                    })),
                    None => rng.pick(&bounds).map(Some),
                });
            }
        }

        is_changed
    }

    /// Gives most rows a match in each source that they are joined with.
    fn join(&mut self, tables: &mut [TestTable]) {
        let sources = self.sources;
        let seed = self.rng.below(usize::from(u16::MAX)) as u64;
        let with = |name: &String| {
            sources
                .iter()
                .enumerate()
                .filter_map(|(number, source)| Some((number, source.position(name)?)))
                .collect::<Vec<_>>()
        };

        // The side with the key keeps its values.
        let rank = |(number, at): (usize, usize)| {
            let contract = &sources[number].contract;
            let keys = contract
                .unique_columns()
                .filter(|key| key.contains(&contract.fields[at].name));
            (keys.map(|key| usize::MAX - key.len()).max(), number)
        };

        for (left, right) in &self.hints.joins {
            for (one, other) in with(left)
                .into_iter()
                .flat_map(|one| with(right).into_iter().map(move |other| (one, other)))
            {
                let (child, parent) = if rank(one) < rank(other) {
                    (one, other)
                } else {
                    (other, one)
                };
                if child.0 == parent.0 && (child.1 == parent.1 || rank(parent).0.is_none()) {
                    continue;
                }
                let refers = |(number, at): (usize, usize)| {
                    sources[number].refers(&sources[number].contract.fields[at])
                };

                let mut copy = |to: (usize, usize), from: (usize, usize)| {
                    let known: Vec<SampleCell> = tables[from.0]
                        .rows
                        .iter()
                        .map(|row| row[from.1].clone())
                        .collect();
                    sources[to.0].edit(&mut tables[to.0], to.1, |row, _| {
                        // The partner depends only on the two sources, so it is the same for all
                        // columns of a join.
                        let hash =
                            derive(derive(derive(seed, to.0 as u64), from.0 as u64), row as u64);
                        let among = if index(derive(hash, 1), 2) == 0 {
                            known.len().min(FEW)
                        } else {
                            known.len()
                        };
                        known
                            .get(index(hash, among))
                            .filter(|cell| cell.is_some() && index(derive(hash, 2), 5) > 0)
                            .cloned()
                    })
                };
                // The contract of the child may reject the values of the parent.
                if !refers(child) && copy(child, parent) <= FEW && !refers(parent) {
                    copy(parent, child);
                }
            }
        }
    }
}
