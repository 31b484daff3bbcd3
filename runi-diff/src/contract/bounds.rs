//! Compares bounds by value: `1.50` equals `1.5`, `min=0, exclusive=true` equals `min=1` for
//! integers, and timestamps are compared across UTC offsets.

use bigdecimal::{BigDecimal, RoundingMode};
use runi_model::contract::ValueRange;
use runi_model::scalar::Date;
use runi_model::types::DataType;
use std::cmp::Ordering;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RangeBound {
    value: BigDecimal,
    exclusive: bool,
    /// Whether this is a local time in a zone other than UTC, which cannot be compared with an
    /// instant.
    is_local: bool,
}

impl RangeBound {
    fn new(value: impl Into<BigDecimal>, exclusive: bool) -> Self {
        Self {
            value: value.into(),
            exclusive,
            is_local: false,
        }
    }

    fn parse(text: &str, ty: &DataType, exclusive: bool, step: i128) -> Option<Self> {
        match ty {
            _ if ty.is_numeric() => {
                let value = parse_number(text)?;
                let scale = match ty {
                    DataType::Decimal { scale, .. } => i64::from(*scale),
                    _ if ty.is_integer() => 0,
                    _ => return Some(Self::new(value, exclusive)),
                };

                // The first value of the type that the bound allows.
                let rounded = value.with_scale_round(
                    scale,
                    if step > 0 {
                        RoundingMode::Ceiling
                    } else {
                        RoundingMode::Floor
                    },
                );
                let is_excluded = exclusive && rounded == value;
                Some(Self::new(
                    if is_excluded {
                        rounded + smallest_step(scale) * BigDecimal::from(step)
                    } else {
                        rounded
                    },
                    false,
                ))
            }
            DataType::Date => {
                let day = day_number(text.parse().ok()?);
                // A date can become a timestamp, so both have the same unit.
                Some(Self::new(
                    if exclusive { day + step } else { day } * DAY,
                    false,
                ))
            }
            DataType::Time => Some(Self::new(time_of_day(text)?, exclusive)),
            DataType::Timestamp { zone, .. } => {
                let is_local =
                    zone.as_deref().is_some_and(|zone| zone != "UTC") && !has_offset(text);
                Some(Self {
                    is_local,
                    ..Self::new(utc_nanoseconds(text)?, exclusive)
                })
            }
            _ => None,
        }
    }
}

/// The bounds of a range. `None` means unbounded.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct RangeLimits {
    pub(super) min: Option<RangeBound>,
    pub(super) max: Option<RangeBound>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BoundShift {
    /// Fewer values are valid.
    Tighter,
    /// More values are valid.
    Looser,
}

impl RangeLimits {
    /// Parses the bounds of `range` as values of `ty`. `None` if a bound cannot be parsed as `ty`.
    pub(super) fn parse(range: Option<&ValueRange>, ty: &DataType) -> Option<Self> {
        let Some(range) = range else {
            return Some(Self::default());
        };
        let bound = |text: &Option<String>, step: i128| match text {
            None => Some(None),
            Some(text) => RangeBound::parse(text, ty, range.exclusive, step).map(Some),
        };
        Some(Self {
            min: bound(&range.min, 1)?,
            max: bound(&range.max, -1)?,
        })
    }

    /// Removes bounds that every value of the type satisfies.
    pub(super) fn without_implied_bounds(mut self, ty: &DataType) -> Self {
        let Some((low, high)) = type_bounds(ty) else {
            return self;
        };

        self.min = self.min.filter(|bound| {
            bound
                .value
                .cmp(&low)
                .then(if bound.exclusive {
                    Ordering::Greater
                } else {
                    Ordering::Equal
                })
                .is_gt()
        });

        self.max = self.max.filter(|bound| {
            bound
                .value
                .cmp(&high)
                .then(if bound.exclusive {
                    Ordering::Less
                } else {
                    Ordering::Equal
                })
                .is_lt()
        });
        self
    }

    /// Parses the bounds of a length, where a minimum of 0 counts as unbounded.
    pub(super) fn parse_length(range: Option<&ValueRange>) -> Option<Self> {
        Some(Self::parse(range, &DataType::UInt64)?.without_implied_bounds(&DataType::UInt64))
    }

    /// Whether the bounds of both ranges can be ordered.
    pub(super) fn is_comparable(&self, to: &Self) -> bool {
        let are_comparable = |a: &Option<RangeBound>, b: &Option<RangeBound>| {
            a.iter().zip(b).all(|(a, b)| a.is_local == b.is_local)
        };
        are_comparable(&self.min, &to.min) && are_comparable(&self.max, &to.max)
    }

    /// How the lower and the upper bound moved.
    pub(super) fn shift_to(&self, to: &Self) -> (Option<BoundShift>, Option<BoundShift>) {
        (
            bound_shift(self.min.as_ref(), to.min.as_ref(), Ordering::Greater),
            bound_shift(self.max.as_ref(), to.max.as_ref(), Ordering::Less),
        )
    }
}

