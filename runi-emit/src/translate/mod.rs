//! Translates expressions to SQL with the same semantics. Everything that is not listed here is
//! rejected.
//!
//! Each result can be an operand: operators come with their parentheses. It has the type that Runi
//! gives it.

mod casts;
mod functions;
mod pattern;
mod select;
mod times;

pub(crate) use casts::{cast, literal};
pub(crate) use pattern::matches;

use crate::dialect::ScriptDialect;
use crate::{EmitResult, Unsupported, quote};
use runi_model::types::DataType;
use runi_sql::resolved::{Scalar, ScalarKind, SortKey};
use std::cell::RefCell;
use std::collections::BTreeSet;

/// Some translations repeat an operand, so nested ones could grow without bounds.
const MAX_LENGTH: usize = 1 << 20;
/// The periods of `date_trunc`.
pub(crate) const PERIODS: [&str; 8] = [
    "year", "quarter", "month", "week", "day", "hour", "minute", "second",
];

/// What an expression can read.
#[derive(Clone, Copy)]
pub(crate) struct TranslationScope<'a> {
    pub(crate) dialect: &'a dyn ScriptDialect,
    /// The SQL of each column.
    pub(crate) columns: &'a [String],
    pub(crate) outer: Option<&'a TranslationScope<'a>>,
    /// The name of each view in the `select`, and in the database.
    pub(crate) views: &'a [(String, String)],
    pub(crate) seen: &'a TranslationState,
}

/// State that accumulates during a translation.
#[derive(Default)]
pub(crate) struct TranslationState {
    /// The indexes of the columns that an expression without subqueries reads.
    pub(crate) columns: RefCell<BTreeSet<usize>>,
    aliases: RefCell<BTreeSet<String>>,
}

/// Removes the parentheses of an operator.
pub(crate) fn bare(sql: &str) -> &str {
    let is_operator = !sql.starts_with("(select");
    sql.strip_prefix('(')
        .and_then(|sql| sql.strip_suffix(')'))
        .filter(|_| is_operator)
        .unwrap_or(sql)
}

pub(crate) fn is_nested(ty: &DataType) -> bool {
    matches!(
        ty,
        DataType::List(_) | DataType::Struct(_) | DataType::Map(..)
    )
}

pub(crate) fn is_float(ty: &DataType) -> bool {
    matches!(ty, DataType::Float32 | DataType::Float64)
}

pub(crate) fn is_time(ty: &DataType) -> bool {
    matches!(ty, DataType::Date | DataType::Timestamp { .. })
}

/// A `case`, with the SQL that `scalar` writes for each of its parts.
pub(crate) fn case(
    arms: &[(Scalar, Scalar)],
    otherwise: Option<&Scalar>,
    scalar: impl Fn(&Scalar) -> EmitResult<String>,
) -> EmitResult<String> {
    let mut sql = "case".to_owned();
    for (when, then) in arms {
        sql += &format!(
            " when {} then {}",
            bare(&scalar(when)?),
            bare(&scalar(then)?)
        );
    }
    if let Some(otherwise) = otherwise {
        sql += &format!(" else {}", bare(&scalar(otherwise)?));
    }
    Ok(sql + " end")
}

/// Joins operands with `and` or `or`. Runi short-circuits, whereas databases guarantee that only
/// for `case`.
pub(crate) fn chain(
    parts: &[&Scalar],
    op: &str,
    scalar: impl Fn(&Scalar) -> EmitResult<String>,
) -> EmitResult<String> {
    let texts = parts
        .iter()
        .copied()
        .map(scalar)
        .collect::<EmitResult<Vec<_>>>()?;
    let all = texts.join(&format!(" {op} "));
    let decides = op == "or";
    let guards = texts
        .iter()
        .take(parts.iter().rposition(|part| part.can_fail).unwrap_or(0));
    let arms: String = guards
        .map(|sql| format!(" when {sql} is {decides} then {decides}"))
        .collect();
    Ok(if arms.is_empty() {
        format!("({all})")
    } else {
        format!("case{arms} else {all} end")
    })
}

pub(crate) fn constant(scalar: &Scalar) -> Option<&str> {
    if let ScalarKind::Literal(text) = &scalar.kind {
        text.as_deref()
    } else {
        None
    }
}

/// The operands of a chain of `and` or of `or`.
pub(crate) fn parts<'s>(scalar: &'s Scalar, op: &str) -> Vec<&'s Scalar> {
    let mut open = vec![scalar];
    let mut parts = Vec::new();
    while let Some(part) = open.pop() {
        match &part.kind {
            ScalarKind::Binary(left, inner, right) if inner == op => {
                open.extend([&**right, &**left])
            }
            _ => parts.push(part),
        }
    }
    parts
}

