//! Converts the columns of a file to the fields of the contract.

use super::{SourceFields, parts};
use crate::convert::{ColumnCells, ParsedColumn};
use crate::path_columns::ConstantColumn;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, new_null_array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::kernels::cmp::distinct;
use arrow::compute::{can_cast_types, cast, nullif};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use runi_io::batches::batch_of;
use runi_io::cell::{CellKind, CellSpan};
use runi_io::rows::{CellFailures, RawCell};
use runi_io::{StorageError, json};
use std::collections::HashMap;
use std::sync::Arc;

/// Where the values of a field come from.
#[derive(Debug)]
enum ColumnSource {
    /// A column, by its index in the batches of the file.
    Column(usize),
    /// A string column whose values are parsed like CSV cells.
    Text(usize),
    /// A partition column.
    Constant(ConstantColumn),
    Nothing,
}

/// Converts batches of one file to batches of the source.
#[derive(Debug)]
pub struct BatchLayout {
    schema: SchemaRef,
    origins: Vec<ColumnSource>,
    /// The indices of the required columns in the file, ascending.
    pub(crate) roots: Vec<usize>,
    /// The name and the time of the file, if they are fields.
    pub(super) file_level_cells: Vec<RawCell>,
}

impl BatchLayout {
    /// `file` is the schema of the file. `constants` contains the partition columns, which are not
    /// in the file, as text.
    ///
    /// # Errors
    /// When text cannot be converted to the type of a partition column.
    pub fn new(
        fields: &SourceFields,
        file: &Schema,
        constants: &HashMap<String, Option<String>>,
    ) -> Result<Self, StorageError> {
        let positions: HashMap<&str, usize> = file
            .fields()
            .iter()
            .enumerate()
            .map(|(at, field)| (field.name().as_str(), at))
            .collect();
        let find = |name: &str| positions.get(name).copied();
        let mut roots: Vec<usize> = fields
            .columns
            .iter()
            .flatten()
            .filter_map(|name| find(name))
            .collect();
        roots.sort_unstable();

        let origin = |(name, field): (&Option<String>, &Arc<Field>)| {
            let Some(name) = name else {
                return Ok(ColumnSource::Nothing);
            };
            if let Some(index) = find(name).and_then(|root| roots.binary_search(&root).ok()) {
                let is_text = file
                    .field_with_name(name)
                    .is_ok_and(|column| column.data_type().is_string());
                let is_scalar =
                    field.data_type().is_primitive() || *field.data_type() == DataType::Boolean;
                return Ok(if fields.parses_strings && is_text && is_scalar {
                    ColumnSource::Text(index)
                } else {
                    ColumnSource::Column(index)
                });
            }
            constants
                .get(name)
                .map_or(Ok(ColumnSource::Nothing), |text| {
                    ConstantColumn::new(field.data_type(), text.as_deref())
                        .map(ColumnSource::Constant)
                })
        };

        let origins = fields
            .columns
            .iter()
            .zip(fields.schema.fields())
            .map(origin)
            .collect::<Result<_, _>>()?;
        Ok(Self {
            schema: Arc::clone(&fields.schema),
            origins,
            roots,
            file_level_cells: Vec::new(),
        })
    }

    pub(super) fn with_cells(self, file_level_cells: Vec<RawCell>) -> Self {
        Self {
            file_level_cells,
            ..self
        }
    }

    /// Converts a batch that has exactly the columns of [`Self::roots`].
    ///
    /// # Errors
    /// When Arrow cannot cast a column.
    pub(super) fn apply(
        &self,
        read: &RecordBatch,
    ) -> Result<(RecordBatch, Vec<CellFailures>), StorageError> {
        let rows = read.num_rows();
        let mut failures = Vec::new();
        let mut arrays = Vec::with_capacity(self.origins.len());

        for (column, (origin, field)) in self.origins.iter().zip(self.schema.fields()).enumerate() {
            let built = match origin {
                ColumnSource::Column(index) => {
                    cast_exactly(read.column(*index), field.data_type())?
                }
                ColumnSource::Text(index) => parse(read.column(*index), field.data_type())?,
                ColumnSource::Constant(constant) => constant.repeat(rows)?,
                ColumnSource::Nothing => ParsedColumn {
                    array: new_null_array(field.data_type(), rows),
                    failures: None,
                },
            };
            arrays.push(built.array);
            failures.extend(built.failures.map(|rows| CellFailures { column, rows }));
        }

        let batch = batch_of(Arc::clone(&self.schema), arrays, rows).map_err(cast_error())?;
        Ok((batch, failures))
    }
}

