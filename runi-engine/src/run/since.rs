//! Incremental loads with `since=COLUMN`, which only read rows beyond the stored cursor.
//!
//! A filter after the source compares the column with `$since`, which is null in the first run. The
//! filter is pushed down to databases and partitions.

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
    /// The cursor that the run resumes from, and the cursor of the batch it replaces.
    cursors: [Option<String>; 2],
    pub(crate) counts: CursorCounts,
}

/// Counts of the valid rows beyond the starting cursor. The first run also counts null values.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CursorCounts {
    /// All such rows.
    pub(crate) new: CountBuckets,
    /// The rows at or before the cursor of the batch that the run replaces.
    pub(crate) repeated: CountBuckets,
}

/// Row counts, bucketed by a hash of the value. With a single count, a late row could mask a
/// deleted one.
pub(crate) type CountBuckets = [u64; 32];

const CONTEXT: &str = "cannot find the newest row";

impl CursorMaximum {
    pub(crate) fn new(
        source: &str,
        since: &IncrementalCursor,
        start: Option<&ResumePoint>,
    ) -> Self {
        let cursors = start
            .map(|start| start.cursors(&cursor_name(source, since)))
            .unwrap_or_default();
        Self {
            column: since.column.clone(),
            found: None,
            cursors,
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
            .cursors
            .each_ref()
            .map(|cursor| number(cursor.as_ref()?, column.data_type()));
        for value in numbers
            .iter()
            .filter(|value| *value > start || self.cursors[0].is_none())
        {
            // Fibonacci hashing (Knuth, The Art of Computer Programming, 6.4). Checkpoints store
            // the counts, so it must not change.
            let bucket = (value
                .unwrap_or(0)
                .cast_unsigned()
                .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                >> 59) as usize;
            self.counts.new[bucket] += 1;
            self.counts.repeated[bucket] += u64::from(value <= replaced);
        }

        // The cursor never moves back, even if the source has lost its newest rows.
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

    /// The new cursor as a string, and whether it is later than `now` (in Unix milliseconds).
    pub(crate) fn cursor(&self, now: i64) -> Result<Option<(String, bool)>, EngineError> {
        let Some((value, ty)) = &self.found else {
            return Ok(None);
        };
        let is_future = per_millisecond(ty).is_some_and(|ticks| *value as f64 / ticks > now as f64);
        Ok(Some((text(*value, ty)?, is_future)))
    }
}

/// The type's ticks per millisecond. `None` for non-temporal types.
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

/// Subtracts `lookback` from a cursor, clamped to the year 1.
fn subtract_lookback(
    cursor: &str,
    ty: &DataType,
    lookback: Duration,
) -> Result<String, EngineError> {
    const FIRST: f64 = -62_135_596_800_000.0;
    let Some(ticks) = per_millisecond(ty) else {
        return Ok(cursor.to_owned());
    };
    let number = number(cursor, ty).ok_or_else(|| {
        EngineError::bug(
            CONTEXT,
            format!("the table has the invalid checkpoint `{cursor}`"),
        )
    })?;
    let distance = (lookback.ms as f64 * ticks).ceil() as i64;
    let earlier = number.saturating_sub(distance);
    text(earlier.max((FIRST * ticks) as i64), ty)
}

/// The key under which a source's cursor is stored. It includes the column name.
pub(crate) fn cursor_name(source: &str, since: &IncrementalCursor) -> String {
    format!("{source}.{}", since.column)
}

/// Binds the stored cursors into the pipeline.
///
/// # Errors
///
/// If earlier runs stored no cursor for a source, and a sink would receive its rows twice.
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
            return Err(cursor_mismatch_error(&node.name, &location.path, "last"));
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
            Some(cursor) => known.push((node.id, cursor.clone(), since.clone())),
            None if start.has_checkpoint() && appends => {
                return Err(cursor_mismatch_error(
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
    for (id, cursor, since) in known {
        let reader = pipeline
            .nodes
            .iter_mut()
            .find_map(|node| match &mut node.kind {
                NodeKind::Rows(rows) if rows.input == id => Some((&node.name, rows)),
                _ => None,
            });
        let Some((name, rows)) = reader else { continue };
        if cursor.is_empty() {
            // Earlier runs have only read rows without a value.
            rows.actions = vec![RowAction::KeepWhere(format!(
                "{} is not null",
                quote_name(&since.column)
            ))];
        }

        for (_, binding) in rows.bindings.iter_mut().filter(|(name, _)| name == SINCE) {
            if let SqlBinding::Value { ty, text } = binding
                && !cursor.is_empty()
            {
                *text = Some(match since.lookback {
                    Some(lookback) => subtract_lookback(&cursor, &to_arrow(ty), lookback)?,
                    None => cursor.clone(),
                });
            }
            // The same input with a different cursor is a different batch.
            pipeline.variables.push((name.clone(), binding.clone()));
        }
    }
    Ok(Cow::Owned(pipeline))
}

fn cursor_mismatch_error(source: &str, path: &str, since: &str) -> EngineError {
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
