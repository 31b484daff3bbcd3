//! `runi replay`: lets quarantined records go through their scenario again.

use super::run::print_outcome;
use crate::cli::{DataFormat, Global};
use crate::error::{CommandError, Exit};
use crate::render::text::{number, plural, table};
use crate::shell::{Shell, Tone};
use crate::workspace;
use clap::Args;
use runi_engine::replay::{Replay, Replayed, Waiting};
use runi_engine::source::plain::{JsonRecord, json_records};
use runi_model::ir::Pipeline;
use serde_json::json;
use std::collections::HashMap;
use std::io::Write;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(
    after_help = "Without an option, it lists the records that wait. The exit code is 1 if a replayed record stays in the quarantine.\n\nExamples:\n  runi replay clean-orders\n  runi replay clean-orders --export mended.jsonl && runi replay clean-orders --from mended.jsonl\n  runi replay clean-orders --unchanged"
)]
pub(crate) struct ReplayArgs {
    /// Scenario whose quarantine has the records
    #[arg(value_name = "SCENARIO")]
    pub scenario: String,
    /// Write the records to a new file, in which you can mend them
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from", "unchanged"])]
    pub export: Option<PathBuf>,
    /// Replay the records of a file that `--export` has written
    #[arg(long, value_name = "FILE", conflicts_with = "unchanged")]
    pub from: Option<PathBuf>,
    /// Replay all records as they are, after a contract or a step was mended
    #[arg(long)]
    pub unchanged: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

/// How many records are listed for people.
const SHOWN: usize = 20;

pub(super) fn exec(args: &ReplayArgs, global: &Global, shell: &Shell) -> Result<Exit, CommandError> {
    let is_json = args.format == DataFormat::Json;
    let (workspace, pipelines) = match workspace::select_pipelines(global, std::slice::from_ref(&args.scenario), is_json, shell)? {
        Ok(selected) => selected,
        Err(exit) => return Ok(exit),
    };
    let [pipeline] = pipelines.as_slice() else {
        let selected = plural(pipelines.len() as u64, "scenario");
        return Err(CommandError::usage(format!("`{}` selects {selected}", args.scenario)).hint("name one scenario"));
    };
    let replays = args.unchanged || args.from.is_some();
    let options = super::erase::options(&workspace, &pipelines, global, replays, shell)?;
    let replay = Replay::open(pipeline, &options)?;
    let refusal = replay.refusal().map(|why| refuse(pipeline, &why));
    if !replays && args.export.is_none() {
        list(&replay.waiting, is_json, shell)?;
        if !replay.waiting.is_empty() {
            let export = format!("`runi replay {} --export mended.jsonl` writes them to a file that you can edit", pipeline.slug);
            shell.status(Tone::Note, "Next", &refusal.map_or(export, |refusal| refusal.hints.join("; ")));
        }
        return Ok(Exit::Ok);
    }
    refusal.map_or(Ok(()), Err)?;
    if let Some(path) = &args.export {
        export(&replay.waiting, &global.directory().join(path))?;
        shell.status(Tone::Good, "Exported", &plural(replay.waiting.len() as u64, "record"));
        let next = format!("mend each `record`, and run `runi replay {} --from {}`", pipeline.slug, path.display());
        shell.status(Tone::Note, "Next", &next);
        return Ok(Exit::Ok);
    }
    let cells = match &args.from {
        Some(path) => mended(&global.directory().join(path), &replay)?,
        None => replay.waiting.iter().map(|record| (record.id.clone(), record.record.clone())).collect(),
    };
    let before = cells.len() - replay.waiting.iter().filter(|record| cells.contains_key(&record.id)).count();
    report(&replay.run(&cells)?, before, is_json, shell)
}

fn refuse(pipeline: &Pipeline, why: &str) -> CommandError {
    let again = if pipeline.interval.is_some() { " --start INTERVAL --end INTERVAL --again" } else { "" };
    CommandError::problems(format!("`{}` cannot replay records: {why}", pipeline.slug))
        .hint(format!("mend the source or the contract, and run `runi run {}{again}`", pipeline.slug))
}

fn list(waiting: &[Waiting], is_json: bool, shell: &Shell) -> Result<(), CommandError> {
    if is_json {
        return shell.print_json(&json!({ "waiting": waiting }));
    }
    let row = |record: &Waiting| vec![record.id.clone(), record.file.clone(), number(record.row), record.errors.join("; ")];
    let rows: Vec<_> = waiting.iter().take(SHOWN).map(row).collect();
    if !rows.is_empty() {
        shell.print(&table(&["id", "file", "row", "errors"], &[false, false, true], &rows));
    }
    shell.status(Tone::Note, "Waiting", &plural(waiting.len() as u64, "record"));
    Ok(())
}

/// An existing file may have somebody's work.
fn export(waiting: &[Waiting], path: &Path) -> Result<(), CommandError> {
    let lines = waiting.iter().map(|record| Ok(serde_json::to_string(record)? + "\n")).collect::<Result<String, CommandError>>()?;
    let mut options = std::fs::OpenOptions::new();
    // A herd can allow raw rows in the quarantine.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    match options.create_new(true).write(true).open(path).and_then(|mut file| file.write_all(lines.as_bytes())) {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
            Err(CommandError::usage(format!("`{}` exists already", path.display())).hint("delete it, or name another file"))
        }
        written => written.map_err(CommandError::io("write", path)),
    }
}

