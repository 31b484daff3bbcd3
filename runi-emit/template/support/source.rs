//! Reads sources, and remembers their records for the quarantine.

use crate::contract::{Broken, Contract, OnFail};
use crate::files::{self, Format};
use crate::records::{self, Record};
use crate::rows::{self, Rows, is_null};
use crate::run::{HIDDEN, Run};
use crate::{cells, delta, paths};
use anyhow::{Context, Result, ensure};
use datafusion::arrow::array::{Array, ArrayRef, RecordBatch, new_empty_array};
use datafusion::arrow::compute::concat;
use serde_json::{Value, json};
use std::io::{Error, ErrorKind};
use std::path::Path;
use std::rc::Rc;

const WITHHELD: &str = r#"{"withheld":"the record may contain sensitive values; use its position to find it"}"#;

pub struct Source {
    name: &'static str,
    path: &'static str,
    format: Format,
    may_be_missing: bool,
}

impl Source {
    /// The path is that of a file, a directory or a glob.
    pub fn new(name: &'static str, path: &'static str, format: Format) -> Self {
        Self { name, path, format, may_be_missing: false }
    }

    /// For an output of the same scenario, which is empty before its first run.
    pub fn may_be_missing(&mut self) {
        self.may_be_missing = true;
    }

    fn files(&self) -> Result<Vec<String>> {
        let path = Path::new(self.path);
        if path.is_file() || path.is_dir() && matches!(self.format, Format::Delta) {
            return Ok(vec![self.path.to_owned()]);
        }
        let pattern =
            if path.is_dir() { format!("{}/**/*", glob::Pattern::escape(self.path.trim_end_matches('/'))) } else { self.path.to_owned() };
        let mut files = Vec::new();
        for file in glob::glob(&pattern)? {
            let file = file?;
            let own = file
                .components()
                .skip(Path::new(&pattern).iter().take_while(|part| !part.to_string_lossy().contains(['*', '?', '['])).count());
            let own: Vec<_> = own.map(|part| part.as_os_str().to_string_lossy()).collect();
            let name = file.to_string_lossy().into_owned();
            if file.is_file() && !own.iter().any(|part| part.starts_with(['.', '_'])) && (!path.is_dir() || self.format.has_file(&name)) {
                ensure!(!own.iter().rev().skip(1).any(|part| part.contains('=')), "columns in the names of directories cannot be read");
                files.push(name);
            }
        }
        files.sort();
        ensure!(self.may_be_missing || !files.is_empty(), Error::new(ErrorKind::NotFound, "there is no such file"));
        Ok(files)
    }
}

/// The records of a source, as they were read.
pub(crate) struct Records {
    pub source: &'static str,
    pub originals: Vec<OriginalRecord>,
    fields: Vec<&'static str>,
    hidden: Vec<String>,
    /// Whether malformed records are not shown. They can also have sensitive cells that only other contracts declare.
    withholds: bool,
    is_json: bool,
}

pub(crate) struct OriginalRecord {
    pub file: Rc<str>,
    /// The number of the record in its file, counted from 1.
    pub row: usize,
    content: Content,
}

enum Content {
    Text(Record),
    Typed(Rc<RecordBatch>, usize),
}

impl OriginalRecord {
    pub fn line(&self) -> Option<usize> {
        if let Content::Text(record) = &self.content { Some(record.line) } else { None }
    }

    fn is_malformed(&self) -> bool {
        matches!(self.content, Content::Text(Record { cells: Err(_), .. }))
    }
}

impl Records {
    /// A record as JSON, without the cells that are sensitive in the source or in a later stage.
    pub fn show(&self, original: &OriginalRecord, hidden_in_stage: &[String]) -> Result<String> {
        let mut members = Vec::new();
        for (index, field) in self.fields.iter().enumerate() {
            let cell = match &original.content {
                Content::Text(Record { cells: Err(text), .. }) => {
                    return Ok(if self.withholds { WITHHELD.to_owned() } else { json!({ "raw": text }).to_string() });
                }
                Content::Text(Record { cells: Ok(cells), .. }) if self.is_json => cells[index].clone(),
                Content::Text(Record { cells: Ok(cells), .. }) => Some(Value::from(cells[index].clone()).to_string()),
                Content::Typed(batch, row) => {
                    let values = rows::column(batch, field)?;
                    let is_text = !values.data_type().is_nested() && !values.data_type().is_null() && values.is_valid(*row);
                    Some(if is_text { cells::text(values, *row)?.into() } else { cells::json(values, *row)? }.to_string())
                }
            };
            let is_hidden = self.hidden.iter().chain(hidden_in_stage).any(|hidden| hidden == field);
            members.extend(
                cell.map(|cell| format!("{}:{}", Value::from(*field), if is_hidden { Value::from(HIDDEN).to_string() } else { cell })),
            );
        }
        Ok(format!("{{{}}}", members.join(",")))
    }
}

