//! Stand-ins for the views of a `select`.
//!
//! A plan is optimized before its sources are opened, so that they learn which columns and rows it
//! needs. The real tables take their place for physical planning.

use crate::functions::floats::equate_zeros;
use crate::planner::{recompute_schemas, visit_expressions};
use crate::rewrite::guarded::can_fail;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, internal_err};
use datafusion::datasource::{TableType, provider_as_source};
use datafusion::logical_expr::expr_rewriter::unnormalize_col;
use datafusion::logical_expr::{Expr, LogicalPlan, TableProviderFilterPushDown, TableScanBuilder};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::ExecutionPlan;
use std::sync::Arc;

/// A view that has only a schema. It collects the filters that the optimizer pushes into its scans.
#[derive(Debug)]
pub struct UnboundView(pub SchemaRef);

#[async_trait]
impl TableProvider for UnboundView {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.0)
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    /// A filter only helps to skip rows, so it also stays in the plan.
    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        let schema = DFSchema::try_from(self.schema())?;
        let support = |filter: &&Expr| {
            let filter = unnormalize_col((*filter).clone());
            let is_skipped = filter.is_volatile()
                || filter.exists(|part| Ok(depends_on_other_rows(part)))?
                || can_fail(&filter, &schema);
            Ok(if is_skipped {
                TableProviderFilterPushDown::Unsupported
            } else {
                TableProviderFilterPushDown::Inexact
            })
        };
        filters.iter().map(support).collect()
    }

    async fn scan(
        &self,
        _: &dyn Session,
        _: Option<&Vec<usize>>,
        _: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        internal_err!("a view was not bound to a table")
    }
}

fn depends_on_other_rows(expr: &Expr) -> bool {
    matches!(
        expr,
        Expr::ScalarSubquery(_)
            | Expr::Exists(_)
            | Expr::InSubquery(_)
            | Expr::SetComparison(_)
            | Expr::OuterReferenceColumn(..)
    )
}

/// What one scan of an optimized plan reads.
#[derive(Debug, Clone)]
pub struct ViewScan {
    /// The name of the view in the SQL.
    pub view: String,
    /// Indices in the schema of the view.
    pub columns: Vec<usize>,
    /// Conditions that hold for every row that affects the result. They cannot fail.
    pub predicates: Vec<Arc<dyn PhysicalExpr>>,
}

/// The scans of `plan` and of its subqueries.
pub(super) fn view_scans(plan: &LogicalPlan, session: &dyn Session) -> Result<Vec<ViewScan>> {
    let mut scans = Vec::new();
    plan.apply_with_subqueries(|plan| {
        if let LogicalPlan::TableScan(scan) = plan {
            let schema = scan.source.schema();
            let all = || (0..schema.fields().len()).collect();
            scans.push(ViewScan {
                view: scan.table_name.table().to_owned(),
                columns: scan.projection.clone().unwrap_or_else(all),
                predicates: scan_predicates(session, &schema, &scan.filters),
            });
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(scans)
}

/// Compiles the `filters` of a scan for the whole `schema` of its table. Omits those that cannot be
/// compiled, because they are only hints.
pub fn scan_predicates(
    session: &dyn Session,
    schema: &SchemaRef,
    filters: &[Expr],
) -> Vec<Arc<dyn PhysicalExpr>> {
    if filters.is_empty() {
        return Vec::new();
    }
    let Ok(schema) = DFSchema::try_from(Arc::clone(schema)) else {
        return Vec::new();
    };

    let compile = |filter: &Expr| {
        equate_zeros(unnormalize_col(filter.clone()), &schema)
            .and_then(|filter| session.create_physical_expr(filter.data, &schema))
    };
    filters.iter().flat_map(compile).collect()
}

/// The output columns of a plan, by index, whose values may come from an expression that can fail.
///
/// # Errors
///
/// If the plan is invalid.
pub fn fallible_columns(plan: &LogicalPlan) -> Result<Vec<usize>> {
    let (outputs, input) = match plan {
        LogicalPlan::Projection(projection) => (projection.expr.as_slice(), &*projection.input),
        other => (&[][..], other),
    };

    let mut is_input_fallible = false;
    visit_expressions(input, |expr, schema| {
        is_input_fallible |= can_fail(expr, schema);
        Ok(())
    })?;

    let mut columns = Vec::new();
    for index in 0..plan.schema().fields().len() {
        let is_fallible = match outputs.get(index) {
            Some(expr) => {
                can_fail(expr, input.schema())
                    || expr.exists(|part| Ok(depends_on_other_rows(part)))?
            }
            None => false,
        };
        columns.extend((is_input_fallible || is_fallible).then_some(index));
    }
    Ok(columns)
}

/// Replaces each [`UnboundView`] by the table with its name.
pub(super) fn bind_views(
    plan: LogicalPlan,
    tables: &[(String, Arc<dyn TableProvider>)],
) -> Result<LogicalPlan> {
    let bound = plan.transform_up_with_subqueries(|plan| {
        let LogicalPlan::TableScan(mut scan) = plan else {
            return Ok(Transformed::no(plan));
        };

        let name = scan.table_name.table();
        let table = tables.iter().find(|(view, _)| view == name);
        if let Some((_, table)) = table {
            scan.source = provider_as_source(Arc::clone(table));
            // The schema gets the functional dependencies that follow from the table's keys.
            scan = TableScanBuilder::from(scan).build()?;
        }
        Ok(Transformed::yes(LogicalPlan::TableScan(scan)))
    })?;

    let has_keys = tables
        .iter()
        .any(|(_, table)| table.constraints().is_some_and(|it| !it.is_empty()));
    if has_keys {
        return recompute_schemas(bound.data);
    }
    Ok(bound.data)
}
