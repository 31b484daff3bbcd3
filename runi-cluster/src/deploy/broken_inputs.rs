//! The consumers that a release has broken.
//!
//! Another unit, mask or write mode would not make a consumer fail, but compute wrong rows. So its runs
//! are rejected until its scenario changes, its owners accept the change with `--adopt`, or the producer
//! restores its guarantees. [`super::consumers`] finds them.

use super::deployment::{DeployedScenario, Deployment};
use crate::store::keys::ScenarioId;
use crate::store::table::{Key, Nested, Table, TableRow};
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1::Run;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const BROKEN_INPUTS: Table<Nested<ScenarioId, str>, BrokenInput> = Table::new("broken/");

/// A sink as one artifact declares it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SinkVersion {
    pub artifact: String,
    pub workspace: String,
    pub environment: String,
    pub scenario: String,
    pub sink: String,
}

/// A dataset that no longer has a guarantee on which a scenario of another deployment relies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BrokenInput {
    pub workspace: String,
    pub environment: String,
    pub scenario: String,
    /// The version of the scenario that is broken.
    pub digest: String,
    /// As the producer declares it.
    pub dataset: String,
    /// The last version of the sink that the scenario could read.
    pub baseline: SinkVersion,
    pub reason: String,
}

impl BrokenInput {
    pub(super) fn key(&self) -> Key<Self> {
        let SinkVersion {
            workspace,
            environment,
            ..
        } = &self.baseline;
        let dataset = format!("{workspace}\n{environment}\n{}", self.dataset);

        let consumer = ScenarioId::new(&self.workspace, &self.environment, &self.scenario);
        let id = blake3::hash(dataset.as_bytes()).to_hex();
        BROKEN_INPUTS.under(&consumer).key(&id)
    }

    /// The broken inputs that a deployment writes, by key.
    pub(super) fn written_by(
        barn: &Barn,
        producer: &Deployment,
    ) -> Result<BTreeMap<String, Self>, BarnError> {
        let mut found = BTreeMap::new();
        for row in BROKEN_INPUTS.rows(barn)? {
            let input = row.decode()?;
            if input.baseline.workspace == producer.workspace
                && input.baseline.environment == producer.environment
            {
                found.insert(row.key, input);
            }
        }
        Ok(found)
    }
}

/// All broken inputs, by consumer.
pub(crate) struct BrokenInputs(BTreeMap<ScenarioId, Vec<BrokenInput>>);

impl BrokenInputs {
    pub(crate) fn load(barn: &Barn) -> Result<Self, BarnError> {
        let mut inputs: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for input in BROKEN_INPUTS.rows(barn)?.iter().map(TableRow::decode) {
            let input = input?;
            let id = ScenarioId::new(&input.workspace, &input.environment, &input.scenario);
            inputs.entry(id).or_default().push(input);
        }
        Ok(Self(inputs))
    }

    /// Why a run of `deployed` must not read its inputs, if so. Erasures and replays do not read them.
    pub(crate) fn rejection(&self, run: &Run, deployed: &DeployedScenario) -> Option<String> {
        let mut inputs = self.0.get(&ScenarioId::of(run))?.iter();
        let input = inputs.find(|it| it.digest == deployed.digest && !run.job().is_some())?;
        Some(format!(
            "a release of `{}` has changed the input `{}`: {}; update and apply the scenario or, \
             if it is not affected, run `runi runs trigger {} --adopt --env {}`",
            input.baseline.workspace, input.dataset, input.reason, run.scenario, run.environment
        ))
    }
}

/// Accepts the current inputs of a run's scenario.
pub(crate) fn accept(
    barn: &Barn,
    transaction: Transaction,
    run: &Run,
) -> Result<Transaction, BarnError> {
    let rows = BROKEN_INPUTS.under(&ScenarioId::of(run)).rows(barn)?;
    let keys = rows.into_iter().map(|row| row.key);
    Ok(keys.fold(transaction, Transaction::remove))
}