/// The values of a field, and which of its cells were not null before they were converted.
#[derive(Default)]
struct Column {
    parts: Vec<ArrayRef>,
    present: Vec<bool>,
}

impl Run {
    /// Reads a source. The records that keep the contract become the view with its name.
    pub fn read(&mut self, source: &Source, contract: &Contract) -> Result<()> {
        let fields = contract.fields.iter().map(|(name, _)| *name).collect();
        let is_json = matches!(source.format, Format::Json(_));
        let mut records = Records { source: source.name, originals: Vec::new(), fields, hidden: Vec::new(), withholds: true, is_json };
        let mut columns: Vec<Column> =
            contract.fields.iter().map(|(_, ty)| Column { parts: vec![new_empty_array(ty)], present: Vec::new() }).collect();
        for file in source.files().with_context(|| format!("cannot read `{}`", source.path))? {
            self.read_file(&file, source, contract, &mut records, &mut columns).with_context(|| format!("cannot read `{file}`"))?;
        }

        let count = records.originals.len();
        let whole = |column: &Column| concat(&column.parts.iter().map(AsRef::as_ref).collect::<Vec<_>>());
        let values =
            records.fields.iter().zip(&columns).map(|(name, column)| Ok(((*name).to_owned(), rows::canonical_nans(&whole(column)?))));
        let batch = rows::batch(values.collect::<Result<_>>()?, count)?;
        let hidden = self.hidden_in(source.name, &batch);
        records.withholds = hidden.is_some();
        let hidden = hidden.unwrap_or_default();
        records.hidden.clone_from(&hidden);
        let malformed: Vec<bool> = records.originals.iter().map(OriginalRecord::is_malformed).collect();
        let rows = Rows { batch, origin: Some((Rc::new(records), (0..count).collect())), hidden };
        let present: Vec<Vec<bool>> = columns.into_iter().map(|column| column.present).collect();
        let broken = contract.check(self, &rows, Some(&present), vec![Broken::new("malformed", OnFail::Quarantine, malformed)])?;
        let keep = self.gate(source.name, &rows, &broken, contract.id, None)?;
        self.sources.push((source.name, contract.name, count));
        self.add_view(source.name, rows.filter(&keep)?)
    }

    fn read_file(&self, file: &str, source: &Source, contract: &Contract, records: &mut Records, columns: &mut [Column]) -> Result<()> {
        paths::resolve(file)?;
        let (mut texts, mut batches) = (Vec::new(), Vec::new());
        match &source.format {
            Format::Csv(csv) => texts = records::csv(&files::read_text(file, csv.compression)?, csv, &records.fields)?,
            Format::Json(compression) => texts = records::json_lines(&files::read_text(file, *compression)?, &records.fields)?,
            Format::Parquet => batches = files::read_parquet(Path::new(file))?,
            Format::Arrow => batches = files::read_arrow(file)?,
            Format::Delta => batches = self.engine.runtime.block_on(delta::read(file))?,
        }
        for (index, ((name, ty), column)) in contract.fields.iter().zip(columns).enumerate() {
            let cells: Vec<Option<&str>> = texts.iter().map(|record| record.cells.as_ref().ok()?[index].as_deref()).collect();
            column.present.extend(cells.iter().map(|cell| cell.is_some_and(|cell| !records.is_json || cell != "null")));
            column.parts.push(if records.is_json { cells::from_json(&cells, ty)? } else { cells::from_text(&cells, ty)? });
            for batch in &batches {
                let values = rows::column(batch, name)?;
                column.present.extend(is_null(values).iter().map(|is_null| !is_null));
                column.parts.push(cells::from_typed(values, ty).with_context(|| format!("the column `{name}` is not of the type {ty}"))?);
            }
        }
        let typed =
            batches.into_iter().map(Rc::new).flat_map(|batch| (0..batch.num_rows()).map(move |row| Content::Typed(Rc::clone(&batch), row)));
        let file = Rc::from(file);
        let contents = texts.into_iter().map(Content::Text).chain(typed);
        records.originals.extend(contents.zip(1..).map(|(content, row)| OriginalRecord { file: Rc::clone(&file), row, content }));
        Ok(())
    }
}
