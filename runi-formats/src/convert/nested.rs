//! Reads lists, structs and maps from JSON text: a value of a JSON record, or a CSV cell that
//! contains JSON.
//!
//! Collects the parts of all rows first, and then builds each kind of part as one column. If one
//! part cannot be converted to its type, the whole cell is a failure.

use super::{ColumnCells, ParsedColumn, RowBits};
use arrow::array::{Array, ArrayRef, BooleanArray, ListArray, MapArray, StructArray};
use arrow::buffer::{BooleanBuffer, Buffer, OffsetBuffer, ScalarBuffer};
use arrow::compute::{filter, is_not_null, nullif};
use arrow::datatypes::{DataType, FieldRef, Fields};
use runi_io::StorageError;
use runi_io::cell::{CellKind, CellSpan};
use runi_io::json::{JsonScanError, JsonScanner};
use runi_io::source::NameIndex;
use std::collections::HashSet;
use std::sync::Arc;

/// # Errors
/// When text cannot be converted to the type.
pub(crate) fn build(ty: &DataType, cells: &ColumnCells<'_>) -> Result<ParsedColumn, StorageError> {
    let mut parts: Vec<CellSpan> = cells.iter().collect();
    let mut failures = RowBits::new(cells.rows);
    let unquoted;
    let mut cells = *cells;

    if parts.iter().any(|cell| cell.kind().is_csv()) {
        let mut text = Vec::new();
        for (row, cell) in parts
            .iter_mut()
            .enumerate()
            .filter(|(_, cell)| cell.kind().is_csv())
        {
            let start = text.len();
            text.extend_from_slice(&cell.value(cells.data, cells.quote));
            match JsonScanner::new(&text, start, text.len()).whole() {
                Ok(value) => *cell = value,
                Err(_) => {
                    failures.set(row);
                    *cell = CellSpan::NULL;
                }
            }
        }
        unquoted = Buffer::from_vec(text);
        cells.data = &unquoted;
    }

    let mut brackets = Vec::new();
    if depth(ty) > SHALLOW {
        parts
            .iter()
            .for_each(|cell| find_brackets(*cell, cells.data, &mut brackets));
    }

    let owners: Vec<u32> = (0..parts.len() as u32).collect();
    let mut builder = NestedBuilder {
        cells,
        brackets: &brackets,
        failures,
    };
    let array = builder.parts(ty, &parts, &owners)?;

    let failures = builder.failures.finish();
    let array = match &failures {
        Some(failed) => nullif(&array, &BooleanArray::new(failed.clone(), None))
            .map_err(StorageError::context("cannot build a nested column"))?,
        None => array,
    };
    Ok(ParsedColumn { array, failures })
}

/// Types with more levels are read with the positions of all brackets. Otherwise, each level would
/// scan the text of all levels below it.
const SHALLOW: usize = 3;

/// The number of levels of a type.
fn depth(ty: &DataType) -> usize {
    match ty {
        DataType::List(item) | DataType::Map(item, _) => 1 + depth(item.data_type()),
        DataType::Struct(fields) => {
            1 + fields
                .iter()
                .map(|field| depth(field.data_type()))
                .max()
                .unwrap_or(0)
        }
        _ => 0,
    }
}

/// Adds the start and the end of each object and array in a valid value, sorted by start.
fn find_brackets(cell: CellSpan, data: &[u8], found: &mut Vec<(u32, u32)>) {
    if cell.kind() != CellKind::Nested {
        return;
    }

    let mut open = Vec::new();
    let mut bytes = (cell.start()..).zip(cell.bytes(data));
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => loop {
                match bytes.next() {
                    Some((_, b'\\')) => {
                        bytes.next();
                    }
                    Some((_, b'"')) | None => break,
                    Some(_) => {}
                }
            },
            b'[' | b'{' => {
                open.push(found.len());
                found.push((at, at));
            }
            b']' | b'}' => {
                if let Some((_, end)) = open
                    .pop()
                    .and_then(|position: usize| found.get_mut(position))
                {
                    *end = at + 1;
                }
            }
            _ => {}
        }
    }
}

/// Builds the arrays of a column and of its parts.
struct NestedBuilder<'a> {
    cells: ColumnCells<'a>,
    brackets: &'a [(u32, u32)],
    /// The rows of the column with a part that could not be converted.
    failures: RowBits,
}

