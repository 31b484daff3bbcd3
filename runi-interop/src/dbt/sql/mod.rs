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
use runi_model::sql::{SqlEngine, SqlError, SqlErrorKind};
use runi_sql::DataFusionEngine;
use sqlparser::ast::{ObjectName, Query, Statement, visit_relations};
use sqlparser::dialect::{BigQueryDialect, DuckDbDialect, PostgreSqlDialect, SnowflakeDialect};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::TokenWithSpan;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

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
        let sql = layout::arrange(&self.tokens, &self.query.to_string())?;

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
