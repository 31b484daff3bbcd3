//! `runi compile`: shows the pipeline of a scenario without running it, or writes it as SQL or
//! Rust.

use crate::cli::{DataFormat, ExcludeArgs, GlobalArgs};
use crate::comparison;
use crate::emitted_crate;
use crate::error::{CommandError, Exit};
use crate::render::graph::PipelineDiagram;
use crate::render::{dot, mermaid, plan};
use crate::shell::Shell;
use crate::workspace;
use clap::{Args, ValueEnum};
use runi_emit::{DuckDbDialect, PostgresDialect, ScriptDialect, SqlScript};
use runi_engine::run::{SerialStage, serial_stages};
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use serde::Serialize;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi compile clean-orders --emit plan
  runi compile --distributed
  runi compile --emit mermaid > pipeline.mmd
  runi compile --emit sql --dialect duckdb > pipeline.sql
  runi compile --emit rust --out pipelines --runi-source vendor/runi")]
pub(crate) struct CompileArgs {
    /// Scenarios to show (default: all)
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<String>,
    #[command(flatten)]
    pub exclusions: ExcludeArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t = EmitFormat::Plan, value_name = "WHAT")]
    pub emit: EmitFormat,
    /// Also show the stages of a distributed run that are not parallel, and why (default: only for
    /// scenarios with `@resources(executors=N)`)
    #[arg(long)]
    pub distributed: bool,
    /// Database for `--emit sql`
    #[arg(long, value_enum, value_name = "NAME", required_if_eq("emit", "sql"))]
    pub dialect: Option<TargetDatabase>,
    /// Directory for `--emit rust`
    #[arg(long, value_name = "DIRECTORY", required_if_eq("emit", "rust"))]
    pub out: Option<PathBuf>,
    /// Checkout of Runi for the crate to depend on (default: the git tag of this release)
    #[arg(long, value_name = "DIRECTORY")]
    pub runi_source: Option<PathBuf>,
    /// Interval to generate SQL for (default: the last complete one)
    #[arg(long, value_name = "TIME")]
    pub interval: Option<Interval>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum TargetDatabase {
    Duckdb,
    Postgres,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum EmitFormat {
    /// The stages of the pipeline as text
    Plan,
    Dot,
    Mermaid,
    /// The intermediate representation of the pipeline
    Json,
    /// A script that computes the same outputs in a database, without Runi
    Sql,
    /// A crate that embeds the workspace and Runi's engine
    Rust,
}

pub(super) fn exec(
    args: &CompileArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    if let (EmitFormat::Rust, Some(out)) = (args.emit, &args.out) {
        return emitted_crate::emit(out, args.runi_source.as_deref(), global, shell);
    }

    let error_format = match args.emit {
        EmitFormat::Json => DataFormat::Json,
        _ => DataFormat::Human,
    };
    let selectors = args.exclusions.apply(&args.scenarios);
    let (workspace, pipelines) =
        workspace::select_pipelines(global, &selectors, error_format, shell)?;
    let staging = workspace.environment().staging.as_deref();

    let graphs = || {
        pipelines
            .iter()
            .map(PipelineDiagram::new)
            .collect::<Vec<_>>()
    };
    match args.emit {
        EmitFormat::Plan => {
            let placed = place(&pipelines, staging, args)?;
            let plans: Vec<String> = placed.iter().map(PlacedPipeline::to_text).collect();
            shell.print(&plans.join("\n"));
        }
        EmitFormat::Dot => shell.print(&dot::render(&graphs())),
        EmitFormat::Mermaid => shell.print(&mermaid::render(&graphs())),
        EmitFormat::Json => shell.print_json(&place(&pipelines, staging, args)?)?,
        EmitFormat::Sql => return print_sql(pipelines, args, shell),
        // Clap requires `--out`, so this was handled above.
        EmitFormat::Rust => {}
    }
    Ok(Exit::Ok)
}

#[derive(Serialize)]
struct PlacedPipeline<'a> {
    #[serde(flatten)]
    pipeline: &'a Pipeline,
    /// `None` unless the scenario is meant for executors.
    #[serde(skip_serializing_if = "Option::is_none")]
    serial_stages: Option<Vec<SerialStage>>,
}

impl PlacedPipeline<'_> {
    fn to_text(&self) -> String {
        let mut text = plan::render(self.pipeline);
        if let Some(stages) = &self.serial_stages {
            plan::write_serial_stages(&mut text, stages);
        }
        text
    }
}

fn place<'a>(
    pipelines: &'a [Pipeline],
    staging: Option<&str>,
    args: &CompileArgs,
) -> Result<Vec<PlacedPipeline<'a>>, CommandError> {
    let mut placed = Vec::new();
    for pipeline in pipelines {
        let resources = pipeline.resources.as_ref();
        let has_executors = resources.is_some_and(|request| request.executors.is_some());
        let stages = (args.distributed || has_executors).then(|| serial_stages(pipeline, staging));

        placed.push(PlacedPipeline {
            pipeline,
            serial_stages: stages.transpose()?,
        });
    }
    Ok(placed)
}

fn print_sql(
    mut pipelines: Vec<Pipeline>,
    args: &CompileArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    if args.interval.is_some() && pipelines.iter().all(|pipeline| pipeline.interval.is_none()) {
        return Err(
            CommandError::usage("no selected scenario has an `@interval`")
                .hint("remove `--interval`"),
        );
    }

    for pipeline in &mut pipelines {
        let Some(unit) = pipeline.interval else {
            continue;
        };
        let interval = args
            .interval
            .unwrap_or_else(|| unit.last_complete(comparison::now(), pipeline.zone()));
        if unit.containing(interval.start()) != interval {
            let message = format!(
                "`{}` runs per {}, but `--interval` is {interval}",
                pipeline.scenario,
                unit.as_str()
            );
            return Err(CommandError::usage(message).hint(format!(
                "write `--interval {}`",
                unit.containing(interval.start())
            )));
        }
        *pipeline = pipeline.during(interval);
    }

    let dialect: &dyn ScriptDialect = match args.dialect {
        Some(TargetDatabase::Postgres) => &PostgresDialect,
        _ => &DuckDbDialect,
    };
    let SqlScript { text, gaps } = runi_emit::sql(&pipelines, dialect);
    shell.print_file(&text);

    for gap in &gaps {
        if gap.is_rejection() {
            shell.error_text(&gap.to_string())
        } else {
            shell.message(&gap.to_string())
        }
    }

    let Some(rejection) = gaps.iter().find(|gap| gap.is_rejection()) else {
        return Ok(Exit::Ok);
    };
    Err(
        CommandError::problems("the script lacks some of the selected scenarios")
            .explained(rejection.code.id),
    )
}
