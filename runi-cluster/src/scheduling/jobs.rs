//! Jobs: erasures and replays. They are placed, limited, cancelled and retried like any other run.
//!
//! Requests and outputs may contain personal data, so both are encrypted. The request is deleted
//! when the run ends, and the output an hour later.

use super::run_manager::RunManager;
use crate::auth::audit::{only, record_for};
use crate::auth::vault::SecretLabel;
use crate::catalog::metadata;
use crate::deploy::deployment::{DeployedScenario, Deployment};
use crate::store::keys::scenario_path;
use crate::store::runs::{JOB_PAYLOADS, job_request_key};
use crate::store::table::{Key, Plain, Protobuf, Table};
use crate::store::{BarnError, Transaction};
use prost::Message;
use runi_api::v1::run::State;
use runi_api::v1::{Job, JobOutput, Run, StartJobRequest, UsedDirectory};
use std::borrow::Cow;
use std::io;
use std::time::{Duration, SystemTime};
use zeroize::Zeroizing;

const DIRECTORIES: Table<UsedDirectory, Protobuf> = Table::new("directories/");

/// The placeholder scenario name of an erasure. No real scenario can have it.
pub(crate) const ERASURE: &str = "(erasure)";
/// How long the output waits for whoever has started the job.
const OUTPUT_TIME: Duration = Duration::from_secs(3600);
/// The exit code for wrong arguments.
const USAGE: u32 = 2;

/// How the records of the audit log begin.
pub(crate) const ERASURE_VERBS: [&str; 2] = ["asked for the erasure ", "ended the erasure "];
pub(crate) const REPLAY_VERBS: [&str; 2] = ["asked for the replay ", "ended the replay "];

fn output_key(run: &Run) -> Key<Vec<u8>, Plain> {
    JOB_PAYLOADS.key(&format!("{}/output", run.id))
}

/// The data directories of a scenario, or of the whole herd for an erasure.
fn directories_table(run: &Run) -> Table<UsedDirectory, Protobuf> {
    let scenario = if run.job().is_for_herd() {
        String::new()
    } else {
        format!("{}/", run.scenario)
    };
    DIRECTORIES.with_prefix(&scenario_path(
        &run.workspace,
        &run.environment,
        &run.herd,
        &scenario,
    ))
}

/// No secret has the version 0.
fn label<'a>(run: &'a Run, key: &'a str) -> SecretLabel<'a> {
    SecretLabel {
        herd: &run.herd,
        name: key,
        version: 0,
    }
}

/// For the audit log: how the records of the start and of the end begin.
fn verbs(job: Job) -> [&'static str; 2] {
    match job {
        Job::Erasure => ERASURE_VERBS,
        Job::ErasurePreview => ["searched for a person with the run ", ""],
        Job::Replay => REPLAY_VERBS,
        Job::ReplayPreview | Job::NoJob => ["read the quarantine with the run ", ""],
    }
}

/// Continues one of the [`verbs`].
fn described(
    Run {
        id,
        workspace,
        environment,
        herd,
        scenario,
        job,
        ..
    }: &Run,
) -> String {
    let about = if Job::try_from(*job).is_ok_and(Job::is_for_herd) {
        format!("the herd `{herd}`")
    } else {
        format!("`{scenario}`")
    };
    format!("{id} for {about} of `{workspace}` in `{environment}`")
}

/// What a run needs. `None` if the deployment does not have its scenario, or has a job's scenarios
/// in another herd now.
pub(crate) fn needs<'d>(
    deployment: &'d Deployment,
    run: &Run,
) -> Option<Cow<'d, DeployedScenario>> {
    if !run.job().is_some() {
        return deployment.scenarios.get(&run.scenario).map(Cow::Borrowed);
    }
    let is_used = |(name, deployed): &(&String, &DeployedScenario)| {
        deployed.herd == run.herd && (run.job().is_for_herd() || **name == run.scenario)
    };
    DeployedScenario::in_one_slice(
        deployment
            .scenarios
            .iter()
            .filter(is_used)
            .map(|(_, deployed)| deployed),
    )
    .map(Cow::Owned)
}

