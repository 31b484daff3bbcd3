//! Where a herd's local datasets are.
//!
//! Two agents can have different disks at the same path. So the first run that writes to a data
//! directory pins it, and later runs that use datasets there go only to agents that have it.

use crate::store::keys::HerdId;
use crate::store::table::Table;
use runi_model::data_directory::{DataDirectory, available_to};
use runi_model::location_pattern::LocationPattern;
use serde::{Deserialize, Serialize};

pub(crate) const STORAGE: Table<HerdId, HerdStorage> = Table::new("storage/");

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct HerdStorage {
    pub herd: HerdId,
    pub directories: Vec<PinnedDirectory>,
}

/// A data directory to which a herd has written.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct PinnedDirectory {
    /// The name of the herd.
    pub herd: String,
    pub directory: DataDirectory,
    /// Whether the herd's relative paths resolve against it.
    pub is_working: bool,
    /// The first agent that wrote there.
    pub agent: String,
}

impl PinnedDirectory {
    fn holds(&self, location: &LocationPattern) -> bool {
        if location.is_relative() {
            return self.is_working;
        }
        let path = self.directory.path_for(&self.herd).unwrap_or_default();
        LocationPattern::new(&path.to_string_lossy()).contains(location)
    }

    /// Whether an agent with these directories has it.
    pub(crate) fn is_among(&self, directories: &[DataDirectory]) -> bool {
        let candidates = if self.is_working { 1 } else { usize::MAX };
        let available = available_to(&self.herd, directories).into_iter();
        available
            .take(candidates)
            .any(|(_, directory)| !directory.ids.is_disjoint(&self.directory.ids))
    }
}

impl HerdStorage {
    pub(crate) fn new(herd: HerdId) -> Self {
        let directories = Vec::new();
        Self { herd, directories }
    }

    pub(crate) fn directory_of(&self, location: &LocationPattern) -> Option<&PinnedDirectory> {
        self.directories.iter().find(|it| it.holds(location))
    }

    /// Pins the directory in which an agent writes `location`, unless one is pinned for it. Returns
    /// whether that is a change.
    pub(crate) fn pin(
        &mut self,
        location: &LocationPattern,
        agent: &str,
        directories: &[DataDirectory],
    ) -> bool {
        if self.directory_of(location).is_some() {
            return false;
        }

        let available = available_to(self.herd.name(), directories).into_iter();
        let mut candidates = available
            .enumerate()
            .map(|(index, (_, directory))| PinnedDirectory {
                herd: self.herd.name().to_owned(),
                directory: directory.clone(),
                is_working: index == 0,
                agent: agent.to_owned(),
            });

        // A directory without an id is not writable.
        let found = candidates.find(|it| it.holds(location) && !it.directory.ids.is_empty());
        let is_new = found.is_some();
        self.directories.extend(found);
        is_new
    }
}
