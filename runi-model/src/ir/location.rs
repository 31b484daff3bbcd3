//! Where data is, and how it is encoded there.

use super::database::{on_server, server_address};
use super::{
    ColumnLayout, DatabaseSystem, FileOptions, FixedWidth, KafkaUrl, MessageFormat, SheetOptions,
    TopicOptions,
};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The location of a source or a sink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataLocation {
    /// A `/`-separated path relative to the workspace, or a URL such as `s3://bucket/rows.csv`,
    /// whose scheme selects the connector. Sources may use globs.
    pub path: String,
    pub format: StorageFormat,
    #[serde(default, skip_serializing_if = "FileOptions::is_plain")]
    pub shape: Box<FileOptions>,
}

impl DataLocation {
    /// The path in an environment whose `outputs` setting, if any, redirects it. Database schemas and
    /// topics get the name of the environment as a prefix instead.
    #[must_use]
    pub fn redirected(&self, environment: &str, outputs: Option<&str>) -> String {
        let path = &self.path;
        match (outputs, self.format.connection(), path.rsplit_once('/')) {
            (None, ..) => path.clone(),
            (_, Some(_), Some((database, table))) => format!("{database}/{environment}_{table}"),
            // The state of the workspace, such as quarantines.
            _ if Path::new(path).starts_with(".runi") => path.clone(),
            (Some(outputs), ..) => path_in_location(outputs, path),
        }
    }
}

/// How rows are encoded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "type")]
pub enum StorageFormat {
    Csv(CsvDialect),
    FixedWidth(FixedWidth),
    /// A table in an Excel or LibreOffice workbook.
    Spreadsheet(SheetOptions),
    /// One JSON object per line. A source also reads arrays and documents.
    Json {
        compression: Compression,
    },
    Parquet {
        /// The reference of the secret that encrypts the files.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        encryption_key: Option<String>,
        /// The codec of the pages that a sink writes. `Auto` is Snappy.
        #[serde(default, skip_serializing_if = "Compression::is_auto")]
        compression: Compression,
    },
    /// Arrow IPC files.
    Arrow,
    /// Avro object container files.
    Avro,
    /// A Kafka topic.
    Kafka(TopicOptions),
    Delta,
    /// A table in any [`DatabaseSystem`].
    Database {
        system: DatabaseSystem,
        /// The name of the connection in the environment. `None` for a database file.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        connection: Option<String>,
    },
    /// A PostgreSQL table.
    Postgres {
        /// The name of the connection in the environment.
        connection: String,
    },
    /// A format or connector provided by a plugin.
    Plugin(super::PluginType),
}

/// The syntax of delimited text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CsvDialect {
    pub delimiter: u8,
    /// Whether the first record contains the column names.
    pub header: bool,
    /// `None` if cells are never quoted. Only a source can be without a quote.
    pub quote: Option<u8>,
    /// Whether a backslash escapes a quote or a backslash in a quoted cell. Only for sources.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub backslash_escapes: bool,
    /// Whether a record may omit its last cells, which are then null. Only for sources.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub null_padding: bool,
    /// Unquoted cells that mean null.
    pub nulls: Vec<String>,
    pub compression: Compression,
}

impl CsvDialect {
    /// The quote, if cells are quoted as in RFC 4180, which is the only style that Runi writes.
    #[must_use]
    pub fn standard_quote(&self) -> Option<u8> {
        self.quote.filter(|_| !self.backslash_escapes)
    }
}

impl Default for CsvDialect {
    /// Commas, a header, double quotes; an empty cell is null.
    fn default() -> Self {
        Self {
            delimiter: b',',
            header: true,
            quote: Some(b'"'),
            backslash_escapes: false,
            null_padding: false,
            nulls: vec![String::new()],
            compression: Compression::Auto,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    /// Depends on the file's extension.
    #[default]
    Auto,
    None,
    Gzip,
    Zstd,
}

impl Compression {
    fn is_auto(&self) -> bool {
        *self == Self::Auto
    }

    /// Reads the value of `compression=`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "auto" => Self::Auto,
            "none" => Self::None,
            "gzip" => Self::Gzip,
            "zstd" => Self::Zstd,
            _ => return None,
        })
    }

    /// Resolves `Auto` from the path's extension.
    #[must_use]
    pub fn resolve(self, path: &str) -> Self {
        match (self, extension(path)) {
            (Self::Auto, Some("gz" | "gzip")) => Self::Gzip,
            (Self::Auto, Some("zst" | "zstd")) => Self::Zstd,
            (Self::Auto, _) => Self::None,
            (chosen, _) => chosen,
        }
    }

    /// Returns `Auto` if the path's extension implies this compression. A path without an extension
    /// may be a directory of mixed files.
    #[must_use]
    pub fn simplify(self, path: &str) -> Self {
        let has_extension =
            extension(path).is_some_and(|extension| !extension.contains(['*', '?', '$']));
        if has_extension && Self::Auto.resolve(path) == self {
            Self::Auto
        } else {
            self
        }
    }
}

