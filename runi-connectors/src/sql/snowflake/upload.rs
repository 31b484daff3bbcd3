//! Uploads staged rows to the stage of a temporary table, as JSON lines in which every value is a
//! string.
//!
//! The driver's bulk ingest would let the file format decide what each value means. See ADR 0130.

use super::client::SnowflakeClient;
use crate::sql::session::{StagedColumn, StagedRows};
use crate::sql::values::{self, BoundValue as Cell};
use flate2::Compression;
use flate2::write::GzEncoder;
use runi_model::sql::literal;
use runi_model::types::DataType;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// The size of a file before it is compressed. A warehouse loads several files at a time, and each
/// one is in memory here.
const FILE_BYTES: usize = 32 << 20;

/// Uploads the rows for `table`, and returns their number. The key of each value is `c` and the
/// index of its column.
pub(super) fn rows(
    client: &mut SnowflakeClient,
    table: &str,
    rows: &StagedRows<'_>,
    columns: &[StagedColumn<'_>],
) -> io::Result<i64> {
    // Beside the staged rows, a later run removes what a killed one has left.
    let directory = tempfile::tempdir_in(rows.path.parent().unwrap_or(rows.path))?;
    let mut put = |lines: &mut Vec<u8>, count: i64| {
        let path = std::path::absolute(directory.path().join(format!("rows_{count}.json.gz")))?;
        let mut packed = GzEncoder::new(File::create(&path)?, Compression::fast());
        packed.write_all(lines)?;
        packed.finish()?;
        lines.clear();

        let sql = format!(
            "put {} @%{table} auto_compress = false source_compression = gzip overwrite = true",
            literal(&file_url(&path))
        );
        client.run(&sql, rows.interrupt)?;
        std::fs::remove_file(path)
    };

    let (mut lines, mut count) = (Vec::new(), 0);
    values::each_row(rows, "+00:00", |row| {
        let mut start = '{';
        for (at, (cell, column)) in row.iter().zip(columns).enumerate() {
            write!(lines, "{start}\"c{at}\":")?;
            start = ',';
            match *cell {
                Cell::Null => write!(lines, "null")?,
                Cell::Integer(value) if *column.ty == DataType::Boolean => {
                    write!(lines, "\"{}\"", value != 0)?
                }
                Cell::Integer(value) => write!(lines, "\"{value}\"")?,
                Cell::Float(value) => write!(lines, "\"{value:e}\"")?,
                Cell::Text(value) => serde_json::to_writer(&mut lines, value)?,
                Cell::Bytes(value) => write!(lines, "\"{}\"", hex::encode(value))?,
            }
        }

        lines.extend_from_slice(b"}\n");
        count += 1;
        if lines.len() >= FILE_BYTES {
            put(&mut lines, count)
        } else {
            Ok(())
        }
    })?;

    if !lines.is_empty() {
        put(&mut lines, count)?;
    }
    Ok(count)
}

/// The argument of `put`, which is a glob pattern.
fn file_url(path: &Path) -> String {
    let mut url = "file://".to_owned();
    for c in path.to_string_lossy().chars() {
        match c {
            '*' | '?' | '[' => url.extend(['[', c, ']']),
            std::path::MAIN_SEPARATOR => url.push('/'),
            _ => url.push(c),
        }
    }
    url
}
