//! "Did you mean" suggestions.

use crate::diagnostic::{Applicability, Diagnostic};

/// Suggests the most similar known name, with a fix. `otherwise` is the help when no known name is
/// similar.
///
/// The fix is safe only if exactly one known name differs in case alone. Any other similar name may
/// mean something else.
pub(super) fn suggest_name(
    diagnostic: Diagnostic,
    name: &str,
    known: &[String],
    otherwise: &str,
) -> Diagnostic {
    let Some(similar) = nearest(name, known) else {
        return diagnostic.with_help(otherwise);
    };
    let folded = name.to_lowercase();
    let differ_in_case = known
        .iter()
        .filter(|other| other.to_lowercase() == folded)
        .count();
    did_you_mean(
        diagnostic,
        similar,
        if differ_in_case == 1 {
            Applicability::Safe
        } else {
            Applicability::Unsafe
        },
    )
}

/// Whether it is safe to replace the unknown `word` with `known`: only if they differ by a single
/// typo. Two typos can turn a word into its opposite (`keep_last` and `keep_first`), and so can one
/// in a number or a short word.
pub(super) fn replacement(word: &str, known: &str) -> Applicability {
    let digits = |text: &str| -> String { text.chars().filter(char::is_ascii_digit).collect() };
    let (word, known) = (word.to_lowercase(), known.to_lowercase());
    let is_typo = known.chars().count() > 3
        && digits(&word) == digits(&known)
        && strsim::damerau_levenshtein(&word, &known) == 1;
    if word == known || is_typo {
        Applicability::Safe
    } else {
        Applicability::Unsafe
    }
}

/// Suggests `text` as the replacement for the diagnostic's span.
pub(super) fn did_you_mean(
    diagnostic: Diagnostic,
    text: &str,
    applicability: Applicability,
) -> Diagnostic {
    diagnostic
        .with_help(format!("did you mean `{text}`?"))
        .with_replacement(applicability, text)
}

/// A help that suggests the most similar known name, without a fix. It is `otherwise` when no known
/// name is similar.
pub(super) fn similar_or<'k, S: AsRef<str> + ?Sized + 'k>(
    name: &str,
    known: impl IntoIterator<Item = &'k S>,
    otherwise: &str,
) -> String {
    nearest(name, known).map_or_else(
        || otherwise.to_owned(),
        |similar| format!("did you mean `{similar}`?"),
    )
}

/// Names in backticks, joined by commas. Only the first eight are shown.
#[must_use]
pub fn quoted_list(names: &[String]) -> String {
    let mut shown: Vec<String> = names
        .iter()
        .take(8)
        .map(|name| format!("`{name}`"))
        .collect();
    if names.len() > shown.len() {
        shown.push(format!("{} more", names.len() - shown.len()));
    }
    shown.join(", ")
}

/// `a`, `b` or `c`.
pub(super) fn alternatives(words: &[&str]) -> String {
    let quoted: Vec<String> = words.iter().map(|word| format!("`{word}`")).collect();
    match quoted.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, first)) => format!("{} or {last}", first.join(", ")),
        None => String::new(),
    }
}

/// The number of edits that a typo may need: one for every three characters. Words of one or two
/// characters get none, because almost any other short word is one edit away.
fn max_edits(word: &str) -> usize {
    word.chars().count() / 3
}

/// The most similar word of `known`, which is in lower case; `None` if several are equally similar.
#[must_use]
pub fn nearest_word<'k>(word: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
    let limit = max_edits(word);
    let folded = word.to_lowercase();
    let mut best: Option<(usize, &str)> = None;
    let mut tied = false;
    for candidate in known {
        let distance = strsim::damerau_levenshtein(&folded, candidate);
        match best {
            _ if distance > limit => {}
            Some((least, _)) if distance > least => {}
            Some((least, other)) if distance == least => tied |= candidate != other,
            _ => (best, tied) = (Some((distance, candidate)), false),
        }
    }
    best.filter(|_| !tied).map(|(_, candidate)| candidate)
}

/// Known names that are similar to `name`, the most similar first: those that differ in case alone,
/// or by at most one edit for every three characters.
#[must_use]
pub fn similar_names<'k, S: AsRef<str> + ?Sized + 'k>(
    name: &str,
    known: impl IntoIterator<Item = &'k S>,
) -> Vec<&'k str> {
    let limit = max_edits(name);
    let folded = name.to_lowercase();
    let distance = |candidate: &str| match candidate.to_lowercase() == folded {
        true => 0,
        false => strsim::damerau_levenshtein(name, candidate),
    };

    let others = known
        .into_iter()
        .map(AsRef::as_ref)
        .filter(|candidate| *candidate != name);
    let mut similar: Vec<(usize, &str)> = others
        .map(|candidate| (distance(candidate), candidate))
        .filter(|(distance, _)| *distance <= limit)
        .collect();

    similar.sort_unstable();
    similar.dedup();
    similar
        .into_iter()
        .map(|(_, candidate)| candidate)
        .collect()
}

/// The most similar known name, as in [`similar_names`].
#[must_use]
pub fn nearest<'k, S: AsRef<str> + ?Sized + 'k>(
    name: &str,
    known: impl IntoIterator<Item = &'k S>,
) -> Option<&'k str> {
    similar_names(name, known).into_iter().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_similar_names_are_suggested() {
        assert_eq!(nearest("trade_di", ["trade_id", "price"]), Some("trade_id"));
        assert_eq!(nearest("colour", ["price", "side"]), None);
    }

    #[test]
    fn ambiguous_words_are_not_suggested() {
        assert_eq!(nearest_word("mxa", ["min", "max"]), Some("max"));
        assert_eq!(nearest_word("mix", ["min", "max"]), None);
        assert_eq!(nearest_word("MIN", ["min", "max"]), Some("min"));
    }

    #[test]
    fn only_single_typos_are_replaced_safely() {
        for (word, known, safe) in [
            ("requierd", "required", true),
            ("Required", "required", true),
            ("publc", "public", true),
            ("keep_last", "keep_first", false),
            ("nonpublic", "public", false),
            ("int46", "int64", false),
            ("int65", "int64", false),
            ("mix", "min", false),
        ] {
            assert_eq!(
                replacement(word, known) == Applicability::Safe,
                safe,
                "{word} {known}"
            );
        }
    }

    #[test]
    fn short_names_are_not_similar() {
        assert_eq!(nearest("x", ["b", "y"]), None);
        assert_eq!(nearest("id", ["ix", "ic"]), None);
        assert_eq!(nearest("ID", ["id"]), Some("id"));
        assert_eq!(nearest("qyt", ["qty"]), Some("qty"));
    }
}
