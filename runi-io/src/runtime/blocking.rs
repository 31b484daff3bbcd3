//! Calls asynchronous libraries from synchronous code.

use crate::error::StorageError;

/// Runs a future on the shared I/O runtime and waits for it. `context` names the operation in an
/// error, such as "cannot access a Delta table".
///
/// # Errors
/// When no thread can be started, or the future panics.
pub fn block_on<F>(context: &str, future: F) -> Result<F::Output, StorageError>
where
    F: Future + Send,
    F::Output: Send,
{
    let runtime = super::runtime().map_err(StorageError::context(context))?;
    on_own_thread(context, || runtime.block_on(future))
}

/// Runs `work` on a scoped thread. It can then enter a Tokio runtime even if the caller is inside
/// another one.
///
/// # Errors
/// When no thread can be started, or `work` panics.
pub fn on_own_thread<T: Send>(
    context: &str,
    work: impl FnOnce() -> T + Send,
) -> Result<T, StorageError> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new()
            .spawn_scoped(scope, work)
            .map_err(StorageError::context(context))?;
        thread
            .join()
            .map_err(|_| StorageError::context(context)("the library panicked"))
    })
}
