//! The servers of a cluster.
//!
//! ```text
//! barn        the state that all members agree on
//! records     what is stored under which key
//! format      the version of files and messages
//! identity    certificates
//! vault       encrypts secrets
//! machines    the machines of the cluster, and how others join
//! leave       how this machine leaves
//! removal     how the cluster removes a machine
//! access      who may call what
//! accounts    people and programs
//! founder     credentials for whoever runs the first member
//! tokens      prove who calls
//! logins      who may log in with an identity provider
//! oidc        what identity providers say
//! roles       what people may do with the scenarios of a herd
//! audit       the log of who has changed what
//! alerts      tell people about runs that were killed or have never started
//! server      accepts connections
//! limits      keep one caller from using up what all share
//! api         the services of the interface
//! backup      copies the state, and founds a cluster with a copy
//! rest        the same services as HTTP with JSON
//! dashboard   the pages for browsers, and how people sign in
//! cluster     what the services share
//! artifacts   what the cluster can run
//! secrets     the secrets of herds
//! deployment  what the cluster runs, and plans to change it
//! approvals   changes that wait for other people
//! overrides   other values for variables and limits, for some time
//! gitops      follows branches
//! evidence    what the cluster has recorded, for auditors
//! catalog     what the scenarios of a herd write
//! catalogs    keeps the catalogs in memory, with the places of overrides
//! tracks      which runs count for which dataset
//! metadata    the history of a dataset: runs, contracts and annotations
//! drift       where the cluster is not as it was declared
//! runs        the life of a run
//! jobs        erasures and replays, as runs
//! backfill    runs for hours, days and months
//! schedules   start runs when they are due
//! usage       counts what runs have used, and tells receivers of telemetry
//! metrics     what Prometheus reads
//! cost        what was used on each day, and its prices
//! budgets     what herds may spend
//! run_tokens  tell other systems which scenario runs
//! agents      the agents that are connected
//! scheduler   chooses an agent for a run
//! decisions   what the scheduler knew, to repeat its decisions
//! controller  starts runs
//! growth      adds and removes machines
//! tidy        removes what nobody needs any more
//! ```

mod access;
mod accounts;
mod agents;
mod alerts;
mod api;
mod approvals;
mod artifacts;
mod audit;
mod backfill;
mod backup;
mod barn;
mod budgets;
mod catalog;
mod catalogs;
mod cluster;
mod controller;
mod cost;
mod dashboard;
mod decisions;
mod deployment;
mod drift;
mod erasures;
mod evidence;
mod format;
mod founder;
mod gitops;
mod growth;
mod identity;
mod jobs;
mod leave;
mod limits;
mod logins;
mod machines;
mod metadata;
mod metrics;
mod oidc;
mod overrides;
mod records;
mod removal;
mod rest;
mod roles;
mod run_tokens;
mod runs;
mod scheduler;
mod schedules;
mod secrets;
mod server;
mod streams;
mod tidy;
mod tokens;
mod tracks;
mod usage;
mod vault;

pub use backup::restore;
pub use barn::BarnError;
pub use format::NewerFormat;
pub use gitops::Build;
pub use growth::Growth;
pub use identity::Identity;
pub use leave::{is_leaving, leave, occupy};
pub use machines::{remember_members, store_certificate};
pub use oidc::{Endpoints, http};

use agents::Agents;
use barn::{Barn, Transaction};
use cluster::{Cluster, encode};
use identity::Authority;
use limits::Limits;
use machines::{KnownMachine, Machine};
use run_tokens::Issuer;
use runi_api::Invitation;
use runi_model::sql::SqlEngine;
use runi_telemetry::Telemetry;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::watch;
use vault::Vault;

/// How long a server waits for a leader when it starts.
const START: Duration = Duration::from_secs(60);

/// Which signatures count in a new cluster, besides those of accounts. Nobody has to commit before they try something.
const POLICY: &str = "[policy]\nallow_uncommitted = true\n";

