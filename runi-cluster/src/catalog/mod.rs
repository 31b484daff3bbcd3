//! What runs have produced: datasets, their history, and cost.
//!
//! This layer is below scheduling, because the transaction that ends a run also updates the
//! catalog.

pub(crate) mod budgets;
pub(crate) mod cache;
pub(crate) mod cost;
pub(crate) mod deliveries;
pub(crate) mod inspections;
pub(crate) mod intervals;
pub(crate) mod metadata;
pub(crate) mod tracks;
