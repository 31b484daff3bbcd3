//! `cast('1e2' as decimal(10, 2))`. DataFusion rejects the exponent, although it reads `1e2` from a
//! file.

use super::shared::conversion;
use arrow::array::{ArrayRef, AsArray, StringViewArray};
use arrow::compute::cast;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::{Expr, ExprSchemable, ScalarUDF, lit};
use std::sync::{Arc, LazyLock};

pub(crate) const WITHOUT_EXPONENT: &str = "without_exponent";

/// A decimal has at most 76 digits.
const EXPONENT_MAX: i64 = 76;

/// Lets a string-to-decimal cast accept an exponent. It must run after type coercion, which does
/// not know the inserted function.
pub(crate) fn accept_exponents(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    static FUNCTION: LazyLock<ScalarUDF> =
        LazyLock::new(|| conversion(WITHOUT_EXPONENT, ArrowType::Utf8View, convert));
    match decimal_source(&expr) {
        Some(text) if text.get_type(schema)?.is_string() => {
            expr.map_children(|text| Ok(Transformed::yes(FUNCTION.call(vec![text]))))
        }
        _ => Ok(Transformed::no(expr)),
    }
}

/// Like [`accept_exponents`] for literals, whose casts DataFusion folds immediately.
pub(crate) fn accept_literal_exponent(expr: Expr) -> Result<Transformed<Expr>> {
    let plain = match decimal_source(&expr) {
        Some(Expr::Literal(text, _)) => text.try_as_str().flatten().and_then(without_exponent),
        _ => None,
    };
    match plain {
        Some(plain) => expr.map_children(|_| Ok(Transformed::yes(lit(plain.as_str())))),
        None => Ok(Transformed::no(expr)),
    }
}

/// What a cast converts to a decimal.
fn decimal_source(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            field.data_type().is_decimal().then_some(&**expr)
        }
        _ => None,
    }
}

/// Writes `1.5e2` as `150`. `None` if the text has no exponent, or is not a number.
fn without_exponent(text: &str) -> Option<String> {
    let (number, exponent) = text.trim().split_once(['e', 'E'])?;
    let exponent: i64 = exponent
        .parse()
        .ok()
        .filter(|exponent| (-EXPONENT_MAX..=EXPONENT_MAX).contains(exponent))?;

    let (sign, number) = match number.strip_prefix('-') {
        Some(number) => ("-", number),
        None => ("", number.strip_prefix('+').unwrap_or(number)),
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = format!("{whole}{fraction}");
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }

    let point = i64::try_from(whole.len()).ok()? + exponent;
    let zeros = |count: i64| "0".repeat(usize::try_from(count).unwrap_or(0));
    let digits = format!(
        "{}{digits}{}",
        zeros(1 - point),
        zeros(point - i64::try_from(digits.len()).ok()?)
    );
    let (whole, fraction) = digits.split_at_checked(usize::try_from(point.max(1)).ok()?)?;
    Some(format!("{sign}{whole}.{fraction}"))
}

fn convert(texts: &ArrayRef) -> Result<ArrayRef> {
    let texts = cast(texts, &ArrowType::Utf8View)?;
    let views = texts.as_string_view();
    if !views.iter().flatten().any(|text| text.contains(['e', 'E'])) {
        return Ok(texts);
    }
    let plain = |text: &str| without_exponent(text).unwrap_or_else(|| text.to_owned());
    Ok(Arc::new(
        views
            .iter()
            .map(|text| text.map(plain))
            .collect::<StringViewArray>(),
    ))
}

#[cfg(test)]
mod tests {
    use super::without_exponent;

    #[test]
    fn exponents_move_the_decimal_point() {
        let cases = [
            ("1e2", "100."),
            ("-1.25E1", "-12.5"),
            ("5e-3", "0.005"),
            (".5e1", "5."),
            ("12.5e-1", "1.25"),
            ("0e0", "0."),
        ];
        for (written, plain) in cases {
            assert_eq!(
                without_exponent(written).as_deref(),
                Some(plain),
                "{written}"
            );
        }
        for other in ["12", "abc", "e", "e5", "1e", "1e99", "1e2e3"] {
            assert_eq!(without_exponent(other), None, "{other}");
        }
    }
}
