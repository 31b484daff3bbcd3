//! The sizes of the results of functions, computed from their arguments.

use super::size_limits::SizeLimits;
use arrow::array::{Array, ArrayRef, AsArray, Int64Array};
use arrow::compute::cast;
use arrow::compute::kernels::length::length;
use arrow::datatypes::{
    DataType as ArrowType, Int64Type, IntervalMonthDayNanoType, IntervalUnit, TimeUnit,
};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::ColumnarValue;
use std::sync::Arc;

/// How to compute the size of a result from the arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum SizeFormula {
    /// The length of the text times the number of repetitions.
    Repeat,
    /// The second argument is the length.
    Pad,
    Series {
        inclusive: bool,
    },
    /// The size of the value times the number of items.
    Fill,
    /// The second argument is the number of items.
    Resize,
    /// The sum of the sizes of all arguments.
    Sum,
    /// Each occurrence of a text is replaced by another text.
    Replace,
    /// Each match of a pattern is replaced by a text. Before the function runs, only an upper limit
    /// is known.
    ReplacePattern,
    /// Quadratic in the string lengths. The results are small, but 64 comparisons count as one
    /// byte.
    Pairs,
    /// Each result is about as long as its input. Only a batch can be too large, because many input
    /// strings can share memory.
    Copy,
}

pub(crate) fn measure(name: &str) -> Option<SizeFormula> {
    Some(match name {
        "repeat" => SizeFormula::Repeat,
        "lpad" | "rpad" => SizeFormula::Pad,
        "range" => SizeFormula::Series { inclusive: false },
        "generate_series" => SizeFormula::Series { inclusive: true },
        "array_repeat" => SizeFormula::Fill,
        "array_resize" => SizeFormula::Resize,
        "concat" | "concat_ws" | "array_concat" => SizeFormula::Sum,
        "replace" => SizeFormula::Replace,
        "regexp_replace" => SizeFormula::ReplacePattern,
        "levenshtein" | "jaro_similarity" | "jaro_winkler_similarity" => SizeFormula::Pairs,
        "lower"
        | "upper"
        | "initcap"
        | "reverse"
        | "reverse_graphemes"
        | "translate"
        | "encode"
        | "decode"
        | "string_to_array"
        | "string_split"
        | "regexp_extract"
        | "regexp_extract_all"
        | "regexp_split_to_array"
        | "regexp_substr" => SizeFormula::Copy,
        _ => return None,
    })
}

/// The arguments of a call.
pub(crate) struct CallArguments<'a> {
    args: &'a [ColumnarValue],
    measured: Vec<ArgumentSizes>,
    limits: SizeLimits,
}

impl<'a> CallArguments<'a> {
    pub(crate) fn new(args: &'a [ColumnarValue], limits: SizeLimits) -> Result<Self> {
        Ok(Self {
            args,
            measured: args.iter().map(ArgumentSizes::new).collect::<Result<_>>()?,
            limits,
        })
    }

    /// The size of the result for one row, in bytes. Null arguments have the size 0.
    pub(crate) fn result_size(&self, measure: SizeFormula, row: usize) -> u64 {
        let length = |at: usize| {
            self.measured
                .get(at)
                .map_or(0, |argument| argument.size(row))
        };
        let number = |at: usize| {
            self.measured
                .get(at)
                .and_then(|argument| argument.number(row))
        };
        let count = |at: usize| number(at).map_or(0, |count| u64::try_from(count).unwrap_or(0));

        match measure {
            SizeFormula::Repeat => length(0).saturating_mul(count(1)),
            SizeFormula::Pad => count(1),
            SizeFormula::Series { inclusive } => {
                let (start, stop, step) = match self.measured.len() {
                    1 => (Some(0), number(0), Some(1)),
                    2 => (number(0), number(1), Some(1)),
                    _ => (number(0), number(1), number(2)),
                };
                let (Some(start), Some(stop), Some(step)) = (start, stop, step) else {
                    return 0;
                };
                let steps = (stop - start)
                    .checked_div(step)
                    .map_or(0, |steps| u64::try_from(steps).unwrap_or(0));
                (steps + u64::from(inclusive)).saturating_mul(8)
            }
            SizeFormula::Fill => length(0).max(1).saturating_mul(count(1)),
            SizeFormula::Resize => count(1).saturating_mul(8),
            SizeFormula::Sum => (0..self.measured.len())
                .map(length)
                .fold(0, u64::saturating_add),
            SizeFormula::Replace => {
                let (text, from, to) = (length(0), length(1), length(2));
                let upper_limit = match text.checked_div(from) {
                    Some(matches) => text.saturating_add(matches.saturating_mul(to)),
                    None => (text + 1).saturating_mul(to + 1),
                };
                if upper_limit <= self.limits.value {
                    upper_limit
                } else {
                    self.replaced_size(row).unwrap_or(upper_limit)
                }
            }
            SizeFormula::ReplacePattern => {
                let (text, to) = (length(0), length(2));
                // There are at most `text + 1` matches. Each one adds the replacement once, and the
                // groups that it captures are part of the text.
                (text + 1).saturating_mul(to + 1)
            }
            SizeFormula::Pairs => length(0).saturating_mul(length(1)) / 64,
            SizeFormula::Copy => length(0),
        }
    }

