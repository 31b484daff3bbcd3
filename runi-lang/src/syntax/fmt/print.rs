//! Prints single entries. `None` means that the entry must stay unchanged.

use crate::syntax::{SyntaxKind, SyntaxNode, SyntaxToken};
use rowan::NodeOrToken;

/// Prints a node on one line. `None` when it contains a line end or a comment, or when a character
/// would be lost.
pub(super) fn one_line(node: &SyntaxNode) -> Option<String> {
    let mut out = String::new();
    for token in tokens(node)? {
        let parent = token
            .parent()
            .map_or(SyntaxKind::Error, |parent| parent.kind());
        let is_value = matches!(parent, SyntaxKind::Value | SyntaxKind::Default);
        let space = match token.kind() {
            SyntaxKind::Comma | SyntaxKind::RParen | SyntaxKind::Colon | SyntaxKind::Greater
                if !is_value =>
            {
                false
            }
            SyntaxKind::LParen | SyntaxKind::Less if !is_value => false,
            SyntaxKind::Eq if parent == SyntaxKind::Arg => false,
            SyntaxKind::Eq if !is_value => true,
            SyntaxKind::Punct | SyntaxKind::Number if parent == SyntaxKind::VersionSuffix => false,
            _ if is_after_equals(&token) => false,
            // Inside a value, only existing spaces are kept.
            _ if is_value => has_space_before(&token) || token.prev_sibling_or_token().is_none(),
            _ => true,
        };

        if space && !out.is_empty() && !out.ends_with(['(', '<', '[', ' ']) {
            out.push(' ');
        }
        out.push_str(token.text());
    }

    is_same_text(&out, &node.text().to_string()).then_some(out)
}

/// Whether a tag contains SQL, whose whitespace must not change.
pub(super) fn has_body(tag: &SyntaxNode) -> bool {
    tag.descendants()
        .any(|node| node.kind() == SyntaxKind::Body)
}

/// Whether two strings differ only in whitespace.
pub(super) fn is_same_text(a: &str, b: &str) -> bool {
    let solid = |text: &str| {
        text.chars()
            .filter(|c| !c.is_whitespace())
            .collect::<String>()
    };
    solid(a) == solid(b)
}

fn tokens(node: &SyntaxNode) -> Option<Vec<SyntaxToken>> {
    let mut all = Vec::new();
    for token in node
        .descendants_with_tokens()
        .filter_map(NodeOrToken::into_token)
    {
        match token.kind() {
            SyntaxKind::Newline | SyntaxKind::Comment | SyntaxKind::SqlComment => return None,
            SyntaxKind::Whitespace => {}
            _ => all.push(token),
        }
    }
    Some(all)
}

fn has_space_before(token: &SyntaxToken) -> bool {
    token
        .prev_token()
        .is_some_and(|token| token.kind() == SyntaxKind::Whitespace)
}

/// Whether this is the first token after the `=` of an argument.
fn is_after_equals(token: &SyntaxToken) -> bool {
    let before = std::iter::successors(token.prev_token(), SyntaxToken::prev_token)
        .find(|token| !token.kind().is_trivia());
    before.is_some_and(|token| {
        token.kind() == SyntaxKind::Eq
            && token
                .parent()
                .is_some_and(|parent| parent.kind() == SyntaxKind::Arg)
    })
}

/// The parts of a field's line: name, type, tags, description.
pub(super) fn field(node: &SyntaxNode) -> Option<[String; 4]> {
    let mut parts: [String; 4] = Default::default();
    let [name, ty, tags, description] = &mut parts;
    for child in node.children() {
        let text = one_line(&child)?;
        match child.kind() {
            SyntaxKind::Name => *name = text,
            SyntaxKind::PathSegment => name.push_str(&child.text().to_string()),
            SyntaxKind::Type => *ty = text,
            SyntaxKind::Tag if description.is_empty() => {
                if !tags.is_empty() {
                    tags.push(' ');
                }
                tags.push_str(&text);
            }
            SyntaxKind::Description if description.is_empty() => *description = text,
            _ => return None,
        }
    }
    is_same_text(&parts.concat(), &node.text().to_string()).then_some(parts)
}

/// The cells of a table's row. `None` when there is text after the last pipe.
fn cells(row: &SyntaxNode) -> Option<Vec<String>> {
    let mut cells = Vec::new();
    let mut cell = None;
    let mut pipes = 0;
    for token in row
        .children_with_tokens()
        .filter_map(NodeOrToken::into_token)
    {
        match token.kind() {
            SyntaxKind::Pipe => {
                if pipes > 0 {
                    cells.push(cell.take().unwrap_or_default());
                }
                pipes += 1;
            }
            SyntaxKind::Cell => cell = Some(token.text().to_owned()),
            _ => {}
        }
    }
    cell.is_none().then_some(cells)
}

/// The rows of a table with aligned columns.
pub(super) fn table(node: &SyntaxNode) -> Option<Vec<String>> {
    // A table with a comment between its rows stays unchanged.
    if node
        .descendants_with_tokens()
        .any(|part| part.kind() == SyntaxKind::Comment)
    {
        return None;
    }

    let rows: Vec<Vec<String>> = node
        .children()
        .map(|row| cells(&row))
        .collect::<Option<_>>()?;

    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        rows.iter()
            .filter_map(|row| row.get(column))
            .map(|cell| cell.chars().count())
            .max()
            .unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();

    let print = |row: &Vec<String>| {
        let cells = row
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!(" {cell:<width$} |"));
        format!("|{}", cells.collect::<String>())
    };
    Some(rows.iter().map(print).collect())
}

/// A line of narration, or the line above a table.
pub(super) fn narration(node: &SyntaxNode) -> Option<String> {
    let text = node.text().to_string();
    let word = node.first_token()?.text().to_owned();
    let rest = text.get(word.len()..)?.trim();
    Some(if rest.is_empty() {
        word
    } else {
        format!("{word} {rest}")
    })
}
