//! Detects the outputs whose hashes and tokens an erasure cannot reproduce.
//!
//! A search hashes the subject's identifiers with today's keys and masks, so it misses the rows that
//! were stored with others. To detect that, each run records the schemes of its output columns.

use super::datasets::{ErasureDatasets, KeyedMask};
use super::flow::{ColumnId, trace};
use super::report::ErasureTargetKind;
use super::targets::ErasureTarget;
use crate::error::EngineError;
use crate::labels::{output_layouts, source_layouts};
use crate::mask::MaskKey;
use crate::run::RunOptions;
use runi_io::dataset::{DatasetLayout, Fingerprint, StoredColumn, hash_scheme};
use runi_io::secret::existing_key;
use runi_model::ir::{NodeId, Pipeline, RowRoute, SinkNode};
use std::collections::{BTreeMap, BTreeSet};

/// [Hash schemes](hash_scheme) by column name.
pub(crate) type ColumnSchemes = BTreeMap<String, BTreeSet<Fingerprint>>;

/// The hash schemes that the columns of each sink get from the sources of a run.
#[derive(Debug, Clone, Default)]
pub(crate) struct InheritedSchemes {
    by_sink: BTreeMap<String, ColumnSchemes>,
}

impl InheritedSchemes {
    /// Follows the columns of the `sources` to the sink columns that copy their values.
    pub(crate) fn trace(pipeline: &Pipeline, sources: &BTreeMap<NodeId, ColumnSchemes>) -> Self {
        // Tracing plans each query again.
        if sources.values().all(BTreeMap::is_empty) {
            return Self::default();
        }

        let ids: Vec<NodeId> = pipeline.sources().map(|(node, _)| node.id).collect();
        let mut positions = 0..ids.len();
        let traced = trace(pipeline, &mut |_| Vec::from_iter(positions.next()));
        let schemes_of = |(at, name): &ColumnId| sources.get(ids.get(*at)?)?.get(name);

        let mut by_sink = BTreeMap::new();
        let sinks = pipeline.sinks.iter();
        for sink in sinks.filter(|sink| sink.route != RowRoute::Invalid) {
            let flows = traced.get(sink.input.index()).into_iter().flatten();
            let copied = flows.filter(|(_, flow)| !flow.is_computed);
            let columns = copied.map(|(name, flow)| {
                let schemes = flow.origins.iter().filter_map(schemes_of).flatten();
                (name.clone(), schemes.copied().collect())
            });
            by_sink.insert(sink.name.clone(), columns.collect());
        }
        Self { by_sink }
    }

    /// Records the schemes of `sink` in the `layout` that it is about to write.
    pub(crate) fn add_to(&self, sink: &SinkNode, layout: &mut DatasetLayout) {
        let Some(columns) = self.by_sink.get(&sink.name) else {
            return;
        };

        for column in &mut layout.columns {
            if let Some(schemes) = columns.get(&column.name) {
                column.inherit_schemes(schemes);
            }
        }
    }
}

/// The hash schemes that columns get from sources that no searched scenario writes, such as the
/// outputs of another herd. The user provides such an identifier in its hashed form.
#[derive(Default)]
pub(super) struct ExternalSchemes {
    by_path: BTreeMap<String, ColumnSchemes>,
}

impl ExternalSchemes {
    pub(super) fn find(
        datasets: &ErasureDatasets<'_>,
        targets: &[ErasureTarget<'_>],
        options: &RunOptions,
    ) -> Self {
        let mut found = Self::default();
        for (at, source) in datasets.all.iter().enumerate() {
            let is_searched = targets.iter().any(|it| it.location == source.location);
            if source.sink.is_some() || !is_searched {
                continue;
            }

            // The search reports the sources that cannot be read.
            let layouts = source_layouts(&source.location, options).unwrap_or_default();
            for column in layouts.iter().flat_map(|layout| &layout.columns) {
                found.add_downstream(datasets, (at, column.name.clone()), &column.hash_schemes());
            }
        }
        found
    }

    fn add_downstream(
        &mut self,
        datasets: &ErasureDatasets<'_>,
        origin: ColumnId,
        schemes: &BTreeSet<Fingerprint>,
    ) {
        if schemes.is_empty() {
            return;
        }

        for (at, name) in datasets.downstream(BTreeSet::from([origin])) {
            if let Some(dataset) = datasets.all.get(at) {
                let columns = self.by_path.entry(dataset.location.path.clone());
                columns
                    .or_default()
                    .entry(name)
                    .or_default()
                    .extend(schemes);
            }
        }
    }

    fn contains(&self, target: &ErasureTarget<'_>, column: &str, scheme: Fingerprint) -> bool {
        let columns = self.by_path.get(&target.location.path);
        let schemes = columns.and_then(|columns| columns.get(column));
        schemes.is_some_and(|schemes| schemes.contains(&scheme))
    }
}

/// The names of the searched columns that may have hashes of a scheme that the search does not
/// apply.
///
/// # Errors
/// If a mask key is missing, or the state of the target cannot be read.
pub(super) fn unmatchable_columns(
    target: &ErasureTarget<'_>,
    external: &ExternalSchemes,
    options: &RunOptions,
) -> Result<BTreeSet<String>, EngineError> {
    let is_searched_output =
        target.report.kind == ErasureTargetKind::Output && target.columns().next().is_some();
    let Some(sink) = target.sink.filter(|_| is_searched_output) else {
        return Ok(BTreeSet::new());
    };
    let layouts = output_layouts(&sink.dataset_location(), options)?;

    let mut names = BTreeSet::new();
    for column in target.columns() {
        let mut unmatched: BTreeSet<Fingerprint> = layouts
            .iter()
            .filter_map(|layout| stored_column(layout, sink, &column.name))
            .flat_map(StoredColumn::hash_schemes)
            .filter(|scheme| !external.contains(target, &column.name, *scheme))
            .collect();
        if unmatched.is_empty() {
            continue;
        }

        for keyed in &column.form.keyed {
            unmatched.remove(&current_scheme(keyed, options)?);
        }
        if !unmatched.is_empty() {
            names.insert(column.name.clone());
        }
    }
    Ok(names)
}

fn current_scheme(keyed: &KeyedMask, options: &RunOptions) -> Result<Fingerprint, EngineError> {
    let key = MaskKey::new(&existing_key(&keyed.key, &options.secrets, &options.root)?);
    let fingerprint = key.fingerprint(keyed.category.as_deref());
    Ok(hash_scheme(&keyed.mask, fingerprint))
}

/// The stored counterpart of the column `name` of a sink, which may have a former name.
fn stored_column<'l>(
    layout: &'l DatasetLayout,
    sink: &SinkNode,
    name: &str,
) -> Option<&'l StoredColumn> {
    let renames = sink.contract.iter().flat_map(|it| &it.contract.renamed);
    let former_names = renames
        .filter(|it| it.to == name)
        .map(|it| it.from.as_str());

    std::iter::once(name)
        .chain(former_names)
        .find_map(|name| layout.column(name))
}
