//! Sinks. A row is routed, cast to the types of the output, checked, and then masked.

use crate::contract::{Broken, Contract, OnFail};
use crate::files::{self, Format};
use crate::masks::Mask;
use crate::rows::{self, Rows, cast, kept, map_type};
use crate::run::Run;
use crate::sql::Engine;
use crate::{delta, paths};
use anyhow::{Context, Result, ensure};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use datafusion::arrow::datatypes::{DataType, Field, Float64Type, Schema};
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::NamedTempFile;

/// What happens to the rows that a Delta table has already. Files are always overwritten.
#[derive(Debug, Clone, Copy)]
pub enum Mode {
    Overwrite,
    Append,
    /// A new row replaces those with the same values in these columns, unless one of them is greater in the last column.
    Merge(&'static [&'static str], Option<&'static str>),
    /// Keeps all versions of the rows that these columns identify, from `valid_from` until `valid_to`.
    History(&'static [&'static str]),
}

enum Route {
    All,
    When(&'static str),
    Otherwise,
}

pub struct Sink {
    name: &'static str,
    pub(crate) path: String,
    format: Format,
    route: Route,
    columns: Vec<(&'static str, DataType)>,
    not_null: &'static [&'static str],
    contract: Contract,
    masks: Vec<(&'static str, Mask)>,
    pub(crate) mode: Mode,
    pub(crate) partition: &'static [&'static str],
    delete: Option<&'static str>,
}

impl Sink {
    pub fn new(name: &'static str, path: &str, format: Format) -> Self {
        let (path, route, contract, mode) = (path.to_owned(), Route::All, Contract::default(), Mode::Overwrite);
        Self {
            name,
            path,
            format,
            route,
            columns: Vec::new(),
            not_null: &[],
            contract,
            masks: Vec::new(),
            mode,
            partition: &[],
            delete: None,
        }
    }

    /// It gets the rows for which the condition is true, unless an earlier sink with a condition has taken them.
    pub fn when(&mut self, condition: &'static str) {
        self.route = Route::When(condition);
    }

    /// It gets the rows that no earlier sink with a condition has taken.
    pub fn otherwise(&mut self) {
        self.route = Route::Otherwise;
    }

    pub fn column(&mut self, name: &'static str, ty: DataType) {
        self.columns.push((name, ty));
    }

    /// Takes the fields of a contract as its columns.
    pub fn columns_of(&mut self, contract: &Contract) {
        self.columns.clone_from(&contract.fields);
    }

    /// The schema of the output says that these columns are never null.
    pub fn not_null(&mut self, columns: &'static [&'static str]) {
        self.not_null = columns;
    }

    /// Checks the rows before they are masked.
    pub fn check(&mut self, contract: Contract) {
        self.contract = contract;
    }

    pub fn mask(&mut self, column: &'static str, mask: Mask) {
        self.masks.push((column, mask));
    }

    pub fn mode(&mut self, mode: Mode) {
        self.mode = mode;
    }

    /// The columns that divide a Delta table.
    pub fn partition(&mut self, columns: &'static [&'static str]) {
        self.partition = columns;
    }

    /// A row for which the condition is true only removes or ends the rows with its key.
    pub fn delete(&mut self, condition: &'static str) {
        self.delete = Some(condition);
    }

    /// JSON has neither NaN nor infinity.
    fn not_finite(&self, rows: &Rows) -> Result<Vec<Broken>> {
        let mut broken = Vec::new();
        for (name, _) in self.columns.iter().filter(|_| matches!(self.format, Format::Json(_))) {
            if !self.masks.iter().any(|(masked, mask)| masked == name && !matches!(mask, Mask::Generalise(_))) {
                broken.push(Broken::new(format!("finite:{name}"), OnFail::Quarantine, not_finite(rows.column(name)?)?));
            }
        }
        Ok(broken)
    }
}

fn not_finite(values: &ArrayRef) -> Result<Vec<bool>> {
    let found: Vec<bool> = match values.data_type() {
        DataType::Float32 | DataType::Float64 => {
            cast(values, &DataType::Float64)?.as_primitive::<Float64Type>().values().iter().map(|value| !value.is_finite()).collect()
        }
        DataType::List(_) => {
            let (items, offsets) = (not_finite(values.as_list::<i32>().values())?, values.as_list::<i32>().offsets());
            offsets.windows(2).map(|ends| items[ends[0] as usize..ends[1] as usize].contains(&true)).collect()
        }
        DataType::Struct(_) => {
            let parts = values.as_struct().columns().iter().map(not_finite).collect::<Result<Vec<_>>>()?;
            (0..values.len()).map(|row| parts.iter().any(|part| part[row])).collect()
        }
        _ => vec![false; values.len()],
    };
    Ok(found.iter().enumerate().map(|(row, found)| *found && values.is_valid(row)).collect())
}

