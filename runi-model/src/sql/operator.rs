//! The rules of the privacy proof: what an operator does with the labels of what it reads.
//!
//! A column has a label for its *value* and one for its *presence*, which is whether a cell is
//! null. A relation has a label for its *rows*: which there are, how often, and in which order.
//! `docs/explanation/privacy.md` has the same table, and a test compares them.
//!
//! See the [definition of noninterference by Goguen and
//! Meseguer](https://doi.org/10.1109/SP.1982.10014).

use serde::{Deserialize, Serialize};

/// How a cell depends on a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Influence {
    /// The value of the column itself.
    Identity,
    /// The value follows from the column's value, and the presence from its presence.
    Transformation,
    /// The column's value decides the value and also the presence.
    Conditional,
    /// Like [`Influence::Transformation`], over many rows.
    Aggregation,
    /// The value and the presence follow from the column's presence.
    Count,
}

impl Influence {
    /// Combines the influence of a column on an inner expression (`self`) with that of the inner
    /// expression on the whole one (`outer`).
    #[must_use]
    pub fn then(self, outer: Self) -> Self {
        match (self, outer) {
            (Self::Conditional, _) => Self::Conditional,
            (Self::Count, _) | (_, Self::Count) => Self::Count,
            (_, Self::Conditional) => Self::Conditional,
            (inner, outer) => inner.max(outer),
        }
    }

    /// The stronger influence, for a value that depends on a column in two ways.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        if self == Self::Conditional || other == Self::Conditional {
            Self::Conditional
        } else {
            self.min(other)
        }
    }
}

/// A kind of operator, as the privacy proof distinguishes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperatorKind {
    Computation,
    Aggregate,
    Branch,
    Condition,
    Presence,
    Key,
    Choice,
}

impl OperatorKind {
    pub const ALL: [Self; 7] = [
        Self::Computation,
        Self::Aggregate,
        Self::Branch,
        Self::Condition,
        Self::Presence,
        Self::Key,
        Self::Choice,
    ];

    /// How the cells of the result depend on what the operator reads, and whether its rows depend
    /// on the value.
    #[must_use]
    pub fn rule(self) -> (Option<Influence>, bool) {
        match self {
            Self::Computation | Self::Branch => (Some(Influence::Transformation), false),
            Self::Aggregate => (Some(Influence::Aggregation), false),
            Self::Condition => (Some(Influence::Conditional), false),
            Self::Presence => (Some(Influence::Count), false),
            Self::Key => (Some(Influence::Conditional), true),
            Self::Choice => (None, true),
        }
    }

    /// The operators of this kind, as the documentation lists them.
    #[must_use]
    pub fn members(self) -> &'static str {
        match self {
            Self::Computation => {
                "comparison, arithmetic, `cast`, `coalesce`, `concat`, and functions that are \
                 null only where an argument is, such as `lower`"
            }
            Self::Aggregate => {
                "`sum`, `avg`, `min`, `max`, and other aggregates that are null only where all \
                 values are"
            }
            Self::Branch => {
                "the results of a `case`; the old and the new value of an assignment with `@when`"
            }
            Self::Condition => {
                "the conditions of a `case`, `@when`, `and`, `or`, and all other functions"
            }
            Self::Presence => {
                "`is null`, `count`, `text = ''`, `length(text) > 0`, `isnan` of a source's column"
            }
            Self::Key => {
                "`filter` and `order by` of an aggregate, `partition by` and `order by` of a \
                 window function"
            }
            Self::Choice => {
                "`where`, `having`, the condition of a join, `group by`, `distinct`, `order by`, \
                 `unnest`, `intersect`, `except`; `keep where`, `drop where`, `@then`, a `Then` \
                 line with a check, an expression that can fail, a sliding or session `@window`; \
                 `@rule`, `@references` and a `@key` of several fields; the `when` of a sink"
            }
        }
    }
}
