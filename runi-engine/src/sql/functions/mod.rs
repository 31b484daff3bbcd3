//! Scalar functions, their memory limits, and the list of all functions.

pub(super) mod bounded;
pub(super) mod calendar;
pub(super) mod checked;
pub(super) mod decimal_texts;
pub(super) mod durations;
pub(super) mod interval_length;
pub(super) mod json;
pub(super) mod list_items;
pub(super) mod local_time;
pub(super) mod patterns;
pub(super) mod registry;
pub(super) mod result_sizes;
mod shared;
pub(super) mod size_limits;
