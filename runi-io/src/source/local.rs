//! The local disk. A path is a file, a directory or a glob pattern. Relative paths must stay inside
//! the workspace.

use super::SourceSpec;
use super::delta_guard::{DELTA_LOG, reject_delta_files, reject_metadata_files};
use super::file::{Blob, DataFile, ReadAt};
use crate::connector::STATE_DIRECTORY;
use crate::error::StorageError;
use crate::path::{exists, is_directory, stat};
use rayon::prelude::*;
use runi_model::diagnostics;
use runi_model::glob::{is_glob, matcher, may_match_below};
use runi_model::ir::Compression;
use runi_model::lock;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{File, FileType, Metadata};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, SystemTime};

/// A local file, with the metadata needed to detect later changes.
#[derive(Debug)]
struct LocalFile {
    path: PathBuf,
    version: FileVersion,
    changed_at: Option<SystemTime>,
    /// `None` if the file system does not record it.
    created: Option<SystemTime>,
    /// Shared by all readers, because a wide Parquet file has one for each column.
    handle: Mutex<Weak<File>>,
}

/// Differs after every change of a file.
#[derive(Debug, PartialEq, Eq)]
struct FileVersion {
    bytes: u64,
    /// `None` if the system does not support it.
    modified: Option<SystemTime>,
    /// The device, the inode and the time of its last change. A copy can have the size and the
    /// modification time of another file.
    #[cfg(unix)]
    inode: (u64, u64, i64, i64),
}

impl FileVersion {
    fn new(metadata: &Metadata) -> Self {
        #[cfg(unix)]
        use std::os::unix::fs::MetadataExt;
        Self {
            bytes: metadata.len(),
            modified: metadata.modified().ok(),
            #[cfg(unix)]
            inode: (
                metadata.dev(),
                metadata.ino(),
                metadata.ctime(),
                metadata.ctime_nsec(),
            ),
        }
    }

    /// The inode, and the time of its last change since the Unix epoch.
    #[cfg(unix)]
    fn last_change(&self) -> Option<(u64, Duration)> {
        let (_, inode, seconds, nanoseconds) = self.inode;
        let time = Duration::new(seconds.try_into().ok()?, nanoseconds.try_into().ok()?);
        Some((inode, time))
    }

    #[cfg(not(unix))]
    fn last_change(&self) -> Option<(u64, Duration)> {
        let time = self.modified?.duration_since(SystemTime::UNIX_EPOCH).ok()?;
        Some((0, time))
    }
}

/// The longest step of a kernel's clock for files, with a margin.
const FINE_GRANULARITY: Duration = Duration::from_millis(20);
/// The step of file systems that store no fractions of seconds. FAT has the longest one.
const COARSE_GRANULARITY: Duration = Duration::from_secs(2);

impl Blob for LocalFile {
    fn open(&self) -> io::Result<Arc<dyn ReadAt>> {
        let mut handle = lock(&self.handle);
        let file = match handle.upgrade() {
            Some(file) => file,
            None => Arc::new(File::open(&self.path)?),
        };
        *handle = Arc::downgrade(&file);
        Ok(file)
    }

    fn is_unchanged(&self) -> bool {
        self.path
            .metadata()
            .is_ok_and(|now| FileVersion::new(&now) == self.version)
    }

    fn changed_at(&self) -> Option<SystemTime> {
        self.changed_at
    }

    fn version(&self) -> Option<String> {
        // The device is left out, because its number can change with each mount.
        let (inode, changed) = self.version.last_change()?;
        let modified = self.version.modified?;
        let modified = modified.duration_since(SystemTime::UNIX_EPOCH);
        Some(format!(
            "{} {inode} {} {}",
            self.version.bytes,
            changed.as_nanos(),
            modified.unwrap_or_default().as_nanos()
        ))
    }

    fn shared_version(&self) -> Option<String> {
        // No copy can preserve this time. Some network file systems number inodes per client.
        let (_, changed) = self.version.last_change()?;
        Some(changed.as_nanos().to_string())
    }

