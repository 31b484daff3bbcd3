//! File options: encodings, number and date notations, and where the records are in a file.

use super::{DataLocation, HttpRequest, RecordFormat, StorageFormat};
use chrono::{DateTime, NaiveDate, NaiveDateTime};
use serde::{Deserialize, Serialize};
use std::fmt::Write as _;

/// The encoding of UTF-8 with a byte order mark, as Python names it.
pub const UTF_8_SIG: &str = "utf-8-sig";

/// The encoding of UTF-16 in either byte order. A sink writes little-endian with a byte order mark.
pub const UTF_16: &str = "utf-16";

/// Options shared by several file formats. The default is UTF-8, with values in ISO 8601 and SQL
/// notation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileOptions {
    /// [`UTF_8_SIG`], [`UTF_16`], or a name of the WHATWG Encoding Standard in lower case. `None`
    /// is UTF-8.
    pub encoding: Option<String>,
    /// The number of lines before the header or the first record.
    pub skip: u32,
    /// The keys that lead to the records of a JSON document.
    pub root: Option<Vec<String>>,
    /// The field that gets the path of the file.
    pub filename: Option<String>,
    /// The field that gets the modification time of the file.
    pub file_modified: Option<String>,
    pub notation: ValueNotation,
    /// The version of a table that a source reads. `None` is the latest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_of: Option<TimeTravel>,
    /// The field that is true for the deleted rows of a change data feed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<String>,
    /// Set if the source is an HTTP API rather than a static file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpRequest>,
}

/// Selects an earlier version of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TimeTravel {
    Version(u64),
    /// The latest version at this time, in milliseconds since 1970.
    Timestamp(i64),
}

impl TimeTravel {
    /// Parses an RFC 3339 timestamp, or a date, which means its start in UTC.
    #[must_use]
    pub fn parse_timestamp(text: &str) -> Option<Self> {
        let time = match text.parse::<chrono::NaiveDate>() {
            Ok(date) => date.and_time(chrono::NaiveTime::MIN).and_utc(),
            Err(_) => chrono::DateTime::parse_from_rfc3339(text).ok()?.to_utc(),
        };
        Some(Self::Timestamp(time.timestamp_millis()))
    }
}

/// How values are written as text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ValueNotation {
    pub decimal_comma: bool,
    pub thousands: Option<char>,
    pub date_order: Option<DateOrder>,
    /// `strftime` formats, tried in order.
    pub date_formats: Vec<String>,
    pub timestamp_formats: Vec<String>,
    /// How to resolve a local time that occurs twice. `None` quarantines it.
    pub ambiguous: Option<AmbiguousTime>,
    /// Whether a nonexistent local time shifts forward to the end of the gap. Otherwise, it is
    /// quarantined.
    pub shifts_forward: bool,
    /// Whether the strings come from spreadsheet cells, which are typed by hand and may hold error
    /// values.
    pub is_sheet: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DateOrder {
    Dmy,
    Mdy,
    Ymd,
}

impl DateOrder {
    /// With the values of `date_order=`.
    pub const ALL: [(&str, Self); 3] = [("dmy", Self::Dmy), ("mdy", Self::Mdy), ("ymd", Self::Ymd)];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AmbiguousTime {
    Earlier,
    Later,
}

/// Text whose cells have fixed positions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FixedWidth {
    pub columns: Vec<FixedColumn>,
    /// Cells that mean null, without their padding.
    pub nulls: Vec<String>,
    pub compression: super::Compression,
}

/// The characters `start..end` of each line, counted from 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FixedColumn {
    /// The column name. Unnamed columns map to the contract's fields in order.
    pub name: Option<String>,
    pub start: u32,
    pub end: u32,
}

impl FileOptions {
    #[must_use]
    pub fn is_plain(&self) -> bool {
        *self == Self::default()
    }

    /// The names of the metadata fields, which are not read from the content of a file.
    pub fn file_fields(&self) -> impl Iterator<Item = &String> {
        self.filename
            .iter()
            .chain(&self.file_modified)
            .chain(&self.deleted)
    }
}

impl ValueNotation {
    /// Why a `strftime` format cannot parse dates or timestamps, as a phrase that continues "the
    /// format …".
    #[must_use]
    pub fn format_problem(format: &str, has_time: bool) -> Option<&'static str> {
        let sample = DateTime::parse_from_rfc3339("2026-11-23T00:00:00+00:00").ok()?;
        let mut text = String::new();
        let read = |text: &str| match has_time {
            true => NaiveDateTime::parse_from_str(text, format).map(|time| time.date()),
            false => NaiveDate::parse_from_str(text, format),
        };

        if format.contains("%Z") {
            Some("has `%Z`, but an abbreviation such as `CST` does not name one time zone")
        } else if write!(text, "{}", sample.format(format)).is_err() {
            Some("has an unknown `%` code")
        } else if read(&text) != Ok(sample.date_naive()) {
            Some(if has_time {
                "needs a year, a month, a day, an hour and a minute"
            } else {
                "needs a year, a month and a day"
            })
        } else if read(&text.replace("2026-23-11", "2026-01-02"))
            .is_ok_and(|day| day != sample.date_naive())
        {
            Some("looks like ISO 8601, but has the day before the month")
        } else {
            None
        }
    }
}

