//! Keeps the [`DatasetIndex`] current on the leader.

use super::agents::AgentPool;
use crate::auth::herds::HERDS;
use crate::deploy::datasets::{DatasetIndex, DatasetSources};
use crate::deploy::deployment::DEPLOYMENTS;
use crate::deploy::storage::STORAGE;
use crate::store::{Barn, BarnError};
use std::sync::{Arc, Mutex};

pub(crate) struct DatasetRegistry {
    barn: Barn,
    agents: Arc<AgentPool>,
    /// The index, and the revision at which it was last known to be current.
    cached: Mutex<Option<(Arc<DatasetIndex>, u64)>>,
    /// Held from the last ownership check of a deployment until its commit, so that two workspaces
    /// cannot claim a location at once.
    pub deploying: tokio::sync::Mutex<()>,
}

impl DatasetRegistry {
    pub(crate) fn new(barn: Barn, agents: Arc<AgentPool>) -> Self {
        Self {
            barn,
            agents,
            cached: Mutex::default(),
            deploying: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn index(&self) -> Result<Arc<DatasetIndex>, BarnError> {
        let barn = &self.barn;
        let mut cached = runi_model::lock(&self.cached);
        let (revision, offers) = (
            *barn.revisions().borrow(),
            self.agents.offered_directories(),
        );

        let current = cached.take().filter(|(index, seen)| {
            index.sources.offers == offers
                && !DEPLOYMENTS.changed_since(barn, *seen)
                && !HERDS.changed_since(barn, *seen)
                && !STORAGE.changed_since(barn, *seen)
        });
        let index = match current {
            Some((index, _)) => index,
            None => Arc::new(DatasetIndex::new(DatasetSources::load(barn, offers)?)),
        };

        *cached = Some((Arc::clone(&index), revision));
        Ok(index)
    }
}
