//! Finds constants that cannot be computed, such as `factorial(100)` or `1 / 0`, and invalid
//! options, such as `encode(name, 'x')`. They would make every run fail.

use super::display::display;
use super::trial::default_value;
use crate::execution::evaluate::evaluation_message;
use crate::functions::checked::check_arithmetic;
use crate::functions::result_sizes::measure;
use crate::messages::not_allowed;
use crate::parser::text::SqlText;
use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use arrow::record_batch::RecordBatchOptions;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator, Volatility};
use datafusion::physical_expr::create_physical_expr;
use runi_model::sql::SqlError;
use std::sync::Arc;

/// The functions with options, and the positions of their other arguments. They accept all values of
/// these, so that only the options can make them fail in every row.
const WITH_OPTIONS: [(&str, &[usize]); 15] = [
    ("date_bin", &[1, 2]),
    ("date_diff", &[1, 2]),
    ("date_part", &[1]),
    ("date_sub", &[1, 2]),
    ("digest", &[0]),
    ("encode", &[0]),
    ("format_field", &[0]),
    ("regexp_extract", &[0]),
    ("regexp_extract_all", &[0]),
    ("regexp_match_list", &[0]),
    ("regexp_replace", &[0, 2]),
    ("regexp_split_to_array", &[0]),
    ("regexp_substr", &[0]),
    ("split_part", &[0, 1]),
    ("to_char", &[0]),
];

/// The functions that need the same option in all rows, and its position. No signature says so.
const CONSTANT_OPTIONS: [(&str, usize); 4] = [
    ("date_bin", 0),
    ("date_trunc", 0),
    ("digest", 1),
    ("encode", 1),
];

/// The most bytes that all constant parts of one expression may have together.
const CONSTANT_BUDGET: usize = 64 << 20;

/// Adds an error for each largest part that is constant and cannot be computed, and for each
/// invalid option of a function. The types must already be coerced.
pub(crate) fn find_failing_constants(
    expr: &Expr,
    schema: &DFSchema,
    text: &SqlText<'_>,
    options: &Arc<ConfigOptions>,
    errors: &mut Vec<SqlError>,
) {
    if exceeds_budget(expr, options) {
        let message = format!(
            "the constants of this expression are larger than {} MiB in total",
            CONSTANT_BUDGET >> 20
        );
        errors.push(not_allowed(message, None, "use smaller values"));
        return;
    }

    find_varying_options(expr, text, errors);

    let mut constants = Vec::new();
    if find_constants(expr, &mut constants) {
        constants = vec![expr];
    }

    let mut test = |written: &Expr, computed: &Expr, help: &str| {
        let Err(error) = compute(computed, options) else {
            return;
        };
        // Some functions cannot be evaluated before the optimizer has replaced them.
        if matches!(
            error.find_root(),
            DataFusionError::Internal(_) | DataFusionError::NotImplemented(_)
        ) {
            return;
        }

        let range = match written {
            Expr::ScalarFunction(function) => text.find_word(function.name()),
            _ => None,
        };
        let error = not_allowed(
            format!(
                "`{}` fails in every row: {}",
                display(written),
                evaluation_message(&error)
            ),
            range,
            help,
        );
        if !errors.contains(&error) {
            errors.push(error);
        }
    };

    for constant in constants
        .into_iter()
        .filter(|constant| !is_literal(constant))
    {
        test(
            constant,
            constant,
            "replace it by a value that can be computed",
        );
    }

    // The closure never returns an error.
    let _ = expr.apply(|part| {
        if let Some(example) = with_example_values(part, schema) {
            test(part, &example, "change the constant argument");
        }
        Ok(TreeNodeRecursion::Continue)
    });
}

/// Adds an error for each of the [`CONSTANT_OPTIONS`] that depends on the row.
fn find_varying_options(expr: &Expr, text: &SqlText<'_>, errors: &mut Vec<SqlError>) {
    // The closure never returns an error.
    let _ = expr.apply(|part| {
        if let Expr::ScalarFunction(call) = part
            && let Some((name, position)) = CONSTANT_OPTIONS.iter().find(|it| it.0 == call.name())
            && call.args.get(*position).is_some_and(Expr::any_column_refs)
        {
            let error = not_allowed(
                format!("argument {} of `{name}` must be a constant", position + 1),
                text.find_word(name),
                "use `case` with one call for each value",
            );
            if !errors.contains(&error) {
                errors.push(error);
            }
        }
        Ok(TreeNodeRecursion::Continue)
    });
}

