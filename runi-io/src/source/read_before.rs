//! Incremental reads with `since=`: the inputs that earlier successful runs have consumed.

use super::SourceSpec;
use super::copies::{
    CandidateFile, Decompress, DeliveredContent, FileContent, FileHead, Original, ReplacedHead,
    StoredHead, find_copies,
};
use super::file::DataFile;
use crate::dataset::Fingerprint;
use crate::digests::digest;
use crate::error::{ErrorCategory, StorageError};
use crate::redaction::SourcePrivacy;
use crate::rewrites::InputRewrites;
use rayon::prelude::*;
use runi_model::diagnostics::run::{FILE_COPIED, FILE_REWRITTEN};
use runi_model::glob::{is_glob, matcher};
use runi_model::ir::{Compression, CopyPolicy, CsvDialect, StorageFormat};
use runi_model::lock;
use runi_model::record::FileRecord;
use serde::{Deserialize, Serialize};
use std::cell::LazyCell;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The start of each [`hidden_name`].
const HIDDEN_PREFIX: &str = "blake3:";

/// The number of unchanged files that a new one is compared with. Without a limit, a first line that
/// all files share would make each run open all of them.
const MAX_ORIGINALS: usize = 16;

/// Files by [`ReadBefore::name`], each as the last run has read it.
pub type ReadFiles = BTreeMap<String, FileStamp>;

/// The content of a file when it was read.
///
/// Checkpoints store its fields by position, including those of its heads. So any change of them
/// needs a new checkpoint version.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FileStamp {
    pub bytes: u64,
    pub digest: String,
    /// Includes malformed records.
    pub records: u64,
    /// The file had this content at this time, or later. In milliseconds since 1970.
    pub at: u64,
    /// Orders the files by the run that first read them. Files of the same run have the same value.
    #[serde(default)]
    pub arrival: u64,
    /// Of [`DataFile::identity`] and the path of the source, so that a file which moves to another
    /// source is new there.
    #[serde(default)]
    pub identity: Option<Fingerprint>,
    /// The same for each other source that has read the file.
    #[serde(default)]
    pub other_identities: Vec<Fingerprint>,
    /// Recognizes copies of the file, for each source that looks for them.
    #[serde(default)]
    pub heads: Vec<StoredHead>,
    /// The heads of the delivered contents that this one has replaced. Their copies can still
    /// arrive, as when a rotated log is compressed.
    #[serde(default)]
    pub replaced_heads: BTreeSet<ReplacedHead>,
    /// The hidden names of the file's earlier contents, which [`add_files`] removes.
    #[serde(default)]
    pub supersedes: Vec<String>,
}

/// Adds the files of a run to those of the earlier runs, so that each path keeps one stamp.
pub fn add_files(files: &mut ReadFiles, added: ReadFiles) {
    for (name, mut stamp) in added {
        let outdated = std::mem::take(&mut stamp.supersedes);
        for outdated in outdated.iter().chain([&name]) {
            let Some(mut earlier) = files.remove(outdated) else {
                continue;
            };

            let is_continued = |head: &StoredHead| stamp.heads.iter().any(|it| it.continues(head));
            if stamp.bytes >= earlier.bytes {
                earlier.heads.retain(|head| !is_continued(head));
            }
            stamp.replace(earlier);
        }
        files.insert(name, stamp);
    }
}

impl FileStamp {
    /// What identifies the file for each source that has read it, whatever its name.
    pub fn identities(&self) -> impl Iterator<Item = Fingerprint> {
        self.identity.iter().chain(&self.other_identities).copied()
    }

    /// Takes over the record of what was delivered from the `earlier` content under its name.
    fn replace(&mut self, earlier: Self) {
        self.replaced_heads.extend(earlier.replaced_heads);
        for head in earlier.heads {
            if let Some(fingerprint) = head.fingerprint.filter(|_| earlier.records > 0) {
                self.replaced_heads.insert(ReplacedHead {
                    source: head.source,
                    fingerprint,
                    digest: head.digest.unwrap_or_else(|| earlier.digest.clone()),
                    has_gap: head.has_gap,
                    bytes: earlier.bytes,
                    records: earlier.records,
                });
            }
        }
    }

    /// The contents that were delivered under this `name`, each with the view name of its source.
    fn delivered<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a str, DeliveredContent<'a>)> {
        let replaced = self.replaced_heads.iter().map(|replaced| {
            let content = DeliveredContent {
                name: None,
                head: replaced.fingerprint,
                digest: (!replaced.has_gap).then_some(&replaced.digest),
            };
            (replaced.source.as_str(), content)
        });

        let heads = self.heads.iter().filter(|_| self.records > 0);
        let current = heads.filter_map(move |head| {
            let digest = head.digest.as_ref().unwrap_or(&self.digest);
            let content = DeliveredContent {
                name: (!ReadBefore::is_hidden(name)).then_some(name),
                head: head.fingerprint?,
                digest: (!head.has_gap).then_some(digest),
            };
            Some((head.source.as_str(), content))
        });
        replaced.chain(current)
    }

    fn forget_first_record(&mut self) {
        for head in &mut self.heads {
            head.first_record = None;
        }
    }

    fn set_identities(&mut self, identities: BTreeSet<Fingerprint>) {
        let mut identities = identities.into_iter();
        self.identity = identities.next();
        self.other_identities = identities.collect();
    }
}

/// The version of a Delta table that was read.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct TableVersion {
    pub version: u64,
    /// The table had this version at this time, or earlier. In milliseconds since 1970.
    pub at: u64,
}

/// What happens to a file that was read, and has since changed by more than new records at its end.
#[derive(Debug, Clone, Default)]
pub enum RewritePolicy {
    /// All of its records are new.
    #[default]
    Reread,
    /// None of its records is new.
    Skip,
    /// The run of the scenario with this slug fails.
    Reject { scenario: String },
}

/// The records at the start of a file that an earlier run has read.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct OldPrefix {
    /// `u64::MAX` for the whole file.
    pub records: u64,
    /// Whether the valid ones are delivered again. The invalid ones are never quarantined again.
    pub is_redelivered: bool,
}

/// The files that earlier runs have read, and that follow a rewritten file of their source. In a
/// full run, their rows would replace those of the rewritten file.
#[derive(Debug, Clone, Default)]
pub struct LaterFiles {
    /// The path of the first rewritten file, without sensitive values.
    pub rewritten: String,
    /// The number of files whose rows the run delivers again.
    pub reread: usize,
    /// The number of files that still exist, but whose rows the run does not deliver again.
    pub skipped: usize,
    /// The path of the last one that no longer exists, without sensitive values.
    pub gone: Option<String>,
}

