//! One file per command, with its arguments and the function that runs it. Libraries do the work; a command calls them and prints the results.

mod add;
mod apply;
mod artifact;
mod build;
mod changelog;
mod check;
mod ci;
mod cluster;
mod compile;
mod completions;
mod contract;
mod dashboard;
mod diff;
mod docs;
mod explain;
mod fix;
mod fmt;
mod import;
mod init;
mod job;
mod lineage;
mod login;
mod lsp;
mod plan;
mod plugin;
mod privacy;
mod promote;
mod publish;
mod repl;
mod replay;
mod run;
mod runs;
mod show;
mod synth;
mod table;
mod test;
mod up;
mod update;
mod watch;

use crate::cli::Global;
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use clap::Subcommand;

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
    /// Create a workspace from the project of another tool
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
    /// Run goldens and examples
    Test(test::TestArgs),
    /// Check, test and run what each edit touches
    Watch(watch::WatchArgs),
    /// Explore tables with SQL, operations and paths, and export the result as a scenario
    Repl(repl::ReplArgs),
    /// Print the rows of a source, a step or an output
    Show(show::ShowArgs),
    /// Generate rows that keep a contract
    Synth(synth::SynthArgs),
    /// Show how a scenario will run
    Compile(compile::CompileArgs),
    /// Generate, check, export and version contracts
    #[command(subcommand)]
    Contract(contract::ContractCommand),
    /// Use the contracts and steps of another workspace
    Add(add::AddArgs),
    /// Fetch packages again
    Update(update::UpdateArgs),
    /// Add your own functions, steps, formats and connectors
    #[command(subcommand)]
    Plugin(plugin::PluginCommand),
    /// Serve an editor as its language server
    Lsp(lsp::LspArgs),
    /// Run scenarios
    Run(run::RunArgs),
    /// List past runs
    Runs(runs::RunsArgs),
    /// Publish the outputs of one environment in another one
    Promote(promote::PromoteArgs),
    /// List the versions of a Delta table, and compact, clean up or restore it
    #[command(subcommand)]
    Table(table::TableCommand),
    /// Let corrected records from the quarantine go through their scenario again
    Replay(replay::ReplayArgs),
    /// Show the changes between two versions, what they break, and who is affected
    Diff(diff::DiffArgs),
    /// Check, test and diff a pull request
    Ci(ci::CiArgs),
    /// Generate a changelog
    Changelog(changelog::ChangelogArgs),
    /// Show where columns come from
    Lineage(lineage::LineageArgs),
    /// Show where sensitive fields go, and the record of processing activities
    Privacy(privacy::PrivacyArgs),
    /// Compile the workspace to an artifact that runs elsewhere
    Build(build::BuildArgs),
    /// Copy the signed artifact to a registry
    Publish(publish::PublishArgs),
    /// Sign, verify, inspect and transfer artifacts
    #[command(subcommand)]
    Artifact(artifact::ArtifactCommand),
    /// Log in at a cluster with an identity provider
    Login(login::LoginArgs),
    /// Show what `runi apply` would change in the cluster
    Plan(plan::PlanArgs),
    /// Make the cluster run what the workspace declares
    Apply(apply::ApplyArgs),
    /// Show datasets, runs and lineage in a browser
    Dashboard(dashboard::DashboardArgs),
    /// Run a cluster on this machine
    Up(up::UpArgs),
    /// List, add and remove the machines of the cluster
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Do an erasure or a replay in a slice
    #[command(hide = true)]
    Job(job::JobArgs),
}

impl Command {
    pub(crate) fn exec(&self, global: &Global, shell: &Shell) -> Result<Exit, CommandError> {
        match self {
            Self::Init(args) => init::exec(args, global, shell),
            Self::Import(import::ImportCommand::Dbt(args)) => import::exec(args, global, shell),
            Self::Check(args) => check::exec(args, global, shell),
            Self::Fmt(args) => fmt::exec(args, global, shell),
            Self::Fix(args) => fix::exec(args, global, shell),
            Self::Explain(args) => explain::exec(args, shell),
            Self::Run(args) => run::exec(args, global, shell),
            Self::Promote(args) => promote::exec(args, global, shell),
            Self::Show(args) => show::exec(args, global, shell),
            Self::Repl(args) => repl::exec(args, global, shell),
            Self::Test(args) => test::exec(args, global, shell),
            Self::Watch(args) => watch::exec(args, global, shell),
            Self::Synth(args) => synth::exec(args, global, shell),
            Self::Compile(args) => compile::exec(args, global, shell),
            Self::Diff(args) => diff::exec(args, global, shell),
            Self::Ci(args) => ci::exec(args, global, shell),
            Self::Changelog(args) => changelog::exec(args, global, shell),
            Self::Contract(command) => command.exec(global, shell),
            Self::Plugin(command) => command.exec(global, shell),
            Self::Add(args) => add::exec(args, global, shell),
            Self::Update(args) => update::exec(args, global, shell),
            Self::Build(args) => build::exec(args, global, shell),
            Self::Publish(args) => publish::exec(args, global, shell),
            Self::Artifact(command) => command.exec(global, shell),
            Self::Up(args) => up::exec(args, global, shell),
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
