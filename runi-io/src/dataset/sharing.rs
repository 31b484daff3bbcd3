//! Avoids repeated work on large states, which one run reads and clones several times.

use super::DatasetState;
use runi_model::lock;
use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex};

/// The number of decoded states that are kept.
const CACHED_STATES: usize = 4;

/// A smaller document is decoded quickly, and must not evict a large one.
const MIN_CACHED_BYTES: usize = 16 * 1024;

/// The large states that were decoded last, newest first. They are identified by the hash of their
/// document, so an entry is never out of date.
static DECODED: Mutex<VecDeque<(blake3::Hash, DatasetState)>> = Mutex::new(VecDeque::new());

/// Parses a document whose BLAKE3 hash is `hash`, or clones the result of an earlier call.
pub(super) fn parse_state(json: &str, hash: blake3::Hash) -> serde_json::Result<DatasetState> {
    if json.len() < MIN_CACHED_BYTES {
        return serde_json::from_str(json);
    }
    if let Some((_, state)) = lock(&DECODED).iter().find(|(known, _)| *known == hash) {
        return Ok(state.clone());
    }

    let state: DatasetState = serde_json::from_str(json)?;
    let mut decoded = lock(&DECODED);
    decoded.push_front((hash, state.clone()));
    decoded.truncate(CACHED_STATES);
    Ok(state)
}

/// A value that its clones share until one of them is borrowed mutably.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopyOnWrite<T>(Arc<T>);

impl<T> From<T> for CopyOnWrite<T> {
    fn from(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Deref for CopyOnWrite<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Clone> DerefMut for CopyOnWrite<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_share_their_value_until_one_changes() {
        let original = CopyOnWrite::from(vec![1]);
        let mut copy = original.clone();
        assert!(Arc::ptr_eq(&original.0, &copy.0));

        copy.push(2);
        assert_eq!(*original, [1]);
        assert_eq!(*copy, [1, 2]);
    }
}
