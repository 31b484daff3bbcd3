//! Proves that a mutation of one SQL clause is equivalent to the original.

use super::claims::{EquivalenceClaim, branches, is_searched};
use super::facts::{RowFacts, SqlTyper, is_exact};
use super::operators::SqlPatch;
use super::result::AggregatedView;
use super::scopes::QueryScopes;
use super::select::{QueryViews, SelectAnalysis};
use super::tokens::TokenizedSql;
use runi_model::schema::Schema;
use runi_model::types::DataType;

/// The role of an SQL clause, with the facts about its input rows.
pub(super) enum ClauseRole {
    /// A condition that selects the rows for which it is true.
    Filter(RowFacts),
    /// A condition that rejects the rows for which it is false.
    Promise(RowFacts),
    Value(RowFacts),
    Query(QueryViews),
}

pub(super) fn schemas(views: &QueryViews) -> Vec<(String, Schema)> {
    views
        .iter()
        .map(|(name, facts)| (name.clone(), facts.schema.clone()))
        .collect()
}

impl ClauseRole {
    /// Whether a patch of `old` provably gives the same results.
    pub(super) fn is_equivalent(
        &self,
        typer: SqlTyper<'_>,
        old: &str,
        tokens: &TokenizedSql<'_>,
        scopes: &QueryScopes,
        patch: &SqlPatch,
    ) -> bool {
        let new = patch.apply(old);
        let form = |sql: &str| match self {
            Self::Filter(facts) | Self::Promise(facts) | Self::Value(facts) => {
                facts.form(typer, sql).map(|form| form.form)
            }
            Self::Query(views) => typer
                .engine
                .canonical_rows(sql, &schemas(views), typer.bindings),
        };
        let is_no_op = |sql: &str| match self {
            Self::Filter(facts) => facts.always(typer, sql),
            Self::Promise(facts) => facts.never_false(typer, sql),
            Self::Value(_) | Self::Query(_) => false,
        };

        // Removing the last aggregate would change the row count, and any call could be an
        // aggregate.
        let removes_call = |at: usize| {
            let is_call = at != patch.at && tokens.name(at).is_some() && tokens.key(at + 1) == "(";
            is_call
                && patch.bytes.contains(&tokens.bytes(&(at..at + 1)).start)
                && !patch.replacement.contains(tokens.text(&(at..at + 2)))
        };
        let is_unread = |select: SelectAnalysis<'_, '_>| {
            select.is_only_read(patch.at, |_| false)
                && (select.is_grouped() || !(0..tokens.len()).any(removes_call))
        };

        patch
            .equivalent_if
            .as_ref()
            .is_some_and(|claim| self.proves(typer, tokens, scopes, patch.at, claim))
            || SelectAnalysis::around(tokens, scopes, patch.at).is_some_and(is_unread)
            || (is_no_op(old) && is_no_op(&new))
            || form(&new).is_some_and(|new| Some(new) == form(old))
    }

    fn proves(
        &self,
        typer: SqlTyper<'_>,
        tokens: &TokenizedSql<'_>,
        scopes: &QueryScopes,
        at: usize,
        claim: &EquivalenceClaim,
    ) -> bool {
        if let EquivalenceClaim::Any(claims) = claim {
            return claims
                .iter()
                .any(|claim| self.proves(typer, tokens, scopes, at, claim));
        }

        let holds_in = |rows: AggregatedView<'_>, in_filter: bool| {
            let rows = rows_reaching(typer, tokens, at, claim, rows, in_filter);
            holds(typer, claim, &rows, in_filter)
        };
        match self {
            Self::Filter(facts) => {
                return holds_in(
                    AggregatedView::new(facts.clone()),
                    tokens.parent(at).is_none(),
                );
            }
            Self::Promise(facts) | Self::Value(facts) => {
                return holds_in(AggregatedView::new(facts.clone()), false);
            }
            Self::Query(_) => {}
        }

        let Some(select) =
            SelectAnalysis::around(tokens, scopes, at).filter(|select| !select.sees_output(at))
        else {
            return false;
        };
        // The name must be a whole side of the comparison.
        let is_first = |start: usize, end: usize| {
            tokens.is_one(end) && tokens.around(end, &["and", "or"]).start == start
        };

        match claim {
            EquivalenceClaim::Key(expressions) => select.has_key(expressions),
            EquivalenceClaim::NoTies(expressions) => select.has_no_ties(expressions),
            EquivalenceClaim::OnlyFirst(end) => {
                let compares = |name: usize| {
                    is_first(
                        if tokens.before(name) == "." {
                            name.saturating_sub(2)
                        } else {
                            name
                        },
                        name + 1,
                    )
                };
                is_first(at, *end)
                    || (select.items.contains(&(at..*end)) && select.is_only_read(at, compares))
            }
            EquivalenceClaim::OneValue(argument) => {
                let typed = select
                    .rows(typer, at)
                    .iter()
                    .find_map(|rows| rows.facts.typed(typer, &rows.local(tokens.text(argument))));
                let ty = select
                    .origin(argument)
                    .map(|(_, column)| column.ty.clone())
                    .or(typed.map(|typed| typed.ty));
                select.has_one_value(at, argument, ty.as_ref())
            }
            EquivalenceClaim::AllRowsMatch => {
                select.always_matches(at).is_some() || select.filters_unmatched(typer, at)
            }
            EquivalenceClaim::UniqueRows => select.has_unique_rows(),
            EquivalenceClaim::DisjointParts => SelectAnalysis::parts(tokens, scopes, at)
                .is_some_and(|parts| SelectAnalysis::are_disjoint(&parts)),
            _ => select
                .rows(typer, at)
                .into_iter()
                .any(|rows| holds_in(rows, false)),
        }
    }
}

