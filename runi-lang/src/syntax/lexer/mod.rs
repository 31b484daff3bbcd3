//! Splits a text into tokens, line by line.
//!
//! The beginning of a line decides what it is: a keyword, a tag, a narration word, a docstring, a
//! table row, or anything else (a field of a contract, or the continuation of a body). Every byte
//! belongs to exactly one token.
//!
//! Inside brackets, line ends do not count. When a tag, a keyword or a field begins a line inside
//! an open bracket, the closing bracket is missing: the lexer returns to the first line end after
//! the opening bracket and reads each line by itself, so that a broken query never swallows the
//! next step. No line is read more than twice.

mod code;
mod words;

pub(super) use words::begins_field;

use super::FileKind;
use super::kind::SyntaxKind;
use super::problem::SyntaxProblem;
use super::text::{is_comment_line, without_comment};
use rowan::{TextRange, TextSize};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::syntax as codes;

/// Covers `len` bytes from `start`.
#[derive(Debug, Clone, Copy)]
pub(super) struct LexedToken {
    pub(super) kind: SyntaxKind,
    pub(super) start: u32,
    pub(super) len: u32,
    /// Whether a logical line begins here; never inside brackets.
    pub(super) line_start: bool,
}

/// The tokens cover the whole text without gaps.
pub(super) fn lex(text: &str, kind: FileKind) -> (Vec<LexedToken>, Vec<SyntaxProblem>) {
    let mut lexer = Lexer {
        text,
        kind,
        pos: 0,
        tokens: Vec::with_capacity(text.len() / 4 + 1),
        problems: Vec::new(),
        in_examples: false,
        strict_until: 0,
        reported_until: 0,
        line_range: 0..0,
        no_docstring_end: usize::MAX,
        no_comment_end: usize::MAX,
        open: Vec::new(),
        checkpoint: None,
    };
    if text.starts_with('\u{feff}') {
        lexer.push(SyntaxKind::Whitespace, '\u{feff}'.len_utf8(), false);
    }
    while lexer.pos < text.len() {
        lexer.line();
    }
    (lexer.tokens, lexer.problems)
}

/// The state at the first line end inside an open bracket. The lexer returns to it when the bracket
/// is never closed.
struct LexerCheckpoint {
    pos: usize,
    /// The number of tokens.
    tokens: usize,
    /// The number of problems.
    problems: usize,
}

struct Lexer<'a> {
    text: &'a str,
    kind: FileKind,
    pos: usize,
    tokens: Vec<LexedToken>,
    problems: Vec<SyntaxProblem>,
    in_examples: bool,
    /// Before this offset, a line end always ends its line, even inside brackets.
    strict_until: usize,
    /// An unclosed bracket before this offset is part of one that was reported.
    reported_until: usize,
    /// The last result of `line_end`, so that a long line is searched once.
    line_range: std::ops::Range<usize>,
    /// From this offset on there is no `"""`.
    no_docstring_end: usize,
    /// From this offset on there is no `*/`.
    no_comment_end: usize,
    /// Offsets of the open brackets.
    open: Vec<usize>,
    checkpoint: Option<LexerCheckpoint>,
}

