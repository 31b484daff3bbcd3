//! Predicates that can be pushed down to a source.

use crate::floats::{canonical_nans, positive_zeros};
use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, Scalar, StringArray};
use arrow::compute::cast;
use arrow::compute::kernels::cmp;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;

/// The comparison of a column with a constant.
#[derive(Debug, Clone)]
pub struct ColumnComparison {
    pub column: String,
    pub operator: Comparator,
    /// An array with one value, which is not null.
    pub value: ArrayRef,
    /// Whether rows without a valid value in the column match, too.
    pub or_null: bool,
}

impl PartialEq for ColumnComparison {
    fn eq(&self, other: &Self) -> bool {
        self.column == other.column
            && self.operator == other.operator
            && self.value.as_ref() == other.value.as_ref()
            && self.or_null == other.or_null
    }
}

/// The operator of a [`ColumnComparison`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparator {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Comparator {
    /// The same comparison with its sides exchanged.
    pub fn swapped(self) -> Self {
        match self {
            Self::Equal => Self::Equal,
            Self::Less => Self::Greater,
            Self::LessOrEqual => Self::GreaterOrEqual,
            Self::Greater => Self::Less,
            Self::GreaterOrEqual => Self::LessOrEqual,
        }
    }

    /// The operator in SQL.
    #[must_use]
    pub fn sql(self) -> &'static str {
        match self {
            Self::Equal => "=",
            Self::Less => "<",
            Self::LessOrEqual => "<=",
            Self::Greater => ">",
            Self::GreaterOrEqual => ">=",
        }
    }
}

impl ColumnComparison {
    /// Whether rows with this partition value may match.
    pub(crate) fn accepts(&self, text: Option<&str>) -> bool {
        let Some(text) = text else {
            return self.or_null;
        };
        // Writers differ in how they format timestamps, and in how they escape bytes.
        if matches!(
            self.value.data_type(),
            DataType::Timestamp(..)
                | DataType::Binary
                | DataType::LargeBinary
                | DataType::BinaryView
        ) {
            return true;
        }
        // A value that cannot be compared is read, and then filtered or quarantined.
        self.compare(&StringArray::from(vec![text]))
            .map_or(true, |result| result.is_null(0) || result.value(0))
    }

    /// Whether any of the `rows` may match.
    pub fn accepts_any(&self, rows: &RecordBatch) -> bool {
        let column = rows.column_by_name(&self.column);
        let Some(Ok(result)) = column.map(|column| self.compare(column.as_ref())) else {
            return true;
        };
        result.true_count() > 0 || (self.or_null && result.null_count() > 0)
    }

    fn compare(&self, values: &dyn Array) -> Result<BooleanArray, ArrowError> {
        // Arrow orders floats by their bits, whereas SQL has only one zero and one NaN.
        let normalize = |values: &ArrayRef| positive_zeros(&canonical_nans(values)?);
        let value = normalize(&cast(values, self.value.data_type())?)?;
        let constant = Scalar::new(normalize(&self.value)?);

        match self.operator {
            Comparator::Equal => cmp::eq(&value, &constant),
            Comparator::Less => cmp::lt(&value, &constant),
            Comparator::LessOrEqual => cmp::lt_eq(&value, &constant),
            Comparator::Greater => cmp::gt(&value, &constant),
            Comparator::GreaterOrEqual => cmp::gt_eq(&value, &constant),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ColumnComparison, Comparator};
    use arrow::array::Float64Array;
    use std::sync::Arc;

    #[test]
    fn partitions_compare_floats_as_sql_does() {
        for (partition, operator, constant, is_accepted) in [
            ("-0.0", Comparator::Equal, 0.0, true),
            ("-0.0", Comparator::GreaterOrEqual, 0.0, true),
            ("0.0", Comparator::LessOrEqual, -0.0, true),
            ("-0.0", Comparator::Less, 0.0, false),
            ("NaN", Comparator::Equal, -f64::NAN, true),
            ("1.5", Comparator::Equal, 0.0, false),
        ] {
            let comparison = ColumnComparison {
                column: "x".to_owned(),
                operator,
                value: Arc::new(Float64Array::from(vec![constant])),
                or_null: false,
            };

            let found = comparison.accepts(Some(partition));

            assert_eq!(found, is_accepted, "{partition} {operator:?} {constant}");
        }
    }
}
