//! Generates candidates for string fields.

use super::CandidateValues;
use crate::synth::LOCALES;
use crate::synth::pattern::MAX_LENGTH;
use crate::synth::text::{StringGenerator, lengths};
use runi_model::contract::Field;

/// How many extra strings of one form are generated before the next form is tried.
const SPARE: usize = 100;

/// Candidate strings: synthetic values for a format or pattern, and otherwise plain words.
pub(super) fn candidates(field: &Field, wanted: usize) -> CandidateValues {
    let each = wanted.saturating_add(SPARE);
    if field.rules.format.is_some() || field.rules.matches.is_some() {
        let generators = StringGenerator::generators(field, &[], &LOCALES[0]).into_iter();
        let texts = generators.flat_map(move |generator| {
            (0..generator.count())
                .take(each.saturating_mul(10))
                .map(move |number| generator.nth(number, 0))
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

/// The shortest alphanumeric string for a number, for fields with a small maximum length.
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
