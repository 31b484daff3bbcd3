//! The node agent: executes the runs that the cluster's leader assigns to this node.
//!
//! An [`Agent`] keeps an mTLS stream open to a server and receives orders on it. For each run, it
//!
//! 1. downloads the artifact and derives the mounts from the scenario's sources and sinks,
//! 2. creates cgroups for the CPU, memory, thread and I/O limits,
//! 3. starts a [slice](mod@slice): a process sandboxed with namespaces, Landlock and seccomp,
//! 4. streams the log, and reports the outcome and the resource usage.
//!
//! It also runs the executors that the leader assigns to it, and relays the connections between
//! them and their drivers.
//!
//! Runs continue while the cluster is unreachable. Sandboxing and limits require Linux;
//! [`Agent::unenforced`] lists the limits that the host cannot enforce.
//!
//! # Example
//!
//! Scenarios see only the agent's data directories, each of which can be dedicated to one herd:
//!
//! ```
//! use runi_model::data_directory::{DataDirectory, DirectoryScope};
//!
//! // The equivalent of `--data finance=/srv/finance`.
//! let scope = DirectoryScope::Herd("finance".to_owned());
//! let dedicated = DataDirectory::new(scope, "/srv/finance".into());
//! ```

mod agent;
mod build;
mod cgroups;
mod error;
mod executors;
mod health;
mod inventory;
mod job;
mod leftovers;
mod log;
mod memory;
mod mount_plan;
mod outcome;
mod ownership;
mod peers;
mod progress;
mod relay;
mod run;
pub mod slice;
mod steps;
mod stream;
mod usage;

pub use agent::{Agent, AgentOptions, ServerConnector};
pub use error::{CommitBuildError, LaunchError, MountError};
pub use job::JOB_REQUEST;
pub use memory::protect_memory;
pub use peers::EXECUTOR_TOKEN;