impl Run {
    /// Prepares an output with rows of a view. It is written when the scenario has ended without an error.
    pub fn write(&mut self, view: &str, sink: Sink) -> Result<()> {
        let stage = format!("sink:{}", sink.name);
        let input = self.route(view, &sink.route).with_context(|| format!("the condition of `{stage}` failed"))?;
        let deleted = sink.delete.map_or_else(|| Ok(vec![false; input.len()]), |condition| self.engine.holds(condition, &input.batch));
        let deleted = deleted.with_context(|| format!("the condition for deletions of `{stage}` failed"))?;
        let typed = |(name, ty): &(&str, DataType)| {
            Ok(((*name).to_owned(), cast(input.column(name)?, ty).with_context(|| format!("`{name}` does not fit its type in `{stage}`"))?))
        };
        let rows = Rows { batch: rows::batch(sink.columns.iter().map(typed).collect::<Result<_>>()?, input.len())?, ..input };

        let finite = sink.not_finite(&rows)?;
        let is_finite: Vec<bool> = (0..rows.len()).map(|row| !finite.iter().any(|rule| rule.rows[row])).collect();
        let mut broken = finite;
        for mut rule in sink.contract.check(self, &rows.filter(&is_finite)?, None, Vec::new())? {
            let mut found = rule.rows.into_iter();
            rule.rows = is_finite.iter().map(|is_finite| *is_finite && found.next() == Some(true)).collect();
            broken.push(rule);
        }
        let keep = self.gate(&stage, &rows, &broken, sink.contract.id, None)?;

        let (mut fields, mut columns) = (Vec::new(), Vec::new());
        for (name, mut values) in rows::columns(&rows::filter(&rows.batch, &keep)?) {
            for (_, mask) in sink.masks.iter().filter(|(masked, _)| *masked == name) {
                values = mask.apply(&values).with_context(|| format!("cannot mask `{name}`"))?;
            }
            fields.push(Field::new(&name, values.data_type().clone(), !sink.not_null.contains(&name.as_str())));
            columns.push(values);
        }
        let batch = RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
            .with_context(|| format!("a column of `{stage}` must not be null"))?;
        self.outputs.push(Output::new(sink, &batch, kept(&deleted, &keep))?);
        Ok(())
    }

    fn route(&mut self, view: &str, route: &Route) -> Result<Rows> {
        let rows = self.view(view)?.clone();
        let taken = self.routed.entry(view.to_owned()).or_insert_with(|| vec![false; rows.len()]);
        let open = rows.filter(&taken.iter().map(|taken| !taken).collect::<Vec<_>>())?;
        match route {
            Route::All => Ok(rows),
            Route::Otherwise => Ok(open),
            Route::When(condition) => {
                let holds = self.engine.holds(condition, &open.batch)?;
                taken.iter_mut().filter(|taken| !**taken).zip(&holds).for_each(|(taken, holds)| *taken = *holds);
                open.filter(&holds)
            }
        }
    }
}

/// The rows of a sink, in the types of its format.
pub(crate) struct Output {
    pub sink: Sink,
    pub batch: RecordBatch,
    pub deleted: Vec<bool>,
}

/// An output that only has to be published.
pub(crate) enum Staged {
    /// A temporary file, and its target.
    File(NamedTempFile, PathBuf),
    /// The rows for the next commit.
    Table(RecordBatch),
}

impl Output {
    pub fn new(sink: Sink, batch: &RecordBatch, deleted: Vec<bool>) -> Result<Self> {
        ensure!(matches!(sink.format, Format::Delta) || matches!(sink.mode, Mode::Overwrite), "only a Delta table can keep rows");
        let stored = |field: &Field| field.clone().with_data_type(map_type(field.data_type(), &|ty| sink.format.stored_type(ty)));
        let schema = Arc::new(Schema::new(batch.schema_ref().fields().iter().map(|field| stored(field)).collect::<Vec<_>>()));
        Ok(Self { batch: rows::conform(batch, schema)?, sink, deleted })
    }

    /// Does all that can be done without a change of the output.
    pub fn stage(&self, engine: &Engine) -> Result<Staged> {
        let target = paths::resolve(&self.sink.path)?;
        Ok(match &self.sink.format {
            Format::Delta => Staged::Table(delta::prepare(self, engine)?),
            format => Staged::File(files::write_beside(&self.sink.path, &target, format, &self.remaining()?)?, target),
        })
    }

    pub fn publish(&self, staged: Staged, engine: &Engine) -> Result<()> {
        match staged {
            Staged::File(file, target) => Ok(file.persist(target).map(drop).map_err(|failure| failure.error)?),
            Staged::Table(batch) => engine.runtime.block_on(delta::commit(self, &batch)),
        }
    }

    /// The rows that do not only remove others.
    pub fn remaining(&self) -> Result<RecordBatch> {
        rows::filter(&self.batch, &self.deleted.iter().map(|deleted| !deleted).collect::<Vec<_>>())
    }
}
