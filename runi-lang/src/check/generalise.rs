//! Whether `@mask(generalise, to=…)` makes values of a type coarser. A mask that changes nothing
//! would leak the value.

use runi_model::types::DataType;

/// Why `to=` is not a valid rounding step for a type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum RoundingError {
    #[error("`to=` must be `year` or `month`")]
    DateUnit,
    #[error("`to=` must be `year`, `month` or `day`")]
    TimestampUnit,
    #[error("`to=` must be a value of this type")]
    NotRepresentable,
    #[error("`to=` must be a number greater than zero")]
    NotPositive,
    #[error("only numbers, dates and timestamps can be generalised")]
    UnsupportedType,
    #[error("`to={to}` changes nothing: a date has no time of day")]
    NoEffectOnDate { to: String },
    #[error("`to={to}` changes nothing: the values have {scale} decimal places")]
    NoEffectOnDecimal { to: String, scale: i8 },
    #[error("`to={to}` may change nothing: for floats, `to=` must be greater than 1")]
    NoEffectOnFloat { to: String },
    #[error("`to={to}` changes nothing: the values are whole numbers")]
    NoEffectOnInteger { to: String },
}

/// The step that numbers are rounded to: `digits * 10^power`.
struct RoundingStep {
    /// Without leading and trailing zeros.
    digits: String,
    power: i32,
}

impl RoundingStep {
    /// Parses a number greater than zero.
    fn parse(text: &str) -> Option<Self> {
        let (mantissa, exponent) = match text.find(['e', 'E']) {
            Some(at) => (text.get(..at)?, text.get(at + 1..)?.parse::<i32>().ok()?),
            None => (text, 0),
        };
        let mantissa = mantissa.strip_prefix('+').unwrap_or(mantissa);
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        if !whole
            .bytes()
            .chain(fraction.bytes())
            .all(|b| b.is_ascii_digit())
        {
            return None;
        }
        let all = format!("{whole}{fraction}");
        let digits = all.trim_start_matches('0').trim_end_matches('0').to_owned();
        let zeros = all.len() - all.trim_end_matches('0').len();
        let power = exponent
            .checked_sub(i32::try_from(fraction.len()).ok()?)?
            .checked_add(i32::try_from(zeros).ok()?)?;
        (!digits.is_empty()).then_some(Self { digits, power })
    }

    /// Whether it is a multiple of `10^-scale`.
    fn is_multiple(&self, scale: i32) -> bool {
        self.power >= -scale
    }

    /// Whether it is greater than `10^-scale`.
    fn is_coarser(&self, scale: i32) -> bool {
        // Trailing zeros are trimmed, so the digits are a power of ten only if they are `1`.
        let first = self.power + i32::try_from(self.digits.len()).unwrap_or(i32::MAX) - 1;
        first > -scale || (first == -scale && self.digits != "1")
    }
}

/// The number of decimal places of a type's values. For floats it is taken as 0, because their type
/// does not limit it.
fn scale(ty: &DataType) -> Option<i32> {
    match ty {
        DataType::Decimal { scale, .. } => Some(i32::from(*scale)),
        ty if ty.is_numeric() => Some(0),
        _ => None,
    }
}

/// Checks that `to` is a valid step for a field of this type.
///
/// # Errors
/// When the step is invalid for the type, or would not change its values.
pub(super) fn check_rounding(to: &str, ty: &DataType) -> Result<(), RoundingError> {
    let (is_valid, otherwise) = match ty {
        DataType::Date => (matches!(to, "year" | "month"), RoundingError::DateUnit),
        DataType::Timestamp { .. } => (
            matches!(to, "year" | "month" | "day"),
            RoundingError::TimestampUnit,
        ),
        ty => match (scale(ty), RoundingStep::parse(to)) {
            (Some(scale), Some(step)) => {
                if !step.is_coarser(scale) {
                    return Err(changes_nothing(to, ty));
                }
                let is_float = matches!(ty, DataType::Float32 | DataType::Float64);
                (
                    is_float || step.is_multiple(scale),
                    RoundingError::NotRepresentable,
                )
            }
            (Some(_), None) => (false, RoundingError::NotPositive),
            (None, _) => (false, RoundingError::UnsupportedType),
        },
    };
    if is_valid { Ok(()) } else { Err(otherwise) }
}

