//! Decides whether two SQL fragments are equivalent.
//!
//! Fragments are equivalent if they have the same tokens, or the same canonical form under the
//! schema of each version. If no schema is known, only differences in layout, comments and keyword
//! case are ignored.

use super::INTERVAL_BOUNDS;
use super::matching::has_same_items;
use runi_lang::ast::StepAction;
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::schema::{Column, Schema};
use runi_model::sql::{
    SqlBinding, SqlBindings, SqlEngine, SqlEquivalence, common_relation, same_syntax, token_form,
};
use std::collections::BTreeMap;

/// The views that a `select` can read, with their schemas.
pub(super) type ViewSchemas = Vec<(String, Schema)>;

/// The columns that an expression can use in the old and the new version, if known.
#[derive(Debug, Clone, Default)]
pub(super) struct SqlSchemas {
    pub(super) before: Option<Schema>,
    pub(super) after: Option<Schema>,
    pub(super) bindings: SqlBindings,
}

/// How a new expression relates to an old one.
pub(super) fn relate(
    engine: &dyn SqlEngine,
    old: &str,
    new: &str,
    context: &SqlSchemas,
) -> SqlEquivalence {
    if same_syntax(engine, old, new) {
        return SqlEquivalence::Same;
    }
    let relate_with = |schema: &Schema| {
        let bound = || {
            let old = engine.canonical_expr(old, schema, &context.bindings)?;
            Some(old.relate(&engine.canonical_expr(new, schema, &context.bindings)?))
        };
        bound().or_else(|| relate_in_any_interval(engine, [old, new], schema))
    };
    common_relation([
        context.before.as_ref().and_then(relate_with),
        context.after.as_ref().and_then(relate_with),
    ])
}

/// Relates expressions that use `$start` or `$end`. The bounds become columns, because the values of
/// one interval could make different expressions look the same.
fn relate_in_any_interval(
    engine: &dyn SqlEngine,
    texts: [&str; 2],
    schema: &Schema,
) -> Option<SqlEquivalence> {
    let column_name = |bound: &str| format!("_runi_{bound}");
    let [old, new] = texts.map(|text| {
        INTERVAL_BOUNDS.iter().fold(text.to_owned(), |text, bound| {
            text.replace(&format!("${bound}"), &column_name(bound))
        })
    });
    if texts == [old.as_str(), new.as_str()] {
        return None;
    }

    let [in_hours, in_days] = [IntervalUnit::Hour, IntervalUnit::Day].map(|unit| {
        let mut schema = schema.clone();
        schema.columns.extend(INTERVAL_BOUNDS.map(|bound| Column {
            name: column_name(bound),
            ty: Interval::bound_type(unit),
            nullable: true,
        }));

        let bindings = SqlBindings::new();
        let old = engine.canonical_expr(&old, &schema, &bindings)?;
        Some(old.relate(&engine.canonical_expr(&new, &schema, &bindings)?))
    });
    in_hours.filter(|_| in_hours == in_days)
}

