//! The functions, aggregates and window functions that can be translated.

use super::casts::round_half_to_even;
use super::{
    PERIODS, TranslationScope, cast, constant, is_float, is_nested, is_time, pattern, scale, times,
};
use crate::{EmitResult, Unsupported, quote};
use runi_model::sql::EXACT_ROUNDING_PLACES;
use runi_model::types::DataType;
use runi_sql::resolved::{AggregateCall, OverClause, Scalar, ScalarKind};

/// The value of an integer literal.
fn number(scalar: &Scalar) -> Option<i32> {
    constant(scalar)?.parse().ok()
}

impl TranslationScope<'_> {
    fn list(&self, args: &[Scalar]) -> EmitResult<String> {
        Ok(args
            .iter()
            .map(|arg| self.scalar(arg))
            .collect::<EmitResult<Vec<_>>>()?
            .join(", "))
    }

    /// A string offset or length, clamped to `integer`. No string is long enough for this to
    /// matter.
    fn position(&self, value: &Scalar) -> EmitResult<String> {
        Ok(
            match number(value).filter(|number| number.unsigned_abs() < 1_000_000_000) {
                Some(number) => number.to_string(),
                None => format!("runi_sql.clamp({})", self.value(value)?),
            },
        )
    }

    #[expect(clippy::too_many_lines, reason = "one match arm per function")]
    pub(super) fn call(&self, name: &str, args: &[Scalar], ty: &DataType) -> EmitResult<String> {
        let rejected = || unsupported_call(name, args);
        let plain = |name: &str| Ok::<_, Unsupported>(format!("{name}({})", self.list(args)?));
        let type_name = self.dialect.type_name(ty)?;

        Ok(match (name, args) {
            ("not", [value]) => format!("(not {})", self.scalar(value)?),
            ("negative", [value]) if ty.is_numeric() => self
                .dialect
                .check_overflow(format!("(- {})", self.scalar(value)?), ty),
            (_, [value]) if name.starts_with("is ") => format!("({} {name})", self.scalar(value)?),
            ("between", [value, low, high]) => {
                format!(
                    "({} between {} and {})",
                    self.ordered_operand(value)?,
                    self.operand(low)?,
                    self.operand(high)?
                )
            }
            ("in", [value, list @ ..]) if !list.is_empty() => format!(
                "({} in ({}))",
                self.equality_operand(value)?,
                self.list(list)?
            ),
            ("sqrt" | "exp" | "ln" | "log10" | "power" | "signum", _)
                if args.iter().all(|arg| arg.ty == DataType::Float64) =>
            {
                plain(&format!("runi_sql.{name}"))?
            }
            ("log", [value]) if value.ty == DataType::Float64 => {
                format!("({} / runi_sql.ln(10))", plain("runi_sql.ln")?)
            }
            ("coalesce" | "nvl", _) => plain("coalesce")?,
            ("nullif", _) if !is_nested(ty) => plain(name)?,
            ("greatest" | "least", _) => {
                format!(
                    "{name}({})",
                    args.iter()
                        .map(|arg| self.ordered_operand(arg))
                        .collect::<EmitResult<Vec<_>>>()?
                        .join(", ")
                )
            }
            ("abs" | "ceil" | "floor" | "trunc", [_]) if ty.is_numeric() => {
                self.typed(&plain(name)?, ty)?
            }
            ("rint", [value]) => round_half_to_even(&self.scalar(value)?, "runi_sql.round"),
            ("round", [value, places @ ..]) => {
                let places = places
                    .first()
                    .map_or(Some(0), number)
                    .filter(|places| places.unsigned_abs() <= 22)
                    .ok_or_else(rejected)?;
                let sql = self.scalar(value)?;
                let factor = format!("cast('1e{places}' as double precision)");
                match value.ty {
                    DataType::Float64 if places == 0 => format!("runi_sql.round({sql})"),
                    DataType::Float64 if EXACT_ROUNDING_PLACES.contains(&places) => {
                        format!("runi_sql.round_exact({sql}, {places})")
                    }
                    DataType::Float64 => format!("(runi_sql.round({sql} * {factor}) / {factor})"),
                    DataType::Decimal { .. } => {
                        self.typed(&format!("round({sql}, {places})"), ty)?
                    }
                    _ if value.ty.is_integer() && places >= 0 => self.typed(&sql, ty)?,
                    _ => return Err(rejected()),
                }
            }
            ("arrow_cast", [value, _]) => cast(self.dialect, self.value(value)?, &value.ty, ty)?,
            ("get_field", [value, path @ ..]) => {
                let mut sql = self.scalar(value)?;
                let mut at = &value.ty;
                for key in path {
                    let (DataType::Struct(fields), Some(key)) = (at, constant(key)) else {
                        return Err(rejected());
                    };
                    at = fields
                        .iter()
                        .find(|(field, _)| field == key)
                        .map(|(_, ty)| ty)
                        .ok_or_else(rejected)?;
                    sql = self.dialect.struct_field(
                        &sql,
                        key,
                        &self.dialect.type_name(at)?,
                        is_nested(at),
                    );
                }
                sql
            }
            ("array_element", [list, index]) => {
                let index = number(index)
                    .filter(|index| *index != 0)
                    .ok_or_else(rejected)?;
                self.dialect
                    .list_item(&self.scalar(list)?, index, &type_name, is_nested(ty))
            }
            _ => {
                if let Some(sql) = self.pattern_call(name, args)? {
                    sql
                } else if let Some(sql) = self.string_call(name, args, ty)? {
                    sql
                } else {
                    self.temporal_call(name, args, ty)?.ok_or_else(rejected)?
                }
            }
        })
    }

    /// Translates `like` and regular expressions. Returns `None` for any other call.
    fn pattern_call(&self, name: &str, args: &[Scalar]) -> EmitResult<Option<String>> {
        Ok(Some(match (name, args) {
            // DuckDB has no escape character by default, and the databases differ if a pattern ends
            // with one.
            ("like", [text, pattern])
                if constant(pattern).is_some_and(|pattern| !pattern.ends_with('\\')) =>
            {
                format!(
                    "({} like {} escape '\\')",
                    self.value(text)?,
                    self.scalar(pattern)?
                )
            }
            ("ilike", [text, pattern])
                if constant(pattern)
                    .is_some_and(|pattern| pattern.is_ascii() && !pattern.contains('\\')) =>
            {
                format!("({} ilike {})", self.value(text)?, self.scalar(pattern)?)
            }
            ("regexp_like", [text, pattern]) => self.search(text, pattern, false)?,
            ("regexp_like", [text, pattern, flags]) if constant(flags) == Some("i") => {
                self.search(text, pattern, true)?
            }
            ("regexp_replace", [text, rest @ ..]) => match rest
                .iter()
                .map(constant)
                .collect::<Option<Vec<_>>>()
                .as_deref()
            {
                Some([old, new, flags @ ..]) => {
                    pattern::replace(self.dialect, &self.value(text)?, old, new, &flags.concat())?
                }
                _ => return Err(unsupported_call(name, args)),
            },
            _ => return Ok(None),
        }))
    }

    /// Translates a string function. Returns `None` for any other call.
    fn string_call(
        &self,
        name: &str,
        args: &[Scalar],
        ty: &DataType,
    ) -> EmitResult<Option<String>> {
        let rejected = || unsupported_call(name, args);
        let plain = |name: &str| Ok::<_, Unsupported>(format!("{name}({})", self.list(args)?));
        let all_strings = args.iter().all(|arg| arg.ty.is_textual());

        Ok(Some(match (name, args) {
            ("lpad" | "rpad", [text, length, fill @ ..]) if text.ty.is_textual() => {
                let length = number(length)
                    .filter(|length| *length >= 0)
                    .ok_or_else(rejected)?;
                let fill = fill
                    .first()
                    .map_or(Some(" "), constant)
                    .filter(|fill| !fill.is_empty() && !fill.contains('\0'));
                format!(
                    "{name}({}, {length}, {})",
                    self.value(text)?,
                    quote::text(fill.ok_or_else(rejected)?)
                )
            }
            ("repeat", [text, count]) => format!(
                "repeat({}, {})",
                self.value(text)?,
                number(count).ok_or_else(rejected)?.max(0)
            ),
            ("without_exponent" | "rounded", [value]) => self.value(value)?,
            ("lower" | "upper", [_]) if all_strings => plain(&format!("runi_sql.{name}"))?,
            ("btrim" | "ltrim" | "rtrim", [text, set @ ..]) if all_strings => {
                // DuckDB would also remove other kinds of spaces.
                let set = set
                    .first()
                    .map_or_else(|| Ok("' '".to_owned()), |set| self.scalar(set))?;
                let side = match name {
                    "btrim" => "both",
                    "ltrim" => "leading",
                    _ => "trailing",
                };
                format!("trim({side} {set} from {})", self.value(text)?)
            }
            ("character_length", [_]) if all_strings => self.typed(&plain("length")?, ty)?,
            ("strpos", [_, _]) if all_strings => self.typed(&plain(name)?, ty)?,
            ("concat" | "concat_ws" | "starts_with" | "md5" | "translate", _) if all_strings => {
                plain(name)?
            }
            ("replace", [_, old, _])
                if all_strings && constant(old).is_some_and(|old| !old.is_empty()) =>
            {
                plain(name)?
            }
            ("contains", [_, _]) if all_strings => format!("({} > 0)", plain("strpos")?),
            ("ends_with", [text, end]) if all_strings => format!(
                "(right({0}, length({1})) = {1})",
                self.value(text)?,
                self.value(end)?
            ),
            ("left" | "right", [text, count]) => {
                format!("{name}({}, {})", self.value(text)?, self.position(count)?)
            }
            ("substr", [text, start]) => {
                format!(
                    "substr({}, case when {1} < 1 then 1 else {1} end)",
                    self.value(text)?,
                    self.position(start)?
                )
            }
            ("substr", [text, start, length]) => {
                format!(
                    "runi_sql.substr({}, {}, {})",
                    self.value(text)?,
                    self.position(start)?,
                    self.position(length)?
                )
            }
            ("split_part", [text, separator, index])
                if constant(separator).is_some_and(|separator| !separator.is_empty()) =>
            {
                let text = self.value(text)?;
                let index = number(index)
                    .filter(|index| *index != 0)
                    .ok_or_else(rejected)?;
                format!(
                    "case when {text} is not null then split_part({text}, {}, {index}) end",
                    self.scalar(separator)?
                )
            }
            _ => return Ok(None),
        }))
    }

    /// Translates a date or time function. Returns `None` for any other call.
    fn temporal_call(
        &self,
        name: &str,
        args: &[Scalar],
        ty: &DataType,
    ) -> EmitResult<Option<String>> {
        let rejected = || unsupported_call(name, args);
        let plain = |name: &str| Ok::<_, Unsupported>(format!("{name}({})", self.list(args)?));
        let all_strings = args.iter().all(|arg| arg.ty.is_textual());

        Ok(Some(match (name, args) {
            ("to_char", [time, format]) if is_time(&time.ty) => {
                times::format_time(&self.value(time)?, constant(format).ok_or_else(rejected)?)?
            }
            // Unlike a cast, it accepts only complete ISO texts, and converts their zone to UTC.
            ("to_date", [text]) if all_strings => {
                let text = self.value(text)?;
                let date = times::date(self.dialect, &text)?;
                format!("runi_sql.parsed(cast({date} as date), {text})")
            }
            ("to_date", [value]) if is_time(&value.ty) => {
                cast(self.dialect, self.value(value)?, &value.ty, ty)?
            }
            ("to_date", [text, format]) if all_strings => {
                let text = self.value(text)?;
                format!(
                    "runi_sql.parsed({}, {text})",
                    times::parse_date_with_format(
                        self.dialect,
                        &text,
                        constant(format).ok_or_else(rejected)?
                    )?
                )
            }
            ("date_bin", [length, time]) if is_time(&time.ty) => {
                let time = self.value(time)?;
                self.typed(
                    &constant(length)
                        .and_then(|length| times::bin(&time, length))
                        .ok_or_else(rejected)?,
                    ty,
                )?
            }
            ("make_date", _) if args.iter().all(|arg| arg.ty == DataType::Int32) => plain(name)?,
            ("date_part", [part, value]) if is_time(&value.ty) => {
                let part = constant(part).map(str::to_lowercase).ok_or_else(rejected)?;
                let sql = format!("date_part({}, {})", quote::text(&part), self.scalar(value)?);
                match part.as_str() {
                    "year" | "quarter" | "month" | "week" | "day" | "doy" | "dow" | "isodow"
                    | "hour" | "minute" | "epoch" => self.typed(&sql, ty)?,
                    "second" => self.typed(&format!("floor({sql})"), ty)?,
                    _ => return Err(Unsupported::new(format!("the part `{part}` of a time"))),
                }
            }
            ("date_trunc", [part, value]) if is_time(&value.ty) => {
                constant(part)
                    .filter(|part| PERIODS.contains(&part.to_lowercase().as_str()))
                    .ok_or_else(rejected)?;
                self.typed(&plain(name)?, ty)?
            }
            ("now", []) => self.typed("now()", ty)?,
            ("current_date", []) => "current_date".to_owned(),
            _ => return Ok(None),
        }))
    }

    #[expect(clippy::too_many_lines, reason = "one match arm per function")]
    pub(super) fn aggregate(&self, call: &AggregateCall, ty: &DataType) -> EmitResult<String> {
        let name = call.name.as_str();
        let order = if call.order.is_empty() {
            String::new()
        } else {
            format!(" order by {}", self.sort_keys(&call.order)?)
        };

        let mut suffix = call.filter.as_ref().map_or(Ok(String::new()), |rows| {
            self.scalar(rows)
                .map(|rows| format!(" filter (where {rows})"))
        })?;
        if let Some(window) = &call.over {
            if call.distinct {
                return Err(Unsupported::new("`distinct` in a window function"));
            }
            suffix += &self.over_clause(window)?;
        }

        let of = |name: &str, args: &str| {
            format!(
                "{name}({}{args}{order}){suffix}",
                if call.distinct { "distinct " } else { "" }
            )
        };
        let is_window = call.over.is_some();
        let rejected = || Unsupported::new(format!("this call of `{name}`"));

        match (name, call.args.as_slice()) {
            ("count", [value]) if constant(value).is_some() && !call.distinct => Ok(of(name, "*")),
            ("count", [value]) if !call.distinct => Ok(of(name, &self.value(value)?)),
            ("count" | "bool_and" | "bool_or", [value]) => {
                Ok(of(name, &self.equality_operand(value)?))
            }
            ("min" | "max", [value]) if value.ty == DataType::Boolean => Ok(of(
                if name == "min" { "bool_and" } else { "bool_or" },
                &self.value(value)?,
            )),
            ("min" | "max", [value]) => Ok(of(name, &self.ordered_operand(value)?)),
            ("sum" | "avg", [value]) if value.ty.is_numeric() => {
                let sql = if is_float(&value.ty) {
                    self.typed(&self.value(value)?, &DataType::Float64)?
                } else {
                    self.value(value)?
                };
                let (sum, count) = (of("sum", &sql), of("count", &sql));
                match (name, ty) {
                    ("sum", _) => self.typed(&sum, ty),
                    (_, DataType::Decimal { scale: places, .. }) => self.typed(
                        &self.dialect.divide_decimals(
                            (&sum, scale(&value.ty)),
                            (&count, 0),
                            *places,
                        ),
                        ty,
                    ),
                    _ => Ok(format!(
                        "({} / {count})",
                        self.typed(&sum, &DataType::Float64)?
                    )),
                }
            }
            ("fsum" | "favg", [value]) if self.dialect.supports_compensated_sums() => Ok(of(
                name,
                &self.typed(&self.value(value)?, &DataType::Float64)?,
            )),
            ("stddev" | "stddev_pop" | "var" | "var_pop", [value]) => {
                let name = if name.ends_with("_pop") {
                    name.to_owned()
                } else {
                    format!("{name}_samp")
                };
                Ok(of(
                    &name,
                    &self.typed(&self.value(value)?, &DataType::Float64)?,
                ))
            }
            ("median", [value])
                if !is_window
                    && !call.distinct
                    && (*ty == DataType::Float64 || matches!(ty, DataType::Decimal { .. })) =>
            {
                self.median(value, ty, &suffix)
            }
            ("percentile_cont", [value, share])
                if !is_window && !call.distinct && *ty == DataType::Float64 =>
            {
                let share: f64 = constant(share)
                    .and_then(|share| share.parse().ok())
                    .ok_or_else(rejected)?;
                let direction = if call.order.first().is_some_and(|key| !key.ascending) {
                    " desc"
                } else {
                    ""
                };
                Ok(format!(
                    "percentile_cont({share}) within group (order by {}{direction}){suffix}",
                    self.typed(&self.value(value)?, ty)?
                ))
            }
            ("lag" | "lead", [value, count, default])
                if is_window && constant(default).is_some() =>
            {
                let count = number(count)
                    .filter(|count| *count > 0)
                    .ok_or_else(rejected)?;
                let default = cast(self.dialect, self.value(default)?, &default.ty, ty)?;
                Ok(of(
                    name,
                    &format!("{}, {count}, {default}", self.value(value)?),
                ))
            }
            ("string_agg", [value, separator])
                if value.ty.is_textual() && constant(separator).is_some() =>
            {
                Ok(of(
                    name,
                    &format!(
                        "{}, {}",
                        self.ordered_operand(value)?,
                        self.scalar(separator)?
                    ),
                ))
            }
            ("row_number" | "rank" | "dense_rank" | "percent_rank" | "cume_dist", []) => {
                self.typed(&of(name, ""), ty)
            }
            ("ntile", [count]) => self.typed(
                &of(name, &number(count).ok_or_else(rejected)?.to_string()),
                ty,
            ),
            ("first_value" | "last_value" | "lag" | "lead", [value]) if is_window => {
                Ok(of(name, &self.value(value)?))
            }
            ("lag" | "lead" | "nth_value", [value, count]) if is_window => {
                let count = number(count)
                    .filter(|count| *count > 0)
                    .ok_or_else(rejected)?;
                Ok(of(name, &format!("{}, {count}", self.value(value)?)))
            }
            _ => Err(rejected()),
        }
    }

    /// The `over (…)` clause of a window function, with a leading space.
    fn over_clause(&self, window: &OverClause) -> EmitResult<String> {
        let partition = window
            .partition
            .iter()
            .map(|key| self.equality_operand(key))
            .collect::<EmitResult<Vec<_>>>()?
            .join(", ");

        let mut keys = window.order.clone();
        if window.frame.starts_with("range")
            && window
                .frame
                .contains(|character: char| character.is_ascii_digit())
        {
            // The end of a frame may be outside the key's type.
            for key in keys.iter_mut().filter(|key| key.value.ty.is_integer()) {
                let kind = ScalarKind::Cast(Box::new(key.value.clone()));
                key.value = Scalar {
                    ty: DataType::Decimal {
                        precision: 38,
                        scale: 0,
                    },
                    can_fail: false,
                    kind,
                };
            }
        }

        let clauses = [
            ("partition by ", partition),
            ("order by ", self.sort_keys(&keys)?),
            ("", window.frame.clone()),
        ];
        let clauses: Vec<String> = clauses
            .iter()
            .filter(|(_, sql)| !sql.is_empty())
            .map(|(word, sql)| format!("{word}{sql}"))
            .collect();
        Ok(format!(" over ({})", clauses.join(" ")))
    }

    /// The mean of the two middle values. `suffix` is the `filter` clause, if there is one.
    fn median(&self, value: &Scalar, ty: &DataType, suffix: &str) -> EmitResult<String> {
        let value = self.typed(&self.value(value)?, ty)?;
        let middle = |direction: &str| {
            format!("percentile_disc(0.5) within group (order by {value}{direction}){suffix}")
        };
        let sum = format!("({} + {})", middle(""), middle(" desc"));
        let half = if is_float(ty) {
            format!("({sum} / 2)")
        } else {
            self.dialect
                .divide_decimals((&sum, scale(ty)), ("2", 0), scale(ty))
        };
        self.typed(&half, ty)
    }
}

fn unsupported_call(name: &str, args: &[Scalar]) -> Unsupported {
    let types: Vec<String> = args.iter().map(|arg| arg.ty.to_string()).collect();
    Unsupported::new(format!("the call `{name}({})`", types.join(", ")))
}
