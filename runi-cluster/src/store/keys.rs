//! The key layout, and the types of composite ids. Each [`Table`] is declared next to its
//! record type.
//!
//! | Key | Value |
//! |---|---|
//! | `accounts/NAME` | a user or service account |
//! | `annotations/DATASET` | user annotations |
//! | `artifacts/DIGEST` | the location of an artifact's archive |
//! | `audit/NUMBER` | an audit record |
//! | `audit-archived` | the number and the hash of the last archived audit record |
//! | `blobs/HASH/PART` | an archive chunk |
//! | `broken/WORKSPACE/ENVIRONMENT/SCENARIO` | the breaking changes to its inputs that its owners have not accepted |
//! | `contracts/DATASET/ID` | a version of a dataset's contract |
//! | `delivered/WORKSPACE/ENVIRONMENT/HERD/SCENARIO` | the rows of the last successful run |
//! | `deployments/WORKSPACE/ENVIRONMENT` | the current deployment |
//! | `directories/WORKSPACE/ENVIRONMENT/HERD/SCENARIO/ID` | a data directory in which a scenario has run |
//! | `ended/RUN` | empty; a finished run that the schedules have not processed |
//! | `examples/WORKSPACE/ENVIRONMENT/HERD/SCENARIO` | sample quarantined rows of the last run; has a lease |
//! | `fleets/HASH` | agent capacities, shared by scheduling rounds |
//! | `autoscaler` | the nodes that the autoscaler added |
//! | `inspections/WORKSPACE/ENVIRONMENT/HERD/SCENARIO` | what the last inspection of its outputs has found |
//! | `issuer` | the issuer URL for run tokens: the bootstrap node's address |
//! | `jobs/RUN/output` | the output of an erasure or a replay, encrypted; has a lease |
//! | `jobs/RUN/request` | the job request, encrypted; deleted when its run ends |
//! | `keyring` | the root keys and the CA, encrypted to the servers |
//! | `latest/WORKSPACE/ENVIRONMENT/SCENARIO` | the id of the newest run |
//! | `lease/…` | lease bookkeeping |
//! | `logs/RUN/ATTEMPT/NUMBER` | a log chunk |
//! | `herds/NAME` | the workspace that owns a herd, and its settings in each environment |
//! | `history/WORKSPACE/ENVIRONMENT/HERD/SCENARIO/RUN` | the summary of a run |
//! | `join_tokens/HASH` | the scope of a join token; has a lease |
//! | `nodes/NAME` | a node |
//! | `next-raft-id` | the id of the next server |
//! | `notified/WORKSPACE/ENVIRONMENT/RUN` | empty; a finished upstream run of another deployment that the schedules have not processed |
//! | `overrides/WORKSPACE/ENVIRONMENT` | overrides of variables and limits |
//! | `paused/WORKSPACE/ENVIRONMENT/SCENARIO` | who paused a continuous stream |
//! | `policies/ENVIRONMENT` | the artifacts that an environment accepts |
//! | `proposals/ID` | a change that awaits approval; has a lease |
//! | `prices` | the price history |
//! | `providers/ISSUER` | a trusted identity provider |
//! | `queue/RUN` | empty; an active run |
//! | `releases/WORKSPACE/ENVIRONMENT/ID` | an artifact that was applied |
//! | `repositories/WORKSPACE/ENVIRONMENT` | a GitOps branch and its sync status |
//! | `requests/KEY` | the outcome of a request with an idempotency key; has a lease |
//! | `results/WORKSPACE/ENVIRONMENT/HERD/SCENARIO` | the summary of the last run with a data quality result |
//! | `rounds/ID` | the input of a scheduling round |
//! | `runs/RUN` | a run |
//! | `schedules/WORKSPACE/ENVIRONMENT/SCENARIO` | what is due, and whether it is paused |
//! | `secrets/ENVIRONMENT/HERD/NAME/VERSION` | an encrypted version of a secret |
//! | `spent/MONTH/ENVIRONMENT/HERD/DAY/PART` | a shard of a herd's daily usage, for its budget |
//! | `storage/ENVIRONMENT/HERD` | the data directories that hold a herd's datasets |
//! | `tokens/HASH` | a token's account and scope; has a lease |
//! | `totals/WORKSPACE/ENVIRONMENT/SCENARIO/HERD` | the metrics of a scenario |
//! | `uncredited/WORKSPACE/ENVIRONMENT/HERD/SCENARIO/RUN` | a run that ended before its catalog was built |
//! | `unproven/WORKSPACE/ENVIRONMENT/SCENARIO` | the id of the first run of a version that has not succeeded yet |
//! | `used/DAY/WORKSPACE/ENVIRONMENT/SCENARIO/HERD` | a scenario's daily usage |
//! | `written/WORKSPACE/ENVIRONMENT/HERD/SCENARIO` | its last outputs, and the inputs of each |
//!
//! In `delivered`, `history` and `results`, a run whose output an override redirected uses
//! `SCENARIO@DATASET` instead: see `catalog/tracks.rs`.

