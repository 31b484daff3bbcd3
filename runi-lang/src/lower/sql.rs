//! Extracts SQL from the tree.

use super::args::TagNode;
use super::context::tokens;
use super::cursor::NodeCursor;
use crate::ast::{SpannedSql, TitledSql};
use crate::syntax::{SyntaxKind, SyntaxNode, SyntaxToken};
use rowan::{TextRange, TextSize};

/// The tokens of a body without trivia and SQL comments, and its text as [`sql`] returns it.
pub(super) struct BodyText {
    pub(super) tokens: Vec<SyntaxToken>,
    text: String,
    pub(super) range: TextRange,
}

impl BodyText {
    pub(super) fn new(body: &SyntaxNode) -> Self {
        let SpannedSql { text, range } = sql(body);
        let tokens = tokens(body).filter(|token| token.kind() != SyntaxKind::SqlComment);
        Self {
            tokens: tokens.collect(),
            text,
            range,
        }
    }

    pub(super) fn whole(&self) -> SpannedSql {
        SpannedSql {
            text: self.text.clone(),
            range: self.range,
        }
    }

    /// The SQL of some consecutive tokens. `None` when there are none.
    pub(super) fn part(&self, tokens: &[SyntaxToken]) -> Option<SpannedSql> {
        let range = token_range(tokens)?;
        let local = range - self.range.start();
        let text = self
            .text
            .get(usize::from(local.start())..usize::from(local.end()))
            .unwrap_or_default();
        Some(SpannedSql {
            text: text.to_owned(),
            range,
        })
    }
}

/// From the start of the first token to the end of the last.
pub(super) fn token_range(tokens: &[SyntaxToken]) -> Option<TextRange> {
    Some(
        tokens
            .first()?
            .text_range()
            .cover(tokens.last()?.text_range()),
    )
}

/// The text of a body. Spaces replace each `#` comment, so that offsets stay valid.
pub(super) fn sql(body: &SyntaxNode) -> SpannedSql {
    let (green, range) = (body.green(), body.text_range());
    let mut text = String::with_capacity(usize::from(range.len()));
    for token in NodeCursor::new(&green, range.start()).tokens() {
        if token.kind == SyntaxKind::Comment {
            text.extend(std::iter::repeat_n(' ', token.text.len()));
        } else {
            text.push_str(token.text);
        }
    }
    SpannedSql { text, range }
}

/// The SQL of a body on one line, without comments. Contracts use it, because their meaning does
/// not depend on layout.
pub(super) fn one_line(body: &SyntaxNode) -> String {
    let green = body.green();
    let mut text = String::with_capacity(usize::from(green.text_len()));
    let mut gap = false;
    for token in NodeCursor::new(&green, body.text_range().start()).tokens() {
        if token.kind.is_trivia() || token.kind == SyntaxKind::SqlComment {
            gap = true;
            continue;
        }

        if gap && !text.is_empty() {
            text.push(' ');
        }
        gap = false;
        text.push_str(token.text);
    }
    text
}

/// The trimmed text between the quotes or backticks of a token.
pub(super) fn inside_quotes(token: &SyntaxToken) -> SpannedSql {
    let text = token.text();
    let inner = text
        .get(1..text.len().saturating_sub(1))
        .unwrap_or_default();
    let trimmed = inner.trim();
    let blanks = TextSize::of(inner) - TextSize::of(inner.trim_start());
    let start = token.text_range().start() + TextSize::new(1) + blanks;
    SpannedSql {
        text: trimmed.to_owned(),
        range: TextRange::at(start, TextSize::of(trimmed)),
    }
}

/// Reads `"title": expression`. The parser has reported a missing or broken expression.
pub(super) fn titled_sql(tag: &TagNode) -> Option<TitledSql> {
    let body = tag.body().filter(|_| !tag.is_body_broken())?;
    Some(TitledSql {
        title: tag.title(),
        sql: sql(&body),
    })
}
