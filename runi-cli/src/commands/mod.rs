//! One file per command, with its arguments and the function that runs it. Libraries do the work; a
//! command calls them and prints the results.

mod add;
mod apply;
mod artifact;
mod build;
mod check;
mod ci;
pub(crate) mod cluster;
mod compile;
mod completions;
mod contract;
mod dashboard;
mod diff;
mod docs;
mod executor;
mod explain;
mod fix;
mod fmt;
mod import;
mod init;
mod job;
mod lineage;
mod login;
mod ls;
mod lsp;
mod plan;
mod plugin;
mod privacy;
mod promote;
mod publish;
mod repl;
mod replay;
pub(crate) mod run;
mod runs;
mod show;
mod synth;
mod table;
mod test;
pub(crate) mod up;
mod update;
mod watch;

use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use clap::{Args, Subcommand};

/// The headings of `runi --help`, by the first command below them.
pub(crate) const HEADINGS: &[(&str, &str)] = &[
    ("init", "Start"),
    ("check", "Write and test"),
    ("run", "Run"),
    ("diff", "Review"),
    ("build", "Artifacts"),
    ("login", "Clusters"),
];

/// The commands, in the order of `runi --help`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a workspace
    Init(init::InitArgs),
    /// Create a workspace from a dbt project
    #[command(subcommand)]
    Import(import::ImportCommand),
    /// Open or search the documentation
    Docs(docs::DocsArgs),
    /// Explain an error code or a compatibility rule
    Explain(explain::ExplainArgs),
    /// Print a completion script for your shell
    Completions(completions::CompletionsArgs),
    /// Check all contracts, features and herds without running anything
    Check(check::CheckArgs),
    /// Format contract and feature files
    Fmt(fmt::FmtArgs),
    /// Apply the fixes that `runi check` suggests
    Fix(fix::FixArgs),
    /// Run unit tests (examples) and snapshot tests (goldens)
    Test(test::TestArgs),
    /// Check, test and run affected scenarios on every edit
    Watch(watch::WatchArgs),
    /// Explore data interactively and export the result as a scenario
    Repl(repl::ReplArgs),
    /// Print the rows of a source, a step or an output
    Show(show::ShowArgs),
    /// Generate synthetic rows that satisfy a contract
    Synth(synth::SynthArgs),
    /// Show a scenario's execution plan, or compile it to SQL or Rust
    Compile(compile::CompileArgs),
    /// Generate, check, export and version contracts
    #[command(subcommand)]
    Contract(contract::ContractCommand),
    /// Add a package of contracts and steps
    Add(add::AddArgs),
    /// Update packages
    Update(update::UpdateArgs),
    /// Create plugins with custom functions, steps, formats and connectors
    #[command(subcommand)]
    Plugin(plugin::PluginCommand),
    /// Start the language server
    Lsp(lsp::LspArgs),
    /// Run the scenarios whose outputs are out of date
    Run(run::RunArgs),
    /// Join a distributed run as an executor
    Executor(executor::ExecutorArgs),
    /// List datasets and their status
    Ls(ls::LsArgs),
    /// List past runs, and monitor or control cluster runs
    Runs(runs::RunsArgs),
    /// Promote outputs from one environment to another
    Promote(promote::PromoteArgs),
    /// Maintain Delta tables, and mask stored rows
    #[command(subcommand)]
    Table(table::TableCommand),
    /// Reprocess quarantined records
    Replay(replay::ReplayArgs),
    /// Compare two versions and report breaking changes and their impact
    Diff(diff::DiffArgs),
    /// Check, test and diff a pull request
    Ci(ci::CiArgs),
    /// Show column-level lineage
    Lineage(lineage::LineageArgs),
    /// Report on, decrypt or erase personal data
    Privacy(privacy::PrivacyArgs),
    /// Build a deployable artifact from the workspace
    Build(build::BuildArgs),
    /// Publish the signed artifact to a registry
    Publish(publish::PublishArgs),
    /// Sign, verify, inspect and transfer artifacts
    #[command(subcommand)]
    Artifact(artifact::ArtifactCommand),
    /// Log in to a cluster through an identity provider
    Login(login::LoginArgs),
    /// Show what `runi apply` would change in the cluster
    Plan(plan::PlanArgs),
    /// Deploy the workspace to the cluster
    Apply(apply::ApplyArgs),
    /// Show datasets, runs and lineage in a browser
    Dashboard(dashboard::DashboardArgs),
    /// Start a cluster server on this node
    Up(Box<up::UpArgs>),
    /// Manage a cluster's nodes, access, secrets and deployments
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Run an erasure or a replay in a slice
    #[command(hide = true)]
    Job(job::JobArgs),
}

impl Command {
    /// The parsers of the commands whose startup time matters most.
    pub(crate) fn frequent() -> [clap::Command; 2] {
        [
            check::CheckArgs::augment_args(clap::Command::new("check")),
            run::RunArgs::augment_args(clap::Command::new("run")),
        ]
    }

    pub(crate) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        match self {
            Self::Init(args) => init::exec(args, global, shell),
            Self::Import(import::ImportCommand::Dbt(args)) => import::exec(args, global, shell),
            Self::Check(args) => check::exec(args, global, shell),
            Self::Fmt(args) => fmt::exec(args, global, shell),
            Self::Fix(args) => fix::exec(args, global, shell),
            Self::Explain(args) => explain::exec(args, shell),
            Self::Run(args) => run::exec(args, global, shell),
            Self::Executor(args) => executor::exec(args, global, shell),
            Self::Ls(args) => ls::exec(args, global, shell),
            Self::Promote(args) => promote::exec(args, global, shell),
            Self::Show(args) => show::exec(args, global, shell),
            Self::Repl(args) => repl::exec(args, global, shell),
            Self::Test(args) => test::exec(args, global, shell),
            Self::Watch(args) => watch::exec(args, global, shell),
            Self::Synth(args) => synth::exec(args, global, shell),
            Self::Compile(args) => compile::exec(args, global, shell),
            Self::Diff(args) => diff::exec(args, global, shell),
            Self::Ci(args) => ci::exec(args, global, shell),
            Self::Contract(command) => command.exec(global, shell),
            Self::Plugin(command) => command.exec(global, shell),
            Self::Add(args) => add::exec(args, global, shell),
            Self::Update(args) => update::exec(args, global, shell),
            Self::Build(args) => build::exec(args, global, shell),
            Self::Publish(args) => publish::exec(args, global, shell),
            Self::Artifact(command) => command.exec(global, shell),
            Self::Up(args) => crate::node::run_server(args, global, shell),
            Self::Login(args) => login::exec(args, global, shell),
            Self::Cluster(command) => command.exec(global, shell),
            Self::Plan(args) => plan::exec(args, global, shell),
            Self::Apply(args) => apply::exec(args, global, shell),
            Self::Dashboard(args) => dashboard::exec(args, global, shell),
            Self::Docs(args) => docs::exec(args, global, shell),
            Self::Runs(args) => runs::exec(args, global, shell),
            Self::Table(command) => command.exec(global, shell),
            Self::Lineage(args) => lineage::exec(args, global, shell),
            Self::Privacy(args) => privacy::exec(args, global, shell),
            Self::Replay(args) => replay::exec(args, global, shell),
            Self::Job(args) => job::exec(args, global, shell),
            Self::Lsp(args) => lsp::exec(args, global),
            Self::Completions(args) => completions::exec(args, shell),
        }
    }
}
