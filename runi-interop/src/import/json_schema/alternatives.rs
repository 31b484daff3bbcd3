//! Reads `oneOf` and `anyOf`: a single alternative is merged into the schema, several are read as
//! one type that can hold them all.

use super::files::SchemaRef;
use super::merged::{MergedSchema, join};
use super::nested::dropped_keywords;
use super::nulls::is_only_null;
use super::types::{SchemaPosition, SchemaReader};
use crate::document::{DocumentNode, DocumentValue};
use runi_model::types::DataType;
use std::collections::BTreeSet;

/// The alternatives of a schema, once resolved.
pub(super) enum SchemaAlternatives {
    /// There were none, or only one, which is now merged into the schema.
    None {
        /// Whether null is an alternative.
        nullable: bool,
    },
    /// Several alternatives, read as this type.
    Type(DataType),
}

/// Keywords that do not restrict the type.
const UNTYPED: &[&str] = &[
    "required",
    "not",
    "title",
    "description",
    "$comment",
    "examples",
    "dependentRequired",
    "if",
    "then",
    "else",
    "deprecated",
];

impl<'f> SchemaReader<'_, 'f> {
    /// Resolves the alternatives of a merged schema.
    pub(super) fn alternatives(
        &mut self,
        merged: &mut MergedSchema<'f>,
        position: SchemaPosition<'_, 'f>,
    ) -> SchemaAlternatives {
        let mut nullable = false;
        let mut found: Option<DataType> = None;
        // A merged alternative can have alternatives of its own. Each list is read once.
        let mut read: Vec<SchemaRef<'f>> = Vec::new();

        loop {
            let lists: Vec<SchemaRef<'f>> = merged
                .read_all("oneOf")
                .into_iter()
                .chain(merged.read_all("anyOf"))
                .filter(|list| !read.contains(list))
                .collect();
            let Some(list) = lists.first().copied() else {
                break;
            };
            read.push(list);

            let Some(items) = list.node.list() else {
                self.reader.wrong_type(
                    &join(position.path, "oneOf"),
                    list.node,
                    "a list of schemas",
                );
                continue;
            };

            let alternatives: Vec<SchemaRef<'f>> = items
                .iter()
                .map(|node| SchemaRef {
                    file: list.file,
                    node,
                })
                .collect();
            let (nulls, others): (Vec<SchemaRef<'f>>, Vec<SchemaRef<'f>>) = alternatives
                .into_iter()
                .partition(|alternative| is_only_null(self.files, *alternative));
            nullable |= !nulls.is_empty();
            match others.as_slice() {
                [] => {}
                [only] => merged.extend(self.reader, self.files, &[*only], position.path),
                several
                    if several
                        .iter()
                        .all(|alternative| is_condition(alternative.node)) =>
                {
                    self.add_loss(
                        list,
                        position.path,
                        format!(
                            "contracts cannot express that one of {} conditions must be \
                             true; it is not checked",
                            several.len()
                        ),
                    );
                }
                several => found = Some(self.common_type(several, list, position)),
            }
        }

        match found {
            Some(ty) => SchemaAlternatives::Type(ty),
            None => SchemaAlternatives::None { nullable },
        }
    }

    /// The type that can hold all alternatives.
    fn common_type(
        &mut self,
        alternatives: &[SchemaRef<'f>],
        list: SchemaRef<'f>,
        position: SchemaPosition<'_, 'f>,
    ) -> DataType {
        if let Some(ty) = decimal(alternatives) {
            self.add_loss(
                list,
                position.path,
                "a number that can also be written as text is read as `decimal(38, 10)`",
            );
            return ty;
        }

        let types = self.distinct_types(alternatives, position);
        let count = alternatives.len();
        let names: Vec<String> = types.iter().map(short).collect();
        let structs = types.len() > 1 && types.iter().all(|ty| matches!(ty, DataType::Struct(_)));
        let values = types.iter().all(|ty| matches!(ty, DataType::Enum(_)));
        let mut types = types.into_iter();
        match types.next().and_then(|first| types.try_fold(first, unify)) {
            Some(ty) => {
                if structs {
                    self.add_loss(
                        list,
                        position.path,
                        format!(
                            "{count} alternatives are merged into one struct with the fields \
                             of all; which one applies is not checked"
                        ),
                    );
                } else if names.len() > 1 && !values {
                    self.add_loss(
                        list,
                        position.path,
                        format!(
                            "{count} alternatives ({}) are read as `{}`",
                            names.join(", "),
                            short(&ty)
                        ),
                    );
                }
                ty
            }
            None => {
                self.add_loss(
                    list,
                    position.path,
                    format!(
                        "{count} alternatives ({}) are read as `string`, which can hold JSON",
                        names.join(", ")
                    ),
                );
                DataType::String
            }
        }
    }

    /// The types of the alternatives. An enum can have an alternative for each of its values, to
    /// describe it, so what they lose is reported only once.
    fn distinct_types(
        &mut self,
        alternatives: &[SchemaRef<'f>],
        position: SchemaPosition<'_, 'f>,
    ) -> Vec<DataType> {
        let position = SchemaPosition {
            depth: position.depth.max(1),
            ..position
        };

        let mut types: Vec<DataType> = Vec::new();
        let mut dropped: BTreeSet<String> = BTreeSet::new();
        let mut first_with_loss: Option<SchemaRef<'f>> = None;
        for &alternative in alternatives {
            let ty = if lists_values(alternative.node) {
                let mut merged =
                    MergedSchema::new(self.reader, self.files, &[alternative], position.path);
                let ty = self.convert_type(&mut merged, alternative, position);

                dropped.extend(dropped_keywords(&merged, position.path));
                if first_with_loss.is_none() && !dropped.is_empty() {
                    first_with_loss = Some(alternative);
                }
                ty
            } else {
                self.nested_type(&[alternative], position)
            };

            if !types.contains(&ty) {
                types.push(ty);
            }
        }

        if let Some(at) = first_with_loss {
            let message = format!(
                "an enum keeps only its values; dropped: {}",
                Vec::from_iter(dropped).join(", ")
            );
            self.add_loss(at, position.path, message);
        }

        types
    }
}

/// A short name of a type, for messages.
fn short(ty: &DataType) -> String {
    match ty {
        DataType::Struct(_) => "struct".to_owned(),
        DataType::Enum(_) => "enum".to_owned(),
        DataType::List(item) => format!("list<{}>", short(item)),
        DataType::Map(key, value) => format!("map<{}, {}>", short(key), short(value)),
        other => other.to_string(),
    }
}

fn lists_values(node: &DocumentNode) -> bool {
    node.get("enum").is_some() || node.get("const").is_some()
}

/// Whether an alternative only adds conditions, such as `required`.
fn is_condition(node: &DocumentNode) -> bool {
    match &node.kind {
        DocumentValue::Map(entries) => entries.iter().all(|(key, _)| UNTYPED.contains(&key)),
        _ => true,
    }
}

/// Recognizes a number that may also be a string of digits, a common encoding for exact decimals.
fn decimal(alternatives: &[SchemaRef<'_>]) -> Option<DataType> {
    let [a, b] = alternatives else { return None };
    let kind = |at: &SchemaRef<'_>| {
        at.node
            .get("type")
            .and_then(DocumentNode::text)
            .map(str::to_owned)
    };
    let (number, text) = match (kind(a)?.as_str(), kind(b)?.as_str()) {
        ("number" | "integer", "string") => (a, b),
        ("string", "number" | "integer") => (b, a),
        _ => return None,
    };
    let pattern = text.node.get("pattern").and_then(DocumentNode::text)?;
    let digits =
        pattern.contains(r"\d") && !pattern.chars().any(|c| c.is_ascii_alphabetic() && c != 'd');
    (digits && number.node.get("format").is_none()).then_some(DataType::Decimal {
        precision: 38,
        scale: 10,
    })
}

/// The type that can hold the values of both, if there is one.
pub(super) fn unify(a: DataType, b: DataType) -> Option<DataType> {
    Some(match (a, b) {
        (a, b) if a == b => a,
        (DataType::Enum(mut a), DataType::Enum(b)) => {
            a.extend(
                b.into_iter()
                    .filter(|value| !a.contains(value))
                    .collect::<Vec<_>>(),
            );
            DataType::Enum(a)
        }
        (DataType::Enum(_), DataType::String) | (DataType::String, DataType::Enum(_)) => {
            DataType::String
        }
        (a, b) if a.is_integer() && b.is_integer() => DataType::Int64,
        (a, b) if a.is_numeric() && b.is_numeric() => DataType::Float64,
        (DataType::List(a), DataType::List(b)) => DataType::List(Box::new(unify(*a, *b)?)),
        (DataType::Map(k, a), DataType::Map(l, b)) => {
            DataType::Map(Box::new(unify(*k, *l)?), Box::new(unify(*a, *b)?))
        }
        (DataType::Struct(mut a), DataType::Struct(b)) => {
            for (name, ty) in b {
                match a.iter_mut().find(|(known, _)| *known == name) {
                    Some((_, known)) => {
                        *known = unify(known.clone(), ty).unwrap_or(DataType::String)
                    }
                    None => a.push((name, ty)),
                }
            }
            DataType::Struct(a)
        }
        _ => return None,
    })
}
