//! Computes the BLAKE3 hash of a file from reads in any order.
//!
//! BLAKE3 is a Merkle tree over chunks of 1 KiB
//! ([specification](https://github.com/BLAKE3-team/BLAKE3-specs/blob/master/blake3.pdf), section
//! 2.1), so each subtree can be hashed on its own. A range that was read takes a few chaining values,
//! plus the bytes of the incomplete chunks at its ends. The result equals [`blake3::hash`].

use blake3::hazmat::{
    ChainingValue, HasherExt, Mode, left_subtree_len, max_subtree_len, merge_subtrees_non_root,
    merge_subtrees_root,
};
use runi_model::lock;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Mutex;

const CHUNK: u64 = blake3::CHUNK_LEN as u64;

/// Limits the memory for a file that is read in many scattered ranges. Further ones are read again.
const MAX_SEGMENTS: usize = 1 << 16;

/// The hash of a file in progress. All readers of the file share it.
pub(super) struct ReadHasher {
    size: u64,
    segments: Mutex<Segments>,
}

impl ReadHasher {
    pub(super) fn new(size: u64) -> Self {
        Self {
            size,
            segments: Mutex::default(),
        }
    }

    /// As [`ReadHasher::add`], unless the memory limit is reached.
    pub(super) fn observe(&self, offset: u64, bytes: &[u8]) {
        let has_room = lock(&self.segments).0.len() < MAX_SEGMENTS;
        if has_room {
            self.add(offset, bytes);
        }
    }

    /// Hashes those of the `bytes` at `offset` that are still missing.
    pub(super) fn add(&self, offset: u64, bytes: &[u8]) {
        let end = offset.saturating_add(bytes.len() as u64).min(self.size);
        let gaps = lock(&self.segments).gaps(offset.min(end)..end);

        // Hash without the lock, so that workers do not wait for each other.
        let mut hashed = Vec::new();
        for gap in gaps {
            let mut start = gap.start;
            while start < gap.end {
                let rest = &bytes[(start - offset) as usize..(gap.end - offset) as usize];
                let segment = Segment::first_of(rest, start, self.size);
                let next = start + segment.size();
                hashed.push((start, segment));
                start = next;
            }
        }

        let mut segments = lock(&self.segments);
        for (start, segment) in hashed {
            segments.insert(start, segment, self.size);
        }
    }

    /// The ranges that were not hashed yet, in ascending order.
    pub(super) fn missing(&self) -> Vec<Range<u64>> {
        lock(&self.segments).gaps(0..self.size)
    }

    /// `None` if bytes are missing.
    pub(super) fn finalize(&self) -> Option<blake3::Hash> {
        let segments = lock(&self.segments);
        if !segments.gaps(0..self.size).is_empty() {
            return None;
        }
        if self.size <= CHUNK {
            return Some(blake3::hash(&segments.chunk(0..self.size)));
        }

        let (left, right) = segments.children(0..self.size);
        Some(merge_subtrees_root(&left, &right, Mode::Hash))
    }
}

/// Leaves out the segments, which have bytes of the file.
impl fmt::Debug for ReadHasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadHasher").finish_non_exhaustive()
    }
}

enum Segment {
    /// A part of one chunk.
    Fragment(Vec<u8>),
    /// A complete subtree. It is never the root, which is hashed differently.
    Subtree { size: u64, value: ChainingValue },
}

impl Segment {
    /// The longest segment at the beginning of `bytes`, which are at `start` in their file.
    fn first_of(bytes: &[u8], start: u64, file_size: u64) -> Self {
        let available = (bytes.len() as u64).min(file_size - 1);
        let rest_of_chunk = CHUNK - start % CHUNK;
        if rest_of_chunk < CHUNK || available < CHUNK {
            return Self::Fragment(bytes[..bytes.len().min(rest_of_chunk as usize)].to_vec());
        }

        let fitting = 1_u64 << available.ilog2();
        let size = max_subtree_len(start).map_or(fitting, |aligned| aligned.min(fitting));
        Self::Subtree {
            size,
            value: hash_subtree(start, &bytes[..size as usize]),
        }
    }

    fn size(&self) -> u64 {
        match self {
            Self::Fragment(bytes) => bytes.len() as u64,
            Self::Subtree { size, .. } => *size,
        }
    }
}

fn hash_subtree(start: u64, bytes: &[u8]) -> ChainingValue {
    blake3::Hasher::new()
        .set_input_offset(start)
        .update(bytes)
        .finalize_non_root()
}

