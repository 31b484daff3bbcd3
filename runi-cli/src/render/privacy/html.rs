//! The privacy report as an HTML page.

use super::{NO_FIELDS, RECORD, REMARKS, facts, rows, title};
use crate::render::html::{escape, page};
use runi_lang::privacy::PrivacyReport;
use std::fmt::Write as _;

pub(crate) fn to_html(report: &PrivacyReport) -> String {
    let mut out = format!(
        "<p>Environment {}, {}</p>\n",
        escape(&report.environment),
        report.date
    );
    if report.fields.is_empty() {
        let _ = writeln!(out, "<p>{}</p>", marked(NO_FIELDS));
        return page(&format!("{}: privacy", report.workspace), &out);
    }
    let _ = writeln!(out, "<h2>{RECORD}</h2>");
    for activity in &report.activities {
        let _ = writeln!(out, "<h3>{}</h3>\n<dl>", escape(title(activity)));
        for (term, text) in facts(activity) {
            let _ = writeln!(out, "<dt>{term}</dt><dd>{}</dd>", marked(&text));
        }
        out.push_str("</dl>\n");
    }
    out.push_str("<h2>Sensitive fields</h2>\n<table>\n<tr><th>Field</th><th>Output</th><th>Column</th><th>What it shows</th></tr>\n");
    for row in rows(report) {
        let cells: String = row
            .iter()
            .map(|cell| format!("<td>{}</td>", marked(cell)))
            .collect();
        let _ = writeln!(out, "<tr>{cells}</tr>");
    }
    out.push_str("</table>\n");
    if !report.inferences.is_empty() {
        out.push_str("<h2>What readers may work out from which rows there are</h2>\n<ul>\n");
        for inference in &report.inferences {
            let _ = writeln!(
                out,
                "<li>{}: {}. {}.</li>",
                escape(&inference.path),
                marked(&inference.message),
                marked(&inference.note)
            );
        }
        out.push_str("</ul>\n");
    }
    for remark in REMARKS {
        let _ = writeln!(out, "<p>{remark}</p>");
    }
    page(&format!("{}: privacy", report.workspace), &out)
}

/// Escapes text, with code instead of backticks.
fn marked(text: &str) -> String {
    let parts = text.split('`').enumerate();
    parts
        .map(|(at, part)| {
            if at % 2 == 1 {
                format!("<code>{}</code>", escape(part))
            } else {
                escape(part)
            }
        })
        .collect()
}
