//! Temporary overrides for variables and resource limits.
//!
//! An override never changes an artifact. A run verifies the signed sources as usual and compiles
//! them with the new value, so every compiler check still applies. Expired overrides are filtered
//! on read and dropped by the next write.

use super::artifacts::ArtifactStore;
use super::deployment::{DeclaredState, DeployedScenario, Deployment, set_limits};
use crate::store::keys::environment_id;
use crate::store::table::{Key, Protobuf, Table};
use crate::store::{Barn, BarnError};
use crate::util::{blocking, invalid_argument};
use prost_types::Timestamp;
use runi_api::v1::{Override, Overrides, Run};
use runi_lang::workspace::OpenError;
use runi_lang::workspace::herd::{Herd, parse_cpu};
use runi_model::ir::ResourceRequest;
use runi_model::size::parse_bytes;
use runi_sbom::{CompiledArtifact, ContentsError};
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;
use tonic::Status;

pub(crate) const OVERRIDES: Table<Overrides, Protobuf> = Table::new("overrides/");

pub(crate) fn overrides_key(workspace: &str, environment: &str) -> Key<Overrides, Protobuf> {
    OVERRIDES.key(&environment_id(workspace, environment))
}

/// With less, a run cannot start.
const LEAST_CPU_MILLI: u64 = 10;
const LEAST_MEMORY: u64 = 64 << 20;
/// No node has more, and sums of such amounts do not overflow.
const MAX_LIMIT: u64 = 1 << 50;

/// The overrides that have not ended, and the revision of their list.
pub(crate) fn active(
    barn: &Barn,
    workspace: &str,
    environment: &str,
) -> Result<(Vec<Override>, u64), BarnError> {
    let Some(entry) = overrides_key(workspace, environment).row(barn)? else {
        return Ok((Vec::new(), 0));
    };
    let Overrides { mut overrides } = entry.decode()?;
    let now = Timestamp::from(SystemTime::now()).seconds;
    overrides.retain(|one| one.until.is_some_and(|until| until.seconds > now));
    Ok((overrides, entry.revision))
}

/// The names and values of the variables that runs get, by herd.
pub(crate) type HerdVariables = BTreeMap<String, Vec<(String, String)>>;

/// The variables for runs that start now.
pub(crate) fn variables(
    barn: &Barn,
    workspace: &str,
    environment: &str,
) -> Result<HerdVariables, BarnError> {
    let mut variables = HerdVariables::new();
    for one in active(barn, workspace, environment)?.0 {
        let Some(variable) = one.variable() else {
            continue;
        };
        one.herds
            .into_iter()
            .for_each(|herd| variables.entry(herd).or_default().push(variable.clone()));
    }
    Ok(variables)
}

/// The variables that a run received, or would receive if it started now.
pub(crate) fn variables_of(barn: &Barn, run: &Run) -> Result<Vec<(String, String)>, BarnError> {
    if run.attempt > 0 {
        return Ok(run
            .overrides
            .iter()
            .filter_map(Override::variable)
            .collect());
    }
    Ok(variables(barn, &run.workspace, &run.environment)?
        .remove(&run.herd)
        .unwrap_or_default())
}

/// Gives a run its overrides and its limits.
pub(crate) fn prepare(
    barn: &Barn,
    run: &mut Run,
    deployed: &DeployedScenario,
    herd: Option<&Herd>,
) -> Result<(), BarnError> {
    // With other values, a second attempt would add the rows of the first one again.
    if run.attempt == 0 {
        let own = |one: &Override| {
            one.herds.contains(&run.herd)
                && (one.scenario.is_empty() || one.scenario == run.scenario)
        };
        let found = active(barn, &run.workspace, &run.environment)?
            .0
            .into_iter()
            .filter(own);
        run.overrides = found
            .map(|one| Override {
                herds: Vec::new(),
                ..one
            })
            .collect();
    }

    match with_limits(deployed, &run.scenario, &run.overrides) {
        Ok(Some(limited)) => set_limits(run, &limited, herd),
        _ => set_limits(run, deployed, herd),
    }
    Ok(())
}