fn extension(path: &str) -> Option<&str> {
    Path::new(path).extension()?.to_str()
}

impl DataLocation {
    #[must_use]
    pub fn new(path: impl Into<String>, format: StorageFormat) -> Self {
        Self {
            path: path.into(),
            format,
            shape: Box::default(),
        }
    }

    /// Chooses the format by the extension, which may be followed by `.gz` or `.zst`. `None` if the
    /// extension is unknown.
    #[must_use]
    pub fn from_path(path: impl Into<String>) -> Option<Self> {
        let path = path.into();
        let stem = path
            .strip_suffix(".gz")
            .or_else(|| path.strip_suffix(".zst"))
            .unwrap_or(&path);
        let (_, extension) = stem.rsplit_once('.')?;
        let format = match extension {
            "csv" => StorageFormat::Csv(CsvDialect::default()),
            "tsv" => StorageFormat::Csv(CsvDialect {
                delimiter: b'\t',
                ..CsvDialect::default()
            }),
            _ => [
                StorageFormat::json(),
                StorageFormat::parquet(),
                StorageFormat::Arrow,
                StorageFormat::Avro,
                StorageFormat::Spreadsheet(SheetOptions::default()),
            ]
            .into_iter()
            .find(|format| format.record_format().extensions().contains(&extension))?,
        };
        Some(Self::new(path, format))
    }

    /// A table such as `sales.orders` of the database at `url`. Without a schema, it is in
    /// `public`. `None` if the name is invalid.
    #[must_use]
    pub fn in_database(url: &str, connection: &str, table: &str) -> Option<Self> {
        if let Some((system, database)) = on_server(url) {
            let format = StorageFormat::Database {
                system,
                connection: Some(connection.to_owned()),
            };
            return Some(Self::new(
                format!("{database}/{}", system.table(table)?.in_address()),
                format,
            ));
        }
        let path = format!(
            "{}/{}",
            database(url)?,
            super::TableName::parse(table)?.in_address()
        );
        Some(Self::new(
            path,
            StorageFormat::Postgres {
                connection: connection.to_owned(),
            },
        ))
    }

    /// A placeholder for any table or topic of the connection with this URL, which selects its
    /// connector. `None` if the URL is invalid.
    #[must_use]
    pub fn in_connection(url: &str, connection: &str) -> Option<Self> {
        const PLACEHOLDER: &str = "any";

        let Some(brokers) = KafkaUrl::parse(url) else {
            return Self::in_database(url, connection, PLACEHOLDER);
        };
        let topic = TopicOptions {
            connection: connection.to_owned(),
            format: MessageFormat::Json,
            key: None,
        };
        topic.at(&brokers, PLACEHOLDER)
    }

    /// The reference of the secret that encrypts the files.
    #[must_use]
    pub fn encryption_key(&self) -> Option<&String> {
        if let StorageFormat::Parquet { encryption_key, .. } = &self.format {
            encryption_key.as_ref()
        } else {
            None
        }
    }

    /// The path as commit journals and the run log record it. A table in a database file gets a
    /// scheme that identifies its connector, as in `sqlite://shop.db/orders`.
    #[must_use]
    pub fn qualified_path(&self) -> String {
        match &self.format {
            StorageFormat::Database {
                system,
                connection: None,
            } => format!("{}://{}", system.name(), self.path),
            _ => self.path.clone(),
        }
    }

    /// The scheme of an address, such as `s3` of `s3://bucket/rows.csv`; `None` for a path.
    #[must_use]
    pub fn scheme(&self) -> Option<&str> {
        scheme(&self.path)
    }
}

/// The schemes of object stores and web servers.
pub const OBJECT_SCHEMES: [&str; 8] = ["s3", "s3a", "gs", "az", "abfs", "abfss", "http", "https"];

/// The scheme of tables in PostgreSQL: `postgres://host:port/database/schema.table`.
pub const POSTGRES: &str = "postgres";

