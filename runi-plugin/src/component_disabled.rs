//! Replaces `component` in builds without the `wasm` feature.

use crate::{Call, Problem};
use runi_model::ir::Plugin;
use std::convert::Infallible;

pub(crate) fn compiled(_: &Plugin, _: &str) -> Result<Infallible, Problem> {
    Err(Problem::WasmDisabled)
}

pub(crate) fn call(_: &Plugin, _: &str, _: Call<'_>) -> Result<Vec<u8>, Problem> {
    Err(Problem::WasmDisabled)
}
