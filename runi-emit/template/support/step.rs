//! Steps that work on each row. A row for which an expression cannot be evaluated breaks the rule `eval`.

use crate::contract::{Broken, OnFail};
use crate::rows::{self, Rows, kept};
use crate::run::Run;
use anyhow::{Context, Result};
use datafusion::arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use datafusion::arrow::compute::kernels::zip::zip;

pub struct Step<'r> {
    run: &'r mut Run,
    name: &'static str,
    on_fail: OnFail,
    rows: Rows,
    /// The quarantine shows these values for rows that have failed.
    before: RecordBatch,
    chosen: Vec<bool>,
    failed: Vec<bool>,
    broken: Vec<Broken>,
}

impl Run {
    /// Begins a step. [`Step::finish`] adds the view with its name.
    pub fn step(&mut self, name: &'static str, input: &str, on_fail: OnFail) -> Result<Step<'_>> {
        let rows = self.view(input)?.clone();
        let (before, chosen, failed) = (rows.batch.clone(), vec![true; rows.len()], vec![false; rows.len()]);
        Ok(Step { run: self, name, on_fail, rows, before, chosen, failed, broken: Vec::new() })
    }
}

impl Step<'_> {
    /// Later calls only apply to the rows for which the condition is true. The others pass as they are.
    pub fn when(&mut self, condition: &str) -> Result<()> {
        self.chosen = rows::is(&self.evaluate(condition)?, true)?;
        Ok(())
    }

    pub fn set(&mut self, column: &str, value: &str) -> Result<()> {
        self.set_together(&[(column, value)])
    }

    /// Each expression reads the values from before this call.
    pub fn set_together(&mut self, assignments: &[(&str, &str)]) -> Result<()> {
        let mut columns = rows::columns(&self.rows.batch);
        for (column, sql) in assignments {
            let new = self.evaluate(sql)?;
            match columns.iter_mut().find(|(name, _)| name == column) {
                Some((_, old)) if old.data_type() == new.data_type() => *old = zip(&BooleanArray::from(self.chosen.clone()), &new, &*old)?,
                Some((_, old)) => *old = new,
                None => columns.push(((*column).to_owned(), new)),
            }
        }
        self.replace(columns)
    }

    /// Each pair is the old name and the new one.
    pub fn rename(&mut self, pairs: &[(&str, &str)]) -> Result<()> {
        let renamed = |name: String| pairs.iter().find(|(old, _)| *old == name).map_or(name, |(_, new)| (*new).to_owned());
        self.replace(rows::columns(&self.rows.batch).into_iter().map(|(name, values)| (renamed(name), values)).collect())
    }

    pub fn drop_columns(&mut self, names: &[&str]) -> Result<()> {
        self.replace(rows::columns(&self.rows.batch).into_iter().filter(|(name, _)| !names.contains(&name.as_str())).collect())
    }

    pub fn keep_columns(&mut self, names: &[&str]) -> Result<()> {
        self.replace(names.iter().map(|name| Ok(((*name).to_owned(), self.rows.column(name)?.clone()))).collect::<Result<_>>()?)
    }

    pub fn drop_where(&mut self, condition: &str) -> Result<()> {
        self.filter(condition, false)
    }

    pub fn keep_where(&mut self, condition: &str) -> Result<()> {
        self.filter(condition, true)
    }

    /// A condition for the result, after all changes. False breaks it, and null passes.
    pub fn then(&mut self, title: &str, condition: &str) -> Result<()> {
        let result = self.run.engine.evaluate(condition, &self.rows.batch, &self.chosen).with_context(|| self.invalid())?;
        self.broken.push(Broken::new(format!("then:{title}"), self.on_fail, rows::is(&result.values, false)?));
        self.broken.push(Broken::new("eval", self.on_fail, result.failed));
        Ok(())
    }

    pub fn finish(mut self) -> Result<()> {
        // A row that cannot be evaluated has no value, so `Warn` also quarantines it.
        self.broken.insert(0, Broken::new("eval", self.on_fail.max(OnFail::Quarantine), self.failed.clone()));
        let own = self.run.hidden_in(self.name, &self.rows.batch).unwrap_or_else(|| self.rows.hidden.clone());
        self.rows.hidden.extend(own.clone());
        let keep = self.run.gate(self.name, &self.rows, &self.broken, None, Some((&self.before, &self.failed)))?;
        self.run.add_view(self.name, Rows { hidden: own, ..self.rows.filter(&keep)? })
    }

    fn invalid(&self) -> String {
        format!("an expression of `{}` is invalid", self.name)
    }

    fn evaluate(&mut self, sql: &str) -> Result<ArrayRef> {
        let result = self.run.engine.evaluate(sql, &self.rows.batch, &self.chosen).with_context(|| self.invalid())?;
        for row in (0..self.rows.len()).filter(|row| result.failed[*row]) {
            (self.chosen[row], self.failed[row]) = (false, true);
        }
        Ok(result.values)
    }

    fn replace(&mut self, columns: Vec<(String, ArrayRef)>) -> Result<()> {
        self.rows.batch = rows::batch(columns, self.rows.len())?;
        Ok(())
    }

    fn filter(&mut self, condition: &str, wanted: bool) -> Result<()> {
        let holds = rows::is(&self.evaluate(condition)?, true)?;
        let keep: Vec<bool> = holds.iter().zip(&self.chosen).map(|(holds, chosen)| !chosen || *holds == wanted).collect();
        (self.rows, self.before) = (self.rows.filter(&keep)?, rows::filter(&self.before, &keep)?);
        (self.chosen, self.failed) = (kept(&self.chosen, &keep), kept(&self.failed, &keep));
        Ok(())
    }
}
