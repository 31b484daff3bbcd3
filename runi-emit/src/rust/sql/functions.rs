//! The functions, aggregates and window functions that give the same results in the crate as in
//! Runi.

use super::{DataFusionScope, constant, is_float, is_time, number, typed};
use crate::translate::round_half_to_even;
use crate::translate::{PERIODS, bare, is_nested};
use crate::{EmitResult, Unsupported};
use runi_model::sql::EXACT_ROUNDING_PLACES;
use runi_model::types::DataType;
use runi_sql::resolved::{AggregateCall, OverClause, Scalar, SortKey};

/// Functions that Runi uses unmodified, for arguments that are not lists or structs.
const PLAIN: &str = "abs acos ascii asin atan atan2 btrim cbrt character_length chr concat \
     concat_ws contains cos current_date degrees ends_with exp greatest initcap isnan least left \
     levenshtein ln log log10 log2 lower lpad ltrim make_date md5 octet_length pi power radians \
     regexp_count regexp_like repeat replace reverse right rpad rtrim signum sin split_part sqrt \
     starts_with strpos substr tan to_char to_date to_hex translate upper";

pub(super) fn direction(key: &SortKey) -> &'static str {
    match (key.ascending, key.nulls_first) {
        (true, false) => "",
        (true, true) => " nulls first",
        (false, false) => " desc nulls last",
        (false, true) => " desc",
    }
}

