//! Rewrites intervals, and the date and time functions of Snowflake and BigQuery.

use super::TranslationNote;
use super::expressions::{ExpressionRewriter, operand, text_of};
use crate::dbt::DbtDialect;
use runi_model::types::DataType;
use sqlparser::ast::{CastKind, Expr};

const UNITS: [&str; 8] = [
    "year", "quarter", "month", "week", "day", "hour", "minute", "second",
];

/// The unit in `day`, `'days'` or `DAY`.
fn unit(written: &str) -> Result<&'static str, TranslationNote> {
    let name = written.trim_matches('\'').to_lowercase();
    let found = UNITS
        .into_iter()
        .find(|unit| *unit == name.trim_end_matches('s'));
    found.ok_or_else(|| {
        TranslationNote::new(&name, format!("the import does not know the unit `{name}`"))
    })
}

fn is_whole_days(unit: &str) -> bool {
    !matches!(unit, "hour" | "minute" | "second")
}

pub(super) fn interval(amount: &Expr, written: &str) -> Result<String, TranslationNote> {
    let (factor, unit) = match unit(written)? {
        "quarter" => (3, "month"),
        unit => (1, unit),
    };
    let number = text_of(amount).map_or_else(|| amount.to_string(), str::to_owned);
    Ok(match number.trim_matches(['(', ')']).parse::<i32>() {
        Ok(number) => format!("interval '{} {unit}'", i64::from(number) * factor),
        Err(_) if factor == 1 => format!("({} * interval '1 {unit}')", operand(amount)),
        Err(_) => format!("({} * interval '{factor} {unit}')", operand(amount)),
    })
}

impl ExpressionRewriter<'_, '_> {
    pub(super) fn date_function(
        &mut self,
        name: &str,
        args: &[Expr],
    ) -> Result<Option<String>, TranslationNote> {
        let is_bigquery = self.dialect == DbtDialect::BigQuery;
        let (family, action) = name.split_once('_').unwrap_or_default();
        let action = if matches!(family, "date" | "datetime" | "timestamp") {
            action
        } else {
            ""
        };

        Ok(Some(match (name, action, args) {
            ("current_timestamp" | "get_current_timestamp" | "getdate", _, []) => {
                "now()".to_owned()
            }
            ("to_date", _, [value]) => self.cast(CastKind::Cast, value, "date")?,
            ("date", _, [year, month, day]) => format!("make_date({year}, {month}, {day})"),
            ("datetime" | "timestamp", _, [value]) => self.cast(CastKind::Cast, value, name)?,
            (
                "year" | "quarter" | "month" | "day" | "hour" | "minute" | "dayofweek"
                | "dayofyear",
                _,
                [value],
            ) => self.extract(name, value)?,
            ("format_date" | "format_timestamp" | "format_datetime", _, [pattern, value]) => {
                let is_common = |code: &str| {
                    code.starts_with(['Y', 'y', 'm', 'd', 'H', 'M', 'S', 'b', 'B', 'a', 'A', 'j'])
                };
                if !text_of(pattern).is_some_and(|text| text.split('%').skip(1).all(is_common)) {
                    self.note_unverified(name);
                }
                format!("to_char({value}, {pattern})")
            }
            (_, "trunc", [value, part]) if is_bigquery && text_of(value).is_none() => {
                self.truncate(unit(&part.to_string())?, value)
            }
            (_, "trunc", [part, value]) => self.truncate(unit(&part.to_string())?, value),
            (_, "diff", [end, start, part])
                if is_bigquery
                    && (family != "timestamp" && is_whole_days(unit(&part.to_string())?)) =>
            {
                self.difference(name, unit(&part.to_string())?, start, end)?
            }
            ("datediff" | "date_diff", _, [part, start, end]) => {
                self.difference(name, unit(&part.to_string())?, start, end)?
            }
            (_, "add", [value, step]) | (_, "sub", [value, step]) => {
                let start = if is_bigquery {
                    operand(value)
                } else {
                    self.as_timestamp(value)
                };
                let sign = if action == "add" { '+' } else { '-' };
                let shifted = format!("{start} {sign} {}", operand(step));
                if is_bigquery && family == "date" && self.type_of(value) == DataType::Date {
                    format!("cast({shifted} as date)")
                } else {
                    format!("({shifted})")
                }
            }
            ("dateadd" | "timestampadd", _, [part, amount, value]) => {
                let unit = unit(&part.to_string())?;
                let keeps_date = self.dialect == DbtDialect::Snowflake
                    && is_whole_days(unit)
                    && self.type_of(value) == DataType::Date;
                let shifted = format!("{} + {}", self.as_timestamp(value), interval(amount, unit)?);
                if keeps_date {
                    format!("cast({shifted} as date)")
                } else {
                    format!("({shifted})")
                }
            }
            ("last_day", _, [value]) => format!(
                "cast(date_trunc('month', {value}) + interval '1 month' - interval '1 day' as \
                 date)"
            ),
            _ => return Ok(None),
        }))
    }

