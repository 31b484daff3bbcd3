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

/// A burst of edits is over after this time without one. It is longer than a tick of the clock of
/// files, so a later edit gets another time.
const QUIET: Duration = Duration::from_millis(50);
/// A program that writes all the time does not delay a round for longer.
const LONGEST: Duration = Duration::from_secs(2);

/// The size and the time of each file, by its path in the workspace.
type Listing = BTreeMap<String, (u64, Option<SystemTime>)>;

pub(super) struct EditTracker {
    root: PathBuf,
    changes: FileWatcher,
    /// The files before the last round. So an edit during a round is found after it.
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
    pub(super) fn are_waiting(&self, inputs: &WatchedInputs) -> bool {
        self.changes.are_waiting() && !changed(&self.seen, &list(&self.root), inputs).is_empty()
    }

    /// The inputs that the next burst of edits changes, adds or removes. `None` if `stops` has
    /// become true.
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
                let before = std::mem::replace(&mut self.seen, list(&self.root));
                let more = changed(&before, &self.seen, inputs);
                let is_over = more.is_empty() || start.elapsed() > LONGEST;
                paths.extend(more);
                if is_over {
                    break;
                }
                std::thread::sleep(QUIET);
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

/// Tells whether this process prints to a file. If the glob of a source matches it, each round
/// would start the next one.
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
