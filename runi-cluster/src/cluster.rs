//! The state of the cluster, and what its services share.

use crate::access::Caller;
use crate::agents::Agents;
use crate::barn::{Barn, BarnError, Transaction};
use crate::catalog::remember_outputs;
use crate::catalogs::Catalogs;
use crate::drift;
use crate::identity::{Authority, Identity};
use crate::logins::ProviderKeys;
use crate::metrics::Rounds;
use crate::records::{has_ended, put_run, run_key};
use crate::run_tokens::Issuer;
use crate::vault::Vault;
use runi_api::v1::run::State;
use runi_api::v1::{JobOutput, Run};
use runi_model::sql::SqlEngine;
use runi_telemetry::{Telemetry, Work};
use serde::Serialize;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Instant, SystemTime};
use tonic::Status;
use tonic::transport::Channel;

#[derive(Clone)]
pub(crate) struct Cluster {
    pub barn: Barn,
    pub agents: Arc<Agents>,
    pub vault: Arc<Vault>,
    pub authority: Arc<Authority>,
    pub identity: Arc<Identity>,
    pub run_tokens: Arc<Issuer>,
    /// Creates what checks the SQL of scenarios.
    pub engine: fn() -> Arc<dyn SqlEngine>,
    pub telemetry: Arc<Telemetry>,
    pub rounds: Arc<Rounds>,
    pub leader: Arc<Mutex<ToLeader>>,
    pub provider_keys: Arc<ProviderKeys>,
    pub catalogs: Arc<Catalogs>,
    /// The names under which browsers reach this member, in lower case.
    pub hosts: Arc<[String]>,
    /// How many refusals and narrow tokens of each caller the audit log has got since a time.
    pub cheap_records: Arc<Mutex<(Instant, BTreeMap<String, u32>)>>,
}

/// The connections on which this member passes calls on. The leader closes a connection that somebody abuses, so each caller has its own.
#[derive(Default)]
pub(crate) struct ToLeader {
    /// The address of the leader, and since when this member has its certificate.
    made_for: Option<(String, SystemTime)>,
    /// By account and agent.
    channels: BTreeMap<(String, Option<String>), Channel>,
}

/// How many connections to the leader stay open without a call.
const MAX_CHANNELS: usize = 2000;

pub(crate) fn encode(value: &impl Serialize) -> Result<Vec<u8>, BarnError> {
    serde_json::to_vec(value).map_err(|error| io::Error::other(error).into())
}

impl Cluster {
    /// The connection to the leader at this address.
    pub(crate) fn leader_channel(&self, address: &str, caller: &Caller) -> Result<Channel, Status> {
        let mut known = runi_model::lock(&self.leader);
        let made_for = Some((address.to_owned(), self.identity.since()));
        if known.made_for != made_for || known.channels.len() > MAX_CHANNELS {
            *known = ToLeader {
                made_for,
                channels: BTreeMap::new(),
            };
        }
        Ok(
            match known
                .channels
                .entry((caller.name.clone(), caller.agent.clone()))
            {
                Entry::Occupied(channel) => channel.get().clone(),
                Entry::Vacant(place) => place
                    .insert(self.identity.channel(address).map_err(Status::internal)?)
                    .clone(),
            },
        )
    }

    /// Stores a run, unless it has changed since it was read, or another run changes the same sums at the same time.
    pub(crate) async fn save(&self, run: &Run, revision: u64) -> Result<bool, BarnError> {
        self.save_work(run, revision, Work::default(), None).await
    }

    /// The same with what its agent has reported.
    pub(crate) async fn save_work(
        &self,
        run: &Run,
        revision: u64,
        work: Work,
        output: Option<&JobOutput>,
    ) -> Result<bool, BarnError> {
        let mut transaction = put_run(
            Transaction::default().require(run_key(&run.id), revision),
            run,
        );
        if has_ended(run) && run.job().is_some() {
            transaction = self.end_job(transaction, run, output)?;
        } else if has_ended(run) {
            transaction = remember_outputs(&self.barn, self.credit(transaction, run)?, run)?;
            if run.state() == State::Succeeded && !drift::is_outdated(&self.barn, run)? {
                transaction = drift::prove(&self.barn, transaction, run)?;
            }
        }
        self.commit_run(transaction, run, work).await
    }
}

/// The answer to a call that the state has refused.
impl From<BarnError> for Status {
    fn from(error: BarnError) -> Self {
        let message = error
            .code()
            .map_or_else(|| error.to_string(), |code| format!("{code}: {error}"));
        match error {
            BarnError::ReadOnly => Self::resource_exhausted(message),
            BarnError::Unavailable => Self::unavailable(message),
            BarnError::Refused(_) | BarnError::Newer(_) => Self::failed_precondition(message),
            BarnError::Storage(_) => Self::internal(message),
        }
    }
}
