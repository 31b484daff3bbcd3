//! Renders every finding with excerpts of both versions, its impact, and evidence from current
//! data. The output often exceeds a screen, so denied changes come last.

use super::{importance, mark, side};
use crate::render::diagnostic::DiagnosticRenderer;
use crate::render::text::number;
use runi_diff::render::{describe_evidence, sample_position, subject, version_change};
use runi_diff::{
    DiffFinding, FileSpan, FindingDecision, ImpactHit, ItemDiff, ItemKind, ItemStatus, LiveDrift,
    WorkspaceDiff,
};
use runi_model::diagnostic::{Diagnostic, DiagnosticLabel, DiagnosticSpan, Severity};
use std::collections::BTreeSet;
use std::fmt::Write as _;

/// The maximum number of impact lines under a finding.
const MAX_IMPACT_LINES: usize = 8;

pub(super) fn to_text(diff: &WorkspaceDiff, color: bool) -> String {
    let renderer = DiffRenderer {
        diff,
        diagnostics: DiagnosticRenderer::new(color),
    };
    let mut out = String::new();
    for unchecked in &diff.unchecked {
        let _ = writeln!(out, "  not checked: {unchecked}");
    }

    let mut items: Vec<&ItemDiff> = diff.items.iter().collect();
    items.sort_by_key(|item| {
        item.findings
            .iter()
            .map(|finding| importance(&finding.decision))
            .max()
    });
    for item in items {
        renderer.render_item(item, &mut out);
    }

    for drift in &diff.drift {
        let mark = mark(&drift.decision());
        let LiveDrift {
            source,
            scenario,
            path,
            line,
            location,
            ..
        } = drift;
        let _ = writeln!(
            out,
            "Drift ({}) of {source} in {scenario} ({path}:{line}), {location}",
            LiveDrift::RULE.id
        );
        for difference in &drift.differences {
            let _ = writeln!(out, "  {mark} {difference} ({})", drift.contract);
        }
        out.push('\n');
    }

    for problem in &diff.all_problems() {
        let _ = writeln!(
            out,
            "{}",
            renderer
                .diagnostics
                .render(problem, &|path| renderer.source(path))
                .trim_end()
        );
    }
    out
}

struct DiffRenderer<'d> {
    diff: &'d WorkspaceDiff,
    diagnostics: DiagnosticRenderer,
}

