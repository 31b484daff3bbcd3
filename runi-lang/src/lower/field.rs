//! Reads the fields of contracts.

use super::args::{TagNode, text};
use super::context::{LowerContext, children, name, tags};
use super::contract::{classification, deprecated, duplicates};
use super::types::TypePosition;
use crate::ast::{ArgValue, ItemSpans, Spanned};
use crate::syntax::tags::{TagPosition, positions_of};
use crate::syntax::text::unquote;
use crate::syntax::{SyntaxKind, SyntaxNode};
use runi_model::contract::{
    Contract, Field, FieldPath, Mask, NestedField, PathSegment, UniqueKey, ValueRange,
};
use runi_model::diagnostics::contracts::{no_common_role, unknown_nested_field};
use runi_model::diagnostics::names::unknown_column;
use runi_model::types::DataType;

/// The tags that a nested field can have.
const NESTED_TAGS: &[&str] = &[
    "required",
    "range",
    "length",
    "matches",
    "format",
    "pii",
    "access",
    "classification",
];

/// Reads a field. A duplicate is reported and left out.
pub(super) fn field(
    cx: &mut LowerContext<'_>,
    node: &SyntaxNode,
    contract: &str,
    spans: &mut ItemSpans,
) -> Option<Field> {
    let name = name(node)?;
    let key = [contract, "/field/", name.value.as_str()].concat();
    if !cx.declare(spans, key.clone(), name.range, "the field") {
        return None;
    }

    let ty = cx.type_below(node, TypePosition::Contract);
    spans.0.insert([key.as_str(), "/type"].concat(), ty.range);
    let mut field = Field::new(name.value, ty.value);
    tags_and_description(cx, node, &key, &mut field, spans);
    Some(field)
}

/// Reads a nested field, and adds it to its column, which inherits its labels.
pub(super) fn nested_field(
    cx: &mut LowerContext<'_>,
    node: &SyntaxNode,
    contract: &mut Contract,
    spans: &mut ItemSpans,
) {
    let Some(name) = name(node) else { return };
    let Some(at) = contract.fields.iter().position(|it| it.name == name.value) else {
        let known: Vec<String> = contract.fields.iter().map(|it| it.name.clone()).collect();
        let span = cx.span(name.range);
        return cx.report(unknown_column(span, &name.value, &contract.name, &known));
    };
    let Some(column) = contract.fields.get_mut(at) else {
        return;
    };
    let Some((path, mut field)) = resolve_path(cx, node, column) else {
        return;
    };

    let range = children(node, SyntaxKind::PathSegment)
        .fold(name.range, |range, part| range.cover(part.text_range()));
    let key = [contract.name.as_str(), "/field/", field.name.as_str()].concat();
    if !cx.declare(spans, key.clone(), range, "the field") {
        return;
    }
    tags_and_description(cx, node, &key, &mut field, spans);

    let labels = &mut column.sensitivity;
    if !labels.inherit(&field.sensitivity, contract.classification) {
        let span = cx.span(spans.get(&format!("{key}/@access")).unwrap_or(range));
        cx.report(no_common_role(span, &column.name, &labels.access));
    }
    column.rules.nested.push(NestedField {
        path,
        rules: field.rules,
        sensitivity: field.sensitivity,
        description: field.description,
    });
}

/// The path of a nested field, and a field without tags that has its name and type.
fn resolve_path(
    cx: &mut LowerContext<'_>,
    node: &SyntaxNode,
    column: &Field,
) -> Option<(FieldPath, Field)> {
    let (mut path, mut ty) = (FieldPath::default(), &column.ty);

    for part in children(node, SyntaxKind::PathSegment) {
        let segment = match part.text().to_string().strip_prefix('.') {
            Some(member) => PathSegment::Member(unquote(member)),
            None => PathSegment::Elements,
        };

        let Some(selected) = segment.select(ty) else {
            // An invalid type has already been reported.
            if *ty != DataType::Unknown {
                let (span, parent) = (cx.span(part.text_range()), format!("{}{path}", column.name));
                cx.report(unknown_nested_field(span, &parent, ty, &segment));
            }
            return None;
        };
        ty = selected;
        path.0.push(segment);
    }

    let field = Field::new(format!("{}{path}", column.name), ty.clone());
    Some((path, field))
}

/// Reads what follows the declaration of a field. `key` is the field's key in `spans`.
fn tags_and_description(
    cx: &mut LowerContext<'_>,
    node: &SyntaxNode,
    key: &str,
    field: &mut Field,
    spans: &mut ItemSpans,
) {
    let mut descriptions = children(node, SyntaxKind::Description);
    if let Some(first) = descriptions.next() {
        field.description = unquote(&first.text().to_string());
        if let Some(second) = descriptions.next() {
            cx.duplicate(second.text_range(), "the description", first.text_range());
        }
    }

    for tag in tags(node) {
        let is_column_only =
            node.kind() == SyntaxKind::NestedField && !NESTED_TAGS.contains(&tag.name.as_str());

        match positions_of(&tag.name) {
            Some(positions) if positions.contains(&TagPosition::Field) && is_column_only => {
                cx.misplaced(
                    &tag,
                    "it applies to whole columns; put it on the column, or select the nested \
                     field into a column of its own",
                );
            }
            Some(positions) if positions.contains(&TagPosition::Field) => {
                let tag_key = [key, "/@", tag.name.as_str()].concat();
                if cx.declare_tag(spans, tag_key, &tag) {
                    field_tag(cx, &tag, field);
                }
            }
            Some(positions) if positions.contains(&TagPosition::Contract) => {
                cx.misplaced(
                    &tag,
                    "put it on a line of its own; it belongs to the contract",
                );
            }
            Some(_) => cx.misplaced(&tag, "move it to a feature file"),
            None => {
                if let Some(near) = cx.unknown_tag(&tag, &[TagPosition::Field]) {
                    field_tag(cx, &tag.renamed(near), field);
                }
            }
        }
    }
}

