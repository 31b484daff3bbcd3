//! `runi cluster rollback`: redeploys an earlier version of the workspace.

use crate::cli::GlobalArgs;
use crate::cluster::ClusterSession;
use crate::commands::apply::{ApplyOptions, plan_and_execute};
use crate::commands::plan::upload;
use crate::commands::runs::trigger::target;
use crate::error::{CommandError, Exit};
use crate::render::cluster::time;
use crate::render::text::table;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use runi_api::v1::{ListReleasesRequest, MakePlanRequest, Release};
use runi_sbom::{Artifact, ArtifactReference};

#[derive(Debug, Args)]
#[command(after_help = "\
By default, deploys what ran before the current version, so a second rollback undoes the first. The \
cluster stores all artifacts, so no \
repository is needed.

Examples:
  runi cluster rollback
  runi cluster rollback --list
  runi cluster rollback --to 1.2.0 --env prod")]
pub(crate) struct RollbackArgs {
    /// List the deployed versions instead
    #[arg(long, conflicts_with = "to")]
    pub list: bool,
    /// Version number, digest or digest prefix of the target
    #[arg(long, value_name = "VERSION", value_parser = NonEmptyStringValueParser::new())]
    pub to: Option<String>,
    /// Take the target from a registry, such as a release that was signed again with a new key
    #[arg(long, value_name = "REF", conflicts_with_all = ["to", "list"])]
    pub artifact: Option<ArtifactReference>,
    /// Workspace name (default: the current workspace)
    #[arg(long, value_name = "NAME")]
    pub workspace: Option<String>,
    #[command(flatten)]
    pub options: ApplyOptions,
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
        let row = |release: Release| {
            vec![
                time(release.time),
                release.by,
                release.version,
                release.artifact,
            ]
        };
        let rows: Vec<Vec<String>> = releases.into_iter().map(row).collect();
        shell.print(&table(&["applied", "by", "version", "digest"], &[], &rows));
        return Ok(Exit::Ok);
    }

    let mut to = args.to.clone();
    if let Some(reference) = &args.artifact {
        let artifact = Artifact::open(reference)?;
        upload(&cluster, &artifact, &environment)?;
        to = Some(artifact.digest().to_string());
    }

    let current = releases.first().cloned().unwrap_or_default();
    let wanted = match &to {
        Some(to) => find_release(&releases, to),
        None => releases.iter().find(|it| it.artifact != current.artifact),
    };
    let wanted = wanted.ok_or_else(|| {
        CommandError::usage(format!(
            "the cluster has no such version of `{workspace}` in `{environment}`"
        ))
        .hint("`runi cluster rollback --list` shows all versions")
    })?;

    let change = format!("from {} to {}", describe(&current), describe(wanted));
    shell.status(StatusTone::Note, "Reverting", &change);

    // Failures of unrelated scenarios must not block the rollback.
    let request = MakePlanRequest {
        artifact: wanted.artifact.clone(),
        environment,
        keep_drift: true,
        rollback: true,
    };
    let make_plan = || {
        cluster.call_and_warn(shell, async |client| {
            client.make_plan(request.clone()).await
        })
    };
    plan_and_execute(&cluster, make_plan, &args.options, shell)
}

/// The newest release with this version number or digest prefix.
fn find_release<'r>(releases: &'r [Release], name: &str) -> Option<&'r Release> {
    let prefix = name.trim_start_matches("sha256:");
    releases.iter().find(|release| {
        let digest = release.artifact.trim_start_matches("sha256:");
        release.version == name || digest.starts_with(prefix)
    })
}

fn describe(release: &Release) -> String {
    // As many digits as Docker shows.
    let digest: String = release
        .artifact
        .chars()
        .take("sha256:".len() + 12)
        .collect();
    match release.version.as_str() {
        "" => digest,
        version => format!("{version} ({digest})"),
    }
}
