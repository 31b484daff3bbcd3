//! Generates numbers, dates, times and timestamps, as the integers of [`super::scale`].

use super::random::{below, derive, fraction, shuffle, starting_with};
use super::scale::{float, position, scale};
use super::semantic_type::{self, SemanticType};
use arrow::datatypes::DataType as ArrowType;
use runi_engine::EngineError;
use runi_engine::rules::ColumnBounds;
use runi_io::types::to_arrow;
use runi_model::contract::Field;
use runi_model::types::DataType;

/// The first and the last value.
pub(super) type NumberRange = (i128, i128);

/// The years 2020 to 2025 and 1940 to 2005, in days since 1970.
const RECENT: NumberRange = (18_262, 20_453);
const BIRTHS: NumberRange = (-10_958, 13_148);

#[derive(Debug, Clone)]
pub(super) struct NumberDomain {
    ty: ArrowType,
    /// The range of the type. `of_range` narrows it by `@range`, and `allowed` further by other
    /// rules.
    pub(super) of_type: NumberRange,
    pub(super) of_range: NumberRange,
    allowed: NumberRange,
    /// Where most values are.
    usual: NumberRange,
    /// Usual values are multiples of this, such as whole seconds.
    step: i128,
    /// The bounds that rules have set.
    marks: Vec<i128>,
}

fn both(one: NumberRange, other: NumberRange) -> NumberRange {
    (one.0.max(other.0), one.1.min(other.1))
}

impl NumberDomain {
    /// The values of a field within `limits`. `None` if there are none.
    pub(super) fn new(field: &Field, limits: NumberRange) -> Result<Option<Self>, EngineError> {
        let ty = to_arrow(&field.ty);
        let scale = scale(&field.ty);
        let meaning = semantic_type::of(field);
        let largest = position(f64::INFINITY, &ty) - 1;
        let of_type = scale
            .as_ref()
            .map_or((-largest, largest), |scale| (scale.least, scale.most));

        let of_range = match field
            .rules
            .range
            .as_ref()
            .map(|range| ColumnBounds::parse(range, &ty))
            .transpose()?
        {
            Some(ColumnBounds::Whole { lo, hi }) => both(of_type, (lo, hi)),
            Some(ColumnBounds::Float { lo, hi }) => {
                both(of_type, (position(lo, &ty), position(hi, &ty)))
            }
            None => of_type,
        };

        let allowed = both(of_range, limits);
        if allowed.0 > allowed.1 {
            return Ok(None);
        }

        let one = scale.as_ref().map_or(1, |scale| scale.step);
        let days = if meaning == Some(SemanticType::Birth) {
            BIRTHS
        } else {
            RECENT
        };
        let (from, to) = if let Some(SemanticType::Between(from, to)) = meaning {
            (from, to)
        } else {
            (1.0, 1000.0)
        };
        let (usual, step) = match field.ty {
            DataType::Date => (days, 1),
            DataType::Timestamp { .. } => ((days.0 * 86_400 * one, days.1 * 86_400 * one), one),
            DataType::Time => (of_type, one),
            DataType::Float32 | DataType::Float64 => ((position(from, &ty), position(to, &ty)), 1),
            _ => (
                (
                    one.saturating_mul(from as i128),
                    one.saturating_mul(to as i128),
                ),
                (one / 100).max(1),
            ),
        };

        let mut marks: Vec<i128> = [allowed.0, allowed.1]
            .into_iter()
            .filter(|bound| ![of_type.0, of_type.1].contains(bound))
            .collect();
        marks.dedup();
        let mut numbers = Self {
            ty,
            of_type,
            of_range,
            allowed,
            usual,
            step,
            marks,
        };

        let inside = both(usual, allowed);
        numbers.usual = if numbers.marks.len() == 2 && (meaning.is_none() || inside.0 >= inside.1) {
            allowed
        } else if inside.0 < inside.1 {
            inside
        } else if usual.1 <= allowed.0 {
            both(allowed, (allowed.0, numbers.moved(allowed.0, 1.0)))
        } else {
            both(allowed, (numbers.moved(allowed.1, -1.0), allowed.1))
        };
        Ok(Some(numbers))
    }

