//! Renders coverage as a self-contained HTML page without scripts.

use super::{CoverageItem, CoverageRatio, CoverageReport};
use maud::{DOCTYPE, Markup, PreEscaped, html};
use runi_lang::workspace::Workspace;
use runi_model::text::plural;

const STYLE: &str = "\
    :root{color-scheme:light dark}\
    body{font:15px/1.5 system-ui,sans-serif;max-width:72rem;margin:2rem auto;padding:0 1rem}\
    table{border-collapse:collapse;margin:1rem 0}\
    th,td{padding:0 .75rem;text-align:left;vertical-align:top}\
    .source{width:100%;font:13px/1.5 ui-monospace,monospace}\
    .source th{width:1%;text-align:right;font-weight:400;opacity:.6}\
    code{white-space:pre-wrap}\
    ul{margin:0 0 .25rem 1rem;padding:0;list-style:none;font-family:system-ui,sans-serif}\
    .all{background:#2da44e26}\
    .some{background:#d4a72c33}\
    .none{background:#cf222e26}\
    .missing{font-weight:600}";

impl CoverageReport {
    /// Renders an HTML page with the coverage ratios and the annotated source of each file.
    #[must_use]
    pub fn to_html(&self, workspace: &Workspace) -> String {
        let title = format!("Coverage of {}", workspace.manifest().name);
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'";
                    title { (title) }
                    style { (PreEscaped(STYLE)) }
                }
                body {
                    h1 { (title) ": " (self.summary()) }
                    table { @for (kind, share) in self.kinds() { tr { th scope="row" { (kind.as_str()) } (cells(share)) } } }
                    table {
                        @for (number, (path, items)) in self.files().enumerate() {
                            tr { th scope="row" { a href={ "#file-" (number) } { (path) } } (cells(CoverageRatio::of(items))) }
                        }
                    }
                    @for item in &self.unmeasured { p { (item.path) ":" (item.line) ": it is unknown whether a row " (item.event()) } }
                    @for test in &self.uncounted { p { (test.test) " does not count: " (test.reason) } }
                    @for (number, (path, items)) in self.files().enumerate() {
                        h2 id={ "file-" (number) } { (path) }
                        (source(&workspace.text(path).unwrap_or_default(), items))
                    }
                }
            }
        };

        page.into_string()
    }
}

fn cells(share: CoverageRatio) -> Markup {
    html! { td { meter max=(share.total) value=(share.covered) {} } td { (share.to_string()) } }
}

fn source(text: &str, items: &[CoverageItem]) -> Markup {
    let row = |(line, number): (&str, usize)| {
        let here = items.get(
            items.partition_point(|item| item.line < number)
                ..items.partition_point(|item| item.line <= number),
        );
        let here = here.unwrap_or_default();
        let class = match CoverageRatio::of(here) {
            CoverageRatio { total: 0, .. } => None,
            CoverageRatio { covered: 0, .. } => Some("none"),
            CoverageRatio { covered, total } => Some(if covered == total { "all" } else { "some" }),
        };

        html! {
            tr class=[class] {
                th scope="row" { (number) }
                td {
                    code { (line) }
                    @if !here.is_empty() {
                        ul {
                            @for item in here {
                                @if item.rows == 0 {
                                    li class="missing" { "✗ no row " (item.event()) }
                                } @else {
                                    li { "✓ a row " (item.event()) " (" (plural(item.rows, "time")) ")" }
                                }
                            }
                        }
                    }
                }
            }
        }
    };

    html! { table class="source" { @for line in text.lines().zip(1..) { (row(line)) } } }
}
