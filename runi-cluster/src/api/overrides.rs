//! Overrides. Whoever sets one changes what runs, so this needs the same permission and the same approvals as a plan.

use super::deployments::{not_deployed, or_default};
use super::people::ClusterService;
use super::{Answer, caller};
use crate::access::Caller;
use crate::approvals::{Change, Consent, record_approved};
use crate::barn::Transaction;
use crate::deployment::Deployment;
use crate::overrides::{active, check_limits};
use crate::records::{deployment_key, json, overrides_key};
use crate::tidy::DAY;
use prost::Message;
use prost_types::Timestamp;
use runi_api::v1::{self as api, Override, Overrides};
use runi_lang::workspace::Permission;
use std::collections::BTreeSet;
use std::time::SystemTime;
use tonic::{Code, Request, Response, Status};

/// What has to last longer belongs in the workspace.
const MAX_DAYS: u32 = 366;
/// The greatest length of each text, in bytes. The audit log must have room for all of an override.
const MAX_TEXT: usize = 300;

fn at_the_same_time() -> Status {
    Status::aborted("the deployment or its overrides have changed at the same time; try again")
}

/// Checks what does not depend on the workspace.
fn checked(wanted: Option<Override>, by: &str) -> Result<Override, Status> {
    let wanted = wanted.ok_or_else(|| Status::invalid_argument("`override` is missing"))?;
    let texts = [
        &wanted.name,
        &wanted.scenario,
        &wanted.value,
        &wanted.reason,
    ];
    if texts
        .iter()
        .any(|text| text.len() > MAX_TEXT || text.chars().any(char::is_control))
    {
        return Err(Status::invalid_argument(format!(
            "a name, a value and a reason are each one line of at most {MAX_TEXT} bytes"
        )));
    }
    let (now, seconds) = (SystemTime::now(), wanted.until.unwrap_or_default().seconds);
    if seconds <= Timestamp::from(now).seconds
        || seconds > Timestamp::from(now + DAY * MAX_DAYS).seconds
    {
        return Err(Status::invalid_argument(format!(
            "an override has to end in the future, and within {MAX_DAYS} days"
        )));
    }
    Ok(Override {
        until: Some(Timestamp { seconds, nanos: 0 }),
        by: by.to_owned(),
        ..wanted
    })
}

impl ClusterService {
    /// The overrides that a caller may see.
    pub(super) fn shown_overrides(
        &self,
        workspace: &str,
        environment: &str,
        caller: &Caller,
    ) -> Result<Vec<Override>, Status> {
        let mut shown = Vec::new();
        for mut one in active(&self.0.barn, workspace, environment)?.0 {
            one.herds.retain(|herd| {
                self.can(caller, Permission::ReadRuns, herd)
                    .unwrap_or(false)
            });
            if !one.herds.is_empty() {
                shown.push(one);
            }
        }
        Ok(shown)
    }

    /// Refuses callers that can change no scenario of a deployment, before the cluster compiles anything for them.
    async fn require_developer(
        &self,
        caller: &Caller,
        deployment: &Deployment,
    ) -> Result<(), Status> {
        self.require_reader(caller, deployment).await?;
        let herds: BTreeSet<&String> = deployment
            .scenarios
            .values()
            .map(|deployed| &deployed.herd)
            .collect();
        let first = |permission| {
            herds
                .iter()
                .find(|herd| self.can(caller, permission, herd).unwrap_or(false))
        };
        match first(Permission::ApplyScenarios).or_else(|| first(Permission::ReadRuns)) {
            Some(herd) => {
                self.0
                    .require(caller, Permission::ApplyScenarios, herd)
                    .await
            }
            None => Err(at_the_same_time()),
        }
    }

    /// What the compiler says can name the files and variables of any herd.
    fn shown_error(&self, error: Status, deployment: &Deployment, caller: &Caller) -> Status {
        let reads_all = deployment.scenarios.values().all(|one| {
            self.can(caller, Permission::ReadRuns, &one.herd)
                .unwrap_or(false)
        });
        if reads_all
            || !matches!(
                error.code(),
                Code::InvalidArgument | Code::FailedPrecondition
            )
        {
            return error;
        }
        let next = "only those with a role in all of its herds see the reason, but `runi check --var NAME=VALUE` shows errors";
        Status::new(
            error.code(),
            format!("the overrides would not fit the workspace; {next}"),
        )
    }

