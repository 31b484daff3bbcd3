//! Reads the definitions of existing tables, for generating contracts.

use super::endpoint::TableAddress;
use super::session::{SessionAccess, SqlRelation};
use super::{SqlConnector, spelling};
use runi_io::StorageError;
use runi_io::connector::{DiscoveredDatasets, SchemaDiscovery, TableDefinitions};
use runi_io::dataset::LOAD_COLUMN;
use runi_model::diagnostics::nearest;
use runi_model::ir::{DataLocation, DatabaseSystem, TableName};
use std::collections::BTreeMap;
use std::io;

impl SchemaDiscovery for SqlConnector {
    fn discover(
        &self,
        any: &DataLocation,
        names: &[String],
    ) -> Result<DiscoveredDatasets, StorageError> {
        // Errors name the database, not the placeholder table.
        let mut address = TableAddress::of(any)?;
        address
            .display_name
            .truncate(address.display_name.rfind('/').unwrap_or_default());
        let definitions = self.definitions(&address)?;

        let mut selected = Vec::new();
        for name in names {
            let table = address.system.table(name);
            let Some(table) = table.filter(|table| definitions.contains_key(table)) else {
                let known: Vec<String> = definitions.keys().map(ToString::to_string).collect();
                return Err(StorageError::NoInput {
                    source_name: any.format.connection().unwrap_or(name).to_owned(),
                    pattern: format!("{}/{name}", address.display_name),
                    nearest: nearest(name, &known).map(str::to_owned),
                });
            };
            selected.push(table);
        }

        let sql = definitions
            .iter()
            .filter(|(table, _)| names.is_empty() || selected.contains(table))
            .map(|(_, sql)| sql.as_str())
            .collect();
        Ok(DiscoveredDatasets::Tables(TableDefinitions {
            sql,
            dialect: address.system.name(),
            all_tables: definitions.into_keys().collect(),
        }))
    }
}

impl SqlConnector {
    /// For each table in the database of `address`, the SQL that would create its columns and keys.
    ///
    /// # Errors
    /// When the database cannot be read.
    fn definitions(
        &self,
        address: &TableAddress,
    ) -> Result<BTreeMap<TableName, String>, StorageError> {
        let endpoint = self
            .state
            .existing(address)?
            .ok_or_else(|| address.failed("read")(io::ErrorKind::NotFound.into()))?;
        let mut session = self.state.connect(&endpoint, SessionAccess::Read)?;

        let mut read =
            || {
                let mut found = BTreeMap::new();
                // A scenario could not name the others, which are mostly Runi's own.
                for table in session.tables()?.into_iter().filter(|table| {
                    address.system.table(&table.to_string()).as_ref() == Some(table)
                }) {
                    found.extend(session.describe(&table)?.map(|relation| {
                        (table.clone(), definition(address.system, &table, &relation))
                    }));
                }
                Ok(found)
            };
        read().map_err(address.failed("read"))
    }
}

fn definition(system: DatabaseSystem, table: &TableName, relation: &SqlRelation) -> String {
    let quote = if system == DatabaseSystem::MySql {
        "`"
    } else {
        "\""
    };
    let name = |name: &String| {
        format!(
            "{quote}{}{quote}",
            spelling::plain(system, name).replace(quote, &quote.repeat(2))
        )
    };
    let key = |kind: &str, columns: &[String]| {
        format!(
            "{kind} ({})",
            columns.iter().map(name).collect::<Vec<_>>().join(", ")
        )
    };

    let columns = relation
        .columns
        .iter()
        .filter(|column| column.name != LOAD_COLUMN);
    let mut parts: Vec<String> = columns
        .map(|column| {
            format!(
                "{} {}{}",
                name(&column.name),
                column.declared,
                if column.is_required { " not null" } else { "" }
            )
        })
        .collect();
    parts.extend(
        (!relation.primary_key.is_empty()).then(|| key("primary key", &relation.primary_key)),
    );
    parts.extend(relation.unique.iter().map(|index| key("unique", index)));

    let table: Vec<String> = [&table.schema, &table.name]
        .into_iter()
        .filter(|part| !part.is_empty())
        .map(name)
        .collect();
    format!("create table {} ({});\n", table.join("."), parts.join(", "))
}
