//! `@timeout`: stops a run that takes too long, in the same way as a signal.

use super::RunOptions;
use crate::error::EngineError;
use runi_model::scalar::Duration;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

/// How often the time is checked.
const STEP: std::time::Duration = std::time::Duration::from_millis(20);

/// Calls `run` with options that interrupt it once `timeout` has elapsed. An interrupt also ends
/// the wait for the state of a dataset.
pub(crate) fn with_timeout<T>(
    timeout: Option<Duration>,
    options: &RunOptions,
    run: impl FnOnce(&RunOptions) -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    let with_interrupt = |interrupt: &Arc<AtomicBool>| RunOptions {
        interrupt: Arc::clone(interrupt),
        connectors: options.connectors.clone().with_interrupt(interrupt),
        ..options.clone()
    };
    let Some(after) = timeout else {
        return run(&with_interrupt(&options.interrupt));
    };

    let interrupt = Arc::new(AtomicBool::new(false));
    let is_late = AtomicBool::new(false);
    let is_done = AtomicBool::new(false);
    let mut end = Instant::now().checked_add(std::time::Duration::from_millis(after.ms));

    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed) && !interrupt.load(Relaxed) {
                let before = Instant::now();
                std::thread::sleep(STEP);
                // Time spent waiting for earlier runs does not count.
                if options.turn.as_ref().is_some_and(|turn| turn.is_waiting()) {
                    end = end.and_then(|end| end.checked_add(before.elapsed()));
                }
                is_late.store(end.is_some_and(|end| Instant::now() > end), Relaxed);
                interrupt.store(
                    is_late.load(Relaxed) || options.interrupt.load(Relaxed),
                    Relaxed,
                );
            }
        });

        let result = run(&with_interrupt(&interrupt));
        is_done.store(true, Relaxed);
        match result {
            Err(EngineError::Interrupted) if is_late.load(Relaxed) => {
                Err(EngineError::TimedOut { after })
            }
            other => other,
        }
    })
}
