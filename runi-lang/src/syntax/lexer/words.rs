//! Recognizes keywords, narration words, fields and tags at the beginning of a line, and code spans
//! and table cells.

use crate::syntax::FileKind;
use crate::syntax::kind::SyntaxKind;
use runi_model::types::NAMES;

const KEYWORDS: [(&str, SyntaxKind); 5] = [
    ("Contract", SyntaxKind::ContractKw),
    ("Feature", SyntaxKind::FeatureKw),
    ("Scenario", SyntaxKind::ScenarioKw),
    ("Step", SyntaxKind::StepKw),
    ("Examples", SyntaxKind::ExamplesKw),
];

const NARRATION: [&str; 5] = ["Given", "When", "Then", "And", "But"];

/// A keyword with its colon: its kind and length.
pub(super) fn keyword(rest: &str) -> Option<(SyntaxKind, usize)> {
    KEYWORDS.iter().find_map(|(word, kind)| {
        let after = rest.strip_prefix(word)?.strip_prefix(':')?;
        (!after.starts_with(':')).then_some((*kind, word.len() + 1))
    })
}

/// A misspelled keyword (wrong case, one typo, a space before the colon): its kind, its length, and
/// the correct word.
pub(super) fn misspelled_keyword(
    rest: &str,
    file: FileKind,
) -> Option<(SyntaxKind, usize, &'static str)> {
    if file == FileKind::Feature {
        // Gherkin's keywords for a scenario with examples.
        let outline = ["Scenario Outline:", "Scenario Template:"]
            .into_iter()
            .find(|outline| rest.starts_with(outline));
        if let Some(outline) = outline {
            return Some((SyntaxKind::ScenarioKw, outline.len(), "Scenario"));
        }
    }

    let len = rest.bytes().take_while(u8::is_ascii_alphabetic).count();
    // No keyword is longer; long words are not worth comparing.
    if !(3..=12).contains(&len) {
        return None;
    }

    let (word, after) = rest.split_at(len);
    let blanks = after.bytes().take_while(|b| *b == b' ').count().min(3);
    let tail = after.get(blanks..)?.strip_prefix(':')?;
    if tail.starts_with(':') {
        return None;
    }

    let is_capitalized = word.starts_with(|c: char| c.is_ascii_uppercase());
    KEYWORDS.iter().find_map(|(keyword, kind)| {
        let is_allowed = file == FileKind::Feature || *kind == SyntaxKind::ContractKw;
        let is_near = word.eq_ignore_ascii_case(keyword)
            || is_capitalized && strsim::damerau_levenshtein(word, keyword) == 1;
        (is_allowed && is_near).then_some((*kind, len + blanks + 1, *keyword))
    })
}

/// SQL words that may follow a column at the beginning of a line. Before them, a word is a column
/// and not a keyword.
const AFTER_COLUMN: [&str; 16] = [
    "as", "is", "and", "or", "in", "like", "ilike", "between", "not", "then", "else", "end", "asc",
    "desc", "from", "where",
];

/// A keyword without its colon before a name: its kind, its length, and the word.
pub(super) fn keyword_without_colon(
    rest: &str,
    file: FileKind,
) -> Option<(SyntaxKind, usize, &'static str)> {
    KEYWORDS.iter().find_map(|(word, kind)| {
        let after = rest.strip_prefix(word)?;
        let name = after.trim_start_matches([' ', '\t']);
        let has_space = name.len() < after.len();
        let name = name.get(..word_len(name))?;
        let is_named =
            has_space && name.starts_with(char::is_alphabetic) && !AFTER_COLUMN.contains(&name);
        let is_allowed = match file {
            // A field may be called `Contract`; its type is in lower case.
            FileKind::Contract => {
                *kind == SyntaxKind::ContractKw && name.starts_with(char::is_uppercase)
            }
            FileKind::Feature => *kind != SyntaxKind::ContractKw,
        };
        (is_named && is_allowed).then_some((*kind, word.len(), *word))
    })
}

/// Whether a line of an `Examples:` block is `become`, perhaps with one typo or a colon.
pub(super) fn is_become(line: &str) -> bool {
    let word = line.trim().trim_end_matches(':').to_lowercase();
    word.len() <= 8 && strsim::damerau_levenshtein(&word, "become") <= 1
}

/// The length of a narration word.
pub(super) fn narration(rest: &str) -> Option<usize> {
    NARRATION.iter().find_map(|word| {
        let after = rest.strip_prefix(word)?;
        (after.is_empty() || after.starts_with(char::is_whitespace)).then_some(word.len())
    })
}