/// What the merges with `order=` need from a source, if it is a change data feed.
#[derive(Debug, Default)]
pub struct OrderedSinks {
    /// Whether a sink takes the delivered rows of a key for its current state. An appended row must
    /// then come with the older rows of its key that may outrank it.
    pub has_replica: bool,
    /// Set if several source rows compete for a key of a sink. The sink has only the winner, so the
    /// source must reject a delete, and an update that could make another row win.
    pub ranking: Option<RankingFields>,
}

/// The fields of a source that decide which row wins a key of a sink.
#[derive(Debug, Default)]
pub struct RankingFields {
    /// Ordering values, which an update must not decrease.
    pub rising: BTreeSet<String>,
    /// The inputs of keys, of computed ordering values and of conditions that can drop a row, which
    /// an update must not change.
    pub fixed: BTreeSet<String>,
    /// The names of the writers without which a sink would be a replica, for messages.
    pub other_writers: BTreeSet<String>,
}

/// What earlier runs have read.
#[derive(Debug, Default)]
pub struct ReadBefore {
    /// By the view name of the source.
    pub versions: BTreeMap<String, TableVersion>,
    pub on_rewrite: RewritePolicy,
    /// By the view name of the source. A source that is missing here loads all copies.
    pub on_copy: BTreeMap<String, CopyPolicy>,
    /// The view names of the sources whose [`LaterFiles`] matter, each with whether the run may
    /// deliver their rows again.
    pub rereads_later_files: BTreeMap<String, bool>,
    /// Whether the scenario may group or replace rows by `filename=`. It then needs all records of
    /// a file together, so a file that has grown counts as rewritten.
    pub groups_by_file: bool,
    /// Whether all sinks merge, so that a changed row can replace its earlier version.
    pub only_merges: bool,
    /// Whether all sinks also have `delete=`, so that a deleted row can be removed.
    pub applies_deletes: bool,
    /// By the view name of the source.
    pub ordered_sinks: BTreeMap<String, OrderedSinks>,
    /// The number of sinks that already have some of the changes after [`Self::versions`].
    pub sinks_ahead: usize,
    files: Arc<ReadFiles>,
    privacy: SourcePrivacy,
    /// The workspace.
    root: PathBuf,
    /// The files that looked newer than the run that read them, but whose content is unchanged.
    /// Maps their paths to the names of their stamps.
    confirmed: Mutex<HashMap<Arc<str>, String>>,
    /// The [`FileStamp::supersedes`] of each changed file, by path.
    outdated: Mutex<HashMap<Arc<str>, Vec<String>>>,
    /// The files of the batch that the run replaces. A file is removed from here when the run finds
    /// that it still has its rows.
    replaced: Mutex<ReadFiles>,
    /// See [`ReadBefore::old_records`], by source.
    old_records: Mutex<BTreeMap<String, BTreeMap<String, OldPrefix>>>,
    /// The [`FileStamp::arrival`] of the files that this run reads first.
    next_arrival: OnceLock<u64>,
    /// See [`ReadBefore::later_files`].
    later_files: Mutex<BTreeMap<String, LaterFiles>>,
    /// The [`FileStamp::identities`] of each file that this run reads or confirms, by path.
    identities: Mutex<HashMap<Arc<str>, BTreeSet<Fingerprint>>>,
    renames: Mutex<Renames>,
    /// For each file that this run reads, by path and then by the view name of the source.
    copy_checks: Mutex<HashMap<Arc<str>, BTreeMap<String, CopyCheck>>>,
    /// See [`ReadBefore::skipped_files`], by the actual path.
    skipped: Mutex<BTreeMap<Arc<str>, String>>,
    /// See [`ReadBefore::is_feed`].
    feeds: Mutex<BTreeSet<String>>,
}

/// The result of comparing a file with the other files of a source.
#[derive(Debug)]
struct CopyCheck {
    head: StoredHead,
    /// Only applies if the file turns out to have records.
    verdict: CopyVerdict,
}

#[derive(Debug)]
enum CopyVerdict {
    NoCopy,
    /// [`CopyPolicy::Skip`] ignores the file. Has the name of its original, for messages.
    Redundant(String),
    /// The file must not be loaded. Has the problem and its first remedies.
    Rejected(String),
}

/// The stamps that move to other names, because their files were renamed since the last run.
#[derive(Debug, Default)]
struct Renames {
    /// Each with the identities of the sources that have found the file under its new name.
    old_names: BTreeMap<String, BTreeSet<Fingerprint>>,
    /// By their new names.
    stamps: ReadFiles,
    /// The hidden names of the stamps that were at the new paths before, by the new names.
    displaced: BTreeMap<String, Vec<String>>,
}

impl Renames {
    /// Moves the `stamp` of `old` for the source with this `identity`.
    fn add(&mut self, old: &str, new: String, stamp: &FileStamp, identity: Fingerprint) {
        let sources = self.old_names.entry(old.to_owned()).or_default();
        sources.insert(identity);

        // Another source may have moved another stamp of the file. The shorter one is resumed.
        let mut identities = BTreeSet::from([identity]);
        match self.stamps.get(&new) {
            Some(other) if other.digest == stamp.digest => identities.extend(other.identities()),
            Some(other) if other.bytes > stamp.bytes => return,
            _ => {}
        }

        let mut moved = stamp.clone();
        moved.set_identities(identities);
        self.stamps.insert(new, moved);
    }

    /// A source that has not found the file keeps the old stamp, in case the file returns to it.
    fn apply(&self, files: &mut ReadFiles) {
        for (name, moved) in &self.old_names {
            let Some(stamp) = files.get_mut(name) else {
                continue;
            };

            let others = stamp.identities().filter(|it| !moved.contains(it));
            stamp.set_identities(others.collect());
            if stamp.identity.is_none() {
                files.remove(name);
            }
        }

        let mut moved = self.stamps.clone();
        for (name, stamp) in &mut moved {
            let hidden = self.displaced.get(name).into_iter().flatten();
            for displaced in hidden.chain([name]).filter_map(|it| files.remove(it)) {
                stamp.replace(displaced);
            }
        }
        files.extend(moved);
    }

    /// The stamp that has a name after the renames.
    fn get<'a>(&'a self, files: &'a ReadFiles, name: &str) -> Option<&'a FileStamp> {
        let unmoved = || {
            files
                .get(name)
                .filter(|_| !self.old_names.contains_key(name))
        };
        self.stamps.get(name).or_else(unmoved)
    }
}

