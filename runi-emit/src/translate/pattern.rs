//! Regular expressions. Classes such as `\d`, and flags such as `(?i)`, differ between engines, so
//! they become explicit ranges.

use crate::dialect::ScriptDialect;
use crate::{EmitResult, Unsupported, quote};
use regex_syntax::hir::{Class, Hir, HirKind, Look};

/// The largest number in `{…}` that PostgreSQL accepts.
const MAX_REPETITIONS: u32 = 255;

/// Whether any substring of `text` matches a pattern in Runi's syntax.
pub(crate) fn matches(
    dialect: &dyn ScriptDialect,
    text: &str,
    pattern: &str,
) -> EmitResult<String> {
    let written = regex_syntax::parse(pattern)
        .ok()
        .and_then(|hir| write(dialect, &hir, false));
    Ok(dialect.matches(
        text,
        &quote::text(&written.ok_or_else(|| Unsupported::new(format!("the pattern `{pattern}`")))?),
    ))
}

/// `regexp_replace`. All arguments after `text` are plain.
pub(super) fn replace(
    dialect: &dyn ScriptDialect,
    text: &str,
    pattern: &str,
    replacement: &str,
    flags: &str,
) -> EmitResult<String> {
    let rejected = || Unsupported::new(format!("the pattern `{pattern}` in `regexp_replace`"));
    if flags.contains(|flag| flag != 'g' && flag != 'i') {
        return Err(Unsupported::new(format!("the flags `{flags}`")));
    }

    let hir = regex_syntax::ParserBuilder::new()
        .case_insensitive(flags.contains('i'))
        .build()
        .parse(pattern)
        .map_err(|_| rejected())?;
    // The engines also differ in where they resume after an empty match.
    if !has_one_match(&hir) || flags.contains('g') && hir.properties().minimum_len() == Some(0) {
        return Err(rejected());
    }

    let groups = 1..=hir.properties().explicit_captures_len();
    let is_group = |after: &str| {
        after
            .get(..1)
            .and_then(|digit| digit.parse().ok())
            .is_some_and(|group| groups.contains(&group))
    };
    if !replacement.split('\\').skip(1).all(is_group) || replacement.contains('\0') {
        return Err(Unsupported::new(format!("the replacement `{replacement}`")));
    }

    let pattern = write(dialect, &hir, true).ok_or_else(rejected)?;
    let all = if flags.contains('g') { ", 'g'" } else { "" };
    Ok(format!(
        "regexp_replace({text}, {}, {}{all})",
        quote::text(&pattern),
        quote::text(replacement)
    ))
}

/// Runi takes the first match at a position, and PostgreSQL the longest. They are the same if only
/// single characters are repeated, greedily.
fn has_one_match(hir: &Hir) -> bool {
    match hir.kind() {
        HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) | HirKind::Look(_) => true,
        HirKind::Repetition(repeated) => match repeated.sub.kind() {
            HirKind::Literal(literal) => {
                repeated.greedy && String::from_utf8_lossy(&literal.0).chars().count() == 1
            }
            kind => repeated.greedy && matches!(kind, HirKind::Class(_)),
        },
        HirKind::Capture(group) => has_one_match(&group.sub),
        HirKind::Concat(parts) => parts.iter().all(has_one_match),
        HirKind::Alternation(_) => false,
    }
}

fn write(dialect: &dyn ScriptDialect, hir: &Hir, keeps_groups: bool) -> Option<String> {
    let character = |character: char| match character {
        _ if character.is_ascii_alphanumeric() || " _@:,/=!#%&'\"<>;~`".contains(character) => {
            character.to_string()
        }
        _ if character.is_ascii_punctuation() => format!("\\{character}"),
        _ => dialect.code_point(character),
    };
    let range = |start: char, end: char| {
        if start == end {
            character(start)
        } else {
            format!("{}-{}", character(start), character(end))
        }
    };
    let all = |parts: &[Hir]| {
        parts
            .iter()
            .map(|part| write(dialect, part, keeps_groups))
            .collect::<Option<Vec<_>>>()
    };

    Some(match hir.kind() {
        HirKind::Empty => String::new(),
        HirKind::Literal(literal) => std::str::from_utf8(&literal.0)
            .ok()?
            .chars()
            .map(character)
            .collect(),
        HirKind::Class(class) if class.is_empty() => return None,
        HirKind::Class(Class::Unicode(class)) => format!(
            "[{}]",
            class
                .iter()
                .map(|at| range(at.start(), at.end()))
                .collect::<String>()
        ),
        HirKind::Class(Class::Bytes(class)) => {
            format!(
                "[{}]",
                class
                    .iter()
                    .map(|at| range(at.start().into(), at.end().into()))
                    .collect::<String>()
            )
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
            let part = write(dialect, &repeated.sub, keeps_groups)?;
            if matches!(repeated.sub.kind(), HirKind::Class(_)) {
                part + &count
            } else {
                format!("(?:{part}){count}")
            }
        }
        HirKind::Capture(group) if keeps_groups => {
            format!("({})", write(dialect, &group.sub, true)?)
        }
        HirKind::Capture(group) => write(dialect, &group.sub, false)?,
        HirKind::Concat(parts) => all(parts)?.concat(),
        HirKind::Alternation(parts) => format!("(?:{})", all(parts)?.join("|")),
    })
}
