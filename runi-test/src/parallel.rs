//! Runs tests on all cores.

use runi_model::lock;
use std::sync::mpsc::{SendError, sync_channel};
use std::sync::{Arc, Mutex};

/// The stack size of worker threads. The planner recurses as deeply as expressions nest.
const STACK_SIZE: usize = 64 << 20;
/// The maximum number of workers. Each run uses its own threads and memory.
const MAX_THREADS: usize = 16;

/// Runs `work` on each job in parallel, and returns the results in job order. The calling thread
/// produces each job only when a worker is ready for it.
///
/// Rayon's pool cannot be used here: a run blocks on tasks that it submits to that pool.
pub(crate) fn map<J: Send, R: Send>(
    jobs: impl Iterator<Item = J>,
    work: impl Fn(J) -> R + Sync,
) -> Vec<R> {
    // Runs also block on disk I/O, so use more threads than cores.
    let threads =
        (std::thread::available_parallelism().map_or(1, usize::from) * 2).min(MAX_THREADS);
    let (sender, receiver) = sync_channel::<(usize, J)>(0);
    let receiver = Arc::new(Mutex::new(receiver));
    let work = &work;
    let mut results = Vec::new();

    std::thread::scope(|scope| {
        let spawn = |_| {
            let receiver = Arc::clone(&receiver);
            let next = move || lock(&receiver).recv().ok();
            let run = move || {
                std::iter::from_fn(next)
                    .map(|(index, job)| (index, work(job)))
                    .collect::<Vec<_>>()
            };
            std::thread::Builder::new()
                .stack_size(STACK_SIZE)
                .spawn_scoped(scope, run)
                .ok()
        };

        let workers: Vec<_> = (0..threads).filter_map(spawn).collect();
        drop(receiver);
        for job in jobs.enumerate() {
            // No worker could be spawned, so run the job on this thread.
            if let Err(SendError((index, job))) = sender.send(job) {
                results.push((index, work(job)));
            }
        }

        drop(sender);
        for worker in workers {
            results.extend(
                worker
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            );
        }
    });

    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
