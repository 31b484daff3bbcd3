//! Runs the embedded workspace on Runi's engine.

mod workspace;

use clap::Parser;
use runi_embed::{
    Error, Exit, Interval, Project, RecoveredCommits, Resolution, RunCommand, RunOutcome,
    RunRequest, RunnerEvent, describe_notice,
};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Run the scenarios that are not fresh, and print a line of JSON for each run
#[derive(Parser)]
struct Args {
    /// Scenarios to run, with the selectors of `runi run` (default: all)
    scenarios: Vec<String>,
    /// Directory in which relative source and sink paths start
    #[arg(short = 'C', long, default_value = ".")]
    directory: PathBuf,
    /// Environment to use, as defined in Runi.toml
    #[arg(long, env = "RUNI_ENV", default_value = "dev")]
    env: String,
    /// Override a variable from Runi.toml (repeatable)
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = name_and_value)]
    variables: Vec<(String, String)>,
    /// First interval to backfill, such as 2026-01-05
    #[arg(long)]
    start: Option<Interval>,
    /// Last interval to backfill, inclusive
    #[arg(long, requires = "start")]
    end: Option<Interval>,
    /// Run even if fresh
    #[arg(long)]
    force: bool,
    /// Continue after a failure, skipping only downstream scenarios
    #[arg(long)]
    keep_going: bool,
    /// Delete the stored rows and checkpoints, and load everything again
    #[arg(long, requires = "yes", conflicts_with_all = ["force", "adopt"])]
    full_refresh: bool,
    /// Confirm --full-refresh
    #[arg(long, requires = "full_refresh")]
    yes: bool,
    /// Keep the stored rows, and accept them as matching the scenario
    #[arg(long)]
    adopt: bool,
    /// Continue despite lost records; with --start, load an interval without input as empty
    #[arg(long)]
    accept_gaps: bool,
    /// Run streams until interrupted
    #[arg(long, conflicts_with_all = ["start", "force", "keep_going"])]
    #[arg(conflicts_with_all = ["full_refresh", "adopt", "accept_gaps"])]
    follow: bool,
}

fn main() -> ExitCode {
    runi_embed::limits::raise_open_file_limit();

    let args = Args::parse();
    let command = run_command(&args);
    match run(args, &command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", command.rewrite(&error.to_string()));
            ExitCode::from(error.exit_code())
        }
    }
}

/// The command that messages suggest instead of `runi run`.
fn run_command(args: &Args) -> RunCommand {
    let mut words = vec![std::env::args().next().unwrap_or_default()];
    words.extend(["-C".to_owned(), args.directory.display().to_string()]);
    words.extend(["--env".to_owned(), args.env.clone()]);
    for (name, value) in &args.variables {
        words.extend(["--var".to_owned(), format!("{name}={value}")]);
    }
    RunCommand { words }
}

fn run(args: Args, command: &RunCommand) -> Result<(), Error> {
    let mut project = Project::from_files(workspace::FILES, args.directory)?.environment(args.env);
    for (name, value) in args.variables {
        project = project.variable(name, value);
    }
    let job = project
        .compile(&args.scenarios)?
        .on_recovery(report_recovery);

    // The first signal stops the run cleanly. After a second one, the next run recovers.
    let interrupt = job.interrupt_flag();
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        let code = Exit::Interrupted as i32;
        let _ = flag::register_conditional_shutdown(signal, code, Arc::clone(&interrupt));
        let _ = flag::register(signal, Arc::clone(&interrupt));
    }

    if args.follow {
        return job.follow(|outcome, _| report(&outcome, command));
    }

    let request = RunRequest {
        start: args.start,
        end: args.end,
        force: args.force,
        keep_going: args.keep_going,
        resolution: match (args.full_refresh, args.adopt) {
            (true, _) => Resolution::FullRefresh,
            (false, true) => Resolution::Adopt,
            (false, false) => Resolution::Strict,
        },
        accept_gaps: args.accept_gaps,
    };
    job.run(&request, |event| match event {
        RunnerEvent::Finished { outcome, .. } => report(outcome, command),
        RunnerEvent::Notice { pipeline, notice } => {
            for message in describe_notice(pipeline, notice) {
                eprintln!("{}", command.rewrite(&message.to_string()));
            }
        }
        _ => {}
    })?;
    Ok(())
}

fn report(outcome: &RunOutcome, command: &RunCommand) {
    let slug = &outcome.record.slug;
    if let Ok(json) = serde_json::to_string(&outcome.record) {
        // A closed pipe must not stop the run.
        let _ = writeln!(std::io::stdout(), "{json}");
    }

    for notice in &outcome.record.notices {
        eprintln!("note: {slug}: {}", command.rewrite(notice));
    }
    for error in outcome.error.iter().chain(&outcome.log_error) {
        let message = command.rewrite(&error.to_string());
        eprintln!("error[{}]: {slug}: {message}", error.code());
    }
    for check in outcome.record.failed_checks() {
        eprintln!("error: {slug}: {} ({})", check.title, check.observed);
    }
}

fn report_recovery(recovered: &RecoveredCommits) {
    for commit in &recovered.unfinished {
        eprintln!("warning: a commit is unfinished: {}", commit.message);
    }
    for (slug, output) in &recovered.conflicts {
        if let Some(message) = output.reason.message() {
            eprintln!("error: {slug}: `{}` {message}", output.path);
        }
    }
}

fn name_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}
