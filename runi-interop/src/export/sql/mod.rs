//! Exports contracts as `create table` statements.
//!
//! [`crate::import::sql`] reads the output back, and every difference is a loss. Keys, rules and
//! references that the dialect cannot express are also written above the table as comments.

mod types;

use super::ExportedText;
use crate::compare;
use crate::import;
use crate::loss::ConversionLoss;
use crate::names;
use crate::sql::{self, DdlDialect};
use crate::text;
use runi_model::contract::{Contract, Field, UniqueKey, ValueRange};
use runi_model::types::DataType;
use sqlparser::ast::{BinaryOperator, Expr, UnaryOperator};
use sqlparser::keywords::ALL_KEYWORDS;
use sqlparser::parser::Parser;
use std::collections::BTreeSet;
use std::fmt::Write as _;

/// The tag of a constraint that the dialect cannot express, as the contract writes it.
struct UnsupportedConstraint(String);

/// Writes one table for each contract. Tables that others reference come first.
pub(super) fn export(contracts: &[Contract], dialect: DdlDialect) -> ExportedText {
    let mut text = String::new();
    let mut written: BTreeSet<&str> = BTreeSet::new();
    for contract in ordered(contracts) {
        if !text.is_empty() {
            text.push('\n');
        }
        TableDdl {
            contract,
            contracts,
            dialect,
            written: &written,
        }
        .write(&mut text);
        written.insert(&contract.name);
    }
    let losses = losses(contracts, &text, dialect);
    ExportedText { text, losses }
}

/// Imports the output again and reports all differences.
fn losses(contracts: &[Contract], text: &str, dialect: DdlDialect) -> Vec<ConversionLoss> {
    let imported = match import::sql::import_text(text, dialect, Default::default()) {
        Ok(imported) => imported.contracts,
        Err(error) => {
            return vec![ConversionLoss::new(
                "",
                format!("the output cannot be imported again: {error}"),
            )];
        }
    };
    let tables = ordered(contracts);
    let mut losses = Vec::new();
    for contract in contracts {
        let position = tables.iter().position(|other| other.name == contract.name);
        match position.and_then(|position| imported.get(position)) {
            Some(table) => losses.extend(compare::losses("SQL", contract, table)),
            None => losses.push(ConversionLoss::new(
                &contract.name,
                "SQL has no tables without columns; the contract is left out",
            )),
        }
    }
    losses
}

/// Sorts contracts so that each one follows those that it references, as far as possible.
fn ordered(contracts: &[Contract]) -> Vec<&Contract> {
    let mut order: Vec<&Contract> = Vec::new();
    // SQL has no tables without columns.
    let mut rest: Vec<&Contract> = contracts
        .iter()
        .filter(|contract| !contract.fields.is_empty())
        .collect();
    while !rest.is_empty() {
        let free = |contract: &Contract| {
            contract.references.iter().all(|r| {
                r.contract == contract.name || !rest.iter().any(|other| other.name == r.contract)
            })
        };
        // References form a cycle: the first contract comes first, without its references.
        let next = rest.iter().position(|contract| free(contract)).unwrap_or(0);
        order.push(rest.remove(next));
    }
    order
}

/// Quotes a name if it is a keyword, or if the dialect would change its case.
fn name(name: &str, dialect: DdlDialect) -> String {
    let plain = name.starts_with(|c: char| c.is_ascii_lowercase() || c == '_')
        && name
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_');
    let keyword = ALL_KEYWORDS
        .binary_search(&name.to_uppercase().as_str())
        .is_ok();
    if plain && !keyword {
        name.to_owned()
    } else {
        quoted(name, dialect)
    }
}

fn quoted(text: &str, dialect: DdlDialect) -> String {
    let quote = dialect.quote();
    format!(
        "{quote}{}{quote}",
        text.replace(quote, &format!("{quote}{quote}"))
    )
}

struct TableDdl<'a> {
    contract: &'a Contract,
    contracts: &'a [Contract],
    dialect: DdlDialect,
    /// Contracts whose tables are already written.
    written: &'a BTreeSet<&'a str>,
}

