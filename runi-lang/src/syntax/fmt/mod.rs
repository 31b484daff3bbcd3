//! The formatter.
//!
//! Each tag, field, narration line and table is an entry with its comments. Entries are indented,
//! `@when`, `@then` and `@do` are sorted in this order, and columns are aligned. SQL, prose and
//! docstrings are only shifted. Text with parse errors stays unchanged.
//!
//! Two checks prevent any loss: an entry that would lose a character is printed unchanged, and if
//! the result does not have the same tokens as the original, the original is returned.

mod entry;
mod layout;
mod print;

use super::{FileKind, SyntaxKind, SyntaxNode, parse};
use rowan::NodeOrToken;

/// A file that still changes after this many passes stays as it was.
const MAX_PASSES: usize = 4;

/// Formats a file. Formatting is idempotent.
#[must_use]
pub fn format(text: &str, kind: FileKind) -> String {
    // Broken text and lone carriage returns can parse differently after a pass.
    let mut current = text.to_owned();
    for _ in 0..MAX_PASSES {
        let next = format_once(&current, kind);
        if next == current {
            return current;
        }
        current = next;
    }
    text.to_owned()
}

fn format_once(text: &str, kind: FileKind) -> String {
    let parsed = parse(text, kind);
    let tree = parsed.syntax();
    if tree.text_range().len() < rowan::TextSize::of(text) {
        return text.to_owned();
    }
    let result = layout::print(entry::entries(&tree, &parsed.problems));
    let again = parse(&result, kind);
    if again.problems.len() == parsed.problems.len() && tokens(&again.syntax()) == tokens(&tree) {
        result
    } else {
        text.to_owned()
    }
}

/// All tokens except whitespace, with their kinds and parents. They are sorted, because tags may
/// move.
fn tokens(tree: &SyntaxNode) -> Vec<(SyntaxKind, SyntaxKind, String)> {
    let mut tokens: Vec<_> = tree
        .descendants_with_tokens()
        .filter_map(NodeOrToken::into_token)
        .filter(|token| !matches!(token.kind(), SyntaxKind::Whitespace | SyntaxKind::Newline))
        .map(|token| {
            // Shifting a docstring or a long comment changes its whitespace; comments may end up in
            // another node.
            let text = match token.kind() {
                SyntaxKind::Docstring | SyntaxKind::SqlComment => token
                    .text()
                    .split_whitespace()
                    .collect::<Vec<_>>()
                    .join(" "),
                _ => token.text().trim_end().to_owned(),
            };
            let parent = token
                .parent()
                .filter(|_| token.kind() != SyntaxKind::Comment)
                .map_or(SyntaxKind::Root, |node| node.kind());
            (parent, token.kind(), text)
        })
        .collect();

    tokens.sort();
    tokens
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_ends_in_broken_text_does_not_grow() {
        let text = "Sttp:( \nM=\n";
        assert_eq!(format_once(text, FileKind::Feature), text);
    }

    #[test]
    fn repeated_carriage_returns_are_formatted_at_once() {
        let text = "Step:R;R\n@a:a\r\r#x\r\r\n#y\reer:\n";
        let once = format(text, FileKind::Feature);
        assert_eq!(format(&once, FileKind::Feature), once);
    }
}
