//! The machines of a cluster, and how others join it.
//!
//! A machine that joins gets a certificate, and a member also the keys of the cluster. All of this is stored in its directory, so that it needs
//! the invitation only once.

use crate::audit::record;
use crate::barn::{BarnError, Entry, Transaction};
use crate::cluster::{Cluster, encode};
use crate::format::{self, FORMAT};
use crate::identity::{Authority, Identity, Owner};
use crate::records::{INVITATIONS, MACHINES, from_json, json, leased};
use crate::vault::random;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use runi_api::v1::machines_client::MachinesClient;
use runi_api::v1::{Certificate, JoinRequest, JoinResponse, MemberKeys};
use runi_api::{Invitation, secure_channel};
use runi_model::document::DocumentVersion;
use runi_model::name::slug;
use runi_state::create_private_file;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tonic::{Code, Status};
use uuid::Uuid;

/// How often a machine asks each member to let it join.
const PASSES: usize = 5;
/// How long an invitation is valid.
const VALID: Duration = Duration::from_secs(24 * 3600);
/// How long a member may take to answer.
pub(crate) const ANSWER: Duration = Duration::from_secs(20);
/// The file with what a machine knows of itself.
pub(crate) const FILE: &str = "machine.json";
/// The file with the certificate and the key of a machine that only runs scenarios.
pub(crate) const AGENT_FILE: &str = "machine.pem";
/// The file that a machine has while it joins.
const ATTEMPT_FILE: &str = "joining";
/// The key with the id of the next member. An id is never used again.
const NEXT_MEMBER: &str = "next-member";

/// What a machine knows of itself, and of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Machine {
    /// The format of all files in its directory.
    #[serde(default)]
    pub version: DocumentVersion<FORMAT>,
    pub name: String,
    /// Tells it apart from other machines that have had the same name.
    pub serial: String,
    /// `None` if it only runs scenarios.
    pub member: Option<u64>,
    /// The addresses of the members, as far as it knows.
    pub addresses: Vec<String>,
    /// Whether it has founded the cluster, or restored it.
    pub is_founder: bool,
    /// Whether it has taken part in the cluster.
    pub has_started: bool,
}

impl Machine {
    /// A machine that will found a cluster.
    pub(crate) fn founder(name: &str, member: u64) -> Self {
        Self {
            version: DocumentVersion,
            name: name.to_owned(),
            serial: Uuid::new_v4().to_string(),
            member: Some(member),
            addresses: Vec::new(),
            is_founder: true,
            has_started: false,
        }
    }

    /// Reads the file of a machine that was started before.
    pub(crate) fn read(directory: &Path) -> io::Result<Option<Self>> {
        let path = directory.join(FILE);
        match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
            Ok(bytes) => {
                format::check_json(&bytes, &format!("`{}`", directory.display()))?;
                serde_json::from_slice(&bytes).map(Some).map_err(|error| {
                    io::Error::other(format!("`{}` is damaged: {error}", path.display()))
                })
            }
        }
    }

    pub(crate) fn write(&self, directory: &Path) -> io::Result<()> {
        runi_state::write_file(&directory.join(FILE), &serde_json::to_vec_pretty(self)?)
    }
}

/// A machine as the cluster knows it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct KnownMachine {
    /// `None` if it only runs scenarios.
    pub member: Option<u64>,
    pub serial: String,
    /// The key of the invitation with which it has joined, and the hash of its attempt.
    pub invitation: String,
    /// Whose scenarios it may run. Empty stands for all herds.
    pub herds: BTreeSet<String>,
    /// Whether it starts no more runs.
    #[serde(default)]
    pub is_drained: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct StoredInvitation {
    only_agent: bool,
    herds: BTreeSet<String>,
    /// The member that has joined with it. No other one can, because members get the keys of the cluster.
    used_by: Option<String>,
    /// The only machine that can join with it.
    #[serde(default)]
    only_for: Option<String>,
}

