//! Deletes the stored rows whose key a batch delivers without producing a row for it.
//!
//! The compiler names the nodes that deliver keys ([`RetractionInput`]). After the last row, the
//! writer of the sink adds a tombstone for each delivered key that it has not written. Tombstones
//! are rows as `delete=` produces them, so all table types retract in the same commit. They pass no
//! stage: the row that causes one is already counted where it was filtered or quarantined.
//!
//! The key of a history includes the start of a version, so each dropped version is an end.

use super::buffer::{BufferedBatch, RowBuffer};
use super::context::RunContext;
use super::distributed::{Channel, PartMeasure, Segment, SegmentWriter, read_segments};
use super::output::PieceOutput;
use super::unstorable::StorabilityCheck;
use crate::error::EngineError;
use crate::mask::MaskPlan;
use crate::rules::keys::{BUDGET, BatchPosition};
use arrow::array::{
    ArrayRef, BooleanArray, BooleanBufferBuilder, RecordBatch, StructArray, new_null_array,
};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{cast, filter_record_batch};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use arrow::error::ArrowError;
use runi_io::StorageError;
use runi_io::batches::{batch_of, without_nulls};
use runi_io::keys::{KeyIdentities, KeyPartitions, PARTITIONS, ranks};
use runi_io::payload::Payload;
use runi_io::rows::{DELETED, RowBatch};
use runi_io::sink::{BoxedStagedOutput, PartMessage, SinkWriter};
use runi_io::staging::SharedStaging;
use runi_io::types::to_arrow;
use runi_model::contract::DuplicatePolicy;
use runi_model::ir::{NodeId, RetractionInput, SinkColumn, SinkNode};
use runi_model::sql::SqlBindings;
use runi_sql::CompiledExpr;
use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

const CONTEXT: &str = "cannot find the rows to retract";

/// The key in the schema metadata of a batch that has only retractions.
const RETRACTIONS: &str = "runi:retractions";

/// The entry of a written key. It is greater than that of any delivered key, which consists of the
/// rank of the ordering value and the number of the row.
const WRITTEN: [u64; 2] = [u64::MAX; 2];

/// The keys that a sink was delivered and has written. Memory is limited, except for one bit per
/// delivered key.
pub(crate) struct SinkRetractions {
    key: Vec<String>,
    order: Option<String>,
    /// The key and the ordering column, with the types that they have before their masks.
    unmasked: SchemaRef,
    unstorable: Vec<StorabilityCheck>,
    mask: MaskPlan,
    identities: KeyIdentities,
    /// Whether null is a value of the key, as it is for the partitions of files.
    has_null_keys: bool,
    spool_dir: PathBuf,
    interrupt: Arc<AtomicBool>,
    entries: KeyPartitions,
    /// The masked values of the delivered keys, in the order of their numbers.
    delivered: RowBuffer,
    delivered_rows: AtomicUsize,
}

/// Reports the keys in the output of a node to a sink.
pub(crate) struct KeyDelivery {
    retractions: Arc<SinkRetractions>,
    /// See [`RetractionInput::columns`].
    columns: Vec<String>,
    /// Selects the rows of the interval.
    condition: Option<CompiledExpr>,
}

impl KeyDelivery {
    /// `schema` is that of the node. `variables` have the bounds of the interval, if there is one.
    pub(crate) fn compile(
        retractions: &Arc<SinkRetractions>,
        input: &RetractionInput,
        schema: &SchemaRef,
        variables: &SqlBindings,
        context: &RunContext,
    ) -> Result<Self, EngineError> {
        let condition = input
            .condition()
            .map(|sql| context.compile(&sql, schema, variables));

        Ok(Self {
            retractions: Arc::clone(retractions),
            columns: input.columns.clone(),
            condition: condition.transpose()?,
        })
    }

    /// The columns that [`Self::keys`] reads, by index in the `schema` of the node.
    pub(super) fn columns(&self, schema: &Schema) -> impl Iterator<Item = usize> {
        let keys = self.columns.iter().flat_map(|name| schema.index_of(name));
        let condition = self.condition.iter().flat_map(CompiledExpr::columns);
        keys.chain(condition.copied())
    }

