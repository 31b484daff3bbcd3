//! Cluster and schedule errors.

use super::suggest::{did_you_mean, suggest_name};
use crate::diagnostic::{Applicability, Diagnostic, DiagnosticSpan};

codes! {
    /// Too few servers have enough disk space to store a change.
    READ_ONLY = "E1301", "cluster-read-only", Error;
    /// A node's files, a backup or a message come from a newer Runi version.
    NEWER_FORMAT = "E1302", "newer-cluster-format", Error;
    /// The cluster would resolve relative paths in the directory of another workspace.
    FOREIGN_DIRECTORY = "E1303", "foreign-data-directory", Error;
    /// A local run would replace the outputs of a deployed scenario with those of other code.
    DEPLOYED_OUTPUTS = "E1304", "deployed-outputs", Error;
    BAD_CRON = "E1310", "bad-cron", Error;
    /// A cron pattern that never matches, such as February 30.
    NEVER_DUE = "E1311", "never-due", Error;
    UNKNOWN_ZONE = "E1312", "unknown-zone", Error;
    // The numbers 1313 and 1340 are retired, and must not be reused.
}

#[must_use]
pub fn bad_cron(span: DiagnosticSpan, reason: &str) -> Diagnostic {
    Diagnostic::new(
        &BAD_CRON,
        span,
        format!("this is not a cron pattern: {reason}"),
    )
    .with_help(
        "write the minute, the hour, the day of the month, the month and the day of \
             the week, such as `\"30 6 * * MON-FRI\"`",
    )
}

#[must_use]
pub fn never_due(span: DiagnosticSpan, pattern: &str) -> Diagnostic {
    Diagnostic::new(
        &NEVER_DUE,
        span,
        format!("no time matches `{pattern}`, so the scenario would never run"),
    )
    .with_help("choose a day that the month has; `L` stands for its last day")
}

/// Builds [`UNKNOWN_ZONE`]. `known` has the names of all zones.
#[must_use]
pub fn unknown_zone(span: DiagnosticSpan, name: &str, known: &[String]) -> Diagnostic {
    let unknown = Diagnostic::new(&UNKNOWN_ZONE, span, format!("unknown time zone `{name}`"));
    let city = |zone: &str| {
        zone.rsplit('/')
            .next()
            .unwrap_or_default()
            .replace(' ', "_")
            .to_lowercase()
    };
    match known.iter().find(|zone| city(zone) == city(name)) {
        Some(zone) => did_you_mean(unknown, zone, Applicability::Unsafe),
        None => suggest_name(
            unknown,
            name,
            known,
            "use an IANA time zone name, such as `Europe/Paris` or `UTC`",
        ),
    }
}
