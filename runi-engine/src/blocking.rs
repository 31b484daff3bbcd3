//! Calls asynchronous libraries from synchronous code.

use crate::error::EngineError;

/// Runs a future in a new thread, because the caller may already be inside an async runtime. `context` says what failed in an error, such as
/// "cannot access a Delta table".
pub(crate) fn block_on<F>(context: &str, future: F) -> Result<F::Output, EngineError>
where
    F: Future + Send,
    F::Output: Send,
{
    std::thread::scope(|scope| {
        let work = || {
            let runtime = tokio::runtime::Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build();
            runtime.map(|runtime| runtime.block_on(future))
        };
        let thread = std::thread::Builder::new()
            .spawn_scoped(scope, work)
            .map_err(EngineError::engine(context))?;
        match thread.join() {
            Ok(outcome) => outcome.map_err(EngineError::engine(context)),
            Err(_) => Err(EngineError::engine(context)("the library panicked")),
        }
    })
}
