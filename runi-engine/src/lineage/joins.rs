//! Finds out whether the cells of a query's row may come from different input rows.

use runi_model::sql::{JoinOutline, RelationOutline, Term};
use std::collections::BTreeSet;

/// Returns the datasets that the rows of a view come from.
type DatasetsOf<'a> = &'a dyn Fn(&str) -> BTreeSet<usize>;

/// Where the cells of a relation come from. A filter or a semi join contributes no cells.
#[derive(Debug, Default)]
pub(super) struct RowSources {
    datasets: BTreeSet<usize>,
    /// Whether a row may combine several input rows.
    pub(super) is_joined: bool,
    /// Whether two of them may belong to the same dataset.
    pub(super) is_self_joined: bool,
}

impl RowSources {
    /// For a query without an outline, such as a recursive one.
    pub(super) fn unknown() -> Self {
        Self {
            datasets: BTreeSet::new(),
            is_joined: true,
            is_self_joined: true,
        }
    }

    pub(super) fn of(relation: &RelationOutline, datasets_of: DatasetsOf<'_>) -> Self {
        let of = |relation: &RelationOutline| Self::of(relation, datasets_of);

        match relation {
            RelationOutline::View(name, _) => Self {
                datasets: datasets_of(name),
                ..Self::default()
            },
            RelationOutline::Values(terms) => Self::default().with_subqueries(terms, datasets_of),
            RelationOutline::Filter(input, _)
            | RelationOutline::Distinct(input)
            | RelationOutline::Limit(input)
            | RelationOutline::Join(input, JoinOutline::Existence, ..) => of(input),
            RelationOutline::Project(input, terms) | RelationOutline::Unnest(input, terms) => {
                of(input).with_subqueries(terms, datasets_of)
            }
            RelationOutline::Group(input, keys, aggregates) => {
                of(input).with_subqueries(keys.iter().chain(aggregates), datasets_of)
            }
            RelationOutline::Window(input, calls) => {
                of(input).with_subqueries(calls.iter().map(|call| &call.value), datasets_of)
            }
            RelationOutline::Join(left, _, right, _) => of(left).join(of(right)),
            RelationOutline::Union(parts) => {
                parts.iter().map(of).fold(Self::default(), Self::union)
            }
        }
    }

    fn union(mut self, other: Self) -> Self {
        self.datasets.extend(other.datasets);
        self.is_joined |= other.is_joined;
        self.is_self_joined |= other.is_self_joined;
        self
    }

    /// A side that reads no dataset, such as `unnest` or `values`, has no cells of another row.
    fn join(mut self, other: Self) -> Self {
        self.is_joined |= !self.datasets.is_empty() && !other.datasets.is_empty();
        self.is_self_joined |= !self.datasets.is_disjoint(&other.datasets);
        self.union(other)
    }

    /// A subquery in an output column is a join.
    fn with_subqueries<'t>(
        mut self,
        terms: impl IntoIterator<Item = &'t Term>,
        datasets_of: DatasetsOf<'_>,
    ) -> Self {
        let mut pending = Vec::from_iter(terms);
        while let Some(term) = pending.pop() {
            match term {
                Term::Subquery(relation) => self = self.join(Self::of(relation, datasets_of)),
                term => pending.extend(term.operands()),
            }
        }
        self
    }
}
