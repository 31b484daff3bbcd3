//! A numerically stable `corr`.
//!
//! It updates and merges central moments, as described by Schubert and Gertz in
//! [Numerically Stable Parallel Computation of (Co-)Variance](https://doi.org/10.1145/3221269.3223036).
//! Its state is that of DataFusion's accumulator for one group, which returns null for a NaN.

use arrow::array::{Array, ArrayRef, BooleanArray, Float64Array, UInt64Array};
use datafusion::common::cast::{as_float64_array, as_uint64_array};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{Accumulator, EmitTo, GroupsAccumulator};
use std::sync::Arc;

#[derive(Debug, Default, Clone, Copy)]
struct Moments {
    count: u64,
    mean_x: f64,
    /// The sum of the squared deviations from the mean.
    squares_x: f64,
    mean_y: f64,
    squares_y: f64,
    /// The sum of the products of both deviations.
    products: f64,
}

impl Moments {
    fn add(&mut self, x: f64, y: f64) {
        let (delta_x, delta_y) = (x - self.mean_x, y - self.mean_y);
        self.count += 1;
        self.mean_x += delta_x / self.count as f64;
        self.mean_y += delta_y / self.count as f64;

        self.squares_x += delta_x * (x - self.mean_x);
        self.squares_y += delta_y * (y - self.mean_y);
        self.products += delta_x * (y - self.mean_y);
    }

    fn merge(&mut self, other: Self) {
        if other.count == 0 {
            return;
        }
        if self.count == 0 {
            *self = other;
            return;
        }

        let (delta_x, delta_y) = (other.mean_x - self.mean_x, other.mean_y - self.mean_y);
        let share = other.count as f64 / (self.count + other.count) as f64;
        let weight = self.count as f64 * share;

        self.count += other.count;
        self.mean_x += delta_x * share;
        self.mean_y += delta_y * share;
        self.squares_x += other.squares_x + delta_x * delta_x * weight;
        self.squares_y += other.squares_y + delta_y * delta_y * weight;
        self.products += other.products + delta_x * delta_y * weight;
    }

    fn correlation(&self) -> Option<f64> {
        if self.count < 2 {
            return None;
        }

        let count = self.count as f64;
        let deviation_x = (self.squares_x / count).sqrt();
        let deviation_y = (self.squares_y / count).sqrt();
        let is_defined = deviation_x != 0.0 && deviation_y != 0.0;
        is_defined.then_some(self.products / count / deviation_x / deviation_y)
    }
}

#[derive(Debug, Default)]
pub(super) struct GroupedCorrelation {
    groups: Vec<Moments>,
}

/// The arguments of each row, or `None` if one is null or the row fails the filter.
fn pairs(
    values: &[ArrayRef],
    filter: Option<&BooleanArray>,
) -> Result<impl Iterator<Item = Option<(f64, f64)>>> {
    let [x, y] = values else {
        return internal_err!("`corr` takes two arguments");
    };

    let rows = as_float64_array(x)?.iter().zip(as_float64_array(y)?);
    Ok(rows.enumerate().map(move |(row, (x, y))| {
        let is_selected = filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row));
        x.zip(y).filter(|_| is_selected)
    }))
}

fn state_columns(groups: &[Moments]) -> Vec<ArrayRef> {
    let floats = |value: fn(&Moments) -> f64| -> ArrayRef {
        Arc::new(Float64Array::from_iter_values(groups.iter().map(value)))
    };
    let counts = UInt64Array::from_iter_values(groups.iter().map(|group| group.count));

    vec![
        Arc::new(counts),
        floats(|group| group.mean_x),
        floats(|group| group.squares_x),
        floats(|group| group.mean_y),
        floats(|group| group.squares_y),
        floats(|group| group.products),
    ]
}

