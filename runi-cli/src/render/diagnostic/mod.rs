//! Renders diagnostics with excerpts of the source. Only this module uses miette.

mod excerpt;

use crate::shell::Shell;
use excerpt::SourceExcerpt;
use miette::{
    GraphicalReportHandler, GraphicalTheme, LabeledSpan, SourceCode, SourceSpan, ThemeCharacters,
    ThemeStyles,
};
use runi_model::diagnostic::render::LineIndex;
use runi_model::diagnostic::{
    Applicability, Diagnostic, DiagnosticLabel, DiagnosticSpan, Severity,
};
use runi_model::diagnostics::workspace::LITERAL_SECRET;
use std::fmt;

/// The width of a report, in columns.
const WIDTH: usize = 110;

/// Prints diagnostics to stderr. `source` returns the text of a file.
pub(crate) fn print(
    diagnostics: &[Diagnostic],
    source: &dyn Fn(&str) -> Option<String>,
    shell: &Shell,
) {
    let renderer = DiagnosticRenderer::new(shell.colors_stderr());
    // The output may go to a log that more people can read than the file.
    let secrets: Vec<&DiagnosticSpan> = diagnostics
        .iter()
        .filter(|found| found.code == LITERAL_SECRET.id)
        .map(|found| &found.span)
        .collect();
    let source = |path: &str| {
        source(path).map(|text| redact(text, secrets.iter().filter(|span| span.path == path)))
    };
    for diagnostic in diagnostics {
        let text = renderer.render(diagnostic, &source);
        if diagnostic.is_error() {
            shell.error_text(&text)
        } else {
            shell.message(&text)
        }
    }
}

/// Replaces the given spans of `text` with asterisks.
fn redact<'p>(mut text: String, spans: impl Iterator<Item = &'p &'p DiagnosticSpan>) -> String {
    for range in spans.filter_map(|span| span.text_range()) {
        let (start, end) = (usize::from(range.start()), usize::from(range.end()));
        if text.get(start..end).is_some() {
            text.replace_range(start..end, &"*".repeat(end - start));
        }
    }
    text
}

pub(crate) struct DiagnosticRenderer {
    handler: GraphicalReportHandler,
}

impl DiagnosticRenderer {
    pub(crate) fn new(color: bool) -> Self {
        let theme = GraphicalTheme {
            characters: ThemeCharacters::unicode(),
            styles: if color {
                ThemeStyles::ansi()
            } else {
                ThemeStyles::none()
            },
        };
        Self {
            handler: GraphicalReportHandler::new_themed(theme)
                .with_width(WIDTH)
                .with_context_lines(1)
                .with_links(false),
        }
    }

    /// Renders a diagnostic. `source` returns the text of a file.
    pub(crate) fn render(
        &self,
        diagnostic: &Diagnostic,
        source: &dyn Fn(&str) -> Option<String>,
    ) -> String {
        let mut text = String::new();
        let report = MietteReport::new(diagnostic, source);
        if self.handler.render_report(&mut text, &report).is_err() {
            text = format!("{} {}\n", diagnostic.code, diagnostic.message);
        }
        let mut lines: Vec<String> = text
            .lines()
            .map(|line| line.trim_end().to_owned())
            .collect();
        // miette has no notes.
        lines.extend(
            diagnostic
                .notes
                .iter()
                .map(|note| format!("  note: {note}")),
        );
        lines.join("\n") + "\n"
    }
}

/// A diagnostic for miette, whose reports show one file each. Labels in other files become related
/// reports.
#[derive(Debug)]
struct MietteReport {
    message: String,
    code: String,
    severity: miette::Severity,
    help: Option<String>,
    source: Option<SourceExcerpt>,
    labels: Vec<LabeledSpan>,
    related: Vec<MietteReport>,
}

