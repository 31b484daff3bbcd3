//! Lets a signal handler end the process between two changes to files, and not during one.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

struct ExitState {
    /// The number of live [`DeferredExit`] guards.
    deferrals: usize,
    is_exiting: bool,
}

static STATE: Mutex<ExitState> = Mutex::new(ExitState {
    deferrals: 0,
    is_exiting: false,
});
static DEFERRAL_ENDED: Condvar = Condvar::new();

fn state() -> MutexGuard<'static, ExitState> {
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Makes [`prepare_exit`] wait until the guard is dropped. Use it only around short, local writes.
/// Guards can be nested.
pub fn defer_exit() -> DeferredExit {
    DEFERRAL_ENDED
        .wait_while(state(), |state| state.is_exiting && state.deferrals == 0)
        .unwrap_or_else(PoisonError::into_inner)
        .deferrals += 1;
    DeferredExit(())
}

/// Waits for the changes in progress. The caller must then end the process, because all later
/// changes block forever.
pub fn prepare_exit() {
    state().is_exiting = true;
    drop(DEFERRAL_ENDED.wait_while(state(), |state| state.deferrals > 0));
}

/// The guard of [`defer_exit`].
#[derive(Debug)]
#[must_use]
pub struct DeferredExit(());

impl Drop for DeferredExit {
    fn drop(&mut self) {
        state().deferrals -= 1;
        DEFERRAL_ENDED.notify_all();
    }
}