    fn identity(&self) -> Option<String> {
        // An inode alone is reused after its file was deleted.
        let (inode, _) = self.version.last_change()?;
        // Some network file systems report the epoch instead of no birth time.
        let created = self.created.filter(|time| *time > SystemTime::UNIX_EPOCH);
        let time = created.or(self.version.modified)?;
        let time = time.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_nanos();
        if created.is_some() {
            return Some(format!("{inode} {time}"));
        }

        // Files from an archive often share a modification time.
        Some(format!("{inode} {time} {}", self.version.bytes))
    }

    fn racy_for(&self) -> Duration {
        let Some((_, changed)) = self.version.last_change() else {
            return Duration::ZERO;
        };

        let granularity = match changed.subsec_nanos() {
            0 => COARSE_GRANULARITY,
            _ => FINE_GRANULARITY,
        };
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        granularity.saturating_sub(now.saturating_sub(changed))
    }

    fn modified_at(&self) -> Option<chrono::DateTime<chrono::Utc>> {
        let seconds = self
            .version
            .modified?
            .duration_since(SystemTime::UNIX_EPOCH)
            .ok()?
            .as_secs();
        chrono::DateTime::from_timestamp(seconds.try_into().ok()?, 0)
    }
}

/// When a file was last written, moved or linked. A copy can have the modification time of another
/// file.
fn changed_at(file: &Metadata, link: &Metadata) -> Option<SystemTime> {
    #[cfg(unix)]
    let changes = {
        use std::os::unix::fs::MetadataExt;
        [file, link].map(|found| {
            SystemTime::UNIX_EPOCH
                .checked_add(Duration::from_secs(u64::try_from(found.ctime()).ok()? + 1))
        })
    };
    #[cfg(not(unix))]
    let changes: [Option<SystemTime>; 0] = [];
    changes
        .into_iter()
        .flatten()
        .chain([file.modified().ok()?, link.modified().ok()?])
        .max()
}

impl ReadAt for File {
    #[cfg(unix)]
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        std::os::unix::fs::FileExt::read_at(self, buffer, offset)
    }

    #[cfg(windows)]
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        std::os::windows::fs::FileExt::seek_read(self, buffer, offset)
    }
}

impl DataFile {
    /// Describes the current state of a local file. Messages show its whole path.
    pub fn at(path: &Path, compression: Compression) -> Result<Self, StorageError> {
        Self::local(
            path.to_owned(),
            path.to_string_lossy().into_owned(),
            compression,
        )
    }

    /// Like [`Self::at`], but messages show `name`.
    pub(crate) fn local(
        path: PathBuf,
        name: String,
        compression: Compression,
    ) -> Result<Self, StorageError> {
        let both = path
            .metadata()
            .and_then(|file| Ok((file, path.symlink_metadata()?)));
        let (file, link) = both.map_err(StorageError::io("read", &path))?;
        Ok(Self::of(path, name, compression, &file, &link))
    }

    /// `link` is the same as `file`, unless the path is a link.
    fn of(
        path: PathBuf,
        name: String,
        compression: Compression,
        file: &Metadata,
        link: &Metadata,
    ) -> Self {
        Self::new(
            name,
            file.len(),
            compression,
            Arc::new(LocalFile {
                handle: Mutex::default(),
                path,
                version: FileVersion::new(file),
                changed_at: changed_at(file, link),
                created: file.created().ok(),
            }),
        )
    }
}

/// A file of a source, as far as its directory describes it.
#[derive(Debug)]
pub struct ListedPath {
    pub path: PathBuf,
    pub is_link: bool,
}

