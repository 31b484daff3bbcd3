//! Gives checks access to other files through queries, and records what they looked up.

use super::{
    Db, InternedKey, InternedName, WorkspaceInput, contract, contract_names, dataset_names,
    datasets, step_names, steps,
};
use crate::ast::StepDef;
use crate::check::{ContractEntry, DatasetEntry, DatasetKey, StepEntry, StepKey, WorkspaceLookup};
use crate::workspace::{Environment, Herd};
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

/// Something that a check looked up in other files.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LookupDependency {
    /// The contract with this name.
    Contract(String),
    /// The steps with this name.
    Steps(String),
    /// The sinks with this name or path.
    Dataset(DatasetKey),
    ContractNames,
    StepNames,
    DatasetNames,
}

pub(super) struct DbLookup<'db> {
    db: &'db dyn Db,
    world: WorkspaceInput,
    dependencies: Mutex<BTreeSet<LookupDependency>>,
    /// A check asks for each contract many times, but only the first query adds a dependency.
    contracts: RefCell<FxHashMap<String, Option<ContractEntry>>>,
}

impl<'db> DbLookup<'db> {
    pub(super) fn new(db: &'db dyn Db) -> Self {
        Self {
            db,
            world: WorkspaceInput::get(db),
            dependencies: Mutex::default(),
            contracts: RefCell::default(),
        }
    }

    pub(super) fn into_dependencies(self) -> Vec<LookupDependency> {
        self.dependencies
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner)
            .into_iter()
            .collect()
    }

    fn record(&self, dependency: LookupDependency) {
        runi_model::lock(&self.dependencies).insert(dependency);
    }
}

impl WorkspaceLookup for DbLookup<'_> {
    fn contract(&self, name: &str) -> Option<ContractEntry> {
        if let Some(known) = self.contracts.borrow().get(name) {
            return known.clone();
        }

        self.record(LookupDependency::Contract(name.to_owned()));
        let entry = contract(self.db, InternedName::new(self.db, name)).clone();
        self.contracts
            .borrow_mut()
            .insert(name.to_owned(), entry.clone());
        entry
    }

    fn contract_names(&self) -> Vec<String> {
        self.record(LookupDependency::ContractNames);
        contract_names(self.db).clone()
    }

    fn steps(&self, name: &str) -> Vec<Arc<StepEntry>> {
        self.record(LookupDependency::Steps(name.to_owned()));
        steps(self.db, InternedName::new(self.db, name)).clone()
    }

    fn step_names(&self) -> Vec<String> {
        self.record(LookupDependency::StepNames);
        step_names(self.db).clone()
    }

    fn step_body(&self, _key: &StepKey) -> Option<Arc<StepDef>> {
        // A check that sees the bodies of other files would be re-run by every edit of them.
        None
    }

    fn datasets(&self, key: &DatasetKey) -> Vec<Arc<DatasetEntry>> {
        self.record(LookupDependency::Dataset(key.clone()));
        datasets(self.db, InternedKey::new(self.db, key.clone())).clone()
    }

    fn dataset_names(&self) -> Vec<String> {
        self.record(LookupDependency::DatasetNames);
        dataset_names(self.db).clone()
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
