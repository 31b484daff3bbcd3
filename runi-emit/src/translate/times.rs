//! Formats and parses dates and times. The databases use other format strings and parse leniently,
//! so this is done field by field.

use super::matches;
use crate::dialect::ScriptDialect;
use crate::quote::text;
use crate::{EmitResult, Unsupported};

const MONTHS: &str =
    "January,February,March,April,May,June,July,August,September,October,November,December";
const DAYS: &str = "Monday,Tuesday,Wednesday,Thursday,Friday,Saturday,Sunday";
const TIMESTAMP: &str = concat!(
    "^[0-9]{4}-[0-9]{2}-[0-9]{2}",
    r"([Tt ]([01][0-9]|2[0-3])(:[0-5][0-9]:[0-5][0-9](\.[0-9]+)?|[0-5][0-9][0-5][0-9])",
    "([Zz]| *(UTC|[+-][0-9]{2}(:?[0-5][0-9])?))?)?$"
);

fn part(time: &str, part: &str) -> String {
    format!("cast(floor(date_part('{part}', {time})) as integer)")
}

fn padded(number: &str, digits: u8) -> String {
    format!("lpad(cast({number} as text), {digits}, '0')")
}

/// `to_char`.
pub(super) fn format_time(time: &str, format: &str) -> EmitResult<String> {
    let time = format!("cast({time} as timestamp)");
    let number = |name: &str, digits: u8| padded(&part(&time, name), digits);
    let word =
        |words: &str, name: &str| format!("split_part('{words}', ',', {})", part(&time, name));
    let rejected = || Unsupported::new(format!("the format `{format}`"));

    let (mut pieces, mut rest) = (Vec::new(), format.to_owned());
    while let Some((before, after)) = rest.split_once('%') {
        pieces.extend((!before.is_empty()).then(|| text(before)));
        let mut after = after.chars();
        pieces.push(match after.next().ok_or_else(rejected)? {
            'Y' => number("year", 4),
            'y' => format!("right({}, 2)", number("year", 4)),
            'm' => number("month", 2),
            'd' => number("day", 2),
            'j' => number("doy", 3),
            'H' => number("hour", 2),
            'M' => number("minute", 2),
            'S' => number("second", 2),
            'G' => number("isoyear", 4),
            'V' => number("week", 2),
            'B' => word(MONTHS, "month"),
            'b' => format!("left({}, 3)", word(MONTHS, "month")),
            'A' => word(DAYS, "isodow"),
            'a' => format!("left({}, 3)", word(DAYS, "isodow")),
            'F' => format_time(&time, "%Y-%m-%d")?,
            'T' => format_time(&time, "%H:%M:%S")?,
            '%' => text("%"),
            _ => return Err(rejected()),
        });
        rest = after.collect();
    }

    pieces.push(text(&rest));
    Ok(format!(
        "case when {time} is not null then {} end",
        pieces.join(" || ")
    ))
}

/// Formats a timestamp as ISO 8601, with 0, 3 or 6 fractional digits.
pub(super) fn timestamp_text(time: &str, has_zone: bool) -> EmitResult<String> {
    let fraction = padded(&format!("{} % 1000000", part(time, "microseconds")), 6);
    let zone = if has_zone { " || '+00'" } else { "" };
    Ok(format!(
        r"({} || regexp_replace('.' || {fraction}, '\.?0+$', ''){zone})",
        format_time(time, "%F %T")?
    ))
}

/// Parses a timestamp, yielding null if it is invalid. The fraction is truncated to microseconds.
pub(super) fn instant(dialect: &dyn ScriptDialect, value: &str) -> EmitResult<String> {
    let with_colons = format!(
        r"regexp_replace(replace({value}, 'UTC', 'Z'), '^(.{{11}})([0-9]{{2}})([0-9]{{2}})', '\1\2:\3:')"
    );
    let plain =
        format!(r"runi_sql.iso_time(regexp_replace({with_colons}, '(\.[0-9]{{6}})[0-9]+', '\1'))");
    Ok(format!(
        "case when {} then {} end",
        matches(dialect, value, TIMESTAMP)?,
        dialect.try_cast(&plain, "timestamptz")
    ))
}

/// Parses a date or a timestamp as a date, yielding null if it is invalid.
pub(super) fn date(dialect: &dyn ScriptDialect, value: &str) -> EmitResult<String> {
    Ok(format!(
        "case when {} then {} when {} then {} else cast({} as date) end",
        matches(dialect, value, "^[0-9]{4}-[0-9]{1,2}-[0-9]{1,2}$")?,
        dialect.try_cast(value, "date"),
        matches(dialect, value, "^[0-9]{8}$")?,
        parse_date_with_format(dialect, value, "%Y%m%d")?,
        instant(dialect, value)?
    ))
}

/// Parses a date in a format that consists of a year, a month, a day and punctuation, yielding null
/// if it is invalid.
pub(super) fn parse_date_with_format(
    dialect: &dyn ScriptDialect,
    value: &str,
    format: &str,
) -> EmitResult<String> {
    let rejected = || Unsupported::new(format!("the format `{format}`"));
    let mut pattern = "^".to_owned();
    let mut fields = Vec::new();
    let mut characters = format.chars().peekable();

    while let Some(character) = characters.next() {
        match character {
            '%' => {
                let field = characters.next().ok_or_else(rejected)?;
                let most = if field == 'Y' { 4 } else { 2 };
                let least = if characters.peek() == Some(&'%') {
                    most
                } else {
                    1
                };
                pattern += &format!(" *([0-9]{{{least},{most}}})");
                fields.push(field);
            }
            '-' | '/' | '.' => pattern += &format!("[{character}]"),
            _ => return Err(rejected()),
        }
    }
    pattern.push('$');

    let field = |wanted: char, digits: u8| {
        let group = fields
            .iter()
            .position(|field| *field == wanted)
            .filter(|_| fields.len() == 3)
            .ok_or_else(rejected)?
            + 1;
        Ok::<_, Unsupported>(padded(
            &format!(r"regexp_replace({value}, '{pattern}', '\{group}')"),
            digits,
        ))
    };

    let iso = [field('Y', 4)?, field('m', 2)?, field('d', 2)?].join(" || '-' || ");
    Ok(format!(
        "case when {} then {} end",
        matches(dialect, value, &pattern)?,
        dialect.try_cast(&iso, "date")
    ))
}

/// `date_bin`, counted from 1970. `None` if the interval has months, or is not positive.
pub(super) fn bin(time: &str, interval: &str) -> Option<String> {
    const DAY: i64 = 86_400_000_000;
    let (days, micros) = interval
        .strip_prefix("0 months ")?
        .strip_suffix(" microseconds")?
        .split_once(" days ")?;
    let length = days
        .parse::<i64>()
        .ok()?
        .checked_mul(DAY)?
        .checked_add(micros.parse().ok()?)
        .filter(|length| *length > 0)?;
    let hour = part(time, "hour");
    let minute = part(time, "minute");
    let micros = part(time, "microseconds");
    let since = format!(
        "(cast({time} as date) - date '1970-01-01') * {DAY} + cast({hour} * 60 + {minute} as \
         bigint) * 60000000 + {micros}"
    );
    Some(format!(
        "({time} - ((({since}) % {length} + {length}) % {length}) * interval '1 microsecond')"
    ))
}