/// The smallest and the largest value of an exact numeric type.
fn type_bounds(ty: &DataType) -> Option<(BigDecimal, BigDecimal)> {
    if let DataType::Decimal { precision, scale } = ty {
        let digits = "9"
            .repeat(usize::from(*precision))
            .parse::<BigDecimal>()
            .ok()?;
        let high = digits * smallest_step(i64::from(*scale));
        return Some((-high.clone(), high));
    }
    ty.integer_bounds()
        .map(|(low, high)| (low.into(), high.into()))
}

/// The difference between two adjacent decimals of this scale.
fn smallest_step(scale: i64) -> BigDecimal {
    BigDecimal::new(1.into(), scale)
}

/// Classifies the change of one bound. `tighter` is the ordering of a tighter bound relative to a
/// looser one.
fn bound_shift(
    old: Option<&RangeBound>,
    new: Option<&RangeBound>,
    tighter: Ordering,
) -> Option<BoundShift> {
    match (old, new) {
        (None, None) => None,
        (None, Some(_)) => Some(BoundShift::Tighter),
        (Some(_), None) => Some(BoundShift::Looser),
        (Some(old), Some(new)) => match new.value.cmp(&old.value) {
            Ordering::Equal if new.exclusive == old.exclusive => None,
            Ordering::Equal if new.exclusive => Some(BoundShift::Tighter),
            Ordering::Equal => Some(BoundShift::Looser),
            order if order == tighter => Some(BoundShift::Tighter),
            _ => Some(BoundShift::Looser),
        },
    }
}

/// Compares two numeric literals. `None` if one of them is not a number.
pub(crate) fn compare_numbers(a: &str, b: &str) -> Option<Ordering> {
    Some(parse_number(a)?.cmp(&parse_number(b)?))
}

/// Parses a numeric literal exactly.
fn parse_number(text: &str) -> Option<BigDecimal> {
    // No type has larger values, and `1e999999999` plus 1 has a billion digits.
    const MAX_EXPONENT: u32 = 400;
    let exponent: i32 = text
        .split_once(['e', 'E'])
        .map_or(Ok(0), |(_, exponent)| exponent.parse())
        .ok()?;
    // `BigDecimal` also accepts `1_000`.
    if exponent.unsigned_abs() > MAX_EXPONENT || text.contains('_') {
        return None;
    }
    text.parse().ok()
}

/// Days since 0000-03-01.
fn day_number(date: Date) -> i128 {
    const DAYS_TO_1970: i128 = 719_468;
    i128::from(date.to_unix() / 86_400) + DAYS_TO_1970
}

const SECOND: i128 = 1_000_000_000;
const DAY: i128 = 86_400 * SECOND;

/// Nanoseconds since midnight.
fn time_of_day(text: &str) -> Option<i128> {
    let (time_of_day, fraction) = text.split_once('.').unwrap_or((text, ""));
    let mut parts = time_of_day.split(':').map(|part| part.parse::<i128>().ok());
    let hours = parts.next()??;
    let minutes = parts.next()??;
    let seconds = parts.next().unwrap_or(Some(0))?;
    let nanos: i128 = format!("{:0<9}", fraction.get(..9).unwrap_or(fraction))
        .parse()
        .ok()?;
    Some((hours * 3_600 + minutes * 60 + seconds) * SECOND + nanos)
}

/// Whether a timestamp literal is an instant.
fn has_offset(text: &str) -> bool {
    text.get(10..)
        .is_some_and(|time| time.contains(['Z', 'z', '+', '-']))
}

