//! Sliding window frames, as in `over (order by day rows between 2 preceding and current row)`.
//!
//! DataFusion adds the rows that enter the frame, and retracts those that leave it. For floats,
//! this accumulates rounding errors, and an infinity never goes away. Other aggregates, such as
//! `bool_or`, cannot retract at all. A [`MovingFrame`] therefore keeps its rows, and reaggregates
//! them for each output row.
//!
//! That would be too slow for long frames, which use the two-stacks algorithm instead: they keep an
//! aggregate state for every suffix of the older rows, and one state for the newer rows.

use super::corrected::AccumulatorFactory;
use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::concat;
use datafusion::common::{Result, ScalarValue, not_impl_err};
use datafusion::logical_expr::Accumulator;
use std::collections::VecDeque;
use std::sync::Arc;

/// Frames longer than this keep suffix states.
const SHORT: usize = 256;

/// The number of suffix states per array.
const TOTALS: usize = 1024;

#[derive(Debug)]
pub(super) struct MovingFrame {
    call: AccumulatorFactory,
    rows: FrameRows,
    totals: Option<SuffixStates>,
}

impl MovingFrame {
    /// Creates an empty frame.
    ///
    /// # Errors
    ///
    /// If the aggregate does not support these arguments.
    pub(super) fn new(call: AccumulatorFactory) -> Result<Self> {
        call.accumulator()?;
        Ok(Self {
            call,
            rows: FrameRows::default(),
            totals: None,
        })
    }
}

impl Accumulator for MovingFrame {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        if let Some(totals) = &mut self.totals {
            totals.new_rows.update_batch(values)?;
        }
        self.rows.add(values)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let count = count(values);
        self.totals.take_if(|totals| !totals.remove_first(count));
        self.rows.remove_first(count);
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if self.rows.count() > SHORT && self.call.has_small_state() {
            let totals = match self.totals.take() {
                Some(totals) => totals,
                None => SuffixStates::new(&self.call, &self.rows)?,
            };
            return self.totals.insert(totals).evaluate(&self.call);
        }
        self.totals = None;
        let mut all = self.call.accumulator()?;
        for rows in &self.rows.parts {
            all.update_batch(rows)?;
        }
        all.evaluate()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        not_impl_err!("a window has no partial result")
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        not_impl_err!("a window has no partial result")
    }

    fn size(&self) -> usize {
        let bytes = |parts: &mut dyn Iterator<Item = &Vec<ArrayRef>>| -> usize {
            parts
                .flatten()
                .map(|values| values.to_data().get_slice_memory_size().unwrap_or(0))
                .sum()
        };
        size_of_val(self)
            + bytes(&mut self.rows.parts.iter())
            + self
                .totals
                .as_ref()
                .map_or(0, |totals| bytes(&mut totals.old_rows.iter()))
    }
}

/// The number of rows in the arguments of an aggregate.
fn count(values: &[ArrayRef]) -> usize {
    values.first().map_or(0, |values| values.len())
}

/// The arguments of all rows in the frame. Each part is longer than the next, so there are few.
#[derive(Debug, Default)]
struct FrameRows {
    parts: VecDeque<Vec<ArrayRef>>,
}

impl FrameRows {
    fn count(&self) -> usize {
        self.parts.iter().map(|part| count(part)).sum()
    }

    fn add(&mut self, values: &[ArrayRef]) -> Result<()> {
        let mut last = values.to_vec();
        while let Some(before) = self.parts.pop_back() {
            if count(&before) > count(&last) {
                self.parts.push_back(before);
                break;
            }
            last = std::iter::zip(before, last)
                .map(|(before, last)| joined(&before, &last))
                .collect::<Result<_>>()?;
        }
        self.parts.push_back(last);
        Ok(())
    }

    fn remove_first(&mut self, mut rows: usize) {
        while let Some(first) = self.parts.pop_front() {
            let kept = count(&first).saturating_sub(rows);
            if kept > 0 {
                self.parts.push_front(
                    first
                        .iter()
                        .map(|values| values.slice(rows, kept))
                        .collect(),
                );
                break;
            }
            rows -= count(&first);
        }
    }
}

/// Concatenates and compacts two arrays, so that string views do not keep old batches alive.
fn joined(before: &ArrayRef, last: &ArrayRef) -> Result<ArrayRef> {
    let joined = concat(&[before, last])?;
    Ok(match joined.as_string_view_opt() {
        Some(texts) => Arc::new(texts.gc()),
        None => joined,
    })
}

#[derive(Debug)]
struct SuffixStates {
    /// The states of the last row, the last two rows, and so on. The last state is that of all rows
    /// that have not left the frame.
    old_rows: Vec<Vec<ArrayRef>>,
    /// The rows that entered the frame after the others.
    new_rows: Box<dyn Accumulator>,
}

impl SuffixStates {
    fn new(call: &AccumulatorFactory, rows: &FrameRows) -> Result<Self> {
        let mut total = call.accumulator()?;
        let mut old_rows = Vec::new();
        let mut states = Vec::new();
        for part in rows.parts.iter().rev() {
            for row in (0..count(part)).rev() {
                let row: Vec<ArrayRef> = part.iter().map(|values| values.slice(row, 1)).collect();
                total.update_batch(&row)?;
                states.push(total.state()?);
                if states.len() == TOTALS {
                    old_rows.push(columns(&std::mem::take(&mut states))?);
                }
            }
        }
        if !states.is_empty() {
            old_rows.push(columns(&states)?);
        }
        Ok(Self {
            old_rows,
            new_rows: call.accumulator()?,
        })
    }

    /// Retracts rows from the start of the frame. Returns `false` if no suffix state is left.
    fn remove_first(&mut self, mut rows: usize) -> bool {
        while let Some(last) = self.old_rows.pop() {
            let kept = count(&last).saturating_sub(rows);
            if kept > 0 {
                self.old_rows
                    .push(last.iter().map(|values| values.slice(0, kept)).collect());
                return true;
            }
            rows -= count(&last);
        }
        false
    }

    fn evaluate(&mut self, call: &AccumulatorFactory) -> Result<ScalarValue> {
        let mut all = call.accumulator()?;
        if let Some(last) = self.old_rows.last() {
            all.merge_batch(
                &last
                    .iter()
                    .map(|values| values.slice(values.len().saturating_sub(1), 1))
                    .collect::<Vec<_>>(),
            )?;
        }
        all.merge_batch(&columns(&[self.new_rows.state()?])?)?;
        all.evaluate()
    }
}

/// One array for each value of the states.
fn columns(states: &[Vec<ScalarValue>]) -> Result<Vec<ArrayRef>> {
    let values = states.first().map_or(0, Vec::len);
    (0..values)
        .map(|value| {
            ScalarValue::iter_to_array(states.iter().filter_map(|state| state.get(value).cloned()))
        })
        .collect()
}
