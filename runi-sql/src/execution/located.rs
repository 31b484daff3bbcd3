//! Finds the operation and the row in which a `select` fails.
//!
//! DataFusion's errors say neither. So after the last optimization, each call, cast and operator that can
//! fail is wrapped in [`Located`], which also gets the columns that it is computed from. This costs nothing
//! per row: only after a failure, the batch is bisected.

use super::evaluate::{DIVISION_BY_ZERO, evaluation_message, plugin_error};
use crate::analysis::failures::{can_fail, is_constant};
use crate::failure_site::{FailedOperation, FailureColumn, FailureSite, ScannedColumns};
use crate::functions::checked::CHECKED;
use crate::planner::rewrite_expressions;
use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, Schema};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, DataFusionError, Result, internal_err};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::physical_expr::{PhysicalExpr, expressions as physical};
use std::collections::BTreeSet;
use std::error::Error;
use std::fmt;
use std::sync::Arc;

/// The maximum number of columns that a failure names.
const MAX_COLUMNS: usize = 4;

/// Wraps the fallible operations of an optimized plan.
pub(super) fn locate_failures(plan: LogicalPlan) -> Result<LogicalPlan> {
    let (scanned, pushed_down) = inspect_scans(&plan)?;
    let scanned = Arc::new(scanned);

    rewrite_expressions(plan, |expr, schema| {
        // A scan needs to recognize its filters.
        if pushed_down.contains(&expr) {
            return Ok(Transformed::no(expr));
        }
        locate(expr, schema, &scanned)
    })
}

/// The columns that a plan reads, and the filters of its scans.
fn inspect_scans(plan: &LogicalPlan) -> Result<(ScannedColumns, Vec<Expr>)> {
    let mut scanned = ScannedColumns::new();
    let mut pushed_down = Vec::new();

    plan.apply_with_subqueries(|node| {
        if let LogicalPlan::TableScan(scan) = node {
            let projected = scan
                .projected_schema
                .fields()
                .iter()
                .map(|it| it.name().clone());
            let filtered = scan.filters.iter().flat_map(Expr::column_refs);

            let columns = scanned
                .entry(scan.table_name.table().to_owned())
                .or_default();
            columns.extend(projected.chain(filtered.map(|it| it.name.clone())));
            pushed_down.extend(scan.filters.iter().cloned());
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok((scanned, pushed_down))
}

fn locate(
    expr: Expr,
    schema: &DFSchema,
    scanned: &Arc<ScannedColumns>,
) -> Result<Transformed<Expr>> {
    let is_wrapped = matches!(
        expr,
        Expr::ScalarFunction(_) | Expr::Cast(_) | Expr::BinaryExpr(_)
    ) && !is_constant(&expr)
        && can_fail(&expr, schema);
    if !is_wrapped {
        return expr.map_children(|part| locate(part, schema, scanned));
    }

    let columns: BTreeSet<Column> = expr.column_refs().into_iter().cloned().collect();
    let columns: Vec<Column> = columns.into_iter().take(MAX_COLUMNS).collect();
    let (_, field) = expr.to_field(schema)?;

    let (operation, mut args) = match expr.map_children(|it| locate(it, schema, scanned))?.data {
        Expr::ScalarFunction(call) => (Operation::Call(call.func), call.args),
        Expr::Cast(cast) => (Operation::Cast(field), vec![*cast.expr]),
        Expr::BinaryExpr(binary) => (
            Operation::Binary(binary.op, field),
            vec![*binary.left, *binary.right],
        ),
        _ => return internal_err!("only calls, casts and operators are wrapped"),
    };

    let describe = |column: &Column| FailureColumn {
        name: column.name.clone(),
        value: None,
    };
    let located = Located {
        operation,
        operands: args.len(),
        columns: columns.iter().map(describe).collect(),
        scanned: Arc::clone(scanned),
        signature: Signature::variadic_any(Volatility::Immutable),
    };

    args.extend(columns.into_iter().map(Expr::Column));
    let function = Arc::new(ScalarUDF::new_from_impl(located));
    let call = ScalarFunction::new_udf(function, args);
    Ok(Transformed::yes(Expr::ScalarFunction(call)))
}

#[derive(Debug, PartialEq, Eq, Hash)]
enum Operation {
    Call(Arc<ScalarUDF>),
    /// With the field of the result.
    Cast(FieldRef),
    /// With the field of the result.
    Binary(Operator, FieldRef),
}

/// Evaluates an operator as DataFusion's own expression does.
fn apply_operator(
    op: Operator,
    operands: Vec<ColumnarValue>,
    rows: usize,
) -> Result<ColumnarValue> {
    let mut columns = Vec::new();
    let mut operands = operands
        .into_iter()
        .map(|operand| -> Arc<dyn PhysicalExpr> {
            match operand {
                ColumnarValue::Scalar(value) => Arc::new(physical::Literal::new(value)),
                ColumnarValue::Array(values) => {
                    columns.push(values);
                    Arc::new(physical::Column::new("operand", columns.len() - 1))
                }
            }
        });
    let (Some(left), Some(right)) = (operands.next(), operands.next()) else {
        return internal_err!("an operator has two operands");
    };

    let fields = columns
        .iter()
        .map(|it| Field::new("operand", it.data_type().clone(), true));
    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    let batch = RecordBatch::try_new_with_options(schema, columns, &options)?;
    physical::BinaryExpr::new(left, op, right).evaluate(&batch)
}

/// An operation whose errors are [`LocatedError`]s. Its arguments are its operands, and then its
/// columns.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Located {
    operation: Operation,
    operands: usize,
    columns: Vec<FailureColumn>,
    scanned: Arc<ScannedColumns>,
    signature: Signature,
}

impl Located {
    fn operands<'a, T>(&self, arguments: &'a [T]) -> &'a [T] {
        arguments.get(..self.operands).unwrap_or(arguments)
    }

    /// Evaluates the operation in `count` rows from `offset`.
    fn evaluate(
        &self,
        call: &ScalarFunctionArgs,
        offset: usize,
        count: usize,
    ) -> Result<ColumnarValue> {
        let slice = |value: &ColumnarValue| match value {
            ColumnarValue::Array(values) if count < values.len() => {
                ColumnarValue::Array(values.slice(offset, count))
            }
            whole => whole.clone(),
        };
        let operands: Vec<ColumnarValue> = self.operands(&call.args).iter().map(slice).collect();

        match (&self.operation, operands.first()) {
            (Operation::Cast(field), Some(value)) => value.cast_to(field.data_type(), None),
            (Operation::Cast(_), None) => internal_err!("a cast has an operand"),
            (Operation::Binary(op, _), _) => apply_operator(*op, operands, count),
            (Operation::Call(function), _) => function.invoke_with_args(ScalarFunctionArgs {
                args: operands,
                arg_fields: self.operands(&call.arg_fields).to_vec(),
                number_rows: count,
                return_field: Arc::clone(&call.return_field),
                config_options: Arc::clone(&call.config_options),
            }),
        }
    }

    /// The first row that fails by itself. `None` if only several do, as with a size limit.
    fn failing_row(&self, call: &ScalarFunctionArgs) -> Option<usize> {
        let (mut offset, mut count) = (0, call.number_rows);
        while count > 1 {
            let half = count / 2;
            if self.evaluate(call, offset, half).is_err() {
                count = half;
            } else {
                (offset, count) = (offset + half, count - half);
            }
        }
        (count == 1 && self.evaluate(call, offset, 1).is_err()).then_some(offset)
    }

    fn site(&self, call: &ScalarFunctionArgs, error: &DataFusionError) -> FailureSite {
        // A plugin can be slow, and may count its calls.
        let is_plugin = plugin_error(error).is_some();
        let row = if is_plugin {
            None
        } else {
            self.failing_row(call)
        };

        let mut columns = self.columns.clone();
        for (column, values) in columns.iter_mut().zip(call.args.iter().skip(self.operands)) {
            if let (ColumnarValue::Array(values), Some(row)) = (values, row) {
                column.set_value(values, row);
            }
        }

        let operation = match &self.operation {
            Operation::Cast(_) => FailedOperation::Cast,
            _ if evaluation_message(error) == DIVISION_BY_ZERO => FailedOperation::Division,
            Operation::Binary(..) => FailedOperation::Arithmetic,
            Operation::Call(function) if function.name() == CHECKED => FailedOperation::Arithmetic,
            Operation::Call(function) => FailedOperation::Call(function.name().to_owned()),
        };
        FailureSite::new(operation, columns, Arc::clone(&self.scanned))
    }
}

