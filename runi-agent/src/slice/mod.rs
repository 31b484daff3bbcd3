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
use std::path::PathBuf;
use zeroize::{Zeroize, Zeroizing};

/// The socket file to the agent, inside the slice.
pub(crate) const SOCKET: &str = "/run/network.sock";
/// The directory for temporary files in the slice of a step.
pub const SPILLS: &str = "/spills";

/// Splits `HOST:PORT`.
pub(crate) fn host_and_port(listed: &str) -> (&str, &str) {
    listed.rsplit_once(':').unwrap_or((listed, ""))
}

/// The address of a listed host, inside the slice. All ports of a host have the same one, because a
/// resolver may return only the first.
pub(crate) fn address_of(listed: &str, hosts: &[String]) -> String {
    // No resolver is asked for an address.
    if let Ok(address) = host_and_port(listed).0.parse::<std::net::Ipv4Addr>() {
        return address.to_string();
    }
    let first = hosts
        .iter()
        .position(|other| host_and_port(other).0 == host_and_port(listed).0);
    // The list may have one of these addresses, which Debian gives to a node's name.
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

/// The maximum length of the input, in bytes.
const MAX_INPUT: u32 = 16 << 20;

/// The exit code if the process cannot be isolated. No command of Runi uses it.
pub const NOT_ISOLATED: u8 = 70;
/// If a signal kills the process in the slice, the exit code is this plus the number of the signal.
pub(crate) const SIGNALLED: i32 = 128;

#[derive(Serialize, Deserialize)]
pub struct Slice {
    /// The directory at which relative paths start.
    pub(crate) root: PathBuf,
    pub(crate) mounts: Vec<Mount>,
    /// An empty directory, on which the new root is mounted.
    pub(crate) mount_point: PathBuf,
    /// The cgroups that the process joins.
    pub(crate) groups: Vec<PathBuf>,
    pub(crate) hostname: String,
    /// Whether it may use the network of the node.
    pub(crate) network: bool,
    /// Without `network`, it can reach only these hosts with their ports.
    pub(crate) hosts: Vec<String>,
    /// The maximum size of temporary files in bytes.
    pub(crate) temporary: u64,
    /// The contents of small files by path.
    pub(crate) files: BTreeMap<PathBuf, Vec<u8>>,
    /// The command, such as `run`, and its arguments. The slice of a step has none.
    pub arguments: Vec<String>,
    /// The steps of the run that have slices of their own, by name.
    #[serde(default)]
    pub steps: BTreeMap<String, StepSocket>,
    /// The latest outputs of the upstream scenarios.
    #[serde(default)]
    pub written: Vec<String>,
    /// By reference, such as `secret://finance/mask-key`.
    pub(crate) secrets: BTreeMap<String, Vec<u8>>,
}

/// How a run reaches the slice of a step.
#[derive(Debug, Serialize, Deserialize)]
pub struct StepSocket {
    pub path: PathBuf,
    /// What the engine may use there, in bytes.
    pub memory: u64,
    /// The cores that it may use, rounded up.
    pub cores: u64,
}

impl Drop for Slice {
    fn drop(&mut self) {
        self.secrets.values_mut().for_each(Zeroize::zeroize);
    }
}

/// Secrets cannot be printed.
impl fmt::Debug for Slice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Slice")
            .field("root", &self.root)
            .field("mounts", &self.mounts)
            .field("arguments", &self.arguments)
            .finish_non_exhaustive()
    }
}

/// A file or directory of the node that is visible in a slice.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Mount {
    /// Where it is visible.
    pub target: PathBuf,
    /// A directory that links must not leave.
    pub base: PathBuf,
    /// Relative to `base`.
    pub path: PathBuf,
    pub writable: bool,
}

impl Slice {
    /// Reads what the agent has written to the standard input.
    ///
    /// # Errors
    /// When the process was not started by an agent.
    pub fn from_agent() -> io::Result<Self> {
        let refused = |_| io::Error::other("only an agent can start a slice");
        let mut length = [0; 4];
        let mut input = io::stdin().lock();
        input.read_exact(&mut length).map_err(refused)?;
        let mut text = Zeroizing::new(vec![0; u32::from_be_bytes(length).min(MAX_INPUT) as usize]);
        input.read_exact(&mut text).map_err(refused)?;
        serde_json::from_slice(&text)
            .map_err(|_| io::Error::other("only an agent can start a slice"))
    }

    /// What [`Self::from_agent`] reads. The agent keeps the input open, because the slice ends with
    /// it.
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

    /// Whether it computes a step. Its standard output is then a socket that accepts connections
    /// from the run.
    #[must_use]
    pub fn is_for_a_step(&self) -> bool {
        self.arguments.is_empty()
    }

    /// The secrets for the command, by reference.
    pub fn take_secrets(&mut self) -> BTreeMap<String, Zeroizing<Vec<u8>>> {
        std::mem::take(&mut self.secrets)
            .into_iter()
            .map(|(reference, value)| (reference, Zeroizing::new(value)))
            .collect()
    }

    /// Isolates this process, which must have only one thread. Returns only inside the slice.
    ///
    /// # Errors
    /// When the system does not allow it. The process must end then.
    #[cfg(target_os = "linux")]
    pub fn enter(&self) -> io::Result<()> {
        linux::enter(self)
    }

    /// Only Linux can isolate processes.
    ///
    /// # Errors
    /// When the directory does not exist.
    #[cfg(not(target_os = "linux"))]
    pub fn enter(&self) -> io::Result<()> {
        std::env::set_current_dir(&self.root)
    }
}
