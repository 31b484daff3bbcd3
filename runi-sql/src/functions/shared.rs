//! Helpers for implementing scalar functions.

use arrow::array::ArrayRef;
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Whether the arguments are the same for all rows.
pub(super) fn all_scalar(args: &ScalarFunctionArgs) -> bool {
    args.args
        .iter()
        .all(|arg| matches!(arg, ColumnarValue::Scalar(_)))
}

/// The result of a function. If it is the same for all rows, `values` has one row.
pub(super) fn columnar(values: ArrayRef, is_scalar: bool) -> Result<ColumnarValue> {
    Ok(if is_scalar {
        ColumnarValue::Scalar(ScalarValue::try_from_array(&values, 0)?)
    } else {
        ColumnarValue::Array(values)
    })
}

/// Converts an argument. A scalar stays a scalar.
pub(super) fn map_values(
    values: &ColumnarValue,
    convert: impl Fn(&ArrayRef) -> Result<ArrayRef>,
) -> Result<ColumnarValue> {
    match values {
        ColumnarValue::Array(values) => columnar(convert(values)?, false),
        ColumnarValue::Scalar(value) => columnar(convert(&value.to_array()?)?, true),
    }
}

/// The result field of a function that only returns null if an argument is null.
pub(super) fn strict_field(
    function: &impl ScalarUDFImpl,
    args: &ReturnFieldArgs<'_>,
) -> Result<FieldRef> {
    let types: Vec<ArrowType> = args
        .arg_fields
        .iter()
        .map(|field| field.data_type().clone())
        .collect();
    let nullable = args.arg_fields.iter().any(|field| field.is_nullable());
    Ok(Arc::new(Field::new(
        function.name(),
        function.return_type(&types)?,
        nullable,
    )))
}

/// A function that converts its one argument to the type `result`. Its name must be unique, because
/// it identifies the function.
pub(super) fn conversion(
    name: &'static str,
    result: ArrowType,
    convert: fn(&ArrayRef) -> Result<ArrayRef>,
) -> ScalarUDF {
    ConversionFunction::udf(name, result, convert, false)
}

/// A [`conversion`] that can return null for any value.
pub(super) fn lenient_conversion(
    name: &'static str,
    result: ArrowType,
    convert: fn(&ArrayRef) -> Result<ArrayRef>,
) -> ScalarUDF {
    ConversionFunction::udf(name, result, convert, true)
}

#[derive(Debug)]
struct ConversionFunction {
    name: &'static str,
    result: ArrowType,
    convert: fn(&ArrayRef) -> Result<ArrayRef>,
    adds_nulls: bool,
    signature: Signature,
}

impl ConversionFunction {
    fn udf(
        name: &'static str,
        result: ArrowType,
        convert: fn(&ArrayRef) -> Result<ArrayRef>,
        adds_nulls: bool,
    ) -> ScalarUDF {
        ScalarUDF::new_from_impl(Self {
            name,
            result,
            convert,
            adds_nulls,
            signature: Signature::any(1, Volatility::Immutable),
        })
    }
}

impl PartialEq for ConversionFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for ConversionFunction {}

impl Hash for ConversionFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for ConversionFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn is_strict(&self) -> bool {
        !self.adds_nulls
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(self.result.clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        if self.adds_nulls {
            return Ok(Arc::new(Field::new(self.name, self.result.clone(), true)));
        }
        strict_field(self, &args)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [values] = args.args.as_slice() else {
            return internal_err!("`{}` takes one argument", self.name);
        };
        map_values(values, self.convert)
    }
}
