//! What is known about the rows of a relation in each batch.

use runi_model::diagnostic::TextRange;
use runi_model::sql::UnboundedReason;
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a value: a copy of a column has the same ID, and a computed column has a new one. IDs
/// increase in the order of the operators, and also number cross-batch operators and losses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ValueId(pub(super) usize);

/// The rows of a view or an operator. Sources and views are identified by their index.
#[derive(Debug, Clone, Default)]
pub(super) struct RelationFlow {
    pub(super) columns: Vec<ColumnFlow>,
    /// The sources of which each batch sees only a part. Without any, this is a lookup table.
    pub(super) increments: BTreeSet<usize>,
    /// The sources whose rows outside of the current interval can affect the relation.
    pub(super) unconfined: BTreeSet<usize>,
    /// The source columns that a filter has compared with a bound of the interval.
    pub(super) bounded: BTreeSet<ValueId>,
    /// Those of them that have confined their source.
    pub(super) confining: BTreeSet<ValueId>,
    /// The sources of which any row after the current interval can affect the relation.
    pub(super) open_ended: BTreeSet<usize>,
    /// For each source whose rows a filter has cut off, how many later intervals remain.
    pub(super) lookahead: BTreeMap<usize, u16>,
    /// The source columns of all conditions that use a bound of the interval in any way.
    pub(super) selecting: BTreeSet<ValueId>,
    /// The source, if this is a second stream that has not been joined yet.
    pub(super) partner: Option<usize>,
    /// Whether it depends on a source with `type=previous`.
    pub(super) reads_previous: bool,
    pub(super) cross_batch: BTreeMap<ValueId, CrossBatchOperator>,
    pub(super) losses: BTreeMap<ValueId, RowLoss>,
    /// The source columns of the conditions of outer joins, which choose partners but drop no row.
    pub(super) matched_by: BTreeSet<ValueId>,
    /// Whether a join has mixed batches of several sources, so that no source key identifies a row.
    pub(super) is_mixed: bool,
    pub(super) is_unnested: bool,
    /// The last operator that can give several rows the same key, as a noun phrase.
    pub(super) duplicates_from: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct ColumnFlow {
    pub(super) id: ValueId,
    /// The source columns that it is computed from.
    pub(super) reads: BTreeSet<ValueId>,
    /// Whether the value for the same source row can differ between runs, because it depends on the
    /// clock, a variable, the interval, the previous output or the other rows of the batch.
    pub(super) varies: bool,
    /// Whether it is computed from nothing but volatile functions, such as `now()`.
    pub(super) is_volatile: bool,
    /// Whether an update of a source row can change the value. Keys and constants stay the same.
    pub(super) is_mutable: bool,
    /// The columns of earlier views that have the same value, by view.
    pub(super) copies: BTreeMap<usize, ColumnCopy>,
    pub(super) position: IntervalPosition,
    /// The sources that are confined to the interval if a filter confines this column.
    pub(super) confines: BTreeSet<usize>,
    /// The sources that are no longer open-ended if a filter gives this column an upper bound.
    pub(super) cuts_off: BTreeSet<usize>,
    /// The columns of earlier views that are in the same interval as this one, by view.
    pub(super) same_interval: BTreeMap<usize, String>,
}

/// The row of an outer query, while a subquery or the right side of a join is traced.
#[derive(Debug)]
pub(super) struct OuterRow {
    pub(super) columns: Vec<ColumnFlow>,
    /// The columns that have been read so far, of this row and of those around it.
    pub(super) read: Vec<ColumnFlow>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ColumnCopy {
    pub(super) name: String,
    pub(super) id: ValueId,
    /// The column by which a later filter selects the view's rows of the current interval.
    pub(super) interval_column: Option<String>,
}

/// Where the values of a column are, relative to the current interval.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum IntervalPosition {
    #[default]
    Unknown,
    NotBeforeStart,
    BeforeEnd,
    /// No other interval has these values.
    Within,
    /// They are the start of a longer period, so neighboring intervals share them.
    Coarser,
}

impl IntervalPosition {
    /// The position after a filter that guarantees `bound`.
    pub(super) fn and(self, bound: Self) -> Self {
        match (self, bound) {
            (Self::Within, _)
            | (Self::NotBeforeStart, Self::BeforeEnd)
            | (Self::BeforeEnd, Self::NotBeforeStart) => Self::Within,
            _ => bound,
        }
    }
}

/// An operator whose results for several batches differ from its result for all rows.
#[derive(Debug, Clone)]
pub(super) struct CrossBatchOperator {
    pub(super) range: TextRange,
    pub(super) reason: UnboundedReason,
    pub(super) remedy: Remedy,
    /// For an aggregate or a window function, the source columns that its keys are computed from.
    pub(super) grouped_by: Option<BTreeSet<ValueId>>,
}

/// The kind of sink that makes up for a [`CrossBatchOperator`].
#[derive(Debug, Clone)]
pub(super) enum Remedy {
    None,
    /// Batches can repeat rows, which any upsert collapses.
    Upsert,
    /// Each partition is numbered from its latest row. If a filter keeps only the first, an upsert by
    /// the same keys completes the deduplication.
    KeepLatest {
        keys: BTreeSet<ValueId>,
        order: ValueId,
        is_filtered: bool,
    },
}

/// An operator that can drop rows.
#[derive(Debug, Clone)]
pub(super) struct RowLoss {
    /// The view that has the operator.
    pub(super) view: usize,
    pub(super) kind: LossKind,
    /// The source columns that decide.
    pub(super) reads: BTreeSet<ValueId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LossKind {
    /// The dropped rows do not belong in the output.
    Filter,
    Quarantine,
    /// The condition varies between runs. It selects the batch, and says nothing about other rows.
    Selection,
}

impl ColumnFlow {
    /// Makes the value depend on `columns` too.
    pub(super) fn depend_on(&mut self, columns: &[Self]) {
        for column in columns {
            self.reads.extend(&column.reads);
            self.varies |= column.varies;
            self.is_mutable |= column.is_mutable;
        }
    }

