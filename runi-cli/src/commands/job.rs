//! Runs erasures and replays in a cluster.
//!
//! [`start`] submits a job and waits for it. An agent then starts `runi job` in a slice, which does
//! the work of `runi privacy erase` or `runi replay` and returns its captured output. The
//! leader starts inspections by itself.

use super::replay;
use crate::artifact;
use crate::cli::{DataFormat, GlobalArgs};
use crate::cluster::{ClusterSession, idempotent};
use crate::commands::privacy::erase;
use crate::commands::runs::trigger::target;
use crate::error::{CommandError, Exit};
use crate::interrupt::interrupt_flag;
use crate::recovery::{RecoveryPolicy, recover};
use crate::render::cluster::print_state;
use crate::shell::{Shell, StatusTone};
use crate::status::inspect_outputs;
use crate::workspace;
use clap::Args;
use prost::Message;
use runi_api::v1::run::State;
use runi_api::v1::{GetRunRequest, JobOutput, JobStatus, StartJobRequest};
use runi_engine::run::RunOptions;
use runi_lang::workspace::ArtifactTree;
use runi_lang::workspace::{FileTree, Workspace};
use runi_model::ir::Pipeline;
use runi_model::name::slug;
use runi_model::slice_report::JobReport;
use runi_sbom::ArtifactReference;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// What `runi privacy erase` and `runi replay` have in common.
#[derive(Debug, Args)]
pub(crate) struct RemoteJobArgs {
    /// Run on the cluster, using the deployed version, secrets and data
    #[arg(long)]
    pub cluster: bool,
    /// Deployed workspace (default: the current workspace)
    #[arg(long, value_name = "NAME", requires = "cluster")]
    pub workspace: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct JobArgs {
    /// Run ID
    #[arg(long)]
    pub id: String,
    #[arg(long)]
    pub herd: String,
    #[arg(long)]
    pub artifact: ArtifactReference,
    #[arg(long)]
    pub policy: PathBuf,
    /// Memory limit in bytes
    #[arg(long)]
    pub memory: usize,
    /// Description of a location that this job cannot reach
    #[arg(long)]
    pub not_reached: Vec<String>,
    /// Downstream scenario in another herd whose state this job cannot see
    #[arg(long)]
    pub unnotified_downstream: Vec<String>,
    /// Scenario whose outputs to inspect
    #[arg(long)]
    pub inspect: Option<String>,
}

/// Whether a job modifies outputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobAccess {
    Read,
    Write,
}

/// The context of an erasure or a replay, either local or in a slice.
pub(super) struct JobContext<'a> {
    pub global: &'a GlobalArgs,
    pub shell: &'a Shell,
    pub format: DataFormat,
    /// `None` outside of a cluster.
    pub job: Option<&'a JobArgs>,
}

impl JobContext<'_> {
    /// As [`workspace::select_pipelines`].
    pub(super) fn select(
        &self,
        selectors: &[String],
    ) -> Result<(Workspace, Vec<Pipeline>), CommandError> {
        workspace::select_pipelines(self.global, selectors, self.format, self.shell)
    }

    /// The run options for a job. For write access, first recovers interrupted commits.
    pub(crate) fn run_options(
        &self,
        workspace: &Workspace,
        pipelines: &[Pipeline],
        access: JobAccess,
    ) -> Result<RunOptions, CommandError> {
        let root = workspace::root(self.global)?;
        let mut options = workspace::run_options(self.global, workspace, &root, pipelines);
        if let Some(job) = self.job {
            options.memory_limit = job.memory;
        }
        options.interrupt = interrupt_flag();

        if access == JobAccess::Write {
            recover(
                &root,
                &options.connectors,
                RecoveryPolicy::StopOnUnfinished,
                self.shell,
            )?;
        }
        Ok(options)
    }
}

