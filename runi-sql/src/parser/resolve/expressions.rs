//! Resolves the columns in expressions, including
//! [lateral aliases](https://duckdb.org/docs/stable/sql/dialect/friendly_sql#query-features).

use super::row_membership::TruthUse;
use super::scope::{quoted, respell};
use super::{Resolver, single_ident};
use crate::parser::calls::call_with;
use crate::parser::template::{Rewritten, string};
use datafusion::sql::sqlparser::ast::{
    AccessExpr, BinaryOperator, DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArguments, Ident, ObjectName, Query, Spanned, VisitMut, VisitorMut,
};
use datafusion::sql::sqlparser::tokenizer::Span;
use runi_model::sql::SqlError;
use std::ops::ControlFlow;

/// What a name refers to if no table has such a column.
#[derive(Clone, Copy)]
pub(super) enum Aliases<'a> {
    None,
    /// Output columns that the planner resolves.
    Names(&'a [String]),
    /// Output columns whose definitions replace their names.
    Values(&'a [(String, &'a Expr)]),
}

impl Resolver<'_, '_> {
    /// Resolves all expressions in a node.
    pub(super) fn expressions(
        &mut self,
        node: &mut impl VisitMut,
        aliases: Aliases<'_>,
    ) -> Rewritten<()> {
        let mut visitor = ExprResolver {
            resolver: self,
            aliases,
            subqueries: 0,
            resolved: Vec::new(),
        };
        node.visit(&mut visitor).break_value().map_or(Ok(()), Err)
    }

    /// Resolves a `where` clause, in whose conjuncts null and false have the same effect.
    pub(super) fn condition(&mut self, expr: &mut Expr, aliases: Aliases<'_>) -> Rewritten<()> {
        match expr {
            Expr::Nested(inner) => self.condition(inner, aliases),
            Expr::BinaryOp {
                left,
                op: BinaryOperator::And,
                right,
            } => {
                self.condition(left, aliases)?;
                self.condition(right, aliases)
            }
            Expr::InSubquery {
                expr: value,
                subquery,
                ..
            } => {
                self.expressions(value, aliases)?;
                self.query(subquery)?;
                self.row_membership(expr, TruthUse::Filter)
            }
            _ => self.expressions(expr, aliases),
        }
    }

    /// Returns whether a table in scope has the column.
    fn column(&self, name: &mut Ident) -> bool {
        let mut scopes = self.scopes.iter().rev();
        scopes.any(|scope| respell(name, scope.columns()))
    }

    /// The value of a table's name: its row as a struct.
    fn whole_row(&self, name: &Ident) -> Option<Expr> {
        let mut table = name.clone();
        let mut scopes = self.scopes.iter().rev();
        let (scope, relation) = scopes.find_map(|it| Some((it, it.relation(&mut table)?)))?;
        if relation.columns.iter().any(String::is_empty) {
            return None;
        }

        let column = |name: &String| Expr::CompoundIdentifier(vec![table.clone(), quoted(name)]);
        if scope.scalar_functions.contains(&relation.name) {
            return relation.columns.first().map(column);
        }
        let fields = relation
            .columns
            .iter()
            .flat_map(|it| [string(it), column(it)]);
        Some(call_with("named_struct", name.span, fields))
    }

