//! The intervals of each scenario.
//!
//! Servers cannot read the state of datasets. So each successful run reports which intervals its
//! outputs contain, and the cluster adds the intervals whose runs have failed.

use crate::store::keys::TrackId;
use crate::store::table::Table;
use crate::store::{Barn, BarnError, Transaction};
use runi_api::v1::run::State;
use runi_api::v1::{Run, RunSummary};
use runi_catalog::{IntervalLedger, IntervalRange};
use runi_model::interval::Interval;
use serde::{Deserialize, Serialize};
use std::time::SystemTime;

pub(crate) const INTERVALS: Table<TrackId, IntervalRecord> = Table::new("intervals/");

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct IntervalRecord {
    pub ledger: IntervalLedger,
    /// When a run last reported the loaded intervals.
    pub observed: Option<SystemTime>,
}

/// Records the interval of a finished run. The transaction fails if another run does so concurrently.
pub(crate) fn record(
    barn: &Barn,
    transaction: Transaction,
    track: &TrackId,
    run: &Run,
    summary: &RunSummary,
) -> Result<Transaction, BarnError> {
    if run.job().is_some() || (summary.interval.is_empty() && run.loaded_intervals.is_empty()) {
        return Ok(transaction);
    }

    let key = INTERVALS.key(track);
    let (mut record, revision) = key.get(barn)?.unwrap_or_default();
    if run.state() == State::Succeeded && run.full_refresh {
        record = IntervalRecord::default();
    }
    record.ledger.add_run(summary);

    if run.state() == State::Succeeded {
        record.observe(run, summary);
    }
    transaction.require(&key, revision).try_put(&key, &record)
}

impl IntervalRecord {
    fn observe(&mut self, run: &Run, summary: &RunSummary) {
        let reported = run
            .loaded_intervals
            .iter()
            .filter_map(IntervalRange::from_api);
        let own = summary.interval.parse::<Interval>().ok();
        let loaded = reported.chain(own.map(Into::into)).collect();
        let stale = run.stale_intervals.iter().filter_map(|it| it.parse().ok());
        let stale: Vec<Interval> = stale.collect();

        // Its readers only learn of a reload when they run.
        let ended = summary.time.and_then(|time| time.try_into().ok());
        if let Some((own, ended)) = own.zip(ended).filter(|_| !summary.rows_written.is_empty()) {
            self.ledger.add_write(own, ended);
        }

        // Another run may have committed after this one looked, and have reported first.
        let started = run.started.and_then(|time| SystemTime::try_from(time).ok());
        if self.observed > started || run.loaded_intervals.is_empty() {
            self.ledger.observe_concurrent(loaded, &stale);
        } else {
            self.ledger.observe(loaded, &stale);
        }
        self.observed = Some(SystemTime::now());
    }
}
