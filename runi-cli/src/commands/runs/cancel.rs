//! `runi runs cancel`: cancels a cluster run.

use crate::cli::GlobalArgs;
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::render::cluster::state;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_api::v1::run::State;
use runi_api::v1::{CancelRunRequest, ListRunsRequest, Run};

#[derive(Debug, Args)]
#[command(after_help = "\
Downstream runs that are waiting for it are skipped.

Examples:
  runi runs cancel clean-orders
  runi runs cancel load-orders --all")]
pub(crate) struct CancelArgs {
    /// Run ID, or a scenario name for its latest run
    #[arg(value_name = "RUN")]
    pub run: String,
    /// Cancel all unfinished runs of the scenario, such as a backfill
    #[arg(long)]
    pub all: bool,
}

pub(super) fn exec(
    args: &CancelArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let cluster = ClusterSession::connect()?;
    let found = cluster.find_run(&args.run, global)?;
    let cancel = |run: &Run| {
        cluster.call(async |client| {
            client
                .cancel_run(CancelRunRequest { id: run.id.clone() })
                .await
        })
    };

    if args.all {
        let runs = unfinished(&cluster, &found)?;
        runs.iter().try_for_each(|run| cancel(run).map(drop))?;
        shell.status(
            StatusTone::Good,
            "Cancelled",
            &format!(
                "{} of `{}`",
                plural(runs.len() as u64, "run"),
                found.scenario
            ),
        );
        return Ok(Exit::Ok);
    }

    let is_named = found.scenario == args.run;
    let runs = if is_named && found.part_of == found.scenario {
        let parts = unfinished(&cluster, &found)?;
        with_awaited(found, parts)
    } else {
        vec![found]
    };

    for run in &runs {
        let run = cancel(run)?;
        match run.cancelled_by.is_empty() {
            true => shell.note(&format!("`{}` had already {}", run.scenario, state(&run))),
            false => shell.status(
                StatusTone::Good,
                "Cancelled",
                &format!("`{}`", run.scenario),
            ),
        }
    }
    Ok(Exit::Ok)
}

/// A run, followed by those of `others` that it waits for, directly or through each other.
fn with_awaited(run: Run, mut others: Vec<Run>) -> Vec<Run> {
    let mut runs = vec![run];
    while let Some(at) = others
        .iter()
        .position(|other| runs.iter().any(|run| run.after.contains(&other.id)))
    {
        runs.push(others.swap_remove(at));
    }
    runs
}

/// The unfinished runs of the same scenario and of its parts, newest first, so that cancelling one
/// does not start the next.
fn unfinished(cluster: &ClusterSession, like: &Run) -> Result<Vec<Run>, CommandError> {
    let mut request = ListRunsRequest {
        workspace: like.workspace.clone(),
        scenario: like.scenario.clone(),
        ..ListRunsRequest::default()
    };
    let mut runs = Vec::new();
    loop {
        let page = cluster.call(async |client| client.list_runs(request.clone()).await)?;
        let is_wanted = |run: &Run| {
            run.environment == like.environment
                && matches!(run.state(), State::Waiting | State::Running)
        };
        runs.extend(page.runs.into_iter().filter(is_wanted));
        if page.next_page_token.is_empty() {
            return Ok(runs);
        }
        request.page_token = page.next_page_token;
    }
}
