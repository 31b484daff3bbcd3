//! Previews the first rows of a query while it is being typed. A background thread computes them,
//! so typing never blocks.
//!
//! The editor reserves blank lines below the cursor as a hint, and the thread draws into them.

use super::terminal::SharedSession;
use runi_repl::render;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const ROWS: usize = 3;

/// The height of a preview: the rows, plus column names and types.
const LINES: usize = ROWS + 2;

/// The debounce delay after a keystroke.
const DEBOUNCE: Duration = Duration::from_millis(80);

/// A line, and its cancellation flag.
type PreviewRequest = (String, Arc<AtomicBool>);

#[derive(Debug, Clone)]
pub(super) struct PreviewWorker {
    requests: Sender<PreviewRequest>,
    /// The cancellation flag of the latest request. The thread holds the lock while it draws, so
    /// that it never draws after a keystroke.
    last: Arc<Mutex<Arc<AtomicBool>>>,
}

impl PreviewWorker {
    pub(super) fn start(shared: Arc<SharedSession>, has_colors: bool) -> std::io::Result<Self> {
        let (requests, receiver) = channel();
        let last = Arc::<Mutex<Arc<AtomicBool>>>::default();
        let lock = Arc::clone(&last);
        let thread = std::thread::Builder::new()
            .name("previews".to_owned())
            .stack_size(crate::STACK_SIZE);
        thread.spawn(move || serve(&receiver, &shared, &lock, has_colors))?;
        Ok(Self { requests, last })
    }

    /// Stops the last preview.
    pub(super) fn cancel(&self) {
        self.last
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .store(true, Relaxed);
    }

    /// Starts a preview, and returns the hint that makes room for it.
    pub(super) fn request(&self, line: &str) -> String {
        let flag = Arc::<AtomicBool>::default();
        std::mem::replace(
            &mut *self.last.lock().unwrap_or_else(PoisonError::into_inner),
            Arc::clone(&flag),
        )
        .store(true, Relaxed);
        let _ = self.requests.send((line.to_owned(), flag));
        // The space moves the cursor out of a full line.
        format!(" {}", "\n".repeat(LINES))
    }
}

fn serve(
    requests: &Receiver<PreviewRequest>,
    shared: &SharedSession,
    lock: &Mutex<Arc<AtomicBool>>,
    has_colors: bool,
) {
    while let Ok(mut request) = requests.recv() {
        while let Ok(newer) = requests.recv_timeout(DEBOUNCE) {
            request = newer;
        }
        let (line, is_cancelled) = request;
        let Some(session) = shared.wait().filter(|_| !is_cancelled.load(Relaxed)) else {
            continue;
        };
        let Some(rows) = session.preview(&line, ROWS, &is_cancelled) else {
            continue;
        };

        let (lines, _) = render::table(&rows, shared.origin.width().map(|width| width - 1));
        let (faint, normal) = if has_colors {
            ("\x1b[2m", "\x1b[0m")
        } else {
            ("", "")
        };
        let lines: String = lines
            .iter()
            .take(LINES)
            .flat_map(|line| ["\x1b[B\r\x1b[K", line])
            .collect();

        let _no_key = lock.lock().unwrap_or_else(PoisonError::into_inner);
        if !is_cancelled.load(Relaxed) {
            // The first sequence saves the position of the cursor, and the last one restores it.
            let mut out = std::io::stdout().lock();
            let _ = out
                .write_all(format!("\x1b7{faint}{lines}{normal}\x1b8").as_bytes())
                .and_then(|()| out.flush());
        }
    }
}
