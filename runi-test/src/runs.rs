//! Runs tests in parallel, and repeats them to find flakes.

use crate::case::TestCase;
use crate::report::{TestOutcome, TestResult};
use crate::suite::{SuiteTest, TestDefinition, TestSuite};
use crate::{parallel, synthetic};
use serde::Serialize;
use std::time::{Duration, Instant};

/// How often a test that fails runs in all, unless it passes in between.
const TRIES: u32 = 3;
/// A failure that took longer is not repeated.
const RETRY_BUDGET: Duration = Duration::from_secs(10);

/// How often each test runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepeatPolicy {
    /// A test that fails runs again, to find out whether it always fails.
    Failures,
    Times(u32),
}

/// All runs of one test.
#[derive(Debug, Serialize)]
pub struct TestRuns {
    /// The first failure, if there is one.
    #[serde(flatten)]
    pub result: TestResult,
    pub runs: u32,
    pub failures: u32,
    /// Whether it has both passed and failed.
    pub flaky: bool,
    #[serde(skip)]
    pub duration: Duration,
}

impl TestRuns {
    #[must_use]
    pub fn once(result: TestResult, duration: Duration) -> Self {
        Self {
            runs: 1,
            failures: u32::from(!result.is_ok()),
            flaky: false,
            result,
            duration,
        }
    }

    /// As [`TestResult::to_text`], but a flake is named as one.
    #[must_use]
    pub fn to_text(&self) -> String {
        let text = self.result.to_text();
        if !self.flaky {
            return text;
        }
        let TestResult {
            kind, name, place, ..
        } = &self.result;
        let details = text.split_once('\n').map_or("", |(_, details)| details);
        format!(
            "   FLAKY {kind} {name} ({place}): failed in {} of {} runs\n{details}",
            self.failures, self.runs
        )
    }
}

impl TestSuite<'_> {
    /// Runs tests in parallel. The results have the order of `tests`.
    #[must_use]
    pub fn run_all(&self, tests: &[SuiteTest<'_>], repeat: RepeatPolicy) -> Vec<TestRuns> {
        // The workspace belongs to this thread.
        let cases = tests.iter().map(|test| (test, self.case(test)));
        let mut all: Vec<TestRuns> = parallel::map(cases, |(test, case)| match case {
            Ok(case) => run(test, &case, repeat),
            Err(error) => TestRuns::once(test.result(error.into()), Duration::ZERO),
        });
        // Properties run without the workspace, so they do not know where a contract is written.
        for (test, runs) in tests.iter().zip(&mut all) {
            if let (TestDefinition::Properties(pipeline, _), TestOutcome::Broken { message }) =
                (&test.definition, &mut runs.result.outcome)
                && let Some(placed) = synthetic::obstacle(pipeline, self.workspace)
                && placed.split(':').next() == message.split(':').next()
            {
                *message = placed;
            }
        }
        all
    }
}

fn run(test: &SuiteTest<'_>, case: &TestCase, repeat: RepeatPolicy) -> TestRuns {
    let start = Instant::now();
    let attempt = || test.result(case.run(&case.pipeline));
    let mut all = TestRuns::once(attempt(), Duration::ZERO);

    while match repeat {
        // A finding has been repeated many times while its rows were shrunk.
        RepeatPolicy::Failures if matches!(all.result.outcome, TestOutcome::Violated { .. }) => {
            false
        }
        RepeatPolicy::Failures => {
            all.failures == all.runs && all.runs < TRIES && start.elapsed() < RETRY_BUDGET
        }
        RepeatPolicy::Times(times) => all.runs < times,
    } {
        let result = attempt();
        all.runs += 1;
        all.failures += u32::from(!result.is_ok());
        if all.result.is_ok() {
            all.result = result;
        }
    }

    TestRuns {
        flaky: all.failures > 0 && all.failures < all.runs,
        duration: start.elapsed(),
        ..all
    }
}