#[derive(Debug, Clone)]
pub struct Options {
    /// The directory for the state of the cluster. Only its owner may read it.
    pub directory: PathBuf,
    /// The name of this machine in the cluster. It counts only for the first start.
    pub name: String,
    pub listen: SocketAddr,
    /// The host name or IP address under which other machines reach this one, with or without a port. `None` if this is the address of `listen`.
    pub address: Option<String>,
    /// Joins another cluster at the first start.
    pub join: Option<Invitation>,
    /// The `https` address under which other systems find the key for the tokens of runs. `None` if this is the address of the machine that has founded the cluster.
    pub issuer: Option<String>,
    /// Further names under which browsers reach the dashboard, such as that of a proxy.
    pub dashboard_hosts: Vec<String>,
    /// How many calls an account may make each second.
    pub max_calls: NonZeroU32,
    /// `None` if this member adds no machines.
    pub growth: Option<Growth>,
    /// Creates what checks the SQL of scenarios.
    pub engine: fn() -> Arc<dyn SqlEngine>,
    /// Gets the starts and ends of runs while this member leads.
    pub telemetry: Arc<Telemetry>,
}

impl Options {
    /// The host and the port for other machines.
    fn address(&self, bound: SocketAddr) -> String {
        match &self.address {
            Some(address)
                if address
                    .rsplit_once(':')
                    .is_some_and(|(_, port)| port.parse::<u16>().is_ok()) =>
            {
                address.clone()
            }
            Some(host) => format!("{host}:{}", bound.port()),
            None => bound.to_string(),
        }
    }
}

/// A running server.
pub struct Server {
    cluster: Cluster,
    machine: Machine,
    address: String,
    bound: SocketAddr,
    is_new: bool,
}