/// SQL words that may precede a type name.
const BEFORE_TYPE: [&str; 13] = [
    "as", "and", "or", "not", "in", "is", "like", "between", "when", "then", "else", "case", "end",
];

/// Whether a line can only be a field of a contract: a name and a type, followed by nothing or by
/// something that may follow a type.
pub(in crate::syntax) fn begins_field(rest: &str) -> bool {
    let line = rest.split(['\n', '\r']).next().unwrap_or_default();
    if begins_nested_field(line) {
        return true;
    }

    let (name, after) = line.split_at(word_len(line));
    let ty = after.trim_start_matches([' ', '\t']);
    let (ty, tail) = ty.split_at(word_len(ty));
    let is_named =
        name.starts_with(begins_word) && !BEFORE_TYPE.contains(&name.to_lowercase().as_str());
    if !is_named || !after.starts_with([' ', '\t']) || !NAMES.contains(&ty) {
        return false;
    }
    match tail.trim_start_matches([' ', '\t']).chars().next() {
        None | Some('@' | '"' | '#') => true,
        Some('(') => matches!(ty, "decimal" | "timestamp" | "enum"),
        Some('<') => matches!(ty, "list" | "struct" | "map") && tail.starts_with('<'),
        _ => false,
    }
}

/// Whether a line begins with a path, such as `items[].sku`, and a tag or a description.
fn begins_nested_field(line: &str) -> bool {
    let is_path_char = |c: char| is_word_char(c) || matches!(c, '.' | '[' | ']');
    let (path, after) = line.split_at(line.find(|c| !is_path_char(c)).unwrap_or(line.len()));
    let tail = after.trim_start_matches([' ', '\t']);

    path.starts_with(begins_word)
        && path.contains(['.', '['])
        && tail.len() < after.len()
        && (tag(tail).is_some() || tail.starts_with('"'))
}

/// The length of `@name`.
pub(super) fn tag(rest: &str) -> Option<usize> {
    let name = rest.strip_prefix('@')?;
    if !name.starts_with(char::is_alphabetic) {
        return None;
    }
    Some(1 + word_len(name))
}

/// Whether a character may be part of a name.
fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// The length of the word at the beginning of a text; 0 when it begins with another character.
pub(super) fn word_len(text: &str) -> usize {
    text.find(|c: char| !is_word_char(c)).unwrap_or(text.len())
}

/// Whether a character may begin a name.
pub(super) fn begins_word(c: char) -> bool {
    c.is_alphabetic() || c == '_'
}

/// The offset and length of the first `` `code span` `` of a line.
pub(super) fn code_span(line: &str) -> Option<(usize, usize)> {
    let start = line.find('`')?;
    let close = line.get(start + 1..)?.find('`')?;
    Some((start, close + 2))
}

/// The offset of `with name=value` in the line of an `Examples:` block.
pub(super) fn arguments_of_examples(line: &str) -> Option<usize> {
    let is_argument = |after: &str| {
        let after = after.trim_start();
        let (name, after) = after.split_at(word_len(after));
        !name.is_empty() && after.trim_start().starts_with('=')
    };
    if line.strip_prefix("with ").is_some_and(is_argument) {
        return Some(0);
    }
    // Looking only at the last `with` keeps this linear.
    let at = line.rfind(" with ")?;
    line.get(at + 6..)
        .is_some_and(is_argument)
        .then_some(at + 1)
}

/// The length of the first table cell of `line`, without trailing whitespace. Never zero unless the
/// line is empty.
pub(super) fn cell_len(line: &str) -> usize {
    let quoted = line
        .strip_prefix('"')
        .and_then(|inner| quote_end(inner, b'"'))
        .map_or(0, |end| end + 2);
    let rest = line.get(quoted..).unwrap_or_default();
    let end = quoted + rest.find('|').unwrap_or(rest.len());
    let len = line
        .get(..end)
        .unwrap_or_default()
        .trim_end_matches(super::is_blank)
        .len();
    if len == 0 {
        line.chars().next().map_or(0, char::len_utf8)
    } else {
        len
    }
}

/// The offset of the closing quote on this line; skips `\"` and `\\`.
pub(super) fn quote_end(inner: &str, quote: u8) -> Option<usize> {
    let mut bytes = inner.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'\n' | b'\r' => return None,
            // A backslash cannot escape a line end: the quote ends with its line.
            b'\\'
                if quote == b'"'
                    && inner
                        .as_bytes()
                        .get(at + 1)
                        .is_some_and(|next| matches!(next, b'"' | b'\\')) =>
            {
                bytes.next();
            }
            _ if byte == quote => return Some(at),
            _ => {}
        }
    }
    None
}
