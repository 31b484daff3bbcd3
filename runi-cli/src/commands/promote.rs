//! `runi promote`: publishes the outputs of one environment in another one.

use crate::cli::{CommandScope, DataFormat, ExcludeArgs, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::interrupt::interrupt_flag;
use crate::recovery::{self, RecoveryPolicy};
use crate::render::text::{number, table};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_engine::run::{Promotion, StaleInputs};
use runi_engine::runner::{EnvironmentKeys, PromotionError, PromotionPlan, PromotionRequest};
use runi_io::connector::OutputRedirect;
use runi_io::run_log::RunLog;
use runi_lang::select::select;
use runi_lang::workspace::{MissingRequirements, Workspace};
use runi_model::ir::Pipeline;
use runi_model::record::{FileRecord, RunRecord};
use runi_model::text::quoted;
use serde_json::json;
use std::collections::BTreeSet;

#[derive(Debug, Args)]
#[command(after_help = "\
The source environment must set `outputs` in Runi.toml. Upstream outputs built in that \
environment are promoted too. A run is only promoted if the target would read the same rows.

Examples:
  runi promote --env alice
  runi promote clean-orders --env alice --to prod --yes")]
pub(crate) struct PromoteArgs {
    /// Scenarios to promote (default: all that have run in the environment)
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<String>,
    #[command(flatten)]
    pub exclusions: ExcludeArgs,
    /// Target environment (default: the source environment's `base`)
    #[arg(long, value_name = "NAME")]
    pub to: Option<String>,
    /// Publish even if another tool may have changed a source since the run
    ///
    /// This accepts database tables, and sources that no scenario writes. Rows that were deleted from
    /// such a source since the run are published too.
    #[arg(long)]
    pub allow_stale_inputs: bool,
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
    let Some(source) = runi_embed::output_redirect(&from) else {
        let message = format!(
            "the environment `{}` has no outputs of its own",
            from.environment().name
        );
        return Err(CommandError::usage(message)
            .hint("choose one that has `outputs` in `Runi.toml`, such as `--env alice`"));
    };
    let Some(to) = args.to.clone().or_else(|| from.environment().base.clone()) else {
        let message = format!("the environment `{}` has no `base`", source.environment);
        return Err(CommandError::usage(message)
            .hint("name the environment that gets the outputs, such as `--to prod`"));
    };

    let is_json = args.format == DataFormat::Json;
    let target = GlobalArgs {
        env: Some(to.clone()),
        ..global.clone()
    };
    // From here on, errors concern the target, unless they name an environment.
    shell.set_scope(CommandScope::of(&target));

    let selectors: Vec<String> = args
        .scenarios
        .iter()
        .map(|selector| format!("+{}", selector.trim_start_matches('+')))
        .collect();
    let (workspace, selected) = workspace::select(
        &target,
        &args.exclusions.apply(&selectors),
        MissingRequirements::Allow,
        args.format,
        shell,
    )?;
    if !selected.is_ready() {
        return Ok(Exit::for_errors(&selected.errors));
    }

    let root = workspace::root(global)?;
    let mut options = workspace::run_options(global, &workspace, &root, &selected.pipelines);
    options.interrupt = interrupt_flag();
    let recovered = recovery::recover(
        &root,
        &options.connectors,
        RecoveryPolicy::StopOnConflict,
        shell,
    )?;

    let records = RunLog::at(&root).records()?;
    let request = PromotionRequest {
        pipelines: &selected.pipelines,
        selected: selected_slugs(&workspace, &args.scenarios)?,
        records: &records,
        source: &source,
        source_keys: environment_keys(global, &from, &selected.pipelines),
        target_keys: environment_keys(global, &workspace, &selected.pipelines),
        stale_inputs: if args.allow_stale_inputs {
            StaleInputs::Allow
        } else {
            StaleInputs::Reject
        },
    };
    let plan = PromotionPlan::new(&request, &options)?;
    if !plan.deleted().is_empty() {
        shell.warn(&format!(
            "some runs of {} are left out, because their outputs were deleted in `{}`",
            quoted(plan.deleted()),
            source.environment
        ));
    }

    let promotions = plan.promotions();
    for promotion in promotions {
        super::run::deployed::check(std::slice::from_ref(&promotion.pipeline), &options)?;
    }
    if !is_json && !promotions.is_empty() {
        shell.print(&list(promotions, options.connectors.outputs()));
    }

    let published = if args.yes {
        plan.execute(&options)?
    } else {
        Vec::new()
    };

    match (promotions.is_empty(), args.yes) {
        (true, _) if !plan.deleted().is_empty() => shell.note("there is nothing else to publish"),
        (true, _) => shell.note(&format!(
            "`{}` has no outputs that `{to}` lacks",
            source.environment
        )),
        (false, true) => shell.status(
            StatusTone::Good,
            "Published",
            &format!("the outputs of `{}` in `{to}`", source.environment),
        ),
        (false, false) => shell.help(&format!("`--yes` publishes these outputs in `{to}`")),
    }
    if is_json {
        let planned: Vec<&RunRecord> = promotions.iter().map(|promotion| promotion.run).collect();
        shell.print_json(
            &json!({ "planned": planned, "published": published, "deleted": plan.deleted() }),
        )?;
    }
    Ok(recovery::exit_code(&recovered))
}

impl From<PromotionError> for CommandError {
    fn from(error: PromotionError) -> Self {
        let problems = Self::problems(error.to_string());
        match error {
            PromotionError::DifferentKeys {
                target_environment: to,
                ..
            } => problems.hint(format!(
                "run the scenarios in `{to}`: `runi run --env {to}`"
            )),
            PromotionError::Conflicts(_) => {
                problems.hint("to publish only some scenarios, name them or use `--exclude`")
            }
            PromotionError::PartlyPublished { published, error } => {
                Self::from(*error).hint(format!(
                    "the outputs of {} were published before this error; promote again to publish \
                     the others",
                    quoted(&published)
                ))
            }
            PromotionError::Engine(error) => error.into(),
        }
    }
}

/// The scenarios that the `selectors` match, without those that are only upstream of them.
fn selected_slugs(
    workspace: &Workspace,
    selectors: &[String],
) -> Result<BTreeSet<String>, CommandError> {
    if selectors.is_empty() {
        return Ok(BTreeSet::new());
    }

    let without_upstream = |selector: &String| selector.trim_start_matches('+').to_owned();
    let selectors: Vec<String> = selectors.iter().map(without_upstream).collect();
    let scenarios: Vec<_> = workspace.scenarios().map(|(_, facts)| facts).collect();

    let indexes = select(&scenarios, &selectors)?.into_iter();
    let selected = indexes.filter_map(|index| scenarios.get(index));
    Ok(selected.map(|scenario| scenario.slug.clone()).collect())
}

/// The keys that `pipelines` would use in the workspace's environment.
fn environment_keys(
    global: &GlobalArgs,
    workspace: &Workspace,
    pipelines: &[Pipeline],
) -> EnvironmentKeys {
    let environment = workspace.environment();
    let references = [&environment.mask_key, &environment.encryption_key]
        .into_iter()
        .chain(pipelines.iter().flat_map(Pipeline::secrets));

    EnvironmentKeys {
        mask_key: environment.mask_key.clone(),
        encryption_key: environment.encryption_key.clone(),
        origins: workspace::secrets(global, workspace, references),
    }
}

fn list(promotions: &[Promotion<'_>], target: Option<&OutputRedirect>) -> String {
    let outputs = promotions.iter().flat_map(|promotion| {
        promotion
            .run
            .outputs
            .iter()
            .map(move |output| (promotion, output))
    });

    let row = |(promotion, output): (&Promotion<'_>, &FileRecord)| {
        // The run also lists its default quarantine, which is not promoted.
        let mut sinks = promotion.pipeline.sinks.iter();
        let sink = sinks.find(|sink| sink.name == output.name)?;
        let to = target.map_or_else(|| sink.location.clone(), |it| it.of(&sink.location));

        Some(vec![
            promotion.pipeline.slug.clone(),
            output.path.clone(),
            to.path,
            number(output.rows),
            promotion.computed_by.started_at.clone(),
        ])
    };

    let rows: Vec<_> = outputs.filter_map(row).collect();
    table(
        &["scenario", "from", "to", "rows", "computed"],
        &[false, false, false, true, false],
        &rows,
    )
}
