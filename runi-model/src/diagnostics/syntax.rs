//! Files that are not valid text or not valid syntax.

use super::suggest::{alternatives, did_you_mean, replacement};
use crate::diagnostic::{Applicability, Diagnostic, DiagnosticSpan, TextRange};

codes! {
    NOT_UTF8 = "E0001", "not-utf8", Error;
    BINARY_FILE = "E0002", "binary-file", Error;
    FILE_TOO_LARGE = "E0003", "file-too-large", Error;
    TOO_MANY_PROBLEMS = "E0004", "too-many-problems", Error;
    UNCLOSED_QUOTE = "E0005", "unclosed-quote", Error;
    UNCLOSED_BRACKET = "E0006", "unclosed-bracket", Error;
    /// A docstring or SQL comment without its end.
    UNCLOSED_BLOCK = "E0007", "unclosed-block", Error;
    UNEXPECTED_TEXT = "E0008", "unexpected-text", Error;
    /// A required part of the syntax is missing.
    EXPECTED = "E0009", "expected", Error;
    NESTED_TOO_DEEPLY = "E0010", "nested-too-deeply", Error;
    /// An item in a file of the wrong kind, such as a contract in a `.dsl` file.
    WRONG_FILE = "E0011", "wrong-file", Error;
    MISPLACED_TAG = "E0012", "misplaced-tag", Error;
    UNKNOWN_TAG = "E0013", "unknown-tag", Error;
    UNKNOWN_ARGUMENT = "E0014", "unknown-argument", Error;
    /// A value that is not in the list of valid words.
    UNKNOWN_VALUE = "E0015", "unknown-value", Error;
    MISSING_ARGUMENT = "E0016", "missing-argument", Error;
    /// A value with the wrong form, such as `1.2` for a version.
    INVALID_VALUE = "E0017", "invalid-value", Error;
    DUPLICATE = "E0018", "duplicate", Error;
    UNKNOWN_TYPE = "E0019", "unknown-type", Error;
    /// A known type with invalid parameters.
    INVALID_TYPE = "E0020", "invalid-type", Error;
    UNREADABLE_ACTION = "E0021", "unreadable-action", Error;
    /// One `@do` with two kinds of action.
    MIXED_ACTIONS = "E0022", "mixed-actions", Error;
    ASSIGNED_TWICE = "E0023", "assigned-twice", Error;
    /// A `@when` on a step that changes the columns of all rows.
    GUARDED_SHAPE_CHANGE = "E0024", "guarded-shape-change", Error;
    /// A `@when`, or a second action, on a step with a query.
    GUARDED_QUERY = "E0025", "guarded-query", Error;
    /// A table row and its header have different numbers of cells.
    TABLE_WIDTH = "E0026", "table-width", Error;
    /// An example without input rows or output rows.
    INCOMPLETE_EXAMPLE = "E0027", "incomplete-example", Error;
    /// A tag without the expression that it needs.
    MISSING_BODY = "E0028", "missing-body", Error;
    MISSPELLED_KEYWORD = "E0029", "misspelled-keyword", Error;
    LEGACY_SPELLING = "W0030", "legacy-spelling", Warning;
    /// A condition in a `Then` line that is not checked, because it is not written as a check.
    NOT_A_CHECK = "E0031", "not-a-check", Error;
    CONTRACT_NAME_MISSING = "E0032", "contract-name-missing", Error;
    FIELD_NAME_MISSING = "E0033", "field-name-missing", Error;
    /// A `Then` line that looks like a condition, but has no backticks.
    UNCHECKED_CONDITION = "W0034", "unchecked-condition", Warning;
}

/// Builds [`NOT_UTF8`]. `offset` is the first invalid byte.
#[must_use]
pub fn not_utf8(span: DiagnosticSpan, offset: u32) -> Diagnostic {
    Diagnostic::new(&NOT_UTF8, span, "the file is not UTF-8")
        .with_label("first invalid byte")
        .with_note(format!(
            "the byte at offset {offset} is not part of a UTF-8 character"
        ))
        .with_help("save the file as UTF-8")
}

/// Builds [`BINARY_FILE`]. `why` is a clause, such as `it is UTF-16 text`.
#[must_use]
pub fn binary_file(span: DiagnosticSpan, why: &str) -> Diagnostic {
    Diagnostic::new(
        &BINARY_FILE,
        span,
        format!("the file is not UTF-8 text: {why}"),
    )
    .with_help("save the file as UTF-8, or move it out of the workspace")
}

