//! Matches the differing rows of two tables by their key, with a sort-merge join.

use super::columns::SharedColumn;
use super::scan::ColumnValues;
use super::tables::TableComparison;
use crate::table::texts;
use crate::view::HIDDEN;
use arrow::error::ArrowError;
use arrow::row::Rows;
use runi_model::data_diff::{CellSample, ColumnDiff, RowChange, RowSample, TableDiff};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The maximum length of a value in a sample.
const MAX_SAMPLE_CHARS: usize = 60;

/// A row of one table.
type RowRef<'a> = (&'a ColumnValues, usize);

pub(super) struct RowMatcher<'a> {
    columns: &'a [SharedColumn],
    comparison: &'a TableComparison,
    /// The positions of the key columns. Empty without a key.
    key: Vec<usize>,
    /// The columns in which matching rows are equal: the key, or else all but the floats.
    group: Vec<usize>,
    rows: BTreeMap<RowChange, u64>,
    /// The number of rows that are equal only within the tolerance.
    approximate_rows: u64,
    /// The number of changed cells, by the position of their column.
    cells: BTreeMap<usize, u64>,
    samples: Vec<RowSample>,
}

impl<'a> RowMatcher<'a> {
    pub(super) fn new(
        columns: &'a [SharedColumn],
        key: Vec<usize>,
        comparison: &'a TableComparison,
    ) -> Self {
        let exact = columns.iter().enumerate();
        let exact = exact.filter_map(|(position, it)| it.tolerance.is_none().then_some(position));

        Self {
            columns,
            comparison,
            group: if key.is_empty() {
                exact.collect()
            } else {
                key.clone()
            },
            key,
            rows: BTreeMap::new(),
            approximate_rows: 0,
            cells: BTreeMap::new(),
            samples: Vec::new(),
        }
    }

    pub(super) fn group(&self) -> &[usize] {
        &self.group
    }

    /// Matches rows that only the old table has with rows that only the new one has. A call must
    /// have all such rows of a [group](Self::group).
    pub(super) fn add(
        &mut self,
        before: &ColumnValues,
        after: &ColumnValues,
    ) -> Result<(), ArrowError> {
        let (old, new) = (self.sort(before)?, self.sort(after)?);
        let mut old_rows = old.order.iter().copied().peekable();
        let mut new_rows = new.order.iter().copied().peekable();

        while let (Some(&left), Some(&right)) = (old_rows.peek(), new_rows.peek()) {
            let mut order = old
                .groups
                .row(left)
                .data()
                .cmp(new.groups.row(right).data());
            if order.is_eq() && !self.pair((before, left), (after, right)) {
                order = old.whole.row(left).data().cmp(new.whole.row(right).data());
            }

            match order {
                Ordering::Less => self.record(RowChange::Removed, Some((before, left)), None, &[]),
                Ordering::Greater => self.record(RowChange::Added, None, Some((after, right)), &[]),
                Ordering::Equal => {}
            }
            old_rows.next_if(|_| order.is_le());
            new_rows.next_if(|_| order.is_ge());
        }

        for row in old_rows {
            self.record(RowChange::Removed, Some((before, row)), None, &[]);
        }
        for row in new_rows {
            self.record(RowChange::Added, None, Some((after, row)), &[]);
        }
        Ok(())
    }

    pub(super) fn finish(mut self, diff: &mut TableDiff) {
        let count = |change| self.rows.get(&change).copied().unwrap_or(0);
        diff.added_rows = count(RowChange::Added);
        diff.removed_rows = count(RowChange::Removed);
        diff.changed_rows = count(RowChange::Changed);
        diff.approximate_rows = self.approximate_rows;
        if diff.differing_rows() == 0 {
            diff.is_key_inferred = false;
            return;
        }

        let name = |position: &usize| Some(self.columns.get(*position)?.name.clone());
        let column = |(position, rows): (&usize, &u64)| {
            Some(ColumnDiff {
                name: name(position)?,
                changed_rows: *rows,
            })
        };
        diff.key = self.key.iter().filter_map(name).collect();
        diff.changed_columns = self.cells.iter().filter_map(column).collect();

        self.samples.sort_by_key(|sample| sample.change);
        diff.samples = self.samples;
    }