fn field_tag(cx: &mut LowerContext<'_>, tag: &TagNode, field: &mut Field) {
    match tag.name.as_str() {
        "required" => {
            cx.check_args(tag, 0, &["on_fail"]);
            field.rules.required = Some(cx.on_fail(tag));
        }
        "unique" => {
            cx.check_args(tag, 0, &["duplicates", "on_fail"]);
            let duplicates = duplicates(cx, tag);
            let on_fail = cx.on_fail(tag);
            field.rules.unique = Some(UniqueKey {
                columns: vec![field.name.clone()],
                primary: false,
                duplicates,
                order: None,
                on_fail,
            });
        }
        "range" => field.rules.range = bounds(cx, tag, "@range(min=0, max=100)"),
        "length" => {
            field.rules.length = bounds(cx, tag, "@length(min=1, max=20)");
            for name in ["min", "max"] {
                let Some(value) = tag.args.named(name) else {
                    continue;
                };
                let number: Option<Spanned<u64>> = cx.number(value, "length");
                if let (None, Some(length)) = (number, &mut field.rules.length) {
                    let bound = if name == "min" {
                        &mut length.min
                    } else {
                        &mut length.max
                    };
                    *bound = None;
                }
            }
        }
        "matches" => {
            cx.check_args(tag, 1, &["on_fail"]);
            let on_fail = cx.on_fail(tag);
            if let Some(pattern) =
                cx.required(tag, "a regular expression", "@matches(\"[A-Z]{3}\")")
            {
                field.rules.matches = Some((text(&pattern).value, on_fail));
            }
        }
        "format" => {
            cx.check_args(tag, 1, &["on_fail"]);
            let on_fail = cx.on_fail(tag);
            if let Some(format) = cx.required(tag, "a format", "@format(email)") {
                field.rules.format = Some((text(&format).value, on_fail));
            }
        }
        "enum_policy" | "type" => {
            cx.check_args(tag, 0, &["on_fail"]);
            let policy = cx.on_fail(tag);
            if tag.args.named("on_fail").is_none() {
                cx.missing_argument(
                    tag,
                    "`on_fail=`",
                    &format!("@{}(on_fail=quarantine)", tag.name),
                );
            } else if tag.name == "type" {
                field.rules.conversion = policy;
            } else {
                field.rules.enumeration = policy;
            }
        }
        "pii" => {
            field.sensitivity.pii = cx
                .single(tag, "a category", "@pii(email)")
                .map(|value| text(&value).value)
        }
        "access" => {
            cx.check_args(tag, usize::MAX, &[]);
            field.sensitivity.access = cx.required_list(tag, "a role", "@access(support)");
        }
        "classification" => field.sensitivity.classification = classification(cx, tag),
        "mask" => field.sensitivity.mask = mask(cx, tag),
        "unit" => {
            field.unit = cx
                .single(tag, "a unit", "@unit(USD)")
                .map(|value| text(&value).value)
        }
        "default" => {
            field.default = cx
                .single(tag, "a value", "@default(0)")
                .map(|value| sql_literal(&value.value))
        }
        "deprecated" => field.deprecated = Some(deprecated(cx, tag)),
        _ => {}
    }
}

/// Converts quoted text to an SQL string. A bare word stays unchanged.
fn sql_literal(value: &ArgValue) -> String {
    match value {
        ArgValue::Text(text) => runi_model::sql::literal(text),
        ArgValue::Word(word) => word.clone(),
    }
}

/// The arguments of `@range` and `@length`.
fn bounds(cx: &mut LowerContext<'_>, tag: &TagNode, example: &str) -> Option<ValueRange> {
    cx.check_args(tag, 0, &["min", "max", "exclusive", "on_fail"]);
    let bound = |name| tag.text(name).map(|value| value.value);
    let (min, max) = (bound("min"), bound("max"));
    if min.is_none() && max.is_none() {
        cx.missing_argument(tag, "`min=` or `max=`", example);
        return None;
    }
    let exclusive = tag
        .args
        .named("exclusive")
        .and_then(|value| cx.boolean(value))
        .unwrap_or(false);
    Some(ValueRange {
        min,
        max,
        exclusive,
        on_fail: cx.on_fail(tag),
    })
}

fn mask(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Mask> {
    let kind = cx.required(tag, "a kind of mask", "@mask(hash)")?;
    let kind = cx.choice(
        &kind,
        "kind of mask",
        &[
            "null",
            "redact",
            "hash",
            "tokenise",
            "encrypt",
            "partial",
            "generalise",
        ],
    )?;

    let known: &[&str] = match kind.value.as_str() {
        "partial" => &["keep"],
        "generalise" => &["to"],
        _ => &[],
    };
    cx.check_args(tag, 1, known);

    Some(match kind.value.as_str() {
        "null" => Mask::Null,
        "redact" => Mask::Redact,
        "hash" => Mask::Hash,
        "tokenise" => Mask::Tokenise,
        "encrypt" => Mask::Encrypt,
        "partial" => {
            let keep = cx.required_named(
                tag,
                "keep",
                "`keep=`, the number of characters to keep",
                "@mask(partial, keep=4)",
            )?;
            Mask::Partial {
                keep: cx.number(&keep, "number of characters")?.value,
            }
        }
        _ => {
            let to = cx.required_named(
                tag,
                "to",
                "`to=`, a step such as `10` or `month`",
                "@mask(generalise, to=10)",
            )?;
            Mask::Generalise {
                to: text(&to).value,
            }
        }
    })
}
