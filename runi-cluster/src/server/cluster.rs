//! The composition root, which builds the services of all layers.

use super::live::LiveState;
use super::{ServerOptions, dashboard};
use crate::auth::Auth;
use crate::auth::caller::Caller;
use crate::auth::run_tokens::TokenSigner;
use crate::auth::secrets::SecretStore;
use crate::auth::vault::Vault;
use crate::catalog::cache::{self, CatalogCache};
use crate::deploy::approvals::{Approvals, without_proposals};
use crate::deploy::artifacts::ArtifactStore;
use crate::membership::registry::NodeRegistry;
use crate::scheduling::agents::AgentPool;
use crate::scheduling::autoscaler::{self, AutoscalerConfig, Fleet};
use crate::scheduling::controller::{self, Controller, RoundMetrics};
use crate::scheduling::datasets::DatasetRegistry;
use crate::scheduling::gc::RetentionPolicy;
use crate::scheduling::inspections;
use crate::scheduling::run_manager::RunManager;
use crate::scheduling::schedules;
use crate::store::Barn;
use crate::store::tls::NodeIdentity;
use runi_telemetry::Telemetry;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;
use tonic::Status;
use tonic::transport::Channel;

/// The services of all layers, as request handlers use them. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct Cluster {
    pub barn: Barn,
    pub identity: Arc<NodeIdentity>,
    pub vault: Arc<Vault>,
    pub auth: Auth,
    pub secrets: SecretStore,
    pub membership: NodeRegistry,
    pub artifacts: ArtifactStore,
    pub approvals: Approvals,
    pub catalogs: CatalogCache,
    pub agents: Arc<AgentPool>,
    pub runs: RunManager,
    pub retention: RetentionPolicy,
    pub inspection_interval: Option<std::time::Duration>,
    pub rounds: Arc<RoundMetrics>,
    pub live: Arc<LiveState>,
    pub telemetry: Arc<Telemetry>,
    /// The lowercase host names that the dashboard accepts.
    pub hosts: Arc<[String]>,
    /// See [`ServerOptions::public_url`]. May be empty.
    pub public_url: Arc<str>,
    leader: Arc<Mutex<LeaderChannels>>,
}

/// Channels for forwarding to the leader. Each caller has its own, because the leader closes
/// abusive connections.
#[derive(Default)]
pub(crate) struct LeaderChannels {
    /// The leader address and the certificate issue time for which the channels were created.
    created_for: Option<(String, SystemTime)>,
    /// The channels by account and agent.
    channels: BTreeMap<(String, Option<String>), Channel>,
}

/// The maximum number of cached channels to the leader.
const MAX_CHANNELS: usize = 2000;

impl Cluster {
    /// Wires the layers together, from the bottom up.
    pub(crate) fn new(
        barn: Barn,
        identity: Arc<NodeIdentity>,
        vault: Vault,
        address: &str,
        options: &ServerOptions,
    ) -> Self {
        let vault = Arc::new(vault);
        let signer = TokenSigner::new(Arc::clone(&vault), options.issuer.clone());
        let auth = Auth::new(barn.clone(), Arc::clone(&vault), signer, without_proposals);
        let secrets = SecretStore::new(barn.clone(), Arc::clone(&vault));
        let membership = NodeRegistry::new(barn.clone(), Arc::clone(&vault));

        let artifacts = ArtifactStore::new(
            barn.clone(),
            Arc::clone(&vault),
            auth.clone(),
            options.engine,
        );
        let approvals = Approvals::new(barn.clone(), auth.clone());
        let catalogs = CatalogCache::new(barn.clone(), artifacts.clone());

        let agents = Arc::new(AgentPool::default());
        let runs = RunManager {
            barn: barn.clone(),
            vault: Arc::clone(&vault),
            agents: Arc::clone(&agents),
            catalogs: catalogs.clone(),
            datasets: Arc::new(DatasetRegistry::new(barn.clone(), Arc::clone(&agents))),
            telemetry: Arc::clone(&options.telemetry),
        };

        let public = options.public_url.as_deref().map(url::Url::parse);
        let public_host = public.and_then(|url| Some(url.ok()?.host_str()?.to_owned()));
        let other_hosts = [options.dashboard_hosts.clone(), Vec::from_iter(public_host)].concat();

        Self {
            barn,
            identity,
            vault,
            auth,
            secrets,
            membership,
            artifacts,
            approvals,
            catalogs,
            agents,
            runs,
            retention: options.retention.clone(),
            inspection_interval: options.inspection_interval,
            rounds: Arc::default(),
            live: Arc::default(),
            telemetry: Arc::clone(&options.telemetry),
            hosts: dashboard::hosts(address, &other_hosts),
            public_url: options.public_url.as_deref().unwrap_or_default().into(),
            leader: Arc::default(),
        }
    }

    /// Starts the background loops. Each one writes only while this server is the leader.
    pub(crate) fn spawn_control_loops(&self, autoscaling: Option<AutoscalerConfig>) {
        let controller = Arc::new(Controller {
            barn: self.barn.clone(),
            name: self.identity.name().to_owned(),
            vault: Arc::clone(&self.vault),
            auth: self.auth.clone(),
            secrets: self.secrets.clone(),
            membership: self.membership.clone(),
            artifacts: self.artifacts.clone(),
            agents: Arc::clone(&self.agents),
            runs: self.runs.clone(),
            retention: self.retention.clone(),
            rounds: Arc::clone(&self.rounds),
            telemetry: Arc::clone(&self.telemetry),
        });
        if let Some(interval) = self.inspection_interval {
            tokio::spawn(inspections::run(Arc::clone(&controller), interval));
        }
        tokio::spawn(controller::run(controller));
        tokio::spawn(schedules::run(self.runs.clone()));
        tokio::spawn(cache::keep_warm(self.catalogs.clone()));

        if let Some(config) = autoscaling {
            let fleet = Fleet {
                barn: self.barn.clone(),
                membership: self.membership.clone(),
                agents: Arc::clone(&self.agents),
            };
            tokio::spawn(autoscaler::run(fleet, config));
        }
    }

    /// The caller's channel to the leader at `address`.
    pub(crate) fn leader_channel(&self, address: &str, caller: &Caller) -> Result<Channel, Status> {
        let mut cache = runi_model::lock(&self.leader);
        let created_for = Some((address.to_owned(), self.identity.since()));
        if cache.created_for != created_for || cache.channels.len() > MAX_CHANNELS {
            *cache = LeaderChannels {
                created_for,
                channels: BTreeMap::new(),
            };
        }

        Ok(
            match cache
                .channels
                .entry((caller.name.clone(), caller.agent.clone()))
            {
                Entry::Occupied(channel) => channel.get().clone(),
                Entry::Vacant(vacant) => vacant
                    .insert(
                        self.identity
                            .channel(address)
                            .map_err(|error| Status::internal(error.to_string()))?,
                    )
                    .clone(),
            },
        )
    }
}
