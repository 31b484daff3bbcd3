//! A JSON array of diagnostics.

use super::{LineIndexCache, SourceTexts};
use crate::diagnostic::{Diagnostic, DiagnosticSpan, Fix};
use crate::diagnostics::find;
use serde_json::{Value, json as value};

/// An indented JSON array with a trailing line break.
#[must_use]
pub fn json(diagnostics: &[Diagnostic], sources: &SourceTexts) -> String {
    let mut out =
        serde_json::to_string_pretty(&json_value(diagnostics, sources)).unwrap_or_default();
    out.push('\n');
    out
}

/// As [`json`], for callers that embed the diagnostics in a larger document.
#[must_use]
pub fn json_value(diagnostics: &[Diagnostic], sources: &SourceTexts) -> Value {
    let mut positions = LineIndexCache::new(sources);
    Value::Array(
        diagnostics
            .iter()
            .map(|diagnostic| object(diagnostic, &mut positions))
            .collect(),
    )
}

fn object(diagnostic: &Diagnostic, positions: &mut LineIndexCache<'_>) -> Value {
    let labels: Vec<Value> = diagnostic
        .labels
        .iter()
        .map(|label| value!({ "message": label.message, "span": span(&label.span, positions) }))
        .collect();
    let fixes: Vec<Value> = diagnostic
        .fixes
        .iter()
        .map(|fix| fix_object(fix, positions))
        .collect();
    value!({
        "code": diagnostic.code,
        "name": find(&diagnostic.code).map(|code| code.name),
        "severity": diagnostic.severity,
        "message": diagnostic.message,
        "span": span(&diagnostic.span, positions),
        "label": diagnostic.label,
        "labels": labels,
        "notes": diagnostic.notes,
        "help": diagnostic.help,
        "fixes": fixes,
    })
}

fn fix_object(fix: &Fix, positions: &mut LineIndexCache<'_>) -> Value {
    let edits: Vec<Value> = fix
        .edits
        .iter()
        .map(|edit| {
            value!({
                "span": span(&DiagnosticSpan::range(edit.path.clone(), edit.range), positions),
                "text": edit.text,
            })
        })
        .collect();
    value!({ "title": fix.title, "applicability": fix.applicability, "edits": edits })
}

fn span(span: &DiagnosticSpan, positions: &mut LineIndexCache<'_>) -> Value {
    let mut object = value!({ "path": span.path });
    if let Some((start, end)) = positions.resolve(span) {
        object["start"] = value!({ "line": start.line, "column": start.column });
        object["end"] = value!({ "line": end.line, "column": end.column });
    }
    if let Some(range) = span.text_range() {
        object["bytes"] = value!([u32::from(range.start()), u32::from(range.end())]);
    }
    object
}

#[cfg(test)]
mod tests {
    use super::super::samples::samples;
    use super::*;

    #[test]
    fn all_parts_of_a_diagnostic_are_included() {
        let (diagnostics, sources) = samples();
        let parsed: Value = serde_json::from_str(&json(&diagnostics, &sources)).unwrap();
        assert_eq!(
            parsed[0]["span"]["start"],
            value!({ "line": 2, "column": 10 })
        );
        assert_eq!(
            parsed[0]["span"]["end"],
            value!({ "line": 2, "column": 14 })
        );
        assert_eq!(parsed[0]["labels"][0]["span"]["end"]["column"], 12);
        assert_eq!(parsed[0]["fixes"][0]["edits"][0]["text"], "name");
        assert_eq!(parsed[0]["fixes"][0]["applicability"], "safe");
        assert_eq!(
            (&parsed[0]["name"], &parsed[0]["help"]),
            (&value!("unknown-key"), &value!("write `name`"))
        );
        assert_eq!(parsed[1]["span"], value!({ "path": "gone.dsl" }));
    }
}
