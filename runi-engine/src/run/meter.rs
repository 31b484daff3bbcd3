//! The row counts of each stage.

use super::unstorable::UnstorableReason;
use runi_model::contract::OnFail;
use runi_model::record::{ClauseCount, RuleCount, StageKind, StageRecord};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;
use tracing::Span;

/// The counters of a stage. All workers share them.
#[derive(Debug)]
pub(crate) struct StageMeter {
    name: String,
    kind: StageKind,
    span: Span,
    rows_in: AtomicU64,
    passed: AtomicU64,
    quarantined: AtomicU64,
    consumed: AtomicU64,
    busy_ns: AtomicU64,
    clauses: Vec<(String, AtomicU64)>,
    rules: Vec<RuleMeter>,
    malformed: AtomicU64,
    repeated: AtomicU64,
    outdated: AtomicU64,
    unstorable: [(UnstorableReason, AtomicU64); UnstorableReason::ALL.len()],
}

#[derive(Debug)]
struct RuleMeter {
    rule: String,
    title: String,
    on_fail: OnFail,
    rows: AtomicU64,
}

/// The ID, title and policy of a rule.
pub(crate) type RuleLabel = (String, String, OnFail);

impl StageMeter {
    pub(crate) fn new(
        name: impl Into<String>,
        kind: StageKind,
        clauses: Vec<String>,
        rules: Vec<RuleLabel>,
    ) -> Self {
        let name = name.into();
        Self {
            span: super::spans::stage(&name, kind),
            name,
            kind,
            rows_in: AtomicU64::new(0),
            passed: AtomicU64::new(0),
            quarantined: AtomicU64::new(0),
            consumed: AtomicU64::new(0),
            busy_ns: AtomicU64::new(0),
            clauses: clauses
                .into_iter()
                .map(|clause| (clause, AtomicU64::new(0)))
                .collect(),
            malformed: AtomicU64::new(0),
            repeated: AtomicU64::new(0),
            outdated: AtomicU64::new(0),
            unstorable: UnstorableReason::ALL.map(|problem| (problem, AtomicU64::new(0))),
            rules: rules
                .into_iter()
                .map(|(rule, title, on_fail)| RuleMeter {
                    rule,
                    title,
                    on_fail,
                    rows: AtomicU64::new(0),
                })
                .collect(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The span of the stage. It ends when the meter is dropped.
    pub(crate) fn span(&self) -> &Span {
        &self.span
    }

    pub(crate) fn add_input(&self, rows: usize) {
        self.rows_in.fetch_add(rows as u64, Relaxed);
    }

    pub(crate) fn add_passed(&self, rows: usize) {
        self.passed.fetch_add(rows as u64, Relaxed);
    }

    pub(crate) fn add_quarantined(&self, rows: usize) {
        self.quarantined.fetch_add(rows as u64, Relaxed);
    }

    /// Counts input rows of a `select`.
    pub(crate) fn add_consumed(&self, rows: usize) {
        self.add_input(rows);
        self.consumed.fetch_add(rows as u64, Relaxed);
    }

    /// Counts rows that a clause has filtered.
    pub(crate) fn add_filtered(&self, clause: usize, rows: u64) {
        if let Some((_, counter)) = self.clauses.get(clause) {
            counter.fetch_add(rows, Relaxed);
        }
    }

    /// Counts rows that violate a rule.
    pub(crate) fn add_violations(&self, rule: usize, rows: u64) {
        if let Some(meter) = self.rules.get(rule) {
            meter.rows.fetch_add(rows, Relaxed);
        }
    }

    /// Counts records that could not be parsed.
    pub(crate) fn add_malformed(&self, rows: usize) {
        self.malformed.fetch_add(rows as u64, Relaxed);
    }

    /// Counts invalid rows that an earlier batch has quarantined already.
    pub(crate) fn add_repeated(&self, rows: usize) {
        self.repeated.fetch_add(rows as u64, Relaxed);
    }

    /// Counts CDC before-images that have nothing to delete, and rows that a later file replaces.
    pub(crate) fn add_outdated(&self, rows: usize) {
        self.outdated.fetch_add(rows as u64, Relaxed);
    }

    /// Counts input rows that are quarantined because the sink cannot store them.
    pub(crate) fn add_unstorable(&self, problem: UnstorableReason, rows: usize) {
        self.add_input(rows);
        self.add_quarantined(rows);
        if let Some((_, count)) = self.unstorable.iter().find(|(known, _)| *known == problem) {
            count.fetch_add(rows as u64, Relaxed);
        }
    }

    pub(crate) fn rows_in(&self) -> u64 {
        self.rows_in.load(Relaxed)
    }

    pub(crate) fn passed(&self) -> u64 {
        self.passed.load(Relaxed)
    }

    /// The rows that this or an earlier batch has quarantined.
    pub(crate) fn invalid(&self) -> u64 {
        self.quarantined.load(Relaxed) + self.repeated.load(Relaxed)
    }

    /// Runs `work` and adds its time to the stage.
    pub(crate) fn timed<T>(&self, work: impl FnOnce() -> T) -> T {
        let start = Instant::now();
        let value = work();
        self.busy_ns.fetch_add(
            u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX),
            Relaxed,
        );
        value
    }

    /// The current row counts.
    pub(crate) fn record(&self) -> StageRecord {
        let load = |counter: &AtomicU64| counter.load(Relaxed);
        let mut rules: Vec<RuleCount> = self
            .rules
            .iter()
            .map(|rule| RuleCount {
                rule: rule.rule.clone(),
                title: rule.title.clone(),
                on_fail: rule.on_fail,
                rows: load(&rule.rows),
            })
            .collect();

        let malformed = load(&self.malformed);
        if malformed > 0 {
            let title = "the record can be parsed".to_owned();
            rules.push(RuleCount {
                rule: "malformed".to_owned(),
                title,
                on_fail: OnFail::Quarantine,
                rows: malformed,
            });
        }
        for (problem, rows) in self.unstorable.iter().filter(|(_, rows)| load(rows) > 0) {
            let (rule, title) = problem.rule();
            rules.push(RuleCount {
                rule: rule.to_owned(),
                title: title.to_owned(),
                on_fail: OnFail::Quarantine,
                rows: load(rows),
            });
        }

        let repeated = ClauseCount {
            clause: "quarantined by an earlier batch".to_owned(),
            rows: load(&self.repeated),
        };
        let outdated = ClauseCount {
            clause: "old versions of rows".to_owned(),
            rows: load(&self.outdated),
        };
        let clauses = self.clauses.iter().map(|(clause, rows)| ClauseCount {
            clause: clause.clone(),
            rows: load(rows),
        });

        StageRecord {
            name: self.name.clone(),
            kind: self.kind,
            rows_in: load(&self.rows_in),
            passed: load(&self.passed),
            quarantined: load(&self.quarantined),
            filtered: clauses
                .chain(
                    [repeated, outdated]
                        .into_iter()
                        .filter(|count| count.rows > 0),
                )
                .collect(),
            consumed: load(&self.consumed),
            held: 0,
            rules,
            busy_ms: load(&self.busy_ns) / 1_000_000,
        }
    }
}

impl Drop for StageMeter {
    fn drop(&mut self) {
        super::spans::record_counts(&self.span, &self.record());
    }
}
