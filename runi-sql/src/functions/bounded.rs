//! Memory limits for functions whose results can be much larger than their arguments.
//!
//! `repeat(name, 1000000000)` could use all memory in one call, before the memory pool can reject
//! it. So these functions are wrapped: the size of each result is computed or estimated before the
//! function runs. A value above its limit in [`SizeLimits`] is an error of its row, like a failed
//! cast. If only the values of a batch together exceed the limit, the run fails.

use super::result_sizes::{ArgumentSizes, CallArguments, SizeFormula, measure};
use super::shared::{all_scalar, columnar, map_values, strict_field};
use super::size_limits::SizeLimits;
use crate::forward::forward;
use arrow::array::{Array, AsArray};
use arrow::compute::{cast, concat};
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, Int64Type, Schema};
use arrow::record_batch::{RecordBatch, RecordBatchOptions};
use datafusion::common::{DataFusionError, Result, internal_err};
use datafusion::logical_expr::type_coercion::binary::BinaryTypeCoercer;
use datafusion::logical_expr::{
    ColumnarValue, Documentation, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, Column};
use runi_io::batches::total_size;
use std::sync::{Arc, LazyLock};

/// The name of the function that replaces `||`.
pub(crate) const CONCAT: &str = "bounded_concat";

/// Why a function was not evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TooLarge {
    #[error("a value is larger than {} MiB", .0.value >> 20)]
    Value(SizeLimits),
    /// All values of a batch together.
    #[error("the values of one batch are larger than {} MiB in total", .0.batch >> 20)]
    Batch(SizeLimits),
    /// The strings are too long for a function with quadratic cost.
    #[error("the strings are too long to compare")]
    Pairs,
}

impl From<TooLarge> for DataFusionError {
    fn from(error: TooLarge) -> Self {
        Self::External(Box::new(error))
    }
}

/// Adds memory limits to a function if its results can be larger than its arguments.
pub(crate) fn bounded(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    match measure(function.name()) {
        Some(measure) => Arc::new(ScalarUDF::new_from_impl(BoundedFunction {
            inner: function,
            measure,
        })),
        None => function,
    }
}

/// The function that replaces `||` on strings. It is variadic.
pub(crate) fn concatenation() -> Arc<ScalarUDF> {
    static FUNCTION: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
        let concat = ScalarUDF::new_from_impl(ConcatChain {
            signature: Signature::variadic_any(Volatility::Immutable),
        });
        Arc::new(ScalarUDF::new_from_impl(BoundedFunction {
            inner: Arc::new(concat),
            measure: SizeFormula::Sum,
        }))
    });
    Arc::clone(&FUNCTION)
}

/// A function with memory limits. It does not implement `simplify`, because the simplified
/// expression would have no limits.
#[derive(Debug, PartialEq, Eq, Hash)]
struct BoundedFunction {
    inner: Arc<ScalarUDF>,
    measure: SizeFormula,
}

impl ScalarUDFImpl for BoundedFunction {
    forward! {
        to self.inner;
        fn name(&self) -> &str;
        fn aliases(&self) -> &[String];
        fn signature(&self) -> &Signature;
        fn is_strict(&self) -> bool;
        fn documentation(&self) -> Option<&Documentation>;
    }

    forward! {
        to self.inner.inner();
        fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType>;
        fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef>;
        fn coerce_types(&self, args: &[ArrowType]) -> Result<Vec<ArrowType>>;
    }

    fn invoke_with_args(&self, mut args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if self.measure == SizeFormula::Pad
            && let Some(widths) = args.args.get_mut(1)
        {
            *widths = without_negative(widths)?;
        }

        let limits = SizeLimits::in_config(&args.config_options);
        if self.measure == SizeFormula::Copy {
            return match args.args.first() {
                Some(ColumnarValue::Array(texts)) if total_size(texts) > limits.batch => {
                    Err(TooLarge::Batch(limits).into())
                }
                _ => self.inner.invoke_with_args(args),
            };
        }

        let arguments = CallArguments::new(&args.args, limits)?;
        let rows = if all_scalar(&args) {
            1
        } else {
            args.number_rows
        };

        let mut total: u64 = 0;
        for row in 0..rows {
            let size = arguments.result_size(self.measure, row);
            if self.measure == SizeFormula::Pairs && size > limits.value {
                return Err(TooLarge::Pairs.into());
            }
            // For this function, `size` is only an upper limit. The real size may be much smaller.
            let allowed = if self.measure == SizeFormula::ReplacePattern {
                limits.batch
            } else {
                limits.value
            };
            if size > allowed {
                return Err(TooLarge::Value(limits).into());
            }
            total = total.saturating_add(size);
        }

        if total <= limits.batch {
            return self
                .inner
                .invoke_with_args(args)
                .and_then(|values| self.check_real_sizes(values, limits));
        }
        if self.measure == SizeFormula::ReplacePattern && rows > 1 {
            return self.invoke_in_halves(&args, rows, limits);
        }
        Err(TooLarge::Batch(limits).into())
    }
}

