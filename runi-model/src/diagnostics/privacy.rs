//! Sensitive values that would be written unmasked.

use super::suggest::quoted_list;
use crate::contract::PrivacyRelease;
use crate::diagnostic::{Diagnostic, DiagnosticSpan};
use crate::scalar::Date;

codes! {
    SENSITIVE_LEAK = "E0501", "sensitive-leak", Error;
    /// A condition on a sensitive column selects rows.
    ROWS_CHOSEN_BY_SENSITIVE = "W0501", "rows-chosen-by-sensitive", Note;
    /// A golden file that would contain sensitive values.
    GOLDEN_LEAK = "E0502", "golden-leak", Error;
    /// A mask that the herd's masking policy does not allow.
    WEAKER_THAN_POLICY = "E0503", "weaker-than-policy", Error;
    /// A scenario writes a column with a label, and another reads it without the label.
    LABEL_LOST = "E0504", "label-lost", Error;
    /// A role or category that no herd defines, and that looks like a typo of one that is defined.
    UNKNOWN_TO_HERDS = "W0505", "unknown-to-herds", Warning;
    /// A `@release` of a field that the step does not use.
    RELEASE_WITHOUT_EFFECT = "E0506", "release-without-effect", Error;
    /// A `@release` has expired.
    RELEASE_EXPIRED = "E0507", "release-ended", Error;
    /// A `@release` expires soon.
    RELEASE_EXPIRES_SOON = "W0508", "release-ends-soon", Warning;
    /// A `@min_group` without groups, or of a column that does not exist.
    BAD_MIN_GROUP = "E0509", "bad-min-group", Error;
    /// A scenario masks values that another one has already masked.
    MASKED_AGAIN = "W0510", "masked-again", Warning;
    /// A scenario reads its own masked output, and would mask it again or compare it with unmasked
    /// values.
    PREVIOUS_IS_MASKED = "E0511", "previous-is-masked", Error;
    /// A herd has no mask key of its own, so its hashes equal those of another herd.
    SHARED_MASK_KEY = "W0512", "shared-mask-key", Warning;
    /// An artifact would contain real rows with sensitive fields.
    SENSITIVE_ARTIFACT = "E0513", "sensitive-artifact", Error;
}

