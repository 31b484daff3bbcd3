//! Generates unique keys without storing them: the row number determines the key values.

use super::column::{CellRequest, ColumnGenerator, ValueSource};
use super::domain::ValuePick;
use super::random::{below, derive};
use super::{Result, problems};
use rayon::prelude::*;
use runi_lang::check::ContractEntry;
use runi_model::contract::Contract;

/// How many values are checked at a time.
const CHUNK: u64 = 4096;
/// The number of consecutive invalid values after which a field counts as exhausted.
const MAX_GAP: u64 = 1 << 16;
/// How many rows share the first field of a composite key, if the other fields allow it.
const SHARED: u64 = 3;
/// How many values the other fields use at least, if they have them.
const VARIETY: u64 = 32;
/// The number of attempts before a multi-field rule may change a key, so that identifiers usually
/// stay in order.
const ATTEMPTS_BEFORE_SPARES: u64 = 8;

/// Assigns distinct values of a field to rows, or the field's part of distinct composite keys.
pub(super) struct DistinctValues {
    /// How many valid values are used.
    pub values: u64,
    /// For each invalid value among them, the number of valid ones before it.
    gaps: Vec<u64>,
    /// How many further sets of values there are, for rows that a rule has rejected.
    spare_sets: u64,
    /// The field is the digit `row / stride % base` of the row's number.
    stride: u64,
    base: u64,
    /// For all but the first field of a key: how many rows share the first field.
    shared: Option<u64>,
}

impl DistinctValues {
    /// Finds up to `wanted` valid values. The first ones do not depend on how many are wanted.
    pub(super) fn new(column: &ColumnGenerator, wanted: u64) -> Result<Self> {
        let (count, mut gaps) = (column.count(), Vec::new());
        let mut values = if column.is_exact {
            wanted.min(count)
        } else {
            0
        };
        let (mut checked, mut gap) = (values, 0);
        let max_gap = MAX_GAP
            + column
                .learned
                .as_ref()
                .map_or(0, |learned| learned.real_values());

        while values < wanted && checked < count && gap < max_gap {
            let end = count.min(checked + (wanted - values).max(gap).clamp(64, 64 * CHUNK));
            let starts: Vec<u64> = (checked..end).step_by(CHUNK as usize).collect();
            let check = |start: &u64| {
                column.accepts(
                    &column.pick(
                        &(*start..end.min(start + CHUNK))
                            .map(ValuePick::Nth)
                            .collect::<Vec<_>>(),
                    )?,
                )
            };
            for valid in starts
                .par_iter()
                .map(check)
                .collect::<Result<Vec<_>>>()?
                .into_iter()
                .flatten()
            {
                if values == wanted {
                    break;
                } else if valid {
                    (values, gap) = (values + 1, 0);
                } else {
                    gaps.push(values);
                    gap += 1;
                }
            }
            checked = end;
        }

        if values == 0 {
            return Err(column.stuck(0));
        }

        let is_own = matches!(column.source, ValueSource::Own(_));
        let spare_sets = if is_own {
            (count - values - gaps.len() as u64) / values
        } else {
            0
        };
        Ok(Self {
            values,
            gaps,
            spare_sets,
            stride: 1,
            base: values,
            shared: None,
        })
    }

    /// How many values of the field are used or skipped.
    pub(super) fn end(&self) -> u64 {
        self.values + self.gaps.len() as u64
    }

    /// The number for [`ValuePick::Nth`].
    pub(super) fn number(&self, cell: CellRequest) -> u64 {
        let mut digit = cell.row / self.stride % self.base;
        if let Some(shared) = self.shared {
            let first = cell.row / shared;
            digit = (digit + below(derive(self.stride, first), first + 1)) % self.values;
        }
        match (cell.attempt.saturating_sub(ATTEMPTS_BEFORE_SPARES) % (self.spare_sets + 1))
            .checked_sub(1)
        {
            None => digit + self.gaps.partition_point(|before| *before <= digit) as u64,
            Some(set) => {
                self.end()
                    + set * self.values
                    + (digit + below(derive(0, set), self.values)) % self.values
            }
        }
    }
}

/// Makes all keys unique for `rows` rows. `is_tied` marks the fields that rules link to other
/// fields.
pub(super) fn assign(
    entry: &ContractEntry,
    contract: &Contract,
    columns: &mut [ColumnGenerator],
    rows: u64,
    is_tied: &[bool],
) -> Result<()> {
    let mut keys: Vec<&[String]> = contract.unique_columns().collect();
    keys.sort_by_key(|key| key.len());

    let is_enough = |column: &ColumnGenerator| {
        column
            .distinct
            .as_ref()
            .is_some_and(|distinct| distinct.values >= rows)
    };
    let mut unique: Vec<Vec<usize>> = (0..columns.len())
        .filter(|at| is_enough(&columns[*at]))
        .map(|at| vec![at])
        .collect();

    for key in keys {
        let mut fields: Vec<usize> = (0..columns.len())
            .filter(|at| key.contains(&columns[*at].name))
            .collect();
        if unique
            .iter()
            .any(|known| known.iter().all(|at| fields.contains(at)))
        {
            continue;
        }

        let taken = fields
            .iter()
            .filter_map(|at| columns[*at].distinct.as_ref())
            .map(|distinct| distinct.values)
            .max();
        fields.retain(|at| columns[*at].distinct.is_none());
        fields.sort_by_key(|at| {
            (
                is_tied[*at],
                matches!(columns[*at].source, ValueSource::Own(_)),
                std::cmp::Reverse(columns[*at].count()),
            )
        });

        let mut plan = digits(columns, &fields, rows, true)?;
        if plan.1 < rows {
            plan = digits(columns, &fields, rows, false)?;
        }
        if plan.1 < rows {
            return Err(problems::too_few(
                entry,
                key,
                plan.1.max(taken.unwrap_or(0)),
                rows,
            ));
        }

        unique.push(fields.iter().copied().take(plan.0.len()).collect());
        for (at, distinct) in fields.into_iter().zip(plan.0) {
            columns[at].distinct = Some(distinct);
        }
    }
    Ok(())
}

/// Splits the row number into mixed-radix digits, one for each of the leading `fields`. Also
/// returns the number of distinct combinations.
fn digits(
    columns: &[ColumnGenerator],
    fields: &[usize],
    rows: u64,
    share: bool,
) -> Result<(Vec<DistinctValues>, u64)> {
    let Some((first, others)) = fields.split_first() else {
        return Ok((Vec::new(), 0));
    };

    let wanted = match &columns[*first].source {
        _ if !share || others.is_empty() => rows,
        ValueSource::Reference { rows: targets, .. } => rows.div_ceil(SHARED).min(*targets),
        ValueSource::Own(_) => rows.div_ceil(SHARED),
    };
    let first = DistinctValues::new(&columns[*first], wanted)?;

    let (mut digits, mut shared) = (Vec::new(), 1_u64);
    for other in others {
        let needed = rows.div_ceil(first.values.saturating_mul(shared));
        if needed > 1 {
            let digit = DistinctValues::new(&columns[*other], needed.max(VARIETY))?;
            let base = digit.values.min(needed);
            digits.push(DistinctValues {
                stride: shared,
                base,
                ..digit
            });
            shared *= base;
        }
    }

    let combinations = first.values.saturating_mul(shared);
    let others = digits.into_iter().map(|digit| DistinctValues {
        shared: Some(shared),
        ..digit
    });
    Ok((
        std::iter::once(DistinctValues {
            stride: shared,
            ..first
        })
        .chain(others)
        .collect(),
        combinations,
    ))
}
