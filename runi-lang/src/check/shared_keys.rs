//! Detects herds that mask with the same key by default, so that their hashes can be joined.

use super::labeled::WorkspaceScenarios;
use super::scenario::ScenarioChecker;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::privacy::shared_mask_key;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The key for the hashes and tokens of a scenario in a herd.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HerdKey {
    herd: String,
    /// The secret reference.
    reference: String,
    /// Whether it is the environment's key, because the herd names none.
    is_default: bool,
}

impl HerdKey {
    /// `None` if the scenario has no herd.
    pub(super) fn of(checker: &ScenarioChecker<'_, '_>, reference: &str) -> Option<Self> {
        let herd = checker.herd()?;
        Some(Self {
            herd: herd.name.clone(),
            reference: reference.to_owned(),
            is_default: herd.masking.key.is_none(),
        })
    }
}

/// Reports each herd that hashes with the default key, if another herd uses that key too.
pub(super) fn shared_mask_keys(scenarios: &WorkspaceScenarios<'_>) -> Vec<Diagnostic> {
    // The first sink of each herd that hashes or tokenises.
    let mut herds: BTreeMap<&str, (&HerdKey, DiagnosticSpan)> = BTreeMap::new();
    for (file, facts) in scenarios {
        let hashing = facts
            .sinks
            .iter()
            .find(|sink| sink.masked.iter().any(|masked| masked.mask.is_keyed()));
        if let (Some(key), Some(sink)) = (&facts.herd_key, hashing) {
            herds
                .entry(key.herd.as_str())
                .or_insert_with(|| (key, sink.span(file)));
        }
    }

    let mut found = Vec::new();
    for (key, span) in herds.values().filter(|(key, _)| key.is_default) {
        let other = herds
            .values()
            .find(|(other, _)| other.herd != key.herd && other.reference == key.reference);
        if let Some((other, other_span)) = other {
            found.push(shared_mask_key(
                span.clone(),
                &key.herd,
                &other.herd,
                &key.reference,
                other_span.clone(),
            ));
        }
    }
    found
}