/// Builds [`FILE_TOO_LARGE`]. `size` is in bytes.
#[must_use]
pub fn file_too_large(span: DiagnosticSpan, size: usize) -> Diagnostic {
    Diagnostic::new(
        &FILE_TOO_LARGE,
        span,
        format!("the file is too large: {size} bytes, the limit is 8 MiB"),
    )
    .with_help("move data files out of `contracts/` and `features/`")
}

/// Builds [`TOO_MANY_PROBLEMS`]. `count` is the number of problems that are not shown.
#[must_use]
pub fn too_many_problems(span: DiagnosticSpan, count: usize) -> Diagnostic {
    let noun = if count == 1 { "problem" } else { "problems" };
    Diagnostic::new(
        &TOO_MANY_PROBLEMS,
        span,
        format!("{count} more {noun} in this file"),
    )
    .with_help("fix the problems above, then run `runi check` again")
}

#[must_use]
pub fn unclosed_quote(span: DiagnosticSpan, quote: char) -> Diagnostic {
    Diagnostic::new(&UNCLOSED_QUOTE, span, "unclosed quote")
        .with_label("opened here")
        .with_help(format!(
            "close it with `{quote}` on the same line; inside double quotes, write `\\\"` for a \
             quote"
        ))
}

#[must_use]
pub fn unclosed_bracket(span: DiagnosticSpan, bracket: char) -> Diagnostic {
    let close = match bracket {
        '[' => ']',
        '{' => '}',
        _ => ')',
    };
    Diagnostic::new(
        &UNCLOSED_BRACKET,
        span,
        format!("`{bracket}` is never closed"),
    )
    .with_label("opened here")
    .with_help(format!("add the missing `{close}`"))
}

#[must_use]
pub fn unclosed_docstring(span: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(&UNCLOSED_BLOCK, span, "the docstring is never closed")
        .with_label("opened here")
        .with_help("close it with `\"\"\"`")
}

#[must_use]
pub fn unclosed_comment(span: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(&UNCLOSED_BLOCK, span, "the SQL comment is never closed")
        .with_label("opened here")
        .with_help("close it with `*/`")
}

/// Builds [`UNEXPECTED_TEXT`]. `what` is the message, such as `text after the title`.
#[must_use]
pub fn unexpected_text(span: DiagnosticSpan, what: &str, help: &str) -> Diagnostic {
    Diagnostic::new(&UNEXPECTED_TEXT, span, what)
        .with_label("unexpected")
        .with_help(help)
}

/// `name: type` in a contract.
#[must_use]
pub fn colon_after_name(span: DiagnosticSpan) -> Diagnostic {
    unexpected_separator(span, "colon")
}

/// `name; type` or `name = type` in a contract.
#[must_use]
pub fn sign_before_type(span: DiagnosticSpan) -> Diagnostic {
    unexpected_separator(span, "character")
}

fn unexpected_separator(span: DiagnosticSpan, what: &str) -> Diagnostic {
    let range = span.text_range();
    let diagnostic = Diagnostic::new(
        &UNEXPECTED_TEXT,
        span,
        format!("unexpected {what} between a field's name and its type"),
    )
    .with_help("write `name type`");
    match range {
        Some(range) => {
            diagnostic.with_fix(Applicability::Safe, format!("remove the {what}"), range, "")
        }
        None => diagnostic,
    }
}

/// `@key id`: `tag` is the tag with its `@`.
#[must_use]
pub fn arguments_without_brackets(span: DiagnosticSpan, tag: &str, arguments: &str) -> Diagnostic {
    Diagnostic::new(
        &UNEXPECTED_TEXT,
        span,
        format!("the arguments of `{tag}` must be in parentheses"),
    )
    .with_label("not in parentheses")
    .with_help(format!("write `{tag}({arguments})`"))
}

/// A tag in the middle of an expression; `tag` includes its `@`.
#[must_use]
pub fn not_in_sql(span: DiagnosticSpan, tag: &str) -> Diagnostic {
    let name = tag.trim_start_matches('@');
    Diagnostic::new(
        &UNEXPECTED_TEXT,
        span,
        format!("`{tag}` is not valid in an SQL expression"),
    )
    .with_label("not valid in SQL")
    .with_help(format!(
        "write `{name}` for a column or `${name}` for a parameter; a tag must begin its own line"
    ))
}

/// Builds [`EXPECTED`]. `what` is the missing part, such as `the column's name`.
#[must_use]
pub fn expected(span: DiagnosticSpan, what: &str, help: &str) -> Diagnostic {
    Diagnostic::new(&EXPECTED, span, format!("{what} is missing"))
        .with_label("expected here")
        .with_help(help)
}

