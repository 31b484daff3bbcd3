//! The row counts of each stage.

use super::unstorable::UnstorableReason;
use runi_model::contract::OnFail;
use runi_model::lock;
use runi_model::record::{ClauseCount, RuleCount, StageKind, StageRecord};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};
use tracing::Span;

/// What a stage has done with some rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Counter {
    Input,
    Passed,
    Quarantined,
    /// Read by a `select`.
    Consumed,
    /// Skipped because of metadata, and never decoded.
    Pruned,
    /// Filtered by the clause with this index.
    Filtered(usize),
    /// Invalid rows that an earlier batch has quarantined already.
    Repeated,
    /// CDC before-images that have nothing to delete, and rows that a later file replaces.
    Outdated,
    /// Violates the rule with this index.
    Violation(usize),
    /// Records that could not be parsed.
    Malformed,
    /// Rows that the sink cannot store.
    Unstorable(UnstorableReason),
    /// The rows of the node's view, after all of its stages.
    Output,
}

/// The totals of a stage. Tasks count in a [`Tally`](super::receipt::Tally) instead.
#[derive(Debug)]
pub(crate) struct StageMeter {
    name: String,
    kind: StageKind,
    span: Span,
    /// The position in the ledger of the run.
    index: OnceLock<usize>,
    clauses: Vec<String>,
    rules: Vec<RuleLabel>,
    counts: Mutex<BTreeMap<Counter, u64>>,
    /// The newest value of the `@freshness` column, in milliseconds since 1970.
    newest: Mutex<Option<i64>>,
    busy_ns: AtomicU64,
    activity: Mutex<Option<Activity>>,
}

