//! `runi run`: runs the scenarios that are not fresh, and prints the outcome of each.

pub(super) mod deployed;
mod failure;
mod follow;
mod preview;
mod reporter;
mod service;
mod sign;

use crate::cli::{DataFormat, ExcludeArgs, GlobalArgs, values};
use crate::error::{CommandError, Exit};
use crate::executors::{DistributionArgs, Executors};
use crate::host::{check_threads, disable_huge_pages};
use crate::interrupt::interrupt_flag;
use crate::intervals::{IntervalArgs, suggest_downstream};
use crate::recovery::{self, RecoveryPolicy};
use crate::render::run::to_text;
use crate::render::status::run_name;
use crate::shell::{Shell, StatusTone, write_stderr};
use crate::status::loaded_intervals;
use crate::telemetry::TelemetryExporter;
use crate::{artifact, comparison, keys, workspace};
use clap::Args;
use reporter::RunReporter;
use runi_diff::DiffRequest;
use runi_embed::limits::{default_jobs, default_memory_limit};
use runi_engine::run::{RunOptions, RunOutcome};
use runi_engine::runner::{Requester, Runner, RunnerRequest, RunnerSummary, stale_intervals};
use runi_io::alerts::send_not_started;
use runi_io::commit::RecoveredCommits;
use runi_io::dataset::Resolution;
use runi_lang::workspace::manifest::SignaturePurpose;
use runi_lang::workspace::{ArtifactTree, MissingRequirements, RunnableScenarios};
use runi_model::ir::Pipeline;
use runi_model::record::{NotRun, NotRunReason, RunRecord};
use runi_sbom::{Artifact, ArtifactReference, ArtifactSigner, record_last_version};
use serde_json::{Value, json};
use sign::{OutputSigner, overwrites_signable_output};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

#[derive(Debug, Args)]
#[command(after_help = "\
A scenario is skipped if its code and its inputs are unchanged. Selectors: a name or glob, @tag, \
layer:NAME, domain:NAME, +NAME (with upstream scenarios), NAME+ (with downstream scenarios).

Examples:
  runi run
  runi run clean-orders --env prod
  runi run +clean-orders --format json
  runi run --dry-run
  runi run clean-orders --force
  runi run --changed
  runi run --jobs 4
  runi run --executors 2
  runi run --executors 8 --listen 0.0.0.0:7077 --token-file token --staging s3://lake/staging
  runi run --artifact registry/orders:1.0.0")]
