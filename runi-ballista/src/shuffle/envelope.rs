//! The rows that Ballista shuffles: an encrypted block, and a key that routes it to its consumer.

use arrow::array::{ArrayRef, AsArray, BinaryArray, RecordBatch, UInt32Array};
use arrow::buffer::{Buffer, OffsetBuffer};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, UInt32Type};
use datafusion::common::{Result, exec_err, internal_datafusion_err};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::Partitioning;
use datafusion::physical_plan::metrics::Time;
use datafusion::physical_plan::repartition::BatchPartitioner;
use runi_model::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex};

const ROUTE: &str = "route";

/// With this many candidates for each partition, the chance that one gets none is about e⁻⁶⁴.
const CANDIDATES: u32 = 64;

static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
    Arc::new(Schema::new(vec![
        Field::new(ROUTE, DataType::UInt32, false),
        Field::new("block", DataType::Binary, false),
    ]))
});

pub(crate) fn schema() -> SchemaRef {
    Arc::clone(&SCHEMA)
}

pub(crate) fn by_route(partitions: usize) -> Partitioning {
    Partitioning::Hash(vec![Arc::new(Column::new(ROUTE, 0))], partitions)
}

/// For each of these many partitions, a key that [`by_route`] sends to it.
pub(crate) fn route_keys(partitions: usize) -> Result<Vec<u32>> {
    // Every task needs them, and the search creates a batch for each partition.
    static KNOWN: Mutex<BTreeMap<usize, Vec<u32>>> = Mutex::new(BTreeMap::new());

    if let Some(keys) = lock(&KNOWN).get(&partitions) {
        return Ok(keys.clone());
    }

    let keys = search_route_keys(partitions)?;
    lock(&KNOWN).insert(partitions, keys.clone());
    Ok(keys)
}

fn search_route_keys(partitions: usize) -> Result<Vec<u32>> {
    let candidates = UInt32Array::from_iter_values(0..partitions as u32 * CANDIDATES);
    let candidates = RecordBatch::try_from_iter([(ROUTE, Arc::new(candidates) as ArrayRef)])?;

    let mut keys = vec![None; partitions];
    let mut partitioner = BatchPartitioner::try_new(by_route(partitions), Time::new(), 0, 1)?;
    partitioner.partition(candidates, |partition, found| {
        let found = found.column(0).as_primitive::<UInt32Type>();
        keys[partition] = found.values().first().copied();
        Ok(())
    })?;

    let keys: Option<Vec<u32>> = keys.into_iter().collect();
    keys.ok_or_else(|| internal_datafusion_err!("a partition has no route"))
}

pub(super) fn wrap(route: u32, block: Vec<u8>) -> Result<RecordBatch> {
    if i32::try_from(block.len()).is_err() {
        return exec_err!("a batch is larger than 2 GiB");
    }

    let offsets = OffsetBuffer::from_lengths([block.len()]);
    let block = BinaryArray::try_new(offsets, Buffer::from_vec(block), None)?;
    let route = UInt32Array::from_value(route, 1);
    Ok(RecordBatch::try_new(
        schema(),
        vec![Arc::new(route), Arc::new(block)],
    )?)
}

/// The blocks in a batch of envelopes. Anything else has none.
pub(super) fn unwrap(envelopes: &RecordBatch) -> Vec<Vec<u8>> {
    let blocks = envelopes.columns().get(1);
    let blocks = blocks.and_then(|column| column.as_binary_opt::<i32>());
    let blocks = blocks.into_iter().flatten().flatten();
    blocks.map(<[u8]>::to_vec).collect()
}

/// The size of the block in an envelope.
pub(crate) fn block_bytes(envelope: &RecordBatch) -> u64 {
    envelope.column(1).as_binary::<i32>().value_data().len() as u64
}
