//! Generates candidates for text fields.

use super::CandidateValues;
use crate::synth::LOCALES;
use crate::synth::pattern::MAX_LENGTH;
use crate::synth::text::{StringGenerator, lengths};
use runi_model::contract::Field;

/// How many texts of one form are generated in addition to the wanted ones, before the next form is
/// tried.
const SPARE: usize = 100;

/// Texts that may be valid: those of synthetic data for a format or a pattern, or else plain words.
pub(super) fn candidates(field: &Field, wanted: usize) -> CandidateValues {
    let each = wanted.saturating_add(SPARE);
    if field.rules.format.is_some() || field.rules.matches.is_some() {
        let ways = StringGenerator::ways(field, &[], &LOCALES[0]).into_iter();
        let texts = ways.flat_map(move |way| {
            (0..way.count())
                .take(each.saturating_mul(10))
                .map(move |number| way.nth(number, 0))
        });
        return Box::new(texts.chain([String::new()]));
    }
    let min_length = lengths(field).0.min(MAX_LENGTH);
    let words = (0..each).map(move |step| padded(word(step), min_length));
    Box::new(
        words
            .chain((0..each).map(move |step| short(step, min_length.max(1))))
            .chain([String::new()]),
    )
}

fn word(step: usize) -> String {
    if step == 0 {
        "a".to_owned()
    } else {
        format!("a{step}")
    }
}

fn padded(mut text: String, min_length: usize) -> String {
    let missing = min_length.saturating_sub(text.chars().count());
    text.extend(std::iter::repeat_n('a', missing));
    text
}

/// The shortest text for a number, in letters and digits, for fields with a small maximum length.
fn short(mut step: usize, min_length: usize) -> String {
    const DIGITS: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";
    let mut text = String::new();
    while step > 0 || text.len() < min_length {
        text.insert(
            0,
            char::from(DIGITS.get(step % DIGITS.len()).copied().unwrap_or(b'a')),
        );
        step /= DIGITS.len();
    }
    text
}