/// The canonical address of a database, without the user and the connection options:
/// `postgres://host/crm` for `postgresql://ann@host:5432/crm?sslmode=require`. Returns `None` if
/// the URL is not a database URL, or if its options select another database.
#[must_use]
pub fn database(url: &str) -> Option<String> {
    let Some((POSTGRES | "postgresql", rest)) = url.split_once("://") else {
        return on_server(url).map(|(_, database)| database);
    };
    let settings = rest.split_once('?').map_or("", |(_, settings)| settings);
    let elsewhere =
        |name: &str| ["host", "hostaddr", "port", "dbname"].contains(&name) || name.contains('%');
    if settings
        .split('&')
        .any(|setting| elsewhere(setting.split('=').next().unwrap_or_default()))
    {
        return None;
    }
    server_address(POSTGRES, rest.split(['?', '#']).next()?, ":5432")
}

/// Whether a database URL embeds a password, which belongs in a secret.
#[must_use]
pub fn has_password(url: &str) -> bool {
    userinfo(url).is_some_and(|user| user.contains(':'))
        || url.contains("password=")
        || super::AdbcUrl::parse(url).is_some_and(|url| url.has_credential())
}

/// The `user` or `user:password` before the host of a URL.
#[must_use]
pub fn userinfo(url: &str) -> Option<&str> {
    let (_, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '?']).next()?;

    // An unescaped `/` or `?` in a password ends the authority early, at an invalid port.
    let is_cut_short = !authority.contains(['@', '['])
        && authority
            .rsplit_once(':')
            .is_some_and(|(_, port)| !port.bytes().all(|byte| byte.is_ascii_digit()));
    let searched = if is_cut_short { rest } else { authority };
    searched.rsplit_once('@').map(|(user, _)| user)
}

/// The subdirectory for outputs with absolute paths or URLs, which keeps them from colliding with
/// relative paths.
const ELSEWHERE: &str = "elsewhere";

/// Maps an output path into `base`, for an environment that redirects all outputs there.
#[must_use]
pub fn path_in_location(base: &str, path: &str) -> String {
    let base = base.trim_end_matches('/');
    match scheme(path) {
        Some(scheme) => format!(
            "{base}/{ELSEWHERE}/{scheme}/{}",
            path.get(scheme.len() + 3..).unwrap_or_default()
        ),
        None if Path::new(path).has_root() => {
            format!("{base}/{ELSEWHERE}/disk/{}", path.trim_start_matches('/'))
        }
        None => format!("{base}/{path}"),
    }
}

/// Whether an address refers to an object store rather than a web server.
#[must_use]
pub fn is_bucket(address: &str) -> bool {
    scheme(address)
        .is_some_and(|scheme| OBJECT_SCHEMES.contains(&scheme) && !scheme.starts_with("http"))
}

/// The scheme of an address such as `s3://bucket/rows.parquet`.
#[must_use]
pub fn scheme(text: &str) -> Option<&str> {
    let (scheme, rest) = text.trim_start().split_once(':')?;
    let is_scheme = rest.starts_with("//")
        && scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.'));
    is_scheme.then_some(scheme)
}

impl StorageFormat {
    /// JSON lines. The compression depends on the file's extension.
    #[must_use]
    pub fn json() -> Self {
        Self::Json {
            compression: Compression::Auto,
        }
    }

    /// Parquet without encryption.
    #[must_use]
    pub fn parquet() -> Self {
        Self::Parquet {
            encryption_key: None,
            compression: Compression::Auto,
        }
    }