/// How a new `select` relates to an old one. Renamed views count as the same views.
pub(super) fn relate_queries(
    engine: &dyn SqlEngine,
    old: &str,
    new: &str,
    [old_views, new_views]: &[Option<ViewSchemas>; 2],
    bindings: &SqlBindings,
    renamed: &BTreeMap<String, String>,
) -> SqlEquivalence {
    if same_syntax(engine, old, new) && !has_renamed_view(old, renamed) {
        return SqlEquivalence::Same;
    }

    let relate = |old_views: &ViewSchemas, new_views: &ViewSchemas| {
        let old = engine
            .canonical_query(old, old_views, bindings)?
            .with_views_renamed(renamed);
        Some(old.relate(&engine.canonical_query(new, new_views, bindings)?))
    };

    if renamed.is_empty() {
        return common_relation(
            [old_views, new_views]
                .map(|views| views.as_ref().and_then(|views| relate(views, views))),
        );
    }

    // Each text is parsed with the view names of its own version, and with the schemas of both.
    let (Some(old_views), Some(new_views)) = (old_views, new_views) else {
        return SqlEquivalence::Different;
    };
    let new_name = |name: &String| renamed.get(name).unwrap_or(name).clone();
    let old_name = |name: &String| {
        renamed
            .iter()
            .find(|(_, new)| *new == name)
            .map_or(name, |(old, _)| old)
            .clone()
    };
    let old_views_renamed: ViewSchemas = old_views
        .iter()
        .map(|(name, schema)| (new_name(name), schema.clone()))
        .collect();
    let new_views_renamed: ViewSchemas = new_views
        .iter()
        .map(|(name, schema)| (old_name(name), schema.clone()))
        .collect();

    match (
        relate(old_views, &old_views_renamed),
        relate(&new_views_renamed, new_views),
    ) {
        (Some(one), Some(other)) if one == other => one,
        _ => SqlEquivalence::Different,
    }
}

/// The output columns that differ between two `select`s. Empty if their rows may differ too, or if
/// this is unknown.
pub(super) fn changed_columns(
    engine: &dyn SqlEngine,
    old: &str,
    new: &str,
    [old_views, new_views]: &[Option<ViewSchemas>; 2],
    bindings: &SqlBindings,
    renamed: &BTreeMap<String, String>,
) -> Vec<String> {
    let forms = || {
        let old = engine
            .canonical_query(old, old_views.as_ref()?, bindings)?
            .with_views_renamed(renamed);
        old.changed_columns(&engine.canonical_query(new, new_views.as_ref()?, bindings)?)
    };
    forms().unwrap_or_default().into_iter().collect()
}

/// The output columns of the old `select` that the new one lacks. Empty if this is unknown.
pub(super) fn lost_columns(
    engine: &dyn SqlEngine,
    [old, new]: [&str; 2],
    [old_views, new_views]: &[Option<ViewSchemas>; 2],
    bindings: &SqlBindings,
) -> Vec<String> {
    let names = |sql: &str, views: &Option<ViewSchemas>| -> Option<Vec<String>> {
        let typed = engine.query(sql, views.as_ref()?, bindings).ok()?;
        Some(
            typed
                .columns
                .into_iter()
                .map(|column| column.name)
                .collect(),
        )
    };

    let (mut before, after) = names(old, old_views)
        .zip(names(new, new_views))
        .unwrap_or_default();
    before.retain(|name| !after.contains(name));
    before
}

/// Whether `sql` contains the identifier `name`, quoted or not.
pub(super) fn has_name(sql: &str, name: &str) -> bool {
    token_form(sql)
        .split('\u{1f}')
        .any(|token| token.trim_matches('"') == name)
}

/// Whether `sql` may refer to a renamed view by its old or new name.
pub(super) fn has_renamed_view(sql: &str, renamed: &BTreeMap<String, String>) -> bool {
    renamed
        .iter()
        .any(|(old, new)| has_name(sql, old) || has_name(sql, new))
}

/// Whether two assertions are the same, apart from the names of renamed views.
pub(super) fn is_same_assertion(
    engine: &dyn SqlEngine,
    old: &str,
    new: &str,
    renamed: &BTreeMap<String, String>,
) -> bool {
    if !has_renamed_view(old, renamed) {
        return same_syntax(engine, old, new);
    }

    let form = token_form(old);
    let tokens: Vec<&str> = form
        .split('\u{1f}')
        .map(|token| renamed.get(token).map_or(token, String::as_str))
        .collect();
    same_syntax(engine, &tokens.join(" "), new)
}

