//! Runs the code of plugins within their limits. A call takes bytes and returns bytes; the engine knows what they mean.
//!
//! ```text
//! component   WebAssembly components, in this process and without any authority
//! runtime     what all components share: their compiler, their memories and their clock
//! http        the requests that the connectors of a component may send
//! process     programs in any language, which the user has to allow
//! directory   the copy of its files in which a program runs
//! usage       what a program has used so far
//! ```
//!
//! `wit/plugin.wit` is the interface of components, and `docs/plugins.md` describes that of programs.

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

pub use error::{PluginError, Problem};
pub use process::ALLOW_PLUGINS;

use runi_model::ir::{Plugin, Program};
use runi_model::lock;
use std::sync::{Arc, Mutex};

/// The interface of components, in WIT.
pub const WIT: &str = include_str!("../wit/plugin.wit");

/// One request to a plugin.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    /// Such as `initials` or `xml.read`.
    pub name: &'a str,
    pub options: &'a [(String, String)],
    pub input: &'a [u8],
    /// Whether a component may reach the hosts of the plugin.
    pub is_connector: bool,
}

impl Call<'_> {
    /// The fuel grows with the input, so that one setting fits small and large files.
    fn fuel(&self, plugin: &Plugin) -> u64 {
        plugin
            .limits
            .fuel
            .saturating_mul((self.input.len() as u64).div_ceil(1 << 20).max(1))
    }
}

/// Calls a plugin. Several threads can do this at the same time. Dropping it ends the programs that it has started.
#[derive(Debug)]
pub struct Host {
    plugin: Arc<Plugin>,
    /// The programs that wait for a call.
    idle: Mutex<Vec<process::Process>>,
}

impl Host {
    /// Nothing starts before the first call.
    #[must_use]
    pub fn new(plugin: Arc<Plugin>) -> Self {
        Self {
            plugin,
            idle: Mutex::default(),
        }
    }

    /// Finds out whether the plugin can start.
    ///
    /// # Errors
    /// As [`Host::call`].
    pub fn prepare(&self) -> Result<(), PluginError> {
        let prepared = match &self.plugin.program {
            Program::Component(file) => component::compiled(&self.plugin, file).map(drop),
            Program::Command(command) => self
                .process(command)
                .map(|process| lock(&self.idle).push(process)),
        };
        prepared.map_err(|problem| PluginError::new(&self.plugin, "", problem))
    }

    /// # Errors
    /// When the plugin cannot start, refuses the input, fails, or exceeds a limit.
    pub fn call(&self, call: Call<'_>) -> Result<Vec<u8>, PluginError> {
        let output = match &self.plugin.program {
            _ if call.input.len() as u64 > self.plugin.limits.memory => Err(Problem::Memory),
            Program::Component(file) => component::call(&self.plugin, file, call),
            Program::Command(command) => self.process(command).and_then(|mut process| {
                let output = process.call(&self.plugin, call);
                if matches!(output, Ok(_) | Err(Problem::Refused { .. })) {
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

    fn process(&self, command: &[String]) -> Result<process::Process, Problem> {
        let idle = lock(&self.idle).pop();
        idle.map_or_else(|| process::Process::start(&self.plugin, command), Ok)
    }
}
