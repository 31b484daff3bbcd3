//! Identifies ranges of the intervals that upstream scenarios have loaded.

use runi_io::dataset::{DatasetState, Fingerprint, WriterState};
use runi_model::interval::{Interval, IntervalUnit, Period};
use runi_model::zone::Zone;

/// The outputs of upstream intervals. A range is identified by the sum of their hashes, so the cost
/// does not depend on its length.
#[derive(Debug, Default)]
pub(super) struct UpstreamIntervals {
    writers: Vec<WriterIntervals>,
}

impl UpstreamIntervals {
    pub(super) fn of<'s>(states: impl IntoIterator<Item = &'s DatasetState>) -> Self {
        let writers = states.into_iter().flat_map(|state| state.writers.values());
        Self {
            writers: writers.map(WriterIntervals::of).collect(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writers.iter().all(|writer| writer.sums.is_empty())
    }

    /// Identifies the interval with this very label, if it is loaded.
    pub(super) fn exactly(&self, interval: Interval) -> Option<Fingerprint> {
        let sum = self.total(|writer| writer.sum(|other| other < interval, interval));
        (sum != 0).then(|| Fingerprint::of([sum.to_be_bytes()]))
    }

    /// Identifies the intervals of any unit that overlap `period`.
    pub(super) fn overlapping(&self, period: Period) -> Fingerprint {
        Fingerprint::of(IntervalUnit::ALL.map(|unit| {
            let sum = self.total(|writer| {
                let first = unit.containing_in(period.start, writer.zone);
                writer.sum(|other| other < first, writer.last_in(period, unit))
            });
            sum.to_be_bytes()
        }))
    }

    /// Identifies the intervals of any unit that start before the end of `period`.
    pub(super) fn until_end_of(&self, period: Period) -> Fingerprint {
        Fingerprint::of(IntervalUnit::ALL.map(|unit| {
            let sum = self.total(|writer| {
                writer.sum(|other| other.unit < unit, writer.last_in(period, unit))
            });
            sum.to_be_bytes()
        }))
    }

    fn total(&self, sum: impl Fn(&WriterIntervals) -> u64) -> u64 {
        self.writers.iter().map(sum).fold(0, u64::wrapping_add)
    }
}

/// The intervals of one upstream scenario.
#[derive(Debug)]
struct WriterIntervals {
    zone: Zone,
    /// Sorted by interval, each with the sum of all hashes up to and including its own.
    sums: Vec<(Interval, u64)>,
}

impl WriterIntervals {
    fn of(writer: &WriterState) -> Self {
        let mut total = 0_u64;
        let sums = writer.intervals.0.iter().map(|(interval, load)| {
            let parts = [
                interval.start().to_be_bytes(),
                load.output.to_bits().to_be_bytes(),
            ];
            total = total.wrapping_add(Fingerprint::of(parts).to_bits());
            (*interval, total)
        });

        Self {
            zone: writer.zone.unwrap_or_default(),
            sums: sums.collect(),
        }
    }

    /// The last interval of `unit` that overlaps `period`.
    fn last_in(&self, period: Period, unit: IntervalUnit) -> Interval {
        unit.containing_in(period.end - 1, self.zone)
    }

    /// The sum from the first interval that does not precede the range, through `last`.
    fn sum(&self, precedes: impl Fn(Interval) -> bool, last: Interval) -> u64 {
        let total = |count: usize| {
            let entry = count.checked_sub(1).and_then(|index| self.sums.get(index));
            entry.map_or(0, |(_, total)| *total)
        };

        let start = self.sums.partition_point(|(other, _)| precedes(*other));
        let end = self.sums.partition_point(|(other, _)| *other <= last);
        total(end).wrapping_sub(total(start))
    }
}
