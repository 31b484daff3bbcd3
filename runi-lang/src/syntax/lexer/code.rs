//! Tokens of tags, signatures, fields and SQL.

use super::{Lexer, LexerCheckpoint, is_blank, words};
use crate::syntax::FileKind;
use crate::syntax::kind::SyntaxKind;
use crate::syntax::problem::SyntaxProblem;
use crate::syntax::text::begins_comment;
use runi_model::diagnostics::syntax as codes;

impl Lexer<'_> {
    /// Reads tokens up to and including the end of the logical line.
    pub(super) fn code(&mut self, mut line_start: bool) {
        self.open.clear();
        self.checkpoint = None;

        loop {
            self.blanks();
            if self.pos >= self.text.len() {
                if self.give_up_brackets() {
                    continue;
                }
                return;
            }

            if matches!(self.byte(0), Some(b'\n' | b'\r')) {
                if self.open.is_empty() || self.pos < self.strict_until {
                    self.newline();
                    return;
                }
                if self.checkpoint.is_none() {
                    self.checkpoint = Some(LexerCheckpoint {
                        pos: self.pos,
                        tokens: self.tokens.len(),
                        problems: self.problems.len(),
                    });
                }

                self.newline();
                self.blanks();
                let begins_field =
                    || self.kind == FileKind::Contract && words::begins_field(self.rest());
                let begins_item = words::tag(self.rest()).is_some()
                    || words::keyword(self.rest()).is_some()
                    || begins_field();
                if begins_item && !self.give_up_brackets() {
                    return;
                }
                continue;
            }

            self.code_token(line_start);
            line_start = false;
        }
    }

    /// Reports the outermost open bracket and returns to the first line end after it; from there,
    /// every line end counts. False when there is no such line end.
    fn give_up_brackets(&mut self) -> bool {
        let Some(bracket) = self.open.first().copied() else {
            return false;
        };

        let checkpoint = self.checkpoint.take();
        if let Some(checkpoint) = &checkpoint {
            self.strict_until = self.pos;
            self.pos = checkpoint.pos;
            self.tokens.truncate(checkpoint.tokens);
            self.problems.truncate(checkpoint.problems);
        }
        self.open.clear();

        // An unclosed quote may contain the closing bracket.
        let is_quote_after = |problem: &SyntaxProblem| {
            problem.code() == codes::UNCLOSED_QUOTE.id
                && usize::from(problem.range().start()) > bracket
        };
        if bracket >= self.reported_until && !self.problems.iter().any(is_quote_after) {
            let found = self.text.as_bytes().get(bracket).copied().unwrap_or(b'(');
            self.problem(
                |span| codes::unclosed_bracket(span, char::from(found)),
                bracket,
                1,
            );
        }

        self.reported_until = self.strict_until;
        checkpoint.is_some()
    }

    fn code_token(&mut self, line_start: bool) {
        let rest = self.rest();
        let Some(first) = rest.chars().next() else {
            return;
        };

        match first {
            '#' if self.is_after_blank() && begins_comment(rest) => {
                self.rest_of_line(SyntaxKind::Comment, line_start);
            }
            '-' if rest.starts_with("--") => self.rest_of_line(SyntaxKind::SqlComment, line_start),
            '/' if rest.starts_with("/*") => self.block_comment(line_start),
            '"' => self.quoted(b'"', SyntaxKind::DoubleQuoted, line_start),
            '\'' => self.quoted(b'\'', SyntaxKind::SingleQuoted, line_start),
            '(' | '[' | '{' => {
                self.open.push(self.pos);
                self.push(
                    if first == '(' {
                        SyntaxKind::LParen
                    } else {
                        SyntaxKind::LBracket
                    },
                    1,
                    line_start,
                );
            }
            ')' | ']' | '}' => {
                self.open.pop();
                if self.open.is_empty() {
                    self.checkpoint = None;
                }
                self.push(
                    if first == ')' {
                        SyntaxKind::RParen
                    } else {
                        SyntaxKind::RBracket
                    },
                    1,
                    line_start,
                );
            }
            ',' => self.push(SyntaxKind::Comma, 1, line_start),
            ':' => self.push(SyntaxKind::Colon, 1, line_start),
            '=' => self.push(SyntaxKind::Eq, 1, line_start),
            '<' => self.push(SyntaxKind::Less, 1, line_start),
            '>' => self.push(SyntaxKind::Greater, 1, line_start),
            '@' if words::tag(rest).is_some() => self.push(
                SyntaxKind::TagName,
                words::tag(rest).unwrap_or(1),
                line_start,
            ),
            '$' if rest.chars().nth(1).is_some_and(words::begins_word) => {
                self.push(
                    SyntaxKind::Param,
                    1 + words::word_len(rest.get(1..).unwrap_or_default()),
                    line_start,
                );
            }
            '0'..='9' => self.push(SyntaxKind::Number, number_len(rest), line_start),
            _ if words::begins_word(first) => {
                self.push(SyntaxKind::Ident, words::word_len(rest), line_start)
            }
            _ => self.push(SyntaxKind::Punct, first.len_utf8(), line_start),
        }
    }

    /// Whether whitespace or a line end precedes the current position.
    fn is_after_blank(&self) -> bool {
        self.text
            .get(..self.pos)
            .and_then(|before| before.chars().next_back())
            .is_none_or(|c| matches!(c, '\n' | '\r') || is_blank(c))
    }

    fn quoted(&mut self, quote: u8, kind: SyntaxKind, line_start: bool) {
        let start = self.pos;
        let inner = self.text.get(start + 1..).unwrap_or_default();
        let len = match words::quote_end(inner, quote) {
            Some(end) => end + 2,
            None => {
                let len = self.current_line().trim_end_matches(is_blank).len();
                self.problem(
                    |span| codes::unclosed_quote(span, char::from(quote)),
                    start,
                    len,
                );
                len
            }
        };
        self.push(kind, len, line_start);
    }

    fn block_comment(&mut self, line_start: bool) {
        let start = self.pos;
        let inner = self.text.get(start + 2..).unwrap_or_default();
        let close = if start >= self.no_comment_end {
            None
        } else {
            inner.find("*/")
        };
        if let Some(close) = close {
            self.push(SyntaxKind::SqlComment, close + "/**/".len(), line_start);
            return;
        }
        self.no_comment_end = start.min(self.no_comment_end);
        self.problem(codes::unclosed_comment, start, 2);
        self.rest_of_line(SyntaxKind::SqlComment, line_start);
    }
}

/// The length of a number with its suffix: `10`, `0.5`, `1.2.0`, `15m`, `1e6`.
fn number_len(rest: &str) -> usize {
    let bytes = rest.as_bytes();
    let mut len = 0;
    while let Some(byte) = bytes.get(len) {
        let is_point = *byte == b'.' && bytes.get(len + 1).is_some_and(u8::is_ascii_digit);
        if !(byte.is_ascii_alphanumeric() || *byte == b'_' || is_point) {
            break;
        }
        len += 1;
    }
    len
}