/// The settings that map cells to columns, for formats other than plain CSV and JSON lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ColumnLayout {
    kind: LayoutKind,
    /// Whether the columns are found by their names.
    pub has_names: bool,
    /// The hash of the sheet, or of the first key of the root. Different parts of a file have
    /// different cells.
    part: Option<u64>,
    /// The hash of all settings that decide which cell belongs to which column.
    settings: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum LayoutKind {
    Csv,
    Json,
    FixedWidth,
    Spreadsheet,
}

fn hash(value: &impl Serialize) -> u64 {
    let digest = blake3::hash(&serde_json::to_vec(value).unwrap_or_default());
    digest
        .as_bytes()
        .first_chunk()
        .map_or(0, |start| u64::from_le_bytes(*start))
}

impl ColumnLayout {
    pub(super) fn of_csv(csv: &super::CsvDialect) -> Self {
        Self {
            kind: LayoutKind::Csv,
            has_names: csv.header,
            part: None,
            settings: hash(&(csv.delimiter, csv.quote, csv.backslash_escapes)),
        }
    }

    pub(super) fn of_sheet(sheet: &super::SheetOptions) -> Self {
        let part = sheet
            .name
            .as_ref()
            .filter(|_| sheet.pattern().is_none())
            .map(|name| hash(&name.trim().to_lowercase()));
        Self {
            kind: LayoutKind::Spreadsheet,
            has_names: sheet.header > 0,
            part,
            settings: hash(&(sheet.range, sheet.header, sheet.merged)),
        }
    }

    pub(super) fn of_fixed_width(format: &FixedWidth) -> Self {
        let has_names = format.columns.iter().all(|column| column.name.is_some());
        Self {
            kind: LayoutKind::FixedWidth,
            has_names,
            part: None,
            settings: hash(&format.columns),
        }
    }

    /// Whether two sources of the same file read disjoint cells.
    #[must_use]
    pub fn is_disjoint(self, other: Self) -> bool {
        self.kind == other.kind
            && self
                .part
                .zip(other.part)
                .is_some_and(|(own, other)| own != other)
    }

    pub(super) fn extensions(self) -> &'static [&'static str] {
        match self.kind {
            LayoutKind::Csv => StorageFormat::Csv(super::CsvDialect::default())
                .record_format()
                .extensions(),
            LayoutKind::Json => RecordFormat::Json.extensions(),
            LayoutKind::FixedWidth => &["txt", "dat", "prn", "fwf"],
            LayoutKind::Spreadsheet => &["xlsx", "xlsm", "xls", "ods"],
        }
    }
}

impl std::fmt::Display for ColumnLayout {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self.kind {
            LayoutKind::Csv => {
                "CSV with its own `encoding=`, `skip=`, `decimal_separator=`, `quote=` or `escape=`"
            }
            LayoutKind::Json => "JSON with its own `root=` or `encoding=`",
            LayoutKind::FixedWidth => "fixed-width text with its own columns",
            LayoutKind::Spreadsheet => "a spreadsheet with its own `sheet=`, `range=` or `header=`",
        })
    }
}

impl DataLocation {
    /// Like [`StorageFormat::record_format`], but includes the file options that affect the mapping
    /// of cells to columns.
    #[must_use]
    pub fn record_format(&self) -> RecordFormat {
        let (plain, shape) = (self.format.record_format(), &self.shape);
        let encoding = shape
            .encoding
            .as_deref()
            .filter(|encoding| *encoding != UTF_8_SIG);
        let root = shape.root.as_deref().unwrap_or_default();

        let (kind, has_names) = match plain {
            _ if encoding.is_none()
                && root.is_empty()
                && shape.skip == 0
                && !shape.notation.decimal_comma =>
            {
                return plain;
            }
            RecordFormat::Csv { header, .. } => (LayoutKind::Csv, header),
            RecordFormat::Json => (LayoutKind::Json, true),
            RecordFormat::Shaped(layout) if layout.kind == LayoutKind::FixedWidth => {
                (layout.kind, layout.has_names)
            }
            _ => return plain,
        };

        let settings = hash(&(
            plain,
            encoding,
            root,
            shape.skip,
            shape.notation.decimal_comma,
        ));
        RecordFormat::Shaped(ColumnLayout {
            kind,
            has_names,
            part: root.first().map(hash),
            settings,
        })
    }

    /// Whether the location has non-default file options, or is a fixed-width file or a
    /// spreadsheet.
    #[must_use]
    pub fn is_shaped(&self) -> bool {
        !self.shape.is_plain()
            || matches!(
                self.format,
                StorageFormat::FixedWidth(_) | StorageFormat::Spreadsheet(_)
            )
    }

    /// The notation used to parse strings into values.
    #[must_use]
    pub fn notation(&self) -> ValueNotation {
        let own = &self.shape.notation;
        ValueNotation {
            is_sheet: own.is_sheet || matches!(self.format, StorageFormat::Spreadsheet(_)),
            ..own.clone()
        }
    }
}

impl StorageFormat {
    /// The strings that mean null. `None` if the format represents null natively.
    #[must_use]
    pub fn nulls(&self) -> Option<&[String]> {
        match self {
            Self::Csv(super::CsvDialect { nulls, .. })
            | Self::FixedWidth(FixedWidth { nulls, .. }) => Some(nulls),
            Self::Spreadsheet(sheet) => Some(&sheet.nulls),
            _ => None,
        }
    }
}
