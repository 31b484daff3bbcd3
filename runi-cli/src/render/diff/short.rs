//! Renders a comparison on one screen. The most important changes come first, with their location,
//! their effect and the next step. The rest are only counted.

use super::{by_decision, importance, mark};
use crate::render::diagnostic::path_and_line;
use crate::shell::Shell;
use runi_diff::render::{FindingLocation, SpanLocator, by_severity, describe_evidence, subject};
use runi_diff::{DiffFinding, FindingDecision, ItemStatus, LiveDrift, WorkspaceDiff};
use runi_model::compatibility::CompatibilityVerdict;
use runi_model::diagnostic::Diagnostic;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// How many lines the view has, without the last ones, which say what is missing. With the summary
/// and the next prompt, they fit a terminal with 24 lines.
const LINES: usize = 18;
/// The width at which a terminal wraps a line, in characters.
const WIDTH: usize = 80;
/// How many changes are listed before the details of others.
const LISTED: usize = 5;
/// How many affected scenarios are named, and how many items with the same change.
const NAMED: usize = 3;

/// A line, and more lines about it.
struct SummaryBlock {
    /// The decisions about the changes. None for a problem or a moved file.
    decisions: Vec<FindingDecision>,
    /// Blocks with a greater importance come first.
    importance: u8,
    line: String,
    details: Vec<String>,
}

impl SummaryBlock {
    fn note(line: String) -> Self {
        Self {
            decisions: Vec::new(),
            importance: 0,
            line,
            details: Vec::new(),
        }
    }

    fn count(&self) -> usize {
        self.decisions.len().max(1)
    }
}

pub(super) fn to_text(diff: &WorkspaceDiff, shell: &Shell) -> String {
    let mut blocks = problems(diff);
    blocks.extend(changes(diff));
    let moved = diff
        .items
        .iter()
        .filter(|item| item.status == ItemStatus::Moved);
    blocks.extend(moved.filter_map(|item| {
        let line = format!(
            "✓ {} moved from {} to {}",
            item.item.name,
            item.path_before.as_ref()?,
            item.path_after.as_ref()?
        );
        Some(SummaryBlock::note(line))
    }));
    blocks.extend(
        diff.unchecked
            .iter()
            .map(|what| SummaryBlock::note(format!("  not checked: {what}"))),
    );

    // Blocks of the same importance keep their order.
    blocks.sort_by_key(|block| Reverse(block.importance));
    let has_changes = diff.differs();
    let hidden = shorten(&mut blocks);

    let lines = blocks
        .into_iter()
        .flat_map(|block| std::iter::once(block.line).chain(block.details));
    let mut out: String = lines.map(|line| format!("{line}\n")).collect();

    if !hidden.is_empty() {
        let counts = by_decision(
            hidden
                .iter()
                .flat_map(|block| block.decisions.iter().cloned()),
        );
        let counts = if counts.is_empty() {
            String::new()
        } else {
            format!(": {}", counts.join(", "))
        };
        out.push_str(&format!(
            "and {} more{counts}\n",
            hidden.iter().map(SummaryBlock::count).sum::<usize>()
        ));
    }

    if has_changes {
        let footer = "`runi diff -v` shows everything, with excerpts of both versions\n";
        out.push_str(&shell.complete_commands(footer));
    }
    out
}

/// Removes what does not fit: first the details of the last blocks, then the last blocks. Returns
/// the removed blocks.
fn shorten(blocks: &mut Vec<SummaryBlock>) -> Vec<SummaryBlock> {
    let rows = |line: &String| line.chars().count().div_ceil(WIDTH).max(1);

    // If all blocks that need attention fit, none of them gives way to the details of another.
    let is_urgent =
        |block: &&SummaryBlock| block.importance >= importance(&FindingDecision::Warned);
    let urgent = blocks.iter().filter(is_urgent);
    let wanted = if urgent.clone().map(|it| rows(&it.line)).sum::<usize>() <= LINES {
        urgent.count().max(LISTED)
    } else {
        LISTED
    };

    let mut left = LINES;
    let fits = |block: &&SummaryBlock| match left.checked_sub(rows(&block.line)) {
        Some(rest) => {
            left = rest;
            true
        }
        None => false,
    };
    let listed = blocks.iter().take(wanted).take_while(fits).count();

    let mut seen = BTreeSet::new();
    for (index, block) in blocks.iter_mut().enumerate() {
        // The same help is printed once.
        block
            .details
            .retain(|line| !line.starts_with(HELP) || seen.insert(line.clone()));
        let needed: usize = block.details.iter().map(rows).sum();
        match left
            .checked_sub(needed)
            .filter(|_| index < listed.min(LISTED))
        {
            Some(rest) => left = rest,
            None => block.details.clear(),
        }
    }

    let more = blocks.iter().skip(listed).take_while(|block| {
        let rest = left.checked_sub(rows(&block.line));
        left = rest.unwrap_or(left);
        rest.is_some()
    });
    let fitting = listed + more.count();
    blocks.split_off(fitting)
}

/// The beginning of a line that says what to do.
const HELP: &str = "    help: ";

