//! Tracks what each edit affects between rounds of `runi watch`.
//!
//! This module neither blocks nor prints. The caller watches for changes, checks the workspace, and
//! runs whatever these trackers select.

mod inputs;
mod reruns;
mod retests;

pub use inputs::WatchedInputs;
pub use reruns::RerunTracker;
pub use retests::{RetestOutcome, RetestTracker};