    /// The exact size of the result of `replace`.
    fn replaced_size(&self, row: usize) -> Option<u64> {
        let [text, from, to] = self.args else {
            return None;
        };
        let value = |arg: &ColumnarValue| match arg {
            ColumnarValue::Array(values) => ScalarValue::try_from_array(values, row).ok(),
            ColumnarValue::Scalar(value) => Some(value.clone()),
        };
        let (text, from, to) = (value(text)?, value(from)?, value(to)?);
        let text = text.try_as_str()??;
        let from = from.try_as_str()??;
        let to = to.try_as_str()??;
        let count = text.matches(from).count();
        Some(
            (text.len() as u64)
                .saturating_sub((count * from.len()) as u64)
                .saturating_add((count as u64).saturating_mul(to.len() as u64)),
        )
    }
}

/// The lengths or the numeric values of one argument.
pub(crate) struct ArgumentSizes {
    /// The length in bytes for text and binary values, in items for lists.
    pub(crate) lengths: Option<Int64Array>,
    /// Bytes per unit of `lengths`.
    unit_size: u64,
    numbers: Option<ScaledNumbers>,
    is_scalar: bool,
}

/// Integers, dates or times. A value multiplied by `unit` is a count or a number of nanoseconds.
struct ScaledNumbers {
    values: ArrayRef,
    unit: i128,
}

impl ArgumentSizes {
    pub(crate) fn new(arg: &ColumnarValue) -> Result<Self> {
        const DAY: i128 = 86_400_000_000_000;
        let (values, is_scalar) = match arg {
            ColumnarValue::Array(values) => (Arc::clone(values), false),
            ColumnarValue::Scalar(value) => (value.to_array()?, true),
        };
        let mut argument = Self {
            lengths: None,
            unit_size: 1,
            numbers: None,
            is_scalar,
        };

        let integers = |unit: i128| -> Result<Option<ScaledNumbers>> {
            Ok(Some(ScaledNumbers {
                values: cast(&values, &ArrowType::Int64)?,
                unit,
            }))
        };

        let lengths = || -> Result<Option<Int64Array>> {
            let lengths = cast(&length(&values)?, &ArrowType::Int64)?;
            Ok(lengths.as_primitive_opt::<Int64Type>().cloned())
        };

        match values.data_type() {
            ty if ty.is_string() || ty.is_binary() => argument.lengths = lengths()?,
            ArrowType::List(_) | ArrowType::LargeList(_) => {
                argument.lengths = lengths()?;
                argument.unit_size = 8;
            }
            ty if ty.is_integer() => argument.numbers = integers(1)?,
            ArrowType::Date32 => {
                let days = cast(&cast(&values, &ArrowType::Int32)?, &ArrowType::Int64)?;
                argument.numbers = Some(ScaledNumbers {
                    values: days,
                    unit: DAY,
                });
            }
            ArrowType::Timestamp(unit, _) => {
                argument.numbers = integers(match unit {
                    TimeUnit::Second => 1_000_000_000,
                    TimeUnit::Millisecond => 1_000_000,
                    TimeUnit::Microsecond => 1_000,
                    TimeUnit::Nanosecond => 1,
                })?;
            }
            ArrowType::Interval(IntervalUnit::MonthDayNano) => {
                argument.numbers = Some(ScaledNumbers { values, unit: DAY })
            }
            _ => {}
        }

        Ok(argument)
    }

    fn index(&self, row: usize) -> usize {
        if self.is_scalar { 0 } else { row }
    }

    /// The size of a text, a binary value or a list in bytes; 0 for null and for other types.
    pub(crate) fn size(&self, row: usize) -> u64 {
        let Some(lengths) = &self.lengths else {
            return 0;
        };
        let row = self.index(row);
        if row >= lengths.len() || lengths.is_null(row) {
            return 0;
        }
        u64::try_from(lengths.value(row))
            .unwrap_or(0)
            .saturating_mul(self.unit_size)
    }

    fn number(&self, row: usize) -> Option<i128> {
        let ScaledNumbers { values, unit } = self.numbers.as_ref()?;
        let row = self.index(row);
        if row >= values.len() || values.is_null(row) {
            return None;
        }
        if let Some(intervals) = values.as_primitive_opt::<IntervalMonthDayNanoType>() {
            let step = intervals.value(row);
            // The shortest month has 28 days, so the number of steps is never underestimated.
            return Some(
                (i128::from(step.months) * 28 + i128::from(step.days)) * unit
                    + i128::from(step.nanoseconds),
            );
        }
        Some(i128::from(values.as_primitive_opt::<Int64Type>()?.value(row)) * unit)
    }
}
