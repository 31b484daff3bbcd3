//! The changes that a table remembers apart from its rows.

use crate::mask::EncryptionKey;
use crate::run::since::Position;
use runi_io::StorageError;
use runi_io::dataset::{LoadId, StoredTombstones};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

/// The first byte of the encoding.
const PLAIN: u8 = 0;
const ENCRYPTED: u8 = 1;

/// Limits the decompressed size, in bytes. This base covers the deletes and version starts, whose
/// number is bounded.
const BASE_BYTES: u64 = 16 << 20;

/// The number of retractions is not, but each has the hash of another key, which does not compress.
const MAX_COMPRESSION_RATIO: u64 = 16;

/// The hash of a key, and a value of the ordering column.
type Change = (u64, Position);

/// How many changes of each kind a table remembers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Capacity {
    /// Also the number of version starts.
    pub(super) deletes: usize,
    pub(super) retractions: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tombstones {
    /// The key columns, followed by the ordering column.
    pub(super) columns: Vec<String>,
    /// Whether the ordering column has floats, whose positions are on a scale of their own.
    pub(super) has_float_order: bool,
    deletes: BTreeSet<Change>,
    /// The latest retraction of each key that an upsert has not written since. A filter can drop far
    /// more keys than are ever deleted, so they must not displace the deletes.
    retractions: BTreeSet<Change>,
    /// The starts of a history's versions, including those that the table left out as unchanged.
    versions: BTreeSet<Change>,
    /// The position of the newest delete or retraction that has expired.
    horizon: Option<Position>,
    /// The position of the newest version start that has expired.
    version_horizon: Option<Position>,
    /// For a history, identifies the keys and positions of the changes in each interval.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) intervals: BTreeMap<LoadId, u64>,
}

