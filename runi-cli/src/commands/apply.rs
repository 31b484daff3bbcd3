//! `runi apply`: deploys the workspace to the cluster.

use super::plan;
use crate::cli::{DataFormat, GlobalArgs};
use crate::cluster::{ClusterSession, idempotent};
use crate::error::{CommandError, Exit};
use crate::render::cluster::print_state;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use prost::Message;
use runi_api::json;
use runi_api::v1::action::Kind;
use runi_api::v1::run::State;
use runi_api::v1::{ApplyRequest, ListScenariosRequest, Plan, Run, Scenario, SetSecretRequest};
use runi_cluster::secret_scope;
use runi_io::secret::{SecretOrigin, SecretOrigins, find_key};
use runi_lang::workspace::manifest::SecretSource;
use runi_sbom::Artifact;
use std::collections::BTreeSet;
use std::path::PathBuf;
use tonic::{Code, Response};

#[derive(Debug, Args)]
#[command(after_help = "\
New, changed and drifted scenarios run once, followed by their downstream scenarios.

Examples:
  runi apply
  runi apply --wait
  runi apply --env prod --artifact oci://ghcr.io/acme/orders:1.2.0
  runi apply release.plan")]
pub(crate) struct ApplyArgs {
    /// Apply a plan saved by `runi plan --out`
    #[arg(value_name = "PLAN", conflicts_with_all = ["artifact", "keep_drift"])]
    pub plan: Option<PathBuf>,
    #[command(flatten)]
    pub source: plan::PlanSource,
    #[command(flatten)]
    pub options: ApplyOptions,
}

/// The options that `runi apply` shares with `runi cluster rollback`.
#[derive(Debug, Args)]
pub(crate) struct ApplyOptions {
    /// Also remove scenarios and herds that the new deployment does not declare
    #[arg(long)]
    pub remove: bool,
    /// Apply even if this breaks consumers in other deployments
    #[arg(long)]
    pub allow_breaking: bool,
    /// Wait for runs to finish and streams to catch up
    #[arg(long)]
    pub wait: bool,
}

/// How often a plan is made, if the cluster changes before it is applied.
const PLAN_ATTEMPTS: u32 = 3;

pub(super) fn exec(
    args: &ApplyArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let cluster = ClusterSession::connect()?;
    let Some(path) = &args.plan else {
        let make_plan = || {
            let (plan, artifact) = plan::make(&cluster, &args.source, global, shell)?;
            share_generated_keys(&cluster, &plan, &artifact, global, shell)?;
            Ok(plan)
        };
        return plan_and_execute(&cluster, make_plan, &args.options, shell);
    };

    let path = global.directory().join(path);
    let bytes = std::fs::read(&path).map_err(CommandError::io("read", &path))?;
    let plan = Plan::decode(bytes.as_slice()).map_err(|_| {
        CommandError::usage(format!("`{}` is not a plan", path.display()))
            .hint("`runi plan --out FILE` writes one")
    })?;
    plan::check_directories(&plan, global, shell)?;
    execute(&cluster, &plan, &args.options, shell)?.ok_or_else(stale_plan)
}

