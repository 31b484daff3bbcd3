//! Finds the duplicate keys of a source before its rows are checked.
//!
//! The rows of a small source stay in memory in the meantime. A larger source is read twice: first
//! only its keys, and then all columns. With `duplicates=keep_first`, all columns are needed both
//! times, because the first valid row is kept. A source that knows that its keys are unique is read
//! once.

use super::contract_stage::ContractStage;
use super::execution::Execution;
use super::tree::StageTree;
use super::tree_exec::SourcePass;
use crate::error::EngineError;
use crate::rules::keys::BatchPosition;
use runi_io::StorageError;
use runi_io::batches::MemoryFootprint;
use runi_io::rows::{CellFailures, RowBatch};
use runi_io::source::{
    DecodedBatch, InputFile, SchemaDrift, SourcePiece, SourceReader, SourceSpec, WARN_ABOUT_DRIFT,
};
use runi_model::contract::Contract;
use runi_model::ir::{NodeId, NodeKind, SourceNode};
use runi_model::lock;
use runi_model::types::DataType;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

impl Execution {
    /// Finds the duplicate keys, if the source has keys. Returns the reader for its rows.
    pub(super) async fn find_duplicate_keys(
        self: &Arc<Self>,
        tree: usize,
        root: NodeId,
        reader: Arc<dyn SourceReader>,
    ) -> Result<Arc<dyn SourceReader>, EngineError> {
        let Some(stage) = self.trees.get(tree).and_then(|tree| tree.stages.get(&root)) else {
            return Ok(reader);
        };
        let Some(contract) = stage
            .contract
            .as_ref()
            .map(|contract| &contract.stage)
            .filter(|contract| contract.has_keys())
        else {
            return Ok(reader);
        };

        if reader.has_unique_keys() {
            contract.finish_keys()?;
            return Ok(reader);
        }

        let Some(NodeKind::Source(source)) =
            self.pipeline.nodes.get(root.index()).map(|node| &node.kind)
        else {
            return Ok(reader);
        };
        // The rows that a stream has released cannot be opened again. They wait at their contract.
        if self.context.stream.is_some() && source.only_new {
            return Ok(reader);
        }

        let meter = &contract.meter;
        let (_, total) = reader.progress();
        let is_small = total <= self.buffer_bytes;
        if is_small && let Some(held) = self.hold(tree, &reader).await? {
            for piece in &held {
                let mut first = 0;
                for DecodedBatch { rows, failures, .. } in &piece.batches {
                    let position = BatchPosition::new(piece.seq, first);
                    meter.timed(|| collect(contract, rows, failures, position))?;
                    first += rows.len();
                }
            }
            meter.timed(|| contract.finish_keys())?;
            return Ok(Arc::new(HeldSource {
                source: reader,
                pieces: Mutex::new(held),
            }));
        }

        let columns = if contract.keeps_first() {
            contract.binding.contract.clone()
        } else {
            keys_only(&contract.binding.contract)
        };
        let keys = self.reopen(root, source, &columns, false)?;
        self.run_pass(tree, &keys, SourcePass::Keys).await?;
        meter.timed(|| contract.finish_keys())?;
        if !is_small {
            return Ok(reader);
        }

        // The first reader was partly consumed, so open a new one.
        let hashes_content = self.context.hashes_inputs;
        let reopened = self.reopen(root, source, &contract.binding.contract, hashes_content)?;
        reader.check_unchanged()?;
        keys.check_unchanged()?;
        Ok(reopened)
    }

    /// Opens a source again, for the columns of `contract`.
    pub(super) fn reopen(
        &self,
        root: NodeId,
        source: &SourceNode,
        contract: &Contract,
        hashes_content: bool,
    ) -> Result<Arc<dyn SourceReader>, EngineError> {
        let name = self.pipeline.node_name(root);
        let demand = self.context.scopes.get(&root);
        let read_before = self.context.read_before(source);
        let driver_source = self.context.driver_sources.get(name);
        let root = &*self.context.root;

        let spec = SourceSpec {
            name,
            location: &source.location,
            contract: Some(contract),
            root,
            read_before,
            snapshot: driver_source.and_then(|source| source.snapshot.as_ref()),
            pins: Some(&self.context.pins),
            demand,
            hashes_content,
            skips_dangling_links: source.skips_dangling_links(),
            is_previous_output: source.previous,
            key: None,
            interrupt: &self.context.interrupt,
        };
        Ok(self
            .context
            .connectors
            .read(&spec, &self.read)?
            .reader
            .into())
    }

