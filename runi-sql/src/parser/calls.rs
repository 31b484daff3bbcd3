//! Rewrites the calls that a macro cannot express, because the result depends on a literal argument or
//! on the number of arguments.

use super::corrections::{call, standardize};
use super::date_formats::{format_date, parse_date, strftime};
use super::date_parts::{extract, truncate};
use super::formats::{format_number, format_text, parse_number, printf};
use super::lists::collect_subquery;
use super::macros::{expand_macro, has_aggregate_clauses, resolve_alias};
use super::row_comparisons::balanced;
use super::template::{Expander, Rewritten, string, string_of};
use crate::functions::library::units::DateUnit;
use crate::functions::local_time::AT_TIME_ZONE;
use crate::functions::patterns::with_word_boundaries;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArguments, Ident, Spanned, Value,
};
use datafusion::sql::sqlparser::tokenizer::Span;

/// The expression that replaces a call, if any.
pub(super) fn expand_call(
    call: &mut Function,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    resolve_alias(call);
    let name = call.name.to_string().to_lowercase();
    let span = call.name.span();
    if let ("array", FunctionArguments::Subquery(query)) = (name.as_str(), &call.args) {
        return collect_subquery(query, span, expander).map(Some);
    }
    normalize_aggregate(call, &name, expander)?;
    normalize_literals(call, &name, expander)?;
    if let Some(list) = percentile_list(call, &name, expander)? {
        return Ok(Some(list));
    }

    let Some(args) = plain_arguments(call) else {
        return expand_macro(call, &name, expander);
    };
    let expanded = match (name.as_str(), args.as_slice()) {
        ("date_part" | "datepart", [part, time]) => extract(part, time, span, expander)?,
        ("date_trunc" | "datetrunc", [unit, time]) => truncate(unit, time, span, expander)?,
        ("to_char", [value, format]) => match format_number(value, format, span, expander)? {
            Some(text) => Some(text),
            None => format_date(value, format, span, expander)?,
        },
        ("to_number", [text, format]) => Some(parse_number(text, format, span, expander)?),
        ("printf", [format, values @ ..]) => Some(printf(format, values, span, expander)?),
        ("to_date" | "to_timestamp", [text, format]) => {
            parse_date(&name, text, format, span, expander)?
        }
        ("strptime" | "try_strptime", [text, format])
            if string_of(format).is_some_and(|it| it.contains("%z")) =>
        {
            let utc = call_with(&name, span, [(*text).clone(), (*format).clone()]);
            Some(call_with(AT_TIME_ZONE, span, [utc, string("UTC")]))
        }
        ("strftime", [first, second]) => Some(strftime(first, second, span, expander)?),
        ("time_bucket", [width, time]) => Some(time_bucket(width, time, span, expander)?),
        ("format", [format, values @ ..]) => Some(format_text(format, values, span, expander)?),
        ("to_json", [Expr::Function(row)]) if row.name.to_string().eq_ignore_ascii_case("row") => {
            plain_arguments(row).map(|values| row_to_json(&values, span))
        }
        ("to_json", [Expr::Tuple(values)]) => Some(row_to_json(&Vec::from_iter(values), span)),
        ("json_array", items) => Some(json_array(items, span, expander)?),
        ("json_object", entries) => {
            let fields = call_with("named_struct", span, entries.iter().copied().cloned());
            Some(call_with("to_json", span, [fields]))
        }
        ("json_extract_path" | "json_extract_path_text", [json, keys @ ..]) => {
            Some(json_path(&name, json, keys, span, expander)?)
        }
        ("list_aggregate", [list, name]) => Some(list_aggregate(list, name, span, expander)?),
        ("num_nulls" | "num_nonnulls", values) => count_nulls(&name, values, span, expander)?,
        _ => return expand_macro(call, &name, expander),
    };
    Ok(expanded)
}

/// PostgreSQL names the fields of an anonymous row `f1`, `f2` and so on.
fn row_to_json(values: &[&Expr], span: Span) -> Expr {
    let field = |(number, value): (u32, &&Expr)| [string(format!("f{number}")), (*value).clone()];
    let row = call_with("named_struct", span, (1..).zip(values).flat_map(field));
    call_with("to_json", span, [row])
}

/// The arguments of a call that has neither named arguments nor the clauses of an aggregate.
pub(super) fn plain_arguments(call: &Function) -> Option<Vec<&Expr>> {
    let FunctionArguments::List(list) = &call.args else {
        return None;
    };
    if has_aggregate_clauses(call, list) {
        return None;
    }

    let args = list.args.iter().map(|arg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
        _ => None,
    });
    args.collect()
}

pub(super) fn call_with(name: &str, span: Span, args: impl IntoIterator<Item = Expr>) -> Expr {
    call(Ident::with_span(span, name), args)
}

