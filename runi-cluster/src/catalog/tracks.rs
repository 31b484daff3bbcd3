//! Attributes runs to datasets. A *track* is the id under which run summaries and results are
//! stored.
//!
//! Most runs use the locations that their scenario declares, so they share its track. If an
//! override moves one of these locations, the run goes to a track of each dataset that it uses
//! instead. So no location is credited with a run that has not used it, even after the override has
//! ended.
//!
//! Only a catalog knows these locations. If it is not ready when a run ends, the run waits in the
//! state until the leader has built it.

use super::cache::CatalogCache;
use super::deliveries::{self, RESULTS};
use super::metadata;
use crate::deploy::drift;
use crate::deploy::overrides::variables_of;
use crate::store::keys::scenario_path;
use crate::store::table::{Protobuf, Table, TableRow};
use crate::store::{Barn, BarnError, Transaction};
use crate::util::{DAY, seconds_now};
use prost::Message;
use runi_api::v1::run::State;
use runi_api::v1::{Run, RunSummary};
use runi_catalog::{Catalog, Dataset, summarize};
use std::collections::BTreeSet;

pub(crate) const UNCREDITED: Table<UncreditedRun, Protobuf> = Table::new("uncredited/");

/// A run that has ended, and is in no track yet.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UncreditedRun {
    #[prost(message, required, tag = "1")]
    run: Run,
    /// Its variables. Those of a run that has never started are not stored elsewhere.
    #[prost(string, repeated, tag = "2")]
    names: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    values: Vec<String>,
    /// Seconds since the Unix epoch.
    #[prost(uint64, tag = "4")]
    since: u64,
}

/// The beginning of the tracks that the datasets of a scenario have for themselves.
pub(crate) fn moved_prefix(scenario_path: &str) -> String {
    format!("{scenario_path}@")
}

fn own_track(scenario_path: &str, dataset: &Dataset) -> String {
    moved_prefix(scenario_path) + &dataset.id
}

/// The tracks with the runs of a scenario that have used a dataset.
pub(crate) fn of_dataset(
    catalog: &Catalog,
    dataset: &Dataset,
    scenario: &str,
) -> impl Iterator<Item = String> + use<> {
    let path = scenario_path(
        &catalog.workspace,
        &catalog.environment,
        &dataset.herd,
        scenario,
    );
    std::iter::once(own_track(&path, dataset))
        .chain((!dataset.moved.contains(scenario)).then_some(path))
}

/// The same for the scenario that writes it. An input has none.
pub(crate) fn of_writer(catalog: &Catalog, dataset: &Dataset) -> Vec<String> {
    dataset
        .writer
        .iter()
        .flat_map(|writer| of_dataset(catalog, dataset, &writer.scenario))
        .collect()
}

fn path_of(run: &Run) -> String {
    scenario_path(&run.workspace, &run.environment, &run.herd, &run.scenario)
}

/// The result of these tracks that was stored last.
fn last_result(
    barn: &Barn,
    tracks: impl Iterator<Item = String>,
) -> Result<Option<TableRow<RunSummary, Protobuf>>, BarnError> {
    let results = tracks
        .map(|track| RESULTS.key(&track).row(barn))
        .collect::<Result<Vec<_>, _>>()?;
    Ok(results
        .into_iter()
        .flatten()
        .max_by_key(|entry| entry.revision))
}

/// Whether a run has found nothing new while datasets may show other results than the shared one.
/// Each of them then decides for itself whether the run replaces its result.
fn is_idle_after_move(barn: &Barn, path: &str, run: &RunSummary) -> Result<bool, BarnError> {
    if run.state() != State::Succeeded || run.rows_read > 0 {
        return Ok(false);
    }
    let result = RESULTS.key(path);
    let shared = result.row(barn)?.map_or(0, |entry| entry.revision);
    Ok(RESULTS
        .with_prefix(&moved_prefix(path))
        .rows(barn)?
        .iter()
        .any(|own| own.revision > shared))
}

/// Adds a run to its tracks. Without a catalog, this is the shared one.
fn add(
    barn: &Barn,
    mut transaction: Transaction,
    run: &Run,
    summary: &RunSummary,
    catalog: Option<&Catalog>,
) -> Result<Transaction, BarnError> {
    let (path, mut tracks) = (path_of(run), Vec::new());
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
                let (track, last) = (
                    own_track(&path, dataset),
                    last_result(barn, of_dataset(catalog, dataset, &run.scenario))?,
                );
                transaction = metadata::record_run(barn, transaction, &track, summary, last)?;
                tracks.push(track);
            }
        }
        _ => {
            transaction = metadata::record_run(
                barn,
                transaction,
                &path,
                summary,
                RESULTS.key(&path).row(barn)?,
            )?;
            tracks.push(path);
        }
    }

    if run.state() == State::Succeeded && !run.job().is_some() && !drift::is_outdated(barn, run)? {
        transaction = deliveries::deliver(transaction, &tracks, summary)?;
    }
    Ok(transaction)
}

impl CatalogCache {
    /// Adds a run that has ended to its tracks, or leaves this to [`Self::credit_waiting`]. It
    /// never waits for a catalog.
    pub(crate) fn credit(
        &self,
        transaction: Transaction,
        run: &Run,
    ) -> Result<Transaction, BarnError> {
        let (barn, path, summary) = (&self.barn, path_of(run), summarize(run));
        let (variables, waiting) = (
            variables_of(barn, run)?,
            UNCREDITED.with_prefix(&format!("{path}/")),
        );

        // It must not overtake an earlier run, whose result would then count as the last one.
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

    /// Adds the runs that have waited for a catalog, in the order of their ends. Only the leader
    /// can.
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
            if held.contains(&path_of(&run)) {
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
                        "the result of the run waits for its catalog"
                    );
                    held.insert(path_of(&run));
                    continue;
                }
                // Later runs must not wait forever.
                Err(error) => {
                    tracing::warn!(
                        run = run.id,
                        error = error.message(),
                        "the run counts for the declared places, because its own are unknown"
                    );
                    None
                }
            };

            // If this is not committed, another call has done the same.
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
