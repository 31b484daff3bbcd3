//! The outline of a query: its relational operators, without types, constants or function names.
//!
//! The compiler decides from outlines whether a scenario can be maintained incrementally. Columns
//! are identified by their position.

use crate::interval::IntervalUnit;
use serde::{Deserialize, Serialize};

/// The outline of a `select`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryOutline {
    /// The names of the output columns.
    pub columns: Vec<String>,
    pub root: RelationOutline,
}

/// A relational operator with its inputs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RelationOutline {
    /// A view, and the names of its columns.
    View(String, Vec<String>),
    /// Literal rows, with one term for each column.
    Values(Vec<Term>),
    Project(Box<Self>, Vec<Term>),
    Filter(Box<Self>, Term),
    /// The input, the keys and the aggregates. The output has the keys, then the aggregates.
    Group(Box<Self>, Vec<Term>, Vec<Term>),
    /// Adds a column for each window function.
    Window(Box<Self>, Vec<WindowOutline>),
    /// The condition reads the columns of the left side, followed by those of the right side.
    Join(Box<Self>, JoinOutline, Box<Self>, Term),
    Union(Vec<Self>),
    Distinct(Box<Self>),
    /// A projection that yields one row for each item of some lists, and so none for empty lists.
    Unnest(Box<Self>, Vec<Term>),
    Limit(Box<Self>),
}

/// The kind of a join.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinOutline {
    Inner,
    Left,
    Right,
    Full,
    /// A semi join or an anti join, which returns only rows of the left side.
    Existence,
}

/// A call of a window function.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowOutline {
    pub partition: Vec<Term>,
    /// Everything that the call reads.
    pub value: Term,
    /// For a `row_number()` whose first sort key is descending, this key.
    pub latest_by: Option<Term>,
}

/// A scalar expression.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Term {
    Column(usize),
    /// The integer 1.
    One,
    /// `$start` of an `@interval`.
    Start,
    /// `$end` of an `@interval`.
    End,
    /// The clock, or a random value.
    Volatile,
    /// A time plus a number of microseconds. A lossless cast adds 0.
    Shifted(Box<Self>, i64),
    /// The start of the hour, day or month in UTC that contains a time.
    Truncated(Box<Self>, IntervalUnit),
    And(Vec<Self>),
    Equal(Box<Self>, Box<Self>),
    Less(Box<Self>, Box<Self>),
    LessOrEqual(Box<Self>, Box<Self>),
    /// `is null` or `is not null`.
    NullTest(Box<Self>),
    Subquery(Box<RelationOutline>),
    /// Any other function of these terms. Without terms, a constant.
    Other(Vec<Self>),
    /// A column of an outer query. Each subquery and each right side of a join is one level of
    /// nesting, and `depth` is 0 for the columns directly around the innermost one.
    Outer {
        depth: usize,
        index: usize,
    },
}

impl Term {
    /// The direct operands. Those of a subquery are not included.
    #[must_use]
    pub fn operands(&self) -> Vec<&Self> {
        match self {
            Self::Column(_)
            | Self::One
            | Self::Start
            | Self::End
            | Self::Volatile
            | Self::Outer { .. }
            | Self::Subquery(_) => Vec::new(),
            Self::Shifted(term, _) | Self::Truncated(term, _) | Self::NullTest(term) => {
                vec![&**term]
            }
            Self::Equal(a, b) | Self::Less(a, b) | Self::LessOrEqual(a, b) => vec![&**a, &**b],
            Self::And(terms) | Self::Other(terms) => terms.iter().collect(),
        }
    }

    /// The conditions that are all true where this one is.
    #[must_use]
    pub fn conjuncts(&self) -> Vec<&Self> {
        match self {
            Self::And(terms) => terms.iter().flat_map(Self::conjuncts).collect(),
            term => vec![term],
        }
    }
}
