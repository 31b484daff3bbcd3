//! Collects quarantined rows in a batch.

use super::examples::{QuarantineExample, QuarantineExamples};
use super::{QuarantineReason, StageSchemes, cause, schema};
use crate::error::EngineError;
use arrow::array::{Array, ArrayRef, Int64Builder, ListBuilder, RecordBatch, StringViewBuilder};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::Schema;
use runi_io::canonical::json_value;
use runi_io::redaction::{HIDDEN, SourcePrivacy};
use runi_io::rows::{DELETED, MalformedRecord, RawCell, RowBatch, RowOrigins};
use runi_model::ir::ContractBinding;
use rustc_hash::FxHashSet;
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

/// The name prefix of type conversion rules.
const TYPE: &str = "type:";

/// The quarantined rows of one worker.
pub struct QuarantineBuilder {
    run_id: String,
    scenario: String,
    privacy: Arc<SourcePrivacy>,
    stage_schemes: Arc<StageSchemes>,
    /// Whether sensitive cells are shown.
    raw_allowed: bool,
    examples: Arc<QuarantineExamples>,
    stage: StringViewBuilder,
    rules: ListBuilder<StringViewBuilder>,
    titles: ListBuilder<StringViewBuilder>,
    errors: ListBuilder<StringViewBuilder>,
    contract: StringViewBuilder,
    hash_schemes: StringViewBuilder,
    source: StringViewBuilder,
    file: StringViewBuilder,
    row: Int64Builder,
    line: Int64Builder,
    record: StringViewBuilder,
    rows: usize,
}

/// The position of a row in its source.
#[derive(Default)]
struct SourcePosition<'a> {
    source: Option<&'a str>,
    file: Option<Cow<'a, str>>,
    row: Option<u64>,
    line: Option<u64>,
}

/// A row as JSON.
struct QuarantineJson {
    json: String,
    /// The original cells that are not sensitive, for errors about values that could not be
    /// converted.
    read: Vec<RawCell>,
    /// See [`RawRecords::quotes_strings`](runi_io::rows::RawRecords::quotes_strings).
    quotes_strings: bool,
}

impl QuarantineJson {
    /// Adds the original values to the reasons. The batch does not contain values that could not be
    /// converted.
    fn add_originals(&self, reasons: &mut [QuarantineReason], schema: &Schema) {
        if self.read.is_empty() || !reasons.iter().any(|reason| reason.rule.starts_with(TYPE)) {
            return;
        }
        let cells: HashMap<&str, &RawCell> = self
            .read
            .iter()
            .map(|cell| (cell.column.as_str(), cell))
            .collect();
        for reason in reasons {
            let Some(column) = reason.rule.strip_prefix(TYPE) else {
                continue;
            };
            let (Some(cell), Ok(field)) = (cells.get(column), schema.field_with_name(column))
            else {
                continue;
            };
            if let Some(value) = cause::describe(cell, field.data_type(), self.quotes_strings) {
                reason.error = format!("{}: {value}", reason.error);
            }
        }
    }
}

impl QuarantineBuilder {
    /// Creates an empty builder. All source cells are hidden until
    /// [`QuarantineBuilder::with_sources`] is called.
    #[must_use]
    pub fn new(run_id: &str, scenario: &str) -> Self {
        Self {
            run_id: run_id.to_owned(),
            scenario: scenario.to_owned(),
            privacy: Arc::default(),
            stage_schemes: Arc::default(),
            raw_allowed: false,
            examples: Arc::default(),
            stage: deduplicating_builder(),
            rules: ListBuilder::with_capacity(deduplicating_builder(), 0),
            titles: ListBuilder::with_capacity(deduplicating_builder(), 0),
            errors: ListBuilder::with_capacity(StringViewBuilder::with_capacity(0), 0),
            contract: deduplicating_builder(),
            hash_schemes: deduplicating_builder(),
            source: deduplicating_builder(),
            file: deduplicating_builder(),
            row: Int64Builder::with_capacity(0),
            line: Int64Builder::with_capacity(0),
            record: StringViewBuilder::with_capacity(0),
            rows: 0,
        }
    }

    /// Adds the labels of the sources, which [`SourcePrivacy::new`] creates once per run.
    #[must_use]
    pub fn with_sources(mut self, privacy: Arc<SourcePrivacy>) -> Self {
        self.privacy = privacy;
        self
    }

    #[must_use]
    pub(crate) fn with_hash_schemes(mut self, schemes: Arc<StageSchemes>) -> Self {
        self.stage_schemes = schemes;
        self
    }

    /// Shows sensitive cells if `allowed`.
    #[must_use]
    pub fn with_raw_rows(mut self, allowed: bool) -> Self {
        self.raw_allowed = allowed;
        self
    }

    /// Samples the quarantined rows into `examples`.
    #[must_use]
    pub fn with_examples(mut self, examples: Arc<QuarantineExamples>) -> Self {
        self.examples = examples;
        self
    }

