//! Decides whether a schema accepts null. This does not depend on the type that it is read as.

use super::MAX_ANCESTORS;
use super::files::{SchemaFiles, SchemaRef};
use super::merged::MergedSchema;
use super::types::{inferred, kinds};
use crate::document::{DocumentNode, DocumentReader, DocumentValue};
use std::collections::HashMap;

/// What a schema says about null. Of several that all apply, the greatest decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum NullVerdict {
    /// It says nothing about the type.
    Unrestricted,
    /// It has no `type`, but keywords such as `properties` show that another type is meant.
    Unintended,
    Accepted,
    Rejected,
}

impl NullVerdict {
    fn accepted_if(is_accepted: bool) -> Self {
        if is_accepted {
            Self::Accepted
        } else {
            Self::Rejected
        }
    }

    /// The verdict if only one of the two schemas must apply.
    fn or(self, other: Self) -> Self {
        if self == Self::Accepted || other == Self::Accepted {
            Self::Accepted
        } else {
            self.min(other)
        }
    }
}

/// Whether the value can be null. The alternatives must not be merged into the schema yet.
pub(super) fn accepts_null<'f>(files: &'f SchemaFiles, merged: &MergedSchema<'f>) -> bool {
    let mut search = NullSearch {
        files,
        known: HashMap::new(),
    };
    matches!(
        search.schema(merged, 0),
        NullVerdict::Unrestricted | NullVerdict::Accepted
    )
}

/// Whether the schema accepts nothing but null.
pub(super) fn is_only_null<'f>(files: &'f SchemaFiles, at: SchemaRef<'f>) -> bool {
    resolve(files, at).layers.iter().any(|layer| {
        let values = layer.node.get("enum").and_then(DocumentNode::list);
        layer
            .node
            .get("type")
            .is_some_and(|it| kinds(it) == ["null"])
            || layer.node.get("const").is_some_and(DocumentNode::is_null)
            || matches!(values, Some([only]) if only.is_null())
    })
}

/// Follows `$ref` and `allOf`. Their problems are reported when the type is read.
fn resolve<'f>(files: &'f SchemaFiles, at: SchemaRef<'f>) -> MergedSchema<'f> {
    MergedSchema::new(&mut DocumentReader::default(), files, &[at], "")
}

struct NullSearch<'f> {
    files: &'f SchemaFiles,
    /// The verdicts of alternatives, by their address.
    known: HashMap<*const DocumentNode, NullVerdict>,
}

impl<'f> NullSearch<'f> {
    fn schema(&mut self, merged: &MergedSchema<'f>, depth: usize) -> NullVerdict {
        // This is how OpenAPI 3.0 adds null to a type.
        let nullable = merged.peek("nullable");
        if nullable.is_some_and(|at| at.node.kind == DocumentValue::Bool(true)) {
            return NullVerdict::Accepted;
        }

        let mut verdict = if inferred(merged).is_empty() {
            NullVerdict::Unrestricted
        } else {
            NullVerdict::Unintended
        };
        for &layer in &merged.layers {
            for key in ["type", "const", "enum", "not", "anyOf", "oneOf"] {
                if let Some(node) = layer.node.get(key) {
                    verdict = verdict.max(self.keyword(key, SchemaRef { node, ..layer }, depth));
                }
            }
        }
        verdict
    }

    fn keyword(&mut self, key: &str, at: SchemaRef<'f>, depth: usize) -> NullVerdict {
        let items = at.node.list().unwrap_or_default();
        match key {
            "type" => NullVerdict::accepted_if(kinds(at.node).contains(&"null")),
            "const" => NullVerdict::accepted_if(at.node.is_null()),
            "enum" => NullVerdict::accepted_if(items.iter().any(DocumentNode::is_null)),
            "not" if is_only_null(self.files, at) => NullVerdict::Rejected,
            "anyOf" | "oneOf" => items
                .iter()
                .map(|node| self.alternative(SchemaRef { node, ..at }, depth + 1))
                .fold(NullVerdict::Rejected, NullVerdict::or),
            _ => NullVerdict::Unrestricted,
        }
    }

    fn alternative(&mut self, at: SchemaRef<'f>, depth: usize) -> NullVerdict {
        let address = std::ptr::from_ref(at.node);
        if let Some(&verdict) = self.known.get(&address) {
            return verdict;
        }
        if at.node.kind == DocumentValue::Bool(false) {
            return NullVerdict::Rejected;
        }
        if depth >= MAX_ANCESTORS {
            return NullVerdict::Unrestricted;
        }

        // An alternative that contains itself adds no value that way.
        self.known.insert(address, NullVerdict::Rejected);
        let merged = resolve(self.files, at);
        let verdict = self.schema(&merged, depth);
        self.known.insert(address, verdict);
        verdict
    }
}
