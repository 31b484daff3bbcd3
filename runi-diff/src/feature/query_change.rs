//! Describes the edits between two versions of a `select`, without the cosmetic ones.

use super::{shorten, words};
use similar::{Algorithm, DiffTag, capture_diff_slices};
use std::ops::Range;

/// The maximum number of edits that a message describes.
const MAX_DESCRIBED: usize = 3;
/// The maximum number of edits that are tested for equivalence, each by planning a query.
const MAX_TESTED: usize = 16;
/// The maximum number of unchanged words within one edit.
const MAX_GAP: usize = 1;

/// Old words and the new words that replace them, by position.
struct Edit {
    old: Range<usize>,
    new: Range<usize>,
}

/// Describes how `new` differs from `old`. `is_equivalent` decides whether an edited `old` still has
/// the same meaning.
pub(super) fn describe(old: &str, new: &str, is_equivalent: impl Fn(&str) -> bool) -> String {
    let (old, new) = (words(old), words(new));
    let edits = edits(&old, &new);

    // Edits that are harmless on their own may still matter together.
    let is_tested = (2..=MAX_TESTED).contains(&edits.len());
    let (cosmetic, semantic): (Vec<&Edit>, Vec<&Edit>) = edits
        .iter()
        .partition(|edit| is_tested && is_equivalent(&edit.apply(&old, &new)));
    let shown = if semantic.is_empty() {
        cosmetic
    } else {
        semantic
    };

    let phrases: Vec<String> = shown
        .iter()
        .take(MAX_DESCRIBED)
        .map(|edit| edit.describe(&old, &new))
        .collect();
    let phrases = phrases.join(", and ");
    match shown.len().saturating_sub(MAX_DESCRIBED) {
        // Names or schemas that the text uses have changed.
        _ if shown.is_empty() => {
            "the `select` has the same text, but its meaning changed".to_owned()
        }
        0 => format!("the `select` {phrases}"),
        more => format!("the `select` {phrases} (and {more} more)"),
    }
}

fn edits(old: &[String], new: &[String]) -> Vec<Edit> {
    let mut edits: Vec<Edit> = Vec::new();
    for operation in capture_diff_slices(Algorithm::Myers, old, new) {
        let (tag, old, new) = operation.as_tag_tuple();
        if tag == DiffTag::Equal {
            continue;
        }

        match edits.last_mut() {
            Some(last) if old.start <= last.old.end + MAX_GAP => {
                last.old.end = last.old.end.max(old.end);
                last.new.end = last.new.end.max(new.end);
            }
            _ => edits.push(Edit { old, new }),
        }
    }
    edits
}

impl Edit {
    /// The old query with only this edit.
    fn apply(&self, old: &[String], new: &[String]) -> String {
        let parts = [
            text(old, 0..self.old.start),
            text(new, self.new.clone()),
            text(old, self.old.end..old.len()),
        ];
        parts.join(" ")
    }

    fn describe(&self, old: &[String], new: &[String]) -> String {
        // A single added or removed word, such as the `left` of a join, needs the next one.
        let is_single_word = self.old.len() + self.new.len() == 1;
        let context = usize::from(is_single_word && self.old.end < old.len());
        let before = shorten(&text(old, self.old.start..self.old.end + context));
        let after = shorten(&text(new, self.new.start..self.new.end + context));

        if before.is_empty() {
            format!("now also contains `{after}`")
        } else if after.is_empty() {
            format!("no longer contains `{before}`")
        } else {
            format!("now contains `{after}` instead of `{before}`")
        }
    }
}

fn text(words: &[String], range: Range<usize>) -> String {
    words.get(range).unwrap_or_default().join(" ")
}
