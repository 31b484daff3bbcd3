//! Resolves the items in `from`, and rewrites table functions as `unnest`.

use super::expressions::Aliases;
use super::scope::{Relation, Scope, quoted, respell};
use super::{Resolver, single_ident};
use crate::functions::registry::UNNEST;
use crate::parser::calls::call_with;
use crate::parser::common_columns::using_names;
use crate::parser::template::Rewritten;
use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, Ident, Join, JoinConstraint, JoinOperator, ObjectName,
    ObjectNamePart, Query, SetExpr, Spanned, TableAlias, TableAliasColumnDef, TableFactor,
    TableWithJoins, visit_expressions, visit_expressions_mut, visit_relations,
};
use std::ops::ControlFlow;

impl Resolver<'_, '_> {
    /// Adds the tables to the innermost scope.
    pub(super) fn joined_tables(&mut self, tables: &mut TableWithJoins) -> Rewritten<()> {
        let first = self.relations().len();
        self.table(&mut tables.relation)?;

        for join in &mut tables.joins {
            let right = self.relations().len();
            self.table(&mut join.relation)?;
            self.join_constraint(join, first, right)?;

            // `rewrite_keywords` has replaced `asof` by `global`.
            if std::mem::take(&mut join.global) {
                self.asof_join(join)?;
            }
            self.mark_padded(&join.join_operator, first, right);
            if let Some(filter) = as_left_filter(&join.join_operator) {
                join.join_operator = filter;
                self.remove_relations(right);
            } else if let Some(JoinConstraint::Using(names)) =
                constraint_of(&mut join.join_operator)
                && let Some(scope) = self.scopes.last_mut()
            {
                let names = names.iter_mut().filter_map(single_ident);
                scope.common.extend(names.map(|name| name.value.clone()));
            }
        }
        Ok(())
    }

    /// `first` and `right` are the positions at which the relations of a join's two sides begin.
    fn mark_padded(&mut self, operator: &JoinOperator, first: usize, right: usize) {
        use JoinOperator::{FullOuter, Left, LeftOuter, OuterApply, Right, RightOuter};
        let Some(scope) = self.scopes.last_mut() else {
            return;
        };

        let padded = match operator {
            Left(_) | LeftOuter(_) | OuterApply => scope.relations.get(right..),
            Right(_) | RightOuter(_) => scope.relations.get(first..right),
            FullOuter(_) => scope.relations.get(first..),
            _ => None,
        };
        let names = padded.into_iter().flatten().map(|it| it.name.clone());
        scope.padded.extend(names);
    }

    /// The relations of the innermost scope.
    pub(super) fn relations(&self) -> &[Relation] {
        self.scopes.last().map_or(&[], |scope| &scope.relations)
    }

    /// Removes the relations from `first` on from the innermost scope, and returns their columns.
    pub(super) fn remove_relations(&mut self, first: usize) -> Vec<String> {
        let scope = self.scopes.last_mut().into_iter();
        let removed = scope.flat_map(|scope| scope.relations.split_off(first));
        removed.flat_map(|relation| relation.columns).collect()
    }