/// What is wrong with the mask of a column.
#[derive(Debug, Clone, Copy)]
pub enum MaskProblem<'a> {
    /// The column has no mask.
    Missing,
    /// The named mask does not hide which cells are null.
    ShowsNulls(&'a str),
    /// The named mask does not hide values derived in this way.
    ShowsValues(&'a str),
    /// `(mask, column)`: the same mask is applied to this non-sensitive column, so the results can
    /// be compared.
    Comparable(&'a str, &'a str),
}

/// A column that reaches a sink with a sensitivity label, and the path that it took.
#[derive(Debug)]
pub struct PrivacyLeak<'a> {
    pub column: &'a str,
    /// Such as `@pii(email)`.
    pub label: &'a str,
    /// The sink's contract and the span of the field in it.
    pub contract: Option<(&'a str, DiagnosticSpan)>,
    pub mask: MaskProblem<'a>,
    /// A sufficient mask, suggested in the help.
    pub fix: &'static str,
    /// The steps from the original field to the sink, each with a short description.
    pub path: Vec<(DiagnosticSpan, String)>,
    /// The path in one line, such as `TradeRaw.email → trades → Mask`.
    pub summary: String,
    /// Why the sink may not write the value, for the label.
    pub reason: String,
    /// Whether a step derived the value, so that `@release` can apply to it.
    pub is_result: bool,
}

/// Builds [`SENSITIVE_LEAK`]. `span` is the sink.
#[must_use]
pub fn sensitive_leak(span: DiagnosticSpan, leak: PrivacyLeak<'_>) -> Diagnostic {
    let PrivacyLeak { column, label, .. } = leak;
    let (message, reason) = match leak.mask {
        MaskProblem::Missing => (
            format!("`{column}` contains `{label}` data and would be written unmasked"),
            leak.reason,
        ),
        MaskProblem::ShowsNulls(mask) => (
            format!("`{label}` data decides where `{column}` is null"),
            format!("`@mask({mask})` hides the values, but not which are null"),
        ),
        MaskProblem::ShowsValues(mask) => (
            format!(
                "`@mask({mask})` does not hide the `{label}` data in `{column}`, which is \
                 computed from it"
            ),
            hidden_by(mask).to_owned(),
        ),
        MaskProblem::Comparable(mask, open) => (
            format!(
                "`@mask({mask})` does not hide the `{label}` data in `{column}`, which also has \
                 values of `{open}`"
            ),
            format!(
                "whoever knows a value of `{open}` can compare it with the others; label \
                 `{open}` too, or write it to another column"
            ),
        ),
    };

    let is_result = leak.is_result;
    let mut diagnostic = Diagnostic::new(&SENSITIVE_LEAK, span, message)
        .with_label(reason)
        .with_note(format!("data flow: {}", leak.summary));
    for (span, what) in leak.path {
        diagnostic = diagnostic.with_secondary(span, what);
    }
    if is_result {
        diagnostic = diagnostic.with_note(
            "if this result identifies nobody, allow it with \
             `@release(…)` below the step that computes it",
        );
    }

    match leak.contract {
        Some((_, field)) if !matches!(leak.mask, MaskProblem::Missing) => diagnostic
            .with_secondary(field, "written to this field")
            .with_help(format!(
                "use `@mask({})`, or drop the column before the sink",
                leak.fix
            )),
        Some((contract, field)) => diagnostic
            .with_secondary(field, "written to this field")
            .with_help(format!(
                "add a mask to `{contract}.{column}`, such as `@mask({})`, or \
                 drop the column before the sink",
                leak.fix
            )),
        None => diagnostic.with_help(
            "add `contract=Name` to the sink, with a contract that masks this field, \
                 or drop the column before the sink",
        ),
    }
}

/// The values that a mask hides, as `docs/explanation/privacy.md` lists them.
fn hidden_by(mask: &str) -> &'static str {
    match mask {
        "partial" => {
            "`partial` hides only a field that is unchanged, trimmed, without punctuation, or in \
             upper or lower case"
        }
        "encrypt" => {
            "`encrypt` hides only a field that is unchanged, cast, trimmed, or in upper or lower \
             case, and computed numbers"
        }
        "generalise" => {
            "`generalise` hides only a field that is unchanged, cast or truncated, and its average"
        }
        _ => {
            "only a field that is unchanged, cast, trimmed, without punctuation, in upper or \
             lower case, or joined with other text can be hashed"
        }
    }
}

/// Builds [`SENSITIVE_LEAK`]. `column` of a sink reveals where `field` is null. `writer` is the
/// upstream sink, in which a sensitive value determines that.
#[must_use]
pub fn presence_leak(
    span: DiagnosticSpan,
    column: &str,
    field: &str,
    writer: DiagnosticSpan,
) -> Diagnostic {
    Diagnostic::new(
        &SENSITIVE_LEAK,
        span,
        format!(
            "`{column}` shows where `{field}` has a value, \
         which depends on sensitive data"
        ),
    )
    .with_label("the sink's contract does not give the column the same labels")
    .with_secondary(
        writer,
        "a sensitive value decides here which cells are null",
    )
    .with_help(format!(
        "write `{column}` to a field with the labels of `{field}`, or drop \
             the column before the sink"
    ))
}