impl Tombstones {
    /// What is left of these tombstones for another key: only that versions have started.
    pub(super) fn without_keys(&self) -> Self {
        let newest = self.versions.iter().map(|(_, position)| *position).max();
        Self {
            version_horizon: self.version_horizon.max(newest),
            ..Self::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.versions.is_empty() && !self.has_deletes()
    }

    /// Whether any row has been deleted, even if its tombstone has expired.
    pub(super) fn has_deletes(&self) -> bool {
        !self.deletes.is_empty() || !self.retractions.is_empty() || self.horizon.is_some()
    }

    /// Whether an expired delete might be newer than a change at `position`.
    pub(super) fn is_expired(&self, position: Position) -> bool {
        self.horizon.is_some_and(|horizon| position < horizon)
    }

    /// Whether an expired version start might be newer than a change at `position`.
    pub(super) fn precedes_expired_version(&self, position: Position) -> bool {
        self.version_horizon
            .is_some_and(|horizon| position < horizon)
    }

    /// Whether a history has received a change of `key` at `position`, or may have forgotten it.
    pub(super) fn may_have_event(&self, key: u64, position: Position) -> bool {
        self.versions.contains(&(key, position))
            || self.deletes.contains(&(key, position))
            || self.horizon.max(self.version_horizon) >= Some(position)
    }

    /// The position of the retraction of `key`.
    pub(super) fn retraction(&self, key: u64) -> Option<Position> {
        position_of(&self.retractions, key)
    }

    /// The position of the first delete or version start of `key` after `position`.
    pub(super) fn next_change(&self, key: u64, position: Position) -> Option<Position> {
        let later = (key, position.saturating_add(1))..=(key, Position::MAX);
        [&self.deletes, &self.versions]
            .into_iter()
            .filter_map(|changes| changes.range(later.clone()).next())
            .map(|(_, position)| *position)
            .min()
    }

    /// Remembers a delete of an upsert, which needs only the newest one of each key.
    pub(super) fn add_latest_delete(&mut self, key: u64, position: Position) {
        add_latest(&mut self.deletes, key, position);
    }

    pub(super) fn remove_delete(&mut self, key: u64) {
        if let Some(position) = position_of(&self.deletes, key) {
            self.deletes.remove(&(key, position));
        }
    }

    pub(super) fn add_retraction(&mut self, key: u64, position: Position) {
        add_latest(&mut self.retractions, key, position);
    }

    pub(super) fn remove_retraction(&mut self, key: u64) {
        if let Some(position) = self.retraction(key) {
            self.retractions.remove(&(key, position));
        }
    }

    /// Remembers a change of a history.
    pub(super) fn add_event(&mut self, key: u64, position: Position, is_delete: bool) {
        if is_delete {
            self.deletes.insert((key, position));
        } else {
            self.versions.insert((key, position));
        }
    }

    /// Whether there are more than twice as many changes as are kept.
    pub(super) fn is_oversized(&self, capacity: Capacity) -> bool {
        self.deletes.len().max(self.versions.len()) / 2 > capacity.deletes
            || self.retractions.len() / 2 > capacity.retractions
    }

    /// Keeps the newest changes of each kind.
    pub(super) fn expire(&mut self, capacity: Capacity) {
        let delete = keep_newest(&mut self.deletes, capacity.deletes);
        let retraction = keep_newest(&mut self.retractions, capacity.retractions);
        let version = keep_newest(&mut self.versions, capacity.deletes);

        self.horizon = self.horizon.max(delete).max(retraction);
        self.version_horizon = self.version_horizon.max(version);
    }

    /// Compresses the tombstones, and encrypts them if there is a `key`.
    pub(super) fn encode(
        &self,
        key: Option<&EncryptionKey>,
    ) -> Result<StoredTombstones, StorageError> {
        const CONTEXT: &str = "cannot encode the tombstones";
        let json = serde_json::to_vec(self).map_err(StorageError::context(CONTEXT))?;
        let compressed = zstd::bulk::compress(&json, 1).map_err(StorageError::context(CONTEXT))?;

        let (format, body) = match key {
            Some(key) => (ENCRYPTED, key.encrypt_bytes(&compressed)?),
            None => (PLAIN, compressed),
        };
        Ok(StoredTombstones(
            std::iter::once(format).chain(body).collect(),
        ))
    }

    /// Whether they were encoded without a key.
    pub(super) fn is_plain(stored: &StoredTombstones) -> bool {
        stored.0.first() == Some(&PLAIN)
    }

    /// The inverse of [`Tombstones::encode`]. `None` if they need another key, or are damaged.
    pub(super) fn decode(stored: &StoredTombstones, key: Option<&EncryptionKey>) -> Option<Self> {
        let (format, body) = stored.0.split_first()?;
        let compressed = match *format {
            ENCRYPTED => key?.decrypt_bytes(body)?,
            _ => body.to_vec(),
        };

        let limit = BASE_BYTES + compressed.len() as u64 * MAX_COMPRESSION_RATIO;
        let decoder = zstd::Decoder::new(compressed.as_slice()).ok()?;
        let mut json = Vec::new();
        decoder.take(limit).read_to_end(&mut json).ok()?;
        serde_json::from_slice(&json).ok()
    }
}

/// The position of `key` in a set that has each key at most once.
fn position_of(changes: &BTreeSet<Change>, key: u64) -> Option<Position> {
    let mut of_key = changes.range((key, Position::MIN)..=(key, Position::MAX));
    of_key.next().map(|(_, position)| *position)
}

fn add_latest(changes: &mut BTreeSet<Change>, key: u64, position: Position) {
    let known = position_of(changes, key).unwrap_or(position);
    changes.remove(&(key, known));
    changes.insert((key, known.max(position)));
}

/// Removes the oldest changes until at most `capacity` are left. Returns the newest position that
/// was removed.
fn keep_newest(changes: &mut BTreeSet<Change>, capacity: usize) -> Option<Position> {
    let last_removed = changes.len().checked_sub(capacity)?.checked_sub(1)?;
    let mut positions: Vec<Position> = changes.iter().map(|(_, position)| *position).collect();
    let cutoff = *positions.select_nth_unstable(last_removed).1;

    changes.retain(|(_, position)| *position > cutoff);
    Some(cutoff)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn capacity(deletes: usize) -> Capacity {
        Capacity {
            deletes,
            retractions: usize::MAX,
        }
    }

    #[test]
    fn retractions_do_not_displace_deletes() {
        let mut tombstones = Tombstones::default();
        tombstones.add_latest_delete(0, 1);
        for key in 1..5 {
            tombstones.add_retraction(key, 10);
        }
        tombstones.add_retraction(1, 5);
        tombstones.remove_retraction(2);
        tombstones.expire(capacity(1));

        assert!(!tombstones.is_expired(0));
        assert_eq!(tombstones.next_change(0, 0), Some(1));
        assert_eq!(tombstones.retraction(1), Some(10));
        assert_eq!(tombstones.retraction(2), None);
    }

    #[test]
    fn version_starts_leave_a_horizon_when_they_are_dropped() {
        let mut tombstones = Tombstones::default();
        tombstones.add_event(1, 10, false);
        tombstones.add_event(1, 20, false);
        tombstones.expire(capacity(1));

        assert!(tombstones.precedes_expired_version(9) && !tombstones.is_expired(9));
        assert!(!tombstones.precedes_expired_version(10));
        assert!(tombstones.without_keys().precedes_expired_version(19));
    }

    #[test]
    fn only_changes_before_an_expired_delete_are_in_doubt() {
        let mut tombstones = Tombstones::default();
        for (key, position) in [(1, 30), (2, 10), (3, 20), (1, 5)] {
            tombstones.add_latest_delete(key, position);
        }
        tombstones.expire(capacity(3));
        assert!(!tombstones.is_expired(0));

        tombstones.expire(capacity(1));
        assert!(tombstones.is_expired(19) && !tombstones.is_expired(20));
        assert_eq!(tombstones.next_change(1, 29), Some(30));
        assert_eq!(tombstones.next_change(1, 30), None);
    }

    #[test]
    fn a_decompression_bomb_is_not_decoded() {
        let mut json = vec![b' '; 2 * BASE_BYTES as usize];
        json.extend(serde_json::to_vec(&Tombstones::default()).unwrap());
        let body = zstd::bulk::compress(&json, 1).unwrap();
        let stored = StoredTombstones(std::iter::once(PLAIN).chain(body).collect());

        assert_eq!(Tombstones::decode(&stored, None), None);
    }

    #[test]
    fn encrypted_tombstones_need_their_key() {
        let mut tombstones = Tombstones::default();
        tombstones.add_event(u64::MAX, Position::from(i64::MIN) * 1000, true);
        let [key, other] = [b"one", b"two"].map(|secret| EncryptionKey::new(secret));
        let stored = tombstones.encode(Some(&key)).unwrap();

        assert_eq!(Tombstones::decode(&stored, Some(&key)), Some(tombstones));
        assert_eq!(Tombstones::decode(&stored, Some(&other)), None);
        assert_eq!(Tombstones::decode(&stored, None), None);
    }
}
