//! `runi cluster rollback`: redeploys an earlier version of the workspace.

use crate::cli::GlobalArgs;
use crate::cluster::ClusterSession;
use crate::commands::apply::execute;
use crate::commands::runs::trigger::target;
use crate::error::{CommandError, Exit};
use crate::render::cluster::time;
use crate::render::text::table;
use crate::shell::Shell;
use clap::Args;
use runi_api::v1::{ListReleasesRequest, MakePlanRequest};

#[derive(Debug, Args)]
#[command(after_help = "\
Rolls back to the previous version by default. The cluster stores all artifacts, so no \
repository is needed.

Examples:
  runi cluster rollback
  runi cluster rollback --list
  runi cluster rollback --to sha256:3f2a --env prod")]
pub(crate) struct RollbackArgs {
    /// List the deployed versions instead
    #[arg(long, conflicts_with = "to")]
    pub list: bool,
    /// Digest, or digest prefix, of the target version
    #[arg(long, value_name = "DIGEST")]
    pub to: Option<String>,
    /// Workspace name (default: the current workspace)
    #[arg(long, value_name = "NAME")]
    pub workspace: Option<String>,
    /// Also remove scenarios and herds that the earlier version does not declare
    #[arg(long)]
    pub remove: bool,
    /// Wait for runs to finish
    #[arg(long)]
    pub wait: bool,
}

pub(super) fn exec(
    args: &RollbackArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (workspace, environment) = target(args.workspace.as_ref(), global)?;
    let cluster = ClusterSession::connect()?;
    let request = ListReleasesRequest {
        workspace: workspace.clone(),
        environment: environment.clone(),
    };
    let releases = cluster
        .call(async |client| client.list_releases(request.clone()).await)?
        .releases;

    if args.list {
        let row = |release: &runi_api::v1::Release| {
            vec![
                time(release.time),
                release.by.clone(),
                release.artifact.clone(),
            ]
        };
        shell.print(&table(
            &["applied", "by", "version"],
            &[],
            &releases.iter().map(row).collect::<Vec<_>>(),
        ));
        return Ok(Exit::Ok);
    }

    let current = releases
        .first()
        .map(|release| release.artifact.clone())
        .unwrap_or_default();
    let wanted = releases.iter().find(|release| match &args.to {
        Some(digest) => {
            release.artifact.starts_with(digest)
                || release
                    .artifact
                    .trim_start_matches("sha256:")
                    .starts_with(digest)
        }
        None => release.artifact != current,
    });
    let wanted = wanted.ok_or_else(|| {
        CommandError::usage(format!(
            "the cluster has no such version of `{workspace}` in `{environment}`"
        ))
        .hint("`runi cluster rollback --list` shows all versions")
    })?;

    // Failures of unrelated scenarios must not block the rollback.
    let request = MakePlanRequest {
        artifact: wanted.artifact.clone(),
        environment,
        keep_drift: true,
        rollback: true,
    };
    let plan = cluster.call_and_warn(shell, async |client| {
        client.make_plan(request.clone()).await
    })?;
    execute(&cluster, plan, args.remove, args.wait, shell)
}
