//! Keeps a run away from the datasets of other herds and environments.
//!
//! The leader has checked the declared locations when they were deployed. But grants can be revoked,
//! and overrides can redirect a scenario, so the agent checks what the run really uses.

use crate::error::MountError;
use runi_api::v1::{BaseEnvironment, ForeignDataset};
use runi_model::ir::{DataLocation, Pipeline, UpstreamSink};
use runi_model::location_pattern::LocationPattern;
use std::path::Path;

/// The foreign datasets within a run's reach.
pub(crate) struct ForeignDatasets<'s> {
    /// The directory against which the run's relative paths resolve.
    root: String,
    all: Vec<(LocationPattern, &'s ForeignDataset)>,
    /// What others read. The run may read it too, but must not write it.
    inputs: Vec<(LocationPattern, &'s ForeignDataset)>,
}

impl<'s> ForeignDatasets<'s> {
    pub(crate) fn new(datasets: &'s [ForeignDataset], root: &Path) -> Self {
        let located = |it: &'s ForeignDataset| (LocationPattern::new(&it.location), it);
        let (inputs, all) = datasets
            .iter()
            .map(located)
            .partition(|(_, it)| it.is_input);
        Self {
            root: root.display().to_string(),
            all,
            inputs,
        }
    }

    pub(crate) fn resolve(&self, location: &str) -> LocationPattern {
        LocationPattern::new(location).resolve(&self.root)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(LocationPattern, &'s ForeignDataset)> {
        self.all.iter()
    }

    fn overlapping(&self, location: &str) -> impl Iterator<Item = &'s ForeignDataset> {
        let location = self.resolve(location);
        self.iter()
            .filter(move |(dataset, _)| dataset.overlaps(&location))
            .map(|(_, dataset)| *dataset)
    }

    /// A dataset that a source would read without a grant.
    pub(crate) fn forbidden(&self, source: &str) -> Option<&'s ForeignDataset> {
        self.overlapping(source).find(|it| !it.is_readable)
    }

    /// The granted dataset that contains all that a source reads.
    pub(crate) fn granted(&self, source: &str) -> Option<&'s ForeignDataset> {
        let source = self.resolve(source);
        self.iter()
            .find(|(location, dataset)| dataset.is_readable && location.contains(&source))
            .map(|(_, dataset)| *dataset)
    }

    /// Rejects a scenario that writes a foreign dataset, or reads one without a grant. `outputs` is
    /// the environment's output location, or empty.
    pub(crate) fn check(
        &self,
        pipeline: &Pipeline,
        outputs: &str,
        bases: &[BaseEnvironment],
    ) -> Result<(), MountError> {
        let outputs = Some(outputs).filter(|outputs| !outputs.is_empty());

        let sinks = pipeline.sinks.iter();
        let sinks = sinks.map(|sink| sink.location.redirected(&pipeline.environment, outputs));
        let alerts = pipeline.alerts.iter().filter(|alert| !alert.is_webhook());
        let alerts = alerts.map(|alert| alert.target.clone());
        for location in sinks.chain(alerts) {
            if LocationPattern::new(&location).is_reserved() {
                return Err(MountError::Reserved(location.into()));
            }

            let written = self.resolve(&location);
            let mut foreign = self.all.iter().chain(&self.inputs);
            if let Some((_, dataset)) = foreign.find(|(other, _)| other.overlaps(&written)) {
                return Err(MountError::ForeignOutput {
                    location,
                    owner: owner(dataset),
                });
            }
        }

        for (node, source) in pipeline.sources() {
            let own = source.location.redirected(&pipeline.environment, outputs);
            let fallbacks = bases.iter().filter(|_| !source.previous);
            let fallbacks = fallbacks.map(|base| path_in_base(&source.location, base));
            for location in std::iter::once(own).chain(fallbacks) {
                if let Some(dataset) = self.forbidden(&location) {
                    return Err(no_grant(location, dataset));
                }
            }

            if outputs.is_some() && !source.previous {
                self.check_declared(&source.location.path, pipeline.sinks_read_by(node.id))?;
            }
        }
        Ok(())
    }

    /// Checks the declared location of a source whose environment has its own outputs. The engine
    /// ignores other environments' copies of the `upstream` sinks, and the mount plan hides local
    /// datasets, but nothing hides the rest of a store.
    fn check_declared<'p>(
        &self,
        location: &str,
        upstream: impl Iterator<Item = &'p UpstreamSink>,
    ) -> Result<(), MountError> {
        let read = LocationPattern::new(location);
        if read.is_local() {
            return Ok(());
        }

        let ignored: Vec<_> = upstream.map(|it| LocationPattern::new(&it.path)).collect();
        let forbidden = self.iter().find(|(found, dataset)| {
            !dataset.is_readable && found.overlaps(&read) && !ignored.contains(found)
        });
        forbidden.map_or(Ok(()), |(_, it)| Err(no_grant(location.to_owned(), it)))
    }
}

pub(crate) fn no_grant(location: String, dataset: &ForeignDataset) -> MountError {
    MountError::NoReadGrant {
        location,
        owner: owner(dataset),
    }
}

/// Where a base environment writes a declared location.
pub(crate) fn path_in_base(location: &DataLocation, base: &BaseEnvironment) -> String {
    let outputs = Some(base.outputs.as_str()).filter(|outputs| !outputs.is_empty());
    location.redirected(&base.name, outputs)
}

fn owner(dataset: &ForeignDataset) -> String {
    format!("`{}` in `{}`", dataset.herd, dataset.environment)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_in_a_store_needs_a_grant_for_all_but_its_upstream_sinks() {
        let dataset = |location: &str| ForeignDataset {
            location: location.to_owned(),
            ..ForeignDataset::default()
        };
        let datasets = ["s3://lake/mine/a.csv", "s3://lake/theirs/b.csv"].map(dataset);
        let foreign = ForeignDatasets::new(&datasets, Path::new("/data"));
        let upstream = UpstreamSink {
            scenario: "write".to_owned(),
            path: "s3://lake/mine/a.csv".to_owned(),
            alternative_path: None,
            is_sensitive: false,
            masked_labels: std::collections::BTreeMap::new(),
        };
        let check = |pattern| foreign.check_declared(pattern, std::iter::once(&upstream));

        check("s3://lake/mine/*.csv").unwrap();
        check("s3://lake/*/*.csv").unwrap_err();
    }
}
