//! Replaces the `node` module in builds without the `cluster` feature.

use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, write_stderr};
use crate::slice::SliceRequest;
use runi_model::error::MissingFeature;
use std::process::ExitCode;

pub(crate) use self::{
    unavailable as join, unavailable as leave, unavailable as restore, unavailable as run_agent,
    unavailable as run_server,
};

const MISSING: MissingFeature = MissingFeature::new("cluster", "cluster servers and agents");

pub(crate) fn unavailable<A>(_: &A, _: &GlobalArgs, _: &Shell) -> Result<Exit, CommandError> {
    Err(MISSING.into())
}

pub(crate) fn enter_slice() -> Result<SliceRequest, ExitCode> {
    write_stderr(false, &format!("error: {MISSING}"));
    Err(Exit::Environment.into())
}
