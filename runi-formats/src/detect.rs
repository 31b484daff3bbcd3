//! Detects from its magic bytes that a file is not in the format that its source expects.

use runi_io::source::{DataFile, SourceSpec};
use runi_model::ir::{Compression, DatabaseSystem, StorageFormat};
use std::io::Read;

/// The number of bytes that are compared. All of [`KNOWN`] are shorter.
const START: u64 = 64;

/// The magic bytes of a format, a description, and the suggested fix. Longer signatures come before
/// their prefixes.
const KNOWN: [(&[u8], &str, &str); 16] = [
    (
        b"PARE",
        "is an encrypted Parquet file",
        "read it with `type=parquet, encryption_key=\"secret://…\"`, or with \
         `--file-key secret://…` in a command",
    ),
    (b"PAR1", "is a Parquet file", "read it with `type=parquet`"),
    (b"ARROW1", "is an Arrow file", "read it with `type=arrow`"),
    (
        b"\xFF\xFE\0\0",
        "is UTF-32, but Runi needs UTF-8",
        "convert it with `iconv -f UTF-32 -t UTF-8`",
    ),
    (
        b"\0\0\xFE\xFF",
        "is UTF-32, but Runi needs UTF-8",
        "convert it with `iconv -f UTF-32 -t UTF-8`",
    ),
    (b"\xFF\xFE", UTF_16, "read it with `encoding=\"utf-16\"`"),
    (b"\xFE\xFF", UTF_16, "read it with `encoding=\"utf-16\"`"),
    (
        b"PK\x03\x04",
        "is a ZIP archive or an Excel workbook",
        "unpack it with `unzip`, or read it with `type=spreadsheet`",
    ),
    (
        b"BZh",
        "is compressed with bzip2",
        "unpack it with `bunzip2`",
    ),
    (
        b"\xFD7zXZ\0",
        "is compressed with xz",
        "unpack it with `unxz`",
    ),
    (
        b"7z\xBC\xAF\x27\x1C",
        "is a 7z archive",
        "unpack it with `7z x`",
    ),
    (
        b"SQLite format 3\0",
        "is an SQLite database",
        "read it with `type=sqlite` and `table=`",
    ),
    (b"Obj\x01", "is an Avro file", "read it with `type=avro`"),
    (b"ORC", "is an ORC file", "convert it to Parquet"),
    (
        b"\xD0\xCF\x11\xE0\xA1\xB1\x1A\xE1",
        "is an old Excel or Word file",
        "read a workbook with `type=spreadsheet`",
    ),
    (b"%PDF-", "is a PDF file", "get the data in another format"),
];

const UTF_16: &str = "is UTF-16";

/// The codecs that text sources support: magic bytes, name, extension, and the command that
/// decompresses them.
const COMPRESSIONS: [(&[u8], &str, &str, &str); 2] = [
    (b"\x1F\x8B", "gzip", "gz", "gunzip"),
    (b"\x28\xB5\x2F\xFD", "zstd", "zst", "unzstd"),
];

/// Explains why a file with these first bytes is not of the format of its source, as a phrase that
/// continues the sentence after the name of the file. `None` if the file may have this format.
/// Bytes of compressed files must be decompressed.
pub(crate) fn explain(
    spec: &SourceSpec<'_>,
    compression: Compression,
    start: &[u8],
) -> Option<String> {
    let format = &spec.location.format;
    let is_text = matches!(
        format,
        StorageFormat::Csv(_) | StorageFormat::FixedWidth(_) | StorageFormat::Json { .. }
    );

    if let Some((_, name, extension, program)) = COMPRESSIONS
        .iter()
        .find(|(known, ..)| start.starts_with(known))
    {
        let next = if is_text && compression == Compression::None {
            format!("read it with `compression={name}`, or add `.{extension}` to its name")
        } else {
            format!("unpack it with `{program}`")
        };
        return Some(format!("is compressed with {name}; {next}"));
    }
    if let Some((_, is, next)) = KNOWN.iter().find(|(known, ..)| start.starts_with(known)) {
        return (!next.contains(&format!("`type={}`", format.name())))
            .then(|| format!("{is}; {next}"));
    }

    match start {
        _ if DatabaseSystem::of_file(start) == Some(DatabaseSystem::DuckDb) => {
            Some("is a DuckDB database; read it with `type=duckdb` and `table=`".to_owned())
        }
        [1..=255, 0, 1..=255, 0, ..] => {
            Some(format!("{UTF_16}; read it with `encoding=\"utf-16le\"`"))
        }
        [0, 1..=255, 0, 1..=255, ..] => {
            Some(format!("{UTF_16}; read it with `encoding=\"utf-16be\"`"))
        }
        [first, ..]
            if !is_text
                && start
                    .iter()
                    .all(|byte| *byte >= b' ' || byte.is_ascii_whitespace()) =>
        {
            let name = if *first == b'{' { "json" } else { "csv" };
            Some(format!("is a text file; read it with `type={name}`"))
        }
        _ => None,
    }
}

/// As [`explain`], for a file that could not be read as Parquet or Arrow.
pub(crate) fn explain_file(spec: &SourceSpec<'_>, file: &DataFile) -> Option<String> {
    // The format of the files in a table is not a choice of the source.
    if spec.location.format.is_versioned() {
        return None;
    }
    let mut start = Vec::new();
    file.open()
        .ok()?
        .reader()
        .take(START)
        .read_to_end(&mut start)
        .ok()?;
    explain(spec, Compression::None, &start)
}
