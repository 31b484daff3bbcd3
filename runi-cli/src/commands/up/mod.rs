//! The arguments of `runi up`.

pub(crate) mod autoscale;

use crate::commands::cluster::agent::NodeArgs;
use autoscale::AutoscaleArgs;
use clap::Args;
use std::net::SocketAddr;
use std::num::NonZeroU32;

#[derive(Debug, Args)]
#[command(after_help = "\
Without `--join`, bootstraps a single-node cluster and saves credentials for `runi apply` and \
other client commands. Without `--data`, scenarios can access the current workspace.

Examples:
  runi up
  runi up --data finance=/srv/finance --data shop=/srv/shop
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
    pub autoscale: AutoscaleArgs,
}
