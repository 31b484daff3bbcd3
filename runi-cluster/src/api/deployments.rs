//! Plans, and what the cluster runs.

use super::approvals::change;
use super::people::ClusterService;
use super::runs::Repeatable;
use super::{Answer, caller, traceparent};
use crate::access::Caller;
use crate::approvals::{Consent, record_approved};
use crate::artifacts::blocking;
use crate::barn::{BarnError, Entry, Transaction};
use crate::catalog;
use crate::cluster::encode;
use crate::deployment::{Declared, Deployed, Deployment, Fetched, Release};
use crate::drift::{self, retired, undeclared_herds};
use crate::metadata;
use crate::records::{
    self, all_json, deployment_key, from_json, herd_key, json, overrides_key, paused_key,
    release_prefix,
};
use crate::roles::StoredHerd;
use crate::runs::new_runs;
use crate::streams::Service;
use runi_api::v1::action::Kind;
use runi_api::v1::{self as api, Action, Run};
use runi_lang::workspace::Permission;
use runi_lang::workspace::manifest::DEFAULT_ENVIRONMENT;
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;
use tonic::{Request, Response, Status};

/// An artifact beside what the cluster runs at the moment.
struct Comparison {
    declared: Declared,
    known: Option<Deployment>,
    plan: api::Plan,
    /// What the plan needs in which herd.
    needs: BTreeSet<(String, Permission)>,
    /// The revisions of the herds that are declared or removed.
    revisions: BTreeMap<String, u64>,
}

/// How many releases are listed.
const RELEASES: usize = 100;

/// The environment that a caller means who names none.
pub(super) fn or_default(environment: String) -> String {
    if environment.is_empty() {
        DEFAULT_ENVIRONMENT.to_owned()
    } else {
        environment
    }
}

pub(super) fn not_deployed(workspace: &str, environment: &str) -> Status {
    Status::not_found(format!(
        "the cluster does not run `{workspace}` in the environment `{environment}`; `--env` names another one"
    ))
}

/// Why a plan is refused that was right a moment ago.
pub(crate) const STALE: &str = "the cluster has changed since this plan was made; make a new one";

/// Where a plan comes from, if not from the caller alone.
#[derive(Default)]
pub(crate) struct Origin {
    /// What is stored together with the plan.
    pub transaction: Transaction,
    /// Who must not approve it.
    pub authors: Vec<String>,
    /// `None` unless it comes from a branch.
    pub fetched: Option<Fetched>,
    /// The span of whoever has asked for it. Empty if there is none.
    pub traceparent: String,
}

pub(crate) enum Applied {
    Started(Vec<Run>),
    /// Says which approvals are missing.
    Waiting(String),
}

impl ClusterService {
    pub(super) async fn store_artifact(
        &self,
        request: Request<api::UploadArtifactRequest>,
    ) -> Answer<api::Artifact> {
        let caller = caller(&request)?;
        self.require_any(&caller, "upload artifacts").await?;
        let artifact = self
            .0
            .store_artifact(request.into_inner().archive, &caller.name, None)
            .await?;
        Ok(Response::new(artifact))
    }

    /// The actions for the scenarios of a deployment.
    fn scenario_plan(
        &self,
        wanted: &Deployment,
        known: Option<&Deployment>,
        revision: u64,
        keep_drift: bool,
    ) -> Result<api::Plan, Status> {
        let drifted = if keep_drift {
            BTreeSet::new()
        } else {
            drift::drifted(&self.0.barn, wanted)?
        };
        Ok(api::Plan {
            keep_drift,
            ..wanted.plan(known, revision, &drifted)
        })
    }

