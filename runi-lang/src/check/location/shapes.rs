//! The arguments for spreadsheets, fixed-width text, encodings, and the notation of numbers and
//! dates.

use super::EndpointKind;
use super::arguments::EndpointArguments;
use encoding_rs::{Encoding, UTF_8};
use runi_model::diagnostics::quoted_list;
use runi_model::ir::{
    AmbiguousTime, CellRange, DataLocation, DateOrder, FileOptions, FixedColumn, FixedWidth,
    MergedCells, SheetOptions, StorageFormat, TimeTravel, UTF_8_SIG, UTF_16, ValueNotation,
};

const FILE: &[&str] = &["filename", "file_modified"];
const TIMES: &[&str] = &[
    "date_order",
    "dateformat",
    "timestampformat",
    "ambiguous",
    "nonexistent",
];
const NUMBERS: &[&str] = &["decimal_separator", "thousands"];
/// What a CSV sink can write.
const WRITTEN: &[&str] = &["encoding", "decimal_separator"];

/// The maximum number of header rows.
const MAX_HEADER: u8 = 9;

/// The arguments of a type that go into its [`FileOptions`].
pub(super) fn names(kind: EndpointKind, ty: &str) -> Vec<&'static str> {
    let groups: &[&[&str]] = match (kind, ty) {
        (EndpointKind::Sink, "csv") => &[WRITTEN],
        (EndpointKind::Source, "csv" | "fixed_width") => {
            &[&["encoding", "skip"], NUMBERS, TIMES, FILE]
        }
        (EndpointKind::Source, "json") => &[&["encoding", "root"], TIMES, FILE],
        (EndpointKind::Source, "spreadsheet") => &[NUMBERS, TIMES, FILE],
        (EndpointKind::Source, "parquet" | "arrow" | "avro") => &[FILE],
        (EndpointKind::Source, "delta") => &[&["version", "timestamp", "deleted"]],
        _ => &[],
    };
    groups.concat()
}

/// What to write instead of an argument of pandas, Polars or DuckDB.
pub(super) fn equivalent_argument(foreign: &str) -> Option<&'static str> {
    Some(match foreign {
        "decimal" | "decimal_comma" => "decimal_separator",
        "sheet_name" => "sheet",
        "skiprows" | "skip_rows" => "skip",
        "dayfirst" => "date_order",
        "record_path" => "root",
        "colspecs" => "columns",
        "charset" => "encoding",
        "include_file_paths" => "filename",
        "versionAsOf" => "version",
        "timestampAsOf" => "timestamp",
        _ => return None,
    })
}

impl EndpointArguments<'_, '_> {
    /// The value of an argument. Reports one that `parse` does not accept.
    pub(super) fn parsed<T>(
        &mut self,
        key: &str,
        help: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let value = self.values.get(key).cloned()?;
        let parsed = parse(&value.text);
        if parsed.is_none() {
            self.report(
                value.span,
                format!("`{}` is not a valid value of `{key}=`", value.text),
                help,
            );
        }
        parsed
    }

    fn choice<T: Copy>(&mut self, key: &str, choices: &[(&str, T)]) -> Option<T> {
        let names: Vec<String> = choices.iter().map(|(name, _)| (*name).to_owned()).collect();
        let help = format!("the values are {}", quoted_list(&names));
        self.parsed(key, &help, |text| {
            choices
                .iter()
                .find(|(name, _)| *name == text)
                .map(|(_, value)| *value)
        })
    }

    pub(super) fn report_at(&mut self, key: &str, message: String, help: &str) {
        let span = self
            .values
            .get(key)
            .map_or(self.tag, |value| &value.span)
            .clone();
        self.report(span, message, help);
    }

