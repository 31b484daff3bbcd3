//! Builds a green tree from tokens. An item ends where the next keyword begins, so that a broken
//! item never hides the next one.

mod builder;
mod examples;
mod items;
mod steps;
mod tags;
mod types;

use super::kind::SyntaxKind;
use super::lexer::{LexedToken, lex};
use super::problem::SyntaxProblem;
use super::{FileKind, ParsedTree};
use builder::TreeBuilder;
use rowan::{TextRange, TextSize};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::syntax as codes;
use std::cell::Cell;

/// At most this many problems are reported per file; the rest are counted.
pub const MAX_PROBLEMS: usize = 50;

/// The maximum nesting depth of types.
const MAX_DEPTH: usize = 128;

thread_local! {
    /// Most tokens of a file appear again in the next one, and then need no allocation.
    static BUILDER: Cell<Option<TreeBuilder>> = const { Cell::new(None) };
}

/// Parses a text. Never fails: unexpected text goes into `Error` nodes and is reported as a
/// problem.
///
/// Only the first 4 GiB are parsed, because offsets have 32 bits.
#[must_use]
pub fn parse(text: &str, kind: FileKind) -> ParsedTree {
    let mut builder = BUILDER.take().unwrap_or_default();
    let tree = parse_with(&mut builder, text, kind);
    BUILDER.set(Some(builder));
    tree
}

fn parse_with(builder: &mut TreeBuilder, text: &str, kind: FileKind) -> ParsedTree {
    let text = text
        .get(..text.floor_char_boundary(u32::MAX as usize - 1))
        .unwrap_or_default();
    let (tokens, mut problems) = lex(text, kind);
    let unreported = problems.len().saturating_sub(MAX_PROBLEMS);
    problems.truncate(MAX_PROBLEMS);

    let mut parser = Parser {
        text,
        kind,
        tokens,
        pos: 0,
        builder,
        problems,
        unreported,
        depth: 0,
        after_unexpected: None,
        item_below: (0, None),
    };
    parser.root();

    let Parser {
        builder,
        mut problems,
        unreported,
        ..
    } = parser;
    problems.sort_by_key(|problem| (problem.range().start(), problem.range().end()));
    if unreported > 0 {
        problems.push(SyntaxProblem::new(codes::too_many_problems(
            DiagnosticSpan::file(""),
            unreported,
        )));
    }

    ParsedTree {
        green: builder.finish_root(),
        problems,
    }
}

struct Parser<'a> {
    text: &'a str,
    kind: FileKind,
    tokens: Vec<LexedToken>,
    pos: usize,
    builder: &'a mut TreeBuilder,
    problems: Vec<SyntaxProblem>,
    /// Problems beyond [`MAX_PROBLEMS`].
    unreported: usize,
    /// The number of types that enclose the current one.
    depth: usize,
    /// The token after the last run of unexpected lines, so that each run is reported once.
    after_unexpected: Option<usize>,
    /// The cached result of [`Parser::item_below`], valid up to this token.
    item_below: (usize, Option<SyntaxKind>),
}

impl<'a> Parser<'a> {
    /// Begins a node at the next token that is not trivia.
    fn start(&mut self, kind: SyntaxKind) {
        self.trivia();
        self.builder.start_node(kind);
    }

    fn finish(&mut self) {
        self.builder.finish_node();
    }

