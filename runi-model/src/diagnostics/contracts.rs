//! Invalid rules, references and masks of contracts, and reusable steps that do not match their
//! signatures.

use super::sinks::missing_column_help;
use super::suggest::{quoted_list, similar_or};
use crate::contract::PathSegment;
use crate::diagnostic::{Diagnostic, DiagnosticSpan};
use crate::types::DataType;

codes! {
    SOURCE_WITHOUT_CONTRACT = "E0301", "source-without-contract", Error;
    /// No source of the scenario has the referenced contract.
    REFERENCE_UNCHECKED = "W0301", "reference-unchecked", Warning;
    /// A rule on a field whose type it does not support.
    RULE_TYPE = "E0302", "rule-type", Error;
    EMPTY_RANGE = "E0303", "empty-range", Error;
    BAD_PATTERN = "E0304", "bad-pattern", Error;
    UNKNOWN_FORMAT = "E0305", "unknown-format", Error;
    BAD_REFERENCE = "E0306", "bad-reference", Error;
    BAD_FRESHNESS = "E0307", "bad-freshness", Error;
    BAD_MASK = "E0308", "bad-mask", Error;
    REFERENCE_CYCLE = "E0309", "reference-cycle", Error;
    /// A reusable step changes a column that its signature does not declare.
    STEP_WRITES = "E0310", "step-writes", Error;
    /// The output of a reusable step differs from the `gives` of its signature.
    STEP_GIVES = "E0311", "step-gives", Error;
    /// A reusable step may turn a value into null.
    STEP_NULLS = "E0312", "step-nulls", Error;
    /// The actions of a step cannot be combined.
    STEP_FORM = "E0313", "step-form", Error;
    /// The rows lack a column that a step lists under `needs`.
    MISSING_NEED = "E0314", "missing-need", Error;
    /// A field uses a name that `@reserved` lists.
    RESERVED_NAME = "E0315", "reserved-name", Error;
    /// Several sources have the referenced contract.
    AMBIGUOUS_REFERENCE = "E0316", "ambiguous-reference", Error;
    /// The column's type has no such path, or no role could read the column.
    BAD_NESTED_FIELD = "E0317", "bad-nested-field", Error;
}

#[must_use]
pub fn source_without_contract(span: DiagnosticSpan, name: &str) -> Diagnostic {
    Diagnostic::new(
        &SOURCE_WITHOUT_CONTRACT,
        span,
        format!("the source `{name}` has no contract"),
    )
    .with_label("its columns are unknown")
    .with_help("add `contract=Name`, the contract that describes this data")
}

/// Builds [`REFERENCE_UNCHECKED`]. `rule` is the `@references` in the contract.
#[must_use]
pub fn reference_unchecked(
    span: DiagnosticSpan,
    source: &str,
    column: &str,
    contract: &str,
    rule: DiagnosticSpan,
) -> Diagnostic {
    Diagnostic::new(
        &REFERENCE_UNCHECKED,
        span,
        format!(
            "`{source}.{column}` refers to `{contract}`, but this scenario has no source \
             with that contract"
        ),
    )
    .with_label("this reference is not checked")
    .with_secondary(rule, "reference declared here")
    .with_help(format!("add a `@source` with `contract={contract}`"))
}

/// Builds [`BAD_NESTED_FIELD`] for a path that continues with `segment` after `parent`, although
/// the type of `parent` has no such part.
#[must_use]
pub fn unknown_nested_field(
    span: DiagnosticSpan,
    parent: &str,
    ty: &DataType,
    segment: &PathSegment,
) -> Diagnostic {
    let help = match (ty, segment) {
        (DataType::Struct(members), _) => {
            let names: Vec<String> = members.iter().map(|(name, _)| name.clone()).collect();
            format!("the fields of `{parent}` are {}", quoted_list(&names))
        }
        (DataType::List(_) | DataType::Map(..), PathSegment::Member(_)) => {
            format!("write `{parent}[]{segment}` for a field of each element")
        }
        _ => "only a struct, a list and a map have nested fields".to_owned(),
    };

    Diagnostic::new(
        &BAD_NESTED_FIELD,
        span,
        format!("unknown nested field `{parent}{segment}`"),
    )
    .with_label(format!("`{parent}` is `{ty}`"))
    .with_help(help)
}

