//! Waits for edits, and names their files.
//!
//! An event only says when to look. Two listings say what has changed, so it does not matter in
//! which steps an editor saves.

use super::changes::{FileWatcher, walk};
use runi_test::watch::WatchedInputs;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

/// The quiet period that ends a burst of edits. It exceeds the file system's timestamp resolution,
/// so a later edit gets a different modification time.
const QUIET: Duration = Duration::from_millis(30);
/// Limits how long a continuous writer can delay a round.
const LONGEST: Duration = Duration::from_secs(2);

/// The size and modification time of each file, by workspace-relative path.
type Listing = BTreeMap<String, (u64, Option<SystemTime>)>;

pub(super) struct EditTracker {
    root: PathBuf,
    changes: FileWatcher,
    /// The listing from before the last round, so that edits during a round are detected after it.
    seen: Listing,
}

impl EditTracker {
    pub(super) fn new(root: &Path, poll: bool) -> Self {
        let changes = FileWatcher::new(root, poll);
        Self {
            root: root.to_owned(),
            changes,
            seen: list(root),
        }
    }

    /// Whether an input has changed since the round has started.
    pub(super) fn has_pending_changes(&self, inputs: &WatchedInputs) -> bool {
        self.changes.has_pending_changes()
            && !changed(&self.seen, &list(&self.root), inputs).is_empty()
    }

    /// Waits for the next burst of edits, and returns the inputs that it changed, added or removed.
    /// `None` once `stops` returns true.
    pub(super) fn next(
        &mut self,
        inputs: &WatchedInputs,
        stops: &dyn Fn() -> bool,
    ) -> Option<BTreeSet<String>> {
        let mut paths = BTreeSet::new();
        while paths.is_empty() && !stops() {
            self.changes.wait(stops);
            let start = Instant::now();
            loop {
                let listed_at = Instant::now();
                let before = std::mem::replace(&mut self.seen, list(&self.root));
                let more = changed(&before, &self.seen, inputs);
                let is_over = more.is_empty() || start.elapsed() > LONGEST;
                paths.extend(more);
                if is_over {
                    break;
                }

                std::thread::sleep(QUIET.saturating_sub(listed_at.elapsed()));
                if !self.changes.has_pending_changes() {
                    break;
                }
            }
        }
        (!stops()).then_some(paths)
    }
}

fn list(root: &Path) -> Listing {
    let mut files = Listing::new();
    let is_log = own_logs();
    walk(root, |entry, is_directory| {
        if !is_directory
            && let (Ok(path), Ok(file)) = (entry.path().strip_prefix(root), entry.metadata())
            && !is_log(&file)
        {
            files.insert(
                path.to_string_lossy().replace('\\', "/"),
                (file.len(), file.modified().ok()),
            );
        }
    });
    files
}

/// Returns a predicate for files that stdout or stderr are redirected to. If a source's glob
/// matched one, each round would trigger the next.
#[cfg(unix)]
fn own_logs() -> impl Fn(&Metadata) -> bool {
    use std::os::fd::AsFd;
    use std::os::unix::fs::MetadataExt;
    let streams = [
        std::io::stdout().as_fd().try_clone_to_owned(),
        std::io::stderr().as_fd().try_clone_to_owned(),
    ];
    let logs: Vec<Metadata> = streams
        .into_iter()
        .filter_map(|stream| std::fs::File::from(stream.ok()?).metadata().ok())
        .collect();
    move |file: &Metadata| {
        logs.iter()
            .any(|log| (log.dev(), log.ino()) == (file.dev(), file.ino()))
    }
}

#[cfg(not(unix))]
fn own_logs() -> impl Fn(&Metadata) -> bool {
    |_: &Metadata| false
}

fn changed(old: &Listing, new: &Listing, inputs: &WatchedInputs) -> BTreeSet<String> {
    let written = new
        .iter()
        .filter(|(path, file)| old.get(*path) != Some(*file))
        .map(|(path, _)| path);
    let removed = old.keys().filter(|path| !new.contains_key(*path));
    written
        .chain(removed)
        .filter(|path| inputs.contains(path))
        .cloned()
        .collect()
}