/// How a new list of conditions relates to an old one. Conditions short-circuit, so their order
/// matters if one can fail. Joining them with `and` is equivalent only if none can fail.
pub(super) fn relate_all(
    engine: &dyn SqlEngine,
    old: &[String],
    new: &[String],
    context: &SqlSchemas,
) -> SqlEquivalence {
    if has_same_items(new, old, |new, old| {
        relate(engine, old, new, context) == SqlEquivalence::Same
    }) {
        let in_order = || {
            old.iter()
                .zip(new)
                .all(|(old, new)| relate(engine, old, new, context) == SqlEquivalence::Same)
        };
        return if in_order() || none_can_fail(engine, old, new, context) {
            SqlEquivalence::Same
        } else {
            SqlEquivalence::Reordered
        };
    }

    if old.is_empty() {
        return SqlEquivalence::Tighter;
    }
    if new.is_empty() {
        return SqlEquivalence::Looser;
    }

    match relate(engine, &joined(old), &joined(new), context) {
        SqlEquivalence::Same
            if (old.len() > 1 || new.len() > 1) && !none_can_fail(engine, old, new, context) =>
        {
            SqlEquivalence::Reordered
        }
        relation => relation,
    }
}

/// Joins conditions with `and`. The line breaks end trailing comments.
fn joined(texts: &[String]) -> String {
    texts
        .iter()
        .map(|text| format!("({text}\n)"))
        .collect::<Vec<_>>()
        .join(" and ")
}

/// Whether none of the conditions can fail at run time.
fn none_can_fail(
    engine: &dyn SqlEngine,
    old: &[String],
    new: &[String],
    context: &SqlSchemas,
) -> bool {
    let schemas: Vec<&Schema> = [&context.before, &context.after]
        .into_iter()
        .flatten()
        .collect();
    let is_safe = |schema: &Schema, text: &str| {
        engine
            .expr(text, schema, &context.bindings)
            .is_ok_and(|typed| typed.fallible.is_none())
    };
    !schemas.is_empty()
        && schemas
            .iter()
            .all(|schema| old.iter().chain(new).all(|text| is_safe(schema, text)))
}

/// The columns after an action, if they are known.
pub(super) fn schema_after(
    engine: &dyn SqlEngine,
    schema: &Schema,
    action: &StepAction,
    bindings: &SqlBindings,
) -> Option<Schema> {
    let column_name = |name: &str| match name.strip_prefix('$') {
        Some(parameter) => bindings.iter().find_map(|(bound, binding)| match binding {
            SqlBinding::Column(column) if bound == parameter => Some(column.clone()),
            _ => None,
        }),
        None => Some(name.to_owned()),
    };

    let mut columns = schema.columns.clone();
    match action {
        StepAction::Assign(assignments) => {
            for (target, sql) in assignments {
                let typed = engine.expr(&sql.text, schema, bindings).ok()?;
                let name = column_name(&target.value)?;
                let column = Column {
                    name,
                    ty: typed.ty,
                    nullable: true,
                };
                match columns.iter_mut().find(|known| known.name == column.name) {
                    Some(known) => *known = column,
                    None => columns.push(column),
                }
            }
        }
        StepAction::Rename(pairs) => {
            for column in &mut columns {
                for (from, to) in pairs {
                    if column.name == column_name(&from.value)? {
                        column.name = to.value.clone();
                        break;
                    }
                }
            }
        }
        StepAction::DropColumns(dropped) => {
            let dropped: Vec<String> = dropped
                .iter()
                .map(|column| column_name(&column.value))
                .collect::<Option<_>>()?;
            columns.retain(|column| !dropped.contains(&column.name));
        }
        StepAction::KeepColumns(names) => {
            let names: Vec<String> = names
                .iter()
                .map(|column| column_name(&column.value))
                .collect::<Option<_>>()?;
            columns = names
                .iter()
                .filter_map(|name| schema.get(name).cloned())
                .collect();
        }
        StepAction::DropWhere(_) | StepAction::KeepWhere(_) => {}
        StepAction::Query(_) | StepAction::Broken => return None,
    }

    Some(Schema { columns })
}
