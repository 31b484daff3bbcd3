//! Token-level processing: normalizes case and quoting before the translation, and restores the
//! original line breaks and comments after it.

use super::TranslationNote;
use crate::dbt::DbtDialect;
use crate::names::is_ascii_name;
use crate::text::one_line;
use similar::{Algorithm, DiffOp, DiffTag, capture_diff_slices};
use sqlparser::dialect::GenericDialect;
use sqlparser::keywords::ALL_KEYWORDS;
use sqlparser::parser::ParserError;
use sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer, Whitespace};
use std::collections::BTreeMap;

/// The only operator that begins with `@`. At the start of a line, it would be a tag.
const CONTAINS: &str = "@>";

/// The tokens after which an expression begins.
const OPENERS: [&str; 13] = [
    ",", "(", "select", "distinct", "where", "on", "by", "having", "and", "or", "when", "then",
    "else",
];

/// Whether a name needs no quotes in any context.
pub(super) fn is_plain(name: &str) -> bool {
    is_ascii_name(name)
        && name == name.to_lowercase()
        && !ALL_KEYWORDS.contains(&name.to_uppercase().as_str())
}

/// Writes a string literal on a single line. A second line could be parsed as a scenario tag.
pub(in crate::dbt) fn literal(text: &str) -> String {
    let escape = |c: char| match c {
        '\'' => "''".to_owned(),
        c if c.is_control() => format!("' || chr({}) || '", u32::from(c)),
        c => c.to_string(),
    };
    let quoted = format!("'{}'", text.chars().map(escape).collect::<String>());
    if text.contains(char::is_control) {
        format!("({quoted})")
    } else {
        quoted
    }
}

/// Tokenizes a query. Names that the warehouse treats as case-insensitive are lowercased, so that
/// contracts and queries spell them alike.
pub(super) fn tokens(
    sql: &str,
    grammar: &dyn sqlparser::dialect::Dialect,
    dialect: DbtDialect,
) -> Result<Vec<TokenWithSpan>, ParserError> {
    let mut tokens = Tokenizer::new(grammar, sql).tokenize_with_location()?;
    for TokenWithSpan { token, .. } in &mut tokens {
        match token {
            Token::Word(word) if word.quote_style.is_none() => {
                word.value = word.value.to_lowercase()
            }
            Token::Word(word) => {
                if word
                    .value
                    .contains(|c: char| c.is_control() || c == '"' || c == '\\')
                {
                    return Err(ParserError::ParserError(
                        "a name contains a quote, a backslash or a line break".to_owned(),
                    ));
                }
                word.value = dialect.stored_name(&word.value);
                word.quote_style = (!is_plain(&word.value)).then_some('"');
            }
            Token::DoubleQuotedString(text)
            | Token::SingleQuotedRawStringLiteral(text)
            | Token::DoubleQuotedRawStringLiteral(text)
            | Token::EscapedStringLiteral(text) => {
                *token = Token::SingleQuotedString(std::mem::take(text))
            }
            _ => {}
        }
    }

    Ok(tokens)
}

/// The texts of the tokens, and the white space and comments before each one and after the last
/// one.
fn split<'t>(tokens: impl Iterator<Item = &'t Token>) -> (Vec<String>, Vec<String>) {
    let (mut texts, mut gaps, mut gap) = (Vec::new(), Vec::new(), String::new());
    for token in tokens {
        match token {
            Token::Whitespace(
                Whitespace::SingleLineComment { comment, .. }
                | Whitespace::MultiLineComment(comment),
            ) => {
                let indent = if gap.is_empty() {
                    " ".to_owned()
                } else {
                    gap.rsplit('\n').next().unwrap_or_default().to_owned()
                };
                gap.truncate(gap.trim_end_matches(' ').len());
                for line in comment
                    .lines()
                    .map(|line| one_line(line.trim_start_matches('-')))
                    .filter(|line| !line.is_empty())
                {
                    gap += &format!("{indent}-- {line}\n");
                }
                gap.push('\n');
            }
            Token::Whitespace(Whitespace::Newline) => gap.push('\n'),
            Token::Whitespace(Whitespace::Tab) => gap.push_str("    "),
            Token::Whitespace(Whitespace::Space) => gap.push(' '),
            _ => {
                let is_word = matches!(token, Token::Word(word) if word.quote_style.is_none());
                texts.push(if is_word {
                    token.to_string().to_lowercase()
                } else {
                    token.to_string()
                });
                gaps.push(std::mem::take(&mut gap));
            }
        }
    }

    gaps.push(gap);
    (texts, gaps)
}

