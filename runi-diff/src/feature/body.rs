//! Compares guards, actions and promises of steps, inline or reusable.

use super::matching::are_pairwise_same;
use super::query_change;
use super::sql::lost_columns;
use super::sql::{
    SqlSchemas, ViewSchemas, changed_columns, has_renamed_view, relate, relate_all, relate_queries,
    schema_after,
};
use super::{FeatureComparison, shorten};
use runi_lang::ast::{DoBlock, Spanned, SpannedSql, StepAction, StepBody};
use runi_model::compatibility::CompatibilityRule;
use runi_model::compatibility::rules::{
    V001, V002, V003, V004, V005, V006, V007, V008, V009, V010, V016, V017, W006, W007, W008, W009,
    W017, W018,
};
use runi_model::contract::OnFail;
use runi_model::diagnostic::TextRange;
use runi_model::schema::Schema;
use runi_model::sql::{SqlEngine, SqlEquivalence, same_syntax};
use runi_model::text::quoted;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The context of a step's body in both versions.
#[derive(Debug, Clone)]
pub(super) struct BodyContext {
    /// The input columns.
    pub(super) input: SqlSchemas,
    /// The views that a `select` can read, before and after.
    pub(super) views: [Option<ViewSchemas>; 2],
    /// The output columns of a `select`.
    pub(super) output: SqlSchemas,
}

/// A promise or a check: its title and condition.
#[derive(Debug, Clone, Copy)]
pub(super) struct TitledCondition<'a> {
    pub(super) title: Option<&'a str>,
    pub(super) sql: &'a SpannedSql,
}

/// The compatibility rules for one kind of condition.
#[derive(Debug)]
pub(super) struct ConditionRules {
    what: &'static str,
    added: &'static CompatibilityRule,
    removed: &'static CompatibilityRule,
    tightened: &'static CompatibilityRule,
    loosened: &'static CompatibilityRule,
    changed: &'static CompatibilityRule,
}

/// The promises of steps (`@then`).
pub(super) const PROMISES: ConditionRules = ConditionRules {
    what: "the `@then`",
    added: &V001,
    removed: &V002,
    tightened: &V003,
    loosened: &V004,
    changed: &V005,
};
/// The checks of `Then` lines.
pub(super) const CHECKS: ConditionRules = ConditionRules {
    what: "the check",
    added: &V006,
    removed: &V007,
    tightened: &V008,
    loosened: &V009,
    changed: &V010,
};

/// Compares two bodies of the step `part`.
pub(super) fn compare(
    cx: &mut FeatureComparison<'_>,
    part: &str,
    old: &StepBody,
    new: &StepBody,
    context: &BodyContext,
) {
    guards(cx, part, old, new, &context.input);
    let end = actions(cx, part, &old.actions, &new.actions, context);
    conditions(cx, part, &PROMISES, &promises(old), &promises(new), &end);
}

fn promises(body: &StepBody) -> Vec<TitledCondition<'_>> {
    let promises = body.then.iter();
    promises
        .map(|promise| TitledCondition {
            title: promise.title.as_ref().map(|title| title.value.as_str()),
            sql: &promise.sql,
        })
        .collect()
}

/// The end of a message about a condition that selects rows.
pub(super) fn row_count_change(relation: SqlEquivalence) -> &'static str {
    match relation {
        SqlEquivalence::Tighter => "; fewer rows match",
        SqlEquivalence::Looser => "; more rows match",
        SqlEquivalence::Same
        | SqlEquivalence::Reordered
        | SqlEquivalence::Mixed
        | SqlEquivalence::Different => "",
    }
}

