//! The status of deployed datasets, from the results of their runs and from their schedules.

use super::schedules;
use crate::catalog::deliveries::outcomes;
use crate::store::{Barn, BarnError};
use crate::util::seconds_now;
use runi_catalog::{Catalog, Dataset, RatedCatalog, RunOutcomes};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Rates the datasets of all herds. The caller must filter them by permission.
pub(crate) fn rate(barn: &Barn, catalogs: &[Arc<Catalog>]) -> Result<Vec<RatedCatalog>, BarnError> {
    let now = seconds_now();
    let mut rated = Vec::new();

    for (catalog, mut outcomes) in catalogs.iter().zip(outcomes(barn, catalogs)?) {
        let states = schedules::states(barn, &catalog.workspace, &catalog.environment)?;
        for (index, dataset) in catalog.datasets.iter().enumerate() {
            let late = dataset.writer.as_ref().and_then(|writer| {
                Some(
                    states
                        .get(&writer.scenario)?
                        .lateness(writer.schedule.as_ref()?, now),
                )
            });
            outcomes[index].late = late.filter(|late| *late > 0).map(Duration::from_secs);

            if has_newer_input(catalog, dataset, &outcomes, index) {
                let reason = "an upstream dataset has changed since its last run";
                outcomes[index].outdated = Some(reason.to_owned());
            }
        }
        rated.push(RatedCatalog::new(
            Arc::clone(catalog),
            outcomes,
            SystemTime::now(),
        ));
    }
    Ok(rated)
}

/// Whether only a manual run can bring a dataset up to date with its inputs. A schedule or a stream
/// does so by itself, and each interval depends on its own part of the inputs.
fn has_newer_input(
    catalog: &Catalog,
    dataset: &Dataset,
    outcomes: &[RunOutcomes],
    index: usize,
) -> bool {
    let is_manual = dataset
        .writer
        .as_ref()
        .is_some_and(|it| it.schedule.is_none())
        && catalog
            .writer_of(dataset)
            .is_some_and(|it| it.interval.is_none() && !it.is_stream);
    let Some(published) = outcomes[index].published.filter(|_| is_manual) else {
        return false;
    };

    dataset
        .upstream
        .iter()
        .map(|at| &outcomes[*at])
        .any(|input| {
            input.published > Some(published)
                && input
                    .last
                    .as_ref()
                    .is_some_and(|run| run.rows_published > 0)
        })
}