use super::table::Table;
use runi_api::v1::Run;
use runi_model::name::slug;
use runi_telemetry::ScenarioLabels;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Declares distinct id types, each wrapping its stored form.
macro_rules! id_types {
    ($($(#[$doc:meta])* $name:ident;)*) => {
        $(
            $(#[$doc])*
            #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
            pub(crate) struct $name(String);

            impl AsRef<str> for $name {
                fn as_ref(&self) -> &str {
                    &self.0
                }
            }
        )*
    };
}

id_types! {
    /// `WORKSPACE/ENVIRONMENT`: an environment of a workspace.
    EnvironmentId;
    /// `WORKSPACE/ENVIRONMENT/SCENARIO`: a deployed scenario, regardless of its herd.
    ScenarioId;
    /// `WORKSPACE/ENVIRONMENT/HERD`: the scenarios of one herd in an environment.
    HerdPath;
    /// `WORKSPACE/ENVIRONMENT/HERD/SCENARIO`: a scenario within its herd. A scenario that moves to
    /// another herd starts a new history.
    ScenarioPath;
    /// A [`ScenarioPath`], optionally followed by `@DATASET`: a series of run results.
    TrackId;
    /// `WORKSPACE/ENVIRONMENT/SCENARIO/HERD`: a scenario's metrics and usage. Past totals stay with
    /// the old herd when a scenario moves.
    UsageId;
    /// `MONTH/ENVIRONMENT/HERD`: the usage that counts towards one monthly budget.
    BudgetId;
}

impl EnvironmentId {
    pub(crate) fn new(workspace: &str, environment: &str) -> Self {
        Self(format!("{}/{}", slug(workspace), slug(environment)))
    }
}

impl ScenarioId {
    pub(crate) fn new(workspace: &str, environment: &str, scenario: &str) -> Self {
        let EnvironmentId(environment) = EnvironmentId::new(workspace, environment);
        Self(format!("{environment}/{scenario}"))
    }

    pub(crate) fn of(run: &Run) -> Self {
        Self::new(&run.workspace, &run.environment, &run.scenario)
    }
}

impl HerdPath {
    fn new(workspace: &str, environment: &str, herd: &str) -> Self {
        let EnvironmentId(environment) = EnvironmentId::new(workspace, environment);
        Self(format!("{environment}/{herd}"))
    }

    pub(crate) fn of(run: &Run) -> Self {
        Self::new(&run.workspace, &run.environment, &run.herd)
    }
}

impl ScenarioPath {
    pub(crate) fn new(workspace: &str, environment: &str, herd: &str, scenario: &str) -> Self {
        let HerdPath(herd) = HerdPath::new(workspace, environment, herd);
        Self(format!("{herd}/{scenario}"))
    }

    pub(crate) fn of(run: &Run) -> Self {
        Self::new(&run.workspace, &run.environment, &run.herd, &run.scenario)
    }

    /// The track of the runs that use the scenario's declared locations.
    pub(crate) fn shared_track(&self) -> TrackId {
        TrackId(self.0.clone())
    }

    /// The track of one dataset, for runs in which an override redirects a location.
    pub(crate) fn dataset_track(&self, dataset: &str) -> TrackId {
        TrackId(format!("{}@{dataset}", self.0))
    }
}

impl TrackId {
    /// Restores an id that was read from the store.
    pub(crate) fn from_stored(id: &str) -> Self {
        Self(id.to_owned())
    }
}

impl<T, E> Table<TrackId, T, E> {
    /// The rows of a scenario's per-dataset tracks, by dataset id.
    pub(crate) fn dataset_tracks(&self, scenario: &ScenarioPath) -> Table<str, T, E> {
        self.with_prefix(&scenario.dataset_track("").0)
    }
}

impl UsageId {
    pub(crate) fn new(scenario: &ScenarioLabels) -> Self {
        let ScenarioId(id) =
            ScenarioId::new(&scenario.workspace, &scenario.environment, &scenario.name);
        Self(format!("{id}/{}", scenario.herd))
    }
}

impl BudgetId {
    pub(crate) fn new(month: &str, herd: &HerdId) -> Self {
        Self(format!("{month}/{}", herd.0))
    }
}

/// `ENVIRONMENT/HERD`: a herd in one environment. Roles, secrets, quotas and budgets all have this
/// scope, so nothing that is deployed to one environment changes them in another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct HerdId(String);

impl HerdId {
    pub(crate) fn new(herd: &str, environment: &str) -> Self {
        Self(format!("{}/{herd}", slug(environment)))
    }

    pub(crate) fn of(run: &Run) -> Self {
        Self::new(&run.herd, &run.environment)
    }

    pub(crate) fn name(&self) -> &str {
        self.0.split_once('/').unwrap_or_default().1
    }

    /// The slug of the environment.
    pub(crate) fn environment(&self) -> &str {
        self.0.split_once('/').unwrap_or_default().0
    }
}

impl AsRef<str> for HerdId {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for HerdId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` in `{}`", self.name(), self.environment())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_have_the_documented_layout() {
        let labels = ScenarioLabels {
            herd: "sales".to_owned(),
            workspace: "My Shop".to_owned(),
            environment: "prod".to_owned(),
            name: "clean".to_owned(),
        };
        let path = ScenarioPath::new("My Shop", "prod", "sales", "clean");

        assert_eq!(
            ScenarioId::new("My Shop", "prod", "clean").0,
            "my-shop/prod/clean"
        );
        assert_eq!(path.shared_track().0, "my-shop/prod/sales/clean");
        assert_eq!(path.dataset_track("a1").0, "my-shop/prod/sales/clean@a1");
        assert_eq!(UsageId::new(&labels).0, "my-shop/prod/clean/sales");
    }
}
