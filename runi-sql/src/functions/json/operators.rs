//! The operators and casts of JSON values, which all become calls.

use super::JsonOperation;
use crate::functions::library::json_containment::CONTAINS;
use crate::messages::rejected;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{
    ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr,
};
use datafusion::logical_expr::{Cast, Expr, ExprSchemable, GetFieldAccess, TryCast, Unnest, lit};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use runi_io::json::is_json;
use runi_io::types::type_name;

/// Plans `value -> path`, `value ->> path`, `value @> part` and `value[path]`.
#[derive(Debug)]
pub(crate) struct JsonOperators;

impl ExprPlanner for JsonOperators {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let is_document = |operand: &Expr| operand.get_type(schema).is_ok_and(|ty| is_json(&ty));
        if matches!(expr.op, BinaryOperator::AtArrow | BinaryOperator::ArrowAt)
            && (is_document(&expr.left) || is_document(&expr.right))
        {
            let mut texts = [expr.left, expr.right].map(|operand| match is_document(&operand) {
                true => JsonOperation::Text.call(vec![operand]),
                false => operand,
            });
            if expr.op == BinaryOperator::ArrowAt {
                texts.reverse();
            }
            return Ok(PlannerResult::Planned(CONTAINS.udf().call(texts.into())));
        }

        let function = match expr.op {
            BinaryOperator::Arrow => JsonOperation::Extract,
            BinaryOperator::LongArrow => JsonOperation::ExtractString,
            _ => return Ok(PlannerResult::Original(expr)),
        };
        Ok(PlannerResult::Planned(
            function.call(vec![expr.left, expr.right]),
        ))
    }

    fn plan_field_access(
        &self,
        access: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        if !access.expr.get_type(schema).is_ok_and(|ty| is_json(&ty)) {
            return Ok(PlannerResult::Original(access));
        }
        let path = match access.field_access {
            GetFieldAccess::NamedStructField { name } => lit(name),
            GetFieldAccess::ListIndex { key } => *key,
            GetFieldAccess::ListRange { .. } => {
                return rejected(
                    "a `json` has no slices",
                    "slice the list `json_array_elements(…)`",
                );
            }
        };
        Ok(PlannerResult::Planned(
            JsonOperation::Extract.call(vec![access.expr, path]),
        ))
    }
}

/// Parses the string that a call takes in place of a `json`. Returns whether it changed anything.
pub(crate) fn parse_operand(
    operation: JsonOperation,
    args: &mut [Expr],
    schema: &DFSchema,
) -> Result<bool> {
    use JsonOperation::{Parse, ToJson, TryParse, Valid};
    match args.first_mut() {
        Some(value)
            if !matches!(operation, Parse | ToJson | TryParse | Valid)
                && value.get_type(schema)?.is_string() =>
        {
            *value = Parse.call(vec![std::mem::take(value)]);
            Ok(true)
        }
        _ => Ok(false),
    }
}

/// Rejects `unnest` of a `json`, which would take the struct around its text apart.
///
/// # Errors
/// When a column has this type.
pub(crate) fn reject_unnest(unnest: &Unnest) -> Result<()> {
    let fields = unnest.input.schema().fields();
    if unnest
        .struct_type_columns
        .iter()
        .filter_map(|at| fields.get(*at))
        .any(|field| is_json(field.data_type()))
    {
        return rejected(
            "`unnest` needs a list, but this is a `json`",
            "write `unnest(json_array_elements(…))`",
        );
    }
    Ok(())
}

/// Replaces a cast from or to `json`. Returns whether it changed anything.
///
/// # Errors
/// When a `json` is cast to a list or a struct.
pub(crate) fn replace_cast(expr: &mut Expr, schema: &DFSchema) -> Result<bool> {
    let is_try = matches!(expr, Expr::TryCast(_));
    let (Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field })) =
        expr
    else {
        return Ok(false);
    };
    let (Ok(from), to) = (value.get_type(schema), field.data_type()) else {
        return Ok(false);
    };

    let function = match (is_json(&from), is_json(to)) {
        (false, true) if from.is_string() && is_try => JsonOperation::TryParse,
        (false, true) if from.is_string() => JsonOperation::Parse,
        (false, true) => JsonOperation::ToJson,
        (true, false) if to.is_string() => JsonOperation::Text,
        (true, false) if to.is_nested() => {
            return rejected(
                format!("a `json` cannot be cast to {}", type_name(to)),
                "take it apart with `->>` and `json_array_elements`",
            );
        }
        (true, false) => {
            **value =
                JsonOperation::ExtractString.call(vec![std::mem::take(&mut **value), lit("$")]);
            return Ok(true);
        }
        _ => return Ok(false),
    };

    *expr = function.call(vec![std::mem::take(&mut **value)]);
    Ok(true)
}