/// Builds [`BAD_NESTED_FIELD`] for a nested field whose `@access` excludes all `roles` of its
/// column.
#[must_use]
pub fn no_common_role(span: DiagnosticSpan, column: &str, roles: &[String]) -> Diagnostic {
    Diagnostic::new(
        &BAD_NESTED_FIELD,
        span,
        format!("no role may read all of `{column}`"),
    )
    .with_label(format!(
        "the rest of `{column}` is restricted to {}",
        quoted_list(roles)
    ))
    .with_help("a column is read as a whole, so add a role that may read all of its fields")
}

/// Builds [`RULE_TYPE`]. `wants` names the types that support the rule, such as `text`.
#[must_use]
pub fn rule_type(
    span: DiagnosticSpan,
    tag: &str,
    field: &str,
    ty: &DataType,
    wants: &str,
) -> Diagnostic {
    Diagnostic::new(
        &RULE_TYPE,
        span,
        format!("`@{tag}` cannot be used on `{field}`, which has type `{ty}`"),
    )
    .with_label(format!("needs {wants}"))
    .with_help(format!("remove `@{tag}`, or change the type of `{field}`"))
}

/// Builds [`EMPTY_RANGE`]. `min` is greater than `max`, or equal to it although the range is
/// `exclusive`.
#[must_use]
pub fn empty_range(
    span: DiagnosticSpan,
    tag: &str,
    min: &str,
    max: &str,
    exclusive: bool,
) -> Diagnostic {
    let relation = if exclusive {
        "be greater than"
    } else {
        "not be less than"
    };
    Diagnostic::new(
        &EMPTY_RANGE,
        span,
        format!("`max` of `@{tag}` must {relation} `min`"),
    )
    .with_label(format!("`min` is `{min}`, and `max` is `{max}`"))
    .with_help("change `min` or `max`: no value satisfies this rule")
}

/// Builds [`BAD_PATTERN`]. `why` is the message of the regex compiler.
#[must_use]
pub fn bad_pattern(span: DiagnosticSpan, pattern: &str, why: &str) -> Diagnostic {
    Diagnostic::new(
        &BAD_PATTERN,
        span,
        format!("`{pattern}` is not a valid regular expression"),
    )
    .with_label(why.to_owned())
    .with_help(
        "use the syntax of Rust's `regex` crate, which has no look-around and no backreferences",
    )
}

#[must_use]
pub fn unknown_format(span: DiagnosticSpan, name: &str, known: &[String]) -> Diagnostic {
    let help = format!(
        "use one of {}, or write a pattern with `@matches(\"…\")`",
        quoted_list(known)
    );
    Diagnostic::new(&UNKNOWN_FORMAT, span, format!("unknown format `{name}`"))
        .with_label("not a known format")
        .with_help(similar_or(name, known, &help))
}

#[must_use]
pub fn bad_reference(
    span: DiagnosticSpan,
    message: impl Into<String>,
    help: impl Into<String>,
) -> Diagnostic {
    Diagnostic::new(&BAD_REFERENCE, span, message)
        .with_label("cannot be checked")
        .with_help(help)
}

#[must_use]
pub fn bad_freshness(span: DiagnosticSpan, column: &str, ty: &DataType) -> Diagnostic {
    Diagnostic::new(
        &BAD_FRESHNESS,
        span,
        format!("`@freshness` needs a `timestamp` field, but `{column}` is `{ty}`"),
    )
    .with_label("not a `timestamp`")
    .with_help("set `on=` to a `timestamp` field")
}

/// Builds [`BAD_MASK`]. `why` is a short phrase for the label.
#[must_use]
pub fn bad_mask(
    span: DiagnosticSpan,
    mask: &str,
    field: &str,
    ty: &DataType,
    why: &str,
) -> Diagnostic {
    Diagnostic::new(
        &BAD_MASK,
        span,
        format!("`@mask({mask})` cannot be used on `{field}`, which has type `{ty}`"),
    )
    .with_label(why.to_owned())
    .with_help(
        "use `@mask(redact)`, which works on every type; `hash`, `tokenise`, `encrypt` and \
             `partial` need a `string`, and `generalise` needs a step that is coarser than the \
             type, such as `to=10` for numbers or `to=month` for dates",
    )
}

