//! The SQL dialects that can be imported and exported, and SQL quotes.

use runi_model::diagnostics::nearest;
use sqlparser::ast::Expr;
use sqlparser::dialect::{
    BigQueryDialect, Dialect as Grammar, DuckDbDialect, GenericDialect, MySqlDialect,
    PostgreSqlDialect, SQLiteDialect, SnowflakeDialect, SparkSqlDialect,
};
use sqlparser::parser::{Parser, ParserError};
use std::any::TypeId;

const DIALECT_NAMES: [&str; 8] = [
    "generic",
    "postgres",
    "mysql",
    "sqlite",
    "snowflake",
    "bigquery",
    "duckdb",
    "spark",
];

#[derive(Debug, thiserror::Error)]
#[error("unknown dialect `{0}`{hint}; choose one of {names}", hint = suggestion(.0), names = DIALECT_NAMES.join(", "))]
pub(crate) struct UnknownDialect(String);

fn suggestion(name: &str) -> String {
    nearest(name, DIALECT_NAMES)
        .map(|near| format!(" (did you mean `{near}`?)"))
        .unwrap_or_default()
}

/// Spark's grammar from `sqlparser`, with backslash escapes in strings, which Spark has by default
/// (<https://spark.apache.org/docs/latest/sql-ref-literals.html#string-literal>).
#[derive(Debug)]
struct SparkWithEscapes;

/// Delegates to `sqlparser`'s grammar.
macro_rules! as_spark {
    ($($name:ident),*) => {
        $(fn $name(&self) -> bool {
            SparkSqlDialect.$name()
        })*
    };
}

impl Grammar for SparkWithEscapes {
    fn dialect(&self) -> TypeId {
        TypeId::of::<SparkSqlDialect>()
    }

    fn supports_string_literal_backslash_escape(&self) -> bool {
        true
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        SparkSqlDialect.is_delimited_identifier_start(ch)
    }

    fn is_identifier_start(&self, ch: char) -> bool {
        SparkSqlDialect.is_identifier_start(ch)
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        SparkSqlDialect.is_identifier_part(ch)
    }

    as_spark!(
        supports_filter_during_aggregation,
        supports_group_by_expr,
        supports_group_by_with_modifier,
        supports_lambda_functions,
        supports_select_wildcard_except,
        supports_struct_literal,
        supports_nested_comments,
        supports_create_table_using,
        supports_long_type_as_bigint,
        supports_values_as_table_factor,
        require_interval_qualifier,
        supports_bang_not_operator,
        supports_select_item_multi_column_alias,
        supports_cte_without_as,
        supports_map_literal_with_angle_brackets
    );

    fn parse_infix(
        &self,
        parser: &mut Parser<'_>,
        expr: &Expr,
        precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        SparkSqlDialect.parse_infix(parser, expr, precedence)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DdlDialect {
    /// Close to the standard. Also reads most tables of other dialects.
    Generic,
    /// PostgreSQL and compatible databases, such as Redshift.
    Postgres,
    MySql,
    Sqlite,
    Snowflake,
    BigQuery,
    DuckDb,
    /// Spark SQL and Databricks.
    Spark,
}

impl DdlDialect {
    /// Finds a dialect by its name or an alias. The default is `generic`.
    ///
    /// # Errors
    /// The name is unknown. The message lists all dialects.
    pub(crate) fn parse(name: Option<&str>) -> Result<Self, UnknownDialect> {
        let Some(name) = name else {
            return Ok(Self::Generic);
        };
        Ok(match name.to_ascii_lowercase().as_str() {
            "generic" | "ansi" | "sql" => Self::Generic,
            "postgres" | "postgresql" | "pg" | "redshift" => Self::Postgres,
            "mysql" | "mariadb" => Self::MySql,
            "sqlite" => Self::Sqlite,
            "snowflake" => Self::Snowflake,
            "bigquery" => Self::BigQuery,
            "duckdb" => Self::DuckDb,
            "spark" | "sparksql" | "databricks" => Self::Spark,
            _ => return Err(UnknownDialect(name.to_owned())),
        })
    }

    /// Detects the dialect from the header comments of a dump. Defaults to `generic`.
    pub(crate) fn detect_from_dump(text: &str) -> Self {
        let head: Vec<String> = text.lines().take(5).map(str::to_ascii_lowercase).collect();
        let names = |name: &str| {
            head.iter()
                .any(|line| line.starts_with("--") && line.contains(name))
        };
        if names("postgresql database") {
            Self::Postgres
        } else if names("mysql dump") || names("mariadb dump") {
            Self::MySql
        } else {
            Self::Generic
        }
    }

    pub(crate) fn grammar(self) -> &'static dyn Grammar {
        match self {
            Self::Generic => &GenericDialect {},
            Self::Postgres => &PostgreSqlDialect {},
            Self::MySql => &MySqlDialect {},
            Self::Sqlite => &SQLiteDialect {},
            Self::Snowflake => &SnowflakeDialect,
            Self::BigQuery => &BigQueryDialect,
            Self::DuckDb => &DuckDbDialect {},
            Self::Spark => &SparkWithEscapes,
        }
    }

    /// The quote character for names.
    pub(crate) fn quote(self) -> char {
        if matches!(self, Self::MySql | Self::BigQuery | Self::Spark) {
            '`'
        } else {
            '"'
        }
    }

    /// Whether the dialect enforces `check (…)` constraints.
    pub(crate) fn has_checks(self) -> bool {
        !matches!(self, Self::Snowflake | Self::BigQuery | Self::Spark)
    }
}

/// The value of an SQL string; `None` for anything else.
pub(crate) fn unquote(sql: &str) -> Option<String> {
    let inner = sql.trim().strip_prefix('\'')?.strip_suffix('\'')?;
    let plain = inner.replace("''", "\u{0}");
    (!plain.contains('\'')).then(|| plain.replace('\u{0}', "'"))
}
