//! Converts the columns of a file to the fields of the contract.

use super::{SourceFields, encodings, parts};
use crate::convert::{ColumnCells, ParsedColumn};
use crate::path_columns::ConstantColumn;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, new_null_array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::kernels::cmp::distinct;
use arrow::compute::{can_cast_types, cast, nullif};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use runi_io::batches::batch_of;
use runi_io::cell::{CellKind, CellSpan};
use runi_io::floats::canonical_nans;
use runi_io::rows::{CellFailures, RawCell};
use runi_io::{StorageError, json};
use std::collections::HashMap;
use std::sync::Arc;

/// Where the values of a field come from.
#[derive(Debug, Clone)]
pub(crate) enum ColumnSource {
    /// A column, by its index in the batches of the file.
    Column(usize),
    /// A string column whose values are parsed like CSV cells.
    Text(usize),
    /// A partition column.
    Constant(ConstantColumn),
    /// A column that is not decoded. It has enough nulls for a batch.
    Skipped(ArrayRef),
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

    pub(crate) fn origin(&self, field: usize) -> Option<&ColumnSource> {
        self.origins.get(field)
    }

    /// The index in the file of the column that a field is read from.
    pub(crate) fn root_of(&self, field: usize) -> Option<usize> {
        match self.origins.get(field)? {
            ColumnSource::Column(index) | ColumnSource::Text(index) => {
                self.roots.get(*index).copied()
            }
            _ => None,
        }
    }

    /// The type that each column is read as, by its index in the file.
    pub(crate) fn declared_types(&self) -> HashMap<usize, DataType> {
        let fields = self.schema.fields().iter().enumerate();
        fields
            .filter_map(|(index, field)| Some((self.root_of(index)?, field.data_type().clone())))
            .collect()
    }

    /// A layout with only these fields, by index.
    ///
    /// # Errors
    /// When an index is out of bounds.
    pub(crate) fn project(&self, fields: &[usize]) -> Result<Self, StorageError> {
        let schema = self.schema.project(fields);
        let schema =
            schema.map_err(StorageError::context("cannot select the columns of a file"))?;
        let origins = fields.iter().filter_map(|field| self.origins.get(*field));
        Ok(self.with_origins(Arc::new(schema), origins.cloned().collect()))
    }

    /// A layout that does not decode the fields that have a placeholder, but returns a slice of it.
    pub(super) fn skipping(&self, placeholders: &[Option<ArrayRef>]) -> Self {
        let origins = self.origins.iter().zip(placeholders);
        let origins = origins.map(|(origin, placeholder)| match placeholder {
            Some(nulls) => ColumnSource::Skipped(Arc::clone(nulls)),
            None => origin.clone(),
        });
        self.with_origins(Arc::clone(&self.schema), origins.collect())
    }

    /// A layout that reads only the columns that `origins` refer to.
    fn with_origins(&self, schema: SchemaRef, mut origins: Vec<ColumnSource>) -> Self {
        let mut indices: Vec<&mut usize> = origins
            .iter_mut()
            .filter_map(|origin| match origin {
                ColumnSource::Column(index) | ColumnSource::Text(index) => Some(index),
                _ => None,
            })
            .collect();
        indices.sort_unstable();

        let mut roots = Vec::with_capacity(indices.len());
        for index in indices {
            let root = self.roots.get(*index).copied();
            roots.extend(root.filter(|root| roots.last() != Some(root)));
            *index = roots.len().saturating_sub(1);
        }

        Self {
            schema,
            origins,
            roots,
            file_level_cells: self.file_level_cells.clone(),
        }
    }

    /// Converts a batch that has exactly the columns of [`Self::roots`].
    ///
    /// # Errors
    /// When Arrow cannot cast a column.
    pub(crate) fn apply(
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
                ColumnSource::Skipped(nulls) if rows <= nulls.len() => ParsedColumn {
                    array: nulls.slice(0, rows),
                    failures: None,
                },
                ColumnSource::Skipped(_) | ColumnSource::Nothing => ParsedColumn {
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

/// What [`cast_exactly`] does to the values of a column, as far as their types tell.
pub(crate) enum Conversion {
    /// Every value fits, and their order stays the same.
    Lossless,
    /// The order stays the same, and all values fit if the smallest and the largest one do.
    WithinRange,
    Other,
}

impl Conversion {
    pub(crate) fn between(from: &DataType, to: &DataType) -> Self {
        use DataType::{Decimal128, Float32, Float64, Timestamp};

        if from == to || from.is_string() && to.is_string() {
            return Self::Lossless;
        }
        if from.is_integer() && to.is_integer() {
            let keeps_sign = from.is_unsigned_integer() || to.is_signed_integer();
            let is_wider = from.primitive_width() < to.primitive_width();
            return if keeps_sign && is_wider {
                Self::Lossless
            } else {
                Self::WithinRange
            };
        }

        match (from, to) {
            (Float32, Float64) => Self::Lossless,
            (Decimal128(_, from), Decimal128(_, to)) if from <= to => Self::WithinRange,
            (Timestamp(from, from_zone), Timestamp(to, to_zone))
                if from <= to && from_zone.is_some() == to_zone.is_some() =>
            {
                Self::WithinRange
            }
            _ => Self::Other,
        }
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
/// returned. All NaNs become the canonical one.
pub(crate) fn cast_exactly(column: &ArrayRef, ty: &DataType) -> Result<ParsedColumn, StorageError> {
    let column = encodings::expand(column).map_err(cast_error())?;
    // Other NaNs could change in a cast, and would then count as lost.
    let column = &canonical_nans(&column).map_err(cast_error())?;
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
            &encodings::variants_to_json(column).map_err(cast_error())?,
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
    let out = cast(column, ty).and_then(|out| canonical_nans(&out));
    let out = out.map_err(cast_error())?;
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
