//! Runs this process as a cluster node. Only this module uses `runi-cluster` and `runi-agent`;
//! without the `cluster` feature, `disabled.rs` replaces it.

mod agent;
mod membership;
mod server;
mod slice;

pub(crate) use agent::run_agent;
pub(crate) use membership::{join, leave, restore};
pub(crate) use server::run_server;
pub(crate) use slice::enter_slice;
