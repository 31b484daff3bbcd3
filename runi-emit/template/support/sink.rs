//! Sinks. A row is routed, cast to the types of the output, checked, and then masked.

use crate::contract::{Broken, Contract, OnFail};
use crate::files::{self, Format};
use crate::masks::Mask;
use crate::rows::{self, Rows, cast, kept, map_type};
use crate::run::Run;
use crate::sql::Engine;
use crate::{delta, paths};
use anyhow::{Context, Result, ensure};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch};
use datafusion::arrow::compute::nullif;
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

impl Mode {
    /// The key, and the column that orders its changes.
    pub(crate) fn change_columns(self) -> Vec<&'static str> {
        match self {
            Self::Overwrite | Self::Append => Vec::new(),
            Self::Merge(key, order) => key.iter().copied().chain(order).collect(),
            Self::History(key) => key.iter().copied().chain(["valid_from"]).collect(),
        }
    }
}

/// A view whose keys are deleted unless the sink gets a row for them.
struct Retraction {
    view: &'static str,
    columns: &'static [&'static str],
    condition: Option<&'static str>,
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
    pub(crate) interval: Option<&'static str>,
    delete: Option<&'static str>,
    needed_by_deletes: &'static [&'static str],
    retractions: Vec<Retraction>,
    pub(crate) remembers_retractions: bool,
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
            interval: None,
            delete: None,
            needed_by_deletes: &[],
            retractions: Vec::new(),
            remembers_retractions: false,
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

    /// Duplicates of the key of the contract fail the scenario, because its own query has made them.
    pub fn fail_on_duplicates(&mut self) {
        self.contract.fail_on_duplicates();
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

    /// Names the scenario and the interval of an append. The table records it, and rejects a second run with the same name.
    pub fn interval(&mut self, name: &'static str) {
        self.interval = Some(name);
    }

    /// A row for which the condition is true only removes or ends the rows with its key. It needs no values but those in `needed`.
    pub fn delete(&mut self, condition: &'static str, needed: &'static [&'static str]) {
        (self.delete, self.needed_by_deletes) = (Some(condition), needed);
    }

    /// Removes or ends the rows whose key is in a view, but does not reach the sink. `columns` are the names of the key and of the
    /// ordering column in that view, of which only the rows that meet the condition count.
    pub fn retract(&mut self, view: &'static str, columns: &'static [&'static str], condition: Option<&'static str>) {
        self.retractions.push(Retraction { view, columns, condition });
    }

    /// An older row of a later run does not undo a retraction.
    pub fn remember_retractions(&mut self) {
        self.remembers_retractions = true;
    }

    fn masked(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        let mut columns = rows::columns(batch);
        for (name, values) in &mut columns {
            for (_, mask) in self.masks.iter().filter(|(masked, _)| *masked == name.as_str()) {
                *values = mask.apply(values).with_context(|| format!("cannot mask `{name}`"))?;
            }
        }
        rows::batch(columns, batch.num_rows())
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
        let is_deleted = BooleanArray::from(deleted.clone());
        let typed = |(name, ty): &(&'static str, DataType)| -> Result<(String, ArrayRef)> {
            let values = cast(input.column(name)?, ty).with_context(|| format!("`{name}` does not fit its type in `{stage}`"))?;
            let is_ignored = sink.delete.is_some() && !sink.needed_by_deletes.contains(name);
            Ok(((*name).to_owned(), if is_ignored { nullif(&values, &is_deleted)? } else { values }))
        };
        let rows = Rows { batch: rows::batch(sink.columns.iter().map(typed).collect::<Result<_>>()?, input.len())?, ..input };

        let finite = sink.not_finite(&rows)?;
        let is_finite: Vec<bool> = (0..rows.len()).map(|row| !finite.iter().any(|rule| rule.rows[row])).collect();
        let mut broken = finite;
        let (checked, deletes) = (rows.filter(&is_finite)?, kept(&deleted, &is_finite));
        for mut rule in sink.contract.check_changes(self, &checked, None, Vec::new(), &deletes, sink.needed_by_deletes)? {
            let mut found = rule.rows.into_iter();
            rule.rows = is_finite.iter().map(|is_finite| *is_finite && found.next() == Some(true)).collect();
            broken.push(rule);
        }
        let keep = self.gate(&stage, &rows, &broken, sink.contract.id, None)?;

        let (masked, deleted) = (sink.masked(&rows::filter(&rows.batch, &keep)?)?, kept(&deleted, &keep));
        let is_written: Vec<bool> = deleted.iter().map(|deleted| !deleted).collect();
        let (mut fields, mut columns) = (Vec::new(), Vec::new());
        for (name, values) in rows::columns(&rows::filter(&masked, &is_written)?) {
            fields.push(Field::new(&name, values.data_type().clone(), !sink.not_null.contains(&name.as_str())));
            columns.push(values);
        }
        let batch = RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
            .with_context(|| format!("a column of `{stage}` must not be null"))?;
        let delivered = sink.retractions.iter().map(|retraction| self.delivered(&sink, retraction)).collect::<Result<_>>()?;
        let deletes = vec![rows::filter(&masked, &deleted)?];
        self.outputs.push(Output { deletes, delivered, ..Output::new(sink, &batch)? });
        Ok(())
    }

    /// The keys in the view of a retraction, with the names, the types and the masks that they have in the sink.
    fn delivered(&self, sink: &Sink, retraction: &Retraction) -> Result<RecordBatch> {
        let mut batch = self.view(retraction.view)?.batch.clone();
        if let Some(condition) = retraction.condition {
            batch = rows::filter(&batch, &self.engine.holds(condition, &batch)?)?;
        }
        let mut columns = Vec::new();
        for (own, name) in retraction.columns.iter().zip(sink.mode.change_columns()) {
            let (_, ty) = sink.columns.iter().find(|(column, _)| *column == name).with_context(|| format!("the sink lacks `{name}`"))?;
            columns.push((name.to_owned(), cast(rows::column(&batch, own)?, ty)?));
        }
        sink.masked(&rows::batch(columns, batch.num_rows())?)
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
    /// The rows that only remove or end others.
    pub deletes: Vec<RecordBatch>,
    /// The keys that are retracted unless one of the rows has them.
    pub delivered: Vec<RecordBatch>,
}

/// An output that only has to be published.
pub(crate) enum Staged {
    /// A temporary file, and its target.
    File(NamedTempFile, PathBuf),
    Table(delta::Commit),
}

impl Output {
    pub fn new(sink: Sink, batch: &RecordBatch) -> Result<Self> {
        ensure!(matches!(sink.format, Format::Delta) || matches!(sink.mode, Mode::Overwrite), "only a Delta table can keep rows");
        let stored = |field: &Field| field.clone().with_data_type(map_type(field.data_type(), &|ty| sink.format.stored_type(ty)));
        let schema = Arc::new(Schema::new(batch.schema_ref().fields().iter().map(|field| stored(field)).collect::<Vec<_>>()));
        Ok(Self { batch: rows::conform(batch, schema)?, sink, deletes: Vec::new(), delivered: Vec::new() })
    }

    /// Does all that can be done without a change of the output.
    pub fn stage(&self, engine: &Engine) -> Result<Staged> {
        let target = paths::resolve(&self.sink.path)?;
        Ok(match &self.sink.format {
            Format::Delta => Staged::Table(delta::prepare(self, engine)?),
            format => Staged::File(files::write_beside(&self.sink.path, &target, format, &self.batch)?, target),
        })
    }

    pub fn publish(&self, staged: Staged, engine: &Engine) -> Result<()> {
        match staged {
            Staged::File(file, target) => Ok(file.persist(target).map(drop).map_err(|failure| failure.error)?),
            Staged::Table(commit) => engine.runtime.block_on(delta::commit(self, &commit)),
        }
    }
}