    /// Decodes all pieces of a source. `None` if they need too much memory: compressed files and
    /// short values need much more than their size.
    async fn hold(
        self: &Arc<Self>,
        tree: usize,
        reader: &Arc<dyn SourceReader>,
    ) -> Result<Option<VecDeque<HeldPiece>>, EngineError> {
        let max_bytes = usize::try_from(self.buffer_bytes.saturating_mul(2)).unwrap_or(usize::MAX);
        let held = Arc::new(Mutex::new(HeldRows {
            max_bytes,
            ..HeldRows::default()
        }));
        let pass = SourcePass::Hold(Arc::clone(&held));
        self.run_pass(tree, reader, pass).await?;

        let held = std::mem::take(&mut *lock(&held));
        Ok((!held.is_full()).then(|| held.pieces.into_values().collect()))
    }
}

/// Collects the keys of a piece of the source of `tree`.
pub(super) fn collect_keys(
    tree: &StageTree,
    mut piece: Box<dyn SourcePiece>,
) -> Result<(), EngineError> {
    let root = tree.stages.get(&tree.root);
    let Some(contract) = root.and_then(|stage| stage.contract.as_ref()) else {
        return Ok(());
    };

    // The time includes decoding, because only the keys need this pass.
    let meter = &contract.stage.meter;
    let mut first = 0;
    while let Some(DecodedBatch { rows, failures, .. }) = meter.timed(|| piece.next_batch())? {
        let position = BatchPosition::new(piece.seq(), first);
        meter.timed(|| collect(&contract.stage, &rows, &failures, position))?;
        first += rows.len();
    }
    Ok(())
}

/// Collects the keys of a batch. Checks the other rules first, if they matter.
fn collect(
    contract: &ContractStage,
    rows: &RowBatch,
    failures: &[CellFailures],
    at: BatchPosition,
) -> Result<(), EngineError> {
    let verdicts = if contract.keeps_first() {
        Some(contract.mark(rows, failures)?)
    } else {
        None
    };
    contract.collect_keys(rows, verdicts.as_ref(), at)
}

/// The rows of a source that were read so far.
#[derive(Default)]
pub(super) struct HeldRows {
    max_bytes: usize,
    pieces: BTreeMap<u64, HeldPiece>,
    memory: MemoryFootprint,
    /// The size of the malformed records.
    malformed: usize,
}

impl HeldRows {
    /// Decodes a piece and adds it to `held`. It stops early if that is full.
    pub(super) fn hold(
        held: &Mutex<Self>,
        mut piece: Box<dyn SourcePiece>,
    ) -> Result<(), EngineError> {
        let is_full = || lock(held).is_full();
        let mut batches = VecDeque::new();
        while !is_full()
            && let Some(decoded) = piece.next_batch()?
        {
            lock(held).count(&decoded);
            batches.push_back(decoded);
        }

        let seq = piece.seq();
        lock(held).pieces.insert(seq, HeldPiece { seq, batches });
        Ok(())
    }

    fn count(&mut self, decoded: &DecodedBatch) {
        self.memory.add(&decoded.rows.buffers());
        self.malformed += decoded
            .malformed
            .iter()
            .map(|record| size_of_val(record) + record.raw.len() + record.error.len())
            .sum::<usize>();
    }

    pub(super) fn is_full(&self) -> bool {
        self.memory.bytes() + self.malformed > self.max_bytes
    }
}

/// A contract that reads only the columns of its keys. It finds the same malformed records, so each
/// row has the same position.
pub(super) fn keys_only(contract: &Contract) -> Contract {
    let mut reduced = contract.clone();
    let key_columns: Vec<&String> = contract.keys.iter().flat_map(|key| &key.columns).collect();
    for field in &mut reduced.fields {
        if !key_columns.contains(&&field.name) && field.rules.unique.is_none() {
            // Sources do not read fields without a type.
            field.ty = DataType::Unknown;
        }
    }
    reduced.drift = WARN_ABOUT_DRIFT;
    reduced
}

/// A source whose rows are in memory.
struct HeldSource {
    source: Arc<dyn SourceReader>,
    pieces: Mutex<VecDeque<HeldPiece>>,
}

struct HeldPiece {
    seq: u64,
    batches: VecDeque<DecodedBatch>,
}

impl SourceReader for HeldSource {
    fn next(&self) -> Result<Option<Box<dyn SourcePiece>>, StorageError> {
        Ok(lock(&self.pieces)
            .pop_front()
            .map(|piece| Box::new(piece) as Box<dyn SourcePiece>))
    }

    fn finish(&self) -> Result<Vec<InputFile>, StorageError> {
        self.source.finish()
    }

    fn check_unchanged(&self) -> Result<(), StorageError> {
        self.source.check_unchanged()
    }

    fn late_drift(&self) -> Vec<SchemaDrift> {
        self.source.late_drift()
    }

    fn progress(&self) -> (u64, u64) {
        self.source.progress()
    }

    fn omitted_fields(&self) -> &[String] {
        self.source.omitted_fields()
    }
}

impl SourcePiece for HeldPiece {
    fn seq(&self) -> u64 {
        self.seq
    }

    fn next_batch(&mut self) -> Result<Option<DecodedBatch>, StorageError> {
        Ok(self.batches.pop_front())
    }
}