    /// Reads an artifact that was uploaded, and compares it with what the cluster runs at the moment.
    async fn compare(
        &self,
        artifact: &str,
        environment: &str,
        keep_drift: bool,
    ) -> Result<Comparison, Status> {
        let cluster = &self.0;
        let (opened, _directory) = cluster.open_artifact(artifact).await?;
        let name = environment.to_owned();
        // Large workspaces take long.
        let read = move || {
            Declared::of(&opened, &name)
                .map_err(|error| Status::invalid_argument(error.to_string()))
        };
        let declared = blocking(read).await?;
        let declared = declared.ok_or_else(|| {
            Status::not_found(format!("the workspace has no environment `{environment}`"))
        })?;
        let wanted = &declared.deployment;
        if let Some(reason) = wanted
            .foreign_secret()
            .or_else(|| declared.obstacle.clone())
        {
            return Err(Status::failed_precondition(reason));
        }
        let known = json::<Deployment>(
            &cluster.barn,
            &deployment_key(&wanted.workspace, environment),
        )?;
        let (known, revision) =
            known.map_or((None, 0), |(known, revision)| (Some(known), revision));
        if let Some(reason) = known
            .as_ref()
            .and_then(|known| wanted.renamed_stream(known))
        {
            return Err(Status::failed_precondition(reason));
        }
        let mut plan = self.scenario_plan(wanted, known.as_ref(), revision, keep_drift)?;
        let mut revisions = BTreeMap::new();
        plan.actions
            .extend(self.herd_actions(&declared, &mut revisions)?);
        // Whoever moves a scenario to another herd needs the consent of both.
        let moved = known
            .iter()
            .flat_map(|known| &known.scenarios)
            .filter(|(name, before)| {
                wanted
                    .scenarios
                    .get(*name)
                    .is_some_and(|deployed| deployed.herd != before.herd)
            });
        let moved = moved.map(|(_, before)| (before.herd.clone(), Permission::ApplyScenarios));
        let needed = |action: &Action| {
            if action.scenario.is_empty() {
                Permission::ApplyHerd
            } else {
                Permission::ApplyScenarios
            }
        };
        let needs = plan
            .actions
            .iter()
            .map(|action| (action.herd.clone(), needed(action)))
            .chain(moved)
            .collect();
        Ok(Comparison {
            declared,
            known,
            plan,
            needs,
            revisions,
        })
    }

    /// The plan for an artifact that runs already. `None` if something may have changed. This needs no look into the artifact, which can be large.
    fn unchanged(
        &self,
        artifact: &str,
        environment: &str,
        keep_drift: bool,
    ) -> Result<Option<(Deployment, api::Plan)>, Status> {
        let entries = self.0.barn.all(records::DEPLOYMENTS)?;
        let read = |entry: &Entry| Ok((from_json::<Deployment>(entry)?, entry.revision));
        let deployments = entries
            .iter()
            .map(read)
            .collect::<Result<Vec<_>, BarnError>>()?;
        let own = deployments
            .iter()
            .find(|(known, _)| known.artifact == artifact && known.environment == environment);
        let Some((known, revision)) = own else {
            return Ok(None);
        };
        // All environments share the herds, and other artifacts may have changed them.
        if deployments
            .iter()
            .any(|(other, _)| other.workspace == known.workspace && other.artifact != artifact)
        {
            return Ok(None);
        }
        Ok(Some((
            known.clone(),
            self.scenario_plan(known, Some(known), *revision, keep_drift)?,
        )))
    }

    /// Refuses callers without any role.
    async fn require_any(&self, caller: &Caller, action: &str) -> Result<(), Status> {
        if self.0.has_any_role(caller)? {
            return Ok(());
        }
        Err(self
            .0
            .refuse(
                &caller.name,
                action,
                format!(
                    "`{}` has no role in any herd that can `read:runs`",
                    caller.name
                ),
            )
            .await)
    }

    /// Refuses callers that cannot read any scenario of a deployment.
    pub(super) async fn require_reader(
        &self,
        caller: &Caller,
        deployment: &Deployment,
    ) -> Result<(), Status> {
        let mut refusal = None;
        for herd in deployment
            .scenarios
            .values()
            .map(|deployed| &deployed.herd)
            .collect::<BTreeSet<_>>()
        {
            match self.0.decide(caller, Permission::ReadRuns, herd)? {
                Ok(_) => return Ok(()),
                Err(reason) => refusal = Some(reason),
            }
        }
        match refusal {
            Some(reason) => Err(self
                .0
                .refuse(
                    &caller.name,
                    &format!("read the workspace `{}`", deployment.workspace),
                    reason,
                )
                .await),
            None => Ok(()),
        }
    }

    /// The herds that are new, changed or not declared any more.
    fn herd_actions(
        &self,
        declared: &Declared,
        revisions: &mut BTreeMap<String, u64>,
    ) -> Result<Vec<Action>, Status> {
        let mut actions = Vec::new();
        for (name, herd) in &declared.herds {
            let known = json::<StoredHerd>(&self.0.barn, &herd_key(name))?;
            revisions.insert(
                name.clone(),
                known.as_ref().map_or(0, |(_, revision)| *revision),
            );
            let kind = match known.map(|(known, _)| known) {
                None => Kind::Add,
                Some(known) if known.workspace != declared.deployment.workspace => {
                    let message = format!(
                        "the herd `{name}` belongs to the workspace `{}`; use another name",
                        known.workspace
                    );
                    return Err(Status::failed_precondition(message));
                }
                Some(known) if known.herd != *herd => Kind::Change,
                Some(_) => continue,
            };
            actions.push(Action {
                kind: kind.into(),
                scenario: String::new(),
                herd: name.clone(),
            });
        }
        for (herd, revision) in undeclared_herds(&self.0.barn, declared)? {
            revisions.insert(herd.clone(), revision);
            actions.push(Action {
                kind: Kind::Remove.into(),
                scenario: String::new(),
                herd,
            });
        }
        Ok(actions)
    }