impl ScalarUDFImpl for Located {
    fn name(&self) -> &str {
        match &self.operation {
            Operation::Call(function) => function.name(),
            Operation::Cast(_) => "cast",
            Operation::Binary(..) => "operator",
        }
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        match (&self.operation, args) {
            (Operation::Call(function), _) => function.schema_name(self.operands(args)),
            (Operation::Cast(field), [value, ..]) => Ok(format!(
                "cast({} as {})",
                value.schema_name(),
                field.data_type()
            )),
            (Operation::Binary(op, _), [left, right, ..]) => Ok(format!(
                "({} {op} {})",
                left.schema_name(),
                right.schema_name()
            )),
            _ => internal_err!("an operand is missing"),
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType> {
        match &self.operation {
            Operation::Call(function) => function.return_type(self.operands(args)),
            Operation::Cast(field) | Operation::Binary(_, field) => Ok(field.data_type().clone()),
        }
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let arg_fields = self.operands(args.arg_fields);
        match &self.operation {
            Operation::Call(function) => function.return_field_from_args(ReturnFieldArgs {
                arg_fields,
                scalar_arguments: self.operands(args.scalar_arguments),
            }),
            Operation::Cast(field) | Operation::Binary(_, field) => {
                let is_nullable = arg_fields.iter().any(|operand| operand.is_nullable());
                Ok(Arc::new(field.as_ref().clone().with_nullable(is_nullable)))
            }
        }
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        self.evaluate(&call, 0, call.number_rows).map_err(|source| {
            let site = self.site(&call, &source);
            DataFusionError::External(Box::new(LocatedError { site, source }))
        })
    }
}

/// An error with its site. `find_root` still finds the original.
#[derive(Debug)]
struct LocatedError {
    site: FailureSite,
    source: DataFusionError,
}

impl fmt::Display for LocatedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(f)
    }
}

impl Error for LocatedError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.source)
    }
}

/// Attributes an error to the calls of an aggregate, which has no single failing row.
pub(crate) fn in_aggregate(name: &str, error: impl Into<DataFusionError>) -> DataFusionError {
    let operation = FailedOperation::Call(name.to_owned());
    DataFusionError::External(Box::new(LocatedError {
        site: FailureSite::new(operation, Vec::new(), Arc::default()),
        source: error.into(),
    }))
}

/// The site of an execution error, if a wrapped operation has caused it.
pub(super) fn failure_site(error: &DataFusionError) -> Option<FailureSite> {
    let mut causes = std::iter::successors(Some(error as &dyn Error), |error| (*error).source());
    let located = causes.find_map(|cause| cause.downcast_ref::<LocatedError>())?;
    Some(located.site.clone())
}
