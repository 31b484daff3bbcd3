//! Tokenizes SQL, with byte ranges and nesting.
//!
//! A mutant is a textual edit, so that it can be shown in its source context. The sqlparser AST has
//! no spans for operators and keywords, so this module works on tokens.

use sqlparser::dialect::GenericDialect;
use sqlparser::tokenizer::{Location, Token, Tokenizer};
use std::ops::Range;

/// Indices of consecutive tokens.
pub(super) type TokenRange = Range<usize>;

/// The key of the `and` that belongs to a `between`.
pub(super) const BETWEEN_AND: &str = "between and";

/// The tokens that end an expression.
#[rustfmt::skip]
const CLAUSES: &[&str] = &[
    ",", ";", "as", "asc", "by", "desc", "else", "except", "fetch", "group", "having", "intersect",
    "join", "limit", "nulls", "offset", "on", "order", "qualify", "select", "then", "union",
    "using", "when", "where", "window",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MutationTokenKind {
    /// A name, a keyword or a parameter.
    Word,
    Number,
    Text,
    Symbol,
}

struct MutationToken {
    bytes: Range<usize>,
    kind: MutationTokenKind,
    /// A keyword in lower case, or a symbol. Empty for values, and for what can only be a name.
    key: String,
    /// The `(`, `[` or `case` around it.
    parent: Option<usize>,
    /// The other end of a `(…)`, `[…]` or `case … end`.
    partner: Option<usize>,
}

pub(super) struct TokenizedSql<'t> {
    text: &'t str,
    items: Vec<MutationToken>,
}

impl<'t> TokenizedSql<'t> {
    /// Tokenizes `text`. Invalid SQL yields no tokens.
    pub(super) fn new(text: &'t str) -> Self {
        let mut chars = text.chars();
        let mut here = Location::new(1, 1);
        let mut offset = 0;
        let mut offset_of = |location: Location| {
            while here < location {
                let Some(c) = chars.next() else { break };
                offset += c.len_utf8();
                here = if c == '\n' {
                    Location::new(here.line + 1, 1)
                } else {
                    Location::new(here.line, here.column + 1)
                };
            }
            offset
        };

        let mut tokens = Self {
            text,
            items: Vec::new(),
        };
        let (mut open, mut betweens) = (Vec::new(), Vec::new());
        for token in Tokenizer::new(&GenericDialect, text)
            .tokenize_with_location()
            .unwrap_or_default()
        {
            let bytes = offset_of(token.span.start)..offset_of(token.span.end);
            let at = tokens.len();
            let (kind, mut key) = match &token.token {
                Token::Whitespace(_) | Token::EOF => continue,
                Token::Word(word) if word.quote_style.is_none() && tokens.before(at) != "." => {
                    (MutationTokenKind::Word, word.value.to_lowercase())
                }
                Token::Word(_) | Token::Placeholder(_) => (MutationTokenKind::Word, String::new()),
                Token::Number(..) => (MutationTokenKind::Number, String::new()),
                Token::SingleQuotedString(_) => (MutationTokenKind::Text, String::new()),
                other => (MutationTokenKind::Symbol, other.to_string()),
            };

            let partner = open.pop_if(|start| {
                matches!(
                    (tokens.key(*start), key.as_str()),
                    ("(", ")") | ("[", "]") | ("case", "end")
                )
            });
            if let Some(start) = partner.and_then(|start| tokens.items.get_mut(start)) {
                start.partner = Some(at);
            }

            let parent = open.last().copied();
            match key.as_str() {
                "(" | "[" | "case" => open.push(at),
                "between" => betweens.push(parent),
                "and" if betweens.last() == Some(&parent) => {
                    betweens.pop();
                    BETWEEN_AND.clone_into(&mut key);
                }
                _ => {}
            }

            tokens.items.push(MutationToken {
                bytes,
                kind,
                key,
                parent,
                partner,
            });
        }

        tokens
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    pub(super) fn key(&self, at: usize) -> &str {
        self.items.get(at).map_or("", |item| &item.key)
    }

    /// The key of the token before.
    pub(super) fn before(&self, at: usize) -> &str {
        at.checked_sub(1).map_or("", |before| self.key(before))
    }

    pub(super) fn kind(&self, at: usize) -> Option<MutationTokenKind> {
        self.items.get(at).map(|item| item.kind)
    }

    pub(super) fn parent(&self, at: usize) -> Option<usize> {
        self.items.get(at)?.parent
    }

    /// The tokens between the one that opens a group and its partner.
    pub(super) fn inside(&self, open: usize) -> Option<TokenRange> {
        self.items
            .get(open)?
            .partner
            .filter(|close| *close > open)
            .map(|close| open + 1..close)
    }

    pub(super) fn bytes(&self, span: &TokenRange) -> Range<usize> {
        match self.items.get(span.clone()) {
            Some([only]) => only.bytes.clone(),
            Some([first, .., last]) => first.bytes.start..last.bytes.end,
            _ => 0..0,
        }
    }

    pub(super) fn text(&self, span: &TokenRange) -> &'t str {
        self.text.get(self.bytes(span)).unwrap_or_default()
    }

