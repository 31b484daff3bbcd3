//! Renders the privacy report as text or HTML, for readers who do not know Runi.

mod html;

pub(crate) use html::to_html;

use crate::render::text::{indent, number, table};
use runi_lang::privacy::{
    DatasetRetention, FieldExposure, FieldOutput, PrivacyReport, ProcessingActivity,
};
use runi_model::contract::{Mask, PrivacyRelease};
use std::fmt::Write as _;

/// The title of the record.
const RECORD: &str = "Record of processing activities (GDPR, article 30)";

const REMARKS: [&str; 3] = [
    "This is evidence for a record, not a judgement about the law. It knows only fields that a \
     contract labels as sensitive.",
    "Roles say for whom a value is meant. Runi does not restrict access to the files, and \
     deletes nothing when a time limit ends.",
    "Pseudonyms and encrypted values are still personal data.",
];

const NO_FIELDS: &str = "no scenario uses a sensitive field; label them with `@pii(category)`, \
     `@access(role)` or `@classification(level)`";

pub(crate) fn to_text(report: &PrivacyReport) -> String {
    if report.fields.is_empty() {
        return format!("{NO_FIELDS}\n");
    }

    let mut out = format!(
        "Environment {}, {}\n\nSensitive fields\n",
        report.environment, report.date
    );
    let mut last = String::new();
    let rows = rows(report).into_iter().map(|mut row| {
        // A field with several outputs is named once.
        if std::mem::replace(&mut last, row[0].clone()) == row[0] {
            row[0].clear();
        }
        row.to_vec()
    });
    out.push_str(&indent(
        &table(
            &["field", "output", "column", "what it shows"],
            &[],
            &rows.collect::<Vec<_>>(),
        ),
        2,
    ));

    if !report.inferences.is_empty() {
        out.push_str("\nWhat readers may work out from which rows there are\n");
        for inference in &report.inferences {
            let _ = writeln!(
                out,
                "  {}: {}\n    {}",
                inference.path, inference.message, inference.note
            );
        }
    }

    let _ = writeln!(out, "\n{RECORD}");
    for activity in &report.activities {
        let _ = writeln!(out, "\n  {}", title(activity));
        for (term, text) in facts(activity) {
            let _ = writeln!(out, "    {term}: {text}");
        }
    }

    let _ = writeln!(out, "\n{}", REMARKS.join("\n"));
    out
}

fn title(activity: &ProcessingActivity) -> &str {
    if activity.description.is_empty() {
        &activity.name
    } else {
        &activity.description
    }
}

/// A field, an output, its column, and what it shows.
fn rows(report: &PrivacyReport) -> Vec<[String; 4]> {
    let mut rows = Vec::new();
    for field in &report.fields {
        if field.outputs.is_empty() {
            rows.push([
                field.field.clone(),
                String::new(),
                String::new(),
                "nothing leaves".to_owned(),
            ]);
        }
        for output in &field.outputs {
            rows.push([
                field.field.clone(),
                output.output.clone(),
                output.column.clone(),
                describe(output),
            ]);
        }
    }
    rows
}

fn describe(FieldOutput { exposure, via, .. }: &FieldOutput) -> String {
    let shown = match exposure {
        FieldExposure::Masked { mask } => match mask {
            Mask::Null | Mask::Redact => "nothing".to_owned(),
            Mask::Hash | Mask::Tokenise => "a pseudonym".to_owned(),
            Mask::Encrypt => "the encrypted value".to_owned(),
            Mask::Partial { keep } => format!("its last {keep} characters"),
            Mask::Generalise { to } if to.parse::<f64>().is_ok() => {
                format!("the value, rounded to {to}")
            }
            Mask::Generalise { to } => format!("only the {to}"),
        },
        FieldExposure::Readable { roles, .. } if !roles.is_empty() => {
            format!("the value, meant for {}", roles.join(", "))
        }
        FieldExposure::Readable {
            classification: Some(level),
            ..
        } => format!("the value, meant for readers of `{}` data", level.as_str()),
        FieldExposure::Readable { .. } => "the value".to_owned(),
        FieldExposure::Released(PrivacyRelease {
            because, by, until, ..
        }) => {
            let until = until.map_or_else(String::new, |until| format!(" until {until}"));
            format!("a derived result, approved by {by}{until}: {because}")
        }
        FieldExposure::Presence => "whether there is a value".to_owned(),
        FieldExposure::Quarantine { raw: true } => "the value, in rejected rows".to_owned(),
        FieldExposure::Quarantine { raw: false } => "nothing (rejected rows show `***`)".to_owned(),
    };

    via.as_ref()
        .map_or(shown.clone(), |via| format!("{shown} (from {via})"))
}

