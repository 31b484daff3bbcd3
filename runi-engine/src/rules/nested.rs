//! Checks the values at a path inside a column.

use super::compile::ColumnCheck;
use super::evaluate::violating_values;
use crate::error::EngineError;
use arrow::array::{Array, ArrayRef, AsArray, new_null_array};
use arrow::buffer::{BooleanBuffer, OffsetBuffer};
use arrow::datatypes::DataType;
use runi_model::contract::{FieldPath, PathSegment};

/// The values at a path, in all rows in which everything that contains them is not null.
pub(super) struct NestedValues {
    pub(super) values: ArrayRef,
    /// For each value, its row and its index in `values`.
    positions: Vec<(usize, usize)>,
}

impl NestedValues {
    /// # Errors
    /// If the column's type does not fit the path.
    pub(super) fn select(column: &ArrayRef, path: &FieldPath) -> Result<Self, EngineError> {
        let whole = Self {
            values: ArrayRef::clone(column),
            positions: (0..column.len()).map(|row| (row, row)).collect(),
        };
        path.0.iter().try_fold(whole, Self::descend)
    }

    fn descend(mut self, segment: &PathSegment) -> Result<Self, EngineError> {
        // The children of a null are undefined in Arrow.
        if let Some(nulls) = self.values.logical_nulls() {
            self.positions.retain(|(_, at)| nulls.is_valid(*at));
        }

        let values = &self.values;
        match (segment, values.data_type()) {
            (_, DataType::Null) => Ok(self),
            (PathSegment::Member(name), DataType::Struct(_)) => {
                let member = values.as_struct().column_by_name(name).cloned();
                Ok(Self {
                    values: member.unwrap_or_else(|| new_null_array(&DataType::Null, values.len())),
                    positions: self.positions,
                })
            }
            (PathSegment::Elements, DataType::List(_)) => {
                let list = values.as_list::<i32>();
                Ok(self.elements(list.offsets(), list.values()))
            }
            (PathSegment::Elements, DataType::Map(..)) => {
                let map = values.as_map();
                Ok(self.elements(map.offsets(), map.values()))
            }
            (_, ty) => Err(EngineError::Other {
                context: "cannot check a nested field".to_owned(),
                message: format!("a value of the type {ty} has no `{segment}`"),
            }),
        }
    }

    fn elements(&self, offsets: &OffsetBuffer<i32>, elements: &ArrayRef) -> Self {
        let offset = |at: usize| offsets.get(at).map_or(0, |offset| *offset as usize);
        // A sliced list still holds the elements of all rows.
        let (first, end) = (offset(0), offset(offsets.len() - 1));

        let positions = self.positions.iter().flat_map(|(row, at)| {
            (offset(*at)..offset(at + 1)).map(move |element| (*row, element - first))
        });
        Self {
            values: elements.slice(first, end - first),
            positions: positions.collect(),
        }
    }

    /// The row and the index in `values` of each value that violates a rule.
    pub(super) fn violations(
        &self,
        check: &ColumnCheck,
    ) -> Result<impl Iterator<Item = (usize, usize)>, EngineError> {
        let count = self.values.len();
        let violating = match (check, self.values.logical_nulls()) {
            (ColumnCheck::Required, Some(nulls)) => !nulls.inner(),
            (_, Some(nulls)) if nulls.null_count() == count => BooleanBuffer::new_unset(count),
            _ => violating_values(check, &self.values)?,
        };

        let positions = self.positions.iter().copied();
        Ok(positions.filter(move |(_, at)| violating.value(*at)))
    }
}

/// The rows in which any value at `path` violates a rule.
pub(super) fn violating_rows(
    column: &ArrayRef,
    path: &FieldPath,
    check: &ColumnCheck,
) -> Result<BooleanBuffer, EngineError> {
    let mut rows = vec![false; column.len()];
    for (row, _) in NestedValues::select(column, path)?.violations(check)? {
        rows[row] = true;
    }
    Ok(rows.into())
}
