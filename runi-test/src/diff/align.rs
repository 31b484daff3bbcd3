//! Aligns expected rows with the actual rows that are equal or most similar to them.

use crate::table::TestRow;
use runi_model::ir::Tolerance;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, VecDeque};

/// The maximum number of row pairs to compare exhaustively. Larger tables use an index.
const ALL_PAIRS: usize = 40_000;
/// How many of its rarest cells a row looks up in the index.
const RAREST_CELLS: usize = 3;
/// How many candidate rows are tried for each of those cells.
const NEAREST_ROWS: usize = 8;
/// The maximum number of matching rounds for unmatched rows.
const ROUNDS: usize = 8;
/// The comparison budget for rows that are within the tolerance of several others. Exceeding it can
/// cause a false failure, but never a false pass.
const MAX_COMPARISONS: usize = 10_000_000;

/// A finite value to which a tolerance applies.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum ApproximateValue {
    Number(f64),
    Nanoseconds(i128),
}

/// A column with a tolerance, and its values by row.
pub(super) struct ApproximateColumn {
    pub(super) tolerance: Tolerance,
    pub(super) expected: Vec<Option<ApproximateValue>>,
    pub(super) actual: Vec<Option<ApproximateValue>>,
}

/// Both tables, reduced to their common columns in canonical form.
pub(super) struct ComparedTables {
    pub(super) expected: Vec<TestRow>,
    pub(super) actual: Vec<TestRow>,
    /// For each expected row, whether all cells parse as their column types.
    pub(super) is_valid: Vec<bool>,
    /// For each column, its tolerance and values, if it has a tolerance.
    pub(super) measures: Vec<Option<ApproximateColumn>>,
}

/// The indexes of expected and of actual rows.
type RowCandidates = (Vec<usize>, Vec<usize>);

/// A matching between expected and actual rows.
pub(super) struct RowPairs {
    /// The actual row matched to each expected row.
    pub(super) actual: Vec<Option<usize>>,
    /// The expected row matched to each actual row.
    pub(super) expected: Vec<Option<usize>>,
}

impl RowPairs {
    fn join(&mut self, expected: usize, actual: usize) {
        (self.actual[expected], self.expected[actual]) = (Some(actual), Some(expected));
    }

    /// The pairs that have to move so that both tables have the same order: all except a longest
    /// increasing subsequence.
    pub(super) fn moved(&self) -> Vec<(usize, usize)> {
        let pairs: Vec<(usize, usize)> = self
            .actual
            .iter()
            .enumerate()
            .filter_map(|(row, actual)| Some((row, (*actual)?)))
            .collect();

        // For each length, the subsequence end with the lowest actual row.
        let mut ends: Vec<usize> = Vec::new();
        let mut previous = Vec::with_capacity(pairs.len());
        for (at, (_, actual)) in pairs.iter().enumerate() {
            let length = ends.partition_point(|end| pairs[*end].1 < *actual);
            previous.push(length.checked_sub(1).map(|shorter| ends[shorter]));
            match ends.get_mut(length) {
                Some(end) => *end = at,
                None => ends.push(at),
            }
        }

        let mut stays = vec![false; pairs.len()];
        std::iter::successors(ends.last().copied(), |at| previous[*at])
            .for_each(|at| stays[at] = true);
        pairs
            .into_iter()
            .zip(stays)
            .filter(|(_, stays)| !stays)
            .map(|(pair, _)| pair)
            .collect()
    }
}

impl ApproximateColumn {
    fn is_close(&self, expected: usize, actual: usize) -> bool {
        // The second term allows for binary rounding error: 1.01 is within 0.01 of 1.
        let is_within = |old: f64, new: f64, limit: f64| {
            (old - new).abs() <= limit + old.abs().max(new.abs()) * 2.0 * f64::EPSILON
        };
        match (self.expected[expected], self.actual[actual], self.tolerance) {
            (
                Some(ApproximateValue::Number(old)),
                Some(ApproximateValue::Number(new)),
                Tolerance::Absolute(limit),
            ) => is_within(old, new, limit),
            (
                Some(ApproximateValue::Number(old)),
                Some(ApproximateValue::Number(new)),
                Tolerance::Relative(percent),
            ) => is_within(old, new, old.abs() * (percent / 100.0)),
            (
                Some(ApproximateValue::Nanoseconds(old)),
                Some(ApproximateValue::Nanoseconds(new)),
                Tolerance::Time(limit),
            ) => (old - new).abs() <= i128::from(limit.ms) * 1_000_000,
            _ => false,
        }
    }
}

