//! Renders a [`WorkspaceDiff`] as text, with one module per format. The terminal view is in the
//! command-line crate.

mod changelog;
mod github;
mod json;
mod markdown;
mod sarif;

pub use changelog::{UNRELEASED, changelog, insert_section};
pub use github::github;
pub use json::json;
pub use markdown::{FailedCheck, MarkdownOptions, markdown};
pub use sarif::sarif;

use super::change::{FileSpan, ItemChange, ItemKind};
use super::finding::{DataEvidence, DiffFinding, FindingDecision};
use super::judge::next_version;
use super::report::{ItemDiff, WorkspaceDiff};
use runi_model::compatibility::rules::X006;
use runi_model::data_diff::{DataDiff, DatasetDiff};
use runi_model::diagnostic::render::{LineColumn, LineIndex};
use runi_model::probe::{ProbeMethod, ViolationSample};
use runi_model::text::plural;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A [`FileSpan`] with lines and columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LineSpan {
    /// Relative to the workspace.
    pub path: String,
    pub start: LineColumn,
    pub end: LineColumn,
}

/// The location of a finding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FindingLocation {
    /// In the old version, because the new one does not have the changed part.
    Before(LineSpan),
    After(LineSpan),
}

impl FindingLocation {
    fn span(&self) -> &LineSpan {
        match self {
            Self::Before(span) | Self::After(span) => span,
        }
    }
}

/// Converts spans to lines and columns. Each text is indexed once.
#[derive(Debug)]
pub struct SpanLocator<'d> {
    before: BTreeMap<&'d str, LineIndex<'d>>,
    after: BTreeMap<&'d str, LineIndex<'d>>,
}

impl<'d> SpanLocator<'d> {
    #[must_use]
    pub fn new(diff: &'d WorkspaceDiff) -> Self {
        let index = |texts: &'d BTreeMap<String, Arc<str>>| -> BTreeMap<&'d str, LineIndex<'d>> {
            texts
                .iter()
                .map(|(path, text)| (path.as_str(), LineIndex::new(text)))
                .collect()
        };
        Self {
            before: index(&diff.sources_before),
            after: index(&diff.sources_after),
        }
    }

    /// The location in the old version. `None` if the finding has none there.
    fn before(&self, finding: &DiffFinding) -> Option<LineSpan> {
        line_span(&self.before, finding.change.before.as_ref()?)
    }

    /// The location in the new version. `None` if the finding has none there.
    fn after(&self, finding: &DiffFinding) -> Option<LineSpan> {
        line_span(&self.after, finding.change.after.as_ref()?)
    }

    /// The location in the new version, or else in the old one.
    #[must_use]
    pub fn locate(&self, finding: &DiffFinding) -> Option<FindingLocation> {
        self.after(finding)
            .map(FindingLocation::After)
            .or_else(|| self.before(finding).map(FindingLocation::Before))
    }
}

/// Converts a span to lines and columns. Returns `None` if the diff does not contain the file's
/// text.
fn line_span(texts: &BTreeMap<&str, LineIndex<'_>>, span: &FileSpan) -> Option<LineSpan> {
    let index = texts.get(span.path.as_str())?;
    Some(LineSpan {
        path: span.path.clone(),
        start: index.position(span.range.start()),
        end: index.position(span.range.end()),
    })
}

/// The number of findings by decision, including drift of sources.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DecisionCounts {
    pub denied: usize,
    pub warned: usize,
    pub accepted: usize,
    pub allowed: usize,
    /// Files with errors that only the new version has.
    pub errors: usize,
    /// Files that could not be compared.
    pub uncompared: usize,
}

impl DecisionCounts {
    #[must_use]
    pub fn new(diff: &WorkspaceDiff) -> Self {
        let mut counts = Self {
            errors: diff.errors.len(),
            uncompared: diff.uncompared().len(),
            ..Self::default()
        };
        for decision in diff.decisions() {
            match decision {
                FindingDecision::Denied => counts.denied += 1,
                FindingDecision::Warned => counts.warned += 1,
                FindingDecision::Accepted { .. } => counts.accepted += 1,
                FindingDecision::Allowed => counts.allowed += 1,
            }
        }
        counts
    }
}

/// The result of a comparison in one line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiffHeadline {
    /// `❌` if the command fails, `⚠️` if there is something to review, else `✅`.
    pub mark: &'static str,
    /// The summary, such as `2 changes denied`.
    pub text: String,
}