/// Rewrites `count()`, the named arguments of `struct_pack`, and `within group`, which DataFusion has
/// only for `percentile_cont`.
fn normalize_aggregate(call: &mut Function, name: &str, expander: &Expander<'_>) -> Rewritten<()> {
    let FunctionArguments::List(list) = &mut call.args else {
        return Ok(());
    };
    let unnamed = |value| FunctionArg::Unnamed(FunctionArgExpr::Expr(value));

    match name {
        "count" if list.args.is_empty() => {
            list.args
                .push(FunctionArg::Unnamed(FunctionArgExpr::Wildcard));
        }
        "named_struct" => {
            let pair = |arg| match arg {
                FunctionArg::Named { name, arg, .. } => {
                    vec![unnamed(string(name.value)), FunctionArg::Unnamed(arg)]
                }
                other => vec![other],
            };
            list.args = list.args.drain(..).flat_map(pair).collect();
        }
        // The planner would take the order for `within group`, and so for the value.
        "percentile_cont" | "quantile_cont" | "approx_percentile_cont" if list.args.len() > 1 => {
            list.clauses
                .retain(|it| !matches!(it, FunctionArgumentClause::OrderBy(_)));
        }
        "string_agg" if !call.within_group.is_empty() => {
            let order = std::mem::take(&mut call.within_group);
            list.clauses.push(FunctionArgumentClause::OrderBy(order));
        }
        "mode" | "percentile_disc" if call.within_group.len() == 1 => {
            if let Some(key) = call.within_group.pop() {
                let is_descending = key.options.asc == Some(false);
                list.args.insert(0, unnamed(key.expr));
                list.args
                    .extend(is_descending.then(|| unnamed(string("desc"))));
            }
        }
        _ => {}
    }

    // An index beyond the values would silently give null.
    let is_fraction = |arg: &FunctionArg| {
        let number = arg.to_string().parse::<f64>();
        number.is_ok_and(|number| (0.0..=1.0).contains(&number))
    };
    let is_valid = |arg: &FunctionArg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Array(_))) => true,
        single => is_fraction(single),
    };
    if name == "percentile_disc" && !list.args.get(1).is_some_and(is_valid) {
        let help = "write `percentile_disc(0.5) within group (order by …)`";
        let message = "the percentile must be a number from 0 to 1";
        return expander.reject(call.name.span(), message, help);
    }
    Ok(())
}

/// Gives string literals the meaning that they have in PostgreSQL's function.
fn normalize_literals(
    call: &mut Function,
    name: &str,
    expander: &mut Expander<'_>,
) -> Rewritten<()> {
    let FunctionArguments::List(list) = &mut call.args else {
        return Ok(());
    };

    if name.starts_with("regexp_")
        && let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(pattern)))) =
            list.args.get_mut(1)
        && let Value::SingleQuotedString(pattern) = &mut pattern.value
    {
        *pattern = with_word_boundaries(pattern);
    }

    match (name, list.args.as_mut_slice()) {
        ("generate_series", [_, _, _]) => {
            for (arg, ty) in list
                .args
                .iter_mut()
                .zip(["timestamp", "timestamp", "interval"])
            {
                if let FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) = arg
                    && string_of(value).is_some_and(|it| it.trim().parse::<i64>().is_err())
                {
                    let template = format!("cast($x as {ty})");
                    *value = expander.expr(&template, value.span(), &[("x", value)])?;
                }
            }
        }
        // DataFusion's `base64` omits the padding of RFC 4648.
        ("encode", [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(format))])
            if string_of(format).is_some_and(|it| it.eq_ignore_ascii_case("base64")) =>
        {
            *format = string("base64pad");
        }
        // `.` also matches a line break. DuckDB does not have these functions.
        (
            "regexp_match" | "regexp_substr",
            [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(pattern))],
        )
        | ("regexp_match_list", [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(pattern)), ..]) => {
            match string_of(pattern) {
                Some(text) if text.contains('.') => *pattern = string(format!("(?s){text}")),
                Some(_) => {}
                None => {
                    *pattern = expander.expr("'(?s)' || $p", pattern.span(), &[("p", pattern)])?
                }
            }
        }
        _ => {}
    }
    Ok(())
}

/// Rewrites `percentile_cont(array[a, b]) within group (…)` to a list of calls.
fn percentile_list(
    call: &Function,
    name: &str,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    let FunctionArguments::List(list) = &call.args else {
        return Ok(None);
    };
    let position = match name {
        "percentile_cont" | "quantile_cont" => list.args.len().saturating_sub(1),
        "percentile_disc" => 1,
        _ => return Ok(None),
    };
    let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Array(fractions)))) =
        list.args.get(position)
    else {
        return Ok(None);
    };

    let mut calls = Vec::new();
    for fraction in &fractions.elem {
        let mut copy = expander.duplicate(&Expr::Function(call.clone()))?;
        if let Expr::Function(Function {
            args: FunctionArguments::List(list),
            ..
        }) = &mut copy
            && let Some(arg) = list.args.get_mut(position)
        {
            *arg = FunctionArg::Unnamed(FunctionArgExpr::Expr(fraction.clone()));
        }
        standardize(&mut copy, expander)?;
        calls.push(copy);
    }

    // Without any value, the result is null and not a list of nulls.
    let Some(first) = calls.first().cloned() else {
        return Ok(None);
    };
    let span = call.name.span();
    let args = [
        ("first", &first),
        ("all", &call_with("make_array", span, calls)),
    ];
    let template = "case when $first is not null then $all end";
    expander.expr(template, span, &args).map(Some)
}