/// Nanoseconds of a timestamp literal, converted to UTC.
fn utc_nanoseconds(text: &str) -> Option<i128> {
    let day = day_number(text.get(..10)?.parse().ok()?) * DAY;
    let Some(rest) = text.get(11..).filter(|rest| !rest.is_empty()) else {
        return Some(day);
    };

    let rest = rest.strip_suffix(['Z', 'z']).unwrap_or(rest);
    let (time, offset) = match rest.rfind(['+', '-']) {
        Some(at) => (rest.get(..at)?, rest.get(at..)?),
        None => (rest, ""),
    };

    let shift = match offset.split_at_checked(1) {
        Some((sign, offset)) => {
            let (hours, minutes) = offset
                .split_once(':')
                .or_else(|| offset.split_at_checked(2))
                .unwrap_or((offset, "0"));
            let minutes = if minutes.is_empty() {
                0
            } else {
                minutes.parse::<i128>().ok()?
            };
            let seconds = (hours.parse::<i128>().ok()? * 60 + minutes) * 60;
            if sign == "-" { -seconds } else { seconds }
        }
        None => 0,
    };

    Some(day + time_of_day(time)? - shift * SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_model::types::TimeUnit;

    fn range(min: &str, max: &str, exclusive: bool) -> ValueRange {
        let bound = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        ValueRange {
            min: bound(min),
            max: bound(max),
            exclusive,
            on_fail: None,
        }
    }

    fn moves(
        ty: &DataType,
        old: &ValueRange,
        new: &ValueRange,
    ) -> (Option<BoundShift>, Option<BoundShift>) {
        RangeLimits::parse(Some(old), ty)
            .unwrap()
            .shift_to(&RangeLimits::parse(Some(new), ty).unwrap())
    }

    #[test]
    fn numbers_are_exact() {
        let ty = DataType::Decimal {
            precision: 38,
            scale: 18,
        };
        let same = |a: &str, b: &str| {
            moves(&ty, &range(a, "", false), &range(b, "", false)) == (None, None)
        };
        assert!(
            same("1.50", "1.5")
                && same("+0", "-0.00")
                && same("1e3", "1000")
                && same("25e-1", "2.5")
        );

        // Two integers that are equal as 64-bit floats.
        let moved = moves(
            &ty,
            &range("9007199254740992", "", false),
            &range("9007199254740993", "", false),
        );
        assert_eq!(moved, (Some(BoundShift::Tighter), None));

        assert_eq!(compare_numbers("-2", "-10"), Some(Ordering::Greater));
        assert_eq!(compare_numbers("0.1", "0.09"), Some(Ordering::Greater));
        for invalid in ["x", "1_000", "1e999999999"] {
            assert_eq!(compare_numbers(invalid, "1"), None);
        }
    }

    #[test]
    fn exclusive_bounds_of_integers_equal_the_next_inclusive_ones() {
        assert_eq!(
            moves(
                &DataType::Int32,
                &range("0", "10", true),
                &range("1", "9", false)
            ),
            (None, None)
        );
        assert_eq!(
            moves(
                &DataType::Date,
                &range("2024-02-28", "", true),
                &range("2024-02-29", "", false)
            ),
            (None, None)
        );

        let price = DataType::Decimal {
            precision: 4,
            scale: 2,
        };
        assert_eq!(
            moves(
                &price,
                &range("0", "1", true),
                &range("0.01", "0.99", false)
            ),
            (None, None)
        );

        assert_eq!(
            moves(
                &DataType::Float64,
                &range("0", "", true),
                &range("0", "", false)
            ),
            (Some(BoundShift::Looser), None)
        );
        assert_eq!(
            moves(
                &DataType::Int32,
                &range("0", "9", false),
                &range("5", "20", false)
            ),
            (Some(BoundShift::Tighter), Some(BoundShift::Looser))
        );
    }

    #[test]
    fn instants_compare_across_offsets() {
        let ty = DataType::Timestamp {
            unit: TimeUnit::Microsecond,
            zone: Some("UTC".to_owned()),
        };
        let same = |a: &str, b: &str| {
            moves(&ty, &range(a, "", false), &range(b, "", false)) == (None, None)
        };
        assert!(same("2024-01-01T00:00:00Z", "2024-01-01T02:00:00+02:00"));
        assert!(same("2024-01-01T00:00:00z", "2024-01-01T00:00:00Z"));
        assert!(same("2024-01-01", "2024-01-01 00:00:00.000"));
        assert!(same("2023-12-31T19:30:00-0430", "2024-01-01T00:00:00Z"));
        assert!(!same("2024-01-01T00:00:00Z", "2024-01-01T00:00:00.000001Z"));

        let days = range("2024-01-01", "2024-12-31", false);
        assert_eq!(
            RangeLimits::parse(Some(&days), &DataType::Date),
            RangeLimits::parse(Some(&days), &ty)
        );

        // Midnight in Paris is not midnight in UTC.
        let paris = DataType::Timestamp {
            unit: TimeUnit::Microsecond,
            zone: Some("Europe/Paris".to_owned()),
        };
        let [instant, local] = ["2024-01-01T00:00:00Z", "2024-01-01"]
            .map(|min| RangeLimits::parse(Some(&range(min, "", false)), &paris).unwrap());
        assert!(
            !instant.is_comparable(&local)
                && instant.is_comparable(&instant)
                && local.is_comparable(&local)
        );
    }

    #[test]
    fn bounds_that_the_type_implies_are_ignored() {
        let implied = |ty: &DataType, min: &str, max: &str| {
            RangeLimits::parse(Some(&range(min, max, false)), ty)
                .unwrap()
                .without_implied_bounds(ty)
                == RangeLimits::default()
        };
        assert!(implied(&DataType::UInt8, "0", "255") && implied(&DataType::Int8, "-200", "127"));
        assert!(!implied(&DataType::UInt8, "1", "") && !implied(&DataType::Float32, "0", ""));
        let price = DataType::Decimal {
            precision: 4,
            scale: 2,
        };
        assert!(
            implied(&price, "-99.99", "99.99")
                && implied(&price, "", "100")
                && !implied(&price, "", "99.98")
        );
    }
}
