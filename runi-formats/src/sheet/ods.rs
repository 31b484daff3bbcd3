//! Reads the sheets of OpenDocument files as a stream.
//!
//! calamine does not report their merged cells, and expands all repeated cells of all sheets in
//! memory.

use super::value::{NO_VALUE, SheetValue};
use super::workbook::{SheetCell, SheetRowCollector, WorkbookArchive};
use super::{LONG_ROW, MAX_ROW, WorkbookError};
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};
use std::collections::{HashMap, HashSet};
use std::io::BufReader;

/// The maximum total size of repeated rows, in bytes.
const MAX_REPEATED: usize = 256 << 20;

/// Calls `each` with the XML events of the content until it returns `false`. Returns whether the
/// end was reached.
fn events(
    archive: &mut WorkbookArchive,
    each: &mut dyn FnMut(Event<'_>) -> Result<bool, WorkbookError>,
) -> Result<bool, WorkbookError> {
    let mut reader = Reader::from_reader(BufReader::new(
        archive
            .by_name("content.xml")
            .map_err(|_| WorkbookError::Damaged)?,
    ));
    reader.config_mut().expand_empty_elements = true;

    let (mut buffer, mut depth) = (Vec::new(), 0_i64);
    loop {
        buffer.clear();
        let event = reader
            .read_event_into(&mut buffer)
            .map_err(|_| WorkbookError::Damaged)?;
        match event {
            Event::Eof => {
                return if depth == 0 {
                    Ok(true)
                } else {
                    Err(WorkbookError::Damaged)
                };
            }
            Event::Start(_) => depth += 1,
            Event::End(_) => depth -= 1,
            _ => {}
        }

        if !each(event)? {
            return Ok(false);
        }
    }
}

/// The attributes of an element, by their names with the usual prefixes.
struct OdsAttributes(HashMap<String, String>);

impl OdsAttributes {
    fn of(element: &BytesStart<'_>) -> Result<Self, WorkbookError> {
        let mut all = HashMap::new();
        for attribute in element.attributes().with_checks(false) {
            let attribute = attribute.map_err(|_| WorkbookError::Damaged)?;
            let value = attribute
                .normalized_value(XmlVersion::Implicit1_0)
                .map_err(|_| WorkbookError::Damaged)?;
            all.insert(attribute.key.0.to_owned(), value.into_owned());
        }
        Ok(Self(all))
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// A number of repetitions, which is 1 without the attribute.
    fn count(&self, name: &str) -> Result<u32, WorkbookError> {
        self.get(name)
            .map_or(Some(1), |count| {
                count.parse().ok().filter(|count| *count > 0)
            })
            .ok_or(WorkbookError::Damaged)
    }
}

/// The names of the sheets, and whether they are visible.
pub(super) fn sheets(archive: &mut WorkbookArchive) -> Result<Vec<(String, bool)>, WorkbookError> {
    let (mut sheets, mut hidden, mut style) = (Vec::new(), HashSet::new(), String::new());
    events(archive, &mut |event| {
        let Event::Start(element) = event else {
            return Ok(true);
        };
        let attribute = |name: &str| {
            Ok::<_, WorkbookError>(
                OdsAttributes::of(&element)?
                    .get(name)
                    .unwrap_or_default()
                    .to_owned(),
            )
        };

        match element.name().0 {
            "style:style" => style = attribute("style:name")?,
            "style:table-properties" if attribute("table:display")? == "false" => {
                hidden.insert(style.clone());
            }
            "table:table" => sheets.push((
                attribute("table:name")?,
                !hidden.contains(&attribute("table:style-name")?),
            )),
            _ => {}
        }
        Ok(true)
    })?;

    Ok(sheets)
}

/// Feeds the cells of a sheet to `rows`. Returns whether the end of the sheet was reached.
pub(super) fn cells(
    archive: &mut WorkbookArchive,
    name: &str,
    rows: &mut SheetRowCollector<'_>,
) -> Result<bool, WorkbookError> {
    let (mut table, mut has_ended) = (None, false);
    events(archive, &mut |event| match (&mut table, event) {
        (None, Event::Start(element)) if element.name().0 == "table:table" => {
            table = (OdsAttributes::of(&element)?
                .get("table:name")
                .unwrap_or_default()
                == name)
                .then(OdsCursor::default);
            Ok(true)
        }
        (None, _) => Ok(true),
        (Some(OdsCursor { ignored: 0, .. }), Event::End(element))
            if element.name().0 == "table:table" =>
        {
            has_ended = true;
            Ok(false)
        }
        (Some(table), event) => table.read(event, rows),
    })?;

    Ok(has_ended)
}

/// The position in a sheet.
#[derive(Default)]
struct OdsCursor {
    row: u32,
    /// How often the current row occurs.
    repeats: u32,
    column: u32,
    /// The cells of the current row. Their `last_row` counts from this row.
    cells: Vec<SheetCell>,
    /// The size of these cells.
    size: usize,
    /// The size of all rows that were repeated.
    repeated: usize,
    /// The current cell, and its paragraphs.
    cell: Option<(OdsAttributes, Vec<String>)>,
    in_paragraph: bool,
    /// The depth inside of a comment or a drawing.
    ignored: u32,
}

impl OdsCursor {
    /// Returns whether more cells are wanted.
    fn read(
        &mut self,
        event: Event<'_>,
        rows: &mut SheetRowCollector<'_>,
    ) -> Result<bool, WorkbookError> {
        match event {
            Event::Start(_) if self.ignored > 0 => self.ignored += 1,
            Event::End(_) if self.ignored > 0 => self.ignored -= 1,
            Event::Start(element) => self.start(&element)?,
            Event::End(element) => match element.name().0 {
                "table:table-row" => return self.end_row(rows),
                "table:table-cell" | "table:covered-table-cell" => self.end_cell()?,
                "text:p" | "text:h" => self.in_paragraph = false,
                _ => {}
            },
            Event::Text(text) => self.add(&text.xml10_content())?,
            Event::CData(text) => self.add(&text.xml10_content())?,
            Event::GeneralRef(entity) => {
                match entity
                    .resolve_char_ref()
                    .map_err(|_| WorkbookError::Damaged)?
                {
                    Some(character) => self.add(character.encode_utf8(&mut [0; 4]))?,
                    None => self.add(
                        resolve_xml_entity(&entity.xml10_content())
                            .ok_or(WorkbookError::Damaged)?,
                    )?,
                }
            }
            _ => {}
        }
        Ok(true)
    }

    fn start(&mut self, element: &BytesStart<'_>) -> Result<(), WorkbookError> {
        match element.name().0 {
            "table:table-row" => {
                self.repeats = OdsAttributes::of(element)?.count("table:number-rows-repeated")?
            }
            "table:table-cell" | "table:covered-table-cell" => {
                self.cell = Some((OdsAttributes::of(element)?, Vec::new()))
            }
            "text:p" | "text:h" => {
                self.in_paragraph = true;
                self.cell
                    .iter_mut()
                    .for_each(|(_, paragraphs)| paragraphs.push(String::new()));
            }
            "text:s" => self.add(&" ".repeat(
                (OdsAttributes::of(element)?.count("text:c")? as usize).min(MAX_ROW + 1),
            ))?,
            "text:tab" => self.add("\t")?,
            "text:line-break" => self.add("\n")?,
            name if name == "office:annotation"
                || name == "table:table"
                || name.starts_with("draw:") =>
            {
                self.ignored = 1
            }
            _ => {}
        }
        Ok(())
    }

    fn add(&mut self, text: &str) -> Result<(), WorkbookError> {
        if let Some(paragraph) = self
            .cell
            .as_mut()
            .and_then(|(_, all)| all.last_mut())
            .filter(|_| self.in_paragraph && self.ignored == 0)
        {
            paragraph.push_str(text);
            self.size += text.len();
        }
        if self.size > MAX_ROW {
            Err(LONG_ROW)
        } else {
            Ok(())
        }
    }

    fn end_cell(&mut self) -> Result<(), WorkbookError> {
        let Some((attributes, paragraphs)) = self.cell.take() else {
            return Ok(());
        };

        let first = self.column;
        self.column = first.saturating_add(attributes.count("table:number-columns-repeated")?);
        let Some(value) = value(&attributes, paragraphs.join("\n"))? else {
            return Ok(());
        };
        let below = attributes.count("table:number-rows-spanned")? - 1;
        let beside = attributes.count("table:number-columns-spanned")? - 1;

        for column in first..self.column {
            self.size += value.size();
            if self.size > MAX_ROW {
                return Err(LONG_ROW);
            }
            self.cells.push(SheetCell {
                column,
                value: value.clone(),
                last_row: below,
                last_column: column.saturating_add(beside),
            });
        }
        Ok(())
    }

    fn end_row(&mut self, rows: &mut SheetRowCollector<'_>) -> Result<bool, WorkbookError> {
        let first = self.row;
        let cells = std::mem::take(&mut self.cells);
        let size = std::mem::take(&mut self.size);
        (self.row, self.column) = (first.saturating_add(self.repeats), 0);
        // Spreadsheet applications pad a sheet with one repeated empty row.
        if cells.is_empty() {
            return Ok(true);
        }

        self.repeated = self
            .repeated
            .saturating_add(size.saturating_mul((self.repeats as usize).saturating_sub(1)));
        if self.repeated > MAX_REPEATED {
            return Err(WorkbookError::TooLarge(
                "its repeated rows have more than 256 MiB",
            ));
        }

        for row in first..self.row {
            for cell in &cells {
                if !rows.push(
                    row,
                    SheetCell {
                        last_row: row.saturating_add(cell.last_row),
                        ..cell.clone()
                    },
                )? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

/// `text` is what the cell shows.
fn value(attributes: &OdsAttributes, text: String) -> Result<Option<SheetValue>, WorkbookError> {
    let ty = attributes.get("office:value-type");
    let is_formula = attributes.get("table:formula").is_some();
    // Only LibreOffice marks errors.
    let looks_like_error =
        is_formula && text.starts_with('#') && (text.ends_with(['!', '?']) || text == "#N/A");
    if attributes.get("calcext:value-type") == Some("error")
        || ty == Some("error")
        || looks_like_error
    {
        return Ok(Some(SheetValue::Error(text)));
    }

    let stored = match ty {
        Some("float" | "percentage" | "currency") => attributes
            .get("office:value")
            .map(|number| number.parse().ok().map(SheetValue::Number)),
        Some("date") => attributes
            .get("office:date-value")
            .map(|date| Some(SheetValue::Iso(date.to_owned()))),
        Some("time") => attributes
            .get("office:time-value")
            .map(|time| days(time).map(SheetValue::Duration)),
        Some("boolean") => attributes
            .get("office:boolean-value")
            .map(|value| Some(SheetValue::Boolean(value.eq_ignore_ascii_case("true")))),
        _ => None,
    };

    let text = attributes
        .get("office:string-value")
        .filter(|own| !own.is_empty())
        .map_or(text, str::to_owned);
    // LibreOffice gives the empty text of a formula no type.
    let may_be_empty = ty == Some("string")
        || attributes
            .get("table:formula")
            .is_none_or(|formula| formula.contains("\"\""));

    Ok(match stored {
        Some(value) => Some(value.ok_or(WorkbookError::Damaged)?),
        None if !text.is_empty() => Some(SheetValue::Text(text)),
        None => (!may_be_empty).then(|| SheetValue::Error(NO_VALUE.to_owned())),
    })
}

/// The days of a duration such as `PT10H30M00S`.
fn days(text: &str) -> Option<f64> {
    let (sign, text) = text
        .strip_prefix('-')
        .map_or((1.0, text), |text| (-1.0, text));
    let mut rest = text.strip_prefix('P')?.replace('T', "");
    let mut days = 0.0;
    for (unit, per_day) in [('D', 1.0), ('H', 24.0), ('M', 1440.0), ('S', 86_400.0)] {
        if let Some((number, after)) = rest.split_once(unit) {
            days += number.parse::<f64>().ok()? / per_day;
            rest = after.to_owned();
        }
    }
    rest.is_empty().then_some(sign * days)
}
