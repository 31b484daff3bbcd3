//! Estimates the rows and the column values of operators from the statistics of their tables.

use super::selectivity::apply_filter;
use arrow::datatypes::DataType;
use datafusion::common::{ColumnStatistics, DFSchema, ScalarValue, Statistics};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{Aggregate, Expr, FetchType, LogicalPlan, TableScan};

const DEFAULT_NULL_FRACTION: f64 = 0.1;
/// An aggregation is assumed to have at least this many rows per group.
const ROWS_PER_GROUP: f64 = 2.0;
const SECONDS_PER_DAY: f64 = 86_400.0;

/// The estimated output of an operator. All counts are at least 1.
#[derive(Debug, Clone)]
pub(super) struct Estimate {
    pub(super) rows: f64,
    /// The rows that it would have without filters, which limit the domain of any key.
    pub(super) unfiltered_rows: f64,
    /// One for each field of the schema.
    pub(super) columns: Vec<ColumnEstimate>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct ColumnEstimate {
    /// The number of possible values. Filters on other columns do not reduce it.
    pub(super) domain: f64,
    /// Whether `domain` comes from a distinct count. Otherwise, it is only an upper bound.
    pub(super) is_counted: bool,
    pub(super) range: Option<ValueRange>,
    pub(super) null_fraction: f64,
}

/// An inclusive range of numbers. Dates and timestamps are in seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct ValueRange {
    pub(super) min: f64,
    pub(super) max: f64,
    /// The distance between adjacent values; 0 for continuous types.
    pub(super) step: f64,
}

impl ValueRange {
    /// The range of a single value, if it is a finite number, a date or a timestamp.
    pub(super) fn of(value: &ScalarValue) -> Option<Self> {
        let (number, step) = match value {
            ScalarValue::Date32(days) => (f64::from((*days)?) * SECONDS_PER_DAY, SECONDS_PER_DAY),
            ScalarValue::TimestampSecond(time, _) => ((*time)? as f64, 0.0),
            ScalarValue::TimestampMillisecond(time, _) => ((*time)? as f64 / 1e3, 0.0),
            ScalarValue::TimestampMicrosecond(time, _) => ((*time)? as f64 / 1e6, 0.0),
            ScalarValue::TimestampNanosecond(time, _) => ((*time)? as f64 / 1e9, 0.0),
            ScalarValue::Decimal128(digits, _, scale) => {
                let step = 10_f64.powi(-i32::from(*scale));
                ((*digits)? as f64 * step, step)
            }
            ScalarValue::Float32(number) => (f64::from((*number)?), 0.0),
            ScalarValue::Float64(number) => ((*number)?, 0.0),
            ScalarValue::Int64(number) => ((*number)? as f64, 1.0),
            _ if value.data_type().is_integer() => {
                return Self::of(&value.cast_to(&DataType::Int64).ok()?);
            }
            _ => return None,
        };

        number.is_finite().then_some(Self {
            min: number,
            max: number,
            step,
        })
    }

    fn width(self) -> f64 {
        (self.max - self.min + self.step).max(0.0)
    }

    /// The number of values in the range, unless its type is continuous.
    pub(super) fn count(self) -> Option<f64> {
        (self.step > 0.0).then(|| self.width() / self.step)
    }

    pub(super) fn intersect(self, other: Self) -> Self {
        Self {
            min: self.min.max(other.min),
            max: self.max.min(other.max),
            step: self.step,
        }
    }

    fn hull(self, other: Self) -> Self {
        Self {
            min: self.min.min(other.min),
            max: self.max.max(other.max),
            step: self.step,
        }
    }

    /// The fraction of this range that is also in `other`.
    pub(super) fn fraction_in(self, other: Self) -> f64 {
        let common = self.intersect(other);
        let fraction = common.width() / self.width();
        if common.min > common.max {
            0.0
        } else if fraction.is_finite() {
            fraction
        } else {
            1.0
        }
    }
}

impl ColumnEstimate {
    pub(super) fn unknown(domain: f64) -> Self {
        Self {
            domain,
            is_counted: false,
            range: None,
            null_fraction: DEFAULT_NULL_FRACTION,
        }
    }

    fn from_statistics(statistics: &ColumnStatistics, rows: f64) -> Self {
        let min = statistics.min_value.get_value().and_then(ValueRange::of);
        let max = statistics.max_value.get_value().and_then(ValueRange::of);
        let range = min.zip(max).map(|(min, max)| min.hull(max));

        let distinct = statistics.distinct_count.get_value();
        let bounds = [
            distinct.map(|&count| count as f64),
            range.and_then(ValueRange::count),
        ];
        let nulls = statistics.null_count.get_value();
        Self {
            domain: bounds.into_iter().flatten().fold(rows, f64::min).max(1.0),
            is_counted: distinct.is_some(),
            range,
            null_fraction: nulls.map_or(DEFAULT_NULL_FRACTION, |&nulls| {
                (nulls as f64 / rows).min(1.0)
            }),
        }
    }
}

/// The statistics of all columns of a table, if they include its row count.
pub(super) fn scan_statistics(scan: &TableScan) -> Option<Statistics> {
    let statistics = source_as_provider(&scan.source).ok()?.statistics()?;
    let has_rows = statistics.num_rows.get_value().is_some();
    has_rows.then_some(statistics)
}

