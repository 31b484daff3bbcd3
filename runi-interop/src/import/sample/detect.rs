//! Finds the arguments with which a source reads a sample: its encoding, its delimiter, its root,
//! its sheet, and its notation.

use super::is_row;
use super::value::NULL_WORDS;
use crate::error::ImportError;
use crate::import::ImportFormat;
use ::arrow::array::{AsArray, RecordBatch};
use runi_formats::open_files;
use runi_formats::shapes::{detect_text, notation};
use runi_formats::sheet::detect_sheet;
use runi_io::source::local::list_files;
use runi_io::source::{ReadOptions, SourceSpec};
use runi_model::contract::{Contract, Field};
use runi_model::diagnostics::quoted_list;
use runi_model::ir::{self, CellRange, CsvDialect, DataLocation, DateOrder, ValueNotation};
use runi_model::types::DataType;
use std::collections::HashMap;
use std::path::Path;

pub(super) struct DetectedFormat {
    pub(super) location: DataLocation,
    /// The columns to read, as strings. `None` for all columns.
    pub(super) columns: Option<Contract>,
    /// For each column, the function that normalizes its cells for type inference.
    pub(super) rewrites: Vec<Option<CellNormalizer>>,
    pub(super) remarks: Vec<String>,
}

pub(super) type CellNormalizer = fn(&ValueNotation, &str) -> Option<String>;

/// Detects the format options of a sample. `path` must be absolute.
pub(super) fn detect(
    format: ImportFormat,
    path: &Path,
    sheet: Option<&str>,
) -> Result<DetectedFormat, ImportError> {
    let mut found = DetectedFormat {
        location: DataLocation::new(path.to_string_lossy(), ir::StorageFormat::json()),
        columns: None,
        rewrites: Vec::new(),
        remarks: Vec::new(),
    };

    match format {
        ImportFormat::Parquet => found.location.format = ir::StorageFormat::parquet(),
        ImportFormat::Arrow => found.location.format = ir::StorageFormat::Arrow,
        ImportFormat::AvroData => found.location.format = ir::StorageFormat::Avro,
        ImportFormat::Spreadsheet => {
            let detected = detect_sheet(path, sheet)?;
            if !detected.others.is_empty() {
                found.remarks.push(format!(
                    "the workbook also has {}; `runi contract gen --sheet` reads another sheet, \
                     and `sheet=\"*\"` in a source reads all of them",
                    quoted_list(&detected.others)
                ));
            }
            found.remarks.extend(detected.remarks);
            found.location.format = ir::StorageFormat::Spreadsheet(detected.sheet);
            found.add_notation(path)?;
        }
        _ => {
            let text = detect_text(path)?;
            found.location.shape.encoding = text.encoding.map(str::to_owned);
            if text.encoding == Some("windows-1252") {
                found.remarks.push(
                    "the text is not UTF-8, and its bytes do not identify its code \
                     page; check its accented letters"
                        .to_owned(),
                );
            }
            if format == ImportFormat::Json {
                found.location.shape.root = root(&text.start, &found.location.path);
            } else {
                // Excel takes the delimiter from such a line.
                let stated = text
                    .start
                    .strip_prefix(b"sep=")
                    .and_then(|rest| rest.first().copied());
                let (skip, delimiter) = stated
                    .map(|stated| (1, stated))
                    .or_else(|| detect_title_lines(&text.start))
                    .unwrap_or_else(|| (0, delimiter(&text.start)));
                found.location.shape.skip = skip;
                found.location.format = ir::StorageFormat::Csv(CsvDialect {
                    delimiter,
                    ..CsvDialect::default()
                });
                found.skip_ambiguous_columns(delimiter, path)?;
                found.add_null_padding(path)?;
                found.add_notation(path)?;
            }
        }
    }

    Ok(found)
}

impl DetectedFormat {
    /// Leaves out the columns of a CSV file that no field can read: those with an empty or a
    /// repeated name.
    fn skip_ambiguous_columns(&mut self, delimiter: u8, path: &Path) -> Result<(), ImportError> {
        let mut headerless = self.location.clone();
        headerless.format = ir::StorageFormat::Csv(CsvDialect {
            delimiter,
            header: false,
            ..CsvDialect::default()
        });
        let Some(batch) = first_batch(&headerless, None, path)? else {
            return Ok(());
        };

        let header: Vec<&str> = batch
            .columns()
            .iter()
            .filter_map(|column| column.as_string_view_opt()?.iter().next())
            .map(Option::unwrap_or_default)
            .collect();
        let named: Vec<&str> = header
            .iter()
            .copied()
            .filter(|name| !name.is_empty())
            .collect();
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for name in named.iter().copied() {
            *counts.entry(name).or_default() += 1;
        }

        let mut contract = Contract::new("sample");
        let mut skipped = Vec::new();
        for (name, number) in header.iter().copied().zip(1_usize..) {
            if counts.get(name) == Some(&1) {
                contract.fields.push(Field::new(name, DataType::String));
            } else {
                skipped.push(number.to_string());
            }
        }
        if skipped.is_empty() || contract.fields.is_empty() || is_row(&named) {
            return Ok(());
        }

        self.remarks.push(format!(
            "columns with an empty or repeated name are skipped: {}",
            skipped.join(", ")
        ));
        self.columns = Some(contract);
        Ok(())
    }

