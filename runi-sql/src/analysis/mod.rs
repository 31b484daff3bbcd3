//! Static analysis of expressions and plans: nullability, fallibility, lineage and normal forms.

pub(crate) mod canonical;
mod failures;
pub(crate) mod flow;
pub(crate) mod lineage;
pub(crate) mod nulls;
pub(crate) mod properties;
