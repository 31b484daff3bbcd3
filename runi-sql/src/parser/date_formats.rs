//! Translates the date formats of PostgreSQL and DuckDB to those of
//! [chrono](https://docs.rs/chrono/latest/chrono/format/strftime/), which DataFusion uses.

use super::calls::{call_with, concatenate};
use super::template::{Expander, Rewritten, string, string_of};
use crate::functions::library::dates::from_duckdb_format;
use datafusion::sql::sqlparser::ast::{Expr, Value};
use datafusion::sql::sqlparser::tokenizer::Span;

/// [PostgreSQL's patterns](https://www.postgresql.org/docs/current/functions-formatting.html), each before
/// its prefixes. Those without a chrono specifier are [computed](COMPUTED), or not supported.
#[rustfmt::skip]
const PATTERNS: &[(&str, &str)] = &[
    ("Y,YYY", ""), ("YYYY", "Y"), ("YYY", ""), ("YY", "y"), ("Y", ""),
    ("IYYY", "G"), ("IW", "V"), ("IDDD", ""), ("ID", "u"), ("I", ""),
    ("MONTH", "B"), ("MON", "b"), ("MM", "m"), ("MI", "M"), ("MS", "3f"),
    ("DAY", "A"), ("DY", "a"), ("DDD", "j"), ("DD", "d"), ("D", ""),
    ("HH24", "H"), ("HH12", "I"), ("HH", "I"), ("SSSSS", ""), ("SSSS", ""), ("SS", "S"), ("US", "6f"),
    ("AM", "p"), ("PM", "p"), ("Q", "q"),
    ("A.M.", ""), ("P.M.", ""), ("A.", ""), ("P.", ""), ("B.", ""), ("AD", ""), ("BC", ""), ("CC", ""), ("FF", ""), ("FX", ""),
    ("J", ""), ("OF", ""), ("RM", ""), ("SP", ""), ("TH", ""), ("TM", ""), ("TZ", ""), ("WW", ""), ("W", ""),
];

/// The SQL for the numbers that chrono cannot format, and their widths.
#[rustfmt::skip]
const COMPUTED: &[(&str, &str, usize)] = &[
    ("CC", "century($time)", 2),
    ("D", "dayofweek($time) + 1", 1),
    ("J", "date_diff('day', date '2000-01-01', $time) + 2451545", 7),
    ("SSSS", "hour($time) * 3600 + minute($time) * 60 + second($time)", 1),
    ("SSSSS", "hour($time) * 3600 + minute($time) * 60 + second($time)", 1),
    ("W", "(day($time) + 6) // 7", 1),
    ("WW", "(dayofyear($time) + 6) // 7", 2),
];

/// The specifiers of names, which chrono can neither pad nor write in another case.
const NAMES: [&str; 5] = ["A", "B", "a", "b", "p"];

/// The English suffix of the number `$n`, which is a string.
const ORDINAL_SUFFIX: &str = "case when right($n, 2) in ('11', '12', '13') then 'th' \
    when right($n, 1) = '1' then 'st' when right($n, 1) = '2' then 'nd' \
    when right($n, 1) = '3' then 'rd' else 'th' end";

/// A part of a PostgreSQL format.
enum FormatPart<'f> {
    Text(String),
    Field {
        /// As written, because its case decides that of a name.
        pattern: &'f str,
        specifier: &'static str,
        /// `false` after the prefix `FM`.
        is_padded: bool,
    },
    /// SQL over `$time`, which can be formatted but not parsed.
    Computed {
        pattern: &'f str,
        template: String,
    },
}