    /// Adds a table to the innermost scope.
    pub(super) fn table(&mut self, table: &mut TableFactor) -> Rewritten<()> {
        if let Some(unnest) = self.function_as_unnest(table)? {
            *table = unnest;
        }

        let relation = match table {
            TableFactor::Table { name, alias, .. } => {
                self.remove_schema(name)?;
                self.named_table(name, alias)
            }
            TableFactor::Derived {
                lateral,
                subquery,
                alias,
                ..
            } => {
                // Only a lateral subquery can read the tables before it.
                let own = self.scopes.pop_if(|_| !*lateral);
                let columns = self.query(subquery)?;
                self.scopes.extend(own);
                complete_alias(alias.as_mut(), &columns);
                Relation::unnamed(columns).aliased(alias.as_ref())
            }
            TableFactor::NestedJoin {
                table_with_joins,
                alias,
            } => {
                let first = self.relations().len();
                self.joined_tables(table_with_joins)?;
                if alias.is_none() {
                    return Ok(());
                }
                Relation::unnamed(self.remove_relations(first)).aliased(alias.as_ref())
            }
            TableFactor::UNNEST {
                alias,
                array_exprs,
                with_ordinality,
                ..
            } => {
                self.expressions(array_exprs, Aliases::None)?;
                array_exprs.iter_mut().for_each(call_for_list_literal);
                self.unnest(array_exprs, alias, with_ordinality)?;
                Relation::unnamed(vec![String::new(); array_exprs.len()]).aliased(alias.as_ref())
            }
            TableFactor::Pivot { .. } => self.pivot(table)?,
            TableFactor::Unpivot { .. } => self.unpivot(table)?,
            _ => Relation::default(),
        };

        if let Some(scope) = self.scopes.last_mut() {
            scope.relations.push(relation);
        }
        Ok(())
    }

    /// `generate_series(1, 3)` as `unnest(generate_series(1, 3))`. `None` for other tables.
    fn function_as_unnest(&mut self, table: &TableFactor) -> Rewritten<Option<TableFactor>> {
        let (name, args, alias, with_ordinality) = match table {
            TableFactor::Table {
                name,
                args: Some(args),
                alias,
                with_ordinality,
                sample: None,
                ..
            } => (name, &args.args, alias, with_ordinality),
            TableFactor::Function {
                name,
                args,
                alias,
                with_ordinality,
                ..
            } => (name, args, alias, with_ordinality),
            _ => return Ok(None),
        };
        let args = args.iter().map(|arg| match arg {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
            _ => None,
        });
        let Some(args) = args.collect::<Option<Vec<&Expr>>>() else {
            return Ok(None);
        };

        let function = name.to_string().to_lowercase();
        let (lists, names) = match self.returned_set(&function, &args, name.span())? {
            Some(set) => (set.lists, set.names),
            None if function == UNNEST => (args.into_iter().cloned().collect(), Vec::new()),
            None => return Ok(None),
        };

        let mut alias = alias.clone().unwrap_or_else(|| table_alias(&function, &[]));
        let unnamed = names.iter().skip(alias.columns.len());
        alias.columns.extend(unnamed.map(|name| alias_column(name)));
        if let ([_], Some(scope)) = (lists.as_slice(), self.scopes.last_mut()) {
            scope.scalar_functions.push(alias.name.value.clone());
        }

        Ok(Some(TableFactor::UNNEST {
            alias: Some(alias),
            array_exprs: lists,
            with_offset: false,
            with_offset_alias: None,
            with_ordinality: *with_ordinality,
        }))
    }

    /// Views have no schemas, so `sales.orders` is the view `orders`. A query in which that would
    /// confuse two tables is rejected.
    fn remove_schema(&mut self, name: &mut ObjectName) -> Rewritten<()> {
        let [
            ..,
            ObjectNamePart::Identifier(schema),
            ObjectNamePart::Identifier(table),
        ] = name.0.as_slice()
        else {
            return Ok(());
        };
        let (schema, table) = (schema.value.to_lowercase(), table.clone());

        let known = self.schemas.entry(table.value.to_lowercase());
        let has_rival = *known.or_insert_with(|| schema.clone()) != schema;
        let mut ctes = self.ctes.iter();
        if has_rival || ctes.any(|cte| cte.relation.name.eq_ignore_ascii_case(&table.value)) {
            let message = format!(
                "`{name}` is ambiguous: schemas are ignored, and this query has another `{table}`"
            );
            let help = format!("give the tables different names, such as `{schema}_{table}`");
            return self.expander.reject(name.span(), message, &help);
        }

        *name = ObjectName::from(vec![table]);
        Ok(())
    }

