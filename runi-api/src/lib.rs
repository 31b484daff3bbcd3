//! The cluster API: generated gRPC messages and services, and a client.
//!
//! `proto/runi/v1/cluster.proto` is the source of truth for gRPC, REST and the OpenAPI document.
//!
//! | Service | Used by | Credential |
//! |---|---|---|
//! | `Cluster` | users and automation, through [`connect`] | bearer token |
//! | `Logins` | users and CI jobs | OIDC ID token |
//! | `Nodes` | joining nodes | join token |
//! | `Agents` | node agents | mTLS certificate |
//!
//! # Example
//!
//! ```
//! use runi_api::v1::ListRunsRequest;
//!
//! let request = ListRunsRequest {
//!     workspace: "shop".to_owned(),
//!     page_size: 20,
//!     ..Default::default()
//! };
//!
//! // The REST API uses the same messages, as JSON.
//! assert_eq!(runi_api::json::value(&request)["pageSize"], 20);
//! ```

mod client;
mod jobs;
mod join_token;
pub mod json;
mod overrides;
mod status;

pub use client::{
    AgentClient, Client, ConnectError, Credentials, LoginsClient, SERVER_NAME, connect,
    connect_agent, is_url, secure_channel,
};
pub use jobs::MAX_JOB;
pub use join_token::{JoinToken, Location, ParseTokenError, audience};
pub use status::{is_leader_unavailable, leader_unavailable};

use std::fmt;

/// The generated messages and services.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
pub mod v1 {
    tonic::include_proto!("runi.v1");
}

/// The descriptors of all messages and services, with their HTTP routes and comments.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The maximum size of a message in bytes. Artifacts are the largest ones.
pub const MAX_MESSAGE: usize = 64 << 20;

/// The response metadata key for warnings on a successful call. It may repeat, and its values are
/// UTF-8.
pub const WARNING: &str = "runi-warning-bin";

/// Implements a redacted `Debug` for messages that carry secrets.
macro_rules! redacted_debug {
    ($($message:ident)*) => {
        $(impl fmt::Debug for v1::$message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(concat!(stringify!($message), "(…)"))
            }
        })*
    };
}

redacted_debug!(
    AccessToken BackupPart BackupRequest JoinRequest CreateJoinTokenResponse LogInRequest RefreshRequest
    NewAccount NewToken SetSecretRequest Start Erasure JobOutput Replay StartJobRequest
);
