//! Reads directories of a commit or of the index, and validates the names of their entries.

use super::error::GitError;
use super::odb::Odb;
use super::tree_object::{self, EntryDiff, tree_entry};
use gix::objs::{Kind, TreeRefIter};
use ignore::gitignore::Gitignore;
use runi_lang::workspace::directory::exclude_rules;
use runi_lang::workspace::files::MAX_DEPTH;
use runi_lang::workspace::ignored;
use runi_model::lock;
use rustc_hash::FxHashMap;
use std::cmp::Ordering;
use std::fmt;
use std::hash::Hash;
use std::sync::{Arc, Mutex, OnceLock};

/// The name of a tree entry that is not safe to use as a path component.
#[derive(Debug, Clone)]
pub(super) struct InvalidEntryName {
    /// The name with its special characters escaped, for messages.
    pub(super) escaped: String,
}

/// The maximum number of entries per walk, because a few small objects can describe a tree with
/// billions of files.
pub(super) const MAX_ENTRIES: usize = 1_000_000;

#[derive(Debug, Clone)]
pub(super) enum DirRef {
    Object(gix::ObjectId),
    /// A directory of the index, which has no tree object.
    Memory(Arc<GitDir>),
}

impl DirRef {
    /// Compares identity, not contents: equal directories may still return `false`.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Object(a), Self::Object(b)) => a == b,
            (Self::Memory(a), Self::Memory(b)) => Arc::ptr_eq(a, b),
            _ => false,
        }
    }
}

/// An entry of a directory.
#[derive(Debug, Clone)]
pub(super) enum TreeEntry {
    File(gix::ObjectId),
    /// Symbolic links are never followed.
    Link,
    Submodule,
    Dir(DirRef),
}

impl TreeEntry {
    /// Compares identity, not contents: equal directories may still return `false`.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File(a), Self::File(b)) => a == b,
            (Self::Dir(a), Self::Dir(b)) => a.is_same(b),
            _ => false,
        }
    }

    pub(super) fn file_id(&self) -> Option<gix::ObjectId> {
        match self {
            Self::File(id) => Some(*id),
            Self::Link | Self::Submodule | Self::Dir(_) => None,
        }
    }
}

/// A decoded directory.
#[derive(Debug, Default)]
pub(super) struct GitDir {
    /// Sorted by the bytes of the names.
    pub(super) entries: Vec<(Box<str>, TreeEntry)>,
    /// Entries with invalid names. The names are escaped.
    pub(super) invalid: Vec<(InvalidEntryName, TreeEntry)>,
}

impl GitDir {
    /// Rejects duplicate names, because they could show different files to different tools.
    pub(super) fn new(
        mut entries: Vec<(Box<str>, TreeEntry)>,
        invalid: Vec<(InvalidEntryName, TreeEntry)>,
    ) -> Result<Self, GitError> {
        entries.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        for pair in entries.windows(2) {
            if let [(a, _), (b, _)] = pair
                && a == b
            {
                return Err(GitError::Damaged {
                    reason: format!("a directory has two entries `{a}`"),
                });
            }
        }
        Ok(Self { entries, invalid })
    }

    fn decode(bytes: &[u8], id: gix::ObjectId) -> Result<Self, GitError> {
        let mut entries = Vec::new();
        let mut invalid = Vec::new();
        for entry in TreeRefIter::from_bytes(bytes, id.kind()) {
            let entry = entry.map_err(|_| GitError::Damaged {
                reason: format!("the tree {id} cannot be decoded"),
            })?;
            match valid_name(entry.filename) {
                Ok(name) => entries.push((name.into(), tree_entry(&entry))),
                Err(escaped) => invalid.push((escaped, tree_entry(&entry))),
            }
        }
        Self::new(entries, invalid)
    }

    pub(super) fn get(&self, name: &str) -> Option<&TreeEntry> {
        let at = self
            .entries
            .binary_search_by(|(other, _)| other.as_ref().cmp(name))
            .ok()?;
        self.entries.get(at).map(|(_, entry)| entry)
    }
}

/// The parts of a directory that a search for a file needs.
pub(super) struct DirSummary {
    /// Whether the directory contains the file.
    pub(super) has_file: bool,
    /// Subdirectories with valid names.
    pub(super) dirs: Vec<(Box<str>, DirRef)>,
    /// The number of entries.
    pub(super) entries: usize,
}

/// Validates the name of an entry. The error contains the name with escaped characters.
///
/// Invalid names are those that are unsafe on another system or in a terminal: `.`, `..`, `.git`,
/// and names with slashes, backslashes, control characters or invalid UTF-8.
pub(super) fn valid_name(name: &[u8]) -> Result<&str, InvalidEntryName> {
    let invalid = || InvalidEntryName {
        escaped: String::from_utf8_lossy(name)
            .chars()
            .flat_map(char::escape_default)
            .collect(),
    };
    let text = std::str::from_utf8(name).map_err(|_| invalid())?;
    let is_reserved =
        text.is_empty() || text == "." || text == ".." || text.eq_ignore_ascii_case(".git");
    if is_reserved || text.contains(['/', '\\']) || text.chars().any(char::is_control) {
        Err(invalid())
    } else {
        Ok(text)
    }
}

