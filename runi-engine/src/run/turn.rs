//! Lets a run compute its rows early, but publish them only after the runs before it.

use crate::error::EngineError;
use runi_model::lock;
use std::sync::{Condvar, Mutex, PoisonError};

/// The right of a run to publish.
#[derive(Debug, Default)]
pub struct CommitTurn {
    state: Mutex<TurnState>,
    decided: Condvar,
}

#[derive(Debug, Default)]
struct TurnState {
    /// Whether the run may publish. `None` while runs before it have not ended.
    is_given: Option<bool>,
    has_arrived: bool,
}

impl CommitTurn {
    /// Lets the run publish, or tells it that it never will.
    pub(crate) fn decide(&self, is_given: bool) {
        lock(&self.state).is_given.get_or_insert(is_given);
        self.decided.notify_all();
    }

    /// Waits for the decision.
    ///
    /// # Errors
    /// [`EngineError::Interrupted`] if the run must not publish.
    pub(super) fn wait(&self) -> Result<(), EngineError> {
        let mut state = lock(&self.state);
        state.has_arrived = true;
        let state = self
            .decided
            .wait_while(state, |state| state.is_given.is_none())
            .unwrap_or_else(PoisonError::into_inner);
        if state.is_given == Some(true) {
            Ok(())
        } else {
            Err(EngineError::Interrupted)
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        let state = lock(&self.state);
        state.has_arrived && state.is_given.is_none()
    }

    /// Whether the run has computed its rows and got its turn. Otherwise, it leaves no trace.
    pub(crate) fn is_taken(&self) -> bool {
        let state = lock(&self.state);
        state.has_arrived && state.is_given == Some(true)
    }
}
