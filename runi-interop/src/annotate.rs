//! Writes the notes of an import into the contract file, as comments.

use crate::loss::ImportNote;
use runi_lang::lower;
use runi_lang::syntax::{FileKind, fmt, parse};
use runi_model::contract::Contract;

/// Adds the notes of an import to the text of a contract: notes on the contract go above it, notes
/// on a field at the end of its line.
///
/// Returns the text unchanged if the comments would change its meaning.
#[must_use]
pub fn annotate(text: &str, contract: &Contract, notes: &[ImportNote]) -> String {
    let (file, _) = lower::contracts("", &parse(text, FileKind::Contract));
    // Inserted from last to first, so that earlier offsets stay valid.
    let mut inserts: Vec<(usize, String)> = Vec::new();
    let line_end = |at: usize| {
        text.get(at..)
            .and_then(|rest| rest.find('\n'))
            .map_or(text.len(), |to| at + to)
    };

    let head: String = notes
        .iter()
        .filter(|note| note.at == contract.name)
        .map(|note| format!("# {}\n", line(&note.message)))
        .collect();
    let name = file
        .spans
        .get(&contract.name)
        .map(|range| usize::from(range.start()));
    let keyword = name
        .and_then(|name| text.get(..name))
        .map(|before| before.rfind('\n').map_or(0, |at| at + 1));
    inserts.extend(keyword.filter(|_| !head.is_empty()).map(|at| (at, head)));

    for field in &contract.fields {
        let at = format!("{}.{}", contract.name, field.name);
        let remarks: Vec<String> = notes
            .iter()
            .filter(|note| note.at == at)
            .map(|note| line(&note.message))
            .collect();
        let location = file
            .spans
            .get(&format!("{}/field/{}", contract.name, field.name));
        if let (Some(location), false) = (location, remarks.is_empty()) {
            inserts.push((
                line_end(usize::from(location.end())),
                format!("  # {}", remarks.join("; ")),
            ));
        }
    }

    inserts.sort();
    let mut out = text.to_owned();
    for (at, insert) in inserts.into_iter().rev() {
        out.insert_str(at, &insert);
    }

    let out = fmt::format(&out, FileKind::Contract);
    let (read, problems) = lower::contracts("", &parse(&out, FileKind::Contract));
    if problems.is_empty() && read.contracts == file.contracts {
        out
    } else {
        text.to_owned()
    }
}

/// Collapses white space, so that a message fits in a single-line comment.
fn line(message: &str) -> String {
    message.split_whitespace().collect::<Vec<_>>().join(" ")
}
