//! Files that a comparison of two versions cannot analyze, and `@accept` tags that have no effect.

use super::suggest::similar_or;
use crate::compatibility::rules;
use crate::diagnostic::{Diagnostic, DiagnosticSpan};
use crate::name::MANIFEST;

codes! {
    ACCEPT_UNKNOWN_RULE = "W0921", "accept-unknown-rule", Warning;
    ACCEPT_EXPIRED = "W0922", "accept-expired", Warning;
    /// `by=` names a user who does not own the contract's file according to `CODEOWNERS`.
    ACCEPT_NOT_OWNER = "W0923", "accept-not-owner", Warning;
    /// The old version of a file has errors, so the declarations in it are not compared.
    OLD_VERSION_BROKEN = "W0924", "old-version-broken", Warning;
    /// A feature does not compile, so it is unknown whether a change affects it.
    NOT_ANALYZED = "W0925", "not-followed", Warning;
    /// Another workspace of the repository could not be read completely, so some affected scenarios
    /// may be missing.
    WORKSPACE_NOT_ANALYZED = "W0927", "workspace-not-followed", Warning;
}

#[must_use]
pub fn accept_unknown_rule(span: DiagnosticSpan, contract: &str, rule: &str) -> Diagnostic {
    Diagnostic::new(
        &ACCEPT_UNKNOWN_RULE,
        span,
        format!("`@accept({rule})` on `{contract}` names an unknown compatibility rule"),
    )
    .with_help(similar_or(
        rule,
        rules::all().map(|rule| rule.id),
        "run `runi explain --list` to see all rules",
    ))
}

#[must_use]
pub fn accept_expired(span: DiagnosticSpan, contract: &str, rule: &str, until: &str) -> Diagnostic {
    Diagnostic::new(
        &ACCEPT_EXPIRED,
        span,
        format!("`@accept({rule})` on `{contract}` was valid until {until} and has expired"),
    )
    .with_help("remove it, or ask an owner to approve a later date")
}

#[must_use]
pub fn accept_not_owner(
    span: DiagnosticSpan,
    contract: &str,
    rule: &str,
    by: &str,
    owners: &[String],
) -> Diagnostic {
    let message =
        format!("`@accept({rule})` on `{contract}` has no effect: `{by}` does not own this file");
    Diagnostic::new(&ACCEPT_NOT_OWNER, span, message).with_help(format!(
        "ask an owner to accept the change, and name them in `by=`; CODEOWNERS lists {}",
        owners.join(", ")
    ))
}

/// Builds [`OLD_VERSION_BROKEN`]. `line` is the line of the first error, from 1.
#[must_use]
pub fn old_version_broken(
    path: &str,
    line: Option<usize>,
    code: &str,
    message: &str,
) -> Diagnostic {
    let on_line = line.map_or(String::new(), |line| format!(" on line {line}"));
    Diagnostic::new(
        &OLD_VERSION_BROKEN,
        DiagnosticSpan::file(path),
        format!("the old version has an error{on_line}: {message} ({code})"),
    )
    .with_help(
        "declarations with errors are not compared; to compare them, choose a base \
             without errors in this file",
    )
}

/// Builds [`NOT_ANALYZED`]. `version` is the side that does not compile, such as
/// `in the old version`.
#[must_use]
pub fn not_analyzed(path: &str, version: &str, why: &str) -> Diagnostic {
    Diagnostic::new(
        &NOT_ANALYZED,
        DiagnosticSpan::file(path),
        format!("{version}, this feature does not compile, so it is unknown what it reads: {why}"),
    )
    .with_help("run `runi check` to see all problems in the working copy")
}

/// Builds [`WORKSPACE_NOT_ANALYZED`]. `path` is the workspace's `Runi.toml` or the file that causes
/// the problem; `version` is as in [`not_analyzed`].
#[must_use]
pub fn workspace_not_analyzed(path: &str, name: &str, version: &str, why: &str) -> Diagnostic {
    Diagnostic::new(
        &WORKSPACE_NOT_ANALYZED,
        DiagnosticSpan::file(path),
        format!(
            "{version}, the workspace `{name}` of this repository could not be read \
             completely: {why}"
        ),
    )
    .with_help("run `runi check` in its directory to see all problems in the working copy")
}

/// The search for other workspaces skipped some directories.
#[must_use]
pub fn search_incomplete(version: &str) -> Diagnostic {
    let message = format!(
        "{version}, some directories of the repository could not be searched, so workspaces in \
         them are not checked"
    );
    Diagnostic::new(
        &WORKSPACE_NOT_ANALYZED,
        DiagnosticSpan::file(MANIFEST),
        message,
    )
    .with_help(
        "check the permissions; directories that are nested too deeply or contain too \
             many files are skipped, too",
    )
}

#[must_use]
pub fn too_many_workspaces(version: &str, limit: usize) -> Diagnostic {
    let message = format!(
        "{version}, the change may affect more than {limit} other workspaces, and only the first \
         {limit} are checked"
    );
    Diagnostic::new(
        &WORKSPACE_NOT_ANALYZED,
        DiagnosticSpan::file(MANIFEST),
        message,
    )
    .with_help("run the comparison in the directories of the others, too")
}
