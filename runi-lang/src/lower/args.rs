//! Reads tags and converts their arguments.

use super::context::{LowerContext, SeenNames, child, tokens, unquoted};
use super::cursor::NodeCursor;
use crate::ast::{ArgValue, Spanned, TagArg, TagArgs};
use crate::syntax::tags::{TagPosition, nearest_tag, tags_at};
use crate::syntax::text::unquote;
use crate::syntax::{SyntaxKind, SyntaxNode};
use rowan::TextRange;
use runi_model::contract::OnFail;
use runi_model::diagnostics::nearest_word;
use runi_model::diagnostics::syntax as codes;
use rustc_hash::FxHashMap;
use std::fmt::Display;
use std::str::FromStr;

#[derive(Clone)]
pub(super) struct TagNode {
    pub(super) node: SyntaxNode,
    /// Without `@`.
    pub(super) name: String,
    pub(super) name_range: TextRange,
    pub(super) args: TagArgs,
}

impl TagNode {
    /// The same tag under another name.
    pub(super) fn renamed(&self, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..self.clone()
        }
    }

    /// From the `@` to the end of the arguments, the body and the suffixes.
    pub(super) fn range(&self) -> TextRange {
        self.node.text_range()
    }

    /// The value of `name=`, as text.
    pub(super) fn text(&self, name: &str) -> Option<Spanned<String>> {
        self.args.named(name).map(text)
    }

    pub(super) fn body(&self) -> Option<SyntaxNode> {
        child(&self.node, SyntaxKind::Body)
    }

    /// Whether the body contains the name of a tag, which the parser has reported.
    pub(super) fn is_body_broken(&self) -> bool {
        self.body()
            .is_some_and(|body| tokens(&body).any(|token| token.kind() == SyntaxKind::TagName))
    }

    pub(super) fn title(&self) -> Option<Spanned<String>> {
        Some(unquoted(
            &child(&self.node, SyntaxKind::TagTitle)?.first_token()?,
        ))
    }
}

/// Reads a tag; `None` when it has no name.
pub(super) fn tag(node: &SyntaxNode) -> Option<TagNode> {
    let green = node.green();
    let cursor = NodeCursor::new(&green, node.text_range().start());
    let token = cursor
        .tokens()
        .find(|token| token.kind == SyntaxKind::TagName)?;

    Some(TagNode {
        node: node.clone(),
        name: token.text.strip_prefix('@')?.to_owned(),
        name_range: token.range,
        args: arguments_below(node),
    })
}

/// The arguments of a node that may have a list of them.
pub(super) fn arguments_below(node: &SyntaxNode) -> TagArgs {
    child(node, SyntaxKind::ArgList).map_or_else(TagArgs::default, |list| arguments(&list))
}

/// Reads a list of arguments. Those without a value are left out; the parser has reported them.
pub(super) fn arguments(list: &SyntaxNode) -> TagArgs {
    let green = list.green();
    let list = NodeCursor::new(&green, list.text_range().start());
    TagArgs {
        items: list
            .children(SyntaxKind::Arg)
            .filter_map(argument)
            .collect(),
    }
}

fn argument(node: NodeCursor<'_>) -> Option<TagArg> {
    let name = node
        .child(SyntaxKind::Name)
        .and_then(|name| name.tokens().next());
    Some(TagArg {
        name: name.map(|token| Spanned::new(unquote(token.text), token.range)),
        value: value(node.child(SyntaxKind::Value)?),
    })
}

fn value(node: NodeCursor<'_>) -> Spanned<ArgValue> {
    let is_only = |kind: SyntaxKind| node.tokens().all(|token| token.kind == kind);
    let raw: String = node
        .tokens()
        .filter(|token| token.kind != SyntaxKind::Comment)
        .map(|token| token.text)
        .collect();

    let value = if is_only(SyntaxKind::DoubleQuoted) || is_only(SyntaxKind::SingleQuoted) {
        ArgValue::Text(unquote(&raw))
    } else if raw.contains(char::is_whitespace) {
        ArgValue::Word(raw.split_whitespace().collect::<Vec<_>>().join(" "))
    } else {
        ArgValue::Word(raw)
    };
    Spanned::new(value, node.range())
}