    fn as_timestamp(&mut self, value: &Expr) -> String {
        if matches!(self.type_of(value), DataType::Timestamp { .. }) {
            operand(value)
        } else {
            format!("cast({value} as timestamp)")
        }
    }

    fn truncate(&mut self, unit: &str, value: &Expr) -> String {
        let sql = if self.dialect == DbtDialect::BigQuery && unit == "week" {
            // BigQuery weeks start on Sunday.
            format!(
                "(date_trunc('week', {} + interval '1 day') - interval '1 day')",
                operand(value)
            )
        } else {
            format!("date_trunc('{unit}', {value})")
        };
        let keeps_date = matches!(self.dialect, DbtDialect::Snowflake | DbtDialect::BigQuery)
            && self.type_of(value) == DataType::Date;
        if keeps_date {
            format!("cast({sql} as date)")
        } else {
            sql
        }
    }

    /// The number of boundaries of the unit between two times.
    fn difference(
        &mut self,
        name: &str,
        unit: &str,
        start: &Expr,
        end: &Expr,
    ) -> Result<String, TranslationNote> {
        let (from, to) = (self.as_timestamp(start), self.as_timestamp(end));
        let part =
            |unit: &str| format!("(date_part('{unit}', {to}) - date_part('{unit}', {from}))");
        let seconds =
            |time: &str| format!("cast(date_part('epoch', date_trunc('{unit}', {time})) as int64)");

        Ok(match unit {
            "day" => format!("(cast({end} as date) - cast({start} as date))"),
            "year" => part("year"),
            "quarter" => format!("({} * 4 + {})", part("year"), part("quarter")),
            "month" => format!("({} * 12 + {})", part("year"), part("month")),
            "hour" => format!("(({} - {}) / 3600)", seconds(&to), seconds(&from)),
            "minute" => format!("(({} - {}) / 60)", seconds(&to), seconds(&from)),
            "second" => format!("({} - {})", seconds(&to), seconds(&from)),
            _ => {
                return Err(TranslationNote::new(
                    name,
                    "each warehouse counts weeks differently; count the days instead",
                ));
            }
        })
    }

    pub(super) fn extract(
        &mut self,
        written: &str,
        value: &Expr,
    ) -> Result<String, TranslationNote> {
        let written = written.trim_matches('\'').to_lowercase();
        let part = match (written.as_str(), self.dialect) {
            ("dayofweek", DbtDialect::BigQuery) => {
                return Ok(format!("(date_part('dow', {value}) + 1)"));
            }
            ("week", DbtDialect::BigQuery) => {
                return Err(TranslationNote::new(
                    "week",
                    "Runi numbers weeks like `isoweek`",
                ));
            }
            ("isodow", _) => return Ok(format!("((date_part('dow', {value}) + 6) % 7 + 1)")),
            ("date", _) => return self.cast(CastKind::Cast, value, "date"),
            ("second", DbtDialect::Postgres) | ("epoch", DbtDialect::Snowflake) => {
                self.note_unverified(&written);
                written.as_str()
            }
            ("dayofweek" | "dow", _) => "dow",
            ("dayofyear" | "doy", _) => "doy",
            ("isoweek", _) => "week",
            ("epoch", _) => "epoch",
            (other, dialect) if dialect.shares_functions() => unit(other).unwrap_or(other),
            (other, _) => unit(other)?,
        };

        // The warehouses return 64 bits, so that `year * 1000000` does not overflow.
        Ok(if part == "epoch" {
            format!("date_part('epoch', {value})")
        } else {
            format!("cast(date_part('{part}', {value}) as int64)")
        })
    }
}
