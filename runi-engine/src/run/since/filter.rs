//! The stage that drops the rows which earlier runs have delivered.
//!
//! It follows the contract of the source, so keys, references and `@freshness` see all rows that
//! were read.

use super::cursor::CursorTracker;
use super::scatter;
use crate::error::EngineError;
use crate::run::meter::{Counter, StageMeter};
use crate::run::output::PieceOutput;
use arrow::buffer::BooleanBuffer;
use runi_io::rows::{MalformedRecord, RowBatch};
use runi_io::source::OldPrefix;
use runi_model::record::StageKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const CONTEXT: &str = "cannot filter rows";

pub(crate) struct NewRowFilter {
    pub(crate) meter: Arc<StageMeter>,
    old_rows: OldRows,
}

/// Which rows are not new.
pub(super) enum OldRows {
    Cursor(Arc<CursorTracker>),
    /// The old records at the start of each file, by path.
    Records(BTreeMap<String, OldPrefix>),
    All,
}

/// The old rows of a source without a cursor. Executors never read one with a cursor, for which they
/// get [`Self::All`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum OldRecords {
    /// See [`OldRows::Records`].
    First(BTreeMap<String, OldPrefix>),
    All,
}

impl NewRowFilter {
    pub(crate) fn with_old_records(source: &str, old: &OldRecords) -> Self {
        let old_rows = match old {
            OldRecords::First(files) => OldRows::Records(files.clone()),
            OldRecords::All => OldRows::All,
        };
        Self::new(source, old_rows)
    }

    pub(super) fn new(source: &str, old_rows: OldRows) -> Self {
        let meter = StageMeter::new(
            format!("{source}#since"),
            StageKind::Rows,
            vec!["read by an earlier run".to_owned()],
            Vec::new(),
        );
        Self {
            meter: Arc::new(meter),
            old_rows,
        }
    }

    /// Returns the new ones among valid rows, and counts them.
    pub(crate) fn apply(
        &self,
        rows: &RowBatch,
        out: &PieceOutput,
    ) -> Result<RowBatch, EngineError> {
        self.meter.timed(|| {
            let new = rows
                .filter(&self.select(rows, true)?)
                .map_err(EngineError::context(CONTEXT))?;

            out.count(&self.meter, Counter::Input, rows.len());
            out.count(&self.meter, Counter::Passed, new.len());
            out.count(&self.meter, Counter::Filtered(0), rows.len() - new.len());
            Ok(new)
        })
    }

    /// Which of the `invalid` rows no earlier run has quarantined.
    pub(crate) fn select_invalid(
        &self,
        rows: &RowBatch,
        invalid: &BooleanBuffer,
    ) -> Result<BooleanBuffer, EngineError> {
        let rows = rows
            .filter(invalid)
            .map_err(EngineError::context(CONTEXT))?;
        let is_new = self.select(&rows, false)?;
        Ok(scatter(invalid, is_new.iter()))
    }

    /// Whether no earlier run has quarantined this record.
    pub(crate) fn select_malformed(&self, record: &MalformedRecord) -> bool {
        match &self.old_rows {
            OldRows::Cursor(cursor) => cursor.select_malformed(record),
            OldRows::Records(files) => files
                .get(&*record.file)
                .is_none_or(|old| record.number > old.records),
            OldRows::All => false,
        }
    }

    fn select(&self, rows: &RowBatch, is_valid: bool) -> Result<BooleanBuffer, EngineError> {
        let files = match &self.old_rows {
            OldRows::Cursor(cursor) => return cursor.select(&rows.batch, is_valid),
            OldRows::All => return Ok(BooleanBuffer::new_unset(rows.len())),
            OldRows::Records(files) => files,
        };

        let origin = rows.origin.as_ref();
        let origin = origin.ok_or_else(|| EngineError::bug(CONTEXT, "they have no origin"))?;
        let old = files.get(&*origin.chunk.file);
        let Some(old) = old.filter(|old| !(is_valid && old.is_redelivered)) else {
            return Ok(BooleanBuffer::new_set(rows.len()));
        };
        Ok(BooleanBuffer::collect_bool(rows.len(), |row| {
            origin.chunk.raw.number(origin.record(row)) > old.records
        }))
    }
}
