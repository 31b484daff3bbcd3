//! Buffers rows until the whole input has been read, spilling to a spool file if necessary.
//!
//! A spooled row loses its origin, so the quarantine shows its current values instead of the source
//! record. Its rules are evaluated again when it is read back.

use super::spool::SpoolWriter;
use crate::error::EngineError;
use crate::rules::RuleVerdicts;
use crate::rules::keys::BatchPosition;
use runi_io::batches::MemoryFootprint;
use runi_io::rows::RowBatch;
use std::path::Path;

/// The limit for rows in memory, in bytes.
const IN_MEMORY: usize = 128 << 20;

/// A waiting batch.
pub(crate) struct BufferedBatch {
    pub(crate) position: BatchPosition,
    pub(crate) rows: RowBatch,
    /// The violated rules of each row. `None` after a spool.
    pub(crate) verdicts: Option<RuleVerdicts>,
}

/// All waiting batches of a stage.
#[derive(Default)]
pub(crate) struct RowBuffer {
    memory: Vec<BufferedBatch>,
    used: MemoryFootprint,
    spool: Option<SpoolWriter>,
    spooled: Vec<BatchPosition>,
}

impl RowBuffer {
    /// Adds a batch. Without `spool_dir`, all rows stay in memory.
    pub(crate) fn push(
        &mut self,
        buffered: BufferedBatch,
        spool_dir: Option<&Path>,
    ) -> Result<(), EngineError> {
        self.used.add(&buffered.rows.buffers());
        self.memory.push(buffered);
        let Some(dir) = spool_dir.filter(|_| self.used.bytes() > IN_MEMORY) else {
            return Ok(());
        };
        for buffered in std::mem::take(&mut self.memory) {
            let spool = match &mut self.spool {
                Some(spool) => spool,
                none => none.insert(SpoolWriter::create(dir, &buffered.rows.batch.schema())?),
            };
            if !buffered.rows.is_empty() {
                spool.write(&buffered.rows.batch)?;
                self.spooled.push(buffered.position);
            }
        }
        self.used = MemoryFootprint::default();
        Ok(())
    }

    /// The batches in memory, in any order.
    pub(crate) fn in_memory(&mut self) -> &mut [BufferedBatch] {
        &mut self.memory
    }

    /// Passes all batches to `take`, sorted by position.
    pub(crate) fn drain(
        self,
        take: &mut dyn FnMut(BufferedBatch) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let mut order: Vec<(BatchPosition, usize)> = self
            .spooled
            .iter()
            .enumerate()
            .map(|(index, position)| (*position, index))
            .collect();
        order.sort_unstable_by_key(|(position, _)| *position);

        let mut memory = self.memory;
        memory.sort_by_key(|buffered| buffered.position);
        let mut memory = memory.into_iter().peekable();

        if let Some(spool) = self.spool {
            let spool = spool.finish();
            for (position, index) in order {
                while let Some(buffered) = memory.next_if(|buffered| buffered.position < position) {
                    take(buffered)?;
                }
                let batch = spool
                    .batch(index)
                    .map_err(EngineError::context("cannot read a spool file"))?;
                take(BufferedBatch {
                    position,
                    rows: RowBatch {
                        batch,
                        origin: None,
                    },
                    verdicts: None,
                })?;
            }
        }

        memory.try_for_each(take)
    }
}
