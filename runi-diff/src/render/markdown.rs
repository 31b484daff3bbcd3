//! Renders the comment for a pull request: the verdict, what to do, and collapsed details.
//!
//! The first line is an HTML comment that identifies the workspace, so that a bot can find and
//! update its own comment. Names and messages come from untrusted files. So everything is escaped,
//! and nobody is mentioned by accident.

use super::{
    DecisionCounts, DiffHeadline, FindingLocation, SpanLocator, by_severity, dataset_details,
    describe_evidence, headline, plural, sample_position, subject, version_change,
};
use crate::finding::{DiffFinding, FindingDecision, ImpactHit};
use crate::report::{ItemDiff, ItemStatus, LiveDrift, SideInfo, WorkspaceDiff};
use runi_model::compatibility::rules::X006;
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostic::render::{repository_path, uri};
use runi_model::markdown::{code, text};
use runi_model::text::number;
use std::collections::BTreeSet;
use std::fmt::Write as _;

/// GitHub rejects comments of more than 65,536 characters. The rest is reserved for text that the
/// caller adds.
const MAX_LENGTH: usize = 60_000;
/// The maximum number of rows in a table or list.
const MAX_ROWS: usize = 50;
/// The maximum number of versions at the top of the comment. The others are in a collapsed list.
const MAX_TOP_VERSIONS: usize = 8;
/// The maximum number of versions in the collapsed list.
const MAX_MORE_VERSIONS: usize = 200;

/// Options for [`markdown`].
#[derive(Debug, Clone, Default)]
pub struct MarkdownOptions {
    /// The workspace's name, part of the anchor.
    pub workspace: String,
    /// The workspace's directory in the repository with a trailing `/`, for links. Empty at the
    /// root.
    pub prefix: String,
    /// The base address for links to files of the new version, such as
    /// `https://github.com/o/r/blob/<commit>/`. Without it there are no links.
    pub blob_url: Option<String>,
    /// Other failures of the new version, such as failed tests. They come before the verdict.
    pub failures: Vec<FailedCheck>,
}

/// A failed check or test run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedCheck {
    /// Part of the comment's headline: `check failed: 3 errors`.
    pub headline: String,
    /// Escaped Markdown that describes the first errors.
    pub details: String,
    /// The location and the message of each other error.
    pub items: Vec<(String, String)>,
}

impl MarkdownOptions {
    /// The first line of the comment. It identifies the workspace within its repository and never
    /// changes.
    #[must_use]
    pub fn anchor(&self) -> String {
        let name = match self.prefix.trim_end_matches('/') {
            "" => self.workspace.clone(),
            directory => format!("{} in {directory}", self.workspace),
        };
        let name: String = name
            .chars()
            .map(|c| {
                if c.is_control() || matches!(c, '<' | '>') {
                    ' '
                } else {
                    c
                }
            })
            .collect();
        format!("<!-- runi-diff: {} -->", name.replace("--", "- -"))
    }
}

/// Renders a diff as a pull request comment, truncated to fit GitHub's size limit.
#[must_use]
pub fn markdown(diff: &WorkspaceDiff, options: &MarkdownOptions) -> String {
    let comment = PullRequestComment {
        diff,
        options,
        locator: SpanLocator::new(diff),
    };

    let mut out = comment.header();
    let sections = [
        comment.failures(),
        problem_list("Errors", &diff.errors),
        problem_list("Not compared", &diff.problems),
        comment.with_help(&FindingDecision::Denied, "Denied"),
        comment.with_help(&FindingDecision::Warned, "To review"),
        comment.data(),
        comment.accepted(),
        comment.drift(),
        comment.impact(),
        comment.current_data(),
        comment.data_details(),
        comment.allowed(),
        comment.more_versions(),
    ];
    for section in sections {
        if out.len() + section.len() > MAX_LENGTH {
            out.push_str("\n> The comment is too long. Run `runi diff` to see the rest.\n");
            break;
        }
        out.push_str(&section);
    }

    out.push_str(&comment.footer());
    out
}

struct PullRequestComment<'d> {
    diff: &'d WorkspaceDiff,
    options: &'d MarkdownOptions,
    locator: SpanLocator<'d>,
}

