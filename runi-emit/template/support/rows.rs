//! The rows of a view, and their types. A view is one batch in memory, in which all columns can be null and all text is `Utf8View`.

use crate::source::Records;
use anyhow::{Context, Result};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions};
use datafusion::arrow::compute::{CastOptions, cast_with_options, filter_record_batch};
use datafusion::arrow::datatypes::{DataType, Field, Float32Type, Float64Type, Schema, SchemaRef, TimeUnit};
use std::rc::Rc;
use std::sync::Arc;

pub fn decimal(precision: u8, scale: i8) -> DataType {
    DataType::Decimal128(precision, scale)
}

pub fn utc_timestamp(unit: TimeUnit) -> DataType {
    DataType::Timestamp(unit, Some("UTC".into()))
}

pub fn local_timestamp(unit: TimeUnit) -> DataType {
    DataType::Timestamp(unit, None)
}

pub fn list(item: DataType) -> DataType {
    DataType::new_list(item, true)
}

pub fn record(fields: &[(&str, DataType)]) -> DataType {
    DataType::Struct(fields.iter().map(|(name, ty)| Field::new(*name, ty.clone(), true)).collect())
}

#[derive(Clone)]
pub(crate) struct Rows {
    pub batch: RecordBatch,
    /// The source, and the record of each row. A `select` ends this link.
    pub origin: Option<(Rc<Records>, Vec<usize>)>,
    /// The columns that the quarantine does not show.
    pub hidden: Vec<String>,
}

impl Rows {
    pub fn len(&self) -> usize {
        self.batch.num_rows()
    }

    pub fn column(&self, name: &str) -> Result<&ArrayRef> {
        column(&self.batch, name)
    }

    pub fn filter(&self, keep: &[bool]) -> Result<Self> {
        let origin = self.origin.as_ref().map(|(source, records)| (Rc::clone(source), kept(records, keep)));
        Ok(Self { batch: filter(&self.batch, keep)?, origin, hidden: self.hidden.clone() })
    }
}

pub(crate) fn column<'b>(batch: &'b RecordBatch, name: &str) -> Result<&'b ArrayRef> {
    batch.column_by_name(name).with_context(|| format!("the column `{name}` is missing"))
}

pub(crate) fn columns(batch: &RecordBatch) -> Vec<(String, ArrayRef)> {
    batch.schema_ref().fields().iter().map(|field| field.name().clone()).zip(batch.columns().iter().cloned()).collect()
}

pub(crate) fn batch(columns: Vec<(String, ArrayRef)>, rows: usize) -> Result<RecordBatch> {
    let fields: Vec<Field> = columns.iter().map(|(name, values)| Field::new(name, values.data_type().clone(), true)).collect();
    let (values, options) = (columns.into_iter().map(|(_, values)| values).collect(), RecordBatchOptions::new().with_row_count(Some(rows)));
    Ok(RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), values, &options)?)
}

pub(crate) fn filter(batch: &RecordBatch, keep: &[bool]) -> Result<RecordBatch> {
    Ok(filter_record_batch(batch, &BooleanArray::from(keep.to_vec()))?)
}

pub(crate) fn kept<T: Copy>(values: &[T], keep: &[bool]) -> Vec<T> {
    values.iter().zip(keep).filter(|(_, keep)| **keep).map(|(value, _)| *value).collect()
}

/// Fails for a value that does not fit.
pub(crate) fn cast(values: &dyn Array, ty: &DataType) -> Result<ArrayRef> {
    Ok(cast_with_options(values, ty, &CastOptions { safe: false, ..CastOptions::default() })?)
}

/// In which rows a condition has this value.
pub(crate) fn is(condition: &ArrayRef, wanted: bool) -> Result<Vec<bool>> {
    Ok(cast(condition, &DataType::Boolean)?.as_boolean().iter().map(|value| value == Some(wanted)).collect())
}

pub(crate) fn is_null(values: &dyn Array) -> Vec<bool> {
    values.logical_nulls().map_or_else(|| vec![false; values.len()], |nulls| nulls.iter().map(|is_valid| !is_valid).collect())
}

/// Replaces the types in a type that have no parts.
pub(crate) fn map_type(ty: &DataType, map: &dyn Fn(&DataType) -> DataType) -> DataType {
    match ty {
        DataType::List(item) => list(map_type(item.data_type(), map)),
        DataType::Struct(fields) => {
            record(&fields.iter().map(|it| (it.name().as_str(), map_type(it.data_type(), map))).collect::<Vec<_>>())
        }
        _ => map(ty),
    }
}

/// Converts a result of DataFusion to the layout of views.
pub(crate) fn normalize(values: &ArrayRef) -> Result<ArrayRef> {
    let values = canonical_nans(values);
    cast(&values, &map_type(values.data_type(), &|ty| if ty.is_string() { DataType::Utf8View } else { ty.clone() }))
}

/// Arrow compares floats by their bits. If all NaNs are the positive one, they are equal, and greater than all numbers.
pub(crate) fn canonical_nans(values: &ArrayRef) -> ArrayRef {
    match values.data_type() {
        DataType::Float32 => {
            Arc::new(values.as_primitive::<Float32Type>().unary::<_, Float32Type>(|x| if x.is_nan() { f32::NAN.abs() } else { x }))
        }
        DataType::Float64 => {
            Arc::new(values.as_primitive::<Float64Type>().unary::<_, Float64Type>(|x| if x.is_nan() { f64::NAN.abs() } else { x }))
        }
        _ => Arc::clone(values),
    }
}

/// Takes the columns of a schema from a batch, and casts them.
pub(crate) fn conform(batch: &RecordBatch, schema: SchemaRef) -> Result<RecordBatch> {
    let columns = schema.fields().iter().map(|field| cast(column(batch, field.name())?, field.data_type())).collect::<Result<_>>()?;
    Ok(RecordBatch::try_new(schema, columns)?)
}
