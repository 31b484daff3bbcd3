//! Ends the process on Ctrl-C or `SIGTERM` without leaving a change half done.
//!
//! This is the behavior of every command until it replaces the handler with
//! [`interrupt_flag`](crate::commands::run::interrupt_flag), in order to stop by itself.

use crate::error::Exit;
use crate::shell::write_stderr;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Condvar, Mutex, PoisonError};

/// What must happen before the process exits.
struct PendingWork {
    /// The number of live [`DeferredExit`] guards.
    deferrals: usize,
    temporary_files: Vec<PathBuf>,
}

static PENDING: Mutex<PendingWork> = Mutex::new(PendingWork {
    deferrals: 0,
    temporary_files: Vec::new(),
});
static DEFERRAL_ENDED: Condvar = Condvar::new();

/// Installs the handler. A second signal exits immediately.
pub(crate) fn install_handler() -> std::io::Result<()> {
    let is_interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register_conditional_shutdown(
            signal,
            Exit::Interrupted as i32,
            Arc::clone(&is_interrupted),
        )?;
        signal_hook::flag::register(signal, Arc::clone(&is_interrupted))?;
    }

    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    std::thread::Builder::new()
        .name("interrupt".to_owned())
        .spawn(move || {
            if signals.forever().next().is_some() {
                clean_up_and_exit();
            }
        })?;
    Ok(())
}

fn clean_up_and_exit() -> ! {
    // The lock is never released, so that no other change can start.
    let pending = DEFERRAL_ENDED
        .wait_while(runi_model::lock(&PENDING), |pending| pending.deferrals > 0)
        .unwrap_or_else(PoisonError::into_inner);

    for path in &pending.temporary_files {
        // The command may have renamed or removed the file already.
        let _ = std::fs::remove_file(path);
    }

    write_stderr(false, "error: interrupted");
    std::process::exit(Exit::Interrupted as i32)
}

/// Removes the temporary file at `path` if a signal ends the process, which runs no destructors.
pub(crate) fn remove_on_exit(path: &Path) {
    runi_model::lock(&PENDING)
        .temporary_files
        .push(path.to_owned());
}

/// Makes a signal wait until the guard is dropped. Use it only around short, local writes.
pub(crate) fn defer_exit() -> DeferredExit {
    runi_model::lock(&PENDING).deferrals += 1;
    DeferredExit(())
}

/// The guard of [`defer_exit`].
#[must_use]
pub(crate) struct DeferredExit(());

impl Drop for DeferredExit {
    fn drop(&mut self) {
        runi_model::lock(&PENDING).deferrals -= 1;
        DEFERRAL_ENDED.notify_one();
    }
}
