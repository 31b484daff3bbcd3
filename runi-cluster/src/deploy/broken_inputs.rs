//! The consumers that a release has broken.
//!
//! Another unit, mask or write mode would not make a consumer fail, but compute wrong rows. So it does not
//! run until its owners accept the changes. No later release ends this, because the rows that were written
//! in between may still be in the dataset. [`super::consumers`] finds the changes.

use crate::store::keys::ScenarioId;
use crate::store::table::Table;
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1::Run;
use serde::{Deserialize, Serialize};

const BROKEN_INPUTS: Table<ScenarioId, BreakingChanges> = Table::new("broken/");

/// The most changes that are described for one scenario.
const MAX_CHANGES: usize = 20;

/// What the owners of a scenario have not accepted yet.
#[derive(Debug, Default, Serialize, Deserialize)]
struct BreakingChanges {
    /// Oldest first.
    described: Vec<String>,
    omitted: usize,
}

/// Adds the changes that break a scenario to the transaction that deploys them.
pub(super) fn record(
    barn: &Barn,
    transaction: Transaction,
    scenario: &ScenarioId,
    changes: Vec<String>,
) -> Result<Transaction, BarnError> {
    let key = BROKEN_INPUTS.key(scenario);
    let (mut known, revision) = key.get(barn)?.unwrap_or_default();

    for change in changes {
        if known.described.len() >= MAX_CHANGES {
            known.omitted += 1;
        } else if known.described.last() != Some(&change) {
            known.described.push(change);
        }
    }
    transaction.require(&key, revision).try_put(&key, &known)
}

/// Why a run must not read its inputs, if so. Erasures and replays do not read them.
pub(crate) fn rejection(barn: &Barn, run: &Run) -> Result<Option<String>, BarnError> {
    let changes = BROKEN_INPUTS.key(&ScenarioId::of(run)).value(barn)?;
    let Some(mut changes) = changes.filter(|_| !run.job().is_some()) else {
        return Ok(None);
    };

    if changes.omitted > 0 {
        let more = format!("and {} more", changes.omitted);
        changes.described.push(more);
    }
    Ok(Some(format!(
        "its inputs have changed ({}); update the scenario if necessary, and then run `runi runs \
         trigger {} --accept-changes --env {}`",
        changes.described.join("; "),
        run.scenario,
        run.environment
    )))
}

/// Accepts the current inputs of a run's scenario.
pub(crate) fn accept(transaction: Transaction, run: &Run) -> Transaction {
    transaction.remove(BROKEN_INPUTS.key(&ScenarioId::of(run)))
}