#[must_use]
pub fn contract_name_missing(span: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(
        &CONTRACT_NAME_MISSING,
        span,
        "the contract's name is missing",
    )
    .with_label("expected here")
    .with_help("write `Contract: Name`")
}

#[must_use]
pub fn field_name_missing(span: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(&FIELD_NAME_MISSING, span, "the field's name is missing")
        .with_label("expected here")
        .with_help("write `name type`, such as `id string`")
}

#[must_use]
pub fn nested_too_deeply(span: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(
        &NESTED_TOO_DEEPLY,
        span,
        "the type nests deeper than 128 levels",
    )
    .with_help("split it into several contracts that reference each other")
}

/// Builds [`WRONG_FILE`]. `keyword` includes its colon.
#[must_use]
pub fn wrong_file(span: DiagnosticSpan, keyword: &str) -> Diagnostic {
    let home = if keyword.eq_ignore_ascii_case("Contract:") {
        ".contract"
    } else {
        ".dsl"
    };
    Diagnostic::new(
        &WRONG_FILE,
        span,
        format!("`{keyword}` belongs in a `{home}` file"),
    )
    .with_help(format!("move this item to a `{home}` file"))
}

/// Builds [`MISPLACED_TAG`]. `tag` includes its `@`.
#[must_use]
pub fn misplaced_tag(span: DiagnosticSpan, tag: &str, help: &str) -> Diagnostic {
    Diagnostic::new(&MISPLACED_TAG, span, format!("`{tag}` is not allowed here")).with_help(help)
}

/// Names of tags in other tools, and what to write instead.
const FOREIGN_TAGS: &[(&str, &str)] = &[
    ("not_null", "write `@required`"),
    ("notnull", "write `@required`"),
    (
        "nullable",
        "remove it: a field may be null unless it is `@required`",
    ),
    (
        "optional",
        "remove it: a field may be null unless it is `@required`",
    ),
    (
        "primary_key",
        "write `@key(column, …)` on a line of its own",
    ),
    ("pk", "write `@key(column, …)` on a line of its own"),
    (
        "foreign_key",
        "write `@references(column, Contract.column)` on a line of its own",
    ),
    (
        "fk",
        "write `@references(column, Contract.column)` on a line of its own",
    ),
    ("enum", "an enum is a type: write `name enum(a, b)`"),
    ("values", "an enum is a type: write `name enum(a, b)`"),
    (
        "check",
        "write `@rule \"title\": condition` on a line of its own",
    ),
    ("pattern", "write `@matches(\"…\")`"),
    ("regex", "write `@matches(\"…\")`"),
    ("min", "write `@range(min=…)`"),
    ("max", "write `@range(max=…)`"),
];

/// Builds [`UNKNOWN_TAG`]. `span` is the tag's name with its `@`; `similar` is a known tag with a
/// similar name.
#[must_use]
pub fn unknown_tag(
    span: DiagnosticSpan,
    name: &str,
    similar: Option<&str>,
    known: &[&str],
) -> Diagnostic {
    let diagnostic = Diagnostic::new(&UNKNOWN_TAG, span, format!("unknown tag `@{name}`"));
    if let Some((_, help)) = FOREIGN_TAGS
        .iter()
        .find(|(other, _)| *other == name.to_lowercase())
    {
        return diagnostic.with_help(*help);
    }
    match similar {
        Some(similar) => did_you_mean(
            diagnostic,
            &format!("@{similar}"),
            replacement(name, similar),
        ),
        None => diagnostic.with_help(format!("the tags allowed here are @{}", known.join(", @"))),
    }
}

/// Builds [`UNKNOWN_ARGUMENT`]. `span` is the argument's name; `similar` is a known argument with a
/// similar name.
#[must_use]
pub fn unknown_argument(
    span: DiagnosticSpan,
    tag: &str,
    name: &str,
    similar: Option<&str>,
    known: &[&str],
) -> Diagnostic {
    let diagnostic = Diagnostic::new(
        &UNKNOWN_ARGUMENT,
        span,
        format!("`@{tag}` has no argument `{name}`"),
    );
    match similar {
        Some(similar) => did_you_mean(diagnostic, similar, replacement(name, similar)),
        None if known.is_empty() => diagnostic.with_help(format!("remove `{name}`")),
        None => diagnostic.with_help(format!(
            "the arguments of `@{tag}` are {}",
            known.join(", ")
        )),
    }
}

