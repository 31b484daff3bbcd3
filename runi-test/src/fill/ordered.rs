//! Generates candidates for numbers, dates, times and timestamps.

use super::to_strings;
use crate::error::TestError;
use crate::synth::scale::{IntegerScale, from_integers, scale};
use arrow::array::{ArrayRef, Float64Array};
use arrow::compute::cast;
use runi_engine::rules::ColumnBounds;
use runi_io::types::to_arrow;
use runi_model::contract::Field;
use std::sync::Arc;

/// Up to `wanted` evenly spaced values within the field's range.
///
/// # Errors
/// The bounds of the range are invalid for the type. The compiler reports those.
pub(super) fn candidates(field: &Field, wanted: usize) -> Result<Vec<String>, TestError> {
    let ty = to_arrow(&field.ty);
    let bounds = field
        .rules
        .range
        .as_ref()
        .map(|range| ColumnBounds::parse(range, &ty))
        .transpose()?;
    let Some(scale) = scale(&field.ty) else {
        let (lo, hi) = match bounds {
            Some(ColumnBounds::Float { lo, hi }) => (lo, hi),
            _ => (f64::NEG_INFINITY, f64::INFINITY),
        };
        let floats: ArrayRef = Arc::new(Float64Array::from(floats(lo, hi, wanted)));
        return to_strings(&cast(&floats, &ty)?);
    };
    let (lo, hi) = match bounds {
        Some(ColumnBounds::Whole { lo, hi }) => (lo, hi),
        _ => (i128::MIN, i128::MAX),
    };
    let values = spread(&scale, lo, hi, wanted).into_iter().map(Some);
    to_strings(&from_integers(values, &ty)?)
}

/// Values between the bounds, from `scale.start` or the nearest valid value. If the range is too
/// small for `scale.step`, the step is 1.
fn spread(scale: &IntegerScale, lo: i128, hi: i128, wanted: usize) -> Vec<i128> {
    let least = lo.max(scale.least);
    let most = hi.min(scale.most);
    if least > most {
        return Vec::new();
    }

    let last = wanted.saturating_sub(1) as i128;
    let first_step = least
        .div_euclid(scale.step)
        .saturating_add(i128::from(least.rem_euclid(scale.step) != 0))
        .saturating_mul(scale.step);
    // Start at the lower bound if the field has one, but not at the lowest value of the type.
    let start = if lo > scale.least && lo > i128::MIN {
        first_step
    } else {
        scale.start
    };
    let start = start.clamp(least, most);

    let fits = |step: i128| {
        step.checked_mul(last)
            .and_then(|distance| start.checked_add(distance))
            .is_some_and(|end| end <= most)
    };
    let (start, step) = if fits(scale.step) {
        (start, scale.step)
    } else if fits(1) {
        (start, 1)
    } else {
        (most.saturating_sub(last).max(least), 1)
    };

    (0..=last)
        .map(|number| start.saturating_add(number * step))
        .take_while(|value| *value <= most)
        .collect()
}

/// Floats between two inclusive bounds.
fn floats(lo: f64, hi: f64, wanted: usize) -> Vec<f64> {
    let last = wanted.saturating_sub(1) as f64;
    let start = if lo.is_finite() { lo.ceil() } else { 1.0 };
    let start = if start <= hi { start } else { hi };
    let steps = |start: f64, step: f64| {
        (0..wanted)
            .map(|number| start + number as f64 * step)
            .collect()
    };
    if start >= lo && start + last <= hi {
        return steps(start, 1.0);
    }
    if !lo.is_finite() {
        return steps(hi.floor() - last, 1.0);
    }
    // Strictly between the bounds, because `float32` may not represent the bounds exactly. Values
    // with few digits are tried first.
    let step = (hi - lo) / (wanted as f64 + 1.0);
    let exact: Vec<f64> = steps(lo + step, step);
    let short = exact
        .iter()
        .filter_map(|value| format!("{value:.6e}").parse().ok());
    short.chain(exact.iter().copied()).chain([lo, hi]).collect()
}