type NamedStamps<'a> = Vec<(&'a str, &'a FileStamp)>;

type ComparedFile<'a> = (DataFile, FileState<'a>);

/// A listed file, with its [`StoredHead::has_gap`].
type FileWithGap<'a> = (&'a DataFile, &'a Content, bool);

/// How a file relates to what earlier runs have read.
enum FileState<'a> {
    New,
    Unchanged,
    Changed(&'a FileStamp),
}

/// Which records of a listed file are new.
enum Content {
    New,
    /// All of them, in place of those that an earlier run has read.
    Rewritten,
    /// Those after the first `records`. See [`StoredHead::has_gap`].
    Grown {
        records: u64,
        has_gap: bool,
    },
    /// None of them, but the file is read so that the checkpoint stores its current state.
    Skipped,
    Old,
}

impl Content {
    /// The [`StoredHead::has_gap`] of a changed file.
    fn has_gap(&self) -> bool {
        matches!(self, Self::Skipped | Self::Grown { has_gap: true, .. })
    }
}

impl ReadBefore {
    pub fn new(files: ReadFiles, replaced: ReadFiles, privacy: SourcePrivacy, root: &Path) -> Self {
        Self {
            files: Arc::new(files),
            privacy,
            root: root.to_owned(),
            replaced: Mutex::new(replaced),
            ..Self::default()
        }
    }

    /// Whether a name in [`ReadFiles`] is a hash, because the path has a sensitive value.
    pub fn is_hidden(name: &str) -> bool {
        name.starts_with(HIDDEN_PREFIX)
    }

    /// Whether a file of the replaced batch has lost rows since.
    pub fn has_lost_rows(&self, name: &str) -> bool {
        // A hidden name changes with the content.
        !name.starts_with(HIDDEN_PREFIX) && lock(&self.replaced).contains_key(name)
    }

    /// The newest version of a Delta source that a run has read, and when this run ended.
    pub fn version(&self, source: &str) -> Option<(u64, SystemTime)> {
        let read = self.versions.get(source)?;
        Some((read.version, time(read.at)))
    }

    /// Whether a source is a change data feed, and so provides what its [`OrderedSinks`] need. Call
    /// it after the source was opened.
    pub fn is_feed(&self, source: &str) -> bool {
        lock(&self.feeds).contains(source)
    }

    /// Sets [`ReadBefore::is_feed`].
    pub fn set_feed(&self, source: &str, is_feed: bool) {
        let mut feeds = lock(&self.feeds);
        if is_feed {
            feeds.insert(source.to_owned());
        } else {
            feeds.remove(source);
        }
    }

    /// Whether the `files` that are new or changed are still as they were listed. The others keep
    /// their stamps, so the next run notices any later change to them.
    pub fn is_listing_current(&self, source: &str, files: &[DataFile]) -> bool {
        files.par_iter().all(|file| {
            let stamp = self.files.get(&*file.name);
            stamp.is_some_and(|stamp| matches_stamp(file, stamp))
                || file.check_unchanged(source).is_ok()
        })
    }

    /// Filters out the files that an earlier run has read in their current state, except for the
    /// [`LaterFiles`] that are read again. Call [`Self::reject_or_skip_copy`] for each file after
    /// reading it.
    ///
    /// # Errors
    /// If a file cannot be read, or [`ReadBefore::on_rewrite`] rejects it.
    pub fn new_files(
        &self,
        spec: &SourceSpec<'_>,
        files: Vec<DataFile>,
        decompress: Decompress<'_>,
    ) -> Result<Vec<DataFile>, StorageError> {
        // Load the rewrites after listing, because an erasure may have just changed one of the
        // files.
        let rewrites = InputRewrites::load(&self.root)?;
        let mut compared = Vec::with_capacity(files.len());
        for file in files {
            let earlier = lock(&self.replaced).get(&*file.name).cloned();
            if let Some(stamp) = earlier
                && still_has(&file, stamp.bytes, &stamp.digest, &rewrites)?
            {
                lock(&self.replaced).remove(&*file.name);
            }

            let state = self.compare(&file, &rewrites)?;
            compared.push((file, state));
        }

        self.follow_renames(spec, &mut compared, &rewrites)?;

        let mut listed = Vec::with_capacity(compared.len());
        for (file, state) in compared {
            let content = match state {
                FileState::Unchanged => Content::Old,
                FileState::Changed(stamp) => self.classify_change(spec, &file, stamp)?,
                FileState::New => Content::New,
            };
            listed.push((file, content));
        }

        let copies = self.detect_copies(spec, &listed, decompress)?;
        for (file, content) in &mut listed {
            if copies.contains(&file.name) {
                *content = Content::Skipped;
            }
        }

        let first_reread = self.plan_later_files(spec, &listed);
        let mut old_records = BTreeMap::new();
        let mut selected = Vec::new();
        for (index, (file, content)) in listed.into_iter().enumerate() {
            let is_redelivered = first_reread.is_some_and(|first| index >= first);
            let records = match content {
                Content::New | Content::Rewritten => None,
                Content::Grown { records, .. } => Some(records),
                Content::Skipped => Some(u64::MAX),
                Content::Old if is_redelivered => Some(u64::MAX),
                Content::Old => {
                    if lock(&self.confirmed).contains_key(&file.name) {
                        self.record_identity(spec, &file);
                    }
                    continue;
                }
            };

            self.record_identity(spec, &file);
            if let Some(records) = records {
                let prefix = OldPrefix {
                    records,
                    is_redelivered,
                };
                old_records.insert(file.name.to_string(), prefix);
            }
            selected.push(file);
        }

        lock(&self.old_records)
            .entry(spec.name.to_owned())
            .or_default()
            .extend(old_records);
        Ok(selected)
    }

    fn record_identity(&self, spec: &SourceSpec<'_>, file: &DataFile) {
        if let Some(identity) = identity(spec, file) {
            let mut identities = lock(&self.identities);
            let of_file = identities.entry(Arc::clone(&file.name)).or_default();
            of_file.insert(identity);
        }
    }

    fn identities_of(&self, path: &str) -> BTreeSet<Fingerprint> {
        let identities = lock(&self.identities);
        identities.get(path).cloned().unwrap_or_default()
    }

    /// By the view name of each source in [`Self::rereads_later_files`] that has a rewritten file.
    /// Call it after the sources were opened.
    pub fn later_files(&self) -> BTreeMap<String, LaterFiles> {
        lock(&self.later_files).clone()
    }

