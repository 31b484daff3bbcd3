//! Converts texts to values, and back. A conversion never rounds: a text that is not exactly a value of the type becomes null.

use crate::records::json_parts;
use crate::rows::{cast, is_null};
use anyhow::{Context, Result, bail};
use chrono::{DateTime, Datelike, Days, NaiveDate, NaiveTime, Timelike};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Date32Array, Decimal128Array, Float32Array, Float64Array};
use datafusion::arrow::array::{Int64Array, ListArray, StringViewArray, StructArray};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::compute::{self, nullif};
use datafusion::arrow::datatypes::{DataType, Float32Type, Float64Type, Int64Type, TimeUnit};
use datafusion::arrow::util::display::array_value_to_string;
use regex::Regex;
use serde_json::{Number, Value};
use std::str::FromStr;
use std::sync::{Arc, LazyLock};

const DAY: i64 = 86_400;
const NANOSECONDS: i64 = 1_000_000_000;

static CLOCK: LazyLock<Regex> = LazyLock::new(|| pattern(r"^([01]\d|2[0-3]):([0-5]\d)(?::([0-5]\d)(?:[.,](\d{1,9})0*)?)?"));
static OFFSET: LazyLock<Regex> = LazyLock::new(|| pattern(r"^([+-])([01]\d|2[0-3])(?::?([0-5]\d))?$"));

fn pattern(pattern: &str) -> Regex {
    Regex::new(&format!("(?-u){pattern}")).expect("the pattern is valid")
}

pub(crate) fn from_text(texts: &[Option<&str>], ty: &DataType) -> Result<ArrayRef> {
    fn each<T, A: FromIterator<Option<T>>>(texts: &[Option<&str>], parse: impl Fn(&str) -> Option<T>) -> A {
        texts.iter().map(|text| parse((*text)?)).collect()
    }
    // A number that is too large must not become infinity.
    let fits = |text: &str, is_finite: bool| is_finite || !text.contains(|c: char| c.is_ascii_digit());
    Ok(match ty {
        DataType::Utf8View => Arc::new(StringViewArray::from(texts.to_vec())),
        DataType::Boolean => Arc::new(each::<_, BooleanArray>(texts, boolean)),
        DataType::Float32 => {
            Arc::new(each::<_, Float32Array>(texts, |text| text.parse::<f32>().ok().filter(|it| fits(text, it.is_finite()))))
        }
        DataType::Float64 => {
            Arc::new(each::<_, Float64Array>(texts, |text| text.parse::<f64>().ok().filter(|it| fits(text, it.is_finite()))))
        }
        DataType::Decimal128(precision, scale) => {
            let values: Decimal128Array = each(texts, |text| unscaled(text, *scale));
            Arc::new(values.null_if_overflow_precision(*precision).with_data_type(ty.clone()))
        }
        DataType::Date32 => Arc::new(each::<_, Date32Array>(texts, |text| Some(text.parse::<Date>().ok()?.0))),
        DataType::Time64(_) => cast(&each::<_, Int64Array>(texts, time), ty)?,
        DataType::Timestamp(unit, zone) => cast(&each::<_, Int64Array>(texts, |text| timestamp(text, *unit, zone.is_some())), ty)?,
        _ if ty.is_integer() => {
            compute::cast(&each::<_, Decimal128Array>(texts, |text| text.parse::<i128>().ok()).with_precision_and_scale(38, 0)?, ty)?
        }
        _ if ty.is_nested() => from_json(texts, ty)?,
        _ => bail!("a text cannot be read as {ty}"),
    })
}

