//! The definitions of existing tables, from which contracts can be made.

use super::session::{LOAD, SessionAccess, SqlRelation};
use super::site::TableAddress;
use super::{SqlConnector, spelling};
use runi_io::StorageError;
use runi_model::ir::{DataLocation, DatabaseSystem, TableName};
use std::collections::BTreeMap;
use std::io;

impl SqlConnector {
    /// For each table in the database of `any`, the SQL that would create its columns and keys. The
    /// table of `any` need not exist.
    ///
    /// # Errors
    /// When the database cannot be read.
    pub fn definitions(
        &self,
        any: &DataLocation,
    ) -> Result<BTreeMap<TableName, String>, StorageError> {
        let mut address = TableAddress::of(any)?;
        address
            .shown
            .truncate(address.shown.rfind('/').unwrap_or_default());
        let site = self
            .state
            .existing(&address)?
            .ok_or_else(|| address.failed("read")(io::ErrorKind::NotFound.into()))?;
        let mut session = self.state.connect(&site, SessionAccess::Read)?;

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

    let columns = relation.columns.iter().filter(|column| column.name != LOAD);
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
