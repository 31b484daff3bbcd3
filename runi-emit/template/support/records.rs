//! Splits CSV and JSON lines into records. A malformed record does not affect the others.

use crate::files::Csv;
use anyhow::{Context, Result, ensure};
use serde::de::IgnoredAny;
use serde_json::Deserializer;

pub(crate) struct Record {
    /// The line on which it starts, counted from 1.
    pub line: usize,
    /// A text for each field of the contract, or the text of a malformed record.
    pub cells: Result<Vec<Option<String>>, String>,
}

fn first_line(data: &[u8]) -> (&[u8], &[u8]) {
    let (line, rest) = data.iter().position(|byte| *byte == b'\n').map_or((data, &[][..]), |end| (&data[..end], &data[end + 1..]));
    (line.strip_suffix(b"\r").unwrap_or(line), rest)
}

/// The cells keep their JSON form.
pub(crate) fn json_lines(mut data: &[u8], fields: &[&str]) -> Result<Vec<Record>> {
    let (first, rest) = first_line(data.trim_ascii_start());
    let is_array = first.starts_with(b"[") && (rest.trim_ascii().is_empty() || serde_json::from_slice::<IgnoredAny>(first).is_err());
    ensure!(!is_array, "it is a JSON array, but each line must be an object; convert it with `jq -c '.[]'`");
    let (mut records, mut line) = (Vec::new(), 0);
    while !data.is_empty() {
        let text;
        ((text, data), line) = (first_line(data), line + 1);
        let cells = || {
            let members = json_parts(str::from_utf8(text).ok()?, '{')?;
            let cell = |field: &&str| {
                let mut found = members.iter().filter(|(key, _)| key == field).map(|(_, value)| (*value).to_owned());
                Some(found.next()).filter(|_| found.next().is_none())
            };
            fields.iter().map(cell).collect::<Option<Vec<_>>>()
        };
        if !text.is_empty() {
            records.push(Record { line, cells: cells().ok_or_else(|| String::from_utf8_lossy(text).into_owned()) });
        }
    }
    Ok(records)
}

/// The keys and values of an object, or the items of an array. They stay text, so that numbers keep all digits.
pub(crate) fn json_parts(text: &str, open: char) -> Option<Vec<(String, &str)>> {
    /// A value, and the text after the sign that follows it.
    fn value(text: &str) -> Option<(&str, &str)> {
        let mut values = Deserializer::from_str(text).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let (value, rest) = text.split_at(values.byte_offset());
        Some((value.trim_start(), rest.trim_start().get(1..)?.trim_start()))
    }
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    let (mut parts, mut rest) = (Vec::new(), text.trim_start().strip_prefix(open)?.trim_start());
    while !rest.is_empty() && !rest.starts_with([']', '}']) {
        let (key, after_key) = if open == '{' { value(rest)? } else { ("\"\"", rest) };
        let part;
        (part, rest) = value(after_key)?;
        parts.push((serde_json::from_str(key).ok()?, part));
    }
    Some(parts)
}

pub(crate) fn csv(mut data: &[u8], csv: &Csv, fields: &[&str]) -> Result<Vec<Record>> {
    let mut header = (!csv.header).then(|| (fields.len(), (0..fields.len()).collect::<Vec<_>>()));
    let (mut records, mut line) = (Vec::new(), 1);
    while !data.is_empty() {
        let (first, after_first) = first_line(data);
        let (cells, rest) = csv_cells(data, csv).unwrap_or((None, after_first));
        let text = &data[..data.len() - rest.len()];
        match &header {
            // In a file with one column, an empty line is a row.
            _ if first.is_empty() && header.as_ref().is_none_or(|(width, _)| *width > 1) => {}
            None => {
                let names: Vec<String> = cells.context("the header is malformed")?.into_iter().map(|(name, _)| name).collect();
                let position = |field: &&str| {
                    ensure!(names.iter().filter(|name| name == field).count() == 1, "the header must have the column `{field}` once");
                    Ok(names.iter().position(|name| name == field).unwrap_or_default())
                };
                header = Some((names.len(), fields.iter().map(position).collect::<Result<_>>()?));
            }
            Some((width, positions)) => {
                let value = |(text, is_quoted): &(String, bool)| (*is_quoted || !csv.nulls.contains(&text.as_str())).then(|| text.clone());
                let cells =
                    cells.filter(|cells| cells.len() == *width).map(|cells| positions.iter().map(|at| value(&cells[*at])).collect());
                records.push(Record {
                    line,
                    cells: cells.ok_or_else(|| String::from_utf8_lossy(text).trim_end_matches(['\r', '\n']).to_owned()),
                });
            }
        }
        (data, line) = (rest, line + text.iter().filter(|byte| **byte == b'\n').count());
    }
    // This is more likely a truncated file than a day without rows.
    ensure!(header.is_some(), "the header is missing: the file is empty");
    Ok(records)
}

/// The text of each cell, and whether it has quotes; `None` if the record is not UTF-8.
type Cells = Option<Vec<(String, bool)>>;

/// The first record, and the data after it; `None` if its quotes are wrong.
fn csv_cells<'d>(mut data: &'d [u8], csv: &Csv) -> Option<(Cells, &'d [u8])> {
    let mut cells = Vec::new();
    loop {
        let (mut cell, is_quoted) = (Vec::new(), data.first() == Some(&csv.quote));
        // A doubled quote ends one part, and begins the next.
        while data.first() == Some(&csv.quote) {
            let end = 1 + data[1..].iter().position(|byte| *byte == csv.quote)?;
            cell.extend(&data[1..end + usize::from(data.get(end + 1) == Some(&csv.quote))]);
            data = &data[end + 1..];
        }
        if !is_quoted {
            let end = data.iter().position(|byte| [csv.delimiter, b'\r', b'\n'].contains(byte)).unwrap_or(data.len());
            (cell, data) = (data[..end].to_vec(), &data[end..]);
        }
        cells.push(String::from_utf8(cell).ok().map(|text| (text, is_quoted)));
        match data {
            [next, rest @ ..] if *next == csv.delimiter => data = rest,
            [] | [b'\r'] | [b'\n', ..] | [b'\r', b'\n', ..] => return Some((cells.into_iter().collect(), first_line(data).1)),
            _ => return None,
        }
    }
}