/// Summarizes a diff in one line. Never reports "no change" if some files could not be compared.
#[must_use]
pub fn headline(diff: &WorkspaceDiff) -> DiffHeadline {
    let counts = DecisionCounts::new(diff);
    let mut parts = Vec::from_iter(diff.data.as_ref().and_then(regressions));
    if counts.errors > 0 {
        parts.push(format!(
            "errors in {}",
            plural(counts.errors as u64, "file")
        ));
    }
    if counts.denied > 0 {
        parts.push(format!("{} denied", plural(counts.denied as u64, "change")));
    }
    parts.extend(diff.data.iter().flat_map(other_data_problems));
    if counts.uncompared > 0 {
        parts.push(format!(
            "{} could not be compared",
            plural(counts.uncompared as u64, "file")
        ));
    }
    if counts.denied == 0 && counts.warned > 0 {
        parts.push(format!(
            "{} to review",
            plural(counts.warned as u64, "change")
        ));
    }

    let mark = match (diff.is_denied(), parts.is_empty()) {
        (true, _) => "❌",
        (false, false) => "⚠️",
        (false, true) => "✅",
    };
    let text = match parts.is_empty() {
        false => parts.join(", and "),
        true if diff.differs() => "all changes are allowed".to_owned(),
        true => "no contract or feature changed in meaning".to_owned(),
    };
    DiffHeadline { mark, text }
}

/// What a comparison of rows asks of the reviewer: `2 datasets change by more than 5%`. `None` if it
/// has compared all datasets, and none exceeds a threshold.
#[must_use]
pub fn data_problem(data: &DataDiff) -> Option<String> {
    let mut parts = Vec::from_iter(regressions(data));
    parts.extend(other_data_problems(data));
    (!parts.is_empty()).then(|| parts.join(", and "))
}

/// Such as `the new version fails to build 2 datasets`.
fn regressions(data: &DataDiff) -> Option<String> {
    let count = data.uncompared.iter().filter(|it| it.is_regression).count() as u64;
    (count > 0).then(|| {
        format!(
            "the new version fails to build {}",
            plural(count, "dataset")
        )
    })
}

/// One phrase for the datasets that exceed the threshold, and one for those with an unknown result.
fn other_data_problems(data: &DataDiff) -> Vec<String> {
    let exceeding = data.datasets.iter().filter(|it| data.exceeds_threshold(it));
    let uncompared = data.uncompared.iter().filter(|it| !it.is_regression);
    let (exceeding, uncompared) = (exceeding.count() as u64, uncompared.count() as u64);

    let mut parts = Vec::new();
    if let Some(threshold) = data.threshold.filter(|_| exceeding > 0) {
        parts.push(format!(
            "{} changed by more than {threshold}",
            plural(exceeding, "dataset")
        ));
    }
    if uncompared > 0 {
        parts.push(format!(
            "{} could not be compared",
            plural(uncompared, "dataset")
        ));
    }
    parts
}

/// The lines that describe the limits of a comparison, its columns and its key. Names are in backticks.
#[must_use]
pub fn dataset_details(DatasetDiff { notes, table, .. }: &DatasetDiff) -> Vec<String> {
    const MAX_COLUMNS: usize = 12;

    let mut lines = notes.clone();
    if table.approximate_rows > 0 {
        let rows = plural(table.approximate_rows, "row");
        lines.push(format!("floats differ within tolerance in {rows}"));
    }

    let mut add = |title: &str, mut items: Vec<String>| {
        let hidden = items.split_off(items.len().min(MAX_COLUMNS)).len();
        items.extend((hidden > 0).then(|| format!("and {hidden} more")));
        if !items.is_empty() {
            lines.push(format!("{title}: {}", items.join(", ")));
        }
    };
    let names = |names: &[String]| names.iter().map(|name| format!("`{name}`")).collect();

    let changed = table.changed_columns.iter();
    let changed = changed.map(|it| format!("`{}` in {}", it.name, plural(it.changed_rows, "row")));
    add("changed columns", changed.collect());
    add("added columns", names(&table.added_columns));
    add("removed columns", names(&table.removed_columns));
    let retyped = table.retyped_columns.iter();
    let retyped = retyped.map(|it| format!("`{}` from `{}` to `{}`", it.name, it.before, it.after));
    add("changed types", retyped.collect());
    add("sensitive, not compared", names(&table.ignored_columns));
    add(
        if table.is_key_inferred {
            "inferred key"
        } else {
            "key"
        },
        names(&table.key),
    );

    if table.key.is_empty() && table.added_rows > 0 && table.removed_rows > 0 {
        lines.push("no key, so a changed row counts as removed and added".to_owned());
    }
    lines
}