fn cast_error() -> impl FnOnce(arrow::error::ArrowError) -> StorageError {
    StorageError::context("cannot cast a column to the type in the contract")
}

/// Like [`cast_exactly`], for strings, which Arrow's cast would round.
fn parse(texts: &ArrayRef, ty: &DataType) -> Result<ParsedColumn, StorageError> {
    let texts = cast(texts, &DataType::Utf8View).map_err(cast_error())?;
    let mut data = Vec::new();
    let mut cell = |text: &str| {
        // No number or time is this long, and a cell has a maximum length.
        let text = if text.len() > 1024 { "?" } else { text };
        data.extend_from_slice(text.as_bytes());
        CellSpan::new(CellKind::Bare, data.len() - text.len(), data.len())
    };

    let cells: Vec<CellSpan> = texts
        .as_string_view()
        .iter()
        .map(|text| {
            text.filter(|text| !text.is_empty())
                .map_or(CellSpan::NULL, &mut cell)
        })
        .collect();

    crate::convert::build(
        ty,
        &ColumnCells {
            data: &data.into(),
            cells: &cells,
            width: 1,
            column: 0,
            rows: cells.len(),
            quote: b'"',
        },
    )
}

/// Casts a column. Values that the type cannot represent exactly become null. Their rows are also
/// returned.
fn cast_exactly(column: &ArrayRef, ty: &DataType) -> Result<ParsedColumn, StorageError> {
    if column.data_type() == ty {
        return Ok(ParsedColumn {
            array: Arc::clone(column),
            failures: None,
        });
    }

    if json::has_json(ty) {
        let ParsedColumn {
            array: texts,
            failures: lost,
        } = cast_exactly(
            column,
            json::stored(&Field::new("", ty.clone(), true)).data_type(),
        )?;
        let (out, invalid) = json::convert(&texts, ty).map_err(cast_error())?;
        return null_out(
            out,
            Some(
                lost.into_iter()
                    .fold(invalid, |invalid, lost| &invalid | &lost),
            ),
        );
    }

    let column = &parts::aligned(column, ty).map_err(cast_error())?;
    let out = cast(column, ty).map_err(cast_error())?;
    let (before, after) = (column.logical_nulls(), out.logical_nulls());
    let mut lost = match (before, after) {
        (_, None) => None,
        (None, Some(after)) => Some(!after.inner()),
        (Some(before), Some(after)) => Some(&!after.inner() & before.inner()),
    };

    // Arrow truncates decimals and fractions of seconds. To detect this, cast the result back and
    // compare. Intervals cannot be cast back.
    if column.data_type().is_primitive()
        && ty.is_primitive()
        && can_cast_types(ty, column.data_type())
    {
        let back = cast(&out, column.data_type()).map_err(cast_error())?;
        let cut = distinct(&back, column).map_err(cast_error())?;
        lost = Some(lost.map_or_else(|| cut.values().clone(), |lost| &lost | cut.values()));
    }

    null_out(out, lost)
}

/// Replaces the lost values by null.
fn null_out(out: ArrayRef, lost: Option<BooleanBuffer>) -> Result<ParsedColumn, StorageError> {
    let failures = lost.filter(|lost| lost.count_set_bits() > 0);
    let array = match &failures {
        Some(lost) => nullif(&out, &BooleanArray::new(lost.clone(), None)).map_err(cast_error())?,
        None => out,
    };
    Ok(ParsedColumn { array, failures })
}
