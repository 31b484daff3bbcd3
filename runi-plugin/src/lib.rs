//! Runs plugins within their limits on memory, fuel and time.
//!
//! A call takes bytes and returns bytes; the engine decides what they mean. [`PluginHost`] runs two
//! kinds of plugins:
//!
//! - WebAssembly components (the `wasm` feature) are sandboxed in this process. Only connectors can
//!   send HTTP requests, and only to allowlisted hosts.
//! - Subprocesses can be written in any language. They are not sandboxed, so the user must opt in
//!   with [`ALLOW_PLUGINS`].
//!
//! ```
//! use runi_model::ir::{Plugin, PluginProgram};
//! use runi_plugin::{PluginFailure, PluginHost};
//!
//! let plugin = Plugin {
//!     name: "geocode".to_owned(),
//!     program: PluginProgram::Command(vec!["./geocode".to_owned()]),
//!     digest: String::new(),
//!     hosts: Vec::new(),
//!     limits: Default::default(),
//!     files: Default::default(),
//! };
//!
//! let error = PluginHost::new(plugin.into()).prepare().unwrap_err();
//! assert_eq!(error.problem, PluginFailure::NotAllowed);
//! ```
//!
//! `wit/plugin.wit` is the interface of components, and `docs/guides/plugins.md` describes the protocol of
//! subprocesses.

#[cfg_attr(not(feature = "wasm"), path = "component_disabled.rs")]
mod component;
mod directory;
mod error;
#[cfg(feature = "wasm")]
mod http;
mod process;
#[cfg(feature = "wasm")]
mod runtime;
mod usage;

pub use error::{PluginError, PluginFailure};
pub use process::ALLOW_PLUGINS;

use runi_model::ir::{Plugin, PluginProgram};
use runi_model::lock;
use std::sync::{Arc, Mutex};

/// The interface of components, in WIT.
pub const WIT: &str = include_str!("../wit/plugin.wit");

/// One request to a plugin.
#[derive(Clone, Copy)]
pub struct PluginRequest<'a> {
    /// The function to call, such as `initials` or `xml.read`.
    pub name: &'a str,
    pub options: &'a [(String, String)],
    pub input: &'a [u8],
    /// Whether a component may reach the hosts of the plugin.
    pub is_connector: bool,
}

impl PluginRequest<'_> {
    /// The fuel grows with the input, so that one setting fits small and large files.
    fn fuel(&self, plugin: &Plugin) -> u64 {
        plugin
            .limits
            .fuel
            .saturating_mul((self.input.len() as u64).div_ceil(1 << 20).max(1))
    }
}

/// Calls one plugin, from any number of threads. Dropping the host kills its processes.
#[derive(Debug)]
pub struct PluginHost {
    plugin: Arc<Plugin>,
    /// The pool of idle processes.
    idle: Mutex<Vec<process::PluginProcess>>,
}

impl PluginHost {
    /// Creates a host. The plugin is not started until the first call.
    #[must_use]
    pub fn new(plugin: Arc<Plugin>) -> Self {
        Self {
            plugin,
            idle: Mutex::default(),
        }
    }

    /// Compiles or starts the plugin, to report errors before any rows are read.
    ///
    /// # Errors
    /// As [`PluginHost::call`].
    pub fn prepare(&self) -> Result<(), PluginError> {
        let prepared = match &self.plugin.program {
            PluginProgram::Component(file) => component::compiled(&self.plugin, file).map(drop),
            PluginProgram::Command(command) => self
                .process(command)
                .map(|process| lock(&self.idle).push(process)),
        };
        prepared.map_err(|problem| PluginError::new(&self.plugin, "", problem))
    }

    /// Calls the plugin and returns its response.
    ///
    /// # Errors
    /// When the plugin cannot start, rejects the input, fails, or exceeds a limit.
    pub fn call(&self, call: PluginRequest<'_>) -> Result<Vec<u8>, PluginError> {
        let output = match &self.plugin.program {
            _ if call.input.len() as u64 > self.plugin.limits.memory => Err(PluginFailure::Memory),
            PluginProgram::Component(file) => component::call(&self.plugin, file, call),
            PluginProgram::Command(command) => self.process(command).and_then(|mut process| {
                let output = process.call(&self.plugin, call);
                if matches!(output, Ok(_) | Err(PluginFailure::Rejected { .. })) {
                    lock(&self.idle).push(process);
                }
                output
            }),
        };
        output.map_err(|problem| {
            let mut error = PluginError::new(&self.plugin, call.name, problem);
            error.is_connector = call.is_connector;
            error
        })
    }

    fn process(&self, command: &[String]) -> Result<process::PluginProcess, PluginFailure> {
        let idle = lock(&self.idle).pop();
        idle.map_or_else(|| process::PluginProcess::start(&self.plugin, command), Ok)
    }
}
