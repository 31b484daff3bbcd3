//! Widens the column types of a table.
//!
//! The protocol has a type widening feature, but many readers do not support it, so all files are
//! rewritten.

use super::DeltaSinkTable;
use super::commit::CommitError;
use super::error::IncompatibleTable;
use super::old_files::{ListedFile, list};
use arrow::datatypes::{Field, FieldRef, Schema};
use deltalake_core::kernel::engine::arrow_conversion::TryIntoKernel;
use deltalake_core::kernel::{StructField, StructType};
use deltalake_core::table::state::DeltaTableState;
use runi_formats::encode::columns::{self, schema_of};
use runi_io::sink::{CONTRACT, SinkSpec};
use runi_io::source::contract_schema;
use runi_io::types::{from_arrow, type_name, widens};
use runi_model::contract::Contract;

/// A table with wider columns.
pub(super) struct WidenedTable {
    pub(super) table: DeltaSinkTable,
    /// The names of these columns.
    pub(super) columns: Vec<String>,
    /// The files to rewrite, one per group.
    pub(super) groups: Vec<Vec<ListedFile>>,
}

impl DeltaSinkTable {
    /// Finds the columns for which the contract has a wider type.
    pub(super) fn widened(
        &self,
        state: &DeltaTableState,
        contract: &Contract,
    ) -> Result<WidenedTable, CommitError> {
        let rejected = CommitError::Rejected;
        let fields = columns::delta_fields(&contract_schema(contract))
            .map_err(|error| rejected(error.to_string()))?;
        let wanted: StructType = schema_of(&fields, &[])
            .as_ref()
            .try_into_kernel()
            .map_err(|error| rejected(runi_io::library_message(&error)))?;

        let columns: Vec<String> = wider(&fields, &state.snapshot().arrow_schema())
            .map(|(field, _)| field.name().clone())
            .collect();
        if let Some(column) = columns
            .iter()
            .find(|column| self.partitioned_by.contains(column))
        {
            return Err(rejected(format!(
                "`{column}` divides the table into partitions, so it keeps its type; write to a \
                 new table"
            )));
        }

        let groups = if columns.is_empty() {
            Vec::new()
        } else {
            list(state).into_iter().map(|file| vec![file]).collect()
        };
        let field = |column: &StructField| match wanted
            .field(column.name())
            .filter(|_| columns.contains(column.name()))
        {
            Some(wider) => StructField {
                data_type: wider.data_type().clone(),
                ..column.clone()
            },
            None => column.clone(),
        };
        let schema = StructType::try_new(state.schema().fields().map(field))
            .map_err(|error| rejected(error.to_string()))?;

        // All files are replaced, and so the columns are, too.
        Ok(WidenedTable {
            table: Self {
                schema,
                keeps_rows: false,
                ..self.clone()
            },
            columns,
            groups,
        })
    }
}

/// The fields that have a wider type than the column of the table.
fn wider<'a>(
    fields: &'a [FieldRef],
    table: &'a Schema,
) -> impl Iterator<Item = (&'a FieldRef, &'a Field)> {
    let columns = fields
        .iter()
        .filter_map(|field| Some((field, table.field_with_name(field.name()).ok()?)));
    columns.filter(|(field, column)| {
        let types = from_arrow(column.data_type()).zip(from_arrow(field.data_type()));
        types.is_some_and(|(from, to)| from != to && widens(&from, &to))
    })
}

/// Rejects a sink with wider types than the table, and suggests `runi table widen`.
pub(super) fn check_types(
    spec: &SinkSpec<'_>,
    fields: &[FieldRef],
    table: &Schema,
) -> Result<(), IncompatibleTable> {
    let contract = spec
        .metadata
        .iter()
        .find(|(key, _)| key == CONTRACT)
        .and_then(|(_, id)| id.split('@').next());
    let Some(contract) = contract else {
        return Ok(());
    };

    let describe = |(field, column): (&FieldRef, &Field)| {
        format!(
            "`{}` is {} in the table, but {} in the sink",
            field.name(),
            type_name(column.data_type()),
            type_name(field.data_type())
        )
    };
    let wider: Vec<String> = wider(fields, table).map(describe).collect();
    if wider.is_empty() {
        return Ok(());
    }

    Err(IncompatibleTable::NarrowerTypes {
        differences: wider,
        path: spec.location.path.clone(),
        contract: contract.to_owned(),
    })
}
