//! Identifies the commits of an upstream dataset that an interval depends on.
//!
//! Each commit has touched some periods: its own interval, and those in the
//! [`TimeIndex`](runi_io::dataset::TimeIndex). The commits that overlap a period are identified by
//! the sum of their hashes, so the cost does not depend on their number.

use runi_io::dataset::{Fingerprint, StoredDataset, TimeChange, calendar_of};
use runi_model::interval::{Interval, IntervalUnit, Period};
use runi_model::zone::Zone;

/// Combines two hashes with the finalizer of SplitMix64. A run compares the versions of all
/// completed intervals, for which BLAKE3 would be too slow.
pub(super) fn mix(first: u64, second: u64) -> u64 {
    let mut bits = first.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32) ^ second;
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// The hashes of what one interval reads.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct IntervalVersion {
    /// Of the changes that a run follows by itself.
    pub(super) certain: u64,
    /// Of the changes that may or may not affect the interval, and of the versions of files.
    pub(super) possible: u64,
}

impl IntervalVersion {
    pub(super) fn combine(self, other: Self, operation: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            certain: operation(self.certain, other.certain),
            possible: operation(self.possible, other.possible),
        }
    }
}

/// The intervals of one unit that one upstream scenario has loaded.
#[derive(Debug)]
pub(super) struct WriterIntervals {
    pub(super) unit: IntervalUnit,
    pub(super) zone: Option<Zone>,
    /// Sorted by interval, each with the sum of all hashes up to and including its own.
    sums: Vec<(Interval, IntervalVersion)>,
}

impl WriterIntervals {
    /// `file_version` hashes the file of an interval, or returns 0 if the reader ignores it.
    pub(super) fn of(dataset: &StoredDataset, file_version: impl Fn(Interval) -> u64) -> Vec<Self> {
        let states = dataset.state.iter();
        let mut all = Vec::new();
        for writer in states.flat_map(|state| state.writers.values()) {
            let mut total = IntervalVersion::default();
            let mut sums = Vec::with_capacity(writer.intervals.0.len());
            for (interval, load) in &*writer.intervals.0 {
                let version = IntervalVersion {
                    certain: mix(interval.start().cast_unsigned(), load.output.to_bits()),
                    possible: file_version(*interval),
                };
                if sums
                    .last()
                    .is_some_and(|(last, _): &(Interval, _)| last.unit != interval.unit)
                {
                    all.extend(Self::new(std::mem::take(&mut sums), writer.zone));
                    total = IntervalVersion::default();
                }

                total = total.combine(version, u64::wrapping_add);
                sums.push((*interval, total));
            }
            all.extend(Self::new(sums, writer.zone));
        }
        all
    }

    fn new(sums: Vec<(Interval, IntervalVersion)>, zone: Option<Zone>) -> Option<Self> {
        let unit = sums.first()?.0.unit;
        Some(Self { unit, zone, sums })
    }

    /// The hash of the interval with this very label, or 0 if it is not loaded.
    pub(super) fn exactly(&self, interval: Interval) -> u64 {
        self.sum(Some(interval), interval).certain
    }

    /// The sum of an inclusive range. Without `first`, it includes all earlier intervals.
    fn sum(&self, first: Option<Interval>, last: Interval) -> IntervalVersion {
        let total = |count: usize| {
            let entry = count.checked_sub(1).and_then(|index| self.sums.get(index));
            entry.map(|(_, total)| *total).unwrap_or_default()
        };

        let start = self.sums.partition_point(|(other, _)| Some(*other) < first);
        let end = self.sums.partition_point(|(other, _)| *other <= last);
        total(end).combine(total(start), u64::wrapping_sub)
    }
}

/// How the intervals of a source select their rows.
#[derive(Debug, Clone, Copy)]
pub(super) struct RowSelection<'a> {
    /// The columns that are compared with the bounds of an interval.
    pub(super) time_columns: &'a [String],
    /// Whether an interval reads no rows from before its start.
    pub(super) is_confined: bool,
    /// The time zone of the intervals.
    pub(super) zone: Option<Zone>,
}

/// A dataset, as seen by the intervals of one source.
#[derive(Debug)]
pub(super) struct UpstreamDataset {
    pub(super) writers: Vec<WriterIntervals>,
    /// Never empty. If no time column is known, its only element compares the intervals themselves.
    filters: Vec<TimeFilter>,
    /// Whether an interval reads no rows from before its start.
    is_confined: bool,
    /// The hash of the changes that any interval may have read, or 0 if there are none.
    unbounded: u64,
}

/// A column by which an interval selects its rows.
#[derive(Debug)]
struct TimeFilter {
    /// The calendar of the reader's intervals.
    zone: Zone,
    /// The calendar of each of [`UpstreamDataset::writers`].
    writer_zones: Vec<Zone>,
    changes: PeriodSums,
}

