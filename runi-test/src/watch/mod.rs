//! Finds what an edit touches, from one round of `runi watch` to the next.
//!
//! Nothing here waits or prints. The caller learns about changes, checks the workspace, and runs
//! what these types choose.

mod inputs;
mod reruns;
mod retests;

pub use inputs::WatchedInputs;
pub use reruns::RerunTracker;
pub use retests::{RetestOutcome, RetestTracker};