/// Finds the files of a source, sorted by path. Unlike [`list_files`], it makes no system call for
/// each file, and does not check where links lead.
///
/// # Errors
/// When there is no file, the path leaves the workspace, the glob pattern is invalid, a directory
/// cannot be read, or a symbolic link may hide files.
pub fn list_paths(spec: &SourceSpec<'_>) -> Result<Vec<ListedPath>, StorageError> {
    let pattern = spec.location.path.as_str();
    let full = resolve(spec)?;

    let mut files = Vec::new();
    let kind = stat(&full)?.map(|found| found.file_type());
    if kind.is_some_and(|kind| kind.is_dir()) {
        files = list_directory(spec, &full, "**", false)?;
        // Skip empty completion markers, such as `20260105_DONE`.
        files.retain(|ListedPath { path, .. }| {
            path.extension().is_some() || !path.metadata().is_ok_and(|found| found.len() == 0)
        });
        files = spec.files_of_directory(files, |file| file.path.to_string_lossy())?;
        reject_delta_table(spec, &full, &files)?;
    } else if kind.is_some_and(|kind| kind.is_file()) {
        files.push(ListedPath {
            is_link: full.is_symlink(),
            path: full.clone(),
        });
    } else if kind.is_some() {
        return Err(special_file(spec, pattern));
    } else if is_glob(pattern) {
        files = glob(spec)?;
    }

    if files.is_empty() {
        for ancestor in full.ancestors().filter(|path| path.is_symlink()) {
            reject_dangling_link(spec, ancestor)?;
        }
        return Err(no_input(spec));
    }
    reject_metadata_files(spec, files.iter().map(|file| file.path.as_path()))?;
    Ok(files)
}

/// Finds the files of a source with their versions, sorted by path.
///
/// # Errors
/// As [`list_paths`]. Also when a matching path is not a regular file, or is a link that leads
/// out of the workspace or to the metadata of a dataset.
pub fn list_files(spec: &SourceSpec<'_>) -> Result<Vec<DataFile>, StorageError> {
    let files = list_paths(spec)?;

    // Check each directory once instead of each regular file: resolving 100,000 paths would take
    // seconds.
    let mut directories: Vec<&Path> = files.iter().filter_map(|it| it.path.parent()).collect();
    directories.dedup();
    let rejected: BTreeSet<&Path> = directories
        .into_iter()
        .filter(|directory| check_target(spec, directory).is_err())
        .collect();

    let describe = |ListedPath { path, .. }: &ListedPath| {
        let is_allowed = path.parent().is_some_and(|it| !rejected.contains(it));
        match path.symlink_metadata() {
            Ok(found) if found.is_file() && is_allowed => Ok(DataFile::of(
                path.clone(),
                display_path(spec.root, path),
                spec.compression(),
                &found,
                &found,
            )),
            _ if stat(path)?.is_some_and(|found| !found.is_file()) => {
                Err(special_file(spec, &display_path(spec.root, path)))
            }
            _ => check_target(spec, path).and_then(|()| data_file(spec, path.clone())),
        }
    };
    let described: Vec<_> = files.par_iter().map(describe).collect();
    described.into_iter().collect()
}

fn special_file(spec: &SourceSpec<'_>, name: &str) -> StorageError {
    let message = "is a pipe, a socket or a device; copy the data to a regular file, because a run \
         may read it twice";
    spec.bad_input(name, message)
}

/// Checks that the links in `path` lead to a place that the source could also name itself.
fn check_target(spec: &SourceSpec<'_>, path: &Path) -> Result<(), StorageError> {
    check_inside(spec, path)?;

    let real = |path: &Path| path.canonicalize().map_err(StorageError::io("read", path));
    let (root, target) = (real(spec.root)?, real(path)?);
    let target = target.strip_prefix(root).unwrap_or(&target);
    reject_metadata_files(spec, std::iter::once(target))
}

/// Resolves the path of a source. The file does not have to exist.
///
/// # Errors
/// When a relative path leaves the workspace.
pub fn resolve(spec: &SourceSpec<'_>) -> Result<PathBuf, StorageError> {
    let pattern = spec.location.path.as_str();
    let relative = Path::new(pattern);
    if relative.is_absolute() {
        return Ok(relative.to_path_buf());
    }
    let mut depth = 0_i32;
    for part in relative.components() {
        match part {
            Component::Normal(_) => depth += 1,
            Component::ParentDir => depth -= 1,
            _ => {}
        }
        if depth < 0 {
            return Err(outside(spec, pattern));
        }
    }
    Ok(spec.root.join(relative))
}

