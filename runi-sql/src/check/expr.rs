//! Type checks for scalar expressions.

use super::constants::find_failing_constants;
use super::diagnose::{type_help, type_message};
use super::display::display;
use crate::analysis::lineage::{PlanColumn, PlanLineage, null_with};
use crate::analysis::nulls::{ColumnSet, NullabilityScope};
use crate::analysis::properties::ExprProperties;
use crate::engine::DataFusionEngine;
use crate::error::QueryError;
use crate::execution::evaluate::{RunClock, compile};
use crate::functions::registry::{FunctionCatalog, FunctionScope, UNNEST};
use crate::messages::{KnownNames, clean, convert, not_allowed, unknown_column};
use crate::parser::text::SqlText;
use crate::planner::SqlContext;
use crate::rewrite::coercion::coerce_expr;
use crate::rewrite::literals::{
    find_impossible_comparisons, find_invalid_casts, invalid_interval, settle_casts,
};
use crate::rewrite::operators::find_truncating_divisions;
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, DataFusionError, Result};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator};
use datafusion::optimizer::analyzer::type_coercion::TypeCoercionRewriter;
use datafusion::sql::planner::PlannerContext;
use datafusion::sql::sqlparser::ast::{self, Spanned, Visit, Visitor};
use datafusion::sql::sqlparser::tokenizer::Token;
use runi_io::types::{from_arrow, to_typed_schema, type_name};
use runi_model::schema::Schema;
use runi_model::sql::{Dependence, Influence, IntegerDivision, SqlError, SqlErrorKind, TypedExpr};
use runi_model::types::DataType;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The help for everything that needs more than one row.
const USE_SELECT: &str = "move it to a step whose `@do` is a `select`";

/// The input of row expressions, prepared once per schema.
#[derive(Debug)]
pub(crate) struct RowInput {
    /// Unique in this process.
    pub(crate) id: u64,
    pub(crate) schema: DFSchema,
    pub(crate) nullable: Vec<bool>,
    columns: Vec<PlanColumn>,
    pub(crate) names: Vec<String>,
    /// Columns whose type is unknown because of an earlier error.
    pub(crate) untyped: Vec<String>,
}

impl RowInput {
    pub(crate) fn new(schema: &Schema) -> Result<Self, Vec<SqlError>> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let arrow = to_typed_schema(schema);
        let untyped = schema
            .columns
            .iter()
            .filter(|column| column.ty == DataType::Unknown);

        Ok(Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            nullable: arrow
                .fields()
                .iter()
                .map(|field| field.is_nullable())
                .collect(),
            columns: arrow
                .fields()
                .iter()
                .map(|field| PlanColumn::of_view("", field))
                .collect(),
            names: schema.names().map(str::to_owned).collect(),
            untyped: untyped.map(|column| column.name.clone()).collect(),
            schema: DFSchema::try_from(arrow).map_err(|error| {
                let message = clean(&error.to_string());
                vec![SqlError {
                    kind: SqlErrorKind::Other,
                    message,
                    range: None,
                    help: None,
                }]
            })?,
        })
    }

    /// Whether an expression reads a column whose type is unknown.
    pub(crate) fn reads_untyped(&self, text: &SqlText<'_>) -> bool {
        self.untyped
            .iter()
            .any(|name| text.find_word(name).is_some())
    }
}

pub(crate) fn type_expr(
    engine: &DataFusionEngine,
    text: &SqlText<'_>,
    input: &RowInput,
) -> Result<TypedExpr, Vec<SqlError>> {
    let ast = text.parse_expr()?;
    check_row_ast(&ast, text, &engine.functions)?;

    // The planner consumes the tree. Parsing again in the rare cases below is cheaper than a copy.
    let is_cast = is_cast(&ast);
    let planned = plan_uncoerced_expr(engine, ast, &input.schema).and_then(|expr| {
        let divisions = truncating_divisions(&expr, &input.schema, text);
        let expr = coerce_types(expr, &input.schema)?;
        Ok((expr.get_type(&input.schema)?, expr, divisions))
    });
    match planned {
        Ok((ty, expr, integer_divisions)) => {
            let typed = describe(&expr, &ty, input, text, &engine.options)?;
            if has_constant_call(&expr) {
                let compiled = compile(
                    engine,
                    "",
                    text.parse_expr()?,
                    input.schema.inner(),
                    &RunClock::now().into(),
                    None,
                );
                compiled.map_err(|error| vec![never_evaluates(error)])?;
            }

            Ok(TypedExpr {
                is_cast,
                integer_divisions,
                ..typed
            })
        }
        Err(error) => {
            let errors = diagnose(engine, &text.parse_expr()?, &error, text, input);
            let only_types = errors.iter().all(|error| error.kind == SqlErrorKind::Type);
            if only_types && input.reads_untyped(text) {
                Ok(unknown_expr())
            } else {
                Err(errors)
            }
        }
    }
}