impl<'f> FormatPart<'f> {
    /// `None` if the pattern is not supported. `previous` is the number before a `TH`.
    fn computed(pattern: &'f str, is_padded: bool, previous: Option<&Self>) -> Option<Self> {
        let name = pattern.to_uppercase();
        let lower_case = match name.as_str() {
            "A.M." | "P.M." => {
                "case when hour($time) < 12 then 'a.m.' when hour($time) >= 12 then 'p.m.' end"
                    .to_owned()
            }
            "TH" => ORDINAL_SUFFIX.replace(
                "$n",
                &match previous? {
                    Self::Field { specifier, .. } => format!("to_char($time, '%{specifier}')"),
                    Self::Computed { template, .. } => template.clone(),
                    Self::Text(_) => return None,
                },
            ),
            _ => {
                let (_, number, width) = COMPUTED.iter().find(|(known, ..)| *known == name)?;
                let width = if is_padded { *width } else { 1 };
                let template = format!("format_field(cast({number} as bigint), '0{width}')");
                return Some(Self::Computed { pattern, template });
            }
        };

        let template = match pattern == name {
            true => format!("upper({lower_case})"),
            false => lower_case,
        };
        Some(Self::Computed { pattern, template })
    }
}

/// Fails with the first pattern that is not supported.
fn split_format(format: &str) -> Result<Vec<FormatPart<'_>>, &str> {
    fn strip<'f>(text: &'f str, prefix: &str) -> Option<(&'f str, &'f str)> {
        let (start, rest) = text.split_at_checked(prefix.len())?;
        start.eq_ignore_ascii_case(prefix).then_some((start, rest))
    }

    let mut parts = Vec::new();
    let mut rest = format;
    while let Some(first) = rest.chars().next() {
        let unpadded = strip(rest, "FM").map(|(_, after)| after);
        let field = PATTERNS.iter().find_map(|(pattern, specifier)| {
            Some((strip(unpadded.unwrap_or(rest), pattern)?, *specifier))
        });

        let after_first = rest.strip_prefix(first).unwrap_or_default();
        let (part, after) = match field {
            Some(((pattern, after), "")) => {
                let part = FormatPart::computed(pattern, unpadded.is_none(), parts.last());
                (part.ok_or(pattern)?, after)
            }
            Some(((pattern, after), specifier)) => {
                let field = FormatPart::Field {
                    pattern,
                    specifier,
                    is_padded: unpadded.is_none(),
                };
                (field, after)
            }
            None if first == '"' => {
                let (text, after) = after_first.split_once('"').unwrap_or((after_first, ""));
                (FormatPart::Text(text.replace('%', "%%")), after)
            }
            None => (FormatPart::Text(first.to_string()), after_first),
        };
        parts.push(part);
        rest = after;
    }
    Ok(parts)
}

/// The parts of a literal format without `%`. `None` for a chrono format, or a computed one.
fn postgres_format<'f>(
    format: &'f Expr,
    span: Span,
    expander: &Expander<'_>,
) -> Rewritten<Option<Vec<FormatPart<'f>>>> {
    let Some(format) = string_of(format).filter(|format| !format.contains('%')) else {
        return Ok(None);
    };

    let help = "use patterns such as `'YYYY-MM-DD HH24:MI:SS'`, or a `strftime` format";
    let is_field = |part: &FormatPart<'_>| !matches!(part, FormatPart::Text(_));
    let message = match split_format(format) {
        Ok(parts) if parts.iter().any(is_field) => return Ok(Some(parts)),
        Ok(_) => format!(
            "the format `{format}` has no part of a date, and is not a supported number format"
        ),
        Err(pattern) => format!("the date pattern `{pattern}` is not supported"),
    };
    expander.reject(span, message, help)
}

