//! Receipts: how the tasks of a run report their rows.
//!
//! A task counts in a [`Tally`] of its own, and returns it as a row of its result. The
//! [`Ledger`] of the run adds it to the meters, once for each split. So the counts do not depend on
//! where, or how often, a task has run. Rows that no task reads are counted from metadata.

use super::meter::{Counter, StageMeter};
use crate::error::EngineError;
use arrow::array::{AsArray, BinaryArray, RecordBatch};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use runi_model::lock;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex};

const CONTEXT: &str = "cannot account for the rows";

static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
    let receipt = Field::new("receipt", DataType::Binary, false);
    Arc::new(Schema::new(vec![receipt]))
});

/// What one task has measured, by the index of the stage in the [`Ledger`].
#[derive(Debug, Default)]
pub(crate) struct Tally {
    measured: Mutex<Measurements>,
    /// On an executor, the sum over all tasks of the run, including failed and repeated ones.
    executor_total: Option<Arc<Tally>>,
}

#[derive(Debug, Default)]
struct Measurements {
    counts: BTreeMap<(usize, Counter), u64>,
    newest: BTreeMap<usize, i64>,
    busy_ns: BTreeMap<usize, u64>,
}

impl Tally {
    /// A tally that also adds its rows and times to `executor_total`.
    pub(super) fn adding_to(executor_total: &Arc<Self>) -> Self {
        Self {
            executor_total: Some(Arc::clone(executor_total)),
            ..Self::default()
        }
    }

    fn update(&self, change: impl Fn(&mut Measurements)) {
        change(&mut lock(&self.measured));
        if let Some(total) = &self.executor_total {
            change(&mut lock(&total.measured));
        }
    }

    pub(crate) fn add(&self, stage: &StageMeter, counter: Counter, rows: u64) {
        if rows > 0 {
            self.update(|it| *it.counts.entry((stage.index(), counter)).or_default() += rows);
        }
    }

    /// The rows that are not in a receipt yet.
    pub(super) fn pending(&self, stage: &StageMeter, counter: Counter) -> u64 {
        let key = (stage.index(), counter);
        lock(&self.measured).counts.get(&key).copied().unwrap_or(0)
    }

    /// Adds a value of the `@freshness` column, in milliseconds since 1970.
    pub(super) fn add_timestamp(&self, stage: &StageMeter, millis: i64) {
        let mut measured = lock(&self.measured);
        let newest = measured.newest.entry(stage.index()).or_insert(millis);
        *newest = millis.max(*newest);
    }

    /// Moves the time of an executor's stage into the receipt. It may include that of other tasks.
    pub(super) fn add_busy_time(&self, stage: &StageMeter) {
        let nanos = stage.take_busy_ns();
        if nanos > 0 {
            self.update(|it| *it.busy_ns.entry(stage.index()).or_default() += nanos);
        }
    }

    /// The measurements so far, with the time that `stages` have not moved into a receipt yet.
    pub(super) fn live_counts<'a>(
        &self,
        stages: impl Iterator<Item = &'a Arc<StageMeter>>,
    ) -> LiveCounts {
        let measured = lock(&self.measured);
        let mut busy_ns = measured.busy_ns.clone();
        for stage in stages {
            *busy_ns.entry(stage.index()).or_default() += stage.busy_ns();
        }

        LiveCounts {
            counts: measured.counts.clone().into_iter().collect(),
            busy_ns,
        }
    }

    /// Takes the measurements so far.
    pub(super) fn receipt(&self, split: u64) -> Receipt {
        let measured = std::mem::take(&mut *lock(&self.measured));
        Receipt {
            split,
            counts: measured.counts.into_iter().collect(),
            newest: measured.newest,
            busy_ns: measured.busy_ns,
        }
    }
}

/// What an executor has measured so far. Unlike a [`Receipt`], it is only for display.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct LiveCounts {
    /// Sorted.
    counts: Vec<((usize, Counter), u64)>,
    busy_ns: BTreeMap<usize, u64>,
}

impl LiveCounts {
    pub(super) fn rows(&self, stage: &StageMeter, counter: Counter) -> u64 {
        let key = (stage.index(), counter);
        let found = self.counts.binary_search_by_key(&key, |(key, _)| *key);
        found.map_or(0, |at| self.counts[at].1)
    }

    pub(super) fn busy_ms(&self, stage: &StageMeter) -> u64 {
        self.busy_ns.get(&stage.index()).copied().unwrap_or(0) / 1_000_000
    }
}

/// The result of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Receipt {
    /// The piece of a source, or the partition of a `select` or a distributed job, from 0.
    split: u64,
    counts: Vec<((usize, Counter), u64)>,
    newest: BTreeMap<usize, i64>,
    busy_ns: BTreeMap<usize, u64>,
}

impl Receipt {
    pub(super) fn split(&self) -> u64 {
        self.split
    }
}

/// The schema of batches with one receipt in each row.
pub(super) fn receipt_schema() -> SchemaRef {
    Arc::clone(&SCHEMA)
}

