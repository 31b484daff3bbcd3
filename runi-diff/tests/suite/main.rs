//! All tests of the crate are in one binary, because each binary links the whole engine.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod comparison;
mod git;
mod judge;
mod page;
mod properties;
mod rows;
#[path = "../../../runi-lang/tests/suite/support/mod.rs"]
mod support;