    /// Turns on `null_padding` if more than a quarter of the first records omit their last cells. A
    /// few short ones are more likely damaged, and a single cell is a comment or a footer.
    fn add_null_padding(&mut self, path: &Path) -> Result<(), ImportError> {
        let mut padded = self.location.clone();
        if let ir::StorageFormat::Csv(dialect) = &mut padded.format {
            dialect.null_padding = true;
        }

        let read = |location| first_batch(location, self.columns.as_ref(), path);
        let Some(all) = read(&padded)? else {
            return Ok(());
        };
        let count_wide = |batch: &RecordBatch| {
            let others = || batch.columns().iter().skip(1);
            let has_several_cells = |row: &usize| others().any(|column| column.is_valid(*row));
            (0..batch.num_rows()).filter(has_several_cells).count()
        };
        let complete = read(&self.location)?.as_ref().map_or(0, count_wide);
        let short = count_wide(&all).saturating_sub(complete);

        if short > 1 && short > all.num_rows() / 4 {
            let remark = "many records omit their last cells, which are read as null; a footer is then a row too";
            self.remarks.push(remark.to_owned());
            self.location = padded;
        }
        Ok(())
    }

    /// Infers the number separators and the date order from the first batch of rows.
    fn add_notation(&mut self, path: &Path) -> Result<(), ImportError> {
        let plain = self.location.notation();
        let columns = first_cells(&self.location, self.columns.as_ref(), path)?;
        // Numeric cells of a sheet are formatted with the configured separator, so only string
        // cells are evidence for one.
        let mut other = self.location.clone();
        other.shape.notation.decimal_comma = true;
        let with_comma = if plain.is_sheet {
            first_cells(&other, self.columns.as_ref(), path)?
        } else {
            columns.clone()
        };
        let texts = |notation: &ValueNotation| {
            if notation.decimal_comma {
                &with_comma
            } else {
                &columns
            }
        };

        let is_number = |notation: &ValueNotation, text: &str| {
            notation::number(notation, text).is_some_and(|text| text.parse::<f64>().is_ok())
        };
        let is_date =
            |notation: &ValueNotation, text: &str| notation::timestamp(notation, text).is_some();
        let fits = |reads: &dyn Fn(&ValueNotation, &str) -> bool,
                    notation: &ValueNotation,
                    column: &[String]| {
            !column.is_empty() && column.iter().all(|text| reads(notation, text))
        };
        // `1,234` is valid in both notations, so it is evidence for neither.
        let proves = |reads: &dyn Fn(&ValueNotation, &str) -> bool,
                      one: &ValueNotation,
                      other: &ValueNotation| {
            texts(one)
                .iter()
                .zip(texts(other))
                .any(|(own, others)| fits(reads, one, own) && !fits(reads, other, others))
        };

        let [comma, point] = [(true, '.'), (false, ',')].map(|(decimal_comma, c)| ValueNotation {
            decimal_comma,
            thousands: Some(c),
            ..plain.clone()
        });
        let [dmy, mdy] = [DateOrder::Dmy, DateOrder::Mdy].map(|order| ValueNotation {
            date_order: Some(order),
            ..plain.clone()
        });

        let mut found = match (
            proves(&is_number, &comma, &point),
            proves(&is_number, &point, &comma),
        ) {
            (true, false) => comma,
            (false, true) => point,
            _ => plain.clone(),
        };
        let bare = ValueNotation {
            thousands: None,
            ..found.clone()
        };
        if !proves(&is_number, &found, &bare) {
            found = bare;
        }

        found.date_order = match (proves(&is_date, &dmy, &mdy), proves(&is_date, &mdy, &dmy)) {
            (true, false) => Some(DateOrder::Dmy),
            (false, true) => Some(DateOrder::Mdy),
            _ => None,
        };
        let is_open = |column: &Vec<String>| {
            fits(&is_date, &dmy, column)
                && column
                    .iter()
                    .any(|text| notation::timestamp(&dmy, text) != notation::timestamp(&mdy, text))
        };
        if found.date_order.is_none() && columns.iter().any(is_open) {
            let remark = "the rows do not show whether dates start with the day or the month, so \
                 they stay strings; change their type to `date`, and write `date_order=dmy` or \
                 `date_order=mdy` in the source";
            self.remarks.push(remark.to_owned());
        }

        let rewrite = |column: &Vec<String>| match () {
            () if (found.decimal_comma || found.thousands.is_some())
                && fits(&is_number, &found, column) =>
            {
                Some(notation::number as CellNormalizer)
            }
            () if !fits(&is_date, &found, column) => None,
            () if column.iter().any(|text| text.contains(':')) => {
                Some(complete_timestamp as CellNormalizer)
            }
            () => Some(notation::timestamp as CellNormalizer),
        };

        self.rewrites = texts(&found).iter().map(rewrite).collect();
        self.location.shape.notation = found;
        Ok(())
    }
}

