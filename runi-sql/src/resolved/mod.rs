//! SQL as plain trees, in which all names are resolved and all casts are explicit. Translators to
//! other dialects start from these.

mod convert;

pub use convert::{resolve_assertion, resolve_expr, resolve_query};

use runi_model::types::DataType;
use std::borrow::Cow;

/// A construct that the trees or a translator cannot express. It displays as a noun phrase,
/// such as "the function `md5`".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{construct}")]
pub struct Unsupported {
    construct: Cow<'static, str>,
}

impl Unsupported {
    pub fn new(construct: impl Into<Cow<'static, str>>) -> Self {
        Self {
            construct: construct.into(),
        }
    }
}

/// An expression with its type.
#[derive(Debug, Clone, PartialEq)]
pub struct Scalar {
    /// The result type. `Unknown` if contracts have no such type.
    pub ty: DataType,
    /// Whether the evaluation can fail for some rows.
    pub can_fail: bool,
    pub kind: ScalarKind,
}

/// The operation of a [`Scalar`].
#[derive(Debug, Clone, PartialEq)]
pub enum ScalarKind {
    /// An input column, by index. A `depth` above 0 refers to the query that many levels further
    /// out.
    Column {
        depth: usize,
        index: usize,
    },
    /// A literal, where `None` is null. Times are in ISO 8601, and intervals have the form `1
    /// months 2 days 3 microseconds`.
    Literal(Option<String>),
    Cast(Box<Scalar>),
    TryCast(Box<Scalar>),
    /// A binary operation. The operator is spelled as in SQL, in lower case.
    Binary(Box<Scalar>, String, Box<Scalar>),
    /// A function, or one of `not`, `negative`, `between`, `in`, `like`, `ilike`, and tests such as
    /// `is null`.
    Call(String, Vec<Scalar>),
    /// The conditions with their results, and the result for all other rows.
    Case(Vec<(Scalar, Scalar)>, Option<Box<Scalar>>),
    /// An aggregate or a window function.
    Aggregate(Box<AggregateCall>),
    Exists(Box<Relation>),
    In(Box<Scalar>, Box<Relation>),
    Subquery(Box<Relation>),
}

/// A call to an aggregate or, with `over`, to a window function.
#[derive(Debug, Clone, PartialEq)]
pub struct AggregateCall {
    pub name: String,
    pub args: Vec<Scalar>,
    pub distinct: bool,
    pub filter: Option<Scalar>,
    pub order: Vec<SortKey>,
    pub over: Option<OverClause>,
}

/// The window of a window function.
#[derive(Debug, Clone, PartialEq)]
pub struct OverClause {
    pub partition: Vec<Scalar>,
    pub order: Vec<SortKey>,
    /// The frame clause, such as `rows between 2 preceding and current row`.
    pub frame: String,
}

#[derive(Debug, Clone, PartialEq)]
pub struct SortKey {
    pub value: Scalar,
    pub ascending: bool,
    pub nulls_first: bool,
}

/// A query, or a part of one.
#[derive(Debug, Clone, PartialEq)]
pub struct Relation {
    /// The output columns. Names need not be unique.
    pub columns: Vec<(String, DataType)>,
    pub kind: RelationKind,
}

/// The operator of a [`Relation`].
#[derive(Debug, Clone, PartialEq)]
pub enum RelationKind {
    View(String),
    /// Literal rows. A `select` without `from` reads one row without columns.
    Values(Vec<Vec<Scalar>>),
    Alias(Box<Relation>, String),
    Project(Box<Relation>, Vec<Scalar>),
    Filter(Box<Relation>, Scalar),
    /// The input, the grouping keys and the aggregates. The output has the keys, then the
    /// aggregates.
    Group(Box<Relation>, Vec<Scalar>, Vec<Scalar>),
    /// Adds a column for each window function.
    Window(Box<Relation>, Vec<Scalar>),
    /// The conditions read the columns of the left side, followed by those of the right side.
    Join(Box<Relation>, JoinKind, Box<Relation>, Vec<Scalar>),
    Sort(Box<Relation>, Vec<SortKey>),
    /// The input, the offset and the maximum number of rows.
    Limit(Box<Relation>, usize, Option<usize>),
    Distinct(Box<Relation>),
    UnionAll(Vec<Relation>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinKind {
    Inner,
    Left,
    Right,
    Full,
    /// The left rows that have a match.
    Semi,
    /// The left rows that have no match.
    Anti,
}
