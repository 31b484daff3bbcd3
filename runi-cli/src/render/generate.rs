//! Output of `runi contract gen`: the outcome of each contract, and the losses of the conversion.

use crate::shell::{Shell, StatusTone};
use runi_interop::ImportedContracts;
use runi_interop::generate::{FileState, GeneratedFileOutcome};
use serde_json::{Value, json};

/// Prints the parts of the sources that no contract can express, and whether each contract matches the
/// rest of its source.
pub(crate) fn print_drift(
    outcomes: &[GeneratedFileOutcome],
    sources: &[(String, ImportedContracts)],
    shell: &Shell,
) {
    for (source, imported) in sources {
        print_losses("not compared", source, imported, shell);
    }

    for GeneratedFileOutcome {
        name,
        path,
        source,
        state,
        diff,
        ..
    } in outcomes
    {
        match state {
            FileState::New => {
                let text = format!(
                    "drift P001: `{name}` of {source} has no contract; `runi contract gen` \
                     creates {path}"
                );
                shell.status(StatusTone::Bad, "Found", &text);
            }
            FileState::Same => shell.status(
                StatusTone::Good,
                "Checked",
                &format!("{path}: it matches {source}"),
            ),
            FileState::Changed => {
                shell.print(diff);
                shell.status(
                    StatusTone::Bad,
                    "Found",
                    &format!("drift P001: {path} does not match {source}"),
                );
            }
        }
    }
}

/// Prints which files were generated or changed, if the files were `written`.
pub(crate) fn print_outcomes(outcomes: &[GeneratedFileOutcome], written: bool, shell: &Shell) {
    for GeneratedFileOutcome {
        path,
        source,
        state,
        kept,
        removed,
        comments_lost,
        ..
    } in outcomes
    {
        match state {
            FileState::Same => shell.status(StatusTone::Good, "Unchanged", path),
            _ if !written => {}
            FileState::New => shell.status(StatusTone::Good, "Generated", path),
            FileState::Changed => {
                shell.status(StatusTone::Good, "Changed", path);
                if !kept.is_empty() {
                    shell.status(
                        StatusTone::Note,
                        "Kept",
                        &format!("parts that {source} does not contain: {}", kept.join("; ")),
                    );
                }

                if !removed.is_empty() {
                    shell.status(
                        StatusTone::Warn,
                        "Removed",
                        &format!("{}: no longer in {source}", removed.join(", ")),
                    );
                }
                if *comments_lost {
                    shell.status(
                        StatusTone::Warn,
                        "Removed",
                        &format!("comments in {path}, because more than its fields changed"),
                    );
                }
            }
        }
    }
}

/// Prints losses and guesses.
pub(crate) fn print_remarks(sources: &[(String, ImportedContracts)], shell: &Shell) {
    for (source, imported) in sources {
        for note in &imported.notes {
            shell.note(&format!("{}: {}", note.at, note.message));
        }
        print_losses("not imported", source, imported, shell);
    }
}

fn print_losses(effect: &str, source: &str, imported: &ImportedContracts, shell: &Shell) {
    for loss in &imported.losses {
        let line = loss
            .line
            .map_or_else(String::new, |line| format!(":{line}"));
        shell.warn(&format!("{effect}: {source}{line}: {loss}"));
    }
}

pub(crate) fn to_json(
    outcomes: &[GeneratedFileOutcome],
    sources: &[(String, ImportedContracts)],
) -> Value {
    let (mut losses, mut notes) = (Vec::new(), Vec::new());
    for (source, imported) in sources {
        for loss in &imported.losses {
            let mut value = json!({ "source": source, "at": loss.at, "message": loss.message });
            if let Some(line) = loss.line {
                value["line"] = line.into();
            }
            losses.push(value);
        }
        notes.extend(
            imported
                .notes
                .iter()
                .map(|note| json!({ "source": source, "at": note.at, "message": note.message })),
        );
    }
    json!({ "contracts": outcomes, "losses": losses, "notes": notes })
}