    pub(super) fn token(&self, at: usize) -> &'t str {
        self.text(&(at..at + 1))
    }

    /// The identifier at a token, without quotes.
    pub(super) fn name(&self, at: usize) -> Option<&'t str> {
        (self.kind(at) == Some(MutationTokenKind::Word)).then(|| self.token(at).trim_matches('"'))
    }

    /// Scans left from `at` until `stops` returns true or the group starts. Returns the last token
    /// passed.
    pub(super) fn start(&self, mut at: usize, stops: impl Fn(usize) -> bool) -> usize {
        while let Some(before) = at.checked_sub(1) {
            at = match self.items.get(before).and_then(|item| item.partner) {
                Some(open) if open < before => open,
                None if !stops(before) => before,
                _ => break,
            };
        }
        at
    }

    /// The first token from `at` on for which `stops` is true, or the end of the group.
    pub(super) fn end(&self, mut at: usize, stops: impl Fn(usize) -> bool) -> usize {
        while let Some(item) = self.items.get(at) {
            at = match item.partner {
                Some(close) if close > at => close + 1,
                None if !stops(at) => at + 1,
                _ => break,
            };
        }
        at
    }

    /// Splits a span at top-level separators.
    pub(super) fn split(&self, span: &TokenRange, separators: &[&str]) -> Vec<TokenRange> {
        let (mut parts, mut start) = (Vec::new(), span.start);
        while start < span.end {
            let end = self
                .end(start, |at| {
                    at >= span.end || separators.contains(&self.key(at))
                })
                .min(span.end);
            parts.push(start..end);
            start = end + 1;
        }
        parts
    }

    /// The conjuncts of a span. A span with a top-level `or` is a single conjunct.
    pub(super) fn conjuncts(&self, span: &TokenRange) -> Vec<TokenRange> {
        self.split(
            span,
            if self.split(span, &["or"]).len() > 1 {
                &[]
            } else {
                &["and"]
            },
        )
    }

    /// Whether a comparison ends with `= 1` from this token on.
    pub(super) fn is_one(&self, at: usize) -> bool {
        self.key(at) == "="
            && self.token(at + 1) == "1"
            && self.around(at, &["and", "or"]).end == at + 2
    }

    /// Whether a token after the arguments of an aggregate changes which rows it sees.
    pub(super) fn is_modifier(&self, at: usize) -> bool {
        matches!(
            self.key(at),
            "over" | "filter" | "within" | "ignore" | "respect"
        )
    }

    /// Whether a token ends an expression.
    pub(super) fn is_clause(&self, at: usize) -> bool {
        let is_comparison = |distinct: usize| {
            self.key(distinct) == "distinct" && matches!(self.before(distinct), "is" | "not")
        };
        match self.key(at) {
            "distinct" => !is_comparison(at),
            "from" => !is_comparison(at.saturating_sub(1)),
            "left" | "right" | "full" | "inner" | "cross" | "natural" => self.key(at + 1) != "(",
            key => CLAUSES.contains(&key),
        }
    }

    /// The expression after a keyword such as `where`, up to the next clause.
    pub(super) fn after(&self, keyword: usize) -> TokenRange {
        keyword + 1..self.end(keyword + 1, |at| self.is_clause(at))
    }

    /// The expression around a token, up to the next clauses or `separators`.
    pub(super) fn around(&self, at: usize, separators: &[&str]) -> TokenRange {
        let stops = |at: usize| self.is_clause(at) || separators.contains(&self.key(at));
        self.start(at, stops)..self.end(at, stops)
    }

    /// Whether an operand ends before this token, so that a `-` or a `*` here has two operands.
    pub(super) fn follows_operand(&self, at: usize) -> bool {
        let Some(before) = at.checked_sub(1) else {
            return false;
        };
        match self.key(before) {
            ")" | "]" => true,
            "and" | "or" | "not" | "between" | "case" | "all" | BETWEEN_AND => false,
            _ => self.kind(before) != Some(MutationTokenKind::Symbol) && !self.is_clause(before),
        }
    }

    /// The column that a span names, and its qualifier.
    pub(super) fn column(&self, span: &TokenRange) -> Option<(Option<&'t str>, &'t str)> {
        match span.len() {
            1 => Some((None, self.name(span.start)?)),
            3 if self.key(span.start + 1) == "." => {
                Some((Some(self.name(span.start)?), self.name(span.start + 2)?))
            }
            _ => None,
        }
    }
}
