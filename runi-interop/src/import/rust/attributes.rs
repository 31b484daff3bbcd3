//! Reads doc comments, `#[serde(…)]` and `#[runi(…)]`.
//!
//! See the [Serde attributes](https://serde.rs/attributes.html).

use super::case::RenameRule;
use super::range;
use crate::import::code::{self, AnnotationKind, CodeAnnotation, KeywordValue};
use proc_macro2::{Delimiter, Span, TokenStream, TokenTree};
use runi_lang::syntax::write;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::interop::{FOREIGN_VALUE, foreign_value};

#[derive(Default)]
pub(super) struct TypeAttributes {
    pub(super) doc: String,
    pub(super) case: Option<RenameRule>,
    /// Whether all fields are optional.
    pub(super) default: bool,
    pub(super) transparent: bool,
    /// The type that is written instead, from `#[serde(into = "…")]`.
    pub(super) into: Option<syn::Type>,
    /// Whether variants are serialized as numbers.
    pub(super) numbers: bool,
    pub(super) name: Option<String>,
    pub(super) annotations: Vec<CodeAnnotation>,
}

/// The attributes of a field or a variant.
#[derive(Default)]
pub(super) struct FieldAttributes {
    pub(super) doc: String,
    pub(super) rename: Option<String>,
    pub(super) skip: bool,
    pub(super) flatten: bool,
    pub(super) optional: bool,
    pub(super) default: bool,
    pub(super) annotations: Vec<CodeAnnotation>,
}

impl TypeAttributes {
    pub(super) fn read(
        path: &str,
        attributes: &[syn::Attribute],
        problems: &mut Vec<Diagnostic>,
    ) -> Self {
        let mut out = Self {
            doc: doc(attributes),
            ..Self::default()
        };

        for word in attribute_items(path, attributes, "derive", problems) {
            out.numbers |= word.name.ends_with("_repr");
            // `serde_with` writes such a type as text.
            if word.name == "SerializeDisplay" {
                out.into = syn::parse_str("String").ok();
            }
        }

        for word in attribute_items(path, attributes, "serde", problems) {
            match word.name.as_str() {
                "rename_all" => {
                    out.case = word
                        .text()
                        .and_then(|text| case(path, &text, word.span, problems))
                }
                "default" => out.default = true,
                "transparent" => out.transparent = true,
                "into" => match word.text().map(|text| syn::parse_str(&text)) {
                    Some(Ok(ty)) => out.into = Some(ty),
                    _ => problems.push(Diagnostic::new(
                        &FOREIGN_VALUE,
                        DiagnosticSpan::range(path, range(word.span)),
                        "`#[serde(into = …)]` must contain the name of a type",
                    )),
                },
                "deny_unknown_fields" => out.annotations.push(
                    word.annotation(AnnotationKind::Contract("@drift(extra=fail)".to_owned())),
                ),
                _ => {}
            }
        }

        for word in attribute_items(path, attributes, "runi", problems) {
            match (word.name.as_str(), word.value()) {
                ("rule", _) if word.args.is_some() => {
                    out.annotations.push(word.annotation(word.rule()))
                }
                (name, value) => match code::contract_keyword(name, &value) {
                    AnnotationKind::Name(name) => out.name = Some(name),
                    meaning => out.annotations.push(word.annotation(meaning)),
                },
            }
        }

        out
    }
}

