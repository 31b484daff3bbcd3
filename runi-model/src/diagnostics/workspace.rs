//! Errors in `Runi.toml`, `Runi.lock` and herds, duplicate items, and missing or misplaced files.

use super::suggest::{nearest, replacement};
use crate::diagnostic::{Diagnostic, DiagnosticSpan};
use crate::text::quoted;

codes! {
    INVALID_TOML = "E0601", "invalid-toml", Error;
    UNKNOWN_KEY = "E0602", "unknown-key", Error;
    WRONG_VALUE = "E0603", "wrong-value", Error;
    MISSING_KEY = "E0604", "missing-key", Error;
    DUPLICATE_CONTRACT = "E0605", "duplicate-contract", Error;
    /// Two scenarios with the same slug, their name on the command line.
    DUPLICATE_SCENARIO = "E0606", "duplicate-scenario", Error;
    DUPLICATE_STEP = "E0607", "duplicate-step", Error;
    /// A file that does not exist and that no scenario writes.
    MISSING_PATH = "E0608", "missing-path", Error;
    /// The environment does not configure a secret that a scenario needs.
    MISSING_SECRET = "E0609", "missing-secret", Error;
    UNREADABLE_FILE = "E0610", "unreadable-file", Error;
    /// An environment binds a source or sink that does not exist.
    UNUSED_REBIND = "W0612", "unused-rebind", Warning;
    SCENARIO_CYCLE = "E0613", "scenario-cycle", Error;
    DUPLICATE_HERD = "E0614", "duplicate-herd", Error;
    PATH_OUTSIDE = "E0615", "path-outside-workspace", Error;
    /// `Runi.lock` does not match the packages of `Runi.toml`.
    STALE_LOCK = "E0616", "stale-lock", Error;
    /// A secret in plain text instead of a reference to one.
    LITERAL_SECRET = "E0617", "literal-secret", Error;
    /// A file with a Runi extension, in a directory that is not scanned.
    MISPLACED_FILE = "W0618", "misplaced-file", Warning;
    PACKAGE_NOT_FETCHED = "W0619", "package-not-fetched", Warning;
    /// A directory or a glob that also matches files in the `outputs` of an environment.
    SOURCE_INCLUDES_OUTPUTS = "E0620", "source-includes-outputs", Error;
}

/// Builds [`INVALID_TOML`]. `reason` comes from the TOML parser.
#[must_use]
pub fn invalid_toml(span: DiagnosticSpan, reason: &str) -> Diagnostic {
    let reason = reason
        .lines()
        .next()
        .unwrap_or_default()
        .trim_end_matches('.');
    Diagnostic::new(
        &INVALID_TOML,
        span,
        format!("the file is not valid TOML: {reason}"),
    )
    .with_label("syntax error")
}

/// Builds [`UNKNOWN_KEY`]. `of` is the table, such as `` `[paths]` `` or `a herd`; `known` are all
/// of its keys.
#[must_use]
pub fn unknown_key(span: DiagnosticSpan, name: &str, of: &str, known: &[&str]) -> Diagnostic {
    let problem = Diagnostic::new(&UNKNOWN_KEY, span, format!("unknown key `{name}` in {of}"));
    if let Some(similar) = nearest(name, known.iter().copied()) {
        return problem
            .with_label(format!("did you mean `{similar}`?"))
            .with_help(format!("write `{similar}`"))
            .with_replacement(replacement(name, similar), similar);
    }
    let problem = problem.with_label("this key has no meaning here");
    if known.len() > 12 {
        return problem.with_help("remove it");
    }
    problem.with_help(format!("the keys are {}", quoted(known)))
}

/// Builds [`WRONG_VALUE`]. `what` is the key, and `wanted` describes its value, such as `a string`.
#[must_use]
pub fn wrong_value(span: DiagnosticSpan, what: &str, wanted: &str) -> Diagnostic {
    Diagnostic::new(&WRONG_VALUE, span, format!("invalid value for `{what}`"))
        .with_label(format!("expected {wanted}"))
        .with_help(format!("write {wanted}"))
}

