//! When and where runs execute: schedules, the controller, placement, streams and the autoscaler.

pub(crate) mod agents;
pub(crate) mod alerts;
pub(crate) mod autoscaler;
pub(crate) mod backfill;
pub(crate) mod controller;
pub(crate) mod datasets;
pub(crate) mod decisions;
pub(crate) mod dispatch;
pub(crate) mod erasures;
pub(crate) mod executors;
mod fair_share;
pub(crate) mod gc;
pub(crate) mod inspections;
pub(crate) mod jobs;
pub(crate) mod placement;
pub(crate) mod round;
pub(crate) mod run_flags;
pub(crate) mod run_manager;
pub(crate) mod runs;
pub(crate) mod schedules;
pub(crate) mod status;
pub(crate) mod streams;
pub(crate) mod usage;
