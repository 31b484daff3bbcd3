//! `runi test --changed-since`: finds the tests that a branch has touched.

use super::formats::TestFormat;
use crate::cli::Global;
use crate::error::CommandError;
use crate::shell::Shell;
use crate::workspace;
use runi_diff::Request;
use runi_model::name::MANIFEST;
use runi_test::fingerprint::Fingerprint;
use runi_test::report::{Outcome, TestResult};
use runi_test::runs::TestRuns;
use runi_test::suite::{Selection, Suite, Test};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

/// Keeps the tests that are new or different in the working copy, compared with the merge base of `revision` and `HEAD`.
pub(super) fn retain(tests: &mut Vec<Test<'_>>, suite: &Suite<'_>, revision: &str, global: &Global) -> Result<(), CommandError> {
    let pair = Request::Since(revision.to_owned()).open(suite.root)?;
    // If the old version cannot be compiled, all tests run.
    let known = fingerprints(&Global { files: Some(pair.base.tree), ..global.clone() }, suite.root).unwrap_or_default();
    let mut now = suite.fingerprints(tests).into_iter();
    tests.retain(|_| now.next().flatten().is_none_or(|fingerprint| !known.contains(&fingerprint)));
    Ok(())
}

/// Prints an error of [`retain`] as a test that cannot run, because an empty report would look as if nothing had failed.
pub(super) fn report(error: CommandError, format: TestFormat, suite: &Suite<'_>, shell: &Shell) -> CommandError {
    if matches!(format, TestFormat::Human | TestFormat::Json) {
        return error;
    }
    let outcome = Outcome::Broken { message: error.message.clone() };
    let result = TestResult { kind: "check", name: "--changed-since".to_owned(), place: format!("{MANIFEST}:1"), outcome };
    super::print(&[TestRuns::once(result, Duration::ZERO)], format, suite.root, shell).err().unwrap_or(error)
}

fn fingerprints(global: &Global, root: &Path) -> Result<BTreeSet<Fingerprint>, CommandError> {
    let (workspace, _) = workspace::check(global)?;
    let engine = workspace::engine();
    let pipelines = workspace.pipelines(&*engine, &[])?;
    let suite = Suite { workspace: &workspace, pipelines: &pipelines, engine: &*engine, root };
    Ok(suite.fingerprints(&suite.tests(&Selection::default())).into_iter().flatten().collect())
}
