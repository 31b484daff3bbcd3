//! Describes the errors of the server without row values.
//!
//! Many of its messages quote a value, and a trigger can raise any text under any code. So the
//! description is built from the [SQLSTATE] and from the names that the error reports.
//!
//! [SQLSTATE]: https://www.postgresql.org/docs/current/errcodes-appendix.html

use tokio_postgres::error::{DbError, SqlState};

/// By code, and then by class.
const MEANINGS: [(&str, &str); 21] = [
    ("22001", "a string is too long for its type"),
    ("22003", "a number is out of range for its type"),
    ("22012", "a number is divided by zero"),
    ("23502", "a row has no value for a column that needs one"),
    ("23503", "the change violates a foreign key"),
    ("23505", "two rows would have the same key"),
    (
        "23514",
        "a row violates a check constraint, or fits no partition",
    ),
    ("42501", "the user lacks a privilege"),
    ("42P01", "a table does not exist"),
    ("0A", "the server does not support a statement"),
    ("21", "several rows match where only one may"),
    ("22", "a value is invalid for its type"),
    ("23", "a row violates a constraint"),
    ("3F", "a schema does not exist"),
    ("40", "the transaction conflicts with another one"),
    ("44", "a row violates the check option of a view"),
    ("53", "the server is out of disk space or memory"),
    (
        "54",
        "a row or an index entry exceeds a limit of the server",
    ),
    (
        "57",
        "the statement was canceled, or the server is stopping",
    ),
    ("P0", "a trigger or a function raised an error"),
    ("", "the server reports an error"),
];

/// The classes about connections, logins, transactions, resources and the state of objects.
const CLASSES_WITHOUT_VALUES: [&str; 9] = ["08", "25", "28", "2B", "3D", "40", "53", "55", "57"];

pub(super) fn message(error: &DbError) -> String {
    if is_about_no_row(error) {
        return error.message().to_owned();
    }

    let code = error.code().code();
    let meaning = MEANINGS
        .iter()
        .find(|(prefix, _)| code.starts_with(prefix))
        .map_or("", |(_, meaning)| *meaning);
    let names = [
        ("column", error.column().or_else(|| copy_column(error))),
        ("constraint", error.constraint()),
        ("table", error.table()),
    ];

    let mut details = vec![format!("SQLSTATE {code}")];
    details.extend(
        names
            .into_iter()
            .filter_map(|(kind, name)| Some(format!("{kind} `{}`", name?))),
    );
    format!("{meaning} ({})", details.join(", "))
}

/// Whether the server itself raised the error, independently of any row. An error from a function
/// or from a row of `copy` has a context, and one from the parser has a position.
fn is_about_no_row(error: &DbError) -> bool {
    let class = error.code().code().get(..2).unwrap_or_default();
    let is_about_statement = ["0A", "42"].contains(&class) && error.position().is_some();

    error.where_().is_none()
        && (is_about_statement
            || CLASSES_WITHOUT_VALUES.contains(&class)
            || *error.code() == SqlState::INSUFFICIENT_PRIVILEGE)
}

/// The column in a context such as `COPY orders, line 7, column amount`. The binary format adds no
/// value to it.
fn copy_column(error: &DbError) -> Option<&str> {
    let context = error.where_()?.strip_prefix("COPY ")?;
    context.split_once(", column ")?.1.split(':').next()
}
