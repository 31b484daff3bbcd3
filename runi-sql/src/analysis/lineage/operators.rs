//! Classifies expressions by [`OperatorKind`], which determines how a result depends on its
//! operands.

use crate::analysis::nulls::is_not_null_literal;
use crate::functions::bounded::CONCAT;
use crate::functions::checked::{CHECKED, is_nonzero_literal};
use crate::functions::durations::TO_INTERVAL;
use crate::functions::interval_length::INTERVAL_LENGTH;
use crate::functions::registry::null_only_from_arguments;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::TreeNode;
use datafusion::logical_expr::{Expr, Operator as SqlOperator};
use regex_syntax::hir::{Class, HirKind};
use runi_model::sql::{MaskSet, OperatorKind};
use std::ops::Range;

/// Functions that are null only if all of their arguments are, or never.
const NULL_ONLY_FROM_NULLS: &[&str] = &[
    "coalesce",
    "greatest",
    "least",
    "nvl",
    "concat",
    "concat_ws",
    "make_array",
    "named_struct",
    "struct",
    "get_field",
];

/// Aggregates and window functions that are null only if there is no value.
const NULL_WITHOUT_VALUES: &[&str] = &[
    "array_agg",
    "avg",
    "bool_and",
    "bool_or",
    "favg",
    "first_value",
    "fsum",
    "lag",
    "last_value",
    "lead",
    "max",
    "median",
    "min",
    "nth_value",
    "string_agg",
    "sum",
];

/// Functions whose purpose is to discard information. The result of any other function, including a
/// plugin's, is assumed to contain its arguments: see [`MaskSet::CONTAINED`].
const LOSSY_FUNCTIONS: &[&str] = &[
    // Tests
    "array_has",
    "array_has_all",
    "array_has_any",
    "contains",
    "empty",
    "ends_with",
    "isnan",
    "iszero",
    "json_exists",
    "json_valid",
    "jsonb_contains",
    "regexp_like",
    "starts_with",
    // Measures
    "array_avg",
    "array_distance",
    "array_length",
    "array_ndims",
    "array_position",
    "array_product",
    "array_sum",
    "arrow_typeof",
    "bit_count",
    "bit_length",
    "cardinality",
    "character_length",
    "cosine_distance",
    "find_in_set",
    "hamming",
    "jaccard",
    "jaro_similarity",
    "jaro_winkler_similarity",
    "json_array_length",
    "json_type",
    "levenshtein",
    "list_mad",
    "list_median",
    "octet_length",
    "regexp_count",
    "regexp_instr",
    "strpos",
    // Rounding
    "ceil",
    "date_bin",
    "date_diff",
    "date_sub",
    "date_trunc",
    "floor",
    "rint",
    "round",
    "signum",
    "trunc",
    "width_bucket",
    // Parts
    "ascii",
    "date_part",
    "left",
    "regexp_extract",
    "regexp_substr",
    "right",
    "split_part",
    "string_slice",
    "substr",
    "substr_index",
    // Hashes
    "digest",
    "md5",
    "sha1",
    "sha224",
    "sha256",
    "sha384",
    "sha512",
];

/// Like [`LOSSY_FUNCTIONS`], for aggregates without an entry in [`masks_after_aggregate`].
const LOSSY_AGGREGATES: &[&str] = &[
    "approx_distinct",
    "approx_median",
    "approx_percentile_cont",
    "approx_percentile_cont_with_weight",
    "bool_and",
    "bool_or",
    "corr",
    "count",
    "covar_pop",
    "covar_samp",
    "grouping",
    "percentile_cont",
    "regr_avgx",
    "regr_avgy",
    "regr_count",
    "regr_intercept",
    "regr_r2",
    "regr_slope",
    "regr_sxx",
    "regr_sxy",
    "regr_syy",
    "stddev",
    "stddev_pop",
    "var",
    "var_pop",
];