/// The divisions that drop a fraction without saying so. The types must not be coerced yet.
pub(super) fn truncating_divisions(
    expr: &Expr,
    schema: &DFSchema,
    text: &SqlText<'_>,
) -> Vec<IntegerDivision> {
    let describe = |division| IntegerDivision {
        sql: display(division),
        range: text.find_only(&Token::Div),
    };
    let divisions = find_truncating_divisions(expr, schema).into_iter();
    divisions.map(describe).collect()
}

fn is_cast(ast: &ast::Expr) -> bool {
    match ast {
        ast::Expr::Nested(inner) => is_cast(inner),
        ast => matches!(ast, ast::Expr::Cast { .. }),
    }
}

/// Whether a part has the same arguments in every row, such as `regexp_like(name, '(')`. Such a
/// part is evaluated before the first row, so it can make every run fail.
fn has_constant_call(expr: &Expr) -> bool {
    use Operator::{RegexIMatch, RegexMatch, RegexNotIMatch, RegexNotMatch};
    let is_literal = |expr: &Expr| matches!(expr, Expr::Literal(..));
    let is_constant = |expr: &Expr| match expr {
        Expr::ScalarFunction(function) if function.name().starts_with("regexp") => {
            function.args.iter().skip(1).any(is_literal)
        }
        Expr::ScalarFunction(function) => {
            !function.args.is_empty() && function.args.iter().all(is_literal)
        }
        Expr::BinaryExpr(BinaryExpr {
            op: RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch,
            right,
            ..
        }) => is_literal(right),
        Expr::BinaryExpr(binary) => is_literal(&binary.left) && is_literal(&binary.right),
        // The literals themselves have already been checked.
        Expr::Cast(cast) => {
            matches!(cast.expr.as_ref(), Expr::Cast(inner) if is_literal(&inner.expr))
        }
        _ => false,
    };
    expr.exists(|expr| Ok(is_constant(expr))).unwrap_or(true)
}

fn never_evaluates(error: QueryError) -> SqlError {
    let message = match error {
        QueryError::Other { message, .. } => message,
        other => other.to_string(),
    };
    SqlError {
        kind: SqlErrorKind::Other,
        message,
        range: None,
        help: None,
    }
}

/// Plans a row expression and coerces its types.
pub(crate) fn plan_expr(
    engine: &DataFusionEngine,
    ast: ast::Expr,
    schema: &DFSchema,
) -> Result<Expr> {
    coerce_types(plan_uncoerced_expr(engine, ast, schema)?, schema)
}

fn coerce_types(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let coerced = expr.rewrite(&mut TypeCoercionRewriter::new(schema))?.data;
    Ok(settle_casts(coerced, schema)?.data)
}

/// Plans an expression with Runi's own rules for operands, but without DataFusion's type coercion.
pub(crate) fn plan_uncoerced_expr(
    engine: &DataFusionEngine,
    ast: ast::Expr,
    schema: &DFSchema,
) -> Result<Expr> {
    let expr = SqlContext::new(engine, &[]).planner().sql_to_expr(
        ast,
        schema,
        &mut PlannerContext::new(),
    )?;
    coerce_expr(expr, schema)
}

/// The result for an expression whose type is unknown because of an earlier error.
fn unknown_expr() -> TypedExpr {
    TypedExpr {
        ty: DataType::Unknown,
        is_cast: false,
        nullable: true,
        reads: Vec::new(),
        equals: Vec::new(),
        null_with: None,
        proves_not_null: Vec::new(),
        rejects_null: Vec::new(),
        fallible: None,
        fails_with: Vec::new(),
        volatile: false,
        reads_clock: false,
        functions: Vec::new(),
        impossible_comparisons: Vec::new(),
        integer_divisions: Vec::new(),
    }
}

