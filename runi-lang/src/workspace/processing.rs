//! Manually maintained details about the processing of personal data: the `[privacy]` table of
//! `Runi.toml` and of herds.
//!
//! See the [text of the GDPR](https://eur-lex.europa.eu/eli/reg/2016/679/oj).

use super::toml_reader::TomlReader;
use serde::{Deserialize, Serialize};
use toml::de::DeTable;

/// The parts of the record of processing activities (GDPR Article 30(1)) that cannot be derived
/// from the workspace.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct ProcessingDetails {
    /// The name and contact details of the responsible organisation.
    pub controller: Option<String>,
    /// The name and contact details of the data protection officer.
    pub officer: Option<String>,
    pub purpose: Option<String>,
    /// The categories of data subjects, such as `customers`.
    pub subjects: Option<Vec<String>>,
    /// Recipients beyond the roles in the contracts, such as a parcel service. Empty if there are
    /// none.
    pub recipients: Option<Vec<String>>,
    /// Transfers to other countries, and their safeguards; `none` if there are none.
    pub transfers: Option<String>,
    /// Security measures other than masks, such as physical access control.
    pub measures: Option<Vec<String>>,
}

/// The keys of `[privacy]`.
pub(super) const KEYS: &[&str] = &[
    "inference",
    "controller",
    "officer",
    "purpose",
    "subjects",
    "recipients",
    "transfers",
    "measures",
];

impl ProcessingDetails {
    pub(super) fn read(reader: &mut TomlReader<'_>, root: &DeTable<'_>) -> Self {
        let Some(table) = reader.table(root, "privacy") else {
            return Self::default();
        };

        let mut text = |key: &str| reader.string(table, key).map(toml::Spanned::into_inner);
        let [controller, officer, purpose, transfers] =
            ["controller", "officer", "purpose", "transfers"].map(&mut text);

        let mut list = |key: &str| {
            Some(
                reader
                    .strings(table, key)?
                    .into_iter()
                    .map(toml::Spanned::into_inner)
                    .collect::<Vec<_>>(),
            )
        };
        let [subjects, recipients, measures] =
            ["subjects", "recipients", "measures"].map(&mut list);

        Self {
            controller,
            officer,
            purpose,
            subjects,
            recipients,
            transfers,
            measures,
        }
    }

    /// Fills in missing entries from `common`.
    #[must_use]
    pub fn or(&self, common: &Self) -> Self {
        let text =
            |own: &Option<String>, other: &Option<String>| own.clone().or_else(|| other.clone());
        let list = |own: &Option<Vec<String>>, other: &Option<Vec<String>>| {
            own.clone().or_else(|| other.clone())
        };
        Self {
            controller: text(&self.controller, &common.controller),
            officer: text(&self.officer, &common.officer),
            purpose: text(&self.purpose, &common.purpose),
            subjects: list(&self.subjects, &common.subjects),
            recipients: list(&self.recipients, &common.recipients),
            transfers: text(&self.transfers, &common.transfers),
            measures: list(&self.measures, &common.measures),
        }
    }

    /// The required keys that are not set.
    #[must_use]
    pub fn missing(&self) -> Vec<&'static str> {
        let has = [
            ("controller", self.controller.is_some()),
            ("officer", self.officer.is_some()),
            ("purpose", self.purpose.is_some()),
            ("subjects", self.subjects.is_some()),
            ("recipients", self.recipients.is_some()),
            ("transfers", self.transfers.is_some()),
            ("measures", self.measures.is_some()),
        ];
        has.into_iter()
            .filter(|(_, has)| !has)
            .map(|(key, _)| key)
            .collect()
    }
}