impl BoundedFunction {
    /// Checks the real size of values for which only an upper limit was known.
    fn check_real_sizes(&self, values: ColumnarValue, limits: SizeLimits) -> Result<ColumnarValue> {
        if self.measure == SizeFormula::ReplacePattern {
            let values = ArgumentSizes::new(&values)?;
            let rows = values.lengths.as_ref().map_or(0, |lengths| lengths.len());
            if (0..rows).any(|row| values.size(row) > limits.value) {
                return Err(TooLarge::Value(limits).into());
            }
        }
        Ok(values)
    }

    fn invoke_in_halves(
        &self,
        args: &ScalarFunctionArgs,
        rows: usize,
        limits: SizeLimits,
    ) -> Result<ColumnarValue> {
        let half = |from: usize, len: usize| {
            let cut = |arg: &ColumnarValue| match arg {
                ColumnarValue::Array(values) => ColumnarValue::Array(values.slice(from, len)),
                scalar => scalar.clone(),
            };
            let args = ScalarFunctionArgs {
                args: args.args.iter().map(cut).collect(),
                number_rows: len,
                ..args.clone()
            };
            self.invoke_with_args(args)?.into_array(len)
        };

        let (first, second) = (half(0, rows / 2)?, half(rows / 2, rows - rows / 2)?);
        if total_size(&first).saturating_add(total_size(&second)) > limits.batch {
            return Err(TooLarge::Batch(limits).into());
        }
        Ok(ColumnarValue::Array(concat(&[
            first.as_ref(),
            second.as_ref(),
        ])?))
    }
}

/// Clamps negative widths to 0, which also yields an empty string. DataFusion reserves memory for
/// the sum of the widths in a batch, and panics if it is negative.
fn without_negative(widths: &ColumnarValue) -> Result<ColumnarValue> {
    map_values(widths, |widths| {
        let widths = cast(widths, &ArrowType::Int64)?;
        Ok(Arc::new(
            widths
                .as_primitive::<Int64Type>()
                .unary::<_, Int64Type>(|width| width.max(0)),
        ))
    })
}

/// Evaluates a chain of `||` with DataFusion's own operator.
#[derive(Debug, PartialEq, Eq, Hash)]
struct ConcatChain {
    signature: Signature,
}

impl ScalarUDFImpl for ConcatChain {
    fn name(&self) -> &str {
        CONCAT
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType> {
        let Some((first, others)) = args.split_first() else {
            return internal_err!("`||` needs arguments");
        };
        others.iter().try_fold(first.clone(), |left, right| {
            BinaryTypeCoercer::new(&left, &Operator::StringConcat, right).get_result_type()
        })
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        strict_field(self, &args)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let scalar = all_scalar(&args);
        let rows = if scalar { 1 } else { args.number_rows };
        let columns = args
            .args
            .into_iter()
            .map(|arg| arg.into_array(rows))
            .collect::<Result<Vec<_>>>()?;

        let options = RecordBatchOptions::new()
            .with_row_count(Some(rows))
            .with_match_field_names(false);
        // Nullable fields, so that `RecordBatch` does not check for nulls.
        let fields: Vec<Field> = args
            .arg_fields
            .iter()
            .map(|field| field.as_ref().clone().with_nullable(true))
            .collect();
        let batch =
            RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options)?;

        let texts = (0..batch.num_columns())
            .map(|at| -> Arc<dyn PhysicalExpr> { Arc::new(Column::new("text", at)) });
        let joined = texts
            .reduce(|left, right| Arc::new(BinaryExpr::new(left, Operator::StringConcat, right)));
        let Some(joined) = joined else {
            return internal_err!("`||` needs arguments");
        };

        let values = joined.evaluate(&batch)?;
        if scalar {
            columnar(values.into_array(1)?, true)
        } else {
            Ok(values)
        }
    }
}
