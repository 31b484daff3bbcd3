//! Finds the commands and options that errors and warnings have in backticks.

use super::report::{Report, Run, Violation};
use super::steps::{Command, DAYS, Edit};
use runi_io::dataset::Resolution;

/// The phrases with which a message says that `--adopt` does not give the rows of a full run.
const ADOPTION_CAVEATS: [&str; 5] = [
    "may duplicate",
    "keeps the rows instead",
    "came from elsewhere",
    "forget the deletes",
    "would not be read again",
];

/// What a user does after reading a message. Each ends with its command.
#[derive(Debug, Clone, Copy)]
pub(super) enum Suggestion {
    Run(Command),
    /// The message says that the command may duplicate or miss rows.
    RunAtRisk(Command),
    Edit(Edit, Command),
    /// `runi table widen`.
    Widen(Command),
    /// `runi table mask`, for this writer.
    MaskRows(usize, Command),
}

/// The suggestions in the `report` of `command`.
pub(super) fn collect(command: Command, report: &Report) -> Result<Vec<Suggestion>, Violation> {
    let mut messages: Vec<(&Run, &String)> = Vec::new();
    match &report.failure {
        Some(failure) => messages.push((&failure.run, &failure.message)),
        None => {
            for run in &report.loaded {
                messages.extend(run.notices.iter().map(|notice| (run, notice)));
            }
        }
    }

    let mut suggestions = Vec::new();
    for (run, message) in messages {
        for quoted in message.split('`').skip(1).step_by(2) {
            suggestions.extend(parse(quoted, message, run.writer, command)?);
        }
    }
    Ok(suggestions)
}

fn parse(
    quoted: &str,
    message: &str,
    writer: usize,
    failed: Command,
) -> Result<Option<Suggestion>, Violation> {
    let unknown = || Violation::new("a history can follow each suggestion", (quoted, message));
    let words: Vec<&str> = quoted.split(' ').collect();

    let (base, flags) = match words.as_slice() {
        ["allow_empty=true"] => return Ok(Some(Suggestion::Edit(Edit::AllowEmpty, failed))),
        ["allow_overlap=true"] => return Ok(Some(Suggestion::Edit(Edit::AllowOverlap, failed))),
        ["runi", "table", "widen", ..] => return Ok(Some(Suggestion::Widen(failed))),
        ["runi", "table", "mask", ..] => return Ok(Some(Suggestion::MaskRows(writer, failed))),
        ["runi", "run", _, flags @ ..] => (Command::default(), flags),
        ["runi", "replay" | "explain", ..] => return Ok(None),
        // This advice only applies to the outputs of a cluster, which a history does not have.
        ["runi", "runs", "trigger", ..] => return Ok(None),
        ["runi", ..] => return Err(unknown()),
        flags if quoted.starts_with("--") => (failed, flags),
        _ => return Ok(None),
    };

    let mut command = base;
    // An error before the first run is about all selected scenarios.
    if !base.is_full_refresh() {
        command.only = Some(writer);
    }
    for flag in flags.iter().filter(|word| word.starts_with("--")) {
        match *flag {
            "--full-refresh" => command.resolution = Resolution::FullRefresh,
            "--adopt" => command.resolution = Resolution::Adopt,
            "--force" => command.is_forced = true,
            "--accept-gaps" => command.accepts_gaps = true,
            "--start" => command.range = Some((1, DAYS)),
            "--end" | "--yes" => {}
            _ => return Err(unknown()),
        }
    }

    // The model knows which rows a table lacks if it continues from the checkpoint of another.
    let has_caveat = ADOPTION_CAVEATS.iter().any(|text| message.contains(text));
    let adds_gaps = flags.contains(&"--accept-gaps") && !failed.accepts_gaps;
    let is_risky = flags.contains(&"--adopt") && has_caveat
        || adds_gaps && !message.contains("continues without these rows");
    Ok(Some(if is_risky {
        Suggestion::RunAtRisk(command)
    } else {
        Suggestion::Run(command)
    }))
}
