//! Finds the type of a merged schema.

use super::alternatives::SchemaAlternatives;
use super::files::{SchemaFiles, SchemaRef};
use super::merged::{MergedSchema, add_loss, join};
use super::nested::lacks_property;
use super::scalars::{integer, number};
use super::{MAX_ANCESTORS, PREFIX};
use crate::document::{DocumentNode, DocumentReader, DocumentValue};
use runi_model::contract::NestedField;
use runi_model::types::DataType;

/// The import of one contract.
pub(super) struct SchemaReader<'r, 'f> {
    pub(super) reader: &'r mut DocumentReader,
    pub(super) files: &'f SchemaFiles,
    /// The number of types read so far.
    pub(super) parts: usize,
    /// The deepest nesting of types.
    pub(super) depth: usize,
    /// The greatest value of `parts`. All further types are `string`.
    pub(super) max_types: usize,
    /// Whether a type was nested more deeply than `depth`.
    pub(super) is_truncated: bool,
    /// The rules inside the type that is being read, with paths that start at it.
    pub(super) nested: Vec<NestedField>,
}

/// The position of a type in a schema: its path, its depth and its enclosing schemas.
#[derive(Clone, Copy)]
pub(super) struct SchemaPosition<'s, 'f> {
    pub(super) path: &'s str,
    pub(super) depth: usize,
    pub(super) ancestors: Option<&'s SchemaAncestors<'s, 'f>>,
}

/// The enclosing schemas of a type, innermost first, to detect recursion.
pub(super) struct SchemaAncestors<'s, 'f> {
    pub(super) layers: &'s [SchemaRef<'f>],
    pub(super) outer: Option<&'s SchemaAncestors<'s, 'f>>,
}

impl<'f> SchemaReader<'_, 'f> {
    pub(super) fn add_loss(&mut self, at: SchemaRef<'_>, path: &str, message: impl Into<String>) {
        add_loss(self.reader, self.files, at, path, message);
    }

    /// The type of a merged schema. Marks all keywords that determine the type as read.
    pub(super) fn convert_type(
        &mut self,
        merged: &mut MergedSchema<'f>,
        at: SchemaRef<'f>,
        position: SchemaPosition<'_, 'f>,
    ) -> DataType {
        self.parts += 1;
        if self.parts > self.max_types {
            return DataType::String;
        }

        let own = merged
            .read_first(&format!("{PREFIX}type"))
            .and_then(|at| at.node.text())
            .and_then(runi_lang::lower::parse_type);
        if let Some(own) = own {
            merged.mark_type_as_read();
            return own;
        }

        if let Some(message) = nesting_problem(merged, position) {
            self.add_loss(at, position.path, message);
            merged.mark_type_as_read();
            return DataType::String;
        }

        // Recursion is detected by the schemas as written, before alternatives are merged into
        // them.
        let layers = merged.layers.clone();
        let inside = SchemaAncestors {
            layers: &layers,
            outer: position.ancestors,
        };
        let position = SchemaPosition {
            ancestors: Some(&inside),
            ..position
        };

        let (alternative, has_null) = match self.alternatives(merged, position) {
            SchemaAlternatives::Type(ty) => (Some(ty), false),
            SchemaAlternatives::None { nullable } => (None, nullable),
        };
        let kinds = self.kinds(merged, position.path);

        if self.report_unknown_type(merged, position.path) {
            merged.mark_type_as_read();
            return DataType::Json;
        }

        if let Some(values) = self.values(merged, position.path) {
            return self.enumeration(merged, &values, at, position);
        }

        let kinds: Vec<&str> = kinds
            .unwrap_or_else(|| inferred(merged))
            .into_iter()
            .filter(|kind| *kind != "null")
            .collect();
        match (kinds.as_slice(), alternative) {
            // Properties beside the alternatives belong to each of them.
            (_, Some(DataType::Struct(parts))) if merged.has("properties") => {
                match self.object(merged, at, position) {
                    DataType::Struct(mut base) => {
                        base.extend(
                            parts
                                .into_iter()
                                .filter(|(name, _)| lacks_property(merged, name)),
                        );
                        DataType::Struct(base)
                    }
                    other => other,
                }
            }
            (_, Some(ty)) => ty,
            ([], None) => {
                let what = if has_null || merged.has("type") {
                    "only null is allowed"
                } else {
                    "any value is allowed"
                };
                self.add_loss(
                    at,
                    position.path,
                    format!("{what}; it is read as `string`, which can hold JSON"),
                );
                DataType::String
            }
            (kinds, None) => self.type_of_kinds(kinds, merged, at, position),
        }
    }

    /// The type for the values of the `type` keyword, without `null`.
    fn type_of_kinds(
        &mut self,
        kinds: &[&str],
        merged: &mut MergedSchema<'f>,
        at: SchemaRef<'f>,
        position: SchemaPosition<'_, 'f>,
    ) -> DataType {
        match kinds {
            ["string"] => self.string(merged),
            ["boolean"] => DataType::Boolean,
            ["integer"] => integer(merged),
            ["number"] | ["integer", "number"] | ["number", "integer"] => number(merged),
            ["object"] => self.object(merged, at, position),
            ["array"] => self.array(merged, at, position),
            several => {
                if !["object", "array", "string", "number", "boolean"]
                    .iter()
                    .all(|kind| several.contains(kind))
                {
                    let message = format!(
                        "{} possible types ({}) are read as `json`",
                        several.len(),
                        several.join(", ")
                    );
                    self.add_loss(at, position.path, message);
                }
                DataType::Json
            }
        }
    }

    /// Reports a `type` that JSON Schema does not define, and returns whether there is one. This is
    /// invalid, but some generators write the names of their own types there.
    fn report_unknown_type(&mut self, merged: &mut MergedSchema<'f>, path: &str) -> bool {
        for at in merged.read_all("type") {
            let mut names = kinds(at.node).into_iter();
            if let Some(unknown) = names.find(|name| !KINDS.contains(name)) {
                let message = format!(
                    "`{}` is not a type of JSON Schema; the value is read as `json` and not checked",
                    unknown.escape_debug()
                );
                self.add_loss(at, path, message);
                return true;
            }
        }

        false
    }

    /// The types that all `type` keywords allow; `None` without such a keyword.
    fn kinds(&mut self, merged: &mut MergedSchema<'f>, path: &str) -> Option<Vec<&'f str>> {
        let mut allowed: Option<Vec<&str>> = None;
        for at in merged.read_all("type") {
            let here = kinds(at.node);
            if here.is_empty() {
                self.reader.invalid(
                    &join(path, "type"),
                    at.node,
                    "expected string, number, integer, boolean, object, array or null",
                );
            }

            allowed = Some(match allowed {
                None => here,
                // An integer is a number.
                Some(known) => here
                    .iter()
                    .copied()
                    .filter(|kind| {
                        known.contains(kind) || *kind == "integer" && known.contains(&"number")
                    })
                    .chain(known.iter().copied().filter(|kind| {
                        *kind == "integer" && here.contains(&"number") && !here.contains(kind)
                    }))
                    .collect(),
            });
        }

        allowed
    }
}

