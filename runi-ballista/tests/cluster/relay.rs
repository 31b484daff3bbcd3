//! A job that passes numbers through three stages, and calls a hook at the start of each task.

use crate::support::{Finished, Plan, Site, wait_until};
use arrow::array::{ArrayRef, AsArray, RecordBatch, StringArray, UInt64Array};
use arrow::datatypes::UInt64Type;
use datafusion::common::Result;
use runi_ballista::{TaskExec, TaskRows, shuffle_by};
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// Not counting the one that gathers the result.
pub(crate) const STAGES: usize = 3;

/// The tasks of each stage.
pub(crate) const TASKS: usize = 4;

const ROWS_PER_TASK: u64 = 100;

/// Every row has this value. No part of it repeats, so compression leaves it as it is.
pub(crate) const CANARY: &str = "quick-brown_fox.jumps";

/// The start of a task.
#[derive(Clone)]
pub(crate) struct Start {
    pub(crate) site: Site,
    pub(crate) stage: usize,
    pub(crate) partition: usize,
    /// The number of earlier starts of this partition.
    pub(crate) attempt: usize,
    /// The number of earlier starts in this stage.
    pub(crate) order: usize,
    pub(crate) time: Instant,
}

type Hook = dyn Fn(&Relay, &Start) -> Result<()> + Send + Sync;

#[derive(Clone)]
pub(crate) struct Relay {
    hook: Arc<Hook>,
    starts: Arc<Mutex<Vec<Start>>>,
    is_deterministic: bool,
}

impl Relay {
    pub(crate) fn new(hook: impl Fn(&Self, &Start) -> Result<()> + Send + Sync + 'static) -> Self {
        Self {
            hook: Arc::new(hook),
            starts: Arc::default(),
            is_deterministic: true,
        }
    }

    pub(crate) fn without_faults() -> Self {
        Self::new(|_, _| Ok(()))
    }

    /// Each attempt sends its rows to other consumers, as a shuffle by `random()` would.
    pub(crate) fn with_changing_routes(self) -> Self {
        Self {
            is_deterministic: false,
            ..self
        }
    }

    pub(crate) fn planner(&self) -> impl Fn(&Site, &str) -> Plan + Send + Sync + use<> {
        let relay = self.clone();
        move |site: &Site, _: &str| relay.plan(site)
    }

    pub(crate) fn plan(&self, site: &Site) -> Plan {
        let schema = batch(&[], 0).schema();
        let work = |stage: usize| {
            let (relay, site) = (self.clone(), site.clone());
            move |partition: usize, rows: &mut TaskRows| relay.work(&site, stage, partition, rows)
        };

        let mut plan = TaskExec::leaf("Produce", TASKS, Arc::clone(&schema), work(0));
        for stage in 1..STAGES {
            let input = shuffle_by(plan, "key", TASKS).unwrap();
            plan = TaskExec::over("Forward", input, Arc::clone(&schema), work(stage));
        }
        plan
    }

    /// The tasks of a stage that have started so far, in order.
    pub(crate) fn starts(&self, stage: usize) -> Vec<Start> {
        let starts = self.starts.lock().unwrap();
        let of_stage = starts.iter().filter(|start| start.stage == stage);
        of_stage.cloned().collect()
    }

    pub(crate) fn attempts(&self, stage: usize, partition: usize) -> usize {
        let starts = self.starts(stage);
        starts.iter().filter(|it| it.partition == partition).count()
    }

    /// Makes the first tasks of each stage start in pairs, so that two executors with one slot share
    /// them evenly. When the second pair starts, the scheduler has the results of the first.
    pub(crate) fn wait_for_partner(&self, start: &Start) {
        if start.order < TASKS {
            wait_until(|| self.starts(start.stage).len() > (start.order | 1));
        }
    }

    fn work(&self, site: &Site, stage: usize, partition: usize, rows: &mut TaskRows) -> Result<()> {
        let start = self.record(site, stage, partition);
        (self.hook)(self, &start)?;

        let changed = usize::from(!self.is_deterministic) * start.attempt;
        let shift = (stage + changed) as u64;
        if stage == 0 {
            let first = partition as u64 * ROWS_PER_TASK;
            let own: Vec<u64> = (first..first + ROWS_PER_TASK).collect();
            return rows.send(batch(&own, shift));
        }

        while let Some(received) = rows.receive()? {
            rows.send(batch(numbers(&received), shift))?;
        }
        Ok(())
    }

    fn record(&self, site: &Site, stage: usize, partition: usize) -> Start {
        let mut starts = self.starts.lock().unwrap();
        let earlier = || starts.iter().filter(|start| start.stage == stage);
        let start = Start {
            site: site.clone(),
            stage,
            partition,
            attempt: earlier().filter(|it| it.partition == partition).count(),
            order: earlier().count(),
            time: Instant::now(),
        };

        starts.push(start.clone());
        start
    }
}

/// Rows whose key is their number plus `shift`.
pub(crate) fn batch(numbers: &[u64], shift: u64) -> RecordBatch {
    let keys = UInt64Array::from_iter_values(numbers.iter().map(|number| number + shift));
    let columns: [(&str, ArrayRef); 3] = [
        ("number", Arc::new(UInt64Array::from(numbers.to_vec()))),
        ("key", Arc::new(keys)),
        (
            "text",
            Arc::new(StringArray::from(vec![CANARY; numbers.len()])),
        ),
    ];
    RecordBatch::try_from_iter(columns).unwrap()
}

fn numbers(batch: &RecordBatch) -> &[u64] {
    batch.column(0).as_primitive::<UInt64Type>().values()
}

#[track_caller]
pub(crate) fn assert_each_row_arrived_once(finished: &Finished) {
    let batches = finished.result.as_ref().unwrap();
    let mut found: Vec<u64> = batches.iter().flat_map(numbers).copied().collect();
    found.sort_unstable();

    let expected: Vec<u64> = (0..TASKS as u64 * ROWS_PER_TASK).collect();
    assert_eq!(found, expected);
}
