//! A slice is a sandboxed process: it sees only the files that its scenario declares, within
//! resource limits.
//!
//! The agent starts `runi slice` and writes a [`Slice`] to its standard input. The process
//! sandboxes itself with [`Slice::enter`] and continues as the requested command. There is no
//! `exec`, so the new root needs no binaries and secrets stay in memory.

#[cfg(target_os = "linux")]
mod filter;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "linux")]
mod mounts;
#[cfg(target_os = "linux")]
mod network;

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use zeroize::{Zeroize, Zeroizing};

/// The path of the egress proxy's socket inside the slice.
pub(crate) const SOCKET: &str = "/run/network.sock";
/// The path of the socket through which a driver or an executor reaches its peers.
pub(crate) const PEER_SOCKET: &str = "/run/peers.sock";
/// The spill directory inside the slice of a step or an executor.
pub const SPILLS: &str = "/spills";

/// The host name of all peers inside a slice. Each peer has its own [`peer_port`].
pub(crate) const PEER_HOST: &str = "peers.runi.internal";
/// Below the range of ephemeral ports.
const FIRST_PEER_PORT: usize = 24110;

/// The port at which a slice reaches the driver, which has the number 0, or an executor. It is the
/// same in every slice, because the driver tells executors where to find each other.
pub(crate) fn peer_port(number: usize) -> usize {
    FIRST_PEER_PORT + number
}

/// Splits `HOST:PORT`.
pub(crate) fn host_and_port(listed: &str) -> (&str, &str) {
    listed.rsplit_once(':').unwrap_or((listed, ""))
}

/// The address of an allowlisted host inside the slice. All ports of a host share it, because a
/// resolver may return only the first match.
pub(crate) fn address_of(listed: &str, hosts: &[String]) -> String {
    // IP addresses bypass the resolver.
    if let Ok(address) = host_and_port(listed).0.parse::<Ipv4Addr>() {
        return address.to_string();
    }
    let first = hosts
        .iter()
        .position(|other| host_and_port(other).0 == host_and_port(listed).0);
    // The allowlist may contain one of these addresses, which Debian assigns to the host name.
    let is_free = |address: &String| {
        hosts
            .iter()
            .all(|other| host_and_port(other).0 != address.as_str())
    };
    (1..=u8::MAX)
        .map(|number| format!("127.0.1.{number}"))
        .filter(is_free)
        .nth(first.unwrap_or_default())
        .unwrap_or_default()
}

/// The maximum size of a serialized [`Slice`], in bytes.
const MAX_INPUT: u32 = 16 << 20;

/// The exit code when sandboxing fails. No `runi` command uses it.
pub const NOT_ISOLATED: u8 = 70;
/// A slice that is killed by a signal exits with this value plus the signal number.
pub(crate) const SIGNALLED: i32 = 128;

#[derive(Serialize, Deserialize)]
pub struct Slice {
    /// The working directory.
    pub(crate) root: PathBuf,
    pub(crate) mounts: Vec<Mount>,
    /// Paths inside the mounts that appear empty and read-only.
    pub(crate) hidden: Vec<PathBuf>,
    /// The directories with ADBC drivers, if the slice may load one. Only they and the system's
    /// libraries are mounted as executable.
    #[serde(default)]
    pub(crate) drivers: Vec<PathBuf>,
    /// An empty directory, on which the new root is mounted.
    pub(crate) mount_point: PathBuf,
    /// The cgroups that the process joins.
    pub(crate) groups: Vec<PathBuf>,
    pub(crate) hostname: String,
    /// Whether the slice has unrestricted access to the node's network.
    pub(crate) network: bool,
    /// The allowed `host:port` pairs, if `network` is false.
    pub(crate) hosts: Vec<String>,
    /// Only for a driver or an executor.
    #[serde(default)]
    pub(crate) peers: Option<PeerNetwork>,
    /// The maximum size of temporary files in bytes.
    pub(crate) temporary: u64,
    /// The contents of small files by path.
    pub(crate) files: BTreeMap<PathBuf, Vec<u8>>,
    /// The command, such as `run`, and its arguments. Empty for a step's slice.
    pub arguments: Vec<String>,
    /// The steps that run in their own slices, by name.
    #[serde(default)]
    pub steps: BTreeMap<String, StepSocket>,
    /// Secret values by reference, such as `secret://finance/mask-key`.
    pub(crate) secrets: BTreeMap<String, Vec<u8>>,
}

/// How a slice is connected to the driver and the executors of its run. See [`crate::peers`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PeerNetwork {
    /// The loopback address of [`PEER_HOST`] in this slice.
    pub address: Ipv4Addr,
    /// The number of peers, including this one.
    pub count: usize,
    /// The host path at which the slice creates the socket for connections from its peers.
    pub inbound: PathBuf,
}

