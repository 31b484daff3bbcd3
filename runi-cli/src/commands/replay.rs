//! `runi replay`: reprocesses quarantined records.

use super::job::{self, JobAccess, JobContext, RemoteJobArgs};
use super::run::print_outcome;
use super::runs::trigger::target;
use crate::cli::{DataFormat, GlobalArgs};
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::new_files::NewFiles;
use crate::render::text::{number, plural, table};
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_api::MAX_JOB;
use runi_api::v1::replay::Action;
use runi_api::v1::{self as api, ListScenariosRequest, StartJobRequest};
use runi_engine::replay::{
    CorrectionError, CorrectionErrorKind, PendingRecord, QuarantineReplay, ReplayOutcome,
};
use runi_engine::run::RunOptions;
use runi_model::ir::Pipeline;
use runi_model::record::RunRecord;
use runi_model::slice_report::JobReport;
use runi_model::text::shell_word;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "\
Lists the quarantined records by default. Exits with 1 if a replayed record stays in quarantine.

Examples:
  runi replay clean-orders
  runi replay clean-orders --export edit.jsonl && runi replay clean-orders --from edit.jsonl
  runi replay clean-orders --unchanged
  runi replay clean-orders --cluster")]
pub(crate) struct ReplayArgs {
    /// Scenario that quarantined the records
    #[arg(value_name = "SCENARIO")]
    pub scenario: String,
    /// Export the records to a new file for correction
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from", "unchanged"])]
    pub export: Option<PathBuf>,
    /// Replay the corrected records in an exported file
    #[arg(long, value_name = "FILE", conflicts_with = "unchanged")]
    pub from: Option<PathBuf>,
    /// Replay all records as they are, after a contract or a step was corrected
    #[arg(long)]
    pub unchanged: bool,
    #[command(flatten)]
    pub remote: RemoteJobArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

/// The maximum number of records in human-readable output.
const MAX_LISTED: usize = 20;

/// The maximum size of the records that a cluster lists or exports at once, in bytes. Leaves room
/// for JSON escaping and corrections.
const MAX_PAGE_BYTES: usize = MAX_JOB / 3;

/// The JSON document that lists pending records.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Listing {
    waiting: Vec<Value>,
}

pub(super) fn exec(
    args: &ReplayArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let file = args.export.as_ref().or(args.from.as_ref());
    let file = file.cloned().unwrap_or_default();
    let path = global.directory().join(&file);

    let (action, records) = match (&args.export, &args.from) {
        (Some(_), _) => (Action::Export, String::new()),
        (None, Some(_)) => (
            Action::Corrected,
            std::fs::read_to_string(&path).map_err(CommandError::io("read", &path))?,
        ),
        (None, None) if args.unchanged => (Action::Unchanged, String::new()),
        (None, None) => (Action::List, String::new()),
    };

    let request = api::Replay {
        scenario: args.scenario.clone(),
        action: action.into(),
        file: file.display().to_string(),
        records,
    };

    if !args.remote.cluster {
        return run_job(
            &request,
            &JobContext {
                global,
                shell,
                format: args.format,
                job: None,
            },
            &mut JobReport::default(),
        );
    }

    if action == Action::List {
        return list_in_cluster(&request, args, global, shell);
    }
    if action == Action::Export && path.exists() {
        return Err(already_exists(&path));
    }

    let output = job::start(job_request(request, args), &args.remote, global, shell)?;
    if action == Action::Export
        && let Some(lines) = &output.exported
    {
        export(lines, &path)?;
    }
    Ok(job::print(&output, shell))
}

fn job_request(replay: api::Replay, args: &ReplayArgs) -> StartJobRequest {
    StartJobRequest {
        replay: Some(replay),
        json: args.format == DataFormat::Json,
        ..StartJobRequest::default()
    }
}