/// Why a resource limit override is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LimitError {
    #[error("a scenario has no limit `{name}`; write `{scenario}.cpu` or `{scenario}.memory`")]
    Unknown { name: String, scenario: String },
    #[error("`{value}` is not a value for `{name}`; write {expected}")]
    InvalidValue {
        name: String,
        value: String,
        expected: &'static str,
    },
}

/// A scenario with the limits of its overrides. `None` if it has none.
pub(crate) fn with_limits(
    deployed: &DeployedScenario,
    scenario: &str,
    overrides: &[Override],
) -> Result<Option<DeployedScenario>, LimitError> {
    let mut limited: Option<DeployedScenario> = None;
    for Override { name, value, .. } in overrides.iter().filter(|one| one.scenario == scenario) {
        let resources = limited
            .get_or_insert_with(|| deployed.clone())
            .resources
            .get_or_insert_default();
        let (limit, parsed, least, wanted) = match name.as_str() {
            "cpu" => (
                &mut resources.cpu_milli,
                parse_cpu(value),
                LEAST_CPU_MILLI,
                "cores from `10m` on, such as `2` or `0.5`",
            ),
            "memory" => (
                &mut resources.memory,
                parse_bytes(value),
                LEAST_MEMORY,
                "an amount from `64MiB` on, such as `4GiB`",
            ),
            _ => {
                return Err(LimitError::Unknown {
                    name: name.clone(),
                    scenario: scenario.to_owned(),
                });
            }
        };

        let amount = parsed.filter(|amount| (least..=MAX_LIMIT).contains(amount));
        *limit = Some(amount.ok_or_else(|| LimitError::InvalidValue {
            name: name.clone(),
            value: value.clone(),
            expected: wanted,
        })?);
    }

    Ok(limited)
}

/// Rejects limits that cannot be read, or that do not fit into the herd's quotas.
pub(crate) fn check_limits(
    deployed: &DeployedScenario,
    scenario: &str,
    overrides: &[Override],
    herd: Option<&Herd>,
) -> Result<(), Status> {
    let Some(limited) = with_limits(deployed, scenario, overrides).map_err(invalid_argument)?
    else {
        return Ok(());
    };

    let (slices, quotas) = (
        limited.slices(),
        herd.map(|herd| herd.quotas.clone()).unwrap_or_default(),
    );
    let quota = match (
        ResourceRequest::divide_cpu(&slices, quotas.cpu_milli),
        ResourceRequest::divide_memory(&slices, quotas.memory_bytes),
    ) {
        (None, _) => format!("{}m of CPU", quotas.cpu_milli.unwrap_or_default()),
        (_, None) => format!(
            "{} MiB of memory",
            quotas.memory_bytes.unwrap_or_default() >> 20
        ),
        _ => return Ok(()),
    };

    let next = "`[quotas]` in its file can change this";
    Err(Status::failed_precondition(format!(
        "`{scenario}` would need more than the {quota} of the herd `{}`; {next}",
        deployed.herd
    )))
}

/// The sets of variables that can count together: those of each herd and of all herds, now and
/// after each of them has ended.
fn combinations(overrides: &[Override]) -> Vec<Vec<Override>> {
    let variables = || overrides.iter().filter(|one| one.scenario.is_empty());
    let end = |one: &Override| one.until.unwrap_or_default().seconds;
    let herds: BTreeSet<Option<&String>> = variables()
        .flat_map(|one| &one.herds)
        .map(Some)
        .chain([None])
        .collect();
    let mut found = Vec::new();
    for herd in herds {
        let own = || variables().filter(|one| herd.is_none_or(|herd| one.herds.contains(herd)));
        for first in own() {
            let together: Vec<Override> = own()
                .filter(|one| end(one) >= end(first))
                .cloned()
                .collect();
            if !found.contains(&together) {
                found.push(together);
            }
        }
    }
    found
}

