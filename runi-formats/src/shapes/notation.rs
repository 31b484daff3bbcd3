//! Normalizes localized numbers, dates and times. The standard conversion follows, so nothing is
//! rounded.

use crate::convert::parse::{self, ParsedZone};
use crate::convert::{ColumnCells, ParsedColumn, RowBits};
use crate::sheet::is_error;
use arrow::buffer::Buffer;
use arrow::datatypes::DataType;
use chrono::{
    DateTime, Datelike, LocalResult, Month, NaiveDate, NaiveDateTime, TimeDelta, TimeZone, Timelike,
};
use runi_io::StorageError;
use runi_io::cell::{CellKind, CellSpan};
use runi_model::ir::{AmbiguousTime, DateOrder, ValueNotation};
use std::borrow::Cow;

/// Like [`crate::convert::build`], for cells in this notation.
pub(crate) fn build(
    notation: &ValueNotation,
    ty: &DataType,
    cells: &ColumnCells<'_>,
) -> Result<ParsedColumn, StorageError> {
    let has_separators = notation.decimal_comma || notation.thousands.is_some();
    if !(notation.is_sheet || ty.is_temporal() || ty.is_numeric() && has_separators) {
        return crate::convert::build(ty, cells);
    }

    let zone = if let DataType::Timestamp(_, zone) = ty {
        ParsedZone::from_name(zone.as_deref())
    } else {
        None
    };
    let mut data = Vec::new();
    let mut rewritten = Vec::with_capacity(cells.rows);
    let mut rejected = RowBits::new(cells.rows);

    for (row, cell) in cells.iter().enumerate() {
        let bytes = cell.value(cells.data, cells.quote);
        let text = String::from_utf8_lossy(&bytes);
        let text = match ty {
            _ if cell.kind() == CellKind::Null || notation.is_sheet && is_error(&text) => None,
            _ if ty.is_numeric() && has_separators => number(notation, &text).map(Cow::Owned),
            DataType::Date32 => Some(date(notation, &text).map_or(text, Cow::Owned)),
            DataType::Time64(_) if allows_free_form(notation) => {
                Some(clock(&text).map_or(text, Cow::Owned))
            }
            DataType::Timestamp(..) => {
                let text = timestamp(notation, &text).map_or(text, Cow::Owned);
                Some(
                    zone.and_then(|zone| instant(notation, &text, zone))
                        .map_or(text, Cow::Owned),
                )
            }
            _ => Some(text),
        };

        if text.is_none() && cell.kind() != CellKind::Null {
            rejected.set(row);
        }
        rewritten.push(text.map_or(CellSpan::NULL, |text| {
            data.extend_from_slice(text.as_bytes());
            CellSpan::new(CellKind::Bare, data.len() - text.len(), data.len())
        }));
    }

    let built = crate::convert::build(
        ty,
        &ColumnCells {
            data: &Buffer::from_vec(data),
            cells: &rewritten,
            width: 1,
            column: 0,
            ..*cells
        },
    )?;

    Ok(ParsedColumn {
        failures: built
            .failures
            .into_iter()
            .chain(rejected.finish())
            .reduce(|a, b| &a | &b),
        ..built
    })
}

