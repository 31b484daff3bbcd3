//! Columns that are only in the path of a file, such as `day` in
//! `sales/day=2026-01-05/part-0.parquet`.

use crate::convert::{ColumnCells, ParsedColumn};
use arrow::array::{ArrayRef, BinaryViewArray, UInt32Array};
use arrow::buffer::{BooleanBuffer, Buffer};
use arrow::compute::take;
use arrow::datatypes::{DataType, FieldRef, Schema};
use runi_io::cell::{CellKind, CellSpan};
use runi_io::source::{DataFile, SchemaDrift, SourceSpec};
use runi_io::{StorageError, hive};
use runi_model::types::DataType as FieldType;
use std::collections::HashMap;
use std::sync::Arc;

/// The value of each column, as text.
pub(crate) type PathValues = HashMap<String, Option<String>>;

/// The contract fields that come from a file's path, name or modification time. `has` tests whether
/// the file itself has a column, which takes precedence.
pub(crate) fn values(
    spec: &SourceSpec<'_>,
    file: &DataFile,
    has: impl Fn(&str) -> bool,
) -> PathValues {
    let field = |name: &str| spec.contract.and_then(|contract| contract.field(name));
    let is_binary = |name: &str| field(name).is_some_and(|field| field.ty == FieldType::Binary);

    let binary = hive::binary_values(&file.name)
        .filter(|(name, _)| is_binary(name))
        .map(|(name, bytes)| (name, bytes.as_deref().map(partition_text)));
    hive::values(&file.name)
        .filter(|(name, _)| !is_binary(name))
        .chain(binary)
        .chain(crate::shapes::file_values(&spec.location.shape, file))
        .filter(|(name, _)| field(name).is_some() && !has(name))
        .collect()
}

/// Whether the drift still applies once the path's values are taken into account.
pub(crate) fn remains(drift: &SchemaDrift, values: &PathValues) -> bool {
    !matches!(drift, SchemaDrift::Missing { field, .. } if values.contains_key(field))
}

/// Adds the path columns to a file's schema. They take their types and positions from `wanted`, so
/// they cause no drift.
pub(crate) fn with_values(file: &Schema, values: &PathValues, wanted: &Schema) -> Schema {
    let mut all: Vec<FieldRef> = file.fields().to_vec();
    for (position, field) in wanted
        .fields()
        .iter()
        .enumerate()
        .filter(|(_, field)| values.contains_key(field.name()))
    {
        let is_later = |column: &FieldRef| {
            wanted
                .fields()
                .find(column.name())
                .is_some_and(|(other, _)| other > position)
        };
        all.insert(
            all.iter().position(is_later).unwrap_or(all.len()),
            FieldRef::clone(field),
        );
    }
    Schema::new(all)
}

/// A column that has the same value in all rows of a file.
#[derive(Debug, Clone)]
pub(crate) struct ConstantColumn {
    value: ArrayRef,
    /// Whether the text could not be converted.
    has_failed: bool,
}

impl ConstantColumn {
    /// # Errors
    /// When no text can be converted to this type.
    pub(crate) fn new(ty: &DataType, text: Option<&str>) -> Result<Self, StorageError> {
        if *ty == DataType::BinaryView {
            return Ok(Self {
                value: Arc::new(BinaryViewArray::from_iter([text.map(partition_bytes)])),
                has_failed: false,
            });
        }

        let data = Buffer::from(text.unwrap_or_default().as_bytes());
        let cell = text.map_or(CellSpan::NULL, |text| {
            CellSpan::new(CellKind::Bare, 0, text.len())
        });
        let built = crate::convert::build(
            ty,
            &ColumnCells {
                data: &data,
                cells: &[cell],
                width: 1,
                column: 0,
                rows: 1,
                quote: b'"',
            },
        )?;
        Ok(Self {
            value: built.array,
            has_failed: built.failures.is_some(),
        })
    }

    /// An array with the value, which may be null. `None` if the text could not be converted.
    pub(crate) fn value(&self) -> Option<&ArrayRef> {
        (!self.has_failed).then_some(&self.value)
    }

    /// The column for a batch, and the rows whose value could not be converted.
    pub(crate) fn repeat(&self, rows: usize) -> Result<ParsedColumn, StorageError> {
        let array = take(&self.value, &UInt32Array::from(vec![0; rows]), None);
        let array = array.map_err(StorageError::context(
            "cannot repeat the value of a partition",
        ))?;
        Ok(ParsedColumn {
            array,
            failures: self.has_failed.then(|| BooleanBuffer::new_set(rows)),
        })
    }
}

/// The bytes of a binary [partition value]. Spark stores them as they are, and delta-rs spells out the
/// escape sequence of each byte, as in `\u0001\u00FF`.
///
/// [partition value]: https://github.com/delta-io/delta/blob/master/PROTOCOL.md#partition-value-serialization
fn partition_bytes(text: &str) -> Vec<u8> {
    let unescape = |escape: &[u8]| {
        let digits = escape.strip_prefix(b"\\u00")?;
        hex::decode(digits).ok()?.first().copied()
    };

    let unescaped: Option<Vec<u8>> = text.as_bytes().chunks(6).map(unescape).collect();
    unescaped.unwrap_or_else(|| text.as_bytes().to_vec())
}

/// The inverse of [`partition_bytes`].
fn partition_text(bytes: &[u8]) -> String {
    let escapes: Vec<String> = bytes.iter().map(|byte| format!("\\u{byte:04X}")).collect();
    escapes.concat()
}
