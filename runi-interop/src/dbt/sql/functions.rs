//! Rewrites calls of functions.

use super::TranslationNote;
use super::expressions::text_of;
use super::expressions::{ExpressionRewriter, is_float, operand, raw, round_to_even};
use crate::dbt::DbtDialect;
use runi_model::types::DataType;
use sqlparser::ast::{
    CastKind, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArguments, Ident, ObjectName, WindowType,
};

/// The functions that mean the same in Runi and in each warehouse that has them, unless they are
/// rewritten.
const PORTABLE_FUNCTIONS: &str = "abs any_value avg bool_and bool_or btrim char_length chr coalesce concat \
     concat_ws contains corr count cume_dist current_date dense_rank ends_with exp first_value \
     greatest lag last_value lead least left length ln log10 lower lpad ltrim make_date max md5 \
     median min now nth_value ntile nullif nvl2 percent_rank rank repeat replace reverse right \
     round row_number rpad rtrim split_part sqrt starts_with stddev stddev_pop stddev_samp \
     string_agg strpos sum translate upper var_pop var_samp";

/// The functions whose results in Runi can differ from those in DuckDB or PostgreSQL. All others are
/// tested against these databases; see `docs/reference/sql.md`.
const DIVERGENT_FUNCTIONS: [&str; 4] = [
    "generate_series",
    "regexp_matches",
    "to_hex",
    "to_timestamp",
];

/// Other names of Runi's functions.
const ALIASES: [(&str, &str); 13] = [
    ("ifnull", "coalesce"),
    ("nvl", "coalesce"),
    ("len", "length"),
    ("startswith", "starts_with"),
    ("endswith", "ends_with"),
    ("logical_or", "bool_or"),
    ("logical_and", "bool_and"),
    ("boolor_agg", "bool_or"),
    ("booland_agg", "bool_and"),
    ("variance", "var_samp"),
    ("listagg", "string_agg"),
    ("date_from_parts", "make_date"),
    ("mean", "avg"),
];

/// DuckDB's `corr`, which is NaN instead of null if there are rows, but one column is constant.
fn undefined_as_nan(correlation: &Function) -> String {
    let pairs = Function {
        name: ObjectName::from(vec![Ident::new("regr_count")]),
        ..correlation.clone()
    };
    format!("coalesce({correlation}, case when {pairs} > 0 then cast('NaN' as float64) end)")
}

impl ExpressionRewriter<'_, '_> {
    pub(super) fn function(
        &mut self,
        function: &mut Function,
    ) -> Result<Option<String>, TranslationNote> {
        let written = function.name.to_string();
        let mut name = ALIASES
            .iter()
            .find(|(alias, _)| *alias == written)
            .map_or(written.as_str(), |(_, name)| name);

        self.translator.set_null_order(&mut function.within_group);
        if let Some(WindowType::WindowSpec(window)) = &mut function.over {
            self.translator.set_null_order(&mut window.order_by);
            if self.dialect == DbtDialect::Snowflake
                && window.window_frame.is_none()
                && matches!(name, "last_value" | "nth_value")
            {
                self.remark(
                    name,
                    format!(
                        "without a frame, `{name}` stops at the current row; \
                     Snowflake reads the whole partition"
                    ),
                );
            }
        }

        let mut args = Vec::new();
        if let FunctionArguments::List(list) = &mut function.args {
            for clause in &mut list.clauses {
                if let FunctionArgumentClause::OrderBy(keys) = clause {
                    self.translator.set_null_order(keys);
                }
            }
            if name == "string_agg" && !function.within_group.is_empty() {
                list.clauses
                    .push(FunctionArgumentClause::OrderBy(std::mem::take(
                        &mut function.within_group,
                    )));
            }
            if name == "string_agg" && list.args.len() == 1 {
                let separator = if self.dialect == DbtDialect::Snowflake {
                    "''"
                } else {
                    "','"
                };
                list.args
                    .push(FunctionArg::Unnamed(FunctionArgExpr::Expr(raw(
                        separator.to_owned()
                    ))));
            }

            for arg in &mut list.args {
                if let FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) = arg {
                    name = self.aggregate(name, expr);
                    if matches!(name, "concat" | "concat_ws" | "string_agg") {
                        self.as_text(expr)?;
                        // PostgreSQL writes `t` or `f` here.
                        if self.dialect == DbtDialect::Postgres
                            && text_of(expr).is_none()
                            && self.type_of(expr) == DataType::Boolean
                        {
                            *expr = raw(format!("left(cast({expr} as string), 1)"));
                        }
                    }
                    args.push(expr.clone());
                }
            }
        }

        if let Some(sql) = self.scalar(name, &args)? {
            return Ok(Some(sql));
        }
        let is_verified = match self.dialect.shares_functions() {
            true => !DIVERGENT_FUNCTIONS.contains(&name),
            false => PORTABLE_FUNCTIONS.split(' ').any(|same| same == name) && written != "listagg",
        };
        if !is_verified {
            self.note_unverified(&written);
        }
        function.name = ObjectName::from(vec![Ident::new(name)]);