impl PullRequestComment<'_> {
    fn header(&self) -> String {
        let mut out = format!("{}\n", self.options.anchor());
        let DiffHeadline {
            mark,
            text: verdict,
        } = headline(self.diff);

        let mut parts: Vec<&str> = self
            .options
            .failures
            .iter()
            .map(|failure| failure.headline.as_str())
            .collect();
        // Omit a passing verdict if another check failed.
        let is_relevant = parts.is_empty() || mark != "✅";
        let mark = if parts.is_empty() { mark } else { "❌" };
        if is_relevant {
            parts.push(&verdict);
        }

        let _ = writeln!(out, "### Runi: {mark} {}\n", parts.join("; "));
        let _ = writeln!(out, "{} → {}", side(&self.diff.base), side(&self.diff.head));

        let DecisionCounts {
            denied,
            warned,
            accepted,
            allowed,
            ..
        } = DecisionCounts::new(self.diff);
        let counts = [
            (denied, "denied"),
            (warned, "to review"),
            (accepted, "accepted"),
            (allowed, "allowed"),
        ];
        let counts: Vec<String> = counts
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, what)| format!("**{count}** {what}"))
            .collect();
        if !counts.is_empty() {
            let _ = writeln!(out, "\n{}", counts.join(" · "));
        }

        let mut versions = self.versions();
        if !versions.is_empty() {
            let more = versions
                .split_off(versions.len().min(MAX_TOP_VERSIONS))
                .len();
            let more = if more > 0 {
                format!(" and {more} more, below")
            } else {
                String::new()
            };
            let _ = writeln!(out, "\nVersions: {}{more}", versions.join(", "));
        }

        out
    }

    fn failures(&self) -> String {
        let mut out = String::new();
        for failure in &self.options.failures {
            let _ = writeln!(out, "\n#### {}\n", capitalized(&failure.headline));
            out.push_str(&failure.details);
            for (position, message) in failure.items.iter().take(MAX_ROWS) {
                let _ = writeln!(out, "- {}: {}", code(position), text(message));
            }
            add_hidden_count(&mut out, failure.items.len());
        }
        out
    }

    /// The contracts whose version changed. Missing version bumps are reported as findings instead.
    fn versions(&self) -> Vec<String> {
        let is_too_low = |item: &&ItemDiff| {
            item.findings
                .iter()
                .any(|finding| finding.change.rule.id == X006.id)
        };
        let version = |item: &ItemDiff| {
            Some(format!(
                "{} {}",
                code(&item.item.name),
                version_change(item)?
            ))
        };
        self.diff
            .items
            .iter()
            .filter(|item| !is_too_low(item))
            .filter_map(version)
            .collect()
    }

    /// The versions that did not fit at the top.
    fn more_versions(&self) -> String {
        let versions = self.versions();
        let Some(rest) = versions
            .get(MAX_TOP_VERSIONS..)
            .filter(|rest| !rest.is_empty())
        else {
            return String::new();
        };
        let mut body: String = rest
            .iter()
            .take(MAX_MORE_VERSIONS)
            .map(|version| format!("- {version}\n"))
            .collect();
        if rest.len() > MAX_MORE_VERSIONS {
            let _ = writeln!(body, "\nand {} more.", rest.len() - MAX_MORE_VERSIONS);
        }
        collapsed(&format!("More versions ({})", rest.len()), &body)
    }

    /// The section for the findings with a decision, and what to do about them.
    fn with_help(&self, decision: &FindingDecision, title: &str) -> String {
        let findings = self.findings_with(decision);
        if findings.is_empty() {
            return String::new();
        }
        format!(
            "\n#### {title}\n\n{}{}",
            self.table(&findings),
            help_list(&findings)
        )
    }

    fn accepted(&self) -> String {
        let mut out = String::new();
        for finding in self.diff.findings() {
            let FindingDecision::Accepted { by, because, until } = &finding.decision else {
                continue;
            };
            if out.is_empty() {
                out.push_str(
                    "\n#### Accepted\n\n\
             | Rule | Change | By | Until | Reason |\n\
             |---|---|---|---|---|\n",
                );
            }
            let change = &finding.change;
            let _ = writeln!(
                out,
                "| {} | {} | {} | {until} | {} |",
                code(change.rule.id),
                text(&change.message),
                code(by),
                text(because)
            );
        }
        out
    }

    /// Sources whose columns differ from their contract.
    fn drift(&self) -> String {
        let mut out = String::new();
        for drift in self.diff.drift.iter().take(MAX_ROWS) {
            if out.is_empty() {
                out.push_str(
                    "\n#### Source drift\n\n\
             | Rule | Source | Contract | Difference |\n\
             |---|---|---|---|\n",
                );
            }

            let differences: Vec<String> = drift
                .differences
                .iter()
                .map(|difference| text(difference))
                .collect();
            let mark = match drift.decision() {
                FindingDecision::Denied => "❌ ",
                FindingDecision::Warned => "⚠️ ",
                FindingDecision::Accepted { .. } | FindingDecision::Allowed => "",
            };
            let position = self.link(&drift.path, drift.line as usize);
            let source = code(&format!("{}.{}", drift.scenario, drift.source));

            let _ = writeln!(
                out,
                "| {mark}{} {} | {source}, {position}<br>{} | {} | {} |",
                code(LiveDrift::RULE.id),
                text(LiveDrift::RULE.name),
                code(&drift.location),
                code(&drift.contract),
                differences.join("<br>")
            );
        }

        out
    }

    /// Affected scenarios, with one row for each scenario and column.
    fn impact(&self) -> String {
        let findings = self.diff.findings();
        let mut rows: Vec<String> = findings.flat_map(|it| self.impact_rows(it)).collect();
        // Different paths through a scenario can lead from one column to the same sink.
        let mut seen: BTreeSet<String> = BTreeSet::new();
        rows.retain(|row| seen.insert(row.clone()));

        if rows.is_empty() {
            return String::new();
        }

        let mut body = "| Change | Scenario | Reads | Writes |\n|---|---|---|---|\n".to_owned();
        body.extend(rows.iter().take(MAX_ROWS).map(String::as_str));
        add_hidden_count(&mut body, rows.len());
        collapsed(
            &format!(
                "Affected scenarios ({})",
                plural(rows.len() as u64, "location")
            ),
            &body,
        )
    }

    /// The table rows of one finding. The scenarios that only get other rows share one.
    fn impact_rows(&self, finding: &DiffFinding) -> Vec<String> {
        let is_about_rows =
            |hit: &&ImpactHit| hit.column.is_empty() && hit.sink.is_none() && hit.package.is_none();
        let location = |hit: &ImpactHit| self.affected_location(finding, hit);

        let hits = finding.impact.iter();
        let scenarios: BTreeSet<&str> = (hits.clone().filter(is_about_rows))
            .map(|hit| hit.scenario.as_str())
            .collect();
        if scenarios.len() < 2 {
            return hits.map(location).collect();
        }

        let shared = format!(
            "| {} {} | {} | rows | – |\n",
            code(finding.change.rule.id),
            code(&subject(finding)),
            code_list(scenarios),
        );
        let others = hits.filter(|hit| !is_about_rows(hit));
        others.map(location).chain([shared]).collect()
    }

    fn affected_location(&self, finding: &DiffFinding, hit: &ImpactHit) -> String {
        let position = self.link(&hit.path, hit.line as usize);
        let stage = if hit.stage.is_empty() {
            String::new()
        } else {
            format!(" in {}", code(&hit.stage))
        };
        let written = match (&hit.sink, &hit.output) {
            (Some(sink), Some(output)) => {
                format!("{} {}", code(&format!("{sink}.{output}")), contract(hit))
            }
            (Some(sink), None) => format!("{} (row selection) {}", code(sink), contract(hit)),
            _ => "–".to_owned(),
        };
        let package = hit
            .package
            .as_ref()
            .map_or(String::new(), |package| format!(" in {}", code(package)));

        format!(
            "| {} {} | {}{package} | {}{stage}, {position} | {} |\n",
            code(finding.change.rule.id),
            code(&subject(finding)),
            code(&hit.scenario),
            if hit.column.is_empty() {
                "rows".to_owned()
            } else {
                code(&hit.column)
            },
            written.trim_end(),
        )
    }

    fn current_data(&self) -> String {
        let mut body = String::new();
        for finding in self.diff.findings() {
            for (description, evidence) in describe_evidence(finding).iter().zip(&finding.evidence)
            {
                let _ = writeln!(
                    body,
                    "- {} {}: {}",
                    code(finding.change.rule.id),
                    code(&subject(finding)),
                    text(description)
                );
                for sample in &evidence.samples {
                    let _ = writeln!(
                        body,
                        "  - {}: {}",
                        code(&sample_position(sample)),
                        text(&sample.value)
                    );
                }
            }
        }

        for unchecked in &self.diff.unchecked {
            let _ = writeln!(body, "- not checked: {}", text(unchecked));
        }

        if body.is_empty() {
            body
        } else {
            collapsed("Current data", &body)
        }
    }

    /// A table with the row counts of each dataset that differs.
    fn data(&self) -> String {
        let Some(data) = &self.diff.data else {
            return String::new();
        };
        let mut out = format!("\n#### Data in {}\n", code(&data.environment));

        let changed = data.changed().count();
        if changed > 0 {
            out.push_str(
                "\n| Dataset | Status | Rows | Added | Removed | Changed |\n|---|---|--:|--:|--:|--:|\n",
            );
        }
        for dataset in data.changed().take(MAX_ROWS) {
            let table = &dataset.table;
            let mark = if data.exceeds_threshold(dataset) {
                "❌ "
            } else {
                ""
            };
            let _ = writeln!(
                out,
                "| {mark}{} | {} | {} → {} | {} | {} | {} |",
                code(&dataset.name),
                dataset.status.as_str(),
                number(table.rows_before),
                number(table.rows_after),
                number(table.added_rows),
                number(table.removed_rows),
                number(table.changed_rows),
            );
        }
        add_hidden_count(&mut out, changed);

        match (data.datasets.len() - changed, data.uncompared.len()) {
            (0, 0) if changed == 0 => out.push_str("\nThe change affects no dataset.\n"),
            (0, _) => {}
            (equal, _) => {
                let _ = writeln!(
                    out,
                    "\nEqual in both versions: {}.",
                    plural(equal as u64, "dataset")
                );
            }
        }
        for (dataset, names) in data.uncompared_by_cause().into_iter().take(MAX_ROWS) {
            let (names, reason) = (code_list(names), text(&dataset.reason));
            let _ = if dataset.is_regression {
                writeln!(out, "\n- ❌ {names}: {reason}")
            } else {
                writeln!(out, "\n- {names} could not be compared: {reason}")
            };
        }
        out
    }

    /// The changed columns and the sample rows of each dataset that differs.
    fn data_details(&self) -> String {
        let mut body = String::new();
        let datasets = self.diff.data.iter().flat_map(|data| &data.datasets);
        let datasets = datasets.filter(|it| {
            it.table.differs() || it.table.approximate_rows > 0 || !it.notes.is_empty()
        });

        for dataset in datasets.take(MAX_ROWS) {
            let _ = writeln!(body, "- {}", code(&dataset.name));
            for line in dataset_details(dataset) {
                let _ = writeln!(body, "  - {}", text(&line));
            }
            for sample in &dataset.table.samples {
                let _ = writeln!(body, "  - {}", code(&sample.to_string()));
            }
        }

        if body.is_empty() {
            body
        } else {
            collapsed("Changed columns and rows", &body)
        }
    }

    /// Allowed changes and moved files.
    fn allowed(&self) -> String {
        let findings = self.findings_with(&FindingDecision::Allowed);
        let moved = |item: &ItemDiff| {
            let before = item.path_before.as_ref()?;
            let after = item.path_after.as_ref()?;
            Some(format!(
                "- {} moved from {} to {}",
                code(&item.item.name),
                code(before),
                code(after)
            ))
        };
        let moved: Vec<String> = self
            .diff
            .items
            .iter()
            .filter(|item| item.status == ItemStatus::Moved)
            .filter_map(moved)
            .collect();

        if findings.is_empty() && moved.is_empty() {
            return String::new();
        }

        let mut body = if findings.is_empty() {
            String::new()
        } else {
            self.table(&findings)
        };
        if !moved.is_empty() {
            let _ = writeln!(body, "\n{}", moved.join("\n"));
        }

        collapsed(
            &format!("Allowed changes ({})", findings.len() + moved.len()),
            &body,
        )
    }

    fn footer(&self) -> String {
        let base = self
            .diff
            .base
            .commit
            .as_deref()
            .map_or(self.diff.base.name.as_str(), short_id);
        format!(
            "\n<sub>Reproduce with `runi diff --against {}`; `runi explain RULE` explains a \
             rule.</sub>\n",
            base.replace(['`', '\n'], "")
        )
    }

    fn findings_with(&self, decision: &FindingDecision) -> Vec<&DiffFinding> {
        by_severity(self.diff)
            .into_iter()
            .filter(|finding| finding.decision == *decision)
            .collect()
    }

    fn table(&self, findings: &[&DiffFinding]) -> String {
        let mut out = "| Rule | Where | Change | Consumers | Producers | Affects |\n\
             |---|---|---|---|---|---|\n"
            .to_owned();
        for finding in findings.iter().take(MAX_ROWS) {
            let change = &finding.change;
            let position = match self.locator.locate(finding) {
                Some(FindingLocation::After(span)) => {
                    format!("<br>{}", self.link(&span.path, span.start.line))
                }
                Some(FindingLocation::Before(span)) => format!(
                    "<br>{} (old version)",
                    code(&format!("{}:{}", span.path, span.start.line))
                ),
                None => String::new(),
            };

            let scenarios: BTreeSet<(Option<&str>, &str)> = finding
                .impact
                .iter()
                .map(|hit| (hit.package.as_deref(), hit.scenario.as_str()))
                .collect();
            let affected = if scenarios.is_empty() {
                "–".to_owned()
            } else {
                plural(scenarios.len() as u64, "scenario")
            };
            let evidence = describe_evidence(finding)
                .first()
                .map_or(String::new(), |evidence| format!("<br>{}", text(evidence)));

            let _ = writeln!(
                out,
                "| {} {} | {}{position} | {}{evidence} | {} | {} | {affected} |",
                code(change.rule.id),
                text(change.rule.name),
                code(&subject(finding)),
                text(&change.message),
                change.consumer,
                change.producer,
            );
        }

        add_hidden_count(&mut out, findings.len());
        out
    }

    /// `path:line`, as a link if there is a `blob_url`.
    fn link(&self, path: &str, line: usize) -> String {
        let shown = code(&format!("{path}:{line}"));
        match &self.options.blob_url {
            Some(url) => {
                let target = uri(&repository_path(&self.options.prefix, path));
                format!("[{shown}]({}/{target}#L{line})", url.trim_end_matches('/'))
            }
            None => shown,
        }
    }
}

