//! Writes values as the JSON that the reader of JSON lines converts back without loss.

use super::PoisonMessage;
use arrow::datatypes::i256;
use chrono::{DateTime, NaiveDate, NaiveTime, TimeDelta};
use std::fmt::{Debug, Display};
use std::io::Write as _;

pub(super) const NULL: &[u8] = b"null";

/// Whether a timestamp is an instant or a wall-clock time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Zone {
    Utc,
    Local,
}

/// Adds bytes that should be text already.
pub(super) fn copy(bytes: &[u8], out: &mut Vec<u8>) -> Result<(), PoisonMessage> {
    if simdutf8::basic::from_utf8(bytes).is_err() {
        return Err(PoisonMessage::NotUtf8);
    }
    if memchr::memchr(0, bytes).is_some() {
        return Err(PoisonMessage::NulByte);
    }
    out.extend_from_slice(bytes);
    Ok(())
}

pub(super) fn plain(value: impl Display, out: &mut Vec<u8>) {
    // Writing to memory cannot fail.
    let _ = write!(out, "{value}");
}

pub(super) fn string(text: &str, out: &mut Vec<u8>) {
    let _ = serde_json::to_writer(out, text);
}

/// Adds a comma, unless this is the first item of a list or an object.
pub(super) fn comma(out: &mut Vec<u8>) {
    if !matches!(out.last(), Some(b'{' | b'[')) {
        out.push(b',');
    }
}

/// Starts an entry of an object.
pub(super) fn key(name: &str, out: &mut Vec<u8>) {
    comma(out);
    string(name, out);
    out.push(b':');
}

pub(super) fn hex(bytes: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    out.extend_from_slice(hex::encode(bytes).as_bytes());
    out.push(b'"');
}

pub(super) fn float<T: Debug + Copy + Into<f64>>(value: T, out: &mut Vec<u8>) {
    if value.into().is_finite() {
        plain(format_args!("{value:?}"), out)
    } else {
        plain(format_args!("\"{value:?}\""), out)
    }
}

/// `unscaled` is a big-endian number in two's complement. If it is too large for any field, it
/// stays bytes, and fails to convert.
pub(super) fn decimal(unscaled: &[u8], scale: i64, out: &mut Vec<u8>) {
    let mut bytes = [if unscaled.first().is_some_and(|first| *first >= 128) {
        255
    } else {
        0
    }; 32];
    let Some(end) = 32_usize
        .checked_sub(unscaled.len())
        .and_then(|start| bytes.get_mut(start..))
    else {
        return plain(
            format_args!("\"a decimal of {} bytes\"", unscaled.len()),
            out,
        );
    };
    end.copy_from_slice(unscaled);

    let text = i256::from_be_bytes(bytes).to_string();
    let (sign, digits) = text
        .strip_prefix('-')
        .map_or(("", text.as_str()), |digits| ("-", digits));

    match usize::try_from(scale) {
        Ok(0) => plain(&text, out),
        Ok(places @ 1..=80) => {
            let digits = format!("{digits:0>width$}", width = places + 1);
            let (whole, fraction) = digits.split_at(digits.len() - places);
            plain(format_args!("{sign}{whole}.{fraction}"), out);
        }
        _ => plain(format_args!("{text}e{}", scale.saturating_neg()), out),
    }
}

/// A value that is not on the calendar stays a number, and fails to convert.
fn or_number(value: Option<impl Debug>, suffix: &str, number: i64, out: &mut Vec<u8>) {
    match value {
        Some(value) => plain(format_args!("\"{value:?}{suffix}\""), out),
        None => plain(number, out),
    }
}

/// `days` count from 1970.
pub(super) fn date(days: i64, out: &mut Vec<u8>) {
    or_number(
        TimeDelta::try_days(days).and_then(|days| NaiveDate::default().checked_add_signed(days)),
        "",
        days,
        out,
    );
}

/// `value` counts from midnight, in units of which a second has `per_second`.
pub(super) fn time(value: i64, per_second: i64, out: &mut Vec<u8>) {
    let seconds = u32::try_from(value.div_euclid(per_second)).ok();
    or_number(
        seconds.and_then(|seconds| {
            NaiveTime::from_num_seconds_from_midnight_opt(seconds, nanos(value, per_second))
        }),
        "",
        value,
        out,
    );
}

/// As [`time`], from 1970.
pub(super) fn timestamp(value: i64, per_second: i64, zone: Zone, out: &mut Vec<u8>) {
    instant(
        value.div_euclid(per_second),
        nanos(value, per_second),
        zone,
        out,
    );
}

pub(super) fn instant(seconds: i64, nanos: u32, zone: Zone, out: &mut Vec<u8>) {
    or_number(
        DateTime::from_timestamp(seconds, nanos).map(|time| time.naive_utc()),
        if zone == Zone::Utc { "Z" } else { "" },
        seconds,
        out,
    );
}

fn nanos(value: i64, per_second: i64) -> u32 {
    (value.rem_euclid(per_second) * (1_000_000_000 / per_second)) as u32
}
