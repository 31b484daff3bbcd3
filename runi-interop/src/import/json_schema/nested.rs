//! Converts nested types: objects to structs or maps, arrays and tuples to lists.

use super::MAX_PARTS;
use super::alternatives::unify;
use super::files::SchemaRef;
use super::merged::MergedSchema;
use super::nulls::accepts_null;
use super::rules::FieldDraft;
use super::types::{SchemaAncestors, SchemaPosition, SchemaReader};
use crate::document::{DocumentNode, DocumentValue};
use crate::import::nested::{below, take_nested_tags};
use crate::text;
use runi_model::contract::PathSegment;
use runi_model::types::DataType;
use std::collections::HashMap;

impl<'f> SchemaReader<'_, 'f> {
    /// The type of one of several schemas that a value may have. Its rules do not apply to all values,
    /// so they are reported as losses.
    pub(super) fn nested_type(
        &mut self,
        schemas: &[SchemaRef<'f>],
        position: SchemaPosition<'_, 'f>,
    ) -> DataType {
        let mut merged = MergedSchema::new(self.reader, self.files, schemas, position.path);
        let at = schemas.first().copied().unwrap_or(self.files.root());

        let known = self.nested.len();
        let ty = self.convert_type(&mut merged, at, position);
        let inner = self.nested.split_off(known);

        let mut dropped = dropped_keywords(&merged, position.path);
        dropped.extend(inner.iter().map(|it| format!("the rules of `{}`", it.path)));
        if !dropped.is_empty() {
            let message = format!(
                "an alternative keeps only its type; dropped: {}",
                dropped.join(", ")
            );
            self.add_loss(at, position.path, message);
        }
        ty
    }

    /// The type of the values at `segment` of the type that is being read. Keeps the rules that a
    /// nested field can have, and reports the other keywords as losses.
    fn nested_field(
        &mut self,
        schemas: &[SchemaRef<'f>],
        position: SchemaPosition<'_, 'f>,
        segment: &PathSegment,
        is_required: bool,
    ) -> DataType {
        let mut merged = MergedSchema::new(self.reader, self.files, schemas, position.path);
        let at = schemas.first().copied().unwrap_or(self.files.root());
        let mut draft = FieldDraft::new(position.path);
        if is_required && !accepts_null(self.files, &merged) {
            draft.field.rules.required = Some(None);
        }
        merged.read_all("nullable");

        let known = self.nested.len();
        draft.field.ty = self.convert_type(&mut merged, at, position);
        draft.field.rules.nested = self.nested.split_off(known);
        self.value_rules(&mut merged, &mut draft, position.path);
        self.nested
            .extend(below(segment, take_nested_tags(&mut draft.field)));

        // A row rule cannot address nested values.
        let mut dropped = dropped_keywords(&merged, position.path);
        dropped.extend(draft.rules.iter().map(|rule| format!("\"{}\"", rule.title)));
        if !dropped.is_empty() {
            let message = format!("dropped from the nested field: {}", dropped.join(", "));
            self.add_loss(at, position.path, message);
        }
        draft.field.ty
    }

    /// The type that can hold the values of each of these schemas, or else `string`.
    fn type_of_all(
        &mut self,
        schemas: impl Iterator<Item = SchemaRef<'f>>,
        position: SchemaPosition<'_, 'f>,
    ) -> DataType {
        let types = schemas.map(|schema| self.nested_type(&[schema], position));
        types
            .reduce(|known, next| unify(known, next).unwrap_or(DataType::String))
            .unwrap_or(DataType::String)
    }

    /// The properties of an object, with every schema that applies to each.
    pub(super) fn properties(
        &mut self,
        merged: &mut MergedSchema<'f>,
    ) -> Vec<(&'f str, Vec<SchemaRef<'f>>)> {
        let mut properties: Vec<(&'f str, Vec<SchemaRef<'f>>)> = Vec::new();
        let mut index: HashMap<&'f str, usize> = HashMap::new();
        for at in merged.read_all("properties") {
            let Some(entries) = at.node.entries() else {
                self.reader.wrong_type("properties", at.node, "an object");
                continue;
            };
            for (name, node) in entries.iter() {
                let here = SchemaRef {
                    file: at.file,
                    node,
                };
                match index.get(name).and_then(|i| properties.get_mut(*i)) {
                    Some((_, schemas)) => schemas.push(here),
                    // `false` forbids the property.
                    None if node.kind == DocumentValue::Bool(false) => {}
                    None => {
                        index.insert(name, properties.len());
                        properties.push((name, vec![here]));
                    }
                }
            }
        }

        properties
    }

    pub(super) fn object(
        &mut self,
        merged: &mut MergedSchema<'f>,
        at: SchemaRef<'f>,
        position: SchemaPosition<'_, 'f>,
    ) -> DataType {
        let properties = self.properties(merged);
        if position.depth >= self.depth {
            self.is_truncated = true;
            merged.mark_type_as_read();
            let message = format!(
                "the type is nested more than {} levels deep or has more than {MAX_PARTS} \
                 fields; it is read as `string`, which can hold JSON",
                self.depth
            );
            self.add_loss(at, position.path, message);
            return DataType::String;
        }

        let layers = merged.layers.clone();
        let ancestors = SchemaAncestors {
            layers: &layers,
            outer: position.ancestors,
        };
        let mut required = self.required(merged);
        let mut parts: Vec<(String, DataType)> = Vec::new();
        for (name, schemas) in properties {
            let path = format!("{}.{name}", position.path);
            let part_name = text::field_name(name);
            if part_name.is_empty() || parts.iter().any(|(known, _)| *known == part_name) {
                self.add_loss(
                    at,
                    &path,
                    "the property is left out: its name is empty or already used",
                );
                continue;
            }

            let inside = SchemaPosition {
                path: &path,
                depth: position.depth + 1,
                ancestors: Some(&ancestors),
            };
            let segment = PathSegment::Member(part_name.clone());
            let ty = self.nested_field(&schemas, inside, &segment, required.remove(name));
            parts.push((part_name, ty));
        }

        for name in required {
            let message = format!("`{name}` is required, but is not a property; it is not checked");
            self.add_loss(at, position.path, message);
        }

        if !parts.is_empty() {
            for key in ["additionalProperties", "unevaluatedProperties"] {
                let open = |at: &SchemaRef<'_>| {
                    at.node.kind == DocumentValue::Bool(true)
                        || at.node.entries().is_some_and(|entries| entries.is_empty())
                };
                if merged.peek(key).is_some_and(|at| open(&at)) {
                    merged.read_first(key);
                }
            }
            return DataType::Struct(parts);
        }

        let position = SchemaPosition {
            path: &format!("{}.*", position.path),
            depth: position.depth + 1,
            ancestors: Some(&ancestors),
        };
        let value = self.map_value_type(merged, at, position);
        DataType::Map(Box::new(DataType::String), Box::new(value))
    }

    /// The type of the values of an object without named properties.
    fn map_value_type(
        &mut self,
        merged: &mut MergedSchema<'f>,
        at: SchemaRef<'f>,
        position: SchemaPosition<'_, 'f>,
    ) -> DataType {
        let closed = merged
            .read_all("unevaluatedProperties")
            .iter()
            .chain(&merged.read_all("additionalProperties"))
            .any(|at| at.node.kind == DocumentValue::Bool(false));
        let others: Vec<SchemaRef<'f>> = merged
            .read_all("additionalProperties")
            .into_iter()
            .filter(|at| at.node.entries().is_some_and(|e| !e.is_empty()))
            .collect();
        if !others.is_empty() {
            return self.nested_field(&others, position, &PathSegment::Elements, true);
        }

        if let Some((here, entries)) = merged
            .read_first("patternProperties")
            .and_then(|at| Some((at, at.node.entries()?)))
        {
            let value = self.type_of_all(
                entries.iter().map(|(_, node)| SchemaRef {
                    file: here.file,
                    node,
                }),
                position,
            );
            self.add_loss(
                here,
                position.path,
                "the patterns of the keys are not checked",
            );
            return value;
        }

        let what = if closed {
            "the object has no properties"
        } else {
            "the object does not name its properties"
        };
        self.add_loss(
            at,
            position.path.trim_end_matches(".*"),
            format!("{what}; it is read as `map<string, string>`"),
        );
        DataType::String
    }

    pub(super) fn array(
        &mut self,
        merged: &mut MergedSchema<'f>,
        at: SchemaRef<'f>,
        position: SchemaPosition<'_, 'f>,
    ) -> DataType {
        let layers = merged.layers.clone();
        let ancestors = SchemaAncestors {
            layers: &layers,
            outer: position.ancestors,
        };
        let path = format!("{}[]", position.path);
        let position = SchemaPosition {
            path: &path,
            depth: position.depth,
            ancestors: Some(&ancestors),
        };

        let mut items: Vec<SchemaRef<'f>> = Vec::new();
        let mut tuple: Vec<SchemaRef<'f>> = Vec::new();
        for key in ["prefixItems", "items"] {
            for at in merged.read_all(key) {
                match at.node.list() {
                    Some(nodes) => tuple.extend(nodes.iter().map(|node| SchemaRef {
                        file: at.file,
                        node,
                    })),
                    None if matches!(at.node.kind, DocumentValue::Bool(_)) => {}
                    None => items.push(at),
                }
            }
        }

        if tuple.is_empty() {
            if items.is_empty() {
                self.add_loss(
                    at,
                    &path,
                    "the array has no item type; it is read as `list<string>`",
                );
                return DataType::List(Box::new(DataType::String));
            }
            let item = self.nested_field(&items, position, &PathSegment::Elements, true);
            return DataType::List(Box::new(item));
        }

        if let Some(at) = merged
            .read_first("additionalItems")
            .filter(|at| at.node.entries().is_some())
        {
            items.push(at);
        }
        let ty = self.type_of_all(tuple.iter().chain(&items).copied(), position);
        self.add_loss(
            at,
            &path,
            format!(
                "a tuple of {} items is read as `list<{}>`; the order of its types is not checked",
                tuple.len(),
                text::data_type(&ty)
            ),
        );
        DataType::List(Box::new(ty))
    }
}

