//! The interface between the compiler and the SQL engine.
//!
//! The compiler never parses SQL itself. It asks a [`SqlEngine`] for types, nullability and
//! lineage, so that the SQL that is checked is the SQL that runs. The parser, the formatter and
//! their tests therefore build without DataFusion.

mod canonical;
mod dependence;
mod flow;
pub mod lexer;
mod operator;
mod outline;
mod tables;
mod text;
mod tokens;

pub use canonical::{
    CanonicalSql, ComparisonBound, Conjunct, SqlEquivalence, ValueConstraint, common_relation,
    future_columns, view_form,
};
pub use dependence::{Dependence, MaskSet};
pub use flow::{StreamColumnRole, StreamFlow, UnboundedReason};
pub use operator::{Influence, OperatorKind};
pub use outline::{JoinOutline, QueryOutline, RelationOutline, Term, WindowOutline};
pub use tables::{ROW_COUNT_FUNCTIONS, counted_views, table_names};
pub use text::{cast_sql, literal, quote_name, readable_cast, readable_name};
pub use tokens::{replace_names, same_syntax, same_tokens, token_form};

use crate::ir::{MinGroup, PluginFunction};
use crate::schema::Schema;
use crate::types::DataType;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The numbers of decimal places to which `round` rounds a `float64` by its exact value. The factor 5 in
/// their powers of ten needs at most 26 bits, so that emitted SQL can find the error of a product.
pub const EXACT_ROUNDING_PLACES: std::ops::RangeInclusive<i32> = 1..=11;

/// The value of a `$name` in SQL. Bindings replace *tokens*, never text.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SqlBinding {
    /// A typed value.
    Value {
        ty: DataType,
        /// The canonical literal, such as `0.05`, `abc`, `2020-01-01` or `true`; `None` is null.
        text: Option<String>,
    },
    /// A column of the input.
    Column(String),
    /// A view of the scenario.
    Table(String),
    /// A function or a step of a plugin. Its name ends with `()`, so a `$name` never means it.
    Function(Box<PluginFunction>),
}

impl SqlBinding {
    #[must_use]
    pub fn function(&self) -> Option<&PluginFunction> {
        if let Self::Function(function) = self {
            Some(function)
        } else {
            None
        }
    }
}

/// Parameters by name, without `$`.
pub type SqlBindings = Vec<(String, SqlBinding)>;

/// A column of a view.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ColumnRef {
    /// The name of the view; empty for the input of a row-level step.
    pub view: String,
    pub column: String,
}

/// A typed scalar expression.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TypedExpr {
    /// The result type. Enum columns are `String`.
    pub ty: DataType,
    /// Whether the whole expression is a cast, which chooses the type.
    pub is_cast: bool,
    pub nullable: bool,
    /// The columns that it reads, and how it depends on them; sorted, without duplicates.
    pub reads: Vec<(String, Dependence)>,
    /// The columns that it compares for equality, each with a column on the other side. Where the
    /// expression is true, the first has the values of the second.
    pub equals: Vec<(String, String)>,
    /// The column that is null in exactly the same rows, such as `x` for `lower(x)`.
    pub null_with: Option<String>,
    /// Columns that are not null where the expression is true (`x is not null and …`, `x > 1`).
    pub proves_not_null: Vec<String>,
    /// Columns for which the expression is false, not null, when they are null. `x is not null` has
    /// this property. `x > 1` does not: it is null, and null passes a check.
    pub rejects_null: Vec<String>,
    /// The first part that can fail for some rows: a cast, a division, an overflow.
    pub fallible: Option<String>,
    /// The columns that all such parts read; sorted.
    pub fails_with: Vec<String>,
    /// Whether it calls a nondeterministic function other than `now()`.
    pub volatile: bool,
    /// Whether it depends on the current time (`now()` and similar functions).
    pub reads_clock: bool,
    /// The functions that it calls, in lower case.
    pub functions: Vec<String>,
    /// Comparisons of enum columns with strings that are not among their values.
    pub impossible_comparisons: Vec<ImpossibleComparison>,
    pub integer_divisions: Vec<IntegerDivision>,
}

