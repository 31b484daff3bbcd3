//! Temporary overrides for variables and resource limits.
//!
//! An override never changes an artifact. A run verifies the signed sources as usual and compiles
//! them with the new value, so every compiler check still applies. Expired overrides are filtered
//! on read and dropped by the next write.

use super::artifacts::ArtifactStore;
use super::deployment::{DeclaredState, DeployedScenario, Deployment, set_limits};
use crate::store::keys::EnvironmentId;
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

pub(crate) const OVERRIDES: Table<EnvironmentId, Overrides, Protobuf> = Table::new("overrides/");

pub(crate) fn overrides_key(workspace: &str, environment: &str) -> Key<Overrides, Protobuf> {
    OVERRIDES.key(&EnvironmentId::new(workspace, environment))
}

/// The minimum limits with which a run can start.
const MIN_CPU_MILLI: u64 = 10;
const MIN_MEMORY: u64 = 64 << 20;
/// An upper bound that exceeds any node, and keeps sums from overflowing.
const MAX_LIMIT: u64 = 1 << 50;

/// The unexpired overrides, and the revision of their list.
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

/// The overridden variables as name-value pairs, by herd.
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

/// Sets a run's overrides and resource limits.
pub(crate) fn prepare(
    barn: &Barn,
    run: &mut Run,
    deployed: &DeployedScenario,
    herd: Option<&Herd>,
) -> Result<(), BarnError> {
    // Retries keep the first attempt's values. Otherwise they could write duplicate rows.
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
    #[error("unknown limit `{name}`; use `{scenario}.cpu` or `{scenario}.memory`")]
    Unknown { name: String, scenario: String },
    #[error("`{value}` is not a valid value for `{name}`; expected {expected}")]
    InvalidValue {
        name: String,
        value: String,
        expected: &'static str,
    },
}

/// Applies limit overrides to a scenario. `None` if there are none.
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
                MIN_CPU_MILLI,
                "at least `10m` cores, such as `2` or `0.5`",
            ),
            "memory" => (
                &mut resources.memory,
                parse_bytes(value),
                MIN_MEMORY,
                "at least `64MiB`, such as `4GiB`",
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

/// Rejects limits that are malformed or exceed the herd's quotas.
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

    let slices = limited.slices();
    let quotas = herd.map(|herd| herd.quotas.clone()).unwrap_or_default();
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

    let next = "raise `[quotas]` in the herd's file";
    Err(Status::failed_precondition(format!(
        "`{scenario}` would need more than the {quota} of the herd `{}`; {next}",
        deployed.herd
    )))
}

/// The sets of variable overrides that can be active together: per herd and across all herds, now
/// and after each expiry.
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
                            "a run could receive only `{names}`, without the other overrides: {}",
                            error.message()
                        ),
                    )
                })?;
        }
        Ok(())
    }

    /// Recompiles a deployment with overridden variables. Rejects values whose effect requires a
    /// new release.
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
        let archive = self.archive(&deployment.artifact)?.unwrap_or_default();
        self.sandbox
            .check_variables(&archive, &environment, &variables)
            .await?;

        let compile = move || {
            let compiled = CompiledArtifact::of(&artifact, &environment, variables, &engine)
                .map_err(compile_error_status)?;
            DeclaredState::from_pipelines(&artifact, &environment, &compiled.pipelines)
                .map_err(|error| Status::internal(error.to_string()))
        };
        let changed = blocking(compile)
            .await?
            .ok_or_else(|| Status::internal("the environment is missing from the artifact"))?
            .deployment;

        // Secret checks, schedules and run order are all based on the artifact's own declaration.
        let is_like = |(name, deployed): (&String, &DeployedScenario)| {
            changed.scenarios.get(name).is_some_and(|other| {
                other.secrets == deployed.secrets
                    && other.after == deployed.after
                    && other.schedule == deployed.schedule
            })
        };
        if !deployment.scenarios.iter().all(is_like) {
            let message = "this value would change a scenario's secrets, schedule or upstream scenarios; \
                 change `Runi.toml` instead";
            return Err(Status::failed_precondition(message));
        }
        Ok(changed)
    }

    /// Rejects a new version that would fail under an active override, or change in a way that the
    /// plan does not show. Returns the revision of the overrides.
    pub(crate) async fn check_overrides(
        &self,
        desired: &Deployment,
        current: Option<&Deployment>,
    ) -> Result<u64, Status> {
        let (overrides, revision) = active(&self.barn, &desired.workspace, &desired.environment)?;
        let Some(current) = current else {
            return Ok(revision);
        };

        let reject = |reason: &str| {
            let next = "`runi cluster config list` shows the overrides, and `runi cluster config unset` \
                 removes one";
            Status::failed_precondition(format!(
                "an override is incompatible with this version: {reason}; {next}"
            ))
        };

        for together in combinations(&overrides) {
            let after = self
                .with_variables(desired, &together)
                .await
                .map_err(|error| reject(error.message()))?;
            let before = self
                .with_variables(current, &together)
                .await
                .map_err(|error| reject(error.message()))?;

            // Such a change would bypass permissions and approvals.
            let is_hidden = |(name, deployed): (&String, &DeployedScenario)| {
                current.scenarios.get(name) == Some(deployed)
                    && before.scenarios.get(name) != after.scenarios.get(name)
            };
            if desired.scenarios.iter().any(is_hidden) {
                return Err(reject(
                    "a scenario changes only while the override is active, so the plan cannot \
                     show the change",
                ));
            }
        }
        Ok(revision)
    }
}

fn compile_error_status(error: ContentsError) -> Status {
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
