//! Traces joins: with lookup tables, between increments, and with a second stream.

use super::flow::{ColumnFlow, IntervalPosition, LossKind, RelationFlow, Remedy, reads};
use super::{Batching, IncrementAnalysis};
use runi_model::ir::{EventTime, WindowKind};
use runi_model::schema::Column;
use runi_model::sql::{JoinOutline, RelationOutline, StreamColumnRole, Term, UnboundedReason};
use runi_model::types::DataType;
use std::collections::BTreeSet;
use std::ops::Range;

/// A column by its position, plus a number of microseconds.
type ShiftedColumn = (usize, i64);

pub(super) fn unbounded_join_error(view: &str) -> UnboundedReason {
    UnboundedReason {
        why: format!("`{view}` is a second stream, and all of its rows would have to be kept"),
        help: format!(
            "join `{view}` itself with the rows of the window, and limit its time in both \
             directions: `join {view} b on … and b.at between a.at and a.at + interval '10 \
             minutes'`; only the rows of the window may lack a partner"
        ),
    }
}

/// Whether each side is preserved: its rows are returned without a match, or once for several.
fn preserved_sides(kind: JoinOutline) -> (bool, bool) {
    (
        !matches!(kind, JoinOutline::Inner | JoinOutline::Right),
        matches!(kind, JoinOutline::Right | JoinOutline::Full),
    )
}

impl IncrementAnalysis<'_, '_, '_> {
    /// For an inner join, `conditions` include the `where` above it.
    pub(super) fn join(
        &mut self,
        left: &RelationOutline,
        kind: JoinOutline,
        right: &RelationOutline,
        conditions: &[&Term],
    ) -> Option<RelationFlow> {
        let mut left = self.relation(left)?;
        let (mut right, outer) = self.correlated(right, &left.columns)?;
        let partner_choice = self.lateral_choice(&mut right, &outer);
        let (keeps_left, keeps_right) = preserved_sides(kind);
        let width = left.columns.len();

        let mut confined = BTreeSet::new();
        if !keeps_left {
            confined.extend(self.apply_bounds(&mut left, conditions, 0));
        }
        if !keeps_right {
            confined.extend(self.apply_bounds(&mut right, conditions, width));
        }

        let problem = self.check_sides(&left, kind, &right, conditions).err();
        let (is_left_incremental, is_right_incremental) =
            (left.is_incremental(), right.is_incremental());
        // Whether a row has a partner depends on how the rows fall into batches.
        let is_partial = problem.is_some();

        if keeps_right || is_right_incremental && !is_left_incremental {
            left.use_as_lookup(is_partial && is_left_incremental);
        }
        if keeps_left || is_left_incremental && !is_right_incremental {
            right.use_as_lookup(is_partial && is_right_incremental);
        }
        if keeps_right {
            self.pad_with_nulls(&mut left);
        }
        if keeps_left {
            self.pad_with_nulls(&mut right);
        }

        left.stop_confining(&right.unconfined);
        right.stop_confining(&left.unconfined);
        left.stop_cutting_off(&right.open_ended);
        right.stop_cutting_off(&left.open_ended);
        let mut flow = left;
        flow.partner = None;
        flow.depend_on(&right);
        flow.columns.extend(right.columns);
        flow.losses.extend(right.losses);

        if matches!(kind, JoinOutline::Inner | JoinOutline::Existence) {
            self.drop_rows(&mut flow, conditions, &confined)?;
            if let Some(choice) = partner_choice {
                self.add_loss(&mut flow, LossKind::Filter, &[choice]);
            }
            if is_partial {
                self.add_loss(&mut flow, LossKind::Selection, &[]);
                flow.is_mixed |= kind == JoinOutline::Inner;
            }
        } else {
            let values = self.values(&mut flow, conditions.iter().copied())?;
            flow.matched_by.extend(reads(&values));
        }
        if let Some(reason) = problem {
            self.add_cross_batch(&mut flow, reason, Remedy::None);
        }

        if kind == JoinOutline::Existence {
            flow.columns.truncate(width);
        } else {
            flow.duplicates_from = Some(self.in_step("the join"));
        }
        Some(flow)
    }

    /// If a lateral lookup can drop rows, the `outer` columns that it reads act as a join condition.
    /// Returns the value of this condition, on which the columns of `right` then depend.
    fn lateral_choice(
        &mut self,
        right: &mut RelationFlow,
        outer: &[ColumnFlow],
    ) -> Option<ColumnFlow> {
        if outer.is_empty() || right.losses.is_empty() || right.is_incremental() {
            return None;
        }

        for column in &mut right.columns {
            column.depend_on(outer);
        }
        Some(ColumnFlow {
            varies: right.varies(),
            ..self.computed(outer)
        })
    }

    /// The nulls of rows without a partner identify no window, interval or source row.
    fn pad_with_nulls(&mut self, side: &mut RelationFlow) {
        for column in &mut side.columns {
            column.id = self.next_id();
            column.position = IntervalPosition::Unknown;
        }
    }

    /// Checks that each row meets all of its partners in its own batch.
    fn check_sides(
        &mut self,
        left: &RelationFlow,
        kind: JoinOutline,
        right: &RelationFlow,
        conditions: &[&Term],
    ) -> Result<(), UnboundedReason> {
        let (keeps_left, keeps_right) = preserved_sides(kind);
        let width = left.columns.len();
        let columns = [left.columns.as_slice(), right.columns.as_slice()].concat();

        match (left.partner, right.partner) {
            (None, Some(source)) if left.is_incremental() && !keeps_right => {
                return self.join_within_time(source, &columns, width..columns.len(), conditions);
            }
            (Some(source), None) if right.is_incremental() && !keeps_left => {
                return self.join_within_time(source, &columns, 0..width, conditions);
            }
            (Some(source), _) | (_, Some(source)) => {
                return Err(unbounded_join_error(self.view_name(source)));
            }
            (None, None) => {}
        }

        match (left.is_incremental(), right.is_incremental()) {
            (false, false) => Ok(()),
            (true, false) if !keeps_right => Ok(()),
            (false, true) if !keeps_left => Ok(()),
            (true, true) if self.has_whole_groups(left, &shared(&columns, width, conditions)) => {
                Ok(())
            }
            (true, true) if self.batching == Batching::Stream => {
                Err(self.needs_whole_groups("this join", "the columns that `on` compares with `=`"))
            }
            (true, true) => Err(UnboundedReason {
                why: "both sides of this join have only new rows, so it would miss the partners \
                      that other runs have read"
                    .to_owned(),
                help: "load each source into its own table, and join the tables in another \
                       scenario; or, if one side is a lookup table, remove its `since=`"
                    .to_owned(),
            }),
            _ => {
                let rows = match self.batching {
                    Batching::Stream => "the stream",
                    _ => "the source with `since=`",
                };
                Err(UnboundedReason {
                    why: format!(
                        "whether a row of the table has a partner depends on all rows of {rows}"
                    ),
                    help: format!("use a `join`, or a `left join` with {rows} on the left"),
                })
            }
        }
    }

    /// Finds the conditions that limit a time of the second stream `source` in both directions, and
    /// records the range. `partner` are the positions of its columns.
    fn join_within_time(
        &mut self,
        source: usize,
        columns: &[ColumnFlow],
        mut partner: Range<usize>,
        conditions: &[&Term],
    ) -> Result<(), UnboundedReason> {
        let view = self.view_name(source);
        let window = self.stream.as_ref().and_then(|stream| stream.kind());
        if !matches!(window, Some(WindowKind::Fixed { .. })) {
            return Err(UnboundedReason {
                why: "sessions cannot be joined with a second stream".to_owned(),
                help: "use a tumbling or a sliding window".to_owned(),
            });
        }

        let found = partner.find_map(|at| {
            let time = self.source_column(source, columns.get(at)?)?;
            let range = self.time_range(columns, at, conditions)?;
            matches!(time.ty, DataType::Timestamp { .. }).then_some((time, range))
        });
        let Some((time, (from, to))) = found else {
            return Err(unbounded_join_error(view));
        };

        let name = time.name;
        if time.nullable {
            return Err(UnboundedReason {
                why: format!("the time `{name}` of `{view}` may be null"),
                help: format!("add `@required` to `{name}` in the contract"),
            });
        }

        let needed = EventTime {
            column: name,
            from: from.min(to),
            to,
        };
        match &mut self.stream {
            Some(stream) => stream.join(view, needed),
            None => Ok(()),
        }
    }

    fn source_column(&self, source: usize, column: &ColumnFlow) -> Option<Column> {
        let mut columns = self.flow(source)?.columns.iter();
        let at = columns.position(|own| own.id == column.id)?;
        Some(self.checker.views.get(source)?.cols.get(at)?.column.clone())
    }

    /// The least and the greatest value of the column `at`, in microseconds after a windowed row.
    fn time_range(
        &self,
        columns: &[ColumnFlow],
        at: usize,
        conditions: &[&Term],
    ) -> Option<(i64, i64)> {
        let role = |at: usize| {
            let role = self.roles.get(&columns.get(at)?.id).copied();
            role.filter(|role| !matches!(role, StreamColumnRole::By(_)))
        };
        let at_most: Vec<_> = conditions.iter().flat_map(|term| at_most(term)).collect();

        let from = at_most
            .iter()
            .filter(|((low, _), (high, _))| *high == at && role(*low).is_some())
            .map(|((_, low), (_, high))| low.saturating_sub(*high))
            .max()?;
        let to = at_most
            .iter()
            .filter(|((low, _), (high, _))| *low == at && role(*high).is_some())
            .map(|((_, low), (of, high))| {
                // The end of a window is just after its last time.
                let is_end = role(*of) == Some(StreamColumnRole::End);
                high.saturating_sub(*low).saturating_add(i64::from(is_end))
            })
            .min()?;
        Some((from, to))
    }
}

