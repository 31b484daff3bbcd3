//! What editors say about tags: their meaning, their arguments, and the values of these.

use runi_model::contract::{Classification, CompatibilityMode, DuplicatePolicy, FORMATS, OnFail};
use runi_model::interval::IntervalUnit;
use runi_model::ir::{AlertEvent, ConnectorType};

pub(super) struct TagHelp {
    name: &'static str,
    /// Separated by spaces. Sources and sinks also have those of their type.
    pub(super) arguments: &'static str,
    pub(super) meaning: &'static str,
}

const fn described(name: &'static str, arguments: &'static str, meaning: &'static str) -> TagHelp {
    TagHelp {
        name,
        arguments,
        meaning,
    }
}

const TAGS: &[TagHelp] = &[
    described(
        "module",
        "layer domain",
        "Assigns a scenario or a step to a layer and a domain.",
    ),
    described(
        "herd",
        "",
        "Names the herd whose limits, roles and masks apply.",
    ),
    described(
        "source",
        "type contract since lookback stream",
        "Reads a dataset, and checks it against a contract.",
    ),
    described(
        "step",
        "name from domain",
        "Begins a step, or uses a reusable one.",
    ),
    described(
        "sink",
        "type contract name on mode by delete partition metadata",
        "Writes the rows of the step above it.",
    ),
    described(
        "quality",
        "max_invalid min_rows of",
        "Stops a run that has too many invalid rows, or too few valid ones.",
    ),
    described(
        "assert",
        "",
        "Checks the counts of a run: `read(x)`, `valid(x)`, `invalid(x)` and `rows(step)`.",
    ),
    described(
        "alert",
        "on to",
        "Sends a message when something goes wrong.",
    ),
    described(
        "interval",
        "",
        "Lets each run process one hour, day or month.",
    ),
    described(
        "schedule",
        "zone after catch_up overlap late",
        "Says when a cluster runs the scenario.",
    ),
    described(
        "retry",
        "times backoff",
        "Lets a cluster try a failed run again.",
    ),
    described("timeout", "", "Limits the duration of a run."),
    described(
        "resources",
        "cpu memory priority executors",
        "Says what a run or a step may use in a cluster.",
    ),
    described(
        "window",
        "on sliding every session by watermark idle late lateness",
        "Assigns rows to windows of time.",
    ),
    described(
        "synthetic",
        "rows seed",
        "Tests the scenario with generated rows.",
    ),
    described(
        "golden",
        "input output of sink before order key columns ignore tolerance",
        "Compares an output with a file in a test.",
    ),
    described("when", "", "Chooses the rows that the step changes."),
    described(
        "then",
        "",
        "States a condition that rows have to meet after the step.",
    ),
    described(
        "do",
        "",
        "Assigns, renames, drops or keeps columns, filters rows, or runs a `select`.",
    ),
    described(
        "on_fail",
        "",
        "Says what happens to a row that breaks a rule.",
    ),
    described(
        "contract",
        "",
        "Checks the rows after the step against a contract.",
    ),
    described(
        "release",
        "because by until",
        "Declares that what is computed from a sensitive field may be shown.",
    ),
    described("min_group", "of", "Leaves out groups with fewer members."),
    described("version", "", "States the major, minor and patch version."),
    described("owner", "contact", "Names the team that is responsible."),
    described(
        "classification",
        "",
        "Says who may see the data. `confidential` and `restricted` make it sensitive.",
    ),
    described("compliance", "", "Lists the regulations that apply."),
    described(
        "compatibility",
        "history",
        "Names the side that a change must not break.",
    ),
    described(
        "key",
        "duplicates order on_fail",
        "Declares the primary key, which is unique and never null.",
    ),
    described(
        "unique",
        "duplicates on_fail",
        "Requires that rows differ in these values.",
    ),
    described(
        "rule",
        "on_fail",
        "States a condition that must not be false for any row.",
    ),
    described(
        "references",
        "on_fail",
        "Requires that each value occurs in a field of another contract.",
    ),
    described("freshness", "on", "Limits the age of the newest row."),
    described("retention", "", "Promises how long rows are kept."),
    described(
        "renamed_from",
        "to until",
        "Lets a source use the old name of a field.",
    ),
    described(
        "reserved",
        "",
        "Lists removed names that must not be used again.",
    ),
    described(
        "accept",
        "on until because by",
        "Accepts a breaking change until a day.",
    ),
    described(
        "drift",
        "missing extra retyped reordered",
        "Says what happens when the columns of a source differ from the contract.",
    ),
    described("required", "on_fail", "Requires a value."),
    described(
        "range",
        "min max exclusive on_fail",
        "Limits a number, a date or a time.",
    ),
    described(
        "length",
        "min max on_fail",
        "Limits the number of characters.",
    ),
    described(
        "matches",
        "on_fail",
        "Requires that a pattern matches the whole text.",
    ),
    described(
        "format",
        "on_fail",
        "Requires a known form of text, such as `email`.",
    ),
    described("pii", "", "Marks personal data of a category."),
    described("mask", "keep to", "Says how sinks hide the value."),
    described("access", "", "Lists the roles that may see the value."),
    described("unit", "", "States the unit of a number."),
    described(
        "default",
        "",
        "States the value that consumers may assume for null.",
    ),
    described("deprecated", "until", "Announces the removal."),
    described(
        "enum_policy",
        "on_fail",
        "Says what happens to a string that the `enum` does not list.",
    ),
    described(
        "type",
        "on_fail",
        "Says what happens to a value that cannot be read as the type.",
    ),
];

/// `name` has no `@`.
pub(super) fn tag(name: &str) -> Option<&'static TagHelp> {
    TAGS.iter().find(|tag| tag.name == name)
}

/// The values of an argument that has a fixed list. `argument` is empty for one without a name.
pub(super) fn values(tag: &str, argument: &str) -> Vec<String> {
    let words: &[&str] = match (tag, argument) {
        ("source" | "sink", "type") => return ConnectorType::available_names(),
        (_, "on_fail") | ("on_fail", "") => &OnFail::ALL.map(OnFail::as_str),
        (_, "duplicates") => &DuplicatePolicy::ALL.map(DuplicatePolicy::as_str),
        ("classification", "") => &Classification::ALL.map(Classification::as_str),
        ("compatibility", "") => &CompatibilityMode::ALL.map(CompatibilityMode::as_str),
        ("interval", "") => &IntervalUnit::ALL.map(IntervalUnit::as_str),
        ("alert", "on") => &AlertEvent::ALL.map(AlertEvent::as_str),
        ("format", "") => FORMATS,
        ("mask", "") => &[
            "null",
            "redact",
            "hash",
            "tokenise",
            "encrypt",
            "partial",
            "generalise",
        ],
        ("module", "layer") => &["bronze", "silver", "gold"],
        ("compatibility", "history") => &["last", "transitive"],
        ("drift", "missing" | "extra" | "retyped" | "reordered") => &["fail", "warn"],
        ("window", "late") => &["filter", "quarantine", "update"],
        ("schedule", "after") => &["inputs"],
        ("resources", "priority") => &["low", "normal", "high"],
        ("source", "since") => &["last"],
        ("sink", "on") => &["invalid"],
        ("sink", "mode") => &["overwrite", "append", "merge", "replace", "history"],
        ("source" | "sink", "compression") => &["auto", "none", "gzip", "zstd"],
        ("source" | "sink", "header" | "stream" | "metadata" | "stop_at_empty")
        | ("range", "exclusive") => &["true", "false"],
        _ => &[],
    };

    words.iter().map(ToString::to_string).collect()
}