/// Tags each comma and parenthesis with its nesting depth, so that the diff does not confuse an
/// inserted call with an existing list.
fn with_depths(tokens: &[String]) -> Vec<(&str, isize)> {
    let mut depth = 0;
    let with_depth = tokens.iter().map(|token| {
        depth += isize::from(token == "(") - isize::from(token == ")");
        (
            token.as_str(),
            if matches!(token.as_str(), "(" | ")" | ",") {
                depth
            } else {
                0
            },
        )
    });
    with_depth.collect()
}

/// Writes exactly the tokens of `printed`, with the line breaks and comments of the `original`.
pub(super) fn arrange(
    original: &[TokenWithSpan],
    printed: &str,
) -> Result<String, TranslationNote> {
    let tokens = Tokenizer::new(&GenericDialect {}, printed)
        .with_unescape(false)
        .tokenize();
    let (new, spaces) = split(
        tokens
            .map_err(|error| TranslationNote::new("", error.message))?
            .iter(),
    );

    // In a feature, these would begin a tag, a comment or a parameter.
    if let Some(odd) = new
        .iter()
        .filter(|text| *text != CONTAINS)
        .find(|text| text.starts_with(['@', '#', '$']) || text.contains(char::is_control))
    {
        return Err(TranslationNote::new(
            odd,
            format!("Runi's SQL does not have `{odd}`"),
        ));
    }

    let (old, gaps) = split(original.iter().map(|token| &token.token));
    let mut moved_to = BTreeMap::new();
    for (tag, before, after) in
        capture_diff_slices(Algorithm::Myers, &with_depths(&old), &with_depths(&new))
            .iter()
            .map(DiffOp::as_tag_tuple)
    {
        if tag == DiffTag::Equal {
            moved_to.extend(before.zip(after));
        }
    }
    moved_to.insert(old.len(), new.len());

    let mut breaks = BTreeMap::<usize, String>::new();
    for (at, gap) in gaps
        .iter()
        .enumerate()
        .filter(|(_, gap)| gap.contains('\n'))
    {
        let previous = moved_to.range(..at).next_back();
        // An expression that follows may begin with new tokens, such as `cast(`.
        let follows = previous.is_none_or(|(before, _)| {
            before + 1 == at
                && old
                    .get(*before)
                    .is_some_and(|text| OPENERS.contains(&text.as_str()))
        });
        let own = moved_to.get(&at).copied().filter(|_| !follows);
        breaks
            .entry(own.unwrap_or_else(|| previous.map_or(0, |(_, after)| after + 1)))
            .or_default()
            .push_str(gap);
    }

    let mut sql = String::new();
    for (at, space) in spaces.iter().enumerate() {
        let token = new.get(at).map_or("", String::as_str);
        sql += breaks
            .get(&at)
            .filter(|_| token != CONTAINS)
            .unwrap_or(space);
        sql += token;
    }

    let lines: Vec<&str> = sql
        .lines()
        .map(str::trim_end)
        .filter(|line| !line.is_empty())
        .collect();
    let indent = lines
        .iter()
        .map(|line| line.len() - line.trim_start_matches(' ').len())
        .min()
        .unwrap_or(0);
    Ok(lines
        .iter()
        .map(|line| line.get(indent..).unwrap_or(line))
        .collect::<Vec<_>>()
        .join("\n"))
}
