//! Converts text to values. The conversions never round or truncate: they return `None` if the type
//! cannot represent the exact value.

use chrono::{NaiveDate, TimeZone};
use chrono_tz::Tz;
use runi_io::calendar::days;
use std::str::FromStr;

/// Nanoseconds per second.
pub(crate) const NANOS: i64 = 1_000_000_000;

/// Accepts a sign, but no spaces.
#[inline]
pub(crate) fn integer<T: TryFrom<i128>>(bytes: &[u8]) -> Option<T> {
    let (negative, digits) = sign(bytes);
    if digits.is_empty() || digits.len() > 20 {
        return None;
    }

    let mut value: u64 = 0;
    if digits.len() <= 18 {
        for byte in digits {
            let digit = byte.wrapping_sub(b'0');
            if digit > 9 {
                return None;
            }
            value = value * 10 + u64::from(digit);
        }
    } else {
        for byte in digits {
            let digit = byte.wrapping_sub(b'0');
            if digit > 9 {
                return None;
            }
            value = value.checked_mul(10)?.checked_add(u64::from(digit))?;
        }
    }

    let value = i128::from(value);
    T::try_from(if negative { -value } else { value }).ok()
}

#[inline]
fn sign(bytes: &[u8]) -> (bool, &[u8]) {
    match bytes.split_first() {
        Some((b'-', rest)) => (true, rest),
        Some((b'+', rest)) => (false, rest),
        _ => (false, bytes),
    }
}

/// The nearest float. Accepts `nan` and `inf`, but no number that overflows to infinity.
#[inline]
pub(crate) fn float<T: lexical_core::FromLexical + Copy>(
    bytes: &[u8],
    is_finite: impl Fn(T) -> bool,
) -> Option<T> {
    let value: T = lexical_core::parse(bytes).ok()?;
    (is_finite(value) || !bytes.iter().any(u8::is_ascii_digit)).then_some(value)
}

/// Accepts `true`, `t`, `yes`, `y` and `1`, `false`, `f`, `no`, `n` and `0`, in upper and lower
/// case.
pub(crate) fn boolean(bytes: &[u8]) -> Option<bool> {
    let is = |words: &[&str]| {
        words
            .iter()
            .any(|word| bytes.eq_ignore_ascii_case(word.as_bytes()))
    };
    if is(&["true", "t", "1", "yes", "y"]) {
        Some(true)
    } else if is(&["false", "f", "0", "no", "n"]) {
        Some(false)
    } else {
        None
    }
}

/// All powers of ten that fit into an `i128`.
pub(crate) const POWERS: [i128; 39] = {
    let mut powers = [1_i128; 39];
    let mut i = 1;
    while i < 39 {
        powers[i] = powers[i - 1] * 10;
        i += 1;
    }
    powers
};

/// The unscaled value: `1.5` with scale 2 is 150. Zeros after the last allowed digit are ignored.
#[inline]
pub(crate) fn decimal(bytes: &[u8], precision: u8, scale: i8) -> Option<i128> {
    let (negative, digits) = sign(bytes);
    // The fast path for most numbers: at most 18 characters and no exponent.
    let mut value: u64 = 0;
    let mut point: Option<usize> = None;
    if digits.len() <= 18 {
        for (i, byte) in digits.iter().enumerate() {
            let digit = byte.wrapping_sub(b'0');
            if digit <= 9 {
                value = value * 10 + u64::from(digit);
            } else if *byte == b'.' && point.is_none() {
                point = Some(i);
            } else {
                return slow_decimal(negative, digits, precision, scale);
            }
        }

        let fraction = point.map_or(0, |at| digits.len() - at - 1);
        let count = digits.len() - usize::from(point.is_some());
        if count == 0 {
            return None;
        }
        if let Some(missing) = usize::try_from(scale)
            .ok()
            .and_then(|scale| scale.checked_sub(fraction))
        {
            let value = i128::from(value).checked_mul(*POWERS.get(missing)?)?;
            return fits(negative, value, precision);
        }
    }

    slow_decimal(negative, digits, precision, scale)
}

#[inline]
pub(crate) fn fits(negative: bool, value: i128, precision: u8) -> Option<i128> {
    (value < *POWERS.get(precision as usize)?).then_some(if negative { -value } else { value })
}

/// The slow path: any number of digits, and exponents such as `1.5e3`. `digits` has no sign.
fn slow_decimal(negative: bool, digits: &[u8], precision: u8, scale: i8) -> Option<i128> {
    // SQL literals may contain `_`, but cells may not.
    if digits.contains(&b'_') || digits.starts_with(b"+") || digits.starts_with(b"-") {
        return None;
    }
    let (value, _) = scaled_number(std::str::from_utf8(digits).ok()?, scale.into())
        .filter(|(_, is_exact)| *is_exact)?;
    fits(negative, value, precision)
}