    /// Records the [`LaterFiles`] of a source, and returns the index from which the `listed` files
    /// are read again.
    fn plan_later_files(
        &self,
        spec: &SourceSpec<'_>,
        listed: &[(DataFile, Content)],
    ) -> Option<usize> {
        let is_repeatable = *self.rereads_later_files.get(spec.name)?;
        let first = listed
            .iter()
            .position(|(_, content)| matches!(content, Content::Rewritten))?;
        let (rewritten, _) = listed.get(first)?;

        // A reread applies files in path order, which must not reverse the order of their arrival.
        let arrival = |(file, _): &(DataFile, Content)| self.arrival(&file.name);
        let may_reread = is_repeatable && listed.iter().skip(first).map(arrival).is_sorted();

        // A file before one that is gone would replace the newer rows of that one.
        let gone = self
            .last_gone_file(spec, listed)
            .filter(|gone| read_order(gone, &rewritten.name).is_gt());
        let first_reread = gone.map_or(first, |gone| {
            listed.partition_point(|(file, _)| read_order(&file.name, gone).is_lt())
        });

        let shown = |path: &str| self.privacy.shown_path(spec.name, path).into_owned();
        let mut later = LaterFiles {
            rewritten: shown(&rewritten.name),
            gone: gone.map(shown),
            ..LaterFiles::default()
        };
        let mut oldest_rewritten = u64::MAX;
        for (index, (file, content)) in listed.iter().enumerate().skip(first) {
            let arrival = self.arrival(&file.name);
            match content {
                Content::New => {}
                Content::Rewritten => oldest_rewritten = oldest_rewritten.min(arrival),
                // Each rewritten file before this one has already replaced its rows once.
                _ if arrival < oldest_rewritten => {}
                _ if may_reread && index >= first_reread => later.reread += 1,
                _ => later.skipped += 1,
            }
        }

        lock(&self.later_files).insert(spec.name.to_owned(), later);
        may_reread.then_some(first_reread)
    }

    /// The last file with records that an earlier run has read from a source, and that is not
    /// `listed` under any name. Files with a [`hidden_name`] cannot be found.
    fn last_gone_file(
        &self,
        spec: &SourceSpec<'_>,
        listed: &[(DataFile, Content)],
    ) -> Option<&str> {
        let names: BTreeSet<&str> = listed.iter().map(|(file, _)| &*file.name).collect();
        let renames = lock(&self.renames);

        // The checkpoint also has the files of other sources.
        let is_of_source = source_matcher(spec);

        self.files
            .iter()
            .filter(|(name, stamp)| stamp.records > 0 && !renames.old_names.contains_key(*name))
            .map(|(name, _)| name.as_str())
            .filter(|name| !names.contains(name) && !Self::is_hidden(name))
            .filter(|name| is_of_source(name))
            .max_by(|left, right| read_order(left, right))
    }

    /// The paths that [`RewritePolicy::Skip`] has applied to, without sensitive values. Call it after
    /// the sources were opened.
    pub fn skipped_files(&self) -> Vec<String> {
        lock(&self.skipped).values().cloned().collect()
    }

    /// Whether a file was renamed since the last run. Call it after the sources were opened.
    pub fn has_renames(&self) -> bool {
        !lock(&self.renames).stamps.is_empty()
    }

    /// The stamp of a file that this run has read. `now` is its start, in milliseconds since 1970.
    pub fn stamp(&self, file: &FileRecord, now: u64) -> FileStamp {
        let outdated = lock(&self.outdated).get(file.path.as_str()).cloned();
        let mut stamp = FileStamp {
            bytes: file.bytes,
            digest: file.digest.clone(),
            records: file.rows,
            at: now,
            arrival: self.arrival(&file.path),
            identity: None,
            other_identities: Vec::new(),
            heads: Vec::new(),
            replaced_heads: BTreeSet::new(),
            supersedes: outdated.unwrap_or_default(),
        };

        // The sources that have read the same content before need not have read it in this run.
        let renames = lock(&self.renames);
        let earlier = renames.get(&self.files, &self.name(file));
        let earlier = earlier.filter(|earlier| earlier.digest == file.digest);

        let mut identities = self.identities_of(&file.path);
        identities.extend(earlier.into_iter().flat_map(FileStamp::identities));
        stamp.set_identities(identities);

        let checks = lock(&self.copy_checks);
        let checks = checks.get(file.path.as_str());
        let is_checked = |source| checks.is_some_and(|checks| checks.contains_key(source));
        let kept = earlier.into_iter().flat_map(|earlier| &earlier.heads);
        let kept = kept.filter(|head| !is_checked(&head.source));
        let checked = checks.into_iter().flat_map(BTreeMap::values);
        stamp.heads = kept.chain(checked.map(|it| &it.head)).cloned().collect();

        // No other file can be the start of a single record.
        if file.rows < 2 || self.privacy.has_any_sensitive() {
            stamp.forget_first_record();
        }
        stamp
    }

    /// The [`FileStamp::arrival`] of a listed file. One with a [`hidden_name`] counts as new.
    fn arrival(&self, path: &str) -> u64 {
        let renames = lock(&self.renames);
        let known = renames.get(&self.files, path).map(|stamp| stamp.arrival);
        let next = || {
            let arrivals = self.files.values().map(|stamp| stamp.arrival);
            arrivals.max().map_or(0, |last| last.saturating_add(1))
        };

        known.unwrap_or_else(|| *self.next_arrival.get_or_init(next))
    }

    /// Handles a file that this run has read, if it is a copy that [`Self::on_copy`] does not allow.
    /// That cannot be done earlier, because files without records are often identical.
    ///
    /// # Errors
    /// If [`Self::on_rewrite`] rejects rows that may have been read before. Otherwise, the file is
    /// added to the [`Self::skipped_files`].
    pub fn reject_or_skip_copy(&self, file: &FileRecord) -> Result<(), StorageError> {
        let checks = lock(&self.copy_checks);
        let check = checks
            .get(file.path.as_str())
            .and_then(|it| it.get(&file.name));
        let verdict = check.filter(|_| file.rows > 0).map(|it| &it.verdict);
        let Some(CopyVerdict::Rejected(problem)) = verdict else {
            return Ok(());
        };

        let RewritePolicy::Reject { scenario } = &self.on_rewrite else {
            self.skip(&file.name, &file.path);
            return Ok(());
        };
        Err(StorageError::External {
            code: FILE_COPIED.id,
            category: ErrorCategory::Data,
            message: format!(
                "source `{}`: {problem}. If its rows are new, add `copies=load`. To never load the \
                 current content of each file that has this error, run \
                 `runi run {scenario} --accept-gaps`, which also accepts any other gap of that run",
                file.name
            ),
        })
    }

