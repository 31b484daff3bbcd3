//! One SQL text of a pipeline, and the proofs that a change of it has no effect.

use super::facts::{Facts, Typer};
use super::operators::{Claim, Patch};
use super::select::{Select, Views};
use super::tokens::Tokens;
use runi_model::schema::Schema;

/// What an SQL text is used for, and the rows that it sees.
pub(super) enum Role {
    /// A condition that chooses the rows for which it is true.
    Filter(Facts),
    /// A condition that rejects the rows for which it is false.
    Promise(Facts),
    Value(Facts),
    Query(Views),
}

pub(super) fn schemas(views: &Views) -> Vec<(String, Schema)> {
    views.iter().map(|(name, facts)| (name.clone(), facts.schema.clone())).collect()
}

impl Role {
    /// Whether a patch of `old` provably gives the same results.
    pub(super) fn is_equivalent(&self, typer: Typer<'_>, old: &str, tokens: &Tokens<'_>, patch: &Patch) -> bool {
        let new = patch.apply(old);
        let form = |sql: &str| match self {
            Self::Filter(facts) | Self::Promise(facts) | Self::Value(facts) => facts.form(typer, sql).map(|form| form.form),
            Self::Query(views) => typer.engine.canonical_rows(sql, &schemas(views), typer.bindings),
        };
        let is_idle = |sql: &str| match self {
            Self::Filter(facts) => facts.always(typer, sql),
            Self::Promise(facts) => facts.never_false(typer, sql),
            Self::Value(_) | Self::Query(_) => false,
        };
        patch.harmless_if.as_ref().is_some_and(|claim| self.proves(typer, tokens, patch.at, claim))
            || (is_idle(old) && is_idle(&new))
            || form(&new).is_some_and(|new| Some(new) == form(old))
    }

    fn proves(&self, typer: Typer<'_>, tokens: &Tokens<'_>, at: usize, claim: &Claim) -> bool {
        let holds_in = |facts: &Facts, alias: &str, in_filter: bool| {
            // Other claims can be about the argument of a window function, which sees the rows of all branches.
            let earlier = if matches!(claim, Claim::Agree(..) | Claim::Implied { .. }) { earlier_branches(tokens, at) } else { Vec::new() };
            let known = earlier.into_iter().fold(facts.clone(), |known, condition| {
                let sql = format!("not ({})", without_qualifier(condition, alias));
                if known.typed(typer, &sql).is_some_and(|typed| !typed.volatile) { known.promising(typer, &sql) } else { known }
            });
            holds(typer, claim, &known, alias, in_filter)
        };
        let views = match self {
            Self::Filter(facts) => return holds_in(facts, "", tokens.parent(at).is_none()),
            Self::Promise(facts) | Self::Value(facts) => return holds_in(facts, "", false),
            Self::Query(views) => views,
        };
        let Some(select) = Select::around(tokens, views, at).filter(|select| !select.sees_output(at)) else { return false };
        match claim {
            Claim::Key(expressions) => select.has_key(expressions),
            Claim::Partners => select.has_partners(at).is_some() || select.needs_partners(typer, at),
            Claim::UniqueRows => select.has_unique_rows(),
            Claim::DisjointParts => Select::parts(tokens, views, at).is_some_and(|parts| Select::are_disjoint(&parts)),
            _ => select.views().into_iter().any(|(alias, facts)| holds_in(facts, alias, false)),
        }
    }
}

/// The conditions of the branches before a token that is directly in a `case`. None of them is true where the token matters.
fn earlier_branches<'t>(tokens: &Tokens<'t>, at: usize) -> Vec<&'t str> {
    let case = tokens.parent(at).filter(|case| tokens.key(*case) == "case" && tokens.key(case + 1) == "when");
    let parts = case.and_then(|case| tokens.inside(case)).map(|inside| tokens.split(&inside, &["when", "else"])).unwrap_or_default();
    let earlier = parts.iter().filter(|part| tokens.before(part.start) == "when" && part.end < at);
    earlier.map(|part| tokens.text(&(part.start..tokens.end(part.start, |at| tokens.key(at) == "then")))).collect()
}

/// Whether a claim about single rows holds in one view. `in_filter` says that only true matters at its place.
fn holds(typer: Typer<'_>, claim: &Claim, facts: &Facts, alias: &str, in_filter: bool) -> bool {
    let local = |sql: &str| without_qualifier(sql, alias);
    match claim {
        Claim::Agree(one, other) => {
            let never = |negation: &str| [one, other].iter().all(|sql| facts.never_false(typer, &format!("{negation}({})", local(sql))));
            never("") || never("not ")
        }
        Claim::Implied { condition, others, is_filter } => {
            let (condition, others) = (local(condition), local(others));
            let is_weaker = facts.form(typer, &others).zip(facts.form(typer, &condition)).is_some_and(|(others, own)| others.implies(&own));
            let known = if *is_filter || in_filter { facts.clone().assuming(typer, &others) } else { facts.clone() };
            is_weaker || known.always(typer, &condition)
        }
        Claim::Always(sql) => facts.always(typer, &local(sql)),
        Claim::NeverFalse(sql) => facts.never_false(typer, &local(sql)),
        Claim::NotNull(sql) => facts.never_null(typer, &local(sql)),
        Claim::Returns { call, value, inner } => {
            let is_integer = |sql: &str| facts.typed(typer, &local(sql)).is_some_and(|typed| typed.ty.is_integer());
            (!is_integer(value) || is_integer(call)) && holds(typer, inner, facts, alias, false)
        }
        Claim::Key(_) | Claim::UniqueRows | Claim::DisjointParts | Claim::Partners => false,
    }
}

/// Removes `alias.` before columns.
pub(super) fn without_qualifier(sql: &str, alias: &str) -> String {
    let (tokens, mut text) = (Tokens::new(sql), sql.to_owned());
    for at in (0..tokens.len()).rev().filter(|at| tokens.name(*at) == Some(alias) && tokens.key(at + 1) == "." && tokens.before(*at) != ".")
    {
        text.replace_range(tokens.bytes(&(at..at + 2)), "");
    }
    text
}