    pub(crate) async fn plan(&self, request: Request<api::MakePlanRequest>) -> Answer<api::Plan> {
        let caller = caller(&request)?;
        self.require_any(&caller, "make plans").await?;
        let api::MakePlanRequest {
            artifact,
            environment,
            keep_drift,
        } = request.into_inner();
        let environment = or_default(environment);
        self.0.barn.catch_up().await?;
        if let Some((deployment, plan)) = self.unchanged(&artifact, &environment, keep_drift)? {
            self.require_reader(&caller, &deployment).await?;
            return self.shown(plan, &deployment, &caller);
        }
        let Comparison {
            declared,
            known,
            mut plan,
            ..
        } = self.compare(&artifact, &environment, keep_drift).await?;
        self.require_reader(&caller, &declared.deployment).await?;
        // Anybody can give a workspace the name of another one, and the plan lists what this one has.
        let key = deployment_key(&declared.deployment.workspace, &environment);
        if let Some((stored, _)) = json::<Deployment>(&self.0.barn, &key)? {
            self.require_reader(&caller, &stored).await?;
        }
        self.0
            .check_overrides(&declared.deployment, known.as_ref())
            .await?;
        plan.demands = self.demanded(&plan, known.as_ref())?;
        self.shown(plan, &declared.deployment, &caller)
    }

    /// Hides the names of scenarios that the caller may not see. It cannot apply such a plan anyway.
    fn shown(
        &self,
        mut plan: api::Plan,
        deployment: &Deployment,
        caller: &Caller,
    ) -> Answer<api::Plan> {
        let herds: BTreeSet<String> = plan
            .actions
            .iter()
            .map(|action| action.herd.clone())
            .collect();
        for herd in herds {
            if !self.can(caller, Permission::ReadRuns, &herd)? {
                let hidden = plan
                    .actions
                    .iter_mut()
                    .filter(|action| action.herd == herd && !action.scenario.is_empty());
                hidden.for_each(|action| "(hidden)".clone_into(&mut action.scenario));
            }
        }
        plan.overrides = self.shown_overrides(&plan.workspace, &plan.environment, caller)?;
        Ok(self.missing_secrets(caller, deployment)?.answer(plan))
    }

    pub(super) async fn apply_plan(
        &self,
        request: Request<api::ApplyRequest>,
    ) -> Answer<api::ApplyResponse> {
        let caller = caller(&request)?;
        let key = Repeatable::of(&request, &caller);
        let origin = Origin {
            traceparent: traceparent(&request),
            ..Origin::default()
        };
        let plan = request
            .into_inner()
            .plan
            .ok_or_else(|| Status::invalid_argument("`plan` is missing"))?;
        self.0.barn.catch_up().await?;
        if let Some(runs) = self.earlier_runs(key.as_ref(), &caller).await? {
            return Ok(Response::new(api::ApplyResponse { runs }));
        }
        match self.apply_as(&caller, plan, key, origin).await? {
            Applied::Started(runs) => Ok(Response::new(api::ApplyResponse { runs })),
            Applied::Waiting(reason) => Err(Status::failed_precondition(format!(
                "{reason}; then repeat this command"
            ))),
        }
    }

