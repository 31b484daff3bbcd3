//! Summarizes the drift of a run. The run record has an entry for each column of each file.

use crate::render::text::plural;
use runi_model::record::DriftRecord;
use std::collections::BTreeSet;

/// The maximum number of columns that a line names.
const NAMED_COLUMNS: usize = 20;

/// The messages that only differ in a name: the text before it, the text after it, and the plural.
const KINDS: [(&str, &str, &str); 2] = [
    (
        "column ",
        " is not in the contract",
        "columns are not in the contract",
    ),
    ("field ", " is missing", "fields are missing"),
];

/// One kind of difference in one source.
struct DriftGroup<'a> {
    first: &'a DriftRecord,
    /// A plural from [`KINDS`], or else the message without its file.
    kind: &'a str,
    columns: Vec<&'a str>,
    files: BTreeSet<&'a str>,
}

/// Merges the records of each kind of difference, in the order of their first occurrence.
pub(super) fn summarize(records: &[DriftRecord]) -> Vec<DriftRecord> {
    let mut groups: Vec<DriftGroup<'_>> = Vec::new();
    for record in records {
        let (file, difference) = split_file(&record.message);
        let (kind, column) = split_column(difference);

        let mut known = groups.iter_mut();
        match known.find(|group| group.first.source == record.source && group.kind == kind) {
            Some(group) => {
                let column = column.filter(|name| !group.columns.contains(name));
                group.columns.extend(column);
                group.files.extend(file);
            }
            None => groups.push(DriftGroup {
                first: record,
                kind,
                columns: column.into_iter().collect(),
                files: file.into_iter().collect(),
            }),
        }
    }

    let merged = |group: &DriftGroup<'_>| DriftRecord {
        source: group.first.source.clone(),
        message: group.message(),
    };
    groups.iter().map(merged).collect()
}

impl DriftGroup<'_> {
    fn message(&self) -> String {
        let files = match self.files.len() {
            0 => String::new(),
            count => format!(" ({})", plural(count as u64, "file")),
        };

        let count = self.columns.len();
        if count > 1 {
            let named: Vec<&str> = self.columns.iter().copied().take(NAMED_COLUMNS).collect();
            let rest = if count > NAMED_COLUMNS { ", …" } else { "" };
            format!("{count} {}{files}: {}{rest}", self.kind, named.join(", "))
        } else if self.files.len() > 1 {
            let (_, difference) = split_file(&self.first.message);
            format!("{difference}{files}")
        } else {
            self.first.message.clone()
        }
    }
}

/// Returns the file that a message names, and the rest of it.
fn split_file(message: &str) -> (Option<&str>, &str) {
    let rest = message.strip_prefix("in `");
    match rest.and_then(|rest| rest.split_once("` ")) {
        Some((file, difference)) => (Some(file), difference),
        None => (None, message),
    }
}

/// Returns the kind of a difference, and its quoted column if it is one of [`KINDS`].
fn split_column(difference: &str) -> (&str, Option<&str>) {
    for (before, after, kind) in KINDS {
        let rest = difference.strip_prefix(before);
        if let Some(column) = rest.and_then(|rest| rest.strip_suffix(after)) {
            return (kind, Some(column));
        }
    }
    (difference, None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_io::source::SchemaDrift;

    fn record(source: &str, file: &str, drift: SchemaDrift) -> DriftRecord {
        let in_file = SchemaDrift::InFile {
            file: file.to_owned(),
            drift: Box::new(drift),
        };
        DriftRecord {
            source: source.to_owned(),
            message: in_file.to_string(),
        }
    }

    #[test]
    fn each_kind_of_difference_in_a_source_has_one_line() {
        let extra = |column: &str| SchemaDrift::Extra {
            column: column.to_owned(),
        };
        let missing = |field: &str| SchemaDrift::Missing {
            field: field.to_owned(),
            required: false,
        };

        let mut records = Vec::new();
        for file in ["a.csv", "b.csv"] {
            let drift = [extra("year"), extra("day"), missing("x"), missing("y")];
            records.extend(drift.map(|drift| record("flights", file, drift)));
            records.push(record("flights", file, SchemaDrift::NoHeader));
        }
        records.push(record("planes", "c.csv", extra("year")));

        let lines = summarize(&records).into_iter().map(|line| line.message);
        assert_eq!(
            lines.collect::<Vec<_>>(),
            [
                "2 columns are not in the contract (2 files): `year`, `day`",
                "2 fields are missing (2 files): `x`, `y`",
                "the header is missing: the file is empty (2 files)",
                "in `c.csv` column `year` is not in the contract",
            ]
        );
    }
}