/// Builds [`MISSING_KEY`]. `of` is the table, such as `a package`.
#[must_use]
pub fn missing_key(span: DiagnosticSpan, key: &str, of: &str) -> Diagnostic {
    Diagnostic::new(&MISSING_KEY, span, format!("{of} needs the key `{key}`"))
        .with_help(format!("add `{key} = \"…\"`"))
}

#[must_use]
pub fn duplicate_contract(span: DiagnosticSpan, name: &str, first: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(
        &DUPLICATE_CONTRACT,
        span,
        format!("the contract `{name}` is declared twice"),
    )
    .with_label("declared again here")
    .with_secondary(first, "first declared here")
    .with_help("rename or remove one of them; git keeps the older versions of a contract")
}

#[must_use]
pub fn duplicate_scenario(
    span: DiagnosticSpan,
    name: &str,
    slug: &str,
    first: DiagnosticSpan,
) -> Diagnostic {
    Diagnostic::new(
        &DUPLICATE_SCENARIO,
        span,
        format!("the scenario `{name}` has the same slug as another scenario"),
    )
    .with_label(format!(
        "both have the slug `{slug}`, which selects a scenario on the command line"
    ))
    .with_secondary(first, "first declared here")
    .with_help("rename one of them")
}

#[must_use]
pub fn duplicate_step(span: DiagnosticSpan, name: &str, first: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(
        &DUPLICATE_STEP,
        span,
        format!("the step `{name}` is declared twice in its domain"),
    )
    .with_label("declared again here")
    .with_secondary(first, "first declared here")
    .with_help("rename one of them, or give it a version such as `@2`")
}

/// Builds [`MISSING_PATH`]. `similar` is an existing file with a similar path.
#[must_use]
pub fn missing_path(span: DiagnosticSpan, path: &str, similar: Option<&str>) -> Diagnostic {
    let problem = Diagnostic::new(&MISSING_PATH, span, format!("there is no file `{path}`"));
    match similar {
        Some(similar) => problem
            .with_label(format!("did you mean `{similar}`?"))
            .with_help(format!("write `{similar}`")),
        None => problem
            .with_label("no such file, and no scenario writes it")
            .with_help(
                "create the file, correct the path, or set another path under \
                 `[env.NAME.sources]` in `Runi.toml`",
            ),
    }
}

/// A file that is missing, or outside the workspace.
#[must_use]
pub fn linked_path(span: DiagnosticSpan, path: &str) -> Diagnostic {
    Diagnostic::new(
        &MISSING_PATH,
        span,
        format!("`{path}` is a symbolic link to no file in the workspace"),
    )
    .with_label("not a file in the workspace")
    .with_help("copy the file, or set an absolute path under `[env.NAME.sources]` in `Runi.toml`")
}

/// Builds [`MISSING_PATH`]. `path` is a glob.
#[must_use]
pub fn empty_glob(span: DiagnosticSpan, path: &str) -> Diagnostic {
    Diagnostic::new(&MISSING_PATH, span, format!("no file matches `{path}`"))
        .with_label("this pattern matches nothing")
        .with_help(
            "add a file, correct the pattern, or set another path under \
             `[env.NAME.sources]` in `Runi.toml`",
        )
}

#[must_use]
pub fn missing_secret(span: DiagnosticSpan, reference: &str, environment: &str) -> Diagnostic {
    Diagnostic::new(
        &MISSING_SECRET,
        span,
        format!(
            "the secret `{reference}` is not configured in the \
         environment `{environment}`"
        ),
    )
    .with_label("needs this secret")
    .with_help(format!(
        "add `\"{reference}\" = {{ env = \"VARIABLE\" }}` under \
             `[env.{environment}.secrets]` in `Runi.toml`"
    ))
}