/// Builds [`UNKNOWN_VALUE`]. `what` is the kind of value, such as `policy`; `known` are all valid
/// values, `similar` is the most similar one.
#[must_use]
pub fn unknown_value(
    span: DiagnosticSpan,
    what: &str,
    value: &str,
    similar: Option<&str>,
    known: &[&str],
) -> Diagnostic {
    let diagnostic = Diagnostic::new(
        &UNKNOWN_VALUE,
        span,
        format!("`{value}` is not a valid {what}"),
    );
    match similar {
        Some(similar) => did_you_mean(diagnostic, similar, replacement(value, similar)),
        None => diagnostic.with_help(format!("use {}", alternatives(known))),
    }
}

/// Builds [`MISSING_ARGUMENT`]. `tag` has no `@`; `what` is the missing argument, and `example` a
/// complete tag.
#[must_use]
pub fn missing_argument(span: DiagnosticSpan, tag: &str, what: &str, example: &str) -> Diagnostic {
    Diagnostic::new(&MISSING_ARGUMENT, span, format!("`@{tag}` needs {what}"))
        .with_help(format!("write `{example}`"))
}

/// Builds [`INVALID_VALUE`]. `what` is the kind of value, such as `version`; `wanted` describes its
/// form.
#[must_use]
pub fn invalid_value(span: DiagnosticSpan, what: &str, value: &str, wanted: &str) -> Diagnostic {
    Diagnostic::new(
        &INVALID_VALUE,
        span,
        format!("`{value}` is not a valid {what}"),
    )
    .with_help(wanted)
}

/// Builds [`DUPLICATE`]. `what` names the repeated part, such as ``the column `id` ``.
#[must_use]
pub fn duplicate(span: DiagnosticSpan, what: &str, first: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(&DUPLICATE, span, format!("{what} is given twice"))
        .with_label("again here")
        .with_secondary(first, "first here")
        .with_help("remove one of them")
}

/// Builds [`UNKNOWN_TYPE`]. `span` is the type's name. `fix` is the range to replace, the suggested
/// type, and whether that is an exact synonym.
#[must_use]
pub fn unknown_type(
    span: DiagnosticSpan,
    name: &str,
    fix: Option<(TextRange, String, bool)>,
) -> Diagnostic {
    let diagnostic = Diagnostic::new(&UNKNOWN_TYPE, span, format!("unknown type `{name}`"));
    match fix {
        Some((range, text, is_synonym)) => {
            let applicability = if is_synonym {
                Applicability::Safe
            } else {
                replacement(name, &text)
            };
            diagnostic
                .with_help(format!("did you mean `{text}`?"))
                .with_fix(applicability, format!("write `{text}`"), range, text)
        }
        None => diagnostic.with_help(
            "the types are boolean, int8 … int64, uint8 … uint64, \
             float32, float64, decimal(p, s), string, binary, date, time, timestamp, enum(…), \
             list<…>, struct<…>, map<…>",
        ),
    }
}

#[must_use]
pub fn invalid_type(span: DiagnosticSpan, message: impl Into<String>, help: &str) -> Diagnostic {
    Diagnostic::new(&INVALID_TYPE, span, message).with_help(help)
}

#[must_use]
pub fn unreadable_action(span: DiagnosticSpan, message: &str, help: &str) -> Diagnostic {
    Diagnostic::new(&UNREADABLE_ACTION, span, message).with_help(help)
}

/// The text begins with a word that is similar to `verb`.
#[must_use]
pub fn misspelled_action(span: DiagnosticSpan, verb: &str) -> Diagnostic {
    unreadable_action(
        span,
        "this is not an action",
        &format!("did you mean `{verb}`?"),
    )
}

/// Builds [`MIXED_ACTIONS`]. `found` is the action that begins here.
#[must_use]
pub fn mixed_actions(span: DiagnosticSpan, found: &str) -> Diagnostic {
    Diagnostic::new(
        &MIXED_ACTIONS,
        span,
        format!("`{found}` cannot be combined with another kind of action in one `@do`"),
    )
    .with_help("move it to its own `@do`: several `@do` run in order")
}

#[must_use]
pub fn assigned_twice(span: DiagnosticSpan, column: &str, first: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(
        &ASSIGNED_TWICE,
        span,
        format!("`{column}` is assigned twice in one `@do`"),
    )
    .with_label("again here")
    .with_secondary(first, "first here")
    .with_help("move the second assignment to its own `@do`, which sees the result of the first")
}

/// Builds [`GUARDED_SHAPE_CHANGE`]. `what` is the action, such as `rename`; `when` is the `@when`
/// of its step.
#[must_use]
pub fn guarded_shape_change(span: DiagnosticSpan, what: &str, when: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(
        &GUARDED_SHAPE_CHANGE,
        span,
        format!("`{what}` changes the columns of all rows, so its step cannot have a `@when`"),
    )
    .with_secondary(when, "selects only some rows")
    .with_help("move it to a step without `@when`")
}

