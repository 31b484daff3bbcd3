//! Detects the outputs and quarantines whose hashes and tokens an erasure cannot reproduce.
//!
//! A search hashes the subject's identifiers with today's keys and masks, so it misses the rows that
//! were stored with others. To detect that, each run records the schemes of its output columns
//! in their dataset's state, and those of each quarantined record in that record.

use super::datasets::ErasureDatasets;
use super::matcher::MatchObservations;
use super::report::ErasureTargetKind;
use super::stores::{ErasureStore, predates};
use super::targets::{ErasureTarget, SearchLayout, SearchedColumn, current_name};
use crate::error::EngineError;
use crate::labels::{Lookup, output_layouts, source_layouts};
use crate::lineage::{ColumnId, ColumnSchemes};
use crate::mask::MaskKey;
use crate::mask::keys::stored_key;
use crate::run::RunOptions;
use chrono::{DateTime, Utc};
use runi_io::dataset::HashScheme;
use runi_model::diagnostics::quoted_list;
use runi_model::ir::SinkNode;
use runi_model::text::shell_word;
use std::collections::{BTreeMap, BTreeSet};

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

    fn all(&self) -> BTreeSet<HashScheme> {
        let columns = self.by_path.values().flat_map(BTreeMap::values);
        columns.flatten().copied().collect()
    }
}

/// Explains why a target may have hashes of the subject that the search cannot match.
///
/// # Errors
/// If a mask key is missing, or the target or its state cannot be read.
pub(super) fn describe_unmatchable(
    target: &ErasureTarget<'_>,
    observations: &MatchObservations,
    external: &ExternalSchemes,
    options: &RunOptions,
) -> Result<Option<String>, EngineError> {
    match (target.report.kind, target.sink) {
        (ErasureTargetKind::Output, Some(sink)) => {
            describe_output(target, sink, observations, external, options)
        }
        (ErasureTargetKind::Quarantine, _) => {
            describe_quarantine(target, observations, external, options)
        }
        _ => Ok(None),
    }
}

fn describe_output(
    target: &ErasureTarget<'_>,
    sink: &SinkNode,
    observations: &MatchObservations,
    external: &ExternalSchemes,
    options: &RunOptions,
) -> Result<Option<String>, EngineError> {
    let location = sink.dataset_location();
    let recorded = output_layouts(&location, Lookup::StateOnly, options)?;
    let is_hashed = target.columns().any(|it| !it.form.keyed.is_empty());
    let needs_state = is_hashed && observations.is_populated && !target.location.only_appends();
    if needs_state && recorded.is_empty() {
        let problem = "its state is missing or damaged, so the key of its hashes is unknown; \
             restore the state, or remove the person from the sources, and reload this output with \
             `--full-refresh`";
        return Ok(Some(problem.to_owned()));
    }

    let mut columns = ColumnSchemes::new();
    let of_rows = output_layouts(&location, Lookup::ExistingRows, options)?;
    for column in of_rows.iter().flat_map(|layout| &layout.columns) {
        let schemes = columns.entry(current_name(sink, &column.name).to_owned());
        schemes.or_default().extend(column.hash_schemes());
    }

    let layouts = Vec::from_iter(target.layouts.values());
    let inputs = |column: &str| external.of(target, column);
    let unmatchable = unmatchable_columns(&columns, &layouts, &inputs, options)?;
    if !unmatchable.is_empty() {
        return Ok(Some(format!(
            "some values of {} may have been hashed with another mask key or mask, or by an \
             earlier version of the scenario, and cannot be matched; erase again with that key \
             and version, or remove the person from the sources, and reload this output and its \
             upstream outputs with `--full-refresh`",
            quoted_list(&unmatchable)
        )));
    }

    match recorded.iter().filter_map(|it| it.rehashed_at).max() {
        Some(time) => describe_old_versions(target, time, options),
        None => Ok(None),
    }
}

fn describe_quarantine(
    target: &ErasureTarget<'_>,
    observations: &MatchObservations,
    external: &ExternalSchemes,
    options: &RunOptions,
) -> Result<Option<String>, EngineError> {
    let inputs = external.all();
    let mut unmatchable = BTreeSet::new();

    for (stage, columns) in &observations.quarantined_schemes {
        let layouts: Vec<&SearchLayout> = match target.layouts.get(stage) {
            Some(layout) => vec![layout],
            // The stage may have been renamed.
            None => (target.layouts.iter())
                .filter_map(|((scenario, _), layout)| (*scenario == stage.0).then_some(layout))
                .collect(),
        };

        // A scenario that is unrelated to the subject can share the quarantine.
        if !layouts.is_empty() {
            let inputs = |_: &str| inputs.clone();
            unmatchable.extend(unmatchable_columns(columns, &layouts, &inputs, options)?);
        }
    }

    Ok((!unmatchable.is_empty()).then(|| {
        format!(
            "some records have values of {} that were hashed with another mask key or mask, or by \
             an earlier version of the scenario, and cannot be matched; erase again with that key \
             and version, or delete the records from before the change",
            quoted_list(&Vec::from_iter(unmatchable))
        )
    }))
}

/// The `stored` columns with a scheme that the search cannot reproduce, or whose hashes may be the
/// subject's because their lineage is unknown. `inputs` returns the external schemes of a column.
fn unmatchable_columns(
    stored: &ColumnSchemes,
    layouts: &[&SearchLayout],
    inputs: &dyn Fn(&str) -> BTreeSet<HashScheme>,
    options: &RunOptions,
) -> Result<Vec<String>, EngineError> {
    let mut unmatchable = Vec::new();

    for (name, schemes) in stored.iter().filter(|(_, schemes)| !schemes.is_empty()) {
        let searched = layouts.iter().flat_map(|layout| layout.compared_columns());
        let searched: Vec<&SearchedColumn> = searched.filter(|it| it.name == *name).collect();

        let is_covered = if searched.is_empty() {
            // Its lineage shows that it does not identify the subject.
            layouts.iter().any(|layout| layout.traced.contains(name))
        } else {
            let mut reproducible = BTreeSet::new();
            for column in searched {
                reproducible.extend(searched_schemes(column, inputs(name), options)?);
            }
            schemes.is_subset(&reproducible)
        };
        if !is_covered {
            unmatchable.push(name.clone());
        }
    }
    Ok(unmatchable)
}

/// Names a table with data files that predate the load that replaced its hashes.
fn describe_old_versions(
    target: &ErasureTarget<'_>,
    rehashed_at: DateTime<Utc>,
    options: &RunOptions,
) -> Result<Option<String>, EngineError> {
    for store in ErasureStore::all(target, options)? {
        if predates(store.oldest_data_file()?, rehashed_at) {
            return Ok(Some(format!(
                "earlier versions may have the person's hashes from another mask key or mask, or in a \
                 dropped column; `runi table vacuum {} --keep 0s` shows how to delete those \
                 versions; if one of them was restored, reload the table first",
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
        let key = MaskKey::new(&stored_key(&keyed.key, options)?);
        let key = key.fingerprint(keyed.category.as_deref());

        for scheme in &mut current {
            *scheme = Some(HashScheme::new(*scheme, &keyed.mask, key));
        }
        searched.extend(current.iter().flatten());
    }
    Ok(searched)
}
