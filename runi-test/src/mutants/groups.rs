//! An expression of `group by` is repeated in its `select`. The query is valid only if all copies
//! change together.

use super::operators::SqlPatch;
use super::tokens::{TokenRange, TokenizedSql};
use runi_model::sql::same_tokens;

/// Calls whose arguments are evaluated per row, and so do not depend on the grouping.
const AGGREGATES: &[&str] = &[
    "count",
    "sum",
    "avg",
    "min",
    "max",
    "median",
    "bool_and",
    "bool_or",
    "array_agg",
    "string_agg",
    "filter",
];

/// Extends each patch of a grouping expression to its copies, and removes the patches of individual
/// copies.
pub(super) fn link(tokens: &TokenizedSql<'_>, patches: &mut Vec<SqlPatch>) {
    for at in
        (0..tokens.len()).filter(|at| (tokens.key(*at), tokens.key(at + 1)) == ("group", "by"))
    {
        let end = tokens.end(at, |at| {
            matches!(tokens.key(at), "union" | "intersect" | "except")
        });
        let is_later = |at: usize| {
            at >= end
                || matches!(
                    tokens.key(at),
                    "having" | "qualify" | "window" | "order" | "limit" | "offset"
                )
        };
        let groups = at + 2..tokens.end(at, is_later);
        let start = tokens.start(at, |at| tokens.key(at) == "select");
        let items = start..tokens.end(start, |at| tokens.key(at) == "from" && tokens.is_clause(at));

        for group in tokens
            .split(&groups, &[","])
            .iter()
            .filter(|group| group.len() > 1 && tokens.column(group).is_none())
        {
            let copies = [
                copies(tokens, group, &items),
                copies(tokens, group, &(groups.end..end)),
            ]
            .concat();
            let is_in = |patch: &SqlPatch, span: &TokenRange| {
                let bytes = tokens.bytes(span);
                span.contains(&patch.at)
                    && bytes.start <= patch.bytes.start
                    && patch.bytes.end <= bytes.end
            };
            patches.retain(|patch| {
                patch.operator == "column" || !copies.iter().any(|copy| is_in(patch, copy))
            });

            let text = tokens.text(group);
            let offset = tokens.bytes(group).start;
            for patch in patches.iter_mut().filter(|patch| is_in(patch, group)) {
                let [head, tail] = [
                    0..patch.bytes.start - offset,
                    patch.bytes.end - offset..text.len(),
                ]
                .map(|part| text.get(part).unwrap_or_default());
                let changed = [head, &patch.replacement, tail].concat();
                patch.copies = copies
                    .iter()
                    .map(|copy| (tokens.bytes(copy), changed.clone()))
                    .collect();
            }
        }
    }
}

/// The locations in `area` that repeat a group. They do not overlap.
fn copies(tokens: &TokenizedSql<'_>, group: &TokenRange, area: &TokenRange) -> Vec<TokenRange> {
    let (mut copies, mut at) = (Vec::new(), area.start);
    while at + group.len() <= area.end {
        let span = at..at + group.len();
        let is_apart = tokens.key(at) == "("
            && (AGGREGATES.contains(&tokens.before(at)) || tokens.key(at + 1) == "select");
        if let Some(inside) = tokens.inside(at).filter(|_| is_apart) {
            at = inside.end;
        } else if tokens.before(at) != "." && same_tokens(tokens.text(&span), tokens.text(group)) {
            at = span.end;
            copies.push(span);
        } else {
            at += 1;
        }
    }
    copies
}
