//! Contracts, which describe datasets.

mod classification;
mod compatibility;
mod field;
mod label;
mod nested;

pub use classification::Classification;
pub use compatibility::{Compatibility, CompatibilityHistory, CompatibilityMode, InvalidHistory};
pub use field::{Field, FieldRules, Mask, Sensitivity, ValueRange};
pub use label::{MaskedLabels, PrivacyLabel, UpstreamMasks};
pub use nested::{FieldPath, NestedField, PathSegment};

use crate::lookup::position;
use crate::scalar::{Date, Duration, SemanticVersion};
use crate::schema::{Column, Schema};
use serde::{Deserialize, Serialize};

/// The description of a dataset, without source offsets.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Contract {
    /// Unique in the workspace.
    pub name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub doc: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<SemanticVersion>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<ContractOwner>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub classification: Option<Classification>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub compliance: Vec<String>,
    pub compatibility: Compatibility,
    pub fields: Vec<Field>,
    /// `@key` and `@unique` of the contract.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub keys: Vec<UniqueKey>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub rules: Vec<ContractRule>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub references: Vec<ForeignKey>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub freshness: Option<Freshness>,
    /// How long rows are kept. This is information for consumers; runs do not delete anything.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub retention: Option<Duration>,
    /// `@deprecated(until=…)` of the whole contract.
    #[serde(
        skip_serializing_if = "Option::is_none",
        default,
        deserialize_with = "present"
    )]
    pub deprecated: Option<Option<Date>>,
    /// The policy of all rules that do not have their own.
    pub on_fail: OnFail,
    pub drift: DriftPolicy,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub renamed: Vec<RenamedField>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub reserved: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub accepted: Vec<AcceptedChange>,
}

/// The values of `@format`.
pub const FORMATS: &[&str] = &[
    "email", "uuid", "uri", "ipv4", "ipv6", "hostname", "date", "iso4217", "iso3166", "isin",
    "lei", "bic", "iban", "luhn", "json", "semver", "sin",
];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContractOwner {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub contact: Option<String>,
}

/// What happens to a row that breaks a rule.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum OnFail {
    Warn,
    /// The row is quarantined with its reasons, and the run continues.
    #[default]
    Quarantine,
    /// The run fails and writes no output.
    Fail,
}

impl OnFail {
    pub const ALL: [Self; 3] = [Self::Warn, Self::Quarantine, Self::Fail];

    /// The name in a contract.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Warn => "warn",
            Self::Quarantine => "quarantine",
            Self::Fail => "fail",
        }
    }
}

/// The policies for differences between the columns of a source and its contract.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriftPolicy {
    /// The source does not have a field. `warn` reads it as null; a missing required field always
    /// fails.
    pub missing: OnFail,
    /// The source has a column that is not in the contract. `warn` ignores it.
    pub extra: OnFail,
    /// A column of a typed source (Parquet, Arrow, Delta) has another type. `warn` casts it.
    pub retyped: OnFail,
    /// The columns have another order. They are matched by name.
    pub reordered: OnFail,
}

impl Default for DriftPolicy {
    fn default() -> Self {
        Self {
            missing: OnFail::Fail,
            extra: OnFail::Warn,
            retyped: OnFail::Fail,
            reordered: OnFail::Warn,
        }
    }
}

/// Deserializes `null` as `Some(None)`: a tag that is present, but has no argument.
pub(super) fn present<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

impl Contract {
    /// The columns of each `@key` and `@unique`.
    pub fn unique_columns(&self) -> impl Iterator<Item = &[String]> {
        let of_fields = self
            .fields
            .iter()
            .filter_map(|field| field.rules.unique.as_ref());
        self.keys
            .iter()
            .chain(of_fields)
            .map(|key| key.columns.as_slice())
    }

    /// Whether a field is a part of a key, is unique, or is a foreign key.
    #[must_use]
    pub fn is_key_field(&self, field: &str) -> bool {
        self.unique_columns().flatten().any(|name| name == field)
            || self.references.iter().any(|key| key.column == field)
    }

    /// Whether a row that only deletes another one needs this field: it is part of the key, or
    /// orders the rows of a key.
    #[must_use]
    pub fn is_needed_by_deletes(&self, field: &str) -> bool {
        self.primary_key().is_some_and(|key| {
            let mut needed = key.columns.iter().chain(&key.order);
            needed.any(|name| name == field)
        })
    }

    /// The `@key`.
    #[must_use]
    pub fn primary_key(&self) -> Option<&UniqueKey> {
        self.keys.iter().find(|key| key.primary)
    }

    /// The rule that rejects nulls in a field, as in [`FieldRules::required`]: its own `@required`,
    /// or else the `@key` that it is part of.
    #[must_use]
    pub fn required_rule(&self, field: &Field) -> Option<Option<OnFail>> {
        let key = self.primary_key();
        let key = key.filter(|key| key.columns.contains(&field.name));
        field.rules.required.or(key.map(|key| key.on_fail))
    }

