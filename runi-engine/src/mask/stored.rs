//! Masks values that a sink has stored before its column had a mask.

use super::plan::{MaskKeys, MaskPlan, cast_to};
use crate::error::EngineError;
use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{Field, Schema};
use runi_io::StorageError;
use runi_io::connector::ColumnRewrite;
use runi_io::dataset::StoredColumn;
use runi_io::types::to_arrow;
use runi_model::contract::Mask;
use runi_model::ir::{SinkColumn, SinkNode};
use runi_model::types::DataType;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Converts the values of `stored` to those that `sink` would write to `column` today.
///
/// # Errors
/// As [`MaskPlan::compile`].
pub(crate) fn column_rewrite(
    sink: &SinkNode,
    column: &SinkColumn,
    stored: &StoredColumn,
    keys: &MaskKeys,
    interrupt: &Arc<AtomicBool>,
) -> Result<ColumnRewrite, EngineError> {
    let ty = to_arrow(&column.ty);
    let field = Arc::new(Field::new(&stored.name, ty.clone(), column.nullable));

    // Earlier rows may lack a value that is required today.
    let lenient = SinkColumn {
        nullable: true,
        ..column.clone()
    };
    let contract = sink.contract.as_ref();
    let contract = contract.map_or("", |binding| binding.contract.name.as_str());
    let input = Arc::new(Schema::new(vec![Field::new(
        &column.name,
        ty.clone(),
        true,
    )]));
    let plan = MaskPlan::compile(contract, &[lenient], &input, keys)?;

    // As in a run, values get the type of the output before they are masked. The text of a timestamp
    // depends on its zone, which a table may not have kept.
    let mut casts = Vec::new();
    if !column.mask.as_ref().is_some_and(Mask::erases_value) {
        if matches!(stored.ty, DataType::Timestamp { .. }) {
            casts.push(to_arrow(&stored.ty));
        }
        casts.push(ty);
    }

    let (name, interrupt) = (column.name.clone(), Arc::clone(interrupt));
    let convert = move |values: &ArrayRef| -> Result<ArrayRef, StorageError> {
        if interrupt.load(Relaxed) {
            return Err(StorageError::Interrupted);
        }

        let mut values = Arc::clone(values);
        for ty in &casts {
            values = cast_to(&values, ty)?;
        }
        let batch = RecordBatch::try_from_iter([(&name, values)])
            .map_err(StorageError::context("cannot mask a column"))?;
        Ok(Arc::clone(plan.apply(&batch)?.column(0)))
    };

    Ok(ColumnRewrite {
        field,
        convert: Box::new(convert),
    })
}