    /// The path of a type that can only be read.
    pub(super) fn source_path(&mut self, ty: &str) -> Option<String> {
        if self.kind == EndpointKind::Sink {
            let help = match ty {
                "avro" => "write `type=parquet`, or `type=kafka` with `format=avro`",
                _ => "write `type=csv`; Excel opens it correctly with `encoding=\"utf-8-sig\"`",
            };
            self.report_at("type", format!("a sink cannot write `type={ty}`"), help);
            return None;
        }
        self.path()
    }

    pub(super) fn spreadsheet(&mut self) -> Option<DataLocation> {
        let path = self.source_path("spreadsheet")?;

        let rows = |text: &str| match text {
            "true" => Some(1),
            "false" => Some(0),
            rows => rows.parse().ok().filter(|rows| *rows <= MAX_HEADER),
        };
        let ranges = "write the first and the last cell, such as `\"B3:F20\"`; `\"B3:F\"` has \
             all rows below, and `\"B3\"` also all columns";
        let merged = [
            ("labels", MergedCells::Labels),
            ("fill", MergedCells::Fill),
            ("first", MergedCells::First),
        ];

        let sheet = SheetOptions {
            name: self.parsed("sheet", "write the name on the tab of the sheet", |name| {
                (!name.is_empty()).then(|| name.to_owned())
            }),
            name_field: self.parsed("sheetname", "write the name of a string field", |name| {
                (!name.is_empty()).then(|| name.to_owned())
            }),
            range: self
                .parsed("range", ranges, CellRange::parse)
                .unwrap_or(CellRange::ALL),
            header: self
                .parsed(
                    "header",
                    "write `true`, `false`, or the number of rows of the header, such as `2`",
                    rows,
                )
                .unwrap_or(1),
            merged: self
                .choice("merged", &merged)
                .unwrap_or(MergedCells::Labels),
            stop_at_empty: self.boolean("stop_at_empty", false),
            nulls: self.nulls(),
        };

        if sheet.name_field.is_some() && sheet.header == 0 {
            let message = "`sheetname=` needs a header".to_owned();
            self.report_at("sheetname", message, "remove it, or `header=false`");
        }
        Some(DataLocation::new(path, StorageFormat::Spreadsheet(sheet)))
    }

    pub(super) fn fixed_width(&mut self) -> Option<DataLocation> {
        const WIDTHS: &str =
            "write the number of characters of each field, such as `widths=\"6, 20, 8\"`";
        const COLUMNS: &str = "write the first and the last character of each field once, from \
             1: `columns=\"id 1-6, name 7-26\"`";

        let path = self.source_path("fixed_width")?;
        let columns = match (
            self.values.contains_key("widths"),
            self.values.contains_key("columns"),
        ) {
            (true, false) => self.parsed("widths", WIDTHS, by_widths)?,
            (false, true) => self.parsed("columns", COLUMNS, by_positions)?,
            _ => {
                self.report_at(
                    "columns",
                    "fixed-width text needs either `widths=` or `columns=`".to_owned(),
                    COLUMNS,
                );
                return None;
            }
        };

        let format = FixedWidth {
            columns,
            nulls: self.nulls(),
            compression: self.compression(&path),
        };
        Some(DataLocation::new(path, StorageFormat::FixedWidth(format)))
    }