    /// The policy for nulls in a field. `None` if the field is optional.
    #[must_use]
    pub fn null_policy(&self, field: &Field) -> Option<OnFail> {
        let own = self.required_rule(field)?;
        Some(own.unwrap_or(self.on_fail))
    }
}

/// Columns whose combined values are unique in a source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UniqueKey {
    pub columns: Vec<String>,
    /// Whether this is a `@key`, whose columns are also required, or a `@unique`.
    pub primary: bool,
    pub duplicates: DuplicatePolicy,
    /// The column that orders duplicates. Ties are broken by their order in the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_fail: Option<OnFail>,
}

impl UniqueKey {
    /// Whether the contract says what happens to duplicates. A written `duplicates=reject_all` is
    /// stored as the contract's `on_fail`.
    #[must_use]
    pub fn has_explicit_policy(&self) -> bool {
        self.duplicates != DuplicatePolicy::RejectAll || self.on_fail.is_some()
    }
}

/// Which rows with a duplicate key are invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DuplicatePolicy {
    #[default]
    RejectAll,
    /// All but the first valid one, by file and row.
    KeepFirst,
    /// All but the last valid one, by file and row.
    KeepLast,
}

impl DuplicatePolicy {
    pub const ALL: [Self; 3] = [Self::RejectAll, Self::KeepFirst, Self::KeepLast];

    /// The name in a contract.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::RejectAll => "reject_all",
            Self::KeepFirst => "keep_first",
            Self::KeepLast => "keep_last",
        }
    }
}

/// `@rule "title": expression`, over the fields of one row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContractRule {
    /// The title, or the expression if there is none.
    pub title: String,
    /// SQL. The rule is broken if the result is false; null passes.
    pub sql: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_fail: Option<OnFail>,
}

/// `@references(column, Contract.column)`: each value must occur in the valid rows of the other
/// contract's source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    pub column: String,
    pub contract: String,
    pub target: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_fail: Option<OnFail>,
}

/// `@freshness(15m, on=column)`: the maximum age of the newest value when the run starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Freshness {
    pub within: Duration,
    pub column: String,
}

/// `@renamed_from(old, to=new, until=date)`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenamedField {
    /// The old name. Sources may use it until the date.
    pub from: String,
    /// The current name.
    pub to: String,
    /// The last day on which the old name is accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Date>,
}

/// `@accept(RULE, on=field, until=date, because="…", by="@who")`: an accepted breaking change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedChange {
    /// The compatibility rule, such as `F004`.
    pub rule: String,
    /// The field that changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on: Option<String>,
    /// The last day on which it is accepted.
    pub until: Date,
    pub because: String,
    /// The responsible person.
    pub by: String,
}

/// `@release(field, because="…", by="@who", until=date)` below a step: allows values that the step
/// derives from a sensitive field to be written unmasked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivacyRelease {
    /// `field` or `Contract.field`.
    pub field: String,
    pub because: String,
    /// The responsible person or role.
    pub by: String,
    /// The last day of the release.
    pub until: Option<Date>,
}

impl Contract {
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Field> {
        position(&self.fields, |field| field.name == name).and_then(|at| self.fields.get(at))
    }

    /// The schema of valid rows. Required fields are not nullable.
    #[must_use]
    pub fn schema(&self) -> Schema {
        let column = |field: &Field| Column {
            name: field.name.clone(),
            ty: field.ty.clone(),
            nullable: !field.is_required(),
        };
        Schema {
            columns: self.fields.iter().map(column).collect(),
        }
    }

    /// The contract without descriptions, ownership, versioning and other metadata that cannot
    /// change which rows are read or written.
    #[must_use]
    pub fn without_metadata(&self) -> Self {
        let field = |field: &Field| {
            let mut field = Field {
                unit: None,
                deprecated: None,
                description: String::new(),
                ..field.clone()
            };
            for nested in &mut field.rules.nested {
                nested.description.clear();
            }
            field
        };

        Self {
            doc: String::new(),
            version: None,
            owner: None,
            compliance: Vec::new(),
            compatibility: Compatibility::default(),
            fields: self.fields.iter().map(field).collect(),
            retention: None,
            deprecated: None,
            reserved: Vec::new(),
            accepted: Vec::new(),
            ..self.clone()
        }
    }

    /// A stable hash of the contract: `blake3:` and 64 hex digits.
    ///
    /// It covers the canonical JSON. Layout, comments and the order of tags do not change it;
    /// docstrings and descriptions do.
    #[must_use]
    pub fn hash(&self) -> String {
        let json = serde_json::to_vec(self).unwrap_or_default();
        format!("blake3:{}", blake3::hash(&json).to_hex())
    }
}
