//! `runi cluster gitops`: deploys continuously from a Git branch.

mod build;

use crate::cli::{DataFormat, GlobalArgs};
use crate::cluster::ClusterSession;
use crate::commands::cluster::auth::token::seconds;
use crate::commands::runs::trigger::target;
use crate::error::{CommandError, Exit};
use crate::render::text::{indent, table};
use crate::shell::{Shell, StatusTone};
use clap::{Args, Subcommand};
use runi_api::json;
use runi_api::v1::progress::State;
use runi_api::v1::{
    AddRepositoryRequest, ListRepositoriesRequest, Progress, RemoveRepositoryRequest, Repository,
    SyncRepositoryRequest,
};
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub(crate) enum GitopsCommand {
    /// Track a Git branch and deploy each new commit
    Add(GitopsAddArgs),
    /// Show the sync status of tracked branches
    #[command(after_help = "\
Examples:
  runi cluster gitops list
  runi cluster gitops list --format json")]
    List {
        /// Output format
        #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
        format: DataFormat,
    },
    /// Sync a branch now and wait for the result
    Sync(SyncArgs),
    /// Stop tracking a branch, leaving its deployment running
    #[command(after_help = "Examples:\n  runi cluster gitops remove --env prod")]
    Remove(WorkspaceArgs),
    #[command(hide = true)]
    Build(build::GitopsBuildArgs),
}

#[derive(Debug, Args)]
pub(crate) struct WorkspaceArgs {
    /// Workspace name (default: the current workspace)
    #[arg(long, value_name = "NAME")]
    pub workspace: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The cluster builds and tests each commit in isolation. A commit that fails changes nothing.

Examples:
  runi cluster gitops add https://github.com/acme/orders.git --as deployer
  runi cluster gitops add https://github.com/acme/all.git --as deployer --subdirectory orders
  runi cluster gitops add https://github.com/acme/orders.git --as deployer --secret finance/git")]
pub(crate) struct GitopsAddArgs {
    /// HTTPS URL of the repository
    #[arg(value_name = "URL")]
    pub url: String,
    /// Branch to track
    #[arg(long, value_name = "NAME", default_value = "main")]
    pub branch: String,
    /// Directory of the workspace in the repository
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub subdirectory: String,
    /// Cluster secret that holds a token or USER:PASSWORD
    #[arg(long, value_name = "HERD/NAME")]
    pub secret: Option<String>,
    /// Account whose roles apply to the commits
    #[arg(long = "as", value_name = "ACCOUNT")]
    pub account: String,
    /// Polling interval
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = seconds)]
    pub every: u32,
    #[command(flatten)]
    pub deployment: WorkspaceArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The exit code is 0 if the newest commit is applied, 1 if it is not, and 4 if the cluster cannot \
read the branch.

Examples:
  runi cluster gitops sync
  runi cluster gitops sync --env prod --remove 3f2a91c0ffee")]
pub(crate) struct SyncArgs {
    /// Apply this commit even though the branch was force-pushed
    #[arg(long, value_name = "COMMIT")]
    pub force: Option<String>,
    /// Allow this commit to remove scenarios and herds
    #[arg(long, value_name = "COMMIT")]
    pub remove: Option<String>,
    #[command(flatten)]
    pub deployment: WorkspaceArgs,
}

impl GitopsCommand {
    pub(crate) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        match self {
            Self::Add(args) => add(args, global, shell),
            Self::List { format } => list(*format, shell),
            Self::Sync(args) => sync(args, global, shell),
            Self::Remove(deployment) => {
                let (workspace, environment) = target(deployment.workspace.as_ref(), global)?;
                let request = RemoveRepositoryRequest {
                    workspace,
                    environment,
                };

                let removed = ClusterSession::connect()?
                    .call(async |client| client.remove_repository(request.clone()).await)?;
                shell.status(
                    StatusTone::Good,
                    "Removed",
                    &format!(
                        "`{}` of {}; its deployment keeps running",
                        removed.branch, removed.url
                    ),
                );
                Ok(Exit::Ok)
            }
            Self::Build(args) => build::exec(args, global, shell),
        }
    }
}

