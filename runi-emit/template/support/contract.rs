//! Contracts: the fields of rows, and the rules that they have to keep.

use crate::formats::find_format;
use crate::rows::{self, Rows, is_null};
use crate::run::Run;
use anyhow::{Context, Result};
use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::compute::kernels::numeric;
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::row::{RowConverter, Rows as Keys, SortField};
use datafusion::common::ScalarValue;
use regex::Regex;
use std::collections::{HashMap, HashSet};

/// What happens to a row that breaks a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OnFail {
    /// It is counted, and passes.
    Warn,
    Quarantine,
    /// The scenario fails.
    Fail,
}

/// Which rows with the same key are invalid. A column may decide which valid row is the first or the last, before their order does.
#[derive(Debug, Clone, Copy)]
pub enum Duplicates {
    RejectAll,
    KeepFirst(Option<&'static str>),
    KeepLast(Option<&'static str>),
}

enum Rule {
    Type(&'static str),
    Required(&'static str),
    Sql(&'static str),
    Matches(&'static str, &'static str),
    Format(&'static str, &'static str),
    Key(&'static [&'static str], Duplicates),
    References(&'static str, &'static str, &'static str),
}

/// The rows that break a rule.
pub(crate) struct Broken {
    pub rule: String,
    pub on_fail: OnFail,
    pub rows: Vec<bool>,
}

impl Broken {
    pub fn new(rule: impl Into<String>, on_fail: OnFail, rows: Vec<bool>) -> Self {
        Self { rule: rule.into(), on_fail, rows }
    }
}

#[derive(Default)]
pub struct Contract {
    pub(crate) name: &'static str,
    pub(crate) id: Option<&'static str>,
    pub(crate) fields: Vec<(&'static str, DataType)>,
    rules: Vec<(String, Rule, OnFail)>,
}

impl Contract {
    /// The quarantine shows the id, which is the name, `@` and a version.
    pub fn new(id: &'static str) -> Self {
        Self { name: id.split_once('@').map_or(id, |(name, _)| name), id: Some(id), ..Self::default() }
    }

    /// The policy applies to cells of a source that are not values of the type.
    pub fn field(&mut self, name: &'static str, ty: DataType, on_fail: OnFail) {
        self.fields.push((name, ty));
        self.rules.push((format!("type:{name}"), Rule::Type(name), on_fail));
    }

    pub fn required(&mut self, field: &'static str, on_fail: OnFail) {
        self.rules.push((format!("required:{field}"), Rule::Required(field), on_fail));
    }

    /// A row breaks the rule if the condition is false, or cannot be evaluated. Null passes.
    pub fn rule(&mut self, name: &str, condition: &'static str, on_fail: OnFail) {
        self.rules.push((name.to_owned(), Rule::Sql(condition), on_fail));
    }

    /// The pattern has to match the whole text.
    pub fn matches(&mut self, field: &'static str, pattern: &'static str, on_fail: OnFail) {
        self.rules.push((format!("matches:{field}"), Rule::Matches(field, pattern), on_fail));
    }

    pub fn format(&mut self, field: &'static str, format: &'static str, on_fail: OnFail) {
        self.rules.push((format!("format:{field}"), Rule::Format(field, format), on_fail));
    }

    pub fn key(&mut self, fields: &'static [&'static str], duplicates: Duplicates, on_fail: OnFail) {
        self.rules.push((format!("key:{}", fields.join(",")), Rule::Key(fields, duplicates), on_fail));
    }

    pub fn unique(&mut self, fields: &'static [&'static str], duplicates: Duplicates, on_fail: OnFail) {
        self.rules.push((format!("unique:{}", fields.join(",")), Rule::Key(fields, duplicates), on_fail));
    }

    /// Applies if the scenario has read a source with this contract.
    pub fn references(&mut self, field: &'static str, contract: &'static str, target: &'static str, on_fail: OnFail) {
        self.rules.push((format!("references:{field}"), Rule::References(field, contract, target), on_fail));
    }

    pub(crate) fn fail_on_duplicates(&mut self) {
        for (_, _, on_fail) in self.rules.iter_mut().filter(|(name, ..)| name.starts_with("key:")) {
            *on_fail = OnFail::Fail;
        }
    }

    /// Adds its rules to those in `broken`, whose rows break no further one. For a source, `present` says which cells were not null.
    pub(crate) fn check(&self, run: &Run, rows: &Rows, present: Option<&[Vec<bool>]>, broken: Vec<Broken>) -> Result<Vec<Broken>> {
        self.check_changes(run, rows, present, broken, &[], &[])
    }

    /// As `check`. The rows that are `deleted` break no `@rule`, and only their `needed` fields are required.
    pub(crate) fn check_changes(
        &self,
        run: &Run,
        rows: &Rows,
        present: Option<&[Vec<bool>]>,
        mut broken: Vec<Broken>,
        deleted: &[bool],
        needed: &[&str],
    ) -> Result<Vec<Broken>> {
        let applies: Vec<bool> = (0..rows.len()).map(|row| !broken.iter().any(|rule| rule.rows[row])).collect();
        let mut is_valid = applies.clone();
        let is_missing = |field: &str| -> Result<Vec<bool>> {
            let cells = present.and_then(|present| present.get(self.fields.iter().position(|(name, _)| *name == field)?));
            Ok(cells.map_or(is_null(rows.column(field)?), |cells| cells.iter().map(|is_present| !is_present).collect()))
        };
        let lacks = |field: &str, has: &dyn Fn(&str) -> bool| -> Result<Vec<bool>> {
            Ok(rows::cast(rows.column(field)?, &DataType::Utf8View)?
                .as_string_view()
                .iter()
                .map(|it| it.is_some_and(|it| !has(it)))
                .collect())
        };
        let first = broken.len();
        for (name, rule, on_fail) in &self.rules {
            let mut counts_for_keys = *on_fail != OnFail::Warn;
            let found = match rule {
                Rule::Type(field) => {
                    is_null(rows.column(field)?).iter().zip(is_missing(field)?).map(|(null, missing)| *null && !missing).collect()
                }
                Rule::Required(field) => is_missing(field)?,
                Rule::Sql(condition) => {
                    let result =
                        run.engine.evaluate(condition, &rows.batch, &applies).with_context(|| format!("the rule `{name}` is invalid"))?;
                    rows::is(&result.values, false)?.iter().zip(result.failed).map(|(is_false, failed)| *is_false || failed).collect()
                }
                Rule::Matches(field, pattern) => {
                    let pattern = Regex::new(&format!("^(?:{pattern})$"))?;
                    lacks(field, &|text| pattern.is_match(text))?
                }
                Rule::Format(field, format) => {
                    lacks(field, &find_format(format).with_context(|| format!("`{format}` is not a format"))?.2)?
                }
                Rule::References(field, contract, target) => match run.sources.iter().find(|(_, own, _)| own == contract) {
                    Some((source, ..)) => {
                        counts_for_keys &= rows.origin.as_ref().is_none_or(|(records, _)| records.source != *source);
                        unknown(rows.column(field)?, run.view(source)?.column(target)?)?
                    }
                    None => vec![false; rows.len()],
                },
                Rule::Key(..) => vec![false; rows.len()],
            };
            let exempts_deletes = match rule {
                Rule::Required(field) => !needed.contains(field),
                _ => name.starts_with("rule:"),
            };
            let is_exempt = |row: usize| exempts_deletes && deleted.get(row) == Some(&true);
            let found: Vec<bool> = found.iter().enumerate().map(|(row, found)| *found && applies[row] && !is_exempt(row)).collect();
            is_valid.iter_mut().zip(&found).for_each(|(is_valid, found)| *is_valid &= !(counts_for_keys && *found));
            broken.push(Broken::new(name, *on_fail, found));
        }
        // A key chooses among the rows that keep the other rules.
        for ((_, rule, _), broken) in self.rules.iter().zip(&mut broken[first..]) {
            if let Rule::Key(fields, duplicates) = rule {
                broken.rows = repeated(rows, fields, *duplicates, &is_valid)?;
            }
        }
        Ok(broken)
    }
}

/// Bytes that are equal and ordered as the values are.
fn keys(columns: &[ArrayRef]) -> Result<Keys> {
    // Adding zero turns minus zero into zero.
    let plain = |values: &ArrayRef| match values.data_type() {
        ty if ty.is_floating() => Ok(numeric::add(values, &ScalarValue::new_zero(ty)?.to_scalar()?)?),
        _ => Ok(values.clone()),
    };
    let columns = columns.iter().map(plain).collect::<Result<Vec<_>>>()?;
    Ok(RowConverter::new(columns.iter().map(|values| SortField::new(values.data_type().clone())).collect())?.convert_columns(&columns)?)
}

fn unknown(values: &ArrayRef, targets: &ArrayRef) -> Result<Vec<bool>> {
    let (own, known) = (keys(std::slice::from_ref(values))?, keys(&[crate::cells::from_typed(targets, values.data_type())?])?);
    let known: HashSet<&[u8]> = known.iter().map(|key| key.data()).collect();
    Ok(own.iter().zip(is_null(values)).map(|(key, is_null)| !is_null && !known.contains(key.data())).collect())
}

fn repeated(rows: &Rows, fields: &[&str], duplicates: Duplicates, is_valid: &[bool]) -> Result<Vec<bool>> {
    let columns = fields.iter().map(|field| rows.column(field).cloned()).collect::<Result<Vec<_>>>()?;
    let (own, nulls) = (keys(&columns)?, columns.iter().map(|values| is_null(values)).collect::<Vec<_>>());
    let mut groups: HashMap<&[u8], Vec<usize>> = HashMap::new();
    for (row, key) in own.iter().enumerate().filter(|(row, _)| !nulls.iter().any(|nulls| nulls[*row])) {
        groups.entry(key.data()).or_default().push(row);
    }
    let order = match duplicates {
        Duplicates::KeepFirst(Some(field)) | Duplicates::KeepLast(Some(field)) => {
            Some((is_null(rows.column(field)?), keys(&[rows.column(field)?.clone()])?))
        }
        _ => None,
    };
    let is_null = |row: usize| order.as_ref().is_some_and(|(nulls, _)| nulls[row]);
    let value = |row: usize| order.as_ref().map(|(_, values)| values.row(row));
    let mut broken = vec![false; rows.len()];
    for group in groups.values().filter(|group| group.len() > 1) {
        let valid = group.iter().copied().filter(|row| is_valid[*row]);
        let kept = match duplicates {
            Duplicates::RejectAll => None,
            _ if valid.clone().count() < 2 => continue,
            Duplicates::KeepFirst(_) => valid.min_by_key(|row| (is_null(*row), value(*row), *row)),
            Duplicates::KeepLast(_) => valid.max_by_key(|row| (!is_null(*row), value(*row), *row)),
        };
        group.iter().for_each(|row| broken[*row] = kept != Some(*row));
    }
    Ok(broken)
}