impl UpstreamDataset {
    /// Returns `None` if the dataset has neither intervals nor a record of the times that the reader
    /// selects, which makes it a lookup table.
    pub(super) fn new(
        dataset: &StoredDataset,
        writers: Vec<WriterIntervals>,
        selection: RowSelection<'_>,
    ) -> Option<Self> {
        let RowSelection {
            time_columns,
            is_confined,
            zone,
        } = selection;
        let state = dataset.state.as_ref()?;
        let filter = |name: &String| {
            let changes = state.times.columns.get(name)?;
            let ty = &state.layout.column(name)?.ty;
            let writer_zones = writers.iter().map(|writer| calendar_of(ty, writer.zone));
            Some(TimeFilter {
                zone: calendar_of(ty, zone)?,
                writer_zones: writer_zones.collect::<Option<_>>()?,
                changes: PeriodSums::of(&changes.0),
            })
        };
        let known: Option<Vec<TimeFilter>> = time_columns.iter().map(filter).collect();

        let (filters, unknown_times) = match known.filter(|filters| !filters.is_empty()) {
            Some(filters) => (filters, None),
            None if writers.is_empty() => return None,
            None => {
                let writer_zones = writers.iter().map(|writer| writer.zone.unwrap_or_default());
                let by_interval = TimeFilter {
                    zone: zone.unwrap_or_default(),
                    writer_zones: writer_zones.collect(),
                    changes: PeriodSums::default(),
                };
                // If the reader selects by time, any commit may have late rows for it. Otherwise, it
                // reads the dataset as of the end of its interval.
                let unknown_times = if time_columns.is_empty() {
                    state.times.without_interval
                } else {
                    Some(state.data_version)
                };
                (vec![by_interval], unknown_times)
            }
        };

        let bits = |version: Option<Fingerprint>| version.unwrap_or_default().to_bits();
        Some(Self {
            writers,
            filters,
            is_confined,
            unbounded: mix(bits(dataset.foreign_changes()), bits(unknown_times)),
        })
    }

    /// Makes all intervals depend on `version`.
    pub(super) fn add_unbounded(&mut self, version: Fingerprint) {
        self.unbounded = mix(self.unbounded, version.to_bits());
    }

    /// Whether a commit may have changed more intervals than a run follows by itself.
    pub(super) fn has_possible_changes(&self) -> bool {
        self.unbounded != 0 || self.filters.iter().any(|filter| filter.changes.has_wide)
    }

    pub(super) fn is_confined(&self) -> bool {
        self.is_confined
    }

    pub(super) fn version(&self, interval: Interval) -> IntervalVersion {
        let mut total = IntervalVersion {
            certain: 0,
            possible: self.unbounded,
        };

        for filter in &self.filters {
            let Period { start, end } = interval.period(filter.zone);
            let start = self.is_confined.then_some(start);
            total = total.combine(filter.changes.sum(start, end), u64::wrapping_add);

            for (writer, zone) in self.writers.iter().zip(&filter.writer_zones) {
                let containing = |time: i64| writer.unit.containing_in(time, *zone);
                let sum = writer.sum(start.map(containing), containing(end - 1));
                total = total.combine(sum, u64::wrapping_add);
            }
        }
        total
    }
}

/// The hashes of periods that may overlap each other.
#[derive(Debug, Default)]
struct PeriodSums {
    /// Sorted by time, each with the sum of all periods that have started by then.
    starts: Vec<(i64, IntervalVersion)>,
    /// The same for those that have ended.
    ends: Vec<(i64, IntervalVersion)>,
    has_wide: bool,
}

impl PeriodSums {
    fn of(changes: &[TimeChange]) -> Self {
        let version = |change: &TimeChange| {
            let hash = mix(
                change.period.start.cast_unsigned(),
                change.version.to_bits(),
            );
            let (certain, possible) = if change.is_wide() {
                (0, hash)
            } else {
                (hash, 0)
            };
            IntervalVersion { certain, possible }
        };
        let sums_by = |time: fn(Period) -> i64| {
            let mut sums: Vec<(i64, IntervalVersion)> = changes
                .iter()
                .map(|change| (time(change.period), version(change)))
                .collect();
            sums.sort_unstable_by_key(|(time, _)| *time);

            let mut total = IntervalVersion::default();
            for (_, sum) in &mut sums {
                total = total.combine(*sum, u64::wrapping_add);
                *sum = total;
            }
            sums
        };

        Self {
            starts: sums_by(|period| period.start),
            ends: sums_by(|period| period.end),
            has_wide: changes.iter().any(TimeChange::is_wide),
        }
    }

    /// The sum of the periods that start before `end`, and do not end by `start`.
    fn sum(&self, start: Option<i64>, end: i64) -> IntervalVersion {
        let until = |sums: &[(i64, IntervalVersion)], time: i64| {
            let count = sums.partition_point(|(other, _)| *other <= time);
            let entry = count.checked_sub(1).and_then(|index| sums.get(index));
            entry.map(|(_, total)| *total).unwrap_or_default()
        };

        let ended = start.map(|start| until(&self.ends, start));
        until(&self.starts, end - 1).combine(ended.unwrap_or_default(), u64::wrapping_sub)
    }
}