    /// Names a file of this run and its original, if [`CopyPolicy::Skip`] has dropped its records.
    pub fn describe_skipped_copy(&self, file: &FileRecord) -> Option<String> {
        let checks = lock(&self.copy_checks);
        let check = checks.get(file.path.as_str())?.get(&file.name)?;
        let CopyVerdict::Redundant(original) = &check.verdict else {
            return None;
        };

        let path = self.privacy.shown_path(&file.name, &file.path);
        (file.rows > 0).then(|| format!("`{path}`, a copy of {original}"))
    }

    fn skip(&self, source: &str, path: &str) {
        let shown = self.privacy.shown_path(source, path).into_owned();
        lock(&self.skipped).insert(path.into(), shown);
    }

    /// The records that are not new in the files of this run, by path. Call it after the source was
    /// opened.
    pub fn old_records(&self, source: &str) -> BTreeMap<String, OldPrefix> {
        let old_records = lock(&self.old_records);
        old_records.get(source).cloned().unwrap_or_default()
    }

    /// The files read so far, under their current names. Confirmed ones are restamped to `now`, so
    /// that later runs need not compare their content again.
    pub fn confirmed_at(&self, now: u64) -> Arc<ReadFiles> {
        // Most runs change none of the stamps, and need no copy of them.
        let mut files = Arc::clone(&self.files);
        if self.has_renames() {
            lock(&self.renames).apply(Arc::make_mut(&mut files));
        }

        for (path, name) in lock(&self.confirmed).iter() {
            if let Some(stamp) = Arc::make_mut(&mut files).get_mut(name) {
                stamp.at = now;
                stamp.set_identities(self.identities_of(path));
            }
        }

        // A label may have been added since the files were read.
        if self.privacy.has_any_sensitive() {
            let stamps = Arc::make_mut(&mut files).values_mut();
            stamps.for_each(FileStamp::forget_first_record);
        }
        files
    }

    /// The name of a file in [`ReadFiles`]: its path, unless that has a sensitive value, as in
    /// `name=Ann/part-0.parquet`.
    pub fn name(&self, file: &FileRecord) -> String {
        self.stored_name(&file.name, &file.path, &file.digest)
    }

    fn stored_name(&self, source: &str, path: &str, digest: &str) -> String {
        if self.privacy.shown_path(source, path) == path {
            path.to_owned()
        } else {
            hidden_name(path, digest)
        }
    }

    /// Corrects the states of the `files` that an earlier run has read under another name, and of
    /// those that have taken their names, as after a log rotation.
    fn follow_renames<'a>(
        &'a self,
        spec: &SourceSpec<'_>,
        files: &mut [ComparedFile<'a>],
        rewrites: &InputRewrites,
    ) -> Result<(), StorageError> {
        let mut states = HashMap::new();
        let mut successors = HashSet::new();

        // Renaming a directory renames all of its files, so each lookup has to be cheap.
        let listed = || files.iter().map(|(file, _)| file);
        let by_path = LazyCell::new(|| {
            HashMap::<&str, &DataFile>::from_iter(listed().map(|file| (&*file.name, file)))
        });
        let named = |name: &str, stamp: &FileStamp| {
            if Self::is_hidden(name) {
                listed().find(|file| is_name_of(name, stamp, &file.name))
            } else {
                by_path.get(name).copied()
            }
        };

        for (identity, ((file, state), mut stamps)) in self.stamps_by_identity(spec, files) {
            // The other links to a file keep their stamps.
            stamps.retain(|(name, stamp)| {
                is_name_of(name, stamp, &file.name)
                    || named(name, stamp).is_none_or(|other| other.identity() != file.identity())
            });
            let newest = stamps.last().copied();
            let Some((name, stamp)) = newest.filter(|(name, it)| !is_name_of(name, it, &file.name))
            else {
                continue;
            };

            // The rows of a file that reuses a name could replace those of the renamed one.
            let successor = named(name, stamp);
            let is_name_reused = successor.is_some() || !matches!(state, FileState::New);
            if is_name_reused && self.is_grouped_by_name(spec) {
                continue;
            }

            self.move_stamps(spec, file, stamps, identity);

            let state = if has_content(file, stamp, rewrites)? {
                FileState::Unchanged
            } else {
                FileState::Changed(stamp)
            };
            states.insert(Arc::clone(&file.name), state);
            successors.extend(successor.map(|other| Arc::clone(&other.name)));
        }

        for (file, state) in files {
            if let Some(corrected) = states.remove(&file.name) {
                *state = corrected;
            } else if successors.contains(&file.name) {
                *state = FileState::New;
            }
        }
        Ok(())
    }

    /// Gives a renamed `file` the `stamps` that it had under other names.
    fn move_stamps(
        &self,
        spec: &SourceSpec<'_>,
        file: &DataFile,
        stamps: NamedStamps<'_>,
        identity: Fingerprint,
    ) {
        let mut renames = lock(&self.renames);
        let mut outdated = lock(&self.outdated);
        let outdated = outdated.entry(Arc::clone(&file.name)).or_default();
        let mut displaced = std::mem::take(outdated);

        for (name, stamp) in stamps {
            let new_name = self.stored_name(spec.name, &file.name, &stamp.digest);
            if Self::is_hidden(&new_name) {
                outdated.push(new_name.clone());
            }
            let of_name = renames.displaced.entry(new_name.clone()).or_default();
            of_name.append(&mut displaced);
            renames.add(name, new_name, stamp, identity);
        }
    }

