//! Columns of the outer query that DataFusion does not find in a subquery.
//!
//! - If a subquery reads a table with the column `customer`, `customer.id` is a field of this
//!   column for DataFusion, even if it has no fields and the outer query has a table `customer`.
//! - It cannot read a field of an outer column, as in `c.place.city`.

use super::common_columns::table_name;
use datafusion::sql::sqlparser::ast::{
    AccessExpr, Expr, Ident, Query, Select, SetExpr, Subscript, TableFactor, TableWithJoins, Value,
    VisitMut, VisitorMut,
};
use std::ops::ControlFlow;

/// The name of a schema that no query can contain. `schema.customer.id` is never a field of the
/// column `customer`, and a table without a schema has every schema.
const ANY_SCHEMA: &str = "\u{1f}";

/// Writes the columns of outer queries so that DataFusion finds them. `None` if there are none. A
/// query that DataFusion plans as it is must not be changed: its subqueries read the fields of
/// their own columns.
pub(crate) fn with_outer_columns(query: &Query) -> Option<Query> {
    let mut query = query.clone();
    let mut writer = OuterColumnQualifier {
        tables: Vec::new(),
        queries: 0,
        changed: false,
    };
    let _ = VisitMut::visit(&mut query, &mut writer);
    writer.changed.then_some(query)
}

struct OuterColumnQualifier {
    /// The tables of each enclosing query and `select`, innermost last.
    tables: Vec<Vec<String>>,
    queries: usize,
    changed: bool,
}

impl VisitorMut for OuterColumnQualifier {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        self.queries += 1;
        // Also for `order by`, which is outside of the `select`.
        self.tables
            .push(if let SetExpr::Select(select) = &*query.body {
                tables(select)
            } else {
                Vec::new()
            });
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.queries -= 1;
        self.tables.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        self.tables.push(tables(select));
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &mut Select) -> ControlFlow<()> {
        self.tables.pop();
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let Expr::CompoundIdentifier(names) = expr else {
            return ControlFlow::Continue(());
        };
        let Some((own, outer)) = self.tables.split_last().filter(|_| self.queries > 1) else {
            return ControlFlow::Continue(());
        };
        let Some(first) = names.first().filter(|first| !own.contains(&first.value)) else {
            return ControlFlow::Continue(());
        };

        let column = if outer.iter().flatten().any(|table| *table == first.value) {
            names.insert(0, Ident::with_span(first.span, ANY_SCHEMA));
            3
        } else {
            1
        };
        let fields = names.split_off(column.min(names.len()));

        if !fields.is_empty() {
            let names = std::mem::take(names);
            let root = Box::new(match <[Ident; 1]>::try_from(names) {
                Ok([column]) => Expr::Identifier(column),
                Err(names) => Expr::CompoundIdentifier(names),
            });
            *expr = Expr::CompoundFieldAccess {
                root,
                access_chain: fields.into_iter().map(field).collect(),
            };
        }

        self.changed = true;
        ControlFlow::Continue(())
    }
}

/// `['name']`.
fn field(name: Ident) -> AccessExpr {
    AccessExpr::Subscript(Subscript::Index {
        index: Expr::value(Value::SingleQuotedString(name.value)),
    })
}

/// The names by which a `select` can refer to its tables.
pub(super) fn tables(select: &Select) -> Vec<String> {
    let mut names = Vec::new();
    select
        .from
        .iter()
        .for_each(|tables| add_tables(tables, &mut names));
    names
}

fn add_tables(tables: &TableWithJoins, names: &mut Vec<String>) {
    for table in
        std::iter::once(&tables.relation).chain(tables.joins.iter().map(|join| &join.relation))
    {
        match table {
            TableFactor::NestedJoin {
                table_with_joins, ..
            } => add_tables(table_with_joins, names),
            other => names.extend(table_name(other).map(|name| name.value)),
        }
    }
}