/// Why the schema cannot be expanded at this position, if it is recursive or nested too deeply.
fn nesting_problem<'f>(
    merged: &MergedSchema<'f>,
    position: SchemaPosition<'_, 'f>,
) -> Option<&'static str> {
    let mut ancestors = position.ancestors;
    let mut nested = 0;
    while let Some(outer) = ancestors {
        nested += 1;
        if outer.layers == merged.layers.as_slice() && !merged.layers.is_empty() {
            return Some("the schema is recursive; it is read as `string`, which can hold JSON");
        }
        ancestors = outer.outer;
    }
    // Alternatives and items can contain each other many times without being equal to a schema
    // around them.
    (nested >= MAX_ANCESTORS).then_some(
        "alternatives and items are nested too deeply; they are read as `string`, which \
                 can hold JSON",
    )
}

const KINDS: [&str; 7] = [
    "string", "number", "integer", "boolean", "object", "array", "null",
];

/// The types that a `type` keyword names.
pub(super) fn kinds(node: &DocumentNode) -> Vec<&str> {
    match &node.kind {
        DocumentValue::Text(kind) => vec![kind],
        DocumentValue::List(items) => items.iter().filter_map(DocumentNode::text).collect(),
        _ => Vec::new(),
    }
}

/// Infers the type of a schema without `type` from its other keywords.
pub(super) fn inferred(merged: &MergedSchema<'_>) -> Vec<&'static str> {
    const SIGNS: [(&str, &[&str]); 4] = [
        (
            "object",
            &[
                "properties",
                "additionalProperties",
                "patternProperties",
                "required",
                "minProperties",
                "maxProperties",
                "propertyNames",
            ],
        ),
        (
            "array",
            &[
                "items",
                "prefixItems",
                "minItems",
                "maxItems",
                "uniqueItems",
                "contains",
            ],
        ),
        (
            "string",
            &[
                "minLength",
                "maxLength",
                "pattern",
                "format",
                "contentEncoding",
            ],
        ),
        (
            "number",
            &[
                "minimum",
                "maximum",
                "exclusiveMinimum",
                "exclusiveMaximum",
                "multipleOf",
            ],
        ),
    ];

    SIGNS
        .into_iter()
        .filter(|(_, signs)| signs.iter().any(|sign| merged.has(sign)))
        .map(|(kind, _)| kind)
        .take(1)
        .collect()
}
