//! The lineage of a recursive query.
//!
//! Its work table is traced like a view. Each of its columns then stands for the output column at the same
//! position, which is substituted until nothing changes.

use super::PlanLineage;
use super::column::{PlanColumn, SourceColumns, compose, merge};
use arrow::datatypes::Field;
use datafusion::logical_expr::RecursiveQuery;
use runi_model::sql::{ColumnRef, Dependence};

impl PlanLineage {
    pub(super) fn trace_recursion(&mut self, query: &RecursiveQuery) -> Vec<PlanColumn> {
        self.work_tables.insert(query.name.clone());
        let mut columns = self.trace_union(&[&query.static_term, &query.recursive_term]);
        if query.is_distinct {
            self.add_row_influences(&columns);
        }

        let fields = query.static_term.schema().fields().iter();
        let work_table: Vec<ColumnRef> = fields
            .map(|field| ColumnRef {
                view: query.name.clone(),
                column: field.name().clone(),
            })
            .collect();

        // Dependences only grow, and there are finitely many.
        loop {
            let before = columns.clone();
            for column in &mut columns {
                substitute(column, &work_table, &before);
            }
            let is_same = |(a, b): (&PlanColumn, &PlanColumn)| {
                (&a.from, &a.equals, a.opaque.is_some()) == (&b.from, &b.equals, b.opaque.is_some())
            };
            if columns.iter().zip(&before).all(is_same) {
                break;
            }
        }

        let mut rows = PlanColumn {
            from: std::mem::take(&mut self.row_influences),
            ..PlanColumn::default()
        };
        substitute(&mut rows, &work_table, &columns);
        self.opaque_rows = self.opaque_rows.take().or(rows.opaque.take());

        let forget = |sources: &mut SourceColumns| sources.retain(|it, _| it.view != query.name);
        for column in columns.iter_mut().chain([&mut rows]) {
            forget(&mut column.from);
            forget(&mut column.equals);
        }
        self.row_influences = rows.from;
        columns
    }
}

/// Any two columns of a work table may be copies of each other, so that a condition on one reveals the
/// other. A common source says so.
pub(super) fn work_table_column(table: &str, field: &Field) -> PlanColumn {
    let common = ColumnRef {
        view: table.to_owned(),
        column: String::new(),
    };
    let mut column = PlanColumn::of_view(table, field);
    column.from.insert(common, Dependence::IDENTITY);
    column
}

/// Adds to `column` what it depends on through the `work_table`, whose lineage is `outputs`.
fn substitute(column: &mut PlanColumn, work_table: &[ColumnRef], outputs: &[PlanColumn]) {
    for (source, output) in work_table.iter().zip(outputs) {
        if let Some(how) = column.from.get(source).copied() {
            column.add(output, how);
        }
        if let Some(how) = column.equals.get(source).copied() {
            merge(&mut column.equals, compose(&output.from, how));
            merge(&mut column.equals, compose(&output.equals, how));
        }
    }
}
