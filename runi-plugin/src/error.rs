//! Errors from plugin calls.

use crate::ALLOW_PLUGINS;
use runi_model::diagnostics::plugins::{
    PLUGIN_FAILED, PLUGIN_LIMIT, PLUGIN_NOT_ALLOWED, PLUGIN_RESULT,
};
use runi_model::error::MissingFeature;
use runi_model::ir::{Plugin, PluginLimits};
use runi_model::text;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum number of characters quoted from a plugin's message.
const MAX_MESSAGE: usize = 400;

const NO_WASM: MissingFeature = MissingFeature::new("wasm", "WebAssembly plugins");

/// Why a call failed. `message` comes from the plugin, and may quote its input.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PluginFailure {
    NotAllowed,
    /// The plugin is a component, and this build lacks the `wasm` feature.
    WasmDisabled,
    /// `why` is a main clause. The plugin has not seen any rows yet.
    CannotStart {
        why: String,
    },
    /// The plugin rejected its input.
    Rejected {
        message: String,
    },
    /// The plugin trapped, crashed or exited. `how` contains no row values.
    Failed {
        how: String,
        message: String,
    },
    Memory,
    Fuel,
    Timeout,
    /// `what` continues the sentence after "has returned", and has no values.
    WrongResult {
        what: String,
    },
}

/// A failed plugin call. The plugin's own message may contain sensitive values, so it is only
/// displayed after [`PluginError::revealed`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub struct PluginError {
    plugin: Box<str>,
    /// Empty before the first call.
    call: Box<str>,
    limits: PluginLimits,
    pub problem: PluginFailure,
    is_revealed: bool,
    pub(crate) is_connector: bool,
}

impl PluginError {
    #[must_use]
    pub fn new(plugin: &Plugin, call: &str, problem: PluginFailure) -> Self {
        Self {
            plugin: plugin.name.as_str().into(),
            call: call.into(),
            limits: plugin.limits,
            problem,
            is_revealed: false,
            is_connector: false,
        }
    }

    /// Shows the plugin's message. Only for runs without sensitive values.
    #[must_use]
    pub fn revealed(self) -> Self {
        Self {
            is_revealed: true,
            ..self
        }
    }

    /// Redacts a secret from the plugin's message. Its alphanumeric parts are redacted too, in case
    /// the plugin escaped the rest.
    #[must_use]
    pub fn without(mut self, secret: &str) -> Self {
        let texts = match &mut self.problem {
            PluginFailure::Rejected { message } => vec![message],
            PluginFailure::Failed { how, message } => vec![how, message],
            _ => Vec::new(),
        };
        let parts = secret
            .split(|c: char| !c.is_ascii_alphanumeric())
            .filter(|part| part.len() > 3);
        let parts: Vec<&str> = [secret.trim()]
            .into_iter()
            .filter(|whole| !whole.is_empty())
            .chain(parts)
            .collect();
        for text in texts {
            parts
                .iter()
                .for_each(|part| *text = text.replace(part, "***"));
        }
        self
    }

    /// The stable code, which `runi explain` explains.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self.problem {
            PluginFailure::NotAllowed => PLUGIN_NOT_ALLOWED.id,
            PluginFailure::WasmDisabled => NO_WASM.code(),
            PluginFailure::CannotStart { .. }
            | PluginFailure::Rejected { .. }
            | PluginFailure::Failed { .. } => PLUGIN_FAILED.id,
            PluginFailure::Memory | PluginFailure::Fuel | PluginFailure::Timeout => PLUGIN_LIMIT.id,
            PluginFailure::WrongResult { .. } => PLUGIN_RESULT.id,
        }
    }

    /// Whether the cause is in the environment, rather than in the workspace or its data.
    #[must_use]
    pub fn is_environmental(&self) -> bool {
        match self.problem {
            // The remote service may recover, so `@retry` applies.
            PluginFailure::Rejected { .. } | PluginFailure::Failed { .. } => self.is_connector,
            PluginFailure::NotAllowed
            | PluginFailure::WasmDisabled
            | PluginFailure::CannotStart { .. }
            | PluginFailure::Timeout => true,
            PluginFailure::Memory | PluginFailure::Fuel | PluginFailure::WrongResult { .. } => {
                false
            }
        }
    }

    fn message(&self, message: &str) -> String {
        match one_line(message) {
            message if message.is_empty() => message,
            message if self.is_revealed => format!(": {message}"),
            _ => "; its message is hidden, because it may have sensitive values".to_owned(),
        }
    }
}

/// Truncates a plugin's message, and strips terminal control characters.
pub(crate) fn one_line(text: &str) -> String {
    let words: Vec<&str> = text
        .split(|c: char| c.is_whitespace() || c.is_control())
        .filter(|word| !word.is_empty())
        .take(MAX_MESSAGE)
        .collect();
    words.join(" ").chars().take(MAX_MESSAGE).collect()
}

impl fmt::Display for PluginError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            plugin,
            call,
            limits,
            ..
        } = self;
        if !call.is_empty()
            && !matches!(
                self.problem,
                PluginFailure::NotAllowed
                    | PluginFailure::WasmDisabled
                    | PluginFailure::CannotStart { .. }
            )
        {
            write!(f, "`{call}` of ")?;
        }
        write!(f, "plugin `{plugin}` ")?;

        let allow = |setting: String| {
            format!(
                "correct the plugin, or write `{setting}` under `[plugins.{plugin}]` in \
                 `Runi.toml`"
            )
        };
        match &self.problem {
            PluginFailure::NotAllowed => write!(
                f,
                "is a program, which can do everything that you can; if you trust it, allow it \
                 with `export {ALLOW_PLUGINS}={plugin}`"
            ),
            PluginFailure::WasmDisabled => write!(f, "cannot start: {NO_WASM}"),
            PluginFailure::CannotStart { why } => write!(f, "cannot start: {}", one_line(why)),
            PluginFailure::Rejected { message } => {
                write!(f, "has returned an error{}", self.message(message))
            }
            PluginFailure::Failed { how, message } => {
                write!(f, "has failed ({}){}", one_line(how), self.message(message))
            }
            PluginFailure::Memory => {
                let more = allow(format!(
                    "memory = \"{}MiB\"",
                    limits.memory.div_ceil(1 << 19)
                ));
                write!(
                    f,
                    "needs more than {} of memory; {more}",
                    text::bytes(limits.memory)
                )
            }
            PluginFailure::Fuel => write!(
                f,
                "has used up its fuel; {}",
                allow(format!("fuel = {}", limits.fuel.saturating_mul(10)))
            ),
            PluginFailure::Timeout => {
                let more = allow(format!(
                    "timeout = \"{}s\"",
                    limits.timeout.ms.div_ceil(100)
                ));
                write!(f, "did not respond within {}; {more}", limits.timeout)
            }
            PluginFailure::WrongResult { what } => write!(
                f,
                "has returned {}; correct the plugin or its `Plugin.toml`",
                one_line(what)
            ),
        }
    }
}