/// The cells of the records in a file, by their IDs.
fn mended(path: &Path, replay: &Replay<'_>) -> Result<HashMap<String, JsonRecord>, CommandError> {
    let text = std::fs::read_to_string(path).map_err(CommandError::io("read", path))?;
    let object = |text: &str| json_records(text).ok()?.into_iter().next();
    let mut found = HashMap::new();
    for (at, line) in text.trim_start_matches('\u{feff}').lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        let bad = |why: &str| CommandError::problems(format!("`{}`, line {}: {why}; nothing was replayed", path.display(), at + 1));
        let entries = object(line).ok_or_else(|| bad("this is not a JSON object").hint("each record needs a line of its own"))?;
        let entry = |name: &str| entries.iter().find(|(own, _)| own == name)?.1.clone();
        let (Some(id), Some(cells)) = (entry("id"), entry("record").and_then(|record| object(&record))) else {
            return Err(bad("the object needs an `id` and a `record`").hint("start from a file that `--export` has written"));
        };
        if !replay.waiting.iter().any(|record| record.id == id) && !replay.has_replayed(&id) {
            return Err(bad("the quarantine has no record with this `id`").hint("export the records again"));
        }
        if found.insert(id, cells).is_some() {
            return Err(bad("an earlier line has the same `id`").hint("delete one of them"));
        }
    }
    Ok(found)
}

/// `before` is the number of records that earlier replays have brought to the outputs.
fn report(Replayed { runs, refused }: &Replayed, before: usize, is_json: bool, shell: &Shell) -> Result<Exit, CommandError> {
    runs.iter().for_each(|outcome| print_outcome(outcome, is_json, shell));
    if is_json {
        let runs: Vec<_> = runs.iter().map(|outcome| &outcome.record).collect();
        shell.print_json(&json!({ "runs": runs, "refused": refused, "replayed_before": before }))?;
    }
    for record in refused.iter().take(SHOWN) {
        shell.status(Tone::Warn, "Refused", &format!("the record {} {}", record.id, record.why));
    }
    if refused.len() > SHOWN {
        shell.status(Tone::Warn, "Refused", &format!("{} more; `--format json` lists all", refused.len() - SHOWN));
    }
    if before > 0 || runs.is_empty() && refused.is_empty() {
        shell.status(
            Tone::Note,
            "Skipped",
            &format!("{} that earlier replays have brought to the outputs", plural(before as u64, "record")),
        );
    }
    if let Some(error) = runs.iter().find_map(|outcome| outcome.error.as_ref().or(outcome.log_error.as_ref())) {
        return Ok(error.blame().into());
    }
    let stays = !refused.is_empty() || runs.iter().any(|outcome| outcome.record.rows_quarantined() > 0);
    Ok(if stays { Exit::Problems } else { Exit::Ok })
}