/// The operator of an expression for its direct parts. In case of doubt, their values decide
/// whether the result is null.
pub(super) fn operator(expr: &Expr) -> OperatorKind {
    let is_computation = match expr {
        Expr::IsNull(_) | Expr::IsNotNull(_) | Expr::IsUnknown(_) | Expr::IsNotUnknown(_) => {
            return OperatorKind::Presence;
        }
        // `false and null` is false, `true and null` is null.
        Expr::BinaryExpr(binary) => !matches!(binary.op, SqlOperator::And | SqlOperator::Or),
        // If a bound or an item is null, the value decides whether the result is null.
        Expr::Between(between) => {
            is_not_null_literal(&between.low) && is_not_null_literal(&between.high)
        }
        Expr::InList(list) => list.list.iter().all(is_not_null_literal),
        Expr::ScalarFunction(function) if function.name() == "nullif" => makes_blank_null(expr),
        Expr::ScalarFunction(function) => {
            let name = function.name();
            null_only_from_arguments(name)
                || NULL_ONLY_FROM_NULLS.contains(&name)
                || [CHECKED, CONCAT, INTERVAL_LENGTH, TO_INTERVAL].contains(&name)
        }
        Expr::Alias(_)
        | Expr::Cast(_)
        | Expr::Not(_)
        | Expr::Negative(_)
        | Expr::Like(_)
        | Expr::SimilarTo(_)
        | Expr::IsTrue(_)
        | Expr::IsFalse(_)
        | Expr::IsNotTrue(_)
        | Expr::IsNotFalse(_) => true,
        _ => false,
    };

    if is_computation {
        OperatorKind::Computation
    } else {
        OperatorKind::Condition
    }
}

/// Whether it is `nullif(text, '')`: see [`runi_model::sql::Dependence::blank`].
pub(super) fn makes_blank_null(expr: &Expr) -> bool {
    matches!(
        expr,
        Expr::ScalarFunction(function)
            if function.name() == "nullif" && function.args.get(1).is_some_and(is_empty_string)
    )
}

/// The string that an expression only tests for emptiness, such as `name` in `name <> ''` or
/// `length(name) > 0`.
pub(super) fn compared_with_blank(expr: &Expr) -> Option<&Expr> {
    use SqlOperator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    let (left, op, right) = match expr {
        Expr::InList(list) if list.list.iter().all(is_empty_string) => return Some(&list.expr),
        Expr::BinaryExpr(binary) => (binary.left.as_ref(), binary.op, binary.right.as_ref()),
        _ => return None,
    };
    if !matches!(
        op,
        Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom
    ) {
        return None;
    }

    // The empty string sorts before all others.
    if is_empty_string(right) {
        return Some(left);
    }
    if is_empty_string(left) {
        return Some(right);
    }

    let (length, op, limit) = if reads_columns(right) {
        (right, op.swap()?, left)
    } else {
        (left, op, right)
    };
    let limit = without_wrappers(limit);
    let is = |number: i64| match limit {
        Expr::Literal(value, _) if value.data_type().is_integer() => value
            .cast_to(&DataType::Int64)
            .is_ok_and(|value| value == number.into()),
        _ => false,
    };
    let is_blank_or_not = match op {
        GtEq | Lt => is(1),
        _ => is(0),
    };

    match without_default(length) {
        Expr::ScalarFunction(function)
            if is_blank_or_not
                && ["character_length", "octet_length"].contains(&function.name()) =>
        {
            function.args.first()
        }
        _ => None,
    }
}

/// Strips casts, and the alias that the planner adds to a function called by another name.
pub(super) fn without_wrappers(expr: &Expr) -> &Expr {
    match expr {
        Expr::Alias(alias) => without_wrappers(&alias.expr),
        Expr::Cast(cast) => without_wrappers(&cast.expr),
        other => other,
    }
}

/// Unlike [`Expr::any_column_refs`], this also finds the columns of outer queries.
pub(super) fn reads_columns(expr: &Expr) -> bool {
    expr.exists(|part| {
        Ok(matches!(
            part,
            Expr::Column(_) | Expr::OuterReferenceColumn(..)
        ))
    })
    .unwrap_or(true)
}

/// Whether an expression reads neither a column nor a subquery.
fn is_constant(expr: &Expr) -> bool {
    !expr.any_column_refs() && !reads_other_rows(expr)
}

