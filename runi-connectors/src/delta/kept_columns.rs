//! Lets the rows that a merge updates keep their values in the columns that it omits, as with SQL's
//! `MERGE … UPDATE SET`.

use super::error::IncompatibleTable;
use super::history::arrow_fields;
use super::old_files::OldFile;
use super::row_writer::new_files;
use super::sink::StagedTable;
use crate::common::data_files::DataFiles;
use arrow::array::AsArray;
use arrow::datatypes::FieldRef;
use buoyant_kernel::table_configuration::TableConfiguration;
use runi_io::{StorageError, temp};
use runi_model::sql::quote_name;

const CONTEXT: &str = "cannot keep the stored values of a column";

impl StagedTable {
    /// Rewrites the new files with the [kept columns](super::DeltaSinkTable::kept_columns) of the
    /// matched rows in `old`. They are null in inserted rows.
    pub(super) fn keep_columns(
        &mut self,
        config: Option<&TableConfiguration>,
        old: &[OldFile],
    ) -> Result<(), StorageError> {
        let table = &self.table;
        let Some(id) = self.files.first().map(|file| file.id) else {
            return Ok(());
        };
        if table.kept_columns.is_empty() || old.is_empty() {
            return Ok(());
        }

        let rejected =
            |error: IncompatibleTable| StorageError::sink(&table.sink, error.to_string());
        let fields = arrow_fields(&table.schema_after(config).map_err(rejected)?)?;
        let sql = update_query(&fields, table.mode.key(), &table.kept_columns);
        let indices = Vec::from_iter(0..fields.len());

        let staging = &mut self.staging;
        let mut files = DataFiles::new(
            &table.sink,
            &table.path,
            fields.clone(),
            &table.partitioned_by,
            table.encoding(),
        );
        table.query(&sql, &fields, old, &self.files, &mut |batch| {
            table.check_interrupt()?;
            if batch.column(indices.len()).as_boolean().true_count() > 0 {
                let columns = table.kept_columns.clone();
                return Err(rejected(IncompatibleTable::AmbiguousMatch(columns)));
            }

            let rows = batch.project(&indices);
            files.write(&rows.map_err(StorageError::context(CONTEXT))?, staging)
        })?;

        // The ID in the names of the files identifies their load.
        let updated = new_files(files.finish(staging)?, id);
        for file in std::mem::replace(&mut self.files, updated) {
            temp::remove(&file.staged)?;
        }

        // It lacks the kept values.
        self.checksum = None;
        Ok(())
    }
}

/// Returns the rows of `new`, with the `kept` columns of the row of `old` that has the same key. An
/// additional last column says whether there are several such rows. Unlike a join, a window can
/// spill to disk.
fn update_query(fields: &[FieldRef], key: &[String], kept: &[String]) -> String {
    let key: Vec<String> = key.iter().map(|name| quote_name(name)).collect();
    let (key_list, has_key) = (key.join(", "), key.join(" is not null and "));
    let window = format!("over (partition by {key_list} order by \"$rank\")");

    let (mut names, mut stored, mut result) = (Vec::new(), Vec::new(), Vec::new());
    for (index, field) in fields.iter().enumerate() {
        let name = quote_name(field.name());
        if kept.contains(field.name()) {
            stored.push(format!("lag({name}) {window} as \"$kept{index}\""));
            result.push(format!("\"$kept{index}\""));
        } else {
            result.push(name.clone());
        }
        names.push(name);
    }

    let (all, stored, result) = (names.join(", "), stored.join(", "), result.join(", "));
    format!(
        "with candidates as (
  select {all}, 0 as \"$rank\" from old where {has_key} is not null
  union all select {all}, 1 from new
), paired as (
  select *, lag(\"$rank\", 2) {window} as \"$second\", {stored} from candidates
)
select {result}, coalesce(\"$second\" = 0, false) as \"$is_ambiguous\" from paired
where \"$rank\" = 1 order by {key_list}"
    )
}
