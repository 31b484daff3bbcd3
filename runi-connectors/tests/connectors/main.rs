//! The connector tests, in one binary that does not link DataFusion.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod conformance;
mod sink;
mod source;
#[cfg(feature = "kafka")]
mod support_matrix;