impl TableDdl<'_> {
    fn write(&self, text: &mut String) {
        let table = name(&names::snake_case(&self.contract.name), self.dialect);
        let mut lines: Vec<String> = self
            .contract
            .fields
            .iter()
            .map(|field| self.column(field))
            .collect();
        for constraint in self.constraints() {
            match constraint {
                Ok(line) => lines.push(line),
                Err(UnsupportedConstraint(tag)) => {
                    let _ = writeln!(text, "-- {}", text::one_line(&tag));
                }
            }
        }

        let doc = &self.contract.doc;
        let options = match self.dialect {
            _ if doc.is_empty() => String::new(),
            DdlDialect::MySql | DdlDialect::Snowflake => {
                format!(" COMMENT = {}", self.literal(doc))
            }
            DdlDialect::Spark => format!(" COMMENT {}", self.literal(doc)),
            DdlDialect::BigQuery => format!(" OPTIONS (description = {})", self.literal(doc)),
            _ => String::new(),
        };
        if self.dialect == DdlDialect::Sqlite {
            for line in doc.lines() {
                let _ = writeln!(text, "-- {line}");
            }
        }

        let _ = writeln!(
            text,
            "CREATE TABLE {table} (\n  {}\n){options};",
            lines.join(",\n  ")
        );

        if matches!(
            self.dialect,
            DdlDialect::Generic | DdlDialect::Postgres | DdlDialect::DuckDb
        ) {
            if !doc.is_empty() {
                let _ = writeln!(text, "COMMENT ON TABLE {table} IS {};", self.literal(doc));
            }
            for field in self
                .contract
                .fields
                .iter()
                .filter(|field| !field.description.is_empty())
            {
                let column = name(&field.name, self.dialect);
                let _ = writeln!(
                    text,
                    "COMMENT ON COLUMN {table}.{column} IS {};",
                    self.literal(&field.description)
                );
            }
        }
    }

    /// The constraints of the table. Those that the dialect cannot express are returned as errors,
    /// in contract syntax.
    fn constraints(&self) -> Vec<Result<String, UnsupportedConstraint>> {
        let Contract {
            keys,
            rules,
            references,
            ..
        } = self.contract;

        let keys = keys.iter().map(|key| {
            self.key(key).ok_or_else(|| {
                UnsupportedConstraint(format!(
                    "{}({})",
                    if key.primary { "@key" } else { "@unique" },
                    key.columns.join(", ")
                ))
            })
        });

        let rules = rules.iter().map(|rule| {
            let check = self.check(&rule.sql).ok_or_else(|| {
                UnsupportedConstraint(format!("@rule \"{}\": {}", rule.title, rule.sql))
            })?;
            // An explicit title becomes the name of the constraint.
            let title = if rule.title == rule.sql {
                String::new()
            } else {
                format!("CONSTRAINT {} ", quoted(&rule.title, self.dialect))
            };
            Ok(format!("{title}{check}"))
        });

        let references = references.iter().map(|reference| {
            if !self.can_reference(reference) {
                return Err(UnsupportedConstraint(format!(
                    "@references({}, {}.{})",
                    reference.column, reference.contract, reference.target
                )));
            }
            let table = name(&names::snake_case(&reference.contract), self.dialect);
            let column = name(&reference.column, self.dialect);
            let target = name(&reference.target, self.dialect);
            Ok(format!(
                "FOREIGN KEY ({column}) REFERENCES {table} ({target}){}",
                self.not_enforced()
            ))
        });

        keys.chain(rules).chain(references).collect()
    }

    fn column(&self, field: &Field) -> String {
        let column = name(&field.name, self.dialect);
        let length = field
            .rules
            .length
            .as_ref()
            .filter(|_| field.ty == DataType::String && field.rules.format.is_none());
        let max_length = length
            .filter(|length| !length.exclusive)
            .and_then(|length| length.max.as_deref()?.parse::<u64>().ok());
        let type_with_length = max_length
            .filter(|max_length| *max_length > 0)
            .and_then(|max_length| types::sized_text(max_length, self.dialect));

        let is_key = self
            .contract
            .keys
            .iter()
            .any(|key| key.columns.contains(&field.name))
            || field.rules.unique.is_some();
        let is_key = is_key
            || self
                .contract
                .references
                .iter()
                .any(|reference| reference.column == field.name);
        // MySQL requires a length for text columns in keys and references.
        let key_type =
            (self.dialect == DdlDialect::MySql && is_key && field.ty == DataType::String)
                .then(|| "VARCHAR(255)".to_owned());
        let type_limits_length = type_with_length.is_some();
        let ty = self
            .format_type(field)
            .or(type_with_length)
            .or(key_type)
            .unwrap_or_else(|| types::column_type(&field.ty, self.dialect));
        // MySQL accepts the default of such a column only as an expression.
        let unbounded = self.dialect == DdlDialect::MySql
            && matches!(ty.as_str(), "LONGTEXT" | "LONGBLOB" | "JSON");

        let mut line = format!("{column} {ty}");
        if field.is_required() {
            line.push_str(" NOT NULL");
        }
        if let Some(default) = field
            .default
            .as_deref()
            .and_then(|default| self.default_value(default, &field.ty))
        {
            let _ = if unbounded {
                write!(line, " DEFAULT ({default})")
            } else {
                write!(line, " DEFAULT {default}")
            };
        }
        if field.rules.unique.is_some()
            && !matches!(self.dialect, DdlDialect::BigQuery | DdlDialect::Spark)
        {
            line.push_str(" UNIQUE");
        }

        if self.dialect.has_checks() {
            if let (DataType::Enum(values), false) = (
                &field.ty,
                matches!(self.dialect, DdlDialect::MySql | DdlDialect::DuckDb),
            ) {
                let values: Vec<String> = values.iter().map(|value| self.literal(value)).collect();
                let _ = write!(line, " CHECK ({column} IN ({}))", values.join(", "));
            }
            if let Some(range) = &field.rules.range {
                line.push_str(&self.bounds(&column, range, &field.ty));
            }
            if let Some(length) = &field.rules.length {
                let function = if matches!(self.dialect, DdlDialect::MySql | DdlDialect::Generic) {
                    "CHAR_LENGTH"
                } else {
                    "LENGTH"
                };
                let rest = ValueRange {
                    max: length.max.clone().filter(|_| !type_limits_length),
                    ..length.clone()
                };
                line.push_str(&self.bounds(
                    &format!("{function}({column})"),
                    &rest,
                    &DataType::UInt64,
                ));
            }
        }

        if !field.description.is_empty() {
            let text = self.literal(&field.description);
            match self.dialect {
                DdlDialect::MySql | DdlDialect::Snowflake | DdlDialect::Spark => {
                    let _ = write!(line, " COMMENT {text}");
                }
                DdlDialect::BigQuery => {
                    let _ = write!(line, " OPTIONS (description = {text})");
                }
                _ => {}
            }
        }

        line
    }

    /// The type for a format that the dialect has a type for, such as `uuid`.
    fn format_type(&self, field: &Field) -> Option<String> {
        let (format, None) = field.rules.format.as_ref()? else {
            return None;
        };
        match (format.as_str(), self.dialect, &field.ty) {
            ("uuid", DdlDialect::Postgres | DdlDialect::DuckDb, DataType::String) => {
                Some("UUID".to_owned())
            }
            (
                "json",
                DdlDialect::Postgres
                | DdlDialect::MySql
                | DdlDialect::DuckDb
                | DdlDialect::BigQuery,
                DataType::String,
            ) => Some("JSON".to_owned()),
            _ => None,
        }
    }

    /// A string literal of the dialect.
    fn literal(&self, text: &str) -> String {
        match self.dialect {
            // In these dialects, a backslash starts an escape.
            DdlDialect::MySql
            | DdlDialect::BigQuery
            | DdlDialect::Spark
            | DdlDialect::Snowflake => {
                runi_model::sql::literal(&text.replace('\\', "\\\\").replace('\n', "\\n"))
                    // For BigQuery and Spark, two quotes in a row separate two strings.
                    .replace(
                        "''",
                        if matches!(self.dialect, DdlDialect::BigQuery | DdlDialect::Spark) {
                            "\\'"
                        } else {
                            "''"
                        },
                    )
            }
            _ => runi_model::sql::literal(text),
        }
    }

    fn default_value(&self, sql: &str, ty: &DataType) -> Option<String> {
        let sql = sql.trim();
        match sql::unquote(sql) {
            Some(text) if ty.is_textual() || ty.is_ordered() => Some(self.literal(&text)),
            Some(_) => None,
            None if ty.is_numeric() => sql
                .parse::<f64>()
                .ok()
                .filter(|v| v.is_finite())
                .map(|_| sql.to_owned()),
            None if *ty == DataType::Boolean => {
                sql.parse::<bool>().ok().map(|value| value.to_string())
            }
            // In a text field, a bare word is a string: `@default(open)`.
            None if ty.is_textual()
                && sql.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_') =>
            {
                Some(self.literal(sql))
            }
            None if matches!(ty, DataType::Date)
                && sql.parse::<runi_model::scalar::Date>().is_ok() =>
            {
                Some(self.literal(sql))
            }
            None => None,
        }
    }

    fn bounds(&self, subject: &str, range: &ValueRange, ty: &DataType) -> String {
        let literal = |bound: &String| {
            if ty.is_numeric() {
                bound
                    .parse::<f64>()
                    .ok()
                    .filter(|v| v.is_finite())
                    .map(|_| bound.clone())
            } else {
                Some(self.literal(bound))
            }
        };

        let (more, less) = if range.exclusive {
            (">", "<")
        } else {
            (">=", "<=")
        };
        let min = range
            .min
            .as_ref()
            .and_then(literal)
            .map(|bound| format!("{subject} {more} {bound}"));
        let max = range
            .max
            .as_ref()
            .and_then(literal)
            .map(|bound| format!("{subject} {less} {bound}"));

        let parts: Vec<String> = min.into_iter().chain(max).collect();
        if parts.is_empty() {
            String::new()
        } else {
            format!(" CHECK ({})", parts.join(" AND "))
        }
    }

    fn key(&self, key: &UniqueKey) -> Option<String> {
        let columns: Vec<String> = key
            .columns
            .iter()
            .map(|column| name(column, self.dialect))
            .collect();
        let kind = if key.primary { "PRIMARY KEY" } else { "UNIQUE" };
        match self.dialect {
            DdlDialect::Spark => None,
            DdlDialect::BigQuery if !key.primary => None,
            _ => Some(format!(
                "{kind} ({}){}",
                columns.join(", "),
                self.not_enforced()
            )),
        }
    }

    fn not_enforced(&self) -> &'static str {
        if self.dialect == DdlDialect::BigQuery {
            " NOT ENFORCED"
        } else {
            ""
        }
    }

    /// Whether the referenced table is already written, and the referenced column is unique.
    fn can_reference(&self, reference: &runi_model::contract::ForeignKey) -> bool {
        let target_table = self
            .contracts
            .iter()
            .find(|contract| contract.name == reference.contract);
        let unique = target_table.is_some_and(|target_table| {
            target_table
                .keys
                .iter()
                .any(|key| key.columns == [reference.target.clone()])
                || target_table
                    .field(&reference.target)
                    .is_some_and(|field| field.rules.unique.is_some())
        });
        let above = reference.contract == self.contract.name
            || self.written.contains(reference.contract.as_str());
        unique && above && !matches!(self.dialect, DdlDialect::Spark)
    }

    /// A rule as a `check` constraint; `None` if dialects could interpret it differently.
    fn check(&self, sql: &str) -> Option<String> {
        if !self.dialect.has_checks() {
            return None;
        }
        let mut expr = Parser::new(DdlDialect::Generic.grammar())
            .try_with_sql(sql)
            .ok()?
            .parse_expr()
            .ok()?;
        self.quote_simple(&mut expr)
            .then(|| format!("CHECK ({expr})"))
    }

    /// Whether an expression consists of columns, literals, arithmetic, comparisons and logic. Also
    /// quotes names as the dialect requires.
    fn quote_simple(&self, expr: &mut Expr) -> bool {
        use BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq, Minus, Multiply, NotEq, Or, Plus};
        match expr {
            Expr::Identifier(ident) => {
                let written = name(&ident.value, self.dialect);
                ident.quote_style = (written != ident.value).then(|| self.dialect.quote());
                self.contract.field(&ident.value).is_some()
            }
            Expr::Value(_) => true,
            Expr::Nested(inner) | Expr::IsNull(inner) | Expr::IsNotNull(inner) => {
                self.quote_simple(inner)
            }
            Expr::UnaryOp {
                op: UnaryOperator::Not | UnaryOperator::Minus,
                expr,
            } => self.quote_simple(expr),
            Expr::BinaryOp {
                left,
                op: And | Or | Eq | NotEq | Lt | LtEq | Gt | GtEq | Plus | Minus | Multiply,
                right,
            } => self.quote_simple(left) && self.quote_simple(right),
            Expr::Between {
                expr, low, high, ..
            } => self.quote_simple(expr) && self.quote_simple(low) && self.quote_simple(high),
            Expr::InList { expr, list, .. } => {
                self.quote_simple(expr) && list.iter_mut().all(|item| self.quote_simple(item))
            }
            _ => false,
        }
    }
}
