//! Privacy labels: the reasons why the values of a field are sensitive.

use super::{Classification, Contract, Field};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The labels that masks remove from a column. Its stored values have them if they predate a mask.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MaskedLabels {
    pub labels: BTreeSet<PrivacyLabel>,
    /// The other names under which the column may be stored.
    pub former_names: BTreeSet<String>,
    /// `None` if the column has a mask of its own.
    pub upstream: Option<UpstreamMasks>,
}

/// The masks of other sinks through which the values of a column come. They are counted instead of
/// named, so that renaming a dataset or a column changes nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UpstreamMasks {
    /// The number of masked columns that it is derived from.
    pub count: usize,
    /// Whether it is derived from masked columns only.
    pub covers_all: bool,
}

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
        let categories: BTreeSet<String> = field.pii_categories().cloned().collect();
        let mut labels = Vec::from_iter(categories.into_iter().map(PrivacyLabel::Pii));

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

    /// The labels that the values of each masked field have before its mask, by the field's name. A
    /// field may declare none, because its mask removes them. It then counts as `@pii(other)`.
    #[must_use]
    pub fn masked_labels(&self) -> BTreeMap<String, MaskedLabels> {
        let labels_of = |field: &Field| {
            let mut labels = BTreeSet::from_iter(self.labels_of(field));
            if labels.is_empty() {
                labels.insert(PrivacyLabel::Pii("other".to_owned()));
            }

            let masked = MaskedLabels {
                labels,
                former_names: self.former_names(&field.name),
                upstream: None,
            };
            (field.name.clone(), masked)
        };

        let fields = self.fields.iter();
        fields
            .filter(|field| field.sensitivity.mask.is_some())
            .map(labels_of)
            .collect()
    }

    /// The earlier names of a field, apart from those that other fields now have.
    #[must_use]
    pub fn former_names(&self, name: &str) -> BTreeSet<String> {
        self.renamed
            .iter()
            .filter(|renamed| renamed.to == name && self.field(&renamed.from).is_none())
            .map(|renamed| renamed.from.clone())
            .collect()
    }

    /// Whether a field has this label or a stricter one.
    #[must_use]
    pub fn protects(&self, field: &Field, label: &PrivacyLabel) -> bool {
        self.labels_of(field).iter().any(|own| own.covers(label))
    }
}