/// Builds [`GUARDED_QUERY`]. `span` is the `@when`.
#[must_use]
pub fn guarded_query(span: DiagnosticSpan, query: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(
        &GUARDED_QUERY,
        span,
        "a step with a query cannot have a `@when`",
    )
    .with_secondary(query, "the query")
    .with_help("move the condition to the `where` clause of the query")
}

#[must_use]
pub fn query_not_alone(span: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(
        &GUARDED_QUERY,
        span,
        "a query must be the only `@do` of its step",
    )
    .with_help("move the other `@do` to its own step")
}

/// Builds [`TABLE_WIDTH`]. `found` and `wanted` are the numbers of cells of the row and of its
/// header.
#[must_use]
pub fn table_width(
    span: DiagnosticSpan,
    found: usize,
    wanted: usize,
    header: DiagnosticSpan,
) -> Diagnostic {
    Diagnostic::new(
        &TABLE_WIDTH,
        span,
        format!("wrong number of cells: the row has {found}, the header has {wanted}"),
    )
    .with_secondary(header, "the header")
    .with_help("write one cell for each column; an empty cell is null")
}

/// Builds [`INCOMPLETE_EXAMPLE`]. `what` is the message.
#[must_use]
pub fn incomplete_example(span: DiagnosticSpan, what: &str, help: &str) -> Diagnostic {
    Diagnostic::new(&INCOMPLETE_EXAMPLE, span, what).with_help(help)
}

#[must_use]
pub fn missing_body(span: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(&MISSING_BODY, span, "an expression is missing")
        .with_label("expected here")
        .with_help(
            "write it after the tag: a condition such as `price > 0`, or for a `@do` an \
             action such as `price = price * 2`",
        )
}

/// Builds [`MISSPELLED_KEYWORD`]. `span` is the word with its colon; `keyword` is the correct one,
/// without a colon.
#[must_use]
pub fn misspelled_keyword(span: DiagnosticSpan, keyword: &str) -> Diagnostic {
    misspelled(span, "misspelled keyword", &format!("{keyword}:"))
}

#[must_use]
pub fn keyword_without_colon(span: DiagnosticSpan, keyword: &str) -> Diagnostic {
    misspelled(
        span,
        "missing colon after a keyword",
        &format!("{keyword}:"),
    )
}

#[must_use]
pub fn misspelled_become(span: DiagnosticSpan) -> Diagnostic {
    misspelled(
        span,
        "misspelled `become` between the input rows and the output rows",
        "become",
    )
}

fn misspelled(span: DiagnosticSpan, message: &str, right: &str) -> Diagnostic {
    Diagnostic::new(&MISSPELLED_KEYWORD, span, message)
        .with_help(format!("write `{right}`"))
        .with_replacement(Applicability::Safe, right)
}

/// Builds [`LEGACY_SPELLING`]. `what` names the old syntax; the fix replaces `range` with `new`.
#[must_use]
pub fn legacy_spelling(
    span: DiagnosticSpan,
    what: &str,
    range: TextRange,
    new: &str,
) -> Diagnostic {
    Diagnostic::new(&LEGACY_SPELLING, span, format!("{what} is deprecated"))
        .with_help(format!("write `{new}`, or run `runi fix`"))
        .with_fix(Applicability::Safe, format!("write `{new}`"), range, new)
}

const CHECK_HELP: &str = "write a check in backticks after a colon, at the end of the line: \
     ``Then no order is free: `amount > 0` ``";

#[must_use]
pub fn lone_backtick(span: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(&NOT_A_CHECK, span, "unclosed backtick in a `Then` line")
        .with_label("opened here")
        .with_help(CHECK_HELP)
}

/// A condition in the prose of a `Then` line.
#[must_use]
pub fn unchecked_condition(span: DiagnosticSpan, condition: &str) -> Diagnostic {
    Diagnostic::new(
        &UNCHECKED_CONDITION,
        span,
        format!("`{condition}` looks like a condition, but it is not checked"),
    )
    .with_label("no check")
    .with_help(format!(
        "end the line with a colon and the condition in backticks: ``Then …: `{condition}` ``"
    ))
}

/// A code span that is a condition, but is not at the end of its line after a colon.
#[must_use]
pub fn not_a_check(span: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(
        &NOT_A_CHECK,
        span,
        "this condition in a `Then` line is not checked",
    )
    .with_label("neither a check nor a name")
    .with_help(CHECK_HELP)
}
