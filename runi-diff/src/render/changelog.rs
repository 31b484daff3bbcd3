//! Renders a changelog section for consumers of the data, in the format of
//! <https://keepachangelog.com/en/1.1.0/>.

use super::subject;
use crate::finding::DiffFinding;
use crate::report::{ItemStatus, WorkspaceDiff};
use runi_model::compatibility::rules::X006;
use runi_model::compatibility::{RuleGroup, VersionBump};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The section for changes without a version. It stays at the top.
pub const UNRELEASED: &str = "Unreleased";
/// The subsections, in order.
const SUBSECTIONS: [&str; 5] = ["Added", "Changed", "Deprecated", "Removed", "Security"];

/// Renders `## [1.2.0] - 2026-11-22` and a list for each kind of change. `Unreleased` has no date.
#[must_use]
pub fn changelog(diff: &WorkspaceDiff, version: &str, day: Option<&str>) -> String {
    let mut lines_by_subsection: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for item in &diff.items {
        let item_subsection = match item.status {
            ItemStatus::Added => Some("Added"),
            ItemStatus::Removed => Some("Removed"),
            ItemStatus::Changed | ItemStatus::Moved => None,
        };

        // Consumers need not know that a version bump is missing. Findings against earlier versions
        // are in the sections of those versions.
        let is_listed =
            |finding: &&DiffFinding| finding.change.rule.id != X006.id && finding.against.is_none();
        for finding in item.findings.iter().filter(is_listed) {
            let subsection = item_subsection
                .filter(|_| finding.change.part.is_empty())
                .unwrap_or_else(|| subsection(finding));
            lines_by_subsection
                .entry(subsection)
                .or_default()
                .push(line(finding));
        }
    }

    let mut out = match day {
        Some(day) => format!("## [{version}] - {day}\n"),
        None => format!("## [{version}]\n"),
    };
    for subsection in SUBSECTIONS {
        let Some(lines) = lines_by_subsection.get(subsection) else {
            continue;
        };
        let _ = write!(out, "\n### {subsection}\n\n{}\n", lines.join("\n"));
    }

    out
}

/// Inserts a section into a changelog. Replaces the section of the same version, or else goes
/// before the newest release.
#[must_use]
pub fn insert_section(changelog: &str, section: &str) -> String {
    let heading = |line: &str| {
        line.strip_prefix("## [")
            .and_then(|rest| rest.split(']').next())
            .map(str::to_owned)
    };
    let version = section.lines().next().and_then(heading);

    let lines: Vec<&str> = changelog.lines().collect();
    let starts: Vec<usize> = lines
        .iter()
        .enumerate()
        .filter(|(_, line)| line.starts_with("## "))
        .map(|(at, _)| at)
        .collect();
    let existing = starts
        .iter()
        .position(|at| lines.get(*at).and_then(|line| heading(line)) == version);

    let (from, to) = match existing {
        Some(index) => (starts.get(index).copied(), starts.get(index + 1).copied()),
        None => {
            let is_release = |at: &&usize| {
                lines
                    .get(**at)
                    .and_then(|line| heading(line))
                    .is_none_or(|name| name != UNRELEASED)
            };
            let newest = starts.iter().find(is_release).copied();
            (newest, newest)
        }
    };
    let from = from.unwrap_or(lines.len());
    let to = to.unwrap_or(lines.len());

    let before = lines.get(..from).unwrap_or_default();
    let after = lines.get(to..).unwrap_or_default();

    let mut out = before.join("\n").trim_end().to_owned();
    if out.is_empty() {
        out.push_str("# Changelog");
    }
    let _ = write!(out, "\n\n{}\n", section.trim_end());
    if !after.is_empty() {
        let _ = writeln!(out, "\n{}", after.join("\n").trim_end());
    }
    out
}

fn subsection(finding: &DiffFinding) -> &'static str {
    let rule = finding.change.rule;
    match rule.name {
        _ if rule.group == RuleGroup::Governance => "Security",
        name if name.split('-').any(|word| word == "deprecated") => "Deprecated",
        name if name.ends_with("-added") => "Added",
        name if name.ends_with("-removed") => "Removed",
        _ => "Changed",
    }
}

fn line(finding: &DiffFinding) -> String {
    let change = &finding.change;
    let breaking = if finding.bump == VersionBump::Major {
        "**Breaking:** "
    } else {
        ""
    };
    let message: String = change
        .message
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect();
    format!(
        "- {breaking}`{}`: {message} ({})",
        subject(finding).replace('`', "'"),
        change.rule.id
    )
}

#[cfg(test)]
mod tests {
    use super::insert_section;

    #[test]
    fn a_section_replaces_the_same_version_or_comes_first() {
        let old = "# Changelog\n\nAll of it.\n\n## [Unreleased]\n\n### Added\n\n- a\n\n## [1.0.0] - 2026-01-01\n\n- first\n";
        let new = insert_section(old, "## [Unreleased]\n\n### Removed\n\n- b\n");
        assert_eq!(
            new,
            "# Changelog\n\nAll of it.\n\n## [Unreleased]\n\n### Removed\n\n- b\n\n## [1.0.0] - 2026-01-01\n\n- first\n"
        );
        let released = insert_section(&new, "## [1.1.0] - 2026-02-02\n\n- c\n");
        assert!(
            released.contains("- b\n\n## [1.1.0] - 2026-02-02\n\n- c\n\n## [1.0.0]"),
            "{released}"
        );
        assert_eq!(
            insert_section("", "## [1.0.0]\n"),
            "# Changelog\n\n## [1.0.0]\n"
        );
    }
}
