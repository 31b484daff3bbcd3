//! The changes that a table remembers apart from its rows.

use crate::mask::EncryptionKey;
use crate::run::since::Position;
use runi_io::StorageError;
use runi_io::dataset::StoredTombstones;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The first byte of the encoding.
const PLAIN: u8 = 0;
const ENCRYPTED: u8 = 1;

/// The hash of a key, and a value of the ordering column.
type Change = (u64, Position);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tombstones {
    /// The key columns, followed by the ordering column.
    pub(super) columns: Vec<String>,
    /// Whether the ordering column has floats, whose positions are on a scale of their own.
    pub(super) has_float_order: bool,
    deletes: BTreeSet<Change>,
    /// The starts of a history's versions, including those that the table left out as unchanged.
    versions: BTreeSet<Change>,
    /// The position of the newest delete that has expired.
    horizon: Option<Position>,
}

impl Tombstones {
    pub(super) fn is_empty(&self) -> bool {
        self.versions.is_empty() && !self.has_deletes()
    }

    /// Whether any row has been deleted, even if its tombstone has expired.
    pub(super) fn has_deletes(&self) -> bool {
        !self.deletes.is_empty() || self.horizon.is_some()
    }

    /// Whether an expired delete might be newer than a change at `position`.
    pub(super) fn is_expired(&self, position: Position) -> bool {
        self.horizon.is_some_and(|horizon| position < horizon)
    }

    /// The position of the first change to `key` after `position`.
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
        let mut known = self
            .deletes
            .range((key, Position::MIN)..=(key, Position::MAX));
        let known = known.next().map(|(_, known)| *known);

        if let Some(known) = known {
            self.deletes.remove(&(key, known));
        }
        self.deletes
            .insert((key, known.map_or(position, |known| known.max(position))));
    }

    /// Remembers a change of a history.
    pub(super) fn add_event(&mut self, key: u64, position: Position, is_delete: bool) {
        if is_delete {
            self.deletes.insert((key, position));
        } else {
            self.versions.insert((key, position));
        }
    }

    pub(super) fn len(&self) -> usize {
        self.deletes.len().max(self.versions.len())
    }

    /// Keeps the newest `capacity` deletes, and as many versions.
    pub(super) fn expire(&mut self, capacity: usize) {
        self.horizon = self.horizon.max(keep_newest(&mut self.deletes, capacity));
        keep_newest(&mut self.versions, capacity);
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

    /// The inverse of [`Tombstones::encode`]. `None` if they need another key.
    pub(super) fn decode(stored: &StoredTombstones, key: Option<&EncryptionKey>) -> Option<Self> {
        let (format, body) = stored.0.split_first()?;
        let compressed = match *format {
            ENCRYPTED => key?.decrypt_bytes(body)?,
            _ => body.to_vec(),
        };

        let json = zstd::decode_all(compressed.as_slice()).ok()?;
        serde_json::from_slice(&json).ok()
    }
}

/// Removes the oldest changes until at most `capacity` are left. Returns the newest position that
/// was removed.
fn keep_newest(changes: &mut BTreeSet<Change>, capacity: usize) -> Option<Position> {
    let last_removed = changes.len().checked_sub(capacity + 1)?;
    let mut positions: Vec<Position> = changes.iter().map(|(_, position)| *position).collect();
    let cutoff = *positions.select_nth_unstable(last_removed).1;

    changes.retain(|(_, position)| *position > cutoff);
    Some(cutoff)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_before_an_expired_delete_are_in_doubt() {
        let mut tombstones = Tombstones::default();
        for (key, position) in [(1, 30), (2, 10), (3, 20), (1, 5)] {
            tombstones.add_latest_delete(key, position);
        }
        tombstones.expire(3);
        assert!(!tombstones.is_expired(0));

        tombstones.expire(1);
        assert!(tombstones.is_expired(19) && !tombstones.is_expired(20));
        assert_eq!(tombstones.next_change(1, 29), Some(30));
        assert_eq!(tombstones.next_change(1, 30), None);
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