fn outside(spec: &SourceSpec<'_>, file: &str) -> StorageError {
    spec.bad_input(
        file,
        "is outside of the workspace; move it inside, or bind the source to an \
         absolute path in an environment",
    )
}

/// Checks the target of symbolic links: a link must not lead a relative path out of the workspace.
///
/// # Errors
/// When the path of the source is relative, but the file is outside of the workspace.
pub fn check_inside(spec: &SourceSpec<'_>, path: &Path) -> Result<(), StorageError> {
    if Path::new(&spec.location.path).is_absolute() {
        return Ok(());
    }
    let real = path
        .canonicalize()
        .map_err(StorageError::io("read", path))?;
    let root = spec
        .root
        .canonicalize()
        .map_err(StorageError::io("read", spec.root))?;
    if real.starts_with(root) {
        Ok(())
    } else {
        Err(outside(spec, &display_path(spec.root, path)))
    }
}

/// The path for messages: relative to `root` if possible, with `/`.
pub fn display_path(root: &Path, path: &Path) -> String {
    let text = relative_to(path, root).unwrap_or(path);
    let text = text.to_string_lossy().into_owned();
    if std::path::MAIN_SEPARATOR == '/' {
        text
    } else {
        text.replace(std::path::MAIN_SEPARATOR, "/")
    }
}

/// As [`Path::strip_prefix`], which is slow for 100,000 files because it parses both paths.
fn relative_to<'a>(path: &'a Path, base: &Path) -> Option<&'a Path> {
    let is_normalized = |rest: &&str| !rest.starts_with(['.', '/']) && !rest.ends_with(['.', '/']);
    let by_text = || {
        let base = base.to_str().filter(|base| !base.is_empty())?;
        let rest = path.to_str()?.strip_prefix(base)?.strip_prefix('/');
        rest.filter(is_normalized).map(Path::new)
    };

    by_text().or_else(|| path.strip_prefix(base).ok())
}

/// A file of a source.
///
/// # Errors
/// As [`check_inside`]. Also when the file does not exist.
pub fn data_file(spec: &SourceSpec<'_>, path: PathBuf) -> Result<DataFile, StorageError> {
    check_inside(spec, &path)?;
    let name = display_path(spec.root, &path);
    DataFile::local(path, name, spec.compression())
}

/// Directories and globs skip these names, because other tools use them for logs and temporary
/// files.
fn is_hidden(name: &str) -> bool {
    name.starts_with(['.', '_'])
}

/// The number of directory levels that are listed in parallel. Each one needs much more of the stack
/// than a sequential level.
const PARALLEL_LEVELS: usize = 4;

/// Fewer paths are matched faster than another thread wakes up.
const MIN_PARALLEL_PATHS: usize = 1024;

/// What [`walk`] finds, sorted by path.
#[derive(Default)]
struct DirectoryEntries {
    /// Includes special files and unreadable links, so that a source that matches them fails.
    files: Vec<ListedPath>,
    /// Links to directories, and dangling links.
    unfollowed_links: Vec<PathBuf>,
}

impl DirectoryEntries {
    /// Whether `pattern` matches an entry through `link`, but not under its own name below `target`.
    /// Otherwise, the link is only an alias, such as `latest`. Both paths are relative to `base`.
    fn gains_matches(&self, base: &Path, link: &Path, target: &Path, pattern: &str) -> bool {
        let directory = base.join(target);
        let is_gained = |path: &Path, matches: &dyn Fn(&Path) -> bool| {
            path.strip_prefix(&directory)
                .is_ok_and(|rest| matches(&link.join(rest)) && !matches(&target.join(rest)))
        };

        let glob = matcher(pattern).unwrap_or_default();
        let first = self.files.partition_point(|file| file.path < directory);
        let paths = self.files.iter().skip(first).map(|file| &file.path);
        let mut files = paths.take_while(|path| path.starts_with(&directory));
        let mut links = self.unfollowed_links.iter();

        files.any(|file| is_gained(file, &|name| glob.is_match(name)))
            || links.any(|nested| is_gained(nested, &|name| may_match_below(pattern, name)))
    }
}

