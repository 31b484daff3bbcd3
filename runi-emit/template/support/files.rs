//! The formats of files.

use crate::rows::is_null;
use anyhow::{Result, bail, ensure};
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::arrow::ipc::reader::{FileReader, StreamReader};
use datafusion::arrow::ipc::writer::FileWriter;
use datafusion::arrow::json::writer::{EncoderOptions, LineDelimited, WriterBuilder, make_encoder};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::parquet::arrow::ArrowWriter;
use datafusion::parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use datafusion::parquet::basic::{Compression as Codec, ZstdLevel};
use datafusion::parquet::file::properties::WriterProperties;
use std::fs::{self, File};
use std::io::{Cursor, Error, Read, Write};
use std::path::Path;
use tempfile::NamedTempFile;

/// The first bytes of archives, of other formats of data, and of UTF-16 and UTF-32.
const NOT_TEXT: [&[u8]; 15] = [
    b"\x1F\x8B",
    b"\x28\xB5\x2F\xFD",
    b"PK\x03\x04",
    b"\xFD7zXZ\0",
    b"7z\xBC\xAF\x27\x1C",
    b"PAR1",
    b"PARE",
    b"ARROW1",
    b"Obj\x01",
    b"SQLite format 3\0",
    b"\xD0\xCF\x11\xE0",
    b"%PDF-",
    b"\xFF\xFE",
    b"\xFE\xFF",
    b"\0\0\xFE\xFF",
];

pub enum Format {
    Csv(Csv),
    /// One object per line.
    Json(Compression),
    Parquet,
    Arrow,
    Delta,
}

pub struct Csv {
    pub delimiter: u8,
    pub quote: u8,
    pub header: bool,
    /// The cells without quotes that mean null. A sink writes the first one.
    pub nulls: &'static [&'static str],
    pub compression: Compression,
}

#[derive(Clone, Copy)]
pub enum Compression {
    /// It follows the extension of the file.
    Auto,
    None,
    Gzip,
    Zstd,
}

impl Default for Csv {
    fn default() -> Self {
        Self { delimiter: b',', quote: b'"', header: true, nulls: &[""], compression: Compression::Auto }
    }
}

impl Compression {
    fn of(self, path: &str) -> Self {
        match (self, path.rsplit('.').next()) {
            (Self::Auto, Some("gz" | "gzip")) => Self::Gzip,
            (Self::Auto, Some("zst" | "zstd")) => Self::Zstd,
            _ => self,
        }
    }

    fn compress(self, path: &str, data: Vec<u8>) -> Result<Vec<u8>> {
        Ok(match self.of(path) {
            Self::Auto | Self::None => data,
            Self::Gzip => {
                let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
                encoder.write_all(&data)?;
                encoder.finish()?
            }
            Self::Zstd => zstd::encode_all(data.as_slice(), 0)?,
        })
    }
}

impl Format {
    /// Whether a source that names a directory reads this file.
    pub(crate) fn has_file(&self, path: &str) -> bool {
        let extensions: &[&str] = match self {
            Self::Csv(_) => &["csv", "tsv", "psv", "txt"],
            Self::Json(_) => &["json", "jsonl", "ndjson"],
            Self::Parquet | Self::Delta => &["parquet"],
            Self::Arrow => &["arrow", "arrows", "ipc", "feather"],
        };
        let path = path.to_ascii_lowercase();
        let is_compressed = !matches!(Compression::Auto.of(&path), Compression::Auto);
        path.rsplit('.').nth(usize::from(is_compressed)).is_some_and(|extension| extensions.contains(&extension))
    }

    /// The type that the format has instead of this one.
    pub(crate) fn stored_type(&self, ty: &DataType) -> DataType {
        match (self, ty) {
            (_, DataType::Utf8View) => DataType::Utf8,
            (Self::Parquet, DataType::Timestamp(TimeUnit::Second, zone)) => DataType::Timestamp(TimeUnit::Millisecond, zone.clone()),
            (Self::Delta, DataType::Timestamp(_, zone)) => DataType::Timestamp(TimeUnit::Microsecond, zone.clone()),
            (Self::Delta, DataType::UInt8) => DataType::Int16,
            (Self::Delta, DataType::UInt16) => DataType::Int32,
            (Self::Delta, DataType::UInt32) => DataType::Int64,
            (Self::Delta, DataType::UInt64) => DataType::Decimal128(20, 0),
            _ => ty.clone(),
        }
    }
}

/// The bytes of a file, without a byte order mark.
pub(crate) fn read_text(path: &str, compression: Compression) -> Result<Vec<u8>> {
    let (mut file, mut data) = (File::open(path)?, Vec::new());
    match compression.of(path) {
        Compression::Auto | Compression::None => file.read_to_end(&mut data)?,
        Compression::Gzip => flate2::read::MultiGzDecoder::new(file).read_to_end(&mut data)?,
        Compression::Zstd => zstd::Decoder::new(file)?.read_to_end(&mut data)?,
    };
    // Otherwise, all records would be quarantined, and empty outputs would replace the old ones. A text can also start with `PARE`.
    let is_wide = matches!(data[..], [1..=255, 0, 1..=255, 0, ..] | [0, 1..=255, 0, 1..=255, ..]);
    let is_binary = |start: &[u8]| data.starts_with(start) && (data.contains(&0) || !start.is_ascii() || start == b"%PDF-");
    ensure!(!is_wide && !NOT_TEXT.into_iter().any(is_binary), "it is not text in UTF-8; unpack or convert it");
    if data.starts_with(b"\xEF\xBB\xBF") {
        data.drain(..3);
    }
    Ok(data)
}

