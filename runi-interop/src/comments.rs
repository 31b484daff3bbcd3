//! Carries the comments of a contract over to a new version of its text.

use runi_lang::syntax::{SyntaxKind, SyntaxNode};
use std::collections::BTreeMap;
use std::ops::Range;

/// A line of a contract: its code with normalized white space, and its leading and trailing
/// comments.
#[derive(Debug, Default)]
struct CommentedLine {
    code: String,
    above: Vec<String>,
    trailing: String,
}

/// The text from the first to the last line of a contract, without comments above and below it.
fn extent(text: &str, item: &SyntaxNode) -> Option<Range<usize>> {
    let tokens = item
        .descendants_with_tokens()
        .filter_map(|element| element.into_token());
    let mut code = tokens
        .filter(|token| token.kind() != SyntaxKind::Comment && !token.text().trim().is_empty());
    let first = code.next()?;
    let last = code.last().unwrap_or_else(|| first.clone());
    let end = usize::from(last.text_range().end());
    Some(
        usize::from(first.text_range().start())
            ..text
                .get(end..)?
                .find('\n')
                .map_or(text.len(), |at| end + at),
    )
}

/// The lines of a contract with their comments.
fn lines(text: &str, item: &SyntaxNode) -> Option<Vec<CommentedLine>> {
    let range = extent(text, item)?;
    let comments: BTreeMap<usize, usize> = item
        .descendants_with_tokens()
        .filter(|element| element.kind() == SyntaxKind::Comment)
        .map(|element| {
            (
                usize::from(element.text_range().start()),
                usize::from(element.text_range().end()),
            )
        })
        .collect();

    let (mut lines, mut above, mut start) = (Vec::new(), Vec::new(), range.start);
    for line in text.get(range)?.split('\n') {
        let end = start + line.len();
        let comment = comments
            .range(start..end)
            .next()
            .and_then(|(at, to)| Some((*at, text.get(*at..*to)?.trim_end())));
        let code = text
            .get(start..comment.map_or(end, |(at, _)| at))?
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        let comment = comment
            .map(|(_, comment)| comment.to_owned())
            .unwrap_or_default();

        match (code.is_empty(), comment.is_empty()) {
            (true, true) => {}
            (true, false) => above.push(comment),
            (false, _) => lines.push(CommentedLine {
                code,
                above: std::mem::take(&mut above),
                trailing: comment,
            }),
        }
        start = end + 1;
    }

    Some(lines)
}

/// Replaces a contract in `text` with `new`, preserving comments. Each comment stays with its line,
/// or with the same tag if only the arguments changed. Only the trailing comment of a removed line
/// is dropped.
pub(crate) fn replace(text: &str, item: &SyntaxNode, new: &str) -> Option<String> {
    let mut old = lines(text, item)?;
    let word = |code: &str| code.split([' ', '(']).next().unwrap_or_default().to_owned();
    let new: Vec<&str> = new.trim_end().split('\n').collect();
    let codes: Vec<String> = new
        .iter()
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect();

    // Map each old line to its new line.
    let same = |line: &CommentedLine| codes.iter().position(|code| *code == line.code);
    let similar = |line: &CommentedLine| {
        codes
            .iter()
            .position(|code| !code.is_empty() && word(code) == word(&line.code))
    };
    let targets: Vec<Option<usize>> = old
        .iter()
        .map(|line| same(line).or_else(|| similar(line)))
        .collect();

    let mut above: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    let mut trailing: BTreeMap<usize, String> = BTreeMap::new();
    for (at, line) in old.iter_mut().enumerate() {
        // A comment above a removed line moves to the next remaining line.
        let next = targets
            .iter()
            .skip(at)
            .flatten()
            .next()
            .copied()
            .unwrap_or(new.len());
        above.entry(next).or_default().append(&mut line.above);
        match targets
            .get(at)
            .copied()
            .flatten()
            .filter(|_| !line.trailing.is_empty())
        {
            Some(target) if trailing.contains_key(&target) => above
                .entry(target)
                .or_default()
                .push(std::mem::take(&mut line.trailing)),
            Some(target) => drop(trailing.insert(target, std::mem::take(&mut line.trailing))),
            None => {}
        }
    }

    let mut out = Vec::new();
    for (at, line) in new.iter().copied().chain([""]).enumerate() {
        out.extend(
            above
                .remove(&at)
                .unwrap_or_default()
                .into_iter()
                .map(|comment| format!("  {comment}")),
        );
        if at < new.len() {
            out.push(
                trailing
                    .remove(&at)
                    .map_or_else(|| line.to_owned(), |comment| format!("{line}  {comment}")),
            );
        }
    }

    let range = extent(text, item)?;
    Some(format!(
        "{}{}{}",
        text.get(..range.start)?,
        out.join("\n"),
        text.get(range.end..)?
    ))
}
