//! The [similarity of two strings](https://duckdb.org/docs/stable/sql/functions/text#text-similarity-functions),
//! by their characters.

use super::ArgumentError;
use super::kernel::ValueKind::{Float, Integer, Text};
use super::kernel::{Kernel, required};
use arrow::array::{ArrayRef, AsArray, PrimitiveArray};
use arrow::datatypes::{ArrowPrimitiveType, Float64Type, Int64Type};
use datafusion::common::Result;
use std::collections::BTreeSet;
use std::sync::Arc;

const JARO: Kernel = Kernel {
    name: "jaro_similarity",
    parameters: &[Text, Text],
    optional: 0,
    result: Float,
    adds_nulls: false,
    evaluate: |args| compare::<Float64Type>(args, |a, b| Ok(strsim::jaro(a, b))),
};

pub(super) const KERNELS: &[Kernel] = &[
    JARO,
    Kernel {
        name: "jaro_winkler_similarity",
        evaluate: |args| compare::<Float64Type>(args, |a, b| Ok(strsim::jaro_winkler(a, b))),
        ..JARO
    },
    Kernel {
        name: "jaccard",
        evaluate: |args| compare::<Float64Type>(args, jaccard),
        ..JARO
    },
    Kernel {
        name: "hamming",
        result: Integer,
        evaluate: |args| {
            compare::<Int64Type>(args, |a, b| match strsim::hamming(a, b) {
                Ok(distance) => Ok(distance as i64),
                Err(_) => Err(ArgumentError::UnequalLengths),
            })
        },
        ..JARO
    },
];

fn jaccard(a: &str, b: &str) -> Result<f64, ArgumentError> {
    if a.is_empty() || b.is_empty() {
        return Err(ArgumentError::EmptyString);
    }
    let [a, b] = [a, b].map(|text| text.chars().collect::<BTreeSet<char>>());
    Ok(a.intersection(&b).count() as f64 / a.union(&b).count() as f64)
}

fn compare<T: ArrowPrimitiveType>(
    args: &[ArrayRef],
    measure: fn(&str, &str) -> Result<T::Native, ArgumentError>,
) -> Result<ArrayRef> {
    let [first, second] = required(args)?;
    let pairs = first.as_string_view().iter().zip(second.as_string_view());
    let results = pairs.map(|(a, b)| a.zip(b).map(|(a, b)| measure(a, b)).transpose());
    Ok(Arc::new(results.collect::<Result<PrimitiveArray<T>, _>>()?))
}