fn guards(
    cx: &mut FeatureComparison<'_>,
    part: &str,
    old: &StepBody,
    new: &StepBody,
    context: &SqlSchemas,
) {
    let texts = |body: &StepBody| {
        body.when
            .iter()
            .map(|guard| guard.sql.text.clone())
            .collect::<Vec<_>>()
    };
    let (old_texts, new_texts) = (texts(old), texts(new));
    let relation = relate_all(cx.engine, &old_texts, &new_texts, context);

    let join_guards = |texts: &[String]| {
        texts
            .iter()
            .map(|text| shorten(text))
            .collect::<Vec<_>>()
            .join("`, `")
    };
    let (before, after) = (join_guards(&old_texts), join_guards(&new_texts));

    let (rule, message) = match relation {
        SqlEquivalence::Same => return,
        SqlEquivalence::Reordered => (
            &W017,
            format!("the `@when` is now evaluated in another order: `{after}`, was `{before}`"),
        ),
        _ if old_texts.is_empty() => (
            &W007,
            format!("the step now applies only to rows where `{after}`, previously to all rows"),
        ),
        _ if new_texts.is_empty() => (
            &W007,
            format!("the step now applies to all rows, previously only where `{before}`"),
        ),
        _ => {
            let suffix = row_count_change(relation);
            (
                &W007,
                format!(
                    "the step now applies to rows where `{after}`, previously where \
                     `{before}`{suffix}"
                ),
            )
        }
    };

    let range = |body: &StepBody| -> Option<TextRange> {
        Some(
            body.when
                .first()?
                .sql
                .range
                .cover(body.when.last()?.sql.range),
        )
    };
    cx.report(rule, part, message, range(old), range(new));
}

/// Compares actions. Returns the context after the last one.
fn actions(
    cx: &mut FeatureComparison<'_>,
    part: &str,
    old: &[DoBlock],
    new: &[DoBlock],
    context: &BodyContext,
) -> SqlSchemas {
    let engine = cx.engine;
    let bindings = &context.input.bindings;

    // The schema before each action, and after the last one.
    let schemas = |blocks: &[DoBlock], input: &Option<Schema>| {
        let mut schemas = vec![input.clone()];
        for block in blocks {
            let next = schemas
                .last()
                .and_then(Option::as_ref)
                .and_then(|schema| schema_after(engine, schema, &block.action, bindings));
            schemas.push(next);
        }
        schemas
    };
    let old_schemas = schemas(old, &context.input.before);
    let new_schemas = schemas(new, &context.input.after);

    let context_at = |old_at: usize, new_at: usize| SqlSchemas {
        before: old_schemas.get(old_at).cloned().flatten(),
        after: new_schemas.get(new_at).cloned().flatten(),
        bindings: bindings.clone(),
    };
    // The same text has another meaning if it contains a view name that now belongs to another
    // view.
    let is_same = |(old, new): &(&DoBlock, &DoBlock)| {
        is_same_action(engine, old, new)
            && !has_renamed_view(&action_source(&old.action), &cx.renamed)
    };

    // Skip the common start and end, and compare the rest one by one.
    let start = old.iter().zip(new).take_while(is_same).count();
    let limit = old.len().min(new.len()) - start;
    let end = old
        .iter()
        .rev()
        .zip(new.iter().rev())
        .take(limit)
        .take_while(is_same)
        .count();
    let (old_end, new_end) = (old.len() - end, new.len() - end);

    for at in start..old_end.max(new_end) {
        match (
            old.get(at).filter(|_| at < old_end),
            new.get(at).filter(|_| at < new_end),
        ) {
            (Some(old), Some(new)) => {
                action(cx, part, old, new, &context_at(at, at), &context.views)
            }
            (Some(old), None) => {
                let message = format!("`{}` was removed", shorten(&action_source(&old.action)));
                cx.report(rule_of(&old.action), part, message, Some(old.range), None);
            }
            (None, Some(new)) => {
                let message = format!("`{}` was added", shorten(&action_source(&new.action)));
                cx.report(rule_of(&new.action), part, message, None, Some(new.range));
            }
            (None, None) => {}
        }
    }

    let is_query = |blocks: &[DoBlock]| {
        blocks
            .iter()
            .any(|block| matches!(block.action, StepAction::Query(_)))
    };
    let last = context_at(old.len(), new.len());
    SqlSchemas {
        before: if is_query(old) {
            context.output.before.clone()
        } else {
            last.before
        },
        after: if is_query(new) {
            context.output.after.clone()
        } else {
            last.after
        },
        bindings: last.bindings,
    }
}

/// Whether two actions differ only in layout, comments and the case of keywords.
fn is_same_action(engine: &dyn SqlEngine, old: &DoBlock, new: &DoBlock) -> bool {
    match (&old.action, &new.action) {
        (StepAction::Assign(old), StepAction::Assign(new)) => {
            are_pairwise_same(old, new, |(old_target, old), (new_target, new)| {
                old_target.value == new_target.value && same_syntax(engine, &old.text, &new.text)
            })
        }
        (StepAction::DropWhere(old), StepAction::DropWhere(new))
        | (StepAction::KeepWhere(old), StepAction::KeepWhere(new))
        | (StepAction::Query(old), StepAction::Query(new)) => {
            same_syntax(engine, &old.text, &new.text)
        }
        (old, new) => action_source(old) == action_source(new),
    }
}