    fn token_text(&self, token: LexedToken) -> &'a str {
        let start = token.start as usize;
        self.text
            .get(start..start + token.len as usize)
            .unwrap_or_default()
    }

    /// Takes the next token, even if it is trivia.
    fn bump(&mut self) {
        if let Some(token) = self.tokens.get(self.pos).copied() {
            let text = self.token_text(token);
            self.builder.token(token.kind, text);
            self.pos += 1;
        }
    }

    fn trivia(&mut self) {
        while self
            .tokens
            .get(self.pos)
            .is_some_and(|token| token.kind.is_trivia())
        {
            self.bump();
        }
    }

    /// Takes trivia and the token after it.
    fn take(&mut self) {
        self.trivia();
        self.bump();
    }

    /// The index of the next token that is not trivia.
    fn next_index(&self) -> usize {
        let mut index = self.pos;
        while self
            .tokens
            .get(index)
            .is_some_and(|token| token.kind.is_trivia())
        {
            index += 1;
        }
        index
    }

    /// The next token that is not trivia.
    fn next(&self) -> Option<LexedToken> {
        self.tokens.get(self.next_index()).copied()
    }

    fn at(&self, kind: SyntaxKind) -> bool {
        self.next().is_some_and(|token| token.kind == kind)
    }

    /// The next token that is not trivia, if it is on the current logical line.
    fn next_here(&self) -> Option<LexedToken> {
        self.next().filter(|token| !token.line_start)
    }

    fn here(&self, kind: SyntaxKind) -> bool {
        self.next_here().is_some_and(|token| token.kind == kind)
    }

    /// The token after the next one, without trivia, if it is on the current logical line.
    fn second_here(&self) -> Option<LexedToken> {
        let after = self.tokens.get(self.next_index() + 1..).unwrap_or_default();
        after
            .iter()
            .find(|token| !token.kind.is_trivia())
            .copied()
            .filter(|token| !token.line_start)
    }

    fn is_second_here(&self, kind: SyntaxKind) -> bool {
        self.second_here().is_some_and(|token| token.kind == kind)
    }

    /// Whether this kind follows the next token, with at most one space before it.
    fn is_followed_by(&self, kind: SyntaxKind) -> bool {
        let after = self.tokens.get(self.next_index() + 1..).unwrap_or_default();
        after
            .iter()
            .take(2)
            .find(|token| !token.kind.is_trivia())
            .is_some_and(|token| token.kind == kind)
    }

    /// The last token before the current position that is not trivia.
    fn previous(&self) -> Option<LexedToken> {
        self.tokens
            .get(..self.pos)
            .unwrap_or_default()
            .iter()
            .rev()
            .find(|token| !token.kind.is_trivia())
            .copied()
    }

    /// Whether the current logical line continues with text that is not an item, tag or table.
    fn has_text_here(&self) -> bool {
        self.next_here()
            .is_some_and(|token| !Self::ends_body(Some(token)))
    }

    /// Whether a body ends before this token.
    fn ends_body(token: Option<LexedToken>) -> bool {
        token.is_none_or(|token| {
            token.kind.is_keyword()
                || matches!(
                    token.kind,
                    SyntaxKind::TagName
                        | SyntaxKind::NarrationKw
                        | SyntaxKind::Docstring
                        | SyntaxKind::Pipe
                        | SyntaxKind::BecomeKw
                )
        })
    }

    fn problem(&mut self, build: impl FnOnce(DiagnosticSpan) -> Diagnostic, range: TextRange) {
        if self.problems.len() >= MAX_PROBLEMS {
            self.unreported += 1;
            return;
        }
        self.problems
            .push(SyntaxProblem::new(build(DiagnosticSpan::range("", range))));
    }

    /// The range of a token; for `None`, the end of the text.
    fn range_of(&self, token: Option<LexedToken>) -> TextRange {
        match token {
            Some(token) => TextRange::at(TextSize::new(token.start), TextSize::new(token.len)),
            None => TextRange::empty(TextSize::new(
                u32::try_from(self.text.len()).unwrap_or(u32::MAX),
            )),
        }
    }

    /// An empty range after the last token that is not trivia: the location where something is
    /// missing.
    fn gap(&self) -> TextRange {
        TextRange::empty(self.previous().map_or(TextSize::new(0), |token| {
            TextSize::new(token.start + token.len)
        }))
    }

    /// Reports that something is missing here.
    fn missing(&mut self, what: &str, help: &str) {
        self.problem(|span| codes::expected(span, what, help), self.gap());
    }

    /// Like [`Parser::unexpected`], but reports consecutive lines once.
    fn unexpected_run(&mut self, what: &str, help: &str) {
        let (reported, unreported) = (self.problems.len(), self.unreported);
        let is_same_run = self.after_unexpected == Some(self.next_index());
        self.unexpected(what, help);
        if is_same_run {
            self.problems.truncate(reported);
            self.unreported = unreported;
        }
        self.after_unexpected = Some(self.next_index());
    }

    /// Puts the rest of the logical line into an error node and reports it.
    fn unexpected(&mut self, what: &str, help: &str) {
        let mut range = self.range_of(self.next());
        self.start(SyntaxKind::Error);
        loop {
            range = range.cover(self.range_of(self.next()));
            self.take();
            if Self::ends_body(self.next_here()) {
                break;
            }
        }
        self.finish();
        self.problem(|span| codes::unexpected_text(span, what, help), range);
    }

    /// Puts the next token into a node of its own.
    fn wrap(&mut self, kind: SyntaxKind) {
        self.start(kind);
        self.bump();
        self.finish();
    }

    /// The next token; with `one_line`, only if it is on the current logical line.
    fn next_within(&self, one_line: bool) -> Option<LexedToken> {
        if one_line {
            self.next_here()
        } else {
            self.next()
        }
    }

    /// Takes the body that begins here. With `one_line`, the body ends with the logical line.
    fn body(&mut self, one_line: bool) {
        self.start(SyntaxKind::Body);
        loop {
            self.take();
            let next = self.next_within(one_line);
            if let Some(tag) = next.filter(|token| self.is_tag_in_sql(*token)) {
                let text = self.token_text(tag);
                self.problem(|span| codes::not_in_sql(span, text), self.range_of(next));
                continue;
            }
            if Self::ends_body(next) || self.tag_without_at().is_some() {
                break;
            }
        }
        self.finish();
    }

    /// A tag without its `@` at the beginning of a line: `step(…)`, `do …`. No SQL line begins like
    /// this.
    fn tag_without_at(&self) -> Option<&'a str> {
        let token = self
            .next()
            .filter(|token| token.line_start && token.kind == SyntaxKind::Ident)?;
        let word = self.token_text(token);
        let after = self
            .tokens
            .get(self.next_index() + 1)
            .map(|token| token.kind);
        let has_arguments = matches!(
            word,
            "source" | "step" | "sink" | "quality" | "alert" | "golden" | "synthetic"
        ) && after == Some(SyntaxKind::LParen);
        (has_arguments || word == "do").then_some(word)
    }

    /// Whether a tag name appears where SQL needs a value: within a line, after an operator, a
    /// comma or an opening parenthesis.
    fn is_tag_in_sql(&self, token: LexedToken) -> bool {
        use SyntaxKind::{Comma, Eq, Greater, LParen, Less, Punct};
        token.kind == SyntaxKind::TagName
            && !token.line_start
            && self.previous().is_some_and(|before| {
                matches!(before.kind, Comma | Eq | Less | Greater | LParen | Punct)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_share_equal_tokens() {
        let first_token = |text: &str| {
            let tree = parse(text, FileKind::Contract);
            tree.syntax().first_token().unwrap()
        };

        let (first, second) = (first_token("name"), first_token("name\n"));
        assert!(std::ptr::eq(first.green(), second.green()));
    }
}