/// Computes the constant parts one by one, and stops once they are too large. Each has a size limit,
/// but a function would compute all of its arguments before it checks theirs.
fn exceeds_budget(expr: &Expr, options: &Arc<ConfigOptions>) -> bool {
    let is_sized =
        |part: &Expr| matches!(part, Expr::ScalarFunction(it) if measure(it.name()).is_some());
    if !expr.exists(|part| Ok(is_sized(part))).unwrap_or(false) {
        return false;
    }

    let mut bytes = 0;
    let folded = expr.clone().transform_up(|part| {
        let mut is_constant = can_be_constant(&part) && !matches!(part, Expr::Literal(..));
        part.apply_children(|child| {
            is_constant &= matches!(child, Expr::Literal(..));
            Ok(TreeNodeRecursion::Continue)
        })?;

        let Some(Ok(value)) = is_constant.then(|| compute(&part, options)) else {
            return Ok(Transformed::no(part));
        };
        bytes += value.size();
        let next = if bytes > CONSTANT_BUDGET {
            TreeNodeRecursion::Stop
        } else {
            TreeNodeRecursion::Continue
        };
        Ok(Transformed::new(Expr::Literal(value, None), true, next))
    });
    folded.is_ok() && bytes > CONSTANT_BUDGET
}

/// Replaces the arguments of a function that are not constant. `None` unless the function has
/// options, and they are literals.
fn with_example_values(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    let Expr::ScalarFunction(function) = expr else {
        return None;
    };
    let (_, values) = WITH_OPTIONS
        .iter()
        .find(|(name, _)| *name == function.name())?;
    if function.args.iter().all(is_literal) {
        return None;
    }

    let example = |(position, arg): (usize, &Expr)| match arg {
        arg if is_literal(arg) => Some(arg.clone()),
        _ if !values.contains(&position) => None,
        arg => Some(Expr::Literal(
            default_value(&arg.get_type(schema).ok()?).ok()?,
            None,
        )),
    };
    let args = function
        .args
        .iter()
        .enumerate()
        .map(example)
        .collect::<Option<Vec<_>>>()?;
    Some(Expr::ScalarFunction(ScalarFunction::new_udf(
        Arc::clone(&function.func),
        args,
    )))
}

/// Whether the expression is constant. If not, adds its largest constant parts that are always
/// evaluated.
fn find_constants<'a>(expr: &'a Expr, constants: &mut Vec<&'a Expr>) -> bool {
    let mut is_constant = can_be_constant(expr);
    let (mut found, mut parts) = (Vec::new(), Vec::new());
    // The closure never returns an error.
    let _ = expr.apply_children(|part| {
        if find_constants(part, &mut found) {
            parts.push(part);
        } else {
            is_constant = false;
        }
        Ok(TreeNodeRecursion::Continue)
    });
    if !is_constant && !is_lazy(expr) {
        constants.append(&mut found);
        constants.append(&mut parts);
    }
    is_constant
}

fn can_be_constant(expr: &Expr) -> bool {
    match expr {
        Expr::ScalarFunction(function) => {
            function.func.signature().volatility == Volatility::Immutable
        }
        Expr::Literal(..)
        | Expr::Cast(_)
        | Expr::TryCast(_)
        | Expr::BinaryExpr(_)
        | Expr::Case(_) => true,
        Expr::Negative(_)
        | Expr::Not(_)
        | Expr::Between(_)
        | Expr::InList(_)
        | Expr::Like(_)
        | Expr::IsNull(_)
        | Expr::IsNotNull(_) => true,
        _ => false,
    }
}

/// Whether there are rows for which not all parts are evaluated.
fn is_lazy(expr: &Expr) -> bool {
    match expr {
        Expr::Case(_) | Expr::HigherOrderFunction(_) | Expr::Lambda(_) => true,
        Expr::BinaryExpr(BinaryExpr { op, .. }) => matches!(op, Operator::And | Operator::Or),
        Expr::ScalarFunction(function) => function.func.short_circuits(),
        _ => false,
    }
}

/// Whether this is a literal, possibly in casts. [`crate::rewrite::literals::find_invalid_casts`]
/// checks these.
fn is_literal(expr: &Expr) -> bool {
    match expr {
        Expr::Literal(..) => true,
        Expr::Cast(cast) => is_literal(&cast.expr),
        _ => false,
    }
}

fn compute(constant: &Expr, options: &Arc<ConfigOptions>) -> Result<ScalarValue> {
    let schema = DFSchema::empty();
    let constant = check_arithmetic(constant.clone(), &schema)?.data;
    let mut props = ExecutionProps::new();
    props.config_options = Some(Arc::clone(options));
    let one_row = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &one_row)?;
    create_physical_expr(
        &constant,
        &schema,
        &props,
        &PhysicalPlanningContext::default(),
    )?
    .evaluate(&row)
    .and_then(|value| ScalarValue::try_from_array(&value.into_array(1)?, 0))
}