    /// The stamps that have the identity of a new, changed or touched file, with the newest last.
    ///
    /// The same content is not enough, because a producer may send it again as a new file.
    fn stamps_by_identity<'a, 'f>(
        &'a self,
        spec: &SourceSpec<'_>,
        files: &'f [ComparedFile<'a>],
    ) -> BTreeMap<Fingerprint, (&'f ComparedFile<'a>, NamedStamps<'a>)> {
        let confirmed = lock(&self.confirmed);
        let touched = files.iter().filter(|it| confirmed.contains_key(&it.0.name));
        let changed = files
            .iter()
            .filter(|(_, state)| !matches!(state, FileState::Unchanged));
        let mut found: BTreeMap<Fingerprint, (&ComparedFile<'_>, Vec<_>)> = touched
            .chain(changed)
            .filter_map(|entry| Some((identity(spec, &entry.0)?, (entry, Vec::new()))))
            .collect();

        for (name, stamp) in self.files.iter() {
            for identity in stamp.identities() {
                if let Some((_, stamps)) = found.get_mut(&identity) {
                    stamps.push((name.as_str(), stamp));
                }
            }
        }

        for ((file, _), stamps) in found.values_mut() {
            stamps.sort_by_key(|(name, it)| (it.at, it.bytes, is_name_of(name, it, &file.name)));
        }
        found
    }

    /// Looks for both forms of the file's name, because labels may have changed since it was read.
    fn compare(
        &self,
        file: &DataFile,
        rewrites: &InputRewrites,
    ) -> Result<FileState<'_>, StorageError> {
        let by_path = self.files.get(&*file.name);
        if let Some(stamp) = by_path
            && self.is_unchanged(file, stamp, rewrites)?
        {
            return Ok(FileState::Unchanged);
        }

        let mut hidden = self
            .files
            .range(HIDDEN_PREFIX.to_owned()..)
            .take_while(|(name, _)| name.starts_with(HIDDEN_PREFIX))
            .peekable();
        if hidden.peek().is_none() {
            return Ok(by_path.map_or(FileState::New, FileState::Changed));
        }

        for content in rewrites.history(&content_digest(file)?) {
            let name = hidden_name(&file.name, content);
            if let Some(stamp) = self.files.get(&name) {
                if !is_older(file, stamp) {
                    self.confirm(file, name, stamp);
                }
                return Ok(FileState::Unchanged);
            }
        }

        let outdated: Vec<_> = hidden
            .filter(|(name, stamp)| **name == hidden_name(&file.name, &stamp.digest))
            .collect();
        if !outdated.is_empty() {
            let names = outdated.iter().map(|(name, _)| (*name).clone()).collect();
            lock(&self.outdated).insert(Arc::clone(&file.name), names);
        }

        let stamps = outdated.into_iter().map(|(_, stamp)| stamp).chain(by_path);
        let latest = stamps.max_by_key(|stamp| stamp.at);
        Ok(latest.map_or(FileState::New, FileState::Changed))
    }

    /// Only files with a newer timestamp are hashed.
    fn is_unchanged(
        &self,
        file: &DataFile,
        stamp: &FileStamp,
        rewrites: &InputRewrites,
    ) -> Result<bool, StorageError> {
        if matches_stamp(file, stamp) {
            return Ok(true);
        }

        let is_same = has_content(file, stamp, rewrites)?;
        if is_same {
            self.confirm(file, file.name.to_string(), stamp);
        }
        Ok(is_same)
    }

    /// Records that a file looks newer than its `stamp`, but has the same content.
    fn confirm(&self, file: &DataFile, name: String, stamp: &FileStamp) {
        if stamp.bytes == file.bytes {
            lock(&self.confirmed).insert(Arc::clone(&file.name), name);
        }
    }

    /// Returns the paths of the `files` that repeat the records of another file. None of their rows
    /// are delivered.
    fn detect_copies(
        &self,
        spec: &SourceSpec<'_>,
        files: &[(DataFile, Content)],
        decompress: Decompress<'_>,
    ) -> Result<HashSet<Arc<str>>, StorageError> {
        let policy = self.on_copy.get(spec.name).copied();
        let Some(policy) = policy.filter(|policy| *policy != CopyPolicy::Load) else {
            return Ok(HashSet::new());
        };

        let changed = files.iter().filter(|(_, it)| !matches!(it, Content::Old));
        let changed = changed.map(|(file, content)| (file, content, content.has_gap()));
        let mut candidates = read_candidates(spec, changed.collect(), decompress)?;
        let changed_count = candidates.len();

        // Only the bytes of an original can show that it contains an outdated copy.
        let originals = self.possible_originals(spec, files, &candidates);
        candidates.extend(read_candidates(spec, originals, decompress)?);
        let copies = find_copies(spec, &candidates, self.delivered_contents(spec), decompress)?;

        // After a rotation, the path of an original has other content, which would hide its copies.
        for original in candidates.iter().skip(changed_count) {
            original.file.check_unchanged(spec.name)?;
        }

        let skips = policy == CopyPolicy::Skip;
        for CandidateFile {
            file,
            head,
            has_gap,
            ..
        } in candidates.iter().take(changed_count)
        {
            let original = copies.get(&*file.name).copied();
            let verdict = original.map_or(CopyVerdict::NoCopy, |original| {
                self.judge_copy(spec, file, original, policy)
            });

            // The same content can be compressed to other bytes, which only matters for skipping.
            let mut digest = None;
            if skips && original.is_none() && file.compression != Compression::None {
                digest = Some(FileContent::read(spec, file, decompress)?.digest);
            }

            let head = StoredHead {
                source: spec.name.to_owned(),
                fingerprint: original.is_none().then_some(head.complete),
                first_record: head.first_record,
                digest,
                has_gap: *has_gap || original.is_some_and(|it| !it.contains_copy),
            };
            self.record_copy_check(file, CopyCheck { head, verdict });
        }
        Ok(copies.into_keys().map(Arc::from).collect())
    }

    /// The unchanged `files` that may start with the content of an unread one of the `changed` files.
    fn possible_originals<'f>(
        &self,
        spec: &SourceSpec<'_>,
        files: &'f [(DataFile, Content)],
        changed: &[CandidateFile<'_>],
    ) -> Vec<FileWithGap<'f>> {
        let unread = changed.iter().filter(|it| it.is_unread);
        let keys: HashSet<_> = unread.flat_map(|it| it.head.search_keys()).collect();
        let matching_key = |head: &StoredHead| {
            let mut stored = head.fingerprint.into_iter().chain(head.first_record);
            stored.find(|key| keys.contains(key))
        };

        // Scanning the checkpoint is much cheaper than looking up each listed file.
        let mut all_heads = self.files.values().flat_map(|stamp| &stamp.heads);
        if all_heads.all(|head| matching_key(head).is_none()) {
            return Vec::new();
        }

        let renames = lock(&self.renames);
        let mut matches: BTreeMap<Fingerprint, Vec<_>> = BTreeMap::new();
        for (file, content) in files.iter().filter(|(_, it)| matches!(it, Content::Old)) {
            if let Some(stamp) = renames.get(&self.files, &file.name)
                && let Some(head) = self.stored_head(spec, stamp)
                && let Some(key) = matching_key(head)
            {
                let original = (file, content, head.has_gap);
                matches.entry(key).or_default().push((stamp.at, original));
            }
        }

        let mut originals = Vec::new();
        for mut of_key in matches.into_values() {
            of_key.sort_by_key(|(at, _)| *at);
            let newest = of_key.into_iter().rev().take(MAX_ORIGINALS);
            originals.extend(newest.map(|(_, original)| original));
        }
        originals
    }

    fn record_copy_check(&self, file: &DataFile, check: CopyCheck) {
        let mut checks = lock(&self.copy_checks);
        let of_file = checks.entry(Arc::clone(&file.name)).or_default();
        of_file.insert(check.head.source.clone(), check);
    }

    /// The head that a source has stored for a file, possibly under an earlier view name.
    fn stored_head<'a>(
        &self,
        spec: &SourceSpec<'_>,
        stamp: &'a FileStamp,
    ) -> Option<&'a StoredHead> {
        let heads = || stamp.heads.iter();
        heads()
            .find(|head| head.source == spec.name)
            .or_else(|| heads().find(|head| !self.on_copy.contains_key(&head.source)))
    }

    /// The contents that a source has delivered, including those of the files that are gone.
    fn delivered_contents<'a>(
        &'a self,
        spec: &'a SourceSpec<'_>,
    ) -> impl Iterator<Item = DeliveredContent<'a>> {
        let contents = self.files.iter().flat_map(|(name, stamp)| {
            let delivered = stamp.delivered(name);
            delivered.map(move |(source, content)| (name, source, content))
        });

        let is_of_source = source_matcher(spec);
        contents.filter_map(move |(name, source, content)| {
            if source == spec.name {
                return Some(content);
            }

            // An unknown view name may be an earlier one of this source. Unless the path confirms
            // this, a copy is rejected, but never skipped.
            let is_unknown = !self.on_copy.contains_key(source);
            is_unknown.then(|| DeliveredContent {
                digest: content.digest.filter(|_| is_of_source(name)),
                ..content
            })
        })
    }

    fn judge_copy(
        &self,
        spec: &SourceSpec<'_>,
        file: &DataFile,
        original: Original<'_>,
        policy: CopyPolicy,
    ) -> CopyVerdict {
        let path = self.privacy.shown_path(spec.name, &file.name);
        let name = match original.name.filter(|name| *name != &*file.name) {
            Some(name) => format!("`{}`", self.privacy.shown_path(spec.name, name)),
            None => "an earlier file".to_owned(),
        };
        if policy == CopyPolicy::Skip && original.contains_copy {
            return CopyVerdict::Redundant(name);
        }

        let (relation, remedy) = if original.contains_copy {
            (
                "repeats the content of",
                "To ignore such files, add `copies=skip` to the source",
            )
        } else {
            (
                "starts with the same records as",
                "If it is a copy, move it away or remove the repeated records",
            )
        };
        CopyVerdict::Rejected(format!(
            "`{path}` {relation} {name}, so rows would be appended twice. {remedy}"
        ))
    }

    /// See [`Self::groups_by_file`].
    fn is_grouped_by_name(&self, spec: &SourceSpec<'_>) -> bool {
        self.groups_by_file && spec.location.shape.filename.is_some()
    }

    /// Decides which records of a changed file are new.
    fn classify_change(
        &self,
        spec: &SourceSpec<'_>,
        file: &DataFile,
        stamp: &FileStamp,
    ) -> Result<Content, StorageError> {
        let head = self.stored_head(spec, stamp);
        let was_skipped_copy = head.is_some_and(|head| head.fingerprint.is_none());
        let replaced = stamp
            .replaced_heads
            .iter()
            .filter(|it| it.source == spec.name || !self.on_copy.contains_key(&it.source));

        if stamp.records == 0 || was_skipped_copy {
            Ok(Content::New)
        } else if !self.is_grouped_by_name(spec)
            && let Some(records) = resume_position(spec, file, stamp, replaced)?
        {
            let has_gap = head.is_none_or(|head| head.has_gap);
            Ok(Content::Grown { records, has_gap })
        } else {
            // A file that has grown since its listing only looks rewritten.
            file.check_unchanged(spec.name)?;
            self.apply_rewrite_policy(spec, file)
        }
    }

    /// Applies [`Self::on_rewrite`] to a file whose records may have been read before.
    fn apply_rewrite_policy(
        &self,
        spec: &SourceSpec<'_>,
        file: &DataFile,
    ) -> Result<Content, StorageError> {
        match &self.on_rewrite {
            RewritePolicy::Reread => Ok(Content::Rewritten),
            RewritePolicy::Skip => {
                self.skip(spec.name, &file.name);
                Ok(Content::Skipped)
            }
            RewritePolicy::Reject { scenario } => Err(StorageError::External {
                code: FILE_REWRITTEN.id,
                category: ErrorCategory::Data,
                message: format!(
                    "source `{}`: `{}` has changed since its rows were appended, so they could be \
                     added twice; if it was rotated by renaming, give all files rotated since the \
                     last run a name that the source matches; otherwise, restore it and put new \
                     rows in a separate file, replace all rows with those of the current files \
                     with `runi run {scenario} --full-refresh`, or never load the current content \
                     of each file that has this error, or of its new copies, with \
                     `runi run {scenario} --accept-gaps`",
                    spec.name,
                    self.privacy.shown_path(spec.name, &file.name)
                ),
            }),
        }
    }
}

