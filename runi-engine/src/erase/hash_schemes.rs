//! Detects the outputs whose hashes and tokens an erasure cannot reproduce.
//!
//! A search hashes the subject's identifiers with today's keys and masks, so it misses the rows that
//! were stored with others. To detect that, each run records the schemes of its output columns.

use super::datasets::ErasureDatasets;
use super::flow::{ColumnId, trace};
use super::matcher::MatchObservations;
use super::report::ErasureTargetKind;
use super::stores::ErasureStore;
use super::targets::{ErasureTarget, SearchedColumn};
use crate::error::EngineError;
use crate::labels::{output_layouts, source_layouts};
use crate::mask::MaskKey;
use crate::run::RunOptions;
use chrono::{DateTime, Utc};
use runi_io::dataset::{DatasetLayout, HashScheme, StoredColumn};
use runi_io::secret::existing_key;
use runi_model::diagnostics::quoted_list;
use runi_model::ir::{NodeId, Pipeline, RowRoute, SinkNode};
use runi_model::text::shell_word;
use std::collections::{BTreeMap, BTreeSet};

/// Hash schemes by column name.
pub(crate) type ColumnSchemes = BTreeMap<String, BTreeSet<HashScheme>>;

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
                column.set_input_schemes(schemes);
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
        schemes: &BTreeSet<HashScheme>,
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

    fn of(&self, target: &ErasureTarget<'_>, column: &str) -> BTreeSet<HashScheme> {
        let columns = self.by_path.get(&target.location.path);
        let schemes = columns.and_then(|columns| columns.get(column));
        schemes.cloned().unwrap_or_default()
    }
}

/// Explains why an output may have hashes of the subject that the search cannot match.
///
/// # Errors
/// If a mask key is missing, or the target or its state cannot be read.
pub(super) fn describe_unmatchable(
    target: &ErasureTarget<'_>,
    observations: &MatchObservations,
    external: &ExternalSchemes,
    options: &RunOptions,
) -> Result<Option<String>, EngineError> {
    let is_searched_output =
        target.report.kind == ErasureTargetKind::Output && target.columns().next().is_some();
    let Some(sink) = target.sink.filter(|_| is_searched_output) else {
        return Ok(None);
    };

    let stored = output_layouts(&sink.dataset_location(), options)?;
    let is_hashed = target.columns().any(|it| !it.form.keyed.is_empty());
    let needs_state = is_hashed && observations.is_populated && !target.location.only_appends();
    if needs_state && stored.recorded.is_empty() {
        let problem = "its state is missing or damaged, so the key of its hashes is unknown; \
             restore the state, or remove the person from the sources, and reload this output with \
             `--full-refresh`";
        return Ok(Some(problem.to_owned()));
    }

    let (mut unmatchable, mut rehashed_at) = (BTreeSet::new(), None);
    for column in target.columns() {
        let find = |layout| stored_column(layout, sink, &column.name);
        let recorded = stored.recorded.iter().filter_map(find);
        rehashed_at = rehashed_at.max(recorded.filter_map(|it| it.rehashed_at).max());

        let of_rows = stored.of_rows.iter().filter_map(find);
        let schemes: BTreeSet<_> = of_rows.flat_map(StoredColumn::hash_schemes).collect();
        let inputs = external.of(target, &column.name);
        if !schemes.is_empty() && !schemes.is_subset(&searched_schemes(column, inputs, options)?) {
            unmatchable.insert(column.name.clone());
        }
    }

    if !unmatchable.is_empty() {
        return Ok(Some(format!(
            "some values of {} may have been hashed with another mask key or mask, and cannot be \
             matched; erase again with that key and mask, or remove the person from the sources, \
             and reload this output and its upstream outputs with `--full-refresh`",
            quoted_list(&Vec::from_iter(unmatchable))
        )));
    }
    match rehashed_at {
        Some(time) => describe_old_versions(target, time, options),
        None => Ok(None),
    }
}

/// Names a table with data files that predate the load that replaced its hashes.
fn describe_old_versions(
    target: &ErasureTarget<'_>,
    rehashed_at: DateTime<Utc>,
    options: &RunOptions,
) -> Result<Option<String>, EngineError> {
    for store in ErasureStore::all(target, options)? {
        // The names of data files only have milliseconds.
        let oldest = store.oldest_data_file()?;
        if oldest.is_some_and(|time| time.timestamp_millis() < rehashed_at.timestamp_millis()) {
            return Ok(Some(format!(
                "earlier versions may have the person's hashes from another mask key or mask; \
                 `runi table vacuum {} --keep 0s` shows how to delete those versions; if one of \
                 them was restored, reload the table first",
                shell_word(store.path())
            )));
        }
    }
    Ok(None)
}

/// The schemes that the search can match: each prefix of the column's masks, applied to unmasked
/// values or to the `inputs` of external sources.
fn searched_schemes(
    column: &SearchedColumn,
    inputs: BTreeSet<HashScheme>,
    options: &RunOptions,
) -> Result<BTreeSet<HashScheme>, EngineError> {
    let mut current: Vec<Option<HashScheme>> = inputs.iter().copied().map(Some).collect();
    current.push(None);

    let mut searched = inputs;
    for keyed in &column.form.keyed {
        let key = MaskKey::new(&existing_key(&keyed.key, &options.secrets, &options.root)?);
        let key = key.fingerprint(keyed.category.as_deref());

        for scheme in &mut current {
            *scheme = Some(HashScheme::new(*scheme, &keyed.mask, key));
        }
        searched.extend(current.iter().flatten());
    }
    Ok(searched)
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