/// Narrows `rows` by the earlier `case` branches and the other conditions around the token `at`.
fn rows_reaching<'r>(
    typer: SqlTyper<'_>,
    tokens: &TokenizedSql<'_>,
    at: usize,
    claim: &EquivalenceClaim,
    mut rows: AggregatedView<'r>,
    in_filter: bool,
) -> AggregatedView<'r> {
    // Other claims can be about the argument of a window function, which sees the rows of all
    // branches.
    if matches!(
        claim,
        EquivalenceClaim::Agree(..)
            | EquivalenceClaim::Differ(..)
            | EquivalenceClaim::Implied { .. }
    ) {
        let earlier = tokens
            .parent(at)
            .map(|case| branches(tokens, case))
            .unwrap_or_default();
        rows = earlier
            .iter()
            .filter(|(branch, _)| branch.end < at)
            .fold(rows, |rows, (_, condition)| rows.without(typer, condition));
    }

    if matches!(
        claim,
        EquivalenceClaim::Agree(..) | EquivalenceClaim::Differ(..)
    ) {
        let (parts, own) = filter_around(tokens, at, in_filter).unwrap_or_default();
        rows = rows
            .others(typer, &parts, own)
            .into_iter()
            .fold(rows, |rows, condition| rows.assuming(typer, condition));
    }

    rows
}

/// The conjuncts around a token, and the index of the one that contains it. `None` unless they form
/// a filter.
fn filter_around(
    tokens: &TokenizedSql<'_>,
    at: usize,
    in_filter: bool,
) -> Option<(Vec<String>, usize)> {
    let chain = tokens.around(at, &["or"]);
    let is_filter = match tokens.before(chain.start) {
        "when" => is_searched(tokens, at),
        clause => in_filter || matches!(clause, "where" | "having" | "qualify" | "on"),
    };
    let parts = tokens.split(&chain, &["and"]);
    let own = parts
        .iter()
        .position(|part| is_filter && part.contains(&at))?;
    Some((
        parts
            .iter()
            .map(|part| tokens.text(part).to_owned())
            .collect(),
        own,
    ))
}

/// Whether a row-level claim holds in one view. `in_filter` means that false and null are
/// equivalent here.
fn holds(
    typer: SqlTyper<'_>,
    claim: &EquivalenceClaim,
    rows: &AggregatedView<'_>,
    in_filter: bool,
) -> bool {
    let facts = &rows.facts;
    let local = |sql: &str| rows.local(sql);
    let ty = |sql: &str| facts.typed(typer, &local(sql)).map(|typed| typed.ty);

    match claim {
        EquivalenceClaim::Agree(one, other) => {
            let never = |negation: &str| {
                [one, other]
                    .iter()
                    .all(|sql| facts.never_false(typer, &format!("{negation}({})", local(sql))))
            };
            never("") || never("not ")
        }
        EquivalenceClaim::Implied {
            parts,
            own,
            is_filter,
        } => {
            let Some(condition) = parts.get(*own) else {
                return false;
            };
            let condition = local(condition);
            let others = local(&rows.others(typer, parts, *own).join(" and "));
            let is_weaker = facts
                .form(typer, &others)
                .zip(facts.form(typer, &condition))
                .is_some_and(|(others, own)| others.implies(&own));
            let known = if *is_filter || in_filter {
                facts.clone().assuming(typer, &others)
            } else {
                facts.clone()
            };
            is_weaker || known.always(typer, &condition)
        }
        EquivalenceClaim::Always(sql) => facts.always(typer, &local(sql)),
        EquivalenceClaim::NeverFalse(sql) => facts.never_false(typer, &local(sql)),
        EquivalenceClaim::NotNull(sql) => facts.never_null(typer, &local(sql)),
        EquivalenceClaim::Differ(one, other) => facts.differ(typer, &local(one), &local(other)),
        EquivalenceClaim::Exact(one, other) => {
            ty(one).zip(ty(other)).is_some_and(|(one, other)| {
                is_exact(&one)
                    && is_exact(&other)
                    && (one == other || (one.is_numeric() && other.is_numeric()))
            })
        }
        EquivalenceClaim::Exhaustive(conditions) => {
            conditions.split_last().is_some_and(|(last, earlier)| {
                earlier
                    .iter()
                    .fold(rows.clone(), |rows, condition| {
                        rows.without(typer, condition)
                    })
                    .facts
                    .always(typer, &local(last))
            })
        }
        EquivalenceClaim::Rounded {
            call,
            value,
            places,
        } => {
            ty(call) == ty(value)
                && matches!(ty(value), Some(DataType::Decimal { scale, .. }) if scale <= *places)
        }
        EquivalenceClaim::Returns { call, value, inner } => {
            let looks_the_same = ty(value).zip(ty(call)).is_some_and(|types| match types {
                (DataType::Decimal { scale: own, .. }, DataType::Decimal { scale, .. }) => {
                    own == scale
                }
                (own, ty) => {
                    own == ty
                        || (own.is_integer() && ty.is_integer())
                        || (own.is_textual() && ty.is_textual())
                }
            });
            looks_the_same && holds(typer, inner, rows, false)
        }
        _ => false,
    }
}

/// Removes `alias.` before columns.
pub(super) fn without_qualifier(sql: &str, alias: &str) -> String {
    let tokens = TokenizedSql::new(sql);
    let mut text = sql.to_owned();
    for at in (0..tokens.len()).rev().filter(|at| {
        tokens.name(*at) == Some(alias) && tokens.key(at + 1) == "." && tokens.before(*at) != "."
    }) {
        text.replace_range(tokens.bytes(&(at..at + 2)), "");
    }
    text
}