    /// The herds whose scenarios an override changes, if it is valid beside the others.
    async fn herds_of(
        &self,
        new: &Override,
        others: &[Override],
        deployment: &Deployment,
        caller: &Caller,
    ) -> Result<BTreeSet<String>, Status> {
        let all = [others, std::slice::from_ref(new)].concat();
        if new.scenario.is_empty() {
            let shown = |error| self.shown_error(error, deployment, caller);
            let before = self
                .0
                .with_variables(deployment, others)
                .await
                .map_err(shown)?;
            let after = self
                .0
                .with_variables(deployment, &all)
                .await
                .map_err(shown)?;
            let changed = before
                .scenarios
                .iter()
                .filter(|(name, deployed)| after.scenarios.get(*name) != Some(*deployed));
            return Ok(changed.map(|(_, deployed)| deployed.herd.clone()).collect());
        }
        let deployed = deployment.scenarios.get(&new.scenario);
        let deployed = deployed.filter(|deployed| {
            self.can(caller, Permission::ReadRuns, &deployed.herd)
                .unwrap_or(false)
        });
        let deployed = deployed.ok_or_else(|| {
            Status::not_found(format!(
                "there is no scenario `{}`; `runi runs ps` lists them",
                new.scenario
            ))
        })?;
        let herd = self.0.herd(&deployed.herd)?;
        check_limits(
            deployed,
            &new.scenario,
            &all,
            herd.as_ref().map(|stored| &stored.herd),
        )?;
        Ok(BTreeSet::from([deployed.herd.clone()]))
    }