/// The socket and limits of a step's slice.
#[derive(Debug, Serialize, Deserialize)]
pub struct StepSocket {
    pub path: PathBuf,
    /// The engine's memory budget, in bytes.
    pub memory: u64,
    /// The CPU limit in cores, rounded up.
    pub cores: u64,
}

impl Drop for Slice {
    fn drop(&mut self) {
        self.secrets.values_mut().for_each(Zeroize::zeroize);
    }
}

/// Omits the secrets.
impl fmt::Debug for Slice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Slice")
            .field("root", &self.root)
            .field("mounts", &self.mounts)
            .field("arguments", &self.arguments)
            .finish_non_exhaustive()
    }
}

/// A bind mount of a host file or directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Mount {
    /// The path inside the slice.
    pub target: PathBuf,
    /// The host directory that symbolic links must not escape.
    pub base: PathBuf,
    /// The source path, relative to `base`.
    pub path: PathBuf,
    pub writable: bool,
}

impl Slice {
    /// Reads the slice description that the agent wrote to stdin.
    ///
    /// # Errors
    /// When the process was not started by an agent.
    pub fn from_agent() -> io::Result<Self> {
        let not_from_agent = |_| io::Error::other("only an agent can start a slice");
        let mut length = [0; 4];
        let mut input = io::stdin().lock();
        input.read_exact(&mut length).map_err(not_from_agent)?;
        let mut text = Zeroizing::new(vec![0; u32::from_be_bytes(length).min(MAX_INPUT) as usize]);
        input.read_exact(&mut text).map_err(not_from_agent)?;
        serde_json::from_slice(&text)
            .map_err(|_| io::Error::other("only an agent can start a slice"))
    }

    /// Serializes the slice for [`Self::from_agent`]. The agent keeps stdin open, because the slice
    /// exits when it closes.
    ///
    /// # Errors
    /// When it is too long.
    pub(crate) fn to_input(&self) -> io::Result<Zeroizing<Vec<u8>>> {
        let text = Zeroizing::new(serde_json::to_vec(self)?);
        let length = u32::try_from(text.len())
            .ok()
            .filter(|length| *length <= MAX_INPUT);
        let length =
            length.ok_or_else(|| io::Error::other("the run has too many files and secrets"))?;
        Ok(Zeroizing::new(
            [length.to_be_bytes().as_slice(), &text].concat(),
        ))
    }

    /// Whether this slice executes a single step. Its stdout is then a listening socket for the
    /// main slice.
    #[must_use]
    pub fn is_step(&self) -> bool {
        self.arguments.is_empty()
    }

    /// Whether this slice is a driver or an executor.
    #[must_use]
    pub fn has_peers(&self) -> bool {
        self.peers.is_some()
    }

    /// Makes this slice a driver or an executor, in which [`PEER_HOST`] can be resolved.
    pub(crate) fn add_peers(&mut self, peers: PeerNetwork) {
        let hosts = self.files.entry("/etc/hosts".into()).or_default();
        if self.network {
            *hosts = std::fs::read("/etc/hosts").unwrap_or_default();
        }
        hosts.extend(format!("\n{} {PEER_HOST}\n", peers.address).into_bytes());

        if !self.network {
            let only_files = b"hosts: files\n".to_vec();
            self.files.insert("/etc/nsswitch.conf".into(), only_files);
        }
        self.peers = Some(peers);
    }

    /// Takes the secret values, by reference. They are zeroized on drop.
    pub fn take_secrets(&mut self) -> BTreeMap<String, Zeroizing<Vec<u8>>> {
        std::mem::take(&mut self.secrets)
            .into_iter()
            .map(|(reference, value)| (reference, Zeroizing::new(value)))
            .collect()
    }

    /// Sandboxes this process, which must be single-threaded. Returns only inside the sandbox.
    ///
    /// A driver or an executor gets the listener for connections from its peers, because the sandbox
    /// does not allow it to listen.
    ///
    /// # Errors
    ///
    /// When the system denies a sandboxing step. The process must then exit.
    #[cfg(target_os = "linux")]
    pub fn enter(&self) -> io::Result<Option<TcpListener>> {
        linux::enter(self)
    }

    /// Changes to the working directory. Only Linux supports sandboxing.
    ///
    /// # Errors
    /// When the directory does not exist.
    #[cfg(not(target_os = "linux"))]
    pub fn enter(&self) -> io::Result<Option<TcpListener>> {
        std::env::set_current_dir(&self.root).map(|()| None)
    }
}