    fn sort(&self, values: &ColumnValues) -> Result<SortedRows, ArrowError> {
        let others = (0..self.columns.len()).filter(|position| !self.group.contains(position));
        let positions: Vec<usize> = self.group.iter().copied().chain(others).collect();
        let whole = values.encode(&positions)?;

        let mut order: Vec<usize> = (0..values.rows).collect();
        order.sort_unstable_by_key(|row| whole.row(*row));
        Ok(SortedRows {
            groups: values.encode(&self.group)?,
            whole,
            order,
        })
    }

    /// Counts the differences between two rows of one group. Returns `false` if they are unrelated,
    /// because they differ and have no key.
    fn pair(&mut self, before: RowRef<'_>, after: RowRef<'_>) -> bool {
        let values = before.0.columns.iter().zip(&after.0.columns);
        let changed: Vec<usize> = (self.columns.iter().zip(values).enumerate())
            .filter(|(_, (column, (old, new)))| !column.is_equal((old, before.1), (new, after.1)))
            .map(|(position, _)| position)
            .collect();
        // Identical rows have already been canceled by their hashes.
        if changed.is_empty() {
            self.approximate_rows += 1;
            return true;
        }
        if self.key.is_empty() {
            return false;
        }

        for position in &changed {
            *self.cells.entry(*position).or_default() += 1;
        }
        self.record(RowChange::Changed, Some(before), Some(after), &changed);
        true
    }

    /// Counts a row, and keeps it if samples are missing. `changed` are the positions of the cells
    /// that differ in a changed row.
    fn record(
        &mut self,
        change: RowChange,
        before: Option<RowRef<'_>>,
        after: Option<RowRef<'_>>,
        changed: &[usize],
    ) {
        *self.rows.entry(change).or_default() += 1;

        let kept = self.samples.iter().filter(|it| it.change == change);
        if kept.count() >= self.comparison.samples {
            return;
        }

        // `*** → ***` says no more than the counts of the changed columns.
        let mut changed_columns = changed.iter().filter_map(|it| self.columns.get(*it));
        if change == RowChange::Changed
            && changed_columns.all(|column| self.comparison.hidden.contains(&column.name))
        {
            return;
        }

        let others = (0..self.columns.len())
            .filter(|position| !self.key.contains(position))
            .filter(|position| change != RowChange::Changed || changed.contains(position));
        let cell = |position: usize| {
            let column = self.columns.get(position)?.name.clone();
            let is_hidden = self.comparison.hidden.contains(&column);
            let text = |row: RowRef<'_>| match is_hidden {
                true => Some(HIDDEN.to_owned()),
                false => sample_text(row, position),
            };

            Some(CellSample {
                column,
                is_key: self.key.contains(&position),
                before: before.and_then(text),
                after: after.and_then(text),
            })
        };

        let cells = self
            .key
            .iter()
            .copied()
            .chain(others)
            .filter_map(cell)
            .collect();
        self.samples.push(RowSample { change, cells });
    }
}

struct SortedRows {
    /// The encoded columns of the group.
    groups: Rows,
    /// All encoded columns, starting with those of the group.
    whole: Rows,
    /// The row numbers, sorted by `whole`.
    order: Vec<usize>,
}

fn sample_text((values, row): RowRef<'_>, position: usize) -> Option<String> {
    let cell = values.columns.get(position)?.slice(row, 1);
    let text = texts(&cell).ok()?.pop()??;

    let mut short: String = text.chars().take(MAX_SAMPLE_CHARS).collect();
    if short.len() < text.len() {
        short.push('…');
    }
    Some(short)
}
