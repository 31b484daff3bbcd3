//! Fields of contracts: type, rules and sensitivity.

use super::{Classification, NestedField, OnFail, UniqueKey, present};
use crate::scalar::Date;
use crate::types::DataType;
use serde::{Deserialize, Serialize};

/// A field of a contract.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    pub name: String,
    #[serde(rename = "type")]
    pub ty: DataType,
    pub rules: FieldRules,
    pub sensitivity: Sensitivity,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// `@default`, as SQL text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default: Option<String>,
    /// `@deprecated(until=…)`.
    #[serde(
        skip_serializing_if = "Option::is_none",
        default,
        deserialize_with = "present"
    )]
    pub deprecated: Option<Option<Date>>,
    /// The quoted text at the end of the line.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
}

/// The rules of a field. Each may have its own `on_fail=`; `None` inherits the contract's policy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FieldRules {
    #[serde(
        skip_serializing_if = "Option::is_none",
        default,
        deserialize_with = "present"
    )]
    pub required: Option<Option<OnFail>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unique: Option<UniqueKey>,
    /// `@range(min=, max=, exclusive=)`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub range: Option<ValueRange>,
    /// `@length(min=, max=)`, in characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub length: Option<ValueRange>,
    /// `@matches("regex")`: the whole value must match (Rust `regex` syntax).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub matches: Option<(String, Option<OnFail>)>,
    /// `@format(email|uuid|uri|ipv4|ipv6|date|hostname|iso4217|isin|lei…)`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<(String, Option<OnFail>)>,
    /// `@enum_policy(on_fail=…)` for an `enum(…)` type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enumeration: Option<OnFail>,
    /// `@type(on_fail=…)`, for values that cannot be converted to the field's type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conversion: Option<OnFail>,
    /// The rules and labels of the values inside a struct, a list or a map.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nested: Vec<NestedField>,
}

/// Lower and upper bounds, as SQL literals (`0`, `1.5`, `2020-01-01`).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(expecting = "an object with `min` and `max`")]
pub struct ValueRange {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<String>,
    /// Whether the bounds themselves are excluded.
    #[serde(default)]
    pub exclusive: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_fail: Option<OnFail>,
}

/// The privacy labels and the mask of a field.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Sensitivity {
    /// `@pii(category)`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pii: Option<String>,
    /// `@access(role, …)`.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub access: Vec<String>,
    /// `@classification(level)` of the field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub classification: Option<Classification>,
    /// `@mask(kind, …)`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mask: Option<Mask>,
}

/// A mask for a sensitive value. Sinks apply the masks of their contract's fields.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mask {
    /// Removes the value. Clears the label.
    Null,
    /// Replaces the value with a constant: `***` for text, otherwise the type's zero. Clears the
    /// label.
    Redact,
    /// Keyed HMAC-SHA-256 as 64 hex digits. With the same key, equal values give equal results.
    Hash,
    /// A keyed, deterministic token: `tok_` and 26 characters.
    Tokenise,
    /// Authenticated encryption with a random nonce. `runi privacy decrypt` restores the value.
    Encrypt,
    /// Replaces all but the last `keep` characters with `*` (`@mask(partial, keep=4)`).
    Partial { keep: u32 },
    /// Rounds numbers to a multiple of `to`, and dates and timestamps to `year`, `month` or `day`
    /// (`@mask(generalise, to=10)`).
    Generalise { to: String },
}

impl Mask {
    /// The name in a contract.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Redact => "redact",
            Self::Hash => "hash",
            Self::Tokenise => "tokenise",
            Self::Encrypt => "encrypt",
            Self::Partial { .. } => "partial",
            Self::Generalise { .. } => "generalise",
        }
    }

    /// Whether the mask discards the value entirely.
    #[must_use]
    pub fn erases_value(&self) -> bool {
        matches!(self, Self::Null | Self::Redact)
    }

    /// Whether the mask is a keyed hash, so that equal values give equal results.
    #[must_use]
    pub fn is_keyed(&self) -> bool {
        matches!(self, Self::Hash | Self::Tokenise)
    }

    /// Whether the mask changes NaN and infinity to another value.
    #[must_use]
    pub fn hides_infinity(&self) -> bool {
        !matches!(self, Self::Generalise { .. })
    }

    /// Whether the result is a string, regardless of the input type.
    #[must_use]
    pub fn returns_text(&self) -> bool {
        matches!(
            self,
            Self::Hash | Self::Tokenise | Self::Encrypt | Self::Partial { .. }
        )
    }
}

impl Field {
    /// A field without rules and tags.
    #[must_use]
    pub fn new(name: impl Into<String>, ty: DataType) -> Self {
        Self {
            name: name.into(),
            ty,
            rules: FieldRules::default(),
            sensitivity: Sensitivity::default(),
            unit: None,
            default: None,
            deprecated: None,
            description: String::new(),
        }
    }

    #[must_use]
    pub fn is_required(&self) -> bool {
        self.rules.required.is_some()
    }
}
