//! Lets casts to dates and timestamps accept the unambiguous
//! [input formats of PostgreSQL](https://www.postgresql.org/docs/current/datatype-datetime.html#DATATYPE-DATETIME-INPUT),
//! by rewriting them to ISO 8601. `1/2/2026` stays invalid, because its meaning depends on the country.

use super::shared::conversion;
use arrow::array::timezone::Tz;
use arrow::array::{ArrayRef, AsArray, StringViewArray};
use arrow::compute::cast;
use arrow::datatypes::DataType as ArrowType;
use chrono::{NaiveDate, NaiveTime};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::{Expr, ExprSchemable, lit};
use std::borrow::Cow;
use std::str::FromStr;
use std::sync::Arc;

pub(crate) const TO_ISO_TEXT: &str = "to_iso_text";
pub(crate) const TO_LOCAL_TEXT: &str = "to_local_text";

/// `%B` also accepts an abbreviated month.
const DATE_FORMATS: [&str; 7] = [
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%Y-%B-%d",
    "%B %d, %Y",
    "%B %d %Y",
    "%d %B %Y",
    "%d-%B-%Y",
];
const TIME_FORMATS: [&str; 4] = ["%I:%M:%S%.f %p", "%I:%M %p", "%H:%M:%S%.f", "%H:%M"];

/// The most common of PostgreSQL's zone abbreviations.
#[rustfmt::skip]
const ZONES: [(&str, &str); 13] = [
    ("Z", "+00:00"), ("UTC", "+00:00"), ("GMT", "+00:00"), ("CET", "+01:00"), ("CEST", "+02:00"),
    ("EST", "-05:00"), ("EDT", "-04:00"), ("CST", "-06:00"), ("CDT", "-05:00"),
    ("MST", "-07:00"), ("MDT", "-06:00"), ("PST", "-08:00"), ("PDT", "-07:00"),
];

/// What a cast does with the zone in a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ZoneUse {
    Applied,
    /// As in PostgreSQL and DuckDB, a date or a timestamp without a zone is the one that is written.
    Ignored,
}

/// The operand of a cast to a date or a timestamp.
fn cast_operand(expr: &Expr) -> Option<(&Expr, ZoneUse)> {
    let (Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field })) = expr else {
        return None;
    };
    match field.data_type() {
        ArrowType::Timestamp(_, Some(_)) => Some((expr, ZoneUse::Applied)),
        ArrowType::Timestamp(_, None) | ArrowType::Date32 => Some((expr, ZoneUse::Ignored)),
        _ => None,
    }
}

/// Rewrites the literal in such a cast.
pub(crate) fn accept_temporal_literal(expr: Expr) -> Result<Transformed<Expr>> {
    let rewritten = match cast_operand(&expr) {
        Some((Expr::Literal(text, _), zone)) => {
            text.try_as_str().flatten().and_then(|it| to_iso(it, zone))
        }
        _ => None,
    };
    match rewritten {
        Some(text) => expr.map_children(|_| Ok(Transformed::yes(lit(text.as_str())))),
        None => Ok(Transformed::no(expr)),
    }
}

/// Like [`accept_temporal_literal`] for other strings. It must run after type coercion.
pub(crate) fn accept_temporal_texts(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let function = match cast_operand(&expr) {
        Some((Expr::Literal(..), _)) | None => return Ok(Transformed::no(expr)),
        Some((text, _)) if !text.get_type(schema)?.is_string() => return Ok(Transformed::no(expr)),
        Some((_, ZoneUse::Applied)) => conversion(TO_ISO_TEXT, ArrowType::Utf8View, |it| {
            convert(it, ZoneUse::Applied)
        }),
        Some((_, ZoneUse::Ignored)) => conversion(TO_LOCAL_TEXT, ArrowType::Utf8View, |it| {
            convert(it, ZoneUse::Ignored)
        }),
    };
    expr.map_children(|text| Ok(Transformed::yes(function.call(vec![text]))))
}

fn convert(texts: &ArrayRef, zone: ZoneUse) -> Result<ArrayRef> {
    let texts = cast(texts, &ArrowType::Utf8View)?;
    let views = texts.as_string_view();
    if views.iter().flatten().all(|text| is_iso(text, zone)) {
        return Ok(texts);
    }

    let rewrite = |text| to_iso(text, zone).map_or(Cow::Borrowed(text), Cow::Owned);
    let rewritten = views.iter().map(|text| text.map(rewrite));
    Ok(Arc::new(rewritten.collect::<StringViewArray>()))
}

/// Whether the text has the punctuation of a date or of a timestamp with seconds, and needs no change.
fn is_iso(text: &str, zone: ZoneUse) -> bool {
    let is_number = |part: &[u8]| part.iter().all(|it| it.is_ascii_digit() || *it == b'.');
    match text.as_bytes() {
        [_, _, _, _, b'-', _, _, b'-', _, b'0'..=b'9'] => true,
        [
            _,
            _,
            _,
            _,
            b'-',
            _,
            _,
            b'-',
            _,
            _,
            _,
            _,
            _,
            b':',
            _,
            _,
            b':',
            _,
            rest @ ..,
        ] => match rest {
            [seconds @ .., b'Z'] => is_number(seconds),
            [.., b'0'..=b'9'] => zone == ZoneUse::Applied || is_number(rest),
            _ => false,
        },
        _ => false,
    }
}

/// Rewrites a date or a timestamp to ISO 8601, as a cast does. Its zone is dropped unless `has_zone` is
/// set. `None` if the text needs no change, or has no known format.
#[must_use]
pub fn to_iso_timestamp(text: &str, has_zone: bool) -> Option<String> {
    to_iso(
        text,
        if has_zone {
            ZoneUse::Applied
        } else {
            ZoneUse::Ignored
        },
    )
}

/// `None` if the text needs no change, or has no known format.
fn to_iso(text: &str, zone_use: ZoneUse) -> Option<String> {
    if is_iso(text, zone_use) {
        return None;
    }

    let text = text.trim();
    let mut dates = DATE_FORMATS.iter();
    let (date, rest) = dates.find_map(|format| {
        let (date, rest) = NaiveDate::parse_and_remainder(text, format).ok()?;
        // chrono would read `01/02/03` as a day in the year 1.
        let (written, _) = text.split_at_checked(text.len() - rest.len())?;
        let mut numbers = written.split(|it: char| !it.is_ascii_digit());
        let year = if format.starts_with("%Y") {
            numbers.next()
        } else {
            numbers.next_back()
        };
        (year?.len() == 4).then_some((date, rest))
    })?;
    if rest.is_empty() {
        return Some(date.to_string());
    }

    let rest = rest.strip_prefix(['T', 't', ' '])?;
    let mut times = TIME_FORMATS.iter();
    let (time, zone) = times.find_map(|it| NaiveTime::parse_and_remainder(rest, it).ok())?;
    let zone = zone.trim();
    let offset = ZONES
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(zone));
    let zone = offset.map_or(zone, |(_, offset)| offset);

    Some(match zone_use {
        _ if zone.is_empty() => format!("{date}T{time}"),
        ZoneUse::Ignored => Tz::from_str(zone).ok().map(|_| format!("{date}T{time}"))?,
        ZoneUse::Applied => format!("{date}T{time} {zone}"),
    })
}