    /// The value of `type=`, or `plugin`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Csv(_) => "csv",
            Self::FixedWidth(_) => "fixed_width",
            Self::Spreadsheet(_) => "spreadsheet",
            Self::Json { .. } => "json",
            Self::Parquet { .. } => "parquet",
            Self::Arrow => "arrow",
            Self::Avro => "avro",
            Self::Kafka(_) => super::KAFKA,
            Self::Delta => "delta",
            Self::Database { system, .. } => system.name(),
            Self::Postgres { .. } => POSTGRES,
            Self::Plugin(_) => super::PLUGIN,
        }
    }

    /// The settings that must be equal so that a source can read the output of a sink.
    #[must_use]
    pub fn record_format(&self) -> RecordFormat {
        match self {
            Self::Csv(csv) => match csv.standard_quote() {
                Some(quote) => RecordFormat::Csv {
                    header: csv.header,
                    delimiter: csv.delimiter,
                    quote,
                },
                None => RecordFormat::Shaped(ColumnLayout::of_csv(csv)),
            },
            Self::FixedWidth(format) => RecordFormat::Shaped(ColumnLayout::of_fixed_width(format)),
            Self::Spreadsheet(sheet) => RecordFormat::Shaped(ColumnLayout::of_sheet(sheet)),
            Self::Json { .. } => RecordFormat::Json,
            Self::Parquet { .. } => RecordFormat::Parquet,
            Self::Arrow => RecordFormat::Arrow,
            Self::Avro => RecordFormat::Avro,
            Self::Kafka(_) => RecordFormat::Kafka,
            Self::Delta => RecordFormat::Delta,
            Self::Database { .. } => RecordFormat::Database,
            Self::Postgres { .. } => RecordFormat::Postgres,
            Self::Plugin(_) => RecordFormat::Plugin,
        }
    }
}

/// A format without settings that do not affect the columns, such as the compression.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordFormat {
    Csv {
        header: bool,
        delimiter: u8,
        quote: u8,
    },
    Shaped(ColumnLayout),
    Json,
    Parquet,
    Arrow,
    Avro,
    Kafka,
    Delta,
    Database,
    Postgres,
    Plugin,
}

impl RecordFormat {
    /// The extensions, in lower case, of the files that a source reads when it names a directory.
    #[must_use]
    pub fn extensions(self) -> &'static [&'static str] {
        match self {
            Self::Csv { .. } => &["csv", "tsv", "psv", "txt"],
            Self::Shaped(layout) => layout.extensions(),
            Self::Json => &["json", "jsonl", "ndjson"],
            Self::Parquet | Self::Delta => &["parquet"],
            Self::Arrow => &["arrow", "arrows", "ipc", "feather"],
            Self::Avro => &["avro"],
            Self::Database | Self::Kafka | Self::Postgres | Self::Plugin => &[],
        }
    }

    /// Whether a directory source in this format includes the file at `path`.
    #[must_use]
    pub fn has_file(self, path: &str) -> bool {
        let path = path.to_ascii_lowercase();
        let is_compressed = Compression::Auto.resolve(&path) != Compression::None;
        let name = if is_compressed {
            path.rsplit_once('.').map_or("", |(name, _)| name)
        } else {
            &path
        };
        self == Self::Plugin
            || extension(name).is_some_and(|extension| self.extensions().contains(&extension))
    }
}

impl std::fmt::Display for RecordFormat {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Csv {
                header,
                delimiter,
                quote,
            } => {
                write!(
                    f,
                    "CSV {} a header",
                    if *header { "with" } else { "without" }
                )?;
                if *delimiter != b',' {
                    write!(f, ", delimiter `{}`", char::from(*delimiter).escape_debug())?;
                }
                if *quote != b'"' {
                    write!(f, ", quote `{}`", char::from(*quote).escape_debug())?;
                }
                Ok(())
            }
            Self::Shaped(layout) => write!(f, "{layout}"),
            Self::Json => f.write_str("JSON"),
            Self::Parquet => f.write_str("Parquet"),
            Self::Arrow => f.write_str("Arrow"),
            Self::Avro => f.write_str("Avro"),
            Self::Kafka => f.write_str("a Kafka topic"),
            Self::Delta => f.write_str("a Delta table"),
            Self::Database => f.write_str("a database table"),
            Self::Postgres => f.write_str("a PostgreSQL table"),
            Self::Plugin => f.write_str("a plugin format"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_has_one_address() {
        for url in [
            "postgres://db/crm",
            "postgresql://ann@DB:5432/crm?sslmode=require",
        ] {
            assert_eq!(database(url).as_deref(), Some("postgres://db/crm"), "{url}");
        }

        for url in [
            "db/crm",
            "postgres://db",
            "postgres://db/",
            "postgres:///crm",
            "oracle://db/crm",
            "mysql://db/crm?socket=/tmp/other",
        ] {
            assert_eq!(database(url), None, "{url}");
        }

        // The settings could lead elsewhere, although the address stays the same.
        for setting in [
            "host=evil",
            "sslmode=disable&hostaddr=10.0.0.9",
            "port=1",
            "h%6Fst=evil",
            "dbname=other",
        ] {
            assert_eq!(
                database(&format!("postgres://db/crm?{setting}")),
                None,
                "{setting}"
            );
        }
    }
}
