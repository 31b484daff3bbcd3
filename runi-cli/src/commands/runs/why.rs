//! `runi runs why`: explains the scheduling decisions for a cluster run.

use crate::cli::{DataFormat, GlobalArgs};
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::render::cluster::{state, time, usage};
use crate::render::text::plural;
use crate::shell::Shell;
use clap::Args;
use runi_api::json;
use runi_api::v1::ExplainRunRequest;

/// How many agents are listed for a decision.
const AGENTS: usize = 10;

#[derive(Debug, Args)]
#[command(after_help = "\
Each placement decision lists the agents and whether they were eligible at the time.

Examples:
  runi runs why clean-orders")]
pub(crate) struct WhyArgs {
    /// Run ID, or a scenario name for its latest run
    #[arg(value_name = "RUN")]
    pub run: String,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &WhyArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let cluster = ClusterSession::connect()?;
    let run = cluster.find_run(&args.run, global)?;
    let decisions = cluster
        .call(async |client| {
            client
                .explain_run(ExplainRunRequest { id: run.id.clone() })
                .await
        })?
        .decisions;

    if args.format == DataFormat::Json {
        return shell
            .print_json(&serde_json::json!({
                "run": json::value(&run),
                "decisions": json::list(&decisions),
            }))
            .map(|()| Exit::Ok);
    }

    for event in &run.events {
        let time = time(event.time);
        shell.print(&format!("{time}  {}", event.message));
        let Some(decision) = decisions
            .iter()
            .find(|decision| decision.round == event.round)
        else {
            continue;
        };

        let indent = " ".repeat(time.len() + 4);
        for agent in decision.agents.iter().take(AGENTS) {
            shell.print(&format!("{indent}`{}` {}", agent.agent, agent.verdict));
        }
        if decision.agents.len() > AGENTS {
            shell.print(&format!(
                "{indent}and {}",
                plural((decision.agents.len() - AGENTS) as u64, "other agent")
            ));
        }
        if decision.outcome != event.message {
            shell.warn(&format!(
                "with the same input, this version of Runi decides: {}",
                decision.outcome
            ));
        }
    }

    run.usage
        .iter()
        .filter_map(usage)
        .for_each(|used| shell.note(&used));
    shell.note(&format!(
        "the state of `{}` is {}",
        run.scenario,
        state(&run)
    ));
    Ok(Exit::Ok)
}
