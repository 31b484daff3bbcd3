//! Shrinks tables while they still reproduce a finding.

use super::source::{SampleCell, SyntheticSource, fit, remove_orphans, size};
use crate::fill::{ExampleSource, fill};
use crate::table::TestTable;
use std::collections::BTreeSet;

/// The maximum number of shrink attempts. A count is used instead of a timeout to keep results
/// deterministic.
const ATTEMPTS: usize = 250;

/// Adds the columns that the tables omit, as an example does.
pub(super) fn filled(sources: &[SyntheticSource], tables: &[TestTable]) -> Option<Vec<TestTable>> {
    let contracts = sources.iter().map(|source| Some(&source.contract));
    let mut examples: Vec<_> = contracts
        .zip(tables)
        .map(|(contract, table)| ExampleSource {
            contract,
            table: table.clone(),
        })
        .collect();
    fill(&mut examples).ok()?;
    let in_order = |(source, example): (&SyntheticSource, &ExampleSource<'_>)| {
        example
            .table
            .select(source.contract.fields.iter().map(|field| &field.name))
    };
    Some(sources.iter().zip(&examples).map(in_order).collect())
}

fn broken(sources: &[SyntheticSource], tables: &[TestTable]) -> Option<usize> {
    let count = |(source, table): (&SyntheticSource, TestTable)| {
        Some(
            source
                .broken(&table.rows)?
                .iter()
                .map(Vec::len)
                .sum::<usize>(),
        )
    };
    sources
        .iter()
        .zip(filled(sources, tables)?)
        .map(count)
        .sum()
}

struct Shrinker<'a, F> {
    sources: &'a [SyntheticSource],
    tables: Vec<TestTable>,
    reproduces: F,
    attempts: usize,
    /// The number of source rule violations. Shrinking must not increase it.
    broken: usize,
}

/// Removes rows, then columns, and then simplifies cells, as long as `reproduces` returns true.
///
/// `reproduces` may receive tables that omit columns. If `is_valid`, rows that reference a removed
/// row are removed too. The columns in `read` are kept for readability, even if an example would
/// fill in the same values.
pub(super) fn shrink(
    sources: &[SyntheticSource],
    tables: &[TestTable],
    is_valid: bool,
    read: &BTreeSet<String>,
    reproduces: impl FnMut(&[TestTable]) -> bool,
) -> Vec<TestTable> {
    let mut shrinker = Shrinker {
        sources,
        tables: tables.to_vec(),
        reproduces,
        attempts: 0,
        broken: broken(sources, tables).unwrap_or(0),
    };
    shrinker.rows(is_valid);
    shrinker.columns(read);
    shrinker.cells();
    shrinker.tables
}

impl<F: FnMut(&[TestTable]) -> bool> Shrinker<'_, F> {
    fn attempt(&mut self, tables: Vec<TestTable>) {
        let Some(broken) = broken(self.sources, &tables).filter(|broken| *broken <= self.broken)
        else {
            return;
        };
        self.attempts += 1;
        if self.attempts <= ATTEMPTS && (self.reproduces)(&tables) {
            (self.tables, self.broken) = (tables, broken);
        }
    }

    /// Tries to remove successively smaller chunks of a table's rows or columns.
    fn remove(
        &mut self,
        number: usize,
        len: fn(&TestTable) -> usize,
        cut: impl Fn(&mut Vec<TestTable>, std::ops::Range<usize>) -> bool,
    ) {
        let mut width = len(&self.tables[number]);
        while width > 0 && self.attempts < ATTEMPTS {
            // Remove from the end first, because the first rows hold the boundary values.
            let mut end = len(&self.tables[number]);
            while end > 0 {
                let start = end.saturating_sub(width);
                let mut tables = self.tables.clone();
                if cut(&mut tables, start..end) {
                    self.attempt(tables);
                }
                end = start.min(len(&self.tables[number]));
            }
            width = if width == 1 {
                0
            } else {
                width.min(len(&self.tables[number])).div_ceil(2)
            };
        }
    }

    fn rows(&mut self, is_valid: bool) {
        let sources = self.sources;
        loop {
            let before = size(&self.tables);
            for number in 0..sources.len() {
                let cut = |tables: &mut Vec<TestTable>, range| {
                    tables[number].rows.drain(range);
                    if is_valid {
                        remove_orphans(sources, tables);
                    }
                    true
                };
                self.remove(number, |table| table.rows.len(), cut);
            }
            if sources.len() == 1 || size(&self.tables) == before {
                return;
            }
        }
    }

    fn columns(&mut self, read: &BTreeSet<String>) {
        for number in 0..self.tables.len() {
            let cut = |tables: &mut Vec<TestTable>, range: std::ops::Range<usize>| {
                let removed: Vec<String> = tables[number].columns[range]
                    .iter()
                    .filter(|name| !read.contains(*name))
                    .cloned()
                    .collect();
                tables[number] = tables[number].select(
                    tables[number]
                        .columns
                        .iter()
                        .filter(|name| !removed.contains(name)),
                );
                !removed.is_empty()
                    && !tables[number].columns.is_empty()
                    && !tables[number].rows.is_empty()
            };
            self.remove(number, |table| table.columns.len(), cut);
        }
    }

    /// A value is replaced in all tables at once, so that rows still join and tie.
    fn cells(&mut self) {
        let mut seen: Vec<String> = Vec::new();
        for (number, source) in self.sources.iter().enumerate() {
            for (row, at) in (0..self.tables[number].rows.len())
                .flat_map(|row| (0..source.contract.fields.len()).map(move |at| (row, at)))
            {
                let table = &self.tables[number];
                let Some(field) = table
                    .columns
                    .get(at)
                    .and_then(|name| source.contract.field(name))
                else {
                    continue;
                };
                let Some(old) = table.rows[row][at]
                    .clone()
                    .filter(|old| old.len() > 3 && !seen.contains(old))
                else {
                    continue;
                };

                let simple = if field.ty.is_numeric() {
                    ["1", "2", "3", "4"]
                } else {
                    ["a", "b", "c", "d"]
                };
                let days = ["2026-01-01", "2026-01-02", "2026-01-03", "2026-01-04"];
                let is_new = |text: &String| {
                    !self
                        .tables
                        .iter()
                        .flat_map(|table| &table.rows)
                        .flatten()
                        .flatten()
                        .any(|cell| cell == text)
                };
                let new: SampleCell = simple
                    .iter()
                    .chain(&days)
                    .filter_map(|text| fit(text, &field.ty))
                    .find(is_new);
                seen.extend(new.iter().chain([&old]).cloned());

                let mut tables = self.tables.clone();
                let cells = tables
                    .iter_mut()
                    .flat_map(|table| &mut table.rows)
                    .flatten();
                cells
                    .filter(|cell| cell.as_ref() == Some(&old))
                    .for_each(|cell| cell.clone_from(&new));
                if new.is_some_and(|new| new.len() <= old.len()) {
                    self.attempt(tables);
                }
            }
        }
    }
}
