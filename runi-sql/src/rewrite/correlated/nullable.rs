//! Marks a value as nullable. A `try_cast` to the same type would not reach the physical plan.

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

pub(crate) const AS_NULLABLE: &str = "as_nullable";

/// Returns `value` unchanged.
pub(super) fn as_nullable(value: Expr) -> Expr {
    let signature = Signature::any(1, Volatility::Immutable);
    ScalarUDF::new_from_impl(AsNullable { signature }).call(vec![value])
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct AsNullable {
    signature: Signature,
}

impl ScalarUDFImpl for AsNullable {
    fn name(&self) -> &str {
        AS_NULLABLE
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType> {
        match args {
            [value] => Ok(value.clone()),
            _ => internal_err!("`{AS_NULLABLE}` takes one argument"),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match args.args.as_slice() {
            [value] => Ok(value.clone()),
            _ => internal_err!("`{AS_NULLABLE}` takes one argument"),
        }
    }
}