        let is_duckdb_corr = name == "corr" && self.dialect == DbtDialect::DuckDb;
        Ok(is_duckdb_corr.then(|| undefined_as_nan(function)))
    }

    /// Changes the argument of an aggregate, so that its window and its filter stay. Returns the
    /// name of the aggregate.
    fn aggregate<'n>(&mut self, name: &'n str, arg: &mut Expr) -> &'n str {
        match name {
            // Without rows, these return 0, and DuckDB returns null.
            "count_if" | "countif" if !self.dialect.shares_functions() => {
                *arg = raw(format!("case when {arg} then 1 end"));
                return "count";
            }
            "median" | "quantile_cont" | "percentile_cont"
                if self.dialect == DbtDialect::DuckDb
                    && matches!(self.type_of(arg), DataType::Decimal { .. })
                    && !matches!(arg, Expr::Value(_)) =>
            {
                let reason = format!("`{name}` of decimals keeps more digits than in DuckDB");
                self.remark(name, reason);
                *arg = raw(format!("cast({arg} as float64)"));
            }
            "sum"
                if self.dialect == DbtDialect::DuckDb && self.type_of(arg) == DataType::Boolean =>
            {
                *arg = raw(format!("cast({arg} as int64)"));
            }
            "avg" | "median" => {
                let ty = self.type_of(arg);
                let is_exact = matches!(ty, DataType::Decimal { .. });
                if self.dialect != DbtDialect::DuckDb
                    && (is_exact || ty.is_integer() && self.dialect != DbtDialect::BigQuery)
                {
                    self.remark(
                        name,
                        format!(
                            "`{name}` returns a float, and the warehouse a \
                         decimal; the last digits can differ"
                        ),
                    );
                }
                if is_exact
                    || name == "median" && ty.is_integer()
                    || name == "avg" && ty == DataType::Unknown
                {
                    *arg = raw(format!("cast({arg} as float64)"));
                }
            }
            _ => {}
        }

        name
    }

    fn scalar(&mut self, name: &str, args: &[Expr]) -> Result<Option<String>, TranslationNote> {
        let propagates_null = matches!(self.dialect, DbtDialect::Snowflake | DbtDialect::BigQuery);
        let joined = |separator: &str| args.iter().map(operand).collect::<Vec<_>>().join(separator);

        Ok(Some(match (name, args) {
            ("iff" | "if", [condition, yes, no]) => {
                format!("case when {condition} then {yes} else {no} end")
            }
            ("sha256", [value]) if self.dialect == DbtDialect::DuckDb => {
                format!("encode(sha256({value}), 'hex')")
            }
            ("reverse", [value]) if self.dialect == DbtDialect::DuckDb => {
                format!("reverse_graphemes({value})")
            }
            ("contains", [list, item]) if matches!(self.type_of(list), DataType::List(_)) => {
                format!("list_contains({list}, {item})")
            }
            ("zeroifnull", [value]) => format!("coalesce({value}, 0)"),
            ("nullifzero", [value]) => format!("nullif({value}, 0)"),
            ("mod", [_, _]) => format!("({})", joined(" % ")),
            ("div", [_, _]) if self.dialect == DbtDialect::BigQuery => {
                format!("({})", joined(" / "))
            }
            ("sign", [value]) => format!("cast(signum({value}) as int64)"),
            ("pow" | "power", [base, exponent]) if is_float(&self.type_of(base)) => {
                format!("power({base}, {exponent})")
            }
            ("pow" | "power", [base, exponent]) => {
                format!("power(cast({base} as float64), {exponent})")
            }
            ("safe_divide" | "div0", [dividend, divisor]) => {
                let by = format!("nullif({divisor}, 0)");
                let quotient = self
                    .divide(dividend, &by, divisor)
                    .unwrap_or_else(|| format!("({} / {by})", operand(dividend)));
                if name == "div0" {
                    format!(
                        "case when {} = 0 then 0 else {quotient} end",
                        operand(divisor)
                    )
                } else {
                    quotient
                }
            }
            ("concat", _) if propagates_null => format!("({})", joined(" || ")),
            ("greatest" | "least" | "concat_ws", _) if propagates_null => {
                format!(
                    "case when {} is not null then {name}({}) end",
                    joined(" is not null and "),
                    joined(", ")
                )
            }
            ("round", [value])
                if self.dialect == DbtDialect::Postgres && is_float(&self.type_of(value)) =>
            {
                round_to_even(value)
            }
            // BigQuery's `md5` returns bytes, whereas Runi's is already hex-encoded.
            ("to_hex", [hash])
                if self.dialect == DbtDialect::BigQuery && hash.to_string().starts_with("md5(") =>
            {
                hash.to_string()
            }
            ("date_part" | "datepart", [part, value]) => self.extract(&part.to_string(), value)?,
            ("date", [value]) => self.cast(CastKind::Cast, value, "date")?,
            _ if self.dialect.shares_functions() => return Ok(None),
            _ => return self.date_function(name, args),
        }))
    }
}