    /// The only way to change what the cluster runs, for people and for branches.
    pub(crate) async fn apply_as(
        &self,
        caller: &Caller,
        plan: api::Plan,
        key: Option<Repeatable>,
        origin: Origin,
    ) -> Result<Applied, Status> {
        let plan = api::Plan {
            overrides: Vec::new(),
            demands: Vec::new(),
            ..plan
        };
        self.require_any(caller, "apply plans").await?;
        let stale = || Status::failed_precondition(STALE);
        let Comparison {
            declared,
            known,
            plan: current,
            needs,
            revisions,
        } = self
            .compare(&plan.artifact, &plan.environment, plan.keep_drift)
            .await?;
        for (herd, permission) in &needs {
            self.0.require(caller, *permission, herd).await?;
        }
        if current != plan {
            return Err(stale());
        }
        if plan.actions.is_empty() {
            return Ok(Applied::Started(Vec::new()));
        }
        let wanted = &declared.deployment;
        let overrides = self.0.check_overrides(wanted, known.as_ref()).await?;
        let transaction = origin.transaction.require(
            overrides_key(&wanted.workspace, &wanted.environment),
            overrides,
        );
        let (uploader, commit) = self
            .0
            .stored_artifact(&plan.artifact)?
            .map(|stored| (stored.by, stored.commit))
            .ok_or_else(stale)?;
        let change = change(&plan, known.as_ref(), &commit, origin.fetched.is_some());
        let authors = origin.authors.into_iter().chain([uploader]);
        let (mut transaction, demands) = match self
            .0
            .consent(transaction, change, &caller.name, authors)
            .await?
        {
            Consent::Given(transaction, demands) => (transaction, demands),
            Consent::Missing(reason) => return Ok(Applied::Waiting(reason)),
        };
        let running = plan
            .actions
            .iter()
            .filter(|action| action.kind() != Kind::Reschedule);
        let mut affected: BTreeSet<String> = running
            .map(|action| action.scenario.clone())
            .filter(|name| wanted.scenarios.contains_key(name))
            .collect();
        for (name, _) in known.iter().flat_map(Deployment::services) {
            let paused = paused_key(&wanted.workspace, &wanted.environment, name);
            if !wanted.scenarios.get(name).is_some_and(Deployed::is_service) {
                transaction = transaction.remove(paused);
            } else if let Some(pause) = self.0.barn.get(&paused)?
                && Service::of(&self.0.barn, wanted, name)?.rests()
            {
                // The new version starts when the pause ends.
                transaction = transaction.require(paused, pause.revision);
                affected.remove(name);
            }
        }
        let ids = records::new_ids(&self.0.barn, records::RUNS)?;
        let mut runs = new_runs(ids, wanted, &affected, &caller.name, &|herd| {
            declared.herds.get(herd)
        });
        runs.iter_mut()
            .for_each(|run| run.traceparent.clone_from(&origin.traceparent));
        let deployment = deployment_key(&wanted.workspace, &wanted.environment);
        let mut transaction = transaction
            .require(&deployment, plan.revision)
            .put(&deployment, encode(wanted)?);
        for (name, revision) in &revisions {
            let stored = match declared.herds.get(name) {
                Some(herd) => StoredHerd {
                    workspace: wanted.workspace.clone(),
                    herd: herd.clone(),
                },
                None => retired(&wanted.workspace, name),
            };
            transaction = transaction
                .require(herd_key(name), *revision)
                .put(herd_key(name), encode(&stored)?);
        }
        transaction = known.iter().try_fold(transaction, |transaction, known| {
            catalog::forget(&self.0.barn, transaction, known, wanted)
        })?;
        transaction =
            metadata::remember_contracts(&self.0.barn, transaction, &declared, &caller.name)?;
        transaction = runs.iter().fold(transaction, drift::expect);
        for removed in plan
            .actions
            .iter()
            .filter(|action| action.kind() == Kind::Remove && !action.scenario.is_empty())
        {
            transaction = drift::forget(transaction, wanted, &removed.scenario);
        }
        let approved_by = demands
            .iter()
            .map(|demand| (demand.herd.clone(), demand.approved_by.clone()))
            .collect();
        let fetched = origin.fetched;
        let detail = fetched
            .as_ref()
            .map(|Fetched { url, commit }| format!(", from the commit {commit} of {url}"))
            .unwrap_or_default();
        let release = Release {
            artifact: wanted.artifact.clone(),
            time: SystemTime::now(),
            by: caller.name.clone(),
            approved_by,
            fetched,
        };
        let prefix = release_prefix(&wanted.workspace, &wanted.environment);
        let number = format!(
            "{prefix}{}",
            records::new_ids(&self.0.barn, &prefix)?
                .next()
                .unwrap_or_default()
        );
        transaction = transaction.put(number, encode(&release)?);
        let action = format!(
            "applied {} of `{}` in `{}`",
            plan.artifact, plan.workspace, plan.environment
        );
        let readers = needs.into_iter().map(|(herd, _)| herd);
        let transaction = record_approved(
            transaction,
            readers,
            &demands,
            &caller.name,
            &action,
            &detail,
        )?;
        // So the first page after the change need not read the artifact again.
        self.0.catalogs.offer(&plan.artifact, declared.catalog);
        if self.start(transaction, &runs, key.as_ref()).await? {
            return Ok(Applied::Started(runs));
        }
        // The same request may have come twice at the same time.
        self.earlier_runs(key.as_ref(), caller)
            .await?
            .map(Applied::Started)
            .ok_or_else(stale)
    }