pub(crate) struct RunArgs {
    /// Scenarios to run (default: all)
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<String>,
    #[command(flatten)]
    pub exclusions: ExcludeArgs,
    /// Run only scenarios changed since REF (default: the base of `runi diff`), and those
    /// downstream
    #[arg(
        long,
        value_name = "REF",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "",
        conflicts_with = "scenarios"
    )]
    pub changed: Option<String>,
    /// Run a verified artifact with the data in the current directory: DIR, DIR:VERSION or
    /// DIR@sha256:DIGEST
    #[arg(long, value_name = "ARTIFACT", conflicts_with = "changed")]
    pub artifact: Option<ArtifactReference>,
    /// File with `[keys]` and `[policy]` for the artifact (default: the workspace's Runi.toml)
    #[arg(long, value_name = "FILE", requires = "artifact")]
    pub policy: Option<PathBuf>,
    #[command(flatten)]
    pub intervals: IntervalArgs,
    /// Show what would run and why, and change nothing
    #[arg(long, conflicts_with_all = ["follow", "sign", "yes"])]
    pub dry_run: bool,
    /// Run even if fresh; intervals and repeated batches replace their own rows
    #[arg(long)]
    pub force: bool,
    /// For a cluster: run even if fresh, but keep the guards that `--force` lifts
    #[arg(long, hide = true)]
    pub repeat: bool,
    /// For a cluster: skip the loaded intervals whose reload could lose rows
    #[arg(long, hide = true)]
    pub automatic: bool,
    /// Delete all rows and checkpoints, and load everything again; needs `--yes` to do more than
    /// count the rows
    #[arg(long, conflicts_with_all = ["force", "adopt"])]
    pub full_refresh: bool,
    /// Confirm `--full-refresh`
    #[arg(long)]
    pub yes: bool,
    /// Keep the stored rows, and accept them as matching the scenario
    #[arg(long)]
    pub adopt: bool,
    /// Run streams until interrupted, retrying transient errors; JSON output has one line per batch
    #[arg(long, conflicts_with_all = ["close", "sign", "changed"])]
    pub follow: bool,
    /// Close streams: process the available records, then flush all open windows
    #[arg(long)]
    pub close: bool,
    /// Continue despite lost records or an incompatible checkpoint; with --start, load a new
    /// interval as empty if its input does not exist
    #[arg(long)]
    pub accept_gaps: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
    /// Scenarios or intervals to run in parallel, which share `--memory` (default: RUNI_JOBS, or one
    /// per core with at least 256MiB each)
    #[arg(
        long,
        short = 'j',
        value_name = "N",
        value_parser = clap::value_parser!(u16).range(1..=256)
    )]
    pub jobs: Option<u16>,
    /// Workers per source (default: one per core, or one for small inputs); with --executors, the
    /// partitions of a shuffle
    #[arg(long, value_name = "N")]
    pub workers: Option<NonZeroUsize>,
    /// Memory for joins, sorts and aggregates before they spill to disk, such as 512MB; also limits
    /// the size of computed values (default: half of the machine's or the container's memory)
    #[arg(long, value_name = "SIZE", value_parser = values::memory)]
    pub memory: Option<usize>,
    /// Show the plan of each run, with the rows, time, bytes read, pruning and spills of each
    /// operator
    #[arg(long, conflicts_with = "dry_run")]
    pub profile: bool,
    /// Read all columns and rows instead of trusting the statistics of Parquet files and Delta
    /// tables; add --force to check scenarios that are fresh
    #[arg(long)]
    pub no_pushdown: bool,
    /// Continue after a failure, skipping only downstream scenarios
    #[arg(long)]
    pub keep_going: bool,
    /// Wait while another run writes the same outputs
    #[arg(long)]
    pub wait: bool,
    /// Sign the files, directories and Delta tables of each run with this key (default: the only
    /// trusted one); fresh overwrites are written again
    #[arg(
        long,
        value_name = "KEY",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = ""
    )]
    pub sign: Option<String>,
    #[command(flatten)]
    pub distribution: DistributionArgs,
}

impl RunArgs {
    /// In bytes.
    fn memory_limit(&self) -> usize {
        self.memory.unwrap_or_else(default_memory_limit)
    }

    fn missing_requirements(&self) -> MissingRequirements {
        if self.keep_going {
            MissingRequirements::Allow
        } else {
            MissingRequirements::Reject
        }
    }

    /// Whether the command only shows what it would do.
    fn is_preview(&self) -> bool {
        self.dry_run || self.full_refresh && !self.yes
    }
}

