//! Merges a schema with everything that applies to the same value: the target of its `$ref`, and
//! the schemas of its `allOf`.

use super::files::{SchemaFiles, SchemaRef};
use crate::document::{DocumentNode, DocumentReader, DocumentValue};
use std::collections::{BTreeSet, HashSet};

/// Keywords that do not restrict values, or that are resolved before all others.
#[rustfmt::skip]
const ANNOTATIONS: &[&str] = &[
    "$schema", "$id", "id", "$anchor", "$dynamicAnchor", "$recursiveAnchor", "$vocabulary",
    "$comment", "$defs", "definitions", "$ref", "$dynamicRef", "$recursiveRef", "allOf", "readOnly",
    "writeOnly", "contentMediaType",
];

/// Keywords that need no report once the whole type is known.
#[rustfmt::skip]
const TYPE_KEYWORDS: &[&str] = &[
    "type", "format", "contentEncoding", "properties", "required", "additionalProperties",
    "unevaluatedProperties", "patternProperties", "items", "prefixItems", "additionalItems", "enum",
    "const", "oneOf", "anyOf", "minimum", "maximum",
];

/// Several schemas that apply to the same value.
#[derive(Clone)]
pub(super) struct MergedSchema<'f> {
    /// The schemas, the outermost first. Their `$ref` and `allOf` are already resolved.
    pub(super) layers: Vec<SchemaRef<'f>>,
    read_keys: BTreeSet<String>,
    /// The allowed values as SQL, if they are not text.
    pub(super) one_of: Option<Vec<String>>,
}

impl<'f> MergedSchema<'f> {
    /// Merges schemas that apply to the same value. References that cannot be resolved are reported
    /// as losses.
    pub(super) fn new(
        reader: &mut DocumentReader,
        files: &'f SchemaFiles,
        schemas: &[SchemaRef<'f>],
        path: &str,
    ) -> Self {
        let mut merged = Self {
            layers: Vec::new(),
            read_keys: ANNOTATIONS.iter().map(|key| (*key).to_owned()).collect(),
            one_of: None,
        };
        merged.extend(reader, files, schemas, path);
        merged
    }

    /// Adds schemas that apply to the same value.
    pub(super) fn extend(
        &mut self,
        reader: &mut DocumentReader,
        files: &'f SchemaFiles,
        schemas: &[SchemaRef<'f>],
        path: &str,
    ) {
        let mut waiting: Vec<SchemaRef<'f>> = schemas.iter().rev().copied().collect();
        let mut seen: HashSet<*const DocumentNode> = self
            .layers
            .iter()
            .map(|at| std::ptr::from_ref(at.node))
            .collect();

        while let Some(at) = waiting.pop() {
            if !seen.insert(std::ptr::from_ref(at.node)) {
                continue;
            }
            let DocumentValue::Map(entries) = &at.node.kind else {
                match at.node.kind {
                    DocumentValue::Bool(_) => {}
                    _ => reader.wrong_type(path, at.node, "a schema (an object or a boolean)"),
                }
                continue;
            };

            // A schema that is only a `$ref` adds nothing of its own.
            if entries.len() != 1 || entries.get("$ref").is_none() {
                self.layers.push(at);
            }
            // `waiting` is a stack: push in reverse to keep the order of the text.
            for part in entries
                .get("allOf")
                .and_then(DocumentNode::list)
                .unwrap_or_default()
                .iter()
                .rev()
            {
                waiting.push(SchemaRef { node: part, ..at });
            }

            if let Some(node) = entries.get("$ref") {
                match node
                    .text()
                    .map(|reference| (reference, files.resolve(at, reference)))
                {
                    Some((_, Ok(target))) => waiting.push(target),
                    Some((reference, Err(why))) => add_loss(
                        reader,
                        files,
                        SchemaRef { node, ..at },
                        path,
                        format!("`{reference}` cannot be resolved: {why}"),
                    ),
                    None => reader.wrong_type(path, node, "a string"),
                }
            }

            for key in ["$dynamicRef", "$recursiveRef"] {
                if let Some(reference) = entries.get(key).and_then(DocumentNode::text) {
                    match files.resolve(at, reference) {
                        Ok(target) => waiting.push(target),
                        Err(why) => add_loss(
                            reader,
                            files,
                            at,
                            path,
                            format!("`{reference}` cannot be resolved: {why}"),
                        ),
                    }
                }
            }
        }
    }

    /// All values of a keyword, the outermost first. Marks the keyword as read.
    pub(super) fn read_all(&mut self, key: &str) -> Vec<SchemaRef<'f>> {
        if !self.read_keys.contains(key) {
            self.read_keys.insert(key.to_owned());
        }
        self.layers
            .iter()
            .filter_map(|at| {
                Some(SchemaRef {
                    file: at.file,
                    node: at.node.get(key)?,
                })
            })
            .collect()
    }

    /// The outermost value of a keyword. Marks the keyword as read.
    pub(super) fn read_first(&mut self, key: &str) -> Option<SchemaRef<'f>> {
        self.read_all(key).into_iter().next()
    }