/// The files below `base` that match `pattern`, which is relative to it.
fn list_directory(
    spec: &SourceSpec<'_>,
    base: &Path,
    pattern: &str,
    include_hidden: bool,
) -> Result<Vec<ListedPath>, StorageError> {
    let matcher = matcher(pattern)
        .ok_or_else(|| spec.bad_input(&spec.location.path, "is not a valid glob pattern"))?;
    if !is_directory(base)? {
        return Ok(Vec::new());
    }
    let entries = walk(base, include_hidden, PARALLEL_LEVELS)?;

    for link in &entries.unfollowed_links {
        let name = link.strip_prefix(base).unwrap_or(link);
        let may_hide_files = may_match_below(pattern, name);

        if may_hide_files || matcher.is_match(name) {
            reject_dangling_link(spec, link)?;
        }
        let is_alias = || {
            let target = walked_target(link, base, include_hidden);
            target.is_some_and(|target| !entries.gains_matches(base, name, &target, pattern))
        };
        if may_hide_files && is_directory(link)? && !is_alias() {
            let message = "is a symbolic link to a directory, which a directory source or a \
                 wildcard does not follow; put the directory in its place, or read it with a source \
                 of its own and start the link's name with `_`";
            return Err(spec.bad_input(&link_name(spec, link), message));
        }
    }

    let is_match =
        |file: &ListedPath| relative_to(&file.path, base).is_some_and(|it| matcher.is_match(it));
    let files = entries
        .files
        .into_par_iter()
        .with_min_len(MIN_PARALLEL_PATHS);
    Ok(files.filter(is_match).collect())
}

/// The target of `link` relative to `base`, if [`walk`] has visited it.
fn walked_target(link: &Path, base: &Path, include_hidden: bool) -> Option<PathBuf> {
    let (target, base) = (link.canonicalize().ok()?, base.canonicalize().ok()?);
    let name = target.strip_prefix(base).ok()?;

    let mut parts = name.iter();
    let is_walked = parts.all(|part| !is_skipped(part, include_hidden));
    is_walked.then(|| name.to_owned())
}

fn is_skipped(name: &OsStr, include_hidden: bool) -> bool {
    name == STATE_DIRECTORY || !include_hidden && is_hidden(&name.to_string_lossy())
}

/// Fails if the target of `link` does not exist, for example because its volume is not mounted.
fn reject_dangling_link(spec: &SourceSpec<'_>, link: &Path) -> Result<(), StorageError> {
    if spec.skips_dangling_links || exists(link)? {
        return Ok(());
    }

    let message = "is a symbolic link whose target does not exist; restore the target, or delete \
         the link";
    Err(spec.bad_input(&link_name(spec, link), message))
}

/// The name of a link for messages. Redaction recognizes a partition by the `/` after its value.
fn link_name(spec: &SourceSpec<'_>, link: &Path) -> String {
    let name = display_path(spec.root, link);
    let is_partition = name.rsplit('/').next().is_some_and(|it| it.contains('='));
    if is_partition { name + "/" } else { name }
}

