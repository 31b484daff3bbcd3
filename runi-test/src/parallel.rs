//! Runs tests on all cores.

use runi_model::lock;
use std::sync::mpsc::{SendError, sync_channel};
use std::sync::{Arc, Mutex};

/// The planner recurses as deeply as expressions nest.
const STACK_SIZE: usize = 64 << 20;
/// Each run has threads and memory of its own.
const MAX_THREADS: usize = 16;

/// The results of `work`, in the order of the jobs. The calling thread creates each job when
/// another thread is ready for it.
///
/// Rayon's threads cannot do this: a run waits for work that it gives to them.
pub(crate) fn map<J: Send, R: Send>(
    jobs: impl Iterator<Item = J>,
    work: impl Fn(J) -> R + Sync,
) -> Vec<R> {
    // A run also waits for the disk, so there are more threads than cores.
    let threads =
        (std::thread::available_parallelism().map_or(1, usize::from) * 2).min(MAX_THREADS);
    let (sender, receiver) = sync_channel::<(usize, J)>(0);
    let (receiver, work) = (Arc::new(Mutex::new(receiver)), &work);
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
            // The system has rejected all threads.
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