/// A comparison of an enum column with a string that is not among its values.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ImpossibleComparison {
    pub column: String,
    pub text: String,
    /// The values of the enum.
    pub values: Vec<String>,
    /// The byte range in the SQL; `None` means all of it.
    pub range: Option<Range<usize>>,
}

/// A division of two integers with `/`, which drops the fraction. `//` and `div` do not count.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct IntegerDivision {
    pub sql: String,
    /// The byte range in the SQL; `None` means all of it.
    pub range: Option<Range<usize>>,
}

/// The certainty of lineage.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LineageCertainty {
    /// All dependencies are known.
    Exact,
    /// The listed columns include all dependencies, and may include others.
    Approximate,
    /// Nothing is known. Checks must assume a dependency on every column of every view that is
    /// read.
    Opaque(String),
}

/// An output column of a query.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TypedColumn {
    pub name: String,
    pub ty: DataType,
    pub nullable: bool,
    /// The columns from which it is computed; sorted, without duplicates.
    pub from: Vec<(ColumnRef, Dependence)>,
    /// Other columns with the same value, because a join or a condition compares them for equality;
    /// sorted.
    pub equals: Vec<ColumnRef>,
    pub certainty: LineageCertainty,
}

/// A typed `select`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TypedQuery {
    pub columns: Vec<TypedColumn>,
    /// Columns that determine which rows are returned, how often, and in which order: see
    /// [`OperatorKind::Choice`].
    pub row_influences: Vec<(ColumnRef, Dependence)>,
    pub views: Vec<String>,
    /// The part that can fail for some rows.
    pub fallible: Option<String>,
    /// Whether it calls a nondeterministic function other than `now()`.
    pub volatile: bool,
    /// Whether it depends on the current time.
    pub reads_clock: bool,
    /// Comparisons of enum columns with strings that are not among their values.
    pub impossible_comparisons: Vec<ImpossibleComparison>,
    pub integer_divisions: Vec<IntegerDivision>,
    pub renamed_columns: Vec<RenamedColumn>,
}

/// An output column that has a suffix, because an earlier one has its name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RenamedColumn {
    pub written_name: String,
    pub name: String,
    /// The byte range in the SQL; `None` means all of it.
    pub range: Option<Range<usize>>,
}

/// The kind of an SQL error. The compiler maps each to a code.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum SqlErrorKind {
    Syntax,
    /// `known` contains candidates for "did you mean".
    UnknownColumn {
        name: String,
        known: Vec<String>,
    },
    AmbiguousColumn {
        name: String,
    },
    UnknownTable {
        name: String,
        known: Vec<String>,
    },
    UnknownFunction {
        name: String,
        /// At most 5 existing functions, those with similar names first.
        known: Vec<String>,
    },
    UnknownParameter {
        /// Without `$`.
        name: String,
    },
    /// Incompatible types.
    Type,
    /// A literal that cannot be converted to the type.
    Value {
        /// As written, without quotes.
        text: String,
        ty: DataType,
    },
    /// `"text"` where no column has this name; single quotes were probably meant.
    DoubleQuotedString {
        /// Without its quotes.
        text: String,
    },
    /// Sub-queries in a row expression, DDL, DML, several statements, aggregates or windows in a
    /// row expression.
    NotAllowed,
    /// Any other error of the engine.
    Other,
}

/// An error that the SQL engine found in an expression or query.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SqlError {
    pub kind: SqlErrorKind,
    /// One line, lower case, no full stop.
    pub message: String,
    /// The byte range in the SQL; `None` means all of it.
    pub range: Option<Range<usize>>,
    pub help: Option<String>,
}

/// Why a minimum group size cannot be applied to a `select`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct MinGroupError {
    /// The query planner's explanation, as a full clause.
    pub reason: String,
}

/// Type checks and analyzes SQL. Implementations are pure: equal arguments give equal results.
pub trait SqlEngine: Send + Sync + std::fmt::Debug {
    /// The name and version of the engine, which are part of every cache key.
    fn version(&self) -> String;

