//! The interface of a cluster, as `proto/runi/v1/cluster.proto` defines it, and a client.

mod client;
mod invitation;
mod jobs;
pub mod json;
mod overrides;

pub use client::{Client, Credentials, LoginsClient, SERVER_NAME, connect, secure_channel};
pub use invitation::{Invitation, Location, audience};
pub use jobs::MAX_JOB;

use std::fmt;

/// The messages and services, which are generated.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
pub mod v1 {
    tonic::include_proto!("runi.v1");
}

/// The descriptors of all messages and services, with their HTTP routes and comments.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The greatest size of a message in bytes. Artifacts are the largest ones.
pub const MAX_MESSAGE: usize = 64 << 20;

/// The metadata of an answer, once for each thing that the caller may not have meant although the call has succeeded. Its values are UTF-8.
pub const WARNING: &str = "runi-warning-bin";

/// Messages with secrets show only their names.
macro_rules! without_content {
    ($($message:ident)*) => {
        $(impl fmt::Debug for v1::$message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(concat!(stringify!($message), "(…)"))
            }
        })*
    };
}

without_content!(BackupPart Certificate JoinRequest JoinResponse JoinToken LogInRequest MemberKeys NewAccount NewToken SetSecretRequest Start);
without_content!(Erasure JobOutput Replay StartJobRequest);
