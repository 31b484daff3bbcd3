//! The arguments of `runi up`.

pub(crate) mod autoscale;

use crate::commands::cluster::agent::NodeArgs;
use crate::commands::cluster::auth::token::seconds;
use autoscale::AutoscaleArgs;
use clap::Args;
use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "\
Without `--join`, bootstraps a single-node cluster and saves credentials for `runi apply` and \
other client commands. Without `--data-root` or `--data`, scenarios can access the current workspace.

Examples:
  runi up
  runi up --data-root /srv/data
  runi up --listen 0.0.0.0:7411 --address 10.0.0.1
  runi up --listen 0.0.0.0:7411 --address 10.0.0.2 --join runi-join-eyJhZGR…
  runi up --scale-up-command ./add-node --scale-down-command ./remove-node --autoscale-max 10")]
pub(crate) struct UpArgs {
    /// Address to listen on
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:7411")]
    pub listen: SocketAddr,
    /// Host name or IP address to advertise to other nodes (default: the --listen address)
    #[arg(long, value_name = "HOST")]
    pub address: Option<String>,
    /// URL of a proxy or load balancer, which new credentials and login commands then use
    #[arg(long, value_name = "URL", value_parser = https_url)]
    pub public_url: Option<String>,
    /// Certificate chain (PEM) for browsers, proxies and API clients; reloaded when it changes
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,
    /// Private key (PEM) of --tls-cert
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// Public issuer URL for run tokens (default: the bootstrap node's address)
    #[arg(long, value_name = "URL")]
    pub issuer: Option<String>,
    /// Additional host name for the dashboard, such as a reverse proxy's (repeatable)
    #[arg(long = "dashboard-host", value_name = "HOST")]
    pub dashboard_hosts: Vec<String>,
    /// Maximum API calls per second for each account
    #[arg(long, value_name = "CALLS", default_value = "1000")]
    pub rate_limit: NonZeroU32,
    #[command(flatten)]
    pub node: NodeArgs,
    #[command(flatten)]
    pub backups: ScheduledBackupArgs,
    #[command(flatten)]
    pub retention: RetentionArgs,
    #[command(flatten)]
    pub inspections: InspectionArgs,
    #[command(flatten)]
    pub autoscale: AutoscaleArgs,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Retention")]
pub(crate) struct RetentionArgs {
    /// Number of run records to retain, besides the last 10 of each scenario
    #[arg(long, value_name = "COUNT", default_value = "10000")]
    pub keep_runs: NonZeroUsize,
    /// Number of these runs that retain their logs (default: all)
    #[arg(long, value_name = "COUNT")]
    pub keep_logs: Option<usize>,
    /// Directory to which old audit records are moved (default: retain all in the cluster)
    #[arg(long, value_name = "DIR")]
    pub audit_archive: Option<PathBuf>,
    /// Number of audit records to retain in the cluster
    #[arg(
        long,
        value_name = "COUNT",
        default_value = "100000",
        requires = "audit_archive"
    )]
    pub keep_audit_records: u64,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Inspections")]
pub(crate) struct InspectionArgs {
    /// Time between inspections of a scenario's outputs
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = seconds)]
    pub inspect_every: u32,
    /// Never inspect outputs between runs
    #[arg(long, conflicts_with = "inspect_every")]
    pub no_inspections: bool,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Backups")]
pub(crate) struct ScheduledBackupArgs {
    /// Directory for scheduled backups of this server's replica
    #[arg(long, value_name = "DIR", requires = "backup_recipients")]
    pub backup_dir: Option<PathBuf>,
    /// Public age key to encrypt them to (repeatable)
    #[arg(long = "backup-recipient", value_name = "KEY", requires = "backup_dir")]
    pub backup_recipients: Vec<String>,
    /// Time between backups
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = seconds, requires = "backup_dir")]
    pub backup_every: u32,
    /// Number of backups to retain
    #[arg(
        long,
        value_name = "COUNT",
        default_value = "48",
        requires = "backup_dir"
    )]
    pub backup_keep: NonZeroUsize,
}

#[derive(Debug, thiserror::Error)]
#[error("write a URL without a path, such as `https://runi.example.com`")]
struct InvalidPublicUrl;

fn https_url(text: &str) -> Result<String, InvalidPublicUrl> {
    let url = text.trim_end_matches('/');
    match url.strip_prefix("https://") {
        Some(host) if !host.is_empty() && !host.contains(['/', '?', '#', '@', ' ']) => {
            Ok(url.to_owned())
        }
        _ => Err(InvalidPublicUrl),
    }
}