    /// Adds the file options. Unsupported arguments are reported later.
    pub(super) fn with_shape(&mut self, location: DataLocation) -> DataLocation {
        let own = names(self.kind, location.format.name());
        if !self.values.keys().any(|key| own.contains(&key.as_str())) {
            return DataLocation {
                shape: Box::default(),
                ..location
            };
        }

        let all = std::mem::take(&mut self.values);
        self.values = all
            .iter()
            .filter(|(key, _)| own.contains(&key.as_str()))
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();

        let shape = self.shape();
        // The quarantine must be able to hold any record.
        if let Some(key) = self
            .values
            .keys()
            .next()
            .cloned()
            .filter(|_| all.contains_key("on") && self.kind == EndpointKind::Sink)
            && shape
                != (FileOptions {
                    encoding: shape
                        .encoding
                        .clone()
                        .filter(|name| name.starts_with("utf-")),
                    ..FileOptions::default()
                })
        {
            let message =
                "the quarantine is Unicode, and keeps values as they were read".to_owned();
            self.report_at(
                &key,
                message,
                &format!("remove `{key}=`; Excel opens it correctly with `encoding=\"utf-8-sig\"`"),
            );
        }

        self.values = all;
        for key in ["since", "stream"] {
            if shape.as_of.is_some() && self.values.contains_key(key) {
                let message = format!("`{key}=` needs the latest version of the table");
                self.report_at(key, message, "remove it, or `version=` and `timestamp=`");
            }
        }

        let since = self.values.get("since");
        if shape.deleted.is_some() && since.is_some_and(|since| since.text != "last") {
            self.report_at(
                "deleted",
                "`deleted=` has no effect, because a cursor column cannot see deleted rows"
                    .to_owned(),
                "write `since=last` to read the change data feed, or remove `deleted=`",
            );
        }

        DataLocation {
            shape: Box::new(shape),
            ..location
        }
    }

    fn shape(&mut self) -> FileOptions {
        let encodings = "write a name such as `\"windows-1252\"`, `\"latin-1\"`, `\"utf-16\"`, \
             `\"shift_jis\"` or `\"utf-8-sig\"`";
        let roots = "write the keys that lead to the records, such as `root=\"data.items\"`, or \
             `root=\"$\"` for the whole document";

        let mut field = |key: &str| {
            let name = self
                .values
                .get(key)
                .map(|value| value.text.clone())
                .filter(|name| name != "false")?;
            if name.is_empty() {
                self.report_at(
                    key,
                    format!("`{key}=` is empty"),
                    "write the name of a field of the contract",
                );
            }
            Some(if name == "true" { key.to_owned() } else { name })
        };

        FileOptions {
            filename: field("filename"),
            file_modified: field("file_modified"),
            deleted: field("deleted"),
            encoding: self.parsed("encoding", encodings, encoding).flatten(),
            skip: self
                .parsed(
                    "skip",
                    "write the number of lines before the data",
                    |text| text.parse().ok(),
                )
                .unwrap_or(0),
            root: self.parsed("root", roots, root),
            notation: self.notation(),
            as_of: self.as_of(),
            http: None,
        }
    }

    fn as_of(&mut self) -> Option<TimeTravel> {
        let versions = "write a number that `runi table history` lists";
        let version = self.parsed("version", versions, |text| text.parse().ok());
        let times = "write a date, or a time with its offset: `\"2026-01-31T12:00:00Z\"`";
        let timestamp = self.parsed("timestamp", times, TimeTravel::parse_timestamp);

        if version.is_some() && timestamp.is_some() {
            let message = "`version=` and `timestamp=` cannot be combined".to_owned();
            self.report_at("timestamp", message, "remove one of them");
        }
        version.map(TimeTravel::Version).or(timestamp)
    }

    fn notation(&mut self) -> ValueNotation {
        let ambiguous = [
            ("quarantine", None),
            ("earlier", Some(AmbiguousTime::Earlier)),
            ("later", Some(AmbiguousTime::Later)),
        ];

        let notation = ValueNotation {
            decimal_comma: self
                .choice("decimal_separator", &[(".", false), (",", true)])
                .unwrap_or(false),
            thousands: self.choice(
                "thousands",
                &[(",", ','), (".", '.'), (" ", ' '), ("'", '\'')],
            ),
            date_order: self.choice("date_order", &DateOrder::ALL),
            date_formats: self.formats("dateformat", false),
            timestamp_formats: self.formats("timestampformat", true),
            ambiguous: self.choice("ambiguous", &ambiguous).flatten(),
            shifts_forward: self
                .choice(
                    "nonexistent",
                    &[("quarantine", false), ("shift_forward", true)],
                )
                .unwrap_or(false),
            is_sheet: false,
        };

        let (decimal, other) = if notation.decimal_comma {
            (',', '.')
        } else {
            ('.', ',')
        };
        if notation.thousands == Some(decimal) {
            let message = format!("`{decimal}` cannot separate both thousands and decimals");
            self.report_at(
                "thousands",
                message,
                &format!("write `decimal_separator=\"{other}\"`, or `thousands=\"{other}\"`"),
            );
        }
        notation
    }

