//! Rewrites operators and casts, from the inside out.

use super::layout::literal;
use super::queries::QueryTranslator;
use super::types::data_type;
use super::{MAX_BYTES, TranslationNote, infer_columns, too_large};
use crate::dbt::DbtDialect;
use runi_model::schema::Schema;
use runi_model::sql::quote_name;
use runi_model::types::DataType;
use runi_sql::grammar::BETWEEN_SYMMETRIC;
use sqlparser::ast::{
    AccessExpr, BinaryOperator, CastKind, Expr, Interval, OrderByExpr, OrderByOptions, Query,
    Value, ValueWithSpan, VisitMut, VisitorMut,
};
use std::ops::ControlFlow;

/// The maximum number of type lookups in one query.
const MAX_TYPE_LOOKUPS: usize = 1000;

/// What the expressions of a `select` can read.
#[derive(Debug, Default)]
pub(super) struct RewriteScope {
    pub(super) tables: Vec<(String, Schema)>,
    /// Whether the columns of another table are unknown.
    pub(super) is_incomplete: bool,
    /// The selected columns so far. DuckDB and Snowflake let later ones use them.
    pub(super) aliases: Vec<(String, Expr)>,
}

/// SQL that is printed verbatim. It must be usable as an operand without parentheses.
pub(super) fn raw(sql: String) -> Expr {
    Expr::value(Value::Placeholder(sql))
}

/// Prints an expression, in parentheses if operator precedence could change its meaning.
pub(super) fn operand(expr: &Expr) -> String {
    match expr {
        Expr::Identifier(_)
        | Expr::CompoundIdentifier(_)
        | Expr::Value(_)
        | Expr::Function(_)
        | Expr::Nested(_)
        | Expr::Cast { .. } => expr.to_string(),
        _ => format!("({expr})"),
    }
}

/// Prints an expression without its outer parentheses.
pub(super) fn bare(expr: &Expr) -> String {
    let sql = match expr {
        Expr::Nested(inner) => return bare(inner),
        Expr::Value(_) => expr.to_string(),
        _ => return expr.to_string(),
    };
    let inner = sql.strip_prefix('(').and_then(|sql| sql.strip_suffix(')'));
    // In `(a) + (b)`, the first parenthesis does not match the last one.
    let is_enclosed = |inner: &&str| {
        !inner.contains(['\'', '"']) && inner.chars().try_fold(0_usize, paren_depth).is_some()
    };
    inner.filter(is_enclosed).unwrap_or(&sql).to_owned()
}

fn paren_depth(depth: usize, c: char) -> Option<usize> {
    (depth + usize::from(c == '(')).checked_sub(usize::from(c == ')'))
}

/// The keys in a literal such as `'{items,0}'`, as the arguments `'items', '0'`.
fn path_keys(path: &Expr) -> Option<String> {
    let keys = text_of(path)?.strip_prefix('{')?.strip_suffix('}')?;
    let is_plain = !keys.is_empty() && !keys.contains(['"', '\\', '$', '-']);
    let keys = keys.split(',').map(|key| literal(key.trim()));
    is_plain.then(|| keys.collect::<Vec<_>>().join(", "))
}

pub(super) fn text_of(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Value(ValueWithSpan {
            value: Value::SingleQuotedString(text),
            ..
        }) => Some(text),
        _ => None,
    }
}

fn compares_rows(expr: &Expr) -> bool {
    match expr {
        Expr::BinaryOp { left: row, .. }
        | Expr::InList {
            expr: row,
            negated: true,
            ..
        } => matches!(**row, Expr::Tuple(_)),
        _ => false,
    }
}

pub(super) fn is_float(ty: &DataType) -> bool {
    matches!(ty, DataType::Float32 | DataType::Float64)
}

/// Rounds a float as DuckDB and PostgreSQL do in a cast: `2.5` becomes 2.
pub(super) fn round_to_even(value: &Expr) -> String {
    format!(
        "case when abs({0} % 1) = 0.5 then 2 * round({0} / 2) else round({value}) end",
        operand(value)
    )
}

