//! Assertions on row counts, such as `valid(trades) + invalid(trades) = read(trades)`.
//!
//! The arguments of `read`, `valid`, `invalid` and `rows` are names of views, which are not valid
//! in an expression. So these calls are replaced by numbers before planning: by zeros for a type
//! check, by the row counts of the run for an evaluation.

use super::expr::{plan_expr, unknown_function};
use crate::engine::DataFusionEngine;
use crate::error::QueryError;
use crate::execution::evaluate::{RunClock, compile};
use crate::functions::registry::{FunctionCatalog, FunctionScope};
use crate::messages::{KnownNames, convert, not_allowed};
use crate::parser::text::SqlText;
use arrow::array::{Array, RecordBatch, RecordBatchOptions};
use arrow::datatypes::Schema;
use datafusion::common::DFSchema;
use datafusion::logical_expr::ExprSchemable;
use datafusion::sql::sqlparser::ast::{
    self, FunctionArg, FunctionArgExpr, FunctionArguments, Spanned, VisitMut, VisitorMut,
};
use runi_io::types::from_arrow;
use runi_model::sql::{ROW_COUNT_FUNCTIONS, SqlBindings, SqlError, SqlErrorKind};
use runi_model::types::DataType;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

pub(crate) fn type_assertion(
    engine: &DataFusionEngine,
    sql: &str,
    sources: &[String],
    steps: &[String],
) -> Result<(), Vec<SqlError>> {
    let text = SqlText::new(sql, &SqlBindings::new())?;
    let (expr, calls) = insert_counts(&text, &engine.functions, &|_, _| Some(0))?;

    let mut errors = Vec::new();
    for (kind, name, range) in calls {
        // `rows` also accepts a source. It counts the valid rows.
        let known: Vec<String> = if kind == "rows" {
            steps.iter().chain(sources).cloned().collect()
        } else {
            sources.to_vec()
        };
        if !known.contains(&name) {
            let wanted = if kind == "rows" {
                "source or step"
            } else {
                "source"
            };
            errors.push(SqlError {
                message: format!("unknown {wanted} `{name}`"),
                kind: SqlErrorKind::UnknownTable { name, known },
                range,
                help: None,
            });
        }
    }

    if !errors.is_empty() {
        return Err(errors);
    }

    let schema = DFSchema::empty();
    let ty = plan_expr(engine, expr, &schema).and_then(|expr| expr.get_type(&schema));
    let ty = from_arrow(&ty.map_err(|error| convert(&error, &text, KnownNames::default()))?)
        .unwrap_or(DataType::Unknown);
    if matches!(ty, DataType::Boolean | DataType::Null) {
        return Ok(());
    }

    let message = format!("an assertion must be `boolean`, but this is `{ty}`");
    Err(vec![SqlError {
        kind: SqlErrorKind::Type,
        message,
        range: None,
        help: None,
    }])
}

/// Evaluates an assertion. `count` returns the row count for a function (`read`, `valid`, `invalid`
/// or `rows`) and a view. The result `None` is null, which means that the assertion fails.
///
/// # Errors
/// When the assertion has a type error, a row count is missing, or the evaluation fails.
pub fn eval_assertion(
    sql: &str,
    count: &dyn Fn(&str, &str) -> Option<u64>,
) -> Result<Option<bool>, QueryError> {
    let failed = |errors: Vec<SqlError>| QueryError::Other {
        context: format!("cannot evaluate the assertion `{sql}`"),
        message: errors
            .first()
            .map(|error| error.message.clone())
            .unwrap_or_default(),
    };

    let text = SqlText::new(sql, &SqlBindings::new()).map_err(failed)?;
    let engine = DataFusionEngine::shared();
    let (expr, _) = insert_counts(&text, &engine.functions, count).map_err(failed)?;

    let schema = Arc::new(Schema::empty());
    let compiled = compile(
        engine,
        &expr.to_string(),
        expr,
        &schema,
        &RunClock::now().into(),
        None,
    )?;

    let one_row = RecordBatch::try_new_with_options(
        schema,
        Vec::new(),
        &RecordBatchOptions::new().with_row_count(Some(1)),
    );
    let result = compiled
        .evaluate_bool(&one_row.map_err(QueryError::context("cannot evaluate an assertion"))?)?;
    Ok(result.is_valid(0).then(|| result.value(0)))
}