impl DiffRenderer<'_> {
    fn render_item(&self, item: &ItemDiff, out: &mut String) {
        let kind = match item.item.kind {
            ItemKind::Workspace => "Workspace",
            ItemKind::Contract => "Contract",
            ItemKind::Scenario => "Scenario",
            ItemKind::Step => "Step",
        };
        let path = item
            .path_after
            .as_ref()
            .or(item.path_before.as_ref())
            .map_or("", String::as_str);

        let _ = write!(out, "{kind} {} ({path})", item.item.name);
        match (item.status, &item.path_before) {
            (ItemStatus::Added, _) => out.push_str(", new"),
            (ItemStatus::Removed, _) => out.push_str(", removed"),
            (ItemStatus::Moved, Some(before)) => {
                let _ = write!(out, ", moved from {before}");
            }
            _ => {}
        }
        if let Some(versions) = version_change(item) {
            let _ = write!(out, ", {versions}");
        }
        out.push('\n');

        for finding in &item.findings {
            let text = self
                .diagnostics
                .render(&self.diagnostic(finding), &|path| self.source(path));
            let _ = writeln!(out, "{}", text.trim_end());
        }
        out.push('\n');
    }

    /// The finding as a diagnostic, with a label in the old version.
    fn diagnostic(&self, finding: &DiffFinding) -> Diagnostic {
        let change = &finding.change;
        let severity = match finding.decision {
            FindingDecision::Denied => Severity::Error,
            FindingDecision::Warned => Severity::Warning,
            FindingDecision::Accepted { .. } | FindingDecision::Allowed => Severity::Note,
        };

        let now = change.after.as_ref().map(diagnostic_span);
        let then = change.before.as_ref().map(|span| self.old(span));
        let labels = match (&now, &then) {
            (Some(_), Some(then)) => vec![DiagnosticLabel {
                span: then.clone(),
                message: "the old version".to_owned(),
            }],
            _ => Vec::new(),
        };

        let mut notes = vec![format!(
            "consumers: {}, producers: {}, {} bump",
            change.consumer, change.producer, finding.bump
        )];
        if let Some(against) = &finding.against {
            notes.push(format!("found against {against}"));
        }
        if let FindingDecision::Accepted { by, because, until } = &finding.decision {
            notes.push(format!("accepted by {by} until {until}: {because}"));
        }
        notes.extend(affected(&finding.impact));
        for (phrase, found) in describe_evidence(finding)
            .into_iter()
            .zip(&finding.evidence)
        {
            notes.push(phrase);
            notes.extend(
                found
                    .samples
                    .iter()
                    .map(|sample| format!("{}: {}", sample_position(sample), sample.value)),
            );
        }

        Diagnostic {
            code: change.rule.id.to_owned(),
            severity,
            message: change.message.clone(),
            span: now
                .or(then)
                .unwrap_or_else(|| DiagnosticSpan::file(subject(finding))),
            label: String::new(),
            labels,
            notes,
            help: Some(finding.help.clone()).filter(|help| !help.is_empty()),
            fixes: Vec::new(),
        }
    }

    /// Adds the version to the path, because both versions usually have the same path.
    fn old(&self, span: &FileSpan) -> DiagnosticSpan {
        DiagnosticSpan::range(
            format!("{} at {}", span.path, side(&self.diff.base)),
            span.range,
        )
    }

    /// The text of a file. The paths of [`Self::old`] have the text of the old version.
    fn source(&self, path: &str) -> Option<String> {
        let old = format!(" at {}", side(&self.diff.base));
        let text = match path.strip_suffix(&old) {
            Some(path) => self.diff.sources_before.get(path),
            None => self
                .diff
                .sources_after
                .get(path)
                .or_else(|| self.diff.sources_before.get(path)),
        };
        text.map(ToString::to_string)
    }
}

fn diagnostic_span(span: &FileSpan) -> DiagnosticSpan {
    DiagnosticSpan::range(span.path.clone(), span.range)
}

/// One line for each affected scenario and sink.
fn affected(hits: &[ImpactHit]) -> Vec<String> {
    let mut lines = BTreeSet::new();
    for hit in hits {
        let sink = match (&hit.sink, &hit.output) {
            (Some(sink), Some(output)) => format!(" → {sink}.{output}"),
            (Some(sink), None) => format!(" → {sink} (row selection)"),
            _ => String::new(),
        };
        let contract = hit
            .contract
            .as_ref()
            .map_or(String::new(), |contract| format!(" ({contract})"));
        let package = hit
            .package
            .as_ref()
            .map_or(String::new(), |package| format!("{package}: "));
        let column = if hit.column.is_empty() {
            "rows".to_owned()
        } else {
            format!("`{}`", hit.column)
        };

        lines.insert((
            hit.distance,
            format!(
                "{package}{} reads {column} at {}:{}{sink}{contract}",
                hit.scenario, hit.path, hit.line
            ),
        ));
    }

    let all = lines.len();
    let mut out: Vec<String> = lines
        .into_iter()
        .take(MAX_IMPACT_LINES)
        .map(|(_, line)| line)
        .collect();
    if all > MAX_IMPACT_LINES {
        out.push(format!(
            "and {} more",
            number((all - MAX_IMPACT_LINES) as u64)
        ));
    }
    if let Some(first) = out.first_mut() {
        first.insert_str(0, &format!("{} affected: ", number(all as u64)));
    }
    out
}
