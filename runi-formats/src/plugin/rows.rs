//! Exchanges rows with plugins as Arrow IPC. A plugin's output is treated as untrusted input.

use crate::encode::columns::arrow_fields;
use crate::ipc::read::{read_stream, stream_schema};
use arrow::array::{Array, ArrayData, ArrayRef, AsArray, RecordBatch};
use arrow::compute::{CastOptions, cast_with_options, concat_batches};
use arrow::datatypes::{DataType as ArrowType, Decimal128Type, Schema};
use arrow::error::ArrowError;
use arrow::ipc::writer::StreamWriter;
use runi_io::batches::{batch_of, total_size};
use runi_io::types::{from_arrow, to_arrow, widens};
use runi_model::types::DataType;
use runi_plugin::PluginFailure;
use std::sync::Arc;

/// The maximum memory per value in the engine, excluding string data.
const VALUE_BYTES: u64 = 16;

/// Casts strictly: an invalid value is an error rather than null.
pub fn cast(values: &dyn Array, to: &ArrowType) -> Result<ArrayRef, ArrowError> {
    cast_with_options(
        values,
        to,
        &CastOptions {
            safe: false,
            ..CastOptions::default()
        },
    )
}

/// Encodes a batch as an IPC stream, using only layouts that every Arrow library supports.
pub fn encode(batch: &RecordBatch) -> Result<Vec<u8>, ArrowError> {
    let schema = Arc::new(Schema::new(arrow_fields(batch.schema_ref())));
    let columns = batch
        .columns()
        .iter()
        .zip(schema.fields())
        .map(|(column, field)| cast(column, field.data_type()));
    let batch = batch_of(
        Arc::clone(&schema),
        columns.collect::<Result<_, _>>()?,
        batch.num_rows(),
    )?;
    let size = batch
        .columns()
        .iter()
        .map(|column| column.to_data().get_slice_memory_size().unwrap_or(0))
        .sum::<usize>();
    let mut writer = StreamWriter::try_new(Vec::with_capacity(size + size / 16 + 4096), &schema)?;
    writer.write(&batch)?;
    writer.into_inner()
}

/// Decodes a plugin's result. A few bytes can describe billions of values, so `memory` limits their
/// decoded size in bytes.
pub fn decode(bytes: &[u8], memory: u64) -> Result<RecordBatch, PluginFailure> {
    let invalid = || wrong("something other than an Arrow IPC stream");
    let schema = Arc::new(stream_schema(bytes).ok_or_else(invalid)?);
    if !schema
        .fields()
        .iter()
        .all(|field| is_plain(field.data_type()))
    {
        return Err(wrong(
            "a column with views, a dictionary, runs or a union, and not with a plain layout",
        ));
    }

    let batches = read_stream(bytes, memory).ok_or_else(invalid)?;
    let mut size = 0_u64;
    for batch in &batches {
        size = size.saturating_add(batch.num_rows() as u64);
        for column in batch.columns() {
            size = size.saturating_add(values_in(&column.to_data()).saturating_mul(VALUE_BYTES));
        }
    }

    if size > memory
        || batches
            .iter()
            .flat_map(RecordBatch::columns)
            .map(total_size)
            .fold(0, u64::saturating_add)
            > memory
    {
        return Err(PluginFailure::Memory);
    }

    match batches.as_slice() {
        [only] => Ok(only.clone()),
        all => concat_batches(&schema, all).map_err(|_| PluginFailure::Memory),
    }
}

/// Whether each value has bytes of its own. With views, dictionaries and runs, many values can
/// share a large one.
fn is_plain(ty: &ArrowType) -> bool {
    use ArrowType::{
        BinaryView, Dictionary, FixedSizeList, LargeList, LargeListView, List, ListView, Map,
        RunEndEncoded, Struct, Union, Utf8View,
    };
    match ty {
        Utf8View | BinaryView | ListView(_) | LargeListView(_) | Dictionary(..)
        | RunEndEncoded(..) | Union(..) => false,
        List(item) | LargeList(item) | FixedSizeList(item, _) | Map(item, _) => {
            is_plain(item.data_type())
        }
        Struct(fields) => fields.iter().all(|field| is_plain(field.data_type())),
        _ => true,
    }
}

/// Counts the values of a column and of its parts.
fn values_in(data: &ArrayData) -> u64 {
    data.child_data()
        .iter()
        .map(values_in)
        .fold(data.len() as u64, u64::saturating_add)
}

/// Whether `found` can be cast to the declared type. SQL and Python have few numeric types, so
/// numbers are accepted if their values fit.
pub fn fits(found: &DataType, declared: &DataType) -> bool {
    match (found, declared) {
        (DataType::Null, _) => true,
        (found, DataType::Float32 | DataType::Float64) => found.is_numeric(),
        (found, declared) if found.is_integer() => declared.is_numeric(),
        (DataType::List(found), DataType::List(declared)) => fits(found, declared),
        (DataType::Struct(found), DataType::Struct(declared)) => {
            found.len() == declared.len()
                && found
                    .iter()
                    .zip(declared)
                    .all(|(found, declared)| found.0 == declared.0 && fits(&found.1, &declared.1))
        }
        (found, declared) => widens(found, declared),
    }
}

/// Casts a column to its declared type. `what` names the column in errors.
pub fn conform(
    values: &ArrayRef,
    declared: &DataType,
    what: &str,
) -> Result<ArrayRef, PluginFailure> {
    let found = from_arrow(values.data_type());
    if !found.as_ref().is_some_and(|found| fits(found, declared)) {
        // The plugin chooses the names of zones and fields, so they could be values.
        let found = found.map(|found| found.to_string());
        let kind = found
            .as_deref()
            .and_then(|found| found.split(['(', '<']).next())
            .unwrap_or("an unknown type");
        return Err(wrong(format!("{what} as {kind}, but declares {declared}")));
    }

    let too_large = |_| {
        wrong(format!(
            "{what} with a value that is not a valid {declared}"
        ))
    };
    let values = cast(values, &to_arrow(declared)).map_err(too_large)?;
    if let Some(decimals) = values.as_primitive_opt::<Decimal128Type>() {
        decimals
            .validate_decimal_precision(decimals.precision())
            .map_err(too_large)?;
    }
    Ok(values)
}

pub fn wrong(what: impl Into<String>) -> PluginFailure {
    PluginFailure::WrongResult { what: what.into() }
}