/// `mask` does not hide the values in `column`, because an upstream scenario derived them. `writer`
/// is its sink.
#[must_use]
pub fn computed_elsewhere(
    span: DiagnosticSpan,
    column: &str,
    mask: &str,
    writer: DiagnosticSpan,
) -> Diagnostic {
    Diagnostic::new(
        &SENSITIVE_LEAK,
        span,
        format!(
            "`@mask({mask})` does not hide the sensitive data in `{column}`, which another \
             scenario has computed"
        ),
    )
    .with_label(hidden_by(mask))
    .with_secondary(writer, "written here in another form")
    .with_help("use `@mask(redact)`, or mask the field before it is computed")
}

/// Builds [`ROWS_CHOSEN_BY_SENSITIVE`]. `what` names the condition, such as
/// ``a sink's `when` ``. `fields` decide the rows of `outputs`, which do not contain them.
#[must_use]
pub fn rows_chosen_by_sensitive(
    span: DiagnosticSpan,
    what: &str,
    fields: &[String],
    outputs: &[String],
) -> Diagnostic {
    let (fields, outputs) = (quoted_list(fields), quoted_list(outputs));
    Diagnostic::new(
        &ROWS_CHOSEN_BY_SENSITIVE,
        span,
        format!("{what} selects rows by sensitive data: {fields}"),
    )
    .with_label("may reveal sensitive values")
    .with_note(format!(
        "readers of {outputs} may work out {fields} from which rows there \
             are, how many, and in which order"
    ))
    .with_help(format!(
        "select the rows by other columns, write {fields} only where its readers may see it, \
             or add `@release(…)` below the step"
    ))
}

/// Applies `inference = "deny"`: promotes [`ROWS_CHOSEN_BY_SENSITIVE`] to an error, like any other
/// leak.
#[must_use]
pub fn without_inference(diagnostic: Diagnostic) -> Diagnostic {
    if diagnostic.code != ROWS_CHOSEN_BY_SENSITIVE.id {
        return diagnostic;
    }
    Diagnostic {
        severity: SENSITIVE_LEAK.severity,
        code: SENSITIVE_LEAK.id.to_owned(),
        ..diagnostic
    }
}

/// Builds [`RELEASE_WITHOUT_EFFECT`]. `kept` are the columns of the step with unchanged values of
/// `field`, and `known` the sensitive fields that its output shows.
#[must_use]
pub fn release_without_effect(
    span: DiagnosticSpan,
    step: &str,
    field: &str,
    kept: &[String],
    known: &[String],
) -> Diagnostic {
    let found = Diagnostic::new(
        &RELEASE_WITHOUT_EFFECT,
        span,
        format!("the release of `{field}` has no effect"),
    );
    if !kept.is_empty() {
        return found
            .with_label(format!(
                "{} of `{step}` still has the values of `{field}`",
                quoted_list(kept)
            ))
            .with_help(
                "a release covers only what the step itself computes, such as a comparison, a \
                 length or a rounded number; to write the values, use a mask or `@access(…)`",
            );
    }

    let found = found.with_label(format!(
        "no column and no row of `{step}` depends on `{field}`"
    ));
    if known.is_empty() {
        found.with_help("remove it")
    } else {
        found.with_help(format!("`{step}` depends on {}", quoted_list(known)))
    }
}

/// Builds [`RELEASE_WITHOUT_EFFECT`]. `fields` are several fields that are called `field`.
#[must_use]
pub fn ambiguous_release(span: DiagnosticSpan, field: &str, fields: &[String]) -> Diagnostic {
    Diagnostic::new(
        &RELEASE_WITHOUT_EFFECT,
        span,
        format!("the release of `{field}` does not say which field it means"),
    )
    .with_label(format!(
        "several fields have this name: {}",
        quoted_list(fields)
    ))
    .with_help("add the name of the contract, and write one release for each field")
}