/// All findings, sorted by descending verdict severity and then by required version bump.
#[must_use]
pub fn by_severity(diff: &WorkspaceDiff) -> Vec<&DiffFinding> {
    let mut findings: Vec<&DiffFinding> = diff.findings().collect();
    findings.sort_by_key(|finding| {
        Reverse((
            finding.change.consumer.max(finding.change.producer),
            finding.bump,
        ))
    });
    findings
}

/// The display name of the changed part: `Contract.field`, `Scenario › step`, or the item's name
/// alone.
#[must_use]
pub fn subject(finding: &DiffFinding) -> String {
    let ItemChange { item, part, .. } = &finding.change;
    match item.kind {
        _ if part.is_empty() => item.name.clone(),
        ItemKind::Contract => format!("{}.{part}", item.name),
        ItemKind::Workspace | ItemKind::Scenario | ItemKind::Step => {
            format!("{} › {part}", item.name)
        }
    }
}

/// The version of a contract and the one that its changes require: `stays 1.0.0 but needs 2.0.0`,
/// `1.0.0 → 2.0.0`. `None` if the version is unchanged and sufficient.
#[must_use]
pub fn version_change(item: &ItemDiff) -> Option<String> {
    let (before, after) = (item.version_before?, item.version_after?);
    let is_too_low = item
        .findings
        .iter()
        .any(|finding| finding.change.rule.id == X006.id);
    let needs = if is_too_low {
        format!(" but needs {}", next_version(before, item.bump))
    } else {
        String::new()
    };
    match before == after {
        true if is_too_low => Some(format!("stays {after}{needs}")),
        true => None,
        false => Some(format!("{before} → {after}{needs}")),
    }
}

/// The results for current data, one phrase for each location:
/// `0 of 1,200 current rows newly violate this rule (out/trades.parquet, statistics)`.
#[must_use]
pub fn describe_evidence(finding: &DiffFinding) -> Vec<String> {
    let describe = |evidence: &DataEvidence| {
        let method = match evidence.method {
            ProbeMethod::Statistics => "statistics",
            ProbeMethod::Scan => "scan",
        };
        let already = match evidence.already_invalid {
            0 => String::new(),
            1 => "; 1 was already rejected".to_owned(),
            rows => format!("; {} were already rejected", runi_model::text::number(rows)),
        };

        let violating = runi_model::text::number(evidence.violating);
        let rows = runi_model::text::number(evidence.rows);
        let stops = evidence
            .stops
            .as_ref()
            .map_or_else(String::new, |reason| format!("; {reason}"));
        format!(
            "{violating} of {rows} current rows newly violate this rule{already} ({}, \
             {method}){stops}",
            evidence.location
        )
    };

    finding.evidence.iter().map(describe).collect()
}

/// The position of a sample: `data/orders.csv, row 17`. The header is not counted.
#[must_use]
pub fn sample_position(sample: &ViolationSample) -> String {
    match sample.position.rsplit_once(':') {
        Some((file, row)) if row.bytes().all(|digit| digit.is_ascii_digit()) => {
            format!("{file}, row {row}")
        }
        _ => sample.position.clone(),
    }
}

/// The affected scenarios of other workspaces as one phrase: ``affects other workspaces:
/// `Enrich trades` in `markets` ``.
fn affected_workspaces(finding: &DiffFinding) -> Option<String> {
    const MAX_SCENARIOS: usize = 5;
    let scenarios: BTreeSet<(&str, &str)> = finding
        .impact
        .iter()
        .filter_map(|hit| Some((hit.package.as_deref()?, hit.scenario.as_str())))
        .collect();
    if scenarios.is_empty() {
        return None;
    }
    let shown: Vec<String> = scenarios
        .iter()
        .take(MAX_SCENARIOS)
        .map(|(package, scenario)| format!("`{scenario}` in `{package}`"))
        .collect();
    let more = match scenarios.len().saturating_sub(MAX_SCENARIOS) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    Some(format!(
        "affects other workspaces: {}{more}",
        shown.join(", ")
    ))
}