impl QueryTranslator<'_> {
    /// Rewrites all expressions in a part of a query.
    pub(super) fn rewrite(
        &mut self,
        part: &mut impl VisitMut,
        scope: &RewriteScope,
    ) -> Result<(), TranslationNote> {
        part.visit(&mut ExpressionRewriter {
            dialect: self.dialect,
            translator: self,
            scope,
            depth: 0,
        })
        .break_value()
        .map_or(Ok(()), Err)
    }

    /// Makes the warehouse's default null ordering explicit. In Runi, as in PostgreSQL and
    /// Snowflake, null sorts as the greatest value.
    pub(super) fn set_null_order(&self, keys: &mut [OrderByExpr]) {
        for key in keys {
            self.set_null_order_of(&mut key.options);
        }
    }

    pub(super) fn set_null_order_of(&self, options: &mut OrderByOptions) {
        options.nulls_first = options.nulls_first.or(match (self.dialect, options.asc) {
            (DbtDialect::DuckDb | DbtDialect::BigQuery, Some(false)) => Some(false),
            (DbtDialect::BigQuery, _) => Some(true),
            _ => None,
        });
    }
}

pub(super) struct ExpressionRewriter<'r, 't> {
    pub(super) dialect: DbtDialect,
    pub(super) translator: &'r mut QueryTranslator<'t>,
    scope: &'r RewriteScope,
    /// The number of sub-queries around the visited part. They are translated with their own scope.
    depth: usize,
}