/// Whether an expression reads other rows than its own: those of a subquery, or of an outer query.
pub(super) fn reads_other_rows(expr: &Expr) -> bool {
    let is_other = |part: &Expr| {
        matches!(
            part,
            Expr::ScalarSubquery(_)
                | Expr::Exists(_)
                | Expr::InSubquery(_)
                | Expr::SetComparison(_)
                | Expr::OuterReferenceColumn(..)
        )
    };
    expr.exists(|part| Ok(is_other(part))).unwrap_or(true)
}

/// Like [`without_wrappers`], but also strips a constant default, as in `coalesce(x, 0)`.
fn without_default(expr: &Expr) -> &Expr {
    match without_wrappers(expr) {
        Expr::ScalarFunction(function) if ["coalesce", "nvl"].contains(&function.name()) => {
            match function.args.as_slice() {
                [value, default] if is_constant(default) => without_wrappers(value),
                _ => expr,
            }
        }
        other => other,
    }
}

/// The operator of an aggregate for its arguments.
pub(super) fn aggregate(name: &str) -> OperatorKind {
    match name {
        "count" => OperatorKind::Presence,
        name if NULL_WITHOUT_VALUES.contains(&name) => OperatorKind::Aggregate,
        _ => OperatorKind::Condition,
    }
}

/// The masks that still hide a value after this expression was computed from it. After any other
/// computation, a mask could show too much: the last four characters of
/// `concat('....', left(name, 4))` are the first ones of the name.
pub(super) fn masks_after(expr: &Expr) -> MaskSet {
    let is_value = MaskSet::VALUE.or(MaskSet::ALONE);
    let same_text = MaskSet::KEYED
        .or(MaskSet::PARTIAL)
        .or(is_value)
        .or(MaskSet::EVERY);
    let same_letters = same_text.or(MaskSet::SAME_LETTERS);
    let same_case = same_letters.or(MaskSet::OWN_CASE);

    match expr {
        Expr::Alias(_) => MaskSet::ALL,
        Expr::Cast(cast) if cast.field.data_type().is_string() => MaskSet::ALL,
        Expr::Cast(cast) if *cast.field.data_type() == DataType::Boolean => MaskSet::NONE,
        Expr::Cast(_) => MaskSet::KEYED
            .or(MaskSet::GENERALISE)
            .or(is_value)
            .or(MaskSet::EVERY),
        Expr::TryCast(cast) if *cast.field.data_type() != DataType::Boolean => MaskSet::CONTAINED,
        Expr::BinaryExpr(binary) => match binary.op {
            // A ciphertext reveals its length, so concatenation does not preserve `encrypt`.
            SqlOperator::StringConcat => {
                masks_after_concat([binary.left.as_ref(), binary.right.as_ref()].into_iter())
            }
            SqlOperator::Divide if drops_digits(&binary.right) => MaskSet::ENCRYPT,
            // All numbers and dates have the same length. After an operation with a constant, the
            // value can still be read.
            SqlOperator::Plus
            | SqlOperator::Minus
            | SqlOperator::Multiply
            | SqlOperator::Divide
            | SqlOperator::Modulo => {
                let keeps_value = |side: &Expr| match binary.op {
                    SqlOperator::Plus | SqlOperator::Minus => !reads_columns(side),
                    SqlOperator::Modulo => false,
                    _ => is_nonzero_literal(side),
                };
                let is_readable = keeps_value(&binary.left) || keeps_value(&binary.right);
                if is_readable {
                    MaskSet::ENCRYPT.or(MaskSet::VALUE).or(MaskSet::EVERY)
                } else {
                    MaskSet::ENCRYPT
                }
            }
            SqlOperator::BitwiseAnd
            | SqlOperator::BitwiseOr
            | SqlOperator::BitwiseXor
            | SqlOperator::BitwiseShiftLeft
            | SqlOperator::BitwiseShiftRight => MaskSet::CONTAINED,
            _ => MaskSet::NONE,
        },
        Expr::Not(_) | Expr::Negative(_) => MaskSet::VALUE,
        Expr::ScalarFunction(function) => match (function.name(), function.args.as_slice()) {
            ("lower" | "upper", [_]) => same_letters,
            ("initcap" | "btrim" | "ltrim" | "rtrim", [_]) | ("coalesce" | "nvl", _) => same_case,
            ("nullif", [_, other]) if is_empty_string(other) => same_case,
            // These compare the value with another one.
            ("greatest" | "least" | "nullif", _) => is_value,
            (CONCAT, args) => masks_after_concat(args.iter()),
            // These skip nulls, so one of the arguments can remain.
            ("concat" | "concat_ws" | "make_array", _) => MaskSet::HASH.or(is_value),
            ("struct" | "named_struct", _) => is_value,
            // `trace_expr` handles maps separately.
            ("get_field", _) => MaskSet::ALL,
            // Without `g`, it would only remove the first character. The result can be empty
            // because of the value.
            ("regexp_replace", [_, pattern, to, flags])
                if matches_only_insignificant(pattern)
                    && is_separator(to)
                    && is_text(flags, &["g", "gi", "ig"]) =>
            {
                MaskSet::KEYED.or(MaskSet::PARTIAL).or(MaskSet::ALONE)
            }
            ("replace" | "translate", [_, from, to]) if is_shorter_punctuation(from, to) => {
                same_text
            }
            ("date_part", [part, _]) if is_text(part, &["year"]) => MaskSet::GENERALISE,
            // A week can begin in another month.
            ("date_trunc", [part, _])
                if is_text(
                    part,
                    &[
                        "year", "quarter", "month", "day", "hour", "minute", "second",
                    ],
                ) =>
            {
                MaskSet::GENERALISE
            }
            _ => MaskSet::NONE,
        },
        _ => MaskSet::NONE,
    }
}

