//! Translates the Spark SQL of a table's constraints. Only expressions that mean the same in both
//! dialects are accepted, so that no row passes a constraint that its owner's engine would fail.

use deltalake_core::kernel::{DataType, StructType};
use serde::{Deserialize, Serialize};
use sqlparser::ast::{
    self, BinaryOperator, Expr, Ident, UnaryOperator, Value, visit_expressions_mut,
};
use sqlparser::dialect::DatabricksDialect;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

const FUNCTIONS: [&str; 20] = [
    "abs",
    "ceil",
    "char_length",
    "character_length",
    "coalesce",
    "current_date",
    "current_timestamp",
    "day",
    "floor",
    "greatest",
    "hour",
    "ifnull",
    "isnan",
    "least",
    "length",
    "lower",
    "month",
    "nullif",
    "upper",
    "year",
];

/// A condition in Runi's SQL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Condition {
    pub(super) sql: String,
    /// The top-level columns that it reads.
    pub(super) columns: BTreeSet<String>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum TranslationError {
    #[error("it is not a valid expression")]
    Syntax,
    #[error("it reads `{0}`, which the table would not have")]
    UnknownColumn(String),
    #[error("`{0}` is not supported")]
    Unsupported(String),
}

pub(super) fn translate(sql: &str, table: &StructType) -> Result<Condition, TranslationError> {
    let parse = || {
        let mut parser = Parser::new(&DatabricksDialect {}).try_with_sql(sql)?;
        let expr = parser.parse_expr()?;
        parser.expect_token(&Token::EOF).map(|_| expr)
    };
    let mut expr = parse().map_err(|_| TranslationError::Syntax)?;

    // Writers disagree on whether a backslash starts an escape.
    if sql.contains('\\') {
        return Err(TranslationError::Unsupported("\\".to_owned()));
    }

    let mut columns = BTreeSet::new();
    let visit = visit_expressions_mut(&mut expr, |part| {
        match translate_node(part, table, &mut columns) {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => ControlFlow::Break(error),
        }
    });

    match visit {
        ControlFlow::Break(error) => Err(error),
        ControlFlow::Continue(()) => Ok(Condition {
            sql: expr.to_string(),
            columns,
        }),
    }
}

/// The operands of `expr` must already be translated.
fn translate_node(
    expr: &mut Expr,
    table: &StructType,
    columns: &mut BTreeSet<String>,
) -> Result<(), TranslationError> {
    match expr {
        Expr::Identifier(name) => *expr = column(std::slice::from_ref(name), table, columns)?,
        Expr::CompoundIdentifier(path) => *expr = column(path, table, columns)?,
        Expr::Value(literal) => {
            // This is a string for Spark, but a column for delta-rs.
            if let Value::DoubleQuotedString(text) = &literal.value {
                *expr = column(&[Ident::new(text)], table, columns)
                    .unwrap_or_else(|_| Expr::value(Value::SingleQuotedString(text.clone())));
            }
        }
        Expr::BinaryOp {
            left,
            op: BinaryOperator::Spaceship,
            right,
        } => {
            let [left, right] = [left, right].map(|it| Box::new(Expr::Nested(it.clone())));
            *expr = Expr::Nested(Box::new(Expr::IsNotDistinctFrom(left, right)));
        }
        _ if is_portable(expr) => {}
        _ => return Err(TranslationError::Unsupported(expr.to_string())),
    }
    Ok(())
}

/// Division and most casts are missing, because they round differently.
fn is_portable(expr: &Expr) -> bool {
    use BinaryOperator::{
        And, Eq, Gt, GtEq, Lt, LtEq, Minus, Modulo, Multiply, NotEq, Or, Plus, StringConcat,
    };

    match expr {
        Expr::BinaryOp { op, .. } => matches!(
            op,
            And | Or
                | Eq
                | NotEq
                | Lt
                | LtEq
                | Gt
                | GtEq
                | Plus
                | Minus
                | Multiply
                | Modulo
                | StringConcat
        ),
        Expr::UnaryOp { op, .. } => matches!(op, UnaryOperator::Not | UnaryOperator::Minus),
        Expr::Cast { data_type, .. } => *data_type == ast::DataType::Date,
        Expr::Function(call) => FUNCTIONS.contains(&call.name.to_string().to_lowercase().as_str()),
        _ => matches!(
            expr,
            Expr::Between { .. }
                | Expr::Case { .. }
                | Expr::ILike { .. }
                | Expr::InList { .. }
                | Expr::IsDistinctFrom(..)
                | Expr::IsFalse(_)
                | Expr::IsNotDistinctFrom(..)
                | Expr::IsNotFalse(_)
                | Expr::IsNotNull(_)
                | Expr::IsNotTrue(_)
                | Expr::IsNull(_)
                | Expr::IsTrue(_)
                | Expr::Like { .. }
                | Expr::Nested(_)
                | Expr::Trim { .. }
                | Expr::TypedString(_)
        ),
    }
}

/// A reference to a column or a nested field. Spark ignores the case of names.
fn column(
    path: &[Ident],
    table: &StructType,
    columns: &mut BTreeSet<String>,
) -> Result<Expr, TranslationError> {
    let mut names = Vec::new();
    let mut parent = Some(table);
    for part in path {
        let name = part.value.to_lowercase();
        let mut fields = parent.into_iter().flat_map(StructType::fields);
        let field = fields.find(|field| field.name().to_lowercase() == name);
        let field = field.ok_or_else(|| TranslationError::UnknownColumn(part.value.clone()))?;

        names.push(Ident::with_quote('"', field.name()));
        parent = match field.data_type() {
            DataType::Struct(fields) => Some(fields),
            _ => None,
        };
    }

    columns.extend(names.first().map(|name| name.value.clone()));
    Ok(match <[Ident; 1]>::try_from(names) {
        Ok([name]) => Expr::Identifier(name),
        Err(path) => Expr::CompoundIdentifier(path),
    })
}
