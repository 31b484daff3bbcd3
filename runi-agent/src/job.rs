//! Erasures and replays: how the slice gets the request, and what it reports. In all other ways,
//! they are runs.

use crate::mount_plan::{DataDirectory, MountPlan};
use crate::outcome::AttemptOutcome;
use prost::Message;
use runi_api::MAX_JOB;
use runi_api::v1::run::State;
use runi_api::v1::{JobOutput, Run, Start, UsedDirectory};
use runi_model::ir::Pipeline;
use runi_model::slice_report::JobReport;
use std::collections::HashMap;
use std::path::Path;

/// In the `.runi` of a data directory. It has an empty file for each id, so a directory into which
/// others were moved has their ids, too.
const IDS: &str = "directories";

/// The secret reference under which a slice receives its job request. This keeps the request out of
/// files and command lines.
pub const JOB_REQUEST: &str = "job";

/// The command of the slice, without the arguments that all runs have.
pub(crate) fn command(run: &Run) -> Vec<&str> {
    vec!["job", "--id", &run.id, "--herd", &run.herd]
}

/// The ids of the directories at which relative paths start, by herd. Nothing can run in a
/// directory that cannot get one.
pub(crate) fn directory_ids(directories: &[DataDirectory]) -> HashMap<String, String> {
    let id = |root: &Path| {
        let ids = runi_state::create_directory(root, IDS).ok()?;
        std::fs::read_dir(&ids)
            .ok()?
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok())
            .min()
            .or_else(|| {
                let id = uuid::Uuid::now_v7().to_string();
                std::fs::write(ids.join(&id), "").ok().map(|()| id)
            })
    };
    // The first directory of a herd counts.
    let known = directories.iter().rev().filter_map(|one| {
        Some((
            one.herd.as_deref().unwrap_or("*").to_owned(),
            id(&one.path)?,
        ))
    });
    known.collect()
}

/// The arguments that tell a job what is out of its reach.
pub(crate) fn out_of_reach(
    start: &Start,
    pipelines: &[Pipeline],
    mount_plan: &MountPlan,
) -> Vec<String> {
    let unseen = |UsedDirectory {
                      scenario,
                      id,
                      agent,
                  }: &UsedDirectory| {
        let file = mount_plan
            .root
            .join(runi_state::DIRECTORY)
            .join(IDS)
            .join(id);
        (pipelines.iter().any(|pipeline| pipeline.slug == *scenario) && !file.exists()).then(|| {
            format!(
                "`{scenario}` has run on `{agent}` in a data directory that this agent does not \
                 see; move all of it into one that the agents share, or, if it is deleted, say \
                 so there with `touch '{}'`",
                file.display()
            )
        })
    };

    let problems = start
        .directories
        .iter()
        .filter_map(unseen)
        .chain(start.doubts.iter().cloned());
    let untold = mount_plan
        .untold
        .iter()
        .map(|reader| format!("--untold={reader}"));
    problems
        .map(|problem| format!("--not-reached={problem}"))
        .chain(untold)
        .collect()
}

impl AttemptOutcome {
    /// Adds what a job has printed. A slice that was killed has printed nothing.
    pub(crate) fn of_job(mut self, output: &str) -> Self {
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
                "warning: the report has more than {} MiB, so the cluster cannot pass it on; \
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