    /// Replaces each argument `table.*` with the table's row. The planner would treat it like `*`.
    fn row_arguments(&self, call: &mut Function) -> Rewritten<()> {
        let is_count = call.name.to_string().eq_ignore_ascii_case("count");
        let FunctionArguments::List(list) = &mut call.args else {
            return Ok(());
        };
        let counts_all = is_count && list.duplicate_treatment != Some(DuplicateTreatment::Distinct);

        for argument in &mut list.args {
            let FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) = argument else {
                continue;
            };
            let span = name.span();
            let table = single_ident(name).filter(|table| self.is_always_present(table));
            if counts_all && table.is_some() {
                *argument = FunctionArg::Unnamed(FunctionArgExpr::Wildcard);
                continue;
            }

            let Some(row) = table.and_then(|table| self.whole_row(table)) else {
                return self.reject_row_argument(name, span);
            };
            *argument = FunctionArg::Unnamed(FunctionArgExpr::Expr(row));
        }
        Ok(())
    }

    fn reject_row_argument(&self, name: &mut ObjectName, span: Span) -> Rewritten<()> {
        let is_table = single_ident(name).is_some_and(|table| {
            let mut scopes = self.scopes.iter();
            scopes.any(|scope| scope.relation(&mut table.clone()).is_some())
        });
        if !is_table {
            let message = format!("`{name}` is not a table of this query");
            let help = "use a name or an alias from `from`";
            return self.expander.reject(span, message, help);
        }

        let message = format!("`{name}.*` is not supported as an argument here");
        let help = "after an outer join, use a column that is never null, such as the join key; \
             otherwise, give each column of the table a name";
        self.expander.reject(span, message, help)
    }

    /// Whether every row of this `select` has a row of the table. After an outer join, its columns
    /// cannot tell a missing row from one of nulls.
    fn is_always_present(&self, name: &Ident) -> bool {
        self.scopes.last().is_some_and(|scope| {
            let relation = scope.relation(&mut name.clone());
            relation.is_some_and(|it| !scope.padded.contains(&it.name))
        })
    }

    /// Resolves `table.column` or `column.field`. Returns whether `first` is a table.
    fn qualified(&self, first: &mut Ident, second: &mut Ident) -> bool {
        for scope in self.scopes.iter().rev() {
            let mut table = first.clone();
            if let Some(relation) = scope.relation(&mut table)
                && respell(second, relation.columns.iter())
            {
                *first = table;
                return true;
            }
            if scope.columns().any(|column| *column == first.value) {
                return false;
            }
        }

        self.column(first);
        false
    }
}

struct ExprResolver<'v, 'r, 't> {
    resolver: &'v mut Resolver<'r, 't>,
    aliases: Aliases<'v>,
    /// The number of subqueries around the current node. They are resolved with their own scopes.
    subqueries: usize,
    /// The addresses of identifiers that are not columns: tables and fields in `t.items[1].name`.
    resolved: Vec<*const Expr>,
}

impl ExprResolver<'_, '_, '_> {
    fn identifier(&mut self, name: &mut Ident) -> Rewritten<Option<Expr>> {
        if self.resolver.column(name) {
            return Ok(None);
        }

        match self.aliases {
            Aliases::Names(names) if respell(name, names.iter()) => return Ok(None),
            Aliases::None | Aliases::Names(_) => {}
            Aliases::Values(values) => {
                respell(name, values.iter().map(|(alias, _)| alias));
                if let Some((_, value)) = values.iter().rfind(|(alias, _)| *alias == name.value) {
                    let value = self.resolver.expander.duplicate(value)?;
                    return Ok(Some(Expr::Nested(Box::new(value))));
                }
            }
        }

        if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("localtimestamp") {
            let template = "cast(now() as timestamp)";
            return self
                .resolver
                .expander
                .expr(template, name.span, &[])
                .map(Some);
        }
        Ok(self.resolver.whole_row(name))
    }

    fn resolve(&mut self, expr: &mut Expr) -> Rewritten<()> {
        let address = std::ptr::from_ref(expr);
        if self.resolved.extract_if(.., |it| *it == address).count() > 0 {
            return Ok(());
        }

        match expr {
            Expr::Identifier(name) => {
                if let Some(definition) = self.identifier(name)? {
                    *expr = definition;
                }
            }
            Expr::CompoundIdentifier(parts) => {
                let [first, second, ..] = parts.as_mut_slice() else {
                    return Ok(());
                };
                self.resolver.qualified(first, second);
            }
            Expr::Function(call) => self.resolver.row_arguments(call)?,
            Expr::InSubquery { .. } => self.resolver.row_membership(expr, TruthUse::Value)?,
            _ => {}
        }
        Ok(())
    }
}

impl VisitorMut for ExprResolver<'_, '_, '_> {
    type Break = Box<SqlError>;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Self::Break> {
        self.subqueries += 1;
        if self.subqueries == 1
            && let Err(error) = self.resolver.query(query)
        {
            return ControlFlow::Break(error);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<Self::Break> {
        self.subqueries -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Self::Break> {
        if self.subqueries == 0
            && let Expr::CompoundFieldAccess { root, access_chain } = expr
        {
            if let (Expr::Identifier(first), Some(AccessExpr::Dot(Expr::Identifier(second)))) =
                (&mut **root, access_chain.first_mut())
                && self.resolver.qualified(first, second)
            {
                self.resolved.push(std::ptr::from_ref(&**root));
            }

            for access in access_chain {
                if let AccessExpr::Dot(field) = access {
                    self.resolved.push(std::ptr::from_ref(field));
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Self::Break> {
        if self.subqueries == 0
            && let Err(error) = self.resolve(expr)
        {
            return ControlFlow::Break(error);
        }
        ControlFlow::Continue(())
    }
}
