//! The units of `extract`, `date_part`, `date_trunc` and `interval`.

use super::calls::call_with;
use super::template::{Expander, Rewritten, string, string_of};
use crate::functions::library::units::unit_name;
use datafusion::sql::sqlparser::ast::{Expr, Interval, Spanned, Value};
use datafusion::sql::sqlparser::tokenizer::Span;

/// The parts that are not a unit, by their names in DataFusion and their other names.
const OTHER_PARTS: [(&str, &[&str]); 6] = [
    ("dow", &["dayofweek", "weekday"]),
    ("doy", &["dayofyear"]),
    ("epoch", &[]),
    ("isodow", &[]),
    ("isoyear", &[]),
    ("nanosecond", &["nanoseconds"]),
];

/// `None` if the part is not a literal.
pub(super) fn extract(
    part: &Expr,
    time: &Expr,
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    let Some(written) = string_of(part).map(str::to_lowercase) else {
        return Ok(None);
    };
    let other = OTHER_PARTS
        .iter()
        .find(|(name, aliases)| *name == written || aliases.contains(&written.as_str()));
    let Some(name) = unit_name(&written).or(other.map(|(name, _)| *name)) else {
        let others = OTHER_PARTS.map(|(name, _)| name).join(", ");
        let help = format!("use year, month, week, day, hour, minute, second, or one of {others}");
        return expander.reject(span, format!("dates have no part `{written}`"), help);
    };

    let template = match name {
        "decade" => "date_part('year', $time) // 10",
        "century" => "(date_part('year', $time) + 99) // 100",
        "millennium" => "(date_part('year', $time) + 999) // 1000",
        _ => return Ok(Some(with_unit("date_part", name, time, span))),
    };
    expander.expr(template, span, &[("time", time)]).map(Some)
}

/// `None` if the unit is not a literal.
pub(super) fn truncate(
    unit: &Expr,
    time: &Expr,
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    let Some(written) = string_of(unit) else {
        return Ok(None);
    };

    // A century begins in a year that ends with 01.
    let first_year = match unit_name(written) {
        Some("decade") => "date_part('decade', $time) * 10",
        Some("century") => "date_part('century', $time) * 100 - 99",
        Some("millennium") => "date_part('millennium', $time) * 1000 - 999",
        Some(name) => return Ok(Some(with_unit("date_trunc", name, time, span))),
        None => {
            let help = "use year, quarter, month, week, day, hour, minute, second, millisecond \
                        or microsecond";
            return expander.reject(span, format!("`date_trunc` has no unit `{written}`"), help);
        }
    };

    let template = format!("date_trunc('year', $time) - to_years(year($time) - ({first_year}))");
    expander.expr(&template, span, &[("time", time)]).map(Some)
}

fn with_unit(function: &str, unit: &str, time: &Expr, span: Span) -> Expr {
    let unit = Expr::Value(Value::SingleQuotedString(unit.to_owned()).with_span(span));
    call_with(function, span, [unit, time.clone()])
}

/// Rewrites `interval (n) day` as a product, and quarters as months. `None` for other intervals.
pub(super) fn computed_interval(
    interval: &Interval,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    let span = interval.value.span();
    let is_literal = matches!(*interval.value, Expr::Value(_));

    let (count, unit) = match (&interval.leading_field, string_of(&interval.value)) {
        (Some(unit), _) if interval.last_field.is_none() => {
            ((*interval.value).clone(), unit.to_string())
        }
        (None, Some(text)) => match text.trim().split_once(' ') {
            Some((count, unit)) => (string(count), unit.trim().to_owned()),
            None => return Ok(None),
        },
        _ => return Ok(None),
    };

    let template = match unit_name(&unit) {
        Some("quarter") => "cast($count as bigint) * interval '3 months'".to_owned(),
        Some(unit @ ("second" | "millisecond")) if !is_literal => {
            format!("$count * interval '1 {unit}'")
        }
        Some(unit) if !is_literal => format!("trunc($count) * interval '1 {unit}'"),
        _ => return Ok(None),
    };
    expander
        .expr(&template, span, &[("count", &count)])
        .map(Some)
}
