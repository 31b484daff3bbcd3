//! Corrected implementations of aggregates and sliding window frames.

pub(crate) mod collected;
pub(crate) mod compensated;
pub(crate) mod corrected;
mod correlation;
mod distinct_rows;
mod floats;
mod interval_sum;
mod moving_frames;
mod percentiles;
pub(crate) mod sums;
mod temporal_percentiles;
