//! Keeps the keys of grouping sets apart if they are output columns with the same expression.
//!
//! In PostgreSQL and DuckDB, `select x as a, x as b … group by a, rollup(b)` has two keys, so `b` can be
//! null while `a` is not. The planner identifies a key by its planned expression, and would merge them.
//! Only the planner knows which spellings are equivalent, so this module asks it.

use super::Resolver;
use super::expressions::Aliases;
use super::scope::{Scope, quoted, respell};
use crate::parser::template::{Rewritten, take};
use datafusion::logical_expr::{Expr as PlannedExpr, LogicalPlan};
use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, Ident, Query, SelectItem, SetExpr, Spanned, TableWithJoins, With,
    visit_expressions,
};
use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;

/// DataFusion's limit. It also bounds the number of comparisons.
const KEYS_MAX: usize = 64;

/// A `cube` with this many elements has 4,096 sets, which is DataFusion's limit for a list of sets.
const CUBE_ELEMENTS_MAX: usize = 12;

/// The keys of a `group by` with grouping sets, as the select list is resolved from left to right.
pub(super) struct GroupingKeys<'s> {
    /// The keys that are the position or the alias of an output column.
    references: Vec<Expr>,
    /// The other keys. Each refers to the first output column with its expression.
    expressions: Vec<Candidate>,
    /// The output columns so far, and whether one of the `references` refers to each.
    outputs: Vec<(Candidate, bool)>,
    planned: PlannedExprs<'s>,
}

/// Caches the planned form of expressions over the tables `from`.
struct PlannedExprs<'s> {
    from: &'s [TableWithJoins],
    /// `None` for an expression that cannot be planned on its own.
    by_syntax: HashMap<Expr, Option<PlannedExpr>>,
}

/// A resolved expression that may be a key.
struct Candidate {
    expr: Expr,
    /// `expr` before it was changed to differ from an earlier key.
    original: Expr,
    /// The names of the input columns that it reads.
    inputs: BTreeSet<String>,
}

impl Candidate {
    fn new(expr: Expr, scope: Option<&Scope>) -> Self {
        Self {
            inputs: input_columns(&expr, scope),
            original: expr.clone(),
            expr,
        }
    }

    fn is_changed(&self) -> bool {
        self.expr != self.original
    }
}

pub(super) fn has_grouping_sets(group_by: &GroupByExpr) -> bool {
    matches!(group_by, GroupByExpr::Expressions(keys, _) if keys.iter().any(|key| sets_of(key).is_some()))
}

/// Turns `group by (a, b), c` into `group by a, b, c`. The planner would group by a struct. An empty
/// tuple stays.
pub(super) fn flatten_tuples(group_by: &mut GroupByExpr) {
    let GroupByExpr::Expressions(keys, _) = group_by else {
        return;
    };

    let mut pending = std::mem::take(keys);
    pending.reverse();
    while let Some(key) = pending.pop() {
        match key {
            Expr::Tuple(parts) if !parts.is_empty() => pending.extend(parts.into_iter().rev()),
            key => keys.push(key),
        }
    }
}

