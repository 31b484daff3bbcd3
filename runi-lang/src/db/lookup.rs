//! Gives checks access to other files through queries, and records what they looked up.

use super::{Db, Name, World, contract, contract_names, step_names, steps};
use crate::ast::StepDef;
use crate::check::{ContractEntry, Lookup, StepEntry, StepKey};
use crate::workspace::{Environment, Herd};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

/// Something that a check looked up in other files.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Dependency {
    /// The contract with this name.
    Contract(String),
    /// The steps with this name.
    Steps(String),
    ContractNames,
    StepNames,
}

pub(super) struct DbLookup<'db> {
    db: &'db dyn Db,
    world: World,
    dependencies: Mutex<BTreeSet<Dependency>>,
}

impl<'db> DbLookup<'db> {
    pub(super) fn new(db: &'db dyn Db) -> Self {
        Self {
            db,
            world: World::get(db),
            dependencies: Mutex::default(),
        }
    }

    pub(super) fn into_dependencies(self) -> Vec<Dependency> {
        self.dependencies
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner)
            .into_iter()
            .collect()
    }

    fn record(&self, dependency: Dependency) {
        runi_model::lock(&self.dependencies).insert(dependency);
    }
}

impl Lookup for DbLookup<'_> {
    fn contract(&self, name: &str) -> Option<ContractEntry> {
        self.record(Dependency::Contract(name.to_owned()));
        contract(self.db, Name::new(self.db, name)).clone()
    }

    fn contract_names(&self) -> Vec<String> {
        self.record(Dependency::ContractNames);
        contract_names(self.db).clone()
    }

    fn steps(&self, name: &str) -> Vec<Arc<StepEntry>> {
        self.record(Dependency::Steps(name.to_owned()));
        steps(self.db, Name::new(self.db, name)).clone()
    }

    fn step_names(&self) -> Vec<String> {
        self.record(Dependency::StepNames);
        step_names(self.db).clone()
    }

    fn step_body(&self, _key: &StepKey) -> Option<Arc<StepDef>> {
        // A check that sees the bodies of other files would be re-run by every edit of them.
        None
    }

    fn environment(&self) -> &Environment {
        self.world.environment(self.db)
    }

    fn herd(&self, name: &str) -> Option<Arc<Herd>> {
        self.world.herds(self.db).get(name).cloned()
    }

    fn herd_names(&self) -> Vec<String> {
        self.world.herds(self.db).keys().cloned().collect()
    }
}
