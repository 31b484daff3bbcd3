//! What `runi artifact secure` finds.

use crate::diagnostic::{Diagnostic, DiagnosticSpan};
use crate::name::{LOCK, MANIFEST};
use crate::scalar::Date;

codes! {
    /// A component has a known vulnerability.
    VULNERABLE = "E1201", "vulnerable", Error;
    /// The advisory database is out of date.
    STALE_ADVISORIES = "E1202", "stale-advisories", Error;
    /// A file contains something that looks like a secret.
    PLAIN_SECRET = "E1203", "plain-secret", Error;
    LICENCE_NOT_ALLOWED = "E1204", "licence-not-allowed", Error;
    /// A package tracks a moving reference, so an update can change its code.
    MOVING_PACKAGE = "W1205", "moving-package", Warning;
    /// A signing key expires soon.
    KEY_EXPIRES = "W1206", "key-ends", Warning;
    /// There is no advisory database.
    NO_ADVISORIES = "W1207", "no-advisories", Warning;
    /// No trusted key has signed a package.
    UNSIGNED_PACKAGE = "W1208", "unsigned-package", Warning;
}

/// Builds [`VULNERABLE`]. `fixed` are the first versions without the vulnerability.
#[must_use]
pub fn vulnerable(
    name: &str,
    version: &str,
    id: &str,
    summary: &str,
    fixed: Vec<String>,
) -> Diagnostic {
    let summary = if summary.is_empty() {
        String::new()
    } else {
        format!(": {summary}")
    };
    let help = match fixed.as_slice() {
        [] => "there is no fixed version; if it does not matter here, say so in an OpenVEX file, \
             and use `--vex`"
            .to_owned(),
        versions => {
            format!(
                "use a version of Runi with `{name}` {}; or say in an OpenVEX file why it \
                 does not matter",
                versions.join(" or ")
            )
        }
    };

    Diagnostic::new(
        &VULNERABLE,
        DiagnosticSpan::file(MANIFEST),
        format!("`{name}` {version} has the vulnerability {id}{summary}"),
    )
    .with_help(help)
}

/// Builds [`STALE_ADVISORIES`]. Both ages are in days.
#[must_use]
pub fn stale_advisories(age: i64, limit: u32) -> Diagnostic {
    let message = format!("the newest advisory is {age} days old, and the limit is {limit}");
    Diagnostic::new(&STALE_ADVISORIES, DiagnosticSpan::file(MANIFEST), message)
        .with_help("download the database again, or use `--max-age DAYS`")
}

#[must_use]
pub fn no_advisories() -> Diagnostic {
    Diagnostic::new(
        &NO_ADVISORIES,
        DiagnosticSpan::file(MANIFEST),
        "vulnerabilities were not checked, because there is no advisory database",
    )
    .with_help("pass a directory of OSV advisories: `--db DIR`")
}

/// Builds [`PLAIN_SECRET`]. `what` is the kind of the secret, with an article.
#[must_use]
pub fn plain_secret(span: DiagnosticSpan, what: &str) -> Diagnostic {
    Diagnostic::new(&PLAIN_SECRET, span, format!("this looks like {what}"))
        .with_label("everyone who can read the artifact can read this")
        .with_help(
            "replace the secret where it is used, because it is in the history of the \
             repository; then name its source in `Runi.toml`",
        )
}

/// Builds [`LICENCE_NOT_ALLOWED`]. `components` are the names and versions of what has the licence.
#[must_use]
pub fn licence_not_allowed(licence: &str, components: &[String]) -> Diagnostic {
    let components = components.join(", ");
    let (message, help) = if licence.is_empty() {
        (
            format!(
                "`[policy]` allows only some licences, and the licence of {components} is not \
                 known"
            ),
            "ask its owner to set `license` under `[workspace]`, or use something else",
        )
    } else {
        (
            format!("`[policy]` does not allow the licence `{licence}` of {components}"),
            "add it to `licenses`, or use something else",
        )
    };
    Diagnostic::new(
        &LICENCE_NOT_ALLOWED,
        DiagnosticSpan::file(MANIFEST),
        message,
    )
    .with_help(help)
}

#[must_use]
pub fn moving_package(span: DiagnosticSpan, name: &str, reference: &str) -> Diagnostic {
    Diagnostic::new(
        &MOVING_PACKAGE,
        span,
        format!("the package `{name}` follows `{reference}`, so any update can change its code"),
    )
    .with_help("use a `tag` or a `rev`")
}

/// Builds [`UNSIGNED_PACKAGE`]. `is_artifact` says whether the package can have signatures.
#[must_use]
pub fn unsigned_package(name: &str, is_artifact: bool) -> Diagnostic {
    let help = if is_artifact {
        format!(
            "trust the key of its publisher with \
             `runi artifact keys trust NAME PUBLIC_KEY --signs packages`, then run \
             `runi update {name}`"
        )
    } else {
        format!(
            "its publisher can sign it with `runi publish`; then use \
             `runi add {name} --artifact REFERENCE`"
        )
    };
    Diagnostic::new(
        &UNSIGNED_PACKAGE,
        DiagnosticSpan::file(LOCK),
        format!("no trusted key has signed the package `{name}`"),
    )
    .with_help(help)
}

#[must_use]
pub fn key_expires(span: DiagnosticSpan, name: &str, until: Date) -> Diagnostic {
    Diagnostic::new(
        &KEY_EXPIRES,
        span,
        format!("artifacts signed with the key `{name}` can only run until {until}"),
    )
    .with_help(format!(
        "run `runi artifact keys rotate {name}`, and sign what you need for longer"
    ))
}
