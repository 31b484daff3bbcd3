//! Runs tests in parallel, and repeats them to find flakes.

use crate::case::TestCase;
use crate::report::{TestOutcome, TestResult};
use crate::suite::{SuiteTest, TestDefinition, TestSuite};
use crate::{parallel, synthetic};
use serde::Serialize;
use std::time::{Duration, Instant};

/// The maximum number of attempts for a failing test.
const TRIES: u32 = 3;
/// A failing test is not retried after this much time.
const RETRY_BUDGET: Duration = Duration::from_secs(10);

/// How often each test runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepeatPolicy {
    /// Retries failing tests to detect flakiness.
    Failures,
    Times(u32),
}

/// All runs of one test.
#[derive(Debug, Serialize)]
pub struct TestRuns {
    /// The first failure, or the last result if all runs passed.
    #[serde(flatten)]
    pub result: TestResult,
    pub runs: u32,
    pub failures: u32,
    /// Whether the test both passed and failed.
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

    /// Like [`TestResult::to_text`], but labels flaky tests.
    #[must_use]
    pub fn to_text(&self) -> String {
        let text = self.result.to_text();
        if !self.flaky {
            return text;
        }
        let TestResult {
            kind,
            name,
            location,
            ..
        } = &self.result;
        let details = text.split_once('\n').map_or("", |(_, details)| details);
        format!(
            "   FLAKY {kind} {name} ({location}): failed in {} of {} runs\n{details}",
            self.failures, self.runs
        )
    }
}

impl TestSuite<'_> {
    /// Runs tests in parallel. The results have the order of `tests`.
    #[must_use]
    pub fn run_all(&self, tests: &[SuiteTest<'_>], repeat: RepeatPolicy) -> Vec<TestRuns> {
        // Cases are prepared here, because the workspace cannot be shared across threads.
        let cases = tests.iter().map(|test| (test, self.case(test)));
        let mut all: Vec<TestRuns> = parallel::map(cases, |(test, case)| match case {
            Ok(case) => run(test, &case, repeat),
            Err(error) => TestRuns::once(test.result(error.into()), Duration::ZERO),
        });
        // Property tests run without the workspace, so add the contract's source location here.
        for (test, runs) in tests.iter().zip(&mut all) {
            if let (TestDefinition::Properties(pipeline, _), TestOutcome::Broken { message }) =
                (&test.definition, &mut runs.result.outcome)
                && let Some(located) = synthetic::unsatisfiable_contract(pipeline, self.workspace)
                && located.split(':').next() == message.split(':').next()
            {
                *message = located;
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
        // Shrinking has already reproduced the finding many times.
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