/// `to_char(time, format)`. `None` if DataFusion can read the format.
pub(super) fn format_date(
    time: &Expr,
    format: &Expr,
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    let Some(parts) = postgres_format(format, span, expander)? else {
        return Ok(None);
    };

    let mut pieces = Vec::new();
    let mut calls = 0;
    let mut next_time = |expander: &mut Expander<'_>| {
        calls += 1;
        match calls {
            1 => Ok(time.clone()),
            _ => expander.duplicate(time),
        }
    };
    let format_with = |time, format: String| call_with("to_char", span, [time, string(format)]);

    let mut pending = String::new();
    for part in parts {
        let is_separate = match &part {
            FormatPart::Text(_) => false,
            FormatPart::Field { specifier, .. } => NAMES.contains(specifier),
            FormatPart::Computed { .. } => true,
        };
        if is_separate && !pending.is_empty() {
            pieces.push(format_with(
                next_time(expander)?,
                std::mem::take(&mut pending),
            ));
        }

        match part {
            FormatPart::Text(text) => pending += &text,
            FormatPart::Computed { template, .. } => {
                let time = next_time(expander)?;
                pieces.push(expander.expr(&template, span, &[("time", &time)])?);
            }
            FormatPart::Field {
                pattern,
                specifier,
                is_padded,
            } if is_separate => {
                let name = format_with(next_time(expander)?, format!("%{specifier}"));
                let is_padded = is_padded && matches!(specifier, "A" | "B");
                pieces.push(styled_name(name, pattern, is_padded, span));
            }
            FormatPart::Field {
                specifier,
                is_padded,
                ..
            } => {
                let has_padding = !matches!(specifier, "q" | "u" | "3f" | "6f");
                let flag = if has_padding && !is_padded { "-" } else { "" };
                pending += &format!("%{flag}{specifier}");
            }
        }
    }

    if !pending.is_empty() {
        pieces.push(format_with(next_time(expander)?, pending));
    }
    Ok(Some(concatenate(pieces)))
}

/// Gives a name the case of its pattern. Full names are padded to the length of `Wednesday`.
fn styled_name(mut name: Expr, pattern: &str, is_padded: bool, span: Span) -> Expr {
    if pattern == pattern.to_uppercase() {
        name = call_with("upper", span, [name]);
    } else if pattern == pattern.to_lowercase() {
        name = call_with("lower", span, [name]);
    }

    if is_padded {
        let width = Value::Number("9".to_owned(), false);
        name = call_with("rpad", span, [name, Expr::value(width)]);
    }
    name
}

/// `to_date(text, format)` and `to_timestamp(text, format)`. `None` if DataFusion can read the format.
pub(super) fn parse_date(
    function: &str,
    text: &Expr,
    format: &Expr,
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    let Some(parts) = postgres_format(format, span, expander)? else {
        return Ok(None);
    };

    let specifier = |part| match part {
        FormatPart::Text(text) => Ok(text),
        FormatPart::Field { specifier, .. } => Ok(format!("%{specifier}")),
        FormatPart::Computed { pattern, .. } => {
            let message = format!("the date pattern `{pattern}` cannot be parsed");
            expander.reject(span, message, "remove that part with `regexp_replace`")
        }
    };
    let format = string(
        parts
            .into_iter()
            .map(specifier)
            .collect::<Rewritten<String>>()?,
    );
    let template = match function {
        "to_date" => "cast(strptime($text, $format) as date)",
        _ => "strptime($text, $format)",
    };
    expander
        .expr(template, span, &[("text", text), ("format", &format)])
        .map(Some)
}

/// DuckDB's `strftime`, which accepts its arguments in either order.
pub(super) fn strftime(
    first: &Expr,
    second: &Expr,
    span: Span,
    expander: &Expander<'_>,
) -> Rewritten<Expr> {
    let format_of = |expr| string_of(expr).filter(|text| text.contains('%'));
    let (time, format) = match (format_of(first), format_of(second)) {
        (_, Some(format)) => (first, format),
        (Some(format), None) => (second, format),
        (None, None) => {
            let message = "the format of `strftime` must be a literal such as `'%Y-%m-%d'`";
            return expander.reject(span, message, "use `to_char` for a computed format");
        }
    };

    let format = string(from_duckdb_format(format));
    Ok(call_with("to_char", span, [time.clone(), format]))
}
