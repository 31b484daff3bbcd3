//! Traces the operators of an outline, except for joins.

use super::flow::{
    ColumnFlow, CrossBatchOperator, IntervalPosition, LossKind, OuterRow, RelationFlow, Remedy,
    RowLoss, ValueId, ids, reads,
};
use super::joins::unbounded_join_error;
use super::{Batching, IncrementAnalysis};
use runi_model::interval::IntervalUnit;
use runi_model::lookup::position;
use runi_model::sql::{JoinOutline, RelationOutline, Term, UnboundedReason, WindowOutline};
use std::collections::BTreeSet;

/// The form that works for any operator.
pub(super) const SPLIT_HELP: &str =
    "append or merge the new rows to a table, and do this in a scenario that reads all of it";

impl IncrementAnalysis<'_, '_, '_> {
    /// `None` if a view that it reads has errors.
    pub(super) fn relation(&mut self, outline: &RelationOutline) -> Option<RelationFlow> {
        Some(match outline {
            RelationOutline::View(name, columns) => self.scan(name, columns)?,
            RelationOutline::Values(terms) => self.project(RelationFlow::default(), terms)?,
            RelationOutline::Project(input, terms) => {
                let flow = self.input(input)?;
                self.project(flow, terms)?
            }
            RelationOutline::Filter(input, condition) => match &**input {
                RelationOutline::Join(left, JoinOutline::Inner, right, on) => {
                    let conditions = [on.conjuncts(), condition.conjuncts()].concat();
                    self.join(left, JoinOutline::Inner, right, &conditions)?
                }
                input => {
                    let mut flow = self.input(input)?;
                    self.filter(&mut flow, condition)?;
                    flow
                }
            },
            RelationOutline::Group(input, keys, aggregates) => {
                self.group(input, keys, aggregates)?
            }
            RelationOutline::Window(input, calls) => self.window(input, calls)?,
            RelationOutline::Join(left, kind, right, on) => {
                self.join(left, *kind, right, &on.conjuncts())?
            }
            RelationOutline::Union(parts) => self.union(parts)?,
            RelationOutline::Distinct(input) => self.distinct(input)?,
            RelationOutline::Unnest(input, terms) => self.unnest(input, terms)?,
            RelationOutline::Limit(input) => self.limit(input)?,
        })
    }

    /// The input of an operator other than a join, which is the only one to accept a second stream.
    pub(super) fn input(&mut self, outline: &RelationOutline) -> Option<RelationFlow> {
        let mut flow = self.relation(outline)?;
        if let Some(source) = flow.partner.take() {
            let reason = unbounded_join_error(self.view_name(source));
            self.add_cross_batch(&mut flow, reason, Remedy::None);
        }
        Some(flow)
    }

    /// Traces a subquery or the right side of a join, which can read `columns`. Also returns the outer
    /// columns that it reads.
    pub(super) fn correlated(
        &mut self,
        outline: &RelationOutline,
        columns: &[ColumnFlow],
    ) -> Option<(RelationFlow, Vec<ColumnFlow>)> {
        self.outer_rows.push(OuterRow {
            columns: columns.to_vec(),
            read: Vec::new(),
        });
        let flow = self.relation(outline);
        let row = self.outer_rows.pop()?;
        Some((flow?, row.read))
    }

    /// The column of a [`Term::Outer`]. All relations up to its query then depend on it.
    fn read_outer(&mut self, depth: usize, index: usize) -> Option<ColumnFlow> {
        let at = self.outer_rows.len().checked_sub(depth + 1)?;
        let column = self.outer_rows.get(at)?.columns.get(index)?.clone();
        for row in self.outer_rows.iter_mut().skip(at) {
            row.read.push(column.clone());
        }
        Some(column)
    }

    fn scan(&self, name: &str, columns: &[String]) -> Option<RelationFlow> {
        let view = *self.step.views.get(name)?;
        let (flow, cols) = (self.flow(view)?, &self.checker.views.get(view)?.cols);
        let column = |name: &String| {
            let name = self.step.columns.get(name).unwrap_or(name);
            let at = position(cols, |col| col.column.name == *name)?;
            flow.columns.get(at).cloned()
        };

        Some(RelationFlow {
            columns: columns.iter().map(column).collect::<Option<_>>()?,
            ..flow.clone()
        })
    }

    fn project(&mut self, mut flow: RelationFlow, terms: &[Term]) -> Option<RelationFlow> {
        flow.columns = self.values(&mut flow, terms)?;
        Some(flow)
    }

    /// Evaluates terms over the rows of `flow`, which then depends on their subqueries.
    pub(super) fn values<'t>(
        &mut self,
        flow: &mut RelationFlow,
        terms: impl IntoIterator<Item = &'t Term>,
    ) -> Option<Vec<ColumnFlow>> {
        let terms: Vec<&Term> = terms.into_iter().collect();
        let mut open = terms.clone();
        // What the value of any of the subqueries depends on.
        let mut subqueries = ColumnFlow {
            is_mutable: true,
            ..ColumnFlow::default()
        };
        while let Some(term) = open.pop() {
            open.extend(term.operands());
            let Term::Subquery(outline) = term else {
                continue;
            };

            let (subquery, outer) = self.correlated(outline, &flow.columns)?;
            if subquery.is_incremental() {
                let stream_help = "write a join that compares `window_start` with `=`";
                let reason = self.needs_all_rows("this subquery", stream_help);
                self.add_cross_batch(flow, reason, Remedy::None);
            }
            subqueries.depend_on(&outer);
            subqueries.varies |= subquery.is_incremental()
                || subquery.varies()
                || subquery.columns.iter().any(|column| column.varies);
            flow.stop_confining(&subquery.unconfined);
            flow.stop_cutting_off(&subquery.open_ended);
            flow.depend_on(&subquery);
        }

        let values = terms
            .into_iter()
            .map(|term| self.evaluate(&flow.columns, term, &subqueries));
        Some(values.collect())
    }

    fn evaluate(
        &mut self,
        columns: &[ColumnFlow],
        term: &Term,
        subqueries: &ColumnFlow,
    ) -> ColumnFlow {
        if let Term::Column(at) = term
            && let Some(column) = columns.get(*at)
        {
            return column.clone();
        }

        let operands: Vec<ColumnFlow> = term
            .operands()
            .into_iter()
            .map(|operand| self.evaluate(columns, operand, subqueries))
            .collect();
        let mut value = self.computed(&operands);

        match (term, operands.first()) {
            (Term::Start | Term::End, _) => {
                value.varies = true;
                value.position = IntervalPosition::Within;
            }
            // With a checkpoint, no condition has to select the batch.
            (Term::Volatile, _) => {
                value.varies = self.batching != Batching::Checkpoint;
                value.is_volatile = true;
            }
            (Term::Other(_), _) => value.varies |= self.step.reads_variable,
            (Term::Subquery(_), _) => value.depend_on(std::slice::from_ref(subqueries)),
            (Term::Outer { depth, index }, _) => {
                value.depend_on(self.read_outer(*depth, *index).as_slice());
            }
            // A test for null does not choose between the values of a key.
            (Term::NullTest(_), _) => value.reads.clear(),
            (Term::Shifted(_, 0), Some(time)) => value.inherit_interval(time),
            (Term::Truncated(_, unit), Some(time)) if self.fits_interval(*unit) => {
                value.inherit_interval(time);
            }
            (Term::Truncated(..), Some(time))
                if matches!(
                    time.position,
                    IntervalPosition::Within | IntervalPosition::Coarser
                ) =>
            {
                value.position = IntervalPosition::Coarser;
            }
            _ => {}
        }
        value
    }

    /// A new value that is a function of `operands`.
    pub(super) fn computed(&mut self, operands: &[ColumnFlow]) -> ColumnFlow {
        ColumnFlow {
            id: self.next_id(),
            reads: reads(operands),
            varies: operands.iter().any(|operand| operand.varies),
            is_volatile: !operands.is_empty() && operands.iter().all(|it| it.is_volatile),
            is_mutable: operands.iter().any(|operand| operand.is_mutable),
            ..ColumnFlow::default()
        }
    }

    /// Whether each period of this length is part of one interval.
    fn fits_interval(&self, period: IntervalUnit) -> bool {
        matches!(self.batching, Batching::Interval(unit) if period <= unit)
    }

    pub(super) fn filter(&mut self, flow: &mut RelationFlow, condition: &Term) -> Option<()> {
        let conditions = condition.conjuncts();
        let confined = self.apply_bounds(flow, &conditions, 0);
        self.drop_rows(flow, &conditions, &confined)
    }

    /// Applies the comparisons with `$start` and `$end` to the columns of `flow`, which start at
    /// `offset`. Returns the positions of those that are now confined to the interval.
    pub(super) fn apply_bounds(
        &mut self,
        flow: &mut RelationFlow,
        conditions: &[&Term],
        offset: usize,
    ) -> BTreeSet<usize> {
        self.apply_upper_bounds(flow, conditions, offset);

        let mut confined = BTreeSet::new();
        for (at, bound) in conditions.iter().filter_map(|term| self.bound(term)) {
            let column = at.checked_sub(offset);
            let Some(column) = column.and_then(|at| flow.columns.get_mut(at)) else {
                continue;
            };

            flow.bounded.extend(&column.reads);
            column.position = column.position.and(bound);
            if column.position == IntervalPosition::Within {
                let time = column.clone();
                flow.confine(&time);
                confined.insert(at);
            }
        }
        confined
    }

    /// The column that a condition compares with a bound of the interval, and what it guarantees.
    fn bound(&self, condition: &Term) -> Option<(usize, IntervalPosition)> {
        let (time, position) = match (condition, condition.operands().as_slice()) {
            (Term::Equal(..), &[time, Term::Start] | &[Term::Start, time]) => {
                (time, IntervalPosition::Within)
            }
            (Term::Less(..) | Term::LessOrEqual(..), &[Term::Start, time]) => {
                (time, IntervalPosition::NotBeforeStart)
            }
            (Term::Less(..), &[time, Term::End])
            | (Term::LessOrEqual(..), &[time, Term::Start]) => (time, IntervalPosition::BeforeEnd),
            _ => return None,
        };

        Some((self.time_column(time)?, position))
    }

    /// The column that is in the same interval as `time`.
    pub(super) fn time_column(&self, mut time: &Term) -> Option<usize> {
        loop {
            time = match time {
                Term::Column(at) => return Some(*at),
                Term::Shifted(inner, 0) => &**inner,
                Term::Truncated(inner, unit) if self.fits_interval(*unit) => &**inner,
                _ => return None,
            };
        }
    }

    /// Records the losses of `conditions`, except for the bounds of the `confined` columns.
    pub(super) fn drop_rows(
        &mut self,
        flow: &mut RelationFlow,
        conditions: &[&Term],
        confined: &BTreeSet<usize>,
    ) -> Option<()> {
        for condition in conditions {
            let is_bound = self
                .bound(condition)
                .is_some_and(|(at, _)| confined.contains(&at));
            if is_bound || keep_latest(flow, condition) {
                continue;
            }

            let values = self.values(flow, [*condition])?;
            self.add_loss(flow, LossKind::Filter, &values);
        }
        Some(())
    }

    /// Records an operator that drops rows, depending on `values`.
    pub(super) fn add_loss(
        &mut self,
        flow: &mut RelationFlow,
        kind: LossKind,
        values: &[ColumnFlow],
    ) {
        let varies = values.iter().any(|value| value.varies);
        let loss = RowLoss {
            view: self.step.view,
            kind: if varies { LossKind::Selection } else { kind },
            reads: reads(values),
        };
        flow.losses.insert(self.next_id(), loss);
    }

    pub(super) fn add_cross_batch(
        &mut self,
        flow: &mut RelationFlow,
        reason: UnboundedReason,
        remedy: Remedy,
    ) {
        let operator = self.cross_batch_operator(reason, remedy, None);
        flow.cross_batch.insert(self.next_id(), operator);
    }

    fn cross_batch_operator(
        &self,
        reason: UnboundedReason,
        remedy: Remedy,
        grouped_by: Option<BTreeSet<ValueId>>,
    ) -> CrossBatchOperator {
        CrossBatchOperator {
            range: self.step.range,
            reason,
            remedy,
            grouped_by,
        }
    }

    /// Why the operator `what` cannot be computed batch by batch.
    pub(super) fn needs_all_rows(&self, what: &str, stream_help: &str) -> UnboundedReason {
        let (why, help) = match self.batching {
            Batching::Stream => ("would need all rows of the stream", stream_help),
            _ => ("would see only the new rows of each run", SPLIT_HELP),
        };
        UnboundedReason {
            why: format!("{what} {why}"),
            help: help.to_owned(),
        }
    }

    /// Like [`Self::needs_all_rows`], for an operator with keys. `clause` is where they are written.
    pub(super) fn needs_whole_groups(&self, what: &str, clause: &str) -> UnboundedReason {
        let help = match self.stream.as_ref().and_then(|stream| stream.kind()) {
            Some(window) => format!("add `{}` to {clause}", window.columns()),
            None => format!(
                "add `@window(1m, on=COLUMN)` to the scenario, and `window_start` to {clause}"
            ),
        };
        self.needs_all_rows(what, &help)
    }

    /// Whether all rows with the same values in `keys` are in the same batch.
    pub(super) fn has_whole_groups(&self, flow: &RelationFlow, keys: &[ColumnFlow]) -> bool {
        if !flow.is_incremental() {
            return true;
        }

        let ids = ids(keys);
        if let Some(stream) = &self.stream {
            let roles = ids.iter().filter_map(|id| self.roles.get(id).copied());
            let roles: Vec<_> = roles.collect();
            return stream
                .kind()
                .is_some_and(|window| window.is_bounded_by(&roles));
        }

        let mut groups = self.complete_groups.iter();
        keys.iter()
            .any(|key| key.position == IntervalPosition::Within)
            || groups.any(|group| {
                flow.increments.contains(&group.source) && group.values.is_subset(&ids)
            })
    }

    /// Names an operator of the current step, for errors at run time.
    pub(super) fn in_step(&self, what: &str) -> String {
        format!("{what} in step `{}`", self.view_name(self.step.view))
    }

    fn group(
        &mut self,
        input: &RelationOutline,
        keys: &[Term],
        aggregates: &[Term],
    ) -> Option<RelationFlow> {
        let mut flow = self.input(input)?;
        let keys = self.values(&mut flow, keys)?;
        let aggregates = self.values(&mut flow, aggregates)?;

        if !self.has_whole_groups(&flow, &keys) {
            let reason = self.needs_whole_groups("this aggregate", "the `group by`");
            let operator = if aggregates.is_empty() {
                self.cross_batch_operator(reason, Remedy::Upsert, None)
            } else {
                self.cross_batch_operator(reason, Remedy::None, Some(reads(&keys)))
            };
            flow.cross_batch.insert(self.next_id(), operator);
        }

        flow.columns = [keys.as_slice(), aggregates.as_slice()].concat();
        flow.combine_rows();
        // A filter on a key removes whole groups.
        for (column, key) in flow.columns.iter_mut().zip(keys) {
            column.cuts_off = key.cuts_off;
        }
        flow.duplicates_from = Some(self.in_step("the `group by`"));
        Some(flow)
    }

    fn window(&mut self, input: &RelationOutline, calls: &[WindowOutline]) -> Option<RelationFlow> {
        let mut flow = self.input(input)?;
        for call in calls {
            let keys = self.values(&mut flow, &call.partition)?;
            let order = self.values(&mut flow, &call.latest_by)?.pop();
            let operands = self.values(&mut flow, [&call.value])?;
            let mut value = self.computed(&operands);
            value.is_mutable = true;

            if !self.has_whole_groups(&flow, &keys) {
                let mut reason =
                    self.needs_whole_groups("this window function", "its `partition by`");
                if order.is_some() && self.batching != Batching::Stream {
                    reason.help = format!(
                        "to keep the latest rows, filter by `= 1` and write `mode=merge`, with the \
                         columns of `partition by` as the key; otherwise, {SPLIT_HELP}"
                    );
                }
                let remedy = order.map_or(Remedy::None, |order| Remedy::KeepLatest {
                    keys: ids(&keys),
                    order: order.id,
                    is_filtered: false,
                });

                value.varies = true;
                let operator = self.cross_batch_operator(reason, remedy, Some(reads(&keys)));
                flow.cross_batch.insert(value.id, operator);
            }
            flow.columns.push(value);
        }

        flow.combine_rows();
        Some(flow)
    }

    fn distinct(&mut self, input: &RelationOutline) -> Option<RelationFlow> {
        let mut flow = self.input(input)?;
        if !self.has_whole_groups(&flow, &flow.columns) {
            let mut reason = self.needs_whole_groups("the search for distinct rows", "the columns");
            if self.batching != Batching::Stream {
                reason.help = format!("write `mode=merge`, or {SPLIT_HELP}");
            }
            self.add_cross_batch(&mut flow, reason, Remedy::Upsert);
        }
        Some(flow)
    }

    fn unnest(&mut self, input: &RelationOutline, terms: &[Term]) -> Option<RelationFlow> {
        let flow = self.input(input)?;
        let mut flow = self.project(flow, terms)?;

        let items: Vec<ColumnFlow> = std::iter::zip(terms, &flow.columns)
            .filter(|(term, _)| !matches!(term, Term::Column(_)))
            .map(|(_, column)| column.clone())
            .collect();
        self.add_loss(&mut flow, LossKind::Filter, &items);

        flow.is_unnested = true;
        flow.duplicates_from = Some(self.in_step("the `unnest`"));
        Some(flow)
    }

    fn limit(&mut self, input: &RelationOutline) -> Option<RelationFlow> {
        let mut flow = self.input(input)?;
        if flow.is_incremental() {
            let stream_help = "keep the first rows of each window: \
                 `qualify row_number() over (partition by window_start order by …) <= 10`";
            let reason = self.needs_all_rows("`limit`", stream_help);
            self.add_cross_batch(&mut flow, reason, Remedy::None);
            self.add_loss(&mut flow, LossKind::Selection, &[]);
        }

        flow.combine_rows();
        Some(flow)
    }

    fn union(&mut self, parts: &[RelationOutline]) -> Option<RelationFlow> {
        let parts = parts.iter().map(|part| self.input(part));
        let mut parts = parts.collect::<Option<Vec<_>>>()?;
        let mut flow = RelationFlow {
            duplicates_from: Some(self.in_step("the `union`")),
            ..RelationFlow::default()
        };
        parts.iter().for_each(|part| flow.depend_on(part));

        if flow.is_incremental() && !parts.iter().all(RelationFlow::is_incremental) {
            let reason = UnboundedReason {
                why: "each batch would add the rows of the table to this `union` again".to_owned(),
                help: "write the table in a scenario of its own".to_owned(),
            };
            self.add_cross_batch(&mut flow, reason, Remedy::Upsert);
            for part in parts.iter_mut().filter(|part| !part.is_incremental()) {
                part.use_as_lookup(false);
                for column in &mut part.columns {
                    column.is_mutable = false;
                }
            }
        }

        for at in 0..parts.first()?.columns.len() {
            flow.columns.push(self.union_column(&parts, at)?);
        }
        flow.losses = parts.into_iter().flat_map(|part| part.losses).collect();
        Some(flow)
    }

    fn union_column(&mut self, parts: &[RelationFlow], at: usize) -> Option<ColumnFlow> {
        let columns = parts.iter().map(|part| part.columns.get(at).cloned());
        let columns: Vec<ColumnFlow> = columns.collect::<Option<_>>()?;
        let first = columns.first()?;

        let mut merged = self.computed(&columns);
        if columns.iter().all(|column| column.id == first.id) {
            merged.id = first.id;
        }
        if columns.iter().all(|other| other.position == first.position) {
            merged.position = first.position;
        }

        for column in &columns {
            merged.confines.extend(&column.confines);
            merged.cuts_off.extend(&column.cuts_off);
            merged.copies.extend(column.copies.clone());
        }
        for (part, column) in parts.iter().zip(&columns) {
            merged.confines.retain(|source| {
                column.confines.contains(source) || !part.unconfined.contains(source)
            });
            merged.cuts_off.retain(|source| {
                column.cuts_off.contains(source) || !part.open_ended.contains(source)
            });
            merged
                .copies
                .retain(|view, copy| column.copies.get(view).is_none_or(|own| *own == *copy));
        }
        Some(merged)
    }
}

/// Completes a [`Remedy::KeepLatest`] if `condition` keeps its first rows. Returns whether it does.
fn keep_latest(flow: &mut RelationFlow, condition: &Term) -> bool {
    let at = match (condition, condition.operands().as_slice()) {
        (Term::Equal(..) | Term::LessOrEqual(..), &[Term::Column(at), Term::One])
        | (Term::Equal(..), &[Term::One, Term::Column(at)]) => *at,
        _ => return false,
    };

    let number = flow.columns.get(at).map(|column| column.id);
    match number.and_then(|id| flow.cross_batch.get_mut(&id)) {
        Some(CrossBatchOperator {
            remedy: Remedy::KeepLatest { is_filtered, .. },
            ..
        }) => {
            *is_filtered = true;
            true
        }
        _ => false,
    }
}
