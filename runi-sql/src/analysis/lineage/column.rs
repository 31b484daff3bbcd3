//! The lineage of one column: its source columns, the columns that it equals, and whether it can be
//! null.

use crate::analysis::nulls::ColumnSet;
use datafusion::arrow::datatypes::Field;
use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::Expr;
use runi_model::sql::{ColumnRef, Dependence, Influence, MaskSet};
use std::collections::{BTreeMap, BTreeSet};

/// The source columns of a value, and how it depends on them.
pub(crate) type SourceColumns = BTreeMap<ColumnRef, Dependence>;

/// An output column of a plan node.
#[derive(Debug, Clone, Default)]
pub(crate) struct PlanColumn {
    pub(crate) from: SourceColumns,
    /// Columns that have the same values because of a condition such as `a = b`, although this
    /// column is not computed from them.
    pub(crate) equals: SourceColumns,
    /// The columns of outer queries that it is computed from.
    pub(crate) outer: BTreeSet<Column>,
    pub(crate) nullable: bool,
    /// The reason if the lineage is unknown.
    pub(crate) opaque: Option<String>,
}

/// The columns that an expression can read.
pub(super) type LineageScopes<'a> = &'a [(&'a DFSchema, &'a [PlanColumn])];

impl PlanColumn {
    /// A column of a view, or of the input of a row-level step if `view` is empty.
    pub(crate) fn of_view(view: &str, field: &Field) -> Self {
        let source = ColumnRef {
            view: view.to_owned(),
            column: field.name().clone(),
        };
        Self {
            from: SourceColumns::from([(source, Dependence::IDENTITY)]),
            nullable: field.is_nullable(),
            ..Self::default()
        }
    }

    /// A column with unknown lineage.
    pub(super) fn opaque(reason: &str) -> Self {
        Self {
            nullable: true,
            opaque: Some(reason.to_owned()),
            ..Self::default()
        }
    }

    /// Adds the dependencies of `other`, on which this column depends as `how` says.
    pub(super) fn add(&mut self, other: &Self, how: impl Into<Dependence>) {
        let how = how.into();
        merge(&mut self.from, compose(&other.from, how));
        merge(&mut self.equals, compose(&other.equals, how));
        self.outer.extend(other.outer.iter().cloned());
        self.opaque = self.opaque.take().or_else(|| other.opaque.clone());
    }

    /// Whether both have the values of the same source column.
    pub(super) fn shares_values(&self, other: &Self) -> bool {
        let has_values = |how: &Dependence| how.masks.has(MaskSet::VALUE);
        let shares = |(column, how): (&ColumnRef, &Dependence)| {
            has_values(how) && other.from.get(column).is_some_and(has_values)
        };
        self.from.iter().any(shares)
    }

    /// Records that this column has the values of `other`.
    pub(super) fn equate(&mut self, other: &Self) {
        for from in [&other.from, &other.equals] {
            merge(
                &mut self.equals,
                compose(from, Influence::Transformation.into()),
            );
        }
    }
}

pub(super) fn find_column<'a>(
    column: &Column,
    scopes: &[(&'a DFSchema, &'a [PlanColumn])],
) -> Option<&'a PlanColumn> {
    scopes
        .iter()
        .find_map(|(schema, columns)| columns.get(schema.maybe_index_of_column(column)?))
}

pub(super) fn nullability(columns: &[PlanColumn]) -> Vec<bool> {
    columns.iter().map(|column| column.nullable).collect()
}

pub(super) fn mark_not_null(columns: &mut [PlanColumn], known: &ColumnSet) {
    for index in known {
        if let Some(column) = columns.get_mut(*index) {
            column.nullable = false;
        }
    }
}

pub(super) fn mark_column_not_null(expr: &Expr, schema: &DFSchema, columns: &mut [PlanColumn]) {
    if let Expr::Column(column) = expr {
        mark_not_null(
            columns,
            &schema.maybe_index_of_column(column).into_iter().collect(),
        );
    }
}

/// The source columns of something that depends on `from` as `how` says.
pub(super) fn compose(from: &SourceColumns, how: Dependence) -> SourceColumns {
    from.iter()
        .map(|(column, inner)| (column.clone(), inner.then(how)))
        .collect()
}

pub(super) fn merge(into: &mut SourceColumns, other: SourceColumns) {
    for (column, how) in other {
        into.entry(column)
            .and_modify(|known| *known = known.or(how))
            .or_insert(how);
    }
}
