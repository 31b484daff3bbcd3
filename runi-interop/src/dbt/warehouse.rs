//! Where dbt has built its tables, and how a workspace reads them.

use super::DbtDialect;
use super::manifest::CatalogColumn;
use super::project::{DbtProject, DbtResource, text};
use super::report::{ImportRejection, WarehouseTable};
use super::sql::stored_type;
use runi_model::schema::{Column, Schema};
use runi_model::sql::quote_name;
use runi_model::types::DataType;
use std::collections::{BTreeMap, BTreeSet};

/// The name of the connection to a warehouse on a server.
pub const CONNECTION: &str = "warehouse";

impl DbtProject {
    /// The DuckDB file of the warehouse, relative to the project unless the path is absolute.
    pub(super) fn duckdb_file(&self, resource: &DbtResource) -> Option<String> {
        if self.dialect != DbtDialect::DuckDb {
            return None;
        }

        // DuckDB names a database after its file.
        let database = resource.node.database.as_deref()?;
        let has_name = |path: &String| {
            std::path::Path::new(path).file_stem() == Some(database.as_ref())
                && !path.contains(['{', ':', '?'])
        };
        let in_profile = self.target.as_ref().and_then(|target| text(target, "path"));
        let beside = format!("{database}.duckdb");
        in_profile
            .filter(has_name)
            .or_else(|| self.files.exists(&beside).then_some(beside))
    }

    /// The URL of a warehouse on a server, with placeholders for what the profile does not say.
    pub(super) fn connection_url(&self) -> Option<String> {
        let setting = |key: &str, placeholder: &str| {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
            let value = self.target.as_ref().and_then(|target| text(target, key));
            let value = value.filter(|value| value.chars().all(is_plain));
            value.unwrap_or_else(|| placeholder.to_owned())
        };

        let user = setting("user", "user");
        match self.dialect {
            DbtDialect::Postgres => {
                let (host, port) = (setting("host", "localhost"), setting("port", "5432"));
                let database = setting("dbname", &setting("database", "database"));
                Some(format!("postgres://{user}@{host}:{port}/{database}"))
            }
            DbtDialect::Snowflake => {
                let account = setting("account", "account");
                let database = setting("database", "database");
                Some(format!("snowflake://{user}@{account}/{database}"))
            }
            DbtDialect::DuckDb | DbtDialect::BigQuery => None,
        }
    }

    /// The table that dbt has built for a resource, if the catalog has it.
    pub(super) fn warehouse_table(&self, resource: &DbtResource) -> Option<WarehouseTable> {
        let (mut schema, renames) = self
            .catalog_schema(resource, &resource.catalog_columns)
            .ok()?;

        // No decimal has room for all values of an unconstrained `numeric`.
        for (column, stored) in schema.columns.iter_mut().zip(&resource.catalog_columns) {
            if self.dialect == DbtDialect::Postgres && stored.ty.eq_ignore_ascii_case("numeric") {
                column.ty = DataType::Float64;
            }
        }
        let file = self.duckdb_file(resource);

        (!schema.columns.is_empty()).then(|| WarehouseTable {
            file: file.map(|file| self.files.absolute(&file)),
            table: qualified_name(resource),
            schema,
            renames,
        })
    }

    /// Maps the columns of a table. Those of an unknown type are read as text. Also returns the
    /// names in the workspace of those that a connector reads under another one.
    pub(super) fn catalog_schema(
        &self,
        resource: &DbtResource,
        columns: &[CatalogColumn],
    ) -> Result<(Schema, BTreeMap<String, String>), ImportRejection> {
        let mut schema = Schema::default();
        let mut renames = BTreeMap::new();
        let mut names = BTreeSet::new();

        for column in columns {
            let mut name = self.dialect.stored_name(&column.name);
            if !names.insert(name.clone()) {
                return Err(same_name(resource, &name));
            }
            // Snowflake's connector converts the names itself.
            if name != column.name && self.dialect != DbtDialect::Snowflake {
                renames.insert(column.name.clone(), name);
                name = column.name.clone();
            }

            schema.columns.push(Column {
                name,
                ty: stored_type(&column.ty, self.dialect).unwrap_or(DataType::String),
                nullable: true,
            });
        }
        Ok((schema, renames))
    }
}

pub(super) fn same_name(resource: &DbtResource, name: &str) -> ImportRejection {
    let reason = format!("two of its columns are called `{name}`, apart from case; rename one");
    ImportRejection::new(&resource.location, reason)
}

/// The `table=` of a resource's table in the warehouse.
pub(super) fn qualified_name(resource: &DbtResource) -> String {
    let part = |name: &str| {
        if name.contains(['.', '"', '/', '*', '?']) {
            quote_name(name)
        } else {
            name.to_owned()
        }
    };

    let node = &resource.node;
    let parts = node
        .schema
        .as_deref()
        .into_iter()
        .chain([node.table_name()]);
    parts.map(part).collect::<Vec<_>>().join(".")
}
