//! Writes typed expressions as SQL for DataFusion with the corrections of
//! `template/support/sql.rs`. Everything that is not listed is rejected.
//!
//! Each result can be an operand: operators come with their parentheses.

mod functions;
mod select;

pub(super) use select::query;

use crate::dialect::second_digits;
use crate::translate::{NON_ISO_TIME, iso_text};
use crate::translate::{bare, case, chain, constant, is_float, is_nested, is_time, parts};
use crate::{EmitResult, Unsupported, quote};
use runi_model::schema::Schema;
use runi_model::sql::SqlBindings;
use runi_model::types::DataType;
use runi_sql::resolved::{Scalar, ScalarKind, resolve_expr};
use sqlparser::keywords::ALL_KEYWORDS;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// Guarded conditions repeat their parts, so nested ones could grow without bounds.
const MAX_LENGTH: usize = 1 << 20;
/// Keywords that are common as names of columns, and need no quotes.
const UNRESERVED_KEYWORDS: [&str; 6] = ["id", "name", "account", "year", "month", "day"];

/// What an expression can read.
#[derive(Clone, Copy)]
struct DataFusionScope<'a> {
    /// The SQL of each column.
    columns: &'a [String],
    /// The columns of the enclosing query.
    outer: &'a [String],
    /// The name of each view in the `select`, and in the crate.
    views: &'a [(String, String)],
    aliases: &'a RefCell<BTreeSet<String>>,
}

/// An expression over one row, and its type. With `wanted`, its values are cast to this type.
pub(super) fn expression(
    sql: &str,
    schema: &Schema,
    bindings: &SqlBindings,
    wanted: Option<&DataType>,
) -> EmitResult<(String, DataType)> {
    let mut scalar = resolve_expr(sql, schema, bindings)?;
    if let Some(ty) = wanted {
        scalar = Scalar {
            ty: ty.clone(),
            can_fail: true,
            kind: ScalarKind::Cast(Box::new(scalar)),
        };
    }
    Ok((
        over(
            &scalar,
            &schema.names().map(name).collect::<EmitResult<Vec<_>>>()?,
        )?,
        scalar.ty,
    ))
}

pub(super) fn over(scalar: &Scalar, columns: &[String]) -> EmitResult<String> {
    Ok(bare(
        &DataFusionScope {
            columns,
            outer: &[],
            views: &[],
            aliases: &RefCell::default(),
        }
        .scalar(scalar)?,
    )
    .to_owned())
}

/// Quotes an identifier if necessary.
pub(super) fn name(name: &str) -> EmitResult<String> {
    if name.is_empty() || quote::one_line(name) != name {
        return Err(Unsupported::new(format!("the name {name:?}")));
    }
    let is_word = name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let is_plain = is_word
        && (UNRESERVED_KEYWORDS.contains(&name)
            || !ALL_KEYWORDS.contains(&name.to_ascii_uppercase().as_str()));
    Ok(if is_plain {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    })
}

fn type_name(ty: &DataType) -> EmitResult<String> {
    Ok(match ty {
        DataType::Boolean => "boolean",
        DataType::Int8 => "tinyint",
        DataType::Int16 => "smallint",
        DataType::Int32 => "int",
        DataType::Int64 => "bigint",
        DataType::UInt8 => "tinyint unsigned",
        DataType::UInt16 => "smallint unsigned",
        DataType::UInt32 => "int unsigned",
        DataType::UInt64 => "bigint unsigned",
        DataType::Float32 => "real",
        DataType::Float64 => "double",
        DataType::Decimal {
            precision,
            scale: scale @ 0..,
        } => return Ok(format!("decimal({precision}, {scale})")),
        DataType::String | DataType::Enum(_) => "varchar",
        DataType::Date => "date",
        DataType::Timestamp { unit, zone: None } => {
            return Ok(format!("timestamp({})", second_digits(*unit)));
        }
        DataType::Timestamp {
            unit,
            zone: Some(zone),
        } if zone == "UTC" => return Ok(format!("timestamptz({})", second_digits(*unit))),
        _ => {
            return Err(Unsupported::new(format!(
                "the type `{ty}` in an expression"
            )));
        }
    }
    .to_owned())
}

fn typed(sql: &str, ty: &DataType) -> EmitResult<String> {
    if *ty == DataType::Time {
        return Ok(format!("arrow_cast({}, 'Time64(Microsecond)')", bare(sql)));
    }
    Ok(format!("cast({} as {})", bare(sql), type_name(ty)?))
}

/// Writes a typed literal. `None` is null.
pub(super) fn literal(text: Option<&str>, ty: &DataType) -> EmitResult<String> {
    match text {
        None if *ty == DataType::Null => Ok("null".to_owned()),
        None => typed("null", ty),
        Some(text) if ty.is_textual() => Ok(quote::text(text)),
        Some(text @ ("true" | "false")) if *ty == DataType::Boolean => Ok(text.to_owned()),
        Some(text) if ty.is_integer() && text.parse::<i128>().is_ok() => {
            if *ty == DataType::Int64 {
                Ok(number(text))
            } else {
                typed(text, ty)
            }
        }
        Some(text) if text.starts_with(['+', '-']) && !ty.is_numeric() => {
            Err(Unsupported::new(format!("the year of `{text}`")))
        }
        Some(text) => typed(&quote::text(text), ty),
    }
}

fn number(text: &str) -> String {
    if text.starts_with('-') {
        format!("({text})")
    } else {
        text.to_owned()
    }
}