/// Lists the pending records with one job for each part of the scenario, because a slice can reach
/// the state of only one.
fn list_in_cluster(
    request: &api::Replay,
    args: &ReplayArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (workspace, environment) = target(args.remote.workspace.as_ref(), global)?;
    let query = ListScenariosRequest { workspace };
    let deployed = ClusterSession::connect()?
        .call(async |client| client.list_scenarios(query.clone()).await)?
        .scenarios;
    let mut parts: Vec<String> = deployed
        .into_iter()
        .filter(|it| it.environment == environment && it.part_of == request.scenario)
        .map(|it| it.name)
        .collect();
    if parts.is_empty() {
        parts.push(request.scenario.clone());
    }

    let mut listing = Listing::default();
    for scenario in parts {
        let replay = api::Replay {
            scenario,
            ..request.clone()
        };
        let mut output = job::start(job_request(replay, args), &args.remote, global, shell)?;
        if args.format == DataFormat::Json && Exit::from_code(output.exit_code) == Exit::Ok {
            let of_part: Listing = serde_json::from_str(&std::mem::take(&mut output.stdout))?;
            listing.waiting.extend(of_part.waiting);
        }

        let exit = job::print(&output, shell);
        if exit != Exit::Ok {
            return Ok(exit);
        }
    }

    if args.format == DataFormat::Json {
        shell.print_json(&listing)?;
    }
    Ok(Exit::Ok)
}

/// Runs the replay in this process, which may be a slice. Fills `job_report` for the audit log, and
/// with any exported records.
pub(super) fn run_job(
    request: &api::Replay,
    context: &JobContext<'_>,
    job_report: &mut JobReport,
) -> Result<Exit, CommandError> {
    let action = request.action();
    let (workspace, parts) = context.select(std::slice::from_ref(&request.scenario))?;
    let scenarios: BTreeSet<&str> = parts.iter().map(Pipeline::written_slug).collect();
    let Some(pipeline) = parts.last().filter(|_| scenarios.len() == 1) else {
        let selected = plural(scenarios.len() as u64, "scenario");
        return Err(
            CommandError::usage(format!("`{}` selects {selected}", request.scenario))
                .hint("name one scenario"),
        );
    };

    // Pending and replayed records can only be told apart with the complete state.
    if let Some(job) = context.job.filter(|job| !job.not_reached.is_empty()) {
        let error = CommandError::problems(format!(
            "a part of the quarantine of `{}` is unreachable",
            pipeline.slug
        ));
        return Err(job
            .not_reached
            .iter()
            .fold(error, |error, why| error.hint(why.clone())));
    }

    let access = match action {
        Action::Corrected | Action::Unchanged => JobAccess::Write,
        Action::List | Action::Export => JobAccess::Read,
    };
    let options = context.run_options(&workspace, &parts, access)?;
    let cluster_flags = context.job.map(|_| job::deployment_flags(&workspace));
    let cluster_flags = cluster_flags.as_deref();
    if action == Action::List {
        return list_pending(&parts, &options, cluster_flags, context, job_report);
    }

    // No part of a split scenario can replay records, so the last one reports this for all.
    let replay = QuarantineReplay::open(pipeline, &options)?;
    job_report.outcome = found_outcome(replay.pending.len());
    if let Some(why) = replay.unsupported_reason() {
        return Err(not_replayable(pipeline, &why, cluster_flags));
    }

    if action == Action::Export {
        let command = replay_command(pipeline, cluster_flags);
        return export_pending(&replay, &request.file, &command, context, job_report);
    }
    let cells = if action == Action::Corrected {
        replay
            .parse_corrections(&request.records)
            .map_err(|error| correction_error(&request.file, error))?
    } else {
        replay
            .pending
            .iter()
            .map(|record| (record.id.clone(), record.record.clone()))
            .collect()
    };

    let before = cells.len()
        - replay
            .pending
            .iter()
            .filter(|record| cells.contains_key(&record.id))
            .count();
    let replayed = replay.run(&cells)?;
    record_outcome(&replayed, before, job_report);
    report(&replayed, before, context.format, context.shell)
}