fn describe(
    expr: &Expr,
    ty: &ArrowType,
    input: &RowInput,
    text: &SqlText<'_>,
    options: &Arc<ConfigOptions>,
) -> Result<TypedExpr, Vec<SqlError>> {
    let Some(mut ty) = from_arrow(ty) else {
        let message = format!("unsupported type {}", clean(&ty.to_string()));
        return Err(vec![SqlError {
            kind: SqlErrorKind::Type,
            message,
            range: Some(0..text.len()),
            help: None,
        }]);
    };

    let mut errors = Vec::new();
    find_invalid_casts(expr, &input.schema, text, &mut errors);
    find_failing_constants(expr, &input.schema, text, options, &mut errors);
    if !errors.is_empty() {
        return Err(errors);
    }

    let mut impossible_comparisons = Vec::new();
    find_impossible_comparisons(expr, &input.schema, text, &mut impossible_comparisons);
    let is_condition = ty == DataType::Boolean;
    if !is_condition && input.reads_untyped(text) {
        ty = DataType::Unknown;
    }

    let mut properties = ExprProperties::default();
    properties.add(expr, &input.schema);
    let scope = NullabilityScope {
        schema: &input.schema,
        nullable: &input.nullable,
    };
    let names = |columns: ColumnSet| {
        let mut names: Vec<String> = columns
            .into_iter()
            .filter_map(|index| input.names.get(index).cloned())
            .collect();
        names.sort_unstable();
        names
    };

    Ok(TypedExpr {
        nullable: scope.nullable(expr, &ColumnSet::new()),
        proves_not_null: if is_condition {
            names(scope.not_null_when(expr, true))
        } else {
            Vec::new()
        },
        rejects_null: if is_condition {
            names(scope.null_implies(expr, false))
        } else {
            Vec::new()
        },
        reads: reads(expr, input),
        equals: if is_condition {
            equals(expr, input)
        } else {
            Vec::new()
        },
        null_with: null_with(expr).and_then(|expr| Some(expr.try_as_col()?.name.clone())),
        is_cast: false,
        ty,
        fallible: properties.fallible,
        fails_with: properties.fails_with.into_iter().collect(),
        volatile: properties.volatile,
        reads_clock: properties.reads_clock,
        functions: properties.functions.into_iter().collect(),
        impossible_comparisons,
        integer_divisions: Vec::new(),
    })
}

/// The columns that an expression reads, and how they influence its value. If some are unknown,
/// these are all columns.
fn reads(expr: &Expr, input: &RowInput) -> Vec<(String, Dependence)> {
    let lineage = PlanLineage::default().lineage_of(
        expr,
        &[(&input.schema, &input.columns)],
        Influence::Identity,
    );
    match lineage.opaque {
        None => lineage
            .from
            .into_iter()
            .map(|(column, how)| (column.column, how))
            .collect(),
        Some(_) => input
            .names
            .iter()
            .map(|name| (name.clone(), Influence::Conditional.into()))
            .collect(),
    }
}

/// The pairs of columns that a condition compares for equality.
fn equals(expr: &Expr, input: &RowInput) -> Vec<(String, String)> {
    let mut lineage = PlanLineage::default();
    let equalities = lineage.equalities(expr, &[(&input.schema, &input.columns)]);
    if equalities.is_empty() {
        return Vec::new();
    }
    let mut columns = input.columns.clone();
    lineage.equate(equalities, &mut [(&input.schema, &mut columns)]);
    let pairs = |(name, column): (&String, PlanColumn)| {
        let name = name.clone();
        column
            .equals
            .into_keys()
            .map(move |other| (name.clone(), other.column))
    };
    input.names.iter().zip(columns).flat_map(pairs).collect()
}

/// Finds the constructs that are not allowed in a row expression. It runs before planning, while
/// spans are available.
struct RowRules<'a> {
    text: &'a SqlText<'a>,
    functions: &'a FunctionCatalog,
    errors: Vec<SqlError>,
}

fn check_row_ast(
    ast: &ast::Expr,
    text: &SqlText<'_>,
    functions: &FunctionCatalog,
) -> Result<(), Vec<SqlError>> {
    let mut rules = RowRules {
        text,
        functions,
        errors: Vec::new(),
    };
    let _ = ast.visit(&mut rules);
    if rules.errors.is_empty() {
        Ok(())
    } else {
        Err(rules.errors)
    }
}