/// Builds [`UNREADABLE_FILE`]. `reason` is a short phrase, such as `permission denied`.
#[must_use]
pub fn unreadable_file(path: &str, reason: &str) -> Diagnostic {
    Diagnostic::new(
        &UNREADABLE_FILE,
        DiagnosticSpan::file(path),
        format!("the file cannot be read: {reason}"),
    )
    .with_help("check its permissions, or add it to `exclude` under `[paths]` in `Runi.toml`")
}

/// Builds [`UNUSED_REBIND`]. `what` is `source` or `sink`; `similar` is an existing one with a
/// similar name.
#[must_use]
pub fn unused_rebind(
    span: DiagnosticSpan,
    what: &str,
    name: &str,
    similar: Option<&str>,
) -> Diagnostic {
    let problem = Diagnostic::new(
        &UNUSED_REBIND,
        span,
        format!("there is no {what} named `{name}`"),
    );
    let label = match similar {
        Some(similar) => format!("did you mean `{similar}`?"),
        None => "this entry matches nothing".to_owned(),
    };
    problem.with_label(label).with_help(format!(
        "use the name of a {what} of a scenario, or remove this entry; it stops runs, tests and \
         builds"
    ))
}

/// Builds [`SCENARIO_CYCLE`]. `names` are the scenarios of the cycle, in order; `others` are the
/// spans and names of all but the first.
#[must_use]
pub fn scenario_cycle(
    span: DiagnosticSpan,
    names: &[String],
    others: Vec<(DiagnosticSpan, String)>,
) -> Diagnostic {
    let cycle: Vec<String> = names
        .iter()
        .chain(names.first())
        .map(|name| format!("`{name}`"))
        .collect();
    let mut problem = Diagnostic::new(
        &SCENARIO_CYCLE,
        span,
        "these scenarios read each other's output in a cycle",
    )
    .with_label(cycle.join(" → "))
    .with_help("make one of them read data that none of the others writes");
    for (span, name) in others {
        problem = problem.with_secondary(span, format!("`{name}` is part of the cycle"));
    }
    problem
}

#[must_use]
pub fn duplicate_herd(span: DiagnosticSpan, name: &str, first: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(
        &DUPLICATE_HERD,
        span,
        format!("the herd `{name}` is declared twice"),
    )
    .with_label("declared again here")
    .with_secondary(first, "first declared here")
    .with_help("rename one of them")
}

#[must_use]
pub fn path_outside(span: DiagnosticSpan, path: &str) -> Diagnostic {
    Diagnostic::new(
        &PATH_OUTSIDE,
        span,
        format!("the path `{path}` is outside of the workspace"),
    )
    .with_label("not in the directory of `Runi.toml` or below it")
    .with_help("use a path relative to the workspace, without `..`")
}

/// A sink or an alert that would overwrite a file of the workspace itself, such as a contract.
#[must_use]
pub fn path_reserved(span: DiagnosticSpan, path: &str) -> Diagnostic {
    Diagnostic::new(
        &PATH_OUTSIDE,
        span,
        format!("the path `{path}` is reserved for the workspace itself"),
    )
    .with_label("data cannot be written here")
    .with_help("use a path in a data directory, such as `out/`")
}

/// A source that reads a path of Runi's own state.
#[must_use]
pub fn state_is_no_source(span: DiagnosticSpan, path: &str) -> Diagnostic {
    Diagnostic::new(
        &PATH_OUTSIDE,
        span,
        format!("the path `{path}` is reserved for the workspace itself"),
    )
    .with_label("data cannot be read from here")
    .with_help(
        "write the rows with a `@sink`, such as one with `on=invalid` for quarantined \
             rows, and read its file",
    )
}