impl FieldAttributes {
    /// `column` is the name of the column that the tags belong to.
    pub(super) fn read(
        path: &str,
        column: &str,
        attributes: &[syn::Attribute],
        problems: &mut Vec<Diagnostic>,
    ) -> Self {
        let mut out = Self {
            doc: doc(attributes),
            ..Self::default()
        };

        for word in attribute_items(path, attributes, "serde", problems) {
            match word.name.as_str() {
                "rename" => out.rename = word.text(),
                "skip" | "skip_serializing" => out.skip = true,
                "flatten" => out.flatten = true,
                "skip_serializing_if" => out.optional = true,
                "default" => match word.text() {
                    None => out.default = true,
                    Some(function) => {
                        out.optional = true;
                        let loss = format!("the default is dropped: `{function}` computes it");
                        out.annotations
                            .push(word.annotation(AnnotationKind::Loss(loss)));
                    }
                },
                "alias" => {
                    if let Some(old) = word.text() {
                        out.annotations.push(word.annotation(code::field_keyword(
                            column,
                            "renamed_from",
                            &KeywordValue::Text(old),
                        )));
                    }
                }
                "with" | "serialize_with" | "deserialize_with" => {
                    let loss = format!(
                        "the serialization by `{}` is ignored",
                        word.text().unwrap_or_default()
                    );
                    out.annotations
                        .push(word.annotation(AnnotationKind::Loss(loss)));
                }
                "other" => out.annotations.push(word.annotation(AnnotationKind::Loss(
                    "`#[serde(other)]` is dropped: contracts reject unknown values".to_owned(),
                ))),
                _ => {}
            }
        }

        for word in attribute_items(path, attributes, "runi", problems) {
            match (word.name.as_str(), word.value()) {
                ("skip", KeywordValue::None) => out.skip = true,
                ("name" | "rename", KeywordValue::Text(name)) => out.rename = Some(name),
                ("default", KeywordValue::Args(args)) => {
                    // `default(sql = "now()")` is an expression, not a string.
                    let sql = args.strip_prefix("sql=").unwrap_or(&args);
                    let sql = sql
                        .strip_prefix('"')
                        .and_then(|sql| sql.strip_suffix('"'))
                        .unwrap_or(sql);
                    out.annotations
                        .push(word.annotation(AnnotationKind::Tag(format!("@default({sql})"))));
                }
                ("enum" | "values", KeywordValue::Args(args)) => {
                    let values = args
                        .split(", ")
                        .map(|value| value.trim_matches('"').to_owned())
                        .collect();
                    out.annotations
                        .push(word.annotation(AnnotationKind::Enum(values)));
                }
                (name, value) => out
                    .annotations
                    .push(word.annotation(code::field_keyword(column, name, &value))),
            }
        }

        out
    }
}

fn case(path: &str, text: &str, span: Span, problems: &mut Vec<Diagnostic>) -> Option<RenameRule> {
    let known: Vec<&str> = RenameRule::ALL.iter().map(|(name, _)| *name).collect();
    let found = RenameRule::ALL
        .iter()
        .find(|(name, _)| *name == text)
        .map(|(_, case)| *case);
    if found.is_none() {
        problems.push(foreign_value(
            DiagnosticSpan::range(path, range(span)),
            "value for `rename_all`",
            text,
            "",
            &known,
        ));
    }
    found
}

fn doc(attributes: &[syn::Attribute]) -> String {
    let line = |attribute: &syn::Attribute| match &attribute.meta {
        syn::Meta::NameValue(pair) if pair.path.is_ident("doc") => match &pair.value {
            syn::Expr::Lit(syn::ExprLit {
                lit: syn::Lit::Str(text),
                ..
            }) => {
                let text = text.value();
                Some(text.strip_prefix(' ').unwrap_or(&text).to_owned())
            }
            _ => None,
        },
        _ => None,
    };
    attributes
        .iter()
        .filter_map(line)
        .collect::<Vec<_>>()
        .join("\n")
}

/// One item in the list of an attribute.
struct AttributeItem {
    name: String,
    span: Span,
    /// After `=`.
    equals: Option<Vec<TokenTree>>,
    args: Option<TokenStream>,
}

fn attribute_items(
    path: &str,
    attributes: &[syn::Attribute],
    name: &str,
    problems: &mut Vec<Diagnostic>,
) -> Vec<AttributeItem> {
    let mut found = Vec::new();
    for attribute in attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident(name))
    {
        if let syn::Meta::List(list) = &attribute.meta {
            let items = split_items(&list.tokens);
            if let Some(invalid) = items.iter().find(|word| word.name.is_empty()) {
                let message = format!(
                    "`#[{name}(…)]` must contain a list of `word`, `word = value` or \
                     `word(values)`"
                );
                problems.push(Diagnostic::new(
                    &FOREIGN_VALUE,
                    DiagnosticSpan::range(path, range(invalid.span)),
                    message,
                ));
            }
            found.extend(items.into_iter().filter(|word| !word.name.is_empty()));
        }
    }

    found
}

fn split_items(tokens: &TokenStream) -> Vec<AttributeItem> {
    split_arguments(tokens)
        .iter()
        .filter_map(|item| parse_item(item))
        .collect()
}

