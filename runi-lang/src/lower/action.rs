//! Reads the actions of a `@do`.

use super::args::TagNode;
use super::context::{LowerContext, SeenNames, unquoted};
use super::sql::{BodyText, token_range};
use crate::ast::{DoBlock, Spanned, SpannedSql, StepAction, StepBody};
use crate::syntax::{SyntaxKind, SyntaxToken};
use rowan::TextRange;
use runi_model::diagnostics::nearest_word;
use runi_model::diagnostics::syntax as codes;

const FORMS: &str = "write `column = expression`, `rename a to b`, `drop a, b`, `keep a, b`, \
     `drop where e`, `keep where e`, or a query that begins with `select` or `with`";

/// Reads a `@do`. The parser has reported a missing body.
pub(super) fn do_block(cx: &mut LowerContext<'_>, tag: &TagNode) -> Option<DoBlock> {
    let body = BodyText::new(&tag.body()?);
    let action = if tag.is_body_broken() {
        None
    } else {
        action(cx, &body)
    };
    Some(DoBlock {
        title: tag.title(),
        action: action.unwrap_or(StepAction::Broken),
        range: body.range,
    })
}

/// The first words of all actions except assignments.
const VERBS: [&str; 7] = ["select", "with", "from", "table", "rename", "drop", "keep"];

fn is_word(token: Option<&SyntaxToken>, word: &str) -> bool {
    token.is_some_and(|token| {
        token.kind() == SyntaxKind::Ident && token.text().eq_ignore_ascii_case(word)
    })
}

fn is_equals(token: Option<&SyntaxToken>) -> bool {
    token.is_some_and(|token| token.kind() == SyntaxKind::Eq)
}

/// The verb at the beginning of an action. `None` when the word is a column that is assigned.
fn verb(tokens: &[SyntaxToken]) -> Option<&'static str> {
    if is_equals(tokens.get(1)) {
        return None;
    }
    VERBS.into_iter().find(|verb| is_word(tokens.first(), verb))
}

/// `(select …) intersect (select …)`.
fn is_bracketed_query(tokens: &[SyntaxToken]) -> bool {
    let inner = tokens
        .iter()
        .position(|token| token.kind() != SyntaxKind::LParen);
    inner.is_some_and(|at| {
        at > 0
            && ["select", "with", "from"]
                .iter()
                .any(|verb| is_word(tokens.get(at), verb))
    })
}

/// Reads the action of a `@do`. `None` when it is invalid, which is reported.
fn action(cx: &mut LowerContext<'_>, body: &BodyText) -> Option<StepAction> {
    let tokens = body.tokens.as_slice();
    if is_bracketed_query(tokens) {
        return Some(StepAction::Query(body.whole()));
    }
    match verb(tokens) {
        Some("select" | "with" | "from" | "table") => Some(StepAction::Query(body.whole())),
        Some(verb @ ("drop" | "keep")) if is_word(tokens.get(1), "where") => {
            let Some(condition) = tokens.get(2..).and_then(|condition| body.part(condition)) else {
                unreadable(cx, body.range, &format!("`{verb} where` needs a condition"));
                return None;
            };
            Some(if verb == "drop" {
                StepAction::DropWhere(condition)
            } else {
                StepAction::KeepWhere(condition)
            })
        }
        Some(verb) => columns(cx, body, verb, tokens.get(1..).unwrap_or_default()),
        None => assignments(cx, body, tokens),
    }
}

fn unreadable(cx: &mut LowerContext<'_>, range: TextRange, message: &str) {
    cx.report(codes::unreadable_action(cx.span(range), message, FORMS));
}

/// Splits at commas outside brackets.
fn split(tokens: &[SyntaxToken]) -> Vec<&[SyntaxToken]> {
    let mut depth = 0_usize;
    tokens
        .split(|token| {
            match token.kind() {
                SyntaxKind::LParen | SyntaxKind::LBracket => depth += 1,
                SyntaxKind::RParen | SyntaxKind::RBracket => depth = depth.saturating_sub(1),
                _ => {}
            }
            depth == 0 && token.kind() == SyntaxKind::Comma
        })
        .collect()
}

/// A column's name, or `$param`.
fn column(token: &SyntaxToken) -> Option<Spanned<String>> {
    matches!(
        token.kind(),
        SyntaxKind::Ident | SyntaxKind::Param | SyntaxKind::DoubleQuoted
    )
    .then(|| unquoted(token))
}