#[inline]
fn two_digits(bytes: &[u8]) -> Option<u32> {
    match bytes {
        [a @ b'0'..=b'9', b @ b'0'..=b'9'] => Some(u32::from(a - b'0') * 10 + u32::from(b - b'0')),
        _ => None,
    }
}

/// `YYYY-MM-DD` as days since 1970-01-01. As in ISO 8601, other years have a sign: `+10000-01-01`.
#[inline]
pub(crate) fn date(bytes: &[u8]) -> Option<i32> {
    match split_date(bytes)? {
        (days, []) => Some(days),
        _ => None,
    }
}

/// Parses a leading date, and returns the remaining bytes.
#[inline]
fn split_date(bytes: &[u8]) -> Option<(i32, &[u8])> {
    if let [y1, y2, y3, y4, b'-', m1, m2, b'-', d1, d2, rest @ ..] = bytes
        && let Some(century) = two_digits(&[*y1, *y2])
    {
        let year = century * 100 + two_digits(&[*y3, *y4])?;
        return Some((
            days(
                year as i32,
                two_digits(&[*m1, *m2])?,
                two_digits(&[*d1, *d2])?,
            )?,
            rest,
        ));
    }

    let (sign, digits) = match bytes {
        [b'+', digits @ ..] => (1, digits),
        [b'-', digits @ ..] => (-1, digits),
        _ => return None,
    };
    let length = digits
        .iter()
        .take_while(|byte| byte.is_ascii_digit())
        .count();
    let (year, [b'-', m1, m2, b'-', d1, d2, rest @ ..]) = digits.split_at(length) else {
        return None;
    };
    if !(4..=6).contains(&length) {
        return None;
    }

    let year = year
        .iter()
        .fold(0, |year, digit| year * 10 + i32::from(digit - b'0'));
    Some((
        days(
            sign * year,
            two_digits(&[*m1, *m2])?,
            two_digits(&[*d1, *d2])?,
        )?,
        rest,
    ))
}

/// Parses `HH:MM[:SS[.fraction]]`. Returns the nanoseconds since midnight and the remaining text.
#[inline]
fn clock(bytes: &[u8]) -> Option<(i64, &[u8])> {
    let [h1, h2, b':', m1, m2, rest @ ..] = bytes else {
        return None;
    };
    let (hour, minute) = (two_digits(&[*h1, *h2])?, two_digits(&[*m1, *m2])?);

    let (mut second, mut nanos, mut rest) = (0, 0_i64, rest);
    if let [b':', s1, s2, after @ ..] = rest {
        second = two_digits(&[*s1, *s2])?;
        rest = after;
        if let [b'.' | b',', fraction @ ..] = rest {
            let digits = fraction
                .iter()
                .take_while(|byte| byte.is_ascii_digit())
                .count();
            let (fraction, after) = fraction.split_at(digits);
            let (nano_digits, excess) = fraction.split_at(digits.min(9));
            if digits == 0 || excess.iter().any(|digit| *digit != b'0') {
                return None;
            }
            for i in 0..9 {
                nanos = nanos * 10
                    + nano_digits
                        .get(i)
                        .map_or(0, |digit| i64::from(digit - b'0'));
            }
            rest = after;
        }
    }

    if hour > 23 || minute > 59 || second > 59 {
        return None;
    }
    Some((
        i64::from(hour * 3600 + minute * 60 + second) * NANOS + nanos,
        rest,
    ))
}

