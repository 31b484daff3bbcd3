//! Handles the number format "General" under its Chinese, Japanese and Korean names. calamine takes
//! their `G` for the era of a date.

use bytes::Bytes;
use calamine::{Style, Xlsx, XlsxError};
use cfb::CompoundFile;
use memchr::memmem;
use std::collections::HashSet;
use std::io::{self, Cursor, Read, Write};

const NAMES: [&str; 3] = ["G/標準", "G/通用格式", "G/표준"];

/// The stream that has the records of an `.xls` file.
const WORKBOOK_STREAM: &str = "Workbook";

/// The types of the records `Format` and `EOF`; see [MS-XLS] 2.3.
///
/// [MS-XLS]: https://learn.microsoft.com/en-us/openspecs/office_file_formats/ms-xls/
const FORMAT_RECORD: u16 = 0x041E;
const EOF_RECORD: u16 = 0x000A;

/// The positions of the cells of an `.xlsx` sheet that have such a format.
pub(super) fn xlsx_positions(
    workbook: &mut Xlsx<Cursor<Bytes>>,
    sheet: &str,
) -> Result<HashSet<(u32, u32)>, XlsxError> {
    let is_general = |style: &Style| {
        // Like calamine, this goes by the section for positive numbers.
        let format = style.number_format.as_ref();
        let section = format.and_then(|it| it.format_code.split(';').next());
        section.is_some_and(|section| NAMES.iter().any(|name| section.contains(name)))
    };

    let mut cells = workbook.worksheet_cells_reader(sheet)?;
    let styles: Vec<bool> = cells.styles().iter().map(is_general).collect();
    let mut positions = HashSet::new();
    if !styles.contains(&true) {
        return Ok(positions);
    }

    while let Some((cell, style)) = cells.next_cell_with_style_id()? {
        if styles.get(style) == Some(&true) {
            positions.insert(cell.get_position());
        }
    }
    Ok(positions)
}

/// A copy of an `.xls` file in which such formats are plainly numeric, or `None` if it has none.
/// calamine does not expose the formats of its cells.
pub(super) fn normalized_xls(file: &[u8]) -> io::Result<Option<Bytes>> {
    let mut records = Vec::new();
    let mut original = CompoundFile::open(Cursor::new(file))?;
    original
        .open_stream(WORKBOOK_STREAM)?
        .read_to_end(&mut records)?;

    let offsets = name_offsets(&records);
    if offsets.is_empty() {
        return Ok(None);
    }
    for offset in offsets {
        if let Some(letter) = records.get_mut(offset) {
            *letter = b'0';
        }
    }

    let mut copy = CompoundFile::create(Cursor::new(Vec::new()))?;
    let mut stream = copy.create_stream(WORKBOOK_STREAM)?;
    stream.write_all(&records)?;
    stream.flush()?;
    drop(stream);
    Ok(Some(copy.into_inner().into_inner().into()))
}

/// Where the [`NAMES`] start in the `Format` records, which precede the first sheet.
fn name_offsets(records: &[u8]) -> Vec<usize> {
    let names = NAMES.map(|name| Vec::from_iter(name.encode_utf16().flat_map(u16::to_le_bytes)));
    let mut offsets = Vec::new();

    let mut start = 0;
    while let Some(&[kind_low, kind_high, size_low, size_high]) = records.get(start..start + 4) {
        let body = start + 4;
        start = body + usize::from(u16::from_le_bytes([size_low, size_high]));

        match u16::from_le_bytes([kind_low, kind_high]) {
            EOF_RECORD => break,
            FORMAT_RECORD => {
                let format = records.get(body..start).unwrap_or_default();
                let found = names
                    .iter()
                    .flat_map(|name| memmem::find_iter(format, name));
                offsets.extend(found.map(|at| body + at));
            }
            _ => {}
        }
    }
    offsets
}
