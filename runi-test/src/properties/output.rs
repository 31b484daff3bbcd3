//! Writes property test inputs, and compares sink outputs.

use super::source::{SyntheticSource, is_printable};
use crate::capture::{CaptureError, CapturedRun, TestInputs};
use crate::table::{TestRow, TestTable};
use runi_engine::EngineError;
use runi_model::contract::Mask;
use runi_model::ir::{DataLocation, SinkNode};
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// Writes a source's rows to files of at most `batch` rows. A record batch never spans two files.
pub(super) fn add_input(
    inputs: &mut TestInputs,
    name: &str,
    table: &TestTable,
    batch: usize,
) -> Result<(), CaptureError> {
    let stem = inputs.locations.len();
    let chunks: Vec<&[TestRow]> = if table.rows.is_empty() {
        vec![&[]]
    } else {
        table.rows.chunks(batch).collect()
    };
    for (number, rows) in chunks.into_iter().enumerate() {
        let path = inputs.root.join(format!("{stem}-{number:06}.csv"));
        let text = TestTable::new(&table.columns, rows.to_vec()).to_input();
        std::fs::write(&path, text).map_err(EngineError::io("write", &path))?;
    }
    inputs.locations.insert(
        name.to_owned(),
        DataLocation::new(format!("{stem}-*.csv"), TestTable::input_format()),
    );
    Ok(())
}

pub(super) fn inputs(
    sources: &[SyntheticSource],
    tables: &[TestTable],
    batch: usize,
) -> Result<TestInputs, CaptureError> {
    let mut inputs = TestInputs::temporary()?;
    for (source, table) in sources.iter().zip(tables) {
        add_input(&mut inputs, &source.name, table, batch)?;
    }
    Ok(inputs)
}

/// The columns that an example can contain.
pub(super) fn printable(table: &TestTable) -> TestTable {
    let is_clean = |at: usize| {
        table
            .rows
            .iter()
            .all(|row| row[at].as_deref().is_none_or(is_printable))
    };
    table.select(
        table
            .columns
            .iter()
            .filter(|name| table.position(name).is_some_and(is_clean)),
    )
}

/// The rows of a sink, without encrypted columns, which differ even for equal values.
#[derive(Debug, Clone, Default)]
pub(super) struct ComparableOutput {
    pub(super) table: TestTable,
    floats: BTreeSet<String>,
}

impl ComparableOutput {
    pub(super) fn of(captured: &CapturedRun, sink: &SinkNode) -> Self {
        let Some((schema, batches)) = captured.sinks.get(&sink.name) else {
            return Self::default();
        };
        let floats = schema
            .fields()
            .iter()
            .filter(|field| field.data_type().is_floating())
            .map(|field| field.name().clone())
            .collect();
        let all = Self {
            table: TestTable::from_batches(schema, batches).unwrap_or_default(),
            floats,
        };
        all.only(|name| {
            sink.columns
                .iter()
                .all(|column| column.name != *name || column.mask != Some(Mask::Encrypt))
        })
    }

    pub(super) fn only(&self, keep: impl Fn(&String) -> bool) -> Self {
        Self {
            table: self
                .table
                .select(self.table.columns.iter().filter(|name| keep(name))),
            floats: self.floats.clone(),
        }
    }

    /// The sorted rows, each split into its exact cells and its floats.
    fn sorted(&self) -> Vec<(Vec<Option<&str>>, Vec<f64>)> {
        let mut rows = Vec::new();
        for row in &self.table.rows {
            let (mut exact, mut floats) = (Vec::new(), Vec::new());
            for (name, cell) in self.table.columns.iter().zip(row) {
                match cell
                    .as_ref()
                    .filter(|_| self.floats.contains(name))
                    .and_then(|text| text.parse::<f64>().ok())
                {
                    Some(float) if float.is_finite() => {
                        exact.push(Some(""));
                        floats.push(float);
                    }
                    _ => exact.push(cell.as_deref()),
                }
            }
            rows.push((exact, floats));
        }

        // The last digits of one float must not decide the order if a later one differs.
        let coarse = |floats: &[f64]| floats.iter().map(|float| *float as f32).collect::<Vec<_>>();
        rows.sort_by(|a, b| {
            a.0.cmp(&b.0).then_with(|| {
                coarse(&a.1)
                    .partial_cmp(&coarse(&b.1))
                    .unwrap_or(Ordering::Equal)
            })
        });
        rows
    }

    /// Compares the rows, ignoring their order and float rounding error.
    pub(super) fn equals(&self, other: &Self) -> bool {
        let is_near = |(a, b): (&f64, &f64)| (a - b).abs() <= 1e-6 * a.abs().max(b.abs()).max(1.0);
        let (ours, theirs) = (self.sorted(), other.sorted());
        ours.len() == theirs.len()
            && ours
                .iter()
                .zip(&theirs)
                .all(|(a, b)| a.0 == b.0 && a.1.iter().zip(&b.1).all(is_near))
    }

    /// Whether a column has the same values in both.
    pub(super) fn agrees_in(&self, other: &Self, column: &String) -> bool {
        self.only(|name| name == column)
            .equals(&other.only(|name| name == column))
    }
}