    fn formats(&mut self, key: &str, has_time: bool) -> Vec<String> {
        let formats: Vec<String> = self
            .values
            .get(key)
            .iter()
            .flat_map(|value| value.text.split('|'))
            .map(str::to_owned)
            .collect();
        for format in &formats {
            if let Some(problem) = ValueNotation::format_problem(format, has_time) {
                let example = if has_time {
                    "%d.%m.%Y %H:%M:%S"
                } else {
                    "%d.%m.%Y"
                };
                let help = format!("use the codes of `strftime`, such as `{key}=\"{example}\"`");
                self.report_at(key, format!("the format `{format}` {problem}"), &help);
            }
        }
        formats
    }
}

/// The name of an encoding in a [`FileOptions`]. It also accepts Python's spellings, such as
/// `latin-1` and `utf_16_le`.
fn encoding(label: &str) -> Option<Option<String>> {
    let dashed = label.to_ascii_lowercase().replace('_', "-");
    let bare = dashed.replace('-', "");
    let label = match bare.as_str() {
        "utf8sig" | "utf8bom" => return Some(Some(UTF_8_SIG.to_owned())),
        "utf16" => return Some(Some(UTF_16.to_owned())),
        "utf16le" => "utf-16le",
        "utf16be" => "utf-16be",
        "cp932" => "shift_jis",
        "cp936" => "gbk",
        "cp949" => "euc-kr",
        "macroman" => "macintosh",
        "latin9" => "iso-8859-15",
        _ => label,
    };
    let found = [label, &dashed, &bare]
        .into_iter()
        .find_map(|label| Encoding::for_label_no_replacement(label.as_bytes()))?;
    Some((found != UTF_8).then(|| found.name().to_ascii_lowercase()))
}

/// The keys of `data.items`, `$.data.items[*]` or `/data/items`. Only the last form, a JSON
/// Pointer, can have keys with dots.
pub(super) fn root(text: &str) -> Option<Vec<String>> {
    if let Some(pointer) = text.strip_prefix('/') {
        return Some(
            pointer
                .split('/')
                .map(|key| key.replace("~1", "/").replace("~0", "~"))
                .collect(),
        );
    }
    let text = text.replace("[*]", "").replace("[]", "");
    if text == "$" {
        return Some(Vec::new());
    }
    let keys = text.strip_prefix("$.").unwrap_or(&text).split('.');
    keys.map(|key| (!key.is_empty() && !key.contains(['[', '*'])).then(|| key.to_owned()))
        .collect()
}

fn by_widths(text: &str) -> Option<Vec<FixedColumn>> {
    let mut end = 0_u32;
    let column = |width: &str| {
        let start = end;
        end = start.checked_add(width.trim().parse().ok().filter(|width| *width > 0)?)?;
        Some(FixedColumn {
            name: None,
            start,
            end,
        })
    };
    text.split(',').map(column).collect()
}

fn by_positions(text: &str) -> Option<Vec<FixedColumn>> {
    let mut names = std::collections::BTreeSet::new();
    let column = |column: &str| {
        let (name, positions) = column.trim().rsplit_once([' ', ':'])?;
        let name = name.trim_end_matches([' ', ':']).to_owned();
        let (first, last) = positions.split_once('-').unwrap_or((positions, positions));
        let start = first.parse::<u32>().ok()?.checked_sub(1)?;
        let end = last.parse().ok()?;
        (start < end && names.insert(name.clone())).then_some(FixedColumn {
            name: Some(name),
            start,
            end,
        })
    };
    text.split(',').map(column).collect()
}
