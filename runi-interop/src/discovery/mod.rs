//! Imports contracts from the tables or topics of a connection, through its connector's
//! [`SchemaDiscovery`](runi_io::connector::SchemaDiscovery).

mod topic;

use crate::check::remove_invalid_parts;
use crate::import::arrow::from_schema;
use crate::import::{ImportFormat, ImportInput, ImportOptions, import, key, select_contracts};
use crate::{ImportError, ImportedContracts, table_contracts};
use runi_io::connector::{Connectors, DiscoveredDatasets, TableDefinitions, TableSchema};
use runi_io::{ErrorCategory, StorageError};
use runi_model::ir::{DataLocation, MessageFormat, TableName};
use std::collections::BTreeMap;

/// Why no contracts can be imported from a connection, or from one of its topics.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// The connector lacks the trait. This holds its `type=`.
    #[error("the connector for `{0}` cannot discover schemas")]
    Unsupported(String),
    #[error("the database `{0}` has no tables that you may read")]
    NoTables(String),
    #[error("`{0}` is not a valid topic name")]
    InvalidTopic(String),
    #[error("it has neither a schema in a registry nor JSON objects")]
    NoSchema,
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Import(#[from] ImportError),
}

/// The result of [`import_connection`].
#[derive(Debug)]
pub enum DiscoveredContracts {
    Tables(TableContracts),
    /// Each topic by name, with its contract or the reason why it has none.
    Topics(Vec<(String, Result<TopicContract, DiscoveryError>)>),
}

/// The contracts of the selected tables of a database.
#[derive(Debug)]
pub struct TableContracts {
    pub imported: ImportedContracts,
    /// The contract name of every table, including those that were not selected.
    pub names: BTreeMap<TableName, String>,
}

/// The contract of a topic, which is named after it.
#[derive(Debug)]
pub struct TopicContract {
    pub imported: ImportedContracts,
    pub format: MessageFormat,
}

/// Imports the datasets that `names` selects, or all of them if it is empty. `any` is any location
/// in the database or cluster, and `display_name` names it in messages.
///
/// # Errors
/// When the connector cannot discover schemas, the server cannot be read, or the definitions of
/// the tables cannot be imported.
pub fn import_connection(
    connectors: &Connectors,
    any: &DataLocation,
    display_name: &str,
    names: &[String],
    options: &ImportOptions,
) -> Result<DiscoveredContracts, DiscoveryError> {
    let discovery = connectors
        .get(any)?
        .discovery()
        .ok_or_else(|| DiscoveryError::Unsupported(any.format.name().to_owned()))?;

    let topics = match discovery.discover(any, names)? {
        DiscoveredDatasets::Tables(definitions) => {
            return import_tables(&definitions, display_name, options)
                .map(DiscoveredContracts::Tables);
        }
        DiscoveredDatasets::Schemas {
            selected,
            all_tables,
        } => {
            return import_schemas(selected, &all_tables, display_name, options)
                .map(DiscoveredContracts::Tables);
        }
        DiscoveredDatasets::Topics(topics) => topics,
    };

    let mut contracts = Vec::new();
    for name in topics {
        match topic::import_topic(discovery, any, &name, options) {
            // The remaining topics would fail too, each after its own timeout.
            Err(DiscoveryError::Storage(error)) if error.category() != ErrorCategory::Data => {
                return Err(error.into());
            }
            contract => contracts.push((name, contract)),
        }
    }
    Ok(DiscoveredContracts::Topics(contracts))
}

fn import_tables(
    definitions: &TableDefinitions,
    display_name: &str,
    options: &ImportOptions,
) -> Result<TableContracts, DiscoveryError> {
    let names = contract_names(&definitions.all_tables, display_name)?;
    let qualified = names
        .iter()
        .map(|(table, name)| (with_default_schema(table), name.clone()));
    let options = ImportOptions {
        dialect: Some(definitions.dialect.to_owned()),
        tables: qualified.collect(),
        ..options.clone()
    };

    let input = ImportInput {
        name: display_name,
        bytes: definitions.sql.as_bytes(),
        path: None,
        options: &options,
    };
    let imported = import(ImportFormat::Sql, &input)?;
    Ok(TableContracts { imported, names })
}

fn import_schemas(
    selected: Vec<TableSchema>,
    all_tables: &[TableName],
    display_name: &str,
    options: &ImportOptions,
) -> Result<TableContracts, DiscoveryError> {
    let names = contract_names(all_tables, display_name)?;

    let mut imported = ImportedContracts::default();
    for table in selected {
        let (mut contract, losses) = from_schema(&table.schema);
        contract.name = names.get(&table.table).cloned().unwrap_or_default();
        imported.losses.extend(losses.into_iter().map(|mut loss| {
            loss.at = if loss.at.is_empty() {
                contract.name.clone()
            } else {
                format!("{}.{}", contract.name, loss.at)
            };
            loss
        }));

        if !table.primary_key.is_empty() {
            contract.keys.push(key(table.primary_key, true));
        }
        imported.contracts.push(contract);
    }

    let input = ImportInput {
        name: display_name,
        bytes: &[],
        path: None,
        options,
    };
    let imported = remove_invalid_parts(select_contracts("adbc", imported, options)?, &input)?;
    Ok(TableContracts { imported, names })
}

fn contract_names(
    tables: &[TableName],
    display_name: &str,
) -> Result<BTreeMap<TableName, String>, DiscoveryError> {
    if tables.is_empty() {
        return Err(DiscoveryError::NoTables(display_name.to_owned()));
    }

    let qualified: Vec<TableName> = tables.iter().map(with_default_schema).collect();
    let names = table_contracts(&qualified);
    let named = |(table, qualified): (&TableName, &TableName)| {
        Some((table.clone(), names.get(qualified)?.clone()))
    };
    Ok(tables.iter().zip(&qualified).filter_map(named).collect())
}

/// The SQL importer puts a table without a schema into `public`.
fn with_default_schema(table: &TableName) -> TableName {
    let mut table = table.clone();
    if table.schema.is_empty() {
        "public".clone_into(&mut table.schema);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_io::connector::{Connector, SchemaDiscovery};
    use std::sync::Arc;

    #[derive(Debug)]
    struct OneTable;

    impl SchemaDiscovery for OneTable {
        fn discover(
            &self,
            _: &DataLocation,
            _: &[String],
        ) -> Result<DiscoveredDatasets, StorageError> {
            Ok(DiscoveredDatasets::Tables(TableDefinitions {
                sql: "create table orders (id bigint not null);".to_owned(),
                dialect: "mysql",
                all_tables: vec![TableName {
                    schema: String::new(),
                    name: "orders".to_owned(),
                }],
            }))
        }
    }

    fn import_from(connector: Connector) -> Result<DiscoveredContracts, DiscoveryError> {
        let any = DataLocation::in_connection("mysql://host/shop", "shop").unwrap();
        let connectors = Connectors::default().with(connector);
        import_connection(&connectors, &any, "shop", &[], &ImportOptions::default())
    }

    #[test]
    fn any_connector_with_the_trait_yields_contracts() {
        let connector = Connector::new("custom", |_| true).with_discovery(Arc::new(OneTable));
        let DiscoveredContracts::Tables(tables) = import_from(connector).unwrap() else {
            panic!("expected tables");
        };

        assert_eq!(tables.imported.contracts[0].name, "Orders");
        assert_eq!(Vec::from_iter(tables.names.into_values()), ["Orders"]);
    }

    #[test]
    fn a_connector_without_the_trait_is_an_error() {
        let error = import_from(Connector::new("custom", |_| true)).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the connector for `mysql` cannot discover schemas"
        );
    }
}
