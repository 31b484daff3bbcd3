//! `Examples:` blocks and their tables.

use super::Parser;
use crate::syntax::kind::SyntaxKind;

impl Parser<'_> {
    pub(super) fn examples(&mut self) {
        self.start(SyntaxKind::Examples);
        self.take();
        self.title();

        if self.next_here().is_some_and(|token| {
            token.kind == SyntaxKind::Ident && self.token_text(token) == "with"
        }) {
            self.take();
            self.start(SyntaxKind::ArgList);
            self.argument_items(true);
            self.finish();
        }
        if self.has_text_here() {
            self.unexpected(
                "unexpected text after the title",
                "write arguments as `with name=value, …`",
            );
        }

        while let Some(token) = self.next() {
            match token.kind {
                SyntaxKind::Pipe => self.table(),
                SyntaxKind::BecomeKw => {
                    self.take();
                    if self.next_here().is_some() {
                        self.unexpected(
                            "unexpected text after `become`",
                            "put `become` on a line of its own",
                        );
                    }
                }
                SyntaxKind::NarrationKw if self.table_follows_line() => {
                    self.narration(SyntaxKind::TableName)
                }
                SyntaxKind::Ident
                | SyntaxKind::Punct
                | SyntaxKind::DoubleQuoted
                | SyntaxKind::Number
                | SyntaxKind::Cell => {
                    self.unexpected(
                        "unexpected text in `Examples:`",
                        "begin each row with `|`, and put `become` on a line of its own between \
                         input and output rows",
                    );
                }
                _ => break,
            }
        }

        self.finish();
    }

    /// Whether a table row is the first thing after this line.
    fn table_follows_line(&self) -> bool {
        let mut tokens = self
            .tokens
            .get(self.next_index() + 1..)
            .unwrap_or_default()
            .iter();
        tokens
            .find(|token| {
                !token.kind.is_trivia()
                    && !matches!(token.kind, SyntaxKind::Prose | SyntaxKind::CodeSpan)
            })
            .is_some_and(|token| token.kind == SyntaxKind::Pipe)
    }

    fn table(&mut self) {
        self.start(SyntaxKind::Table);
        while self.at(SyntaxKind::Pipe) {
            self.start(SyntaxKind::TableRow);
            self.bump();
            while self
                .next_here()
                .is_some_and(|token| matches!(token.kind, SyntaxKind::Pipe | SyntaxKind::Cell))
            {
                self.take();
            }
            self.finish();
        }
        self.finish();
    }
}
