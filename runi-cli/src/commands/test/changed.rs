//! `runi test --changed-since`: finds the tests and the mutants that a branch has touched.

use super::formats::TestFormat;
use crate::cli::GlobalArgs;
use crate::error::CommandError;
use crate::shell::Shell;
use crate::workspace;
use runi_diff::DiffRequest;
use runi_model::name::MANIFEST;
use runi_test::fingerprint::TestFingerprint;
use runi_test::properties::PropertySettings;
use runi_test::report::{TestOutcome, TestResult};
use runi_test::runs::TestRuns;
use runi_test::suite::{SuiteTest, TestSelection, TestSuite};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

/// Keeps the tests that are new or different in the working copy, compared with the merge base of
/// `revision` and `HEAD`.
pub(super) fn retain(
    tests: &mut Vec<SuiteTest<'_>>,
    suite: &TestSuite<'_>,
    revision: &str,
    properties: Option<PropertySettings>,
    global: &GlobalArgs,
) -> Result<(), CommandError> {
    let of_tests = |old: &TestSuite<'_>| {
        old.fingerprints(&old.tests(&TestSelection::default().with_properties(properties)))
            .into_iter()
            .flatten()
            .collect()
    };
    let known = base_fingerprints(suite.root, revision, global, of_tests)?;
    let mut now = suite.fingerprints(tests).into_iter();
    tests.retain(|_| {
        now.next()
            .flatten()
            .is_none_or(|fingerprint| !known.contains(&fingerprint))
    });
    Ok(())
}

/// Prints an error from [`retain`] or [`base_fingerprints`] as a broken test, because an empty
/// report would look like a success.
pub(super) fn report(
    error: CommandError,
    format: TestFormat,
    suite: &TestSuite<'_>,
    shell: &Shell,
) -> CommandError {
    if matches!(format, TestFormat::Human | TestFormat::Json) {
        return error;
    }

    let outcome = TestOutcome::Broken {
        message: error.message.clone(),
    };
    let result = TestResult {
        kind: "check",
        name: "--changed-since".to_owned(),
        location: format!("{MANIFEST}:1"),
        outcome,
    };

    super::print(
        &[TestRuns::once(result, Duration::ZERO)],
        format,
        suite.root,
        shell,
    )
    .err()
    .unwrap_or(error)
}

/// The fingerprints that `collect` finds in the merge base of `revision` and `HEAD`. If this
/// version cannot be compiled, there are none.
pub(super) fn base_fingerprints(
    root: &Path,
    revision: &str,
    global: &GlobalArgs,
    collect: impl FnOnce(&TestSuite<'_>) -> BTreeSet<TestFingerprint>,
) -> Result<BTreeSet<TestFingerprint>, CommandError> {
    let pair = DiffRequest::Since(revision.to_owned()).open(root)?;
    let Ok((workspace, _)) = workspace::check(&GlobalArgs {
        files: Some(pair.base.tree),
        ..global.clone()
    }) else {
        return Ok(BTreeSet::new());
    };
    let engine = workspace::engine();
    let Ok(pipelines) = workspace.pipelines(&*engine, &[]) else {
        return Ok(BTreeSet::new());
    };
    Ok(collect(&TestSuite {
        workspace: &workspace,
        pipelines: &workspace.uncut(&*engine, pipelines),
        engine: &*engine,
        root,
    }))
}
