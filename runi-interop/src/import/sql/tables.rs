//! Converts a table to a contract.

use super::{SqlReader, check, last_part, lower_parts};
use crate::import::key;
use crate::text;
use runi_model::contract::{Contract, Field, ValueRange};
use runi_model::sql::literal;
use runi_model::types::DataType;
use sqlparser::ast::{
    ColumnDef, ColumnOption, CommentDef, CreateTable, CreateTableOptions, Expr, SqlOption,
    TableConstraint, UnaryOperator, Value,
};
use std::collections::HashSet;

impl SqlReader {
    pub(super) fn table(&mut self, table: CreateTable) {
        let name = last_part(&table.name);
        let wanted = self.contract_name(&table.name);
        let mut contract = Contract::new(self.names.unique(wanted));
        if table.columns.is_empty() {
            return self.add_loss(&name, "the table is left out: it has no list of columns");
        }
        contract.doc = text::comment(&table_comment(&table).unwrap_or_default());

        let mut checks = Vec::new();
        let mut seen = HashSet::new();
        for column in &table.columns {
            if !seen.insert(column.name.value.as_str()) {
                self.add_loss(
                    &format!("{name}.{}", column.name.value),
                    "the duplicate column is left out",
                );
                continue;
            }
            self.column(&mut contract, column, &name, &mut checks);
        }

        for constraint in table.constraints {
            match constraint {
                TableConstraint::Check(check) => {
                    checks.push((name.clone(), check.name.map(|name| name.value), *check.expr))
                }
                other => self.constraint(&mut contract, other, &name),
            }
        }

        // This needs all columns, since a check can use a later one.
        for (at, title, expr) in checks {
            if let Err(why) = check::add_check(&mut contract, title, &expr) {
                self.add_loss(&at, why.to_string());
            }
        }

        for (there, what) in [
            (
                table.partition_by.is_some()
                    || table.cluster_by.is_some()
                    || table.clustered_by.is_some(),
                "the partitioning",
            ),
            (table.query.is_some(), "the query that fills the table"),
            (
                table.inherits.is_some() || table.partition_of.is_some() || table.like.is_some(),
                "the inheritance from other tables",
            ),
        ] {
            if there {
                self.add_loss(&name, format!("{what} is dropped"));
            }
        }

        self.tables
            .push((lower_parts(&table.name), self.contracts.len()));
        self.contracts.push(contract);
    }

    fn column(
        &mut self,
        contract: &mut Contract,
        column: &ColumnDef,
        table: &str,
        checks: &mut Vec<(String, Option<String>, Expr)>,
    ) {
        let at = &format!("{table}.{}", column.name.value);
        let column_type = self.types.read(&column.data_type);
        for message in column_type.losses {
            self.add_loss(at, message);
        }

        let mut field = Field::new(&column.name.value, column_type.ty);
        if field.ty == DataType::String {
            field.rules.length = column_type.length.map(|length| ValueRange {
                max: Some(length.to_string()),
                ..ValueRange::default()
            });
            field.rules.format = column_type.format.map(|format| (format.to_owned(), None));
        }
        field.rules.range = column_type.range.map(|(min, max)| ValueRange {
            min: Some(min.to_string()),
            max: Some(max.to_string()),
            ..ValueRange::default()
        });
        if column_type.required {
            field.rules.required = Some(None);
        }

        let name = field.name.clone();
        contract.fields.push(field);
        for option in &column.options {
            let title = option.name.as_ref().map(|name| name.value.clone());
            let Some(field) = contract.fields.last_mut() else {
                continue;
            };
            match &option.option {
                ColumnOption::Null => {}
                ColumnOption::NotNull => field.rules.required = Some(None),
                ColumnOption::Default(expr) => match default(expr, &field.ty) {
                    Some(Some(sql)) => field.default = Some(sql),
                    Some(None) => {}
                    None => self.add_loss(
                        at,
                        format!("the default `{expr}` is dropped: the database computes it"),
                    ),
                },
                ColumnOption::PrimaryKey(_) => {
                    contract.keys.insert(0, key(vec![name.clone()], true));
                }
                ColumnOption::Unique(_) => {
                    field.rules.unique = Some(key(vec![name.clone()], false));
                }
                ColumnOption::Check(check) => {
                    checks.push((
                        at.to_owned(),
                        title.or_else(|| check.name.as_ref().map(|name| name.value.clone())),
                        (*check.expr).clone(),
                    ));
                }
                ColumnOption::ForeignKey(key) => self.references.push((
                    contract.name.clone(),
                    key.clone(),
                    vec![column.name.clone()],
                )),
                ColumnOption::Comment(comment) => field.description = text::one_line(comment),
                ColumnOption::Options(options) => match options
                    .iter()
                    .find_map(|option| text_option(option, "description"))
                {
                    Some(comment) => field.description = text::one_line(&comment),
                    None => self.add_loss(at, format!("`{}` is dropped", option.option)),
                },
                other => self.add_loss(at, format!("`{other}` is dropped")),
            }
        }
    }
}

fn table_comment(table: &CreateTable) -> Option<String> {
    if let Some(CommentDef::WithEq(text) | CommentDef::WithoutEq(text)) = &table.comment {
        return Some(text.clone());
    }
    let (CreateTableOptions::With(options)
    | CreateTableOptions::Options(options)
    | CreateTableOptions::Plain(options)
    | CreateTableOptions::TableProperties(options)) = &table.table_options
    else {
        return None;
    };
    options.iter().find_map(|option| match option {
        SqlOption::Comment(CommentDef::WithEq(text) | CommentDef::WithoutEq(text)) => {
            Some(text.clone())
        }
        option => text_option(option, "description").or_else(|| text_option(option, "comment")),
    })
}

/// The text of an option `wanted = 'text'`.
fn text_option(option: &SqlOption, wanted: &str) -> Option<String> {
    match option {
        SqlOption::KeyValue {
            key,
            value: Expr::Value(value),
        } if key.value.eq_ignore_ascii_case(wanted) => match &value.value {
            Value::SingleQuotedString(text) | Value::DoubleQuotedString(text) => Some(text.clone()),
            _ => None,
        },
        _ => None,
    }
}

/// The value of a default: `Some(None)` for null, `None` if the database computes it.
fn default(expr: &Expr, ty: &DataType) -> Option<Option<String>> {
    match expr {
        Expr::Nested(inner) => default(inner, ty),
        Expr::Cast { expr, .. } => default(expr, ty),
        Expr::Value(value) => match &value.value {
            Value::Null => Some(None),
            Value::Boolean(value) => Some(Some(value.to_string())),
            Value::Number(number, _) if *ty == DataType::Boolean => match number.as_str() {
                "0" => Some(Some("false".to_owned())),
                "1" => Some(Some("true".to_owned())),
                _ => None,
            },
            Value::Number(number, _) if ty.is_numeric() => Some(Some(number.clone())),
            Value::SingleQuotedString(text) if ty.is_numeric() => {
                text.parse::<f64>().ok().map(|_| Some(text.clone()))
            }
            Value::SingleQuotedString(text) if ty.is_textual() || ty.is_ordered() => {
                Some(Some(literal(text)))
            }
            _ => None,
        },
        Expr::UnaryOp {
            op: UnaryOperator::Minus,
            expr,
        } => match default(expr, ty)? {
            Some(number) if ty.is_numeric() => Some(Some(format!("-{number}"))),
            _ => None,
        },
        Expr::TypedString(typed) => match &typed.value.value {
            Value::SingleQuotedString(text) => Some(Some(literal(text))),
            _ => None,
        },
        _ => None,
    }
}