fn parse_item(tokens: &[TokenTree]) -> Option<AttributeItem> {
    let (first, rest) = tokens.split_first()?;
    let name = match first {
        // Only the last segment of a path counts: `serde_repr::Serialize_repr`.
        TokenTree::Ident(_) => tokens
            .iter()
            .take_while(|token| !is(token, '='))
            .filter_map(|token| match token {
                TokenTree::Ident(ident) => Some(ident.to_string()),
                _ => None,
            })
            .last()?,
        _ => String::new(),
    };

    let last = rest.last().unwrap_or(first);
    let span = first
        .span()
        .join(last.span())
        .unwrap_or_else(|| first.span());
    let mut word = AttributeItem {
        name: name.trim_start_matches("r#").to_owned(),
        span,
        equals: None,
        args: None,
    };

    match rest.first() {
        Some(token) if is(token, '=') => word.equals = rest.get(1..).map(<[TokenTree]>::to_vec),
        Some(TokenTree::Group(group)) if group.delimiter() == Delimiter::Parenthesis => {
            word.args = Some(group.stream())
        }
        _ => {}
    }
    Some(word)
}

fn is(token: &TokenTree, c: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == c)
}

/// The value of a string literal, or else the tokens without spaces. Also returns whether it was a
/// string literal.
fn plain_text(tokens: &[TokenTree]) -> (String, bool) {
    if let [TokenTree::Literal(literal)] = tokens
        && let syn::Lit::Str(text) = syn::Lit::new(literal.clone())
    {
        return (text.value(), true);
    }
    (tokens.iter().map(ToString::to_string).collect(), false)
}

impl AttributeItem {
    fn annotation(&self, meaning: AnnotationKind) -> CodeAnnotation {
        CodeAnnotation {
            meaning,
            range: range(self.span),
        }
    }

    /// The text after `=`, or that of `serialize` in parentheses.
    fn text(&self) -> Option<String> {
        if let Some(tokens) = &self.equals {
            return Some(plain_text(tokens).0);
        }
        let inner = split_items(self.args.as_ref()?);
        inner
            .iter()
            .find(|word| word.name == "serialize")
            .or(inner.first())
            .and_then(Self::text)
    }

    /// The value in contract syntax.
    fn value(&self) -> KeywordValue {
        match (&self.equals, &self.args) {
            (Some(tokens), _) => KeywordValue::Text(plain_text(tokens).0),
            (None, Some(args)) => KeywordValue::Args(arguments(args).join(", ")),
            (None, None) => KeywordValue::None,
        }
    }

    /// `rule("title", "expression", on_fail = warn)`.
    fn rule(&self) -> AnnotationKind {
        let items = self.args.as_ref().map(split_arguments).unwrap_or_default();
        let args: Vec<(String, String)> = items
            .iter()
            .map(|item| named(item))
            .map(|(name, value)| (name, plain_text(value).0))
            .collect();
        let policy = args
            .iter()
            .find_map(|(name, value)| (name == "on_fail").then(|| format!("(on_fail={value})")))
            .unwrap_or_default();
        let unnamed: Vec<&str> = args
            .iter()
            .filter(|(name, _)| name.is_empty())
            .map(|(_, value)| value.as_str())
            .collect();

        match unnamed.as_slice() {
            [title, sql] => {
                let title = write::text(&write::words(title)).unwrap_or_default();
                AnnotationKind::Contract(format!("@rule{policy} {title}: {}", write::words(sql)))
            }
            rest => {
                AnnotationKind::Contract(format!("@rule{policy} {}", write::words(&rest.join(" "))))
            }
        }
    }
}

/// Arguments in parentheses, in contract syntax.
fn arguments(args: &TokenStream) -> Vec<String> {
    let argument = |item: &Vec<TokenTree>| {
        let (name, value) = named(item);
        let (text, quoted) = plain_text(value);
        // Words without quotes stay without quotes.
        let value = if quoted {
            write::argument(&text).unwrap_or_default()
        } else {
            text
        };
        if name.is_empty() {
            value
        } else {
            format!("{name}={value}")
        }
    };
    split_arguments(args).iter().map(argument).collect()
}

fn split_arguments(args: &TokenStream) -> Vec<Vec<TokenTree>> {
    let tokens: Vec<TokenTree> = args.clone().into_iter().collect();
    tokens
        .split(|token| is(token, ','))
        .filter(|item| !item.is_empty())
        .map(<[TokenTree]>::to_vec)
        .collect()
}

fn named(item: &[TokenTree]) -> (String, &[TokenTree]) {
    match item {
        [TokenTree::Ident(name), equals, value @ ..] if is(equals, '=') => {
            (name.to_string(), value)
        }
        _ => (String::new(), item),
    }
}
