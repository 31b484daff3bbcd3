//! Converts the cells of one column to an array.

mod nested;
pub mod parse;

use arrow::array::{
    Array, ArrayRef, ArrowPrimitiveType, BinaryViewBuilder, BooleanArray, BooleanBufferBuilder,
    LargeStringArray, NullArray, PrimitiveArray, StringViewArray, StringViewBuilder,
};
use arrow::buffer::{BooleanBuffer, Buffer, NullBuffer, OffsetBuffer};
use arrow::datatypes::{
    ArrowTimestampType, DataType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int8Type,
    Int16Type, Int32Type, Int64Type, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
    TimestampMillisecondType, TimestampNanosecondType, TimestampSecondType, UInt8Type, UInt16Type,
    UInt32Type, UInt64Type,
};
use parse::ParsedZone;
use runi_io::StorageError;
use runi_io::cell::{CellKind, CellSpan};
use runi_io::floats::canonical_nans;
use runi_io::json::JsonText;
use std::borrow::Cow;
use std::sync::Arc;

/// The cells of one column of a batch.
#[derive(Debug, Clone, Copy)]
pub struct ColumnCells<'a> {
    pub data: &'a Buffer,
    /// The cells of all columns, row by row, `width` per row.
    pub cells: &'a [CellSpan],
    pub width: usize,
    pub column: usize,
    pub rows: usize,
    pub quote: u8,
}

impl<'a> ColumnCells<'a> {
    pub fn iter(&self) -> impl Iterator<Item = CellSpan> + use<'a> {
        let column = self.column;
        self.cells
            .chunks_exact(self.width.max(1))
            .take(self.rows)
            .map(move |row| row.get(column).copied().unwrap_or(CellSpan::NULL))
    }
}

/// An array, and the rows whose cells could not be converted. They are null in the array.
#[derive(Debug)]
pub struct ParsedColumn {
    pub array: ArrayRef,
    /// One bit per row. `None` if all cells were converted.
    pub failures: Option<BooleanBuffer>,
}

/// One bit per row. Allocated when the first bit is set, because most columns have no nulls and no
/// failures.
#[derive(Debug)]
pub(crate) struct RowBits {
    rows: usize,
    bits: Option<BooleanBufferBuilder>,
}

impl RowBits {
    pub(crate) fn new(rows: usize) -> Self {
        Self { rows, bits: None }
    }

    pub(crate) fn set(&mut self, row: usize) {
        let rows = self.rows;
        let bits = self.bits.get_or_insert_with(|| {
            let mut bits = BooleanBufferBuilder::new(rows);
            bits.append_n(rows, false);
            bits
        });
        bits.set_bit(row, true);
    }

    /// `None` if no bit is set.
    pub(crate) fn finish(self) -> Option<BooleanBuffer> {
        self.bits.map(|mut bits| bits.finish())
    }

    /// The rows whose bit is set are null.
    pub(crate) fn nulls(self) -> Option<NullBuffer> {
        self.finish().map(|bits| NullBuffer::new(!&bits))
    }
}

/// Parses the cells as a column of type `ty`. All NaNs become the canonical one.
///
/// # Errors
/// When text cannot be converted to the type. The compiler rejects such contracts.
pub fn build(ty: &DataType, cells: &ColumnCells<'_>) -> Result<ParsedColumn, StorageError> {
    let mut column = parse_cells(ty, cells)?;
    column.array = canonical_nans(&column.array)
        .map_err(StorageError::context("cannot build a float column"))?;
    Ok(column)
}