impl ComparedTables {
    pub(super) fn is_same_cell(&self, expected: usize, actual: usize, column: usize) -> bool {
        self.expected[expected][column] == self.actual[actual][column]
            || self.measures[column]
                .as_ref()
                .is_some_and(|measures| measures.is_close(expected, actual))
    }

    pub(super) fn is_same_row(&self, expected: usize, actual: usize) -> bool {
        self.is_valid[expected]
            && (0..self.measures.len()).all(|column| self.is_same_cell(expected, actual, column))
    }

    /// Matches equal rows first, then the remaining rows by `key`, or by similarity if `key` is
    /// empty.
    pub(super) fn pairs(&self, key: &[usize], is_ordered: bool) -> RowPairs {
        let mut pairs = RowPairs {
            actual: vec![None; self.expected.len()],
            expected: vec![None; self.actual.len()],
        };

        // Prefer positional matching, which disambiguates rows within each other's tolerance.
        if self.expected.len() == self.actual.len()
            && (0..self.actual.len()).all(|row| self.is_same_row(row, row))
        {
            (0..self.actual.len()).for_each(|row| pairs.join(row, row));
            return pairs;
        }

        // Match the common prefix and suffix first, so that an insertion does not make duplicate
        // rows appear moved.
        if is_ordered {
            let is_same = |(one, other): &(usize, usize)| self.is_same_row(*one, *other);
            let start = (0..self.expected.len())
                .zip(0..self.actual.len())
                .take_while(is_same)
                .count();
            let end = (start..self.expected.len())
                .rev()
                .zip((start..self.actual.len()).rev())
                .take_while(is_same);
            (0..start)
                .zip(0..start)
                .chain(end)
                .for_each(|(one, other)| pairs.join(one, other));
        }

        let exact: Vec<usize> = (0..self.measures.len())
            .filter(|column| self.measures[*column].is_none())
            .collect();
        let mut comparisons = MAX_COMPARISONS;
        for mut group in self.groups(&exact, &pairs) {
            group.0.retain(|row| self.is_valid[*row]);
            self.pair_equal(group, &mut pairs, &mut comparisons);
        }

        for group in self.groups(key, &pairs) {
            self.pair_similar(group, !key.is_empty(), &mut pairs);
        }
        pairs
    }

    /// The unmatched rows, grouped by their cells in `columns`.
    fn groups(&self, columns: &[usize], pairs: &RowPairs) -> Vec<RowCandidates> {
        let mut groups: BTreeMap<Vec<&Option<String>>, RowCandidates> = BTreeMap::new();
        for (at, row) in self
            .expected
            .iter()
            .enumerate()
            .filter(|(at, _)| pairs.actual[*at].is_none())
        {
            groups
                .entry(columns.iter().map(|column| &row[*column]).collect())
                .or_default()
                .0
                .push(at);
        }

        for (at, row) in self
            .actual
            .iter()
            .enumerate()
            .filter(|(at, _)| pairs.expected[*at].is_none())
        {
            groups
                .entry(columns.iter().map(|column| &row[*column]).collect())
                .or_default()
                .1
                .push(at);
        }

        groups
            .into_values()
            .filter(|(expected, actual)| !expected.is_empty() && !actual.is_empty())
            .collect()
    }

    /// Finds a maximum matching among rows that differ only in columns with a tolerance.
    fn pair_equal(
        &self,
        (mut expected, mut actual): RowCandidates,
        pairs: &mut RowPairs,
        comparisons: &mut usize,
    ) {
        let old = |row: usize| {
            self.measures
                .iter()
                .flatten()
                .map(move |measures| measures.expected[row])
        };
        let new = |row: usize| {
            self.measures
                .iter()
                .flatten()
                .map(move |measures| measures.actual[row])
        };

        expected.sort_by(|a, b| {
            old(*a)
                .partial_cmp(old(*b))
                .unwrap_or(std::cmp::Ordering::Equal)
        });
        actual.sort_by(|a, b| {
            new(*a)
                .partial_cmp(new(*b))
                .unwrap_or(std::cmp::Ordering::Equal)
        });

        let (mut left, mut right) = (0, 0);
        while let (Some(&one), Some(&other)) = (expected.get(left), actual.get(right)) {
            if self.is_same_row(one, other) {
                pairs.join(one, other);
                (left, right) = (left + 1, right + 1);
            } else if old(one).lt(new(other)) {
                left += 1;
            } else {
                right += 1;
            }
        }

        // With several such columns, sorting does not find all pairs.
        if actual.iter().any(|row| pairs.expected[*row].is_none()) {
            expected.retain(|row| pairs.actual[*row].is_none());
            expected
                .into_iter()
                .for_each(|row| self.augment(row, &actual, pairs, comparisons));
        }
    }

