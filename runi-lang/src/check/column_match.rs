//! Matches a reader's fields with the columns that another scenario writes or reads.

use super::api::EndpointFacts;
use super::labeled::LabeledColumn;
use runi_model::contract::{Contract, Field};
use runi_model::ir::SourceColumnMatch;

/// The fields of a source's contract that may contain the values of a sink's column.
pub(super) fn fields_read<'c>(
    sink: &EndpointFacts,
    column: &LabeledColumn,
    source: &EndpointFacts,
    contract: &'c Contract,
) -> Vec<&'c Field> {
    SourceColumnMatch::of(sink.format, source.format).fields(
        &column.name,
        column.position,
        contract,
    )
}
