//! `runi cluster`: administers a cluster's nodes, access control, deployments and reports.

pub(crate) mod agent;
mod approve;
mod audit;
pub(crate) mod auth;
mod catalog;
mod check_plans;
mod config;
mod cost;
mod evidence;
mod gitops;
pub(crate) mod nodes;
mod policy;
mod rollback;
mod secret;
mod storage;

use crate::cli::{FormatArgs, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::node;
use crate::shell::Shell;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// List the nodes and their health
    #[command(after_help = "Examples:\n  runi cluster status\n  runi cluster status --format json")]
    Status(FormatArgs),
    /// Create a join token for one server or several agents, valid for a day
    JoinToken(nodes::JoinTokenArgs),
    /// Join this node to a cluster without starting it
    Join(nodes::JoinArgs),
    /// Drain this node and remove it from the cluster
    Leave(nodes::LeaveArgs),
    /// Stop scheduling runs on a node
    Drain(nodes::DrainArgs),
    /// Remove a node
    Remove(nodes::NodeRemoveArgs),
    /// List the data directories of herds, or declare one lost
    #[command(subcommand)]
    Storage(storage::StorageCommand),
    /// Replace the cluster's CA, root key and token keys
    RotateKeys(nodes::RotateKeysArgs),
    /// Back up the cluster state to an encrypted file
    Backup(nodes::BackupArgs),
    /// Restore a backup or a surviving server, from which `runi up` bootstraps a new cluster
    Restore(nodes::RestoreArgs),
    /// Start an agent, which executes runs on this node
    Agent(agent::AgentArgs),
    /// Manage accounts, tokens and identity providers
    #[command(subcommand)]
    Auth(auth::AuthCommand),
    /// Show and verify the audit log
    Audit(audit::AuditArgs),
    /// Export access, approvals, changes and test results for an auditor
    Evidence(evidence::EvidenceArgs),
    /// List or approve pending changes
    Approve(approve::ApproveArgs),
    /// Set which artifacts an environment accepts
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Roll back to an earlier version of the workspace
    Rollback(rollback::RollbackArgs),
    /// Deploy continuously from a Git branch
    #[command(subcommand)]
    Gitops(gitops::GitopsCommand),
    /// Temporarily override variables and resource limits
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Manage secrets
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Report resource usage and cost
    Cost(cost::CostArgs),
    /// List, describe and annotate datasets
    Catalog(catalog::CatalogArgs),
    #[command(hide = true)]
    CheckPlans(check_plans::CheckPlansArgs),
}

impl ClusterCommand {
    pub(super) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        match self {
            Self::Status(args) => nodes::status(args, shell),
            Self::JoinToken(args) => nodes::join_token(args, shell),
            Self::Join(args) => node::join(args, global, shell),
            Self::Leave(args) => node::leave(args, global, shell),
            Self::Drain(args) => nodes::drain(args, shell),
            Self::Remove(args) => nodes::remove(args, shell),
            Self::Storage(command) => command.exec(shell),
            Self::RotateKeys(args) => nodes::rotate_keys(args, shell),
            Self::Backup(args) => nodes::backup(args, global, shell),
            Self::Restore(args) => node::restore(args, global, shell),
            Self::Agent(args) => node::run_agent(args, global, shell),
            Self::Auth(command) => command.exec(global, shell),
            Self::Audit(args) => audit::exec(args, shell),
            Self::Evidence(args) => evidence::exec(args, shell),
            Self::Approve(args) => approve::exec(args, shell),
            Self::Rollback(args) => rollback::exec(args, global, shell),
            Self::Gitops(command) => command.exec(global, shell),
            Self::Config(command) => command.exec(global, shell),
            Self::Policy(command) => command.exec(global, shell),
            Self::CheckPlans(args) => check_plans::exec(args, global),
            Self::Secret(command) => command.exec(global, shell),
            Self::Cost(args) => cost::exec(args, global, shell),
            Self::Catalog(args) => catalog::exec(args, global, shell),
        }
    }
}
