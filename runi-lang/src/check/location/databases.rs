//! The arguments for tables in every [`DatabaseSystem`].

use super::arguments::EndpointArguments;
use super::{EndpointArgument, EndpointKind, SinkMode};
use crate::check::interval::any_interval_glob;
use runi_model::glob::is_glob;
use runi_model::ir::{DataLocation, DatabaseSystem, POSTGRES, StorageFormat, scheme};

impl EndpointArguments<'_, '_> {
    /// `table=` of the database of `connection=`, or of the file at `path=`.
    pub(super) fn table_of(&mut self, system: DatabaseSystem) -> Option<DataLocation> {
        if system == DatabaseSystem::Adbc && self.kind == EndpointKind::Sink {
            let help = "write to `type=snowflake`, `postgres`, `mysql` or `delta`";
            self.report_at("type", "a sink cannot write `type=adbc`".to_owned(), help);
            return None;
        }

        let table = self.required("table", "name the table: `table=orders`")?;
        if system.table(&table.text).is_none() {
            let help = if system.has_schemas() {
                "write `name` or `schema.name`"
            } else {
                "write the name without a schema"
            };
            let help = format!(
                "{help}; a name with a dot needs double quotes, and Runi's own tables start with \
                 `runi_`"
            );
            self.report(
                table.span,
                format!("`{}` is not a valid table name", table.text),
                &help,
            );
            return None;
        }

        self.check_fixed(&table)?;
        if !system.is_embedded() {
            return self.database_table();
        }

        let path = self.required(
            "path",
            "name the file of the database: `path=\"data/shop.db\"`",
        )?;
        if scheme(&path.text).is_some() {
            self.report(
                path.span,
                format!("a {system} file must be on the local disk"),
                "write a path instead of the address",
            );
            return None;
        }

        self.check_fixed(&path)?;
        DataLocation::in_file(system, &self.check_path(path)?, &table.text)
    }

    /// Reports a value that stands for several files or tables.
    fn check_fixed(&mut self, value: &EndpointArgument) -> Option<()> {
        if !is_glob(&any_interval_glob(&value.text)) {
            return Some(());
        }
        let help = "remove the pattern or the interval; with `mode=append`, one table has the \
             rows of all intervals";
        self.report(
            value.span.clone(),
            format!("`{}` must name one file or table", value.text),
            help,
        );
        None
    }

    /// Reports a connection whose database system differs from `type=`.
    pub(super) fn check_system(&mut self, connection: &EndpointArgument, url: &str) -> Option<()> {
        let found = DatabaseSystem::of_url(url).map_or(POSTGRES, DatabaseSystem::name);
        let ty = self.values.get("type")?.text.clone();
        if ty == found {
            return Some(());
        }
        let message = format!(
            "the connection `{}` does not point to a `{ty}` database",
            connection.text
        );
        self.report(
            connection.span.clone(),
            message,
            &format!("write `type={found}`, or name another connection"),
        );
        None
    }

    /// Reports a write mode that the database system does not support.
    pub(super) fn check_database_mode(&mut self, format: &StorageFormat, mode: SinkMode) {
        if let (StorageFormat::Database { system, .. }, SinkMode::History, Some(value)) =
            (format, mode, self.values.get("mode"))
        {
            let help = "write `mode=merge` to keep the last version of each row, or use \
                 `type=delta` or `type=postgres`";
            self.report(
                value.span.clone(),
                format!("`mode=history` is not available for {system}"),
                help,
            );
        }
    }
}
