//! Observations that only the leader keeps, in memory. They change too often to be replicated, and
//! a new leader has them again within seconds.

use runi_api::v1::Run;
use runi_api::v1::run::State;
use runi_model::lock;
use runi_model::record::RunProgress;
use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime};

/// Counters are dropped if their agent does not renew them for this long.
const PROGRESS_TTL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct LiveState {
    /// By run id and attempt.
    progress: Mutex<HashMap<(String, u32), (RunProgress, Instant)>>,
    /// When a branch was last polled successfully, by the id of its repository.
    polls: Mutex<HashMap<String, SystemTime>>,
}

impl LiveState {
    pub(crate) fn set_progress(&self, run: &Run, progress: RunProgress) {
        let mut all = lock(&self.progress);
        all.retain(|_, (_, reported)| reported.elapsed() < PROGRESS_TTL);
        all.insert((run.id.clone(), run.attempt), (progress, Instant::now()));
    }

    /// The counters of a running attempt. Those of a stream are in its replicated record.
    pub(crate) fn progress(&self, run: &Run) -> Option<RunProgress> {
        if run.state() != State::Running {
            return None;
        }
        if run.following.is_some() {
            return serde_json::from_str(&run.record)
                .ok()
                .map(RunProgress::of_stream);
        }

        let all = lock(&self.progress);
        let (progress, reported) = all.get(&(run.id.clone(), run.attempt))?;
        (reported.elapsed() < PROGRESS_TTL).then(|| progress.clone())
    }

    pub(crate) fn record_poll(&self, repository: &str) {
        lock(&self.polls).insert(repository.to_owned(), SystemTime::now());
    }

    pub(crate) fn last_poll(&self, repository: &str) -> Option<SystemTime> {
        lock(&self.polls).get(repository).copied()
    }
}