/// Submits a job to the cluster, waits for it, and returns its output.
pub(super) fn start(
    request: StartJobRequest,
    args: &RemoteJobArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<JobOutput, CommandError> {
    let (workspace, environment) = target(args.workspace.as_ref(), global)?;
    let cluster = ClusterSession::connect()?;
    let request = idempotent(StartJobRequest {
        workspace,
        environment,
        quiet: global.quiet,
        ..request
    });

    let id = cluster
        .call(async |client| client.start_job(request()).await)?
        .id;
    shell.status(
        StatusTone::Note,
        "Started",
        &format!(
            "the run {id}; it continues if you exit, `runi runs logs` shows its report, and \
             `runi runs cancel` stops it"
        ),
    );

    let mut last_reason = String::new();
    loop {
        std::thread::sleep(Duration::from_millis(100));
        let JobStatus { run, output } =
            cluster.call(async |client| client.get_job(GetRunRequest { id: id.clone() }).await)?;
        let run = run.unwrap_or_default();
        if run.state() == State::Waiting && run.reason != last_reason {
            print_state(&run, shell);
            last_reason.clone_from(&run.reason);
        }
        if matches!(run.state(), State::Waiting | State::Running) {
            continue;
        }

        if run.attempt > 1 && !run.job().is_preview() {
            shell.warn(
                "an earlier attempt was lost; its changes remain, but are not included in \
                 the report",
            );
        }
        return output.ok_or_else(|| {
            let message = format!("the run {id} has ended without a report: {}", run.reason);
            match run.state() {
                State::Cancelled => CommandError::problems(message),
                _ => CommandError::environment(message)
                    .hint("fix the cause and retry; the command is idempotent"),
            }
        });
    }
}

/// Prints the output of a job as if the command had run here.
pub(super) fn print(output: &JobOutput, shell: &Shell) -> Exit {
    shell.print(&output.stdout);
    if !output.stderr.is_empty() {
        shell.error_text(&output.stderr);
    }
    Exit::from_code(output.exit_code)
}

/// The `--workspace` and `--env` flags that select this deployment, for use in hints.
pub(super) fn deployment_flags(workspace: &Workspace) -> String {
    format!(
        "--workspace {} --env {}",
        slug(&workspace.manifest().name),
        workspace.environment().name
    )
}

/// Makes commands read the workspace from the job's verified artifact.
fn with_artifact(
    args: &JobArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<GlobalArgs, CommandError> {
    let artifact = artifact::open_verified(&args.artifact, Some(&args.policy), global, shell)?;
    let files: Arc<dyn FileTree> =
        Arc::new(ArtifactTree::new(artifact.files()?, global.directory()));
    Ok(GlobalArgs {
        files: Some(files),
        ..global.clone()
    })
}

/// Prints the state of a scenario's outputs for the agent.
fn inspect(
    scenario: &str,
    args: &JobArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let context = JobContext {
        global,
        shell,
        format: DataFormat::Human,
        job: Some(args),
    };
    let (workspace, pipelines) = context.select(&[scenario.to_owned()])?;
    let options = context.run_options(&workspace, &pipelines, JobAccess::Read)?;
    let pipeline = pipelines.iter().find(|pipeline| pipeline.slug == scenario);
    let pipeline = pipeline
        .ok_or_else(|| CommandError::usage(format!("the artifact has no scenario `{scenario}`")))?;

    let (inspection, loaded) = inspect_outputs(pipeline, &options)?;
    let report = serde_json::json!({ "inspection": inspection, "loaded_intervals": loaded });
    shell.print_file(&report.to_string());
    Ok(Exit::Ok)
}

/// Runs a job in a slice. Remaining rows are part of its result, and do not count as a failure.
pub(super) fn exec(
    args: &JobArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    if let Some(scenario) = args.inspect.as_ref().filter(|_| global.slice.is_some()) {
        return inspect(scenario, args, &with_artifact(args, global, shell)?, shell);
    }

    let request = global
        .slice
        .as_ref()
        .and_then(|slice| slice.job.as_ref())
        .and_then(|bytes| StartJobRequest::decode(bytes.as_slice()).ok());
    let request = request.ok_or_else(|| CommandError::usage("only an agent can start a job"))?;

    let global = with_artifact(args, global, shell)?;
    let recorder = Shell::recording(request.quiet);
    let context = JobContext {
        global: &global,
        shell: &recorder,
        format: if request.json {
            DataFormat::Json
        } else {
            DataFormat::Human
        },
        job: Some(args),
    };

    let mut report = JobReport::default();
    let result = match (&request.erasure, &request.replay) {
        (Some(erasure), _) => erase::run_job(erasure, &context, &mut report),
        (None, replay) => {
            replay::run_job(&replay.clone().unwrap_or_default(), &context, &mut report)
        }
    };
    let has_failed = result.is_err()
        || report.outcome.is_empty()
        || report.runs.iter().any(|run| run.error.is_some());

    let exit = result.unwrap_or_else(|error| {
        if error.is_reported {
            return error.exit;
        }
        recorder.error(&error);
        // Omit the message, which can quote sensitive parts of the request.
        let code = error
            .code
            .map_or_else(|| "an error".to_owned(), |code| format!("the error {code}"));
        report.outcome = format!(
            "it has stopped with {code}; only the command that has started it shows the message"
        );
        error.exit
    });

    (report.stdout, report.stderr) = recorder.recorded();
    shell.print_file(&serde_json::to_string(&JobReport {
        exit_code: exit as u8,
        ..report
    })?);
    Ok(if has_failed { exit } else { Exit::Ok })
}
