//! Shards tests across CI jobs.

use std::str::FromStr;

/// One shard of a test suite, such as `2/3`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TestPartition {
    /// The 1-based shard index.
    index: u32,
    count: u32,
}

impl TestPartition {
    /// Whether the named test belongs to this shard. The assignment depends only on the name, so
    /// adding tests does not move others.
    #[must_use]
    pub fn has(self, name: &str) -> bool {
        let [a, b, c, d, ..] = *blake3::hash(name.as_bytes()).as_bytes();
        u32::from_le_bytes([a, b, c, d]) % self.count + 1 == self.index
    }
}

/// A string that is not a valid [`TestPartition`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("write the number of the part, from 1, and the number of parts, such as `2/3`")]
pub struct ParsePartitionError;

impl FromStr for TestPartition {
    type Err = ParsePartitionError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = |(index, count): (&str, &str)| {
            Some(Self {
                index: index.parse().ok()?,
                count: count.parse().ok()?,
            })
        };
        let partition = text
            .split_once('/')
            .and_then(parse)
            .filter(|partition| (1..=partition.count).contains(&partition.index));
        partition.ok_or(ParsePartitionError)
    }
}
