//! The common column of `a join b using (k)`.
//!
//! `k` has the value of the table that has a row. DataFusion always takes it from `a`, so it would
//! be null in rows that only `b` has (apache/datafusion#22881). For `*`, it takes it from the table
//! whose name sorts first. So these joins get an `on`, and `k` becomes `coalesce(a.k, b.k)`, or the
//! column of the table that has all rows. The planner rejects a `k` that is not replaced as
//! ambiguous.

use super::corrections::{call, remove_repeated, written_name};
use super::resolve::constraint_of;
use super::text::SqlText;
use crate::messages::not_allowed;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, ExcludeSelectItem, Expr, Ident, Join, JoinConstraint, JoinOperator, ObjectName,
    OrderByExpr, OrderByKind, Query, ReplaceSelectElement, ReplaceSelectItem, Select, SelectItem,
    SelectItemQualifiedWildcardKind, SetExpr, Spanned, TableFactor, VisitMut, VisitorMut,
    WildcardAdditionalOptions,
};
use datafusion::sql::sqlparser::tokenizer::Span;
use runi_model::sql::SqlError;
use std::ops::ControlFlow;

/// Replaces the common columns of all joins.
///
/// # Errors
/// When a join does not show which tables they belong to.
pub(crate) fn merge_common_columns(
    query: &mut Query,
    text: &SqlText<'_>,
) -> Result<(), Vec<SqlError>> {
    match VisitMut::visit(query, &mut CommonColumnMerger) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(span) => {
            let help = "write `on a.k = b.k`, and select `coalesce(a.k, b.k) as k`";
            Err(vec![not_allowed(
                "it is unclear which tables have the common columns of this join",
                text.known_range(span),
                help,
            )])
        }
    }
}

struct CommonColumnMerger;

impl VisitorMut for CommonColumnMerger {
    /// The span of an ambiguous join.
    type Break = Span;