impl DataFusionScope<'_> {
    fn scalar(&self, scalar: &Scalar) -> EmitResult<String> {
        let ty = &scalar.ty;
        super::code::data_type(ty)?;
        let sql = match &scalar.kind {
            ScalarKind::Column { depth, index } => [self.columns, self.outer]
                .get(*depth)
                .and_then(|columns| columns.get(*index))
                .cloned()
                .ok_or(Unsupported::new("this column of an outer query"))?,
            ScalarKind::Literal(text) => literal(text.as_deref(), ty)?,
            ScalarKind::Cast(value) => self.cast("", value, ty)?,
            ScalarKind::TryCast(value) => self.cast("try_", value, ty)?,
            ScalarKind::Binary(_, op, _) if op == "and" || op == "or" => {
                chain(&parts(scalar, op), op, |part| self.scalar(part))?
            }
            ScalarKind::Binary(left, op, right) => self.binary(left, op, right)?,
            ScalarKind::Call(name, args) => self.call(name, args, ty)?,
            ScalarKind::Case(arms, otherwise) => {
                case(arms, otherwise.as_deref(), |part| self.scalar(part))?
            }
            ScalarKind::Aggregate(call) => self.aggregate(call, ty)?,
            ScalarKind::Subquery(query) => self.single_value(query)?,
            // DataFusion only knows whether a row was found, and not whether the result is null.
            ScalarKind::Exists(_) | ScalarKind::In(..) => {
                return Err(Unsupported::new(
                    "`exists` or `in (select …)` in this position",
                ));
            }
        };

        if sql.len() > MAX_LENGTH {
            Err(Unsupported::new("an expression of this size"))
        } else {
            Ok(sql)
        }
    }

    fn cast(&self, prefix: &str, value: &Scalar, to: &DataType) -> EmitResult<String> {
        let sql = self.scalar(value)?;
        let from = &value.ty;
        if from.is_equivalent(to) || from.is_textual() && to.is_textual() {
            return Ok(sql);
        }
        // DataFusion would not read the exponent of a decimal, and has no names for other types.
        let is_known = !(from.is_textual() && matches!(to, DataType::Decimal { .. })
            || is_nested(from)
            || is_time(to) && from.is_numeric());
        if !is_known || *to == DataType::Time && !prefix.is_empty() {
            return Err(Unsupported::new(format!("a cast from `{from}` to `{to}`")));
        }

        if from.is_textual() && matches!(to, DataType::Date | DataType::Timestamp { .. }) {
            // The program fails for such a value, because it would get another result than Runi.
            let failure = typed(&format!("'?' || {sql}"), to)?;
            let parsed = typed(&iso_text(&sql, to), to)?;
            return Ok(format!(
                "(case when regexp_like(lower({sql}), '{NON_ISO_TIME}') then {failure} else {prefix}{parsed} end)"
            ));
        }

        let converted = format!("{prefix}{}", typed(&sql, to)?);
        if to.is_textual() && matches!(from, DataType::Timestamp { .. } | DataType::Time) {
            // DataFusion writes ISO 8601.
            let plain = format!("replace(replace({converted}, 'T', ' '), 'Z', '+00')");
            let pattern = r"(\.\d*[1-9])0+\b|([+-]\d\d):00$";
            return Ok(format!(
                r"regexp_replace({plain}, '{pattern}', '\1\2', 'g')"
            ));
        }
        Ok(converted)
    }

    /// A value that is compared with others. DataFusion has no consistent order for lists and
    /// structs.
    fn compared(&self, scalar: &Scalar) -> EmitResult<String> {
        if is_nested(&scalar.ty) {
            Err(Unsupported::new("a comparison of lists or structs"))
        } else {
            self.scalar(scalar)
        }
    }

    /// The right side of a comparison, where an exact number needs no cast.
    fn operand(&self, scalar: &Scalar) -> EmitResult<String> {
        match (constant(scalar), &scalar.ty) {
            (
                Some(text),
                DataType::Decimal { scale: 1.., .. }
                | DataType::Int8
                | DataType::Int16
                | DataType::Int32,
            ) => Ok(number(text)),
            _ => self.scalar(scalar),
        }
    }

    /// A key of a sort or of a window. Adding zero makes minus zero equal to zero.
    fn key(&self, scalar: &Scalar) -> EmitResult<String> {
        let sql = self.compared(scalar)?;
        Ok(if is_float(&scalar.ty) {
            format!("({sql} + {})", typed("0", &scalar.ty)?)
        } else {
            sql
        })
    }

    fn binary(&self, left: &Scalar, op: &str, right: &Scalar) -> EmitResult<String> {
        let right = match op {
            "=" | "!=" | "<" | "<=" | ">" | ">=" | "is distinct from" | "is not distinct from" => {
                self.operand(right)?
            }
            "+" | "-" | "*" | "/" | "%" if left.ty.is_numeric() && right.ty.is_numeric() => {
                self.scalar(right)?
            }
            "+" | "-" if is_time(&left.ty) && right.ty == DataType::Interval => {
                format!(
                    "interval {}",
                    quote::text(
                        constant(right)
                            .ok_or(Unsupported::new("an interval that is not a constant"))?
                    )
                )
            }
            "-" if left.ty == DataType::Date && right.ty == DataType::Date => self.scalar(right)?,
            "||" | "~" | "!~" | "~*" | "!~*" if left.ty.is_textual() && right.ty.is_textual() => {
                self.scalar(right)?
            }
            _ => {
                return Err(Unsupported::new(format!(
                    "`{op}` between `{}` and `{}`",
                    left.ty, right.ty
                )));
            }
        };

        Ok(format!("({} {op} {right})", self.compared(left)?))
    }
}