/// Builds [`RELEASE_EXPIRED`]. `until` was the last day.
#[must_use]
pub fn release_expired(
    span: DiagnosticSpan,
    view: &str,
    release: &PrivacyRelease,
    until: Date,
) -> Diagnostic {
    let PrivacyRelease { field, by, .. } = release;
    Diagnostic::new(
        &RELEASE_EXPIRED,
        span,
        format!("the release of `{field}` at `{view}` ended on {until}"),
    )
    .with_label(format!("`{by}` is responsible for it"))
    .with_help(format!(
        "ask `{by}` whether it still applies, and change `until=`; or remove \
             `{field}` from the output"
    ))
}

/// Builds [`RELEASE_EXPIRES_SOON`]. `until` is the last day.
#[must_use]
pub fn release_expires_soon(
    span: DiagnosticSpan,
    view: &str,
    release: &PrivacyRelease,
    until: Date,
) -> Diagnostic {
    let PrivacyRelease { field, by, .. } = release;
    Diagnostic::new(
        &RELEASE_EXPIRES_SOON,
        span,
        format!("the release of `{field}` at `{view}` ends on {until}"),
    )
    .with_label("`runi check` and `runi run` fail after that day")
    .with_help(format!(
        "ask `{by}` whether it still applies, and change `until=`"
    ))
}

/// Builds [`BAD_MIN_GROUP`]. `why` is a main clause.
#[must_use]
pub fn bad_min_group(span: DiagnosticSpan, why: &str) -> Diagnostic {
    Diagnostic::new(
        &BAD_MIN_GROUP,
        span,
        format!("the members of the groups cannot be counted: {why}"),
    )
    .with_label("cannot check this step")
    .with_help(
        "`@min_group` needs a step whose outermost `select` aggregates whole groups, and a \
         column that this `select` reads, such as `of=id`",
    )
}

/// Builds [`MASKED_AGAIN`]: the upstream sink `writer` has already applied `mask` to `field`.
#[must_use]
pub fn masked_again(
    span: DiagnosticSpan,
    field: &str,
    mask: &str,
    writer: DiagnosticSpan,
) -> Diagnostic {
    Diagnostic::new(
        &MASKED_AGAIN,
        span,
        format!("`{field}` is already masked with `{mask}`, and would be masked again"),
    )
    .with_label("its values will differ from those that are read here, so they cannot be joined")
    .with_secondary(writer, "masked here")
    .with_help(format!(
        "read this data with another contract, whose field `{field}` has no label and no mask"
    ))
}

/// Builds [`SHARED_MASK_KEY`]. `herd` hashes with the environment's key `reference`, and so does
/// the sink `other_sink` of the herd `other`.
#[must_use]
pub fn shared_mask_key(
    span: DiagnosticSpan,
    herd: &str,
    other: &str,
    reference: &str,
    other_sink: DiagnosticSpan,
) -> Diagnostic {
    Diagnostic::new(
        &SHARED_MASK_KEY,
        span,
        format!("the herds `{herd}` and `{other}` mask with the same key"),
    )
    .with_label("equal values get equal hashes in both herds, so their outputs can be joined")
    .with_secondary(other_sink, format!("a sink of `{other}`"))
    .with_help(format!(
        "add `key = \"secret://{herd}/mask-key\"` to `[masking]` of the herd `{herd}`; to share \
         the key on purpose, name `{reference}` there"
    ))
}

/// Builds [`PREVIOUS_IS_MASKED`]. `fields` of the earlier output `view` are masked in a way that
/// would change them again.
#[must_use]
pub fn previous_is_masked(span: DiagnosticSpan, view: &str, fields: &[&str]) -> Diagnostic {
    let names: Vec<String> = fields
        .iter()
        .map(|field| format!("{view}.{field}"))
        .collect();
    let names = quoted_list(&names);
    let are = if fields.len() == 1 { "is" } else { "are" };
    Diagnostic::new(
        &PREVIOUS_IS_MASKED,
        span,
        format!(
            "{names} {are} already masked, but used like the \
         values of other sources"
        ),
    )
    .with_label("each run would mask these values again, and they equal no other value")
    .with_help(format!(
        "do not use {names}; to keep earlier rows, write to a table with \
             `mode=append` or `mode=merge`"
    ))
}

