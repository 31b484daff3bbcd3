//! `distinct` for aggregates that ignore it, such as `corr(distinct x, y)`.

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Accumulator;
use datafusion::logical_expr::function::StateFieldsArgs;
use datafusion::logical_expr::utils::format_state_name;
use rustc_hash::FxHashSet;
use std::sync::Arc;

/// Passes each combination of arguments to another accumulator once.
#[derive(Debug)]
pub(super) struct DistinctRows {
    inner: Box<dyn Accumulator>,
    types: Vec<ArrowType>,
    seen: FxHashSet<Vec<ScalarValue>>,
}

impl DistinctRows {
    pub(super) fn new(inner: Box<dyn Accumulator>, types: Vec<ArrowType>) -> Self {
        Self {
            inner,
            types,
            seen: FxHashSet::default(),
        }
    }

    /// One list for each argument.
    pub(super) fn state_fields(args: &StateFieldsArgs<'_>) -> Vec<FieldRef> {
        let list = |(at, field): (usize, &FieldRef)| {
            let items = ArrowType::List(Arc::new(Field::new_list_field(
                field.data_type().clone(),
                true,
            )));
            Arc::new(Field::new(
                format_state_name(args.name, &format!("distinct {at}")),
                items,
                true,
            ))
        };
        args.input_fields.iter().enumerate().map(list).collect()
    }
}

impl Accumulator for DistinctRows {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for row in 0..values.first().map_or(0, |values| values.len()) {
            let key = values
                .iter()
                .map(|values| ScalarValue::try_from_array(values, row))
                .collect::<Result<_>>()?;
            if self.seen.insert(key) {
                self.inner.update_batch(
                    &values
                        .iter()
                        .map(|values| values.slice(row, 1))
                        .collect::<Vec<_>>(),
                )?;
            }
        }
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let list = |(at, ty): (usize, &ArrowType)| {
            let values: Vec<ScalarValue> = self
                .seen
                .iter()
                .filter_map(|row| row.get(at).cloned())
                .collect();
            ScalarValue::List(ScalarValue::new_list_nullable(&values, ty))
        };
        Ok(self.types.iter().enumerate().map(list).collect())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for row in 0..states.first().map_or(0, |lists| lists.len()) {
            self.update_batch(
                &states
                    .iter()
                    .map(|lists| lists.as_list::<i32>().value(row))
                    .collect::<Vec<_>>(),
            )?;
        }
        Ok(())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.inner.evaluate()
    }

    fn size(&self) -> usize {
        let rows = self
            .seen
            .iter()
            .flatten()
            .map(ScalarValue::size)
            .sum::<usize>();
        size_of_val(self) + self.inner.size() + rows
    }
}