/// The index of the column that an expression returns, possibly renamed or cast.
pub(super) fn column_index(expr: &Expr, schema: &DFSchema) -> Option<usize> {
    match expr {
        Expr::Column(column) => schema.maybe_index_of_column(column),
        Expr::Alias(alias) => column_index(&alias.expr, schema),
        Expr::Cast(cast) => column_index(&cast.expr, schema),
        Expr::TryCast(cast) => column_index(&cast.expr, schema),
        _ => None,
    }
}

impl Estimate {
    /// Estimates any operator except a join, given the estimates of its inputs.
    pub(super) fn of(plan: &LogicalPlan, inputs: &[Self]) -> Self {
        let mut estimate = match (plan, inputs) {
            (LogicalPlan::TableScan(scan), _) => Self::scan(scan).limit(scan.fetch),
            (LogicalPlan::Values(values), _) => Self::with_rows(values.values.len() as f64),
            (LogicalPlan::Filter(filter), [input]) => {
                apply_filter(input.clone(), &filter.predicate, filter.input.schema())
            }
            (LogicalPlan::Projection(projection), [input]) => {
                input.project(&projection.expr, projection.input.schema())
            }
            (LogicalPlan::Aggregate(aggregate), [input]) => input.aggregate(aggregate),
            (LogicalPlan::Sort(sort), [input]) => input.clone().limit(sort.fetch),
            (LogicalPlan::Limit(limit), [input]) => match limit.get_fetch_type() {
                Ok(FetchType::Literal(fetch)) => input.clone().limit(fetch),
                _ => input.clone(),
            },
            (LogicalPlan::SubqueryAlias(_) | LogicalPlan::Window(_), [input]) => input.clone(),
            (LogicalPlan::Union(_), [first, others @ ..]) => {
                others.iter().fold(first.clone(), Self::union)
            }
            _ => Self::with_rows(inputs.iter().map(|input| input.rows).sum()),
        };

        estimate.add_unknown_columns(plan.schema());
        estimate
    }

    fn with_rows(rows: f64) -> Self {
        Self {
            rows: rows.max(1.0),
            unfiltered_rows: rows.max(1.0),
            columns: Vec::new(),
        }
    }

    /// Adds the columns at the end of `schema` that have no estimate yet.
    pub(super) fn add_unknown_columns(&mut self, schema: &DFSchema) {
        let unknown = ColumnEstimate::unknown(self.unfiltered_rows);
        self.columns.resize(schema.fields().len(), unknown);
    }

    /// Ignores the filters of the scan, because the filter above it repeats them.
    fn scan(scan: &TableScan) -> Self {
        let Some(statistics) = scan_statistics(scan) else {
            return Self::with_rows(1.0);
        };
        let rows = statistics.num_rows.get_value();
        let mut estimate = Self::with_rows(rows.map_or(1.0, |&rows| rows as f64));

        for position in 0..scan.projected_schema.fields().len() {
            let projection = scan.projection.as_ref();
            let index = projection.map_or(position, |indices| indices[position]);
            let column = match statistics.column_statistics.get(index) {
                Some(column) => ColumnEstimate::from_statistics(column, estimate.rows),
                None => ColumnEstimate::unknown(estimate.rows),
            };
            estimate.columns.push(column);
        }
        estimate
    }

    /// Estimates the values of an expression over these rows.
    pub(super) fn values(&self, expr: &Expr, schema: &DFSchema) -> ColumnEstimate {
        let column = |index: Option<usize>| self.columns.get(index?).copied();
        if let Some(column) = column(column_index(expr, schema)) {
            return column;
        }

        // A function has no more results than its argument has values.
        let arguments = Vec::from_iter(expr.column_refs());
        let argument = match arguments.as_slice() {
            [argument] => column(schema.maybe_index_of_column(argument)),
            _ => None,
        };
        ColumnEstimate::unknown(argument.map_or(self.unfiltered_rows, |column| column.domain))
    }

    pub(super) fn project(&self, exprs: &[Expr], schema: &DFSchema) -> Self {
        Self {
            rows: self.rows,
            unfiltered_rows: self.unfiltered_rows,
            columns: exprs.iter().map(|expr| self.values(expr, schema)).collect(),
        }
    }

    fn aggregate(&self, aggregate: &Aggregate) -> Self {
        let mut keys = self.project(&aggregate.group_expr, aggregate.input.schema());
        let combinations: f64 = keys.columns.iter().map(|key| key.domain).product();
        let groups = |rows: f64| combinations.min(rows / ROWS_PER_GROUP).max(1.0);

        keys.rows = groups(self.rows);
        keys.unfiltered_rows = groups(self.unfiltered_rows);
        for key in &mut keys.columns {
            key.domain = key.domain.min(keys.unfiltered_rows);
        }
        keys
    }

    fn limit(mut self, fetch: Option<usize>) -> Self {
        if let Some(fetch) = fetch {
            self.rows = self.rows.min(fetch as f64).max(1.0);
        }
        self
    }

    fn union(mut self, other: &Self) -> Self {
        self.rows += other.rows;
        self.unfiltered_rows += other.unfiltered_rows;
        for (column, other) in self.columns.iter_mut().zip(&other.columns) {
            *column = ColumnEstimate {
                domain: column.domain.max(other.domain),
                is_counted: column.is_counted && other.is_counted,
                range: column.range.zip(other.range).map(|(a, b)| a.hull(b)),
                null_fraction: column.null_fraction.max(other.null_fraction),
            };
        }
        self
    }
}
