//! What is known about expressions and plans: nulls, failures, lineage, and normal forms.

pub(crate) mod canonical;
mod failures;
pub(crate) mod flow;
pub(crate) mod lineage;
pub(crate) mod nulls;
pub(crate) mod properties;
