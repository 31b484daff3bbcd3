//! `@matches`: the whole value must match a pattern.
//!
//! Most patterns in contracts are sequences of character classes, such as `[A-Z]{2}\d{4}`. They are
//! matched directly, which is faster than an automaton. `regex` matches all other patterns, and
//! values that are not ASCII.

use regex::Regex;
use regex_syntax::hir::{Class, Hir, HirKind};
use std::sync::OnceLock;

#[derive(Debug)]
pub(crate) struct RulePattern {
    source: String,
    /// Compiled lazily, because large patterns are slow to compile. `None` if the pattern is
    /// invalid.
    regex: OnceLock<Option<Regex>>,
    runs: Option<Vec<ByteClassRun>>,
}

/// `min` to `max` bytes of one class.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ByteClassRun {
    class: ByteSet,
    min: usize,
    max: usize,
}

/// ASCII characters, one bit each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ByteSet(u128);

impl ByteSet {
    fn contains(self, byte: u8) -> bool {
        byte < 128 && self.0 >> byte & 1 == 1
    }
}

impl RulePattern {
    /// Compiles a pattern that must match whole values.
    pub(crate) fn compile(pattern: &str) -> Result<Self, regex::Error> {
        runi_model::pattern::check(pattern)?;
        let runs = regex_syntax::parse(pattern).ok().and_then(|hir| runs(&hir));
        Ok(Self {
            source: pattern.to_owned(),
            regex: OnceLock::new(),
            runs,
        })
    }

    /// Whether the whole text matches.
    pub(crate) fn matches(&self, text: &str) -> bool {
        match &self.runs {
            Some(runs) if text.is_ascii() => match_runs(runs, text.as_bytes()),
            _ => self.regex_matches(text),
        }
    }

    fn regex_matches(&self, text: &str) -> bool {
        let regex = self
            .regex
            .get_or_init(|| runi_model::pattern::compile(&self.source).ok());
        regex.as_ref().is_some_and(|regex| regex.is_match(text))
    }
}

/// Matches greedily, without backtracking. [`runs`] only returns patterns for which this is
/// correct.
fn match_runs(runs: &[ByteClassRun], mut text: &[u8]) -> bool {
    for run in runs {
        let length = text
            .iter()
            .take(run.max)
            .take_while(|byte| run.class.contains(**byte))
            .count();
        if length < run.min {
            return false;
        }
        text = text.get(length..).unwrap_or_default();
    }
    text.is_empty()
}

/// Converts a pattern to runs of ASCII classes. `None` if it is not that simple, or if greedy
/// matching would be wrong.
fn runs(hir: &Hir) -> Option<Vec<ByteClassRun>> {
    let mut out = Vec::new();
    flatten(hir, &mut out)?;
    // A run of variable length must not consume characters that a later run needs. So it must have
    // no characters in common with the following runs, up to the next one that must match at least
    // once.
    for (index, run) in out.iter().enumerate() {
        if run.min == run.max {
            continue;
        }
        for later in out.iter().skip(index + 1) {
            if run.class.0 & later.class.0 != 0 {
                return None;
            }
            if later.min > 0 {
                break;
            }
        }
    }
    Some(out)
}

fn flatten(hir: &Hir, out: &mut Vec<ByteClassRun>) -> Option<()> {
    match hir.kind() {
        HirKind::Empty => {}
        HirKind::Literal(literal) => {
            for byte in literal.0.iter() {
                if !byte.is_ascii() {
                    return None;
                }
                out.push(ByteClassRun {
                    class: ByteSet(1 << byte),
                    min: 1,
                    max: 1,
                });
            }
        }
        HirKind::Class(class) => out.push(ByteClassRun {
            class: ascii(class),
            min: 1,
            max: 1,
        }),
        HirKind::Repetition(repetition) => {
            let mut inner = Vec::new();
            flatten(&repetition.sub, &mut inner)?;
            let [single] = inner.as_slice() else {
                return None;
            };
            if single.min != 1 || single.max != 1 {
                return None;
            }
            out.push(ByteClassRun {
                class: single.class,
                min: repetition.min as usize,
                max: repetition.max.map_or(usize::MAX, |max| max as usize),
            });
        }
        HirKind::Capture(capture) => flatten(&capture.sub, out)?,
        HirKind::Concat(parts) => parts.iter().try_for_each(|part| flatten(part, out))?,
        HirKind::Look(_) | HirKind::Alternation(_) => return None,
    }

    Some(())
}

/// The ASCII part of a class. The rest does not matter, because [`match_runs`] is only used for
/// ASCII values.
fn ascii(class: &Class) -> ByteSet {
    let mut set = 0_u128;
    let mut add = |low: u32, high: u32| {
        for byte in low..=high.min(127) {
            set |= 1 << byte;
        }
    };
    match class {
        Class::Unicode(class) => class
            .iter()
            .for_each(|range| add(u32::from(range.start()), u32::from(range.end()))),
        Class::Bytes(class) => class
            .iter()
            .for_each(|range| add(u32::from(range.start()), u32::from(range.end()))),
    }
    ByteSet(set)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn simple_patterns_need_no_automaton() {
        for simple in [
            "[A-Z]{2}",
            "[A-Z.]{1,8}",
            r"\d{4}-\d{2}-\d{2}",
            "INV[0-9]+",
            "a?b",
            "(x)(y){3}",
            "",
        ] {
            assert!(
                RulePattern::compile(simple).unwrap().runs.is_some(),
                "{simple}"
            );
        }
        for other in ["a|bc", "[a-z]*a", "(ab)+", "[a-z]?[a-c]?b", r"^a", r"\bx"] {
            assert!(
                RulePattern::compile(other).unwrap().runs.is_none(),
                "{other}"
            );
        }
    }

    #[test]
    fn the_whole_value_must_match() {
        let either = RulePattern::compile("a|bc").unwrap();
        assert!(either.matches("a") && either.matches("bc"));
        assert!(!either.matches("ac") && !either.matches("a\n") && !either.matches("abc"));
        assert!(RulePattern::compile(r"\d").unwrap().matches("٣"));
        assert!(RulePattern::compile("a)|(?:b").is_err());
    }

    proptest! {
        #[test]
        fn runs_and_regex_give_the_same_result(
            parts in prop::collection::vec(("[a-d]|\\[[a-d]{1,3}\\]|\\\\d|é", "|\\?|\\*|\\+|\\{2\\}|\\{1,3\\}"), 0..5),
            text in "[a-dé3]{0,8}",
        ) {
            let source: String = parts.iter().map(|(class, times)| format!("{class}{times}")).collect();
            let pattern = RulePattern::compile(&source).unwrap();
            prop_assert_eq!(pattern.matches(&text), pattern.regex_matches(&text), "{} on {:?}", source, text);
        }
    }
}
