//! Waits until a file of the workspace changes.
//!
//! Changes arrive as file system events. With `--poll`, or when the system cannot watch another
//! directory, file sizes and modification times are compared instead.

use notify::event::{CreateKind, ModifyKind};
use notify::{
    Config, ErrorKind, Event, EventKind, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher,
};
use std::fs::DirEntry;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

/// Directories that are not watched. Tests write to `.runi`, and runs to `_runi`. The others are
/// large and rarely have inputs of tests.
const SKIPPED: [&str; 4] = [
    runi_state::DIRECTORY,
    runi_io::connector::STATE_DIRECTORY,
    ".git",
    "node_modules",
];
/// The shortest time between two polls.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// An editor saves in several steps. They are over after this long without an event.
const DEBOUNCE: Duration = Duration::from_millis(15);
/// Limits how long a continuous writer can delay a round.
const MAX_DEBOUNCE: Duration = Duration::from_millis(100);
/// How often a wait checks whether it should stop.
const STOP_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct FileWatcher {
    root: PathBuf,
    detector: ChangeDetector,
}

enum ChangeDetector {
    Events(EventWatcher),
    /// The last [`listing_digest`]. notify's `PollWatcher` cannot slow down for large workspaces.
    Polling(u64),
}

impl FileWatcher {
    pub(super) fn new(root: &Path, poll: bool) -> Self {
        let detector = if !poll && let Ok(events) = EventWatcher::start(root) {
            ChangeDetector::Events(events)
        } else {
            ChangeDetector::Polling(listing_digest(root))
        };
        Self {
            root: root.to_owned(),
            detector,
        }
    }

    /// Whether something has changed since the last [`Self::wait`].
    pub(super) fn has_pending_changes(&self) -> bool {
        match &self.detector {
            ChangeDetector::Events(events) => events.pending.any.load(SeqCst),
            ChangeDetector::Polling(digest) => *digest != listing_digest(&self.root),
        }
    }

    /// Blocks until something changes, or `should_stop` returns true.
    pub(super) fn wait(&mut self, should_stop: &dyn Fn() -> bool) {
        match &mut self.detector {
            ChangeDetector::Events(events) => {
                if let Err(error) = events.wait(&self.root, should_stop) {
                    tracing::debug!(%error, "falling back to polling");
                    *self = Self::new(&self.root, true);
                }
            }
            ChangeDetector::Polling(digest) => *digest = poll(&self.root, *digest, should_stop),
        }
    }
}

struct EventWatcher {
    watcher: RecommendedWatcher,
    pending: Arc<PendingEvents>,
    wakeups: Receiver<()>,
}

/// Events are folded into flags, so that they do not pile up during a long round.
#[derive(Default)]
struct PendingEvents {
    any: AtomicBool,
    new_directories: AtomicBool,
}

impl EventWatcher {
    fn start(root: &Path) -> notify::Result<Self> {
        let pending = Arc::<PendingEvents>::default();
        let (wake, wakeups) = sync_channel(1);
        let shared = Arc::clone(&pending);
        let on_event = move |event: notify::Result<Event>| {
            if event.ok().is_none_or(|event| may_add_directory(&event)) {
                shared.new_directories.store(true, SeqCst);
            }
            shared.any.store(true, SeqCst);
            let _ = wake.try_send(());
        };

        // Access events are excluded: a round reads files, and would trigger the next one.
        let config = Config::default().with_event_kinds(EventKindMask::CORE);
        let mut events = Self {
            watcher: RecommendedWatcher::new(on_event, config)?,
            pending,
            wakeups,
        };
        events.watch_directories(root)?;
        Ok(events)
    }

    /// Watches each directory separately, because a recursive watch would include [`SKIPPED`].
    fn watch_directories(&mut self, root: &Path) -> notify::Result<()> {
        self.watcher.watch(root, RecursiveMode::NonRecursive)?;

        // A directory may be unreadable or already gone. Only the watch limit loses events.
        let mut result = Ok(());
        walk(root, |entry, is_directory| {
            if is_directory
                && let Err(error) = self
                    .watcher
                    .watch(&entry.path(), RecursiveMode::NonRecursive)
                && matches!(error.kind, ErrorKind::MaxFilesWatch)
            {
                result = Err(error);
            }
        });
        result
    }

    /// Fails if later changes could be missed.
    fn wait(&mut self, root: &Path, should_stop: &dyn Fn() -> bool) -> notify::Result<()> {
        while let Err(error) = self.wakeups.recv_timeout(STOP_INTERVAL) {
            if error == RecvTimeoutError::Disconnected {
                return Err(notify::Error::generic("the watcher thread stopped"));
            }
            if should_stop() {
                return Ok(());
            }
        }

        let start = Instant::now();
        while start.elapsed() < MAX_DEBOUNCE && self.wakeups.recv_timeout(DEBOUNCE).is_ok() {}

        self.pending.any.store(false, SeqCst);
        if self.pending.new_directories.swap(false, SeqCst) {
            self.watch_directories(root)?;
        }
        Ok(())
    }
}

fn may_add_directory(event: &Event) -> bool {
    match event.kind {
        EventKind::Create(CreateKind::File) | EventKind::Modify(ModifyKind::Data(_)) => false,
        _ => event.need_rescan() || event.paths.iter().any(|path| path.is_dir()),
    }
}

/// Waits until the digest differs from `last`, and returns it.
fn poll(root: &Path, last: u64, should_stop: &dyn Fn() -> bool) -> u64 {
    loop {
        let start = Instant::now();
        let digest = listing_digest(root);
        if digest != last || should_stop() {
            return digest;
        }

        // A large workspace takes at most a fifth of a core.
        std::thread::sleep(POLL_INTERVAL.max(start.elapsed() * 4));
    }
}

/// A hash of all paths, sizes and modification times.
fn listing_digest(root: &Path) -> u64 {
    let mut hasher = DefaultHasher::new();
    walk(root, |entry, _| {
        entry.path().hash(&mut hasher);
        if let Ok(file) = entry.metadata() {
            (file.len(), file.modified().ok()).hash(&mut hasher);
        }
    });
    hasher.finish()
}

/// Visits everything below `root`, and each directory before it is read. Links are not followed.
pub(super) fn walk(root: &Path, mut visit: impl FnMut(&DirEntry, bool)) {
    let mut open = vec![root.to_owned()];
    while let Some(directory) = open.pop() {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        for entry in
            entries.filter(|entry| SKIPPED.iter().all(|skipped| entry.file_name() != *skipped))
        {
            let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
            visit(&entry, is_directory);
            open.extend(is_directory.then(|| entry.path()));
        }
    }
}
