//! `@compatibility`: which changes of a contract are allowed.
//!
//! See the [corresponding Schema Registry
//! modes](https://docs.confluent.io/platform/current/schema-registry/fundamentals/schema-evolution.html).

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Which sides a change must not break, and for which versions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Compatibility {
    pub mode: CompatibilityMode,
    pub history: CompatibilityHistory,
}

/// The sides that a change must not break.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CompatibilityMode {
    Consumer,
    Producer,
    /// Both sides.
    #[default]
    Full,
    None,
}

impl CompatibilityMode {
    pub const ALL: [Self; 4] = [Self::Consumer, Self::Producer, Self::Full, Self::None];

    /// The name in a contract.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Producer => "producer",
            Self::Full => "full",
            Self::None => "none",
        }
    }
}

/// The earlier versions with which a change is compared. Written as `last`, `transitive` or
/// `since:TAG`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CompatibilityHistory {
    #[default]
    Last,
    Transitive,
    /// All versions since a git tag.
    Since(String),
}

impl fmt::Display for CompatibilityHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Last => f.write_str("last"),
            Self::Transitive => f.write_str("transitive"),
            Self::Since(tag) => write!(f, "since:{tag}"),
        }
    }
}

/// A string that cannot be parsed as a [`CompatibilityHistory`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("write `last`, `transitive` or `since:TAG`")]
pub struct InvalidHistory;

impl FromStr for CompatibilityHistory {
    type Err = InvalidHistory;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text, text.strip_prefix("since:").map(str::trim)) {
            ("last", _) => Ok(Self::Last),
            ("transitive", _) => Ok(Self::Transitive),
            (_, Some(tag)) if !tag.is_empty() => Ok(Self::Since(tag.to_owned())),
            _ => Err(InvalidHistory),
        }
    }
}
