//! `runi cluster`: administers a cluster's nodes, access control, deployments and reports.

pub(super) mod agent;
mod approve;
mod audit;
mod auth;
mod catalog;
mod config;
mod cost;
mod evidence;
mod gitops;
mod nodes;
mod rollback;
mod secret;

use crate::cli::{FormatArgs, Global};
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// List the machines
    #[command(after_help = "Examples:\n  runi cluster status\n  runi cluster status --format json")]
    Status(FormatArgs),
    /// Print a token with which a member or several agents can join for a day
    JoinToken(nodes::JoinTokenArgs),
    /// Prepare this machine so that `runi up` or `runi cluster agent` needs no token
    Join(nodes::JoinArgs),
    /// Let the runs of this machine end, and take it out of the cluster
    Leave(nodes::LeaveArgs),
    /// Start no more runs on a machine
    Drain(nodes::DrainArgs),
    /// Remove a machine
    Remove(nodes::RemoveArgs),
    /// Copy the whole state to a file
    Backup(nodes::BackupArgs),
    /// Prepare a directory so that `runi up` founds a new cluster with a backup
    Restore(nodes::RestoreArgs),
    /// Run scenarios of a cluster on this machine
    Agent(agent::AgentArgs),
    /// Accounts of the cluster, and what they may do
    #[command(subcommand)]
    Auth(auth::AuthCommand),
    /// Show who has changed what in the cluster
    Audit(audit::AuditArgs),
    /// Export access, approvals, changes and test results for an auditor
    Evidence(evidence::EvidenceArgs),
    /// List and approve the changes that wait for approvals
    Approve(approve::ApproveArgs),
    /// Make the cluster run an earlier version of the workspace again
    Rollback(rollback::RollbackArgs),
    /// Let the cluster follow a branch
    #[command(subcommand)]
    Gitops(gitops::GitopsCommand),
    /// Override variables and limits in the cluster until a date
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Store, list and remove secrets of the cluster
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Show what the runs of the cluster have used, and what this costs
    Cost(cost::CostArgs),
    /// List, describe and annotate the datasets of the cluster
    Catalog(catalog::CatalogArgs),
}

impl ClusterCommand {
    pub(super) fn exec(&self, global: &Global, shell: &Shell) -> Result<Exit, CommandError> {
        match self {
            Self::Status(args) => nodes::status(args, shell),
            Self::JoinToken(args) => nodes::join_token(args, shell),
            Self::Join(args) => nodes::join(args, global, shell),
            Self::Leave(args) => nodes::leave(args, global, shell),
            Self::Drain(args) => nodes::drain(args, shell),
            Self::Remove(args) => nodes::remove(args, shell),
            Self::Backup(args) => nodes::backup(args, global, shell),
            Self::Restore(args) => nodes::restore(args, global, shell),
            Self::Agent(args) => agent::exec(args, global, shell),
            Self::Auth(command) => command.exec(global, shell),
            Self::Audit(args) => audit::exec(args, shell),
            Self::Evidence(args) => evidence::exec(args, shell),
            Self::Approve(args) => approve::exec(args, shell),
            Self::Rollback(args) => rollback::exec(args, global, shell),
            Self::Gitops(command) => command.exec(global, shell),
            Self::Config(command) => command.exec(global, shell),
            Self::Secret(command) => command.exec(shell),
            Self::Cost(args) => cost::exec(args, global, shell),
            Self::Catalog(args) => catalog::exec(args, global, shell),
        }
    }
}
