//! `runi cluster evidence`: exports the cluster's records, mapped to the controls of a compliance
//! framework.

use crate::cluster::ClusterSession;
use crate::commands::cluster::config::{end, start};
use crate::comparison::now;
use crate::error::{CommandError, Exit};
use crate::render::evidence::{ComplianceFramework, EvidenceReport, oscal};
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use prost_types::Timestamp;
use runi_api::v1::CollectEvidenceRequest;

const DAY: i64 = 24 * 3600;
/// The default length of the period, in days.
const DAYS: i64 = 90;

#[derive(Debug, Args)]
#[command(after_help = "\
The report is evidence for an auditor, not a statement of compliance. Exits with 3 if the audit \
log has been tampered with.

Examples:
  runi cluster evidence --framework soc2
  runi cluster evidence --framework gdpr --herd finance
  runi cluster evidence --framework iso27001 --from 2026-01-01 --until 2026-03-31 --format oscal")]
pub(crate) struct EvidenceArgs {
    /// Compliance framework to map the evidence to
    #[arg(long, value_enum, value_name = "NAME")]
    pub framework: ComplianceFramework,
    /// Start of the period: a UTC date or a timestamp (default: 90 days before the end)
    #[arg(long, value_name = "DATE", value_parser = start)]
    pub from: Option<Timestamp>,
    /// End of the period: a UTC date (inclusive) or a timestamp (default: today)
    #[arg(long, value_name = "DATE", value_parser = end)]
    pub until: Option<Timestamp>,
    /// Filter by herd; requires `read:audit` in that herd
    #[arg(long, value_name = "HERD", value_parser = NonEmptyStringValueParser::new())]
    pub herd: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = EvidenceFormat::Human, value_name = "FORMAT")]
    pub format: EvidenceFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum EvidenceFormat {
    /// Text
    Human,
    /// JSON
    Json,
    /// OSCAL assessment results, as JSON
    Oscal,
}

pub(super) fn exec(args: &EvidenceArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let end = args.until.unwrap_or(Timestamp {
        seconds: (now() / DAY + 1) * DAY,
        nanos: 0,
    });
    let start = args.from.unwrap_or(Timestamp {
        seconds: end.seconds.saturating_sub(DAYS * DAY),
        ..end
    });

    let herd = args.herd.clone().unwrap_or_default();
    let personal_data = args.framework.needs("personal-data");
    let request = CollectEvidenceRequest {
        start: Some(start),
        end: Some(end),
        herd,
        personal_data,
    };

    let evidence = ClusterSession::connect()?
        .call(async |client| client.collect_evidence(request.clone()).await)?;
    let report = EvidenceReport::new(args.framework, &request, evidence);
    match args.format {
        EvidenceFormat::Human => shell.print(&report.to_text()),
        EvidenceFormat::Json => shell.print_json(&report)?,
        EvidenceFormat::Oscal => shell.print_json(&oscal(&report))?,
    }

    if report.damaged > 0 {
        shell.status(
            StatusTone::Bad,
            "Failed",
            &format!(
                "to verify the audit log: detected tampering in {}",
                plural(u64::from(report.damaged), "record")
            ),
        );
        return Ok(Exit::Differences);
    }

    shell.status(
        StatusTone::Good,
        "Exported",
        &format!(
            "evidence for {}",
            plural(report.controls.len() as u64, "control")
        ),
    );
    Ok(Exit::Ok)
}