    /// The number of quarantined rows.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rows
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Quarantines the `selected` rows of a stage. `sensitive` contains the columns of the stage
    /// that must not be shown.
    ///
    /// # Errors
    /// When the rest of a record cannot be read, or a value cannot be written as text.
    pub fn push_rows(
        &mut self,
        stage: &str,
        contract: Option<&ContractBinding>,
        rows: &RowBatch,
        selected: &BooleanBuffer,
        reasons: &dyn Fn(usize) -> Vec<QuarantineReason>,
        sensitive: &FxHashSet<String>,
    ) -> Result<(), EngineError> {
        let origin = rows.origin.as_ref().filter(|it| it.chunk.raw.has_cells());
        if let Some(origin) = origin {
            origin.chunk.raw.fetch()?;
        }

        let contract = contract.map(ContractBinding::id);
        for row in selected.set_indices() {
            let describe = |is_raw: bool| match origin {
                Some(origin) => Ok(self.source_record(origin, row, sensitive, is_raw)),
                None => Ok::<_, EngineError>((
                    SourcePosition::default(),
                    current_record(&rows.batch, row, sensitive, is_raw)?,
                )),
            };

            let (position, record) = describe(self.raw_allowed)?;
            let mut reasons = reasons(row);
            record.add_originals(&mut reasons, rows.batch.schema_ref());
            self.examples.offer(stage, &reasons, || {
                describe(false)
                    .map(|(position, record)| self.example(stage, &position, record, &reasons))
            })?;
            self.push(stage, contract.as_deref(), &position, &record, &reasons);
        }

        Ok(())
    }

    /// Quarantines a malformed record. Its text is withheld if the source `has_sensitive` columns
    /// and raw rows are not allowed, because any part of the text may be sensitive.
    pub fn push_malformed(
        &mut self,
        source: &str,
        contract: Option<&ContractBinding>,
        malformed: &MalformedRecord,
        has_sensitive: bool,
    ) {
        let is_sensitive = has_sensitive || self.privacy.has_sensitive(source);
        let position = SourcePosition {
            source: Some(source),
            file: Some(self.shown_path(source, &malformed.file)),
            row: Some(malformed.number),
            line: malformed.line,
        };
        let contract = contract.map(ContractBinding::id);
        let (record, reasons) = malformed_record(malformed, is_sensitive && !self.raw_allowed);
        let Ok(()) = self.examples.offer::<Infallible>(source, &reasons, || {
            let (record, reasons) = malformed_record(malformed, is_sensitive);
            Ok(self.example(source, &position, record, &reasons))
        });
        self.push(source, contract.as_deref(), &position, &record, &reasons);
    }

    /// Returns the rows as a batch of [`schema`], and empties the builder. The batch has no unused
    /// memory, because it may have to wait until it is written.
    ///
    /// # Errors
    /// When Arrow cannot build the batch.
    pub fn finish(&mut self) -> Result<RecordBatch, EngineError> {
        let rows = std::mem::take(&mut self.rows);
        let constant = |text: &str| {
            let mut builder = deduplicating_builder();
            (0..rows).for_each(|_| builder.append_value(text));
            builder.finish()
        };
        let columns: Vec<ArrayRef> = vec![
            shrink(constant(&self.run_id)),
            shrink(constant(&self.scenario)),
            shrink(self.stage.finish()),
            shrink(self.rules.finish()),
            shrink(self.titles.finish()),
            shrink(self.errors.finish()),
            shrink(self.contract.finish()),
            shrink(self.hash_schemes.finish()),
            shrink(self.source.finish()),
            shrink(self.file.finish()),
            shrink(self.row.finish()),
            shrink(self.line.finish()),
            shrink(self.record.finish()),
        ];
        RecordBatch::try_new(schema(), columns)
            .map_err(EngineError::context("cannot build the quarantine"))
    }

