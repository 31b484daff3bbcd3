//! The plugin hosts of one run. Functions receive them through DataFusion's configuration, so no
//! plugin can run during a check.

use crate::error::QueryError;
use datafusion::common::config::{ConfigEntry, ConfigExtension, ConfigOptions, ExtensionOptions};
use datafusion::common::{Result, config_err};
use runi_model::ir::Plugin;
use runi_model::lock;
use runi_plugin::{PluginError, PluginFailure, PluginHost};
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

/// The plugin hosts of one run, and the first failure among them.
#[derive(Debug, Clone, Default)]
pub struct PluginCalls {
    /// Whether errors may quote a plugin, because the run has no sensitive values.
    pub reveals: bool,
    /// By the name of the plugin.
    hosts: Arc<Mutex<BTreeMap<String, Arc<PluginHost>>>>,
    failure: Arc<OnceLock<PluginError>>,
}

impl PluginCalls {
    pub fn new(reveals: bool) -> Self {
        Self {
            reveals,
            ..Self::default()
        }
    }

    /// The plugin hosts in a configuration. `None` outside of a run.
    pub fn in_config(options: &ConfigOptions) -> Option<&Self> {
        options.extensions.get::<Self>()
    }

    pub(crate) fn host(&self, plugin: &Arc<Plugin>) -> Arc<PluginHost> {
        Arc::clone(
            lock(&self.hosts)
                .entry(plugin.name.clone())
                .or_insert_with(|| Arc::new(PluginHost::new(Arc::clone(plugin)))),
        )
    }

    /// Makes a call, unless an earlier one has failed.
    ///
    /// The engine assumes that an error is caused by a row, and bisects the batch to find it. That
    /// is only true for [`PluginFailure::Rejected`]. After any other failure, all calls fail fast,
    /// and [`PluginCalls::check`] stops the run.
    pub(super) fn guard<T>(
        &self,
        call: impl FnOnce() -> Result<T, PluginError>,
    ) -> Result<T, PluginError> {
        if let Some(failure) = self.failure.get() {
            return Err(failure.clone());
        }
        call().map_err(|error| {
            let error = if self.reveals {
                error.revealed()
            } else {
                error
            };
            if matches!(error.problem, PluginFailure::Rejected { .. }) {
                error
            } else {
                self.failure.get_or_init(|| error).clone()
            }
        })
    }

    /// Returns the first plugin failure, if there was one.
    pub(crate) fn check(&self) -> Result<(), QueryError> {
        self.failure
            .get()
            .map_or(Ok(()), |failure| Err(failure.clone().into()))
    }
}

impl ConfigExtension for PluginCalls {
    const PREFIX: &'static str = "plugins";
}

impl ExtensionOptions for PluginCalls {
    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }

    fn cloned(&self) -> Box<dyn ExtensionOptions> {
        Box::new(self.clone())
    }

    fn set(&mut self, key: &str, _: &str) -> Result<()> {
        config_err!("`{key}` cannot be set: it belongs to the run")
    }

    fn entries(&self) -> Vec<ConfigEntry> {
        Vec::new()
    }
}
