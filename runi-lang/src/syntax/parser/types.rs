//! Types: `name`, `name(…)`, `name<…>`.

use super::{MAX_DEPTH, Parser};
use crate::syntax::kind::SyntaxKind;
use runi_model::diagnostics::syntax as codes;

impl Parser<'_> {
    /// Parses a type; the next token is its name.
    pub(super) fn data_type(&mut self) {
        self.start(SyntaxKind::Type);
        self.bump();
        if self.here(SyntaxKind::LParen) {
            self.arguments();
        } else if self
            .tokens
            .get(self.pos)
            .is_some_and(|token| token.kind == SyntaxKind::LBracket)
        {
            self.square_brackets();
        } else if self.here(SyntaxKind::Less) {
            self.depth += 1;
            if self.depth > MAX_DEPTH {
                self.too_deep();
            } else {
                self.type_arguments();
            }
            self.depth -= 1;
        }
        self.finish();
    }

    /// Reads `enum[a, b]` as `enum(a, b)`.
    fn square_brackets(&mut self) {
        let open = self.range_of(self.next());
        self.start(SyntaxKind::ArgList);
        self.bump();

        while let Some(token) = self
            .next_here()
            .filter(|token| !Self::ends_body(Some(*token)))
        {
            if matches!(token.kind, SyntaxKind::Comma | SyntaxKind::RBracket) {
                self.take();
            } else {
                self.start(SyntaxKind::Arg);
                self.wrap(SyntaxKind::Value);
                self.finish();
            }
            if token.kind == SyntaxKind::RBracket {
                break;
            }
        }

        self.finish();
        let range = open.cover(self.gap());
        self.problem(
            |span| {
                codes::unexpected_text(
                    span,
                    "square brackets after a type",
                    "replace them with parentheses: `enum(a, b)`",
                )
            },
            range,
        );
    }

    /// `<t>`, `<k, v>`, `<a: t, b: t>`; line ends before `>` are ignored.
    fn type_arguments(&mut self) {
        self.take();
        loop {
            match self.next().map(|token| token.kind) {
                Some(SyntaxKind::Greater) => {
                    self.take();
                    return;
                }
                Some(SyntaxKind::Comma) => self.take(),
                Some(SyntaxKind::Ident | SyntaxKind::DoubleQuoted) => {
                    if self.is_followed_by(SyntaxKind::Colon) {
                        self.wrap(SyntaxKind::Name);
                        self.take();
                    }
                    if self.at(SyntaxKind::Ident) {
                        self.data_type();
                    } else {
                        self.missing(
                            "a type",
                            "write the type of the items: `list<string>`, \
                             `map<string, int64>`, `struct<id: string>`",
                        );
                        return;
                    }
                }
                _ => {
                    self.missing("`>`", "close the type: `list<string>`");
                    return;
                }
            }
        }
    }

    /// Puts a type that nests too deeply into one error node.
    fn too_deep(&mut self) {
        self.problem(codes::nested_too_deeply, self.range_of(self.next()));
        self.start(SyntaxKind::Error);
        let mut open = 0_usize;
        while let Some(token) = self
            .next()
            .filter(|token| !Self::ends_body(Some(*token)) && !token.line_start)
        {
            match token.kind {
                SyntaxKind::Less => open += 1,
                SyntaxKind::Greater => open = open.saturating_sub(1),
                _ => {}
            }
            self.take();
            if open == 0 {
                break;
            }
        }
        self.finish();
    }
}
