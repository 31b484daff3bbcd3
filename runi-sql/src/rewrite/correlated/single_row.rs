//! Fails a scalar subquery that returns several rows.

use arrow::array::AsArray;
use arrow::datatypes::{DataType as ArrowType, Int64Type};
use datafusion::common::{Result, exec_err, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

/// Returns `value`, and fails if the `int64` `rows` is greater than 1.
pub(super) fn single_row(value: Expr, rows: Expr) -> Expr {
    let signature = Signature::any(2, Volatility::Immutable);
    ScalarUDF::new_from_impl(SingleRow { signature }).call(vec![value, rows])
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct SingleRow {
    signature: Signature,
}

impl ScalarUDFImpl for SingleRow {
    fn name(&self) -> &str {
        "single_row"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType> {
        match args {
            [value, _] => Ok(value.clone()),
            _ => internal_err!("`single_row` takes two arguments"),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [value, rows] = args.args.as_slice() else {
            return internal_err!("`single_row` takes two arguments");
        };

        let rows = rows.to_array(args.number_rows)?;
        let has_several = rows
            .as_primitive_opt::<Int64Type>()
            .is_some_and(|rows| rows.iter().flatten().any(|rows| rows > 1));
        if has_several {
            return exec_err!("a scalar subquery returned more than one row");
        }
        Ok(value.clone())
    }
}
