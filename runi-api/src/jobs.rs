//! Helpers for jobs: erasures, replays and inspections.

use crate::v1::replay::Action;
use crate::v1::{Job, StartJobRequest};

/// The maximum size of a job's request or output, in bytes.
pub const MAX_JOB: usize = 3 << 20;

impl StartJobRequest {
    /// The requested job, or [`Job::NoJob`] unless exactly one of `erasure` and `replay` is set.
    #[must_use]
    pub fn job(&self) -> Job {
        match (&self.erasure, &self.replay) {
            (Some(erasure), None) if erasure.yes => Job::Erasure,
            (Some(_), None) => Job::ErasurePreview,
            (None, Some(replay))
                if matches!(replay.action(), Action::Corrected | Action::Unchanged) =>
            {
                Job::Replay
            }
            (None, Some(_)) => Job::ReplayPreview,
            _ => Job::NoJob,
        }
    }
}

impl Job {
    /// Whether the run is a job rather than an ordinary scenario run.
    #[must_use]
    pub fn is_some(self) -> bool {
        self != Self::NoJob
    }

    /// Whether the job is a dry run.
    #[must_use]
    pub fn is_preview(self) -> bool {
        matches!(self, Self::ErasurePreview | Self::ReplayPreview)
    }

    /// Whether the job covers all scenarios of a herd.
    #[must_use]
    pub fn is_for_herd(self) -> bool {
        matches!(self, Self::Erasure | Self::ErasurePreview)
    }

    /// The suffix after the scenario name in run listings.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::NoJob | Self::Erasure | Self::Inspection => "",
            Self::ErasurePreview => "(preview)",
            Self::Replay => "(replay)",
            Self::ReplayPreview => "(list of the quarantine)",
        }
    }
}