impl VisitorMut for ExpressionRewriter<'_, '_> {
    type Break = TranslationNote;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<TranslationNote> {
        self.depth += 1;
        if self.depth == 1 {
            self.translator
                .query(query)
                .map_or_else(ControlFlow::Break, ControlFlow::Continue)
        } else {
            ControlFlow::Continue(())
        }
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<TranslationNote> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    /// Protects the names of fields, which would be mistaken for aliases.
    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<TranslationNote> {
        if let (0, Expr::CompoundFieldAccess { access_chain, .. }) = (self.depth, expr) {
            for access in access_chain {
                if let AccessExpr::Dot(field @ Expr::Identifier(_)) = access {
                    *field = raw(field.to_string());
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<TranslationNote> {
        if self.depth > 0 {
            return ControlFlow::Continue(());
        }

        match self.expression(expr) {
            Err(remark) => return ControlFlow::Break(remark),
            Ok(Some(sql)) if sql.len() > MAX_BYTES => return ControlFlow::Break(too_large()),
            Ok(Some(sql)) => *expr = raw(sql),
            Ok(None) => {}
        }
        if self.translator.type_lookups > MAX_TYPE_LOOKUPS {
            ControlFlow::Break(too_large())
        } else {
            ControlFlow::Continue(())
        }
    }
}

impl ExpressionRewriter<'_, '_> {
    pub(super) fn remark(&mut self, near: &str, reason: impl Into<String>) {
        self.translator
            .remarks
            .push(TranslationNote::new(near, reason));
    }

    pub(super) fn note_unverified(&mut self, near: &str) {
        self.remark(
            near,
            format!(
                "`{near}` is kept as it is, and may have other results than in {}",
                self.dialect.name()
            ),
        );
    }

    /// The type of a translated expression, or `Unknown`.
    pub(super) fn type_of(&mut self, expr: &Expr) -> DataType {
        let sql = expr.to_string();
        if sql.parse::<i64>().is_ok() {
            return DataType::Int64;
        }
        if let Some(column) = self
            .scope
            .tables
            .iter()
            .find_map(|(_, schema)| schema.get(&sql))
        {
            return column.ty.clone();
        }

        self.translator.type_lookups += 1;
        let tables: Vec<String> = self
            .scope
            .tables
            .iter()
            .map(|(name, _)| quote_name(name))
            .collect();
        let from = if tables.is_empty() {
            String::new()
        } else {
            format!(" from {}", tables.join(" cross join "))
        };

        let mut views = self.translator.views();
        views.retain(|(view, _)| self.scope.tables.iter().all(|(name, _)| name != view));
        views.extend(self.scope.tables.iter().cloned());
        infer_columns(&format!("select {sql} as x{from}"), &views)
            .and_then(|schema| schema.columns.into_iter().next())
            .map_or(DataType::Unknown, |column| column.ty)
    }

    /// The definition of an alias, unless a table has a column with this name.
    fn lateral_alias(&self, name: &str) -> Option<String> {
        let mut tables = self.scope.tables.iter();
        if self.scope.is_incomplete || tables.any(|(_, schema)| schema.get(name).is_some()) {
            return None;
        }

        let alias = self.scope.aliases.iter().find(|(alias, _)| alias == name);
        alias.map(|(_, expr)| operand(expr))
    }

    /// The SQL that replaces an expression whose parts are translated.
    fn expression(&mut self, expr: &mut Expr) -> Result<Option<String>, TranslationNote> {
        if self.dialect == DbtDialect::DuckDb && compares_rows(expr) {
            self.remark(
                "(",
                "a comparison of rows with a null is null, whereas DuckDB compares nulls as values",
            );
        }

        match expr {
            Expr::Identifier(name) => return Ok(self.lateral_alias(&name.value)),
            Expr::CompoundIdentifier(parts) => self.translator.unqualify(parts),
            Expr::Value(_) => {
                return Ok(text_of(expr)
                    .filter(|text| text.contains(|c: char| c == '\'' || c.is_control()))
                    .map(literal));
            }
            Expr::BinaryOp {
                left,
                op: BinaryOperator::StringConcat,
                right,
            } => return self.concatenation(left, right),
            Expr::BinaryOp { left, op, right } => return Ok(self.operator(left, op, right)),
            Expr::Cast {
                kind,
                expr,
                data_type,
                array,
                format: None,
            } => {
                let name = format!("{data_type}{}", if *array { "[]" } else { "" });
                return self.cast(kind.clone(), expr, &name).map(Some);
            }
            // In Runi, such a literal would keep its zone.
            Expr::TypedString(typed)
                if matches!(typed.data_type, sqlparser::ast::DataType::Timestamp(..)) =>
            {
                let text = Expr::Value(typed.value.clone());
                return self
                    .cast(CastKind::Cast, &text, &typed.data_type.to_string())
                    .map(Some);
            }
            Expr::Function(function) => return self.function(function),
            Expr::Extract { field, expr, .. } => {
                return self.extract(&field.to_string(), expr).map(Some);
            }
            Expr::Interval(interval) => return self.interval(interval),
            Expr::Like {
                pattern,
                escape_char,
                ..
            }
            | Expr::ILike {
                pattern,
                escape_char,
                ..
            } => {
                let is_literal = matches!(self.dialect, DbtDialect::DuckDb | DbtDialect::Snowflake)
                    && escape_char.is_none();
                if let Some(text) =
                    text_of(pattern).filter(|text| is_literal && text.contains('\\'))
                {
                    **pattern = raw(literal(&text.replace('\\', "\\\\")));
                }
            }
            Expr::Substring {
                substring_from: Some(start),
                ..
            } if start.to_string().starts_with(['-', '0']) => self.note_unverified("substr"),
            Expr::Trim {
                expr,
                trim_characters: Some(characters),
                ..
            } => {
                return Ok(characters
                    .first()
                    .map(|characters| format!("btrim({expr}, {characters})")));
            }
            Expr::CompoundFieldAccess { .. } if self.dialect.shares_functions() => {}
            Expr::CompoundFieldAccess { .. } | Expr::JsonAccess { .. } => self.note_unverified("["),
            Expr::SimilarTo {
                negated,
                expr,
                pattern,
                ..
            } if self.dialect == DbtDialect::DuckDb => {
                let not = if *negated { "not " } else { "" };
                return Ok(Some(format!("({not}regexp_full_match({expr}, {pattern}))")));
            }
            Expr::AtTimeZone { .. } => self.note_unverified("at time zone"),
            Expr::RLike { .. } => self.note_unverified("rlike"),
            Expr::Cast { .. } => self.note_unverified("format"),
            _ => {}
        }

        Ok(None)
    }

    /// Rewrites `interval (n) day`.
    fn interval(&mut self, interval: &Interval) -> Result<Option<String>, TranslationNote> {
        let (Some(unit), None) = (&interval.leading_field, &interval.last_field) else {
            return Ok(None);
        };
        let (mut amount, unit) = ((*interval.value).clone(), unit.to_string());

        // DuckDB keeps a fraction only of seconds.
        if self.dialect == DbtDialect::DuckDb && !unit.contains("SECOND") {
            let ty = self.type_of(&amount);
            if ty.is_numeric() && !ty.is_integer() {
                amount = raw(format!("trunc({})", bare(&amount)));
            }
        }
        super::dates::interval(&amount, &unit).map(Some)
    }

    fn concatenation(
        &mut self,
        left: &mut Expr,
        right: &mut Expr,
    ) -> Result<Option<String>, TranslationNote> {
        let types = [self.as_text(left)?, self.as_text(right)?];

        // Only PostgreSQL ignores a null list, as Runi does.
        let has_list = types.iter().any(|ty| matches!(ty, DataType::List(_)));
        if !has_list || self.dialect == DbtDialect::Postgres {
            return Ok(None);
        }

        let (left, right) = (operand(left), operand(right));
        Ok(Some(format!(
            "case when {left} is not null and {right} is not null then {left} || {right} end"
        )))
    }

    /// Adds an explicit cast to an operand of a string concatenation, if Runi would format the
    /// value differently. Returns the operand's type before that cast.
    pub(super) fn as_text(&mut self, expr: &mut Expr) -> Result<DataType, TranslationNote> {
        let is_concatenation = matches!(
            expr,
            Expr::BinaryOp {
                op: BinaryOperator::StringConcat,
                ..
            }
        );
        if is_concatenation || text_of(expr).is_some() {
            return Ok(DataType::String);
        }

        let ty = self.type_of(expr);
        match ty {
            DataType::Timestamp { .. } => *expr = raw(self.cast(CastKind::Cast, expr, "string")?),
            // Only for the remark. The number stays, because the parser reads `a || b * c` as
            // `(a || b) * c`.
            DataType::Float32 | DataType::Float64 => {
                self.cast(CastKind::Cast, expr, "string")?;
            }
            _ => {}
        }
        Ok(ty)
    }

    fn operator(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Option<String> {
        use BinaryOperator as Op;
        // The parser reads `a || b / c` as `(a || b) / c`, and the warehouses do not.
        if let (
            Op::Divide,
            Expr::BinaryOp {
                left: text,
                op: Op::StringConcat,
                right: dividend,
            },
        ) = (op, left)
        {
            return self
                .divide(dividend, &operand(right), right)
                .map(|quotient| format!("({text} || {quotient})"));
        }

        match op {
            Op::Divide => return self.divide(left, &operand(right), right),
            Op::DuckIntegerDivide => {
                // Only integer division truncates.
                let has_decimal = [left, right]
                    .into_iter()
                    .any(|side| matches!(self.type_of(side), DataType::Decimal { .. }));
                return Some(if has_decimal {
                    format!("(cast({left} as float64) / {right})")
                } else {
                    format!("({left} // {right})")
                });
            }
            Op::Plus | Op::Minus if right.to_string().to_lowercase().contains("interval") => {
                if matches!(
                    left,
                    Expr::BinaryOp {
                        op: Op::StringConcat,
                        ..
                    }
                ) {
                    self.note_unverified("||");
                }
                return self
                    .keeps_date(left, right)
                    .then(|| format!("cast({left} {op} {right} as date)"));
            }
            Op::Plus | Op::Minus | Op::Multiply => return self.single_precision(left, op, right),
            Op::Modulo | Op::StringConcat | Op::And | Op::Or => {}
            Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq => {
                return self.comparison(left, op, right);
            }
            Op::HashArrow | Op::HashLongArrow if let Some(keys) = path_keys(right) => {
                let suffix = if *op == Op::HashArrow { "" } else { "_text" };
                return Some(format!("json_extract_path{suffix}({left}, {keys})"));
            }
            Op::Custom(name) if name == BETWEEN_SYMMETRIC => {
                let Expr::Tuple(bounds) = right else {
                    return None;
                };
                let bounds: Vec<String> = bounds.iter().map(operand).collect();
                return Some(format!(
                    "({} {name} {})",
                    operand(left),
                    bounds.join(" and ")
                ));
            }
            Op::BitwiseXor if self.dialect.shares_functions() => {
                return Some(format!("power(cast({left} as float64), {right})"));
            }
            other => self.note_unverified(&other.to_string()),
        }

        None
    }

    /// DuckDB combines a `real` with an exact number in 32 bits.
    fn single_precision(
        &mut self,
        left: &Expr,
        op: &BinaryOperator,
        right: &Expr,
    ) -> Option<String> {
        let mut columns = self
            .scope
            .tables
            .iter()
            .flat_map(|(_, schema)| &schema.columns);
        if self.dialect != DbtDialect::DuckDb || !columns.any(|it| it.ty == DataType::Float32) {
            return None;
        }

        let is_exact = |ty: &DataType| ty.is_numeric() && !is_float(ty);
        match (self.type_of(left), self.type_of(right)) {
            (DataType::Float32, ty) if is_exact(&ty) => {
                Some(format!("({left} {op} cast({right} as real))"))
            }
            (ty, DataType::Float32) if is_exact(&ty) => {
                Some(format!("(cast({left} as real) {op} {right})"))
            }
            _ => None,
        }
    }

    /// DuckDB converts a boolean or a string that is compared with an integer literal.
    fn comparison(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> Option<String> {
        let is_integer =
            matches!(right, Expr::Value(_)) && right.to_string().parse::<i64>().is_ok();
        let is_converted = self.dialect == DbtDialect::DuckDb
            && is_integer
            && matches!(self.type_of(left), DataType::Boolean | DataType::String);
        is_converted.then(|| format!("(cast({left} as int64) {op} {right})"))
    }

    /// Whether the warehouse returns a date for this sum, and not a timestamp as Runi does.
    fn keeps_date(&mut self, date: &Expr, interval: &Expr) -> bool {
        let written = interval.to_string().to_lowercase();
        self.dialect == DbtDialect::Snowflake
            && !["hour", "min", "sec"]
                .iter()
                .any(|unit| written.contains(unit))
            && self.type_of(date) == DataType::Date
            && self.type_of(interval) == DataType::Interval
    }

    /// Divides by `by`, which has the type of `divisor`. Returns `None` if `/` means the same in
    /// Runi.
    pub(super) fn divide(&mut self, dividend: &Expr, by: &str, divisor: &Expr) -> Option<String> {
        let (left, right) = (self.type_of(dividend), self.type_of(divisor));
        let as_float = Some(format!("(cast({dividend} as float64) / {by})"));
        let exact = format!("cast({dividend} as decimal(38, 12)) / {by}");
        let are_integers = left.is_integer() && right.is_integer();

        match self.dialect {
            _ if is_float(&left) || is_float(&right) || left == DataType::Interval => None,
            DbtDialect::DuckDb => as_float,
            DbtDialect::BigQuery if are_integers => as_float,
            DbtDialect::Postgres if are_integers => {
                self.remark(
                    "/",
                    "`/` truncates integer division; PostgreSQL does not if an operand is from \
                     `extract`, or is a sum from another model",
                );
                None
            }
            _ if !left.is_numeric() || !right.is_numeric() => {
                self.remark(
                    "/",
                    "the types around `/` are not known, so it divides floats",
                );
                as_float
            }
            DbtDialect::Postgres => {
                self.remark(
                    "/",
                    "a quotient of decimals has 16 digits after the point, and \
                     PostgreSQL can have more",
                );
                Some(format!("({exact})"))
            }
            DbtDialect::BigQuery => Some(format!("round({exact}, 9)")),
            DbtDialect::Snowflake => {
                let scale = if let DataType::Decimal { scale, .. } = left {
                    scale
                } else {
                    0
                };
                Some(format!(
                    "round({exact}, {})",
                    scale.max((scale + 6).min(12))
                ))
            }
        }
    }

    pub(super) fn cast(
        &mut self,
        kind: CastKind,
        expr: &Expr,
        name: &str,
    ) -> Result<String, TranslationNote> {
        let name = name.to_lowercase();
        let is_try_cast = matches!(kind, CastKind::TryCast | CastKind::SafeCast);
        let cast = if is_try_cast { "try_cast" } else { "cast" };
        let mut value = bare(expr);

        let to = data_type(&name, self.dialect).filter(|ty| !matches!(ty, DataType::List(_)));
        let Some(to) = to else {
            self.note_unverified(&name);
            return Ok(format!("{cast}({value} as {name})"));
        };

        if is_try_cast
            && self.dialect != DbtDialect::DuckDb
            && matches!(to, DataType::Date | DataType::Timestamp { .. })
            && self.type_of(expr) == DataType::String
        {
            let reason = "a date in an ambiguous format, such as `1/5/2024`, becomes null";
            self.remark(&name, reason);
        }
        if matches!(to, DataType::Timestamp { .. }) && name.contains('(') {
            self.remark(&name, "the cast does not round to this precision");
        }

        match &to {
            DataType::Int64 => {
                let from = self.type_of(expr);
                let rounds_to_even =
                    matches!(self.dialect, DbtDialect::DuckDb | DbtDialect::Postgres);
                if is_float(&from) && !rounds_to_even {
                    value = format!("round({value})");
                } else if is_try_cast
                    && from == DataType::String
                    && matches!(self.dialect, DbtDialect::DuckDb | DbtDialect::Snowflake)
                {
                    // These warehouses also parse strings with a fractional part.
                    value = format!("round(try_cast({value} as decimal(38, 9)))");
                } else if from == DataType::Unknown && !rounds_to_even {
                    self.remark(
                        &name,
                        "a cast to an integer rounds a float to even, and the warehouse away from zero",
                    );
                }
            }
            DataType::String => match self.type_of(expr) {
                DataType::Timestamp { zone: None, .. }
                    if matches!(self.dialect, DbtDialect::DuckDb | DbtDialect::Postgres) => {}
                DataType::Interval if self.dialect == DbtDialect::Postgres => {}
                from @ (DataType::Timestamp { .. }
                | DataType::Interval
                | DataType::Float32
                | DataType::Float64) => {
                    self.remark(
                        &name,
                        format!(
                            "a `{from}` may be formatted differently than in {}, which changes its hash",
                            self.dialect.name()
                        ),
                    );
                }
                _ if name.contains('(') && self.dialect == DbtDialect::Postgres => {
                    self.remark(&name, "the cast does not shorten the text")
                }
                _ => {}
            },
            // DuckDB converts the binary value, and Runi its shortest text.
            DataType::Decimal { .. }
                if self.dialect == DbtDialect::DuckDb
                    && self.type_of(expr) == DataType::Float32 =>
            {
                value = format!("cast({value} as float64)");
            }
            DataType::Decimal { .. }
                if self.dialect == DbtDialect::Postgres && !name.contains('(') =>
            {
                self.remark(&name, "`numeric` without digits becomes `decimal(38, 9)`");
            }
            DataType::Timestamp { zone: Some(_), .. } => {
                return Ok(format!("{cast}({value} as timestamptz)"));
            }
            _ => {}
        }

        Ok(format!("{cast}({value} as {to})"))
    }
}
