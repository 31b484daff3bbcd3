//! Jobs: erasures and replays. They are placed, limited, cancelled and retried like any other run.
//!
//! Requests and outputs may contain personal data, so both are encrypted. The request is deleted
//! when the run ends, and the output an hour later.

use super::placement::working_directory_id;
use super::run_manager::RunManager;
use crate::auth::audit::{only, record_as};
use crate::auth::keyring::SecretLabel;
use crate::catalog::metadata;
use crate::deploy::deployment::{DeployedScenario, Deployment};
use crate::store::keys::HerdId;
use crate::store::keys::HerdPath;
use crate::store::runs::{JOB_PAYLOADS, job_request_key};
use crate::store::table::{Key, Nested, Plain, Protobuf, Table};
use crate::store::{BarnError, Transaction};
use prost::Message;
use runi_api::v1::audit_record::Category;
use runi_api::v1::run::State;
use runi_api::v1::{Job, JobOutput, Run, StartJobRequest, UsedDirectory};
use std::borrow::Cow;
use std::io;
use std::time::{Duration, SystemTime};
use zeroize::Zeroizing;

pub(crate) const DIRECTORIES: Table<Nested<HerdPath, Nested<str, str>>, UsedDirectory, Protobuf> =
    Table::new("directories/");

/// The placeholder scenario name of an erasure. No real scenario can have it.
pub(crate) const ERASURE: &str = "(erasure)";
/// How long a job's output is retained.
const OUTPUT_TIME: Duration = Duration::from_secs(3600);
/// The exit code for usage errors.
const USAGE_EXIT_CODE: u32 = 2;

fn output_key(run: &Run) -> Key<Vec<u8>, Plain> {
    JOB_PAYLOADS.under(&run.id).key("output")
}

/// The associated data for a job payload. Version 0 cannot collide with a secret.
fn label<'a>(herd: &'a HerdId, key: &'a str) -> SecretLabel<'a> {
    SecretLabel {
        herd,
        name: key,
        version: 0,
    }
}

/// The prefixes of the audit records for the start and the end of a job.
fn verbs(job: Job) -> [&'static str; 2] {
    match job {
        Job::Erasure => ["requested the erasure ", "finished the erasure "],
        Job::ErasurePreview => ["searched for a data subject in the run ", ""],
        Job::Replay => ["requested the replay ", "finished the replay "],
        Job::ReplayPreview | Job::NoJob => ["read the quarantine in the run ", ""],
        Job::Inspection => ["", ""],
    }
}

fn audit_category(job: Job) -> Category {
    match job {
        Job::Erasure => Category::Erasure,
        Job::Replay => Category::Replay,
        Job::ErasurePreview | Job::ReplayPreview | Job::Inspection | Job::NoJob => {
            Category::General
        }
    }
}

/// The rest of an audit record that begins with one of the [`verbs`].
fn audit_description(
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

/// The requirements of a run. `None` if its scenario is no longer deployed or, for a job, has moved
/// to another herd.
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
    DeployedScenario::merged_for_job(
        deployment
            .scenarios
            .iter()
            .filter(is_used)
            .map(|(_, deployed)| deployed),
    )
    .map(Cow::Owned)
}

impl RunManager {
    /// Adds a new job's encrypted request and audit record to a transaction.
    pub(crate) fn with_job(
        &self,
        transaction: Transaction,
        run: &Run,
        request: &StartJobRequest,
    ) -> Result<Transaction, BarnError> {
        let key = job_request_key(run);
        let [verb, _] = verbs(run.job());
        let sealed = self.vault.keyring()?.seal(
            label(&HerdId::of(run), &key.to_string()),
            &Zeroizing::new(request.encode_to_vec()),
        )?;
        record_as(
            audit_category(run.job()),
            only(&HerdId::of(run)),
            transaction.put(&key, &sealed),
            &run.started_by,
            format!("{verb}{}", audit_description(run)),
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
        let directories = self.agents.directories(&run.agent);
        let Some(id) = working_directory_id(&run.herd, &directories).filter(|_| writes) else {
            return Ok(transaction);
        };

        let key = DIRECTORIES
            .under(&HerdPath::of(run))
            .under(&run.scenario)
            .key(&id);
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

    /// The data directories in which a job's scenarios have run. Empty for other runs.
    pub(crate) fn used_directories(&self, run: &Run) -> Result<Vec<UsedDirectory>, BarnError> {
        if !run.job().is_some() {
            return Ok(Vec::new());
        }

        let directories = DIRECTORIES.under(&HerdPath::of(run));
        if run.job().is_for_herd() {
            directories.values(&self.barn)
        } else {
            directories.under(&run.scenario).values(&self.barn)
        }
    }

    /// Decrypts a job's request. `None` if the run is not a job, or has ended.
    pub(crate) fn job_request(&self, run: &Run) -> Result<Option<StartJobRequest>, BarnError> {
        let key = job_request_key(run);
        key.row(&self.barn)?
            .map(|entry| self.decrypt(run, &key.to_string(), &entry.bytes))
            .transpose()
    }

    pub(crate) fn job_output(&self, run: &Run) -> Result<Option<JobOutput>, BarnError> {
        let key = output_key(run);
        key.leased_row(&self.barn)?
            .map(|(entry, _)| self.decrypt(run, &key.to_string(), &entry.bytes))
            .transpose()
    }

    fn decrypt<T: Message + Default>(
        &self,
        run: &Run,
        key: &str,
        sealed: &[u8],
    ) -> Result<T, BarnError> {
        Ok(T::decode(
            self.vault
                .keyring()?
                .open_sealed(label(&HerdId::of(run), key), sealed)?
                .as_slice(),
        )
        .map_err(io::Error::other)?)
    }

    /// Adds a job's output, catalog updates and audit record to the transaction that ends it.
    pub(crate) fn end_job(
        &self,
        mut transaction: Transaction,
        run: &Run,
        output: Option<&JobOutput>,
    ) -> Result<Transaction, BarnError> {
        if let Some(output) = output {
            let key = output_key(run);
            let sealed = self.vault.keyring()?.seal(
                label(&HerdId::of(run), &key.to_string()),
                &output.encode_to_vec(),
            )?;
            transaction = transaction.put(&key, &sealed).grant(
                &run.id,
                SystemTime::now() + OUTPUT_TIME,
                [&key],
            );
        }

        match run.job() {
            Job::Replay => transaction = self.catalogs.credit(transaction, run)?,
            // The erasure never started, or its request was invalid.
            Job::Erasure
                if run.attempt == 0
                    || output.is_some_and(|output| output.exit_code == USAGE_EXIT_CODE) => {}
            // Sensitive cells in samples are redacted, so the data subject's rows cannot be
            // identified. Delete all samples.
            Job::Erasure => transaction = metadata::forget_examples(&self.barn, transaction, run)?,
            Job::NoJob | Job::ErasurePreview | Job::ReplayPreview | Job::Inspection => {
                return Ok(transaction);
            }
        }

        let [_, verb] = verbs(run.job());
        let failure = if run.state() == State::Succeeded {
            ""
        } else {
            " unsuccessfully"
        };
        // A transaction has only one audit record, so this one also covers a cancellation.
        let who = if run.state() == State::Cancelled {
            &run.cancelled_by
        } else {
            &run.started_by
        };
        record_as(
            audit_category(run.job()),
            only(&HerdId::of(run)),
            transaction,
            who,
            format!("{verb}{}{failure}: {}", audit_description(run), run.reason),
        )
    }
}
