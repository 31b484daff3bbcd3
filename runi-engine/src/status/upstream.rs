//! Identifies the commits of an upstream dataset that an interval depends on.
//!
//! Each commit has touched some periods: its own interval, and those in the
//! [`TimeIndex`](runi_io::dataset::TimeIndex). The commits that overlap a period are identified by
//! the sum of their hashes, so the cost does not depend on their number.

use runi_io::dataset::{Fingerprint, StoredDataset, TimeChange, WriterState, calendar_of};
use runi_model::interval::{Interval, IntervalUnit, Period};
use runi_model::ir::Lookahead;
use runi_model::zone::Zone;
use std::collections::{BTreeMap, BTreeSet};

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
    /// Of the upstream loads.
    pub(super) loads: u64,
    /// Of the changes by other tools, and of the versions of files.
    pub(super) edits: u64,
}

impl IntervalVersion {
    pub(super) fn combine(self, other: Self, operation: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            loads: operation(self.loads, other.loads),
            edits: operation(self.edits, other.edits),
        }
    }
}

/// The intervals of one unit that one upstream scenario has loaded.
#[derive(Debug)]
pub(super) struct WriterIntervals {
    /// The slug of the scenario.
    scenario: String,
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
            let mut sums = Vec::with_capacity(writer.intervals.len());
            for (interval, load) in writer.intervals.iter() {
                let version = IntervalVersion {
                    loads: mix(interval.start().cast_unsigned(), load.output.to_bits()),
                    edits: file_version(*interval),
                };
                if sums
                    .last()
                    .is_some_and(|(last, _): &(Interval, _)| last.unit != interval.unit)
                {
                    all.extend(Self::new(std::mem::take(&mut sums), writer));
                    total = IntervalVersion::default();
                }

                total = total.combine(version, u64::wrapping_add);
                sums.push((*interval, total));
            }
            all.extend(Self::new(sums, writer));
        }
        all
    }

    fn new(sums: Vec<(Interval, IntervalVersion)>, writer: &WriterState) -> Option<Self> {
        let unit = sums.first()?.0.unit;
        Some(Self {
            scenario: writer.scenario.clone(),
            unit,
            zone: writer.zone,
            sums,
        })
    }

    /// The hash of the interval with this very label, or 0 if it is not loaded.
    pub(super) fn exactly(&self, interval: Interval) -> u64 {
        self.sum(Some(interval), interval).loads
    }

    /// Whether all of its intervals that overlap `interval` are loaded.
    pub(super) fn covers(&self, interval: Interval) -> bool {
        let first = self.unit.containing(interval.start());
        let end = interval.next().start();

        std::iter::successors(Some(first), |own| Some(own.next()))
            .take_while(|own| own.start() < end)
            .all(|own| self.exactly(own) != 0)
    }

    /// The intervals that overlap `period` in the calendar of `zone`, and are not loaded.
    fn missing(&self, period: Period, zone: Zone) -> impl Iterator<Item = Interval> {
        let first = self.unit.containing_in(period.start, zone);
        let last = self.unit.containing_in(period.end - 1, zone);

        std::iter::successors(Some(first), |own| Some(own.next()))
            .take_while(move |own| *own <= last)
            .filter(move |own| self.exactly(*own) == 0)
    }

    /// The sum of all intervals after `last`.
    fn sum_after(&self, last: Interval) -> IntervalVersion {
        let total = self.sums.last().map(|(_, total)| *total);
        total
            .unwrap_or_default()
            .combine(self.sum(None, last), u64::wrapping_sub)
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
    pub(super) lookahead: Lookahead,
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
    lookahead: Lookahead,
    /// Whether an interval selects its rows by `$start` or `$end`.
    is_selected_by_time: bool,
    /// The hash of the loads whose times are unknown, or 0 if there are none.
    untimed_loads: u64,
    /// The hash of the changes that were not loads, or 0 if there are none.
    foreign_changes: u64,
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
            lookahead,
            zone,
        } = selection;
        let state = dataset.state.as_ref()?;
        let is_selected_by_time = !time_columns.is_empty() || lookahead == Lookahead::Unbounded;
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
            lookahead,
            is_selected_by_time,
            untimed_loads: bits(unknown_times),
            foreign_changes: bits(dataset.foreign_changes()),
        })
    }

    /// Makes all intervals depend on `version`.
    pub(super) fn add_foreign_change(&mut self, version: Fingerprint) {
        self.foreign_changes = mix(self.foreign_changes, version.to_bits());
    }

    pub(super) fn has_foreign_changes(&self) -> bool {
        self.foreign_changes != 0
    }

    /// Whether a load affects intervals in which it may not have changed any row.
    pub(super) fn has_wide_loads(&self) -> bool {
        self.untimed_loads != 0
            || self.lookahead == Lookahead::Unbounded
            || self.filters.iter().any(|filter| filter.changes.has_wide)
    }

    pub(super) fn is_confined(&self) -> bool {
        self.is_confined
    }

    /// The last interval whose rows `interval` can read. `None` if there is no limit.
    pub(super) fn last_read(&self, interval: Interval) -> Option<Interval> {
        match self.lookahead {
            Lookahead::None => Some(interval),
            Lookahead::Intervals(count) => Some(interval.later_by(count)),
            Lookahead::Unbounded => None,
        }
    }

    /// The upstream intervals within the `reading` ones that are not loaded, by scenario. If some
    /// writers are among the `current` scenarios, the others are taken to be retired.
    pub(super) fn missing_intervals(
        &self,
        reading: &BTreeSet<Interval>,
        current: &BTreeSet<&str>,
    ) -> BTreeMap<&str, BTreeSet<Interval>> {
        let mut by_scenario: BTreeMap<&str, BTreeSet<Interval>> = BTreeMap::new();
        let Some(filter) = self.filters.first().filter(|_| self.is_selected_by_time) else {
            return by_scenario;
        };
        let is_current = |writer: &WriterIntervals| current.contains(writer.scenario.as_str());
        let has_current = self.writers.iter().any(is_current);

        for (writer, zone) in self.writers.iter().zip(&filter.writer_zones) {
            if has_current && !is_current(writer) {
                continue;
            }

            // A longer upstream interval may not have ended yet.
            let missing: BTreeSet<Interval> = reading
                .iter()
                .filter(|interval| writer.unit <= interval.unit)
                .flat_map(|interval| writer.missing(interval.period(filter.zone), *zone))
                .collect();

            // A scenario whose unit has changed only needs the intervals of one of its units.
            let known = by_scenario.get(writer.scenario.as_str());
            if known.is_none_or(|known| missing.len() < known.len()) {
                by_scenario.insert(&writer.scenario, missing);
            }
        }
        by_scenario
    }

    pub(super) fn version(&self, interval: Interval) -> IntervalVersion {
        let (mut version, wide_loads) = self.split_version(interval);
        version.loads = version.loads.wrapping_add(wide_loads);
        version
    }

    /// The hash of the loads that are known to have rows in or near `interval`.
    pub(super) fn narrow_loads(&self, interval: Interval) -> u64 {
        self.split_version(interval).0.loads
    }

    /// The version without the [wide loads](Self::has_wide_loads), and the hash of those.
    fn split_version(&self, interval: Interval) -> (IntervalVersion, u64) {
        let mut wide_loads = self.untimed_loads;
        let mut total = IntervalVersion {
            loads: 0,
            edits: self.foreign_changes,
        };

        let last_read = self.last_read(interval);
        for filter in &self.filters {
            let start = self.is_confined.then(|| interval.period(filter.zone).start);
            let end = last_read.unwrap_or(interval).period(filter.zone).end;
            let changes = filter.changes.sum(start, end);
            total.loads = total.loads.wrapping_add(changes.narrow);
            wide_loads = wide_loads.wrapping_add(changes.wide);

            for (writer, zone) in self.writers.iter().zip(&filter.writer_zones) {
                let containing = |time: i64| writer.unit.containing_in(time, *zone);
                let sum = writer.sum(start.map(containing), containing(end - 1));
                total = total.combine(sum, u64::wrapping_add);

                if last_read.is_none() {
                    let later = writer.sum_after(containing(end - 1));
                    wide_loads = wide_loads.wrapping_add(later.loads);
                    total.edits = total.edits.wrapping_add(later.edits);
                }
            }

            if last_read.is_none() {
                let later = filter.changes.sum(Some(end), i64::MAX);
                wide_loads = wide_loads.wrapping_add(mix(later.narrow, later.wide));
            }
        }
        (total, wide_loads)
    }
}

