//! Static analysis of expressions and plans: nullability, fallibility, lineage, outlines and
//! normal forms.

pub(crate) mod canonical;
pub(crate) mod failures;
pub(crate) mod lineage;
pub(crate) mod nulls;
pub(crate) mod outline;
pub(crate) mod properties;
