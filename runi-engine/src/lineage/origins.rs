//! The external fields from which the output columns of a run get their values.
//!
//! A dataset keeps rows after its scenario has changed, so the current code does not say what a column
//! contains. Each load therefore adds its [origins](runi_io::dataset::StoredColumn::origins) to the
//! state, and downstream loads inherit them.

use runi_io::dataset::DatasetLayout;
use runi_model::contract::{Contract, Mask};
use runi_model::ir::{ColumnLineage, Pipeline, SinkNode};
use runi_model::sql::{ColumnRef, Influence};
use std::collections::{BTreeMap, BTreeSet};

/// Origins by column name.
pub(crate) type ColumnOrigins = BTreeMap<String, BTreeSet<String>>;

/// The origin of the values that an external source has in a field.
pub(crate) fn field_origin(contract: &Contract, field: &str) -> String {
    format!("{}.{field}", contract.name)
}

/// The fields that a field references. They count as origins, so that the stored rows stay linked to
/// them after the `@references` is gone.
pub(crate) fn referenced_origins<'a>(
    contract: &'a Contract,
    field: &'a str,
) -> impl Iterator<Item = String> {
    let references = contract.references.iter();
    references
        .filter(move |reference| reference.column == field)
        .map(|reference| format!("{}.{}", reference.contract, reference.target))
}

/// The contract name and the field name of a [`field_origin`].
pub(crate) fn split_origin(origin: &str) -> (&str, &str) {
    origin.split_once('.').unwrap_or(("", origin))
}

/// The source columns whose values can reach an output column.
pub(crate) fn value_inputs(lineage: &ColumnLineage) -> impl Iterator<Item = &ColumnRef> {
    let is_erased = lineage.mask.as_ref().is_some_and(Mask::erases_value);
    let inputs = lineage.from.iter();
    inputs
        .filter(move |(_, influence)| !is_erased && *influence != Influence::Count)
        .map(|(input, _)| input)
}

/// The origins of the columns of each sink.
#[derive(Debug, Clone, Default)]
pub(crate) struct SinkOrigins {
    by_sink: BTreeMap<String, ColumnOrigins>,
}

impl SinkOrigins {
    /// Follows the compiled lineage. `sources` has the origins of each source, by its name.
    pub(crate) fn trace(pipeline: &Pipeline, sources: &BTreeMap<&str, ColumnOrigins>) -> Self {
        let origins_of = |lineage: &ColumnLineage| {
            let origins = value_inputs(lineage)
                .filter_map(|input| sources.get(input.view.as_str())?.get(&input.column));
            (lineage.column.clone(), origins.flatten().cloned().collect())
        };

        let by_sink = pipeline.lineage.iter().map(|lineage| {
            let columns = lineage.columns.iter().map(origins_of);
            (lineage.sink.clone(), columns.collect())
        });
        Self {
            by_sink: by_sink.collect(),
        }
    }

    /// Records the origins of `sink` in the `layout` that it is about to write.
    pub(crate) fn add_to(&self, sink: &SinkNode, layout: &mut DatasetLayout) {
        let Some(columns) = self.by_sink.get(&sink.name) else {
            return;
        };

        for column in &mut layout.columns {
            column.origins = columns.get(&column.name).cloned().unwrap_or_default();

            let is_erased = column.mask.as_ref().is_some_and(Mask::erases_value);
            if let Some(binding) = sink.contract.as_ref().filter(|_| !is_erased) {
                let referenced = referenced_origins(&binding.contract, &column.name);
                column.origins.extend(referenced);
            }
        }
    }
}
