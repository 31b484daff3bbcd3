//! Plays random histories, and shrinks and reports those that fail.

use super::generator::generate;
use super::history::{FailedHistory, play};
use super::steps::Step;
use super::workload::{Storage, Workload};
use std::collections::BTreeMap;
use std::io::{Write, stderr};
use std::time::Instant;

const DEFAULT_STEPS: usize = 60;

/// Shrinking plays a history dozens of times, so only the first failures of each rule are shrunk.
const SHRUNK_PER_RULE: usize = 4;

/// Continues after a failure, and panics at the end.
pub(super) fn check_histories(storage: Storage) {
    let variable = |name: &str, default: u64| -> u64 {
        std::env::var(name).map_or(default, |text| text.parse().unwrap())
    };
    let wanted = variable("RUNI_HISTORY_STEPS", DEFAULT_STEPS as u64) as usize;
    let mut seed = variable("RUNI_HISTORY_SEED", 0);

    let started = Instant::now();
    let mut taken = 0;
    let mut failed_seeds: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    while taken < wanted {
        let workload = Workload::of_seed(storage, seed);
        let (steps, failure) = play(workload, &generate(seed, workload));

        if let Some(mut failure) = failure {
            let seeds = failed_seeds.entry(failure.violation.rule).or_default();
            seeds.push(seed);
            if seeds.len() <= SHRUNK_PER_RULE {
                failure = shrink(workload, failure);
            }

            let repeat = format!("RUNI_HISTORY_SEED={seed} RUNI_HISTORY_STEPS=1");
            print_now(&format!("\nFAILED {repeat}\n{workload:?}\n{failure}\n"));
        }

        taken += steps.max(1);
        seed = seed.wrapping_add(1);
    }

    let summary = format!("{storage:?}: {taken} steps in {:.0?}", started.elapsed());
    assert!(
        failed_seeds.is_empty(),
        "{summary}; the histories of these seeds are printed above: {failed_seeds:#?}"
    );
    if wanted > DEFAULT_STEPS {
        print_now(&format!("{summary}\n"));
    }
}

/// Removes the steps without which the history breaks the same rule.
fn shrink(workload: Workload, mut failure: FailedHistory) -> FailedHistory {
    for length in [4, 1] {
        let mut end = failure.steps.len();
        while end >= length {
            let mut steps: Vec<Step> = failure.steps.clone();
            steps.drain(end - length..end);

            let (_, shorter) = play(workload, &steps);
            let rule = failure.violation.rule;
            if let Some(shorter) = shorter.filter(|shorter| shorter.violation.rule == rule) {
                failure = shorter;
            }
            end = failure.steps.len().min(end - length);
        }
    }
    failure
}

/// The test harness would hold back the output of `eprint!` until a long run has ended.
fn print_now(text: &str) {
    stderr().write_all(text.as_bytes()).unwrap();
}
