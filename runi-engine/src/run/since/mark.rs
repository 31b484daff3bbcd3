//! Decides how far the low-water mark of a cursor may advance: only to where no transaction can
//! still commit a row below it.

use super::position::{CursorType, DAY, MILLISECOND, MINUTE, NULL, Position, START};
use super::window::WindowBuilder;
use runi_io::source::CommitHorizon;
use runi_model::ir::CursorLookback;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The default overlap of an integer cursor. It counts rows, because the values may be sparse, or
/// be shared by whole batches.
const OVERLAP_ROWS: usize = 10_000;

/// A mark that becomes safe once these transactions have ended.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct PendingMark {
    pub(super) mark: Position,
    transactions: BTreeSet<String>,
}

#[derive(Debug)]
pub(super) struct MarkRule {
    /// The overlap between runs. `None` is [`OVERLAP_ROWS`].
    distance: Option<Position>,
    /// Rows that commit later are not below it, apart from those of `open`.
    horizon: Position,
    /// Values above it are in the future, and say nothing about the progress of the source.
    pub(super) latest: Position,
    open: BTreeSet<String>,
    pending: Option<PendingMark>,
}

impl MarkRule {
    /// `now` is the start of the run, and `pending` comes from the checkpoint.
    pub(super) fn new(
        ty: &CursorType,
        lookback: Option<CursorLookback>,
        now: Position,
        horizon: Option<CommitHorizon>,
        pending: Option<PendingMark>,
    ) -> Self {
        let distance = match (lookback, ty) {
            (Some(CursorLookback::Time(time)), _) => Some(Position::from(time.ms) * MILLISECOND),
            (Some(CursorLookback::Values(values)), _) => Some(values.into()),
            (None, CursorType::Integer) => None,
            (None, CursorType::Date) => Some(DAY),
            (None, _) => Some(5 * MINUTE),
        };
        let (value, open) = match horizon {
            Some(horizon) => (horizon.value, horizon.open_transactions),
            None if *ty == CursorType::Integer => (NULL, BTreeSet::new()),
            None => (now, BTreeSet::new()),
        };

        Self {
            distance,
            horizon: ty.earliest_reading(value),
            latest: ty.latest_reading(now.max(value)),
            open,
            pending,
        }
    }

    /// The highest safe mark. It never falls while rows are added. `maximum` is the greatest valid
    /// value so far.
    pub(super) fn target(&self, maximum: Position, window: &mut WindowBuilder) -> Position {
        if self.open.is_empty() {
            return self.candidate(maximum, window);
        }

        let ended = self.pending.as_ref().filter(|_| !self.is_waiting());
        ended.map_or(START, |pending| pending.mark)
    }

    /// The mark that the next run may use. An older one stays while it waits, so that the mark also
    /// advances on a server that always has an open transaction.
    pub(super) fn next_pending(
        &self,
        maximum: Position,
        window: &mut WindowBuilder,
    ) -> Option<PendingMark> {
        if self.is_waiting() {
            return self.pending.clone();
        }

        (!self.open.is_empty()).then(|| PendingMark {
            mark: self.candidate(maximum, window),
            transactions: self.open.clone(),
        })
    }

    fn is_waiting(&self) -> bool {
        self.pending
            .as_ref()
            .is_some_and(|pending| !pending.transactions.is_disjoint(&self.open))
    }

    /// The mark that is safe without open transactions.
    fn candidate(&self, maximum: Position, window: &mut WindowBuilder) -> Position {
        let reached = maximum.min(self.horizon);
        match self.distance {
            Some(distance) => reached.saturating_sub(distance),
            None => reached.min(window.position_of_newest(OVERLAP_ROWS)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::sample::RowSample;
    use super::*;

    #[test]
    fn the_mark_waits_for_the_transactions_that_were_open() {
        let mut pending = None;
        let mut run = |maximum: Position, open: &[&str]| {
            let horizon = CommitHorizon {
                value: maximum,
                open_transactions: open.iter().map(ToString::to_string).collect(),
            };
            let lookback = Some(CursorLookback::Values(0));
            let rule = MarkRule::new(
                &CursorType::Integer,
                lookback,
                0,
                Some(horizon),
                pending.take(),
            );
            let mut window = WindowBuilder::new(START, RowSample::default());
            pending = rule.next_pending(maximum, &mut window);
            rule.target(maximum, &mut window)
        };

        assert_eq!(run(10, &["a"]), START);
        assert_eq!(run(20, &["a", "b"]), START);
        assert_eq!(run(30, &["b", "c"]), 10);
        assert_eq!(run(40, &["d"]), 30);
        assert_eq!(run(50, &[]), 50);
    }

    #[test]
    fn a_local_time_may_be_half_a_day_behind_the_clock() {
        let now = 100 * DAY;
        let target = |ty: CursorType| {
            MarkRule::new(&ty, None, now, None, None)
                .target(now, &mut WindowBuilder::new(START, RowSample::default()))
        };

        let zone = "UTC".to_owned();
        assert_eq!(target(CursorType::Instant { zone }), now - 5 * MINUTE);
        assert_eq!(target(CursorType::LocalTime), now - DAY / 2 - 5 * MINUTE);
        assert_eq!(target(CursorType::Date), now - 2 * DAY);
    }
}