    fn named_table(&self, name: &mut ObjectName, alias: &mut Option<TableAlias>) -> Relation {
        let Some(name) = single_ident(name) else {
            return Relation::default();
        };

        let mut innermost_first = self.ctes.iter().rev();
        if !innermost_first.any(|cte| respell(name, std::iter::once(&cte.relation.name))) {
            respell(name, self.views.iter().map(|view| &view.name));
        }

        let mut ctes = self.ctes.iter();
        let relation = match ctes.rfind(|cte| cte.relation.name == name.value) {
            Some(cte) => {
                if cte.unique_name != name.value {
                    alias.get_or_insert_with(|| table_alias(&name.value, &[]));
                    name.value.clone_from(&cte.unique_name);
                }
                Some(&cte.relation)
            }
            None => self.views.iter().find(|view| view.name == name.value),
        };
        let relation = relation.cloned().unwrap_or_default();
        complete_alias(alias.as_mut(), &relation.columns);
        relation.aliased(alias.as_ref())
    }

    /// Names the column of a single list as PostgreSQL does, and adds that of `with ordinality`.
    fn unnest(
        &mut self,
        lists: &mut Vec<Expr>,
        alias: &mut Option<TableAlias>,
        with_ordinality: &mut bool,
    ) -> Rewritten<()> {
        let [list] = lists.as_slice() else {
            return Ok(());
        };
        if alias.is_none() && !*with_ordinality {
            return Ok(());
        }

        let alias = alias.get_or_insert_with(|| table_alias(UNNEST, &[]));
        if alias.columns.is_empty() {
            alias.columns.push(alias_column(&alias.name.value));
        }

        if std::mem::take(with_ordinality) {
            let template = "generate_series(1, cast(array_length($list) as bigint))";
            let copy = self.expander.duplicate(list)?;
            let positions = self
                .expander
                .expr(template, list.span(), &[("list", &copy)])?;
            lists.push(positions);
            if alias.columns.len() == 1 {
                alias.columns.push(alias_column("ordinality"));
            }
        }
        Ok(())
    }

    /// The left side of the join has the relations from `first`, and its right side those from `right`.
    fn join_constraint(&mut self, join: &mut Join, first: usize, right: usize) -> Rewritten<()> {
        let Some(constraint) = constraint_of(&mut join.join_operator) else {
            return Ok(());
        };
        if let JoinConstraint::On(condition) = constraint {
            return self.expressions(condition, Aliases::None);
        }

        let columns = |range: std::ops::Range<usize>| {
            let relations = self.relations().get(range).unwrap_or_default();
            relations.iter().flat_map(|relation| &relation.columns)
        };
        let (left, right) = (
            columns(first..right),
            columns(right..self.relations().len()),
        );

        if let JoinConstraint::Using(names) = constraint {
            for name in names.iter_mut().filter_map(single_ident) {
                respell(name, left.clone());
            }
        } else if *constraint == JoinConstraint::Natural {
            let mut common = Vec::new();
            for name in left.filter(|name| !name.is_empty()) {
                let is_common = right.clone().any(|it| it.eq_ignore_ascii_case(name));
                let name = ObjectName::from(vec![quoted(name)]);
                if is_common && !common.contains(&name) {
                    common.push(name);
                }
            }
            if !common.is_empty() {
                *constraint = JoinConstraint::Using(common);
            }
        }
        Ok(())
    }
}

/// The planner finds a column ambiguous if several joins merge it. So `merge_common_columns` has to
/// rewrite them, and needs to know the first table with each column.
pub(super) fn qualify_repeated_using(from: &mut [TableWithJoins], scope: &Scope) {
    let merges = |name: &String| scope.common.iter().filter(|it| *it == name).count();
    if scope.common.iter().all(|name| merges(name) == 1) {
        return;
    }

    let joins = from.iter_mut().flat_map(|tables| &mut tables.joins);
    for name in joins.flat_map(using_names) {
        let Some(column) = single_ident(name).map(|it| it.value.clone()) else {
            continue;
        };
        let owners = scope
            .relations
            .iter()
            .filter(|it| it.columns.contains(&column));
        let owners: Vec<&Relation> = owners.collect();

        if let Some(first) = owners
            .first()
            .filter(|_| owners.len() == merges(&column) + 1)
        {
            name.0
                .insert(0, ObjectNamePart::Identifier(quoted(&first.name)));
        }
    }
}

