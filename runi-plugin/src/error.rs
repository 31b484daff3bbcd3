//! Why a call of a plugin has no result.

use crate::ALLOW_PLUGINS;
use runi_model::diagnostics::plugins::{
    PLUGIN_FAILED, PLUGIN_LIMIT, PLUGIN_NOT_ALLOWED, PLUGIN_RESULT,
};
use runi_model::error::MissingFeature;
use runi_model::ir::{Plugin, PluginLimits};
use runi_model::text;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum number of characters that an error shows of the words of a plugin.
const MAX_SAID: usize = 400;

const NO_WASM: MissingFeature = MissingFeature::new("wasm", "WebAssembly plugins");

/// `said` is what the plugin itself has said. It may quote its input.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Problem {
    NotAllowed,
    /// The plugin is a component, and this build lacks the `wasm` feature.
    WasmDisabled,
    /// `why` is a main clause. The plugin has not seen any rows yet.
    CannotStart {
        why: String,
    },
    /// It has returned an error.
    Refused {
        said: String,
    },
    /// It has trapped, crashed or ended. `how` is a phrase without values.
    Failed {
        how: String,
        said: String,
    },
    Memory,
    Fuel,
    Timeout,
    /// `what` continues the sentence after "has returned", and has no values.
    WrongResult {
        what: String,
    },
}

/// Its text has the words of the plugin only after [`PluginError::revealed`], because they may contain sensitive values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub struct PluginError {
    plugin: Box<str>,
    /// Empty before the first call.
    call: Box<str>,
    limits: PluginLimits,
    pub problem: Problem,
    is_revealed: bool,
    pub(crate) is_connector: bool,
}

impl PluginError {
    #[must_use]
    pub fn new(plugin: &Plugin, call: &str, problem: Problem) -> Self {
        Self {
            plugin: plugin.name.as_str().into(),
            call: call.into(),
            limits: plugin.limits,
            problem,
            is_revealed: false,
            is_connector: false,
        }
    }

    /// For a run without sensitive values.
    #[must_use]
    pub fn revealed(self) -> Self {
        Self {
            is_revealed: true,
            ..self
        }
    }

    /// Removes a secret from the words of the plugin. These may have escaped some of its characters, so its parts are removed, too.
    #[must_use]
    pub fn without(mut self, secret: &str) -> Self {
        let texts = match &mut self.problem {
            Problem::Refused { said } => vec![said],
            Problem::Failed { how, said } => vec![how, said],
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
            Problem::NotAllowed => PLUGIN_NOT_ALLOWED.id,
            Problem::WasmDisabled => NO_WASM.code(),
            Problem::CannotStart { .. } | Problem::Refused { .. } | Problem::Failed { .. } => {
                PLUGIN_FAILED.id
            }
            Problem::Memory | Problem::Fuel | Problem::Timeout => PLUGIN_LIMIT.id,
            Problem::WrongResult { .. } => PLUGIN_RESULT.id,
        }
    }

    /// Whether the machine has to change, and not the workspace or its data.
    #[must_use]
    pub fn is_environmental(&self) -> bool {
        match self.problem {
            // A service may answer later, so `@retry` has to apply.
            Problem::Refused { .. } | Problem::Failed { .. } => self.is_connector,
            Problem::NotAllowed
            | Problem::WasmDisabled
            | Problem::CannotStart { .. }
            | Problem::Timeout => true,
            Problem::Memory | Problem::Fuel | Problem::WrongResult { .. } => false,
        }
    }

    fn said(&self, said: &str) -> String {
        match one_line(said) {
            said if said.is_empty() => said,
            said if self.is_revealed => format!(": {said}"),
            _ => "; its message is hidden, because it may have sensitive values".to_owned(),
        }
    }
}

/// The start of a text of a plugin, without anything that would control a terminal.
pub(crate) fn one_line(text: &str) -> String {
    let words: Vec<&str> = text
        .split(|c: char| c.is_whitespace() || c.is_control())
        .filter(|word| !word.is_empty())
        .take(MAX_SAID)
        .collect();
    words.join(" ").chars().take(MAX_SAID).collect()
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
                Problem::NotAllowed | Problem::WasmDisabled | Problem::CannotStart { .. }
            )
        {
            write!(f, "`{call}` of ")?;
        }
        write!(f, "plugin `{plugin}` ")?;
        let allow = |setting: String| {
            format!(
                "correct the plugin, or write `{setting}` under `[plugins.{plugin}]` in `Runi.toml`"
            )
        };
        match &self.problem {
            Problem::NotAllowed => write!(
                f,
                "is a program, which can do everything that you can; if you trust it, allow it with `export {ALLOW_PLUGINS}={plugin}`"
            ),
            Problem::WasmDisabled => write!(f, "cannot start: {NO_WASM}"),
            Problem::CannotStart { why } => write!(f, "cannot start: {}", one_line(why)),
            Problem::Refused { said } => write!(f, "has returned an error{}", self.said(said)),
            Problem::Failed { how, said } => {
                write!(f, "has failed ({}){}", one_line(how), self.said(said))
            }
            Problem::Memory => {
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
            Problem::Fuel => write!(
                f,
                "has used up its fuel; {}",
                allow(format!("fuel = {}", limits.fuel.saturating_mul(10)))
            ),
            Problem::Timeout => {
                let more = allow(format!(
                    "timeout = \"{}s\"",
                    limits.timeout.ms.div_ceil(100)
                ));
                write!(f, "has not answered within {}; {more}", limits.timeout)
            }
            Problem::WrongResult { what } => write!(
                f,
                "has returned {}; correct the plugin or its `Plugin.toml`",
                one_line(what)
            ),
        }
    }
}
