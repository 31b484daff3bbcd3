//! Redirects all outputs of an environment, so that development can run alongside production.

use runi_model::ir::{DataLocation, StorageFormat, path_in_location};
use runi_model::location_pattern::LocationPattern;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A location for the outputs of an environment.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OutputRedirect {
    /// A directory or a URL.
    pub path: String,
    /// The name of the environment, which prefixes database schemas and topic names.
    pub environment: String,
    /// The redirects of the environments that this one is based on, nearest first.
    pub bases: Vec<Self>,
    /// The datasets that the workspace writes. All other locations are inputs.
    pub datasets: Arc<[DeclaredDataset]>,
    /// Whether sources must not fall back to the declared locations of the [`Self::datasets`],
    /// because an unrelated environment writes them.
    pub hides_declared: bool,
}

/// The declared location of a sink.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DeclaredDataset {
    pub(super) path: String,
    pub(super) pattern: LocationPattern,
}

impl DeclaredDataset {
    /// `path` may contain `${start}` and `${end}`.
    #[must_use]
    pub fn new(path: String) -> Self {
        Self {
            pattern: LocationPattern::new(&path),
            path,
        }
    }
}

/// The locations at which a source looks for its data.
#[derive(Debug)]
pub struct ReadLocations {
    /// The first one of these that has data is read.
    pub preferred: Vec<DataLocation>,
    /// Is read if none of the others has data.
    pub last: DataLocation,
}

impl ReadLocations {
    /// All of them, in the order of the search.
    pub fn iter(&self) -> impl Iterator<Item = &DataLocation> {
        self.preferred.iter().chain([&self.last])
    }
}

impl OutputRedirect {
    /// A redirect without bases, whose sources fall back to all declared locations.
    #[must_use]
    pub fn new(environment: &str, path: &str) -> Self {
        Self {
            path: path.to_owned(),
            environment: environment.to_owned(),
            bases: Vec::new(),
            datasets: Arc::default(),
            hides_declared: false,
        }
    }

    /// This redirect, followed by those of its bases.
    pub fn layers(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.bases)
    }

    /// The dataset that contains everything at a declared location.
    pub(super) fn dataset_of(&self, location: &DataLocation) -> Option<&DeclaredDataset> {
        let read = LocationPattern::new(&location.path);
        self.datasets.iter().find(|it| it.pattern.contains(&read))
    }

    /// The redirected location of an output.
    #[must_use]
    pub fn of(&self, location: &DataLocation) -> DataLocation {
        let path = &location.path;
        // A plugin's connector has no known safe target, so write an Arrow file instead.
        if location.plugin_connector().is_some() {
            return DataLocation::new(path_in_location(&self.path, path), StorageFormat::Arrow);
        }
        let path = location.redirected(&self.environment, Some(&self.path));
        DataLocation {
            path,
            ..location.clone()
        }
    }
}
