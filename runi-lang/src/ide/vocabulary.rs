//! Editor help for tags: their descriptions, arguments and argument values.

use runi_model::contract::{Classification, CompatibilityMode, DuplicatePolicy, FORMATS, OnFail};
use runi_model::interval::IntervalUnit;
use runi_model::ir::{AlertEvent, ConnectorType};

pub(super) struct TagHelp {
    name: &'static str,
    /// Separated by spaces. Sources and sinks also have those of their type.
    pub(super) arguments: &'static str,
    pub(super) meaning: &'static str,
}

const fn tag_help(name: &'static str, arguments: &'static str, meaning: &'static str) -> TagHelp {
    TagHelp {
        name,
        arguments,
        meaning,
    }
}

const TAGS: &[TagHelp] = &[
    tag_help(
        "module",
        "layer domain",
        "Assigns a scenario or a step to a layer and a domain.",
    ),
    tag_help(
        "herd",
        "",
        "Names the herd whose limits, roles and masks apply.",
    ),
    tag_help(
        "source",
        "type contract since lookback copies stream pushdown",
        "Reads a dataset, and checks it against a contract.",
    ),
    tag_help(
        "step",
        "name from domain",
        "Begins a step, or uses a reusable one.",
    ),
    tag_help(
        "sink",
        "type contract name on mode key by delete partition metadata allow_empty allow_overlap \
         allow_late allow_new_writer per_batch retract",
        "Writes the rows of the step above it.",
    ),
    tag_help(
        "quality",
        "max_invalid min_rows of",
        "Stops a run that has too many invalid rows, or too few valid ones.",
    ),
    tag_help(
        "assert",
        "",
        "Checks the counts of a run: `read(x)`, `valid(x)`, `invalid(x)` and `rows(step)`.",
    ),
    tag_help(
        "alert",
        "on to",
        "Sends a message when something goes wrong.",
    ),
    tag_help(
        "interval",
        "zone lookback",
        "Makes each run process one hour, day or month.",
    ),
    tag_help(
        "schedule",
        "zone after catch_up overlap late",
        "Schedules the scenario in a cluster.",
    ),
    tag_help(
        "retry",
        "times backoff",
        "Retries a failed run in a cluster.",
    ),
    tag_help("timeout", "", "Limits the duration of a run."),
    tag_help(
        "resources",
        "cpu memory priority executors",
        "Requests cluster resources for a run or a step, and executors for a run.",
    ),
    tag_help(
        "window",
        "on sliding every session by watermark idle late lateness zone",
        "Assigns rows to event-time windows.",
    ),
    tag_help(
        "synthetic",
        "rows seed",
        "Tests the scenario with generated rows.",
    ),
    tag_help(
        "golden",
        "input output of sink before order key columns ignore tolerance",
        "Compares an output with a file in a test.",
    ),
    tag_help("when", "", "Chooses the rows that the step changes."),
    tag_help(
        "then",
        "",
        "States a condition that rows have to meet after the step.",
    ),
    tag_help(
        "do",
        "",
        "Assigns, renames, drops or keeps columns, filters rows, or runs a `select`.",
    ),
    tag_help("on_fail", "", "Sets the policy for rows that break a rule."),
    tag_help(
        "contract",
        "",
        "Checks the rows after the step against a contract.",
    ),
    tag_help(
        "release",
        "because by until",
        "Declares that what is computed from a sensitive field may be shown.",
    ),
    tag_help("min_group", "of", "Suppresses groups with fewer members."),
    tag_help(
        "materialize",
        "name type path contract key since",
        "Stores the rows of a step as a dataset, so that the step runs on its own.",
    ),
    tag_help("version", "", "States the major, minor and patch version."),
    tag_help("owner", "contact", "Names the team that is responsible."),
    tag_help(
        "classification",
        "",
        "Classifies the data. `confidential` and `restricted` make it sensitive.",
    ),
    tag_help("compliance", "", "Lists the regulations that apply."),
    tag_help(
        "compatibility",
        "history",
        "Names the side that a change must not break.",
    ),
    tag_help(
        "key",
        "duplicates order on_fail",
        "Declares the primary key, which is unique and never null.",
    ),
    tag_help(
        "unique",
        "duplicates on_fail",
        "Requires that rows differ in these values.",
    ),
    tag_help(
        "rule",
        "on_fail",
        "States a condition that must not be false for any row.",
    ),
    tag_help(
        "references",
        "on_fail",
        "Requires that each value occurs in a field of another contract.",
    ),
    tag_help("freshness", "on", "Limits the age of the newest row."),
    tag_help("retention", "", "Promises how long rows are kept."),
    tag_help(
        "renamed_from",
        "to until",
        "Lets a source use the old name of a field.",
    ),
    tag_help(
        "reserved",
        "",
        "Lists removed names that must not be used again.",
    ),
    tag_help(
        "accept",
        "on until because by",
        "Accepts a breaking change until a date.",
    ),
    tag_help(
        "drift",
        "missing extra retyped reordered",
        "Sets the policy for source columns that differ from the contract.",
    ),
    tag_help("required", "on_fail", "Requires a value."),
    tag_help(
        "range",
        "min max exclusive on_fail",
        "Limits a number, a date or a time.",
    ),
    tag_help(
        "length",
        "min max on_fail",
        "Limits the number of characters.",
    ),
    tag_help(
        "matches",
        "on_fail",
        "Requires that a pattern matches the whole string.",
    ),
    tag_help(
        "format",
        "on_fail",
        "Requires a known string format, such as `email`.",
    ),
    tag_help("pii", "", "Marks personal data of a category."),
    tag_help("mask", "keep to", "Specifies how sinks mask the value."),
    tag_help("access", "", "Lists the roles that may see the value."),
    tag_help("unit", "", "States the unit of a number."),
    tag_help(
        "default",
        "",
        "States the value that consumers may assume for null.",
    ),
    tag_help("deprecated", "until", "Announces the removal."),
    tag_help(
        "enum_policy",
        "on_fail",
        "Sets the policy for strings that the `enum` does not list.",
    ),
    tag_help(
        "type",
        "on_fail",
        "Sets the policy for values that cannot be converted to the type.",
    ),
];

/// The help for a tag. `name` has no `@`.
pub(super) fn tag(name: &str) -> Option<&'static TagHelp> {
    TAGS.iter().find(|tag| tag.name == name)
}

/// The values of an argument that has a fixed list. `argument` is empty for one without a name.
pub(super) fn values(tag: &str, argument: &str) -> Vec<String> {
    let words: &[&str] = match (tag, argument) {
        ("source" | "sink", "type") => return ConnectorType::available_names(),
        ("materialize", "type") => &["parquet", "arrow"],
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
        ("source", "copies") => &["fail", "skip", "load"],
        ("sink", "on") => &["invalid"],
        ("sink", "mode") => &["overwrite", "append", "merge", "replace", "history"],
        ("source" | "sink", "compression") => &["auto", "none", "gzip", "zstd"],
        ("source" | "sink", "header" | "stream" | "metadata" | "stop_at_empty")
        | ("sink", "allow_empty" | "allow_overlap" | "allow_late" | "per_batch" | "retract")
        | ("sink", "allow_new_writer")
        | ("source", "pushdown")
        | ("range", "exclusive") => &["true", "false"],
        _ => &[],
    };

    words.iter().map(ToString::to_string).collect()
}
