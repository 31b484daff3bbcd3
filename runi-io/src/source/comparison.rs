//! Predicates that can be pushed down to a source.

use arrow::array::{Array, ArrayRef, BooleanArray, Scalar, StringArray};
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
        // Timestamp formats differ between writers.
        if matches!(self.value.data_type(), DataType::Timestamp(..)) {
            return true;
        }
        // A value that cannot be compared is read, and then filtered or quarantined.
        self.compare(text)
            .map_or(true, |result| result.is_null(0) || result.value(0))
    }

    fn compare(&self, text: &str) -> Result<BooleanArray, ArrowError> {
        let text = StringArray::from(vec![text]);
        let value = Scalar::new(cast(&text, self.value.data_type())?);
        let constant = Scalar::new(&self.value);
        match self.operator {
            Comparator::Equal => cmp::eq(&value, &constant),
            Comparator::Less => cmp::lt(&value, &constant),
            Comparator::LessOrEqual => cmp::lt_eq(&value, &constant),
            Comparator::Greater => cmp::gt(&value, &constant),
            Comparator::GreaterOrEqual => cmp::gt_eq(&value, &constant),
        }
    }
}
