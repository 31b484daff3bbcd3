//! The result of the rules: one bit per rule and row.

use arrow::buffer::BooleanBuffer;

/// The rules that each row of a batch violates. The bits of a row are next to each other, so that
/// valid rows can be found fast.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleVerdicts {
    rules: usize,
    rows: usize,
    /// The number of 64-bit words per row.
    words: usize,
    /// The bits of all rows, row by row.
    bits: Vec<u64>,
}

/// A set of rules, such as all rules with the policy `quarantine`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleMask {
    words: Vec<u64>,
}

impl RuleMask {
    /// An empty set for a contract with `rules` rules.
    #[must_use]
    pub fn none(rules: usize) -> Self {
        Self {
            words: vec![0; words_for(rules)],
        }
    }

    /// Adds a rule. A bit that is out of range is ignored.
    pub fn insert(&mut self, bit: usize) {
        if let Some(word) = self.words.get_mut(bit / 64) {
            *word |= 1 << (bit % 64);
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    #[must_use]
    pub fn contains(&self, bit: usize) -> bool {
        self.words
            .get(bit / 64)
            .is_some_and(|word| word >> (bit % 64) & 1 == 1)
    }
}

impl RuleVerdicts {
    /// Creates the result for `rows` rows that violate none of `rules` rules.
    #[must_use]
    pub fn new(rules: usize, rows: usize) -> Self {
        let words = words_for(rules);
        Self {
            rules,
            rows,
            words,
            bits: vec![0; words * rows],
        }
    }

    /// The number of rows.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// The result for the rows whose bit is set.
    pub(crate) fn filter(&self, keep: &BooleanBuffer) -> Self {
        let bits = keep
            .set_indices()
            .filter_map(|row| self.bits.get(row * self.words..(row + 1) * self.words))
            .flatten()
            .copied();
        Self {
            rules: self.rules,
            rows: keep.count_set_bits(),
            words: self.words,
            bits: bits.collect(),
        }
    }

    /// Whether no row violates a rule.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.bits.iter().all(|word| *word == 0)
    }

    /// Records that a row violates a rule. A row or a bit that is out of range is ignored.
    pub fn set(&mut self, row: usize, bit: usize) {
        if bit < self.rules
            && let Some(word) = self.bits.get_mut(row * self.words + bit / 64)
        {
            *word |= 1 << (bit % 64);
        }
    }

    /// Records that all rows in `rows` violate a rule.
    pub fn set_rows(&mut self, rows: &BooleanBuffer, bit: usize) {
        for row in rows.set_indices() {
            self.set(row, bit);
        }
    }

    /// Forgets that the rows in `rows` violate the rules of `mask`.
    pub(crate) fn clear_rows(&mut self, rows: &BooleanBuffer, mask: &RuleMask) {
        for row in rows.set_indices() {
            let words = self.bits.iter_mut().skip(row * self.words);
            for (word, cleared) in words.zip(&mask.words) {
                *word &= !cleared;
            }
        }
    }

    /// Whether a row violates a rule.
    #[must_use]
    pub fn is_set(&self, row: usize, bit: usize) -> bool {
        bit < self.rules
            && self
                .bits
                .get(row * self.words + bit / 64)
                .is_some_and(|word| word >> (bit % 64) & 1 == 1)
    }

    /// The rules that a row violates, in ascending order.
    pub fn broken(&self, row: usize) -> impl Iterator<Item = usize> + '_ {
        let start = row * self.words;
        let words = self.bits.get(start..start + self.words).unwrap_or_default();
        words
            .iter()
            .enumerate()
            .flat_map(|(index, word)| BitIter(*word).map(move |bit| index * 64 + bit))
    }

    /// The number of rows that violate each rule.
    #[must_use]
    pub fn counts(&self) -> Vec<u64> {
        let mut counts = vec![0; self.rules];
        for row in self.bits.chunks_exact(self.words.max(1)) {
            for (index, word) in row.iter().enumerate() {
                for bit in BitIter(*word) {
                    if let Some(count) = counts.get_mut(index * 64 + bit) {
                        *count += 1;
                    }
                }
            }
        }
        counts
    }

    /// The rows that violate at least one rule of `mask`.
    #[must_use]
    pub fn rows_with(&self, mask: &RuleMask) -> BooleanBuffer {
        match (self.words, mask.words.as_slice()) {
            (1, [mask]) => {
                let mut words = self.bits.iter();
                BooleanBuffer::collect_bool(self.rows, |_| {
                    words.next().is_some_and(|word| word & mask != 0)
                })
            }
            (_, mask) => {
                let mut rows = self.bits.chunks_exact(self.words.max(1));
                BooleanBuffer::collect_bool(self.rows, |_| {
                    rows.next().is_some_and(|row| {
                        row.iter().zip(mask).any(|(word, mask)| word & mask != 0)
                    })
                })
            }
        }
    }
}

/// At least one word, even without rules, so that `chunks_exact` and the row arithmetic need no
/// special case.
fn words_for(rules: usize) -> usize {
    rules.div_ceil(64).max(1)
}

struct BitIter(u64);

impl Iterator for BitIter {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        if self.0 == 0 {
            return None;
        }
        let bit = self.0.trailing_zeros() as usize;
        self.0 &= self.0 - 1;
        Some(bit)
    }
}
