//! Scalar functions, their memory limits, and the list of all functions.

pub(crate) mod bounded;
mod calendar;
pub(crate) mod checked;
pub(crate) mod decimal_exponents;
pub(crate) mod durations;
mod float_rounding;
pub(crate) mod floats;
pub(crate) mod interval_length;
pub(crate) mod json;
pub(crate) mod library;
pub(crate) mod list_casts;
mod list_items;
pub(crate) mod local_day;
pub(crate) mod local_time;
pub(crate) mod nested_text;
mod opaque;
pub(crate) mod patterns;
pub(crate) mod reference;
pub(crate) mod registry;
pub(crate) mod result_sizes;
mod shared;
pub(crate) mod size_limits;
mod temporal_defaults;
pub(crate) mod temporal_input;
pub(crate) mod temporal_text;
pub(crate) mod time_limits;