/// Whether the actions of two steps differ only in layout, comments and the case of keywords.
pub(super) fn has_same_actions(engine: &dyn SqlEngine, old: &StepBody, new: &StepBody) -> bool {
    are_pairwise_same(&old.actions, &new.actions, |old, new| {
        is_same_action(engine, old, new)
    })
}

/// The rule for an action that was added, removed or replaced by another kind.
fn rule_of(action: &StepAction) -> &'static CompatibilityRule {
    match action {
        StepAction::DropWhere(_) | StepAction::KeepWhere(_) => &W008,
        StepAction::Query(_) => &W009,
        _ => &W006,
    }
}

fn action(
    cx: &mut FeatureComparison<'_>,
    part: &str,
    old: &DoBlock,
    new: &DoBlock,
    context: &SqlSchemas,
    views: &[Option<ViewSchemas>; 2],
) {
    let same_if = |is_same: bool| {
        if is_same {
            SqlEquivalence::Same
        } else {
            SqlEquivalence::Different
        }
    };

    let relation = match (&old.action, &new.action) {
        (StepAction::Assign(old), StepAction::Assign(new)) => {
            return assignments(cx, part, old, new, context);
        }
        (StepAction::DropWhere(old), StepAction::DropWhere(new))
        | (StepAction::KeepWhere(old), StepAction::KeepWhere(new)) => {
            relate(cx.engine, &old.text, &new.text, context)
        }
        (StepAction::Query(old), StepAction::Query(new)) => relate_queries(
            cx.engine,
            &old.text,
            &new.text,
            views,
            &context.bindings,
            &cx.renamed,
        ),
        (StepAction::Rename(old), StepAction::Rename(new)) => {
            same_if(sorted(renames(old)) == sorted(renames(new)))
        }
        (StepAction::DropColumns(old), StepAction::DropColumns(new)) => {
            same_if(sorted(names(old)) == sorted(names(new)))
        }
        (StepAction::KeepColumns(old), StepAction::KeepColumns(new)) => {
            same_if(names(old) == names(new))
        }
        (StepAction::Broken, StepAction::Broken) => return,
        _ => SqlEquivalence::Different,
    };

    let (before, after) = (action_source(&old.action), action_source(&new.action));
    let message = match relation {
        SqlEquivalence::Same => return,
        SqlEquivalence::Reordered => format!(
            "`{}` is evaluated in another order than `{}`",
            shorten(&after),
            shorten(&before)
        ),
        _ if matches!(
            (&old.action, &new.action),
            (StepAction::Query(_), StepAction::Query(_))
        ) =>
        {
            query_change::describe(&before, &after, |edited| {
                let bindings = &context.bindings;
                relate_queries(
                    cx.engine,
                    &before,
                    edited,
                    views,
                    bindings,
                    &BTreeMap::new(),
                ) == SqlEquivalence::Same
            })
        }
        _ => format!(
            "the action is now `{}`, was `{}`{}",
            shorten(&after),
            shorten(&before),
            row_count_change(relation)
        ),
    };

    let rule = if relation == SqlEquivalence::Reordered {
        &W017
    } else {
        rule_of(&new.action)
    };
    let mut message = message;
    if let (StepAction::Query(old), StepAction::Query(new)) = (&old.action, &new.action) {
        let lost = lost_columns(cx.engine, [&old.text, &new.text], views, &context.bindings);
        if !lost.is_empty() {
            message = format!("the output loses {}: {message}", quoted(&lost));
        }
    }

    let columns = match (&old.action, &new.action) {
        (StepAction::Query(old), StepAction::Query(new)) => changed_columns(
            cx.engine,
            &old.text,
            &new.text,
            views,
            &context.bindings,
            &cx.renamed,
        ),
        _ => Vec::new(),
    };
    cx.report(rule, part, message, Some(old.range), Some(new.range))
        .columns = columns;
}

fn names(list: &[Spanned<String>]) -> Vec<String> {
    list.iter().map(|name| name.value.clone()).collect()
}

fn renames(list: &[(Spanned<String>, Spanned<String>)]) -> Vec<String> {
    list.iter()
        .map(|(from, to)| format!("{} to {}", from.value, to.value))
        .collect()
}

