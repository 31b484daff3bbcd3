//! Which runs count for which dataset. A track is the part of a key under which summaries and results are stored.
//!
//! Most runs use the places that their scenario declares, so they share its track. If an override moves one of these places, the run goes to a
//! track of each dataset that it uses instead. So no place is credited with a run that has not used it, also after the override has ended.

use crate::barn::BarnError;
use crate::cluster::Cluster;
use crate::overrides::variables_of;
use crate::records::scenario_path;
use runi_api::v1::Run;
use runi_catalog::{Catalog, Dataset};

/// The beginning of the tracks that the datasets of a scenario have for themselves.
pub(crate) fn moved_prefix(scenario_path: &str) -> String {
    format!("{scenario_path}@")
}

fn own_track(scenario_path: &str, dataset: &Dataset) -> String {
    moved_prefix(scenario_path) + &dataset.id
}

/// The tracks with the runs of a scenario that have used a dataset.
pub(crate) fn of_dataset(catalog: &Catalog, dataset: &Dataset, scenario: &str) -> impl Iterator<Item = String> + use<> {
    let path = scenario_path(&catalog.workspace, &catalog.environment, &dataset.herd, scenario);
    std::iter::once(own_track(&path, dataset)).chain((!dataset.moved.contains(scenario)).then_some(path))
}

/// The same for the scenario that writes it. An input has none.
pub(crate) fn of_writer(catalog: &Catalog, dataset: &Dataset) -> Vec<String> {
    dataset.writer.iter().flat_map(|writer| of_dataset(catalog, dataset, &writer.scenario)).collect()
}

impl Cluster {
    /// The tracks of a run that has ended.
    pub(crate) async fn tracks(&self, run: &Run) -> Result<Vec<String>, BarnError> {
        let path = scenario_path(&run.workspace, &run.environment, &run.herd, &run.scenario);
        let variables = variables_of(&self.barn, run)?;
        if variables.is_empty() {
            return Ok(vec![path]);
        }
        let catalog = match self.catalog_for(run, variables).await {
            Ok(catalog) => catalog,
            // The run has to end nevertheless.
            Err(error) => {
                tracing::warn!(run = run.id, error = error.message(), "the run counts for no dataset, because its places are unknown");
                return Ok(Vec::new());
            }
        };
        let used = || catalog.datasets.iter().filter(|dataset| dataset.scenarios().any(|scenario| *scenario == run.scenario));
        if used().any(|dataset| dataset.moved.contains(&run.scenario)) {
            return Ok(used().map(|dataset| own_track(&path, dataset)).collect());
        }
        Ok(vec![path])
    }
}