pub(super) fn encode_receipt(receipt: &impl Serialize) -> Result<RecordBatch, EngineError> {
    let bytes = serde_json::to_vec(receipt).map_err(EngineError::context(CONTEXT))?;
    let column = Arc::new(BinaryArray::from_iter_values([bytes]));
    RecordBatch::try_new(receipt_schema(), vec![column]).map_err(EngineError::context(CONTEXT))
}

pub(super) fn decode_receipts<T: DeserializeOwned>(
    batch: &RecordBatch,
) -> Result<Vec<T>, EngineError> {
    let invalid = || EngineError::bug(CONTEXT, "a result is not a receipt");
    let column = batch.columns().first();
    let rows = column.and_then(|column| column.as_binary_opt::<i32>());

    let decode = |row| serde_json::from_slice(row).map_err(|_| invalid());
    rows.ok_or_else(invalid)?
        .iter()
        .flatten()
        .map(decode)
        .collect()
}

/// The meters of all stages.
#[derive(Debug)]
pub(super) struct Ledger(Vec<Arc<StageMeter>>);

impl Ledger {
    /// Numbers the `meters` in this order.
    pub(super) fn new(meters: Vec<Arc<StageMeter>>) -> Self {
        for (index, meter) in meters.iter().enumerate() {
            meter.set_index(index);
        }
        Self(meters)
    }

    /// Adds a receipt to the meters. The caller must add only one for each split.
    pub(super) fn add(&self, receipt: &Receipt) -> Result<(), EngineError> {
        let meter = |stage: &usize| {
            let meter = self.0.get(*stage);
            meter.ok_or_else(|| EngineError::bug(CONTEXT, "a stage is unknown"))
        };

        for ((stage, counter), rows) in &receipt.counts {
            meter(stage)?.add(*counter, *rows);
        }
        for (stage, millis) in &receipt.newest {
            meter(stage)?.add_timestamp(*millis);
        }
        for (stage, nanos) in &receipt.busy_ns {
            meter(stage)?.add_busy_ns(*nanos);
        }
        Ok(())
    }

    /// Starts to collect the receipts of one pass over a source or a `select`.
    pub(super) fn job(&self) -> JobReceipts<'_> {
        JobReceipts {
            ledger: self,
            received: Vec::new(),
        }
    }
}

pub(super) struct JobReceipts<'a> {
    ledger: &'a Ledger,
    /// By split.
    received: Vec<bool>,
}

impl JobReceipts<'_> {
    /// Adds the counts of a split to the meters.
    ///
    /// # Errors
    ///
    /// If the split already has a receipt, or a stage is unknown.
    pub(super) fn accept(&mut self, receipt: Receipt) -> Result<(), EngineError> {
        let split = receipt.split as usize;
        if self.received.len() <= split {
            self.received.resize(split + 1, false);
        }
        if std::mem::replace(&mut self.received[split], true) {
            let reason = format!("split {split} has two receipts");
            return Err(EngineError::bug(CONTEXT, reason));
        }

        self.ledger.add(&receipt)
    }

    /// Checks that there was a receipt for each of these many splits, and for no other.
    pub(super) fn finish(self, splits: u64) -> Result<(), EngineError> {
        let received = self.received.iter().filter(|it| **it).count();
        if received == self.received.len() && received as u64 == splits {
            return Ok(());
        }

        let reason = format!("{splits} splits have {received} receipts");
        Err(EngineError::bug(CONTEXT, reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use runi_model::record::StageKind;

    fn ledger() -> (Ledger, Arc<StageMeter>) {
        let meter = Arc::new(StageMeter::new("a", StageKind::Rows, vec![], vec![]));
        (Ledger::new(vec![Arc::clone(&meter)]), meter)
    }

    /// The receipt of a task that has passed three rows, after a trip through Arrow.
    fn receipt(meter: &StageMeter, split: u64) -> Receipt {
        let tally = Tally::default();
        tally.add(meter, Counter::Passed, 3);
        let batch = encode_receipt(&tally.receipt(split)).unwrap();
        decode_receipts(&batch).unwrap().remove(0)
    }

    #[test]
    fn only_the_first_receipt_of_a_split_counts() {
        let (ledger, meter) = ledger();
        let mut job = ledger.job();

        // An attempt whose receipt is lost leaves no trace.
        drop(receipt(&meter, 0));
        job.accept(receipt(&meter, 1)).unwrap();
        job.accept(receipt(&meter, 0)).unwrap();
        assert!(job.accept(receipt(&meter, 1)).is_err());

        assert_eq!(meter.get(Counter::Passed), 6);
        job.finish(2).unwrap();
    }

    #[test]
    fn a_missing_receipt_is_an_error() {
        let (ledger, meter) = ledger();
        for (received, splits) in [([0, 2], 3), ([0, 1], 3), ([0, 2], 2)] {
            let mut job = ledger.job();
            for split in received {
                job.accept(receipt(&meter, split)).unwrap();
            }
            assert!(job.finish(splits).is_err(), "{received:?} of {splits}");
        }
    }
}