    /// The keys of `rows` as the sink would store them.
    fn keys(&self, rows: &RecordBatch) -> Result<RecordBatch, EngineError> {
        let mut selected = BooleanBuffer::new_set(rows.num_rows());
        if let Some(condition) = &self.condition {
            let verdict = condition.evaluate_bool(rows)?;
            selected = without_nulls(verdict.values().clone(), &verdict);
        }

        self.retractions
            .stored_form(&columns(rows, &self.columns)?, selected)
    }

    /// Reports the keys of `rows` to all `deliveries` of a node. An executor stages them for the driver.
    pub(crate) fn report_all(
        deliveries: &[Self],
        node: NodeId,
        rows: &RecordBatch,
        output: &mut PieceOutput,
    ) -> Result<(), EngineError> {
        for (index, delivery) in deliveries.iter().enumerate() {
            let keys = delivery.keys(rows)?;
            match &mut output.task {
                Some(task) => task.staged.push((Channel::Delivered(node, index), keys)),
                None => delivery.add(keys)?,
            }
        }
        Ok(())
    }

    /// Reports a result of [`Self::keys`].
    pub(crate) fn add(&self, keys: RecordBatch) -> Result<(), EngineError> {
        self.retractions.add_delivered(keys)
    }
}

impl SinkRetractions {
    /// `None` if the sink retracts nothing, or if a test has replaced its table with a file.
    pub(crate) fn of_sink(
        sink: &SinkNode,
        context: &RunContext,
    ) -> Result<Option<Self>, EngineError> {
        if sink.retractions.is_empty() || sink.mode.key().is_empty() {
            return Ok(None);
        }

        let order = sink.mode.order().cloned();
        let mut key: Vec<String> = sink.mode.change_columns().map(str::to_owned).collect();
        if order.is_some() {
            key.pop();
        }

        let nullable_column = |name: &str| {
            let column = sink.columns.iter().find(|column| column.name == name)?;
            Some(SinkColumn {
                nullable: true,
                ..column.clone()
            })
        };
        let names = sink.mode.change_columns();
        let written: Option<Vec<SinkColumn>> = names.map(nullable_column).collect();
        let written = written.ok_or_else(|| EngineError::bug(CONTEXT, "the sink lacks its key"))?;

        let fields = written
            .iter()
            .map(|column| Field::new(&column.name, to_arrow(&column.ty), true));
        let unmasked = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        let contract = sink
            .contract
            .as_ref()
            .map_or("", |binding| &binding.contract.name);
        let has_null_keys = !sink.location.format.is_table();
        let key_fields = unmasked.fields().iter().take(key.len());
        let key_types = if has_null_keys {
            vec![DataType::Struct(key_fields.cloned().collect())]
        } else {
            key_fields.map(|field| field.data_type().clone()).collect()
        };

        Ok(Some(Self {
            key,
            order,
            unstorable: StorabilityCheck::for_sink(&sink.location, &written, &unmasked),
            mask: MaskPlan::compile(contract, &written, &unmasked, &context.mask_keys)?,
            unmasked,
            identities: KeyIdentities::new(key_types)?,
            has_null_keys,
            spool_dir: context.spool_dir.clone(),
            interrupt: Arc::clone(&context.interrupt),
            entries: KeyPartitions::new(WRITTEN.len(), BUDGET, &context.spool_dir),
            delivered: RowBuffer::default(),
            delivered_rows: AtomicUsize::new(0),
        }))
    }

    /// Wraps the writer of the sink, whose rows have `schema`, so that it emits the tombstones.
    pub(crate) fn wrap(
        self: &Arc<Self>,
        schema: &SchemaRef,
        output: Box<dyn SinkWriter>,
        staging: Option<SharedStaging>,
    ) -> Box<dyn SinkWriter> {
        Box::new(RetractingWriter {
            output,
            schema: Arc::clone(schema),
            retractions: Arc::clone(self),
            staging,
        })
    }

    /// Casts and masks the `selected` rows as the sink would. A key that the table cannot store
    /// becomes null or is dropped, because no stored row can have it.
    fn stored_form(
        &self,
        columns: &[ArrayRef],
        selected: BooleanBuffer,
    ) -> Result<RecordBatch, EngineError> {
        let unmasked = std::iter::zip(columns, self.unmasked.fields())
            .map(|(column, field)| cast(column, field.data_type()))
            .collect::<Result<Vec<_>, _>>()
            .and_then(|columns| batch_of(Arc::clone(&self.unmasked), columns, selected.len()))
            .map_err(EngineError::context(CONTEXT))?;

        let storable = self
            .unstorable
            .iter()
            .filter_map(|check| check.broken(&unmasked))
            .fold(selected, |rows, broken| &rows & &!&broken);
        let unmasked = filter_record_batch(&unmasked, &BooleanArray::new(storable, None))
            .map_err(EngineError::context(CONTEXT))?;
        self.mask.apply(&unmasked)
    }

