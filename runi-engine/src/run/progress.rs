//! The progress of a run. Workers update it, and another thread can display it.

use super::meter::StageMeter;
use super::receipt::{LiveCounts, Tally};
use runi_model::lock;
use runi_model::record::{RunProgress, StageSpan};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// Counts the input of all sources, and observes the stages.
#[derive(Debug, Default)]
pub struct InputProgress {
    run_id: Option<Uuid>,
    records: AtomicU64,
    bytes: AtomicU64,
    total: AtomicU64,
    tasks: Mutex<Option<(usize, usize)>>,
    observed: Mutex<ObservedRun>,
}

/// The references are weak, because a meter closes its tracing span when it is dropped.
#[derive(Debug, Default)]
struct ObservedRun {
    started: Option<Instant>,
    /// The meter of each stage, and that of its source or `select`.
    stages: Vec<(Weak<StageMeter>, Weak<StageMeter>)>,
    /// The local tasks, which only return their counts when they end.
    tallies: Vec<Weak<Tally>>,
    /// The encoded [`LiveCounts`] of each executor.
    executor_counts: Vec<Vec<u8>>,
}

impl InputProgress {
    /// Creates the progress for a single run, and assigns the run ID in advance.
    pub(crate) fn for_new_run() -> Self {
        Self {
            run_id: Some(Uuid::now_v7()),
            ..Self::default()
        }
    }

    /// The run ID, if it was assigned in advance.
    #[must_use]
    pub fn run_id(&self) -> Option<Uuid> {
        self.run_id
    }

    /// Adds records and updates the position of the reader in bytes.
    pub(crate) fn advance(&self, records: u64, (done, total): (u64, u64)) {
        self.records.fetch_add(records, Relaxed);
        self.bytes.fetch_max(done, Relaxed);
        self.total.fetch_max(total, Relaxed);
    }

    /// Sets the origin of the timeline.
    pub(super) fn start(&self, started: Instant) {
        *lock(&self.observed) = ObservedRun {
            started: Some(started),
            ..ObservedRun::default()
        };
    }

    /// Adds a stage that gets its rows from the source or `select` of `root`.
    pub(super) fn observe_stage(&self, stage: &Arc<StageMeter>, root: &Arc<StageMeter>) {
        let meters = (Arc::downgrade(stage), Arc::downgrade(root));
        lock(&self.observed).stages.push(meters);
    }

    pub(super) fn observe_task(&self, tally: &Arc<Tally>) {
        let tallies = &mut lock(&self.observed).tallies;
        tallies.retain(|tally| tally.strong_count() > 0);
        tallies.push(Arc::downgrade(tally));
    }

    pub(super) fn set_executor_counts(&self, counts: Vec<Vec<u8>>) {
        lock(&self.observed).executor_counts = counts;
    }

    /// When each stage was active. A stage that has not worked in this process, as on executors,
    /// gets the period of its source or `select`.
    pub(super) fn timeline(&self) -> Vec<StageSpan> {
        let observed = lock(&self.observed);
        let span = |(stage, root): &(Weak<StageMeter>, Weak<StageMeter>)| {
            let stage = stage.upgrade()?;
            let period = stage.active_period();
            let (first, last) = period.or_else(|| root.upgrade()?.active_period())?;
            Some(StageSpan {
                stage: stage.name().to_owned(),
                start_ms: milliseconds(first - observed.started?),
                duration_ms: milliseconds(last - first),
            })
        };
        observed.stages.iter().filter_map(span).collect()
    }

    /// The current counters. There are no stages until the sources are open.
    #[must_use]
    pub fn snapshot(&self) -> RunProgress {
        let timeline = self.timeline();
        let observed = lock(&self.observed);
        let tallies: Vec<Arc<Tally>> = observed.tallies.iter().filter_map(Weak::upgrade).collect();

        let executors = observed.executor_counts.iter();
        let executors: Vec<LiveCounts> = executors
            .filter_map(|counts| serde_json::from_slice(counts).ok())
            .collect();
        let on_executors = |measure: &dyn Fn(&LiveCounts) -> u64| {
            executors.iter().map(measure).fold(0, u64::saturating_add)
        };

        // The counts of executors are cumulative, so they include the receipts in the meters.
        let meters = observed.stages.iter().filter_map(|(it, _)| it.upgrade());
        let stages = meters.map(|meter| {
            let mut stage = meter.record_with(|counter| {
                let pending = tallies.iter().map(|tally| tally.pending(&meter, counter));
                let local = meter.get(counter) + pending.sum::<u64>();
                local.max(on_executors(&|it| it.rows(&meter, counter)))
            });
            stage.busy_ms = stage.busy_ms.max(on_executors(&|it| it.busy_ms(&meter)));
            stage.rules.retain(|rule| rule.rows > 0);
            stage
        });

        let (bytes_read, bytes_total) = self.bytes();
        RunProgress {
            elapsed_ms: observed.started.map_or(0, |at| milliseconds(at.elapsed())),
            rows_read: self.records(),
            bytes_read,
            bytes_total,
            tasks: self.tasks().map(|(done, all)| (done as u64, all as u64)),
            stages: stages.collect(),
            timeline,
        }
    }

    pub(crate) fn set_tasks(&self, tasks: (usize, usize)) {
        *lock(&self.tasks) = Some(tasks);
    }

    /// The completed tasks of a distributed run, and all that it has submitted so far. `None` for a
    /// local run.
    #[must_use]
    pub fn tasks(&self) -> Option<(usize, usize)> {
        *lock(&self.tasks)
    }

    /// The number of records that were read so far.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.records.load(Relaxed)
    }

    /// The bytes that were read so far, and the total. If there are several sources, these are the
    /// maximum values.
    #[must_use]
    pub fn bytes(&self) -> (u64, u64) {
        (self.bytes.load(Relaxed), self.total.load(Relaxed))
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
