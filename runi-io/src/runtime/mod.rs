//! Runs requests to object stores and databases on a dedicated Tokio runtime, because the caller
//! may already be inside another one.

mod blocking;

pub use blocking::{block_on, on_own_thread};

use std::io;
use std::sync::mpsc::{self, Receiver};
use std::sync::{Mutex, OnceLock, PoisonError};
use tokio::runtime::Runtime;

/// The shared I/O runtime, which is started on first use. After a failure, such as too many open
/// files, the next call tries again.
pub fn runtime() -> io::Result<&'static Runtime> {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    // The loser of a race would drop its runtime, which panics in asynchronous code.
    static STARTING: Mutex<()> = Mutex::new(());

    let _guard = STARTING.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(runtime) = RUNTIME.get() {
        return Ok(runtime);
    }

    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name("requests")
        .enable_all()
        .build()?;
    Ok(RUNTIME.get_or_init(|| runtime))
}

/// Spawns a request. Pass the receiver to [`receive`] to get its result.
pub fn start<T: Send + 'static>(
    request: impl Future<Output = T> + Send + 'static,
) -> io::Result<Receiver<T>> {
    let (sender, receiver) = mpsc::channel();
    runtime()?.spawn(async move {
        // The receiver is gone if the run was abandoned.
        let _ = sender.send(request.await);
    });
    Ok(receiver)
}

/// Waits for the result of a request.
pub fn receive<T>(request: &Receiver<T>) -> io::Result<T> {
    request
        .recv()
        .map_err(|_| io::Error::other("the request was aborted"))
}

/// Sends a request and waits for its result.
pub fn wait<T: Send + 'static>(request: impl Future<Output = T> + Send + 'static) -> io::Result<T> {
    receive(&start(request)?)
}