    /// The identity of the key of each row, or `None` if no stored row can have it.
    fn identities_of(&self, rows: &RecordBatch) -> Result<Vec<Option<u128>>, EngineError> {
        let key = columns(rows, &self.key)?;
        if !self.has_null_keys {
            return Ok(self.identities.compute(&key)?);
        }

        // Only a null at the top level has no identity.
        let fields = self.unmasked.fields().iter().take(key.len());
        let nested = std::iter::zip(&key, fields.clone())
            .map(|(column, field)| cast(column, field.data_type()))
            .collect::<Result<Vec<_>, _>>()
            .and_then(|key| StructArray::try_new(fields.cloned().collect(), key, None))
            .map_err(EngineError::context(CONTEXT))?;
        Ok(self.identities.compute(&[Arc::new(nested) as ArrayRef])?)
    }

    fn add_delivered(&self, keys: RecordBatch) -> Result<(), EngineError> {
        let rows = keys.num_rows();
        if rows == 0 {
            return Ok(());
        }
        let identities = self.identities_of(&keys)?;
        let order_ranks = match self
            .order
            .as_ref()
            .and_then(|name| keys.column_by_name(name))
        {
            Some(column) => ranks(column, DuplicatePolicy::KeepLast)?,
            None => vec![0; rows],
        };

        let first = self.delivered_rows.fetch_add(rows, Relaxed) as u64;
        let mut entries = self.entries.batch();
        for (number, (identity, rank)) in (first..).zip(std::iter::zip(identities, order_ranks)) {
            if let Some(identity) = identity {
                entries.push(identity, &[rank, number]);
            }
        }
        self.entries.add(&entries)?;

        let buffered = BufferedBatch {
            position: BatchPosition::new(first, 0),
            rows: RowBatch {
                batch: keys,
                origin: None,
            },
            verdicts: None,
        };
        self.delivered
            .push(buffered, Some(self.spool_dir.as_path()))
    }

    fn add_written(&self, rows: &RecordBatch) -> Result<(), EngineError> {
        let identities = self.identities_of(rows)?;

        let mut entries = self.entries.batch();
        for identity in identities.into_iter().flatten() {
            entries.push(identity, &WRITTEN);
        }
        Ok(self.entries.add(&entries)?)
    }

    /// Passes each key that was delivered but not written to `retract`, with its greatest ordering
    /// value. Call it after the last row.
    fn drain(
        &self,
        retract: &mut dyn FnMut(&RecordBatch) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let delivered = self.delivered.take();
        let is_retracted = self.retracted_rows()?;
        if is_retracted.count_set_bits() == 0 {
            return Ok(());
        }

        let mut first = 0;
        delivered.drain(&mut |buffered| {
            let keys = buffered.rows.batch;
            let selected = BooleanArray::new(is_retracted.slice(first, keys.num_rows()), None);
            first += keys.num_rows();
            if selected.true_count() == 0 {
                return Ok(());
            }

            retract(&filter_record_batch(&keys, &selected).map_err(EngineError::context(CONTEXT))?)
        })
    }

    /// Selects one delivered row for each key that was not written.
    fn retracted_rows(&self) -> Result<BooleanBuffer, EngineError> {
        // In a failed run, abandoned workers may still deliver rows with higher numbers.
        let rows = self.delivered_rows.load(Relaxed);
        let mut is_retracted = BooleanBufferBuilder::new(rows);
        is_retracted.append_n(rows, false);

        for partition in 0..PARTITIONS {
            if self.interrupt.load(Relaxed) {
                return Err(EngineError::Interrupted);
            }

            let entries = self.entries.take(partition)?;
            let mut entries: Vec<(u128, &[u64])> = entries.iter().collect();
            entries.sort_unstable();
            for of_key in entries.chunk_by(|one, other| one.0 == other.0) {
                let greatest = of_key.last().map(|(_, entry)| *entry);
                if let Some(&[rank, number]) = greatest
                    && [rank, number] != WRITTEN
                    && number < rows as u64
                {
                    is_retracted.set_bit(number as usize, true);
                }
            }
        }

        self.entries.remove_file();
        Ok(is_retracted.finish())
    }
}