/// Normalizes a number to a decimal point and no thousands separators. Returns `None` if a
/// separator is misplaced: with a decimal comma, `1.5` must not become 15.
#[must_use]
pub fn number(notation: &ValueNotation, text: &str) -> Option<String> {
    let (point, other) = if notation.decimal_comma {
        (',', '.')
    } else {
        ('.', ',')
    };
    let is_separator = |c: char| match notation.thousands {
        Some(' ') => matches!(c, ' ' | '\u{a0}' | '\u{202f}'),
        Some('\'') => matches!(c, '\'' | '’'),
        separator => separator == Some(c),
    };

    let (whole, fraction) = text
        .split_once(point)
        .map_or((text, None), |(whole, fraction)| (whole, Some(fraction)));
    if whole.contains(is_separator) {
        let groups: Vec<&str> = whole
            .strip_prefix(['-', '+'])
            .unwrap_or(whole)
            .split(is_separator)
            .collect();
        let [first, middle @ .., last] = groups.as_slice() else {
            return None;
        };
        let has = |digits: usize, group: &str| {
            group.len() == digits && group.bytes().all(|byte| byte.is_ascii_digit())
        };
        // India writes 12,34,567.
        let is_grouped = middle.iter().all(|group| has(3, group))
            || other == ',' && middle.iter().all(|group| has(2, group));
        if !(is_grouped
            && has(3, last)
            && (1..=3).any(|digits| has(digits, first))
            && !first.starts_with('0'))
        {
            return None;
        }
    }

    let mut plain = whole.replace(is_separator, "");
    if plain.contains(other) {
        return None;
    }
    plain.extend(fraction.into_iter().flat_map(|fraction| [".", fraction]));
    Some(plain)
}

/// Whether free-form dates and times are accepted.
fn allows_free_form(notation: &ValueNotation) -> bool {
    notation.is_sheet || notation.date_order.is_some()
}

/// `%Y` also reads `26`, which is not the year 26.
fn has_century(day: &impl Datelike) -> bool {
    day.year() >= 100
}

fn date(notation: &ValueNotation, text: &str) -> Option<String> {
    let explicit = notation.date_formats.iter().find_map(|format| {
        NaiveDate::parse_from_str(text, format)
            .ok()
            .filter(has_century)
    });
    explicit
        .map(|day| day.to_string())
        .or_else(|| free_form_date(notation, text))
}

/// A date, with or without a time, in ISO 8601. `None` if the notation has no rule for the text.
#[must_use]
pub fn timestamp(notation: &ValueNotation, text: &str) -> Option<String> {
    let explicit = notation.timestamp_formats.iter().find_map(|format| {
        match DateTime::parse_from_str(text, format) {
            Ok(instant) => has_century(&instant).then(|| instant.to_rfc3339()),
            Err(_) => NaiveDateTime::parse_from_str(text, format)
                .ok()
                .filter(has_century)
                .map(|local| local.to_string()),
        }
    });
    // Parsing only a date would drop a time that the format contains.
    let of_date = |format: &String| match NaiveDateTime::parse_from_str(text, format) {
        Ok(local) => has_century(&local).then(|| local.to_string()),
        Err(_) => NaiveDate::parse_from_str(text, format)
            .ok()
            .filter(has_century)
            .map(|day| day.to_string()),
    };
    explicit
        .or_else(|| notation.date_formats.iter().find_map(of_date))
        .or_else(|| free_form_date(notation, text))
}

/// Reads `3.4.2026`, `2026/4/3`, `3-Apr-2026` or `April 3rd, 2026`, and a time after it. The order
/// of a day and a month in digits, and the century, are never guessed.
fn free_form_date(notation: &ValueNotation, text: &str) -> Option<String> {
    let mut rest = Some(text).filter(|text| {
        allows_free_form(notation) && text.starts_with(|c: char| c.is_ascii_alphanumeric())
    })?;

    let mut word = || {
        let text = rest.trim_start_matches([' ', '.', '/', '-', ',']);
        let is_number = text.starts_with(|c: char| c.is_ascii_digit());
        let is_part = |byte: &u8| {
            if is_number {
                byte.is_ascii_digit()
            } else {
                byte.is_ascii_alphabetic()
            }
        };
        let (word, after) = text.split_at(text.bytes().take_while(is_part).count());
        rest = ["st", "nd", "rd", "th"]
            .iter()
            .find_map(|ending| after.strip_prefix(ending))
            .unwrap_or(after);
        word
    };

    let [a, b, c] = [word(), word(), word()];
    let named = |word: &str| {
        word.parse::<Month>()
            .ok()
            .map(|month| month.number_from_month())
    };
    let (year, month, day) = match notation.date_order {
        _ if a.len() == 4 && named(a).is_none() => (a, b, c),
        _ if named(a).is_some() => (c, a, b),
        _ if named(b).is_some() => (c, b, a),
        Some(DateOrder::Dmy) => (c, b, a),
        Some(DateOrder::Mdy) => (c, a, b),
        Some(DateOrder::Ymd) | None => return None,
    };

    let year = year.parse().ok().filter(|_| year.len() == 4)?;
    let day = NaiveDate::from_ymd_opt(
        year,
        named(month).or_else(|| month.parse().ok())?,
        day.parse().ok()?,
    )?;

    match rest.trim_start_matches([' ', '.', ',', 'T']) {
        "" => Some(day.to_string()),
        time => Some(format!("{day}T{}", clock(time)?)),
    }
}