/// The number in `day + 1`, which the planner has turned into an interval.
fn days(interval: &Scalar) -> Option<&Scalar> {
    let ScalarKind::Cast(duration) = &interval.kind else {
        return None;
    };
    let ScalarKind::Cast(seconds) = &duration.kind else {
        return None;
    };
    let ScalarKind::Binary(days, op, factor) = &seconds.kind else {
        return None;
    };
    (interval.ty == DataType::Interval
        && days.ty.is_integer()
        && op == "*"
        && constant(factor) == Some("86400"))
    .then_some(days)
}

fn scale(ty: &DataType) -> i8 {
    if let DataType::Decimal { scale, .. } = ty {
        *scale
    } else {
        0
    }
}

impl<'a> TranslationScope<'a> {
    pub(crate) fn new(
        dialect: &'a dyn ScriptDialect,
        columns: &'a [String],
        seen: &'a TranslationState,
    ) -> Self {
        Self {
            dialect,
            columns,
            outer: None,
            views: &[],
            seen,
        }
    }

    pub(crate) fn scalar(&self, scalar: &Scalar) -> EmitResult<String> {
        let ty = &scalar.ty;
        self.dialect.type_name(ty)?;
        let sql = match &scalar.kind {
            ScalarKind::Column { depth, index } => {
                self.seen.columns.borrow_mut().insert(*index);
                let scope = std::iter::successors(Some(self), |scope| scope.outer).nth(*depth);
                scope
                    .and_then(|scope| scope.columns.get(*index))
                    .cloned()
                    .ok_or(Unsupported::new("this column"))?
            }
            ScalarKind::Literal(None) if *ty == DataType::Null => "null".to_owned(),
            ScalarKind::Literal(Some(text)) if ty.is_textual() && !text.contains('\0') => {
                quote::text(text)
            }
            ScalarKind::Literal(text) => literal(self.dialect, text.as_deref(), ty)?,
            ScalarKind::Cast(value) => cast(self.dialect, self.value(value)?, &value.ty, ty)?,
            ScalarKind::TryCast(value) => {
                casts::try_cast(self.dialect, &self.value(value)?, &value.ty, ty)?
            }
            ScalarKind::Binary(_, op, _) if op == "and" || op == "or" => {
                chain(&parts(scalar, op), op, |part| self.scalar(part))?
            }
            ScalarKind::Binary(left, op, right) => self.binary(left, op, right, ty)?,
            ScalarKind::Call(name, args) => self.call(name, args, ty)?,
            ScalarKind::Case(arms, otherwise) => {
                case(arms, otherwise.as_deref(), |part| self.scalar(part))?
            }
            ScalarKind::Aggregate(call) => self.aggregate(call, ty)?,
            ScalarKind::Exists(query) => format!("(exists {})", self.subquery(query)?),
            ScalarKind::In(value, query) => format!(
                "({} in {})",
                self.equality_operand(value)?,
                self.subquery(query)?
            ),
            ScalarKind::Subquery(query) => self.subquery(query)?,
        };

        if sql.len() > MAX_LENGTH {
            Err(Unsupported::new("an expression of this size"))
        } else {
            Ok(sql)
        }
    }

    /// Translates an expression for a context that does not determine the type of a literal.
    pub(crate) fn value(&self, scalar: &Scalar) -> EmitResult<String> {
        let sql = self.scalar(scalar)?;
        let is_untyped = matches!(scalar.kind, ScalarKind::Literal(_)) && !sql.starts_with("cast(");
        if is_untyped {
            self.typed(&sql, &scalar.ty)
        } else {
            Ok(sql)
        }
    }

    /// Translates an expression whose type another operand determines, so that a number needs no
    /// cast.
    fn operand(&self, scalar: &Scalar) -> EmitResult<String> {
        match constant(scalar) {
            Some(text) if scalar.ty.is_integer() && text.parse::<u16>().is_ok() => {
                Ok(text.to_owned())
            }
            _ => self.scalar(scalar),
        }
    }

    fn typed(&self, sql: &str, ty: &DataType) -> EmitResult<String> {
        Ok(self.dialect.check_overflow(
            format!("cast({} as {})", bare(sql), self.dialect.type_name(ty)?),
            ty,
        ))
    }

    /// Translates an operand of an equality comparison.
    fn equality_operand(&self, scalar: &Scalar) -> EmitResult<String> {
        if is_nested(&scalar.ty) {
            return Err(Unsupported::new("a comparison of lists or structs"));
        }
        self.value(scalar)
    }

    /// Translates an operand of an ordering comparison, or a sort key.
    fn ordered_operand(&self, scalar: &Scalar) -> EmitResult<String> {
        let sql = self.equality_operand(scalar)?;
        if scalar.ty.is_textual() {
            Ok(self.dialect.collate_by_code_point(sql))
        } else {
            Ok(sql)
        }
    }

