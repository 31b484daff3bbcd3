//! Reads reusable steps, and the tags below all steps.

use super::args::{TagNode, text};
use super::context::{LowerContext, SeenNames, child, children, doc, name, tags, tokens};
use super::contract::until;
use super::scenario_tags::{TagsAbove, tag_above};
use super::sql::titled_sql;
use super::types::TypePosition;
use super::{action, examples};
use crate::ast::{Spanned, StepBody, StepDef, StepParam};
use crate::syntax::tags::{TagPosition, positions_of};
use crate::syntax::text::unquote;
use crate::syntax::{SyntaxKind, SyntaxNode};
use rowan::TextRange;
use runi_model::contract::{OnFail, PrivacyRelease};
use runi_model::ir::MinGroup;
use runi_model::types::DataType;

/// Adds `@when`, `@then`, `@do` or `@on_fail` to a body. Returns false for any other tag.
pub(super) fn body_tag(
    cx: &mut LowerContext<'_>,
    tag: &TagNode,
    body: &mut StepBody,
    on_fail: &mut Option<Spanned<OnFail>>,
) -> bool {
    match tag.name.as_str() {
        "when" => {
            cx.check_args(tag, 0, &[]);
            body.when.extend(titled_sql(tag));
        }
        "then" => {
            cx.check_args(tag, 0, &[]);
            body.then.extend(titled_sql(tag));
        }
        "do" => {
            cx.check_args(tag, 0, &[]);
            body.actions.extend(action::do_block(cx, tag));
        }
        "on_fail" => {
            cx.check_args(tag, 1, &[]);
            if let Some(first) = on_fail {
                cx.duplicate(tag.name_range, "`@on_fail`", first.range);
            } else if let Some(value) = cx.required(tag, "a policy", "@on_fail(warn)") {
                *on_fail = cx
                    .policy(&value)
                    .map(|policy| Spanned::new(policy, tag.range()));
            }
        }
        _ => return false,
    }

    true
}

/// Reads a `Step:`. `None` when it has no name.
pub(super) fn definition(cx: &mut LowerContext<'_>, item: &SyntaxNode) -> Option<StepDef> {
    let name = name(item)?;
    let keyword = tokens(item)
        .find(|token| token.kind() == SyntaxKind::StepKw)?
        .text_range()
        .start();

    let mut above = TagsAbove::default();
    let mut body = StepBody::default();
    let mut on_fail = None;
    for tag in tags(item) {
        if tag.name_range.start() < keyword {
            tag_above(cx, &tag, &mut above, false);
        } else if !body_tag(cx, &tag, &mut body, &mut on_fail) {
            if positions_of(&tag.name).is_some() {
                cx.misplaced(
                    &tag,
                    "remove it; a `Step:` has only `@when`, `@then`, `@do` and `@on_fail`",
                );
            } else {
                cx.unknown_tag(&tag, &[TagPosition::Step]);
            }
        }
    }

    action::check_body(cx, &mut body);
    Some(StepDef {
        name,
        version: version(cx, item),
        range: item.text_range(),
        doc: doc(item),
        module: above.module,
        accepted: above.accepted,
        params: params(cx, item),
        needs: columns(cx, item, SyntaxKind::Needs),
        gives: columns(cx, item, SyntaxKind::Gives),
        body,
        on_fail,
        examples: examples::examples(cx, item),
    })
}

fn version(cx: &mut LowerContext<'_>, item: &SyntaxNode) -> Option<Spanned<u32>> {
    let suffix = child(item, SyntaxKind::VersionSuffix)?;
    let number = tokens(&suffix).find(|token| token.kind() == SyntaxKind::Number)?;
    version_number(cx, number.text(), number.text_range())
}

/// The `2` of `X@2`.
pub(super) fn version_number(
    cx: &mut LowerContext<'_>,
    text: &str,
    range: TextRange,
) -> Option<Spanned<u32>> {
    let report = |_| {
        cx.invalid(
            &Spanned::new(text.to_owned(), range),
            "step version",
            "write a whole number, such as `X@2`",
        )
    };
    text.parse()
        .map(|number| Spanned::new(number, range))
        .map_err(report)
        .ok()
}

fn params(cx: &mut LowerContext<'_>, item: &SyntaxNode) -> Vec<StepParam> {
    let mut params = Vec::new();
    let mut seen = SeenNames::default();
    for node in children(item, SyntaxKind::ParamList)
        .flat_map(|list| children(&list, SyntaxKind::ParamDecl))
    {
        let Some(mut name) = name(&node) else {
            continue;
        };
        name.value = name.value.trim_start_matches('$').to_owned();
        if !cx.declare_in(&mut seen, &name.value, name.range, "the parameter") {
            continue;
        }
        let ty = cx.param_type(&node);
        let default = child(&node, SyntaxKind::Default)
            .filter(|default| !default.text().is_empty())
            .map(|default| {
                let text = default.text().to_string();
                Spanned::new(unquote(text.trim()), default.text_range())
            });
        params.push(StepParam { name, ty, default });
    }
    params
}

/// The columns after `needs` or `gives`.
fn columns(
    cx: &mut LowerContext<'_>,
    item: &SyntaxNode,
    kind: SyntaxKind,
) -> Vec<(Spanned<String>, Spanned<DataType>)> {
    let mut columns = Vec::new();
    let mut seen = SeenNames::default();
    for node in children(item, kind).flat_map(|list| children(&list, SyntaxKind::ColumnDecl)) {
        let Some(name) = name(&node) else { continue };
        if cx.declare_in(&mut seen, &name.value, name.range, "the column") {
            let ty = cx.type_below(&node, TypePosition::Signature);
            columns.push((name, ty));
        }
    }
    columns
}

/// The name in `@contract(Name)`.
pub(super) fn contract_name(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Spanned<String>> {
    cx.single(tag, "a contract", "@contract(Name)")
        .map(|value| text(&value))
}

/// `@release` below a step of a scenario.
pub(super) fn release(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Spanned<PrivacyRelease>> {
    const EXAMPLE: &str = "@release(field, because=\"why\", by=\"@who\", until=2027-01-31)";
    cx.check_args(tag, 1, &["because", "by", "until"]);
    let field = cx.required(tag, "the sensitive field", EXAMPLE)?;
    let because = cx.required_named(tag, "because", "`because=`, a reason", EXAMPLE)?;
    let by = cx.required_named(tag, "by", "`by=`, the responsible person or role", EXAMPLE)?;
    let release = PrivacyRelease {
        field: text(&field).value,
        because: text(&because).value,
        by: text(&by).value,
        until: until(cx, tag),
    };
    Some(Spanned::new(release, tag.range()))
}

/// `@min_group` below a step of a scenario.
pub(super) fn min_group(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<Spanned<MinGroup>> {
    const EXAMPLE: &str = "@min_group(10, of=person_id)";
    cx.check_args(tag, 1, &["of"]);
    let size = cx.required(tag, "the smallest number of members", EXAMPLE)?;
    let of = cx.required_named(
        tag,
        "of",
        "`of=`, the column that identifies a member",
        EXAMPLE,
    )?;

    let size: Spanned<u64> = cx.number(&size, "number of members")?;
    if size.value < 2 {
        cx.invalid(
            &Spanned::new(size.value.to_string(), size.range),
            "number of members",
            "write a number greater than 1",
        );
        return None;
    }

    Some(Spanned::new(
        MinGroup {
            size: size.value,
            of: text(&of).value,
        },
        tag.range(),
    ))
}
