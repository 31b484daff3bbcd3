//! What inspections have found in the outputs of each scenario.
//!
//! Findings never change what runs have reported. They are stored next to it, and apply only until
//! another run succeeds, so the order in which runs and inspections end does not matter.

use super::deliveries::{DELIVERED, DeliveryRecord};
use super::intervals::{INTERVALS, IntervalRecord};
use crate::store::keys::TrackId;
use crate::store::table::Table;
use crate::store::{Barn, BarnError, Transaction};
use runi_catalog::{IntervalLedger, IntervalRange, RunOutcomes};
use serde::{Deserialize, Serialize};
use std::time::SystemTime;

pub(crate) const INSPECTIONS: Table<TrackId, InspectionRecord> = Table::new("inspections/");

/// Identifies the last report of a successful run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Baseline {
    run: String,
    /// The run of an outdated version reports its intervals, but is no delivery.
    intervals_observed: Option<SystemTime>,
}

impl Baseline {
    pub(super) fn of(delivery: &DeliveryRecord, intervals: &IntervalRecord) -> Self {
        Self {
            run: delivery.run.clone(),
            intervals_observed: intervals.observed,
        }
    }

    /// `None` before the first successful run.
    pub(crate) fn read(barn: &Barn, track: &TrackId) -> Result<Option<Self>, BarnError> {
        let intervals = INTERVALS.key(track).value(barn)?.unwrap_or_default();
        let delivery = DELIVERED.key(track).value(barn)?;
        Ok(delivery.map(|delivery| Self::of(&delivery, &intervals)))
    }
}

/// The state of a scenario's outputs at one point in time.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Findings {
    pub time: SystemTime,
    pub is_missing: bool,
    /// Which output another tool has modified, as a clause.
    pub modification: Option<String>,
    /// `None` if the outputs record no intervals.
    pub loaded: Option<Vec<IntervalRange>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct InspectionRecord {
    /// As it was when the inspection started.
    pub baseline: Baseline,
    pub ended: SystemTime,
    pub findings: Option<Findings>,
    pub error: Option<String>,
}

impl InspectionRecord {
    /// Stores the record. A conflict drops it, because another leader has stored a newer one, or
    /// a run has succeeded since.
    pub(crate) async fn save(self, barn: &Barn, track: &TrackId) -> Result<(), BarnError> {
        // Nothing would delete the record of a scenario that was removed in the meantime.
        let Some(delivery) = DELIVERED.key(track).row(barn)? else {
            return Ok(());
        };

        let key = INSPECTIONS.key(track);
        let (earlier, revision) = key.get(barn)?.unzip();

        let transaction = Transaction::default()
            .require(&delivery.key, delivery.revision)
            .require(&key, revision.unwrap_or_default())
            .try_put(&key, &self.following(earlier))?;
        barn.commit(transaction).await.map(drop)
    }

    /// A failed inspection leaves the findings of the `earlier` one in place.
    fn following(mut self, earlier: Option<Self>) -> Self {
        if self.findings.is_none() {
            let earlier = earlier.filter(|earlier| earlier.baseline == self.baseline);
            self.findings = earlier.and_then(|earlier| earlier.findings);
        }
        self
    }

    /// Adds the findings to what runs have reported, unless one has succeeded since the inspection
    /// started.
    pub(super) fn apply(self, current: &Baseline, outcome: &mut RunOutcomes) {
        if self.baseline != *current {
            return;
        }

        outcome.inspection_error = self.error;
        if let Some(findings) = self.findings {
            outcome.inspected = Some(findings.time);
            outcome.exists = findings.is_missing.then_some(false);
            outcome.outdated = findings.modification;
            if let Some(loaded) = findings.loaded {
                outcome.intervals.observe_loaded(loaded);
            }
        }
    }
}

/// The intervals that runs have reported, with the findings that still apply.
pub(crate) fn inspected_intervals(
    barn: &Barn,
    track: &TrackId,
) -> Result<IntervalLedger, BarnError> {
    let record = INTERVALS.key(track).value(barn)?.unwrap_or_default();
    let delivery = DELIVERED.key(track).value(barn)?;
    let baseline = delivery.map(|delivery| Baseline::of(&delivery, &record));

    let mut outcome = RunOutcomes {
        intervals: record.ledger,
        ..RunOutcomes::default()
    };
    if let Some((inspection, baseline)) = INSPECTIONS.key(track).value(barn)?.zip(baseline) {
        inspection.apply(&baseline, &mut outcome);
    }
    Ok(outcome.intervals)
}

/// When a run or an inspection last looked at the outputs. `None` before the first successful run.
pub(crate) fn last_check(barn: &Barn, track: &TrackId) -> Result<Option<SystemTime>, BarnError> {
    let Some(delivery) = DELIVERED.key(track).value(barn)? else {
        return Ok(None);
    };
    let inspection = INSPECTIONS.key(track).value(barn)?;
    Ok(inspection.map(|it| it.ended).max(Some(delivery.time)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(run: &str) -> Baseline {
        Baseline {
            run: run.to_owned(),
            intervals_observed: None,
        }
    }

    fn failed(run: &str) -> InspectionRecord {
        InspectionRecord {
            baseline: after(run),
            ended: SystemTime::UNIX_EPOCH,
            findings: None,
            error: Some("access denied".to_owned()),
        }
    }

    fn missing(run: &str) -> InspectionRecord {
        InspectionRecord {
            findings: Some(Findings {
                time: SystemTime::UNIX_EPOCH,
                is_missing: true,
                modification: None,
                loaded: None,
            }),
            error: None,
            ..failed(run)
        }
    }

    fn outcome(record: InspectionRecord, last_run: &str) -> RunOutcomes {
        let mut outcome = RunOutcomes::default();
        record.apply(&after(last_run), &mut outcome);
        outcome
    }

    #[test]
    fn findings_do_not_apply_after_a_later_run() {
        assert_eq!(outcome(missing("first"), "first").exists, Some(false));
        assert_eq!(outcome(missing("first"), "second").exists, None);
        assert_eq!(outcome(failed("first"), "second").inspection_error, None);
    }

    #[test]
    fn a_failure_neither_adds_nor_removes_findings() {
        let alone = outcome(failed("first"), "first");
        assert_eq!((alone.exists, alone.inspected), (None, None));
        assert!(alone.inspection_error.is_some());

        let again = failed("first").following(Some(missing("first")));
        assert_eq!(outcome(again, "first").exists, Some(false));

        let repaired = failed("second").following(Some(missing("first")));
        assert_eq!(outcome(repaired, "second").exists, None);
    }
}