/// When a stage has worked in this process.
#[derive(Debug, Clone, Copy)]
struct Activity {
    first: Instant,
    /// `None` between [`StageMeter::begin`] and [`StageMeter::end`].
    last: Option<Instant>,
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
            index: OnceLock::new(),
            clauses,
            rules,
            counts: Mutex::default(),
            newest: Mutex::default(),
            busy_ns: AtomicU64::new(0),
            activity: Mutex::default(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The span of the stage. It ends when the meter is dropped.
    pub(crate) fn span(&self) -> &Span {
        &self.span
    }

    /// The ledger rejects the counts of a meter that it has not numbered.
    pub(super) fn index(&self) -> usize {
        self.index.get().copied().unwrap_or(usize::MAX)
    }

    pub(super) fn set_index(&self, index: usize) {
        self.index.get_or_init(|| index);
    }

    pub(super) fn add(&self, counter: Counter, rows: u64) {
        *lock(&self.counts).entry(counter).or_default() += rows;
    }

    /// Counts rows that enter the stage and leave it as `outcome`.
    pub(super) fn add_through(&self, outcome: Counter, rows: u64) {
        self.add(Counter::Input, rows);
        self.add(outcome, rows);
    }

    pub(crate) fn get(&self, counter: Counter) -> u64 {
        lock(&self.counts).get(&counter).copied().unwrap_or(0)
    }

    pub(super) fn add_timestamp(&self, millis: i64) {
        let mut newest = lock(&self.newest);
        *newest = newest.max(Some(millis));
    }

    pub(super) fn newest(&self) -> Option<i64> {
        *lock(&self.newest)
    }

    pub(super) fn add_busy_ns(&self, nanos: u64) {
        self.busy_ns.fetch_add(nanos, Relaxed);
    }

    pub(super) fn busy_ns(&self) -> u64 {
        self.busy_ns.load(Relaxed)
    }

    pub(super) fn take_busy_ns(&self) -> u64 {
        self.busy_ns.swap(0, Relaxed)
    }

    /// The pruned rows that are part of the stage's view. A source prunes its own rows, which are
    /// proven to be valid, whereas a `select` prunes those of its inputs.
    pub(crate) fn pruned_output(&self) -> u64 {
        match self.kind {
            StageKind::Source => self.get(Counter::Pruned),
            _ => 0,
        }
    }

    /// The time that all workers have spent in [`Self::timed`].
    pub(crate) fn busy(&self) -> Duration {
        Duration::from_nanos(self.busy_ns.load(Relaxed))
    }

    /// The rows that this or an earlier batch has quarantined.
    pub(crate) fn invalid(&self) -> u64 {
        self.get(Counter::Quarantined) + self.get(Counter::Repeated)
    }

    /// Whether the stage has quarantined rows, and passed none.
    pub(super) fn has_quarantined_all(&self) -> bool {
        self.get(Counter::Quarantined) > 0 && self.get(Counter::Passed) + self.pruned_output() == 0
    }

    /// Runs `work` and adds its time to the stage.
    pub(crate) fn timed<T>(&self, work: impl FnOnce() -> T) -> T {
        let start = Instant::now();
        let value = work();
        let end = Instant::now();
        self.add_busy_ns(u64::try_from((end - start).as_nanos()).unwrap_or(u64::MAX));

        let mut activity = lock(&self.activity);
        let activity = activity.get_or_insert(Activity {
            first: start,
            last: Some(end),
        });
        activity.first = activity.first.min(start);
        activity.last = activity.last.map(|last| last.max(end));
        value
    }

    /// Marks a source or a `select` as active until [`Self::end`]. Most of its work is not timed.
    pub(super) fn begin(&self) {
        *lock(&self.activity) = Some(Activity {
            first: Instant::now(),
            last: None,
        });
    }

    pub(super) fn end(&self) {
        if let Some(activity) = &mut *lock(&self.activity) {
            activity.last = Some(Instant::now());
        }
    }

    /// The start of the stage's first work, and the end of its latest.
    pub(super) fn active_period(&self) -> Option<(Instant, Instant)> {
        let Activity { first, last } = (*lock(&self.activity))?;
        Some((first, last.unwrap_or_else(Instant::now)))
    }

    /// The row counts of all accepted receipts.
    pub(crate) fn record(&self) -> StageRecord {
        self.record_with(|counter| self.get(counter))
    }

    /// Describes the stage with the counts of `get`.
    pub(super) fn record_with(&self, get: impl Fn(Counter) -> u64) -> StageRecord {
        let rule_count = |(index, (rule, title, on_fail)): (usize, &RuleLabel)| RuleCount {
            rule: rule.clone(),
            title: title.clone(),
            on_fail: *on_fail,
            rows: get(Counter::Violation(index)),
        };
        let mut rules: Vec<RuleCount> = self.rules.iter().enumerate().map(rule_count).collect();

        // The built-in rules and clauses are only listed if they apply to any row.
        let malformed = (
            Counter::Malformed,
            ("malformed", "the record can be parsed"),
        );
        let unstorable = UnstorableReason::ALL.map(|it| (Counter::Unstorable(it), it.rule()));
        for (counter, (rule, title)) in [malformed].into_iter().chain(unstorable) {
            let rows = get(counter);
            rules.extend((rows > 0).then(|| RuleCount {
                rule: rule.to_owned(),
                title: title.to_owned(),
                on_fail: OnFail::Quarantine,
                rows,
            }));
        }

        let clause_count = |clause: &str, counter| ClauseCount {
            clause: clause.to_owned(),
            rows: get(counter),
        };
        let clauses = self.clauses.iter().enumerate();
        let clauses = clauses.map(|(index, it)| clause_count(it, Counter::Filtered(index)));
        let built_in = [
            clause_count("quarantined by an earlier batch", Counter::Repeated),
            clause_count("old versions of rows", Counter::Outdated),
        ];
        let built_in = built_in.into_iter().filter(|count| count.rows > 0);

        StageRecord {
            name: self.name.clone(),
            kind: self.kind,
            rows_in: get(Counter::Input),
            passed: get(Counter::Passed),
            quarantined: get(Counter::Quarantined),
            filtered: clauses.chain(built_in).collect(),
            consumed: get(Counter::Consumed),
            pruned: get(Counter::Pruned),
            held: 0,
            rules,
            busy_ms: self.busy_ns.load(Relaxed) / 1_000_000,
        }
    }
}

impl Drop for StageMeter {
    fn drop(&mut self) {
        super::spans::record_counts(&self.span, &self.record());
    }
}
