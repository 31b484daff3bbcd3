//! Changes logical plans that DataFusion would reject, or answer wrongly.

pub(super) mod coercion;
pub(super) mod guarded;
pub(super) mod guarded_joins;
pub(super) mod lifted;
pub(super) mod literals;
pub(super) mod memberships;
pub(super) mod nested_order;
pub(super) mod outer_types;
pub(super) mod plan_rule;
pub(super) mod range_offsets;
pub(super) mod repeated_windows;
pub(super) mod right_values;
pub(super) mod set_operations;
pub(super) mod small_groups;
pub(super) mod truth_tests;
