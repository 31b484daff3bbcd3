//! A run of a scenario: its views, its quarantine and its verdicts. No output changes before all of them hold.

use crate::cells;
use crate::contract::{Broken, Contract, OnFail};
use crate::files::{Compression, Format};
use crate::rows::{self, Rows, list};
use crate::sink::{Output, Sink, Staged};
use crate::sql::Engine;
use anyhow::{Context, Result, bail, ensure};
use datafusion::arrow::array::{ArrayRef, Int64Array, RecordBatch};
use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::arrow::json::ReaderBuilder;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the quarantine shows instead of a sensitive value.
pub(crate) const HIDDEN: &str = "***";

pub struct Run {
    pub(crate) engine: Engine,
    /// The name of each source, that of its contract, and the number of its records.
    pub(crate) sources: Vec<(&'static str, &'static str, usize)>,
    /// For each view, the rows that a sink with a condition has taken.
    pub(crate) routed: BTreeMap<String, Vec<bool>>,
    pub(crate) outputs: Vec<Output>,
    id: String,
    name: &'static str,
    title: &'static str,
    views: BTreeMap<&'static str, Rows>,
    /// For each view, some of its columns, and whether these or the others are sensitive.
    sensitive: BTreeMap<&'static str, (&'static [&'static str], bool)>,
    shows_raw_rows: bool,
    quarantine: Vec<Value>,
    quarantine_sinks: Vec<Sink>,
}

impl Run {
    pub(crate) fn new(name: &'static str) -> Result<Self> {
        Ok(Self {
            engine: Engine::new()?,
            sources: Vec::new(),
            routed: BTreeMap::new(),
            outputs: Vec::new(),
            id: chrono::Utc::now().format("%Y%m%dT%H%M%S%.6fZ").to_string(),
            name,
            title: name,
            views: BTreeMap::new(),
            sensitive: BTreeMap::new(),
            shows_raw_rows: false,
            quarantine: Vec::new(),
            quarantine_sinks: Vec::new(),
        })
    }

    /// The name of the scenario in the quarantine.
    pub fn title(&mut self, title: &'static str) {
        self.title = title;
    }

