//! Lets a run execute early, but commit only after the intervals before it.

use crate::error::EngineError;
use runi_model::lock;
use std::sync::{Condvar, Mutex, PoisonError};

/// A run's permission to commit.
#[derive(Debug, Default)]
pub struct CommitTurn {
    state: Mutex<TurnState>,
    decided: Condvar,
}

#[derive(Debug, Default)]
struct TurnState {
    /// Whether the run may commit. `None` while earlier intervals are in progress.
    is_granted: Option<bool>,
    has_arrived: bool,
}

impl CommitTurn {
    /// Lets the run commit, unless it was already denied.
    pub(crate) fn grant(&self) {
        self.decide(true);
    }

    /// Cancels the commit, unless it was already granted.
    pub(crate) fn deny(&self) {
        self.decide(false);
    }

    fn decide(&self, is_granted: bool) {
        lock(&self.state).is_granted.get_or_insert(is_granted);
        self.decided.notify_all();
    }

    /// Waits for the decision.
    ///
    /// # Errors
    /// [`EngineError::Interrupted`] if the run must not commit.
    pub(super) fn wait(&self) -> Result<(), EngineError> {
        let mut state = lock(&self.state);
        state.has_arrived = true;
        let state = self
            .decided
            .wait_while(state, |state| state.is_granted.is_none())
            .unwrap_or_else(PoisonError::into_inner);
        if state.is_granted == Some(true) {
            Ok(())
        } else {
            Err(EngineError::Interrupted)
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        let state = lock(&self.state);
        state.has_arrived && state.is_granted.is_none()
    }

    /// Whether the run reached its commit and was allowed to proceed. If not, it leaves no trace.
    pub(crate) fn is_taken(&self) -> bool {
        let state = lock(&self.state);
        state.has_arrived && state.is_granted == Some(true)
    }
}
