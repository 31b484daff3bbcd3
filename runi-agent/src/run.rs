//! Executes one attempt in a slice, streams its log, and reports the result.

use crate::agent::{Agent, is_transient};
use crate::error::LaunchError;
use crate::executors::staging_prefix;
use crate::inventory::{TrackedDataset, keep_recording};
use crate::job::{self, JOB_REQUEST};
use crate::log::send_log;
use crate::mount_plan::{MountPlan, MountPlanner};
use crate::outcome::{AttemptOutcome, MAX_RECORD};
use crate::peers::{EXECUTOR_TOKEN, PeerSockets};
use crate::relay::EgressRelay;
use crate::slice::{Mount, SOCKET, Slice, StepSocket, address_of, host_and_port};
use crate::steps::StepSlices;
use crate::stream::StreamSupervisor;
use crate::{progress, usage};
use prost::Message;
use runi_api::v1::run::State;
use runi_api::v1::{
    Attempt, GetArtifactRequest, Job, Override, ReportEndRequest, Resources, Run, Start, Usage,
};
use runi_http::RetryPolicy;
use runi_model::data_directory::{available_to, working_directory};
use runi_model::interval::Interval;
use runi_model::ir::{Pipeline, StorageFormat};
use runi_sbom::{Artifact, ArtifactReference, CompiledArtifact};
use runi_telemetry::{EnvironmentOutputs, WorkSummary};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::watch;

/// The grace period between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(10);
const FETCH_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_millis(200));
const REPORT_RETRY: RetryPolicy =
    RetryPolicy::exponential(Duration::from_millis(200)).max_delay(Duration::from_secs(10));
/// The tolerated lag of this node's clock behind the leader's.
const MAX_SKEW: Duration = Duration::from_secs(300);

/// The base name of an attempt's files. It includes the attempt number, because an earlier attempt
/// may still be running.
pub(crate) fn name(run: &Run) -> String {
    format!("{}-{}", run.id, run.attempt)
}

pub(crate) fn attempt(run: &Run) -> Attempt {
    Attempt {
        run: run.id.clone(),
        number: run.attempt,
    }
}