/// The sums of the hashes of some periods.
#[derive(Debug, Clone, Copy, Default)]
struct PeriodHashes {
    narrow: u64,
    /// Of the periods that are [wide](TimeChange::is_wide).
    wide: u64,
}

impl PeriodHashes {
    fn combine(self, other: Self, operation: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            narrow: operation(self.narrow, other.narrow),
            wide: operation(self.wide, other.wide),
        }
    }
}

/// The hashes of periods that may overlap each other.
#[derive(Debug, Default)]
struct PeriodSums {
    /// Sorted by time, each with the sum of all periods that have started by then.
    starts: Vec<(i64, PeriodHashes)>,
    /// The same for those that have ended.
    ends: Vec<(i64, PeriodHashes)>,
    has_wide: bool,
}

impl PeriodSums {
    fn of(changes: &[TimeChange]) -> Self {
        let version = |change: &TimeChange| {
            let hash = mix(
                change.period.start.cast_unsigned(),
                change.version.to_bits(),
            );
            let (narrow, wide) = if change.is_wide() {
                (0, hash)
            } else {
                (hash, 0)
            };
            PeriodHashes { narrow, wide }
        };
        let sums_by = |time: fn(Period) -> i64| {
            let mut sums: Vec<(i64, PeriodHashes)> = changes
                .iter()
                .map(|change| (time(change.period), version(change)))
                .collect();
            sums.sort_unstable_by_key(|(time, _)| *time);

            let mut total = PeriodHashes::default();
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
    fn sum(&self, start: Option<i64>, end: i64) -> PeriodHashes {
        let until = |sums: &[(i64, PeriodHashes)], time: i64| {
            let count = sums.partition_point(|(other, _)| *other <= time);
            let entry = count.checked_sub(1).and_then(|index| sums.get(index));
            entry.map(|(_, total)| *total).unwrap_or_default()
        };

        let ended = start.map(|start| until(&self.ends, start));
        until(&self.starts, end - 1).combine(ended.unwrap_or_default(), u64::wrapping_sub)
    }
}
