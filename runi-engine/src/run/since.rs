//! `since=COLUMN`: only the rows of a source with a greater value than all that earlier runs have
//! read.
//!
//! A node after the source compares the column with `$since`, which is null in the first run.
//! Databases and partitions are only asked for the rows that this node keeps.

use super::checkpoint::ResumePoint;
use crate::error::EngineError;
use arrow::array::{Array, ArrayRef, AsArray, Int64Array, RecordBatch, StringArray};
use arrow::compute::{cast, max};
use arrow::datatypes::{DataType, Int64Type, TimeUnit};
use runi_io::StorageError;
use runi_io::types::to_arrow;
use runi_model::ir::{
    IncrementalCursor, NodeKind, Pipeline, RowAction, RowRoute, SINCE, SourceNode, WriteMode,
};
use runi_model::scalar::Duration;
use runi_model::sql::{SqlBinding, quote_name};
use std::borrow::Cow;
use std::sync::Arc;

/// The greatest value of a column so far.
#[derive(Debug)]
pub(crate) struct CursorMaximum {
    column: String,
    /// The value as a number, and its type.
    found: Option<(i64, DataType)>,
    /// The position at which the run starts, and that of the batch which it replaces.
    positions: [Option<String>; 2],
    pub(crate) counts: CursorCounts,
}

/// How many valid rows are after the position at which a run starts. In the first run, rows without
/// a value count, too.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CursorCounts {
    /// All of them.
    pub(crate) new: CountBuckets,
    /// How many of them are not after the position of the batch that the run replaces.
    pub(crate) repeated: CountBuckets,
}

/// Rows are counted by a hash of their value. In a single count, a late row would hide one that is
/// gone.
pub(crate) type CountBuckets = [u64; 32];

const CONTEXT: &str = "cannot find the newest row";

impl CursorMaximum {
    pub(crate) fn new(
        source: &str,
        since: &IncrementalCursor,
        start: Option<&ResumePoint>,
    ) -> Self {
        let positions = start
            .map(|start| start.positions(&cursor_name(source, since)))
            .unwrap_or_default();
        Self {
            column: since.column.clone(),
            found: None,
            positions,
            counts: CursorCounts::default(),
        }
    }

    pub(crate) fn add(&mut self, batch: &RecordBatch) -> Result<(), EngineError> {
        let column = batch
            .column_by_name(&self.column)
            .ok_or_else(|| EngineError::bug(CONTEXT, format!("there is no `{}`", self.column)))?;
        let numbers = cast(column, &DataType::Int64).map_err(EngineError::context(CONTEXT))?;
        let numbers = numbers.as_primitive::<Int64Type>();

        let [start, replaced] = self
            .positions
            .each_ref()
            .map(|position| number(position.as_ref()?, column.data_type()));
        for value in numbers
            .iter()
            .filter(|value| *value > start || self.positions[0].is_none())
        {
            // Fibonacci hashing (Knuth, The Art of Computer Programming, 6.4). Positions store the
            // counts, so it must not change.
            let bucket = (value
                .unwrap_or(0)
                .cast_unsigned()
                .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                >> 59) as usize;
            self.counts.new[bucket] += 1;
            self.counts.repeated[bucket] += u64::from(value <= replaced);
        }

        // A position never goes back, also if the source has lost its newest rows.
        if let Some(greatest) = max(numbers).filter(|greatest| Some(*greatest) > start)
            && self
                .found
                .as_ref()
                .is_none_or(|(found, _)| greatest > *found)
        {
            self.found = Some((greatest, column.data_type().clone()));
        }
        Ok(())
    }

    /// The value as text, and whether it is a time after `now`, which is in milliseconds.
    pub(crate) fn position(&self, now: i64) -> Result<Option<(String, bool)>, EngineError> {
        let Some((value, ty)) = &self.found else {
            return Ok(None);
        };
        let is_later = per_millisecond(ty).is_some_and(|ticks| *value as f64 / ticks > now as f64);
        Ok(Some((text(*value, ty)?, is_later)))
    }
}

/// How many units of a type are one millisecond. `None` for numbers.
fn per_millisecond(ty: &DataType) -> Option<f64> {
    Some(match ty {
        DataType::Date32 => 1.0 / 86_400_000.0,
        DataType::Timestamp(TimeUnit::Second, _) => 0.001,
        DataType::Timestamp(TimeUnit::Millisecond, _) => 1.0,
        DataType::Timestamp(TimeUnit::Microsecond, _) => 1_000.0,
        DataType::Timestamp(TimeUnit::Nanosecond, _) => 1_000_000.0,
        _ => return None,
    })
}