/// Microseconds since midnight.
pub(crate) fn time(bytes: &[u8]) -> Option<i64> {
    match clock(bytes)? {
        (nanos, []) if nanos % 1000 == 0 => Some(nanos / 1000),
        _ => None,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParsedZone {
    /// A local time without a zone.
    None,
    /// A constant offset in seconds east of UTC.
    Fixed(i32),
    /// A zone of the IANA database, such as `Europe/Paris`.
    Named(Tz),
}

impl ParsedZone {
    /// `None` if there is no zone with this name.
    pub(crate) fn from_name(name: Option<&str>) -> Option<Self> {
        match name {
            None => Some(Self::None),
            Some("UTC" | "utc" | "Z") => Some(Self::Fixed(0)),
            Some(name) => offset(name.as_bytes())
                .map(Self::Fixed)
                .or_else(|| Tz::from_str(name).ok().map(Self::Named)),
        }
    }
}

/// Parses `Z`, `+02`, `+0200` or `+02:00`. Returns seconds east of UTC.
fn offset(bytes: &[u8]) -> Option<i32> {
    let (sign, digits) = match bytes {
        [b'Z' | b'z'] => return Some(0),
        [b'+', rest @ ..] => (1, rest),
        [b'-', rest @ ..] => (-1, rest),
        _ => return None,
    };
    let (hours, minutes) = match digits {
        [_, _] => (two_digits(digits)?, 0),
        [h1, h2, b':', m1, m2] | [h1, h2, m1, m2] => {
            (two_digits(&[*h1, *h2])?, two_digits(&[*m1, *m2])?)
        }
        _ => return None,
    };
    (hours < 24 && minutes < 60).then_some(sign * (hours * 3600 + minutes * 60) as i32)
}

/// Parses an ISO 8601 timestamp, such as `2026-01-02` or `2026-01-02T03:04:05.678+01:00`. A space
/// may replace the `T`. Returns the time since 1970 in units of 1/`per_second` seconds.
///
/// Text without an offset is a local time in the zone of the field. It is invalid if a clock change
/// skips or repeats this hour. A field without a zone accepts only the offset UTC, because any
/// other offset would change the local time.
#[inline]
pub(crate) fn timestamp(bytes: &[u8], zone: ParsedZone, per_second: i64) -> Option<i64> {
    let (day, rest) = split_date(bytes)?;
    let day = i64::from(day);
    let (nanos, rest) = match rest {
        [] => (0, [].as_slice()),
        [b'T' | b't' | b' ', rest @ ..] => clock(rest)?,
        _ => return None,
    };
    let rest = rest.strip_prefix(b" ").unwrap_or(rest);

    let wall = day * 86_400 + nanos / NANOS;
    let east = match (rest, zone) {
        ([], ParsedZone::None) => 0,
        ([], ParsedZone::Fixed(east)) => east,
        ([], ParsedZone::Named(tz)) => offset_at(wall, tz)?,
        (text, ParsedZone::None) => offset(text).filter(|east| *east == 0)?,
        (text, _) => offset(text)?,
    };

    let unit = NANOS / per_second;
    let fraction = nanos % NANOS;
    if fraction % unit != 0 {
        return None;
    }
    (wall - i64::from(east))
        .checked_mul(per_second)?
        .checked_add(fraction / unit)
}

/// The offset at a local time, given in seconds since 1970. `None` if a clock change skips or
/// repeats this time.
fn offset_at(wall: i64, tz: Tz) -> Option<i32> {
    let epoch = NaiveDate::from_ymd_opt(1970, 1, 1)?.and_hms_opt(0, 0, 0)?;
    let naive = epoch.checked_add_signed(chrono::TimeDelta::try_seconds(wall)?)?;
    let instant = tz.from_local_datetime(&naive).single()?;
    i32::try_from(wall - instant.timestamp()).ok()
}

pub(crate) fn hex(bytes: &[u8]) -> Option<Vec<u8>> {
    hex::decode(bytes).ok()
}

/// Returns a number literal times `10^scale`, rounded down, and whether this is exact. Numbers that
/// are too large become the largest or smallest possible value.
pub fn scaled_number(text: &str, scale: i32) -> Option<(i128, bool)> {
    let (digits, exponent) = match text.find(['e', 'E']) {
        Some(at) => (text.get(..at)?, text.get(at + 1..)?.parse::<i32>().ok()?),
        None => (text, 0),
    };
    let (negative, digits) = match digits.as_bytes().first()? {
        b'-' => (true, digits.get(1..)?),
        b'+' => (false, digits.get(1..)?),
        _ => (false, digits),
    };
    let (integer, fraction) = digits.split_once('.').unwrap_or((digits, ""));

    if integer.is_empty() && fraction.is_empty()
        || !integer
            .bytes()
            .chain(fraction.bytes())
            .all(|b| b.is_ascii_digit() || b == b'_')
    {
        return None;
    }

    let mut digits: Vec<u8> = integer
        .bytes()
        .chain(fraction.bytes())
        .filter(|b| *b != b'_')
        .map(|b| b - b'0')
        .collect();

    let shift = scale
        .checked_add(exponent)?
        .checked_sub(i32::try_from(fraction.bytes().filter(|b| *b != b'_').count()).ok()?)?;
    // A negative shift removes digits at the end, and a positive shift appends zeros.
    let cut = usize::try_from(shift.unsigned_abs())
        .ok()
        .filter(|_| shift < 0)
        .unwrap_or(0)
        .min(digits.len());
    let exact = digits
        .split_off(digits.len() - cut)
        .iter()
        .all(|digit| *digit == 0);

    let mut mantissa = digits.iter().fold(0_i128, |value, digit| {
        value.saturating_mul(10).saturating_add(i128::from(*digit))
    });
    for _ in 0..shift.max(0) {
        if mantissa == 0 || mantissa == i128::MAX {
            break;
        }
        mantissa = mantissa.saturating_mul(10);
    }

    if negative {
        mantissa = -mantissa - i128::from(!exact);
    }
    Some((mantissa, exact))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_exact() {
        assert_eq!(integer::<i64>(b"-9223372036854775808"), Some(i64::MIN));
        assert_eq!(integer::<u64>(b"18446744073709551615"), Some(u64::MAX));
        for bad in [
            "9223372036854775808",
            "",
            "-",
            "1.0",
            " 1",
            "1e3",
            "0x1",
            "99999999999999999999999",
        ] {
            assert_eq!(integer::<i64>(bad.as_bytes()), None, "{bad}");
        }
        assert_eq!(integer::<u8>(b"-1"), None);
        assert_eq!(integer::<i8>(b"+127"), Some(127));
    }

    #[test]
    fn decimals_are_exact() {
        let cases = [
            ("12.5", Some(1250)),
            ("-0.01", Some(-1)),
            (".5", Some(50)),
            ("5.", Some(500)),
            ("1.500000000000000000000", Some(150)),
            ("1.505", None),
            ("1e2", Some(10_000)),
            ("15e-1", Some(150)),
            ("99999999.99", Some(9_999_999_999)),
            ("100000000.00", None),
            (".", None),
            ("", None),
            ("1.2.3", None),
            ("abc", None),
            ("0e999", Some(0)),
            ("1e-999", None),
            ("1e999", None),
            ("--1", None),
            ("+1_000", None),
            ("1e", None),
        ];

        for (text, value) in cases {
            assert_eq!(decimal(text.as_bytes(), 10, 2), value, "{text}");
        }
        let most = "9".repeat(38);
        assert_eq!(decimal(most.as_bytes(), 38, 0), most.parse().ok());
    }

    #[test]
    fn dates_agree_with_the_calendar() {
        let first = NaiveDate::from_ymd_opt(1, 1, 1).unwrap_or_default();
        for day in first
            .iter_days()
            .step_by(17)
            .take(160_000)
            .filter(|day| day.format("%Y").to_string().len() == 4)
        {
            let days = (day - NaiveDate::default()).num_days() as i32;
            assert_eq!(
                date(day.format("%Y-%m-%d").to_string().as_bytes()),
                Some(days),
                "{day}"
            );
        }

        for bad in [
            "2023-02-29",
            "2024-13-01",
            "2024-00-01",
            "2024-1-1",
            "24-01-01",
            "2024-01-00",
            "2024/01/01",
        ] {
            assert_eq!(date(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn timestamps_use_the_zone_of_the_field() {
        let utc = ParsedZone::Fixed(0);
        let paris = ParsedZone::from_name(Some("Europe/Paris")).unwrap_or(ParsedZone::None);
        let cases = [
            ("1970-01-02", utc, Some(86_400_000_000)),
            ("1970-01-01T00:00:01.5Z", utc, Some(1_500_000)),
            ("1970-01-01 01:00:00+01:00", utc, Some(0)),
            ("1970-01-01T01:00", paris, Some(0)),
            ("1969-12-31T23:59:59.999999Z", utc, Some(-1)),
            ("2024-03-31T02:30:00", paris, None),
            ("2024-10-27T02:30:00", paris, None),
            (
                "2024-10-27T02:30:00+01:00",
                paris,
                Some(1_729_992_600_000_000),
            ),
            ("1970-01-01T00:00:00+01:00", ParsedZone::None, None),
            ("1970-01-01T00:00:00Z", ParsedZone::None, Some(0)),
            ("1970-01-01T00:00:00.1234567Z", utc, None),
            ("1970-01-01T24:00:00Z", utc, None),
            ("soon", utc, None),
            (
                "+10000-01-01T00:59:59+01:00",
                paris,
                Some(253_402_300_799_000_000),
            ),
            ("-0044-03-15", utc, Some(-63_549_360_000_000_000)),
            ("10000-01-01", utc, None),
        ];

        for (text, zone, value) in cases {
            assert_eq!(timestamp(text.as_bytes(), zone, 1_000_000), value, "{text}");
        }

        assert_eq!(
            timestamp(b"1970-01-01T00:00:01", ParsedZone::None, 1),
            Some(1)
        );
        assert_eq!(time(b"10:00:00.000001"), Some(36_000_000_001));
        assert_eq!(time(b"10:00:00Z"), None);
    }

    #[test]
    fn booleans_and_hex() {
        assert_eq!(
            (boolean(b"TRUE"), boolean(b"no"), boolean(b"maybe")),
            (Some(true), Some(false), None)
        );
        assert_eq!(
            (hex(b"00fF"), hex(b"0"), hex(b"zz")),
            (Some(vec![0, 255]), None, None)
        );
    }
}
