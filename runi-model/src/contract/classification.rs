//! Finds the fields of a contract that contain sensitive values.

use super::{Contract, Field, Sensitivity};
use serde::{Deserialize, Serialize};

/// The levels of `@classification`, the least sensitive one first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Classification {
    Public,
    Internal,
    Confidential,
    Restricted,
}

impl Classification {
    pub const ALL: [Self; 4] = [
        Self::Public,
        Self::Internal,
        Self::Confidential,
        Self::Restricted,
    ];

    /// The name in a contract.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Internal => "internal",
            Self::Confidential => "confidential",
            Self::Restricted => "restricted",
        }
    }

    /// Whether sinks must protect values of this level.
    #[must_use]
    pub fn is_secret(self) -> bool {
        self >= Self::Confidential
    }
}

impl Contract {
    /// The classification of a field, if it is secret: its own, or else that of the contract. The
    /// flag is true for its own.
    #[must_use]
    pub fn secret_level(&self, field: &Field) -> Option<(Classification, bool)> {
        let own = field.sensitivity.classification;
        let level = own
            .or(self.classification)
            .filter(|level| level.is_secret())?;
        Some((level, own.is_some()))
    }

    /// The names of the fields whose values must not be shown: classified fields, and those with
    /// `@pii`, `@access` or `@mask`.
    #[must_use]
    pub fn sensitive_fields(&self) -> Vec<String> {
        let is_sensitive = |field: &&Field| {
            let Sensitivity {
                mask, pii, access, ..
            } = &field.sensitivity;
            mask.is_some()
                || pii.is_some()
                || !access.is_empty()
                || self.secret_level(field).is_some()
        };
        self.fields
            .iter()
            .filter(is_sensitive)
            .map(|field| field.name.clone())
            .collect()
    }
}
