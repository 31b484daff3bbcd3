//! Regular expressions. Classes such as `\d`, and flags such as `(?i)`, differ between engines, so they become explicit ranges.

use crate::dialect::Dialect;
use crate::{Expressed, quote};
use regex_syntax::hir::{Class, Hir, HirKind, Look};

/// The largest number in `{…}` that PostgreSQL accepts.
const MAX_REPETITIONS: u32 = 255;

/// Whether a part of `text` matches a pattern in the syntax of Runi.
pub(crate) fn matches(dialect: &dyn Dialect, text: &str, pattern: &str) -> Expressed<String> {
    let written = regex_syntax::parse(pattern).ok().and_then(|hir| write(dialect, &hir));
    Ok(dialect.matches(text, &quote::text(&written.ok_or_else(|| format!("the pattern `{pattern}`"))?)))
}

fn write(dialect: &dyn Dialect, hir: &Hir) -> Option<String> {
    let character = |character: char| match character {
        _ if character.is_ascii_alphanumeric() || " _@:,/=!#%&'\"<>;~`".contains(character) => character.to_string(),
        _ if character.is_ascii_punctuation() => format!("\\{character}"),
        _ => dialect.code_point(character),
    };
    let range = |start: char, end: char| if start == end { character(start) } else { format!("{}-{}", character(start), character(end)) };
    let all = |parts: &[Hir]| parts.iter().map(|part| write(dialect, part)).collect::<Option<Vec<_>>>();
    Some(match hir.kind() {
        HirKind::Empty => String::new(),
        HirKind::Literal(literal) => std::str::from_utf8(&literal.0).ok()?.chars().map(character).collect(),
        HirKind::Class(class) if class.is_empty() => return None,
        HirKind::Class(Class::Unicode(class)) => format!("[{}]", class.iter().map(|at| range(at.start(), at.end())).collect::<String>()),
        HirKind::Class(Class::Bytes(class)) => {
            format!("[{}]", class.iter().map(|at| range(at.start().into(), at.end().into())).collect::<String>())
        }
        HirKind::Look(Look::Start) => "^".to_owned(),
        HirKind::Look(Look::End) => "$".to_owned(),
        HirKind::Look(_) => return None,
        HirKind::Repetition(repeated) => {
            let count = match (repeated.min, repeated.max) {
                (min, max) if max.unwrap_or(min) > MAX_REPETITIONS => return None,
                (0, None) => "*".to_owned(),
                (1, None) => "+".to_owned(),
                (0, Some(1)) => "?".to_owned(),
                (min, None) => format!("{{{min},}}"),
                (min, Some(max)) if min == max => format!("{{{min}}}"),
                (min, Some(max)) => format!("{{{min},{max}}}"),
            };
            let part = write(dialect, &repeated.sub)?;
            if matches!(repeated.sub.kind(), HirKind::Class(_)) { part + &count } else { format!("(?:{part}){count}") }
        }
        HirKind::Capture(group) => write(dialect, &group.sub)?,
        HirKind::Concat(parts) => all(parts)?.concat(),
        HirKind::Alternation(parts) => format!("(?:{})", all(parts)?.join("|")),
    })
}