/// Gives a cluster that runs `dev` in this workspace the keys of local runs, unless it has its own.
/// Both write the same outputs, so with different keys, each would reject the rows of the other.
fn share_generated_keys(
    cluster: &ClusterSession,
    plan: &Plan,
    artifact: &Artifact,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<(), CommandError> {
    // Another machine may have a directory with the same path.
    if !cluster.is_local() {
        return Ok(());
    }

    let settings = plan::settings(artifact)?;
    let environment = settings.environments.get(&plan.environment);
    let (Some(environment), Some(root)) = (
        environment.filter(|it| it.is_dev()),
        plan::shared_root(plan, global),
    ) else {
        return Ok(());
    };

    let mut keys = BTreeSet::new();
    let pipelines = artifact.plan(&environment.name).ok().flatten();
    for pipeline in pipelines.iter().flatten() {
        let herd = pipeline.herd_in(&plan.workspace);
        let is_generated = |it: &&String| environment.secret(it) == Some(SecretSource::Generate);
        let references = pipeline.secrets().filter(is_generated);
        keys.extend(references.map(|reference| (herd.clone(), reference)));
    }

    for (herd, reference) in keys {
        let origins = SecretOrigins::from([(reference.clone(), SecretOrigin::Generated)]);
        // If local runs cannot have a key, the cluster generates one.
        let (Some((_, name)), Ok(key)) = (
            secret_scope(reference, &herd).filter(|(owner, _)| *owner == herd),
            find_key(reference, &origins, &root),
        ) else {
            continue;
        };

        let request = idempotent(SetSecretRequest {
            herd: herd.clone(),
            name: name.to_owned(),
            environment: environment.name.clone(),
            value: key.to_vec().into(),
            force: false,
            generated: true,
        });
        let outcome = cluster.call(async |client| match client.set_secret(request()).await {
            Err(status)
                if matches!(status.code(), Code::AlreadyExists | Code::PermissionDenied) =>
            {
                Ok(Response::new(status.code()))
            }
            response => response.map(|_| Response::new(Code::Ok)),
        })?;

        let key = format!("the key `{herd}/{name}` of local runs");
        match outcome {
            Code::Ok => shell.status(
                StatusTone::Note,
                "Shared",
                &format!("{key} with the cluster"),
            ),
            Code::PermissionDenied => shell.note(&format!(
                "you may not store {key} in the cluster, so the two may mask values differently"
            )),
            _ => {}
        }
    }
    Ok(())
}

/// Makes a plan and applies it. A run that ends in between can make it stale, so it tries again.
pub(super) fn plan_and_execute(
    cluster: &ClusterSession,
    make_plan: impl Fn() -> Result<Plan, CommandError>,
    options: &ApplyOptions,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    for _ in 0..PLAN_ATTEMPTS {
        if let Some(exit) = execute(cluster, &make_plan()?, options, shell)? {
            return Ok(exit);
        }
        shell.note("the cluster has changed in the meantime");
    }
    Err(stale_plan())
}

fn stale_plan() -> CommandError {
    CommandError::problems("the cluster has changed since this plan was made; create a new plan")
}

/// Prints a plan, and applies it. Returns `None` if it is stale.
fn execute(
    cluster: &ClusterSession,
    plan: &Plan,
    options: &ApplyOptions,
    shell: &Shell,
) -> Result<Option<Exit>, CommandError> {
    plan::print(plan, shell);
    require_confirmation(plan, options)?;

    let request = idempotent(ApplyRequest {
        plan: Some(plan.clone()),
    });
    let applied = cluster.call(async |client| match client.apply(request()).await {
        Err(status) if status.code() == Code::Aborted => Ok(Response::new(None)),
        response => response.map(|response| response.map(Some)),
    })?;
    let Some(applied) = applied else {
        return Ok(None);
    };

    if plan.actions.is_empty() {
        warn_about_failed_runs(cluster, plan, shell)?;
    }
    let format = DataFormat::Human;
    report_started(cluster, &applied.runs, options.wait, format, shell).map(Some)
}

fn require_confirmation(plan: &Plan, options: &ApplyOptions) -> Result<(), CommandError> {
    let count = |(noun, of_herds): (&str, bool)| {
        let removed = plan
            .actions
            .iter()
            .filter(|action| {
                action.kind() == Kind::Remove && action.scenario.is_empty() == of_herds
            })
            .count();
        (removed > 0).then(|| plural(removed as u64, noun))
    };
    let removed: Vec<String> = [("scenario", false), ("herd", true)]
        .into_iter()
        .filter_map(count)
        .collect();
    if !removed.is_empty() && !options.remove {
        let message = format!(
            "the plan removes {} from the cluster",
            removed.join(" and ")
        );
        return Err(CommandError::problems(message).hint("pass `--remove` to confirm"));
    }

    if !plan.broken_consumers.is_empty() && !options.allow_breaking {
        return Err(
            CommandError::problems("the plan breaks consumers in other deployments")
                .hint("update them first, or pass `--allow-breaking` to confirm"),
        );
    }
    Ok(())
}

/// Warns about scenarios whose last run failed. `runi apply` does not retry them if the same
/// version has succeeded before.
fn warn_about_failed_runs(
    cluster: &ClusterSession,
    plan: &Plan,
    shell: &Shell,
) -> Result<(), CommandError> {
    let request = ListScenariosRequest {
        workspace: plan.workspace.clone(),
    };
    let scenarios = cluster
        .call(async |client| client.list_scenarios(request.clone()).await)?
        .scenarios;
    let has_failed = |scenario: &&Scenario| {
        scenario
            .last_run
            .as_ref()
            .is_some_and(|run| matches!(run.state(), State::Failed | State::Skipped))
    };
    let failed: Vec<&str> = scenarios
        .iter()
        .filter(|scenario| scenario.environment == plan.environment)
        .filter(has_failed)
        .map(|scenario| scenario.name.as_str())
        .collect();
    if !failed.is_empty() {
        shell.warn(&format!(
            "the last runs of {0} have failed; `runi runs trigger {0} --env {1}` runs them again",
            failed.join(" "),
            plan.environment
        ));
    }
    Ok(())
}

/// Reports the started runs, and waits for them if `wait` is set.
pub(super) fn report_started(
    cluster: &ClusterSession,
    runs: &[Run],
    wait: bool,
    format: DataFormat,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    shell.status(
        StatusTone::Good,
        "Started",
        &plural(runs.len() as u64, "run"),
    );
    if !wait {
        if format == DataFormat::Json {
            shell.print_json(&json::list(runs))?;
        } else if !runs.is_empty() {
            shell.help("`runi runs ps` shows their status");
        }
        return Ok(Exit::Ok);
    }

    let ended = cluster.wait(runs, |run| print_state(run, shell))?;
    if format == DataFormat::Json {
        shell.print_json(&json::list(&ended))?;
    }

    Ok(
        if ended
            .iter()
            .all(|run| matches!(run.state(), State::Succeeded | State::Running))
        {
            Exit::Ok
        } else {
            Exit::Problems
        },
    )
}