pub(in crate::parser) fn constraint_of(operator: &mut JoinOperator) -> Option<&mut JoinConstraint> {
    use JoinOperator::{
        Anti, FullOuter, Inner, Join, Left, LeftAnti, LeftOuter, LeftSemi, Right, RightAnti,
        RightOuter, RightSemi, Semi,
    };
    match operator {
        Join(it) | Inner(it) | Left(it) | LeftOuter(it) | Right(it) | RightOuter(it)
        | FullOuter(it) | Semi(it) | LeftSemi(it) | RightSemi(it) | Anti(it) | LeftAnti(it)
        | RightAnti(it) => Some(it),
        _ => None,
    }
}

/// In a list literal, the planner cannot read the columns of the preceding tables. In a call, it can.
fn call_for_list_literal(list: &mut Expr) {
    let reads_column = |part: &Expr| match part {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };

    let _ = visit_expressions_mut(list, |part| {
        if let Expr::Array(array) = part
            && visit_expressions(&array.elem, reads_column).is_break()
        {
            let span = array.span();
            *part = call_with("make_array", span, std::mem::take(&mut array.elem));
        }
        ControlFlow::<()>::Continue(())
    });
}

/// The form that DataFusion knows, if the join only filters its left side.
fn as_left_filter(operator: &JoinOperator) -> Option<JoinOperator> {
    use JoinOperator::{Anti, LeftAnti, LeftSemi, Semi};
    match operator {
        Semi(constraint) | LeftSemi(constraint) => Some(LeftSemi(constraint.clone())),
        Anti(constraint) | LeftAnti(constraint) => Some(LeftAnti(constraint.clone())),
        _ => None,
    }
}

/// An alias can rename only the first columns, but the planner needs a name for each.
pub(super) fn complete_alias(alias: Option<&mut TableAlias>, columns: &[String]) {
    if let Some(alias) = alias.filter(|alias| !alias.columns.is_empty())
        && let Some(rest) = columns.get(alias.columns.len()..)
        && rest.iter().all(|name| !name.is_empty())
    {
        alias.columns.extend(rest.iter().map(|it| alias_column(it)));
    }
}

fn alias_column(name: &str) -> TableAliasColumnDef {
    TableAliasColumnDef {
        name: quoted(name),
        data_type: None,
    }
}

fn table_alias(name: &str, columns: &[String]) -> TableAlias {
    TableAlias {
        explicit: true,
        name: quoted(name),
        columns: columns.iter().map(|name| alias_column(name)).collect(),
        at: None,
    }
}

/// `(subquery) as name(columns)`.
pub(super) fn derived(subquery: Box<Query>, name: &str, columns: &[String]) -> TableFactor {
    TableFactor::Derived {
        lateral: false,
        subquery,
        alias: Some(table_alias(name, columns)),
        sample: None,
    }
}

/// Replaces the table that a template selects from.
pub(super) fn replace_source(query: &mut Query, source: TableFactor) {
    if let SetExpr::Select(select) = &mut *query.body
        && let Some(from) = select.from.first_mut()
    {
        from.relation = source;
    }
}

/// Whether a query reads a table with this name.
pub(super) fn reads(query: &SetExpr, table: &Ident) -> bool {
    let search = visit_relations(query, |name| match name.0.as_slice() {
        [only]
            if only
                .as_ident()
                .is_some_and(|it| it.value.eq_ignore_ascii_case(&table.value)) =>
        {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    });
    search.is_break()
}
