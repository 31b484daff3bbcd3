//! Size limits for values, derived from the memory limit of the run. DataFusion passes them to
//! functions as part of its configuration.

use datafusion::common::config::{ConfigEntry, ConfigExtension, ConfigOptions, ExtensionOptions};
use datafusion::common::{Result, config_err};
use std::any::Any;

const MIB: u64 = 1 << 20;

/// The maximum size of one value, and of all values in a batch together, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct SizeLimits {
    pub(crate) value: u64,
    pub batch: u64,
}

impl SizeLimits {
    /// 1/64 of the memory limit for one value and 1/4 for a batch, in whole MiB. The minimum leaves
    /// room for a batch of ordinary values, and the maximum keeps a batch within what Arrow can
    /// address.
    pub(crate) fn for_memory(memory: usize) -> Self {
        let memory = memory as u64;
        let share = |part: u64, least: u64, most: u64| {
            (memory / part / MIB * MIB).clamp(least * MIB, most * MIB)
        };
        Self {
            value: share(64, 1, 16),
            batch: share(4, 16, 256),
        }
    }

    /// The limits in a configuration, or the default limits.
    pub fn in_config(options: &ConfigOptions) -> Self {
        options
            .extensions
            .get::<Self>()
            .copied()
            .unwrap_or_default()
    }
}

impl Default for SizeLimits {
    fn default() -> Self {
        Self::for_memory(usize::MAX)
    }
}

impl ConfigExtension for SizeLimits {
    const PREFIX: &'static str = "runi";
}

impl ExtensionOptions for SizeLimits {
    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }

    fn cloned(&self) -> Box<dyn ExtensionOptions> {
        Box::new(*self)
    }

    fn set(&mut self, key: &str, _: &str) -> Result<()> {
        config_err!("`{key}` cannot be set: it is derived from the memory limit of the run")
    }

    fn entries(&self) -> Vec<ConfigEntry> {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_have_a_minimum_and_a_maximum() {
        for (memory, value, batch) in [
            (0, 1, 16),
            (32 << 20, 1, 16),
            (128 << 20, 2, 32),
            (300_000_000, 4, 71),
            (1 << 30, 16, 256),
            (64 << 30, 16, 256),
        ] {
            assert_eq!(
                SizeLimits::for_memory(memory),
                SizeLimits {
                    value: value * MIB,
                    batch: batch * MIB
                },
                "{memory}"
            );
        }
    }
}
