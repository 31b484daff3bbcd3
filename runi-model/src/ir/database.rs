//! Tables in MySQL and Snowflake, and of the files of SQLite and DuckDB.
//!
//! The path of a table is that of its database, followed by its name: `mysql://host/shop/orders` or `data/shop.db/orders`. So the rules for
//! paths also hold for a database file, and each of its tables is a dataset of its own.

use super::{Format, Location, SnowflakeUrl, TableName};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A database system other than PostgreSQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum System {
    /// Also MariaDB.
    MySql,
    Sqlite,
    DuckDb,
    Snowflake,
}

impl System {
    pub const ALL: [Self; 4] = [Self::MySql, Self::Sqlite, Self::DuckDb, Self::Snowflake];

    /// The tables that Runi creates for itself.
    const OWN_TABLES: [&str; 5] = [
        "runi_loads",
        "runi_positions",
        "runi_intervals",
        "runi_rows",
        "runi_trial",
    ];

    /// The value of `type=`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::MySql => "mysql",
            Self::Sqlite => "sqlite",
            Self::DuckDb => "duckdb",
            Self::Snowflake => "snowflake",
        }
    }

    /// Reads the value of `type=`.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|system| system.name() == name)
    }

    /// The system of a file that starts with these bytes.
    #[must_use]
    pub fn of_file(start: &[u8]) -> Option<Self> {
        if start.starts_with(b"SQLite format 3\0") {
            return Some(Self::Sqlite);
        }
        // The version of the format follows as a binary number, which no text file has.
        matches!(start.get(8..16), Some([b'D', b'U', b'C', b'K', _, _, 0, 0]))
            .then_some(Self::DuckDb)
    }

    /// Reads the value of `table=`. Only DuckDB and Snowflake have schemas, and DuckDB's default is left out. `None` if the name
    /// is invalid, or belongs to Runi.
    #[must_use]
    pub fn table(self, text: &str) -> Option<TableName> {
        if self == Self::Snowflake {
            // All spellings have to be the same dataset. The names of Runi's temporary tables end with a number.
            return TableName::parse(&text.to_ascii_lowercase())
                .filter(|table| !table.name.starts_with("runi_"));
        }
        let mut table = TableName::parse_in(text, "")?;
        if self == Self::DuckDb && table.schema.eq_ignore_ascii_case("main") {
            table.schema.clear();
        }
        let is_own = Self::OWN_TABLES
            .iter()
            .any(|own| own.eq_ignore_ascii_case(&table.name));
        (!is_own && (self.has_schemas() || table.schema.is_empty())).then_some(table)
    }

    /// Whether `table=` can have a schema.
    #[must_use]
    pub fn has_schemas(self) -> bool {
        matches!(self, Self::DuckDb | Self::Snowflake)
    }

    /// Whether a column of floats can have NaN and infinity.
    #[must_use]
    pub fn has_all_floats(self) -> bool {
        matches!(self, Self::DuckDb | Self::Snowflake)
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MySql => "MySQL",
            Self::Sqlite => "SQLite",
            Self::DuckDb => "DuckDB",
            Self::Snowflake => "Snowflake",
        })
    }
}

/// The system and the address of a database of MySQL or Snowflake.
pub(super) fn on_server(url: &str) -> Option<(System, String)> {
    let snowflake = SnowflakeUrl::parse(url).map(|url| (System::Snowflake, url.address()));
    snowflake.or_else(|| Some((System::MySql, mysql_database(url)?)))
}

/// The address of a MySQL database, without the user and the settings of the connection. `None` if the URL is not that of such a database, or
/// has a setting that is not about TLS.
fn mysql_database(url: &str) -> Option<String> {
    let rest = url
        .strip_prefix("mysql://")
        .or_else(|| url.strip_prefix("mariadb://"))
        .filter(|rest| !rest.contains('#'))?;
    let (rest, settings) = rest.split_once('?').unwrap_or((rest, ""));
    let is_known = |setting: &str| {
        setting.is_empty() || setting.starts_with("sslmode=") || setting.starts_with("sslrootcert=")
    };
    server_address("mysql", rest, ":3306").filter(|_| settings.split('&').all(is_known))
}

/// The address of a database with `user@server/name`. It has no user, and no port if this is the default one.
pub(super) fn server_address(scheme: &str, text: &str, default_port: &str) -> Option<String> {
    let (server, name) = text
        .split_once('/')
        .filter(|(_, name)| !name.is_empty() && !name.contains('/'))?;
    let server = server
        .rsplit_once('@')
        .map_or(server, |(_, server)| server)
        .to_ascii_lowercase();
    let server = server.strip_suffix(default_port).unwrap_or(&server);
    (!server.is_empty()).then(|| format!("{scheme}://{server}/{name}"))
}

impl Location {
    /// A table of the database file at `path`. `None` if its name is invalid.
    #[must_use]
    pub fn in_file(system: System, path: &str, table: &str) -> Option<Self> {
        // Both systems ignore the case of names, so all spellings have to be the same dataset.
        Some(Self::new(
            format!(
                "{path}/{}",
                system.table(&table.to_ascii_lowercase())?.in_address()
            ),
            Format::Database {
                system,
                connection: None,
            },
        ))
    }

    /// The path of the file, if this is a table in a database file.
    #[must_use]
    pub fn database_file(&self) -> Option<&str> {
        let (file, _) = self.path.rsplit_once('/')?;
        matches!(
            self.format,
            Format::Database {
                connection: None,
                ..
            }
        )
        .then_some(file)
    }
}

impl Format {
    /// Whether this is a table of any database.
    #[must_use]
    pub fn is_database(&self) -> bool {
        matches!(self, Self::Postgres { .. } | Self::Database { .. })
    }
}