    /// The `order by` of a `select` belongs to the query around it.
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Span> {
        let order = query.order_by.as_mut().map(|order| &mut order.kind);
        match (query.body.as_mut(), order) {
            (SetExpr::Select(select), Some(OrderByKind::Expressions(keys))) => {
                merge_in_select(select, keys)?;
                // `order by a.k, k` may now have the same key twice.
                remove_repeated(keys);
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Continue(()),
        }
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<Span> {
        merge_in_select(select, &mut [])
    }
}

/// Replaces the common columns in a `select` and its sort keys. A second call changes nothing.
fn merge_in_select(select: &mut Select, order: &mut [OrderByExpr]) -> ControlFlow<Span> {
    let joins = || select.from.iter().flat_map(|from| &from.joins);
    if !joins().any(has_common_columns) {
        return ControlFlow::Continue(());
    }
    let wrong = joins()
        .find(|join| prefers_right(join))
        .or_else(|| wrong_in_wildcard(select))
        .map(|join| join.relation.span());
    let mut merged = select.clone();
    match (JoinedTables::new(&mut merged), wrong) {
        (Some(joined), _) => {
            joined.replace_columns(&mut merged);
            joined.replace_sort_keys(order, &merged);
            *select = merged;
        }
        (None, Some(span)) => return ControlFlow::Break(span),
        (None, None) => {
            let joins = select.from.iter_mut().flat_map(|from| &mut from.joins);
            for name in joins.flat_map(using_names) {
                name.0.drain(..name.0.len().saturating_sub(1));
            }
        }
    }
    ControlFlow::Continue(())
}

/// The columns in the `using` of a join. The resolver may qualify one with its first table.
pub(super) fn using_names(join: &mut Join) -> &mut [ObjectName] {
    let is_merged = has_common_columns(join);
    match constraint_of(&mut join.join_operator) {
        Some(JoinConstraint::Using(names)) if is_merged => names,
        _ => &mut [],
    }
}

fn has_common_columns(join: &Join) -> bool {
    use JoinConstraint::{Natural, Using};
    matches!(
        &join.join_operator,
        JoinOperator::Join(Using(_) | Natural)
            | JoinOperator::Inner(Using(_) | Natural)
            | JoinOperator::Left(Using(_) | Natural)
            | JoinOperator::LeftOuter(Using(_) | Natural)
    ) || prefers_right(join)
}

/// The first left join for which `*` would have the common columns of the right table, which may be
/// null.
fn wrong_in_wildcard(select: &Select) -> Option<&Join> {
    if !select
        .projection
        .iter()
        .any(|item| matches!(item, SelectItem::Wildcard(_)))
    {
        return None;
    }

    select.from.iter().find_map(|from| {
        let mut names: Vec<Option<Ident>> = vec![table_name(&from.relation)];
        from.joins.iter().find(|join| {
            let name = table_name(&join.relation);
            let is_left = matches!(
                join.join_operator,
                JoinOperator::Left(_) | JoinOperator::LeftOuter(_)
            );
            let is_wrong = is_left
                && has_common_columns(join)
                && names.iter().any(|earlier| {
                    earlier
                        .as_ref()
                        .zip(name.as_ref())
                        .is_none_or(|(earlier, name)| name.value < earlier.value)
                });
            names.push(name);
            is_wrong
        })
    })
}

/// Whether the value of a common column can come from the right table only.
fn prefers_right(join: &Join) -> bool {
    use JoinConstraint::{Natural, Using};
    matches!(
        &join.join_operator,
        JoinOperator::Right(Using(_) | Natural)
            | JoinOperator::RightOuter(Using(_) | Natural)
            | JoinOperator::FullOuter(Using(_) | Natural)
    )
}

/// The tables of a join, by their names.
struct JoinedTables {
    tables: Vec<Ident>,
    common: Vec<CommonColumn>,
}

#[derive(Clone)]
struct CommonColumn {
    name: Ident,
    /// The tables that have the column.
    tables: Vec<Ident>,
    value: Expr,
}

impl CommonColumn {
    /// Whether a select item that names this column also has its value.
    fn is_selected_by(&self, item: &SelectItem) -> bool {
        match item {
            SelectItem::ExprWithAlias { expr, .. } => *expr == self.value,
            SelectItem::QualifiedWildcard(_, options) => {
                let mut replaced = options.opt_replace.iter().flat_map(|it| &it.items);
                replaced.any(|it| it.column_name.value == self.name.value && it.expr == self.value)
            }
            _ => false,
        }
    }

    /// Whether a select item has an output column with this name.
    fn is_named_by(&self, item: &SelectItem) -> bool {
        let SelectItem::QualifiedWildcard(
            SelectItemQualifiedWildcardKind::ObjectName(table),
            options,
        ) = item
        else {
            return written_name(item).is_some_and(|name| name.value == self.name.value);
        };

        let is_name = |name: &Ident| name.value == self.name.value;
        let excluded = match &options.opt_exclude {
            Some(ExcludeSelectItem::Single(name)) => std::slice::from_ref(name),
            Some(ExcludeSelectItem::Multiple(names)) => names.as_slice(),
            None => &[],
        };
        let excepted = options.opt_except.iter().flat_map(|except| {
            std::iter::once(&except.first_element).chain(&except.additional_elements)
        });
        let mut omitted = excluded.iter().filter_map(last_ident).chain(excepted);

        let is_owner = |table: &Ident| self.tables.iter().any(|it| it.value == table.value);
        last_ident(table).is_some_and(is_owner) && !omitted.any(is_name)
    }
}

/// Whether a sort key is only a name, with or without parentheses.
pub(super) fn is_bare_name(key: &Expr) -> bool {
    match key {
        Expr::Nested(inner) => is_bare_name(inner),
        _ => matches!(key, Expr::Identifier(_)),
    }
}

fn last_ident(name: &ObjectName) -> Option<&Ident> {
    name.0.last()?.as_ident()
}

impl JoinedTables {
    /// Replaces each `using` by `on`. `None` if it is unknown which tables have the columns.
    fn new(select: &mut Select) -> Option<Self> {
        let [from] = select.from.as_mut_slice() else {
            return None;
        };
        let mut joined = Self {
            tables: vec![table_name(&from.relation)?],
            common: Vec::new(),
        };
        for join in &mut from.joins {
            let table = table_name(&join.relation)?;
            joined.join(&table, &mut join.join_operator)?;
            joined.tables.push(table);
        }
        Some(joined)
    }

    fn join(&mut self, table: &Ident, operator: &mut JoinOperator) -> Option<()> {
        let merge: fn(Expr, Expr) -> Expr = match operator {
            JoinOperator::Right(_) | JoinOperator::RightOuter(_) => |_, right| right,
            JoinOperator::FullOuter(_) => |left, right| call(Ident::new("coalesce"), [left, right]),
            _ => |left, _| left,
        };

        let constraint = match operator {
            JoinOperator::Join(constraint)
            | JoinOperator::Inner(constraint)
            | JoinOperator::Left(constraint)
            | JoinOperator::LeftOuter(constraint)
            | JoinOperator::Right(constraint)
            | JoinOperator::RightOuter(constraint)
            | JoinOperator::FullOuter(constraint) => constraint,
            _ => return Some(()),
        };

        let names = match constraint {
            JoinConstraint::Using(names) => names,
            JoinConstraint::Natural => return None,
            JoinConstraint::On(condition) => {
                let _ = VisitMut::visit(
                    condition,
                    &mut CommonColumnReplacer {
                        common: &self.common,
                        depth: 0,
                    },
                );
                return Some(());
            }
            JoinConstraint::None => return Some(()),
        };

        let mut conditions = Vec::new();
        for name in names {
            let (name, qualifier) = name.0.split_last()?;
            let name = name.as_ident()?;
            let column =
                self.common_column(name, qualifier.first().and_then(|it| it.as_ident()))?;
            let right = Expr::CompoundIdentifier(vec![table.clone(), name.clone()]);
            conditions.push(binary(
                column.value.clone(),
                BinaryOperator::Eq,
                right.clone(),
            ));
            column.value = merge(column.value.clone(), right);
            column.tables.push(table.clone());
        }

        *constraint = JoinConstraint::On(
            conditions
                .into_iter()
                .reduce(|left, right| binary(left, BinaryOperator::And, right))?,
        );
        Some(())
    }

    /// The column of the tables so far. `None` if several tables can have it.
    fn common_column(&mut self, name: &Ident, owner: Option<&Ident>) -> Option<&mut CommonColumn> {
        let may_own = |table: &&Ident| owner.is_none_or(|owner| owner.value == table.value);
        let candidates: Vec<Ident> = self.tables.iter().filter(may_own).cloned().collect();

        let index = match (
            self.common
                .iter()
                .position(|common| common.name.value == name.value),
            candidates.as_slice(),
        ) {
            (Some(index), _) => index,
            (None, [only]) => {
                let value = Expr::CompoundIdentifier(vec![only.clone(), name.clone()]);
                self.common.push(CommonColumn {
                    name: name.clone(),
                    tables: vec![only.clone()],
                    value,
                });
                self.common.len() - 1
            }
            (None, _) => return None,
        };
        self.common.get_mut(index)
    }

    /// Replaces the common columns outside of `from`.
    fn replace_columns(&self, select: &mut Select) {
        let mut columns = Vec::new();
        for item in std::mem::take(&mut select.projection) {
            match item {
                SelectItem::Wildcard(options)
                    if options == WildcardAdditionalOptions::default() =>
                {
                    columns.extend(self.all_columns())
                }
                SelectItem::UnnamedExpr(Expr::Identifier(name))
                    if self
                        .common
                        .iter()
                        .any(|column| column.name.value == name.value) =>
                {
                    columns.push(SelectItem::ExprWithAlias {
                        expr: Expr::Identifier(name.clone()),
                        alias: name,
                    });
                }
                other => columns.push(other),
            }
        }
        select.projection = columns;

        let from = std::mem::take(&mut select.from);
        let _ = VisitMut::visit(
            select,
            &mut CommonColumnReplacer {
                common: &self.common,
                depth: 0,
            },
        );
        select.from = from;
    }

    /// Replaces the common columns in `order by`, where an output column takes precedence only if
    /// its name is the whole key.
    fn replace_sort_keys(&self, order: &mut [OrderByExpr], select: &Select) {
        for key in order {
            let is_bare = is_bare_name(&key.expr);
            let mut common = self.common.clone();
            common.retain(|column| {
                let mut items = select.projection.iter();
                !items.any(|it| column.is_named_by(it) && (is_bare || column.is_selected_by(it)))
            });

            let mut replacer = CommonColumnReplacer {
                common: &common,
                depth: 0,
            };
            let _ = VisitMut::visit(&mut key.expr, &mut replacer);
        }
    }

    /// What `*` stands for. A common column has the position that it has in its first table.
    fn all_columns(&self) -> impl Iterator<Item = SelectItem> {
        self.tables.iter().map(|table| {
            let (mut replaced, mut excluded) = (Vec::new(), Vec::new());
            for column in &self.common {
                match column.tables.iter().position(|owner| owner == table) {
                    Some(0) => replaced.push(Box::new(ReplaceSelectElement {
                        expr: column.value.clone(),
                        column_name: column.name.clone(),
                        as_keyword: true,
                    })),
                    Some(_) => excluded.push(ObjectName::from(vec![column.name.clone()])),
                    None => {}
                }
            }

            let options = WildcardAdditionalOptions {
                opt_replace: (!replaced.is_empty())
                    .then_some(ReplaceSelectItem { items: replaced }),
                opt_exclude: (!excluded.is_empty())
                    .then_some(ExcludeSelectItem::Multiple(excluded)),
                ..WildcardAdditionalOptions::default()
            };
            SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(ObjectName::from(vec![table.clone()])),
                options,
            )
        })
    }
}

/// The alias of a table, or its name.
pub(super) fn table_name(table: &TableFactor) -> Option<Ident> {
    match table {
        TableFactor::Table {
            alias: Some(alias), ..
        }
        | TableFactor::Derived {
            alias: Some(alias), ..
        } => Some(alias.name.clone()),
        TableFactor::Table { name, .. } => last_ident(name).cloned(),
        _ => None,
    }
}

fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp {
        left: Box::new(left),
        op,
        right: Box::new(right),
    }
}

struct CommonColumnReplacer<'a> {
    common: &'a [CommonColumn],
    /// The number of sub-queries around an expression. Their tables may have columns with the same
    /// names.
    depth: usize,
}

impl VisitorMut for CommonColumnReplacer<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if self.depth == 0
            && let Expr::Identifier(name) = expr
            && let Some(column) = self
                .common
                .iter()
                .find(|column| column.name.value == name.value)
        {
            *expr = column.value.clone();
        }
        ControlFlow::Continue(())
    }
}
