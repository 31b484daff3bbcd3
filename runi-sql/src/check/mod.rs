//! Type checking, with precise error spans.

pub(crate) mod assertion;
mod conjuncts;
mod constants;
mod diagnose;
pub(crate) mod display;
pub(crate) mod expr;
mod misuse;
pub(crate) mod query;
pub(crate) mod trial;
