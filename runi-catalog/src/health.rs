//! Dataset health, derived from the latest runs.

use crate::catalog::Dataset;
use runi_api::v1::RunSummary;
use runi_api::v1::run::State;
use runi_model::text::{age, number, plural};
use std::time::{Duration, SystemTime};

/// The latest results of a dataset's runs.
#[derive(Debug, Clone, Default)]
pub struct RunOutcomes {
    /// The last finished run that was not cancelled.
    pub last: Option<RunSummary>,
    /// Whether run details are hidden from the viewer, who then sees only the health.
    pub is_hidden: bool,
    /// When a run last succeeded.
    pub published: Option<SystemTime>,
    /// How far the scenario is behind its schedule.
    pub late: Option<Duration>,
}

impl RunOutcomes {
    /// The last run, if the viewer may see it.
    pub(crate) fn visible_run(&self) -> Option<&RunSummary> {
        self.last.as_ref().filter(|_| !self.is_hidden)
    }
}

/// The health of a dataset, ordered from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    Failed,
    Stale,
    Warning,
    Empty,
    Good,
    /// An external input, which has no runs to judge it by.
    Input,
}

impl Health {
    pub const ALL: [Self; 6] = [
        Self::Failed,
        Self::Stale,
        Self::Warning,
        Self::Empty,
        Self::Good,
        Self::Input,
    ];

    /// The identifier for URLs and CSS classes, and the display label.
    #[must_use]
    pub fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Failed => ("failed", "Failed"),
            Self::Stale => ("stale", "Stale"),
            Self::Warning => ("warning", "Warning"),
            Self::Empty => ("empty", "No run yet"),
            Self::Good => ("good", "Good"),
            Self::Input => ("input", "Input"),
        }
    }

    /// Rates a dataset, and explains the rating. The reason is empty if it is self-evident or
    /// hidden.
    #[must_use]
    pub fn of(dataset: &Dataset, outcome: &RunOutcomes, now: SystemTime) -> (Self, String) {
        let (health, reason) = Self::with_reason(dataset, outcome, now);
        (
            health,
            if outcome.is_hidden {
                String::new()
            } else {
                reason
            },
        )
    }

    fn with_reason(dataset: &Dataset, outcome: &RunOutcomes, now: SystemTime) -> (Self, String) {
        if dataset.writer.is_none() {
            return (Self::Input, String::new());
        }

        let last = outcome.last.as_ref();
        if let Some(run) = last.filter(|run| run.state() != State::Succeeded) {
            return (Self::Failed, run.reason.clone());
        }
        if let Some(late) = outcome.late {
            return (
                Self::Stale,
                format!("it is {} late for its schedule", age(late.as_secs())),
            );
        }

        let Some(published) = outcome.published else {
            return (Self::Empty, String::new());
        };
        let since = now.duration_since(published).unwrap_or_default();
        let promised = dataset
            .contract()
            .and_then(|contract| contract.freshness.as_ref())
            .map(|freshness| freshness.within);
        if let Some(within) = promised.filter(|within| since > Duration::from_millis(within.ms)) {
            return (
                Self::Stale,
                format!(
                    "it was published {} ago, but its contract promises {within}",
                    age(since.as_secs())
                ),
            );
        }

        let Some(run) = last else {
            return (Self::Good, String::new());
        };
        // Only freshness checks can fail in a successful run.
        if let Some(check) = run.checks.iter().find(|check| !check.holds) {
            return (
                Self::Stale,
                format!(
                    "the check “{}” does not hold: {}",
                    check.title, check.observed
                ),
            );
        }

        let Some(rule) = run.broken_rules.first() else {
            return (Self::Good, String::new());
        };
        let reason = match run.rows_quarantined {
            0 => format!(
                "the rule “{}” does not hold for {}",
                rule.title,
                plural(rule.rows, "row")
            ),
            rows => {
                let rule = run
                    .broken_rules
                    .iter()
                    .find(|rule| rule.policy == "quarantine")
                    .unwrap_or(rule);
                format!(
                    "{} quarantined, {} because of the rule “{}”",
                    plural(rows, "row"),
                    number(rule.rows),
                    rule.title
                )
            }
        };
        (Self::Warning, reason)
    }
}