fn invitation_key(secret: &str) -> String {
    format!("{INVITATIONS}{}", blake3::hash(secret.as_bytes()).to_hex())
}

/// Joins a cluster, and stores what the machine needs from then on. `own` is an address at which no member can answer yet.
pub(crate) async fn join(
    invitation: &Invitation,
    directory: &Path,
    name: &str,
    member: bool,
    own: Option<&str>,
) -> Result<Machine, BarnError> {
    let request = JoinRequest {
        secret: invitation.secret.clone(),
        name: name.to_owned(),
        member,
        attempt: attempt(directory)?,
    };
    let mut reason = "the invitation has no addresses of other machines".to_owned();
    let others: Vec<&String> = invitation
        .addresses
        .iter()
        .filter(|address| Some(address.as_str()) != own)
        .collect();
    for (tried, address) in others
        .iter()
        .cycle()
        .take(PASSES * others.len())
        .enumerate()
    {
        // The members may be electing a leader.
        if tried > 0 && tried % others.len() == 0 {
            if !reason.contains("leader") {
                break;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let channel = secure_channel(address, &invitation.authority).map_err(io::Error::other)?;
        let mut client = MachinesClient::new(channel);
        let is_final = match tokio::time::timeout(ANSWER, client.join(request.clone())).await {
            Ok(Ok(answer)) => return Ok(accept(answer.into_inner(), invitation, directory, name)?),
            Ok(Err(status)) => {
                reason = format!("`{address}`: {}", status.message());
                !matches!(status.code(), Code::Unavailable | Code::Unknown)
            }
            Err(_) => {
                reason = format!("`{address}` does not answer");
                false
            }
        };
        // Other members would say the same.
        if is_final {
            break;
        }
    }
    Err(BarnError::Refused(format!(
        "cannot join the cluster: {reason}"
    )))
}

/// Returns a random text that proves that a second request comes from the same machine. The invitation and the name cannot prove this,
/// because other agents know both.
fn attempt(directory: &Path) -> io::Result<String> {
    let path = directory.join(ATTEMPT_FILE);
    if !path.exists() {
        std::fs::create_dir_all(directory)?;
        create_private_file(directory, &path, Uuid::new_v4().to_string().as_bytes())?;
    }
    std::fs::read_to_string(path)
}

fn accept(
    answer: JoinResponse,
    invitation: &Invitation,
    directory: &Path,
    name: &str,
) -> io::Result<Machine> {
    let JoinResponse {
        certificate,
        key,
        addresses,
        member,
        serial,
    } = answer;
    crate::leave::begin_anew(directory)?;
    let write =
        |file: &str, bytes: &[u8]| create_private_file(directory, &directory.join(file), bytes);
    match &member {
        Some(MemberKeys {
            authority_key,
            secrets_key,
            ..
        }) => {
            Authority {
                certificate: invitation.authority.clone(),
                key: authority_key.clone(),
            }
            .write(directory)?;
            write(crate::vault::FILE, secrets_key)?;
        }
        None => {
            runi_state::write_file(
                &directory.join("authority.pem"),
                invitation.authority.as_bytes(),
            )?;
            store_certificate(directory, &Certificate { certificate, key })?;
        }
    }
    let member = member.map(|member| member.id);
    let machine = Machine {
        version: DocumentVersion,
        name: name.to_owned(),
        serial,
        member,
        addresses,
        is_founder: false,
        has_started: false,
    };
    machine.write(directory)?;
    // What is left is harmless.
    let _ = std::fs::remove_file(directory.join(ATTEMPT_FILE));
    Ok(machine)
}

/// Replaces the certificate of a machine that only runs scenarios.
///
/// # Errors
/// When the directory cannot be written.
pub fn store_certificate(directory: &Path, certificate: &Certificate) -> io::Result<()> {
    // A new key without its certificate would be useless, so both are in one file.
    let path = directory.join(AGENT_FILE);
    let text = format!("{}{}", certificate.certificate, certificate.key);
    let temporary = directory.join("machine.new");
    let _ = std::fs::remove_file(&temporary);
    create_private_file(directory, &temporary, text.as_bytes())?;
    std::fs::rename(&temporary, &path)
}

/// Stores the addresses of the members for the next start of this machine.
///
/// # Errors
/// When the directory cannot be written.
pub fn remember_members(directory: &Path, addresses: &[String]) -> io::Result<()> {
    match Machine::read(directory)? {
        Some(machine) if machine.addresses != addresses => Machine {
            addresses: addresses.to_vec(),
            ..machine
        }
        .write(directory),
        _ => Ok(()),
    }
}

/// The identity of a machine that only runs scenarios.
pub(crate) fn agent_identity(directory: &Path, machine: &Machine) -> io::Result<Identity> {
    let read = |file: &str| std::fs::read_to_string(directory.join(file));
    let own = read(AGENT_FILE)?;
    // PEM allows other texts around the wanted one, so both parts can be read from the whole file.
    Ok(Identity::new(
        &machine.name,
        &read("authority.pem")?,
        own.clone(),
        own,
    ))
}

impl Cluster {
    /// A new invitation for machines.
    pub(crate) async fn invite(
        &self,
        only_agent: bool,
        herds: BTreeSet<String>,
        by: &str,
    ) -> Result<Invitation, BarnError> {
        let (transaction, invitation, _) = self.invitation(
            &StoredInvitation {
                only_agent,
                herds,
                used_by: None,
                only_for: None,
            },
            VALID,
        )?;
        self.barn
            .commit(record(transaction, by, "invited machines to join")?)
            .await?;
        Ok(invitation)
    }

    /// An invitation for the agent with this name, the transaction that stores it, and its key.
    pub(crate) fn invite_one(
        &self,
        name: &str,
        valid: Duration,
    ) -> Result<(Transaction, Invitation, String), BarnError> {
        let stored = StoredInvitation {
            only_agent: true,
            herds: BTreeSet::new(),
            used_by: None,
            only_for: Some(name.to_owned()),
        };
        self.invitation(&stored, valid.min(VALID))
    }

    fn invitation(
        &self,
        stored: &StoredInvitation,
        valid: Duration,
    ) -> Result<(Transaction, Invitation, String), BarnError> {
        let secret = URL_SAFE_NO_PAD.encode(*random::<24>()?);
        let (key, lease) = (invitation_key(&secret), Uuid::new_v4().to_string());
        let transaction = Transaction::default().put(&key, encode(stored)?).grant(
            &lease,
            SystemTime::now() + valid,
            [&key],
        );
        let addresses = self.barn.members().addresses.into_values().collect();
        Ok((
            transaction,
            Invitation {
                addresses,
                authority: self.authority.certificate.clone(),
                secret,
            },
            key,
        ))
    }

    pub(crate) async fn end_invitations(&self, by: &str) -> Result<(), BarnError> {
        self.barn.catch_up().await?;
        let invitations = self.barn.all(INVITATIONS)?;
        let removal = invitations
            .into_iter()
            .fold(Transaction::default(), |removal, invitation| {
                removal.remove(invitation.key)
            });
        self.barn
            .commit(record(removal, by, "revoked all invitations for machines")?)
            .await
            .map(drop)
    }

    /// Accepts a machine with a valid invitation.
    pub(crate) async fn accept(&self, request: &JoinRequest) -> Result<JoinResponse, Status> {
        self.barn.catch_up().await?;
        let invitation_key = invitation_key(&request.secret);
        let found = leased::<StoredInvitation>(&self.barn, &invitation_key)?;
        let (invitation, invited, _) = found.ok_or_else(|| {
            Status::permission_denied("the invitation has expired, or was revoked; `runi cluster join-token` creates another one")
        })?;
        if request.member == invitation.only_agent {
            let (made, command) = if request.member {
                ("machines that only run scenarios", "cluster agent")
            } else {
                ("members", "up")
            };
            let join = if request.member {
                "runi cluster join --agent"
            } else {
                "runi cluster join"
            };
            return Err(Status::invalid_argument(format!(
                "the token is for {made}; use `runi {command} --join` or `{join}`"
            )));
        }
        if slug(&request.name) != request.name || request.name.is_empty() {
            return Err(Status::invalid_argument(
                "the name of a machine has small letters, digits and `-`",
            ));
        }
        if let Some(name) = invitation
            .only_for
            .as_ref()
            .filter(|name| **name != request.name)
        {
            return Err(Status::permission_denied(format!(
                "the token is only for the machine `{name}`; use `--name {name}`"
            )));
        }
        let key = format!("{MACHINES}{}", request.name);
        let known = json::<KnownMachine>(&self.barn, &key)?.map(|(known, _)| known);
        let taken = || {
            let message = format!(
                "the cluster already has a machine `{0}`; use `--name`, or first `runi cluster remove {0}`",
                request.name
            );
            Status::already_exists(message)
        };
        let takes_part = |known: &KnownMachine| {
            known
                .member
                .is_some_and(|id| self.barn.members().addresses.contains_key(&id))
        };
        let attempt = format!(
            "{invitation_key}/{}",
            blake3::hash(request.attempt.as_bytes())
        );
        let machine = match known {
            // It has not got the answer to its first attempt.
            Some(known)
                if known.invitation == attempt
                    && !request.attempt.is_empty()
                    && !takes_part(&known) =>
            {
                known
            }
            Some(_) => return Err(taken()),
            None => {
                if let Some(other) = &invitation.used_by {
                    let message = format!(
                        "`{other}` has used this token; `runi cluster join-token` creates one for each member"
                    );
                    return Err(Status::permission_denied(message));
                }
                let member = if invitation.only_agent {
                    None
                } else {
                    Some(self.next_member().await?)
                };
                let serial = Uuid::new_v4().to_string();
                let machine = KnownMachine {
                    member,
                    serial,
                    invitation: attempt,
                    herds: invitation.herds.clone(),
                    is_drained: false,
                };
                let mut transaction = Transaction::default()
                    .require(&key, 0)
                    .put(&key, encode(&machine)?);
                if invitation.only_for.is_some() {
                    // The cluster may give up on it at this moment.
                    transaction = transaction.require(&invitation_key, invited);
                }
                if member.is_some() {
                    let used = StoredInvitation {
                        used_by: Some(request.name.clone()),
                        ..invitation
                    };
                    transaction = transaction
                        .require(&invitation_key, invited)
                        .put(&invitation_key, encode(&used)?);
                }
                let transaction = record(transaction, &request.name, "joined the cluster")?;
                if !self.barn.commit(transaction).await?.committed {
                    return Err(taken());
                }
                machine
            }
        };
        let KnownMachine { member, serial, .. } = machine;
        let certificate = self
            .authority
            .issue(&request.name, &serial, member.is_some(), &[])?
            .to_certificate();
        Ok(JoinResponse {
            serial,
            certificate: certificate.certificate,
            key: certificate.key,
            addresses: self.barn.members().addresses.into_values().collect(),
            member: member.map(|id| MemberKeys {
                id,
                authority_key: self.authority.key.clone(),
                secrets_key: self.vault.root_key().to_vec().into(),
            }),
        })
    }

    /// The names of the machines that start no more runs.
    pub(crate) fn drained(&self) -> Result<BTreeSet<String>, BarnError> {
        let machines = self.barn.all(MACHINES)?;
        let is_drained = |entry: &&Entry| {
            from_json::<KnownMachine>(entry).is_ok_and(|machine| machine.is_drained)
        };
        Ok(machines
            .iter()
            .filter(is_drained)
            .filter_map(|entry| Some(entry.key.strip_prefix(MACHINES)?.to_owned()))
            .collect())
    }

    /// The names of all machines.
    pub(crate) fn machine_names(&self) -> Result<Vec<String>, BarnError> {
        Ok(self
            .barn
            .all(MACHINES)?
            .iter()
            .filter_map(|entry| Some(entry.key.strip_prefix(MACHINES)?.to_owned()))
            .collect())
    }

    /// The names of the members whose disks are full.
    pub(crate) fn full_machines(&self) -> Result<BTreeSet<String>, BarnError> {
        let full = self.barn.full_members();
        if full.is_empty() {
            return Ok(BTreeSet::new());
        }
        Ok(self
            .member_names()?
            .into_iter()
            .filter(|(id, _)| full.contains(id))
            .map(|(_, name)| name)
            .collect())
    }

    /// Lets a machine start runs, or not.
    pub(crate) async fn drain(&self, name: &str, is_drained: bool, by: &str) -> Result<(), Status> {
        let key = format!("{MACHINES}{name}");
        let (machine, revision) = self.known_machine(name)?;
        let machine = encode(&KnownMachine {
            is_drained,
            ..machine
        })?;
        let action = format!(
            "{} `{name}`",
            if is_drained {
                "drained"
            } else {
                "ended the drain of"
            }
        );
        let change = record(
            Transaction::default()
                .require(&key, revision)
                .put(&key, machine),
            by,
            action,
        )?;
        match self.barn.commit(change).await?.committed {
            true => Ok(()),
            false => Err(Status::aborted(format!(
                "`{name}` was changed at the same time; try again"
            ))),
        }
    }

    /// Whether the owner of a certificate is still a part of the cluster.
    pub(crate) fn is_known(&self, owner: &Owner) -> bool {
        let Some(name) = &owner.machine else {
            return false;
        };
        json::<KnownMachine>(&self.barn, &format!("{MACHINES}{name}"))
            .is_ok_and(|known| known.is_some_and(|(known, _)| known.serial == owner.serial))
    }

    /// The herds whose scenarios an agent runs: those that it offers, as far as it may run them.
    pub(crate) fn herds_of(
        &self,
        agent: &str,
        offered: Vec<String>,
    ) -> Result<Vec<String>, BarnError> {
        let known = json::<KnownMachine>(&self.barn, &format!("{MACHINES}{agent}"))?;
        let allowed = known.map(|(known, _)| known.herds).unwrap_or_default();
        let is_offered = |herd: &String| {
            offered
                .iter()
                .any(|offered| offered == herd || offered == "*")
        };
        Ok(if allowed.is_empty() {
            offered
        } else {
            allowed.into_iter().filter(is_offered).collect()
        })
    }

    /// A new certificate for an agent.
    pub(crate) fn renew(&self, agent: &str) -> Result<Certificate, Status> {
        let known = json::<KnownMachine>(&self.barn, &format!("{MACHINES}{agent}"))?;
        let (known, _) =
            known.ok_or_else(|| Status::permission_denied("the machine was removed"))?;
        Ok(self
            .authority
            .issue(agent, &known.serial, false, &[])?
            .to_certificate())
    }

    /// The names of the members by id.
    pub(crate) fn member_names(&self) -> Result<BTreeMap<u64, String>, BarnError> {
        let machines = self.barn.all(MACHINES)?;
        let named = machines.iter().filter_map(|entry| {
            let id = from_json::<KnownMachine>(entry).ok()?.member?;
            Some((id, entry.key.strip_prefix(MACHINES)?.to_owned()))
        });
        Ok(named.collect())
    }

    pub(crate) async fn next_member(&self) -> Result<u64, BarnError> {
        loop {
            // The first member has the id 1.
            let (next, revision) = json::<u64>(&self.barn, NEXT_MEMBER)?.unwrap_or((2, 0));
            let transaction = Transaction::default()
                .require(NEXT_MEMBER, revision)
                .put(NEXT_MEMBER, encode(&(next + 1))?);
            if self.barn.commit(transaction).await?.committed {
                return Ok(next);
            }
        }
    }
}