impl<'a> NestedBuilder<'a> {
    /// Builds the array of all parts of one type. `owners` contains the row of each part.
    fn parts(
        &mut self,
        ty: &DataType,
        parts: &[CellSpan],
        owners: &[u32],
    ) -> Result<ArrayRef, StorageError> {
        match ty {
            DataType::List(item) => self.list(item, parts, owners),
            DataType::Struct(fields) if !runi_io::json::is_json(ty) => {
                self.structure(fields, parts, owners)
            }
            DataType::Map(entries, sorted) => self.map(entries, *sorted, parts, owners),
            _ => {
                let floats = ty.is_floating().then(|| self.with_non_finite(parts));
                let leaf = super::build(
                    ty,
                    &ColumnCells {
                        cells: floats.as_deref().unwrap_or(parts),
                        width: 1,
                        column: 0,
                        rows: parts.len(),
                        ..self.cells
                    },
                )?;
                for row in leaf.failures.iter().flat_map(BooleanBuffer::set_indices) {
                    self.failures
                        .set(owners.get(row).copied().unwrap_or_default() as usize);
                }
                Ok(leaf.array)
            }
        }
    }

    /// Lets the strings that stand for NaN and infinity convert like CSV cells. JSON has no such
    /// numbers, so PostgreSQL and the decoders of messages write these strings.
    fn with_non_finite(&self, parts: &[CellSpan]) -> Vec<CellSpan> {
        let unquote = |cell: &CellSpan| {
            if cell.kind() != CellKind::Text {
                return *cell;
            }

            let (start, bytes) = (cell.start() as usize, cell.bytes(self.cells.data));
            match bytes {
                b"NaN" | b"Infinity" | b"-Infinity" | b"inf" | b"-inf" => {
                    CellSpan::new(CellKind::Bare, start, start + bytes.len())
                }
                _ => *cell,
            }
        };
        parts.iter().map(unquote).collect()
    }