/// The values that both sides have, and that the conditions compare for equality. The left side has
/// `width` columns.
fn shared(columns: &[ColumnFlow], width: usize, conditions: &[&Term]) -> Vec<ColumnFlow> {
    let compared = |condition: &Term| {
        let Term::Equal(a, b) = condition else {
            return None;
        };
        let (Term::Column(a), Term::Column(b)) = (&**a, &**b) else {
            return None;
        };
        let (one, other) = (columns.get(*a)?, columns.get(*b)?);
        ((*a < width) != (*b < width) && one.id == other.id).then(|| one.clone())
    };
    conditions.iter().copied().filter_map(compared).collect()
}

/// The pairs `(a, b)` for which a true condition implies `a <= b`.
fn at_most(condition: &Term) -> Vec<(ShiftedColumn, ShiftedColumn)> {
    let pairs = match condition {
        Term::Less(a, b) | Term::LessOrEqual(a, b) => vec![(a, b)],
        Term::Equal(a, b) => vec![(a, b), (b, a)],
        _ => Vec::new(),
    };
    pairs
        .into_iter()
        .filter_map(|(a, b)| shifted_column(a).zip(shifted_column(b)))
        .collect()
}

fn shifted_column(term: &Term) -> Option<ShiftedColumn> {
    match term {
        Term::Column(at) => Some((*at, 0)),
        Term::Shifted(time, micros) => {
            let (at, before) = shifted_column(time)?;
            Some((at, before.checked_add(*micros)?))
        }
        _ => None,
    }
}