impl RunManager {
    /// Adds the request of a new job to a transaction, and its record for the audit log.
    pub(crate) fn with_job(
        &self,
        transaction: Transaction,
        run: &Run,
        request: &StartJobRequest,
    ) -> Result<Transaction, BarnError> {
        let (key, [verb, _]) = (job_request_key(run), verbs(run.job()));
        let sealed = self.vault.seal(
            label(run, &key.to_string()),
            &Zeroizing::new(request.encode_to_vec()),
        )?;
        record_for(
            only(&run.herd),
            transaction.put(&key, &sealed),
            &run.started_by,
            format!("{verb}{}", described(run)),
        )
    }

    /// Adds the data directory of a run to the transaction that starts it, because the attempt may
    /// never report.
    pub(crate) fn with_directory(
        &self,
        transaction: Transaction,
        run: &Run,
    ) -> Result<Transaction, BarnError> {
        let writes = matches!(run.job(), Job::NoJob | Job::Replay);
        let Some(id) = self
            .agents
            .directory(&run.agent, &run.herd)
            .filter(|_| writes)
        else {
            return Ok(transaction);
        };

        let key = directories_table(run).key(&id);
        if key.row(&self.barn)?.is_some() {
            return Ok(transaction);
        }
        Ok(transaction.put(
            &key,
            &UsedDirectory {
                scenario: run.scenario.clone(),
                id,
                agent: run.agent.clone(),
            },
        ))
    }

    /// Where the scenarios of a job have run. Empty for other runs.
    pub(crate) fn used_directories(&self, run: &Run) -> Result<Vec<UsedDirectory>, BarnError> {
        if !run.job().is_some() {
            return Ok(Vec::new());
        }
        directories_table(run).values(&self.barn)
    }

    /// `None` if the run is not a job, or has ended.
    pub(crate) fn job_request(&self, run: &Run) -> Result<Option<StartJobRequest>, BarnError> {
        let key = job_request_key(run);
        key.row(&self.barn)?
            .map(|entry| self.opened(run, &key.to_string(), &entry.bytes))
            .transpose()
    }

    pub(crate) fn job_output(&self, run: &Run) -> Result<Option<JobOutput>, BarnError> {
        let key = output_key(run);
        key.leased_row(&self.barn)?
            .map(|(entry, _)| self.opened(run, &key.to_string(), &entry.bytes))
            .transpose()
    }

    fn opened<T: Message + Default>(
        &self,
        run: &Run,
        key: &str,
        sealed: &[u8],
    ) -> Result<T, BarnError> {
        Ok(
            T::decode(self.vault.open_sealed(label(run, key), sealed)?.as_slice())
                .map_err(io::Error::other)?,
        )
    }

    /// Adds what follows from the end of a job to the transaction that ends it.
    pub(crate) fn end_job(
        &self,
        mut transaction: Transaction,
        run: &Run,
        output: Option<&JobOutput>,
    ) -> Result<Transaction, BarnError> {
        if let Some(output) = output {
            let key = output_key(run);
            let sealed = self
                .vault
                .seal(label(run, &key.to_string()), &output.encode_to_vec())?;
            transaction = transaction.put(&key, &sealed).grant(
                &run.id,
                SystemTime::now() + OUTPUT_TIME,
                [&key],
            );
        }

        match run.job() {
            Job::Replay => transaction = self.catalogs.credit(transaction, run)?,
            // It has not started, or its request was wrong.
            Job::Erasure
                if run.attempt == 0 || output.is_some_and(|output| output.exit_code == USAGE) => {}
            // Nobody can tell whose rows they are, because their sensitive cells are hidden.
            Job::Erasure => transaction = metadata::forget_examples(&self.barn, transaction, run)?,
            Job::NoJob | Job::ErasurePreview | Job::ReplayPreview => return Ok(transaction),
        }

        let [_, verb] = verbs(run.job());
        let failure = if run.state() == State::Succeeded {
            ""
        } else {
            " without success"
        };
        // A transaction has one record, so this one also stands for a cancellation.
        let who = if run.state() == State::Cancelled {
            &run.cancelled_by
        } else {
            &run.started_by
        };
        record_for(
            only(&run.herd),
            transaction,
            who,
            format!("{verb}{}{failure}: {}", described(run), run.reason),
        )
    }
}
