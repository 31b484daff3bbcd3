//! Reads and compares tree objects as bytes. Two versions of a large directory share nearly all
//! entries, so common bytes are skipped before anything is decoded.

use super::dir::{DirRef, DirSummary, InvalidEntryName, TreeEntry, valid_name};
use super::error::GitError;
use gix::objs::TreeRefIter;
use gix::objs::tree::{EntryKind, EntryRef, name_order};
use std::cmp::Ordering;

/// An entry that differs. An invalid name is an `Err` with the escaped name.
pub(super) struct EntryDiff {
    pub(super) name: Result<Box<str>, InvalidEntryName>,
    /// The old and the new entry.
    pub(super) entries: [Option<TreeEntry>; 2],
}

fn damaged() -> GitError {
    GitError::Damaged {
        reason: "a tree cannot be decoded, or its entries are out of order".to_owned(),
    }
}

pub(super) fn tree_entry(entry: &EntryRef<'_>) -> TreeEntry {
    match entry.mode.kind() {
        EntryKind::Tree => TreeEntry::Dir(DirRef::Object(entry.oid.to_owned())),
        EntryKind::Blob | EntryKind::BlobExecutable => TreeEntry::File(entry.oid.to_owned()),
        EntryKind::Link => TreeEntry::Link,
        EntryKind::Commit => TreeEntry::Submodule,
    }
}

pub(super) fn find(
    tree: &[u8],
    hash: gix::hash::Kind,
    name: &str,
) -> Result<Option<TreeEntry>, GitError> {
    for entry in TreeRefIter::from_bytes(tree, hash) {
        let entry = entry.map_err(|_| damaged())?;
        if entry.filename == name.as_bytes() {
            return Ok(Some(tree_entry(&entry)));
        }
    }
    Ok(None)
}

/// The blob ids of these files. The names must be sorted.
pub(super) fn file_ids<const N: usize>(
    tree: &[u8],
    hash: gix::hash::Kind,
    names: [&str; N],
) -> Result<[Option<gix::ObjectId>; N], GitError> {
    let mut ids = [None; N];
    for entry in TreeRefIter::from_bytes(tree, hash) {
        let entry = entry.map_err(|_| damaged())?;
        let filename: &[u8] = entry.filename;
        if names.last().is_none_or(|last| filename > last.as_bytes()) {
            break;
        }
        for (name, id) in names.iter().zip(&mut ids) {
            if filename == name.as_bytes() && entry.mode.is_blob() {
                *id = Some(entry.oid.to_owned());
            }
        }
    }
    Ok(ids)
}

/// Looks for a file, and lists the subdirectories.
pub(super) fn summarize(
    tree: &[u8],
    hash: gix::hash::Kind,
    file: &str,
) -> Result<DirSummary, GitError> {
    let mut summary = DirSummary {
        has_file: false,
        dirs: Vec::new(),
        entries: 0,
    };

    for entry in TreeRefIter::from_bytes(tree, hash) {
        let entry = entry.map_err(|_| damaged())?;
        summary.entries += 1;
        if entry.mode.is_tree() {
            summary.dirs.extend(
                valid_name(entry.filename)
                    .ok()
                    .map(|name| (name.into(), DirRef::Object(entry.oid.to_owned()))),
            );
        } else if entry.filename == file.as_bytes() {
            summary.has_file |= entry.mode.is_blob();
        }
    }

    Ok(summary)
}

fn common_prefix_length(a: &[u8], b: &[u8]) -> usize {
    const CHUNK: usize = 4096;
    let mut length = 0;
    for (a, b) in a.chunks(CHUNK).zip(b.chunks(CHUNK)) {
        if a != b {
            return length + a.iter().zip(b).take_while(|(a, b)| a == b).count();
        }
        length += a.len();
    }
    length
}

/// The end of the last complete entry in the first `length` bytes.
fn last_entry_end(tree: &[u8], length: usize, hash: gix::hash::Kind) -> usize {
    let mut end = 0;
    while let Some(name_length) = tree
        .get(end..length)
        .and_then(|rest| rest.iter().position(|byte| *byte == 0))
    {
        let next = end + name_length + 1 + hash.len_in_bytes();
        if next > length {
            break;
        }
        end = next;
    }
    end
}

/// The first entry and the remaining bytes.
fn split_first(
    tree: &[u8],
    hash: gix::hash::Kind,
) -> Result<Option<(EntryRef<'_>, &[u8])>, GitError> {
    let mut entries = TreeRefIter::from_bytes(tree, hash);
    let Some(entry) = entries.next() else {
        return Ok(None);
    };
    let entry = entry.map_err(|_| damaged())?;
    let rest = tree
        .get(entries.offset_to_next_entry(tree)..)
        .ok_or_else(damaged)?;
    Ok(Some((entry, rest)))
}

/// Git's order of the entries in a tree.
fn compare_names(a: &EntryRef<'_>, b: &EntryRef<'_>) -> Ordering {
    name_order(a.filename, a.mode.is_tree(), b.filename, b.mode.is_tree())
}

/// The entries that differ between two versions of a directory, in git's order.
pub(super) fn diff(
    old: &[u8],
    new: &[u8],
    hash: gix::hash::Kind,
) -> Result<Vec<EntryDiff>, GitError> {
    let start = last_entry_end(old, common_prefix_length(old, new), hash);
    let mut rest = [
        old.get(start..).unwrap_or_default(),
        new.get(start..).unwrap_or_default(),
    ];

    let mut last: [Option<EntryRef<'_>>; 2] = [None, None];
    let mut differences = Vec::new();
    while rest[0] != rest[1] {
        let (old, new) = (split_first(rest[0], hash)?, split_first(rest[1], hash)?);
        let order = match (&old, &new) {
            (Some((old, _)), Some((new, _))) => compare_names(old, new),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => break,
        };

        // Take the entry that comes first, or both if they have the same name.
        let taken = [old.filter(|_| order.is_le()), new.filter(|_| order.is_ge())];
        for ((taken, last), rest) in taken.iter().zip(&mut last).zip(&mut rest) {
            let Some((entry, after)) = taken else {
                continue;
            };
            // Git never writes duplicate names. They could show different files to different tools.
            if last
                .as_ref()
                .is_some_and(|last| compare_names(last, entry).is_ge())
            {
                return Err(damaged());
            }
            *last = Some(*entry);
            *rest = *after;
        }

        let entries = taken.map(|taken| taken.map(|(entry, _)| entry));
        if let [Some(old), Some(new)] = &entries
            && old.oid == new.oid
            && old.mode == new.mode
        {
            continue;
        }

        let Some(entry) = entries[0].or(entries[1]) else {
            continue;
        };
        let name = valid_name(entry.filename).map(Box::from);
        differences.push(EntryDiff {
            name,
            entries: entries.map(|entry| entry.as_ref().map(tree_entry)),
        });
    }

    Ok(differences)
}
