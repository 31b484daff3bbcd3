//! `runi test --changed-since`: finds the tests and the mutants that a branch has touched.

use super::formats::TestFormat;
use crate::cli::Global;
use crate::error::CommandError;
use crate::shell::Shell;
use crate::workspace;
use runi_diff::Request;
use runi_model::name::MANIFEST;
use runi_test::fingerprint::Fingerprint;
use runi_test::properties::Settings;
use runi_test::report::{Outcome, TestResult};
use runi_test::runs::TestRuns;
use runi_test::suite::{Selection, Suite, Test};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

/// Keeps the tests that are new or different in the working copy, compared with the merge base of `revision` and `HEAD`.
pub(super) fn retain(
    tests: &mut Vec<Test<'_>>,
    suite: &Suite<'_>,
    revision: &str,
    properties: Option<Settings>,
    global: &Global,
) -> Result<(), CommandError> {
    let of_tests = |old: &Suite<'_>| {
        old.fingerprints(&old.tests(&Selection::default().with_properties(properties)))
            .into_iter()
            .flatten()
            .collect()
    };
    let known = known(suite.root, revision, global, of_tests)?;
    let mut now = suite.fingerprints(tests).into_iter();
    tests.retain(|_| {
        now.next()
            .flatten()
            .is_none_or(|fingerprint| !known.contains(&fingerprint))
    });
    Ok(())
}

/// Prints an error of [`retain`] or [`known`] as a test that cannot run, because an empty report would look as if nothing had failed.
pub(super) fn report(
    error: CommandError,
    format: TestFormat,
    suite: &Suite<'_>,
    shell: &Shell,
) -> CommandError {
    if matches!(format, TestFormat::Human | TestFormat::Json) {
        return error;
    }

    let outcome = Outcome::Broken {
        message: error.message.clone(),
    };
    let result = TestResult {
        kind: "check",
        name: "--changed-since".to_owned(),
        place: format!("{MANIFEST}:1"),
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

/// The fingerprints that `collect` finds in the merge base of `revision` and `HEAD`. If this version cannot be compiled, there are none.
pub(super) fn known(
    root: &Path,
    revision: &str,
    global: &Global,
    collect: impl FnOnce(&Suite<'_>) -> BTreeSet<Fingerprint>,
) -> Result<BTreeSet<Fingerprint>, CommandError> {
    let pair = Request::Since(revision.to_owned()).open(root)?;
    let Ok((workspace, _)) = workspace::check(&Global {
        files: Some(pair.base.tree),
        ..global.clone()
    }) else {
        return Ok(BTreeSet::new());
    };
    let engine = workspace::engine();
    let Ok(pipelines) = workspace.pipelines(&*engine, &[]) else {
        return Ok(BTreeSet::new());
    };
    Ok(collect(&Suite {
        workspace: &workspace,
        pipelines: &pipelines,
        engine: &*engine,
        root,
    }))
}
