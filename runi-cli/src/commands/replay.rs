//! `runi replay`: lets quarantined records go through their scenario again.

use super::job::{self, JobContext, RemoteJobArgs};
use super::run::print_outcome;
use crate::cli::{DataFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::render::text::{number, plural, table};
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_api::MAX_JOB;
use runi_api::v1::replay::Action;
use runi_api::v1::{self as api, StartJobRequest};
use runi_engine::replay::{PendingRecord, QuarantineReplay, ReplayOutcome};
use runi_formats::plain::{JsonRecord, json_records};
use runi_model::ir::Pipeline;
use runi_model::record::RunRecord;
use runi_model::slice_report::JobReport;
use serde_json::json;
use std::borrow::Cow;
use std::collections::HashMap;
use std::io::Write;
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
    pub place: RemoteJobArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

/// How many records are listed for people.
const SHOWN: usize = 20;

/// How many bytes of records a cluster lists or exports at once. Their text grows as JSON, and when
/// somebody corrects them.
const PAGE: usize = MAX_JOB / 3;

pub(super) fn exec(
    args: &ReplayArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (is_json, file) = (
        args.format == DataFormat::Json,
        args.export
            .as_ref()
            .or(args.from.as_ref())
            .cloned()
            .unwrap_or_default(),
    );
    let path = global.directory().join(&file);

    let (action, records) = match (&args.export, &args.from) {
        (Some(_), _) => (Action::Export, String::new()),
        (None, Some(_)) => (
            Action::Corrected,
            std::fs::read_to_string(&path).map_err(CommandError::io("read", &path))?,
        ),
        (None, None) => (
            if args.unchanged {
                Action::Unchanged
            } else {
                Action::List
            },
            String::new(),
        ),
    };

    let request = api::Replay {
        scenario: args.scenario.clone(),
        action: action.into(),
        file: file.display().to_string(),
        records,
    };

    if !args.place.cluster {
        return work(
            &request,
            &JobContext {
                global,
                shell,
                is_json,
                job: None,
            },
            &mut JobReport::default(),
        );
    }

    if action == Action::Export && path.exists() {
        return Err(exists(&path));
    }
    let request = StartJobRequest {
        replay: Some(request),
        json: is_json,
        ..StartJobRequest::default()
    };

    let output = job::start(request, &args.place, global, shell)?;
    output
        .exported
        .iter()
        .filter(|_| action == Action::Export)
        .try_for_each(|lines| export(lines, &path))?;
    Ok(job::print(&output, shell))
}

/// Replays here, which may be a slice. `done` gets what the cluster records, and the text that it
/// exports.
pub(super) fn work(
    request: &api::Replay,
    site: &JobContext<'_>,
    done: &mut JobReport,
) -> Result<Exit, CommandError> {
    let (shell, action) = (site.shell, request.action());
    let (workspace, pipelines) = site.select(std::slice::from_ref(&request.scenario))?;
    let [pipeline] = pipelines.as_slice() else {
        let selected = plural(pipelines.len() as u64, "scenario");
        return Err(
            CommandError::usage(format!("`{}` selects {selected}", request.scenario))
                .hint("name one scenario"),
        );
    };

    // Only the whole state tells which records wait, and which ones were replayed.
    if let Some(job) = site.job.filter(|job| !job.not_reached.is_empty()) {
        let refusal = CommandError::problems(format!(
            "a part of the quarantine of `{}` is out of reach",
            pipeline.slug
        ));
        return Err(job
            .not_reached
            .iter()
            .fold(refusal, |refusal, why| refusal.hint(why.clone())));
    }

    let options = crate::commands::privacy::erase::options(
        &workspace,
        &pipelines,
        matches!(action, Action::Corrected | Action::Unchanged),
        site,
    )?;
    let replay = QuarantineReplay::open(pipeline, &options)?;

    let (slug, place) = (&pipeline.slug, site.job.map(|_| job::place(&workspace)));
    let command = place.as_ref().map_or_else(
        || format!("runi replay {slug}"),
        |place| format!("runi replay {slug} --cluster {place}"),
    );
    let refusal = replay
        .refusal()
        .map(|why| refuse(pipeline, &why, place.as_deref()));
    done.outcome = format!(
        "found {} in the quarantine",
        plural(replay.waiting.len() as u64, "record")
    );

    let cells = match (action, refusal) {
        (Action::List, refusal) => {
            list(&shown(&replay, site)?, site.is_json, shell)?;
            shell.status(
                StatusTone::Note,
                "Found",
                &format!(
                    "{} in the quarantine",
                    plural(replay.waiting.len() as u64, "record")
                ),
            );
            if !replay.waiting.is_empty() {
                let export = format!(
                    "`{command} --export corrected.jsonl` writes them to a file that you can edit"
                );
                shell.help(&refusal.map_or(export, |refusal| refusal.hints.join("; ")));
            }
            return Ok(Exit::Ok);
        }
        (_, Some(refusal)) => return Err(refusal),
        (Action::Export, None) => {
            let records = shown(&replay, site)?;
            let lines = records
                .iter()
                .map(|record| Ok(serde_json::to_string(record)? + "\n"))
                .collect::<Result<String, CommandError>>()?;
            match site.job {
                Some(_) => done.exported = Some(lines),
                None => export(&lines, &site.global.directory().join(&request.file))?,
            }

            shell.status(
                StatusTone::Good,
                "Exported",
                &plural(records.len() as u64, "record"),
            );
            shell.help(&format!(
                "correct each `record`, and run `{command} --from {}`",
                request.file
            ));
            return Ok(Exit::Ok);
        }
        (Action::Corrected, None) => corrected(request, &replay)?,
        (Action::Unchanged, None) => replay
            .waiting
            .iter()
            .map(|record| (record.id.clone(), record.record.clone()))
            .collect(),
    };

    let before = cells.len()
        - replay
            .waiting
            .iter()
            .filter(|record| cells.contains_key(&record.id))
            .count();
    let replayed = replay.run(&cells)?;
    record_outcome(&replayed, before, done);
    report(&replayed, before, site.is_json, shell)
}

/// `place` has the options that name the workspace in a cluster.
fn refuse(pipeline: &Pipeline, why: &str, place: Option<&str>) -> CommandError {
    let (slug, again) = (
        &pipeline.slug,
        match pipeline.interval {
            Some(_) => " --start INTERVAL --end INTERVAL --rerun",
            // Without it, the run would find nothing new.
            None if place.is_none()
                && pipeline
                    .sources()
                    .any(|(_, source)| source.reads_only_new()) =>
            {
                " --rerun"
            }
            None => "",
        },
    );
    let command = place.map_or_else(
        || format!("runi run {slug}"),
        |place| format!("runi runs trigger {slug} {place}"),
    );
    CommandError::problems(format!("`{slug}` cannot replay records: {why}")).hint(format!(
        "correct the source or the contract, and run `{command}{again}`"
    ))
}

/// The records that wait. A cluster shows no sensitive cells, and only as many records as one
/// replay can take.
fn shown<'r>(
    replay: &'r QuarantineReplay<'_>,
    site: &JobContext<'_>,
) -> Result<Cow<'r, [PendingRecord]>, CommandError> {
    if site.job.is_none() {
        return Ok(Cow::Borrowed(&replay.waiting));
    }
    let (mut shown, mut size) = (Vec::new(), 0);
    for record in replay.waiting.iter().map(|record| replay.masked(record)) {
        size += serde_json::to_string(&record)?.len();
        if size > PAGE && !shown.is_empty() {
            let left = plural((replay.waiting.len() - shown.len()) as u64, "record");
            site.shell.status(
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

fn list(waiting: &[PendingRecord], is_json: bool, shell: &Shell) -> Result<(), CommandError> {
    if is_json {
        return shell.print_json(&json!({ "waiting": waiting }));
    }
    let row = |record: &PendingRecord| {
        vec![
            record.id.clone(),
            record.file.clone(),
            number(record.row),
            record.errors.join("; "),
        ]
    };
    let rows: Vec<_> = waiting.iter().take(SHOWN).map(row).collect();
    if !rows.is_empty() {
        shell.print(&table(
            &["id", "file", "row", "errors"],
            &[false, false, true],
            &rows,
        ));
    }
    Ok(())
}

fn exists(path: &Path) -> CommandError {
    CommandError::usage(format!("`{}` already exists", path.display()))
        .hint("delete it, or name another file")
}

/// An existing file may have somebody's work.
fn export(lines: &str, path: &Path) -> Result<(), CommandError> {
    let mut options = std::fs::OpenOptions::new();
    // A herd can allow raw rows in the quarantine.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    match options
        .create_new(true)
        .write(true)
        .open(path)
        .and_then(|mut file| file.write_all(lines.as_bytes()))
    {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Err(exists(path)),
        written => written.map_err(CommandError::io("write", path)),
    }
}

/// The cells of the records in a file, by their IDs.
fn corrected(
    api::Replay { file, records, .. }: &api::Replay,
    replay: &QuarantineReplay<'_>,
) -> Result<HashMap<String, JsonRecord>, CommandError> {
    let object = |text: &str| json_records(text).ok()?.into_iter().next();

    let mut found = HashMap::new();
    for (at, line) in records
        .trim_start_matches('\u{feff}')
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim().is_empty())
    {
        let bad = |why: &str| {
            CommandError::problems(format!(
                "`{file}`, line {}: {why}; nothing was replayed",
                at + 1
            ))
        };

        let entries = object(line).ok_or_else(|| {
            bad("this is not a JSON object").hint("each record needs a line of its own")
        })?;
        let entry = |name: &str| entries.iter().find(|(own, _)| own == name)?.1.clone();
        let (Some(id), Some(cells)) = (
            entry("id"),
            entry("record").and_then(|record| object(&record)),
        ) else {
            return Err(bad("the object needs an `id` and a `record`")
                .hint("start from a file that `--export` has written"));
        };

        if !replay.waiting.iter().any(|record| record.id == id) && !replay.has_replayed(&id) {
            return Err(
                bad("the quarantine has no record with this `id`").hint("export the records again")
            );
        }
        if found.insert(id, cells).is_some() {
            return Err(bad("an earlier line has the same `id`").hint("delete one of them"));
        }
    }

    Ok(found)
}

/// `before` is the number of records that earlier replays have brought to the outputs.
fn report(
    ReplayOutcome { runs, refused }: &ReplayOutcome,
    before: usize,
    is_json: bool,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    runs.iter()
        .for_each(|outcome| print_outcome(outcome, is_json, shell));
    if is_json {
        let runs: Vec<_> = runs.iter().map(|outcome| &outcome.record).collect();
        shell
            .print_json(&json!({ "runs": runs, "refused": refused, "replayed_before": before }))?;
    }

    for record in refused.iter().take(SHOWN) {
        shell.status(
            StatusTone::Warn,
            "Refused",
            &format!("the record {} {}", record.id, record.why),
        );
    }
    if refused.len() > SHOWN {
        shell.status(
            StatusTone::Warn,
            "Refused",
            &format!("{} more; `--format json` lists all", refused.len() - SHOWN),
        );
    }

    if before > 0 || runs.is_empty() && refused.is_empty() {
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
    let stays = !refused.is_empty()
        || runs
            .iter()
            .any(|outcome| outcome.record.rows_quarantined() > 0);
    Ok(if stays { Exit::Problems } else { Exit::Ok })
}

/// Summarizes a replay for the audit log. `before` counts the records that were already replayed.
fn record_outcome(replayed: &ReplayOutcome, before: usize, done: &mut JobReport) {
    done.runs = replayed
        .runs
        .iter()
        .map(|outcome| outcome.record.clone())
        .collect();
    let read = plural(
        done.runs.iter().map(|run| run.replayed.len() as u64).sum(),
        "record",
    );
    let again: u64 = done.runs.iter().map(RunRecord::rows_quarantined).sum();
    done.outcome = match done.runs.iter().find_map(|run| run.error.as_ref()) {
        Some(error) => format!("it has stopped with the error {}", error.code),
        None => format!(
            "replayed {read}, quarantined {again} again, refused {}, and skipped {before}",
            replayed.refused.len()
        ),
    };
}