pub(super) fn exec(
    args: &RunArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let is_json = args.format == DataFormat::Json;
    check_threads()?;

    let mut global = global.clone();
    let artifact = open_artifact(args, &mut global, shell)?;
    let global = &global;
    let root = workspace::root(global)?;
    // Fail before the run if the key is missing.
    let key = signing_key(args, global)?;

    // Even if the workspace has errors now, a killed run must not stay half-published.
    let recovered = if args.is_preview() {
        RecoveredCommits::default()
    } else {
        let connectors = workspace::connectors(global, &workspace::open(global)?, &root);
        recovery::recover(&root, &connectors, RecoveryPolicy::StopOnConflict, shell)?
    };

    let selectors = match &args.changed {
        Some(since) => changed_selectors(since, global)?,
        None => args.scenarios.clone(),
    };
    if args.changed.is_some() && selectors.is_empty() {
        print_nothing_changed(args, shell)?;
        return Ok(Exit::Ok);
    }

    let missing = args.missing_requirements();
    let selectors = args.exclusions.apply(&selectors);
    let (workspace, mut selected) =
        workspace::select(global, &selectors, missing, args.format, shell)?;
    if !selected.is_ready() {
        if !args.is_preview() {
            let mut exports = TelemetryExporter::new(&workspace, &root, &selected.pipelines, shell);
            exports.count_recovered(&recovered.records);
            send_alerts(&selected, &root, &mut exports, shell);
        }
        return Ok(Exit::for_errors(&selected.errors));
    }
    workspace::print_warnings(global, &workspace, &selected, shell);
    if let Some(artifact) = &artifact
        && global.variables.is_empty()
    {
        artifact.apply_plan(&workspace, &mut selected.pipelines)?;
    }

    let pipelines = &selected.pipelines;
    let mut options = workspace::run_options(global, &workspace, &root, pipelines);
    options.artifact = artifact.map(|artifact| artifact.digest().to_string());
    options.jobs = jobs(args, global)?;
    configure(&mut options, args, global);
    follow::check_flags(args, global, pipelines)?;
    if args.follow {
        disable_huge_pages();
    }

    // The preview of a full refresh is checked too, because it suggests the command with `--yes`.
    if global.slice.is_none() && !args.dry_run {
        deployed::check(pipelines, &options)?;
    }

    let request = request(args, global, pipelines, &options);
    if args.is_preview() {
        let plans = Runner::new(pipelines, &options, &request)?.preview();
        preview::print(&plans, &options, args, shell)?;
        return Ok(Exit::Ok);
    }

    if args.follow
        && global.slice.is_some()
        && let Some(pipeline) = pipelines.first()
    {
        return Ok(service::exec(pipeline, &options, shell));
    }
    let mut exports = TelemetryExporter::new(&workspace, &root, pipelines, shell);
    exports.count_recovered(&recovered.records);
    if args.follow {
        let exit = follow::exec(pipelines, &options, is_json, &mut exports, global, shell);
        return Ok(exit);
    }

    let executors = Executors::start(&args.distribution, &workspace, &options, global, shell)?;
    options.executors = executors.as_ref().map(Executors::pool);
    note_local_streams(args, pipelines, shell);

    let runner = Runner::new(pipelines, &options, &request)?;
    let mut reporter = RunReporter::new(exports, &root, args, global, shell);
    let summary = runner.run(&mut |event| reporter.report(event));
    if let Some(executors) = &executors
        && args.distribution.listen.is_some()
        && summary.category().is_none()
    {
        executors.wait_to_dismiss(&options.interrupt, shell);
    }
    drop(executors);
    reporter.finish(&summary);

    if (args.force || args.full_refresh) && summary.category().is_none() {
        suggest_downstream(&workspace, pipelines, shell);
    }
    let signing_failure = key.and_then(|(key_name, key)| {
        OutputSigner::new(&key_name, &key, &options, shell).sign_all(pipelines, &summary)
    });
    if is_json {
        let mut report = to_json(&summary, args, shell);
        if global.slice.is_some() && summary.category().is_none() {
            add_intervals(&mut report, pipelines, &options, shell);
        }
        shell.print_json(&report)?;
    }

    let failure = summary.category().map(Exit::from).or(signing_failure);
    Ok(failure.unwrap_or(recovery::exit_code(&recovered)))
}

fn print_nothing_changed(args: &RunArgs, shell: &Shell) -> Result<(), CommandError> {
    shell.note("no scenario has changed");

    match args.format {
        DataFormat::Human => Ok(()),
        DataFormat::Json if args.is_preview() => shell.print_json(&preview::to_json(&[], &[])),
        DataFormat::Json => shell.print_json(&to_json(&RunnerSummary::default(), args, shell)),
    }
}

fn note_local_streams(args: &RunArgs, pipelines: &[Pipeline], shell: &Shell) {
    if args.distribution.executors.is_none() {
        return;
    }

    for Pipeline { slug, .. } in pipelines.iter().filter(|it| it.stream.is_some()) {
        shell.note(&format!("`{slug}` is a stream, so it uses no executors"));
    }
}

fn request(
    args: &RunArgs,
    global: &GlobalArgs,
    pipelines: &[Pipeline],
    options: &RunOptions,
) -> RunnerRequest {
    let must_run = |pipeline: &&Pipeline| {
        // A cluster has decided on the run. Only the datasets know whether an interval is done.
        let is_assigned = global.slice.is_some() && pipeline.interval.is_none();
        // A signature attests a run, and the run log is no proof of an earlier one.
        let is_signed =
            args.sign.is_some() && overwrites_signable_output(pipeline, &options.connectors);
        is_assigned || args.repeat || is_signed || args.accept_gaps && pipeline.has_checkpoints()
    };

    let never_skipped = pipelines.iter().filter(must_run);
    RunnerRequest {
        range: args.intervals.range(),
        requester: if args.automatic {
            Requester::Automatic
        } else {
            Requester::User
        },
        now: comparison::now(),
        keep_going: args.keep_going,
        names_inputs: args.is_preview() || global.verbose > 0,
        never_skipped: never_skipped
            .map(|pipeline| pipeline.slug.clone())
            .collect(),
    }
}

