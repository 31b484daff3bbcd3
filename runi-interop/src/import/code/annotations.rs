//! Converts tags and attributes to contract syntax, and parses that with the contract parser.
//!
//! So sources support all tags of the language, with the same arguments and the same suggestions in
//! error messages.

use crate::import::bound::BoundKind;
use runi_lang::lower;
use runi_lang::syntax::{FileKind, parse, write};
use runi_model::contract::{Contract, Field};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, TextRange, TextSize};
use runi_model::diagnostics::interop::{FOREIGN_VALUE, foreign_tag};
use runi_model::types::DataType;

/// One tag or attribute of a field or a type.
#[derive(Debug, Clone)]
pub(in crate::import) struct CodeAnnotation {
    pub(in crate::import) meaning: AnnotationKind,
    pub(in crate::import) range: TextRange,
}

#[derive(Debug, Clone)]
#[cfg_attr(
    not(feature = "import-go"),
    expect(dead_code, reason = "only Go uses some variants")
)]
pub(in crate::import) enum AnnotationKind {
    /// A field's tag, as a contract writes it: `@pii(email)`.
    Tag(String),
    /// A tag that follows from something else, such as a validator. An explicit tag takes
    /// precedence.
    Implied(String),
    /// A contract's tag: `@rule "positive": a > 0`.
    Contract(String),
    Name(String),
    /// A default as the source writes it.
    Default(String),
    /// The type, in contract syntax.
    Type(String),
    Description(String),
    /// Whether the field is required.
    Required(bool),
    /// Part of the primary key.
    Key,
    /// The allowed values.
    Enum(Vec<String>),
    /// A value that is not allowed.
    Not(String),
    /// A bound for a number, or for the length of a string.
    Bound(AnnotationBound),
    /// Something that contracts cannot express, with the message for the loss.
    Loss(String),
}

/// A bound. Its meaning depends on the type of the field.
#[derive(Debug, Clone)]
pub(in crate::import) struct AnnotationBound {
    pub(in crate::import) kind: BoundKind,
    pub(in crate::import) value: String,
    /// The validator that sets it, for messages: `gte`.
    pub(in crate::import) word: String,
}

/// The name after `@`.
pub(super) fn tag_name(tag: &str) -> &str {
    let name = tag.trim_start().trim_start_matches('@');
    name.split(|c: char| !c.is_alphanumeric() && c != '_')
        .next()
        .unwrap_or_default()
}

/// Parses the tags of a field on a placeholder column, then sets its real name and type.
pub(super) fn parse_field(
    path: &str,
    column: &str,
    ty: DataType,
    annotations: &[CodeAnnotation],
    problems: &mut Vec<Diagnostic>,
) -> Field {
    let mut text = String::from("Contract: C\n  f string");
    let explicit: Vec<&str> = annotations
        .iter()
        .filter_map(|annotation| {
            if let AnnotationKind::Tag(tag) = &annotation.meaning {
                Some(tag_name(tag))
            } else {
                None
            }
        })
        .collect();

    let mut pieces = Vec::new();
    for CodeAnnotation { meaning, range } in annotations {
        let tag = match meaning {
            AnnotationKind::Tag(tag) => Some(tag.clone()),
            AnnotationKind::Implied(tag) => {
                (!explicit.contains(&tag_name(tag))).then(|| tag.clone())
            }
            AnnotationKind::Default(value) => {
                default_argument(&ty, value).map(|value| format!("@default({value})"))
            }
            _ => None,
        };
        if let Some(tag) = tag {
            text.push(' ');
            pieces.push((text.len(), *range));
            text.push_str(&tag);
        }
    }
    text.push('\n');

    let read = parse_contract(path, &text, &pieces, problems)
        .and_then(|contract| contract.fields.into_iter().next());
    let mut field = read.unwrap_or_else(|| Field::new(column, DataType::String));
    column.clone_into(&mut field.name);
    if let Some(unique) = &mut field.rules.unique {
        unique.columns = vec![column.to_owned()];
    }
    field.ty = ty;
    field
}

/// A default as an argument of `@default`. Numbers, booleans, null and function calls stay as they
/// are; everything else is quoted.
fn default_argument(ty: &DataType, value: &str) -> Option<String> {
    let bare = ty.is_numeric()
        || matches!(ty, DataType::Boolean)
        || value.ends_with(')')
        || value.eq_ignore_ascii_case("null");
    if bare {
        Some(value.to_owned())
    } else {
        write::text(value)
    }
}

/// Parses the tags for a contract into a contract without columns.
pub(super) fn parse_contract_tags(
    path: &str,
    name: &str,
    annotations: &[CodeAnnotation],
    problems: &mut Vec<Diagnostic>,
) -> Contract {
    let mut text = String::from("Contract: C\n");
    let mut pieces = Vec::new();
    for CodeAnnotation { meaning, range } in annotations {
        if let AnnotationKind::Contract(tag) = meaning {
            text.push_str("  ");
            pieces.push((text.len(), *range));
            text.push_str(tag);
            text.push('\n');
        }
    }
    let read = parse_contract(path, &text, &pieces, problems);
    let mut contract = read.unwrap_or_else(|| Contract::new(name));
    name.clone_into(&mut contract.name);
    contract
}

/// Parses a type in contract syntax.
pub(super) fn parse_type(
    path: &str,
    words: &str,
    range: TextRange,
    problems: &mut Vec<Diagnostic>,
) -> DataType {
    let before = problems.len();
    let text = format!("Contract: C\n  f {words}\n");
    let field = parse_contract(path, &text, &[(0, range)], problems)
        .and_then(|contract| contract.fields.into_iter().next());

    match field {
        Some(field) if problems.len() == before && field == Field::new("f", field.ty.clone()) => {
            field.ty
        }
        _ if problems.len() > before => DataType::Unknown,
        _ => {
            problems.push(Diagnostic::new(
                &FOREIGN_VALUE,
                DiagnosticSpan::range(path, range),
                format!("`{words}` is not a valid type"),
            ));
            DataType::Unknown
        }
    }
}

/// Parses a text with one contract. `pieces` maps its offsets to ranges of the source, so that
/// problems are reported there.
fn parse_contract(
    path: &str,
    text: &str,
    pieces: &[(usize, TextRange)],
    problems: &mut Vec<Diagnostic>,
) -> Option<Contract> {
    let (file, found) = lower::contracts(path, &parse(text, FileKind::Contract));
    let span = |at: Option<TextRange>| {
        let at = at.map_or(0, |range| usize::from(range.start()));
        let piece = pieces
            .iter()
            .rfind(|(start, _)| *start <= at)
            .or_else(|| pieces.first());
        piece.map_or(TextRange::empty(TextSize::new(0)), |(_, range)| *range)
    };
    problems.extend(found.iter().map(|problem| {
        foreign_tag(
            DiagnosticSpan::range(path, span(problem.span.text_range())),
            problem,
        )
    }));
    file.contracts.into_iter().next()
}
