//! Divides work among several machines.

use std::str::FromStr;

/// One of several parts, such as `2/3`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TestPartition {
    /// From 1.
    index: u32,
    count: u32,
}

impl TestPartition {
    /// Whether the thing with this name is in this part. This depends only on the name, so new
    /// tests do not move others.
    #[must_use]
    pub fn has(self, name: &str) -> bool {
        let [a, b, c, d, ..] = *blake3::hash(name.as_bytes()).as_bytes();
        u32::from_le_bytes([a, b, c, d]) % self.count + 1 == self.index
    }
}

impl FromStr for TestPartition {
    type Err = &'static str;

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
        partition
            .ok_or("write the number of the part, from 1, and the number of parts, such as `2/3`")
    }
}
