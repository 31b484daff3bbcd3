//! Replaces `component` in builds without the `wasm` feature.

use crate::{PluginFailure, PluginRequest};
use runi_model::ir::Plugin;
use std::convert::Infallible;

pub(crate) fn compiled(_: &Plugin, _: &str) -> Result<Infallible, PluginFailure> {
    Err(PluginFailure::WasmDisabled)
}

pub(crate) fn call(_: &Plugin, _: &str, _: PluginRequest<'_>) -> Result<Vec<u8>, PluginFailure> {
    Err(PluginFailure::WasmDisabled)
}