fn columns(batch: &RecordBatch, names: &[String]) -> Result<Vec<ArrayRef>, EngineError> {
    let column = |name: &String| {
        let missing = || EngineError::bug(CONTEXT, format!("the rows have no column `{name}`"));
        batch.column_by_name(name).cloned().ok_or_else(missing)
    };
    names.iter().map(column).collect()
}

struct RetractingWriter {
    output: Box<dyn SinkWriter>,
    schema: SchemaRef,
    retractions: Arc<SinkRetractions>,
    /// Set in a distributed run.
    staging: Option<SharedStaging>,
}

/// The name of [`RetractingWriter`] in a [`PartMessage`].
pub(super) const WRAPPER: &str = "written_keys";

/// Stages the keys of the rows of a part.
struct WrittenKeys {
    columns: Vec<String>,
    writer: SegmentWriter,
}

pub(super) fn measure_part(
    plan: &Payload,
    writer: SegmentWriter,
) -> Result<Box<dyn PartMeasure>, EngineError> {
    let columns = plan.decode()?;
    Ok(Box::new(WrittenKeys { columns, writer }))
}

impl PartMeasure for WrittenKeys {
    fn add(&mut self, batch: &RecordBatch) -> Result<(), EngineError> {
        let keys = std::iter::zip(&self.columns, columns(batch, &self.columns)?);
        let keys =
            RecordBatch::try_from_iter_with_nullable(keys.map(|(name, it)| (name, it, true)));
        self.writer
            .write(&keys.map_err(EngineError::context(CONTEXT))?)
    }

    fn finish(mut self: Box<Self>) -> Result<Payload, EngineError> {
        Ok(Payload::encode(&self.writer.finish()?)?)
    }
}

impl fmt::Debug for RetractingWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RetractingWriter")
            .field("output", &self.output)
            .finish_non_exhaustive()
    }
}

impl SinkWriter for RetractingWriter {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        self.retractions.add_written(batch)?;
        self.output.write(batch)
    }

    fn plan_parts(&mut self) -> Result<Option<PartMessage>, StorageError> {
        let plan = self.output.plan_parts()?;
        plan.map(|plan| plan.with_wrapper(WRAPPER, &self.retractions.key))
            .transpose()
    }

    fn add_part(&mut self, part: &PartMessage) -> Result<(), StorageError> {
        let staging = self.staging.as_ref();
        let staging =
            staging.ok_or_else(|| StorageError::bug(CONTEXT, "the run is not distributed"))?;

        let segments: Vec<Segment> = part.wrapper(WRAPPER)?;
        for keys in read_segments(staging, &segments) {
            self.retractions.add_written(&keys?)?;
        }
        self.output.add_part(part)
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput, StorageError> {
        let Self {
            mut output,
            schema,
            retractions,
            ..
        } = *self;

        retractions.drain(&mut |keys| {
            let rows = tombstones(&schema, keys).map_err(EngineError::context(CONTEXT))?;
            Ok(output.write(&rows)?)
        })?;
        output.finish()
    }
}

/// Rows of `schema` that delete those with these keys. Their other columns are null.
fn tombstones(schema: &SchemaRef, keys: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let rows = keys.num_rows();
    let column = |field: &FieldRef| {
        let values = match keys.column_by_name(field.name()) {
            Some(values) => Arc::clone(values),
            None => new_null_array(field.data_type(), rows),
        };
        (field.name().clone(), values, true)
    };

    let is_deleted: ArrayRef = Arc::new(BooleanArray::from(vec![true; rows]));
    let columns = schema.fields().iter().map(column);
    let columns = columns.chain([(DELETED.to_owned(), is_deleted, true)]);
    let batch = RecordBatch::try_from_iter_with_nullable(columns)?;

    let metadata = HashMap::from([(RETRACTIONS.to_owned(), String::new())]);
    let schema = Schema::new_with_metadata(batch.schema_ref().fields().clone(), metadata);
    RecordBatch::try_new(Arc::new(schema), batch.columns().to_vec())
}

/// Whether the deletes in `batch` are retractions, rather than rows with `delete=`.
pub(super) fn has_retractions(batch: &RecordBatch) -> bool {
    batch.schema_ref().metadata().contains_key(RETRACTIONS)
}
