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
/// The runtime's blocking pool cannot replace this thread. It only accepts `'static` work, whereas
/// callers lend their locals, such as a table and its staging area. Running `work` in place does
/// not work either: Tokio panics in a nested `block_on`, and `block_in_place` needs the caller's
/// runtime to be multi-threaded. The thread also turns a library's panic into an error.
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