/// Lists the pending records of the parts of a scenario.
fn list_pending(
    parts: &[Pipeline],
    options: &RunOptions,
    cluster_flags: Option<&str>,
    context: &JobContext<'_>,
    job_report: &mut JobReport,
) -> Result<Exit, CommandError> {
    let shell = context.shell;
    let (mut listing, mut total) = (Listing::default(), 0);

    for part in parts {
        let replay = QuarantineReplay::open(part, options)?;
        let records = visible_records(&replay, context)?;
        match context.format {
            DataFormat::Human => print_records(&records, shell),
            DataFormat::Json => {
                for record in records.iter() {
                    listing.waiting.push(serde_json::to_value(record)?);
                }
            }
        }

        let count = plural(replay.pending.len() as u64, "record");
        let found = match part.part_of {
            Some(_) => format!("{count} in the quarantine of `{}`", part.slug),
            None => format!("{count} in the quarantine"),
        };
        shell.status(StatusTone::Note, "Found", &found);
        total += replay.pending.len();

        if replay.computed_rows > 0 {
            shell.note(&format!(
                "{} cannot be replayed, because the result of a `select` has no source records; \
                 correct the input or the step, and rerun the scenario",
                plural(replay.computed_rows as u64, "more quarantined row")
            ));
        }

        if !replay.pending.is_empty() {
            shell.help(&match replay.unsupported_reason() {
                Some(why) => not_replayable(part, &why, cluster_flags).hints.join("; "),
                None => format!(
                    "`{} --export corrected.jsonl` writes them to a file that you can edit",
                    replay_command(part, cluster_flags)
                ),
            });
        }
    }

    job_report.outcome = found_outcome(total);
    if context.format == DataFormat::Json {
        shell.print_json(&listing)?;
    }
    Ok(Exit::Ok)
}

/// Summarizes a job that has replayed nothing for the audit log.
fn found_outcome(pending: usize) -> String {
    let records = plural(pending as u64, "record");
    format!("found {records} in the quarantine")
}

/// The command to suggest in hints. `cluster_flags` select the deployment in a cluster.
fn replay_command(pipeline: &Pipeline, cluster_flags: Option<&str>) -> String {
    let slug = &pipeline.slug;
    cluster_flags.map_or_else(
        || format!("runi replay {slug}"),
        |cluster_flags| format!("runi replay {slug} --cluster {cluster_flags}"),
    )
}

/// Exports the pending records to `file`. In a cluster, they go into `job_report` instead, and the
/// client writes the file.
fn export_pending(
    replay: &QuarantineReplay<'_>,
    file: &str,
    command: &str,
    context: &JobContext<'_>,
    job_report: &mut JobReport,
) -> Result<Exit, CommandError> {
    let records = visible_records(replay, context)?;
    let lines = records
        .iter()
        .map(|record| Ok(serde_json::to_string(record)? + "\n"))
        .collect::<Result<String, CommandError>>()?;
    match context.job {
        Some(_) => job_report.exported = Some(lines),
        None => export(&lines, &context.global.directory().join(file))?,
    }

    let shell = context.shell;
    shell.status(
        StatusTone::Good,
        "Exported",
        &plural(records.len() as u64, "record"),
    );
    shell.help(&format!(
        "correct each `record`, and run `{command} --from {}`",
        shell_word(file)
    ));
    Ok(Exit::Ok)
}

/// The error for a scenario that does not support replays. `cluster_flags` select the deployment in
/// a cluster.
fn not_replayable(pipeline: &Pipeline, why: &str, cluster_flags: Option<&str>) -> CommandError {
    let slug = pipeline.written_slug();
    let is_incremental = pipeline
        .sources()
        .any(|(_, source)| source.reads_only_new());
    let flags = if pipeline.interval.is_some() {
        " --start INTERVAL --end INTERVAL --force"
    } else if is_incremental {
        // Otherwise, an incremental source would find nothing new.
        " --full-refresh"
    } else {
        ""
    };

    let command = cluster_flags.map_or_else(
        || format!("runi run {slug}"),
        |cluster_flags| format!("runi runs trigger {slug} {cluster_flags}"),
    );
    CommandError::problems(format!("`{slug}` cannot replay records: {why}")).hint(format!(
        "correct the source or the contract, and run `{command}{flags}`"
    ))
}

/// The pending records to list or export. In a cluster, sensitive cells are masked, and the records
/// are limited to what one replay accepts.
fn visible_records<'r>(
    replay: &'r QuarantineReplay<'_>,
    context: &JobContext<'_>,
) -> Result<Cow<'r, [PendingRecord]>, CommandError> {
    if context.job.is_none() {
        return Ok(Cow::Borrowed(&replay.pending));
    }
    let (mut shown, mut size) = (Vec::new(), 0);
    for record in replay.pending.iter().map(|record| replay.masked(record)) {
        size += serde_json::to_string(&record)?.len();
        if size > MAX_PAGE_BYTES && !shown.is_empty() {
            let left = plural((replay.pending.len() - shown.len()) as u64, "record");
            context.shell.status(
                StatusTone::Warn,
                "Skipped",
                &format!("{left}; they follow when the first ones are replayed"),
            );
            break;
        }
        shown.push(record);
    }
    Ok(Cow::Owned(shown))
}

