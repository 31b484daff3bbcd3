//! Attributes runs to datasets. A *track* is the id under which run summaries and results are
//! stored.
//!
//! Most runs use the locations that their scenario declares, and share its track. If an override
//! redirects one of them, the run is recorded in a separate track for each dataset that it uses. A
//! location is therefore never credited with a run that did not use it, even after the override
//! expires.
//!
//! Resolving these locations requires a catalog. If none is cached when a run ends, the run is
//! queued in the store until the leader has built it.

use super::cache::CatalogCache;
use super::deliveries::{self, RESULTS};
use super::{intervals, metadata};
use crate::deploy::drift;
use crate::deploy::overrides::variables_of;
use crate::store::keys::{ScenarioPath, TrackId};
use crate::store::table::{Nested, Protobuf, Table, TableRow};
use crate::store::{Barn, BarnError, Transaction};
use crate::util::{DAY, seconds_now};
use prost::Message;
use runi_api::v1::run::State;
use runi_api::v1::{Run, RunSummary};
use runi_catalog::{Catalog, Dataset, summarize};
use std::collections::BTreeSet;

pub(crate) const UNCREDITED: Table<Nested<ScenarioPath, str>, UncreditedRun, Protobuf> =
    Table::new("uncredited/");

/// A finished run that is not in any track yet.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UncreditedRun {
    #[prost(message, required, tag = "1")]
    run: Run,
    /// The run's variables, which are not stored elsewhere if it never started.
    #[prost(string, repeated, tag = "2")]
    names: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    values: Vec<String>,
    /// Seconds since the Unix epoch.
    #[prost(uint64, tag = "4")]
    since: u64,
}

/// The tracks that hold a scenario's runs for a dataset.
pub(crate) fn for_dataset(
    catalog: &Catalog,
    dataset: &Dataset,
    scenario: &str,
) -> impl Iterator<Item = TrackId> + use<> {
    let path = ScenarioPath::new(
        &catalog.workspace,
        &catalog.environment,
        &dataset.herd,
        scenario,
    );
    std::iter::once(path.dataset_track(&dataset.id))
        .chain((!dataset.moved.contains(scenario)).then(|| path.shared_track()))
}

/// The most recently written result among these tracks.
fn last_result(
    barn: &Barn,
    tracks: impl Iterator<Item = TrackId>,
) -> Result<Option<TableRow<RunSummary, Protobuf>>, BarnError> {
    let results = tracks
        .map(|track| RESULTS.key(&track).row(barn))
        .collect::<Result<Vec<_>, _>>()?;
    Ok(results
        .into_iter()
        .flatten()
        .max_by_key(|entry| entry.revision))
}

/// Whether a run read no new rows while per-dataset results are newer than the shared one. Whether
/// it replaces a result is then decided per dataset.
fn is_idle_after_move(
    barn: &Barn,
    path: &ScenarioPath,
    run: &RunSummary,
) -> Result<bool, BarnError> {
    if run.state() != State::Succeeded || run.rows_read > 0 {
        return Ok(false);
    }
    let result = RESULTS.key(&path.shared_track());
    let shared = result.row(barn)?.map_or(0, |entry| entry.revision);
    Ok(RESULTS
        .dataset_tracks(path)
        .rows(barn)?
        .iter()
        .any(|own| own.revision > shared))
}

/// Adds a run to its tracks, or to the shared track if there is no catalog.
fn add(
    barn: &Barn,
    mut transaction: Transaction,
    run: &Run,
    summary: &RunSummary,
    catalog: Option<&Catalog>,
) -> Result<Transaction, BarnError> {
    let path = ScenarioPath::of(run);
    let mut tracks = Vec::new();
    match catalog {
        Some(catalog)
            if catalog.moved.contains(&run.scenario)
                || is_idle_after_move(barn, &path, summary)? =>
        {
            for dataset in catalog.datasets.iter().filter(|dataset| {
                dataset
                    .scenarios()
                    .any(|scenario| *scenario == run.scenario)
            }) {
                let track = path.dataset_track(&dataset.id);
                let last = last_result(barn, for_dataset(catalog, dataset, &run.scenario))?;
                transaction = metadata::record_run(barn, transaction, &track, summary, last)?;
                tracks.push(track);
            }
        }
        _ => {
            let track = path.shared_track();
            let last = RESULTS.key(&track).row(barn)?;
            transaction = metadata::record_run(barn, transaction, &track, summary, last)?;
            tracks.push(track);
        }
    }

    for track in &tracks {
        transaction = intervals::record(barn, transaction, track, run, summary)?;
    }
    if run.state() == State::Succeeded && !run.job().is_some() && !drift::is_outdated(barn, run)? {
        transaction = deliveries::deliver(barn, transaction, &tracks, summary)?;
    }
    Ok(transaction)
}

impl CatalogCache {
    /// Adds a finished run to its tracks, or defers it to [`Self::credit_waiting`]. Never waits for
    /// a catalog.
    pub(crate) fn credit(
        &self,
        transaction: Transaction,
        run: &Run,
    ) -> Result<Transaction, BarnError> {
        let barn = &self.barn;
        let path = ScenarioPath::of(run);
        let summary = summarize(run);
        let variables = variables_of(barn, run)?;
        let waiting = UNCREDITED.under(&path);

        // Preserve the order, or a deferred earlier run would become the latest result.
        if waiting.rows_after(barn, "", 1)?.is_empty() {
            if variables.is_empty() && !is_idle_after_move(barn, &path, &summary)? {
                return add(barn, transaction, run, &summary, None);
            }
            if let Some(catalog) = self.ready_for(run, &variables) {
                return add(barn, transaction, run, &summary, Some(&catalog));
            }
        }

        let (names, values) = variables.into_iter().unzip();
        let uncredited = UncreditedRun {
            run: run.clone(),
            names,
            values,
            since: seconds_now().unsigned_abs(),
        };
        Ok(transaction.put(&waiting.key(&run.id), &uncredited))
    }

    /// Adds deferred runs to their tracks in completion order. Only the leader can do this.
    pub(crate) async fn credit_waiting(&self) -> Result<(), BarnError> {
        let mut entries = UNCREDITED.rows(&self.barn)?;
        entries.sort_by_key(|entry| entry.revision);

        let mut held = BTreeSet::new();
        for entry in entries {
            let UncreditedRun {
                run,
                names,
                values,
                since,
            } = entry.decode()?;
            if held.contains(&ScenarioPath::of(&run)) {
                continue;
            }

            let catalog = match self
                .catalog_for(&run, names.into_iter().zip(values).collect())
                .await
            {
                Ok(catalog) => Some(catalog),
                Err(error)
                    if seconds_now().unsigned_abs() < since.saturating_add(DAY.as_secs()) =>
                {
                    tracing::warn!(
                        run = run.id,
                        error = error.message(),
                        "deferring the run's result until its catalog is built"
                    );
                    held.insert(ScenarioPath::of(&run));
                    continue;
                }
                // Later runs must not wait forever.
                Err(error) => {
                    tracing::warn!(
                        run = run.id,
                        error = error.message(),
                        "attributing the run to the declared locations, because its catalog cannot be built"
                    );
                    None
                }
            };

            // A conflict means that a concurrent call has already credited the run.
            let transaction = Transaction::default()
                .require(&entry.key, entry.revision)
                .remove(entry.key);
            self.barn
                .commit(add(
                    &self.barn,
                    transaction,
                    &run,
                    &summarize(&run),
                    catalog.as_deref(),
                )?)
                .await?;
        }
        Ok(())
    }
}
