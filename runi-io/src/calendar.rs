//! Conversions between Gregorian dates and day numbers, several times faster than general-purpose
//! date libraries. Implements [Howard Hinnant's
//! algorithms](https://howardhinnant.github.io/date_algorithms.html).

use arrow::datatypes::TimeUnit;

/// The number of `unit`s in one second.
#[inline]
pub fn per_second(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1,
        TimeUnit::Millisecond => 1_000,
        TimeUnit::Microsecond => 1_000_000,
        TimeUnit::Nanosecond => 1_000_000_000,
    }
}

/// The days since 1970-01-01. `None` if there is no such date.
#[inline]
pub fn days(year: i32, month: u32, day: u32) -> Option<i32> {
    let leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let last = match month {
        1 | 3 | 5 | 7 | 8 | 10 | 12 => 31,
        4 | 6 | 9 | 11 => 30,
        2 if leap => 29,
        2 => 28,
        _ => return None,
    };
    if day == 0 || day > last {
        return None;
    }
    // Years start in March, so the leap day is the last day.
    let (y, m) = if month > 2 {
        (year, month - 3)
    } else {
        (year - 1, month + 9)
    };
    let era = y.div_euclid(400);
    let of_era = y.rem_euclid(400);
    let of_year = ((153 * m + 2) / 5 + day - 1) as i32;
    Some(era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468)
}

/// Converts days since 1970-01-01 to `(year, month, day)`.
#[inline]
pub fn date(days: i64) -> (i64, u32, u32) {
    let days = days.saturating_add(719_468);
    let era = days.div_euclid(146_097);
    let of_era = days.rem_euclid(146_097) as u32;
    let year = (of_era - of_era / 1460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let from_march = (5 * of_year + 2) / 153;
    let day = of_year - (153 * from_march + 2) / 5 + 1;
    let month = if from_march < 10 {
        from_march + 3
    } else {
        from_march - 9
    };
    (
        era * 400 + i64::from(year) + i64::from(month <= 2),
        month,
        day,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use chrono::{Datelike, NaiveDate};

    #[test]
    fn dates_agree_with_chrono() {
        let first = NaiveDate::from_ymd_opt(-1000, 1, 1).unwrap_or_default();
        for day in first.iter_days().step_by(17).take(300_000) {
            let since = (day - NaiveDate::default()).num_days();
            assert_eq!(
                days(day.year(), day.month(), day.day()).map(i64::from),
                Some(since),
                "{day}"
            );
            assert_eq!(
                date(since),
                (day.year().into(), day.month(), day.day()),
                "{day}"
            );
        }
    }
}