impl Resolver<'_, '_> {
    /// The keys of a `select` whose tables are resolved. `None` if it has no grouping sets.
    pub(super) fn grouping_keys<'s>(
        &mut self,
        group_by: &GroupByExpr,
        from: &'s [TableWithJoins],
    ) -> Rewritten<Option<GroupingKeys<'s>>> {
        let (GroupByExpr::Expressions(parts, _), true) = (group_by, has_grouping_sets(group_by))
        else {
            return Ok(None);
        };

        let mut keys = GroupingKeys {
            references: Vec::new(),
            expressions: Vec::new(),
            outputs: Vec::new(),
            planned: PlannedExprs {
                from,
                by_syntax: HashMap::new(),
            },
        };
        let written = parts.iter().flat_map(|part| match sets_of(part) {
            Some(sets) => sets.iter().flatten().collect(),
            None => vec![part],
        });

        for key in written.map(unnested) {
            let is_input = |name: &Ident| {
                let scope = self.scopes.last();
                scope.is_some_and(|it| respell(&mut name.clone(), it.columns()))
            };
            let is_reference = match key {
                Expr::Value(_) => true,
                Expr::Identifier(name) => !is_input(name),
                _ => false,
            };
            if is_reference {
                keys.references.push(key.clone());
                continue;
            }

            // Each level of subqueries doubles the work, so these copies count toward the limit.
            let mut resolved = if has_subquery(key) {
                self.expander.duplicate(key)?
            } else {
                key.clone()
            };
            self.expressions(&mut resolved, Aliases::None)?;
            keys.expressions
                .push(Candidate::new(resolved, self.scopes.last()));
        }
        Ok(Some(keys))
    }

    /// Gives a resolved select item an expression of its own, if it is a key and an earlier key has
    /// the same one. The item has the output columns `names`.
    pub(super) fn separate_grouping_key(
        &mut self,
        keys: &mut GroupingKeys<'_>,
        item: &mut SelectItem,
        names: &[String],
    ) -> Rewritten<()> {
        let span = item.span();
        let (SelectItem::UnnamedExpr(value) | SelectItem::ExprWithAlias { expr: value, .. }) = item
        else {
            // All other stars are expanded, or fail in the planner.
            if names.iter().any(String::is_empty) {
                let message = "with grouping sets, `*` cannot select a column without a name";
                let help = "give each column of the subquery an alias";
                return self.expander.reject(span, message, help);
            }
            return Ok(());
        };

        let name = names.first().map_or("", String::as_str);
        let position = (keys.outputs.len() + 1).to_string();
        let is_referenced = keys.references.iter().any(|key| match key {
            Expr::Identifier(alias) => alias.value.eq_ignore_ascii_case(name),
            literal => literal.to_string().trim_start_matches('0') == position,
        });

        let referenced = keys.outputs.iter().filter(|(_, is_key)| *is_key);
        if is_referenced && referenced.count() == KEYS_MAX {
            let message = format!("grouping sets can have at most {KEYS_MAX} keys");
            let help = "group by an ID, and join its other columns afterward";
            return self.expander.reject(span, message, help);
        }

        let mut output = Candidate::new(value.clone(), self.scopes.last());
        self.reject_ambiguous_expression(keys, &output)?;

        let mut nulls = String::new();
        while is_referenced && self.repeats_key(keys, &output) {
            nulls.push_str(", null");
            let template = format!("coalesce($value{nulls})");
            output.expr = self.expander.expr(&template, span, &[("value", &*value)])?;
        }

        if output.is_changed() {
            value.clone_from(&output.expr);
            if let (SelectItem::UnnamedExpr(expr), false) = (&mut *item, name.is_empty()) {
                let (expr, alias) = (take(expr), quoted(name));
                *item = SelectItem::ExprWithAlias { expr, alias };
            }
        }

        keys.outputs.push((output, is_referenced));
        Ok(())
    }

    /// Lists the sets of a resolved `rollup` or `cube` that has a composite element, as in
    /// `rollup((a, b), c)`, or may repeat a key. The planner supports these only in `grouping sets`.
    pub(super) fn enumerate_grouping_sets(&mut self, key: &mut Expr) -> Rewritten<()> {
        let subsets: Vec<Vec<&Vec<Expr>>> = match &*key {
            Expr::Rollup(elements) | Expr::Cube(elements) if self.are_plain_keys(elements) => {
                return Ok(());
            }
            Expr::Rollup(elements) if elements.len() <= KEYS_MAX => (0..=elements.len())
                .map(|length| elements.iter().take(length).collect())
                .collect(),
            Expr::Cube(elements) if elements.len() <= CUBE_ELEMENTS_MAX => {
                let mut subsets = vec![Vec::new()];
                for element in elements {
                    let mut extended = subsets.clone();
                    extended.iter_mut().for_each(|it| it.push(element));
                    subsets.extend(extended);
                }
                subsets
            }
            _ => return Ok(()),
        };

        let mut sets = Vec::new();
        for subset in subsets {
            let keys = subset.into_iter().flatten();
            let copies = keys.map(|key| self.expander.duplicate(key));
            sets.push(copies.collect::<Rewritten<_>>()?);
        }
        *key = Expr::GroupingSets(sets);
        Ok(())
    }

    /// Whether each element is one key, and reads other input columns than the rest.
    fn are_plain_keys(&self, elements: &[Vec<Expr>]) -> bool {
        let mut seen = BTreeSet::new();

        elements.iter().all(|element| {
            let [key] = element.as_slice() else {
                return false;
            };
            // An alias has no inputs of its own, and may stand for any other key.
            let inputs = input_columns(key, self.scopes.last());
            let is_known = !inputs.is_empty() || elements.len() == 1;
            is_known && inputs.into_iter().all(|name| seen.insert(name))
        })
    }

    /// Rejects a key that is spelled like the output column `value`, but equivalent to an earlier one.
    /// Databases disagree on which spellings are equivalent, and thus on the column that it refers to.
    fn reject_ambiguous_expression(
        &mut self,
        keys: &mut GroupingKeys<'_>,
        value: &Candidate,
    ) -> Rewritten<()> {
        let Some(key) = keys.expressions.iter().find(|it| it.expr == value.expr) else {
            return Ok(());
        };

        let mut earlier = keys.outputs.iter().map(|(output, _)| output);
        let is_first_use = earlier.clone().all(|it| it.original != value.expr);
        if is_first_use && earlier.any(|it| self.are_equal(&mut keys.planned, value, it)) {
            let message =
                "this key is ambiguous, because several output columns are equivalent to it";
            let help = "group by the alias or the position of one of them";
            return self.expander.reject(key.expr.span(), message, help);
        }
        Ok(())
    }

    /// Whether an earlier output column is a key, and has the same expression as `value`.
    fn repeats_key(&mut self, keys: &mut GroupingKeys<'_>, value: &Candidate) -> bool {
        let mut equals_value = |other| self.are_equal(&mut keys.planned, value, other);

        let is_written = keys.expressions.iter().any(&mut equals_value);
        let mut earlier = keys.outputs.iter();
        is_written && value.is_changed()
            || earlier.any(|(output, is_key)| (is_written || *is_key) && equals_value(output))
    }

    /// Whether the planner takes both for the same expression.
    fn are_equal(
        &mut self,
        planned: &mut PlannedExprs<'_>,
        one: &Candidate,
        other: &Candidate,
    ) -> bool {
        if one.inputs != other.inputs && one.inputs.is_disjoint(&other.inputs) {
            return false;
        }

        let [first, second] = [one, other].map(|candidate| {
            let entry = planned.by_syntax.entry(candidate.expr.clone());
            let plan = || self.plan_expr(&candidate.expr, planned.from);
            entry.or_insert_with(plan).clone()
        });
        if first.is_some() || second.is_some() {
            return first == second;
        }

        if one.original != other.original {
            self.incomparable_key.get_or_insert(one.original.span());
        }
        one.expr == other.expr
    }

    /// Rejects a resolved query in which two keys may have been merged. If it is invalid anyway, the
    /// planner has the better message.
    pub(super) fn reject_incomparable_keys(&self, query: &Query) -> Rewritten<()> {
        match self.incomparable_key {
            Some(span) if (self.plan)(query.clone()).is_some() => {
                let message = "in a correlated or recursive query, two keys of grouping sets \
                     cannot be expressions over the same column";
                let help = "compute the keys in a subquery, and group by its columns";
                self.expander.reject(span, message, help)
            }
            _ => Ok(()),
        }
    }

    /// Plans `select expr from …` with the common tables in scope. `None` if that fails, as it does
    /// for a column of an outer query.
    fn plan_expr(&mut self, expr: &Expr, from: &[TableWithJoins]) -> Option<PlannedExpr> {
        let mut query = self.expander.query("select 1", expr.span(), &[]).ok()?;
        let SetExpr::Select(select) = &mut *query.body else {
            return None;
        };
        select.from = from.to_vec();
        select.projection = vec![SelectItem::ExprWithAlias {
            expr: expr.clone(),
            alias: quoted("key"),
        }];

        let definitions = self.ctes.iter().filter_map(|it| it.definition.clone());
        query.with = Some(With {
            with_token: AttachedToken::empty(),
            recursive: self.ctes.iter().any(|it| it.is_recursive),
            cte_tables: definitions.collect(),
        });

        let LogicalPlan::Projection(projection) = (self.plan)(*query)? else {
            return None;
        };
        projection.expr.into_iter().next().map(PlannedExpr::unalias)
    }
}

fn sets_of(key: &Expr) -> Option<&Vec<Vec<Expr>>> {
    match key {
        Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets) => Some(sets),
        _ => None,
    }
}

fn unnested(mut expr: &Expr) -> &Expr {
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

fn has_subquery(expr: &Expr) -> bool {
    let found = visit_expressions(expr, |part| match part {
        Expr::Subquery(_) | Expr::InSubquery { .. } | Expr::Exists { .. } => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}

/// The columns of `scope` whose names occur in a resolved expression.
pub(super) fn input_columns(expr: &Expr, scope: Option<&Scope>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let _ = visit_expressions(expr, |part| {
        match part {
            Expr::Identifier(name) => names.extend([name.value.clone()]),
            Expr::CompoundIdentifier(parts) => {
                names.extend(parts.iter().map(|name| name.value.clone()))
            }
            _ => {}
        }
        ControlFlow::<()>::Continue(())
    });

    let columns = scope.into_iter().flat_map(Scope::columns);
    columns.filter(|it| names.contains(*it)).cloned().collect()
}