    fn sort_keys(&self, keys: &[SortKey]) -> EmitResult<String> {
        let key = |key: &SortKey| {
            let direction = if key.ascending { "" } else { " desc" };
            let nulls = if key.nulls_first { "first" } else { "last" };
            Ok(format!(
                "{}{direction} nulls {nulls}",
                self.ordered_operand(&key.value)?
            ))
        };
        Ok(keys
            .iter()
            .map(key)
            .collect::<EmitResult<Vec<_>>>()?
            .join(", "))
    }

    fn binary(&self, left: &Scalar, op: &str, right: &Scalar, ty: &DataType) -> EmitResult<String> {
        match op {
            "=" | "!=" | "<" | "<=" | ">" | ">=" | "is distinct from" | "is not distinct from" => {
                let left = if op.starts_with(['<', '>']) {
                    self.ordered_operand(left)?
                } else {
                    self.equality_operand(left)?
                };
                Ok(format!("({left} {op} {})", self.operand(right)?))
            }
            "||" if left.ty.is_textual() && right.ty.is_textual() => Ok(format!(
                "({} || {})",
                self.value(left)?,
                self.scalar(right)?
            )),
            "+" | "-" | "*" | "/" | "%" if left.ty.is_numeric() && right.ty.is_numeric() => {
                self.arithmetic(left, op, right, ty)
            }
            "+" | "-" if left.ty == DataType::Date && days(right).is_some() => {
                let days = self.value(days(right).unwrap_or(right))?;
                Ok(format!(
                    "({} {op} cast({days} as integer))",
                    self.value(left)?
                ))
            }
            "+" | "-" if is_time(&left.ty) && right.ty == DataType::Interval => {
                let interval = quote::text(
                    constant(right)
                        .ok_or(Unsupported::new("an interval that is not a constant"))?,
                );
                self.typed(
                    &format!("({} {op} interval {interval})", self.scalar(left)?),
                    ty,
                )
            }
            "-" if left.ty == DataType::Date && right.ty == DataType::Date && ty.is_integer() => {
                self.typed(
                    &format!("({} - {})", self.scalar(left)?, self.scalar(right)?),
                    ty,
                )
            }
            "~" | "~*" => self.search(left, right, op.ends_with('*')),
            "!~" | "!~*" => Ok(format!(
                "(not {})",
                self.search(left, right, op.ends_with('*'))?
            )),
            _ => Err(Unsupported::new(format!(
                "`{op}` between `{}` and `{}`",
                left.ty, right.ty
            ))),
        }
    }

    fn arithmetic(
        &self,
        left: &Scalar,
        op: &str,
        right: &Scalar,
        ty: &DataType,
    ) -> EmitResult<String> {
        let a = self.scalar(left)?;
        let b = if *ty == DataType::Int64 {
            self.operand(right)?
        } else {
            self.scalar(right)?
        };

        match (ty, op) {
            (DataType::Decimal { scale: places, .. }, "/") => {
                let (dividend, divisor) = ((&*a, scale(&left.ty)), (&*b, scale(&right.ty)));
                let truncated = self.dialect.divide_decimals(dividend, divisor, places + 1);
                self.typed(&format!("round({truncated}, {places})"), ty)
            }
            // DuckDB would compute small decimals with 18 digits only.
            (DataType::Decimal { .. }, _) => {
                let wide = if op == "*" {
                    scale(&left.ty)
                } else {
                    scale(ty)
                };
                self.typed(
                    &format!("(cast({} as decimal(38, {wide})) {op} {b})", bare(&a)),
                    ty,
                )
            }
            (DataType::Float64, "/") => Ok(format!("runi_sql.divide({}, {})", bare(&a), bare(&b))),
            (DataType::Float32, "/") => {
                self.typed(&format!("runi_sql.divide({}, {})", bare(&a), bare(&b)), ty)
            }
            (DataType::Float32 | DataType::Float64, "%") | (DataType::UInt64, "/") => {
                Err(Unsupported::new(format!("`{op}` for the type `{ty}`")))
            }
            (_, "/") => Ok(self
                .dialect
                .check_overflow(self.dialect.divide_integers(&a, &b), ty)),
            _ => Ok(self.dialect.check_overflow(format!("({a} {op} {b})"), ty)),
        }
    }

    fn search(&self, text: &Scalar, pattern: &Scalar, ignores_case: bool) -> EmitResult<String> {
        let pattern =
            constant(pattern).ok_or(Unsupported::new("a pattern that is not a constant"))?;
        matches(
            self.dialect,
            &self.value(text)?,
            &format!("{}{pattern}", if ignores_case { "(?i)" } else { "" }),
        )
    }
}
