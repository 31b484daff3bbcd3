//! Development beside production: all outputs of an environment go to a location of their own.

use runi_model::ir::{DataLocation, StorageFormat, path_in_location};
use runi_state as state;

/// A location for the outputs of an environment.
#[derive(Debug, Clone)]
pub struct OwnLocation {
    /// A directory or an address.
    pub path: String,
    /// The name of the environment. The schemas of databases and the names of topics begin with it.
    pub environment: String,
}

impl OwnLocation {
    /// Where an output with this location is.
    #[must_use]
    pub fn of(&self, location: &DataLocation) -> DataLocation {
        let path = &location.path;
        // Nobody knows a harmless location at the other end of a plugin's connector.
        if location.plugin_connector().is_some() {
            return DataLocation::new(path_in_location(&self.path, path), StorageFormat::Arrow);
        }
        let path = match (location.format.connection(), path.rsplit_once('/')) {
            (Some(_), Some((database, table))) => {
                format!("{database}/{}_{table}", self.environment)
            }
            // The state of the workspace, such as quarantines.
            _ if std::path::Path::new(path).starts_with(state::DIRECTORY) => path.clone(),
            _ => path_in_location(&self.path, path),
        };
        DataLocation {
            path,
            ..location.clone()
        }
    }
}
