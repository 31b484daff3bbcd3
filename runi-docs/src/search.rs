//! Full-text search over sections. `site.js` implements the same ranking, and
//! `tests/oracles/dashboard` compares the two.

use crate::page::{DocSection, PAGES};
use std::cmp::Reverse;

/// The sections that contain all of the words, best match first. Superseded decisions come last.
#[must_use]
pub fn search(words: &str) -> Vec<&'static DocSection> {
    let words = words.to_lowercase();
    let stems: Vec<&str> = words.split_whitespace().map(stem).collect();
    let sections = PAGES
        .iter()
        .flat_map(|page| &page.sections)
        .filter(|_| !stems.is_empty());
    let mut found: Vec<_> = sections
        .filter_map(|section| Some((score(section, &stems)?, section)))
        .collect();
    found.sort_by_key(|(score, section)| (section.is_superseded, Reverse(*score)));
    found.into_iter().map(|(_, section)| section).collect()
}

/// Strips common suffixes, so that `masks` and `masking` match `mask`.
fn stem(word: &str) -> &str {
    ["ing", "ed", "es", "s", "e"]
        .iter()
        .filter_map(|ending| word.strip_suffix(ending))
        .find(|stem| stem.len() >= 4)
        .unwrap_or(word)
}

fn score(section: &DocSection, stems: &[&str]) -> Option<usize> {
    let [page, heading, text] =
        [&section.page, &section.heading, &section.text].map(|text| text.to_lowercase());
    let of = |stem: &&str| {
        10 * usize::from(heading.contains(stem))
            + 3 * usize::from(page.contains(stem))
            + text.matches(stem).take(5).count()
    };
    let sum: usize = stems
        .iter()
        .map(|stem| Some(of(stem)).filter(|score| *score > 0))
        .sum::<Option<_>>()?;
    Some(sum * weight(section))
}

/// Ranks guides above pages about one error, rule or decision.
pub(crate) fn weight(section: &DocSection) -> usize {
    let address = &section.address;
    if address.starts_with("adr/") {
        1
    } else if address.starts_with("errors/")
        || address.starts_with("reference/compatibility.md#")
        || section.heading.starts_with("Error:")
    {
        3
    } else {
        6
    }
}