impl ArtifactStore {
    /// Checks every subset of the overrides that a run could receive.
    pub(crate) async fn check_combinations(
        &self,
        deployment: &Deployment,
        overrides: &[Override],
    ) -> Result<(), Status> {
        for together in combinations(overrides) {
            self.with_variables(deployment, &together)
                .await
                .map_err(|error| {
                    let names = together
                        .iter()
                        .map(Override::key)
                        .collect::<Vec<_>>()
                        .join("`, `");
                    Status::new(
                        error.code(),
                        format!(
                            "a run could get only `{names}`, without the other overrides: {}",
                            error.message()
                        ),
                    )
                })?;
        }
        Ok(())
    }

    /// What a deployment becomes with the variables of these overrides. Rejects values that only a
    /// new version could bring.
    pub(crate) async fn with_variables(
        &self,
        deployment: &Deployment,
        overrides: &[Override],
    ) -> Result<Deployment, Status> {
        let variables: Vec<_> = overrides.iter().filter_map(Override::variable).collect();
        if variables.is_empty() {
            return Ok(deployment.clone());
        }

        let (artifact, _directory) = self.open(&deployment.artifact).await?;
        let (environment, engine) = (deployment.environment.clone(), self.engine);
        let compile = move || {
            let compiled = CompiledArtifact::of(&artifact, &environment, variables, &engine)
                .map_err(explained)?;
            DeclaredState::with(&artifact, &environment, &compiled.pipelines)
                .map_err(|error| Status::internal(error.to_string()))
        };
        let changed = blocking(compile)
            .await?
            .ok_or_else(|| Status::internal("the artifact has lost its environment"))?
            .deployment;

        // The cluster has checked the secrets, and starts and orders the runs, as the artifact
        // declares them.
        let is_like = |(name, deployed): (&String, &DeployedScenario)| {
            changed.scenarios.get(name).is_some_and(|other| {
                other.secrets == deployed.secrets
                    && other.after == deployed.after
                    && other.schedule == deployed.schedule
            })
        };
        if !deployment.scenarios.iter().all(is_like) {
            let message = "with this value, a scenario needs other secrets or another schedule, \
                 or reads from other scenarios; change `Runi.toml` instead";
            return Err(Status::failed_precondition(message));
        }
        Ok(changed)
    }

    /// Rejects a new version with which the runs of an override would fail, or would change
    /// although the plan does not say so. Returns the revision of the overrides.
    pub(crate) async fn check_overrides(
        &self,
        wanted: &Deployment,
        known: Option<&Deployment>,
    ) -> Result<u64, Status> {
        let (overrides, revision) = active(&self.barn, &wanted.workspace, &wanted.environment)?;
        let Some(known) = known else {
            return Ok(revision);
        };

        let reject = |reason: &str| {
            let next = "`runi cluster config list` shows the overrides, and \
                 `runi cluster config unset` ends one";
            Status::failed_precondition(format!(
                "an override does not fit this version: {reason}; {next}"
            ))
        };

        for together in combinations(&overrides) {
            let after = self
                .with_variables(wanted, &together)
                .await
                .map_err(|error| reject(error.message()))?;
            let before = self
                .with_variables(known, &together)
                .await
                .map_err(|error| reject(error.message()))?;

            // Such a change would need neither a permission nor an approval.
            let is_hidden = |(name, deployed): (&String, &DeployedScenario)| {
                known.scenarios.get(name) == Some(deployed)
                    && before.scenarios.get(name) != after.scenarios.get(name)
            };
            if wanted.scenarios.iter().any(is_hidden) {
                return Err(reject(
                    "a scenario changes only while the override lasts, so the plan cannot show \
                     this",
                ));
            }
        }
        Ok(revision)
    }
}

fn explained(error: ContentsError) -> Status {
    match &error {
        ContentsError::Problems { errors, .. } => {
            let first = errors.first().map(|first| {
                format!(
                    ": `{}`: {} ({})",
                    first.span.path, first.message, first.code
                )
            });
            Status::failed_precondition(format!(
                "with this value, the workspace has errors{}",
                first.unwrap_or_default()
            ))
        }
        ContentsError::Open(OpenError::UnknownVariable { known, .. }) => {
            let known = if known.is_empty() {
                "none".to_owned()
            } else {
                format!("`{}`", known.join("`, `"))
            };
            Status::invalid_argument(format!("{error}; the workspace has {known}"))
        }
        _ => Status::invalid_argument(error.to_string()),
    }
}
