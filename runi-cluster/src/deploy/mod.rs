//! What the cluster should run: artifacts, deployments, approvals, overrides, drift and Git
//! sources.

pub(crate) mod approvals;
pub(crate) mod artifacts;
pub(crate) mod broken_inputs;
pub(crate) mod consumers;
pub(crate) mod datasets;
pub(crate) mod deployment;
pub(crate) mod drift;
pub(crate) mod git;
pub(crate) mod herds;
pub(crate) mod overrides;
pub(crate) mod ownership;
pub(crate) mod policy;
pub(crate) mod sandbox;
mod sink_change;
pub(crate) mod storage;