fn print_records(waiting: &[PendingRecord], shell: &Shell) {
    let row = |record: &PendingRecord| {
        vec![
            record.id.clone(),
            record.file.clone(),
            number(record.row),
            record.errors.join("; "),
        ]
    };
    let rows: Vec<_> = waiting.iter().take(MAX_LISTED).map(row).collect();
    if !rows.is_empty() {
        shell.print(&table(
            &["id", "file", "row", "errors"],
            &[false, false, true],
            &rows,
        ));
    }
}

fn already_exists(path: &Path) -> CommandError {
    CommandError::usage(format!("`{}` already exists", path.display()))
        .hint("delete it, or name another file")
}

/// Writes a new file. Never overwrites an existing one, which may contain corrections.
fn export(lines: &str, path: &Path) -> Result<(), CommandError> {
    let mut created = NewFiles::default();
    // A herd can allow raw rows in the quarantine.
    match created.write_private(path, lines).map(|()| created.keep()) {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
            Err(already_exists(path))
        }
        written => written.map_err(CommandError::io("write", path)),
    }
}

fn correction_error(file: &str, error: CorrectionError) -> CommandError {
    let hint = match error.kind {
        CorrectionErrorKind::NotAnObject => "each record needs a line of its own",
        CorrectionErrorKind::MissingKey => "start from a file that `--export` has written",
        CorrectionErrorKind::UnknownId => "export the records again",
        CorrectionErrorKind::DuplicateId => "delete one of them",
    };
    CommandError::problems(format!("`{file}`, {error}; nothing was replayed")).hint(hint)
}

/// Prints the outcome of a replay. `before` counts the records that were already replayed.
fn report(
    ReplayOutcome { runs, rejected }: &ReplayOutcome,
    before: usize,
    format: DataFormat,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let is_json = format == DataFormat::Json;
    runs.iter()
        .for_each(|outcome| print_outcome(outcome, is_json, shell));
    if is_json {
        let records = runs.iter().map(|outcome| &outcome.record);
        let runs: Vec<_> = records.map(|it| shell.complete_record(it)).collect();
        shell.print_json(
            &json!({ "runs": runs, "rejected": rejected, "replayed_before": before }),
        )?;
    }

    for record in rejected.iter().take(MAX_LISTED) {
        shell.status(
            StatusTone::Warn,
            "Rejected",
            &format!("the record {} {}", record.id, record.why),
        );
    }
    if rejected.len() > MAX_LISTED {
        shell.status(
            StatusTone::Warn,
            "Rejected",
            &format!(
                "{} more; `--format json` lists all",
                rejected.len() - MAX_LISTED
            ),
        );
    }

    if before > 0 || runs.is_empty() && rejected.is_empty() {
        shell.status(
            StatusTone::Note,
            "Skipped",
            &format!("{} already replayed", plural(before as u64, "record")),
        );
    }

    if let Some(error) = runs
        .iter()
        .find_map(|outcome| outcome.error.as_ref().or(outcome.log_error.as_ref()))
    {
        return Ok(error.category().into());
    }
    let rows_remain = !rejected.is_empty()
        || runs
            .iter()
            .any(|outcome| outcome.record.rows_quarantined() > 0);
    Ok(if rows_remain {
        Exit::Problems
    } else {
        Exit::Ok
    })
}

/// Summarizes a replay for the audit log. `before` counts the records that were already replayed.
fn record_outcome(replayed: &ReplayOutcome, before: usize, job_report: &mut JobReport) {
    job_report.runs = replayed
        .runs
        .iter()
        .map(|outcome| outcome.record.clone())
        .collect();
    let read = plural(
        job_report
            .runs
            .iter()
            .map(|run| run.replayed.len() as u64)
            .sum(),
        "record",
    );
    let requarantined: u64 = job_report
        .runs
        .iter()
        .map(RunRecord::rows_quarantined)
        .sum();
    job_report.outcome = match job_report.runs.iter().find_map(|run| run.error.as_ref()) {
        Some(error) => format!("it has stopped with the error {}", error.code),
        None => format!(
            "replayed {read}, quarantined {requarantined} again, rejected {}, and skipped {before}",
            replayed.rejected.len()
        ),
    };
}
