//! Development beside production: all outputs of an environment go to a place of their own.

use runi_model::ir::{Format, Location, path_in_place};
use runi_state as state;

/// A place for the outputs of an environment.
#[derive(Debug, Clone)]
pub struct OwnPlace {
    /// A directory or an address.
    pub path: String,
    /// The name of the environment. The schemas of databases and the names of topics begin with it.
    pub environment: String,
}

impl OwnPlace {
    /// Where an output with this location is.
    #[must_use]
    pub fn of(&self, location: &Location) -> Location {
        let path = &location.path;
        // Nobody knows a harmless place at the other end of a plugin's connector.
        if location.plugin_connector().is_some() {
            return Location::new(path_in_place(&self.path, path), Format::Arrow);
        }
        let path = match (location.format.connection(), path.rsplit_once('/')) {
            (Some(_), Some((database, table))) => {
                format!("{database}/{}_{table}", self.environment)
            }
            // The state of the workspace, such as quarantines.
            _ if std::path::Path::new(path).starts_with(state::DIRECTORY) => path.clone(),
            _ => path_in_place(&self.path, path),
        };
        Location {
            path,
            ..location.clone()
        }
    }
}