/// Categories of article 9(1), by common names.
const SPECIAL: [&str; 12] = [
    "biometric",
    "biometrics",
    "disability",
    "ethnicity",
    "genetic",
    "genetics",
    "health",
    "politics",
    "race",
    "religion",
    "sexuality",
    "union",
];

/// The entries of an activity, in the order of article 30(1).
fn facts(activity: &ProcessingActivity) -> Vec<(&'static str, String)> {
    let ProcessingActivity {
        processing,
        missing,
        path,
        ..
    } = activity;

    let entry = |key: &str, text: String| match missing.contains(&key) {
        true if matches!(key, "controller" | "officer") => {
            format!(
                "missing; add `{key} = \"…\"` under `[privacy]` in Runi.toml, once for all \
                 activities"
            )
        }
        true if matches!(key, "purpose" | "transfers") => {
            format!("missing; add `{key} = \"…\"` under `[privacy]` in {path}")
        }
        true => format!("missing; add `{key} = [\"…\"]` under `[privacy]` in {path}"),
        false => text,
    };
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let list = |values: &Option<Vec<String>>| join(values.iter().flatten().cloned());

    let category = |name: &String| match SPECIAL.contains(&name.as_str()) {
        true => format!("{name} (special category, article 9)"),
        false => name.clone(),
    };
    let categories = match activity.categories.is_empty() {
        true => "no field is labeled as sensitive; please confirm that there are no personal data"
            .to_owned(),
        false => join(activity.categories.iter().map(category)),
    };
    let readers = activity
        .readers
        .iter()
        .map(|reader| match reader.members.is_empty() {
            true => reader.role.clone(),
            false => format!("{} ({})", reader.role, reader.members.join(", ")),
        });

    vec![
        (
            "Controller",
            entry("controller", text(&processing.controller)),
        ),
        (
            "Data protection officer",
            entry("officer", text(&processing.officer)),
        ),
        ("Purpose", entry("purpose", text(&processing.purpose))),
        (
            "Data subjects",
            entry("subjects", list(&processing.subjects)),
        ),
        ("Categories of data", categories),
        ("Readers in the organisation", join(readers)),
        (
            "Other recipients",
            entry("recipients", list(&processing.recipients)),
        ),
        (
            "Transfers to other countries",
            entry("transfers", text(&processing.transfers)),
        ),
        (
            "Time limits for erasure",
            join(activity.retention.iter().map(limit)),
        ),
        ("Protection of the outputs", protection(activity)),
        (
            "Other security measures",
            entry("measures", list(&processing.measures)),
        ),
        ("Processing steps", join(activity.scenarios.iter().cloned())),
    ]
}

fn join(values: impl Iterator<Item = String>) -> String {
    let text = values.collect::<Vec<_>>().join(", ");
    if text.is_empty() {
        "none".to_owned()
    } else {
        text
    }
}

fn limit(DatasetRetention { contract, days }: &DatasetRetention) -> String {
    match days {
        None => format!("{contract}: no limit set"),
        Some(days) if *days >= 365 && days % 365 == 0 => format!(
            "{contract}: {}",
            crate::render::text::plural(days / 365, "year")
        ),
        Some(days) => format!("{contract}: {} days", number(*days)),
    }
}

fn protection(activity: &ProcessingActivity) -> String {
    let name = |mask: &&str| match *mask {
        "hash" | "tokenise" => "pseudonyms",
        "encrypt" => "encryption",
        "partial" => "shortened values",
        "generalise" => "coarser values",
        _ => "removed values",
    };
    let mut names: Vec<&str> = activity.masks.iter().map(name).collect();
    names.dedup();
    join(names.into_iter().map(str::to_owned))
}