fn text(value: i64, ty: &DataType) -> Result<String, EngineError> {
    let number: ArrayRef = Arc::new(Int64Array::from(vec![value]));
    let typed = cast(&number, ty)
        .and_then(|typed| cast(&typed, &DataType::Utf8))
        .map_err(EngineError::context(CONTEXT))?;
    Ok(typed.as_string::<i32>().value(0).to_owned())
}

/// The opposite of [`text`].
fn number(text: &str, ty: &DataType) -> Option<i64> {
    let number = cast(&StringArray::from(vec![text]), ty)
        .and_then(|typed| cast(&typed, &DataType::Int64))
        .ok()?;
    number.as_primitive::<Int64Type>().iter().next()?
}

/// An earlier value, moved back by `lookback`, but not before the year 1.
fn moved_back(position: &str, ty: &DataType, lookback: Duration) -> Result<String, EngineError> {
    const FIRST: f64 = -62_135_596_800_000.0;
    let Some(ticks) = per_millisecond(ty) else {
        return Ok(position.to_owned());
    };
    let number = number(position, ty).ok_or_else(|| {
        EngineError::bug(
            CONTEXT,
            format!("the table has the invalid checkpoint `{position}`"),
        )
    })?;
    let distance = (lookback.ms as f64 * ticks).ceil() as i64;
    let earlier = number.saturating_sub(distance);
    text(earlier.max((FIRST * ticks) as i64), ty)
}

/// The name of the position of a source. Another column has another one.
pub(crate) fn cursor_name(source: &str, since: &IncrementalCursor) -> String {
    format!("{source}.{}", since.column)
}

/// The pipeline with the positions of earlier runs.
///
/// # Errors
/// When earlier runs have no position for a source, and a sink would get its rows twice.
pub(crate) fn with_cursors<'p>(
    pipeline: &'p Pipeline,
    start: &ResumePoint,
) -> Result<Cow<'p, Pipeline>, EngineError> {
    let mut known = Vec::new();
    let appends = pipeline
        .sinks
        .iter()
        .any(|sink| sink.mode == WriteMode::Append && sink.route != RowRoute::Invalid);

    for node in &pipeline.nodes {
        if let NodeKind::Source(SourceNode {
            only_new: true,
            location,
            ..
        }) = &node.kind
            && appends
            && start.read.read.values.keys().any(|name| {
                name.split_once('.')
                    .is_some_and(|(source, _)| source == node.name)
            })
        {
            return Err(read_in_another_way(&node.name, &location.path, "last"));
        }
        let NodeKind::Source(SourceNode {
            since: Some(since),
            location,
            ..
        }) = &node.kind
        else {
            continue;
        };
        match start.read.read.values.get(&cursor_name(&node.name, since)) {
            Some(position) => known.push((node.id, position.clone(), since.clone())),
            None if start.is_later() && appends => {
                return Err(read_in_another_way(
                    &node.name,
                    &location.path,
                    &since.column,
                ));
            }
            None => {}
        }
    }

    if known.is_empty() {
        return Ok(Cow::Borrowed(pipeline));
    }

    let mut pipeline = pipeline.clone();
    for (id, position, since) in known {
        let reader = pipeline
            .nodes
            .iter_mut()
            .find_map(|node| match &mut node.kind {
                NodeKind::Rows(rows) if rows.input == id => Some((&node.name, rows)),
                _ => None,
            });
        let Some((name, rows)) = reader else { continue };
        if position.is_empty() {
            // Earlier runs have only read rows without a value.
            rows.actions = vec![RowAction::KeepWhere(format!(
                "{} is not null",
                quote_name(&since.column)
            ))];
        }

        for (_, binding) in rows.bindings.iter_mut().filter(|(name, _)| name == SINCE) {
            if let SqlBinding::Value { ty, text } = binding
                && !position.is_empty()
            {
                *text = Some(match since.lookback {
                    Some(lookback) => moved_back(&position, &to_arrow(ty), lookback)?,
                    None => position.clone(),
                });
            }
            // The same data after another position is another batch.
            pipeline.variables.push((name.clone(), binding.clone()));
        }
    }
    Ok(Cow::Owned(pipeline))
}

fn read_in_another_way(source: &str, path: &str, since: &str) -> EngineError {
    let message = format!(
        "was read differently by earlier runs, without `since={since}`, so all of its rows would \
         be added again; for a full refresh, remove the rows from the target and run with \
         `--rerun`"
    );
    EngineError::Storage(StorageError::BadInput {
        source_name: source.to_owned(),
        file: path.to_owned(),
        message,
    })
}