/// Converts JSON values. A list or a struct with an invalid part is invalid as a whole.
pub(crate) fn from_json(texts: &[Option<&str>], ty: &DataType) -> Result<ArrayRef> {
    let texts: Vec<Option<&str>> = texts.iter().map(|text| text.filter(|text| *text != "null")).collect();
    let is_invalid = |values: &ArrayRef, texts: &[Option<&str>]| -> Vec<bool> {
        is_null(values).iter().zip(texts).map(|(is_null, text)| *is_null && text.is_some_and(|text| text != "null")).collect()
    };
    let parts = |open: char| -> Vec<_> { texts.iter().map(|text| json_parts((*text)?, open)).collect() };
    match ty {
        DataType::List(item) => {
            let lists = parts('[');
            let items: Vec<Option<&str>> = lists.iter().flatten().flatten().map(|(_, text)| Some(*text)).collect();
            let values = from_json(&items, item.data_type())?;
            let (invalid, offsets) =
                (is_invalid(&values, &items), OffsetBuffer::from_lengths(lists.iter().map(|it| it.iter().flatten().count())));
            let is_valid =
                |(list, ends): (&Option<_>, &[i32])| list.is_some() && !invalid[ends[0] as usize..ends[1] as usize].contains(&true);
            let valid = lists.iter().zip(offsets.windows(2)).map(is_valid).collect();
            Ok(Arc::new(ListArray::try_new(Arc::clone(item), offsets, values, Some(valid))?))
        }
        DataType::Struct(fields) => {
            let objects = parts('{');
            let (mut columns, mut valid) = (Vec::new(), objects.iter().map(Option::is_some).collect::<Vec<_>>());
            for field in fields {
                let cells: Vec<_> = objects.iter().map(|it| Some(it.as_ref()?.iter().find(|(key, _)| key == field.name())?.1)).collect();
                let values = from_json(&cells, field.data_type())?;
                // Either value of a repeated key could be the right one.
                for (valid, object) in valid.iter_mut().zip(&objects) {
                    *valid &= object.iter().flatten().filter(|(key, _)| key == field.name()).count() < 2;
                }
                valid.iter_mut().zip(is_invalid(&values, &cells)).for_each(|(valid, invalid)| *valid &= !invalid);
                columns.push(values);
            }
            Ok(Arc::new(StructArray::try_new(fields.clone(), columns, Some(valid.into()))?))
        }
        _ => {
            let plain = |text: &str| match text.chars().next()? {
                '"' if ty.is_string() || ty.is_decimal() || ty.is_temporal() => serde_json::from_str::<String>(text).ok(),
                't' | 'f' if *ty == DataType::Boolean => Some(text.to_owned()),
                '-' | '0'..='9' if ty.is_numeric() => Some(text.to_owned()),
                _ => ty.is_string().then(|| text.to_owned()),
            };
            let plain: Vec<Option<String>> = texts.iter().map(|text| plain((*text)?)).collect();
            from_text(&plain.iter().map(Option::as_deref).collect::<Vec<_>>(), ty)
        }
    }
}

/// Converts the column of a typed file.
pub(crate) fn from_typed(values: &ArrayRef, ty: &DataType) -> Result<ArrayRef> {
    if values.data_type().is_string() {
        return from_text(&cast(values, &DataType::Utf8View)?.as_string_view().iter().collect::<Vec<_>>(), ty);
    }
    if values.data_type() == ty || values.data_type().is_null() || ty.is_nested() || ty.is_string() {
        return cast(values, ty);
    }
    let converted = compute::cast(values, ty)?;
    Ok(nullif(&converted, &compute::kernels::cmp::distinct(&compute::cast(&converted, values.data_type())?, values)?)?)
}

fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "1" => Some(true),
        "false" | "f" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}

/// The digits of a decimal without its point: `1.5` with the scale 2 is 150.
pub(crate) fn unscaled(text: &str, scale: i8) -> Option<i128> {
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let digits = number.strip_prefix(['+', '-']).unwrap_or(number);
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let digits = Some(format!("{whole}{fraction}")).filter(|it| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_digit()))?;
    let needed = digits.trim_end_matches('0');
    let zeros = i64::from(exponent.parse::<i32>().ok()?) + i64::from(scale) + whole.len() as i64 - needed.len() as i64;
    let value =
        if needed.is_empty() { 0 } else { needed.parse::<i128>().ok()?.checked_mul(10_i128.checked_pow(zeros.try_into().ok()?)?)? };
    Some(if number.starts_with('-') { -value } else { value })
}

/// The days since 1970 of `YYYY-MM-DD`. Other years have a sign.
pub(crate) struct Date(i32);

impl FromStr for Date {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let date = NaiveDate::from_str(text).ok().filter(|date| date.to_string() == text).ok_or(())?;
        Ok(Self((date - NaiveDate::default()).num_days() as i32))
    }
}

/// The nanoseconds since midnight, and the text after them.
fn clock(text: &str) -> Option<(i64, &str)> {
    let parts = CLOCK.captures(text)?;
    let number = |group: usize| parts.get(group).map_or(Some(0), |digits| digits.as_str().parse::<i64>().ok());
    let fraction = number(4)? * 10_i64.pow(9 - parts.get(4).map_or(0, |digits| digits.len() as u32));
    Some(((number(1)? * 3600 + number(2)? * 60 + number(3)?) * NANOSECONDS + fraction, &text[parts[0].len()..]))
}

fn time(text: &str) -> Option<i64> {
    clock(text).filter(|(nanoseconds, rest)| rest.is_empty() && nanoseconds % 1000 == 0).map(|(nanoseconds, _)| nanoseconds / 1000)
}

fn per_second(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1,
        TimeUnit::Millisecond => 1_000,
        TimeUnit::Microsecond => 1_000_000,
        TimeUnit::Nanosecond => NANOSECONDS,
    }
}