    /// Searches for an augmenting path from the row `start`, and rematches the rows along it.
    fn augment(
        &self,
        start: usize,
        actual: &[usize],
        pairs: &mut RowPairs,
        comparisons: &mut usize,
    ) {
        let mut reached_from: HashMap<usize, usize> = HashMap::new();
        let mut queue = VecDeque::from([start]);
        while let Some(row) = queue.pop_front() {
            let Some(left) = comparisons.checked_sub(actual.len()) else {
                return;
            };
            *comparisons = left;

            for &other in actual {
                if !self.is_same_row(row, other) || reached_from.contains_key(&other) {
                    continue;
                }
                reached_from.insert(other, row);
                if let Some(partner) = pairs.expected[other] {
                    queue.push_back(partner);
                    continue;
                }

                let mut free = Some(other);
                while let Some((other, row)) =
                    free.and_then(|other| Some((other, *reached_from.get(&other)?)))
                {
                    free = pairs.actual[row];
                    pairs.join(row, other);
                }
                return;
            }
        }
    }

    /// Pairs the most similar rows first. Unless they have the same key, they must share half of
    /// their cells.
    fn pair_similar(
        &self,
        (mut expected, mut actual): RowCandidates,
        has_key: bool,
        pairs: &mut RowPairs,
    ) {
        let width = self.measures.len();
        for _ in 0..ROUNDS {
            let mut scored: Vec<(Reverse<usize>, usize, usize, usize)> = Vec::new();
            for (left, right) in self.candidates(&expected, &actual) {
                let same = (0..width)
                    .filter(|column| self.is_same_cell(expected[left], actual[right], *column))
                    .count();
                if same > 0 && (has_key || same * 2 >= width) {
                    scored.push((
                        Reverse(same),
                        left.abs_diff(right),
                        expected[left],
                        actual[right],
                    ));
                }
            }

            if scored.is_empty() {
                return;
            }
            scored.sort_unstable();
            for (_, _, one, other) in scored {
                if pairs.actual[one].is_none() && pairs.expected[other].is_none() {
                    pairs.join(one, other);
                }
            }

            expected.retain(|row| pairs.actual[*row].is_none());
            actual.retain(|row| pairs.expected[*row].is_none());
        }
    }

    /// Pairs of positions in `expected` and `actual` whose rows may be similar.
    fn candidates(&self, expected: &[usize], actual: &[usize]) -> Vec<(usize, usize)> {
        if expected.len().saturating_mul(actual.len()) <= ALL_PAIRS {
            return (0..expected.len())
                .flat_map(|left| (0..actual.len()).map(move |right| (left, right)))
                .collect();
        }

        let mut index: HashMap<(usize, &Option<String>), Vec<usize>> = HashMap::new();
        for (right, row) in actual.iter().enumerate() {
            self.actual[*row]
                .iter()
                .enumerate()
                .for_each(|cell| index.entry(cell).or_default().push(right));
        }

        let mut found = Vec::new();
        for (left, row) in expected.iter().enumerate() {
            let mut lists: Vec<&Vec<usize>> = self.expected[*row]
                .iter()
                .enumerate()
                .filter_map(|cell| index.get(&cell))
                .collect();
            lists.sort_by_key(|list| list.len());
            for list in lists.into_iter().take(RAREST_CELLS) {
                let nearest = list
                    .partition_point(|right| *right < left)
                    .saturating_sub(NEAREST_ROWS / 2);
                let first = nearest.min(list.len().saturating_sub(NEAREST_ROWS));
                found.extend(
                    list.iter()
                        .skip(first)
                        .take(NEAREST_ROWS)
                        .map(|right| (left, *right)),
                );
            }
        }

        found
    }
}
