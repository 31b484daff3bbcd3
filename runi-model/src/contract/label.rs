//! Privacy labels: the reasons why the values of a field are sensitive.

use super::{Classification, Contract, Field};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A reason why a value must not be written unmasked.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PrivacyLabel {
    /// `@pii(category)`.
    Pii(String),
    /// `@access(role, …)`, sorted.
    Access(Vec<String>),
    /// `@classification(level)`; `own` if it is that of the field, not of the whole contract.
    Classified { level: Classification, own: bool },
}

impl PrivacyLabel {
    /// Whether it belongs to the field, not to the whole contract.
    #[must_use]
    pub fn is_own(&self) -> bool {
        !matches!(self, Self::Classified { own: false, .. })
    }

    /// Whether it is the same as `other`, or stricter.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Pii(own), Self::Pii(other)) => own == other,
            (Self::Access(own), Self::Access(other)) => own.iter().all(|role| other.contains(role)),
            (Self::Classified { level: own, .. }, Self::Classified { level: other, .. }) => {
                own >= other
            }
            _ => false,
        }
    }
}

impl fmt::Display for PrivacyLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pii(category) => write!(f, "@pii({category})"),
            Self::Access(roles) => write!(f, "@access({})", roles.join(", ")),
            Self::Classified { level, .. } => write!(f, "@classification({})", level.as_str()),
        }
    }
}

impl Contract {
    /// The labels of a field before its mask, sorted.
    #[must_use]
    pub fn labels_of(&self, field: &Field) -> Vec<PrivacyLabel> {
        let sensitivity = &field.sensitivity;
        let mut labels = Vec::from_iter(sensitivity.pii.clone().map(PrivacyLabel::Pii));

        if !sensitivity.access.is_empty() {
            let mut roles = sensitivity.access.clone();
            roles.sort();
            roles.dedup();
            labels.push(PrivacyLabel::Access(roles));
        }

        let secret = self.secret_level(field);
        labels.extend(secret.map(|(level, own)| PrivacyLabel::Classified { level, own }));
        labels
    }

    /// Whether a field has this label or a stricter one.
    #[must_use]
    pub fn protects(&self, field: &Field, label: &PrivacyLabel) -> bool {
        self.labels_of(field).iter().any(|own| own.covers(label))
    }
}