/// Reads the heads of the `files` in parallel, and fails with the error of the first one.
fn read_candidates<'f>(
    spec: &SourceSpec<'_>,
    files: Vec<FileWithGap<'f>>,
    decompress: Decompress<'_>,
) -> Result<Vec<CandidateFile<'f>>, StorageError> {
    let read = |(file, content, has_gap): FileWithGap<'f>| {
        Ok(CandidateFile {
            file,
            head: FileHead::read(spec, file, decompress)?,
            is_unread: matches!(content, Content::New),
            has_gap,
        })
    };
    let results: Vec<_> = files.into_par_iter().map(read).collect();
    results.into_iter().collect()
}

/// Returns a predicate for the paths that a source would list.
fn source_matcher<'a>(spec: &'a SourceSpec<'_>) -> impl Fn(&str) -> bool + use<'a> {
    let pattern = spec.location.path.trim_start_matches("./");
    let glob = is_glob(pattern).then(|| matcher(pattern)).flatten();

    move |path| {
        let path = path.trim_start_matches("./");
        match &glob {
            Some(glob) => glob.is_match(path),
            None => Path::new(path).starts_with(pattern),
        }
    }
}

/// The value for [`FileStamp::identity`].
fn identity(spec: &SourceSpec<'_>, file: &DataFile) -> Option<Fingerprint> {
    Some(Fingerprint::of([&spec.location.path, &file.identity()?]))
}

