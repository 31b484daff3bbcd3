//! Tags with their arguments, title and body, and with `as`, `when` and `otherwise`.

use super::Parser;
use crate::syntax::FileKind;
use crate::syntax::kind::SyntaxKind;
use crate::syntax::lexer::begins_field;
use crate::syntax::tags::{TagForm, TagPosition, form_of, nearest_tag};
use runi_model::diagnostics::syntax as codes;

impl Parser<'_> {
    /// The keyword of the item below, if the tag here belongs to it. `@module`, `@herd`, `@accept`
    /// and unknown tags without arguments belong to the next `Scenario:` or `Step:`.
    pub(super) fn item_below(&mut self) -> Option<SyntaxKind> {
        let mut index = self.next_index();
        let (end, cached) = self.item_below;
        if index < end {
            return cached;
        }

        let mut found = None;
        while let Some(token) = self.tokens.get(index).copied() {
            index += 1;
            if token.kind.is_trivia() {
                continue;
            }
            if token.kind != SyntaxKind::TagName {
                if matches!(token.kind, SyntaxKind::ScenarioKw | SyntaxKind::StepKw) {
                    found = Some(token.kind);
                }
                break;
            }

            let name = self.token_text(token).get(1..).unwrap_or_default();
            let mut is_bare = true;
            while let Some(token) = self.tokens.get(index)
                && (token.kind.is_trivia()
                    || !token.line_start && token.kind != SyntaxKind::TagName)
            {
                is_bare &= token.kind.is_trivia();
                index += 1;
            }

            let is_above = match form_of(name) {
                Some(_) => matches!(name, "module" | "herd" | "accept"),
                None => is_bare || nearest_tag(name, &[TagPosition::Above]).is_some(),
            };
            if !is_above {
                break;
            }
        }

        self.item_below = (index, found);
        found
    }

    pub(super) fn tag(&mut self, parent: SyntaxKind) {
        self.start(SyntaxKind::Tag);
        let name = self
            .next()
            .map_or("", |token| self.token_text(token))
            .get(1..)
            .unwrap_or_default();

        let positions: &[TagPosition] = match parent {
            SyntaxKind::Scenario => &[TagPosition::Scenario, TagPosition::Step],
            SyntaxKind::StepDef => &[TagPosition::Step],
            SyntaxKind::Contract => &[TagPosition::Contract],
            _ => &[],
        };
        let form = form_of(name).or_else(|| nearest_tag(name, positions).and_then(form_of));
        self.bump();

        let is_touching = self
            .tokens
            .get(self.pos)
            .is_some_and(|token| token.kind == SyntaxKind::LParen);
        let has_arguments = is_touching
            || !matches!(form, Some(TagForm::Body) | None) && self.here(SyntaxKind::LParen);
        if has_arguments {
            self.arguments();
        }

        if parent == SyntaxKind::Field {
            self.finish();
            return;
        }

        match form {
            Some(TagForm::Args | TagForm::Named)
                if !has_arguments && self.bare_arguments(form == Some(TagForm::Args)) => {}
            Some(TagForm::Body) => self.titled_body(false),
            Some(TagForm::Named | TagForm::Routed) => self.suffixes(),
            None if self.has_text_here() => self.titled_body(parent == SyntaxKind::Contract),
            Some(TagForm::Args) | None => {}
        }

        if self.has_text_here() {
            self.unexpected(
                "unexpected text after the tag",
                "begin a new line after the tag and its arguments",
            );
        }
        self.finish();
    }

    /// Takes arguments without parentheses up to the end of the line, and reports them: `@key id`,
    /// `@step name=A`. Returns false when there are none. With `allow_unnamed`, the first needs no
    /// name.
    fn bare_arguments(&mut self, allow_unnamed: bool) -> bool {
        let Some(first) = self
            .next_here()
            .filter(|token| !Self::ends_body(Some(*token)))
        else {
            return false;
        };
        let is_named = first.kind == SyntaxKind::Ident && self.is_second_here(SyntaxKind::Eq);
        if !(is_named
            || allow_unnamed
                && matches!(
                    first.kind,
                    SyntaxKind::Ident | SyntaxKind::Number | SyntaxKind::DoubleQuoted
                ))
        {
            return false;
        }

        let tag = self.previous().map_or("", |token| self.token_text(token));
        self.start(SyntaxKind::ArgList);
        self.argument_items(true);
        self.finish();

        let range = self.range_of(Some(first)).cover(self.gap());
        let text = self
            .text
            .get(usize::from(range.start())..usize::from(range.end()))
            .unwrap_or_default();
        self.problem(
            |span| codes::arguments_without_brackets(span, tag, text),
            range,
        );
        true
    }

    /// `"title": body`, or a body.
    fn titled_body(&mut self, one_line: bool) {
        if self.here(SyntaxKind::DoubleQuoted) && self.colon_after_next() {
            self.wrap(SyntaxKind::TagTitle);
            self.take();
        } else if self.here(SyntaxKind::Colon) {
            self.take();
        }
        self.required_body(one_line);
    }

    /// Takes a body. Reports it when it is missing.
    fn required_body(&mut self, one_line: bool) {
        if Self::ends_body(self.next_within(one_line)) {
            self.problem(codes::missing_body, self.gap());
        } else {
            self.body(one_line);
        }
    }

    /// Whether a single colon follows the next token.
    fn colon_after_next(&self) -> bool {
        let mut colons = 0;
        let mut index = self.next_index() + 1;
        while let Some(token) = self.tokens.get(index) {
            match token.kind {
                SyntaxKind::Colon => colons += 1,
                SyntaxKind::Whitespace if colons == 0 => {}
                _ => break,
            }
            index += 1;
        }
        colons == 1
    }

    /// `as name`, `when …` and `otherwise`, which may be on the next line.
    fn suffixes(&mut self) {
        while let Some(token) = self.next().filter(|token| token.kind == SyntaxKind::Ident) {
            match self.token_text(token) {
                "as" => {
                    self.start(SyntaxKind::Alias);
                    self.take();
                    if self.here(SyntaxKind::Ident) {
                        self.wrap(SyntaxKind::Name);
                    } else {
                        self.missing(
                            "a name after `as`",
                            "write `as name`, the name that the rest of the scenario uses",
                        );
                    }
                    self.finish();
                }
                word if is_near_when(word) => {
                    if word != "when" {
                        let range = self.range_of(Some(token));
                        self.problem(
                            |span| {
                                codes::unexpected_text(
                                    span,
                                    "unexpected text after the tag",
                                    "did you mean `when`?",
                                )
                            },
                            range,
                        );
                    }
                    self.start(SyntaxKind::Route);
                    self.take();
                    self.required_body(false);
                    self.finish();
                }
                "otherwise" => {
                    self.start(SyntaxKind::Route);
                    self.take();
                    self.finish();
                }
                _ => return,
            }
        }
    }

    /// `(value, name=value, …)` of a tag, or of a type such as `decimal(18, 6)`.
    pub(super) fn arguments(&mut self) {
        self.start(SyntaxKind::ArgList);
        self.take();
        self.argument_items(false);
        if self.at(SyntaxKind::RParen) {
            self.take();
        }
        self.finish();
    }

    /// Arguments up to the closing parenthesis, or up to the end of the line.
    pub(super) fn argument_items(&mut self, one_line: bool) {
        loop {
            let next = self.next_within(one_line);
            match next.map(|token| token.kind) {
                Some(SyntaxKind::RParen) | None => return,
                Some(SyntaxKind::Comma) => self.take(),
                Some(_) if self.ends_list(next) => return,
                Some(_) => self.argument(one_line),
            }
        }
    }

    /// Whether an unclosed argument list ends before this token.
    fn ends_list(&self, next: Option<super::LexedToken>) -> bool {
        let Some(token) = next else { return true };
        let is_field = || {
            self.kind == FileKind::Contract
                && begins_field(self.text.get(token.start as usize..).unwrap_or_default())
        };
        token.line_start && (Self::ends_body(next) || is_field())
    }

    fn argument(&mut self, one_line: bool) {
        self.start(SyntaxKind::Arg);
        if self.at(SyntaxKind::Ident)
            && self.is_followed_by(SyntaxKind::Eq)
            && !self.is_followed_by_double_equals()
        {
            self.wrap(SyntaxKind::Name);
            self.take();
        }

        let mut depth = 0_usize;
        let mut is_empty = true;
        loop {
            let next = self.next_within(one_line);
            let Some(token) = next.filter(|_| !self.ends_list(next)) else {
                break;
            };

            match token.kind {
                SyntaxKind::Comma | SyntaxKind::RParen if depth == 0 => break,
                SyntaxKind::LParen | SyntaxKind::LBracket => depth += 1,
                SyntaxKind::RParen | SyntaxKind::RBracket => depth = depth.saturating_sub(1),
                _ => {}
            }
            if !is_empty
                && depth == 0
                && token.kind == SyntaxKind::Ident
                && self.is_second_here(SyntaxKind::Eq)
            {
                self.missing("`,`", "separate arguments with commas: `@tag(a=1, b=2)`");
                break;
            }

            self.trivia();
            if is_empty {
                self.start(SyntaxKind::Value);
                is_empty = false;
            }
            self.bump();
        }

        if is_empty {
            self.missing("a value", "write `name=value`");
        } else {
            self.finish();
        }
        self.finish();
    }

    /// Whether `==` follows the next token.
    fn is_followed_by_double_equals(&self) -> bool {
        let after = self.tokens.get(self.next_index() + 1..).unwrap_or_default();
        let mut kinds = after
            .iter()
            .map(|token| token.kind)
            .skip_while(|kind| *kind == SyntaxKind::Whitespace);
        kinds.next() == Some(SyntaxKind::Eq) && kinds.next() == Some(SyntaxKind::Eq)
    }
}

/// Whether a word is `when`, perhaps with one typo.
fn is_near_when(word: &str) -> bool {
    (3..6).contains(&word.len()) && strsim::damerau_levenshtein(&word.to_lowercase(), "when") <= 1
}