/// The keywords of a nested value that were not read and that matter, each in backticks.
pub(super) fn dropped_keywords(merged: &MergedSchema<'_>, path: &str) -> Vec<String> {
    let name = path.rsplit('.').next().unwrap_or_default();
    merged
        .unread()
        .into_iter()
        .filter(|(key, at)| is_relevant(key, at.node, name))
        .map(|(key, _)| format!("`{key}`"))
        .collect()
}

/// Whether the loss of a keyword matters: a title that repeats the name and a default of null do
/// not.
fn is_relevant(key: &str, node: &DocumentNode, name: &str) -> bool {
    let plain = |text: &str| {
        text.chars()
            .filter(|c| c.is_alphanumeric())
            .collect::<String>()
            .to_lowercase()
    };
    match (key, &node.kind) {
        ("default", DocumentValue::Null)
        | ("deprecated" | "uniqueItems", DocumentValue::Bool(false)) => false,
        ("title" | "description", DocumentValue::Text(text)) => {
            !text.is_empty() && plain(text) != plain(name)
        }
        _ => true,
    }
}

pub(super) fn lacks_property(merged: &MergedSchema<'_>, name: &str) -> bool {
    !merged.layers.iter().any(|at| {
        at.node
            .get("properties")
            .is_some_and(|properties| properties.get(name).is_some())
    })
}
