//! Redirects all outputs of an environment, so that development can run alongside production.

use runi_model::ir::{DataLocation, StorageFormat, path_in_location};
use serde::{Deserialize, Serialize};

/// A location for the outputs of an environment.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OutputRedirect {
    /// A directory or a URL.
    pub path: String,
    /// The name of the environment, which prefixes database schemas and topic names.
    pub environment: String,
}

impl OutputRedirect {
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