/// `rename a to b, …`, `drop a, …`, `keep a, …`.
fn columns(
    cx: &mut LowerContext<'_>,
    body: &BodyText,
    verb: &str,
    tokens: &[SyntaxToken],
) -> Option<StepAction> {
    let mut new_names = Vec::new();
    let mut columns: Vec<Spanned<String>> = Vec::new();
    for part in split(tokens) {
        let range = token_range(part).unwrap_or(body.range);
        if report_other_action(cx, part, range) {
            return None;
        }

        match (verb, part) {
            ("rename", [old, to, new]) if is_word(Some(to), "to") => {
                let (Some(old), Some(new)) = (column(old), column(new)) else {
                    unreadable(cx, range, "`rename` needs two column names");
                    return None;
                };
                columns.push(old);
                new_names.push(new);
            }
            ("drop" | "keep", [name]) if column(name).is_some() => columns.extend(column(name)),
            ("rename", _) => {
                unreadable(cx, range, "`rename` needs `old to new`");
                return None;
            }
            _ => {
                unreadable(
                    cx,
                    range,
                    &format!("`{verb}` needs columns, or `where` and a condition"),
                );
                return None;
            }
        }
    }

    let mut seen = SeenNames::default();
    for column in &columns {
        cx.declare_in(&mut seen, &column.value, column.range, "the column");
    }

    Some(match verb {
        "rename" => StepAction::Rename(columns.into_iter().zip(new_names).collect()),
        "drop" => StepAction::DropColumns(columns),
        _ => StepAction::KeepColumns(columns),
    })
}

/// Reports a part of a list that begins an action of another kind. Returns whether it does.
fn report_other_action(cx: &mut LowerContext<'_>, part: &[SyntaxToken], range: TextRange) -> bool {
    let found = match verb(part) {
        Some(verb) if part.len() > 1 => verb,
        _ if is_equals(part.get(1)) => "column = expression",
        _ => return false,
    };
    cx.report(codes::mixed_actions(cx.span(range), found));
    true
}

/// `column = expression, …`.
fn assignments(
    cx: &mut LowerContext<'_>,
    body: &BodyText,
    tokens: &[SyntaxToken],
) -> Option<StepAction> {
    let mut result: Vec<(Spanned<String>, SpannedSql)> = Vec::new();
    let mut seen = SeenNames::default();
    let mut is_broken = false;

    for part in split(tokens) {
        let range = token_range(part).unwrap_or(body.range);
        if verb(part).is_some() {
            report_other_action(cx, part, range);
            is_broken = true;
            continue;
        }

        let is_assignment = is_equals(part.get(1)) && !is_equals(part.get(2));
        let Some(column) = part.first().and_then(column).filter(|_| is_assignment) else {
            match part
                .first()
                .and_then(|word| nearest_word(word.text(), VERBS))
                .filter(|_| part.len() > 1 && !is_equals(part.get(1)))
            {
                Some(verb) => cx.report(codes::misspelled_action(cx.span(range), verb)),
                None => unreadable(cx, range, "unknown action"),
            }
            // The parts after it probably belong to the same mistake.
            return None;
        };

        let Some(expression) = part.get(2..).and_then(|expression| body.part(expression)) else {
            unreadable(
                cx,
                range,
                &format!("the assignment to `{}` has no expression", column.value),
            );
            is_broken = true;
            continue;
        };

        match seen.insert(&column.value, column.range) {
            Some(first) => cx.report(codes::assigned_twice(
                cx.span(column.range),
                &column.value,
                cx.span(first),
            )),
            None => result.push((column, expression)),
        }
    }

    (!is_broken).then_some(StepAction::Assign(result))
}

/// Reports parts of a step that exclude each other, and removes one of them, so that later checks
/// do not report it again.
pub(super) fn check_body(cx: &mut LowerContext<'_>, body: &mut StepBody) {
    let is_query = |block: &DoBlock| matches!(block.action, StepAction::Query(_));
    if let Some(query) = body.actions.iter().position(is_query)
        && body.actions.len() > 1
    {
        let query = body.actions.remove(query);
        for block in std::mem::replace(&mut body.actions, vec![query]) {
            cx.report(codes::query_not_alone(cx.span(block.range)));
        }
    }

    let Some(when) = body.when.first() else {
        return;
    };
    let mut is_guarded = false;
    for block in &body.actions {
        let when = cx.span(when.sql.range);
        let span = cx.span(block.range);
        let diagnostic = match &block.action {
            StepAction::Query(_) => codes::guarded_query(when, span),
            StepAction::Rename(_) => codes::guarded_shape_change(span, "rename", when),
            StepAction::DropColumns(_) => codes::guarded_shape_change(span, "drop", when),
            StepAction::KeepColumns(_) => codes::guarded_shape_change(span, "keep", when),
            StepAction::Assign(_)
            | StepAction::DropWhere(_)
            | StepAction::KeepWhere(_)
            | StepAction::Broken => {
                continue;
            }
        };

        cx.report(diagnostic);
        is_guarded = true;
    }

    if is_guarded {
        body.when.clear();
    }
}