fn parse_cells(ty: &DataType, cells: &ColumnCells<'_>) -> Result<ParsedColumn, StorageError> {
    let is_plain = |kind: CellKind| kind.is_csv() || kind == CellKind::Number;
    Ok(match ty {
        DataType::Boolean => boolean(cells),
        ty if runi_io::json::is_json(ty) => json(cells),
        _ if cells
            .iter()
            .map(CellSpan::kind)
            .find(|kind| *kind != CellKind::Null)
            == Some(CellKind::Binary) =>
        {
            crate::pgcopy::value::build(ty, cells)?
        }
        DataType::Int8 => primitive::<Int8Type>(cells, is_plain, parse::integer),
        DataType::Int16 => primitive::<Int16Type>(cells, is_plain, parse::integer),
        DataType::Int32 => primitive::<Int32Type>(cells, is_plain, parse::integer),
        DataType::Int64 => primitive::<Int64Type>(cells, is_plain, parse::integer),
        DataType::UInt8 => primitive::<UInt8Type>(cells, is_plain, parse::integer),
        DataType::UInt16 => primitive::<UInt16Type>(cells, is_plain, parse::integer),
        DataType::UInt32 => primitive::<UInt32Type>(cells, is_plain, parse::integer),
        DataType::UInt64 => primitive::<UInt64Type>(cells, is_plain, parse::integer),
        DataType::Float32 => {
            primitive::<Float32Type>(cells, is_plain, |bytes| parse::float(bytes, f32::is_finite))
        }
        DataType::Float64 => {
            primitive::<Float64Type>(cells, is_plain, |bytes| parse::float(bytes, f64::is_finite))
        }
        DataType::Decimal128(precision, scale) => {
            let accepts = |kind| is_plain(kind) || is_text(kind);
            let (array, failures) = primitive_of::<Decimal128Type>(cells, accepts, |bytes| {
                parse::decimal(bytes, *precision, *scale)
            });
            let array = array
                .with_precision_and_scale(*precision, *scale)
                .map_err(StorageError::context("cannot build a decimal column"))?;
            ParsedColumn {
                array: Arc::new(array),
                failures,
            }
        }
        DataType::Date32 => primitive::<Date32Type>(cells, is_temporal, parse::date),
        DataType::Time64(TimeUnit::Microsecond) => {
            primitive::<Time64MicrosecondType>(cells, is_temporal, parse::time)
        }
        DataType::Timestamp(unit, zone) => {
            let zone_name = zone.as_deref();
            let zone = ParsedZone::from_name(zone_name).ok_or_else(|| unsupported(ty))?;
            match unit {
                TimeUnit::Second => timestamp::<TimestampSecondType>(cells, zone_name, zone, 1),
                TimeUnit::Millisecond => {
                    timestamp::<TimestampMillisecondType>(cells, zone_name, zone, 1000)
                }
                TimeUnit::Microsecond => {
                    timestamp::<TimestampMicrosecondType>(cells, zone_name, zone, 1_000_000)
                }
                TimeUnit::Nanosecond => {
                    timestamp::<TimestampNanosecondType>(cells, zone_name, zone, parse::NANOS)
                }
            }
        }
        DataType::Utf8View => text(cells)?,
        DataType::BinaryView => binary(cells),
        DataType::Null => ParsedColumn {
            array: Arc::new(NullArray::new(cells.rows)),
            failures: None,
        },
        DataType::List(_) | DataType::Struct(_) | DataType::Map(..) => nested::build(ty, cells)?,
        other => return Err(unsupported(other)),
    })
}

pub(crate) fn unsupported(ty: &DataType) -> StorageError {
    StorageError::Other {
        context: "cannot read text".to_owned(),
        message: format!("text cannot be converted to {ty}"),
    }
}

fn is_text(kind: CellKind) -> bool {
    matches!(kind, CellKind::Text | CellKind::Escaped)
}

fn is_temporal(kind: CellKind) -> bool {
    kind.is_csv() || is_text(kind)
}

pub(crate) fn primitive<T: ArrowPrimitiveType>(
    cells: &ColumnCells<'_>,
    accepts: impl Fn(CellKind) -> bool,
    parse: impl Fn(&[u8]) -> Option<T::Native>,
) -> ParsedColumn {
    let (array, failures) = primitive_of::<T>(cells, accepts, parse);
    ParsedColumn {
        array: Arc::new(array),
        failures,
    }
}

/// `per_second` is the number of units per second.
fn timestamp<T: ArrowTimestampType>(
    cells: &ColumnCells<'_>,
    zone_name: Option<&str>,
    zone: ParsedZone,
    per_second: i64,
) -> ParsedColumn {
    let (array, failures) = primitive_of::<T>(cells, is_temporal, |bytes| {
        parse::timestamp(bytes, zone, per_second)
    });
    ParsedColumn {
        array: Arc::new(array.with_timezone_opt(zone_name)),
        failures,
    }
}

/// Parses the cells whose kind the type `accepts`. All others are failures.
pub(crate) fn primitive_of<T: ArrowPrimitiveType>(
    cells: &ColumnCells<'_>,
    accepts: impl Fn(CellKind) -> bool,
    parse: impl Fn(&[u8]) -> Option<T::Native>,
) -> (PrimitiveArray<T>, Option<BooleanBuffer>) {
    let mut values: Vec<T::Native> = Vec::with_capacity(cells.rows);
    let (mut nulls, mut failures) = (RowBits::new(cells.rows), RowBits::new(cells.rows));

    for (row, cell) in cells.iter().enumerate() {
        let kind = cell.kind();
        let value = match kind {
            CellKind::Null => None,
            CellKind::Doubled | CellKind::Backslashed | CellKind::Escaped if accepts(kind) => {
                parse(&cell.value(cells.data, cells.quote))
            }
            _ if accepts(kind) => parse(cell.bytes(cells.data)),
            _ => None,
        };
        match value {
            Some(value) => values.push(value),
            None => {
                values.push(T::Native::default());
                nulls.set(row);
                if kind != CellKind::Null {
                    failures.set(row);
                }
            }
        }
    }

    (
        PrimitiveArray::new(values.into(), nulls.nulls()),
        failures.finish(),
    )
}