/// Selectors for the scenarios that changed since a revision, or else the default branch, and
/// everything downstream.
fn changed_selectors(since: &str, global: &GlobalArgs) -> Result<Vec<String>, CommandError> {
    let request = if since.is_empty() {
        DiffRequest::Branch
    } else {
        DiffRequest::Since(since.to_owned())
    };
    Ok(comparison::changed_scenarios(&request, global)?
        .into_iter()
        .map(|slug| format!("{slug}+"))
        .collect())
}

/// Sends the alerts of scenarios that cannot run because a file or a secret is missing.
fn send_alerts(
    selected: &RunnableScenarios,
    root: &Path,
    exports: &mut TelemetryExporter<'_>,
    shell: &Shell,
) {
    for pipeline in &selected.pipelines {
        let reasons = selected.missing_requirements(pipeline);
        if reasons.is_empty() {
            continue;
        }
        exports.not_started(pipeline);
        for alert in send_not_started(pipeline, &reasons, root) {
            if let Some(error) = alert.error {
                shell.warn(&format!(
                    "the alert could not be sent to `{}`: {error}",
                    alert.target
                ));
            }
        }
    }
}

/// How long a run has to stop after a signal. Service managers wait 30 s or longer before they kill
/// a process.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// Forces an exit [`SHUTDOWN_TIMEOUT`] after an interrupt, since blocking network requests do not
/// observe signals.
pub(crate) fn enforce_shutdown_timeout(interrupt: Arc<AtomicBool>) {
    // Without the thread, a second signal still ends the process.
    let _ = std::thread::Builder::new()
        .name("overdue".to_owned())
        .spawn(move || {
            while !interrupt.load(Relaxed) {
                std::thread::sleep(Duration::from_millis(200));
            }
            std::thread::sleep(SHUTDOWN_TIMEOUT);
            write_stderr(
                false,
                "error: the run did not stop in time; the next run will recover its outputs",
            );
            crate::interrupt::exit(Exit::Interrupted);
        });
}

pub(super) fn print_outcome(outcome: &RunOutcome, is_json: bool, shell: &Shell) {
    if !is_json {
        shell.print(&shell.complete_commands(&to_text(&outcome.record)));
    }
    for error in outcome.log_error.iter().chain(&outcome.error) {
        shell.error(&error.into());
    }
}

fn print_errors(outcome: &RunOutcome, global: &GlobalArgs, shell: &Shell) {
    for error in outcome.log_error.iter().chain(&outcome.error) {
        failure::print_error(error, global, shell);
    }
}

/// Prints a note if the attempt has only lost a race with another writer and will be repeated.
/// Returns whether it did, in which case the caller does not report a failure.
pub(super) fn print_conflict_retry(
    outcome: &RunOutcome,
    retry_in: Option<Duration>,
    shell: &Shell,
) -> bool {
    let is_retried_conflict = retry_in.is_some()
        && outcome.log_error.is_none()
        && matches!(
            outcome.error,
            Some(runi_engine::EngineError::Storage(
                runi_io::StorageError::Conflict { .. }
            ))
        );

    if is_retried_conflict {
        let name = run_name(&outcome.record.slug, outcome.record.interval.as_ref());
        let text = format!("`{name}`, because another writer committed first");
        shell.status(StatusTone::Note, "Retrying", &text);
    }
    is_retried_conflict
}

pub(super) fn print_retry(slug: &str, wait: Duration, shell: &Shell) {
    let wait = runi_model::scalar::Duration {
        ms: u64::try_from(wait.as_millis()).unwrap_or(u64::MAX),
    };
    shell.status(StatusTone::Warn, "Retrying", &format!("`{slug}` in {wait}"));
}

pub(super) fn not_run_reason(scenario: &NotRun) -> String {
    let slug = run_name(&scenario.slug, scenario.interval.as_ref());
    match &scenario.reason {
        NotRunReason::UpstreamFailed { after } => {
            format!("`{slug}`: it depends on `{after}`, which failed")
        }
        NotRunReason::Stopped { after } => format!("`{slug}`: `{after}` failed first"),
        NotRunReason::Interrupted => format!("`{slug}`: interrupted"),
    }
}