impl RowRules<'_> {
    fn check_function(&mut self, function: &ast::Function) {
        let text = self.text;
        let range = || text.known_range(function.span());
        let name = function.name.to_string().to_lowercase();

        if name == UNNEST {
            let message = "`unnest` returns several rows, so it is not allowed in a row expression";
            self.errors.push(not_allowed(message, range(), USE_SELECT));
            return;
        }
        if !self.functions.contains(&name) {
            self.errors.push(unknown_function(
                function,
                self.text,
                self.functions,
                FunctionScope::Row,
            ));
            return;
        }

        let is_row_function = self.functions.scalar.contains_key(&name)
            || self.functions.higher_order.contains_key(&name);
        if !is_row_function || function.over.is_some() || function.filter.is_some() {
            let kind = if function.over.is_some() {
                "window function"
            } else {
                "aggregate"
            };
            let message = format!("the {kind} `{name}` is not allowed in a row expression");
            self.errors.push(not_allowed(message, range(), USE_SELECT));
        }
    }
}

impl Visitor for RowRules<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        match expr {
            ast::Expr::Subquery(_) | ast::Expr::Exists { .. } | ast::Expr::InSubquery { .. } => {
                let range = self.text.known_range(expr.span());
                self.errors.push(not_allowed(
                    "subqueries are not allowed in a row expression",
                    range,
                    USE_SELECT,
                ));
                return ControlFlow::Break(());
            }
            ast::Expr::Interval(_) => self.errors.extend(invalid_interval(expr, self.text)),
            ast::Expr::Function(function) => self.check_function(function),
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

pub(crate) fn unknown_function(
    function: &ast::Function,
    text: &SqlText<'_>,
    functions: &FunctionCatalog,
    scope: FunctionScope,
) -> SqlError {
    let name = function.name.to_string();
    SqlError {
        message: format!("unknown function `{name}`"),
        kind: SqlErrorKind::UnknownFunction {
            known: functions.similar(&name.to_lowercase(), scope),
            name,
        },
        range: text.known_range(function.name.span()),
        help: None,
    }
}

/// Finds the smallest subexpressions that cannot be planned, so that each error has a precise span.
fn diagnose(
    engine: &DataFusionEngine,
    ast: &ast::Expr,
    error: &DataFusionError,
    text: &SqlText<'_>,
    input: &RowInput,
) -> Vec<SqlError> {
    let mut diagnosis = ExprDiagnosis {
        engine,
        text,
        input,
        starts: Vec::new(),
        lambdas: 0,
        errors: Vec::new(),
    };
    let _ = ast.visit(&mut diagnosis);
    if diagnosis.errors.is_empty() {
        return convert(error, text, diagnosis.known());
    }
    diagnosis.errors
}

struct ExprDiagnosis<'a> {
    engine: &'a DataFusionEngine,
    text: &'a SqlText<'a>,
    input: &'a RowInput,
    /// For each enclosing expression, the number of errors before it.
    starts: Vec<usize>,
    /// The number of enclosing lambdas, whose parts cannot be planned alone.
    lambdas: usize,
    errors: Vec<SqlError>,
}

impl<'a> ExprDiagnosis<'a> {
    fn known(&self) -> KnownNames<'a> {
        KnownNames {
            columns: &self.input.names,
            views: &[],
        }
    }

    fn type_of(&self, ast: &ast::Expr) -> Result<ArrowType> {
        plan_expr(self.engine, ast.clone(), &self.input.schema)?.get_type(&self.input.schema)
    }
}

impl Visitor for ExprDiagnosis<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        self.lambdas += usize::from(matches!(expr, ast::Expr::Lambda(_)));
        self.starts.push(self.errors.len());
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        let has_inner_error = self
            .starts
            .pop()
            .is_some_and(|start| start < self.errors.len());
        let is_in_lambda = self.lambdas > 0;
        self.lambdas -= usize::from(matches!(expr, ast::Expr::Lambda(_)));
        if has_inner_error || is_in_lambda {
            return ControlFlow::Continue(());
        }
        let Err(error) = self.type_of(expr) else {
            return ControlFlow::Continue(());
        };

        let range = self.text.known_range(expr.span());
        for mut found in convert(&error, self.text, self.known()) {
            if let ast::Expr::Identifier(ident) = expr {
                found = unknown_column(
                    &ident.value,
                    range.clone(),
                    self.text,
                    self.input.names.clone(),
                );
            } else {
                found.range = range.clone().or(found.range);
                if found.kind == SqlErrorKind::Type {
                    let type_of =
                        |part: &ast::Expr| self.type_of(part).ok().map(|ty| type_name(&ty));
                    found.message = type_message(expr, &type_of).unwrap_or(found.message);
                    found.help = type_help(expr, &self.engine.functions).or(found.help);
                }
            }
            self.errors.push(found);
        }

        ControlFlow::Continue(())
    }
}
