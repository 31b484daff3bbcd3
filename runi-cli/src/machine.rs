//! Faults of the machine that libraries report as a panic: a refused thread, too many open files,
//! or a wrong clock.

use crate::error::{CommandError, Exit};
use crate::shell::write_stderr;
use runi_sql::TRIAL;
use std::fmt::Display;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, RwLock};
use std::time::{SystemTime, UNIX_EPOCH};

/// Ends the process with a clear message if the operating system has caused a panic.
///
/// Other threads may wait for the one that panics, so the process cannot continue. The next run
/// cleans up, as after a kill.
pub(crate) fn explain_panics() {
    let others = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        // The text of an error of the system, as `{}` or as `{:?}`.
        match info
            .payload_as_str()
            .filter(|text| text.contains("(os error ") || text.contains("Os { code: "))
        {
            Some(text) => {
                refused(text);
                std::process::exit(Exit::Environment as i32);
            }
            None if std::thread::current().name() == Some(TRIAL) => {}
            None => others(info),
        }
    }));
}

/// Changes what two signals do. If the system refuses this, only the exit code is another one.
pub(crate) fn handle_signals() {
    let always = Arc::new(AtomicBool::new(true));
    // The standard library prints how many bytes of memory are missing and aborts, so nothing else
    // can react.
    let _ = signal_hook::flag::register_conditional_shutdown(
        signal_hook::consts::SIGABRT,
        Exit::Environment as i32,
        Arc::clone(&always),
    );
    // A file that becomes larger than the process may write is then an error like any other.
    let _ = signal_hook::flag::register(signal_hook::consts::signal::SIGXFSZ, always);
}

/// The number of threads that a run needs on a machine with few cores.
const THREADS: usize = 32;

/// Fails if the system allows only few threads. A library would wait forever for a thread that
/// cannot start.
pub(crate) fn check_threads() -> Result<(), CommandError> {
    let (all, lock) = (AtomicUsize::new(0), RwLock::new(()));
    let outcome = std::thread::scope(|scope| {
        // All threads exist until the last one has started.
        let _wait = lock.write();
        (0..THREADS).try_for_each(|_| {
            let wait = || drop(lock.read());
            std::thread::Builder::new().spawn_scoped(scope, wait)?;
            all.fetch_add(1, Relaxed);
            Ok(())
        })
    });
    outcome.map_err(|error: std::io::Error| {
        let started = all.into_inner();
        let message = format!(
            "the system allows only {started} more threads, but a run needs {THREADS}: {error}"
        );
        CommandError::environment(message).hint(
            "close other programs, or raise the limits of this process, which `ulimit -a` shows",
        )
    })
}

/// Reports that the system does not give what Runi needs to run.
pub(crate) fn refused(reason: impl Display) -> ExitCode {
    let help = "close other programs, or raise the limits of this process, which `ulimit -a` shows";
    write_stderr(
        false,
        &format!(
            "error: the system refused a thread, a file or memory: {reason}\n  help: {help}\n"
        ),
    );
    Exit::Environment.into()
}

/// Time stamps and run IDs count from 1970.
pub(crate) fn check_clock() -> Result<(), CommandError> {
    match SystemTime::now().duration_since(UNIX_EPOCH) {
        Ok(_) => Ok(()),
        Err(_) => Err(
            CommandError::environment("the system clock is set to a date before 1970")
                .hint("set the clock and try again"),
        ),
    }
}

pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, CommandError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build();
    runtime.map_err(|error| {
        CommandError::environment(format!("cannot start the async runtime: {error}"))
    })
}
