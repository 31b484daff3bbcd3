//! Where a herd's local datasets are.
//!
//! Two agents can have different disks at the same path. So the first run that writes to a data
//! directory pins it, and later runs that use datasets there go only to agents that have it.

use crate::store::keys::HerdId;
use crate::store::table::Table;
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1::Run;
use runi_model::data_directory::{DataDirectory, HerdDirectory, available_to};
use runi_model::location_pattern::LocationPattern;
use serde::{Deserialize, Serialize};

pub(crate) const STORAGE: Table<HerdId, HerdStorage> = Table::new("storage/");

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct HerdStorage {
    pub herd: HerdId,
    pub directories: Vec<PinnedDirectory>,
    /// The directories of the last agent that has pinned one. They tell where other herds would write
    /// while no agent is connected.
    pub offered: Vec<DataDirectory>,
}

/// The data directories of an agent, which count only for the herds that it is trusted with.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DirectoryOffer {
    /// `None` for all herds.
    pub herds: Option<Vec<String>>,
    pub directories: Vec<DataDirectory>,
}

impl DirectoryOffer {
    pub(crate) fn to_herd(&self, herd: &str) -> &[DataDirectory] {
        match &self.herds {
            Some(herds) if !herds.iter().any(|it| it == herd) => &[],
            _ => &self.directories,
        }
    }
}

/// A data directory to which a herd has written.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct PinnedDirectory {
    /// The name of the herd.
    pub herd: String,
    pub directory: HerdDirectory,
    /// Whether the herd's relative paths resolve against it.
    pub is_working: bool,
    /// The first agent that wrote there.
    pub agent: String,
    /// The id of the run that has pinned it, until another attempt is placed there. If that run fails
    /// before its first row, nothing was written.
    only_run: Option<String>,
}

impl PinnedDirectory {
    /// The id by which operators name it.
    pub(crate) fn id(&self) -> &str {
        self.directory.ids.first().map_or("", String::as_str)
    }

    pub(crate) fn holds(&self, location: &LocationPattern) -> bool {
        if location.is_relative() {
            return self.is_working;
        }
        location.starts_with(&LocationPattern::new(
            &self.directory.path.to_string_lossy(),
        ))
    }

    /// This directory on an agent, where its path may differ.
    pub(crate) fn find_among(&self, directories: &[DataDirectory]) -> Option<HerdDirectory> {
        let candidates = if self.is_working { 1 } else { usize::MAX };
        let available = available_to(&self.herd, directories).into_iter();
        available
            .take(candidates)
            .find(|directory| !directory.ids.is_disjoint(&self.directory.ids))
    }
}

impl HerdStorage {
    pub(crate) fn new(herd: HerdId) -> Self {
        Self {
            herd,
            directories: Vec::new(),
            offered: Vec::new(),
        }
    }

    pub(crate) fn directory_of(&self, location: &LocationPattern) -> Option<&PinnedDirectory> {
        self.directories.iter().find(|it| it.holds(location))
    }

    /// Pins the directories in which a run writes its `outputs` on an agent with `directories`.
    pub(crate) fn pin(
        &mut self,
        run: &Run,
        outputs: &[LocationPattern],
        directories: &[DataDirectory],
    ) {
        for pinned in &mut self.directories {
            if outputs.iter().any(|location| pinned.holds(location)) {
                pinned.only_run = None;
            }
        }

        let available = available_to(self.herd.name(), directories).into_iter();
        // A directory without an id is not writable.
        for (index, directory) in available.enumerate().filter(|(_, it)| !it.ids.is_empty()) {
            let candidate = PinnedDirectory {
                herd: self.herd.name().to_owned(),
                directory,
                is_working: index == 0,
                agent: run.agent.clone(),
                only_run: Some(run.id.clone()),
            };

            let is_first =
                |it: &LocationPattern| candidate.holds(it) && self.directory_of(it).is_none();
            if outputs.iter().any(is_first) {
                self.directories.push(candidate);
                self.offered = directories.to_vec();
            }
        }
    }
}

/// Removes the pins of a run that has written nothing, unless another run has been placed there since.
pub(crate) async fn release_pins(barn: &Barn, run: &Run) -> Result<(), BarnError> {
    let key = STORAGE.key(&HerdId::of(run));
    let Some((mut storage, revision)) = key.get(barn)? else {
        return Ok(());
    };

    let pinned = storage.directories.len();
    storage
        .directories
        .retain(|it| it.only_run.as_ref() != Some(&run.id));
    if storage.directories.len() < pinned {
        let unchanged = Transaction::default().require(&key, revision);
        barn.commit(unchanged.try_put(&key, &storage)?).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_model::data_directory::DirectoryScope::{self, Herd, PerHerd, Shared};

    fn disk(scope: DirectoryScope, path: &str, id: &str) -> DataDirectory {
        DataDirectory {
            ids: [id.to_owned()].into(),
            ..DataDirectory::new(scope, path.into())
        }
    }

    #[test]
    fn a_pin_is_met_only_where_relative_paths_lead_to_the_same_files() {
        let location = LocationPattern::new("out/all");
        let mut storage = HerdStorage::new(HerdId::new("web", "prod"));
        let original = [disk(Shared, "/data", "a")];
        storage.pin(&Run::default(), std::slice::from_ref(&location), &original);
        let pinned = storage.directory_of(&location).unwrap();

        for (directories, expected) in [
            (vec![disk(Shared, "/moved", "a")], Some("/moved")),
            (vec![disk(PerHerd, "/data", "web/a")], Some("/data/web")),
            (vec![disk(Shared, "/data", "b")], None),
            (vec![disk(PerHerd, "/data", "a")], None),
            (
                vec![
                    disk(Shared, "/data", "a"),
                    disk(Herd("web".to_owned()), "/web", "b"),
                ],
                None,
            ),
        ] {
            let found = pinned.find_among(&directories).map(|it| it.path);
            assert_eq!(found, expected.map(Into::into), "{directories:?}");
        }
    }
}