    /// A value that is `times` the width of the usual values away from another, and within the
    /// type.
    fn moved(&self, value: i128, times: f64) -> i128 {
        let (from, to) = self.usual;
        let moved = if self.ty.is_floating() {
            let width = (float(to, &self.ty) - float(from, &self.ty)).min(f64::MAX);
            position(float(value, &self.ty) + width * times, &self.ty)
        } else {
            value.saturating_add((to.abs_diff(from) as f64 * times) as i128)
        };
        moved.clamp(self.of_type.0, self.of_type.1)
    }

    /// A random value in a non-empty range, rounded if the range allows it.
    pub(super) fn between(&self, (lo, hi): NumberRange, hash: u64) -> i128 {
        let (exact, round) = if self.ty.is_floating() {
            let from = float(lo, &self.ty);
            let to = float(hi, &self.ty);
            let part = fraction(hash);
            let value = from * (1.0 - part) + to * part;
            let round = if to - from >= 1.0 {
                (value * 1000.0).round() / 1000.0
            } else {
                value
            };
            (
                position(value, &self.ty).clamp(lo, hi),
                position(round, &self.ty),
            )
        } else {
            let count = hi.abs_diff(lo).saturating_add(1);
            let offset = match u64::try_from(count) {
                Ok(count) => below(hash, count).into(),
                Err(_) => ((u128::from(hash) << 64) | u128::from(derive(hash, 0))) % count,
            };
            let value = lo.saturating_add_unsigned(offset);
            (
                value,
                if self.step == 1 {
                    value
                } else {
                    value - value % self.step
                },
            )
        };

        if (lo..=hi).contains(&round) {
            round
        } else {
            exact
        }
    }

    pub(super) fn any(&self, hash: u64) -> i128 {
        self.between(self.usual, hash)
    }

    /// A value that may be far from the usual ones.
    pub(super) fn unusual(&self, hash: u64) -> i128 {
        let times = f64::from(1 << below(derive(hash, 1), 20)) / 4.0;
        self.between(
            both(
                self.allowed,
                (
                    self.moved(self.usual.0, -times),
                    self.moved(self.usual.1, times),
                ),
            ),
            hash,
        )
    }

    /// `value` if it is in `span`, or else a value near the end that it has crossed.
    pub(super) fn within(&self, value: i128, span: NumberRange, hash: u64) -> i128 {
        let (lo, hi) = both(span, self.of_range);
        if lo > hi || (lo..=hi).contains(&value) {
            return value;
        }
        // Sometimes use the bound itself, which exposes off-by-one comparisons.
        let times = if below(derive(hash, 1), 16) == 0 {
            0.0
        } else {
            0.125
        };
        let near = if value < lo {
            (lo, self.moved(lo, times).clamp(lo, hi))
        } else {
            (self.moved(hi, -times).clamp(lo, hi), hi)
        };
        self.between(near, hash)
    }

    pub(super) fn count(&self) -> u64 {
        self.allowed
            .1
            .abs_diff(self.allowed.0)
            .saturating_add(1)
            .min(1 << 62) as u64
    }

    /// Different numbers below [`NumberDomain::count`] give different values. Integers count up, as
    /// identifiers do.
    pub(super) fn nth(&self, number: u64, seed: u64) -> i128 {
        let (mut from, mut to) = self.usual;
        if self.ty.is_floating() {
            // Most floats are very near to zero, so use only the ten largest powers of two.
            let most = position(1024.0, &self.ty) - position(1.0, &self.ty);
            if to.abs() >= from.abs() {
                from = from.max(to - most)
            } else {
                to = to.min(from + most)
            }
        }

        let step = self.step.unsigned_abs();
        let steps = if self.ty.is_integer() {
            0
        } else {
            (to.abs_diff(from) / step).min(1 << 62) as u64
        };

        starting_with(&self.marks, number, |number| {
            // First come the round usual values, then those between them, and then all others.
            let offset = match number.checked_div(steps).map(u128::from) {
                Some(round_index) if round_index < step => {
                    u128::from(shuffle(number, steps, seed)) * step + round_index
                }
                _ => number.into(),
            };
            match offset.checked_sub(self.allowed.1.abs_diff(from) + 1) {
                None => from.saturating_add_unsigned(offset),
                Some(rest) => from.saturating_sub_unsigned(rest + 1),
            }
        })
    }

    pub(super) fn edges(&self) -> Vec<i128> {
        let (lo, hi) = self.allowed;
        [lo, hi]
            .into_iter()
            .chain((lo < 0 && 0 < hi).then_some(0))
            .collect()
    }
}
