//! The functions of PostgreSQL and DuckDB that DataFusion lacks.
//!
//! To add one, prefer an alias or a macro in [`macros`], which inherits the types, the nullability and the
//! privacy rules of its body. Otherwise write a `Kernel`: unless the registry lists it as total, the
//! analyses assume that it can fail, and that it reveals its arguments. `@release` covers its result only if
//! the lineage analysis lists it as lossy.
//!
//! Then run the tests with `UPDATE=1` to regenerate `docs/reference/functions.md`.

pub(crate) mod dates;
mod encodings;
mod epochs;
pub(crate) mod field_format;
pub(crate) mod intervals;
pub(crate) mod json_containment;
mod kernel;
mod lists;
pub(crate) mod macros;
mod normalization;
pub(crate) mod number_format;
pub(crate) mod numbers;
mod similarity;
pub(crate) mod text;
pub(crate) mod units;

use datafusion::common::DataFusionError;
use datafusion::logical_expr::ScalarUDF;
use std::sync::Arc;

/// Why a function rejects an option. The messages have no values, which may be sensitive.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArgumentError {
    #[error("the unit is not one of year, quarter, month, week, day, hour, minute and second")]
    UnknownUnit,
    #[error("the pattern is not a valid regular expression")]
    InvalidPattern,
    #[error("the pattern has no group with this number")]
    UnknownGroup,
    #[error("`%Z` and `%s` cannot be parsed; use `%z`, `at time zone` or `to_timestamp`")]
    UnsupportedFormat,
    #[error("the result is out of the range of timestamps")]
    TimestampOutOfRange,
    #[error("the decoded text is not valid UTF-8")]
    InvalidUtf8,
    #[error("the bounds must be finite and differ, the count positive, and the value a number")]
    InvalidBuckets,
    #[error("the format does not fit the type of the value")]
    InvalidFormat,
    #[error("a string is not a UUID")]
    InvalidUuid,
    #[error("the strings must have the same length")]
    UnequalLengths,
    #[error("the strings must not be empty")]
    EmptyString,
    #[error("the number must not be negative")]
    NegativeNumber,
    #[error("the items of the list must be numbers")]
    NotNumbers,
}

impl From<ArgumentError> for DataFusionError {
    fn from(error: ArgumentError) -> Self {
        Self::External(Box::new(error))
    }
}

pub(super) fn functions() -> impl Iterator<Item = Arc<ScalarUDF>> {
    let kernels = [
        dates::KERNELS,
        encodings::KERNELS,
        epochs::KERNELS,
        field_format::KERNELS,
        intervals::KERNELS,
        lists::KERNELS,
        normalization::KERNELS,
        number_format::KERNELS,
        numbers::KERNELS,
        similarity::KERNELS,
        text::KERNELS,
    ];
    kernels
        .into_iter()
        .flat_map(|kernels| kernels.chunk_by(|a, b| a.name == b.name))
        .filter_map(<[_]>::split_first)
        .map(|(first, overloads)| kernel::overloaded_udf(first, overloads))
}