/// Buckets of months start in January, and all others on a Monday.
fn time_bucket(
    width: &Expr,
    time: &Expr,
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Expr> {
    let Expr::Interval(interval) = width else {
        let help = "write a literal such as `interval '15 minutes'`, or pass an origin";
        return expander.reject(span, "the width of `time_bucket` must be a literal", help);
    };

    let written = interval.to_string();
    let mut words = written.split(|letter: char| !letter.is_alphabetic());
    let template = if words.any(|it| matches!(DateUnit::parse(it), Some(DateUnit::Months(_)))) {
        "date_bin($width, cast($time as timestamp), timestamp '2000-01-01')"
    } else {
        "date_bin($width, cast($time as timestamp), timestamp '2000-01-03')"
    };
    expander.expr(template, span, &[("width", width), ("time", time)])
}

/// Joins strings with `||`.
pub(super) fn concatenate(parts: Vec<Expr>) -> Expr {
    balanced(parts, &BinaryOperator::StringConcat).unwrap_or_else(|| string(""))
}

fn list_aggregate(
    list: &Expr,
    name: &Expr,
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Expr> {
    let template = match string_of(name).map(str::to_lowercase).as_deref() {
        Some("sum") => "list_sum($list)",
        Some("avg") => "list_avg($list)",
        Some("min") => "list_min($list)",
        Some("max") => "list_max($list)",
        Some("count") => "list_count($list)",
        Some("median") => "list_median($list)",
        Some("mode") => "list_mode($list)",
        Some("first") => "list_first($list)",
        Some("last") => "list_last($list)",
        _ => {
            let message = "`list_aggregate` does not support this aggregate";
            return expander.reject(
                span,
                message,
                "aggregate the rows of `unnest(list)` instead",
            );
        }
    };
    expander.expr(template, span, &[("list", list)])
}

fn json_array(items: &[&Expr], span: Span, expander: &mut Expander<'_>) -> Rewritten<Expr> {
    let mut texts = vec![string(","), Expr::value(Value::Null)];
    for item in items {
        let template = "coalesce(cast(to_json($item) as text), 'null')";
        texts.push(expander.expr(template, span, &[("item", item)])?);
    }

    let items = call_with("concat_ws", span, texts);
    expander.expr("json('[' || $items || ']')", span, &[("items", &items)])
}

/// As in a [JSON pointer](https://www.rfc-editor.org/rfc/rfc6901), a key can also be an array index.
pub(super) fn json_path(
    name: &str,
    json: &Expr,
    keys: &[&Expr],
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Expr> {
    let segment = |key: &&Expr| {
        let key = string_of(key)?;
        Some(format!("/{}", key.replace('~', "~0").replace('/', "~1")))
    };
    let Some(pointer) = keys.iter().map(segment).collect::<Option<String>>() else {
        let message = format!("the keys of `{name}` must be string literals");
        return expander.reject(span, message, "use `->` and `->>` for computed keys");
    };

    // In a JSON Pointer, a negative index would select nothing.
    let is_negative = |key: &&&Expr| {
        string_of(key).is_some_and(|key| key.parse::<i64>().is_ok_and(i64::is_negative))
    };
    if let Some(index) = keys.iter().find(is_negative) {
        let message = format!("{index} is ambiguous in this path: it may be a key or an index");
        let help = "use `->` and `->>`, as in `value -> 'items' ->> -1`";
        return expander.reject(span, message, help);
    }

    // DuckDB passes a whole path.
    let path = match keys {
        [only] if string_of(only).is_some_and(|key| key.starts_with('$')) => (*only).clone(),
        _ => string(pointer),
    };
    let function = match name {
        "json_extract_path" => "json_extract",
        _ => "json_extract_string",
    };
    Ok(call_with(function, span, [json.clone(), path]))
}

fn count_nulls(
    name: &str,
    values: &[&Expr],
    span: Span,
    expander: &mut Expander<'_>,
) -> Rewritten<Option<Expr>> {
    let template = match name {
        "num_nulls" => "cast($value is null as bigint)",
        _ => "cast($value is not null as bigint)",
    };
    let counts = values
        .iter()
        .map(|value| expander.expr(template, span, &[("value", value)]))
        .collect::<Rewritten<Vec<_>>>()?;

    let counts = call_with("make_array", span, counts);
    let template = "cast(array_sum($counts) as bigint)";
    expander
        .expr(template, span, &[("counts", &counts)])
        .map(Some)
}
