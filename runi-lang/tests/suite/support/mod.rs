//! Helpers for tests: small workspaces in memory, checked with the real engine.

#![allow(dead_code)]

pub(crate) mod contracts;

use runi_lang::workspace::{CheckReport, MemoryTree, Workspace};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostic::render::concise;
use runi_model::sql::SqlEngine;
use runi_sql::DataFusionEngine;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A path in this repository.
pub(crate) fn repository_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// One engine for all tests.
pub(crate) fn engine() -> Arc<dyn SqlEngine> {
    DataFusionEngine::shared().clone()
}

/// 2027-01-15.
const NOW: i64 = 1_800_000_000;

/// Checks a workspace in memory, with an empty `Runi.toml` unless there is one in `files`.
pub(crate) fn check(files: &[(&str, &str)]) -> (Workspace, CheckReport) {
    let tree = MemoryTree::new([("Runi.toml", "")]);
    for (path, text) in files {
        tree.write(*path, *text);
    }
    let mut workspace = Workspace::with_tree(Arc::new(tree), None)
        .unwrap()
        .at_time(NOW);
    let report = workspace.check(engine).unwrap();
    (workspace, report)
}

/// The diagnostics of a report as `path:code`.
pub(crate) fn codes(report: &CheckReport) -> Vec<String> {
    report
        .diagnostics
        .iter()
        .map(|d| format!("{}:{}", d.span.path, d.code))
        .collect()
}

/// The codes of the errors in a report.
pub(crate) fn errors(report: &CheckReport) -> Vec<&str> {
    report
        .diagnostics
        .iter()
        .filter(|d| d.is_error())
        .map(|d| d.code.as_str())
        .collect()
}

/// Fails and shows the report, unless its errors have these codes.
#[track_caller]
pub(crate) fn assert_errors(report: &CheckReport, expected: &[&str], context: &str) {
    assert_eq!(errors(report), expected, "{context}\n{}", shown(report));
}

/// A report as text, one line for each problem.
pub(crate) fn shown(report: &CheckReport) -> String {
    concise(&report.diagnostics, &report.sources)
}

/// The text at a place in a checked file.
pub(crate) fn text_at<'r>(report: &'r CheckReport, span: &DiagnosticSpan) -> &'r str {
    span.text_range()
        .map_or("", |range| &report.sources[&span.path][range])
}

/// A contract with one required column.
pub(crate) fn contract(name: &str, column: &str) -> String {
    format!("Contract: {name}\n\n  {column}  string  @required\n")
}

/// A feature with one scenario that copies a file.
pub(crate) fn copy(name: &str, contract: &str, from: &str, to: &str) -> String {
    format!(
        "Feature: {name}\n\nScenario: {name}\n  Given rows\n  @source(type=csv, path=\"{from}\", contract={contract}) as rows\n\n  Then they are kept\n  @sink(type=csv, path=\"{to}\", contract={contract})\n"
    )
}