fn first_batch(
    location: &DataLocation,
    columns: Option<&Contract>,
    path: &Path,
) -> Result<Option<RecordBatch>, ImportError> {
    let root = path.parent().unwrap_or(path);
    let spec = SourceSpec::of("sample", location, columns, root);

    let source = open_files(&spec, list_files(&spec)?, &ReadOptions::default())?;
    let decoded = source
        .reader
        .next()?
        .map(|mut piece| piece.next_batch())
        .transpose()?
        .flatten();
    Ok(decoded.map(|decoded| decoded.rows.batch))
}

/// The cells of each column in the first batch of rows, without those that may mean null.
fn first_cells(
    location: &DataLocation,
    columns: Option<&Contract>,
    path: &Path,
) -> Result<Vec<Vec<String>>, ImportError> {
    let Some(batch) = first_batch(location, columns, path)? else {
        return Ok(Vec::new());
    };

    let texts = batch
        .columns()
        .iter()
        .filter_map(|column| column.as_string_view_opt());
    Ok(texts
        .map(|texts| {
            texts
                .iter()
                .flatten()
                .filter(|text| !NULL_WORDS.contains(text))
                .map(str::to_owned)
                .collect()
        })
        .collect())
}

/// Completes a partial timestamp. Seconds are often omitted, and a sheet omits the time at
/// midnight.
fn complete_timestamp(notation: &ValueNotation, text: &str) -> Option<String> {
    let text = notation::timestamp(notation, text)?;
    let rest = "2026-01-01T00:00:00".get(text.len()..).unwrap_or_default();
    Some(text + rest)
}

/// The number of lines above the header, and the delimiter, if the text starts with a title. Those
/// lines have fewer values than the header, whose cells are all names, and the next line has a
/// number or a date.
fn detect_title_lines(text: &[u8]) -> Option<(u32, u8)> {
    let lines: Vec<&[u8]> = text.split(|byte| *byte == b'\n').take(30).collect();
    let is_value = |cell: &&[u8]| {
        cell.iter().any(u8::is_ascii_digit) && !cell.iter().any(u8::is_ascii_alphabetic)
    };

    (1..lines.len()).find_map(|skip| {
        let (above, [header, record, ..]) = lines.split_at_checked(skip)? else {
            return None;
        };
        let delimiter = delimiter(header);
        let (names, record) = (cells(header, delimiter), cells(record, delimiter));
        let values = |line: &[u8]| {
            cells(line, delimiter)
                .iter()
                .filter(|cell| !cell.is_empty())
                .count()
        };

        let has_names =
            names.len() > 1 && names.iter().all(|name| !name.is_empty() && !is_value(name));
        let is_title = values(above.first()?) * 3 <= names.len() * 2
            && above.iter().all(|line| values(line) < names.len());
        (has_names && is_title && record.len() == names.len() && record.iter().any(is_value))
            .then_some((u32::try_from(skip).ok()?, delimiter))
    })
}

/// The cells of a line, with their quotes.
fn cells(line: &[u8], delimiter: u8) -> Vec<&[u8]> {
    let mut quoted = false;
    let ends_cell = |byte: &u8| {
        quoted ^= *byte == b'"';
        *byte == delimiter && !quoted
    };
    line.split(ends_cell).map(<[u8]>::trim_ascii).collect()
}

/// The character that separates the cells of the first line.
fn delimiter(text: &[u8]) -> u8 {
    let line = text.split(|byte| *byte == b'\n').next().unwrap_or_default();
    // The comma wins a tie, since `max_by_key` returns the last maximum.
    [b'|', b'\t', b';', b',']
        .into_iter()
        .max_by_key(|delimiter| cells(line, *delimiter).len())
        .unwrap_or(b',')
}

