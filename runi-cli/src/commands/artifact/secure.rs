//! `runi artifact secure`: scans an artifact for vulnerabilities, secrets and license violations.

use crate::artifact::{name, open_or_build, settings};
use crate::cli::{DiagnosticFormat, GlobalArgs};
use crate::comparison::today;
use crate::error::{CommandError, Exit};
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use crate::workspace::{count_problems, engine, exit_code, print_diagnostics};
use clap::Args;
use runi_lang::workspace::CheckReport;
use runi_model::diagnostic::render;
use runi_sbom::{AdvisoryDatabase, ArtifactReference, SecurityAudit, VexExceptions};
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "\
The scan runs offline against a directory of OSV advisories, such as the unpacked \
https://osv-vulnerabilities.storage.googleapis.com/crates.io/all.zip.

Examples:
  runi artifact secure
  runi artifact secure --db advisories --vex judged.openvex.json
  runi artifact secure .runi/artifact --format sarif")]
pub(crate) struct SecureArgs {
    /// Artifact to scan (default: build the current workspace)
    #[arg(value_name = "ARTIFACT")]
    pub artifact: Option<ArtifactReference>,
    /// Directory of OSV advisories
    #[arg(long, value_name = "DIR", env = "RUNI_ADVISORIES")]
    pub db: Option<PathBuf>,
    /// Maximum age of the newest advisory
    #[arg(long, value_name = "DAYS", default_value_t = 30)]
    pub max_age: u32,
    /// OpenVEX file listing vulnerabilities that do not apply
    #[arg(long, value_name = "FILE")]
    pub vex: Vec<PathBuf>,
    /// File with `[policy]` and `[lints]` (default: the workspace's Runi.toml)
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DiagnosticFormat::Human, value_name = "FORMAT")]
    pub format: DiagnosticFormat,
}

pub(super) fn exec(
    args: &SecureArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let artifact = open_or_build(args.artifact.as_ref(), global, shell)?;
    let advisories = args
        .db
        .as_ref()
        .map(|path| AdvisoryDatabase::read(&global.directory().join(path)))
        .transpose()?;

    if let Some(advisories) = &advisories {
        let newest = advisories
            .newest(today())
            .map_or_else(|| "none".to_owned(), |date| date.to_string());
        let count =
            plural(advisories.count() as u64, "advisory").replace("advisorys", "advisories");
        shell.status(
            StatusTone::Note,
            "Using",
            &format!("{count}, the newest of {newest} ({})", advisories.digest()),
        );
    }

    let mut exceptions = VexExceptions::default();
    for path in &args.vex {
        exceptions.add(&global.directory().join(path))?;
    }

    let settings = settings(args.policy.as_deref(), global)?;
    let policy = &settings.policy;
    let audit = SecurityAudit {
        advisories: advisories.as_ref(),
        exceptions: &exceptions,
        policy,
        today: today(),
        max_age: args.max_age,
    };
    let findings = audit.run(&artifact, &engine)?;

    let diagnostics = findings
        .diagnostics
        .iter()
        .filter_map(|found| settings.apply_lint(found))
        .collect();
    let report = CheckReport {
        diagnostics,
        sources: findings.sources,
        ..CheckReport::default()
    };

    // A clean report is only meaningful together with the database that it was checked against.
    let database = advisories.as_ref().map(|advisories| {
        json!({
            "digest": advisories.digest(),
            "newest": advisories.newest(today()),
            "advisories": advisories.count(),
        })
    });
    let mut about = json!({ "artifact": artifact.digest(), "database": database });
    match args.format {
        DiagnosticFormat::Json => {
            about["diagnostics"] = render::json_value(&report.diagnostics, &report.sources);
            shell.print_json(&about)?;
        }
        DiagnosticFormat::Sarif => {
            let mut log: Value =
                serde_json::from_str(&render::sarif(&report.diagnostics, &report.sources, ""))?;
            if let Some(run) = log.pointer_mut("/runs/0").and_then(Value::as_object_mut) {
                run.insert("properties".to_owned(), about);
            }
            shell.print_json(&log)?;
        }
        format => print_diagnostics(&report, format, "", shell),
    }

    let tone = if report.has_errors() {
        StatusTone::Bad
    } else {
        StatusTone::Good
    };
    shell.status(
        tone,
        "Checked",
        &format!("{}: {}", name(&artifact), count_problems(&report)),
    );
    Ok(exit_code(&report, false))
}
