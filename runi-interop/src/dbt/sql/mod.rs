//! Translates a query from a warehouse dialect to Runi's SQL.
//!
//! Identical SQL often gives different results: `7 / 2`, `cast(2.6 as int)`, `order by x desc`. The
//! translator therefore looks up operand types in the engine and writes an equivalent expression.
//! Where equivalence is uncertain, it adds a [`TranslationNote`].

mod dates;
mod expressions;
mod functions;
mod layout;
mod queries;
mod types;

pub(super) use layout::literal;
pub(super) use types::stored_type;

use super::DbtDialect;
use runi_model::schema::{Column, Schema};
use runi_model::sql::{SqlEngine, SqlError, SqlErrorKind, TypedQuery};
use runi_sql::{DataFusionEngine, grammar};
use sqlparser::ast::{BinaryOperator, Expr, ObjectName, Query, Statement, visit_relations};
use sqlparser::dialect::{BigQueryDialect, SnowflakeDialect};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// The maximum size of a query, in bytes.
const MAX_BYTES: usize = 256 * 1024;
/// The maximum size of a `unique_key`, which limits the depth of its expression.
const MAX_KEY_BYTES: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TranslationNote {
    /// A fragment of the query, used to locate its line in the template.
    pub(super) near: String,
    pub(super) reason: String,
}

impl TranslationNote {
    fn new(near: impl Into<String>, reason: impl Into<String>) -> Self {
        Self {
            near: near.into(),
            reason: reason.into(),
        }
    }
}

#[derive(Debug)]
pub(super) struct TranslatedQuery {
    pub(super) sql: String,
    pub(super) schema: Schema,
    /// The indexes of the resources that it reads, and their names in `sql`.
    pub(super) inputs: BTreeMap<usize, String>,
    pub(super) remarks: Vec<TranslationNote>,
}

/// A resource that a query can read.
#[derive(Debug)]
pub(super) struct Relation {
    pub(super) index: usize,
    pub(super) id: String,
    pub(super) schema: Schema,
}

/// Relations by the parts of their table names.
pub(super) type Relations = BTreeMap<Vec<String>, Relation>;

/// A query in the dialect of a warehouse.
#[derive(Debug)]
pub(super) struct ParsedQuery {
    dialect: DbtDialect,
    tokens: Vec<TokenWithSpan>,
    query: Query,
}

impl ParsedQuery {
    pub(super) fn parse(sql: &str, dialect: DbtDialect) -> Result<Self, TranslationNote> {
        if sql.len() > MAX_BYTES {
            return Err(too_large());
        }

        // Runi's own grammar has more of DuckDB and PostgreSQL than sqlparser's dialects for them.
        let syntax: &dyn sqlparser::dialect::Dialect = match dialect {
            DbtDialect::DuckDb | DbtDialect::Postgres => &grammar::dialect(),
            DbtDialect::Snowflake => &SnowflakeDialect {},
            DbtDialect::BigQuery => &BigQueryDialect {},
        };

        let invalid = |error: ParserError| {
            let message = error.to_string().replace("sql parser error: ", "");
            let (message, position) = message.rsplit_once(" at Line: ").unwrap_or((&message, ""));
            let line = position
                .split(',')
                .next()
                .and_then(|line| line.parse::<usize>().ok()?.checked_sub(1));
            let near = line
                .and_then(|line| sql.lines().nth(line))
                .unwrap_or_default()
                .trim();
            TranslationNote::new(
                near,
                format!("Runi cannot parse this {} SQL: {message}", dialect.name()),
            )
        };

        let tokens = layout::tokens(sql, syntax, dialect).map_err(invalid)?;
        let mut prepared = tokens.clone();
        if dialect.shares_functions() {
            grammar::prepare_tokens(&mut prepared);
        }
        let mut statements = Parser::new(syntax)
            .with_tokens_with_locations(prepared)
            .parse_statements()
            .map_err(invalid)?;
        let (Some(Statement::Query(query)), None) = (statements.pop(), statements.pop()) else {
            return Err(TranslationNote::new("", "it is not a single `select`"));
        };

        Ok(Self {
            dialect,
            tokens,
            query: *query,
        })
    }

    /// The names of all tables and `with` queries that the query reads.
    pub(super) fn table_names(&self) -> BTreeSet<Vec<String>> {
        let mut names = BTreeSet::new();
        let _ = visit_relations(&self.query, |name| {
            names.insert(name_parts(name));
            ControlFlow::<()>::Continue(())
        });
        names
    }