/// Rewrites `9:05` and `2:30 PM`.
fn clock(text: &str) -> Option<String> {
    let (hour, rest) = text
        .split_once(':')
        .filter(|(hour, _)| hour.bytes().all(|byte| byte.is_ascii_digit()))?;
    let hour = hour.parse::<u8>().ok()?;
    let rest = rest.to_ascii_uppercase();
    match [("AM", 0), ("PM", 12)]
        .iter()
        .find_map(|(half, start)| Some((rest.strip_suffix(half)?, start)))
    {
        Some((rest, start)) => (1..=12)
            .contains(&hour)
            .then(|| format!("{:02}:{}", hour % 12 + start, rest.trim_end())),
        None => Some(format!("{hour:02}:{rest}")),
    }
}

/// The instant that the notation chooses for a local time that occurs twice or never.
fn instant(notation: &ValueNotation, text: &str, zone: ParsedZone) -> Option<String> {
    let ParsedZone::Named(tz) = zone else {
        return None;
    };
    if notation.ambiguous.is_none() && !notation.shifts_forward
        || parse::timestamp(text.as_bytes(), zone, parse::NANOS).is_some()
    {
        return None;
    }

    let local = DateTime::from_timestamp_nanos(parse::timestamp(
        text.as_bytes(),
        ParsedZone::None,
        parse::NANOS,
    )?)
    .naive_utc();

    let chosen = match tz.from_local_datetime(&local) {
        LocalResult::Ambiguous(earlier, later) => match notation.ambiguous? {
            AmbiguousTime::Earlier => earlier,
            AmbiguousTime::Later => later,
        },
        LocalResult::None if notation.shifts_forward => {
            // The longest gap so far was a whole day.
            let minute = local.with_second(0)?.with_nanosecond(0)?;
            (1..=25 * 60).find_map(|minutes| {
                tz.from_local_datetime(&(minute + TimeDelta::minutes(minutes)))
                    .earliest()
            })?
        }
        _ => return None,
    };
    Some(chosen.to_utc().to_rfc3339())
}

/// A hint for a string that is not a valid date or timestamp, if a source option would help. It
/// continues the sentence after the value.
pub fn notation_hint(ty: &DataType, text: &str) -> Option<&'static str> {
    let in_order = |order| {
        free_form_date(
            &ValueNotation {
                date_order: Some(order),
                ..ValueNotation::default()
            },
            text,
        )
    };

    match ty {
        DataType::Date32 | DataType::Timestamp(..)
            if !text
                .get(..4)
                .is_some_and(|year| year.bytes().all(|byte| byte.is_ascii_digit())) =>
        {
            let is_date = in_order(DateOrder::Dmy)
                .or_else(|| in_order(DateOrder::Mdy))
                .is_some();
            is_date.then_some(
                "is not in ISO 8601; check `date_order=dmy` or `date_order=mdy` in the source",
            )
        }
        DataType::Timestamp(_, zone) => {
            let at = |zone| parse::timestamp(text.as_bytes(), zone, parse::NANOS);
            (at(ParsedZone::None).is_some()
                && at(ParsedZone::from_name(zone.as_deref())?).is_none())
            .then_some(
                "occurs twice or never, because the clocks were changed; `ambiguous=` \
                     and `nonexistent=` of the source decide",
            )
        }
        _ => None,
    }
}