    /// Types an expression over one row of `input`.
    ///
    /// # Errors
    /// All errors that the engine finds at once; never empty.
    fn expr(
        &self,
        sql: &str,
        input: &Schema,
        bindings: &SqlBindings,
    ) -> Result<TypedExpr, Vec<SqlError>>;

    /// Types a `select` over named views.
    ///
    /// # Errors
    /// All errors that the engine finds at once; never empty.
    fn query(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
    ) -> Result<TypedQuery, Vec<SqlError>>;

    /// Types a `select` that [`Self::query`] verifies separately: in another process, or as a part of
    /// a larger query. An engine can skip verifying that it runs, which takes most of the time.
    ///
    /// # Errors
    /// As [`Self::query`], but an error may be missed.
    fn verified_query(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
    ) -> Result<TypedQuery, Vec<SqlError>> {
        self.query(sql, views, bindings)
    }

    /// Checks that small groups can be suppressed in a valid `select`. Returns the columns that
    /// distinguish the members of a group.
    ///
    /// # Errors
    /// When it has no groups, or no such column.
    fn check_min_group(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
        floor: &MinGroup,
    ) -> Result<Vec<ColumnRef>, MinGroupError>;

    /// The outline of a `select` over named views. With `has_interval`, the parameters `$start` and
    /// `$end` are the bounds of an interval. `None` if the SQL has errors or an unknown operator.
    fn outline(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
        has_interval: bool,
    ) -> Option<QueryOutline> {
        let _ = (sql, views, bindings, has_interval);
        None
    }

    /// Like [`SqlEngine::outline`], for an expression over one row of `input`.
    fn outline_expr(
        &self,
        sql: &str,
        input: &Schema,
        bindings: &SqlBindings,
        has_interval: bool,
    ) -> Option<Term> {
        let _ = (sql, input, bindings, has_interval);
        None
    }

    /// Types an assertion over counts: `read(x)`, `valid(x)`, `invalid(x)` for sources, `rows(x)`
    /// for steps.
    ///
    /// # Errors
    /// All errors that the engine finds at once; never empty.
    fn assertion(
        &self,
        sql: &str,
        sources: &[String],
        steps: &[String],
    ) -> Result<(), Vec<SqlError>>;

    /// Parses an expression or a `select`, and prints it with keywords in upper case and names as
    /// written. `None` if it cannot be parsed without the values of its parameters.
    fn reprint(&self, sql: &str) -> Option<String> {
        let _ = sql;
        None
    }

    /// The normal form of an expression over one row of `input`, whichever columns are nullable.
    /// `None` when the expression has errors or is not deterministic.
    fn canonical_expr(
        &self,
        sql: &str,
        input: &Schema,
        bindings: &SqlBindings,
    ) -> Option<CanonicalSql> {
        self.canonical_expr_as(sql, input, &BTreeMap::new(), bindings)
    }

    /// Like [`SqlEngine::canonical_expr`], with renamed columns: `called` maps names in the text to
    /// names in the form.
    fn canonical_expr_as(
        &self,
        sql: &str,
        input: &Schema,
        called: &BTreeMap<String, String>,
        bindings: &SqlBindings,
    ) -> Option<CanonicalSql> {
        let _ = (sql, input, called, bindings);
        None
    }

    /// The normal form of a `select` over named views. A `*` differs from a list of all current
    /// columns.
    fn canonical_query(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
    ) -> Option<CanonicalSql> {
        let _ = (sql, views, bindings);
        None
    }

    /// The normal form of the rows of a `select`, whose output columns are found by name. A `*` is
    /// a list of all current columns. So the form depends on the order of the columns in a view
    /// only if the `select` uses them by position.
    fn canonical_rows(
        &self,
        sql: &str,
        views: &[(String, Schema)],
        bindings: &SqlBindings,
    ) -> Option<String> {
        let _ = (sql, views, bindings);
        None
    }

    /// Whether values of `from` can be stored in a column of type `to` without loss, and without a
    /// cast that can fail.
    fn widens(&self, from: &DataType, to: &DataType) -> bool;
}