impl GroupsAccumulator for GroupedCorrelation {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        self.groups.resize(total, Moments::default());
        for (group, pair) in groups.iter().zip(pairs(values, filter)?) {
            if let Some((x, y)) = pair {
                self.groups[*group].add(x, y);
            }
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], total: usize) -> Result<()> {
        let [count, mean_x, squares_x, mean_y, squares_y, products] = states else {
            return internal_err!("the state of `corr` has six columns");
        };
        let (count, products) = (as_uint64_array(count)?, as_float64_array(products)?);
        let (mean_x, squares_x) = (as_float64_array(mean_x)?, as_float64_array(squares_x)?);
        let (mean_y, squares_y) = (as_float64_array(mean_y)?, as_float64_array(squares_y)?);

        self.groups.resize(total, Moments::default());
        for (row, group) in groups.iter().enumerate() {
            self.groups[*group].merge(Moments {
                count: count.value(row),
                mean_x: mean_x.value(row),
                squares_x: squares_x.value(row),
                mean_y: mean_y.value(row),
                squares_y: squares_y.value(row),
                products: products.value(row),
            });
        }
        Ok(())
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(state_columns(&emit_to.take_needed(&mut self.groups)))
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let groups = emit_to.take_needed(&mut self.groups);
        let results: Float64Array = groups.iter().map(Moments::correlation).collect();
        Ok(Arc::new(results))
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        let mut rows = Vec::new();
        for pair in pairs(values, filter)? {
            let mut moments = Moments::default();
            if let Some((x, y)) = pair {
                moments.add(x, y);
            }
            rows.push(moments);
        }
        Ok(state_columns(&rows))
    }

    fn size(&self) -> usize {
        self.groups.capacity() * size_of::<Moments>()
    }
}

/// The correlation of all rows.
#[derive(Debug, Default)]
pub(super) struct Correlation(GroupedCorrelation);

impl Correlation {
    fn moments(&self) -> Moments {
        self.0.groups.first().copied().unwrap_or_default()
    }
}

/// Assigns all rows of `columns` to the first group.
fn single_group(columns: &[ArrayRef]) -> Vec<usize> {
    vec![0; columns.first().map_or(0, |column| column.len())]
}

impl Accumulator for Correlation {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.update_batch(values, &single_group(values), None, 1)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.0.merge_batch(states, &single_group(states), 1)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let columns = state_columns(&[self.moments()]).into_iter();
        columns
            .map(|column| ScalarValue::try_from_array(&column, 0))
            .collect()
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(ScalarValue::Float64(self.moments().correlation()))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.0.size()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::AsArray;
    use arrow::datatypes::Float64Type;

    #[test]
    fn merged_groups_of_large_values_have_accurate_results() {
        // Group 0 has the correlation 0.8, group 1 is constant, and group 2 has one complete pair.
        let rows = [
            (0, Some(1.0), 1.0, true),
            (1, Some(0.1), 1.0, true),
            (0, Some(2.0), 3.0, true),
            (2, Some(1.0), 1.0, true),
            (0, Some(9.0), 0.0, false),
            (0, Some(3.0), 2.0, true),
            (1, Some(0.1), 2.0, true),
            (2, None, 2.0, true),
            (1, Some(0.1), 3.0, true),
            (0, Some(4.0), 4.0, true),
        ];

        for split in 0..=rows.len() {
            let mut merged = GroupedCorrelation::default();
            for (part, is_aggregated) in [(&rows[..split], true), (&rows[split..], false)] {
                let groups: Vec<usize> = part.iter().map(|row| row.0).collect();
                let x: Float64Array = part.iter().map(|row| row.1.map(|x| x + 1e9)).collect();
                let y = Float64Array::from_iter_values(part.iter().map(|row| row.2 - 1e9));
                let filter: BooleanArray = part.iter().map(|row| Some(row.3)).collect();
                let values: [ArrayRef; 2] = [Arc::new(x), Arc::new(y)];

                let mut partial = GroupedCorrelation::default();
                if is_aggregated {
                    partial
                        .update_batch(&values, &groups, Some(&filter), 3)
                        .unwrap();
                    let states = partial.state(EmitTo::All).unwrap();
                    merged.merge_batch(&states, &[0, 1, 2], 3).unwrap();
                } else {
                    let states = partial.convert_to_state(&values, Some(&filter)).unwrap();
                    merged.merge_batch(&states, &groups, 3).unwrap();
                }
            }

            let results = merged.evaluate(EmitTo::All).unwrap();
            let results = results.as_primitive::<Float64Type>();
            assert!((results.value(0) - 0.8).abs() < 1e-6, "{results:?}");
            assert!(results.is_null(1) && results.is_null(2), "{results:?}");
        }
    }
}
