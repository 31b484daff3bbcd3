//! Ends the process on Ctrl-C or `SIGTERM` without leaving a change half done, or a temporary file.
//!
//! This is the behavior of every command until it replaces the handler with [`interrupt_flag`], in
//! order to stop by itself.

use crate::error::Exit;
use crate::scratch;
use crate::shell::write_stderr;
use signal_hook::SigId;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::ffi::c_int;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex};

static IS_INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);
/// The signal actions that set [`IS_INTERRUPTED`]. Without them, the default handler does nothing.
static DEFAULT_ACTIONS: Mutex<Vec<SigId>> = Mutex::new(Vec::new());
/// The temporary files outside of the scratch directory.
static TEMPORARY_FILES: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// Installs the handler for `signals`. A second signal exits immediately.
pub(crate) fn install_handler(signals: &[c_int]) -> std::io::Result<()> {
    for &signal in signals {
        signal_hook::flag::register_conditional_shutdown(
            signal,
            Exit::Interrupted as i32,
            Arc::clone(&IS_INTERRUPTED),
        )?;
        let action = signal_hook::flag::register(signal, Arc::clone(&IS_INTERRUPTED))?;
        runi_model::lock(&DEFAULT_ACTIONS).push(action);
    }

    // Actions run in the order of their registration, so the flag is set before the thread wakes.
    on_signal(signals, exit_if_interrupted)
}

/// Returns a flag that the first signal sets. A second signal exits the process. This replaces the
/// handler of [`install_handler`].
pub(crate) fn interrupt_flag() -> Arc<AtomicBool> {
    let interrupt = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&interrupt);
    let installed = on_signal(&[SIGINT, SIGTERM, SIGHUP], move || {
        if flag.swap(true, Relaxed) {
            exit(Exit::Interrupted);
        }
    });

    // Otherwise, the default handler still ends the process.
    if installed.is_ok() {
        for action in runi_model::lock(&DEFAULT_ACTIONS).drain(..) {
            signal_hook::low_level::unregister(action);
        }
    }
    interrupt
}

/// Returns a flag that Ctrl-C sets. If it is already set, as it is at first, Ctrl-C exits.
pub(crate) fn cancel_flag() -> Arc<AtomicBool> {
    let cancel = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&cancel);
    // If this fails, Ctrl-C cancels nothing.
    let _ = on_signal(&[SIGINT], move || {
        if flag.swap(true, Relaxed) {
            clean_up_and_exit();
        }
    });
    cancel
}

/// Starts a thread that calls `handle` whenever one of `signals` arrives.
fn on_signal(signals: &[c_int], handle: impl Fn() + Send + 'static) -> std::io::Result<()> {
    let mut signals = Signals::new(signals)?;
    std::thread::Builder::new()
        .name("interrupt".to_owned())
        .spawn(move || {
            for _ in signals.forever() {
                handle();
            }
        })?;
    Ok(())
}

/// Exits if a signal has arrived. A command can end before the handler does, for example because
/// Ctrl-C also stopped its subprocess.
pub(crate) fn exit_if_interrupted() {
    if IS_INTERRUPTED.load(Relaxed) {
        clean_up_and_exit();
    }
}

fn clean_up_and_exit() -> ! {
    runi_state::prepare_exit();

    // The lock is never released, so that other threads cannot report the files as missing.
    let _stderr = std::io::stderr().lock();
    write_stderr(false, "error: interrupted");

    for path in runi_model::lock(&TEMPORARY_FILES).iter() {
        // The command may have renamed or removed the file already.
        let _ = std::fs::remove_file(path);
    }
    exit(Exit::Interrupted)
}

/// Removes the scratch directory, and ends the process without running destructors.
pub(crate) fn exit(code: Exit) -> ! {
    scratch::remove();
    std::process::exit(code as i32)
}

/// Removes the temporary file at `path` if a signal ends the process, which runs no destructors.
pub(crate) fn remove_on_exit(path: &Path) {
    runi_model::lock(&TEMPORARY_FILES).push(path.to_owned());
}