    /// Takes over the interval of `time`, of which this column is a cast or a truncation.
    pub(super) fn inherit_interval(&mut self, time: &Self) {
        self.position = time.position;
        self.confines.clone_from(&time.confines);
        self.cuts_off.clone_from(&time.cuts_off);
        self.same_interval = time.interval_columns();
    }

    fn interval_columns(&self) -> BTreeMap<usize, String> {
        let mut columns = self.same_interval.clone();
        let copies = self.copies.iter();
        columns.extend(copies.map(|(view, copy)| (*view, copy.name.clone())));
        columns
    }
}

impl RelationFlow {
    pub(super) fn is_incremental(&self) -> bool {
        !self.increments.is_empty()
    }

    /// Whether runs that read the same source rows can see different rows here.
    pub(super) fn varies(&self) -> bool {
        let mut losses = self.losses.values();
        self.reads_previous || losses.any(|loss| loss.kind == LossKind::Selection)
    }

    /// Makes these rows depend on those of `other`. Columns and losses are left to the caller.
    pub(super) fn depend_on(&mut self, other: &Self) {
        self.increments.extend(&other.increments);
        self.unconfined.extend(&other.unconfined);
        self.bounded.extend(&other.bounded);
        self.confining.extend(&other.confining);
        self.open_ended.extend(&other.open_ended);
        self.selecting.extend(&other.selecting);
        self.matched_by.extend(&other.matched_by);
        for (source, intervals) in &other.lookahead {
            self.look_ahead(*source, *intervals);
        }
        self.reads_previous |= other.reads_previous;
        self.is_mixed |= other.is_mixed;
        self.is_unnested |= other.is_unnested;
        for (id, operator) in &other.cross_batch {
            self.cross_batch
                .entry(*id)
                .or_insert_with(|| operator.clone());
        }
    }

    /// Records that no filter of these columns can confine `sources` any more.
    pub(super) fn stop_confining(&mut self, sources: &BTreeSet<usize>) {
        for column in &mut self.columns {
            column.confines.retain(|source| !sources.contains(source));
        }
    }

    /// Records that no filter of these columns can cut off the later rows of `sources` any more.
    pub(super) fn stop_cutting_off(&mut self, sources: &BTreeSet<usize>) {
        for column in &mut self.columns {
            column.cuts_off.retain(|source| !sources.contains(source));
        }
    }

    /// Records that `time` is in no later interval than the one this many `intervals` ahead.
    pub(super) fn cut_off(&mut self, time: &ColumnFlow, intervals: u16) {
        for source in &time.cuts_off {
            if self.open_ended.remove(source) {
                self.bounded.extend(&time.reads);
                self.look_ahead(*source, intervals);
            }
        }
    }

    fn look_ahead(&mut self, source: usize, intervals: u16) {
        let known = self.lookahead.entry(source).or_default();
        *known = intervals.max(*known);
    }

    /// Records an operator that combines rows, so that a later filter cannot be applied before it.
    pub(super) fn combine_rows(&mut self) {
        for column in &mut self.columns {
            column.confines.clear();
            column.cuts_off.clear();
        }
    }

    /// Records that only the rows whose `time` is within the interval remain.
    pub(super) fn confine(&mut self, time: &ColumnFlow) {
        self.unconfined
            .retain(|source| !time.confines.contains(source));
        if !time.confines.is_empty() {
            self.confining.extend(&time.reads);
        }
        self.increments.extend(&time.confines);
        self.stop_confining(&time.confines);

        // The other rows of earlier views are not part of the batch.
        let interval_columns = time.interval_columns();
        for column in &mut self.columns {
            column.copies.retain(|view, copy| {
                interval_columns.get(view).is_some_and(|name| {
                    *copy.interval_column.get_or_insert_with(|| name.clone()) == *name
                })
            });
        }
    }

    /// Records that the rows only add values to those of another relation, so that their keys are
    /// never retracted.
    pub(super) fn use_as_lookup(&mut self, is_partial: bool) {
        let varies = is_partial || self.varies();
        for column in &mut self.columns {
            column.varies |= varies;
            column.copies.clear();
        }
        self.losses.clear();
    }
}

pub(super) fn ids(columns: &[ColumnFlow]) -> BTreeSet<ValueId> {
    columns.iter().map(|column| column.id).collect()
}

/// The source columns that any of `columns` is computed from.
pub(super) fn reads(columns: &[ColumnFlow]) -> BTreeSet<ValueId> {
    let all = columns.iter().flat_map(|column| &column.reads);
    all.copied().collect()
}
