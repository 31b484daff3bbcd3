//! Erasures, replays and inspections, which differ from other runs only in how the slice receives
//! its request and reports its result.

use crate::health::with_ids;
use crate::mount_plan::MountPlan;
use crate::outcome::AttemptOutcome;
use prost::Message;
use runi_api::MAX_JOB;
use runi_api::v1::run::State;
use runi_api::v1::{Job, JobOutput, Run, Start, UsedDirectory};
use runi_model::data_directory::{DataDirectory, working_directory};
use runi_model::ir::Pipeline;
use runi_model::slice_report::JobReport;

/// The secret reference under which a slice receives its job request. This keeps the request out of
/// files and command lines.
pub const JOB_REQUEST: &str = "job";

/// The job-specific arguments of the slice's command.
pub(crate) fn command(run: &Run) -> Vec<&str> {
    let mut command = vec!["job", "--id", run.id.as_str(), "--herd", run.herd.as_str()];
    if run.job() == Job::Inspection {
        command.extend(["--inspect", run.scenario.as_str()]);
    }
    command
}

/// The arguments that tell a job which data it cannot reach.
pub(crate) fn out_of_reach(
    start: &Start,
    pipelines: &[Pipeline],
    mount_plan: &MountPlan,
    directories: &[DataDirectory],
) -> Vec<String> {
    let Some(run) = start.run.as_ref().filter(|run| run.job().is_some()) else {
        return Vec::new();
    };
    let directories: Vec<DataDirectory> = directories.iter().map(with_ids).collect();
    let known = working_directory(&run.herd, &directories).map(|directory| directory.ids);
    let known = known.unwrap_or_default();

    let unseen = |UsedDirectory {
                      scenario,
                      id,
                      agent,
                  }: &UsedDirectory| {
        (pipelines.iter().any(|pipeline| pipeline.slug == *scenario) && !known.contains(id)).then(
            || {
                format!(
                    "`{scenario}` previously ran on `{agent}` in a data directory that this agent \
                 cannot access; move its contents, with its `.runi`, to a shared directory or, if \
                 it was deleted, run `runi cluster storage forget {id}`"
                )
            },
        )
    };

    let problems = start
        .directories
        .iter()
        .filter_map(unseen)
        .chain(start.doubts.iter().cloned());
    let unnotified = mount_plan
        .unnotified
        .iter()
        .map(|reader| format!("--unnotified-downstream={reader}"));
    problems
        .map(|problem| format!("--not-reached={problem}"))
        .chain(unnotified)
        .collect()
}

impl AttemptOutcome {
    /// Adds a job's report. A killed slice produces none.
    pub(crate) fn with_job_report(mut self, output: &str) -> Self {
        let Ok(JobReport {
            stdout,
            stderr,
            exit_code,
            exported,
            outcome,
            ..
        }) = serde_json::from_str(output)
        else {
            return self;
        };

        let mut output = JobOutput {
            stdout,
            stderr,
            exit_code: exit_code.into(),
            exported,
        };
        if output.encoded_len() > MAX_JOB {
            let stderr = format!(
                "warning: the report is larger than {} MiB, so the cluster cannot return it; \
                 {outcome}",
                MAX_JOB >> 20
            );
            output = JobOutput {
                stderr,
                exit_code: exit_code.into(),
                ..JobOutput::default()
            };
        }

        if self.state != State::Cancelled && !outcome.is_empty() {
            self.reason = outcome;
        }
        Self {
            output: Some(output),
            ..self
        }
    }
}