/// The errors of the new version, and what could not be compared.
fn problems(diff: &WorkspaceDiff) -> Vec<SummaryBlock> {
    let text = |path: &str| {
        diff.sources_after
            .get(path)
            .or_else(|| diff.sources_before.get(path))
            .map(ToString::to_string)
    };

    let block = |problem: Diagnostic| {
        let (mark, importance) = if problem.is_error() {
            ("×", importance(&FindingDecision::Denied))
        } else {
            ("!", importance(&FindingDecision::Warned))
        };
        let line = format!(
            "{mark} {} {}: {}",
            problem.code,
            path_and_line(&problem.span, &text),
            problem.message
        );
        SummaryBlock {
            decisions: Vec::new(),
            importance,
            line,
            details: problem
                .help
                .iter()
                .map(|help| format!("{HELP}{help}"))
                .collect(),
        }
    };

    diff.all_problems().into_iter().map(block).collect()
}

/// All changes and all drift.
fn changes(diff: &WorkspaceDiff) -> Vec<SummaryBlock> {
    let locator = SpanLocator::new(diff);

    let mut groups: Vec<Vec<&DiffFinding>> = Vec::new();
    // The groups of each message.
    let mut known: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for finding in by_severity(diff) {
        let similar = known.entry(&finding.change.message).or_default();
        let is_same = |group: &&Vec<&DiffFinding>| {
            group
                .first()
                .is_some_and(|first| is_same_change(first, finding))
        };
        match similar
            .iter()
            .copied()
            .find(|at| groups.get(*at).as_ref().is_some_and(is_same))
        {
            Some(at) => groups
                .get_mut(at)
                .into_iter()
                .for_each(|group| group.push(finding)),
            None => {
                similar.push(groups.len());
                groups.push(vec![finding]);
            }
        }
    }

    let mut blocks: Vec<SummaryBlock> = groups
        .iter()
        .filter_map(|group| change(group, &locator))
        .collect();

    blocks.extend(diff.drift.iter().map(|drift| {
        let decision = drift.decision();
        let line = format!(
            "{} {} {}: {}",
            mark(&decision),
            LiveDrift::RULE.id,
            drift.scenario,
            drift.message()
        );
        let details = vec![format!("    {}:{}", drift.path, drift.line)];
        SummaryBlock {
            importance: importance(&decision),
            decisions: vec![decision],
            line,
            details,
        }
    }));
    blocks
}

/// Whether two items have the same change, which is shown once.
fn is_same_change(one: &DiffFinding, other: &DiffFinding) -> bool {
    let has_own_details =
        |finding: &DiffFinding| !finding.evidence.is_empty() || finding.against.is_some();
    (one.change.rule.id, &one.change.message, &one.decision)
        == (other.change.rule.id, &other.change.message, &other.decision)
        && !has_own_details(one)
        && !has_own_details(other)
}

/// Summarizes a change to one or more items, with its location, its impact and a suggested fix.
fn change(findings: &[&DiffFinding], locator: &SpanLocator<'_>) -> Option<SummaryBlock> {
    let finding = findings.first()?;
    let DiffFinding {
        change, decision, ..
    } = finding;
    let line = format!(
        "{} {} {}: {}",
        mark(decision),
        change.rule.id,
        first_names(findings.iter().map(|other| subject(other))),
        change.message
    );

    let mut details = Vec::new();
    if *decision != FindingDecision::Allowed {
        details.extend(
            Some(facts(findings, locator).join("; "))
                .filter(|facts| !facts.is_empty())
                .map(|facts| format!("    {facts}")),
        );
        details.extend(
            describe_evidence(finding)
                .into_iter()
                .map(|evidence| format!("    {evidence}")),
        );
    }
    if let FindingDecision::Accepted { by, because, until } = decision {
        details.push(format!("    accepted by {by} until {until}: {because}"));
    } else if !finding.help.is_empty() {
        details.push(format!("{HELP}{}", finding.help));
    }

    let decisions = findings
        .iter()
        .map(|finding| finding.decision.clone())
        .collect();
    Some(SummaryBlock {
        decisions,
        importance: importance(decision),
        line,
        details,
    })
}

/// Such as `A, B, C and 4 more`.
fn first_names(names: impl Iterator<Item = String>) -> String {
    let mut names: Vec<String> = names.collect();
    let more = names.split_off(names.len().min(NAMED)).len();
    let more = if more > 0 {
        format!(" and {more} more")
    } else {
        String::new()
    };
    format!("{}{more}", names.join(", "))
}

/// The facts about one change, or those that several have in common.
fn facts(findings: &[&DiffFinding], locator: &SpanLocator<'_>) -> Vec<String> {
    let mut facts = Vec::new();
    let Some(finding) = findings.first() else {
        return facts;
    };

    match locator.locate(finding).filter(|_| findings.len() == 1) {
        Some(FindingLocation::After(span)) => {
            facts.push(format!("{}:{}", span.path, span.start.line))
        }
        Some(FindingLocation::Before(span)) => facts.push(format!(
            "{}:{} in the old version",
            span.path, span.start.line
        )),
        None => {}
    }

    for (side, verdict) in [
        ("consumers", finding.change.consumer),
        ("producers", finding.change.producer),
    ] {
        if verdict != CompatibilityVerdict::Compatible {
            facts.push(format!("{side}: {verdict}"));
        }
    }
    if let Some(against) = &finding.against {
        facts.push(format!("found against {against}"));
    }

    let scenarios: BTreeSet<&str> = findings
        .iter()
        .flat_map(|finding| &finding.impact)
        .map(|hit| hit.scenario.as_str())
        .collect();
    if !scenarios.is_empty() {
        facts.push(format!(
            "affects {}",
            first_names(scenarios.into_iter().map(str::to_owned))
        ));
    }
    facts
}