impl Server {
    /// Opens or creates the state, and starts to accept calls. Must be called in a runtime with several threads.
    ///
    /// # Errors
    /// When the directory or the port cannot be used, when the invitation is not accepted, or when there is no leader.
    pub async fn start(options: &Options) -> Result<Self, BarnError> {
        let directory = options.directory.as_path();
        let in_use = |error| {
            BarnError::Refused(format!(
                "cannot listen at `{}`: {error}; `--listen` names another address",
                options.listen
            ))
        };
        let listener = TcpListener::bind(options.listen).await.map_err(in_use)?;
        let bound = listener.local_addr()?;
        let address = options.address(bound);
        let mut machine = match (Machine::read(directory)?, &options.join) {
            (Some(machine), _) => machine,
            (None, Some(invitation)) => {
                check_reachable(&address, &invitation.addresses)?;
                machines::join(invitation, directory, &options.name, true, Some(&address)).await?
            }
            (None, None) if is_leaving(directory) => {
                let next =
                    "`--join TOKEN` joins one again, and an empty directory founds a new one";
                return Err(BarnError::Refused(format!(
                    "the machine with `{}` has left its cluster; {next}",
                    directory.display()
                )));
            }
            (None, None) if directory.join(STATE).exists() => {
                return Err(incomplete(directory, "`machine.json` is missing"));
            }
            (None, None) => Machine::founder(&options.name, 1),
        };
        let founds = machine.is_founder && !machine.has_started;
        // Later starts must work on a full disk.
        if !machine.has_started {
            machine.write(directory)?;
        }
        let member = machine.member.ok_or_else(|| {
            BarnError::Refused(
                "this machine only runs scenarios; use `runi cluster agent`".to_owned(),
            )
        })?;
        if !machine.has_started && !machine.is_founder {
            check_reachable(&address, &machine.addresses)?;
        }
        let authority = Arc::new(Authority::open(directory, founds)?);
        let vault = Vault::open(directory, founds)?;
        let host = address
            .rsplit_once(':')
            .map_or(address.as_str(), |(host, _)| host)
            .trim_matches(['[', ']']);
        let names = [host, "localhost", "127.0.0.1", "::1"].map(str::to_owned);
        let certify = {
            let (authority, name, serial) = (
                Arc::clone(&authority),
                machine.name.clone(),
                machine.serial.clone(),
            );
            move || authority.issue(&name, &serial, true, &names)
        };
        let identity = Arc::new(certify()?);
        let founder = founds.then_some(address.as_str());
        let barn = Barn::open(
            &state(directory)?,
            Arc::clone(&identity),
            member,
            founder,
            machine.has_started,
        )
        .await;
        let barn = barn.map_err(|error| match error {
            BarnError::Storage(error) if error.kind() == io::ErrorKind::InvalidData => {
                incomplete(directory, &error.to_string())
            }
            error => error,
        })?;
        let run_tokens = Issuer::new(&vault, options.issuer.clone())?;
        let fingerprint = vault.fingerprint(&authority.key);
        if barn
            .get(records::KEYS)?
            .is_some_and(|known| known.value != fingerprint.as_bytes())
        {
            return Err(incomplete(
                directory,
                &format!("`{}` or `authority.key` is damaged", vault::FILE),
            ));
        }
        // Only a cluster that is restored from a backup begins with a policy.
        let is_new = founds && barn.get(records::POLICY)?.is_none();
        if founds && !is_new {
            barn.compact().await?;
        }
        let cluster = Cluster {
            barn,
            agents: Arc::new(Agents::default()),
            vault: Arc::new(vault),
            authority,
            identity,
            run_tokens: Arc::new(run_tokens),
            engine: options.engine,
            telemetry: Arc::clone(&options.telemetry),
            rounds: Arc::default(),
            leader: Arc::default(),
            provider_keys: Arc::default(),
            catalogs: Arc::default(),
            hosts: dashboard::hosts(&address, &options.dashboard_hosts),
            cheap_records: Arc::new(Mutex::new((Instant::now(), BTreeMap::new()))),
        };
        let (served, limits) = (cluster.clone(), Limits::new(options.max_calls));
        tokio::spawn(async move { server::serve(listener, served, limits, certify).await });
        tokio::spawn(cluster.barn.clone().watch_disks());
        tokio::spawn(cluster.barn.clone().expire_leases());
        if founds {
            cluster.barn.wait_for_leader(START).await?;
            let known = encode(&KnownMachine {
                member: Some(member),
                serial: machine.serial.clone(),
                ..KnownMachine::default()
            })?;
            let mut first = Transaction::default()
                .put(format!("{}{}", records::MACHINES, machine.name), known)
                .put(records::KEYS, fingerprint)
                .put(records::ISSUER, format!("https://{address}"));
            if is_new {
                first = first.put(records::POLICY, POLICY);
            }
            cluster
                .barn
                .commit(audit::record(first, &machine.name, "founded the cluster")?)
                .await?;
        }
        cluster
            .barn
            .announce(&cluster.identity, &address, &machine.addresses)
            .await?;
        if !machine.has_started {
            // Only now is it a part of the cluster. After a kill before this, it begins again.
            machine.has_started = true;
            machine.addresses = cluster.barn.members().addresses.into_values().collect();
            machine.write(directory)?;
        }
        tokio::spawn(controller::control(cluster.clone()));
        tokio::spawn(schedules::follow(cluster.clone()));
        tokio::spawn(catalogs::keep_ready(cluster.clone()));
        if let Some(growth) = options.growth.clone() {
            tokio::spawn(growth::grow(cluster.clone(), growth));
        }
        Ok(Self {
            cluster,
            machine,
            address,
            bound,
            is_new,
        })
    }

    /// Follows the branches of `runi cluster gitops add` whenever this member leads. It empties `directory`, and uses it for downloads.
    pub fn follow_branches(&self, directory: PathBuf, build: Build) {
        tokio::spawn(gitops::follow(self.cluster.clone(), directory, build));
    }

    /// Where other machines reach it.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Where programs on the same machine reach it.
    #[must_use]
    pub fn local_address(&self) -> String {
        let ip = if self.bound.ip().is_unspecified() {
            std::net::Ipv4Addr::LOCALHOST.into()
        } else {
            self.bound.ip()
        };
        SocketAddr::new(ip, self.bound.port()).to_string()
    }

    /// Where its agent reaches the cluster. This member alone is not enough: after its removal, only the others can tell the agent so.
    #[must_use]
    pub fn members(&self) -> Vec<String> {
        let others = self
            .cluster
            .barn
            .members()
            .addresses
            .into_values()
            .filter(|address| *address != self.address);
        std::iter::once(self.local_address())
            .chain(others)
            .collect()
    }