/// The message for a step that leaves every value of the type unchanged.
fn changes_nothing(to: &str, ty: &DataType) -> RoundingError {
    match ty {
        DataType::Date => RoundingError::NoEffectOnDate { to: to.to_owned() },
        DataType::Decimal { scale, .. } => RoundingError::NoEffectOnDecimal {
            to: to.to_owned(),
            scale: *scale,
        },
        DataType::Float32 | DataType::Float64 => {
            RoundingError::NoEffectOnFloat { to: to.to_owned() }
        }
        _ => RoundingError::NoEffectOnInteger { to: to.to_owned() },
    }
}

/// Why a step leaves a column of type `ty` unchanged, although it is valid for the wider type of
/// the field. `None` if it does not.
pub(super) fn why_unchanged(to: &str, ty: &DataType) -> Option<String> {
    match ty {
        DataType::Date => (to == "day").then(|| changes_nothing(to, ty).to_string()),
        DataType::Float32 | DataType::Float64 => None,
        ty => {
            let step = RoundingStep::parse(to)?;
            let scale = scale(ty)?;
            if !step.is_coarser(scale) {
                return Some(changes_nothing(to, ty).to_string());
            }
            // Multiples of 1.001 still tell whole numbers apart.
            (!step.is_multiple(scale)).then(|| {
                format!("`to={to}` may change nothing: it is not a value of the type {ty}")
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_model::types::TimeUnit;

    fn decimal(precision: u8, scale: i8) -> DataType {
        DataType::Decimal { precision, scale }
    }

    #[test]
    fn a_valid_step_is_coarser_than_the_type() {
        for (to, ty, is_valid) in [
            ("2", DataType::Int64, true),
            ("1e3", DataType::Int64, true),
            ("+10", DataType::UInt8, true),
            ("10.0", DataType::Int32, true),
            ("1", DataType::Int64, false),
            ("1.0", DataType::Int64, false),
            ("10e-1", DataType::Int64, false),
            ("0.5", DataType::Int64, false),
            ("1.5", DataType::Int64, false),
            ("0", DataType::Int64, false),
            ("-10", DataType::Int64, false),
            ("inf", DataType::Float64, false),
            ("", DataType::Float64, false),
            (".", DataType::Float64, false),
            ("1.5", DataType::Float64, true),
            ("1", DataType::Float64, false),
            ("0.001", DataType::Float32, false),
            ("0.1", decimal(10, 2), true),
            ("0.02", decimal(10, 2), true),
            ("0.01", decimal(10, 2), false),
            ("0.010", decimal(10, 2), false),
            ("0.001", decimal(10, 2), false),
            ("0.015", decimal(10, 2), false),
            ("1", decimal(10, 0), false),
            ("month", DataType::Date, true),
            ("day", DataType::Date, false),
            (
                "day",
                DataType::Timestamp {
                    unit: TimeUnit::Microsecond,
                    zone: None,
                },
                true,
            ),
            ("hour", DataType::Date, false),
            ("10", DataType::String, false),
            ("10", DataType::Time, false),
        ] {
            assert_eq!(
                check_rounding(to, &ty).is_ok(),
                is_valid,
                "{to} on {ty}: {:?}",
                check_rounding(to, &ty)
            );
        }
    }

    #[test]
    fn a_step_that_fits_the_field_may_leave_a_narrower_column_unchanged() {
        assert!(why_unchanged("day", &DataType::Date).is_some());
        assert!(why_unchanged("month", &DataType::Date).is_none());
        assert!(why_unchanged("0.5", &DataType::Int64).is_some());
        assert!(why_unchanged("1", &DataType::Int8).is_some());
        assert!(why_unchanged("2", &DataType::Int8).is_none());
        assert!(why_unchanged("1.001", &DataType::Int8).is_some());
        assert!(why_unchanged("0.01", &decimal(8, 2)).is_some());
        assert!(why_unchanged("0.01", &decimal(8, 4)).is_none());
        assert!(why_unchanged("0.5", &DataType::Unknown).is_none());
    }
}
