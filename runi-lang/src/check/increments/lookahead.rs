//! Finds out how far beyond its end an interval reads each source.

use super::flow::{RelationFlow, reads};
use super::{Batching, IncrementAnalysis};
use runi_model::interval::IntervalUnit;
use runi_model::ir::Lookahead;
use runi_model::sql::Term;
use std::collections::BTreeMap;

const HOUR_MICROS: u64 = 3_600_000_000;

impl IncrementAnalysis<'_, '_, '_> {
    /// Applies the upper bounds in `conditions` to the columns of `flow`, which start at `offset`.
    pub(super) fn apply_upper_bounds(
        &mut self,
        flow: &mut RelationFlow,
        conditions: &[&Term],
        offset: usize,
    ) {
        let Batching::Interval(unit) = self.batching else {
            return;
        };

        for condition in conditions {
            let column = |at: usize| flow.columns.get(at.checked_sub(offset)?);
            let selecting = selecting_columns(condition).into_iter().filter_map(column);
            let selecting: Vec<_> = selecting.cloned().collect();
            let bound = upper_bounds(condition, unit)
                .into_iter()
                .find_map(|(time, intervals)| {
                    Some((column(self.time_column(time)?)?.clone(), intervals?))
                });

            flow.selecting.extend(reads(&selecting));
            let Some((time, intervals)) = bound else {
                continue;
            };
            flow.cut_off(&time, intervals);

            let includes_end = matches!(condition, Term::LessOrEqual(_, end) if **end == Term::End);
            if includes_end && !self.inclusive_ends.contains(&self.step.range) {
                self.inclusive_ends.push(self.step.range);
            }
        }
    }

    /// The [`SourceNode::lookahead`](runi_model::ir::SourceNode::lookahead), by source name.
    /// `inputs` has the view of each sink.
    pub(super) fn lookaheads(&self, inputs: &[Option<usize>]) -> BTreeMap<String, Lookahead> {
        let mut outputs = RelationFlow::default();
        for flow in inputs.iter().filter_map(|input| self.flow((*input)?)) {
            outputs.depend_on(flow);
        }

        let lookahead = |source: usize| {
            let columns = reads(&self.flow(source)?.columns);
            if outputs.open_ended.contains(&source) {
                // Otherwise, it is a lookup table, which is read as it is at the time of the load.
                let is_selected = !columns.is_disjoint(&outputs.selecting);
                return is_selected.then_some(Lookahead::Unbounded);
            }

            let intervals = *outputs.lookahead.get(&source)?;
            (intervals > 0).then_some(Lookahead::Intervals(intervals))
        };

        (0..self.checker.endpoints.len())
            .filter_map(|source| Some((self.view_name(source).to_owned(), lookahead(source)?)))
            .collect()
    }
}

/// The columns of a condition, if it uses `$start` or `$end`.
fn selecting_columns(condition: &Term) -> Vec<usize> {
    let (mut columns, mut has_bound) = (Vec::new(), false);
    let mut open = vec![condition];
    while let Some(term) = open.pop() {
        match term {
            Term::Column(at) => columns.push(*at),
            Term::Start | Term::End => has_bound = true,
            _ => open.extend(term.operands()),
        }
    }

    if has_bound { columns } else { Vec::new() }
}

/// The terms that a condition limits from above, each with its [`later_intervals`].
fn upper_bounds(condition: &Term, unit: IntervalUnit) -> Vec<(&Term, Option<u16>)> {
    let inclusive = |bound: &Term| later_intervals(bound, 1, unit);

    match condition {
        Term::Less(time, bound) => vec![(&**time, later_intervals(bound, 0, unit))],
        Term::LessOrEqual(time, bound) => vec![(&**time, inclusive(bound))],
        Term::Equal(a, b) => vec![(&**a, inclusive(b)), (&**b, inclusive(a))],
        _ => Vec::new(),
    }
}

/// How many later intervals can have times before `bound` plus `micros`. `None` unless `bound` is
/// at a fixed distance from `$start` or `$end`.
fn later_intervals(bound: &Term, micros: i64, unit: IntervalUnit) -> Option<u16> {
    let shortest = match unit {
        IntervalUnit::Hour => HOUR_MICROS,
        IntervalUnit::Day => 24 * HOUR_MICROS,
        IntervalUnit::Month => 28 * 24 * HOUR_MICROS,
    };
    let intervals = micros.max(0).unsigned_abs().div_ceil(shortest);

    match bound {
        Term::Start => u16::try_from(intervals.saturating_sub(1)).ok(),
        Term::End => u16::try_from(intervals).ok(),
        Term::Shifted(bound, shift) => later_intervals(bound, micros.checked_add(*shift)?, unit),
        _ => None,
    }
}