/// Finds all entries of `directory` and its subdirectories, except for the state of datasets. They
/// are sorted by path, because each directory is sorted by name, which is much faster.
fn walk(
    directory: &Path,
    include_hidden: bool,
    parallel_levels: usize,
) -> Result<DirectoryEntries, StorageError> {
    let entries = read_directory(directory, include_hidden)?;

    // Following a link to a directory could cause a loop, or read the same files twice.
    let subdirectories: Vec<_> = entries.iter().filter(|(_, kind)| kind.is_dir()).collect();
    let mut listings = Vec::new();
    if let Some(levels) = parallel_levels.checked_sub(1) {
        listings = subdirectories
            .into_par_iter()
            .map(|(path, _)| walk(path, include_hidden, levels))
            .collect();
    } else {
        for (path, _) in subdirectories {
            listings.push(walk(path, include_hidden, 0));
        }
    }

    let mut listings = listings.into_iter();
    let mut found = DirectoryEntries::default();
    for (path, kind) in entries {
        let is_link = kind.is_symlink();
        if kind.is_dir() {
            let nested = listings.next().transpose()?.unwrap_or_default();
            found.files.extend(nested.files);
            found.unfollowed_links.extend(nested.unfollowed_links);
        } else if is_link && stat(&path).is_ok_and(|it| it.is_none_or(|target| target.is_dir())) {
            found.unfollowed_links.push(path);
        } else {
            found.files.push(ListedPath { path, is_link });
        }
    }
    Ok(found)
}

/// The entries of one directory that a source may read, sorted by name.
fn read_directory(
    directory: &Path,
    include_hidden: bool,
) -> Result<Vec<(PathBuf, FileType)>, StorageError> {
    let read_error = |error| StorageError::io("read", directory)(error);
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(read_error)? {
        let entry = entry.map_err(read_error)?;
        let name = entry.file_name();
        if !is_skipped(&name, include_hidden) {
            entries.push((name, entry.file_type().map_err(read_error)?));
        }
    }
    entries.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));

    let with_path = |(name, kind)| (directory.join(name), kind);
    Ok(entries.into_iter().map(with_path).collect())
}

fn glob(spec: &SourceSpec<'_>) -> Result<Vec<ListedPath>, StorageError> {
    let pattern = Path::new(&spec.location.path);
    let fixed: PathBuf = pattern
        .components()
        .take_while(|part| !is_glob(&part.as_os_str().to_string_lossy()))
        .collect();
    let rest: PathBuf = pattern
        .components()
        .skip(fixed.components().count())
        .collect();

    let base = spec.root.join(fixed);
    // A pattern with a name such as `_logs` explicitly asks for hidden files.
    let include_hidden = rest.iter().any(|part| is_hidden(&part.to_string_lossy()));
    let paths = list_directory(spec, &base, &rest.to_string_lossy(), include_hidden)?;

    reject_delta_table(spec, &base, &paths)?;
    Ok(paths)
}

fn reject_delta_table(
    spec: &SourceSpec<'_>,
    base: &Path,
    files: &[ListedPath],
) -> Result<(), StorageError> {
    let has_log = |directory: &Path| is_directory(&directory.join(DELTA_LOG));
    let paths = files.iter().map(|file| file.path.as_path());
    reject_delta_files(spec, base, paths, has_log)
}

/// The error for a source without files. It suggests a similar name.
pub fn no_input(spec: &SourceSpec<'_>) -> StorageError {
    let pattern = spec.location.path.as_str();
    StorageError::NoInput {
        source_name: spec.name.to_owned(),
        pattern: pattern.to_owned(),
        nearest: nearest(spec.root, Path::new(pattern)),
    }
}

/// The file in the same directory with the most similar name.
fn nearest(root: &Path, pattern: &Path) -> Option<String> {
    let wanted = pattern.file_name()?.to_str()?;
    let directory = root.join(pattern.parent()?);
    let names: Vec<String> = std::fs::read_dir(&directory)
        .ok()?
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
        .collect();
    // Do not suggest the file of another day.
    let words = |name: &str| name.replace(|c: char| c.is_ascii_digit(), "");
    let names: Vec<String> = names
        .into_iter()
        .filter(|name| words(name) != words(wanted))
        .collect();
    diagnostics::nearest(wanted, &names).map(|best| display_path(root, &directory.join(best)))
}