pub(crate) async fn run(agent: &Agent, mut start: Start, cancelled: watch::Receiver<bool>) {
    let run = start.run.clone().unwrap_or_default();
    let archive = agent
        .options
        .directory
        .join("artifacts")
        .join(format!("{}.tar", name(&run)));
    let mut steps = StepSlices::default();
    let own = Some(EnvironmentOutputs {
        path: start.outputs.clone(),
        environment: run.environment.clone(),
    })
    .filter(|own| !own.path.is_empty());

    let fetched = fetch(agent, &run, &archive).await;
    let failed = |error: &LaunchError| AttemptOutcome {
        is_agent_fault: error.is_agent_fault(),
        ..AttemptOutcome::failed(error.to_string())
    };
    let mut end = match &fetched {
        Ok(pipelines) => {
            let attempt = async {
                let datasets = check_inventory(agent, &run, pipelines, &mut start)?;
                let execution = execute(
                    agent, start, &run, pipelines, &archive, &mut steps, cancelled,
                );
                let end = tokio::select! {
                    end = execution => end?,
                    never = keep_recording(&datasets) => match never {},
                };

                datasets.iter().for_each(TrackedDataset::record);
                if end.state == State::Succeeded && (is_reset(&run) || run.job().is_some()) {
                    datasets.iter().for_each(TrackedDataset::forget_if_missing);
                }
                Ok(end)
            };
            attempt.await.unwrap_or_else(|error| failed(&error))
        }
        Err(error) => failed(error),
    };
    if end.has_lost_step
        && let Some(failure) = steps.lost().await
    {
        (end.cause, end.reason) = failure;
    }

    let slices = end.usage.into_iter().chain(steps.stop().await).collect();
    let usage = Usage {
        duration_ms: end.duration.as_millis() as u64,
        cause: end.cause.as_str().to_owned(),
        slices,
        ..Usage::default()
    };

    let root = working_directory(&run.herd, &agent.options.data);
    let root = root.map(|directory| directory.path).unwrap_or_default();
    let pipeline = fetched
        .ok()
        .and_then(|mut pipelines| pipelines.pop())
        .filter(|_| !run.job().is_for_herd());
    let work = pipeline.map(|pipeline| {
        WorkSummary::of(
            &pipeline,
            &runi_telemetry::DatasetNamer { root, own },
            end.reported.as_ref(),
        )
        .to_json(MAX_RECORD)
    });

    let _ = tokio::fs::remove_file(&archive).await;
    let report = ReportEndRequest {
        attempt: Some(attempt(&run)),
        state: end.state.into(),
        reason: end.reason,
        record: end.record,
        examples: end.examples,
        stale_intervals: end.stale_intervals,
        loaded_intervals: end.loaded_intervals,
        output: end.output,
        findings: end.findings,
        is_agent_fault: end.is_agent_fault,
        usage: Some(usage),
        work: work.unwrap_or_default(),
    };

    let mut backoff = REPORT_RETRY.backoff();
    while let Err(error) = agent
        .call(async |client| client.report_end(report.clone()).await)
        .await
    {
        // The run was reassigned, or an earlier report succeeded and its response was lost.
        if !is_transient(&error) {
            tracing::debug!(%error, run = run.id, "the cluster no longer expects a result for this run");
            return;
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Whether a run may start its datasets afresh.
fn is_reset(run: &Run) -> bool {
    run.full_refresh || run.adopt
}

/// Rejects a run that would start a missing dataset afresh. An erasure continues, and reports it as
/// not reached. Returns the datasets whose markers must be updated after the run.
fn check_inventory(
    agent: &Agent,
    run: &Run,
    pipelines: &[Pipeline],
    start: &mut Start,
) -> Result<Vec<TrackedDataset>, LaunchError> {
    // An inspection reports a missing dataset, and must leave its marker for the next run.
    if run.job() == Job::Inspection {
        return Ok(Vec::new());
    }

    let directories = available_to(&run.herd, &agent.options.data).into_iter();
    let directories: Vec<PathBuf> = directories.map(|directory| directory.path).collect();

    let mut datasets = Vec::new();
    for pipeline in pipelines {
        if pipeline.herd_in(&run.workspace) != run.herd {
            continue;
        }

        for dataset in TrackedDataset::written_by(pipeline, &directories, &start.outputs) {
            if is_reset(run) || !dataset.is_missing() {
                datasets.push(dataset);
                continue;
            }

            let error = LaunchError::MissingDataset {
                location: dataset.location.to_string(),
                adopt: format!(
                    "runi runs trigger {} --adopt --env {}",
                    pipeline.slug, run.environment
                ),
            };
            if !run.job().is_for_herd() {
                return Err(error);
            }
            start.doubts.push(error.to_string());
        }
    }

    Ok(datasets)
}

/// Runs the slice to completion. A failed run is an `Ok` outcome.
async fn execute(
    agent: &Agent,
    start: Start,
    run: &Run,
    pipelines: &[Pipeline],
    archive: &Path,
    steps: &mut StepSlices,
    cancelled: watch::Receiver<bool>,
) -> Result<AttemptOutcome, LaunchError> {
    wait_for_interval_end(run, pipelines, cancelled.clone()).await;
    let begin = Instant::now();
    let mount_plan = plan_mounts(agent, run, pipelines, &start)?;

    // Other platforms cannot enforce limits, so all steps run in the main slice.
    if cfg!(target_os = "linux") {
        steps.start(agent, run).await?;
    }
    let limits = steps.rest(run);
    let groups = agent
        .limits
        .create(&name(run), &limits)
        .map_err(LaunchError::io("apply the run's resource limits"))?;

    let relay = relay(agent, run, &start.hosts, "net")?;
    let socket = relay.as_ref().map(|relay| relay.path.clone());
    let peers = (!run.executors.is_empty()).then(|| PeerSockets::open(agent, run, 0));
    let peers = peers.transpose()?;

    let out_of_reach = job::out_of_reach(&start, pipelines, &mount_plan, &agent.options.data);
    let domain = pipelines
        .first()
        .and_then(|pipeline| pipeline.domain.clone())
        .unwrap_or_default();
    let supervisor = if run.following.is_some() {
        Some(StreamSupervisor::new(&mount_plan.inputs, domain).await)
    } else {
        None
    };

    let has_network = start.network;
    let mut slice = slice(agent, start, run, archive, mount_plan, &limits, socket);
    slice.arguments.extend(out_of_reach);
    slice.groups.clone_from(&groups.paths);
    if pipelines.iter().any(needs_driver) {
        slice.drivers.clone_from(&agent.options.driver_directories);
    }
    mount_step_sockets(&mut slice, steps);
    if let Some(peers) = &peers {
        peers.attach(&mut slice);
    }

    let (mut child, stdin) = spawn(agent, slice, Stdio::piped()).await?;
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let output = read_report(agent, run, stdout, supervisor.as_ref(), cancelled.clone());

    let stopped = supervisor.as_ref().map_or_else(
        || cancelled.clone(),
        |supervisor| supervisor.stop.subscribe(),
    );
    // Measure before the log is flushed, so that waiting for the cluster is not billed.
    let measured = async {
        (
            wait(&mut child, stopped.clone()).await,
            begin.elapsed(),
            child.wait().await,
        )
    };
    let ((cpu, duration, status), output, last_error) =
        tokio::join!(measured, output, send_log(agent, run, stderr));

    // The slice exits when its stdin closes, so keep it open until here.
    drop(stdin);
    let status = status.map_err(LaunchError::io("wait for the run"))?;

    let was_cancelled = *stopped.borrow();
    let usage = Some(usage::measure("", &groups.paths, cpu));
    let end = AttemptOutcome {
        usage,
        duration,
        ..AttemptOutcome::from_exit(
            status,
            &output,
            &last_error,
            was_cancelled,
            &groups,
            limits.memory,
        )
    };
    let end = if has_network {
        end
    } else {
        end.without_network()
    };
    Ok(if run.job().is_some() {
        end.with_job_report(&output)
    } else {
        end
    })
}

/// Whether a scenario reads or writes through an ADBC driver.
fn needs_driver(pipeline: &Pipeline) -> bool {
    let sources = pipeline.sources().map(|(_, source)| &source.location);
    let sinks = pipeline.sinks.iter().map(|sink| &sink.location);

    sources.chain(sinks).any(|location| {
        matches!(location.format, StorageFormat::Database { system, .. } if system.needs_driver())
    })
}

/// Reads the final report of a slice, and forwards its progress until then.
async fn read_report(
    agent: &Agent,
    run: &Run,
    stdout: Option<tokio::process::ChildStdout>,
    supervisor: Option<&StreamSupervisor>,
    cancelled: watch::Receiver<bool>,
) -> String {
    match (stdout, supervisor) {
        (Some(stdout), Some(supervisor)) => {
            supervisor.supervise(agent, run, stdout, cancelled).await
        }
        (Some(stdout), None) => progress::read_report(agent, run, stdout).await,
        (None, _) => String::new(),
    }
}

pub(crate) fn plan_mounts(
    agent: &Agent,
    run: &Run,
    pipelines: &[Pipeline],
    start: &Start,
) -> Result<MountPlan, LaunchError> {
    let planner = MountPlanner::new(run, start, &agent.options.data)?;
    let mount_plan = match pipelines.first() {
        Some(_) if run.job().is_for_herd() => planner.for_herd(pipelines)?,
        Some(pipeline) => planner.for_run(pipeline)?,
        None => return Err(LaunchError::MissingScenario),
    };
    Ok(mount_plan)
}

/// Waits until the run's interval has ended by the local clock, which may lag the leader's. The run
/// would otherwise reject it.
async fn wait_for_interval_end(
    run: &Run,
    pipelines: &[Pipeline],
    mut cancelled: watch::Receiver<bool>,
) {
    let zone = pipelines.first().map(Pipeline::zone).unwrap_or_default();
    let end = run
        .interval
        .parse::<Interval>()
        .ok()
        .and_then(|interval| u64::try_from(interval.period(zone).end).ok());
    let left = end.and_then(|end| {
        (UNIX_EPOCH + Duration::from_secs(end))
            .duration_since(SystemTime::now())
            .ok()
    });
    if let Some(left) = left.filter(|left| *left <= MAX_SKEW) {
        let _ = tokio::time::timeout(left, cancelled.wait_for(|is_cancelled| *is_cancelled)).await;
    }
}

/// Starts a slice, which exits when its stdin is closed.
pub(crate) async fn spawn(
    agent: &Agent,
    slice: Slice,
    stdout: Stdio,
) -> Result<(Child, ChildStdin), LaunchError> {
    let input = slice
        .to_input()
        .map_err(LaunchError::io("serialize the slice configuration"))?;

    let mut command = Command::new(&agent.options.program);
    command
        .arg("slice")
        .env_clear()
        .env("XDG_STATE_HOME", STATE)
        .env(
            "ADBC_DRIVER_PATH",
            std::env::join_paths(&slice.drivers).unwrap_or_default(),
        )
        .envs(
            ["AWS_WEB_IDENTITY_TOKEN_FILE", "AZURE_FEDERATED_TOKEN_FILE"].map(|name| (name, TOKEN)),
        )
        .kill_on_drop(true);
    #[cfg(unix)]
    command.process_group(0);

    let spawned = command
        .stdin(Stdio::piped())
        .stdout(stdout)
        .stderr(Stdio::piped())
        .spawn();
    let mut child = spawned.map_err(LaunchError::io(format!(
        "start `{}`",
        agent.options.program.display()
    )))?;

    let mut stdin = child.stdin.take().ok_or(LaunchError::MissingStdin)?;
    // If the process has already exited, its exit code is more informative.
    let _ = stdin.write_all(&input).await;
    Ok((child, stdin))
}

/// Downloads a run's artifact and returns its scenario, or all scenarios for an erasure. The slice
/// verifies the signatures.
pub(crate) async fn fetch(
    agent: &Agent,
    run: &Run,
    archive: &Path,
) -> Result<Vec<Pipeline>, LaunchError> {
    let request = GetArtifactRequest {
        digest: run.artifact.clone(),
    };
    let mut backoff = FETCH_RETRY.backoff();
    let fetched = loop {
        match agent
            .call(async |client| client.get_artifact(request.clone()).await)
            .await
        {
            Ok(fetched) => break fetched,
            // An election may be in progress.
            Err(error) if is_transient(&error) => tokio::time::sleep(backoff.next_delay()).await,
            Err(error) => return Err(LaunchError::Fetch(error)),
        }
    };

    let (path, run, engine) = (archive.to_owned(), run.clone(), agent.options.engine);
    let find = move || -> Result<Vec<Pipeline>, LaunchError> {
        std::fs::write(&path, fetched.archive)
            .map_err(LaunchError::io(format!("write `{}`", path.display())))?;
        let artifact = Artifact::open(&ArtifactReference::newest(path))?;
        let variables: Vec<_> = run
            .overrides
            .iter()
            .filter_map(Override::variable)
            .collect();
        let mut pipelines = Vec::new();

        // An erasure also searches the declared locations while an override redirects them.
        if variables.is_empty() || run.job().is_for_herd() {
            let plan = artifact.plan(&run.environment)?;
            pipelines = plan.ok_or(LaunchError::IncompatibleArtifact)?;
        }

        // With overridden variables, the scenario may use different files.
        if !variables.is_empty() {
            let compiled = CompiledArtifact::of(&artifact, &run.environment, variables, &engine);
            pipelines.extend(
                compiled
                    .map_err(|error| LaunchError::Overrides(Box::new(error)))?
                    .pipelines,
            );
        }

        pipelines.retain(|pipeline| run.job().is_for_herd() || pipeline.slug == run.scenario);
        Ok(pipelines)
    };
    tokio::task::spawn_blocking(find).await?
}

/// Starts the proxy for a slice's allowlist, if it needs one.
pub(crate) fn relay(
    agent: &Agent,
    run: &Run,
    hosts: &[String],
    purpose: &str,
) -> Result<Option<EgressRelay>, LaunchError> {
    if hosts.is_empty() || !cfg!(unix) {
        return Ok(None);
    }

    let path = socket_path(agent, run, purpose);
    EgressRelay::to_hosts(&path, hosts.to_vec())
        .map(Some)
        .map_err(LaunchError::io(format!("create `{}`", path.display())))
}

/// The path of one of a run's sockets.
pub(crate) fn socket_path(agent: &Agent, run: &Run, purpose: &str) -> PathBuf {
    // Socket paths are length-limited, so use only the random tail of the id.
    let id = run.id.rsplit('-').next().unwrap_or_default();
    agent
        .options
        .directory
        .join(format!("{id}-{}.{purpose}", run.attempt))
}

/// The engine's memory budget in a slice, in bytes. The rest covers untracked memory, such as file
/// buffers.
pub(crate) fn engine_memory(limits: &Resources) -> u64 {
    (limits.memory / 2).max(16 << 20)
}

/// Mounts one of the agent's files read-only.
pub(crate) fn read_only_mount(path: &Path, target: &str) -> Mount {
    let base = path.parent().unwrap_or(path);
    let name = path.file_name().unwrap_or_default();
    Mount {
        target: target.into(),
        base: base.to_owned(),
        path: name.into(),
        writable: false,
    }
}

/// Paths inside the slice.
const ARCHIVE: &str = "/run/artifact.tar";
const POLICY: &str = "/run/policy.toml";
pub(crate) const STATE: &str = "/state";
/// The workload identity token for cloud providers.
const TOKEN: &str = "/run/token";

pub(crate) fn slice(
    agent: &Agent,
    start: Start,
    run: &Run,
    archive: &Path,
    mount_plan: MountPlan,
    limits: &Resources,
    socket: Option<PathBuf>,
) -> Slice {
    let mut mounts = mount_plan.mounts;
    mounts.push(read_only_mount(archive, ARCHIVE));
    let mut files = BTreeMap::from([
        (PathBuf::from(POLICY), start.policy.into_bytes()),
        (
            Path::new(STATE).join("runi").join("key"),
            start.key.to_vec(),
        ),
        (PathBuf::from(TOKEN), start.token.into_bytes()),
    ]);

    if let Some(socket) = socket {
        mounts.push(read_only_mount(&socket, SOCKET));
        let line = |host: &String| {
            format!(
                "{} {}\n",
                address_of(host, &start.hosts),
                host_and_port(host).0
            )
        };
        files.insert(
            "/etc/hosts".into(),
            start
                .hosts
                .iter()
                .map(line)
                .collect::<String>()
                .into_bytes(),
        );
        files.insert("/etc/nsswitch.conf".into(), b"hosts: files\n".to_vec());
    }

    let arguments = command_line(run, limits);
    let request = start
        .job
        .map(|request| (JOB_REQUEST.to_owned(), request.encode_to_vec()));
    let executor_token = Some(start.executor_token)
        .filter(|token| !token.is_empty())
        .map(|token| (EXECUTOR_TOKEN.to_owned(), token.into_bytes()));

    Slice {
        root: mount_plan.root,
        mounts,
        hidden: mount_plan.hidden,
        drivers: Vec::new(),
        mount_point: agent.options.directory.join("root"),
        groups: Vec::new(),
        hostname: run.scenario.chars().take(63).collect(),
        network: start.network,
        hosts: start.hosts,
        peers: None,
        temporary: limits.memory / 2,
        files,
        arguments,
        steps: BTreeMap::new(),
        secrets: start
            .secrets
            .into_iter()
            .map(|(reference, value)| (reference, value.to_vec()))
            .chain(request)
            .chain(executor_token)
            .collect(),
    }
}

/// The `runi` arguments that the slice executes.
fn command_line(run: &Run, limits: &Resources) -> Vec<String> {
    let artifact = format!("{ARCHIVE}@{}", run.artifact);
    let memory = engine_memory(limits).to_string();
    // Only the scenario itself needs its files and secrets, not the whole workspace.
    let scenario = vec![
        "run",
        &run.scenario,
        "--keep-going",
        "--wait",
        "--format",
        "json",
    ];
    let mut command = if run.job().is_some() {
        job::command(run)
    } else {
        scenario
    };

    if !run.interval.is_empty() {
        command.extend(["--start", &run.interval, "--end", &run.interval]);
    }
    if run.full_refresh {
        command.extend(["--full-refresh", "--yes"]);
    } else if run.adopt {
        command.push("--adopt");
    }
    if run.force && !run.full_refresh {
        command.push("--force");
    }
    if run.repeat {
        command.push("--repeat");
    }
    if run.due.is_some() && (run.repeat || run.reload) {
        command.push("--automatic");
    }
    if run.following.is_some() {
        command.push("--follow");
    }
    if run.accept_gaps {
        command.push("--accept-gaps");
    }
    let (executors, prefix) = (run.executors.len().to_string(), staging_prefix(run));
    let prefix = format!("--staging-prefix={prefix}");
    // Only Linux has the slices that executors need.
    if !run.executors.is_empty() && cfg!(target_os = "linux") {
        command.extend(["--executors", &executors, &prefix]);
    }

    let arguments = command
        .into_iter()
        .chain([
            "--artifact",
            &artifact,
            "--policy",
            POLICY,
            "--env",
            &run.environment,
            "--memory",
            &memory,
        ])
        .map(str::to_owned);

    let variables = run
        .overrides
        .iter()
        .filter_map(Override::variable)
        .map(|(name, value)| format!("--var={name}={value}"));
    arguments.chain(variables).collect()
}

/// Waits for the slice to exit, and returns its CPU time in milliseconds. A cancelled run gets
/// SIGTERM, then SIGKILL.
async fn wait(child: &mut Child, mut cancelled: watch::Receiver<bool>) -> Option<u64> {
    tokio::select! {
        cpu = usage::wait_for_exit(child) => return cpu,
        Ok(_) = cancelled.wait_for(|is_cancelled| *is_cancelled) => {}
    }
    terminate(child);
    if let Ok(cpu) = tokio::time::timeout(GRACE, usage::wait_for_exit(child)).await {
        return cpu;
    }
    kill(child);
    usage::wait_for_exit(child).await
}

#[cfg(unix)]
fn terminate(child: &mut Child) {
    signal(child, rustix::process::Signal::TERM);
}

#[cfg(unix)]
fn kill(child: &mut Child) {
    signal(child, rustix::process::Signal::KILL);
}

/// Sends a signal to both processes of a slice.
#[cfg(unix)]
pub(crate) fn signal(child: &Child, signal: rustix::process::Signal) {
    if let Some(group) = child
        .id()
        .and_then(|id| rustix::process::Pid::from_raw(i32::try_from(id).ok()?))
    {
        let _ = rustix::process::kill_process_group(group, signal);
    }
}

#[cfg(not(unix))]
fn terminate(child: &mut Child) {
    kill(child);
}

#[cfg(not(unix))]
fn kill(child: &mut Child) {
    let _ = child.start_kill();
}

/// Makes the sockets of isolated steps reachable from the main slice.
fn mount_step_sockets(slice: &mut Slice, steps: &StepSlices) {
    for (number, (step, socket, limits)) in steps.sockets().enumerate() {
        let path = format!("/run/step-{number}.sock");
        slice.mounts.push(read_only_mount(socket, &path));

        let socket = StepSocket {
            path: path.into(),
            memory: engine_memory(limits),
            cores: limits.cpu_milli.div_ceil(1000),
        };
        slice.steps.insert(step.clone(), socket);
    }
}