/// Whether a stamp is stored under `path`, in either form.
fn is_name_of(name: &str, stamp: &FileStamp, path: &str) -> bool {
    name == path || ReadBefore::is_hidden(name) && name == hidden_name(path, &stamp.digest)
}

/// The order in which a source lists its files: objects by key, and local files by path component.
fn read_order(left: &str, right: &str) -> Ordering {
    if left.contains("://") {
        left.cmp(right)
    } else {
        Path::new(left).cmp(Path::new(right))
    }
}

/// Hashes a sensitive path together with the digest of its content, which acts as a salt.
fn hidden_name(path: &str, content: &str) -> String {
    digest(blake3::hash(format!("{path}\0{content}").as_bytes()))
}

/// The number of old records at the start of a file, if it provably continues with whole new ones.
///
/// A file that was truncated and then restored resumes after the longest of its `replaced` contents.
fn resume_position<'a>(
    spec: &SourceSpec<'_>,
    file: &DataFile,
    stamp: &FileStamp,
    replaced: impl Iterator<Item = &'a ReplacedHead>,
) -> Result<Option<u64>, StorageError> {
    let dialect = match &spec.location.format {
        StorageFormat::Csv(dialect) => Some(dialect),
        StorageFormat::FixedWidth(_) => None,
        StorageFormat::Json { .. } if spec.location.shape.root.is_none() => None,
        _ => return Ok(None),
    };
    if file.compression != Compression::None || file.bytes <= stamp.bytes {
        return Ok(None);
    }

    let mut prefixes: Vec<_> = replaced
        .filter(|it| stamp.bytes < it.bytes && it.bytes <= file.bytes)
        .collect();
    prefixes.sort_by_key(|it| it.bytes);

    // One pass hashes all prefixes, because a rotated log can have many replaced contents.
    let read_error = |error| StorageError::io("read", &*file.name)(error);
    let (mut content, mut hasher) = (file.open()?.reader(), blake3::Hasher::new());
    let mut digest_up_to = |bytes: u64| {
        let rest = content.by_ref().take(bytes - hasher.count());
        hasher.update_reader(rest).map_err(read_error)?;
        Ok::<_, StorageError>(digest(hasher.finalize()))
    };
    if digest_up_to(stamp.bytes)? != stamp.digest {
        return Ok(None);
    }

    let (mut bytes, mut records) = (stamp.bytes, stamp.records);
    for prefix in prefixes {
        if prefix.digest == digest_up_to(prefix.bytes)? {
            (bytes, records) = (prefix.bytes, prefix.records);
        }
    }

    let reader = BufReader::new(file.open()?.reader());
    let is_boundary =
        bytes == file.bytes || is_record_boundary(reader, bytes, dialect).map_err(read_error)?;
    Ok(is_boundary.then_some(records))
}

/// Whether `offset` is next to a line break that is not inside of a quoted cell. Otherwise, the
/// record before it was still being written.
fn is_record_boundary(
    text: impl BufRead,
    offset: u64,
    dialect: Option<&CsvDialect>,
) -> io::Result<bool> {
    let quote = dialect.and_then(|dialect| dialect.quote);
    let has_escapes = dialect.is_some_and(|dialect| dialect.backslash_escapes);

    let mut bytes = text.bytes();
    let (mut last, mut is_quoted, mut is_escaped) = (None, false, false);
    for _ in 0..offset {
        last = bytes.next().transpose()?;
        is_quoted ^= !is_escaped && quote.is_some() && last == quote;
        is_escaped = has_escapes && !is_escaped && last == Some(b'\\');
    }

    let next = bytes.next().transpose()?;
    Ok(!is_quoted && (last == Some(b'\n') || matches!(next, Some(b'\r' | b'\n'))))
}

/// Whether a file was last changed before the run that has recorded `stamp`.
fn is_older(file: &DataFile, stamp: &FileStamp) -> bool {
    file.changed_at()
        .is_some_and(|changed| changed < time(stamp.at))
}

/// Whether the metadata of a file proves that it has the content of `stamp`.
fn matches_stamp(file: &DataFile, stamp: &FileStamp) -> bool {
    stamp.bytes == file.bytes && is_older(file, stamp)
}

/// Whether a file has exactly the content of `stamp`, apart from what an erasure has changed.
fn has_content(
    file: &DataFile,
    stamp: &FileStamp,
    rewrites: &InputRewrites,
) -> Result<bool, StorageError> {
    if file.bytes != stamp.bytes && !rewrites.has_changed(&stamp.digest) {
        return Ok(false);
    }

    let current = content_digest(file)?;
    Ok(rewrites.history(&current).any(|it| *it == stamp.digest))
}

/// Whether a file still contains the rows that it had at this size and digest. It may have grown,
/// or been rewritten by an erasure.
pub fn still_has(
    file: &DataFile,
    bytes: u64,
    digest: &str,
    rewrites: &InputRewrites,
) -> Result<bool, StorageError> {
    Ok(prefix_digest(file, bytes)? == digest
        || rewrites
            .history(&content_digest(file)?)
            .any(|content| content == digest))
}

/// The digest of a file.
pub fn content_digest(file: &DataFile) -> Result<String, StorageError> {
    let hash = file.finish_hash();
    match hash.map_err(StorageError::io("read", &*file.name))? {
        Some(hash) => Ok(digest(hash)),
        None => prefix_digest(file, u64::MAX),
    }
}

fn prefix_digest(file: &DataFile, bytes: u64) -> Result<String, StorageError> {
    let mut hasher = blake3::Hasher::new();
    hasher
        .update_reader(file.open()?.reader().take(bytes))
        .map_err(StorageError::io("read", &*file.name))?;
    Ok(digest(hasher.finalize()))
}

fn time(at: u64) -> SystemTime {
    UNIX_EPOCH
        .checked_add(Duration::from_millis(at))
        .unwrap_or(UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_ends_at_a_line_break_outside_of_quotes() {
        for (old, new, expected) in [
            ("1\n", "2\n", true),
            ("1", "\r\n2", true),
            ("1", "2\n", false),
            ("\"a\n", "b\"\n", false),
            ("\"a\nb\"\n", "c\n", true),
        ] {
            let text = format!("{old}{new}");
            let dialect = CsvDialect::default();
            let found = is_record_boundary(text.as_bytes(), old.len() as u64, Some(&dialect));
            assert_eq!(found.unwrap(), expected, "{text:?}");
        }
    }
}