/// Builds [`SOURCE_INCLUDES_OUTPUTS`].
#[must_use]
pub fn source_includes_outputs(span: DiagnosticSpan, path: &str, outputs: &str) -> Diagnostic {
    Diagnostic::new(
        &SOURCE_INCLUDES_OUTPUTS,
        span,
        format!("`{path}` can also match the outputs of an environment in `{outputs}`"),
    )
    .with_label("would read them as inputs, in every environment")
    .with_help("narrow the path, or move the environment's `outputs` in `Runi.toml` out of it")
}

/// Builds [`STALE_LOCK`]. `reason` is a clause.
#[must_use]
pub fn stale_lock(span: DiagnosticSpan, package: &str, reason: &str, help: &str) -> Diagnostic {
    Diagnostic::new(
        &STALE_LOCK,
        span,
        format!("`Runi.lock` does not match the package `{package}`: {reason}"),
    )
    .with_help(help)
}

/// Builds [`STALE_LOCK`]. `reason` is a clause.
#[must_use]
pub fn invalid_lock(reason: &str) -> Diagnostic {
    let reason = reason.lines().next().unwrap_or_default();
    Diagnostic::new(
        &STALE_LOCK,
        DiagnosticSpan::file("Runi.lock"),
        format!("`Runi.lock` cannot be read: {reason}"),
    )
    .with_help("delete it, and run `runi update`")
}

/// Builds [`LITERAL_SECRET`] for a value that must be a `secret://` reference. The message never
/// repeats the text, which may be a secret.
#[must_use]
pub fn literal_secret(span: DiagnosticSpan, key: &str) -> Diagnostic {
    Diagnostic::new(
        &LITERAL_SECRET,
        span,
        format!("`{key}` must name the source of a secret, not contain the secret"),
    )
    .with_label("everyone who can read the repository can read this")
    .with_help(
        "write a reference such as `\"secret://finance/key\"`, and add \
         `\"secret://finance/key\" = { env = \"VARIABLE\" }` under `[env.NAME.secrets]` in \
         `Runi.toml`",
    )
}

/// Builds [`LITERAL_SECRET`] for an entry of `[env.NAME.secrets]`.
#[must_use]
pub fn literal_secret_source(span: DiagnosticSpan, reference: &str) -> Diagnostic {
    literal_secret(span, reference)
        .with_help("write `{ env = \"VARIABLE\" }` or `{ file = \"path\" }`")
}

/// A connection URL contains a password.
#[must_use]
pub fn password_in_url(span: DiagnosticSpan) -> Diagnostic {
    Diagnostic::new(&LITERAL_SECRET, span, "`url` must not contain the password")
        .with_label("everyone who can read the repository can read this")
        .with_help(
            "remove it from the address, and add `password = \"secret://…\"`, whose \
             source `[env.NAME.secrets]` names",
        )
}

/// Builds [`MISPLACED_FILE`]. `folders` are the directories from which files of this kind are read;
/// `correct_extension` is set if the file has a wrong one.
#[must_use]
pub fn misplaced_file(
    path: &str,
    folders: &[String],
    correct_extension: Option<&str>,
) -> Diagnostic {
    let folders = folders
        .iter()
        .map(|folder| format!("`{folder}/`"))
        .collect::<Vec<_>>()
        .join(" or ");
    let problem = Diagnostic::new(
        &MISPLACED_FILE,
        DiagnosticSpan::file(path),
        format!("`{path}` is not read"),
    );
    match correct_extension {
        Some(extension) => problem.with_help(format!(
            "rename it to `*.{extension}`, and move it to {folders}"
        )),
        None => problem.with_help(format!(
            "move it to {folders}, or add its directory to `[paths]` in `Runi.toml`; to ignore \
             it, add `{path}` to `exclude` there"
        )),
    }
}

#[must_use]
pub fn package_not_fetched(span: DiagnosticSpan, name: &str) -> Diagnostic {
    Diagnostic::new(
        &PACKAGE_NOT_FETCHED,
        span,
        format!("the package `{name}` is not fetched"),
    )
    .with_label("its contracts and steps are not available")
    .with_help(format!("run `runi update {name}`"))
}
