//! Measures which times the rows of a load have, so that the intervals that read them become stale.

use super::distributed::PartMeasure;
use super::value_ranges;
use crate::error::EngineError;
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::compute::{cast, max, min};
use arrow::datatypes::{DataType, Int64Type, TimeUnit};
use runi_io::StorageError;
use runi_io::dataset::{RowTimes, ValueRanges, calendar_of};
use runi_io::payload::Payload;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, OutputSummary, PartMessage, PreparedCommit, SinkSpec,
    SinkWriter, StagedOutput,
};
use runi_model::interval::Period;
use runi_model::ir::{RowRoute, SinkColumn, SinkNode, VALID_FROM, VALID_TO, WriteMode};
use runi_model::record::RowChanges;
use runi_model::zone::Zone;
use serde::{Deserialize, Serialize};

const HOUR: i64 = 3_600;
const DAY: i64 = 86_400;

/// Makes `output` commit the [`RowTimes`] and the [`ValueRanges`] of its rows.
pub(super) fn wrap(
    sink: &SinkNode,
    spec: &SinkSpec<'_>,
    output: Box<dyn SinkWriter>,
) -> Box<dyn SinkWriter> {
    let dataset = &spec.dataset;
    if dataset.is_anonymous() || sink.route == RowRoute::Invalid {
        return output;
    }

    let measure = |column: &SinkColumn| {
        let zone = calendar_of(&column.ty, dataset.zone)?;
        Some(ColumnTimes {
            name: column.name.clone(),
            interval: dataset.interval.map(|interval| interval.period(zone)),
            ranges: [None; 3],
        })
    };
    let measured = sink
        .columns
        .iter()
        .filter(|column| is_measured(sink, column) && spec.schema.index_of(&column.name).is_ok());
    let ranges = measured
        .clone()
        .filter(|column| {
            column.ty.is_integer() || calendar_of(&column.ty, Some(Zone::UTC)).is_some()
        })
        .map(|column| (column.name.clone(), None));

    // The state has no times for a dataset that each load overwrites.
    let has_times = dataset.interval.is_some() || dataset.mode.is_incremental();

    Box::new(TimesWriter {
        output,
        measured: Measured {
            ranges: ValueRanges(ranges.collect()),
            columns: measured.filter(|_| has_times).filter_map(measure).collect(),
        },
    })
}

/// The state holds no sensitive value, and the validity of a version is only known in the table.
fn is_measured(sink: &SinkNode, column: &SinkColumn) -> bool {
    let is_validity = matches!(sink.mode, WriteMode::History { .. })
        && [VALID_FROM, VALID_TO].contains(&column.name.as_str());

    !is_validity
        && column.category.is_none()
        && column.mask.is_none()
        && sink.stored_labels(column).is_empty()
}

/// Where a value is, relative to the interval of its load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
    Before,
    Within,
    After,
}

#[derive(Debug, Serialize, Deserialize)]
struct ColumnTimes {
    name: String,
    /// The period of the load's interval, in the calendar of this column.
    interval: Option<Period>,
    /// The hull of the values at each [`Position`].
    ranges: [Option<Period>; 3],
}

impl ColumnTimes {
    /// Returns `None` if the values are not times.
    fn add_values(&mut self, values: &dyn Array) -> Option<()> {
        let (multiplier, divisor): (i64, i64) = match values.data_type() {
            DataType::Date32 => (DAY, 1),
            DataType::Timestamp(TimeUnit::Second, _) => (1, 1),
            DataType::Timestamp(TimeUnit::Millisecond, _) | DataType::Date64 => (1, 1_000),
            DataType::Timestamp(TimeUnit::Microsecond, _) => (1, 1_000_000),
            DataType::Timestamp(TimeUnit::Nanosecond, _) => (1, 1_000_000_000),
            _ => return None,
        };
        let seconds = |value: i64| value.saturating_mul(multiplier).div_euclid(divisor);
        let values = cast(values, &DataType::Int64).ok()?;
        let values = values.as_primitive_opt::<Int64Type>()?;

        match min(values).map(seconds).zip(max(values).map(seconds)) {
            Some((first, last)) if self.position(first) == self.position(last) => {
                self.add(first);
                self.add(last);
            }
            _ => {
                for value in values.iter().flatten() {
                    self.add(seconds(value));
                }
            }
        }
        Some(())
    }

