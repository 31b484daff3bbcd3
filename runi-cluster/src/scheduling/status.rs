//! The status of deployed datasets, from the results of their runs and from their schedules.

use super::schedules;
use crate::catalog::deliveries::outcomes;
use crate::store::{Barn, BarnError};
use crate::util::seconds_now;
use runi_catalog::{Catalog, DatasetWriter, RatedCatalog};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Rates the datasets of all herds. The caller must filter them by permission.
///
/// It decodes the result of every scenario, so it must not run on an async thread.
pub(crate) fn rate(barn: &Barn, catalogs: &[Arc<Catalog>]) -> Result<Vec<RatedCatalog>, BarnError> {
    let now = seconds_now();
    let mut rated = Vec::new();

    for (catalog, mut outcomes) in catalogs.iter().zip(outcomes(barn, catalogs)?) {
        let states = schedules::states(barn, &catalog.workspace, &catalog.environment)?;
        let lateness = |writer: &DatasetWriter| {
            let state = states.get(&writer.scenario)?;
            let seconds = state.lateness(writer.schedule.as_ref()?, now);
            (seconds > 0).then(|| Duration::from_secs(seconds))
        };

        let writers = catalog.datasets.iter().flat_map(|it| &it.writers);
        for (writer, outcome) in writers.zip(outcomes.iter_mut().flatten()) {
            outcome.late = lateness(writer);
        }
        rated.push(RatedCatalog::new(
            Arc::clone(catalog),
            outcomes,
            SystemTime::now(),
        ));
    }
    Ok(rated)
}