fn boolean(cells: &ColumnCells<'_>) -> ParsedColumn {
    let mut values = BooleanBufferBuilder::new(cells.rows);
    let (mut nulls, mut failures) = (RowBits::new(cells.rows), RowBits::new(cells.rows));

    for (row, cell) in cells.iter().enumerate() {
        let kind = cell.kind();
        let value = match kind {
            CellKind::Binary => Some(cell.bytes(cells.data) == [1]),
            _ if kind.is_csv() || kind == CellKind::Literal => {
                parse::boolean(&cell.value(cells.data, cells.quote))
            }
            _ => None,
        };
        values.append(value.unwrap_or(false));
        if value.is_none() {
            nulls.set(row);
            if kind != CellKind::Null {
                failures.set(row);
            }
        }
    }

    ParsedColumn {
        array: Arc::new(BooleanArray::new(values.finish(), nulls.nulls())),
        failures: failures.finish(),
    }
}

/// Builds a string column. The values are copied to one buffer, so that Arrow validates them in a
/// single pass.
fn text(cells: &ColumnCells<'_>) -> Result<ParsedColumn, StorageError> {
    let mut values: Vec<u8> =
        Vec::with_capacity(cells.iter().map(|cell| cell.bytes(cells.data).len()).sum());
    let mut ends: Vec<i64> = Vec::with_capacity(cells.rows + 1);
    let mut nulls = RowBits::new(cells.rows);
    ends.push(0);

    for (row, cell) in cells.iter().enumerate() {
        match cell.kind() {
            CellKind::Null => nulls.set(row),
            CellKind::Doubled | CellKind::Backslashed | CellKind::Escaped => {
                values.extend_from_slice(&cell.value(cells.data, cells.quote))
            }
            // Other JSON values become their text: `300` is "300".
            _ => values.extend_from_slice(cell.bytes(cells.data)),
        }
        ends.push(values.len() as i64);
    }

    let array =
        LargeStringArray::try_new(OffsetBuffer::new(ends.into()), values.into(), nulls.nulls())
            .map_err(StorageError::context("cannot build a text column"))?;
    Ok(ParsedColumn {
        array: Arc::new(StringViewArray::from(&array)),
        failures: None,
    })
}

fn binary(cells: &ColumnCells<'_>) -> ParsedColumn {
    let mut values = BinaryViewBuilder::with_capacity(cells.rows);
    let mut failures = RowBits::new(cells.rows);
    for (row, cell) in cells.iter().enumerate() {
        let kind = cell.kind();
        let value = is_temporal(kind)
            .then(|| parse::hex(&cell.value(cells.data, cells.quote)))
            .flatten();
        if value.is_none() && kind != CellKind::Null {
            failures.set(row);
        }
        values.append_option(value);
    }
    let array = values.finish();
    debug_assert_eq!(array.len(), cells.rows);
    ParsedColumn {
        array: Arc::new(array),
        failures: failures.finish(),
    }
}

/// Builds a column of the type `json`. A cell of a JSON record is the value itself, and any other
/// cell contains the text of a value.
fn json(cells: &ColumnCells<'_>) -> ParsedColumn {
    let mut values = StringViewBuilder::with_capacity(cells.rows);
    let mut failures = RowBits::new(cells.rows);

    for (row, cell) in cells.iter().enumerate() {
        let bytes = match cell.kind() {
            CellKind::Null => {
                values.append_null();
                continue;
            }
            CellKind::Text | CellKind::Escaped => {
                Cow::Owned([b"\"".as_slice(), cell.bytes(cells.data), b"\""].concat())
            }
            _ => cell.value(cells.data, cells.quote),
        };

        let value = std::str::from_utf8(&bytes).ok().and_then(JsonText::parse);
        if value.is_none() {
            failures.set(row);
        }
        values.append_option(value.map(JsonText::compact));
    }

    ParsedColumn {
        array: runi_io::json::from_strings(values.finish()),
        failures: failures.finish(),
    }
}
