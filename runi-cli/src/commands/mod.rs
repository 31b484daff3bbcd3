//! One file per command, with its arguments and the function that runs it. Libraries do the work; a command calls them and prints the results.

mod add;
mod agent;
mod apply;
mod approve;
mod audit;
mod auth;
mod build;
mod cancel;
mod catalog;
mod changelog;
mod check;
mod ci;
mod cluster;
mod compile;
mod completions;
mod config;
mod contract;
mod cost;
mod dashboard;
mod decrypt;
mod diff;
mod docs;
mod erase;
mod evidence;
mod explain;
mod fix;
mod fmt;
mod follow;
mod gitops;
mod growth;
mod import;
mod init;
mod inspect;
mod job;
mod keys;
mod lineage;
mod login;
mod logs;
mod lsp;
mod pack;
mod pause;
mod plan;
mod plugin;
mod privacy;
mod promote;
mod ps;
mod publish;
mod pull;
mod repl;
mod replay;
mod rollback;
mod run;
mod runs;
mod sbom;
mod search;
mod secret;
mod secure;
mod service;
mod show;
mod sign;
mod synth;
mod table;
mod test;
mod token;
mod trigger;
mod up;
mod update;
mod verify;
mod watch;
mod why;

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
    ("privacy", "Personal data"),
    ("build", "Artifacts"),
    ("login", "Deploy to a cluster"),
    ("ps", "Operate a cluster"),
    ("up", "Administer a cluster"),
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
    /// Print an output with its encrypted fields in plain text
    Decrypt(decrypt::DecryptArgs),
    /// Remove the rows of a person from all outputs
    Erase(erase::EraseArgs),
    /// Compile the workspace to an artifact that runs elsewhere
    Build(build::BuildArgs),
    /// Test the artifact of the workspace, and sign it
    Sign(sign::SignArgs),
    /// Copy the signed artifact to a registry
    Publish(publish::PublishArgs),
    /// Copy an artifact from a registry
    Pull(pull::PullArgs),
    /// Write an artifact to one file
    Pack(pack::PackArgs),
    /// Check an artifact and its signatures
    Verify(verify::VerifyArgs),
    /// Show what is in an artifact, or compare two
    Inspect(inspect::InspectArgs),
    /// Find artifacts and contracts in a registry
    Search(search::SearchArgs),
    /// Print the bill of materials of an artifact
    #[command(subcommand)]
    Sbom(sbom::SbomCommand),
    /// Look for vulnerabilities, secrets and licences in an artifact
    Secure(secure::SecureArgs),
    /// Create, list, replace and revoke keys for signing
    #[command(subcommand)]
    Keys(keys::KeysCommand),
    /// Log in at a cluster with an identity provider
    Login(login::LoginArgs),
    /// Show what `runi apply` would change in the cluster
    Plan(plan::PlanArgs),
    /// Make the cluster run what the workspace declares
    Apply(apply::ApplyArgs),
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
    /// List the scenarios of the cluster, or their schedules
    Ps(ps::PsArgs),
    /// Print what a run of the cluster has printed
    Logs(logs::LogsArgs),
    /// Explain what has happened to a run of the cluster
    Why(why::WhyArgs),
    /// Run scenarios of the cluster again
    Trigger(trigger::TriggerArgs),
    /// Stop a run of the cluster
    Cancel(cancel::CancelArgs),
    /// Let schedules start no more runs, and stop streams
    #[command(
        after_help = "The runs of a schedule go on if they have started, and `runi trigger` still works for them.\n\nExamples:\n  runi pause clean-orders\n  runi pause --env prod"
    )]
    Pause(pause::PauseArgs),
    /// Let paused schedules and streams go on
    #[command(
        after_help = "They catch up with what they have missed, as far as `catch_up` allows.\n\nExamples:\n  runi resume clean-orders"
    )]
    Resume(pause::PauseArgs),
    /// Show datasets, runs and lineage in a browser
    Dashboard(dashboard::DashboardArgs),
    /// List, describe and annotate the datasets of the cluster
    Catalog(catalog::CatalogArgs),
    /// Show what the runs of the cluster have used, and what this costs
    Cost(cost::CostArgs),
    /// Run a cluster on this machine
    Up(up::UpArgs),
    /// Run scenarios of a cluster on this machine
    Agent(agent::AgentArgs),
    /// List, add and remove the machines of the cluster
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Accounts of the cluster, and what they may do
    #[command(subcommand)]
    Auth(auth::AuthCommand),
    /// Show who has changed what in the cluster
    Audit(audit::AuditArgs),
    /// Export access, approvals, changes and test results for an auditor
    Evidence(evidence::EvidenceArgs),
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
            Self::Inspect(args) => inspect::exec(args, global, shell),
            Self::Sign(args) => sign::exec(args, global, shell),
            Self::Verify(args) => verify::exec(args, global, shell),
            Self::Publish(args) => publish::exec(args, global, shell),
            Self::Pack(args) => pack::exec(args, global, shell),
            Self::Pull(args) => pull::exec(args, global, shell),
            Self::Keys(command) => command.exec(global, shell),
            Self::Sbom(command) => command.exec(global, shell),
            Self::Search(args) => search::exec(args, global, shell),
            Self::Secure(args) => secure::exec(args, global, shell),
            Self::Up(args) => up::exec(args, global, shell),
            Self::Agent(args) => agent::exec(args, global, shell),
            Self::Login(args) => login::exec(args, global, shell),
            Self::Auth(command) => command.exec(global, shell),
            Self::Audit(args) => audit::exec(args, shell),
            Self::Cluster(command) => command.exec(global, shell),
            Self::Plan(args) => plan::exec(args, global, shell),
            Self::Apply(args) => apply::exec(args, global, shell),
            Self::Rollback(args) => rollback::exec(args, global, shell),
            Self::Gitops(command) => command.exec(global, shell),
            Self::Approve(args) => approve::exec(args, shell),
            Self::Config(command) => command.exec(global, shell),
            Self::Evidence(args) => evidence::exec(args, shell),
            Self::Ps(args) => ps::exec(args, global, shell),
            Self::Dashboard(args) => dashboard::exec(args, global, shell),
            Self::Docs(args) => docs::exec(args, global, shell),
            Self::Catalog(args) => catalog::exec(args, global, shell),
            Self::Cost(args) => cost::exec(args, global, shell),
            Self::Trigger(args) => trigger::exec(args, global, shell),
            Self::Pause(args) => pause::exec(args, false, global, shell),
            Self::Resume(args) => pause::exec(args, true, global, shell),
            Self::Cancel(args) => cancel::exec(args, global, shell),
            Self::Logs(args) => logs::exec(args, global, shell),
            Self::Why(args) => why::exec(args, global, shell),
            Self::Secret(command) => command.exec(shell),
            Self::Runs(args) => runs::exec(args, global, shell),
            Self::Table(command) => command.exec(global, shell),
            Self::Lineage(args) => lineage::exec(args, global, shell),
            Self::Privacy(args) => privacy::exec(args, global, shell),
            Self::Decrypt(args) => decrypt::exec(args, global, shell),
            Self::Replay(args) => replay::exec(args, global, shell),
            Self::Erase(args) => erase::exec(args, global, shell),
            Self::Job(args) => job::exec(args, global, shell),
            Self::Lsp(args) => lsp::exec(args, global),
            Self::Completions(args) => completions::exec(args, shell),
        }
    }
}