    /// Returns a scanner if the part starts with `bracket`. Otherwise the part becomes null, and
    /// its row a failure unless it already was null.
    fn open(&mut self, cell: CellSpan, bracket: u8, owner: u32) -> Option<JsonScanner<'a>> {
        let bytes = cell.bytes(self.cells.data);
        if cell.kind() == CellKind::Nested && bytes.first() == Some(&bracket) {
            let start = cell.start() as usize;
            return Some(
                JsonScanner::new(self.cells.data, start, start + bytes.len())
                    .with_brackets(self.brackets),
            );
        }
        if cell.kind() != CellKind::Null {
            self.failures.set(owner as usize);
        }
        None
    }

    fn list(
        &mut self,
        item: &FieldRef,
        parts: &[CellSpan],
        owners: &[u32],
    ) -> Result<ArrayRef, StorageError> {
        let mut items = Vec::new();
        let mut item_owners = Vec::new();
        let mut offsets = vec![0_i32];
        let mut nulls = RowBits::new(parts.len());

        for (row, (cell, owner)) in parts.iter().zip(owners).enumerate() {
            match self.open(*cell, b'[', *owner) {
                Some(mut scanner) => scanned(scanner.array(
                    |item| {
                        items.push(item);
                        item_owners.push(*owner);
                    },
                    0,
                ))?,
                None => nulls.set(row),
            }
            // This cannot overflow, because a piece has fewer than 2^31 bytes.
            offsets.push(items.len() as i32);
        }

        let values = self.parts(item.data_type(), &items, &item_owners)?;
        let offsets = OffsetBuffer::new(ScalarBuffer::from(offsets));
        let list = ListArray::try_new(Arc::clone(item), offsets, values, nulls.nulls());
        Ok(Arc::new(list.map_err(StorageError::context(
            "cannot build a list column",
        ))?))
    }

    fn structure(
        &mut self,
        fields: &Fields,
        parts: &[CellSpan],
        owners: &[u32],
    ) -> Result<ArrayRef, StorageError> {
        let mut children: Vec<Vec<CellSpan>> =
            vec![vec![CellSpan::NULL; parts.len()]; fields.len()];
        let mut nulls = RowBits::new(parts.len());
        let names: NameIndex = fields.iter().map(|field| field.name().as_str()).collect();
        // For each field, the last part that has it, counted from 1.
        let mut last_part = vec![0; fields.len()];
        let (data, quote) = (self.cells.data, self.cells.quote);

        for (row, (cell, owner)) in parts.iter().zip(owners).enumerate() {
            let Some(mut scanner) = self.open(*cell, b'{', *owner) else {
                nulls.set(row);
                continue;
            };

            let (mut next, mut is_ambiguous) = (0, false);
            let mut put = |key: CellSpan, value: CellSpan| {
                let Some(child) = names.find(&key.value(data, quote), next) else {
                    return;
                };
                next = child + 1;
                if let Some(last) = last_part.get_mut(child) {
                    is_ambiguous |= std::mem::replace(last, row + 1) == row + 1;
                }
                if let Some(slot) = children.get_mut(child).and_then(|child| child.get_mut(row)) {
                    *slot = value;
                }
            };

            scanned(scanner.object(&mut put, 0))?;
            // Either value of a duplicate key could be the right one.
            if is_ambiguous {
                self.failures.set(*owner as usize);
            }
        }

        let mut arrays = Vec::with_capacity(fields.len());
        for (field, child) in fields.iter().zip(children) {
            arrays.push(self.parts(field.data_type(), &child, owners)?);
        }
        let built =
            StructArray::try_new_with_length(fields.clone(), arrays, nulls.nulls(), parts.len());
        Ok(Arc::new(built.map_err(StorageError::context(
            "cannot build a struct column",
        ))?))
    }

    fn map(
        &mut self,
        entries: &FieldRef,
        sorted: bool,
        parts: &[CellSpan],
        owners: &[u32],
    ) -> Result<ArrayRef, StorageError> {
        let DataType::Struct(fields) = entries.data_type() else {
            return Err(super::unsupported(entries.data_type()));
        };
        let [key, value] = fields.as_ref() else {
            return Err(super::unsupported(entries.data_type()));
        };

        let mut keys = Vec::new();
        let mut values = Vec::new();
        let mut entry_owners = Vec::new();
        let mut offsets = vec![0_i32];
        let mut nulls = RowBits::new(parts.len());
        let mut seen = HashSet::new();
        let (data, quote) = (self.cells.data, self.cells.quote);

        for (row, (cell, owner)) in parts.iter().zip(owners).enumerate() {
            let Some(mut scanner) = self.open(*cell, b'{', *owner) else {
                nulls.set(row);
                offsets.push(keys.len() as i32);
                continue;
            };

            seen.clear();
            let mut put = |key: CellSpan, value: CellSpan| {
                if !seen.insert(key.value(data, quote)) {
                    self.failures.set(*owner as usize);
                }
                // JSON keys are always strings, so convert them to the key type like CSV cells.
                let start = key.start() as usize;
                let plain = CellSpan::new(CellKind::Bare, start, start + key.bytes(data).len());
                keys.push(if key.kind() == CellKind::Text {
                    plain
                } else {
                    key
                });
                values.push(value);
                entry_owners.push(*owner);
            };

            scanned(scanner.object(&mut put, 0))?;
            offsets.push(keys.len() as i32);
        }

        let keys = self.parts(key.data_type(), &keys, &entry_owners)?;
        let values = self.parts(value.data_type(), &values, &entry_owners)?;
        // Keys that could not be converted are null. A map cannot contain null keys, so remove
        // them. Their rows are failures anyway.
        let (keys, values, offsets) = if keys.null_count() == 0 {
            (keys, values, offsets)
        } else {
            without_null_keys(&keys, &values, &offsets)?
        };

        let failed = || StorageError::context("cannot build a map column");
        let inner =
            StructArray::try_new(fields.clone(), vec![keys, values], None).map_err(failed())?;
        let built = MapArray::try_new(
            Arc::clone(entries),
            OffsetBuffer::new(ScalarBuffer::from(offsets)),
            inner,
            nulls.nulls(),
            sorted,
        );
        Ok(Arc::new(built.map_err(failed())?))
    }
}

/// An error here is a bug, because the scanner has already accepted these bytes.
fn scanned(result: Result<(), JsonScanError>) -> Result<(), StorageError> {
    result.map_err(StorageError::context("cannot build a nested column"))
}

fn without_null_keys(
    keys: &ArrayRef,
    values: &ArrayRef,
    offsets: &[i32],
) -> Result<(ArrayRef, ArrayRef, Vec<i32>), StorageError> {
    let keep = is_not_null(keys).map_err(StorageError::context("cannot build a map column"))?;
    let filtered = |array: &ArrayRef| {
        filter(array, &keep).map_err(StorageError::context("cannot build a map column"))
    };
    let mut sum = 0;
    let mut before = vec![0_i32];
    for one in keep.iter() {
        sum += i32::from(one == Some(true));
        before.push(sum);
    }
    let offsets = offsets
        .iter()
        .map(|offset| before.get(*offset as usize).copied().unwrap_or(sum))
        .collect();
    Ok((filtered(keys)?, filtered(values)?, offsets))
}