impl MietteReport {
    fn new(diagnostic: &Diagnostic, source: &dyn Fn(&str) -> Option<String>) -> Self {
        let (here, elsewhere): (Vec<_>, Vec<_>) = diagnostic
            .labels
            .iter()
            .partition(|label| label.span.path == diagnostic.span.path);
        let mut labels: Vec<LabeledSpan> = source_span(&diagnostic.span)
            .map(|span| {
                LabeledSpan::new_primary_with_span(
                    Some(diagnostic.label.clone()).filter(|label| !label.is_empty()),
                    span,
                )
            })
            .into_iter()
            .collect();
        labels.extend(here.iter().filter_map(|label| {
            Some(LabeledSpan::new_with_span(
                Some(label.message.clone()),
                source_span(&label.span)?,
            ))
        }));

        let mut help: Vec<String> = Vec::new();
        let own_excerpt = excerpt(&diagnostic.span, source, &mut labels);
        if own_excerpt.is_none() && !diagnostic.span.path.is_empty() {
            help.push(format!("in {}", path_and_line(&diagnostic.span, source)));
        }
        help.extend(diagnostic.help.clone());
        help.extend(
            diagnostic
                .fixes
                .first()
                .and_then(|fix| match fix.applicability {
                    Applicability::Safe => Some(format!("fix: {} (`runi fix`)", fix.title)),
                    Applicability::Unsafe => {
                        Some(format!("fix: {} (`runi fix --unsafe`)", fix.title))
                    }
                    Applicability::DisplayOnly => None,
                }),
        );

        Self {
            message: diagnostic.message.clone(),
            code: diagnostic.code.clone(),
            severity: match diagnostic.severity {
                Severity::Error => miette::Severity::Error,
                Severity::Warning => miette::Severity::Warning,
                Severity::Note => miette::Severity::Advice,
            },
            help: Some(help.join("\n")).filter(|help| !help.is_empty()),
            source: own_excerpt,
            labels,
            related: Self::related_reports(&elsewhere, source),
        }
    }

    /// One report for each span in another file, with the messages of all labels at that span.
    fn related_reports(
        labels: &[&DiagnosticLabel],
        source: &dyn Fn(&str) -> Option<String>,
    ) -> Vec<Self> {
        let mut messages: Vec<(&DiagnosticSpan, String)> = Vec::new();
        for label in labels {
            match messages.iter_mut().find(|(span, _)| **span == label.span) {
                Some((_, message)) => message.extend(["; ", label.message.as_str()]),
                None => messages.push((&label.span, label.message.clone())),
            }
        }

        messages
            .into_iter()
            .map(|(span, message)| {
                let mut labels: Vec<LabeledSpan> = source_span(span)
                    .map(|span| LabeledSpan::new_primary_with_span(None, span))
                    .into_iter()
                    .collect();
                Self {
                    message,
                    code: String::new(),
                    severity: miette::Severity::Advice,
                    help: None,
                    source: excerpt(span, source, &mut labels),
                    labels,
                    related: Vec::new(),
                }
            })
            .collect()
    }
}

fn source_span(span: &DiagnosticSpan) -> Option<SourceSpan> {
    let range = span.text_range()?;
    Some(SourceSpan::new(
        usize::from(range.start()).into(),
        usize::from(range.len()),
    ))
}

/// The excerpt for a span, if its file is available.
fn excerpt(
    span: &DiagnosticSpan,
    source: &dyn Fn(&str) -> Option<String>,
    labels: &mut [LabeledSpan],
) -> Option<SourceExcerpt> {
    let text = source(&span.path)?;
    // miette rejects the whole report if a span is outside of the text.
    let fits = labels
        .iter()
        .all(|label| label.offset() + label.len() <= text.len());
    fits.then(|| SourceExcerpt::new(&span.path, &text, labels))
}

/// `path:line`, or `path` if the text is not available.
pub(crate) fn path_and_line(
    span: &DiagnosticSpan,
    source: &dyn Fn(&str) -> Option<String>,
) -> String {
    match (span.text_range(), source(&span.path)) {
        (Some(range), Some(text)) => format!(
            "{}:{}",
            span.path,
            LineIndex::new(&text).position(range.start()).line
        ),
        _ => span.path.clone(),
    }
}

impl fmt::Display for MietteReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for MietteReport {}

impl miette::Diagnostic for MietteReport {
    fn code<'a>(&'a self) -> Option<Box<dyn fmt::Display + 'a>> {
        if self.code.is_empty() {
            None
        } else {
            Some(Box::new(&self.code))
        }
    }

    fn severity(&self) -> Option<miette::Severity> {
        Some(self.severity)
    }

    fn help<'a>(&'a self) -> Option<Box<dyn fmt::Display + 'a>> {
        self.help
            .as_ref()
            .map(|help| Box::new(help) as Box<dyn fmt::Display>)
    }

    fn source_code(&self) -> Option<&dyn SourceCode> {
        self.source.as_ref().map(|source| source as &dyn SourceCode)
    }

    fn labels(&self) -> Option<Box<dyn Iterator<Item = LabeledSpan> + '_>> {
        Some(Box::new(self.labels.iter().cloned()))
    }

    fn related<'a>(&'a self) -> Option<Box<dyn Iterator<Item = &'a dyn miette::Diagnostic> + 'a>> {
        if self.related.is_empty() {
            None
        } else {
            Some(Box::new(
                self.related
                    .iter()
                    .map(|related| related as &dyn miette::Diagnostic),
            ))
        }
    }
}