/// The root of the records in the start of a JSON file: the array of objects with the most bytes.
/// `None` for JSON lines.
fn root(text: &[u8], path: &str) -> Option<Vec<String>> {
    let text = text.trim_ascii();
    let (line, rest) = text.split_at(
        text.iter()
            .position(|byte| *byte == b'\n')
            .unwrap_or(text.len()),
    );
    let is_whole = serde_json::from_slice::<serde::de::IgnoredAny>(line).is_ok();
    let is_named_lines = [".jsonl", ".ndjson"].iter().any(|ending| {
        path.rsplit('/')
            .next()
            .is_some_and(|name| name.contains(ending))
    });

    match text.first() {
        Some(b'[') if !is_whole || rest.is_empty() => return Some(Vec::new()),
        Some(b'{')
            if line.trim_ascii() == b"{" || !is_named_lines && (!is_whole || rest.is_empty()) => {}
        _ => return None,
    }

    // The text may end in the middle, so no parser reads it. `keys` has an entry for each open
    // bracket.
    let (mut keys, mut last_text, mut at): (Vec<Option<String>>, _, _) = (Vec::new(), None, 0);
    // The size and the keys of the largest array so far, and the start and the keys of the current
    // one.
    let (mut best, mut open) = ((0, Vec::new()), None::<(usize, Vec<String>)>);
    while let Some(rest @ [byte, ..]) = text.get(at..) {
        match byte {
            b'"' => {
                let mut texts = serde_json::Deserializer::from_slice(rest).into_iter::<String>();
                let Some(Ok(read)) = texts.next() else { break };
                (last_text, at) = (Some(read), at + texts.byte_offset() - 1);
            }
            b':' => keys
                .last_mut()
                .into_iter()
                .for_each(|key| *key = last_text.take()),
            b'[' | b'{' => {
                if *byte == b'['
                    && open.is_none()
                    && rest
                        .get(1..)
                        .is_some_and(|items| items.trim_ascii_start().starts_with(b"{"))
                {
                    open = keys
                        .iter()
                        .cloned()
                        .collect::<Option<Vec<_>>>()
                        .map(|path| (at, path));
                }
                keys.push(None);
            }
            b']' | b'}' => {
                keys.pop();
                if let Some((start, path)) = open.take_if(|(_, path)| path.len() == keys.len()) {
                    best = best.max((at - start, path));
                }
                // Several objects follow each other, so these are the records.
                if keys.is_empty() && at + 1 < text.len() {
                    return Some(Vec::new());
                }
            }
            _ => {}
        }
        at += 1;
    }

    let (_, path) = best.max(
        open.map(|(start, path)| (at - start, path))
            .unwrap_or_default(),
    );
    (!path.is_empty() || !rest.is_empty()).then_some(path)
}

/// The arguments of a source for what was detected, such as `delimiter=";"`.
pub(super) fn arguments(location: &DataLocation) -> Vec<String> {
    let (shape, mut all) = (&location.shape, Vec::new());
    let mut text =
        |name: &str, value: &str| all.push(format!("{name}={}", serde_json::Value::from(value)));

    match &location.format {
        ir::StorageFormat::Csv(csv) if csv.delimiter != b',' => {
            text("delimiter", &char::from(csv.delimiter).to_string())
        }
        ir::StorageFormat::Spreadsheet(sheet) => {
            sheet.name.iter().for_each(|name| text("sheet", name));
            Some(sheet.range)
                .iter()
                .filter(|range| **range != CellRange::ALL)
                .for_each(|range| text("range", &range.to_string()));
        }
        _ => {}
    }

    shape
        .encoding
        .iter()
        .for_each(|encoding| text("encoding", encoding));
    match shape.root.as_deref() {
        None => {}
        Some([]) => text("root", "$"),
        Some(keys)
            if keys
                .iter()
                .all(|key| !key.is_empty() && !key.contains(['.', '[', '*', '/', '$'])) =>
        {
            text("root", &keys.join("."))
        }
        Some(keys) => text(
            "root",
            &keys
                .iter()
                .flat_map(|key| ["/".to_owned(), key.replace('~', "~0").replace('/', "~1")])
                .collect::<String>(),
        ),
    }

    if shape.notation.decimal_comma {
        text("decimal_separator", ",");
    }
    shape
        .notation
        .thousands
        .iter()
        .for_each(|separator| text("thousands", &separator.to_string()));
    let order = DateOrder::ALL
        .iter()
        .find(|(_, order)| Some(*order) == shape.notation.date_order);
    all.extend(order.map(|(name, _)| format!("date_order={name}")));
    all.extend((shape.skip > 0).then(|| format!("skip={}", shape.skip)));

    if matches!(&location.format, ir::StorageFormat::Csv(csv) if csv.null_padding) {
        all.push("null_padding=true".to_owned());
    }
    if let ir::StorageFormat::Spreadsheet(sheet) = &location.format {
        all.extend((sheet.header != 1).then(|| format!("header={}", sheet.header)));
    }
    all
}
