//! `[env.NAME.datasets]`: where sinks write if they only have a name.

use crate::workspace::toml_reader::TomlReader;
use serde::{Deserialize, Serialize};
use toml::de::DeTable;

/// The default location and format of sinks.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct DatasetDefaults {
    /// The default of `type=`.
    pub connector: Option<String>,
    /// The directory of the datasets, or an address in an object store.
    pub location: Option<String>,
    /// The database in which the datasets are tables.
    pub connection: Option<String>,
    /// The schema of these tables.
    pub schema: Option<String>,
}

/// Reads the section from the table of an environment. `None` if there is none.
pub(super) fn read(
    reader: &mut TomlReader<'_>,
    environment: &DeTable<'_>,
) -> Option<DatasetDefaults> {
    let known = ["type", "location", "connection", "schema"];
    let table = reader.section(environment, "datasets", &known)?;

    let [connector, location, connection, schema] = known.map(|key| {
        reader.parsed(table, key, "a string that is not empty", |text| {
            (!text.trim().is_empty()).then(|| text.to_owned())
        })
    });
    if let Some(value) = table.get("location").filter(|_| connection.is_some()) {
        reader.report_invalid(value, "location", "either `location` or `connection`");
    }

    Some(DatasetDefaults {
        connector,
        location,
        connection,
        schema,
    })
}
