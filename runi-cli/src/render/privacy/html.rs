//! The privacy report as an HTML page.

use super::{NO_FIELDS, RECORD, REMARKS, facts, rows, title};
use maud::{DOCTYPE, Markup, PreEscaped, html};
use runi_lang::privacy::PrivacyReport;

/// The page is self-contained, and may load nothing else.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'";

pub(crate) fn to_html(report: &PrivacyReport) -> String {
    let heading = format!("{}: privacy", report.workspace);

    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy" content=(CONTENT_SECURITY_POLICY);
                title { (heading) }
                style { (PreEscaped(include_str!("report.css"))) }
            }
            body {
                h1 { (heading) }
                p { "Environment " (report.environment) ", " (report.date) }
                @if report.fields.is_empty() { p { (marked(NO_FIELDS)) } }
                @else { (sections(report)) }
            }
        }
    };
    page.into_string() + "\n"
}

fn sections(report: &PrivacyReport) -> Markup {
    html! {
        h2 { (RECORD) }
        @for activity in &report.activities {
            h3 { (title(activity)) }
            dl { @for (term, text) in facts(activity) { dt { (term) } dd { (marked(&text)) } } }
        }

        h2 { "Sensitive fields" }
        table {
            tr { th { "Field" } th { "Output" } th { "Column" } th { "What it shows" } }
            @for row in rows(report) { tr { @for cell in &row { td { (marked(cell)) } } } }
        }

        @if !report.inferences.is_empty() {
            h2 { "What readers may work out from which rows there are" }
            ul { @for item in &report.inferences {
                li { (item.path) ": " (marked(&item.message)) ". " (marked(&item.note)) "." }
            } }
        }

        @for remark in REMARKS { p { (remark) } }
    }
}

/// Renders text in backticks as code.
fn marked(text: &str) -> Markup {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}