impl<'a> Lexer<'a> {
    fn rest(&self) -> &'a str {
        self.text.get(self.pos..).unwrap_or_default()
    }

    fn byte(&self, ahead: usize) -> Option<u8> {
        self.text.as_bytes().get(self.pos + ahead).copied()
    }

    /// The offset at which the current line ends, before its line end characters.
    fn line_end(&mut self) -> usize {
        if self.line_range.contains(&self.pos) {
            return self.line_range.end;
        }
        let end = self
            .rest()
            .bytes()
            .position(|byte| matches!(byte, b'\n' | b'\r'))
            .map_or(self.text.len(), |at| self.pos + at);
        self.line_range = self.pos..end;
        end
    }

    /// The rest of the current line, without its line end characters.
    fn current_line(&mut self) -> &'a str {
        let end = self.line_end();
        self.text.get(self.pos..end).unwrap_or_default()
    }

    fn push(&mut self, kind: SyntaxKind, len: usize, line_start: bool) {
        if len > 0 {
            self.tokens.push(LexedToken {
                kind,
                start: offset(self.pos),
                len: offset(len),
                line_start,
            });
            self.pos += len;
        }
    }

    /// Takes the rest of the line as one token.
    fn rest_of_line(&mut self, kind: SyntaxKind, line_start: bool) {
        let len = self.current_line().len();
        self.push(kind, len, line_start);
    }

    fn problem(
        &mut self,
        build: impl FnOnce(DiagnosticSpan) -> Diagnostic,
        start: usize,
        len: usize,
    ) {
        let range = TextRange::at(TextSize::new(offset(start)), TextSize::new(offset(len)));
        self.problems
            .push(SyntaxProblem::new(build(DiagnosticSpan::range("", range))));
    }

    fn blanks(&mut self) {
        let len = self
            .rest()
            .find(|c: char| !is_blank(c))
            .unwrap_or(self.text.len() - self.pos);
        self.push(SyntaxKind::Whitespace, len, false);
    }

    /// Takes a line end, if there is one.
    fn newline(&mut self) -> bool {
        let len = match (self.byte(0), self.byte(1)) {
            (Some(b'\r'), Some(b'\n')) => 2,
            (Some(b'\n' | b'\r'), _) => 1,
            _ => return false,
        };
        self.push(SyntaxKind::Newline, len, false);
        true
    }

    /// Reads one logical line with its line end.
    fn line(&mut self) {
        self.blanks();
        if self.newline() {
            return;
        }

        if is_comment_line(self.rest()) {
            self.rest_of_line(SyntaxKind::Comment, false);
            self.newline();
            return;
        }

        if self.rest().starts_with("\"\"\"") {
            self.docstring();
            self.code(false);
            return;
        }

        if let Some((kind, len)) = self.keyword() {
            self.push(kind, len, true);
            self.header(kind);
            return;
        }

        if let Some(len) = words::narration(self.rest()) {
            self.push(SyntaxKind::NarrationKw, len, true);
            self.prose(true);
            return;
        }

        if self.in_examples {
            if self.byte(0) == Some(b'|') {
                self.table_row();
                return;
            }
            let line = without_comment(self.current_line());
            if words::is_become(line) {
                if line != "become" {
                    self.problem(codes::misspelled_become, self.pos, line.len());
                }
                self.push(SyntaxKind::BecomeKw, line.len(), true);
                self.code(false);
                return;
            }
        }

        if words::tag(self.rest()).is_some() {
            self.in_examples = false;
        }
        self.code(true);
    }

    /// The kind and length of the keyword that begins this line. Reports a misspelled keyword, and
    /// one without its colon.
    fn keyword(&mut self) -> Option<(SyntaxKind, usize)> {
        let rest = self.rest();
        if let Some(found) = words::keyword(rest) {
            return Some(found);
        }
        if let Some((kind, len, keyword)) = words::misspelled_keyword(rest, self.kind) {
            self.problem(
                |span| codes::misspelled_keyword(span, keyword),
                self.pos,
                len,
            );
            return Some((kind, len));
        }
        let (kind, len, keyword) = words::keyword_without_colon(rest, self.kind)?;
        self.problem(
            |span| codes::keyword_without_colon(span, keyword),
            self.pos,
            len,
        );
        Some((kind, len))
    }

    fn docstring(&mut self) {
        let start = self.pos;
        let body = self.text.get(start + 3..).unwrap_or_default();
        let close = if start >= self.no_docstring_end {
            None
        } else {
            body.find("\"\"\"")
        };
        if let Some(close) = close {
            self.push(SyntaxKind::Docstring, close + 6, true);
            return;
        }
        self.no_docstring_end = start.min(self.no_docstring_end);
        self.problem(codes::unclosed_docstring, start, 3);
        self.rest_of_line(SyntaxKind::Docstring, true);
    }

    /// Reads the rest of a keyword's line.
    fn header(&mut self, kind: SyntaxKind) {
        self.in_examples = kind == SyntaxKind::ExamplesKw;
        match kind {
            SyntaxKind::FeatureKw | SyntaxKind::ScenarioKw => self.prose(false),
            SyntaxKind::ExamplesKw => {
                self.blanks();
                let line = self.current_line();
                let title = words::arguments_of_examples(line)
                    .map_or(line, |at| line.get(..at).unwrap_or_default());
                let len = title.trim_end_matches(is_blank).len();
                self.push(SyntaxKind::Prose, len, false);
                self.code(false);
            }
            _ => self.code(false),
        }
    }

    /// Reads the rest of the line as prose. Code spans become tokens of their own if
    /// `has_code_spans` is true.
    fn prose(&mut self, has_code_spans: bool) {
        self.blanks();
        let line = self.current_line();
        let end = self.pos + line.trim_end_matches(is_blank).len();
        while self.pos < end {
            let rest = self.text.get(self.pos..end).unwrap_or_default();
            match words::code_span(rest).filter(|_| has_code_spans) {
                Some((at, len)) => {
                    self.push(SyntaxKind::Prose, at, false);
                    self.push(SyntaxKind::CodeSpan, len, false);
                }
                None => self.push(SyntaxKind::Prose, end - self.pos, false),
            }
        }
        self.blanks();
        self.newline();
    }

    fn table_row(&mut self) {
        let mut first = true;
        loop {
            self.blanks();
            if self.newline() || self.pos >= self.text.len() {
                return;
            }
            if self.byte(0) == Some(b'|') {
                self.push(SyntaxKind::Pipe, 1, first);
                first = false;
                continue;
            }
            let len = words::cell_len(self.current_line());
            self.push(SyntaxKind::Cell, len, false);
        }
    }
}

/// Whitespace inside a line; includes the byte order mark.
pub(super) fn is_blank(c: char) -> bool {
    !matches!(c, '\n' | '\r') && (c.is_whitespace() || c == '\u{feff}')
}

fn offset(at: usize) -> u32 {
    u32::try_from(at).unwrap_or(u32::MAX)
}