/// A field without a zone accepts only the offset of UTC, because any other one would change the local time.
fn timestamp(text: &str, unit: TimeUnit, has_zone: bool) -> Option<i64> {
    let (day, rest) = text.split_once(['T', 't', ' ']).unwrap_or((text, "00:00"));
    let (nanoseconds, rest) = clock(rest)?;
    let east = match rest.strip_prefix(' ').unwrap_or(rest) {
        "" | "Z" | "z" => 0,
        offset => {
            let parts = OFFSET.captures(offset)?;
            let minutes = parts[2].parse::<i64>().ok()? * 60 + parts.get(3).map_or("0", |it| it.as_str()).parse::<i64>().ok()?;
            Some(minutes * if &parts[1] == "-" { -60 } else { 60 }).filter(|east| has_zone || *east == 0)?
        }
    };
    let (step, midnight) = (NANOSECONDS / per_second(unit), i64::from(day.parse::<Date>().ok()?.0) * DAY - east);
    midnight.checked_mul(per_second(unit))?.checked_add(nanoseconds / step).filter(|_| nanoseconds % step == 0)
}

/// Rounds dates or timestamps down to the start of a period, such as `month`.
pub(crate) fn start_of(period: &str, values: &ArrayRef) -> Result<ArrayRef> {
    let DataType::Timestamp(unit, _) = values.data_type() else {
        return cast(&start_of(period, &cast(values, &DataType::Timestamp(TimeUnit::Second, None))?)?, values.data_type());
    };
    let start = |value: i64| {
        let at = DateTime::from_timestamp(value.div_euclid(per_second(*unit)), 0)?.naive_utc();
        let (day, midnight) = (at.date(), |day: NaiveDate| day.and_time(NaiveTime::MIN));
        let start = match period {
            "year" => midnight(day.with_ordinal(1)?),
            "quarter" => midnight(day.with_day(1)?.with_month0(day.month0() / 3 * 3)?),
            "month" => midnight(day.with_day(1)?),
            "week" => midnight(day.checked_sub_days(Days::new(day.weekday().num_days_from_monday().into()))?),
            "day" => midnight(day),
            "hour" => day.and_hms_opt(at.hour(), 0, 0)?,
            "minute" => at.with_second(0)?,
            "second" => at,
            _ => return None,
        };
        start.and_utc().timestamp().checked_mul(per_second(*unit))
    };
    let numbers = cast(values, &DataType::Int64)?;
    let starts =
        numbers.as_primitive::<Int64Type>().try_unary::<_, Int64Type, _>(|value| start(value).context("the time is out of range"))?;
    cast(&starts, values.data_type())
}

/// The text of a value that is not null. Keyed masks hash it, so it must not change.
pub(crate) fn text(values: &ArrayRef, row: usize) -> Result<String> {
    Ok(match values.data_type() {
        // Adding zero turns minus zero into zero.
        DataType::Float32 => (values.as_primitive::<Float32Type>().value(row) + 0.0).to_string(),
        DataType::Float64 => (values.as_primitive::<Float64Type>().value(row) + 0.0).to_string(),
        ty if ty.is_nested() => json(values, row)?.to_string(),
        ty => {
            let text = array_value_to_string(values, row)?;
            if ty.is_string() || !text.contains('.') {
                return Ok(text);
            }
            let (number, zone) = text.strip_suffix('Z').map_or((text.as_str(), ""), |number| (number, "Z"));
            format!("{}{zone}", number.trim_end_matches('0').trim_end_matches('.'))
        }
    })
}

/// Decimals and times are strings, so that they keep all digits.
pub(crate) fn json(values: &ArrayRef, row: usize) -> Result<Value> {
    Ok(match values.data_type() {
        ty if ty.is_null() || values.is_null(row) => Value::Null,
        DataType::Boolean => values.as_boolean().value(row).into(),
        DataType::List(_) => {
            let items = values.as_list::<i32>().value(row);
            Value::Array((0..items.len()).map(|item| json(&items, item)).collect::<Result<_>>()?)
        }
        DataType::Struct(fields) => {
            let parts = fields.iter().zip(values.as_struct().columns());
            Value::Object(parts.map(|(field, values)| Ok((field.name().clone(), json(values, row)?))).collect::<Result<_>>()?)
        }
        ty if ty.is_integer() => Value::Number(text(values, row)?.parse()?),
        ty if ty.is_floating() => {
            let number = cast(&values.slice(row, 1), &DataType::Float64)?.as_primitive::<Float64Type>().value(0);
            Number::from_f64(number).map_or_else(|| number.to_string().into(), Value::Number)
        }
        _ => text(values, row)?.into(),
    })
}