fn add(args: &GitopsAddArgs, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let (workspace, environment) = target(args.deployment.workspace.as_ref(), global)?;
    let directory = args
        .subdirectory
        .trim_start_matches("./")
        .trim_end_matches('/');

    let repository = Repository {
        workspace,
        environment,
        url: args.url.clone(),
        branch: args.branch.clone(),
        directory: if directory == "." {
            String::new()
        } else {
            directory.to_owned()
        },
        secret: args
            .secret
            .as_deref()
            .unwrap_or_default()
            .trim_start_matches("secret://")
            .to_owned(),
        account: args.account.clone(),
        every: args.every,
        ..Repository::default()
    };

    let request = AddRepositoryRequest {
        repository: Some(repository),
    };
    let Repository {
        workspace,
        environment,
        url,
        branch,
        account,
        ..
    } = ClusterSession::connect()?.call_and_warn(shell, async |client| {
        client.add_repository(request.clone()).await
    })?;

    shell.status(
        StatusTone::Good,
        "Following",
        &format!("`{branch}` of {url} for `{workspace}` in `{environment}`, as `{account}`"),
    );
    shell.help("`runi cluster gitops list` shows the sync status");
    Ok(Exit::Ok)
}

fn repositories(cluster: &ClusterSession) -> Result<Vec<Repository>, CommandError> {
    Ok(cluster
        .call(async |client| client.list_repositories(ListRepositoriesRequest {}).await)?
        .repositories)
}

fn short(commit: &str) -> String {
    if commit.is_empty() {
        "-".to_owned()
    } else {
        format!("{commit:.12}")
    }
}

/// The sync state as one word, and its reason.
fn state(progress: &Progress) -> (String, &str) {
    match progress.state() {
        _ if !progress.unreachable.is_empty() => ("unreachable".to_owned(), &progress.unreachable),
        State::Unspecified => ("new".to_owned(), ""),
        state => (state.as_str_name().to_lowercase(), &progress.reason),
    }
}

fn list(format: DataFormat, shell: &Shell) -> Result<Exit, CommandError> {
    let repositories = repositories(&ClusterSession::connect()?)?;
    if format == DataFormat::Json {
        shell.print_json(&json::list(&repositories))?;
        return Ok(Exit::Ok);
    }

    let (mut rows, mut reasons) = (Vec::new(), String::new());
    for Repository {
        workspace,
        environment,
        url,
        branch,
        progress,
        ..
    } in repositories
    {
        let progress = progress.unwrap_or_default();
        let (word, reason) = state(&progress);
        if !reason.is_empty() {
            reasons.push_str(&format!(
                "\n`{workspace}` in `{environment}`:\n{}\n",
                indent(reason, 2).trim_end()
            ));
        }
        rows.push(vec![
            workspace,
            environment,
            url,
            branch,
            short(&progress.head),
            word,
            short(&progress.applied),
        ]);
    }

    shell.print(
        &(table(
            &[
                "workspace",
                "env",
                "repository",
                "branch",
                "commit",
                "state",
                "last applied",
            ],
            &[],
            &rows,
        ) + &reasons),
    );
    Ok(Exit::Ok)
}

fn sync(args: &SyncArgs, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let (workspace, environment) = target(args.deployment.workspace.as_ref(), global)?;
    let force = args.force.clone().unwrap_or_default();
    let remove = args.remove.clone().unwrap_or_default();
    let cluster = ClusterSession::connect()?;
    let request = SyncRepositoryRequest {
        workspace,
        environment,
        force,
        remove,
    };

    let asked = cluster.call(async |client| client.sync_repository(request.clone()).await)?;
    shell.status(
        StatusTone::Note,
        "Fetching",
        &format!("`{}` of {}", asked.branch, asked.url),
    );

    let progress = loop {
        let now = repositories(&cluster)?
            .into_iter()
            .find(|now| now.id == asked.id);
        let progress = now
            .ok_or_else(|| CommandError::problems("the repository was removed during the sync"))?
            .progress
            .unwrap_or_default();
        if progress.answered >= asked.requests {
            break progress;
        }
        std::thread::sleep(Duration::from_millis(200));
    };

    if !progress.unreachable.is_empty() {
        return Err(CommandError::environment(format!(
            "the cluster cannot read the branch: {}",
            progress.unreachable
        )));
    }
    if progress.state() != State::Applied {
        shell.status(
            StatusTone::Bad,
            "Stopped",
            &format!(
                "before the commit {}; the current deployment is unchanged",
                short(&progress.head)
            ),
        );
        shell.error_text(&progress.reason);
        return Ok(Exit::Problems);
    }

    shell.status(
        StatusTone::Good,
        "Applied",
        &format!(
            "the commit {}; `runi runs ps` shows its runs",
            short(&progress.head)
        ),
    );
    Ok(Exit::Ok)
}