    /// Names the columns of a later view whose values must not appear in the quarantine or in messages.
    pub fn sensitive(&mut self, view: &'static str, columns: &'static [&'static str]) {
        self.sensitive.insert(view, (columns, true));
    }

    /// The same for all columns but these.
    pub fn sensitive_except(&mut self, view: &'static str, columns: &'static [&'static str]) {
        self.sensitive.insert(view, (columns, false));
    }

    /// Lets the quarantine show sensitive values.
    pub fn quarantine_raw_rows(&mut self) {
        self.shows_raw_rows = true;
    }

    /// Adds a view with the result of a query over earlier views.
    pub fn select(&mut self, name: &'static str, sql: &str) -> Result<()> {
        let batch = self.engine.select(sql).with_context(|| format!("the query of `{name}` failed"))?;
        println!("  {name}: {} rows", batch.num_rows());
        self.add_view(name, Rows { hidden: self.hidden_in(name, &batch).unwrap_or_default(), batch, origin: None })
    }

    /// Adds a view with the rows of `input` that keep the contract.
    pub fn validate(&mut self, name: &'static str, input: &str, contract: &Contract) -> Result<()> {
        let rows = self.view(input)?.clone();
        let broken = contract.check(self, &rows, None, Vec::new())?;
        let keep = self.gate(name, &rows, &broken, contract.id, None)?;
        self.add_view(name, rows.filter(&keep)?)
    }

    /// Without such a sink, the quarantine is a new file in `.runi/quarantine`.
    pub fn write_quarantine(&mut self, sink: Sink) {
        self.quarantine_sinks.push(sink);
    }

    /// Fails if more of the records of a source are quarantined, in any stage.
    pub fn max_invalid(&self, source: &str, per_million: usize) -> Result<()> {
        let read = self.sources.iter().find(|(name, ..)| *name == source).with_context(|| format!("`{source}` is not a source"))?.2;
        let invalid = self.quarantine.iter().filter(|entry| entry["source"] == source).count().min(read);
        let limit = per_million as f64 / 1e4;
        ensure!(invalid * 1_000_000 <= read * per_million, "more than {limit}% of `{source}` is quarantined: {invalid} of {read} records");
        Ok(())
    }

    pub fn min_rows(&self, source: &str, least: usize) -> Result<()> {
        ensure!(self.view(source)?.len() >= least, "`{source}` has fewer than {least} valid rows");
        Ok(())
    }

    /// Fails unless the condition is true. Its columns are `"rows(VIEW)"`, and `"read(SOURCE)"`, `"valid(SOURCE)"` and `"invalid(SOURCE)"`.
    pub fn assert(&self, title: &str, condition: &str) -> Result<()> {
        let mut counts: Vec<_> = self.views.iter().map(|(name, rows)| (format!("rows({name})"), rows.len())).collect();
        for (name, _, read) in &self.sources {
            let valid = self.view(name)?.len();
            counts.extend(
                [("read", *read), ("valid", valid), ("invalid", read - valid)].map(|(kind, count)| (format!("{kind}({name})"), count)),
            );
        }
        let counts = counts.into_iter().map(|(name, count)| (name, Arc::new(Int64Array::from(vec![count as i64])) as ArrayRef));
        ensure!(self.engine.holds(condition, &rows::batch(counts.collect(), 1)?)? == [true], "the assertion `{title}` does not hold");
        Ok(())
    }

    pub(crate) fn is_sensitive(&self) -> bool {
        !self.sensitive.is_empty()
    }

    pub(crate) fn hidden_in(&self, view: &str, batch: &RecordBatch) -> Option<Vec<String>> {
        let (listed, are_sensitive) = self.sensitive.get(view).filter(|_| !self.shows_raw_rows)?;
        Some(
            rows::columns(batch)
                .into_iter()
                .map(|(name, _)| name)
                .filter(|name| listed.contains(&name.as_str()) == *are_sensitive)
                .collect(),
        )
    }

    pub(crate) fn view(&self, name: &str) -> Result<&Rows> {
        self.views.get(name).with_context(|| format!("there is no view `{name}`"))
    }

    pub(crate) fn add_view(&mut self, name: &'static str, rows: Rows) -> Result<()> {
        self.engine.register(name, &rows.batch)?;
        self.views.insert(name, rows);
        Ok(())
    }

    /// Applies the policies of the rules, and says which rows pass. `before` has the values to show for some of the rows.
    pub(crate) fn gate(
        &mut self,
        stage: &str,
        rows: &Rows,
        broken: &[Broken],
        contract: Option<&str>,
        before: Option<(&RecordBatch, &[bool])>,
    ) -> Result<Vec<bool>> {
        let (mut keep, mut warnings) = (vec![true; rows.len()], 0);
        for (row, keep) in keep.iter_mut().enumerate() {
            let mut rules = Vec::new();
            for rule in broken.iter().filter(|rule| rule.rows[row]) {
                match rule.on_fail {
                    OnFail::Warn => warnings += 1,
                    OnFail::Quarantine if rules.contains(&&rule.rule) => {}
                    OnFail::Quarantine => rules.push(&rule.rule),
                    OnFail::Fail => bail!("a row of `{stage}` breaks the rule `{}`", rule.rule),
                }
            }
            if rules.is_empty() {
                continue;
            }
            *keep = false;
            let origin = rows.origin.as_ref().map(|(records, indexes)| (records, &records.originals[indexes[row]]));
            let record = match origin {
                Some((records, original)) => records.show(original, &rows.hidden)?,
                None => show(before.filter(|(_, applies)| applies[row]).map_or(&rows.batch, |(batch, _)| batch), row, &rows.hidden)?,
            };
            let (source, original) = origin.map(|(records, original)| (records.source, original)).unzip();
            self.quarantine.push(json!({
                "run_id": self.id, "scenario": self.title, "stage": stage, "rules": rules, "titles": rules, "errors": [],
                "contract": contract, "source": source, "file": original.map(|original| &*original.file), "row": original.map(|original| original.row),
                "line": original.and_then(|original| original.line()), "record": record,
            }));
        }
        let passed = keep.iter().filter(|keep| **keep).count();
        println!("  {stage}: {passed} rows, {} quarantined, {warnings} warnings", rows.len() - passed);
        Ok(keep)
    }

    /// Prepares all outputs, commits to the tables, and then renames the files.
    pub(crate) fn publish(&mut self) -> Result<()> {
        if self.quarantine_sinks.is_empty() && !self.quarantine.is_empty() {
            let path = format!(".runi/quarantine/{}/{}.jsonl", self.name, self.id);
            self.quarantine_sinks.push(Sink::new("quarantine", &path, Format::Json(Compression::None)));
        }
        let quarantine = self.quarantined()?;
        for sink in std::mem::take(&mut self.quarantine_sinks) {
            self.outputs.push(Output::new(sink, &quarantine)?);
        }
        let failed = |output: &Output| format!("cannot write `{}`", output.sink.path);
        let staged = self.outputs.iter().map(|output| output.stage(&self.engine).with_context(|| failed(output)));
        let mut staged: Vec<_> = staged.collect::<Result<Vec<_>>>()?.into_iter().zip(&self.outputs).collect();
        staged.sort_by_key(|(staged, _)| matches!(staged, Staged::File(..)));
        for (staged, output) in staged {
            output.publish(staged, &self.engine).with_context(|| failed(output))?;
            println!("  wrote {}: {} rows", output.sink.path, output.batch.num_rows());
        }
        Ok(())
    }

    fn quarantined(&self) -> Result<RecordBatch> {
        let (text, texts) = (DataType::Utf8, list(DataType::Utf8));
        let required =
            [("run_id", &text), ("scenario", &text), ("stage", &text), ("rules", &texts), ("titles", &texts), ("errors", &texts)];
        let optional = [("contract", &text), ("source", &text), ("file", &text), ("row", &DataType::Int64), ("line", &DataType::Int64)];
        let mut fields = Vec::from(required.map(|(name, ty)| Field::new(name, ty.clone(), false)));
        fields.extend(optional.map(|(name, ty)| Field::new(name, ty.clone(), true)));
        fields.push(Field::new("record", text, false));
        let schema = Arc::new(Schema::new(fields));
        let mut decoder = ReaderBuilder::new(Arc::clone(&schema)).build_decoder()?;
        decoder.serialize(&self.quarantine)?;
        Ok(decoder.flush()?.unwrap_or_else(|| RecordBatch::new_empty(schema)))
    }
}

fn show(batch: &RecordBatch, row: usize, hidden: &[String]) -> Result<String> {
    let mut record = Map::new();
    for (name, values) in rows::columns(batch) {
        let value = if hidden.contains(&name) { HIDDEN.into() } else { cells::json(&values, row)? };
        record.insert(name, value);
    }
    Ok(Value::Object(record).to_string())
}
