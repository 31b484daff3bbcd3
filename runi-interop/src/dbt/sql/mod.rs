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
pub(super) use types::data_type;

use super::DbtDialect;
use super::jinja::RELATIONS;
use runi_model::schema::{Column, Schema};
use runi_model::sql::{SqlEngine, SqlError, SqlErrorKind};
use runi_sql::DataFusionEngine;
use sqlparser::ast::Statement;
use sqlparser::dialect::{BigQueryDialect, DuckDbDialect, PostgreSqlDialect, SnowflakeDialect};
use sqlparser::parser::{Parser, ParserError};
use std::collections::BTreeMap;

/// The maximum size of a query, in bytes.
const MAX_BYTES: usize = 256 * 1024;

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
    /// The ids of the resources that it reads, and their names in `sql`.
    pub(super) inputs: BTreeMap<String, String>,
    pub(super) remarks: Vec<TranslationNote>,
}

/// Translates a rendered query. `relations` are the columns of the resources that the query may
/// read, by id.
pub(super) fn translate(
    sql: &str,
    dialect: DbtDialect,
    relations: &BTreeMap<String, Schema>,
) -> Result<TranslatedQuery, TranslationNote> {
    if sql.len() > MAX_BYTES {
        return Err(too_large());
    }

    let grammar: &dyn sqlparser::dialect::Dialect = match dialect {
        DbtDialect::DuckDb => &DuckDbDialect {},
        DbtDialect::Postgres => &PostgreSqlDialect {},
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
            format!(
                "the query cannot be parsed as {} SQL: {message}",
                dialect.name()
            ),
        )
    };

    let tokens = layout::tokens(sql, grammar, dialect).map_err(invalid)?;
    let mut statements = Parser::new(grammar)
        .with_tokens_with_locations(tokens.clone())
        .parse_statements()
        .map_err(invalid)?;
    let [Statement::Query(query)] = statements.as_mut_slice() else {
        return Err(TranslationNote::new("", "it is not a single `select`"));
    };

    let mut translator = queries::QueryTranslator::new(dialect, relations, query)?;
    translator.query(query)?;
    let sql = layout::arrange(&tokens, &query.to_string())?;
    if sql
        .lines()
        .any(|line| !line.trim_start().starts_with("--") && line.contains(&format!("{RELATIONS}.")))
    {
        let reason =
            format!("a string contains the name of a table, which is now `{RELATIONS}.NAME`");
        translator.remarks.push(TranslationNote::new("'{{", reason));
    }

    let schema = columns(&sql, &translator.views()).map_err(|error| {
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

fn too_large() -> TranslationNote {
    TranslationNote::new(
        "",
        "the query is too large to be translated; split the model",
    )
}

fn columns(sql: &str, views: &[(String, Schema)]) -> Result<Schema, Box<SqlError>> {
    let typed = DataFusionEngine::shared()
        .query(sql, views, &Vec::new())
        .map_err(|errors| {
            let unknown = || SqlError {
                kind: SqlErrorKind::Other,
                message: "it is invalid".to_owned(),
                range: None,
                help: None,
            };
            Box::new(errors.into_iter().next().unwrap_or_else(unknown))
        })?;
    let columns = typed.columns.into_iter().map(|column| Column {
        name: column.name,
        ty: column.ty,
        nullable: column.nullable,
    });
    Ok(Schema {
        columns: columns.collect(),
    })
}