    /// The outermost value of a keyword that must be a string.
    pub(super) fn text(
        &mut self,
        reader: &mut DocumentReader,
        key: &str,
        path: &str,
    ) -> Option<&'f str> {
        let at = self.read_first(key)?;
        if at.node.text().is_none() {
            reader.wrong_type(&join(path, key), at.node, "a string");
        }
        at.node.text()
    }

    /// Like [`Self::read_first`], but does not mark the keyword as read.
    pub(super) fn peek(&self, key: &str) -> Option<SchemaRef<'f>> {
        self.layers.iter().find_map(|at| {
            Some(SchemaRef {
                file: at.file,
                node: at.node.get(key)?,
            })
        })
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.peek(key).is_some()
    }

    /// Whether the keyword exists and was not read yet.
    pub(super) fn is_unread(&self, key: &str) -> bool {
        !self.read_keys.contains(key) && self.has(key)
    }

    /// Marks all keywords about the type as read.
    pub(super) fn mark_type_as_read(&mut self) {
        self.read_keys
            .extend(TYPE_KEYWORDS.iter().map(|key| (*key).to_owned()));
    }

    /// The keywords that were not read, except for Runi's own.
    pub(super) fn unread(&self) -> Vec<(&'f str, SchemaRef<'f>)> {
        let mut rest: Vec<(&str, SchemaRef<'f>)> = Vec::new();
        for at in &self.layers {
            for (key, node) in at
                .node
                .entries()
                .into_iter()
                .flat_map(|entries| entries.iter())
            {
                let ours = key.starts_with(super::PREFIX);
                if !ours
                    && !self.read_keys.contains(key)
                    && !rest.iter().any(|(known, _)| *known == key)
                {
                    rest.push((
                        key,
                        SchemaRef {
                            file: at.file,
                            node,
                        },
                    ));
                }
            }
        }

        rest
    }

    /// The schema to name in messages.
    pub(super) fn outermost(&self, or: SchemaRef<'f>) -> SchemaRef<'f> {
        self.layers.first().copied().unwrap_or(or)
    }
}

pub(super) fn join(path: &str, key: &str) -> String {
    if path.is_empty() {
        key.to_owned()
    } else {
        format!("{path}.{key}")
    }
}

/// Reports a loss. Lines belong to the document itself, so a loss in another file names that file
/// in its message.
pub(super) fn add_loss(
    reader: &mut DocumentReader,
    files: &SchemaFiles,
    at: SchemaRef<'_>,
    path: &str,
    message: impl Into<String>,
) {
    let message = message.into();
    match files.other_file_name(at) {
        None => reader.add_loss(path, at.node, message),
        Some(file) => {
            let elsewhere = DocumentNode {
                line: 0,
                kind: DocumentValue::Null,
            };
            reader.add_loss(
                path,
                &elsewhere,
                format!("{message} ({file}, line {})", at.node.line),
            );
        }
    }
}
