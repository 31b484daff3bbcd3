//! Handles host problems that libraries report by panicking: thread and file descriptor limits, and
//! a wrong clock.

mod thread_limits;

use crate::error::{CommandError, Exit};
use crate::shell::write_stderr;
use runi_sql::TRIAL;
use std::fmt::Display;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, RwLock};
use std::time::{SystemTime, UNIX_EPOCH};

/// Installs a panic hook that exits with a clear message if an OS error caused the panic.
///
/// Other threads may be waiting for the panicking one, so the process cannot continue. The next run
/// recovers as it would after a crash.
pub(crate) fn explain_panics() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        // Match an OS error in its `Display` or `Debug` form.
        match info
            .payload_as_str()
            .filter(|text| text.contains("(os error ") || text.contains("Os { code: "))
        {
            Some(text) => {
                resource_error(text);
                crate::interrupt::exit(Exit::Environment);
            }
            None if std::thread::current().name() == Some(TRIAL) => {}
            None => default_hook(info),
        }
    }));
}

/// Installs handlers for `SIGABRT` and `SIGXFSZ`. If that fails, only the exit code differs.
pub(crate) fn handle_signals() {
    let always = Arc::new(AtomicBool::new(true));
    // On allocation failure, the standard library prints a message and aborts.
    let _ = signal_hook::flag::register_conditional_shutdown(
        signal_hook::consts::SIGABRT,
        Exit::Environment as i32,
        Arc::clone(&always),
    );
    // Turn exceeding the file size limit into an ordinary I/O error.
    let _ = signal_hook::flag::register(signal_hook::consts::signal::SIGXFSZ, always);
}

/// Turns off transparent huge pages for a process that runs indefinitely.
///
/// The allocator spreads the threads of successive batches over its whole arena, and each small
/// allocation then keeps 2 MiB resident. A failure only costs memory.
pub(crate) fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// The number of threads that a run needs on a machine with few cores.
const THREADS: usize = 32;

/// Fails early if the thread limit is too low. Some libraries wait forever for a thread that could
/// not start.
pub(crate) fn check_threads() -> Result<(), CommandError> {
    // Starting the threads takes milliseconds, which matters for a short run.
    if thread_limits::allow(std::path::Path::new("/"), THREADS) {
        return Ok(());
    }

    let all = AtomicUsize::new(0);
    let lock = RwLock::new(());
    let outcome = std::thread::scope(|scope| {
        // Keep all threads alive until the last one has started.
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

/// Reports that the OS denied a thread, a file or memory.
pub(crate) fn resource_error(reason: impl Display) -> ExitCode {
    let help = "close other programs, or raise the limits of this process, which `ulimit -a` shows";
    write_stderr(
        false,
        &format!(
            "error: the system could not allocate a thread, a file or memory: {reason}\n  help: {help}\n"
        ),
    );
    Exit::Environment.into()
}

/// Fails if the clock is before the Unix epoch, which timestamps and run IDs cannot represent.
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