fn problem_list(title: &str, problems: &[Diagnostic]) -> String {
    if problems.is_empty() {
        return String::new();
    }
    let mut out = format!("\n#### {title}\n\n");
    for problem in problems.iter().take(MAX_ROWS) {
        let _ = writeln!(
            out,
            "- {} {}: {}",
            code(&problem.code),
            code(&problem.span.path),
            text(&problem.message)
        );
    }
    add_hidden_count(&mut out, problems.len());
    out
}

/// The distinct help texts.
fn help_list(findings: &[&DiffFinding]) -> String {
    let mut out = String::new();
    let mut seen = BTreeSet::new();
    for finding in findings
        .iter()
        .take(MAX_ROWS)
        .filter(|finding| !finding.help.is_empty())
    {
        if !seen.insert(&finding.help) {
            continue;
        }
        if out.is_empty() {
            out.push_str("\n**What to do**\n\n");
        }
        let _ = writeln!(
            out,
            "- {}: {}",
            code(&subject(finding)),
            text(&finding.help)
        );
    }
    out
}

/// Names as code, with commas between them. A long list ends with the number of the others.
fn code_list<'n>(names: impl IntoIterator<Item = &'n str>) -> String {
    let mut names: Vec<String> = names.into_iter().map(code).collect();
    let hidden = names.split_off(names.len().min(MAX_ROWS)).len();
    names.extend((hidden > 0).then(|| format!("and {hidden} more")));
    names.join(", ")
}

fn contract(hit: &ImpactHit) -> String {
    hit.contract
        .as_ref()
        .map_or(String::new(), |name| format!("({})", code(name)))
}

fn side(info: &SideInfo) -> String {
    match &info.commit {
        Some(commit) if short_id(commit) != info.name => {
            format!("{} ({})", code(&info.name), code(short_id(commit)))
        }
        _ => code(&info.name),
    }
}

fn short_id(commit: &str) -> &str {
    commit.get(..12).unwrap_or(commit)
}

fn collapsed(title: &str, body: &str) -> String {
    format!("\n<details><summary>{title}</summary>\n\n{body}\n</details>\n")
}

/// Adds the number of rows that are not shown.
fn add_hidden_count(out: &mut String, rows: usize) {
    if rows > MAX_ROWS {
        let _ = writeln!(out, "\nand {} more.", rows - MAX_ROWS);
    }
}

/// The text with its first letter in upper case.
fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| {
        first.to_uppercase().chain(letters).collect()
    })
}