/// Whether the expression calls a function whose result may contain its arguments: see
/// [`MaskSet::CONTAINED`].
pub(super) fn may_contain_arguments(expr: &Expr) -> bool {
    let Expr::ScalarFunction(function) = expr else {
        return false;
    };

    match (function.name(), function.args.first()) {
        // `epoch` and `epoch_us` return the whole time as a number.
        ("date_part", Some(unit)) => is_text(unit, &["epoch"]) || literal_text(unit).is_none(),
        ("date_diff", Some(unit)) => is_text(unit, &["microsecond"]),
        (name, _) => !LOSSY_FUNCTIONS.contains(&name),
    }
}

/// For a function that looks up or chooses a value, the positions of the arguments that its result
/// can contain. The others only select the value.
pub(super) fn contained_arguments(name: &str) -> Option<Range<usize>> {
    match name {
        "array_element" | "get_field" | "map_extract" => Some(0..1),
        "nvl2" => Some(1..3),
        _ => None,
    }
}

/// Whether a division by this constant returns a whole number without the last digits, as in
/// `salary / 10000`.
fn drops_digits(divisor: &Expr) -> bool {
    let Expr::Literal(value, _) = divisor else {
        return false;
    };
    let number = value
        .data_type()
        .is_integer()
        .then(|| value.cast_to(&DataType::Int64));
    matches!(number, Some(Ok(ScalarValue::Int64(Some(number)))) if number.unsigned_abs() >= 10)
}

/// The masks that survive a concatenation. A column joined only with constants counts as alone.
fn masks_after_concat<'e>(parts: impl Iterator<Item = &'e Expr>) -> MaskSet {
    let is_alone = parts.filter(|part| reads_columns(part)).count() < 2;
    let masks = MaskSet::HASH.or(MaskSet::VALUE).or(MaskSet::EVERY);
    if is_alone {
        masks.or(MaskSet::ALONE)
    } else {
        masks
    }
}

/// Whether the expression is an empty string or a single non-alphanumeric character.
fn is_separator(expr: &Expr) -> bool {
    literal_text(expr).is_some_and(|text| text.len() < 2 && !text.contains(char::is_alphanumeric))
}

fn literal_text(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Cast(cast) => literal_text(&cast.expr),
        Expr::Literal(value, _) => value.try_as_str().flatten(),
        _ => None,
    }
}

fn is_empty_string(expr: &Expr) -> bool {
    literal_text(expr) == Some("")
}

fn is_text(expr: &Expr, texts: &[&str]) -> bool {
    literal_text(expr)
        .is_some_and(|text| texts.iter().any(|known| known.eq_ignore_ascii_case(text)))
}

