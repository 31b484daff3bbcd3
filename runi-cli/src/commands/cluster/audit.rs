//! `runi cluster audit`: shows and verifies the audit log of changes and denied requests.

use crate::cli::DataFormat;
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::render::cluster::time;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use runi_api::json;
use runi_api::v1::{AuditRecord, ReadAuditRequest};

#[derive(Debug, Args)]
#[command(after_help = "\
The log is hash-chained and verified on every call. Exits with 3 if it has been tampered with. \
Store the last hash elsewhere to detect a replacement of the whole log.

Examples:
  runi cluster audit
  runi cluster audit --herd finance
  runi cluster audit --last 1000 --format json")]
pub(crate) struct AuditArgs {
    /// Filter by herd; requires `read:audit` in that herd
    #[arg(long, value_name = "HERD", value_parser = NonEmptyStringValueParser::new())]
    pub herd: Option<String>,
    /// Number of records, newest last
    #[arg(
        long,
        value_name = "N",
        default_value = "50",
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    pub last: u32,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(args: &AuditArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let request = ReadAuditRequest {
        last: args.last,
        herd: args.herd.clone().unwrap_or_default(),
    };
    let report =
        ClusterSession::connect()?.call(async |client| client.read_audit(request.clone()).await)?;

    match args.format {
        DataFormat::Json => shell.print_json(&json::value(&report))?,
        DataFormat::Human => report
            .records
            .iter()
            .for_each(|record| shell.print(&line(record))),
    }

    if report.damaged > 0 {
        shell.status(
            StatusTone::Bad,
            "Failed",
            &format!(
                "to verify the log: detected tampering in {}",
                plural(u64::from(report.damaged), "record")
            ),
        );
        return Ok(Exit::Differences);
    }

    shell.status(
        StatusTone::Good,
        "Verified",
        &format!("the log; its last hash is {}", report.last_hash),
    );
    Ok(Exit::Ok)
}

fn line(record: &AuditRecord) -> String {
    let time = time(record.time);
    let AuditRecord {
        who,
        action,
        denial_reason,
        ..
    } = record;
    match denial_reason.is_empty() {
        true => format!("{time}  `{who}` {action}"),
        false => format!("{time}  `{who}` was denied permission to {action}: {denial_reason}"),
    }
}