fn sorted(mut list: Vec<String>) -> Vec<String> {
    list.sort_unstable();
    list
}

type Assignment = (Spanned<String>, SpannedSql);

/// Assignments of one `@do` are simultaneous, so they are compared by target, not by order.
fn assignments(
    cx: &mut FeatureComparison<'_>,
    part: &str,
    old: &[Assignment],
    new: &[Assignment],
    context: &SqlSchemas,
) {
    let by_target = |list: &[Assignment]| -> BTreeMap<String, Assignment> {
        list.iter()
            .map(|assignment| (assignment.0.value.clone(), assignment.clone()))
            .collect()
    };
    let range = |(name, sql): &Assignment| Some(name.range.cover(sql.range));
    let (old, new) = (by_target(old), by_target(new));
    let engine = cx.engine;

    // An expression that can fail also decides which rows are quarantined. A parameter may be any
    // column.
    let columns = |target: &str, old: Option<&Assignment>, new: Option<&Assignment>| {
        let can_fail = |assignment: Option<&Assignment>, schema: &Option<Schema>| {
            let Some((_, sql)) = assignment else {
                return false;
            };
            let typed = schema
                .as_ref()
                .and_then(|schema| engine.expr(&sql.text, schema, &context.bindings).ok());
            typed.is_none_or(|typed| typed.fallible.is_some())
        };
        let affects_rows = target.starts_with('$')
            || can_fail(old, &context.before)
            || can_fail(new, &context.after);
        if affects_rows {
            Vec::new()
        } else {
            vec![target.to_owned()]
        }
    };

    let mut report =
        |rule, target: &str, message, old: Option<&Assignment>, new: Option<&Assignment>| {
            cx.report(
                rule,
                part,
                message,
                old.and_then(range),
                new.and_then(range),
            )
            .columns = columns(target, old, new);
        };

    for (target, assignment) in &old {
        let before = shorten(&assignment.1.text);
        let Some(new_assignment) = new.get(target) else {
            report(
                &W006,
                target,
                format!("`{target}` is no longer assigned, was `{before}`"),
                Some(assignment),
                None,
            );
            continue;
        };
        let after = shorten(&new_assignment.1.text);
        let (rule, message) =
            match relate(engine, &assignment.1.text, &new_assignment.1.text, context) {
                SqlEquivalence::Same => continue,
                SqlEquivalence::Reordered => (
                    &W017,
                    format!("`{target} = {after}` is evaluated in another order than `{before}`"),
                ),
                _ => (
                    &W006,
                    format!("`{target}` is now `{after}`, was `{before}`"),
                ),
            };
        report(
            rule,
            target,
            message,
            Some(assignment),
            Some(new_assignment),
        );
    }

    for (target, assignment) in new.iter().filter(|(target, _)| !old.contains_key(*target)) {
        report(
            &W006,
            target,
            format!(
                "`{target}` is now assigned `{}`",
                shorten(&assignment.1.text)
            ),
            None,
            Some(assignment),
        );
    }
}

/// An action in source syntax.
fn action_source(action: &StepAction) -> String {
    match action {
        StepAction::Assign(list) => list
            .iter()
            .map(|(name, sql)| format!("{} = {}", name.value, sql.text))
            .collect::<Vec<_>>()
            .join(", "),
        StepAction::Rename(list) => format!("rename {}", renames(list).join(", ")),
        StepAction::DropColumns(list) => format!("drop {}", names(list).join(", ")),
        StepAction::KeepColumns(list) => format!("keep {}", names(list).join(", ")),
        StepAction::DropWhere(sql) => format!("drop where {}", sql.text),
        StepAction::KeepWhere(sql) => format!("keep where {}", sql.text),
        StepAction::Query(sql) => sql.text.clone(),
        StepAction::Broken => String::new(),
    }
}