/// Builds [`REFERENCE_CYCLE`]. `path` is the cycle, such as `a → b → a`.
#[must_use]
pub fn reference_cycle(span: DiagnosticSpan, path: &str) -> Diagnostic {
    Diagnostic::new(
        &REFERENCE_CYCLE,
        span,
        format!("the sources refer to each other in a cycle: {path}"),
    )
    .with_label("part of the cycle")
    .with_help(
        "remove one of the `@references`: a source can be checked only after the \
             sources that it refers to",
    )
}

/// Builds [`STEP_WRITES`]. `column` is neither a parameter nor listed in `gives`.
#[must_use]
pub fn step_writes(span: DiagnosticSpan, column: &str) -> Diagnostic {
    Diagnostic::new(
        &STEP_WRITES,
        span,
        format!("the step changes `{column}`, which its signature does not declare"),
    )
    .with_label("neither a parameter nor listed in `gives`")
    .with_help(format!(
        "add `gives {column} type` to the signature, or make it a parameter: \
             `{column}: column<type>`"
    ))
}

/// Builds [`STEP_WRITES`]. `column` is the name of a parameter, written without its `$`.
#[must_use]
pub fn step_writes_bare(span: DiagnosticSpan, column: &str) -> Diagnostic {
    Diagnostic::new(
        &STEP_WRITES,
        span,
        format!("the parameter `{column}` must be written `${column}`"),
    )
    .with_label(format!("without `$`, this is a column named `{column}`"))
    .with_help(format!("write `${column}` here and in the expression"))
}

#[must_use]
pub fn step_gives(
    span: DiagnosticSpan,
    message: impl Into<String>,
    help: impl Into<String>,
) -> Diagnostic {
    Diagnostic::new(&STEP_GIVES, span, message)
        .with_label("does not match the signature")
        .with_help(help)
}

/// Builds [`STEP_NULLS`]. `name` is a column parameter, without its `$`.
#[must_use]
pub fn step_nulls(span: DiagnosticSpan, name: &str) -> Diagnostic {
    Diagnostic::new(
        &STEP_NULLS,
        span,
        format!("this may turn a value of `${name}` into null"),
    )
    .with_label("may be null")
    .with_note(
        "scenarios rely on the signature: if a column has no nulls before the step, \
             it must have none after the step",
    )
    .with_help(format!(
        "write `coalesce(…, ${name})`, or add `@then ${name} is not null`"
    ))
}

#[must_use]
pub fn step_form(
    span: DiagnosticSpan,
    message: impl Into<String>,
    help: impl Into<String>,
) -> Diagnostic {
    Diagnostic::new(&STEP_FORM, span, message).with_help(help)
}

/// Builds [`MISSING_NEED`]. `known` are the columns at that point.
#[must_use]
pub fn missing_need(
    span: DiagnosticSpan,
    step: &str,
    column: &str,
    ty: &DataType,
    known: &[String],
) -> Diagnostic {
    Diagnostic::new(
        &MISSING_NEED,
        span,
        format!("the step `{step}` needs a column `{column}` of type `{ty}`"),
    )
    .with_label(format!("the rows have no column `{column}`"))
    .with_help(missing_column_help(column, known))
}

#[must_use]
pub fn reserved_name(span: DiagnosticSpan, name: &str) -> Diagnostic {
    Diagnostic::new(
        &RESERVED_NAME,
        span,
        format!("the name `{name}` is reserved"),
    )
    .with_label("a removed field had this name")
    .with_help(format!(
        "choose another name, or remove `{name}` from `@reserved`"
    ))
}

/// Builds [`AMBIGUOUS_REFERENCE`]. `rule` is the `@references` in the contract.
#[must_use]
pub fn ambiguous_reference(
    span: DiagnosticSpan,
    contract: &str,
    sources: &[String],
    rule: DiagnosticSpan,
) -> Diagnostic {
    Diagnostic::new(
        &AMBIGUOUS_REFERENCE,
        span,
        format!("the reference to `{contract}` is ambiguous: several sources have this contract"),
    )
    .with_label(format!("could refer to any of {}", quoted_list(sources)))
    .with_secondary(rule, "reference declared here")
    .with_help(format!("keep only one source with `contract={contract}`"))
}