    /// Translates the query. `relations` are those of its [`Self::table_names`] that are resources.
    pub(super) fn translate(
        mut self,
        relations: &Relations,
    ) -> Result<TranslatedQuery, TranslationNote> {
        let mut translator = queries::QueryTranslator::new(self.dialect, relations, &self.query)?;
        translator.query(&mut self.query)?;
        let sql = layout::arrange(
            &self.tokens,
            &grammar::restore_asof_joins(&self.query.to_string()),
        )?;

        let schema = checked_columns(&sql, &translator.views()).map_err(|error| {
            let near = match &error.kind {
                SqlErrorKind::UnknownColumn { name, .. }
                | SqlErrorKind::UnknownFunction { name, .. } => name.rsplit('.').next(),
                _ => error
                    .range
                    .clone()
                    .and_then(|range| sql.get(range))
                    .and_then(|part| part.lines().next()),
            };
            let help = error
                .help
                .as_ref()
                .map(|help| format!("; {help}"))
                .unwrap_or_default();
            TranslationNote::new(
                near.unwrap_or_default(),
                format!("Runi's SQL rejects it: {}{help}", error.message),
            )
        })?;

        Ok(TranslatedQuery {
            sql,
            schema,
            inputs: translator.inputs,
            remarks: translator.remarks,
        })
    }
}

fn name_parts(name: &ObjectName) -> Vec<String> {
    let parts = name.0.iter().filter_map(|part| part.as_ident());
    parts.map(|part| part.value.clone()).collect()
}

fn too_large() -> TranslationNote {
    TranslationNote::new(
        "",
        "the query is too large to be translated; split the model",
    )
}

/// The columns of a part of a query, or `None` if it is invalid. It does not have to be able to run,
/// because the whole query is checked in the end.
fn infer_columns(sql: &str, views: &[(String, Schema)]) -> Option<Schema> {
    let sql = grammar::restore_asof_joins(sql);
    let typed = DataFusionEngine::shared().verified_query(&sql, views, &Vec::new());
    typed.ok().map(schema_of)
}

fn checked_columns(sql: &str, views: &[(String, Schema)]) -> Result<Schema, Box<SqlError>> {
    let typed = DataFusionEngine::shared()
        .query(&grammar::restore_asof_joins(sql), views, &Vec::new())
        .map_err(|errors| {
            let unknown = || SqlError {
                kind: SqlErrorKind::Other,
                message: "it is invalid".to_owned(),
                range: None,
                help: None,
            };
            Box::new(errors.into_iter().next().unwrap_or_else(unknown))
        })?;
    Ok(schema_of(typed))
}

fn schema_of(typed: TypedQuery) -> Schema {
    let columns = typed.columns.into_iter().map(|column| Column {
        name: column.name,
        ty: column.ty,
        nullable: column.nullable,
    });
    Schema {
        columns: columns.collect(),
    }
}

/// The columns in an expression such as `a || '-' || b`, `concat(a, '-', b)` or `a, b`. `None` for
/// other expressions.
pub(super) fn concatenated_columns(sql: &str) -> Option<Vec<String>> {
    fn collect(expr: &Expr, columns: &mut Vec<String>) -> Option<()> {
        match expr {
            Expr::Identifier(name) => columns.push(name.value.clone()),
            Expr::Value(_) => {}
            Expr::Nested(inner) => collect(inner, columns)?,
            Expr::Cast {
                expr, data_type, ..
            } if stored_type(&data_type.to_string(), DbtDialect::DuckDb)?.is_textual() => {
                collect(expr, columns)?;
            }
            Expr::BinaryOp {
                left,
                op: BinaryOperator::StringConcat,
                right,
            } => {
                collect(left, columns)?;
                collect(right, columns)?;
            }
            Expr::Function(call) if call.name.to_string().to_lowercase().starts_with("concat") => {
                let arguments = call.args.to_string();
                let list = arguments.strip_prefix('(')?.strip_suffix(')')?;
                columns.extend(concatenated_columns(list)?);
            }
            _ => return None,
        }
        Some(())
    }

    let sql = Some(sql).filter(|sql| sql.len() <= MAX_KEY_BYTES)?;
    let dialect = grammar::dialect();
    let mut parser = Parser::new(&dialect).try_with_sql(sql).ok()?;
    let parts = parser.parse_comma_separated(Parser::parse_expr).ok()?;

    let mut columns = Vec::new();
    parts
        .iter()
        .try_for_each(|part| collect(part, &mut columns))?;
    (parser.peek_token().token == Token::EOF && !columns.is_empty()).then_some(columns)
}