/// Verifies the artifact of `--artifact`, and makes `global` use its files.
fn open_artifact(
    args: &RunArgs,
    global: &mut GlobalArgs,
    shell: &Shell,
) -> Result<Option<Artifact>, CommandError> {
    let Some(reference) = &args.artifact else {
        return Ok(None);
    };

    let artifact = artifact::open_verified(reference, args.policy.as_deref(), global, shell)?;
    shell.status(
        StatusTone::Note,
        "Using",
        &format!("the artifact {}", artifact::name(&artifact)),
    );

    global.files = Some(Arc::new(ArtifactTree::new(
        artifact.files()?,
        global.directory(),
    )));
    if !args.is_preview() {
        record_last_version(&artifact, &workspace::root(global)?)?;
    }
    Ok(Some(artifact))
}

/// Loads the key of `--sign`, with its name.
fn signing_key(
    args: &RunArgs,
    global: &GlobalArgs,
) -> Result<Option<(String, ArtifactSigner)>, CommandError> {
    let Some(name) = &args.sign else {
        return Ok(None);
    };

    let settings = artifact::settings(args.policy.as_deref(), global)?;
    let name = Some(name.as_str()).filter(|name| !name.is_empty());
    keys::load(name, "--sign=", SignaturePurpose::Outputs, &settings).map(Some)
}

/// The value of `--jobs`, or its default.
fn jobs(args: &RunArgs, global: &GlobalArgs) -> Result<usize, CommandError> {
    if let Some(jobs) = args.jobs {
        return Ok(usize::from(jobs));
    }
    // The memory of a slice was requested for one run.
    if global.slice.is_some() {
        return Ok(1);
    }

    let variable = std::env::var("RUNI_JOBS").unwrap_or_default();
    if variable.is_empty() {
        return Ok(default_jobs(args.memory_limit()));
    }

    let jobs = variable.parse::<NonZeroUsize>().map_err(|_| {
        CommandError::usage(format!("`RUNI_JOBS={variable}` is not a number of jobs"))
            .hint("set it to a positive number, or unset it")
    })?;
    Ok(jobs.get())
}

/// Applies the flags, and the request of the slice that this process runs in.
fn configure(options: &mut RunOptions, args: &RunArgs, global: &GlobalArgs) {
    options.workers = args.workers.map(usize::from);
    options.memory_limit = args.memory_limit();
    options.waits = args.wait;
    options.profile = args.profile;
    options.pushdown = !args.no_pushdown;
    options.force = args.force;
    // A signature attests the content of the inputs.
    options.hashes_inputs = args.sign.is_some();
    options.resolution = match (args.full_refresh, args.adopt) {
        (true, _) => Resolution::FullRefresh,
        (false, true) => Resolution::Adopt,
        (false, false) => Resolution::Strict,
    };
    options.stream.closes = args.close;
    options.stream.accepts_gaps = args.accept_gaps;
    options.accepts_missing_inputs = args.accept_gaps && args.intervals.range().start.is_some();

    if let Some(slice) = &global.slice {
        options.slices = slice.steps.clone();
    }

    options.interrupt = interrupt_flag();
    enforce_shutdown_timeout(Arc::clone(&options.interrupt));
}

/// Tells a cluster which intervals are loaded, and for which of them it has to start further runs. A
/// slice has only one scenario.
fn add_intervals(report: &mut Value, pipelines: &[Pipeline], options: &RunOptions, shell: &Shell) {
    let Some(pipeline) = pipelines.first() else {
        return;
    };

    // The run has committed its rows, and the next one looks again.
    match stale_intervals(pipeline, options) {
        Ok(stale) => report["stale_intervals"] = json!(stale),
        Err(error) => shell.warn(&format!("cannot tell which intervals are stale: {error}")),
    }
    report["loaded_intervals"] = json!(loaded_intervals(pipeline, options).unwrap_or_default());
}

fn to_json(summary: &RunnerSummary, args: &RunArgs, shell: &Shell) -> Value {
    let records = summary.runs.iter().map(|outcome| &outcome.record);
    let runs: Vec<RunRecord> = records.map(|it| shell.complete_record(it)).collect();
    let quarantined: Vec<_> = summary
        .runs
        .iter()
        .flat_map(|outcome| &outcome.quarantined)
        .collect();

    let mut report = json!({
        "runs": runs,
        "fresh": summary.fresh,
        "not_run": summary.not_run,
        "quarantined": quarantined,
    });
    if args.profile {
        let outcomes = summary.runs.iter();
        let profiles: Vec<_> = outcomes.filter_map(|run| run.profile.as_ref()).collect();
        report["profiles"] = json!(profiles);
    }
    report
}
