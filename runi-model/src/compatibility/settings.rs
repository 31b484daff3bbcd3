//! `[compatibility]` of `Runi.toml`.

use super::{CompatibilityRule, RuleLevel};
use crate::contract::{
    AcceptedChange, Compatibility, CompatibilityHistory, CompatibilityMode, Contract,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CompatibilitySettings {
    /// Levels by rule id, from `[compatibility.rules]`.
    pub levels: BTreeMap<String, RuleLevel>,
    /// The mode of contracts without `@compatibility`; `full` if it is not set.
    pub mode: Option<CompatibilityMode>,
    /// The versions with which such contracts are compared; the last one if it is not set.
    pub history: Option<CompatibilityHistory>,
    /// Approved changes that make these settings weaker.
    #[serde(default)]
    pub accepted: Vec<AcceptedChange>,
}

impl CompatibilitySettings {
    /// The level in `Runi.toml`, or else the default level of the rule.
    #[must_use]
    pub fn level(&self, rule: &CompatibilityRule) -> RuleLevel {
        self.levels.get(rule.id).copied().unwrap_or(rule.level)
    }

    /// The mode and history that apply to a contract. `declared` is whether the contract has its
    /// own `@compatibility`.
    #[must_use]
    pub fn compatibility(&self, contract: &Contract, declared: bool) -> Compatibility {
        let own = contract.compatibility.clone();
        if declared || own != Compatibility::default() {
            return own;
        }
        Compatibility {
            mode: self.mode.unwrap_or(own.mode),
            history: self.history.clone().unwrap_or(own.history),
        }
    }
}
