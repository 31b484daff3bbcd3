//! `runi promote`: publishes the outputs of one environment in another one.

use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::render::text::{number, table};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_engine::run::Promotion;
use runi_engine::runner::BackfillPlanner;
use runi_io::commit::sweep;
use runi_io::connector::OwnLocation;
use runi_io::run_log::RunLog;
use runi_lang::workspace::Workspace;
use runi_model::graph::ScenarioGraph;
use runi_model::interval::Interval;
use runi_model::ir::Pipeline;
use runi_model::record::{RunRecord, RunStatus};
use serde_json::json;
use std::collections::BTreeSet;

#[derive(Debug, Args)]
#[command(after_help = "\
The source environment must set `outputs` in Runi.toml. Upstream outputs built in that \
environment are promoted too.

Examples:
  runi promote --env alice
  runi promote clean-orders --env alice --to prod --yes")]
pub(crate) struct PromoteArgs {
    /// Scenarios to promote (default: all that have run in the environment)
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<String>,
    /// Target environment (default: the source environment's `base`)
    #[arg(long, value_name = "NAME")]
    pub to: Option<String>,
    /// Apply the changes (default: dry run)
    #[arg(long)]
    pub yes: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &PromoteArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let from = workspace::open(global)?;
    let Some(place) = workspace::own_place(&from) else {
        let message = format!(
            "the environment `{}` has no outputs of its own",
            from.environment().name
        );
        return Err(CommandError::usage(message)
            .hint("choose one that has `outputs` in `Runi.toml`, such as `--env alice`"));
    };
    let Some(to) = args.to.clone().or_else(|| from.environment().base.clone()) else {
        let message = format!("the environment `{}` has no `base`", place.environment);
        return Err(CommandError::usage(message)
            .hint("name the environment that gets the outputs, such as `--to prod`"));
    };

    let is_json = args.format == DataFormat::Json;
    let target = GlobalArgs {
        env: Some(to.clone()),
        ..global.clone()
    };
    let selectors: Vec<String> = args
        .scenarios
        .iter()
        .map(|selector| format!("+{}", selector.trim_start_matches('+')))
        .collect();
    let (workspace, selected) = workspace::select(&target, &selectors, true, is_json, shell)?;
    if !selected.is_ready() {
        return Ok(workspace::exit_of_errors(&selected.errors));
    }

    let mut options = workspace::run_options(global, &workspace, &workspace::root(global)?);
    options.project.clone_from(&workspace.manifest().name);
    options.interrupt = super::run::interrupt_flag();
    sweep(&options.root, &options.connectors)?;
    let records = RunLog::at(&options.root).read()?.records;

    if has_other_keys(&from, &workspace, &selected.pipelines) {
        let message = format!(
            "`{}` uses different keys than `{to}`, so its outputs cannot be published there",
            place.environment
        );
        return Err(CommandError::problems(message).hint(format!(
            "run the scenarios in `{to}`: `runi run --env {to}`"
        )));
    }

    let pipelines = with_intervals(&selected.pipelines, &records, &place);
    let (promotions, mut refusals) = promotions(&pipelines, &records, &place);
    for promotion in &promotions {
        refusals.extend(promotion.refusal(&options.root)?);
    }
    refusals.dedup();
    if !refusals.is_empty() {
        return Err(CommandError::problems(refusals.join("; "))
            .hint("to publish only some scenarios, name them: `runi promote SCENARIO`"));
    }

    if !is_json && !promotions.is_empty() {
        shell.print(&list(&promotions));
    }

    let mut published = Vec::new();
    if args.yes {
        // If one of them cannot be published, none is.
        let staged = promotions
            .iter()
            .map(|promotion| promotion.stage(&options))
            .collect::<Result<Vec<_>, _>>()?;
        let planner = BackfillPlanner::new(&selected.pipelines, &options);
        for (promotion, staged) in promotions.iter().zip(staged) {
            let record = promotion.publish(staged, &options)?;
            planner.mark_complete(&record)?;
            published.push(record);
        }
    }

    match (promotions.is_empty(), args.yes) {
        (true, _) => shell.note(&format!(
            "`{}` has no outputs that `{to}` lacks",
            place.environment
        )),
        (false, true) => shell.status(
            StatusTone::Good,
            "Published",
            &format!("the outputs of `{}` in `{to}`", place.environment),
        ),
        (false, false) => shell.help(&format!("`--yes` publishes these outputs in `{to}`")),
    }
    if is_json {
        let planned: Vec<&RunRecord> = promotions.iter().map(|promotion| promotion.run).collect();
        shell.print_json(&json!({ "planned": planned, "published": published }))?;
    }
    Ok(Exit::Ok)
}

