//! Avoids repeated work on large states, which one run reads and writes several times.

use super::DatasetState;
use runi_model::lock;
use std::collections::VecDeque;
use std::sync::Mutex;

/// The number of decoded states that are kept.
const CACHED_STATES: usize = 4;

/// A smaller document is decoded quickly, and must not evict a large one.
const MIN_CACHED_BYTES: usize = 16 * 1024;

/// The large states that were decoded last with their documents, newest first. Entries are found by
/// their content, so none is ever out of date.
static DECODED: Mutex<VecDeque<(String, DatasetState)>> = Mutex::new(VecDeque::new());

pub(super) fn find_state(document: &[u8]) -> Option<DatasetState> {
    let decoded = lock(&DECODED);
    let (_, state) = decoded
        .iter()
        .find(|(known, _)| known.as_bytes() == document)?;
    Some(state.clone())
}

pub(super) fn find_document(state: &DatasetState) -> Option<String> {
    let decoded = lock(&DECODED);
    let (document, _) = decoded.iter().find(|(_, known)| known == state)?;
    Some(document.clone())
}

pub(super) fn insert(document: &str, state: &DatasetState) {
    if document.len() < MIN_CACHED_BYTES {
        return;
    }

    let mut decoded = lock(&DECODED);
    decoded.push_front((document.to_owned(), state.clone()));
    decoded.truncate(CACHED_STATES);
}