/// The functions and views of row counts.
type RowCountRefs = Vec<(String, String)>;

/// Replaces each call by a column, whose name is its position in the returned counts.
pub(crate) fn with_count_columns(sql: &str) -> Result<(ast::Expr, RowCountRefs), Vec<SqlError>> {
    let mut expr = SqlText::new(sql, &SqlBindings::new())?.parse_expr()?;
    let mut counts = Vec::new();
    let _ = ast::visit_expressions_mut(&mut expr, |expr| {
        if let ast::Expr::Function(function) = &*expr
            && let kind = function.name.to_string().to_lowercase()
            && ROW_COUNT_FUNCTIONS.contains(&kind.as_str())
            && let FunctionArguments::List(list) = &function.args
            && let [FunctionArg::Unnamed(FunctionArgExpr::Expr(ast::Expr::Identifier(view)))] =
                list.args.as_slice()
        {
            let column = ast::Ident::with_quote('"', counts.len().to_string());
            counts.push((kind, view.value.clone()));
            *expr = ast::Expr::Identifier(column);
        }
        ControlFlow::<()>::Continue(())
    });
    Ok((expr, counts))
}

/// A call such as `read(trades)`: the function, the view and the span.
type RowCountCall = (String, String, Option<Range<usize>>);

/// Replaces the calls by row counts.
fn insert_counts(
    text: &SqlText<'_>,
    functions: &FunctionCatalog,
    count: &dyn Fn(&str, &str) -> Option<u64>,
) -> Result<(ast::Expr, Vec<RowCountCall>), Vec<SqlError>> {
    let mut expr = text.parse_expr()?;
    let mut visitor = RowCountVisitor {
        text,
        functions,
        count,
        calls: Vec::new(),
        errors: Vec::new(),
    };
    let _ = VisitMut::visit(&mut expr, &mut visitor);
    if visitor.errors.is_empty() {
        Ok((expr, visitor.calls))
    } else {
        Err(visitor.errors)
    }
}

struct RowCountVisitor<'a> {
    text: &'a SqlText<'a>,
    functions: &'a FunctionCatalog,
    count: &'a dyn Fn(&str, &str) -> Option<u64>,
    calls: Vec<RowCountCall>,
    errors: Vec<SqlError>,
}

impl VisitorMut for RowCountVisitor<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        let ast::Expr::Function(function) = &*expr else {
            return ControlFlow::Continue(());
        };
        let kind = function.name.to_string().to_lowercase();
        if !ROW_COUNT_FUNCTIONS.contains(&kind.as_str()) {
            if !self.functions.contains(&kind) {
                let mut error =
                    unknown_function(function, self.text, self.functions, FunctionScope::Row);
                if let SqlErrorKind::UnknownFunction { known, .. } = &mut error.kind {
                    known.extend(ROW_COUNT_FUNCTIONS.map(str::to_owned));
                }
                self.errors.push(error);
            }
            return ControlFlow::Continue(());
        }

        let range = self.text.known_range(expr.span());
        let Some(name) = single_name(function) else {
            let help = format!("write the name of a source or step, such as `{kind}(trades)`");
            self.errors.push(not_allowed(
                format!("`{kind}` needs exactly one name"),
                range,
                help,
            ));
            return ControlFlow::Continue(());
        };

        match (self.count)(&kind, &name.value) {
            Some(count) => {
                self.calls
                    .push((kind, name.value, self.text.known_range(name.span).or(range)));
                *expr = ast::Expr::Value(ast::Value::Number(count.to_string(), false).into());
            }
            None => self.errors.push(SqlError {
                message: format!("there is no count for `{kind}({})`", name.value),
                kind: SqlErrorKind::UnknownTable {
                    name: name.value,
                    known: Vec::new(),
                },
                range,
                help: None,
            }),
        }

        ControlFlow::Continue(())
    }
}

fn single_name(function: &ast::Function) -> Option<ast::Ident> {
    let FunctionArguments::List(list) = &function.args else {
        return None;
    };
    match list.args.as_slice() {
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(ast::Expr::Identifier(ident)))] => {
            Some(ident.clone())
        }
        _ => None,
    }
}