/// The cache size for decoded directories, in entries. The directories of a long history do not fit
/// into memory.
const DIR_CACHE_SIZE: usize = 400_000;

/// The cache size for tree objects, in bytes.
const TREE_CACHE_SIZE: usize = 64 * 1024 * 1024;

/// The cache size for parsed ignore files.
const RULE_CACHE_SIZE: usize = 10_000;

/// A cache that is cleared completely when it exceeds its limit.
struct BoundedCache<K, V> {
    values: FxHashMap<K, V>,
    size: usize,
    max_size: usize,
}

impl<K: Eq + Hash, V: Clone> BoundedCache<K, V> {
    fn new(max_size: usize) -> Mutex<Self> {
        Mutex::new(Self {
            values: FxHashMap::default(),
            size: 0,
            max_size,
        })
    }

    fn get(cache: &Mutex<Self>, key: &K) -> Option<V> {
        lock(cache).values.get(key).cloned()
    }

    fn insert(cache: &Mutex<Self>, key: K, value: V, size: usize) {
        let cache = &mut *lock(cache);
        if cache.size > cache.max_size {
            cache.values.clear();
            cache.size = 0;
        }
        cache.size += size;
        cache.values.insert(key, value);
    }
}

/// Reads directories, and caches them both as bytes and decoded.
pub(super) struct DirReader {
    pub(super) odb: Arc<Odb>,
    hash: gix::hash::Kind,
    bytes: Mutex<BoundedCache<gix::ObjectId, Arc<Vec<u8>>>>,
    decoded: Mutex<BoundedCache<gix::ObjectId, Arc<GitDir>>>,
    /// Parsed ignore files, by directory and blob id.
    ignore_rules: Mutex<BoundedCache<(String, gix::ObjectId), Arc<Gitignore>>>,
    exclude_rules: OnceLock<Option<Arc<Gitignore>>>,
}

impl fmt::Debug for DirReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.odb.fmt(f)
    }
}

impl DirReader {
    pub(super) fn new(odb: Arc<Odb>) -> Self {
        Self {
            hash: odb.hash(),
            odb,
            bytes: BoundedCache::new(TREE_CACHE_SIZE),
            decoded: BoundedCache::new(DIR_CACHE_SIZE),
            ignore_rules: BoundedCache::new(RULE_CACHE_SIZE),
            exclude_rules: OnceLock::new(),
        }
    }

    fn bytes(&self, id: gix::ObjectId) -> Result<Arc<Vec<u8>>, GitError> {
        if id.is_empty_tree() {
            return Ok(Arc::default());
        }
        if let Some(bytes) = BoundedCache::get(&self.bytes, &id) {
            return Ok(bytes);
        }
        let bytes = Arc::new(self.odb.bytes(id, Kind::Tree)?);
        BoundedCache::insert(&self.bytes, id, Arc::clone(&bytes), bytes.len());
        Ok(bytes)
    }

    pub(super) fn read(&self, dir: &DirRef) -> Result<Arc<GitDir>, GitError> {
        let id = match dir {
            DirRef::Memory(dir) => return Ok(Arc::clone(dir)),
            DirRef::Object(id) => *id,
        };
        if let Some(dir) = BoundedCache::get(&self.decoded, &id) {
            return Ok(dir);
        }
        let dir = Arc::new(GitDir::decode(&self.bytes(id)?, id)?);
        BoundedCache::insert(&self.decoded, id, Arc::clone(&dir), dir.entries.len());
        Ok(dir)
    }

    /// Reads the bytes of a directory into the cache.
    pub(super) fn prefetch(&self, dir: &DirRef) -> Result<(), GitError> {
        match dir {
            DirRef::Memory(_) => Ok(()),
            DirRef::Object(id) => self.bytes(*id).map(|_| ()),
        }
    }

    /// Finds one entry without decoding the whole directory.
    pub(super) fn entry(&self, dir: &DirRef, name: &str) -> Result<Option<TreeEntry>, GitError> {
        match dir {
            DirRef::Memory(dir) => Ok(dir.get(name).cloned()),
            DirRef::Object(id) => tree_object::find(&self.bytes(*id)?, self.hash, name),
        }
    }

    /// The blob ids of these files. The names must be sorted.
    pub(super) fn file_ids<const N: usize>(
        &self,
        dir: &DirRef,
        names: [&str; N],
    ) -> Result<[Option<gix::ObjectId>; N], GitError> {
        match dir {
            DirRef::Memory(dir) => Ok(names.map(|name| dir.get(name).and_then(TreeEntry::file_id))),
            DirRef::Object(id) => tree_object::file_ids(&self.bytes(*id)?, self.hash, names),
        }
    }