    fn source_record<'a>(
        &self,
        origin: &'a RowOrigins,
        row: usize,
        sensitive: &FxHashSet<String>,
        is_raw: bool,
    ) -> (SourcePosition<'a>, QuarantineJson) {
        let chunk = &origin.chunk;
        let record = origin.record(row);
        let raw = &chunk.raw;

        let mut json = String::from("{");
        let mut read = Vec::new();
        // The number of columns with hidden names.
        let mut hidden_names = 0;
        for cell in raw.cells(record) {
            let hide =
                self.privacy.hides(&chunk.source, &cell.column) || sensitive.contains(&cell.column);
            if json.len() > 1 {
                json.push(',');
            }
            if !is_raw
                && raw.names_are_data()
                && self.privacy.hides_name(&chunk.source, &cell.column)
            {
                hidden_names += 1;
                push_json_string(
                    &mut json,
                    &if hidden_names == 1 {
                        HIDDEN.to_owned()
                    } else {
                        format!("{HIDDEN} {hidden_names}")
                    },
                );
            } else {
                push_json_string(&mut json, &cell.column);
            }

            json.push(':');
            match &cell.text {
                // An upstream scenario may have computed the cell, so even a null can leak its
                // value.
                _ if hide && !is_raw => push_json_string(&mut json, HIDDEN),
                None => json.push_str("null"),
                // Keep the original text of JSON values, so that numbers do not lose digits.
                Some(text) if cell.json => json.push_str(text),
                Some(text) => push_json_string(&mut json, text),
            }
            if cell.text.is_some() && !hide {
                read.push(cell);
            }
        }
        json.push('}');

        let file = self.shown_path(&chunk.source, &chunk.file);
        let position = SourcePosition {
            source: Some(&chunk.source),
            file: Some(file),
            row: Some(raw.number(record)),
            line: raw.line(record),
        };
        (
            position,
            QuarantineJson {
                json,
                read,
                quotes_strings: raw.quotes_strings(),
            },
        )
    }

    fn shown_path<'f>(&self, source: &str, file: &'f str) -> Cow<'f, str> {
        if self.raw_allowed {
            Cow::Borrowed(file)
        } else {
            self.privacy.shown_path(source, file)
        }
    }

    fn example(
        &self,
        stage: &str,
        position: &SourcePosition<'_>,
        record: QuarantineJson,
        reasons: &[QuarantineReason],
    ) -> QuarantineExample {
        let (titles, errors) = reasons
            .iter()
            .map(|reason| (reason.title.clone(), reason.error.clone()))
            .unzip();
        let run_id = self.run_id.clone();
        let source = position.source.map(str::to_owned);
        QuarantineExample {
            run_id,
            stage: stage.to_owned(),
            titles,
            errors,
            source,
            row: position.row,
            line: position.line,
            record: record.json,
        }
    }

    fn push(
        &mut self,
        stage: &str,
        contract: Option<&str>,
        position: &SourcePosition<'_>,
        record: &QuarantineJson,
        reasons: &[QuarantineReason],
    ) {
        self.stage.append_value(stage);
        for QuarantineReason { rule, title, error } in reasons {
            self.rules.values().append_value(rule);
            self.titles.values().append_value(title);
            // NUL is invisible, and PostgreSQL cannot store it.
            self.errors.values().append_value(if error.contains('\0') {
                Cow::Owned(error.replace('\0', "\\0"))
            } else {
                Cow::Borrowed(error.as_str())
            });
        }

        self.rules.append(true);
        self.titles.append(true);
        self.errors.append(true);

        self.contract.append_option(contract);
        self.hash_schemes
            .append_option(self.stage_schemes.of(position.source.unwrap_or(stage)));
        self.source.append_option(position.source);
        self.file.append_option(position.file.as_deref());
        self.row
            .append_option(position.row.and_then(|row| i64::try_from(row).ok()));
        self.line
            .append_option(position.line.and_then(|line| i64::try_from(line).ok()));
        self.record.append_value(&record.json);
        self.rows += 1;
    }
}

/// The current row of the batch. After a `select`, there is no source record.
fn current_record(
    batch: &RecordBatch,
    row: usize,
    sensitive: &FxHashSet<String>,
    is_raw: bool,
) -> Result<QuarantineJson, EngineError> {
    let mut object = Map::new();
    let columns = batch.schema_ref().fields().iter().zip(batch.columns());
    for (field, column) in columns.filter(|(field, _)| field.name() != DELETED) {
        // A computed cell can be null because of its value.
        let is_hidden = !is_raw && sensitive.contains(field.name());
        let value = if is_hidden {
            Value::String(HIDDEN.to_owned())
        } else {
            json_value(column, row)?
        };
        object.insert(field.name().clone(), value);
    }
    Ok(QuarantineJson {
        json: Value::Object(object).to_string(),
        read: Vec::new(),
        quotes_strings: false,
    })
}

fn malformed_record(
    malformed: &MalformedRecord,
    is_withheld: bool,
) -> (QuarantineJson, [QuarantineReason; 1]) {
    let json = if is_withheld {
        json!({ "withheld": "the record may contain sensitive values; use its position to find it" })
    } else {
        json!({ "raw": malformed.raw })
    };
    let error = if is_withheld {
        malformed.error_without_data()
    } else {
        &malformed.error
    };

    let reason = QuarantineReason {
        rule: "malformed".to_owned(),
        title: "the record can be parsed".to_owned(),
        error: error.to_owned(),
    };
    (
        QuarantineJson {
            json: json.to_string(),
            read: Vec::new(),
            quotes_strings: false,
        },
        [reason],
    )
}

/// Appends a JSON string literal.
fn push_json_string(json: &mut String, text: &str) {
    // Most strings need no escaping.
    if text
        .bytes()
        .all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\')
    {
        json.push('"');
        json.push_str(text);
        json.push('"');
    } else {
        json.push_str(&Value::from(text).to_string());
    }
}

/// A builder that deduplicates strings, for low-cardinality columns.
fn deduplicating_builder() -> StringViewBuilder {
    StringViewBuilder::with_capacity(0).with_deduplicate_strings()
}

/// Releases the unused memory of the builder.
fn shrink<A: Array + 'static>(mut array: A) -> ArrayRef {
    array.shrink_to_fit();
    Arc::new(array)
}
