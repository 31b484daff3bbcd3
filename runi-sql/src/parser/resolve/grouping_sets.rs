//! Keeps the keys of grouping sets apart if they are output columns with the same expression.
//!
//! In PostgreSQL and DuckDB, `select x as a, x as b … group by a, rollup(b)` has two keys, so `b` can be
//! null while `a` is not. The planner identifies a key by its expression, and would merge them.

use super::Resolver;
use super::scope::{Relation, Scope, quoted};
use crate::parser::template::{Rewritten, take};
use datafusion::sql::sqlparser::ast::{
    CastKind, DataType, Expr, GroupByExpr, Ident, SelectItem, Spanned, visit_expressions_mut,
};
use std::ops::ControlFlow;

/// The keys of a `group by` with grouping sets, as the select list is resolved from left to right.
#[derive(Default)]
pub(super) struct GroupingKeys {
    /// As written. Empty without grouping sets.
    written: Vec<Key>,
    /// The output columns that are keys so far, with their canonical expressions.
    grouped: Vec<Key>,
}

struct Key {
    expr: Expr,
    /// Whether a grouping set can omit it.
    is_optional: bool,
}

impl GroupingKeys {
    pub(super) fn of(group_by: &GroupByExpr) -> Self {
        let GroupByExpr::Expressions(parts, _) = group_by else {
            return Self::default();
        };
        if parts.iter().all(|part| sets_of(part).is_none()) {
            return Self::default();
        }

        let mut keys = Self::default();
        let mut add = |expr: &Expr, is_optional| {
            let expr = unnested(expr).clone();
            keys.written.push(Key { expr, is_optional });
        };
        for part in parts {
            match sets_of(part) {
                Some(sets) => sets.iter().flatten().for_each(|key| add(key, true)),
                None => add(part, false),
            }
        }
        keys
    }

    /// Adds the output column at the 1-based `position`. If it is a key that must differ from an
    /// earlier one, returns the number of earlier keys with its expression, and otherwise zero.
    fn add(&mut self, scope: &Scope, position: usize, name: &str, value: &Expr) -> usize {
        let expr = canonical(value, scope);
        let twins = Vec::from_iter(self.grouped.iter().filter(|key| key.expr == expr));

        let refers_to_column = |key: &&Key| match &key.expr {
            Expr::Value(literal) => literal.to_string() == position.to_string(),
            Expr::Identifier(alias) if input_count(scope, alias) == 0 => {
                alias.value.eq_ignore_ascii_case(name)
            }
            // An expression refers to the first output column that has it.
            other => twins.is_empty() && canonical(other, scope) == expr,
        };
        let references = Vec::from_iter(self.written.iter().filter(refers_to_column));
        if references.is_empty() {
            return 0;
        }

        let is_optional = references.iter().any(|key| key.is_optional);
        let may_differ = is_optional || twins.iter().any(|key| key.is_optional);
        let count = if may_differ { twins.len() } else { 0 };

        self.grouped.push(Key { expr, is_optional });
        count
    }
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
    /// Gives a resolved select item an expression of its own, if an earlier key has the same one. The
    /// item has the output columns `names`, and follows `preceding` others.
    pub(super) fn separate_grouping_key(
        &mut self,
        keys: &mut GroupingKeys,
        item: &mut SelectItem,
        names: &[String],
        preceding: usize,
    ) -> Rewritten<()> {
        let Some(scope) = self.scopes.last().filter(|_| !keys.written.is_empty()) else {
            return Ok(());
        };
        let span = item.span();

        let (SelectItem::UnnamedExpr(value) | SelectItem::ExprWithAlias { expr: value, .. }) = item
        else {
            for (position, name) in (preceding + 1..).zip(names) {
                if keys.add(scope, position, name, &Expr::Identifier(quoted(name))) > 0 {
                    let message = format!("`{name}` repeats an earlier key of the grouping sets");
                    let help = "list the columns instead of `*`";
                    return self.expander.reject(span, message, help);
                }
            }
            return Ok(());
        };

        let name = names.first().map_or("", String::as_str);
        let twins = keys.add(scope, preceding + 1, name, value);
        for _ in 0..twins {
            let template = "coalesce($value, null)";
            *value = self.expander.expr(template, span, &[("value", &*value)])?;
        }

        if twins > 0
            && !name.is_empty()
            && let SelectItem::UnnamedExpr(expr) = item
        {
            *item = SelectItem::ExprWithAlias {
                expr: take(expr),
                alias: quoted(name),
            };
        }
        Ok(())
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

fn input_count(scope: &Scope, name: &Ident) -> usize {
    let columns = scope.merged_columns().into_iter();
    columns
        .filter(|column| column.eq_ignore_ascii_case(&name.value))
        .count()
}

/// Whether `column` alone means `table.column`. A column of `using` is that of the first table.
fn is_default_table(scope: &Scope, table: &Ident, column: &Ident) -> bool {
    let has_column = |relation: &&Relation| {
        let mut names = relation.columns.iter();
        names.any(|name| name.eq_ignore_ascii_case(&column.value))
    };
    let first = scope.relations.iter().find(has_column);

    input_count(scope, column) == 1
        && first.is_some_and(|relation| relation.name.eq_ignore_ascii_case(&table.value))
}

/// An expression without the differences in spelling that the planner ignores.
fn canonical(expr: &Expr, scope: &Scope) -> Expr {
    let plain = |name: &str| Ident::new(name.to_lowercase());

    let mut expr = expr.clone();
    let _ = visit_expressions_mut(&mut expr, |part| {
        match part {
            Expr::Nested(inner) => *part = take(inner),
            Expr::Identifier(name) => *name = plain(&name.value),
            Expr::CompoundIdentifier(names) => {
                if let [table, column] = names.as_slice()
                    && is_default_table(scope, table, column)
                {
                    *part = Expr::Identifier(plain(&column.value));
                }
            }
            Expr::Function(call) => call.name = vec![plain(&call.name.to_string())].into(),
            Expr::Cast {
                kind, data_type, ..
            } => {
                if *kind == CastKind::DoubleColon {
                    *kind = CastKind::Cast;
                }
                canonicalize_type(data_type);
            }
            _ => {}
        }
        ControlFlow::<()>::Continue(())
    });
    expr
}

fn canonicalize_type(ty: &mut DataType) {
    use DataType as T;

    *ty = match ty {
        T::Int2(_) => T::SmallInt(None),
        T::Integer(_) | T::Int4(_) => T::Int(None),
        T::Int8(_) => T::BigInt(None),
        T::Float4 => T::Real,
        T::Float8 | T::Double(_) => T::DoublePrecision,
        T::Numeric(digits) => T::Decimal(*digits),
        T::Bool => T::Boolean,
        T::String(_) | T::Varchar(None) => T::Text,
        _ => return,
    };
}