    /// Looks for a file, and lists the subdirectories.
    pub(super) fn summarize(&self, dir: &DirRef, file: &str) -> Result<DirSummary, GitError> {
        match dir {
            DirRef::Object(id) => tree_object::summarize(&self.bytes(*id)?, self.hash, file),
            DirRef::Memory(dir) => {
                let dirs = dir.entries.iter().filter_map(|(name, entry)| match entry {
                    TreeEntry::Dir(dir) => Some((name.clone(), dir.clone())),
                    TreeEntry::File(_) | TreeEntry::Link | TreeEntry::Submodule => None,
                });
                let has_file = matches!(dir.get(file), Some(TreeEntry::File(_)));
                Ok(DirSummary {
                    has_file,
                    dirs: dirs.collect(),
                    entries: dir.entries.len(),
                })
            }
        }
    }

    /// The entries that differ between two directories. `None` counts as an empty directory.
    pub(super) fn diff(&self, dirs: [Option<&DirRef>; 2]) -> Result<Vec<EntryDiff>, GitError> {
        let bytes = |dir: Option<&DirRef>| match dir {
            None => Ok(Some(Arc::default())),
            Some(DirRef::Object(id)) => self.bytes(*id).map(Some),
            Some(DirRef::Memory(_)) => Ok(None),
        };
        let [old, new] = dirs;
        if let (Some(old), Some(new)) = (bytes(old)?, bytes(new)?) {
            return tree_object::diff(&old, &new, self.hash);
        }
        let read =
            |dir: Option<&DirRef>| dir.map_or_else(|| Ok(Arc::default()), |dir| self.read(dir));
        Ok(diff_decoded(&*read(old)?, &*read(new)?))
    }

    /// The cached patterns of an ignore file in the directory `path`.
    pub(super) fn ignore_rules(
        &self,
        path: &str,
        id: gix::ObjectId,
    ) -> Result<Arc<Gitignore>, GitError> {
        let key = (path.to_owned(), id);
        if let Some(rules) = BoundedCache::get(&self.ignore_rules, &key) {
            return Ok(rules);
        }
        let rules = Arc::new(ignored::parse(&self.odb.bytes(id, Kind::Blob)?, path));
        BoundedCache::insert(&self.ignore_rules, key, Arc::clone(&rules), 1);
        Ok(rules)
    }

    /// The ignore rules in `info/exclude` of this clone.
    pub(super) fn exclude_rules(&self) -> Option<Arc<Gitignore>> {
        let read = || {
            let directory = self.odb.with(|repo| repo.common_dir().to_path_buf());
            exclude_rules(&directory).map(Arc::new)
        };
        self.exclude_rules.get_or_init(read).clone()
    }

    /// The entry at a path below `from`, if it exists.
    pub(super) fn find(&self, from: &DirRef, path: &str) -> Result<Option<TreeEntry>, GitError> {
        let mut entry = TreeEntry::Dir(from.clone());
        for part in path
            .split('/')
            .filter(|part| !part.is_empty() && *part != ".")
        {
            let TreeEntry::Dir(dir) = &entry else {
                return Ok(None);
            };
            match self.read(dir)?.get(part) {
                Some(next) => entry = next.clone(),
                None => return Ok(None),
            }
        }
        Ok(Some(entry))
    }
}

/// The entries that differ between two decoded directories.
fn diff_decoded(old: &GitDir, new: &GitDir) -> Vec<EntryDiff> {
    let mut old_entries = old.entries.iter().peekable();
    let mut new_entries = new.entries.iter().peekable();
    let mut differences = Vec::new();
    loop {
        let order = match (old_entries.peek(), new_entries.peek()) {
            (Some((old, _)), Some((new, _))) => old.cmp(new),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => break,
        };

        let before = if order.is_le() {
            old_entries.next()
        } else {
            None
        };
        let after = if order.is_ge() {
            new_entries.next()
        } else {
            None
        };

        let entries = [
            before.map(|(_, entry)| entry.clone()),
            after.map(|(_, entry)| entry.clone()),
        ];
        let is_same = matches!(&entries, [Some(before), Some(after)] if before.is_same(after));
        if !is_same && let Some((name, _)) = before.or(after) {
            differences.push(EntryDiff {
                name: Ok(name.clone()),
                entries,
            });
        }
    }

    let invalid = new.invalid.iter().map(|(escaped, entry)| EntryDiff {
        name: Err(escaped.clone()),
        entries: [None, Some(entry.clone())],
    });
    differences.extend(invalid);
    differences
}

/// Limits the number of entries and the depth of a walk.
#[derive(Debug, Default)]
pub(super) struct WalkBudget {
    entries: usize,
}

impl WalkBudget {
    pub(super) fn spend(&mut self, entries: usize, depth: usize) -> Result<(), GitError> {
        self.entries = self.entries.saturating_add(entries);
        if self.entries > MAX_ENTRIES {
            return Err(GitError::Damaged {
                reason: format!("the workspace's directories have more than {MAX_ENTRIES} entries"),
            });
        }
        if depth > MAX_DEPTH {
            return Err(GitError::Damaged {
                reason: format!("directories are nested more than {MAX_DEPTH} deep"),
            });
        }
        Ok(())
    }
}
