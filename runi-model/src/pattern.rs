//! The patterns of `@matches`.
//!
//! See the [regular expression syntax](https://docs.rs/regex/latest/regex/#syntax).

use regex::{Error, Regex, RegexBuilder};
use regex_syntax::hir::{Class, Hir, HirKind};

/// The maximum pattern size, in character ranges after expanding repetitions. This is about the
/// size of `\w{500}`.
const MAX_SIZE: usize = 400_000;

/// An upper bound for the memory of a compiled pattern of that size, in bytes.
const MAX_BYTES: usize = 1 << 28;

/// Validates a pattern without compiling it, which is slow for large patterns.
///
/// # Errors
/// When the pattern is invalid or too large.
pub fn check(pattern: &str) -> Result<(), Error> {
    let parsed = regex_syntax::parse(pattern).map_err(|error| Error::Syntax(error.to_string()))?;
    if size(&parsed) > MAX_SIZE {
        Err(Error::Syntax(
            "it is too large; repeat less often".to_owned(),
        ))
    } else {
        Ok(())
    }
}

fn size(pattern: &Hir) -> usize {
    let sum = |parts: &[Hir]| parts.iter().map(size).fold(1, usize::saturating_add);
    match pattern.kind() {
        HirKind::Empty | HirKind::Look(_) => 1,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Unicode(class)) => class.ranges().len(),
        HirKind::Class(Class::Bytes(class)) => class.ranges().len(),
        HirKind::Repetition(repetition) => {
            let times = repetition.max.unwrap_or(repetition.min).max(1);
            size(&repetition.sub).saturating_mul(usize::try_from(times).unwrap_or(usize::MAX))
        }
        HirKind::Capture(capture) => size(&capture.sub),
        HirKind::Concat(parts) | HirKind::Alternation(parts) => sum(parts),
    }
}

/// Anchors a pattern, so that it matches only whole values.
///
/// # Errors
/// As [`check`]. `a)|(?:b` is invalid too, although it would be valid between the anchors.
pub fn anchored(pattern: &str) -> Result<String, Error> {
    check(pattern).map(|()| format!("^(?:{pattern})$"))
}

/// Compiles a pattern that matches only whole values.
///
/// # Errors
/// As [`check`].
pub fn compile(pattern: &str) -> Result<Regex, Error> {
    RegexBuilder::new(&anchored(pattern)?)
        .size_limit(MAX_BYTES)
        .build()
}
