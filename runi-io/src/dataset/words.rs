//! Packs fixed-size records as big-endian 64-bit words, which take less space than JSON.

/// Appends one record to `bytes`.
pub fn pack_words<const N: usize>(bytes: &mut Vec<u8>, words: [u64; N]) {
    bytes.extend_from_slice(words.map(u64::to_be_bytes).as_flattened());
}

/// The records that [`pack_words`] has appended. `None` if the last one is truncated.
#[must_use]
pub fn unpack_words<const N: usize>(bytes: &[u8]) -> Option<impl Iterator<Item = [u64; N]>> {
    let records = bytes.as_chunks::<8>().0.as_chunks::<N>().0.iter();
    let is_complete = bytes.len().is_multiple_of(N * 8);

    is_complete.then(|| records.map(|words| words.map(u64::from_be_bytes)))
}