pub(crate) fn read_parquet(path: &Path) -> Result<Vec<RecordBatch>> {
    Ok(ParquetRecordBatchReaderBuilder::try_new(File::open(path)?)?.with_batch_size(8192).build()?.collect::<Result<_, _>>()?)
}

pub(crate) fn read_arrow(path: &str) -> Result<Vec<RecordBatch>> {
    let data = fs::read(path)?;
    if data.starts_with(b"ARROW1") {
        return Ok(FileReader::try_new(Cursor::new(data), None)?.collect::<Result<_, _>>()?);
    }
    Ok(StreamReader::try_new(data.as_slice(), None)?.collect::<Result<_, _>>()?)
}

/// Writes a temporary file in the directory of `target`, to which `path` leads.
pub(crate) fn write_beside(path: &str, target: &Path, format: &Format, batch: &RecordBatch) -> Result<NamedTempFile> {
    if matches!(format, Format::Csv(_) | Format::Json(_)) {
        check_dates(batch)?;
    }
    let mut data = Vec::new();
    match format {
        Format::Csv(options) => data = options.compression.compress(path, csv(batch, options)?)?,
        Format::Json(compression) => {
            let mut writer = WriterBuilder::new().with_explicit_nulls(true).build::<_, LineDelimited>(Vec::new());
            writer.write(batch)?;
            writer.finish()?;
            data = compression.compress(path, writer.into_inner())?;
        }
        Format::Parquet => {
            let properties = WriterProperties::builder().set_compression(Codec::ZSTD(ZstdLevel::default())).build();
            let mut writer = ArrowWriter::try_new(&mut data, batch.schema(), Some(properties))?;
            writer.write(batch)?;
            writer.close()?;
        }
        Format::Arrow => {
            let mut writer = FileWriter::try_new(&mut data, batch.schema_ref())?;
            writer.write(batch)?;
            writer.finish()?;
        }
        Format::Delta => bail!("a Delta table is not a file"),
    }
    let Some(directory) = target.parent().filter(|_| !target.is_dir()) else { bail!(Error::other("it is a directory")) };
    fs::create_dir_all(directory)?;
    // The file gets the permissions of the old one, or those of any new file.
    let mut file = tempfile::Builder::new().make_in(directory, |path| File::create_new(path))?;
    if let Ok(old) = fs::metadata(target) {
        ensure!(old.is_file() && !old.permissions().readonly(), Error::other("it is read-only, or not a regular file"));
        file.as_file().set_permissions(old.permissions())?;
    }
    file.write_all(&data)?;
    file.as_file().sync_all()?;
    Ok(file)
}

/// Arrow's JSON writer would store an error message for a date or time that is out of range.
fn check_dates(batch: &RecordBatch) -> Result<()> {
    let options = FormatOptions::new().with_display_error(false);
    for (field, values) in batch.schema_ref().fields().iter().zip(batch.columns()) {
        if values.data_type().is_temporal() || values.data_type().is_nested() {
            let formatter = ArrayFormatter::try_new(values, &options)?;
            let is_in_range = (0..batch.num_rows()).all(|row| formatter.value(row).try_to_string().is_ok());
            ensure!(is_in_range, "column `{}` contains a date or time that is out of range", field.name());
        }
    }
    Ok(())
}

/// A cell only gets quotes if it needs them, for example because it would be read as null. Lists and structs are JSON.
fn csv(batch: &RecordBatch, csv: &Csv) -> Result<Vec<u8>> {
    let (fields, null) = (batch.schema_ref().fields(), csv.nulls.first().copied().unwrap_or_default());
    let quoted = |text: &str| {
        let reads_as_null = text == null || csv.nulls.contains(&text) || text.is_empty() && fields.len() == 1;
        let quote = char::from(csv.quote);
        if reads_as_null || text.contains([char::from(csv.delimiter), quote, '\n', '\r']) {
            return format!("{quote}{}{quote}", text.replace(quote, &format!("{quote}{quote}")));
        }
        text.to_owned()
    };
    let (shown, json) = (FormatOptions::new(), EncoderOptions::default().with_explicit_nulls(true));
    let mut lines = vec![Vec::new(); batch.num_rows()];
    for (field, values) in fields.iter().zip(batch.columns()) {
        let mut nested = values.data_type().is_nested().then(|| make_encoder(field, values, &json)).transpose()?;
        let plain = ArrayFormatter::try_new(values, &shown)?;
        for (row, (line, is_null)) in lines.iter_mut().zip(is_null(values)).enumerate() {
            line.push(match &mut nested {
                _ if is_null => null.to_owned(),
                Some(encoder) => {
                    let mut text = Vec::new();
                    encoder.encode(row, &mut text);
                    quoted(str::from_utf8(&text)?)
                }
                None => quoted(&plain.value(row).try_to_string()?),
            });
        }
    }
    let header = csv.header.then(|| fields.iter().map(|field| quoted(field.name())).collect());
    let delimiter = char::from(csv.delimiter).to_string();
    Ok(header.into_iter().chain(lines).map(|cells: Vec<String>| cells.join(&delimiter) + "\n").collect::<String>().into_bytes())
}