    fn position(&self, time: i64) -> Position {
        match self.interval {
            Some(interval) if time >= interval.end => Position::After,
            Some(interval) if time >= interval.start => Position::Within,
            _ => Position::Before,
        }
    }

    fn add(&mut self, time: i64) {
        // A stream commits every second. With whole days, its state grows by one period a day.
        let precision = if self.interval.is_some() { HOUR } else { DAY };
        let start = time.saturating_sub(time.rem_euclid(precision));
        let period = Period {
            start,
            end: start.saturating_add(precision),
        };

        let range = &mut self.ranges[self.position(time) as usize];
        *range = Some(range.map_or(period, |range| range.hull(period)));
    }

    /// No interval accounts for the rows of an ad hoc load, not even for those within its own.
    fn periods(&self, is_ad_hoc: bool) -> Vec<Period> {
        let [before, within, after] = self.ranges;
        let periods = [before, within.filter(|_| is_ad_hoc), after];
        periods.into_iter().flatten().collect()
    }
}

/// The columns that could be measured in all rows so far.
#[derive(Debug, Serialize, Deserialize)]
struct Measured {
    columns: Vec<ColumnTimes>,
    ranges: ValueRanges,
}

impl Measured {
    fn add_batch(&mut self, batch: &RecordBatch) {
        self.columns.retain_mut(|column| {
            let values = batch.column_by_name(&column.name);
            values.is_some_and(|values| column.add_values(values.as_ref()).is_some())
        });
        value_ranges::add_batch(&mut self.ranges, batch);
    }

    fn merge(&mut self, other: &Self) {
        self.columns.retain_mut(|column| {
            let Some(other) = other.columns.iter().find(|it| it.name == column.name) else {
                return false;
            };
            for (range, other) in column.ranges.iter_mut().zip(other.ranges) {
                *range = range
                    .iter()
                    .copied()
                    .chain(other)
                    .reduce(|one, other| one.hull(other));
            }
            true
        });
        value_ranges::merge(&mut self.ranges, &other.ranges);
    }
}

/// The name of [`TimesWriter`] in a [`PartMessage`].
pub(super) const WRAPPER: &str = "row_times";

pub(super) fn measure_part(plan: &Payload) -> Result<Box<dyn PartMeasure>, EngineError> {
    Ok(Box::new(plan.decode::<Measured>()?))
}

impl PartMeasure for Measured {
    fn add(&mut self, batch: &RecordBatch) -> Result<(), EngineError> {
        self.add_batch(batch);
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<Payload, EngineError> {
        Ok(Payload::encode(&self)?)
    }
}

#[derive(Debug)]
struct TimesWriter {
    output: Box<dyn SinkWriter>,
    measured: Measured,
}

impl SinkWriter for TimesWriter {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        self.measured.add_batch(batch);
        self.output.write(batch)
    }

    fn plan_parts(&mut self) -> Result<Option<PartMessage>, StorageError> {
        let plan = self.output.plan_parts()?;
        plan.map(|plan| plan.with_wrapper(WRAPPER, &self.measured))
            .transpose()
    }

    fn add_part(&mut self, part: &PartMessage) -> Result<(), StorageError> {
        self.measured.merge(&part.wrapper(WRAPPER)?);
        self.output.add_part(part)
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput, StorageError> {
        Ok(Box::new(TimesOutput {
            output: self.output.finish()?,
            measured: self.measured,
        }))
    }
}

#[derive(Debug)]
struct TimesOutput {
    output: BoxedStagedOutput,
    measured: Measured,
}

impl StagedOutput for TimesOutput {
    fn summary(&self) -> OutputSummary {
        self.output.summary()
    }

    fn prepare(&mut self, batch: &BatchIdentity) -> Result<PreparedCommit, StorageError> {
        let times = self
            .measured
            .columns
            .iter()
            .map(|column| (column.name.clone(), column.periods(batch.is_ad_hoc)))
            .collect();

        self.output.prepare(&BatchIdentity {
            times: Some(RowTimes(times)),
            ranges: self.measured.ranges.clone(),
            ..batch.clone()
        })
    }

    fn changes(&self) -> RowChanges {
        self.output.changes()
    }

    fn verify(&self) -> Result<(), StorageError> {
        self.output.verify()
    }

    fn keep(&mut self, is_needed: bool) {
        self.output.keep(is_needed);
    }
}