    /// The name of this machine in the cluster.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.machine.name
    }

    /// The identity of this machine, for its agent.
    #[must_use]
    pub fn identity(&self) -> Arc<Identity> {
        Arc::clone(&self.cluster.identity)
    }

    /// Whether this member has founded the cluster, or restored it.
    #[must_use]
    pub fn is_founder(&self) -> bool {
        self.machine.is_founder
    }

    /// Whether this start has founded a cluster.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// Whether the disk of this member is full. It stores no changes meanwhile.
    #[must_use]
    pub fn is_full(&self) -> watch::Receiver<bool> {
        self.cluster.barn.is_full()
    }

    /// Waits until this member cannot go on, such as when its disk fails, and says why. All that was acknowledged is on the disk.
    pub async fn failure(&self) -> String {
        self.cluster.barn.failure().await
    }

    /// Lets another member lead, and writes everything to the disk.
    pub async fn stop(&self) {
        self.cluster.barn.hand_over().await;
        self.cluster.barn.close().await;
    }
}

/// The members could never send the state to an address that only this machine has.
fn check_reachable(address: &str, members: &[String]) -> Result<(), BarnError> {
    let is_local = |address: &str| {
        address.starts_with("127.")
            || address.starts_with("localhost")
            || address.starts_with("[::1]")
    };
    if is_local(address) && !members.iter().any(|member| is_local(member)) {
        return Err(BarnError::Refused(format!(
            "other machines cannot reach `{address}`; use `--listen 0.0.0.0:7411 --address HOST`"
        )));
    }
    Ok(())
}

/// Prepares a directory so that its next start needs no invitation. A member takes part only from then on.
///
/// # Errors
/// When the directory is in use, or the invitation is not accepted.
pub async fn join(
    directory: &Path,
    name: &str,
    invitation: &Invitation,
    as_member: bool,
) -> Result<(), BarnError> {
    if Machine::read(directory)?.is_some()
        || (directory.join(STATE).exists() && !is_leaving(directory))
    {
        let next = "use `runi cluster leave` first, or another `--state`";
        return Err(BarnError::Refused(format!(
            "`{}` belongs to a cluster already; {next}",
            directory.display()
        )));
    }
    machines::join(invitation, directory, name, as_member, None)
        .await
        .map(drop)
}

/// The identity of a machine that only runs scenarios, and the addresses of the members. The first time, it joins with an invitation.
///
/// # Errors
/// When it cannot join, or when the directory cannot be used.
pub async fn join_as_agent(
    directory: &Path,
    name: &str,
    invitation: Option<&Invitation>,
) -> Result<(Identity, Vec<String>), BarnError> {
    let machine = match (Machine::read(directory)?, invitation) {
        // All members may have new addresses.
        (Some(machine), Some(invitation)) => Machine {
            addresses: invitation.addresses.clone(),
            ..machine
        },
        (Some(machine), None) => machine,
        (None, Some(invitation)) => {
            machines::join(invitation, directory, name, false, None).await?
        }
        (None, None) => {
            return Err(BarnError::Refused(
                "this machine has not joined a cluster yet; use `--join TOKEN`".to_owned(),
            ));
        }
    };
    if machine.member.is_some() {
        return Err(BarnError::Refused(
            "this machine stores the state of the cluster; use `runi up`".to_owned(),
        ));
    }
    Ok((
        machines::agent_identity(directory, &machine)?,
        machine.addresses,
    ))
}

/// Where the state of the cluster is, in the directory of a member.
const STATE: &str = "barn";

/// A member without all of its files could break what it has promised to others.
fn incomplete(directory: &Path, reason: &str) -> BarnError {
    let next = "if other members are there, use `runi cluster remove`, and join again with an empty directory; otherwise restore a backup";
    BarnError::Refused(format!(
        "`{}` cannot be used: {reason}; {next}",
        directory.display()
    ))
}

fn state(directory: &Path) -> io::Result<PathBuf> {
    let state = directory.join(STATE);
    // Others may be able to read the directory around it.
    runi_state::create_private_directory(&state)?;
    Ok(state)
}