/// Compares promises or checks. They are matched by meaning, then by title, then by order.
pub(super) fn conditions(
    cx: &mut FeatureComparison<'_>,
    part: &str,
    rules: &ConditionRules,
    old: &[TitledCondition<'_>],
    new: &[TitledCondition<'_>],
    context: &SqlSchemas,
) {
    let engine = cx.engine;
    let mut added: Vec<TitledCondition<'_>> = new.to_vec();
    let mut unmatched: Vec<TitledCondition<'_>> = Vec::new();

    for condition in old {
        let is_same = |other: &TitledCondition<'_>| {
            relate(engine, &condition.sql.text, &other.sql.text, context) == SqlEquivalence::Same
        };
        let at = added
            .iter()
            .position(|other| other.title == condition.title && is_same(other));
        match at
            .or_else(|| added.iter().position(is_same))
            .map(|at| added.remove(at))
        {
            Some(renamed) if renamed.title != condition.title => {
                let name = |condition: &TitledCondition<'_>| {
                    condition.title.map_or_else(
                        || format!("`{}`", shorten(&condition.sql.text)),
                        |title| format!("\"{title}\""),
                    )
                };
                let message = format!(
                    "{} {} was renamed to {}",
                    rules.what,
                    name(condition),
                    name(&renamed)
                );
                cx.report(
                    &W018,
                    part,
                    message,
                    Some(condition.sql.range),
                    Some(renamed.sql.range),
                );
            }
            Some(_) => {}
            None => unmatched.push(*condition),
        }
    }

    let mut removed = Vec::new();
    for condition in unmatched {
        match added
            .iter()
            .position(|other| other.title.is_some() && other.title == condition.title)
        {
            Some(at) => changed_condition(cx, part, rules, &condition, &added.remove(at), context),
            None => removed.push(condition),
        }
    }

    // The rest differ in text and title. If their numbers are equal, assume that each one replaces
    // the one at its position.
    if removed.len() == added.len() {
        for (old, new) in removed.iter().zip(&added) {
            changed_condition(cx, part, rules, old, new, context);
        }
        return;
    }

    for TitledCondition { sql, .. } in &removed {
        cx.report(
            rules.removed,
            part,
            format!("{} `{}` was removed", rules.what, shorten(&sql.text)),
            Some(sql.range),
            None,
        );
    }

    for TitledCondition { sql, .. } in &added {
        cx.report(
            rules.added,
            part,
            format!("{} `{}` was added", rules.what, shorten(&sql.text)),
            None,
            Some(sql.range),
        );
    }
}

fn changed_condition(
    cx: &mut FeatureComparison<'_>,
    part: &str,
    rules: &ConditionRules,
    old: &TitledCondition<'_>,
    new: &TitledCondition<'_>,
    context: &SqlSchemas,
) {
    let what = rules.what;
    let before = shorten(&old.sql.text);
    let after = shorten(&new.sql.text);

    let (rule, message) = match relate(cx.engine, &old.sql.text, &new.sql.text, context) {
        SqlEquivalence::Same => return,
        SqlEquivalence::Reordered => (
            &W017,
            format!("{what} `{after}` is evaluated in another order than `{before}`"),
        ),
        SqlEquivalence::Tighter => (
            rules.tightened,
            format!("{what} is now `{after}`, was `{before}`; fewer rows pass"),
        ),
        SqlEquivalence::Looser => (
            rules.loosened,
            format!("{what} is now `{after}`, was `{before}`; more rows pass"),
        ),
        SqlEquivalence::Mixed | SqlEquivalence::Different => (
            rules.changed,
            format!("{what} is now `{after}`, was `{before}`"),
        ),
    };

    cx.report(
        rule,
        part,
        message,
        Some(old.sql.range),
        Some(new.sql.range),
    );
}

/// Compares `@on_fail` of a step. Each version comes with the range of the whole step, for a step
/// without the tag.
pub(super) fn on_fail(
    cx: &mut FeatureComparison<'_>,
    part: &str,
    (old, old_step): (Option<&Spanned<OnFail>>, TextRange),
    (new, new_step): (Option<&Spanned<OnFail>>, TextRange),
) {
    let policy = |on_fail: Option<&Spanned<OnFail>>| {
        on_fail.map_or(OnFail::default(), |on_fail| on_fail.value)
    };
    let (before, after) = (policy(old), policy(new));
    let rule = match after.cmp(&before) {
        Ordering::Less => &V016,
        Ordering::Greater => &V017,
        Ordering::Equal => return,
    };

    let message = format!(
        "`on_fail` of the step is now `{}`, was `{}`",
        after.as_str(),
        before.as_str()
    );
    let range = |on_fail: Option<&Spanned<OnFail>>, step: TextRange| {
        Some(on_fail.map_or(step, |on_fail| on_fail.range))
    };
    cx.report(
        rule,
        part,
        message,
        range(old, old_step),
        range(new, new_step),
    );
}