impl DataFusionScope<'_> {
    fn list(
        &self,
        args: &[Scalar],
        each: impl Fn(&Self, &Scalar) -> EmitResult<String>,
    ) -> EmitResult<String> {
        Ok(args
            .iter()
            .map(|arg| Ok(bare(&each(self, arg)?).to_owned()))
            .collect::<EmitResult<Vec<_>>>()?
            .join(", "))
    }

    pub(super) fn call(&self, name: &str, args: &[Scalar], ty: &DataType) -> EmitResult<String> {
        let rejected = || {
            Unsupported::new(format!(
                "the call `{name}({})`",
                args.iter()
                    .map(|arg| arg.ty.to_string())
                    .collect::<Vec<_>>()
                    .join(", ")
            ))
        };
        let plain = |name: &str| {
            Ok::<_, Unsupported>(format!("{name}({})", self.list(args, Self::scalar)?))
        };

        Ok(match (name, args) {
            ("not", [value]) => format!("(not {})", self.scalar(value)?),
            ("negative", [value]) if ty.is_numeric() => format!("(- {})", self.scalar(value)?),
            (_, [value]) if name.starts_with("is ") => format!("({} {name})", self.scalar(value)?),
            ("between", [value, low, high]) => {
                format!(
                    "({} between {} and {})",
                    self.compared(value)?,
                    self.operand(low)?,
                    self.operand(high)?
                )
            }
            ("in", [value, list @ ..]) if !list.is_empty() => format!(
                "({} in ({}))",
                self.key(value)?,
                self.list(list, Self::key)?
            ),
            ("like" | "ilike", [text, pattern]) => {
                format!("({} {name} {})", self.scalar(text)?, self.scalar(pattern)?)
            }
            ("coalesce" | "nvl", _) => plain("coalesce")?,
            ("nullif", _) => format!("nullif({})", self.list(args, Self::key)?),
            ("ceil" | "floor" | "trunc", [value]) if is_float(&value.ty) => plain(name)?,
            ("rint", [value]) => round_half_to_even(&self.scalar(value)?, "round"),
            ("round", [value, places @ ..]) => {
                let places = places
                    .first()
                    .map_or(Some("0"), constant)
                    .filter(|places| places.parse::<i32>().is_ok())
                    .ok_or_else(rejected)?;
                if is_float(ty)
                    && places
                        .parse()
                        .is_ok_and(|it| EXACT_ROUNDING_PLACES.contains(&it))
                {
                    let value = self.scalar(value)?;
                    return match ty {
                        DataType::Float64 => Ok(round_exact(&value, places)),
                        _ => typed(
                            &round_exact(&typed(&value, &DataType::Float64)?, places),
                            ty,
                        ),
                    };
                }

                let sql = format!(
                    "round({}, {})",
                    bare(&self.scalar(value)?),
                    bare(&number(places))
                );
                if is_float(ty) { sql } else { typed(&sql, ty)? }
            }
            ("date_part", [_, value]) if is_time(&value.ty) => plain(name)?,
            ("date_trunc", [period, value]) if is_time(&value.ty) => {
                constant(period)
                    .filter(|period| PERIODS.contains(&period.to_lowercase().as_str()))
                    .ok_or_else(rejected)?;
                plain(name)?
            }
            ("now", []) => typed("now()", ty)?,
            ("arrow_cast", [value, _]) => self.cast("", value, ty)?,
            ("get_field" | "array_element" | "array_length" | "array_has", _) => plain(name)?,
            _ if PLAIN.split_whitespace().any(|known| known == name)
                && !args.iter().any(|arg| is_nested(&arg.ty)) =>
            {
                plain(name)?
            }
            _ => return Err(rejected()),
        })
    }

    pub(super) fn sort_keys(&self, keys: &[SortKey]) -> EmitResult<String> {
        Ok(keys
            .iter()
            .map(|key| Ok(format!("{}{}", self.key(&key.value)?, direction(key))))
            .collect::<EmitResult<Vec<_>>>()?
            .join(", "))
    }

    pub(super) fn aggregate(&self, call: &AggregateCall, ty: &DataType) -> EmitResult<String> {
        let name = call.name.as_str();
        let rejected = || Unsupported::new(format!("this call of `{name}`"));
        let order = if call.order.is_empty() {
            String::new()
        } else {
            format!(" order by {}", self.sort_keys(&call.order)?)
        };

        let filter = call
            .filter
            .as_ref()
            .map(|rows| self.scalar(rows))
            .transpose()?;
        let mut suffix = filter
            .as_ref()
            .map(|rows| format!(" filter (where {})", bare(rows)))
            .unwrap_or_default();
        if let Some(window) = &call.over {
            suffix += &self.over_clause(call, window)?;
        }

        // DataFusion subtracts the rows that leave a frame, which is not exact for floats.
        let is_moving = call
            .over
            .as_ref()
            .is_some_and(|window| !window.frame.contains("unbounded preceding"));
        let of = |args: &str| {
            format!(
                "{name}({}{args}{order}){suffix}",
                if call.distinct { "distinct " } else { "" }
            )
        };

        // DataFusion would also evaluate the value in rows that the filter removes.
        let value = |value: &Scalar| {
            let sql = if call.distinct {
                self.key(value)?
            } else {
                self.compared(value)?
            };
            Ok::<_, Unsupported>(
                filter
                    .as_ref()
                    .filter(|_| value.can_fail)
                    .map_or(bare(&sql).to_owned(), |rows| {
                        format!("case when {rows} then {sql} end")
                    }),
            )
        };

        match (name, call.args.as_slice()) {
            ("count", [only]) if constant(only).is_some() && !call.distinct => Ok(of("*")),
            ("count" | "min" | "max", [only]) => Ok(of(&value(only)?)),
            ("median", [only]) if is_float(&only.ty) && call.over.is_none() && !call.distinct => {
                Ok(of(&value(only)?))
            }
            ("bool_and" | "bool_or", [only]) if !is_moving => Ok(of(&value(only)?)),
            ("sum" | "avg" | "stddev" | "stddev_pop" | "var" | "var_pop", [only])
                if is_float(&only.ty) && !is_moving && !call.distinct =>
            {
                Ok(of(&value(only)?))
            }
            // In their own type, sums could wrap around.
            ("sum", [only]) if only.ty.is_integer() => typed(
                &of(&format!("cast({} as decimal(38, 0))", value(only)?)),
                ty,
            ),
            ("sum" | "avg", [only]) if name == "sum" || !call.distinct => match only.ty {
                // DataFusion adds four digits, and Runi's average has at least 16.
                DataType::Decimal {
                    precision: ..=24,
                    scale,
                } if name == "avg" => {
                    let scale = scale.max(12);
                    let wide = format!("cast({} as decimal(38, {scale}))", value(only)?);
                    typed(&of(&wide), ty)
                }
                DataType::Decimal {
                    precision: ..=24, ..
                } => Ok(of(&value(only)?)),
                DataType::Decimal { scale, .. } if name == "sum" => typed(
                    &of(&format!("cast({} as decimal(76, {scale}))", value(only)?)),
                    ty,
                ),
                _ => Err(rejected()),
            },
            ("string_agg", [only, separator])
                if call.over.is_none() && constant(separator).is_some() =>
            {
                Ok(of(&format!(
                    "{}, {}",
                    value(only)?,
                    self.scalar(separator)?
                )))
            }
            ("row_number" | "rank" | "dense_rank" | "ntile", _) => {
                typed(&of(&self.list(&call.args, Self::scalar)?), ty)
            }
            (
                "percent_rank" | "cume_dist" | "first_value" | "last_value" | "nth_value" | "lag"
                | "lead",
                _,
            ) if call.over.is_some() => Ok(of(&self.list(&call.args, Self::scalar)?)),
            _ => Err(rejected()),
        }
    }

    /// The `over (…)` clause of a window function, with a leading space.
    fn over_clause(&self, call: &AggregateCall, window: &OverClause) -> EmitResult<String> {
        // DataFusion converts the offset of a range to the type of the key.
        if call.distinct
            || window.frame.starts_with("range")
                && window.frame.contains(|c: char| c.is_ascii_digit())
        {
            return Err(Unsupported::new(
                "`distinct` or a `range` with an offset in a window function",
            ));
        }
        let clauses = [
            ("partition by ", self.list(&window.partition, Self::key)?),
            ("order by ", self.sort_keys(&window.order)?),
        ];
        let clauses: String = clauses
            .iter()
            .filter(|(_, sql)| !sql.is_empty())
            .map(|(word, sql)| format!("{word}{sql} "))
            .collect();
        Ok(format!(" over ({clauses}{})", window.frame))
    }
}

/// Rounds a `float64` by its exact value. [Dekker's product](https://doi.org/10.1007/BF01397083) shows
/// whether the scaled value is really a half.
fn round_exact(value: &str, places: &str) -> String {
    let factor = format!("cast('1e{places}' as double)");
    let scaled = format!("({value} * {factor})");
    let high = format!("({value} * 134217729 - ({value} * 134217729 - {value}))");
    let error = format!("(({high} * {factor} - {scaled}) + ({value} - {high}) * {factor})");
    format!(
        "(case when abs({scaled} - trunc({scaled})) = 0.5 and {error} * {scaled} < 0 then \
         trunc({scaled}) else round({scaled}) end / {factor})"
    )
}