    pub(super) async fn releases(
        &self,
        request: Request<api::ListReleasesRequest>,
    ) -> Answer<api::ListReleasesResponse> {
        let caller = caller(&request)?;
        let api::ListReleasesRequest {
            workspace,
            environment,
        } = request.into_inner();
        let environment = or_default(environment);
        self.0.barn.catch_up().await?;
        let known = json::<Deployment>(&self.0.barn, &deployment_key(&workspace, &environment))?;
        let Some((deployment, _)) = known else {
            return Ok(Response::new(api::ListReleasesResponse::default()));
        };
        self.require_reader(&caller, &deployment).await?;
        let entries =
            self.0
                .barn
                .list_back(&release_prefix(&workspace, &environment), "", RELEASES)?;
        let releases = entries.iter().map(|entry| {
            let Release {
                artifact, time, by, ..
            } = from_json(entry)?;
            Ok(api::Release {
                artifact,
                time: Some(time.into()),
                by,
            })
        });
        Ok(Response::new(api::ListReleasesResponse {
            releases: releases.collect::<Result<_, BarnError>>()?,
        }))
    }

    pub(super) async fn scenarios(
        &self,
        request: Request<api::ListScenariosRequest>,
    ) -> Answer<api::ListScenariosResponse> {
        let caller = caller(&request)?;
        let workspace = request.into_inner().workspace;
        let barn = &self.0.barn;
        barn.catch_up().await?;
        let mut scenarios = Vec::new();
        for deployment in all_json::<Deployment>(barn, records::DEPLOYMENTS)? {
            if !workspace.is_empty() && deployment.workspace != workspace {
                continue;
            }
            for (name, deployed) in &deployment.scenarios {
                if !self.can(&caller, Permission::ReadRuns, &deployed.herd)? {
                    continue;
                }
                let (last_run, _) = records::latest_run(
                    barn,
                    &deployment.workspace,
                    &deployment.environment,
                    name,
                )?;
                let service = deployed
                    .is_service()
                    .then(|| Service::of(barn, &deployment, name))
                    .transpose()?;
                scenarios.push(api::Scenario {
                    restart: service.as_ref().and_then(Service::restart),
                    paused_by: service
                        .and_then(|service| service.paused_by)
                        .unwrap_or_default(),
                    workspace: deployment.workspace.clone(),
                    environment: deployment.environment.clone(),
                    name: name.clone(),
                    herd: deployed.herd.clone(),
                    artifact: deployment.artifact.clone(),
                    last_run,
                });
            }
        }
        Ok(Response::new(api::ListScenariosResponse { scenarios }))
    }

    pub(super) fn can(
        &self,
        caller: &Caller,
        permission: Permission,
        herd: &str,
    ) -> Result<bool, Status> {
        Ok(self.0.decide(caller, permission, herd)?.is_ok())
    }

    pub(super) async fn show_status(
        &self,
        request: Request<api::GetStatusRequest>,
    ) -> Answer<api::Status> {
        let caller = caller(&request)?;
        let members = self.0.barn.members();
        // A new leader also lists the machines that it has not heard of.
        let mut used: BTreeMap<_, _> = self
            .0
            .machine_names()?
            .into_iter()
            .map(|name| (name, api::Resources::default()))
            .collect();
        let queue = records::queue(&self.0.barn)?;
        let running = queue
            .iter()
            .filter(|(run, _)| run.state() == api::run::State::Running);
        for (agent, limits) in running.flat_map(|(run, _)| crate::runs::reserved(run)) {
            let total: &mut api::Resources = used.entry(agent.clone()).or_default();
            total.cpu_milli += limits.cpu_milli;
            total.memory += limits.memory;
        }
        let names = self.0.member_names()?;
        let full = self.0.barn.full_members();
        let member = |(id, address): (u64, String)| api::Member {
            id,
            address,
            leader: members.leader == Some(id),
            name: names.get(&id).cloned().unwrap_or_default(),
            connected: members.connected.contains(&id),
            disk_full: full.contains(&id),
        };
        Ok(Response::new(api::Status {
            growth: if caller.is_admin {
                crate::growth::describe(&self.0.barn)?
            } else {
                None
            },
            caller: caller.name,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            members: members.addresses.clone().into_iter().map(member).collect(),
            agents: self.0.agents.list(&used, &self.0.drained()?),
        }))
    }
}