    pub(super) async fn store_override(
        &self,
        request: Request<api::SetOverrideRequest>,
    ) -> Answer<Override> {
        let caller = caller(&request)?;
        let api::SetOverrideRequest {
            workspace,
            environment,
            r#override,
        } = request.into_inner();
        let (environment, mut new) = (or_default(environment), checked(r#override, &caller.name)?);
        self.0.barn.catch_up().await?;
        let deployed = deployment_key(&workspace, &environment);
        let missing = || not_deployed(&workspace, &environment);
        let found = json::<Deployment>(&self.0.barn, &deployed)?;
        let (deployment, revision) = found
            .filter(|(deployment, _)| !deployment.scenarios.is_empty())
            .ok_or_else(missing)?;
        self.require_developer(&caller, &deployment).await?;
        let (mut overrides, listed) = active(&self.0.barn, &workspace, &environment)?;
        let replaced = overrides
            .iter()
            .position(|other| other.key() == new.key())
            .map(|at| overrides.remove(at));
        let mut herds = self
            .herds_of(&new, &overrides, &deployment, &caller)
            .await?;
        if herds.is_empty() {
            let next = "`runi cluster config unset` brings back the value of `Runi.toml`";
            return Err(Status::failed_precondition(format!(
                "this value of `{}` changes no scenario; {next}",
                new.name
            )));
        }
        new.herds = herds.iter().cloned().collect();
        // The herds of the earlier value lose it.
        herds.extend(replaced.iter().flat_map(|replaced| replaced.herds.clone()));
        for herd in &herds {
            self.0
                .require(&caller, Permission::ApplyScenarios, herd)
                .await?;
        }
        // The same request may come twice, and the first one has used up the approvals.
        if replaced.as_ref() == Some(&new) {
            return Ok(Response::new(new));
        }
        overrides.push(new.clone());
        if new.scenario.is_empty() {
            self.0
                .check_combinations(&deployment, &overrides)
                .await
                .map_err(|error| self.shown_error(error, &deployment, &caller))?;
        }
        let Deployment {
            workspace,
            environment,
            ..
        } = deployment;
        let (key, title) = (overrides_key(&workspace, &environment), new.to_string());
        let reason = if new.reason.is_empty() {
            String::new()
        } else {
            format!(", with the reason {:?}", new.reason)
        };
        let (action, detail) = (
            format!("set an override for `{workspace}` in `{environment}`"),
            format!(": {title}{reason}"),
        );
        let effects = herds
            .iter()
            .map(|herd| (herd.clone(), format!("overrides `{}`", new.key())))
            .collect();
        let change = Change {
            workspace,
            environment,
            revision,
            subject: new.key(),
            title,
            effects,
        };
        let transaction = Transaction::default()
            .require(deployed, revision)
            .require(&key, listed);
        let transaction = transaction.put(key, Overrides { overrides }.encode_to_vec());
        let (transaction, demands) = match self
            .0
            .consent(transaction, change, &caller.name, [])
            .await?
        {
            Consent::Given(transaction, demands) => (transaction, demands),
            Consent::Missing(reason) => {
                return Err(Status::failed_precondition(format!(
                    "{reason}; then repeat this command"
                )));
            }
        };
        let transaction =
            record_approved(transaction, herds, &demands, &caller.name, &action, &detail)?;
        if self.0.barn.commit(transaction).await?.committed {
            Ok(Response::new(new))
        } else {
            Err(at_the_same_time())
        }
    }

    pub(super) async fn overrides(
        &self,
        request: Request<api::ListOverridesRequest>,
    ) -> Answer<Overrides> {
        let caller = caller(&request)?;
        let api::ListOverridesRequest {
            workspace,
            environment,
        } = request.into_inner();
        self.0.barn.catch_up().await?;
        Ok(Response::new(Overrides {
            overrides: self.shown_overrides(&workspace, &or_default(environment), &caller)?,
        }))
    }

    /// This needs no approval, because it brings back a value that was approved.
    pub(super) async fn forget_override(
        &self,
        request: Request<api::RemoveOverrideRequest>,
    ) -> Answer<Override> {
        let caller = caller(&request)?;
        let api::RemoveOverrideRequest {
            workspace,
            environment,
            name,
            scenario,
        } = request.into_inner();
        let (environment, name) = (
            or_default(environment),
            Override {
                name,
                scenario,
                ..Override::default()
            }
            .key(),
        );
        self.0.barn.catch_up().await?;
        let (mut overrides, revision) = active(&self.0.barn, &workspace, &environment)?;
        let is_shown = self
            .shown_overrides(&workspace, &environment, &caller)?
            .iter()
            .any(|one| one.key() == name);
        let at = overrides
            .iter()
            .position(|one| is_shown && one.key() == name);
        let removed = overrides.remove(at.ok_or_else(|| {
            Status::not_found(format!(
                "`{name}` has no override; `runi cluster config list` shows all"
            ))
        })?);
        for herd in &removed.herds {
            self.0
                .require(&caller, Permission::ApplyScenarios, herd)
                .await?;
        }
        let key = overrides_key(&workspace, &environment);
        let deployed = deployment_key(&workspace, &environment);
        let found = json::<Deployment>(&self.0.barn, &deployed)?;
        if let Some((deployment, _)) = found.as_ref().filter(|_| removed.scenario.is_empty()) {
            self.0
                .check_combinations(deployment, &overrides)
                .await
                .map_err(|error| {
                    let error = self.shown_error(error, deployment, &caller);
                    Status::new(
                        error.code(),
                        format!(
                            "end the overrides that need `{name}` first: {}",
                            error.message()
                        ),
                    )
                })?;
        }
        let transaction =
            Transaction::default().require(deployed, found.map_or(0, |(_, revision)| revision));
        let transaction = transaction
            .require(&key, revision)
            .put(key, Overrides { overrides }.encode_to_vec());
        let action = format!("ended the override of `{name}` for `{workspace}` in `{environment}`");
        let transaction = record_approved(
            transaction,
            removed.herds.clone(),
            &[],
            &caller.name,
            &action,
            "",
        )?;
        if self.0.barn.commit(transaction).await?.committed {
            Ok(Response::new(removed))
        } else {
            Err(at_the_same_time())
        }
    }
}
