//! Rules and labels of the values inside a struct, a list or a map.

use super::{Classification, Contract, Field, FieldRules, OnFail, Sensitivity};
use crate::types::DataType;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The rules, labels and description of the values at one path in a column, such as `address.zip`
/// or `items[].quantity`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NestedField {
    pub path: FieldPath,
    /// Only `required`, `range`, `length`, `matches` and `format` are set.
    pub rules: FieldRules,
    /// The labels, which the whole column inherits. There is no mask.
    pub sensitivity: Sensitivity,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
}

/// A path from a column to values inside it. It is displayed without the column: `[].quantity`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FieldPath(pub Vec<PathSegment>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PathSegment {
    /// `.name`: a field of a struct.
    Member(String),
    /// `[]`: every element of a list, or every value of a map.
    Elements,
}

impl PathSegment {
    /// The type of the values that this segment selects from a value of `ty`, if there are any.
    #[must_use]
    pub fn select<'t>(&self, ty: &'t DataType) -> Option<&'t DataType> {
        match (self, ty) {
            (Self::Member(name), DataType::Struct(members)) => members
                .iter()
                .find_map(|(member, ty)| (member == name).then_some(ty)),
            (Self::Elements, DataType::List(element) | DataType::Map(_, element)) => Some(element),
            _ => None,
        }
    }
}

impl fmt::Display for PathSegment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(name) => write!(f, ".{name}"),
            Self::Elements => f.write_str("[]"),
        }
    }
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|segment| segment.fmt(f))
    }
}

impl FieldRules {
    /// The tag, without `@`, and the policy of each rule that checks a single value.
    pub fn value_rules(&self) -> impl Iterator<Item = (&'static str, Option<OnFail>)> + use<> {
        let policies = [
            ("required", self.required),
            ("range", self.range.as_ref().map(|range| range.on_fail)),
            ("length", self.length.as_ref().map(|range| range.on_fail)),
            ("matches", self.matches.as_ref().map(|rule| rule.1)),
            ("format", self.format.as_ref().map(|rule| rule.1)),
        ];
        policies
            .into_iter()
            .filter_map(|(tag, policy)| Some((tag, policy?)))
    }

    /// Removes one of the [`value_rules`](Self::value_rules).
    pub fn remove(&mut self, tag: &str) {
        match tag {
            "required" => self.required = None,
            "range" => self.range = None,
            "length" => self.length = None,
            "matches" => self.matches = None,
            "format" => self.format = None,
            _ => {}
        }
    }
}

impl Field {
    /// The values at `path` as a field of their own, named like `address.zip`, with the tags that
    /// are declared for them. `None` if the column's type has no such path.
    #[must_use]
    pub fn at_path(&self, path: &FieldPath) -> Option<Self> {
        let undeclared = NestedField {
            path: path.clone(),
            ..NestedField::default()
        };
        let declared = self.rules.nested.iter().find(|it| it.path == *path);
        self.resolve(declared.unwrap_or(&undeclared))
    }

    /// The declared nested fields, as [`Self::at_path`] returns them.
    pub fn nested_fields(&self) -> impl Iterator<Item = (&FieldPath, Self)> {
        let nested = self.rules.nested.iter();
        nested.filter_map(|nested| Some((&nested.path, self.resolve(nested)?)))
    }

    fn resolve(&self, nested: &NestedField) -> Option<Self> {
        let mut segments = nested.path.0.iter();
        let ty = segments.try_fold(&self.ty, |ty, segment| segment.select(ty))?;

        Some(Self {
            rules: nested.rules.clone(),
            sensitivity: nested.sensitivity.clone(),
            description: nested.description.clone(),
            ..Self::new(format!("{}{}", self.name, nested.path), ty.clone())
        })
    }

    /// The `@pii` categories of the column and of its nested fields, possibly repeated.
    pub fn pii_categories(&self) -> impl Iterator<Item = &String> {
        let nested = self.rules.nested.iter().map(|nested| &nested.sensitivity);
        std::iter::once(&self.sensitivity)
            .chain(nested)
            .filter_map(|sensitivity| sensitivity.pii.as_ref())
    }
}

impl Sensitivity {
    /// Makes a column at least as restricted as a field inside it. `default_level` is the
    /// contract's classification.
    ///
    /// Returns `false`, and keeps the column's roles, if both have `@access` but no role in common.
    #[must_use]
    pub fn inherit(&mut self, nested: &Self, default_level: Option<Classification>) -> bool {
        if self.pii.is_none() {
            self.pii.clone_from(&nested.pii);
        }
        if nested.classification > self.classification.or(default_level) {
            self.classification = nested.classification;
        }

        if self.access.is_empty() {
            self.access.clone_from(&nested.access);
        } else if !nested.access.is_empty() {
            if !self.access.iter().any(|role| nested.access.contains(role)) {
                return false;
            }
            self.access.retain(|role| nested.access.contains(role));
        }
        true
    }
}

impl Contract {
    /// Whether it can read values that `older` leaves out or labels: it has other fields, at any
    /// depth, or fewer sensitive ones.
    #[must_use]
    pub fn reveals_more_than(&self, older: &Self) -> bool {
        let names = self.fields.iter().map(|field| &field.name);
        let mut pairs = self.fields.iter().zip(&older.fields);
        let labeled = self.sensitive_fields();

        !names.eq(older.fields.iter().map(|field| &field.name))
            || pairs.any(|(new, old)| !is_part_of(&new.ty, &old.ty))
            || self.renamed != older.renamed
            || !older
                .sensitive_fields()
                .iter()
                .all(|it| labeled.contains(it))
    }
}

/// Whether `whole` has all the members of `part`. As a string or as JSON, a struct would have any.
fn is_part_of(part: &DataType, whole: &DataType) -> bool {
    match (part, whole) {
        (DataType::Struct(parts), DataType::Struct(members)) => parts.iter().all(|(name, part)| {
            let mut members = members.iter();
            members.any(|(member, whole)| member == name && is_part_of(part, whole))
        }),
        (DataType::List(part), DataType::List(whole))
        | (DataType::Map(_, part), DataType::Map(_, whole)) => is_part_of(part, whole),
        _ => !matches!(
            whole,
            DataType::Struct(_) | DataType::List(_) | DataType::Map(..)
        ),
    }
}
