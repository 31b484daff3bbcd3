//! Lets `coalesce`, `greatest` and `least` combine a date or a timestamp with a string, as in
//! `coalesce(valid_to, '9999-12-31')`, and a series have bounds of different types.

use crate::forward::forward;
use arrow::datatypes::{DataType as ArrowType, Field, FieldRef};
use datafusion::common::Result;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::type_coercion::functions::fields_with_udf;
use datafusion::logical_expr::{
    ColumnarValue, Documentation, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature,
};
use std::sync::Arc;

/// Returns other functions unchanged.
pub(super) fn with_temporal_strings(inner: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    match inner.name() {
        "coalesce" | "greatest" | "least" => Arc::new(TemporalStrings { inner }.into()),
        "generate_series" | "range" => {
            let signature = Signature::user_defined(inner.signature().volatility);
            Arc::new(MixedBounds { inner, signature }.into())
        }
        _ => inner,
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct TemporalStrings {
    inner: Arc<ScalarUDF>,
}

impl ScalarUDFImpl for TemporalStrings {
    forward! {
        to self.inner.inner();
        fn name(&self) -> &str;
        fn signature(&self) -> &Signature;
        fn documentation(&self) -> Option<&Documentation>;
        fn short_circuits(&self) -> bool;
        fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType>;
        fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef>;
        fn simplify(&self, args: Vec<Expr>, info: &SimplifyContext) -> Result<ExprSimplifyResult>;
        fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue>;
    }

    fn conditional_arguments<'a>(
        &self,
        args: &'a [Expr],
    ) -> Option<(Vec<&'a Expr>, Vec<&'a Expr>)> {
        self.inner.conditional_arguments(args)
    }

    fn coerce_types(&self, args: &[ArrowType]) -> Result<Vec<ArrowType>> {
        let timestamp = args
            .iter()
            .find(|ty| matches!(ty, ArrowType::Timestamp(..)));
        let time = timestamp.or(args.iter().find(|ty| **ty == ArrowType::Date32));

        let converted = args.iter().map(|ty| match time {
            Some(time) if ty.is_string() => time.clone(),
            _ => ty.clone(),
        });
        self.inner.coerce_types(&converted.collect::<Vec<_>>())
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct MixedBounds {
    inner: Arc<ScalarUDF>,
    signature: Signature,
}

impl ScalarUDFImpl for MixedBounds {
    forward! {
        to self.inner.inner();
        fn name(&self) -> &str;
        fn documentation(&self) -> Option<&Documentation>;
        fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType>;
        fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef>;
        fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue>;
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, args: &[ArrowType]) -> Result<Vec<ArrowType>> {
        let timestamp = args
            .iter()
            .find(|ty| matches!(ty, ArrowType::Timestamp(..)));
        let field = |ty: &ArrowType| {
            let is_bound = *ty == ArrowType::Date32 || ty.is_string();
            let ty = timestamp.filter(|_| is_bound).unwrap_or(ty);
            Arc::new(Field::new("", ty.clone(), true))
        };

        let fields: Vec<FieldRef> = args.iter().map(field).collect();
        let coerced = fields_with_udf(&fields, &*self.inner)?;
        Ok(coerced.iter().map(|it| it.data_type().clone()).collect())
    }
}
