//! Matches a reader's fields with the columns that another scenario writes or reads.

use super::api::EndpointFacts;
use super::labeled::LabeledColumn;
use runi_model::contract::{Contract, Field};
use runi_model::ir::RecordFormat;

/// How the columns of a source are matched with those of the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SourceColumnMatch {
    ByName,
    /// The format has no names, and both sides split a line into the same cells.
    ByPosition,
    /// They cannot be matched: each column may contain any value.
    Unknown,
}

impl SourceColumnMatch {
    pub(super) fn of(written: RecordFormat, read: RecordFormat) -> Self {
        match (written, read) {
            (RecordFormat::Csv { header: false, .. }, _) if written == read => Self::ByPosition,
            (RecordFormat::Shaped(layout), _) if written == read && !layout.has_names => {
                Self::ByPosition
            }
            // The files of a Delta table are Parquet files with the same columns.
            (RecordFormat::Delta, RecordFormat::Parquet)
            | (RecordFormat::Parquet, RecordFormat::Delta) => Self::ByName,
            _ if written == read => Self::ByName,
            _ => Self::Unknown,
        }
    }

    /// The fields of the reader's contract that may contain the column's values.
    pub(super) fn fields<'c>(
        self,
        column: &LabeledColumn,
        contract: &'c Contract,
    ) -> Vec<&'c Field> {
        match (self, column.position) {
            (Self::ByName, _) => {
                let new_names = contract
                    .renamed
                    .iter()
                    .filter(|renamed| renamed.from == column.name)
                    .map(|renamed| &renamed.to);
                std::iter::once(&column.name)
                    .chain(new_names)
                    .filter_map(|name| contract.field(name))
                    .collect()
            }
            (Self::ByPosition, Some(position)) => {
                contract.fields.get(position).into_iter().collect()
            }
            (Self::ByPosition, None) | (Self::Unknown, _) => contract.fields.iter().collect(),
        }
    }
}

/// The fields of a source's contract that may contain the values of a sink's column.
pub(super) fn fields_read<'c>(
    sink: &EndpointFacts,
    column: &LabeledColumn,
    source: &EndpointFacts,
    contract: &'c Contract,
) -> Vec<&'c Field> {
    SourceColumnMatch::of(sink.format, source.format).fields(column, contract)
}