/// Disjoint segments, by their offset.
#[derive(Default)]
struct Segments(BTreeMap<u64, Segment>);

impl Segments {
    /// The parts of `range` that no segment covers.
    fn gaps(&self, range: Range<u64>) -> Vec<Range<u64>> {
        let before = self.0.range(..range.start).next_back();
        let mut next = range.start;

        let mut gaps = Vec::new();
        for (start, segment) in before.into_iter().chain(self.0.range(range.clone())) {
            if *start > next {
                gaps.push(next..*start);
            }
            next = next.max(*start + segment.size());
        }
        if next < range.end {
            gaps.push(next..range.end);
        }
        gaps
    }

    /// Adds a segment, and merges the subtrees that it completes.
    fn insert(&mut self, start: u64, segment: Segment, file_size: u64) {
        // Another reader may have added some of these bytes in the meantime.
        let range = start..start + segment.size();
        if self.gaps(range.clone()).first() != Some(&range) {
            return;
        }

        let mut size = match &segment {
            Segment::Fragment(_) => CHUNK,
            Segment::Subtree { size, .. } => 2 * *size,
        };
        self.0.insert(start, segment);

        while size < file_size {
            let first = start - start % size;
            let node = first..first + size;
            if !self.gaps(node.clone()).is_empty() {
                break;
            }

            let value = self.value(node.clone());
            let merged: Vec<u64> = self.0.range(node).map(|(start, _)| *start).collect();
            for start in merged {
                self.0.remove(&start);
            }
            self.0.insert(first, Segment::Subtree { size, value });
            size *= 2;
        }
    }

    /// The chaining value of a node without gaps.
    fn value(&self, node: Range<u64>) -> ChainingValue {
        let node_size = node.end - node.start;
        match self.0.get(&node.start) {
            Some(Segment::Subtree { size, value }) if *size == node_size => *value,
            _ if node_size <= CHUNK => hash_subtree(node.start, &self.chunk(node)),
            _ => {
                let (left, right) = self.children(node);
                merge_subtrees_non_root(&left, &right, Mode::Hash)
            }
        }
    }

    fn children(&self, node: Range<u64>) -> (ChainingValue, ChainingValue) {
        let middle = node.start + left_subtree_len(node.end - node.start);
        (self.value(node.start..middle), self.value(middle..node.end))
    }

    /// Joins the fragments of a chunk.
    fn chunk(&self, range: Range<u64>) -> Vec<u8> {
        let mut chunk = Vec::new();
        for (_, segment) in self.0.range(range) {
            if let Segment::Fragment(bytes) = segment {
                chunk.extend_from_slice(bytes);
            }
        }
        chunk
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn content(size: usize) -> Vec<u8> {
        let mut bytes = vec![0; size];
        blake3::Hasher::new().finalize_xof().fill(&mut bytes);
        bytes
    }

    /// Sizes at and around the boundaries of chunks, and any others.
    fn sizes() -> impl Strategy<Value = usize> {
        let near_boundary = (0..34_usize, 0..3_usize)
            .prop_map(|(chunks, extra)| (chunks * 1024 + extra).saturating_sub(1));
        prop_oneof![near_boundary, 0..40_000_usize]
    }

    proptest! {
        #[test]
        fn reads_in_any_order_give_the_hash_of_the_file(
            size in sizes(),
            reads in prop::collection::vec((sizes(), sizes()), 0..12),
        ) {
            let content = content(size);
            let hasher = ReadHasher::new(size as u64);

            let mut is_read = vec![false; size];
            for (offset, length) in reads {
                let range = offset.min(size)..(offset + length / 4).min(size);
                hasher.observe(range.start as u64, &content[range.clone()]);
                is_read[range].fill(true);
            }

            for gap in hasher.missing() {
                let range = gap.start as usize..gap.end as usize;
                prop_assert!(!is_read[range.clone()].contains(&true));
                prop_assert!(hasher.finalize().is_none());
                hasher.add(gap.start, &content[range]);
            }
            prop_assert_eq!(hasher.finalize(), Some(blake3::hash(&content)));
        }
    }

    #[test]
    fn a_contiguous_range_takes_few_segments() {
        let content = content(1 << 20);
        let hasher = ReadHasher::new(content.len() as u64);

        for (index, page) in content[100..].chunks(777).enumerate() {
            hasher.observe(100 + 777 * index as u64, page);
            assert!(lock(&hasher.segments).0.len() < 24);
        }
    }
}