/// Whether a pattern only matches insignificant characters: no digits, and either no letters or all
/// of them, as in `[^0-9+]`.
fn matches_only_insignificant(pattern: &Expr) -> bool {
    let Some(Ok(hir)) = literal_text(pattern).map(regex_syntax::parse) else {
        return false;
    };
    let class = match hir.kind() {
        HirKind::Repetition(repetition) => repetition.sub.kind(),
        kind => kind,
    };
    let HirKind::Class(Class::Unicode(class)) = class else {
        return false;
    };

    let finds = |c: char| {
        class
            .iter()
            .any(|range| (range.start()..=range.end()).contains(&c))
    };
    // Punctuation and spaces are few characters.
    let mut found = class
        .iter()
        .flat_map(|range| range.start()..=range.end())
        .take(1000);

    let has_all_letters = || {
        let has_all_others = class
            .iter()
            .any(|range| range.start() <= '\u{80}' && range.end() == char::MAX);
        has_all_others && ('a'..='z').chain('A'..='Z').all(finds)
    };
    !('0'..='9').any(finds) && (has_all_letters() || !found.any(char::is_alphanumeric))
}

/// Whether both are string literals without letters or digits, and `to` is no longer than `from`.
/// Otherwise, the result's length would reveal the number of replacements.
fn is_shorter_punctuation(from: &Expr, to: &Expr) -> bool {
    let (Some(from), Some(to)) = (literal_text(from), literal_text(to)) else {
        return false;
    };
    to.len() <= from.len()
        && ![from, to]
            .iter()
            .any(|text| text.contains(char::is_alphanumeric))
}

/// Like [`masks_after`], for aggregates and window functions.
pub(super) fn masks_after_aggregate(name: &str) -> MaskSet {
    match name {
        "first_value" | "last_value" | "nth_value" | "lag" | "lead" => MaskSet::ALL,
        // Equal hashes would reveal which of two values is greater.
        "min" | "max" => MaskSet::GENERALISE
            .or(MaskSet::ENCRYPT)
            .or(MaskSet::VALUE)
            .or(MaskSet::ALONE),
        "array_agg" | "string_agg" => MaskSet::VALUE.or(MaskSet::ALONE),
        "avg" | "favg" | "median" => MaskSet::GENERALISE.or(MaskSet::ENCRYPT),
        "sum" | "fsum" => MaskSet::ENCRYPT,
        _ if LOSSY_AGGREGATES.contains(&name) => MaskSet::NONE,
        _ => MaskSet::CONTAINED,
    }
}

/// The part that is null in exactly the same rows: `x` for `lower(x)`, and for
/// `case when … then lower(x) else x end`.
pub(crate) fn null_with(expr: &Expr) -> Option<&Expr> {
    let only_part = |parts: &mut dyn Iterator<Item = &Expr>| -> Option<usize> {
        let mut others = parts
            .enumerate()
            .filter(|(_, part)| !is_not_null_literal(part))
            .map(|(index, _)| index);
        others.next().filter(|_| others.next().is_none())
    };

    match expr {
        Expr::Column(_) => Some(expr),
        Expr::Alias(alias) => null_with(&alias.expr),
        Expr::Cast(cast) => null_with(&cast.expr),
        Expr::Not(inner) | Expr::Negative(inner) => null_with(inner),
        Expr::BinaryExpr(binary) if operator(expr) == OperatorKind::Computation => {
            let is_distinct = matches!(
                binary.op,
                SqlOperator::IsDistinctFrom | SqlOperator::IsNotDistinctFrom
            );
            let parts = [binary.left.as_ref(), binary.right.as_ref()];
            only_part(&mut parts.into_iter())
                .filter(|_| !is_distinct)
                .and_then(|index| null_with(parts.get(index)?))
        }
        Expr::ScalarFunction(function) if null_only_from_arguments(function.name()) => {
            only_part(&mut function.args.iter())
                .and_then(|index| null_with(function.args.get(index)?))
        }
        Expr::Case(case) => {
            let otherwise = null_with(case.else_expr.as_deref()?)?;
            case.when_then_expr
                .iter()
                .all(|(_, then)| null_with(then) == Some(otherwise))
                .then_some(otherwise)
        }
        _ => None,
    }
}
