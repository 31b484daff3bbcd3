//! Features, contracts, scenarios and steps, and the lines inside them.

use super::Parser;
use crate::syntax::FileKind;
use crate::syntax::kind::SyntaxKind;
use crate::syntax::tags::{TagPosition, positions_of};
use rowan::TextRange;
use runi_model::diagnostics::syntax as codes;
use runi_model::types::NAMES;

impl Parser<'_> {
    pub(super) fn root(&mut self) {
        while let Some(token) = self.next() {
            self.trivia();
            match token.kind {
                SyntaxKind::FeatureKw => self.item(SyntaxKind::Feature, SyntaxKind::FeatureKw),
                SyntaxKind::ContractKw => self.item(SyntaxKind::Contract, SyntaxKind::ContractKw),
                SyntaxKind::ScenarioKw => self.item(SyntaxKind::Scenario, SyntaxKind::ScenarioKw),
                SyntaxKind::StepKw => self.item(SyntaxKind::StepDef, SyntaxKind::StepKw),
                SyntaxKind::TagName => match self.item_below() {
                    Some(SyntaxKind::ScenarioKw) => {
                        self.item(SyntaxKind::Scenario, SyntaxKind::ScenarioKw)
                    }
                    Some(_) => self.item(SyntaxKind::StepDef, SyntaxKind::StepKw),
                    None => {
                        let tag = self.token_text(token);
                        let help = match tag {
                            "@module" | "@herd" => "put it directly above a `Scenario:` or `Step:`",
                            _ => "put it below the item that it describes",
                        };
                        self.problem(
                            |span| codes::misplaced_tag(span, tag, help),
                            self.range_of(Some(token)),
                        );
                        self.tag(SyntaxKind::Root);
                    }
                },
                SyntaxKind::ExamplesKw => self.misplaced_examples(),
                _ => {
                    let help = match self.kind {
                        FileKind::Contract => "begin the file with `Contract: Name`",
                        FileKind::Feature => {
                            "begin the file with `Feature: name`, and a scenario with \
                             `Scenario: name`"
                        }
                    };
                    self.unexpected_run("unexpected text before the first item", help);
                }
            }
        }

        self.trivia();
    }

    fn misplaced_examples(&mut self) {
        const HELP: &str = "move `Examples:` below the `Step:` or `Scenario:` that it belongs to";
        let range = self.range_of(self.next());
        self.problem(
            |span| codes::unexpected_text(span, "`Examples:` outside of a step or scenario", HELP),
            range,
        );
        self.examples();
    }

    fn item(&mut self, node: SyntaxKind, keyword: SyntaxKind) {
        self.start(node);
        while self.at(SyntaxKind::TagName) {
            self.tag(SyntaxKind::Root);
        }
        let is_wrong_file =
            (keyword == SyntaxKind::ContractKw) != (self.kind == FileKind::Contract);
        if is_wrong_file {
            let token = self.next();
            let word = token.map_or("", |token| self.token_text(token));
            self.problem(|span| codes::wrong_file(span, word), self.range_of(token));
        }
        self.take();
        match keyword {
            SyntaxKind::ContractKw => self.contract_name(),
            SyntaxKind::StepKw => self.signature(),
            _ => self.title(),
        }
        self.lines(node);
        self.finish();
    }

    /// The prose after a keyword.
    pub(super) fn title(&mut self) {
        if self.here(SyntaxKind::Prose) {
            self.wrap(SyntaxKind::Title);
        } else {
            self.missing("the title", "write it after the colon, on the same line");
        }
    }

    fn contract_name(&mut self) {
        const HELP: &str = "a contract's name is one word of letters, digits and `_`";
        if self.here(SyntaxKind::Ident) {
            self.wrap(SyntaxKind::Name);
            if self.next_here().is_some() {
                self.unexpected("unexpected text after the contract's name", HELP);
            }
        } else if self.next_here().is_some() {
            self.unexpected("invalid contract name", HELP);
        } else {
            self.problem(codes::contract_name_missing, self.gap());
        }
    }

    /// Parses the lines of an item, up to the next item.
    fn lines(&mut self, node: SyntaxKind) {
        let mut has_docstring = false;
        while let Some(token) = self.next() {
            let begins_item = token.kind.is_keyword() && token.kind != SyntaxKind::ExamplesKw;
            if begins_item || token.kind == SyntaxKind::TagName && self.item_below().is_some() {
                return;
            }

            self.trivia();
            match token.kind {
                SyntaxKind::TagName => self.tag(node),
                SyntaxKind::Docstring if !has_docstring => {
                    has_docstring = true;
                    self.bump();
                }
                SyntaxKind::Docstring => self.unexpected(
                    "duplicate docstring",
                    "keep one docstring, directly below the name of the item",
                ),
                SyntaxKind::NarrationKw if node == SyntaxKind::Scenario => {
                    self.narration(SyntaxKind::Narration)
                }
                SyntaxKind::NarrationKw => self.unexpected(
                    "`Given`, `When`, `Then`, `And` and `But` belong in a scenario",
                    "move it below a `Scenario:`",
                ),
                SyntaxKind::ExamplesKw
                    if matches!(node, SyntaxKind::Scenario | SyntaxKind::StepDef) =>
                {
                    self.examples()
                }
                SyntaxKind::ExamplesKw => self.misplaced_examples(),
                SyntaxKind::Ident | SyntaxKind::DoubleQuoted
                    if node == SyntaxKind::Contract && token.line_start =>
                {
                    self.field()
                }
                _ => self.unexpected_line(node),
            }
        }
    }

    fn unexpected_line(&mut self, node: SyntaxKind) {
        const WHAT: &str = "unexpected line";
        if let Some(tag) = self.tag_without_at() {
            return self.unexpected(WHAT, &format!("did you mean the tag `@{tag}`?"));
        }
        match node {
            SyntaxKind::Feature => self.unexpected_run(
                WHAT,
                "begin an item with `Scenario:` or `Step:`, or put \
                 the text in a docstring",
            ),
            SyntaxKind::Contract => self.unexpected(
                WHAT,
                "write a field (`name type @tags`) or a tag (`@key(…)`)",
            ),
            _ => self.unexpected(
                WHAT,
                "begin the line with a tag (`@step(…)`) or with `Given`, \
                 `When`, `Then`, `And` or `But`",
            ),
        }
    }

    /// A line of prose with its code spans.
    pub(super) fn narration(&mut self, node: SyntaxKind) {
        self.start(node);
        self.take();
        while self
            .next_here()
            .is_some_and(|token| matches!(token.kind, SyntaxKind::Prose | SyntaxKind::CodeSpan))
        {
            self.take();
        }
        self.finish();
    }

    /// Whether a field's line begins with its type, because the name is missing.
    fn is_type_alone(&self, word: &str) -> bool {
        let after_type = [
            SyntaxKind::TagName,
            SyntaxKind::DoubleQuoted,
            SyntaxKind::LParen,
            SyntaxKind::Less,
        ];
        NAMES.contains(&word)
            && self
                .second_here()
                .is_none_or(|token| after_type.contains(&token.kind))
    }

    /// Puts a field without a name into an error node, so that it is reported once.
    fn nameless_field(&mut self) {
        let start = TextRange::empty(self.range_of(self.next()).start());
        self.start(SyntaxKind::Error);
        self.take();
        while self.next_here().is_some() {
            self.take();
        }
        self.finish();
        self.problem(codes::field_name_missing, start);
    }

    /// `name type @tag … "description"`.
    fn field(&mut self) {
        if self.begins_path_segment(self.next_index() + 1) {
            return self.nested_field();
        }

        let word = self.next().map_or("", |token| self.token_text(token));
        let is_tag =
            positions_of(word).is_some_and(|positions| positions.contains(&TagPosition::Contract));
        if is_tag
            && (self.is_second_here(SyntaxKind::LParen)
                || self.is_second_here(SyntaxKind::DoubleQuoted))
        {
            return self.unexpected(
                "unexpected text in a field",
                &format!("did you mean the tag `@{word}`?"),
            );
        }

        if self.is_type_alone(word) {
            return self.nameless_field();
        }

        self.start(SyntaxKind::Field);
        self.wrap(SyntaxKind::Name);
        if self.here(SyntaxKind::Colon) {
            self.problem(codes::colon_after_name, self.range_of(self.next()));
            self.take();
        }

        let sign = self.next_here().filter(|token| {
            matches!(
                token.kind,
                SyntaxKind::Eq | SyntaxKind::Punct | SyntaxKind::Comma
            )
        });
        if sign.is_some() && self.is_second_here(SyntaxKind::Ident) {
            self.problem(codes::sign_before_type, self.range_of(sign));
            self.wrap(SyntaxKind::Error);
        }

        if self.here(SyntaxKind::Ident) {
            self.data_type();
        } else if self.next_here().is_none_or(|token| {
            matches!(token.kind, SyntaxKind::TagName | SyntaxKind::DoubleQuoted)
        }) {
            self.missing("the field's type", "write `name type`, such as `id string`");
        } else {
            self.unexpected(
                "unexpected text in a field",
                "write `name type`, then tags and a description",
            );
        }

        self.field_tags(
            "after the type, write tags (`@required`) and a description in double quotes",
        );
        self.finish();
    }

    /// Whether the token at `index` is the `.` of `.name`, or the `[` of `[]`.
    fn begins_path_segment(&self, index: usize) -> bool {
        let Some([first, second]) = self.tokens.get(index..index + 2) else {
            return false;
        };

        match self.token_text(*first) {
            "." => matches!(second.kind, SyntaxKind::Ident | SyntaxKind::DoubleQuoted),
            "[" => self.token_text(*second) == "]",
            _ => false,
        }
    }

    /// `column.member[] @tag … "description"`.
    fn nested_field(&mut self) {
        self.start(SyntaxKind::NestedField);
        self.wrap(SyntaxKind::Name);

        while self.begins_path_segment(self.pos) {
            self.start(SyntaxKind::PathSegment);
            self.bump();
            self.bump();
            self.finish();
        }

        self.field_tags(
            "a nested field takes its type from its column; write only tags and a description",
        );
        self.finish();
    }

    /// The tags and the description of a field. `help` is for any other text.
    fn field_tags(&mut self, help: &str) {
        while let Some(token) = self.next_here() {
            match token.kind {
                SyntaxKind::TagName => self.tag(SyntaxKind::Field),
                SyntaxKind::DoubleQuoted => self.wrap(SyntaxKind::Description),
                _ => self.unexpected("unexpected text in a field", help),
            }
        }
    }
}
