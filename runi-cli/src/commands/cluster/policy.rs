//! `runi cluster policy`: sets which artifacts an environment accepts.

use crate::cli::{DataFormat, FormatArgs, GlobalArgs};
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::render::cluster::time;
use crate::shell::{Shell, StatusTone};
use crate::{artifact, files};
use clap::{Args, Subcommand, ValueEnum};
use runi_api::v1::policy::Gitops;
use runi_api::v1::{ListPoliciesRequest, Policy, RemovePolicyRequest, SetPolicyRequest};
use runi_model::name::slug;
use std::path::PathBuf;
use toml_edit::DocumentMut;

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Set the trusted signers and the required attestations of an environment
    Set(PolicySetArgs),
    /// Show the policies
    #[command(after_help = "Examples:\n  runi cluster policy show --env prod")]
    Show(FormatArgs),
    /// Remove a policy; without any, an environment accepts what any account has signed
    #[command(after_help = "Examples:\n  runi cluster policy remove --env staging")]
    Remove {
        /// Workspace whose policy to remove (default: the policy for all workspaces)
        #[arg(long, value_name = "NAME")]
        workspace: Option<String>,
    },
}

#[derive(Debug, Args)]
#[command(after_help = "\
The policy applies to every apply, rollback and GitOps sync in the environment. If the file names a \
workspace, it applies only to that one. Only administrators can set it.

Examples:
  runi cluster policy set Runi.toml --env prod
  runi cluster policy set policy.toml --env prod --gitops required")]
pub(crate) struct PolicySetArgs {
    /// File with `[keys]` and `[policy]`, such as Runi.toml
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Whether to accept the cluster's own builds of a branch, which no key has signed
    #[arg(long, value_enum, default_value_t = GitopsBuilds::Untrusted, value_name = "TRUST")]
    pub gitops: GitopsBuilds,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum GitopsBuilds {
    /// Reject them
    Untrusted,
    /// Accept them, too
    Trusted,
    /// Accept nothing else
    Required,
}

impl PolicyCommand {
    pub(crate) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        let cluster = ClusterSession::connect()?;

        match self {
            Self::Set(args) => set(args, &cluster, global, shell)?,
            Self::Show(args) => show(args, &cluster, global, shell)?,
            Self::Remove { workspace } => {
                let request = RemovePolicyRequest {
                    environment: named_environment(global)?,
                    workspace: workspace.clone().unwrap_or_default(),
                };
                let removed =
                    cluster.call(async |client| client.remove_policy(request.clone()).await)?;
                shell.status(StatusTone::Good, "Removed", &describe(&removed));
            }
        }
        Ok(Exit::Ok)
    }
}

/// A policy that lands in the default environment by accident would protect nothing.
fn named_environment(global: &GlobalArgs) -> Result<String, CommandError> {
    global.env.clone().ok_or_else(|| {
        CommandError::usage("a policy belongs to one environment").hint("name it with `--env NAME`")
    })
}

fn set(
    args: &PolicySetArgs,
    cluster: &ClusterSession,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<(), CommandError> {
    let environment = named_environment(global)?;
    let trust = artifact::trust(Some(&args.file), global)?;

    // All accounts with a role can read a policy, so the rest of the file stays here.
    let text = files::read(&global.directory().join(&args.file))?;
    let mut settings: DocumentMut = text
        .parse()
        .map_err(|error| CommandError::usage(format!("`{}`: {error}", args.file.display())))?;
    let environment_is_declared = settings
        .get("env")
        .is_some_and(|environments| environments.get(environment.as_str()).is_some());
    settings.retain(|table, _| ["keys", "policy"].contains(&table));

    let gitops = match args.gitops {
        GitopsBuilds::Untrusted => Gitops::Untrusted,
        GitopsBuilds::Trusted => Gitops::Trusted,
        GitopsBuilds::Required => Gitops::Required,
    };
    let request = SetPolicyRequest {
        environment,
        workspace: trust.workspace.unwrap_or_default(),
        settings: settings.to_string(),
        trusted_root: trust.trusted_root.unwrap_or_default(),
        gitops: gitops.into(),
        environment_is_declared,
    };
    let policy = cluster.call_and_warn(shell, async |client| {
        client.set_policy(request.clone()).await
    })?;

    shell.status(StatusTone::Good, "Set", &describe(&policy));
    Ok(())
}

fn describe(policy: &Policy) -> String {
    match policy.workspace.as_str() {
        "" => format!("the policy of `{}` for all workspaces", policy.environment),
        name => format!("the policy of `{}` for `{name}`", policy.environment),
    }
}

fn show(
    args: &FormatArgs,
    cluster: &ClusterSession,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<(), CommandError> {
    let response =
        cluster.call(async |client| client.list_policies(ListPoliciesRequest {}).await)?;
    let mut policies = response.policies;
    if let Some(environment) = &global.env {
        policies.retain(|policy| policy.environment == slug(environment));
    }
    if args.format == DataFormat::Json {
        return shell.print_json(&runi_api::json::list(&policies));
    }

    if policies.is_empty() {
        shell.note("there is no policy, so the signature of any account is accepted");
    }
    for policy in policies {
        shell.print(&format!(
            "# {}: set by {} at {}; GitOps builds are {}\n{}\n",
            describe(&policy),
            policy.changed_by,
            time(policy.changed),
            policy.gitops().as_str_name().to_lowercase(),
            policy.settings.trim()
        ));
    }
    Ok(())
}