/// The golden records real data of `sink`, whose `columns` depend on sensitive fields.
#[must_use]
pub fn golden_leak(span: DiagnosticSpan, sink: &str, columns: &[String]) -> Diagnostic {
    Diagnostic::new(
        &GOLDEN_LEAK,
        span,
        format!(
            "the golden of `{sink}` would contain sensitive data: {}",
            quoted_list(columns)
        ),
    )
    .with_label("records real rows in the repository, where others can read them")
    .with_help(
        "add `input=\"golden/….csv\"` with a file of made-up rows, or hide the column \
             with `@mask(null)`",
    )
}

/// Builds [`WEAKER_THAN_POLICY`]. `wanted` is the mask that the policy of `herd` requires for
/// `category`; `declared` is the span of the field.
#[must_use]
pub fn weaker_than_policy(
    span: DiagnosticSpan,
    field: &str,
    mask: &str,
    herd: &str,
    category: &str,
    wanted: &str,
    declared: DiagnosticSpan,
) -> Diagnostic {
    Diagnostic::new(
        &WEAKER_THAN_POLICY,
        span,
        format!(
            "`{field}` has `@mask({mask})`, but the herd `{herd}` requires `{wanted}` for \
             `@pii({category})`"
        ),
    )
    .with_label("violates the masking policy of the herd")
    .with_secondary(declared, "masked here")
    .with_help(format!(
        "use `@mask({wanted})`, `@mask(redact)` or `@mask(null)`"
    ))
}

/// Builds [`LABEL_LOST`]. `field` has `label`, and is read as `other` without it. `written` is true
/// when a sink writes `field`, false when another source reads it; `spans` are that sink or source,
/// and the field `other`.
#[must_use]
pub fn label_lost(
    span: DiagnosticSpan,
    field: &str,
    other: &str,
    label: &str,
    written: bool,
    spans: [DiagnosticSpan; 2],
) -> Diagnostic {
    let [from, read] = spans;
    let (with, instead) = match written {
        true => (
            "written with the label",
            "mask the field in the contract that writes it",
        ),
        false => (
            "read with the label",
            "remove the field from the contract that lacks the label",
        ),
    };

    Diagnostic::new(
        &LABEL_LOST,
        span,
        format!("`{field}` has the label `{label}`, but is read as `{other}` without it"),
    )
    .with_label("the label is lost here")
    .with_secondary(from, with)
    .with_secondary(read, "read without the label")
    .with_help(format!(
        "give `{other}` the same labels as `{field}`, or {instead}"
    ))
}

/// Builds [`UNKNOWN_TO_HERDS`]. `similar` is a role of a herd with a similar name.
#[must_use]
pub fn unknown_role(span: DiagnosticSpan, field: &str, role: &str, similar: &str) -> Diagnostic {
    Diagnostic::new(
        &UNKNOWN_TO_HERDS,
        span,
        format!("unknown role `{role}` in `@access` of `{field}`"),
    )
    .with_label("no herd has this role")
    .with_help(format!("did you mean `@access({similar})`?"))
}

/// The masking policy of `herd` contains `similar`, but not `category`.
#[must_use]
pub fn unmatched_category(
    span: DiagnosticSpan,
    column: &str,
    category: &str,
    herd: &str,
    similar: &str,
) -> Diagnostic {
    let message = format!(
        "the masking policy of the herd `{herd}` covers `{similar}`, but `{column}` is \
         `@pii({category})`"
    );
    Diagnostic::new(&UNKNOWN_TO_HERDS, span, message)
        .with_label(format!("the policy requires no mask for `{category}`"))
        .with_help(format!(
            "rename `{similar}` to `{category}` in the herd's policy, or write \
             `@pii({similar})` in the contract"
        ))
}