/// Whether two environments have other keys for the masks and the files of these scenarios.
fn has_other_keys(from: &Workspace, to: &Workspace, pipelines: &[Pipeline]) -> bool {
    let keys = |workspace: &Workspace| {
        let environment = workspace.environment();
        let used = pipelines.iter().flat_map(Pipeline::secrets);
        let keys = [&environment.mask_key, &environment.encryption_key]
            .into_iter()
            .chain(used);
        keys.map(|key| (key.clone(), environment.secret(key)))
            .collect::<Vec<_>>()
    };
    pipelines
        .iter()
        .any(|pipeline| pipeline.secrets().next().is_some())
        && keys(from) != keys(to)
}

/// Replaces each pipeline with an interval by those of the intervals that have run in the
/// environment of `place`.
fn with_intervals(
    pipelines: &[Pipeline],
    records: &[RunRecord],
    place: &OwnLocation,
) -> Vec<Pipeline> {
    let all = |pipeline: &Pipeline| {
        let own = records.iter().filter(|record| {
            record.slug == pipeline.slug && record.environment == place.environment
        });
        let intervals: BTreeSet<Interval> = own
            .filter_map(|record| record.interval.as_ref()?.parse().ok())
            .collect();
        match pipeline.interval {
            Some(_) => intervals
                .into_iter()
                .map(|interval| pipeline.during(interval))
                .collect(),
            None => vec![pipeline.clone()],
        }
    };
    pipelines.iter().flat_map(all).collect()
}

/// The scenarios whose last run in the environment of `place` has outputs that the environment of
/// the pipelines lacks, and why some of them cannot be published.
fn promotions<'a>(
    pipelines: &'a [Pipeline],
    records: &'a [RunRecord],
    place: &'a OwnLocation,
) -> (Vec<Promotion<'a>>, Vec<String>) {
    let last = |pipeline: &Pipeline, environment: &str| {
        let is_of = |record: &&RunRecord| {
            record.slug == pipeline.slug
                && record.environment == environment
                && record.interval == pipeline.during
        };
        records
            .iter()
            .rev()
            .filter(is_of)
            .find(|record| record.status == RunStatus::Succeeded && !record.outputs.is_empty())
    };

    let graph = ScenarioGraph::new(
        pipelines
            .iter()
            .map(|pipeline| (pipeline.inputs(), pipeline.outputs())),
    );

    let (mut found, mut refusals, mut newer) = (Vec::new(), Vec::new(), BTreeSet::new());
    for (at, pipeline) in pipelines.iter().enumerate() {
        let Some(run) = last(pipeline, &place.environment) else {
            continue;
        };
        let current = last(pipeline, &pipeline.environment);
        let scenario =
            |record: &RunRecord| record.batch.as_ref().map(|batch| batch.scenario.clone());

        // Newer rows of the same scenario must not be replaced by older ones.
        let has_same = |current: &RunRecord| {
            current.batch.is_some()
                && (current.batch == run.batch
                    || scenario(current) == scenario(run) && current.started_at > run.started_at)
        };
        if current.is_some_and(has_same) {
            if current.is_some_and(|current| current.batch != run.batch) {
                newer.insert(at);
            }
            continue;
        }

        if let Some(upstream) = graph
            .upstream(at)
            .iter()
            .find(|upstream| newer.contains(*upstream))
            .and_then(|at| pipelines.get(*at))
        {
            let (slug, here, there) = (&pipeline.slug, &place.environment, &pipeline.environment);
            refusals.push(format!(
                "`{slug}` has read `{}` in `{here}`, but `{there}` has newer rows of it; run \
                 both again: `runi run +{slug} --env {here}`",
                upstream.slug
            ));
        }

        found.push(Promotion {
            pipeline,
            run,
            current,
            place,
        });
    }

    (found, refusals)
}

fn list(promotions: &[Promotion<'_>]) -> String {
    let outputs = promotions.iter().flat_map(|promotion| {
        promotion
            .run
            .outputs
            .iter()
            .map(move |output| (promotion, output))
    });

    let row = |(promotion, output): (&Promotion<'_>, &runi_model::record::FileRecord)| {
        let to = promotion
            .pipeline
            .sinks
            .iter()
            .find(|sink| sink.name == output.name)
            .map_or("", |sink| &sink.location.path);
        vec![
            promotion.pipeline.slug.clone(),
            output.path.clone(),
            to.to_owned(),
            number(output.rows),
            promotion.run.started_at.clone(),
        ]
    };

    let rows: Vec<_> = outputs.map(row).collect();
    table(
        &["scenario", "from", "to", "rows", "computed"],
        &[false, false, false, true, false],
        &rows,
    )
}