/// The text of a value, quoted or not.
pub(super) fn text(value: &Spanned<ArgValue>) -> Spanned<String> {
    Spanned::new(value.value.as_str().to_owned(), value.range)
}

impl LowerContext<'_> {
    /// Reports invalid arguments: named ones that are not in `known`, more than `positional`
    /// unnamed ones, and repeated ones.
    pub(super) fn check_args(&mut self, tag: &TagNode, positional: usize, known: &[&str]) {
        self.check_repeated_args(&tag.args);
        if self.is_damaged(tag.range()) {
            return;
        }

        let mut unnamed = 0;
        for arg in &tag.args.items {
            let diagnostic = match &arg.name {
                Some(name) if known.contains(&name.value.as_str()) => continue,
                Some(name) => {
                    let near = nearest_word(&name.value, known.iter().copied());
                    codes::unknown_argument(
                        self.span(name.range),
                        &tag.name,
                        &name.value,
                        near,
                        known,
                    )
                }
                None => {
                    unnamed += 1;
                    if unnamed <= positional {
                        continue;
                    }
                    codes::unknown_argument(
                        self.span(arg.value.range),
                        &tag.name,
                        arg.value.value.as_str(),
                        None,
                        known,
                    )
                }
            };

            self.report(diagnostic);
            self.misnamed = Some(tag.name_range);
        }
    }

    /// Reports arguments that are named twice.
    pub(super) fn check_repeated_args(&mut self, args: &TagArgs) {
        let names = || args.items.iter().filter_map(|arg| arg.name.as_ref());

        // For the usual few arguments, comparing all pairs is faster than a hash table.
        let is_repeated = |(at, name): (usize, &Spanned<String>)| {
            names().take(at).any(|other| other.value == name.value)
        };
        if args.items.len() <= 8 && !names().enumerate().any(is_repeated) {
            return;
        }

        let mut seen: FxHashMap<&str, TextRange> = FxHashMap::default();
        for name in names() {
            let first = *seen.entry(name.value.as_str()).or_insert(name.range);
            if first != name.range {
                self.duplicate(name.range, &format!("the argument `{}`", name.value), first);
            }
        }
    }

    /// Reports a missing argument, unless the tag has an unknown one that may have been meant.
    pub(super) fn missing_argument(&mut self, tag: &TagNode, what: &str, example: &str) {
        if self.misnamed == Some(tag.name_range) || self.is_damaged(tag.range()) {
            return;
        }
        self.report(codes::missing_argument(
            self.span(tag.name_range),
            &tag.name,
            what,
            example,
        ));
    }

    /// The first argument without a name. Reports it when it is missing.
    pub(super) fn required(
        &mut self,
        tag: &TagNode,
        what: &str,
        example: &str,
    ) -> Option<Spanned<ArgValue>> {
        let value = tag.args.positional().next().cloned();
        if value.is_none() {
            self.missing_argument(tag, what, example);
        }
        value
    }

    /// The argument of a tag that takes exactly one, without a name. Reports it when it is missing,
    /// and all others.
    pub(super) fn single(
        &mut self,
        tag: &TagNode,
        what: &str,
        example: &str,
    ) -> Option<Spanned<ArgValue>> {
        self.check_args(tag, 1, &[]);
        self.required(tag, what, example)
    }

    /// The value of `name=`. Reports it when it is missing.
    pub(super) fn required_named(
        &mut self,
        tag: &TagNode,
        name: &str,
        what: &str,
        example: &str,
    ) -> Option<Spanned<ArgValue>> {
        let value = tag.args.named(name).cloned();
        if value.is_none() {
            self.missing_argument(tag, what, example);
        }
        value
    }

    /// The values of all positional arguments. Reports duplicates and an empty list.
    pub(super) fn required_list(
        &mut self,
        tag: &TagNode,
        what: &str,
        example: &str,
    ) -> Vec<String> {
        let mut values = Vec::new();
        let mut seen = SeenNames::default();
        for Spanned { value, range } in tag.args.positional().map(text) {
            match seen.insert(&value, range) {
                Some(first) => self.duplicate(range, &format!("`{value}`"), first),
                None => values.push(value),
            }
        }
        if values.is_empty() {
            self.missing_argument(tag, what, example);
        }
        values
    }

    /// Reads one of the `known` words and reports any other. `what` names the kind of value,
    /// without an article.
    pub(super) fn choice(
        &mut self,
        value: &Spanned<ArgValue>,
        what: &str,
        known: &[&str],
    ) -> Option<Spanned<String>> {
        let word = text(value);
        if known.contains(&word.value.as_str()) {
            return Some(word);
        }
        let near = nearest_word(&word.value, known.iter().copied());
        self.report(codes::unknown_value(
            self.span(word.range),
            what,
            &word.value,
            near,
            known,
        ));
        None
    }

    /// Reads one of the `known` values and reports any other. `name` returns the word for a value.
    pub(super) fn one_of<T: Copy>(
        &mut self,
        value: &Spanned<ArgValue>,
        what: &str,
        known: &[T],
        name: fn(T) -> &'static str,
    ) -> Option<T> {
        let names: Vec<&str> = known.iter().copied().map(name).collect();
        let word = self.choice(value, what, &names)?;
        known
            .iter()
            .copied()
            .find(|known| name(*known) == word.value)
    }

    /// Parses a value such as a date, a version, a duration or a percentage.
    pub(super) fn parsed<T: FromStr<Err: Display>>(
        &mut self,
        value: &Spanned<ArgValue>,
        what: &str,
    ) -> Option<Spanned<T>> {
        let parsed = value
            .value
            .as_str()
            .parse::<T>()
            .inspect_err(|error| self.invalid(&text(value), what, &error.to_string()))
            .ok()?;
        Some(Spanned::new(parsed, value.range))
    }

    /// A whole number that is not negative.
    pub(super) fn number<T: FromStr>(
        &mut self,
        value: &Spanned<ArgValue>,
        what: &str,
    ) -> Option<Spanned<T>> {
        let parsed = value.value.as_str().parse::<T>();
        let number = parsed
            .inspect_err(|_| self.invalid(&text(value), what, "write a whole number, 0 or greater"))
            .ok()?;
        Some(Spanned::new(number, value.range))
    }

    /// `true` or `false`.
    pub(super) fn boolean(&mut self, value: &Spanned<ArgValue>) -> Option<bool> {
        self.choice(value, "boolean", &["true", "false"])
            .map(|word| word.value == "true")
    }

    /// `warn`, `quarantine` or `fail`.
    pub(super) fn policy(&mut self, value: &Spanned<ArgValue>) -> Option<OnFail> {
        self.one_of(value, "policy", &OnFail::ALL, OnFail::as_str)
    }

    /// The `on_fail=` of a tag.
    pub(super) fn on_fail(&mut self, tag: &TagNode) -> Option<OnFail> {
        let value = tag.args.named("on_fail")?;
        self.policy(value)
    }

    /// Reports an unknown tag among the tags of these positions. Returns the known one that was
    /// probably meant.
    pub(super) fn unknown_tag(
        &mut self,
        tag: &TagNode,
        positions: &[TagPosition],
    ) -> Option<&'static str> {
        let known: Vec<&str> = positions
            .iter()
            .flat_map(|position| tags_at(*position))
            .collect();
        let near = nearest_tag(&tag.name, positions);
        self.report(codes::unknown_tag(
            self.span(tag.name_range),
            &tag.name,
            near,
            &known,
        ));
        near
    }
}
