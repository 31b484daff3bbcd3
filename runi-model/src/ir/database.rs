//! The database systems that the compiler knows, and the addresses of their tables.
//!
//! The path of a table is that of its database, followed by its name: `mysql://host/shop/orders` or
//! `data/shop.db/orders`. So the rules for paths also hold for a database file, and each of its
//! tables is a dataset of its own.

use super::{AdbcUrl, DataLocation, NonFiniteFloats, SnowflakeUrl, StorageFormat, TableName};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Everything that the compiler needs to know about a database system.
pub(super) struct SystemSpec {
    /// The value of `type=`, and the scheme of its addresses.
    name: &'static str,
    /// The product name, for messages.
    title: &'static str,
    endpoint: SystemEndpoint,
    /// Whether `table=` can be qualified with a schema.
    has_schemas: bool,
    pub(super) non_finite_floats: NonFiniteFloats,
    /// See [`DatabaseSystem::is_metered`].
    is_metered: bool,
}

/// How a source or sink names its database.
enum SystemEndpoint {
    /// `path=` names a local file.
    File,
    /// `connection=` has a URL of the form `scheme://user@host:port/database?option=value`.
    Server {
        schemes: &'static [&'static str],
        default_port: u16,
        /// The allowed options. None of them may select another host or database.
        options: &'static [&'static str],
    },
    /// `connection=` has a URL that this function validates and converts to a canonical address.
    CustomUrl(fn(&str) -> Option<String>),
}

/// Derives the enum and its lookups from one table, so that they cannot disagree.
macro_rules! systems {
    ($($variant:ident => $spec:expr,)*) => {
        /// A database system other than PostgreSQL.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "lowercase")]
        #[non_exhaustive]
        pub enum DatabaseSystem {
            $($variant,)*
        }

        impl DatabaseSystem {
            /// Every system, in the order of the table.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            pub(super) fn spec(self) -> SystemSpec {
                match self {
                    $(Self::$variant => $spec,)*
                }
            }
        }
    };
}

systems! {
    MySql => SystemSpec {
        name: "mysql",
        title: "MySQL",
        endpoint: SystemEndpoint::Server {
            schemes: &["mysql", "mariadb"],
            default_port: 3306,
            options: &["sslmode", "sslrootcert"],
        },
        has_schemas: false,
        non_finite_floats: NonFiniteFloats::Nowhere,
        is_metered: false,
    },
    Sqlite => SystemSpec {
        name: "sqlite",
        title: "SQLite",
        endpoint: SystemEndpoint::File,
        has_schemas: false,
        non_finite_floats: NonFiniteFloats::Nowhere,
        is_metered: false,
    },
    DuckDb => SystemSpec {
        name: "duckdb",
        title: "DuckDB",
        endpoint: SystemEndpoint::File,
        has_schemas: true,
        non_finite_floats: NonFiniteFloats::Anywhere,
        is_metered: false,
    },
    Snowflake => SystemSpec {
        name: "snowflake",
        title: "Snowflake",
        endpoint: SystemEndpoint::CustomUrl(|url| Some(SnowflakeUrl::parse(url)?.address())),
        has_schemas: true,
        non_finite_floats: NonFiniteFloats::TopLevel,
        is_metered: true,
    },
    Adbc => SystemSpec {
        name: "adbc",
        title: "ADBC",
        endpoint: SystemEndpoint::CustomUrl(|url| Some(AdbcUrl::parse(url)?.address())),
        has_schemas: true,
        non_finite_floats: NonFiniteFloats::Anywhere,
        is_metered: false,
    },
}

impl DatabaseSystem {
    /// Runi's internal tables.
    const OWN_TABLES: [&str; 3] = ["runi_datasets", "runi_rows", "runi_trial"];

    /// The value of `type=`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.spec().name
    }

    /// Reads the value of `type=`.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|system| system.name() == name)
    }

    /// The system whose canonical addresses have this scheme.
    #[must_use]
    pub fn of_scheme(scheme: &str) -> Option<Self> {
        Self::parse(scheme.split_once('+').map_or(scheme, |(name, _)| name))
    }

    /// Detects the system from the first bytes of a database file.
    #[must_use]
    pub fn of_file(start: &[u8]) -> Option<Self> {
        if start.starts_with(b"SQLite format 3\0") {
            return Some(Self::Sqlite);
        }
        // The version of the format follows as a binary number, which no text file has.
        matches!(start.get(8..16), Some([b'D', b'U', b'C', b'K', _, _, 0, 0]))
            .then_some(Self::DuckDb)
    }

    /// Parses the value of `table=`, omitting DuckDB's default schema. Returns `None` if the name
    /// is invalid or reserved for Runi.
    #[must_use]
    pub fn table(self, text: &str) -> Option<TableName> {
        if self == Self::Snowflake {
            // All spellings have to be the same dataset. The names of Runi's temporary tables end
            // with a number.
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
        self.spec().has_schemas
    }

    /// Whether any query resumes a warehouse that is billed while it runs, so that Runi must not
    /// poll it.
    #[must_use]
    pub fn is_metered(self) -> bool {
        self.spec().is_metered
    }

    /// Whether Runi reaches the system through an ADBC driver that the user has installed.
    #[must_use]
    pub fn needs_driver(self) -> bool {
        matches!(self, Self::Snowflake | Self::Adbc)
    }

    /// Whether a database is a local file, rather than the target of a connection.
    #[must_use]
    pub fn is_embedded(self) -> bool {
        matches!(self.spec().endpoint, SystemEndpoint::File)
    }

    /// The system that a valid connection URL belongs to.
    #[must_use]
    pub fn of_url(url: &str) -> Option<Self> {
        on_server(url).map(|(system, _)| system)
    }

    /// The canonical address of a database, without the user and the options. `None` if `url` is
    /// not a valid URL for this system.
    fn address(self, url: &str) -> Option<String> {
        let (schemes, default_port, options) = match self.spec().endpoint {
            SystemEndpoint::File => return None,
            SystemEndpoint::CustomUrl(address) => return address(url),
            SystemEndpoint::Server {
                schemes,
                default_port,
                options,
            } => (schemes, default_port, options),
        };

        let (scheme, rest) = url.split_once("://")?;
        let (server, query) = rest.split_once('?').unwrap_or((rest, ""));
        let is_allowed = |pair: &str| match pair.split_once('=') {
            Some((name, _)) => options.contains(&name),
            None => pair.is_empty(),
        };
        if !schemes.contains(&scheme) || rest.contains('#') || !query.split('&').all(is_allowed) {
            return None;
        }

        server_address(self.name(), server, &format!(":{default_port}"))
    }
}

impl fmt::Display for DatabaseSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.spec().title)
    }
}

/// The system and the canonical address of the database at a connection URL.
pub(super) fn on_server(url: &str) -> Option<(DatabaseSystem, String)> {
    DatabaseSystem::ALL
        .iter()
        .find_map(|system| Some((*system, system.address(url)?)))
}

/// The canonical address for `user@server/name`, without the user and the default port.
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

impl DataLocation {
    /// A table of the database file at `path`. `None` if its name is invalid.
    #[must_use]
    pub fn in_file(system: DatabaseSystem, path: &str, table: &str) -> Option<Self> {
        // Both systems ignore the case of names, so all spellings have to be the same dataset.
        Some(Self::new(
            format!(
                "{path}/{}",
                system.table(&table.to_ascii_lowercase())?.in_address()
            ),
            StorageFormat::Database {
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
            StorageFormat::Database {
                connection: None,
                ..
            }
        )
        .then_some(file)
    }
}
