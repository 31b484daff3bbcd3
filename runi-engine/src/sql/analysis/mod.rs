//! What is known about expressions and plans: nulls, failures, lineage, and normal forms.

pub(super) mod canonical;
pub(super) mod failures;
pub(super) mod flow;
pub(super) mod lineage;
pub(super) mod nulls;
pub(super) mod properties;
