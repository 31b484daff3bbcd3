//! Scalar functions that are defined by their parameter types and one function over arrays.

use crate::functions::shared::{all_scalar, columnar};
use arrow::array::ArrayRef;
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef, IntervalUnit, TimeUnit};
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The type of a parameter or a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueKind {
    /// `Utf8View`.
    Text,
    Boolean,
    /// `Int64`.
    Integer,
    /// `Float64`, from any number.
    Float,
    /// In microseconds, also from a date or a string. All parameters get the first time zone among the
    /// arguments, and a result has none.
    Timestamp,
    /// `MonthDayNano`.
    Interval,
    /// As a parameter, a `List` of any type. As a result, a list of strings.
    List,
    /// Only as a result: a list of lists of strings.
    Lists,
    /// Only as a result: an item of the first argument.
    Item,
}

/// A function that returns null if an argument is null. Adjacent kernels with the same name are
/// overloads.
#[derive(Debug)]
pub(crate) struct Kernel {
    pub(super) name: &'static str,
    pub(super) parameters: &'static [ValueKind],
    /// How many of the last parameters can be omitted.
    pub(super) optional: usize,
    pub(super) result: ValueKind,
    /// Whether the result can be null although no argument is.
    pub(super) adds_nulls: bool,
    /// Gets arrays of the same length, with the types of `parameters`.
    pub(super) evaluate: fn(&[ArrayRef]) -> Result<ArrayRef>,
}

impl Kernel {
    pub(crate) fn udf(&'static self) -> Arc<ScalarUDF> {
        overloaded_udf(self, &[])
    }

    fn accepts(&self, args: &[ArrowType]) -> bool {
        let counts = self.parameters.len() - self.optional..=self.parameters.len();
        let mut pairs = self.parameters.iter().zip(args);
        counts.contains(&args.len()) && pairs.all(|(kind, ty)| kind.accepts(ty))
    }
}

/// A function that calls the first of these kernels that accepts its arguments.
pub(super) fn overloaded_udf(
    kernel: &'static Kernel,
    overloads: &'static [Kernel],
) -> Arc<ScalarUDF> {
    Arc::new(ScalarUDF::new_from_impl(KernelFunction {
        kernel,
        overloads,
        signature: Signature::user_defined(Volatility::Immutable),
    }))
}

/// The first `N` arguments.
pub(super) fn required<const N: usize>(args: &[ArrayRef]) -> Result<&[ArrayRef; N]> {
    match args.first_chunk() {
        Some(args) => Ok(args),
        None => internal_err!("a function needs {N} arguments"),
    }
}

#[derive(Debug)]
struct KernelFunction {
    kernel: &'static Kernel,
    overloads: &'static [Kernel],
    signature: Signature,
}

impl KernelFunction {
    fn kernel_for(&self, args: &[ArrowType]) -> Result<&'static Kernel> {
        let mut kernels = std::iter::once(self.kernel).chain(self.overloads);
        match kernels.find(|kernel| kernel.accepts(args)) {
            Some(kernel) => Ok(kernel),
            None => plan_err!(
                "`{}` does not accept these arguments; add explicit type casts",
                self.kernel.name
            ),
        }
    }
}

impl PartialEq for KernelFunction {
    fn eq(&self, other: &Self) -> bool {
        self.kernel.name == other.kernel.name
    }
}

impl Eq for KernelFunction {}

impl Hash for KernelFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.kernel.name.hash(state);
    }
}

impl ValueKind {
    fn accepts(self, ty: &ArrowType) -> bool {
        match self {
            Self::List | Self::Lists | Self::Item => matches!(ty, ArrowType::List(_)),
            _ if ty.is_null() => true,
            Self::Text => ty.is_string(),
            Self::Boolean => *ty == ArrowType::Boolean,
            Self::Integer => ty.is_integer(),
            Self::Float => ty.is_numeric(),
            Self::Timestamp => {
                matches!(ty, ArrowType::Date32 | ArrowType::Timestamp(..)) || ty.is_string()
            }
            Self::Interval => matches!(ty, ArrowType::Interval(_) | ArrowType::Duration(_)),
        }
    }

    fn arrow_type(self, zone: Option<Arc<str>>) -> ArrowType {
        match self {
            Self::Text | Self::Item => ArrowType::Utf8View,
            Self::Boolean => ArrowType::Boolean,
            Self::Integer => ArrowType::Int64,
            Self::Float => ArrowType::Float64,
            Self::Timestamp => ArrowType::Timestamp(TimeUnit::Microsecond, zone),
            Self::Interval => ArrowType::Interval(IntervalUnit::MonthDayNano),
            Self::List => ArrowType::new_list(ArrowType::Utf8View, true),
            Self::Lists => ArrowType::new_list(Self::List.arrow_type(None), true),
        }
    }
}

impl ScalarUDFImpl for KernelFunction {
    fn name(&self) -> &str {
        self.kernel.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn coerce_types(&self, args: &[ArrowType]) -> Result<Vec<ArrowType>> {
        let pairs = self.kernel_for(args)?.parameters.iter().zip(args);

        let zone = args.iter().find_map(|ty| match ty {
            ArrowType::Timestamp(_, zone) => zone.clone(),
            _ => None,
        });
        let coerced = pairs.map(|(kind, ty)| match kind {
            ValueKind::List => ty.clone(),
            _ => kind.arrow_type(zone.clone()),
        });
        Ok(coerced.collect())
    }

    fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType> {
        Ok(match (self.kernel_for(args)?.result, args.first()) {
            (ValueKind::Item, Some(ArrowType::List(item))) => item.data_type().clone(),
            (result, _) => result.arrow_type(None),
        })
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let fields = args.arg_fields;
        let types: Vec<_> = fields.iter().map(|it| it.data_type().clone()).collect();
        let nullable =
            self.kernel_for(&types)?.adds_nulls || fields.iter().any(|it| it.is_nullable());

        let field = Field::new(self.name(), self.return_type(&types)?, nullable);
        Ok(Arc::new(field))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let types: Vec<_> = arrays.iter().map(|it| it.data_type().clone()).collect();
        columnar(
            (self.kernel_for(&types)?.evaluate)(&arrays)?,
            all_scalar(&args),
        )
    }
}
