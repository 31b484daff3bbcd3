//! Rewrites logical plans that DataFusion would reject or evaluate incorrectly.

pub(crate) mod coercion;
pub(crate) mod correlated;
pub(crate) mod decimals;
pub(crate) mod guarded;
pub(crate) mod guarded_joins;
mod integer_casts;
mod integer_widths;
pub(crate) mod lifted;
pub(crate) mod literals;
mod match_all;
pub(crate) mod memberships;
mod nested_order;
pub(crate) mod null_safe_joins;
pub(crate) mod operators;
pub(crate) mod outer_types;
pub(crate) mod plan_rule;
mod range_offsets;
mod repeated_windows;
pub(crate) mod set_operations;
pub(crate) mod shifted_sums;
pub(crate) mod small_groups;
pub(crate) mod sort_columns;
pub(crate) mod subquery_order;
pub(crate) mod truth_tests;
pub(crate) mod window_filters;
pub(crate) mod window_keys;
mod workarounds;
