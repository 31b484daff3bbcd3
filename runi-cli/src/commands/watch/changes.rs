//! Waits until a file of the workspace changes.
//!
//! Linux reports changes. On other systems, with `--poll`, and if Linux refuses to watch more directories, the sizes and times of all files are
//! compared. No code exists only for other systems, so the tests on Linux run all of it.

use std::fs::DirEntry;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Directories that are not watched. Tests themselves write to `.runi`, and the others are large and rarely have inputs of tests.
const SKIPPED: [&str; 3] = [runi_state::DIRECTORY, ".git", "node_modules"];
/// The shortest time between two comparisons.
const PAUSE: Duration = Duration::from_millis(50);

/// A way to learn about changes below a directory.
trait Source {
    fn has_changes(&self, root: &Path) -> bool;

    /// `None` if later changes would be missed.
    fn wait(&mut self, root: &Path, stops: Stops<'_>) -> Option<()>;
}

/// Whether to stop waiting. It is asked several times a second.
type Stops<'a> = &'a dyn Fn() -> bool;

type Open = fn(&Path) -> Option<Box<dyn Source>>;

/// The sources that this system has besides [`Listing`].
const REPORTED: &[Open] = &[
    #[cfg(target_os = "linux")]
    linux::Events::open,
];

pub(super) struct Changes {
    root: PathBuf,
    source: Box<dyn Source>,
}

impl Changes {
    pub(super) fn new(root: &Path, poll: bool) -> Self {
        let reported = REPORTED
            .iter()
            .filter(|_| !poll)
            .find_map(|open| open(root));
        Self {
            root: root.to_owned(),
            source: reported.unwrap_or_else(|| Box::new(Listing::of(root))),
        }
    }

    /// Whether something has changed since the last [`Self::wait`].
    pub(super) fn are_waiting(&self) -> bool {
        self.source.has_changes(&self.root)
    }

    pub(super) fn wait(&mut self, stops: Stops<'_>) {
        if self.source.wait(&self.root, stops).is_none() {
            *self = Self::new(&self.root, true);
        }
    }
}

/// The digest of all names, sizes and times.
#[derive(PartialEq)]
struct Listing(u64);

impl Listing {
    fn of(root: &Path) -> Self {
        let mut hasher = DefaultHasher::new();
        walk(root, |entry, _| {
            (
                entry.path(),
                entry
                    .metadata()
                    .ok()
                    .map(|file| (file.len(), file.modified().ok())),
            )
                .hash(&mut hasher)
        });
        Self(hasher.finish())
    }
}

impl Source for Listing {
    fn has_changes(&self, root: &Path) -> bool {
        *self != Self::of(root)
    }

    fn wait(&mut self, root: &Path, stops: Stops<'_>) -> Option<()> {
        loop {
            let start = Instant::now();
            if std::mem::replace(self, Self::of(root)) != *self || stops() {
                return Some(());
            }
            // A large workspace takes at most a fifth of a core.
            std::thread::sleep(PAUSE.max(start.elapsed() * 4));
        }
    }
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

#[cfg(target_os = "linux")]
mod linux {
    use super::{Source, Stops};
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    use rustix::fs::inotify::{self, CreateFlags, ReadFlags, Reader, WatchFlags};
    use rustix::io::Errno;
    use std::mem::MaybeUninit;
    use std::os::fd::OwnedFd;
    use std::path::Path;
    use std::time::{Duration, Instant};

    /// An editor saves in several steps. They are over after this time without an event.
    const QUIET: Duration = Duration::from_millis(15);
    /// A program that writes all the time does not delay a round for longer.
    const LONGEST: Duration = Duration::from_millis(100);
    /// The time between two questions whether to stop.
    const TICK: Duration = Duration::from_millis(100);

    pub(super) struct Events(OwnedFd);

    impl Events {
        pub(super) fn open(root: &Path) -> Option<Box<dyn Source>> {
            let events = Self(inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok()?);
            events.watch(root)?;
            Some(Box::new(events))
        }

        /// Watches directories and not files, because editors replace files. `None` if the system has reached its limit.
        fn watch(&self, root: &Path) -> Option<()> {
            let flags = WatchFlags::CREATE
                | WatchFlags::DELETE
                | WatchFlags::MODIFY
                | WatchFlags::MOVE
                | WatchFlags::ATTRIB;
            inotify::add_watch(&self.0, root, flags).ok()?;
            let mut is_complete = true;
            super::walk(root, |entry, is_directory| {
                is_complete &= !is_directory
                    || !matches!(
                        inotify::add_watch(&self.0, entry.path(), flags),
                        Err(Errno::NOSPC | Errno::NOMEM)
                    );
            });
            is_complete.then_some(())
        }

        fn arrive_within(&self, time: Duration) -> bool {
            let time = Timespec::try_from(time).ok();
            poll(&mut [PollFd::new(&self.0, PollFlags::IN)], time.as_ref())
                .is_ok_and(|ready| ready > 0)
        }
    }

    impl Source for Events {
        fn has_changes(&self, _: &Path) -> bool {
            self.arrive_within(Duration::ZERO)
        }

        fn wait(&mut self, root: &Path, stops: Stops<'_>) -> Option<()> {
            while !self.arrive_within(TICK) {
                if stops() {
                    return Some(());
                }
            }
            let (start, mut has_directories) = (Instant::now(), false);
            let mut buffer = [MaybeUninit::uninit(); 4096];
            let mut reader = Reader::new(&self.0, &mut buffer);
            while !reader.is_buffer_empty()
                || (start.elapsed() < LONGEST && self.arrive_within(QUIET))
            {
                has_directories |= reader
                    .next()
                    .ok()?
                    .events()
                    .intersects(ReadFlags::ISDIR | ReadFlags::QUEUE_OVERFLOW);
            }
            if has_directories {
                self.watch(root)
            } else {
                Some(())
            }
        }
    }
}
