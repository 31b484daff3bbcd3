//! Converts the schema of an object to a contract.

use super::alternatives::SchemaAlternatives;
use super::files::{SchemaFiles, SchemaRef};
use super::merged::MergedSchema;
use super::nulls::accepts_null;
use super::rules::FieldDraft;
use super::types::{SchemaAncestors, SchemaPosition, SchemaReader, kinds};
use super::{MAX_DEPTH, MAX_PARTS, rules};
use crate::document::{DocumentNode, DocumentReader, DocumentValue};
use crate::text;
use runi_model::contract::{Contract, Field, OnFail};
use runi_model::types::DataType;
use std::collections::BTreeSet;

/// The maximum number of properties that one loss lists.
const LISTED: usize = 8;

/// Returns `None` if the schema does not describe an object.
pub(super) fn contract(
    reader: &mut DocumentReader,
    files: &SchemaFiles,
    at: SchemaRef<'_>,
    name: &str,
) -> Option<Contract> {
    // Find the greatest depth at which the types stay within the limit. So all fields are kept up
    // to one depth, instead of a few fields down to their last detail.
    let mut depth = 1;
    while depth < MAX_DEPTH {
        let mut trial = DocumentReader::default();
        let mut import = SchemaReader {
            reader: &mut trial,
            files,
            parts: 0,
            depth: depth + 1,
            max_types: MAX_PARTS,
            is_truncated: false,
            nested: Vec::new(),
        };
        import.contract(at, name)?;
        if import.parts > MAX_PARTS {
            break;
        }
        depth += 1;
        if !import.is_truncated {
            break;
        }
    }

    SchemaReader {
        reader,
        files,
        parts: 0,
        depth,
        max_types: usize::MAX,
        is_truncated: false,
        nested: Vec::new(),
    }
    .contract(at, name)
}

impl<'f> SchemaReader<'_, 'f> {
    fn contract(&mut self, at: SchemaRef<'f>, name: &str) -> Option<Contract> {
        let mut contract = Contract::new(text::contract_name(name, false));
        let position = SchemaPosition {
            path: "",
            depth: 0,
            ancestors: None,
        };

        let mut merged = MergedSchema::new(self.reader, self.files, &[at], "");
        let alternatives = self.alternatives(&mut merged, position);
        let ty = match &alternatives {
            SchemaAlternatives::Type(DataType::Struct(parts)) => Some(parts.clone()),
            SchemaAlternatives::Type(_) => return None,
            SchemaAlternatives::None { .. } => None,
        };

        let written = merged.read_first("type").map(|at| at.node);
        let is_object = match written {
            Some(node) => kinds(node).contains(&"object"),
            None => ty.is_some() || merged.has("properties") || merged.has("required"),
        };
        if !is_object || name.is_empty() {
            return None;
        }

        if contract.name != name {
            self.add_loss(
                at,
                "",
                format!(
                    "`{name}` is renamed to `{}`: a contract's name consists of letters, \
                     digits and `_`",
                    contract.name
                ),
            );
        }

        contract.doc = text::prose(
            merged
                .text(self.reader, "description", "")
                .unwrap_or_default(),
        );
        self.title(&mut merged, &mut contract, at);
        if merged
            .read_first("deprecated")
            .is_some_and(|at| at.node.kind == DocumentValue::Bool(true))
        {
            contract.deprecated = Some(None);
        }

        self.add_fields(&mut merged, &mut contract, at, ty.unwrap_or_default());
        self.additional_properties(&mut merged, &mut contract);
        rules::apply_contract_extensions(self.reader, &merged, &mut contract);

        for (key, at) in merged.unread() {
            let message = match key {
                "examples" | "example" => {
                    "`examples` is dropped: examples of rows belong in features".to_owned()
                }
                _ => format!("contracts cannot express `{key}`; it is not checked"),
            };
            self.add_loss(at, key, message);
        }

        Some(contract)
    }

    /// Adds a field for each property, including those that only the schema's alternatives declare.
    fn add_fields(
        &mut self,
        merged: &mut MergedSchema<'f>,
        contract: &mut Contract,
        at: SchemaRef<'f>,
        from_alternatives: Vec<(String, DataType)>,
    ) {
        let required = self.required(merged);
        let ancestors = SchemaAncestors {
            layers: &merged.layers.clone(),
            outer: None,
        };
        let mut never_null: Vec<String> = Vec::new();
        for (name, schemas) in self.properties(merged) {
            let field_name = text::field_name(name);
            if field_name.is_empty() || contract.field(&field_name).is_some() {
                self.add_loss(
                    at,
                    name,
                    "the property is left out: its name is empty or already used",
                );
                continue;
            }

            let mut draft = FieldDraft::new(&field_name);
            let position = SchemaPosition {
                path: name,
                depth: 1,
                ancestors: Some(&ancestors),
            };
            let nullable = self.field(&schemas, &mut draft, position);
            let is_required = required.contains(name) || draft.field.rules.required.is_some();
            draft.field.rules.required = (is_required && !nullable).then_some(None);

            let own = rules::apply_field_extensions(self.reader, &schemas, &mut draft.field, name);
            if !own && is_required && nullable {
                self.add_loss(
                    at,
                    name,
                    "the property is required but can be null; the field is optional",
                );
            }
            if !own && !nullable && !draft.field.is_required() {
                never_null.push(format!("`{field_name}`"));
            }

            contract.fields.push(draft.field);
            contract.rules.extend(draft.rules);
        }

        for (name, ty) in from_alternatives {
            if contract.field(&name).is_none() {
                contract.fields.push(Field::new(&name, ty));
            }
        }

        for name in required
            .iter()
            .filter(|name| contract.field(&text::field_name(name)).is_none())
            .cloned()
            .collect::<BTreeSet<_>>()
        {
            self.add_loss(
                at,
                &name,
                "the required property has no type; it is read as `string`",
            );
            let mut field = Field::new(text::field_name(&name), DataType::String);
            field.rules.required = Some(None);
            contract.fields.push(field);
        }

        if !never_null.is_empty() {
            let more = never_null.len().saturating_sub(LISTED);
            never_null.truncate(LISTED);
            let more = if more > 0 {
                format!(" and {more} more")
            } else {
                String::new()
            };
            self.add_loss(
                at,
                "",
                format!(
                    "optional properties that cannot be null in JSON can be null in the \
                     contract: {}{more}",
                    never_null.join(", ")
                ),
            );
        }
    }

    /// Puts the title before the description, unless it only repeats the name.
    fn title(&mut self, merged: &mut MergedSchema<'f>, contract: &mut Contract, at: SchemaRef<'f>) {
        // Titles from `$ref` and `allOf` belong to other schemas.
        merged.read_all("title");
        let title = at
            .node
            .get("title")
            .and_then(DocumentNode::text)
            .unwrap_or_default();
        let same = |a: &str, b: &str| {
            text::contract_name(a, true).eq_ignore_ascii_case(&text::contract_name(b, true))
        };
        if !title.is_empty() && !same(title, &contract.name) {
            contract.doc = text::prose(&format!("{title}\n\n{}", contract.doc));
        }
    }

    pub(super) fn required(&mut self, merged: &mut MergedSchema<'f>) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for at in merged.read_all("required") {
            match &at.node.kind {
                DocumentValue::List(items) => names.extend(
                    items
                        .iter()
                        .filter_map(DocumentNode::text)
                        .map(str::to_owned),
                ),
                // In draft 3 and OpenAPI, `required: true` belongs to the property itself.
                DocumentValue::Bool(_) => {}
                _ => self
                    .reader
                    .wrong_type("required", at.node, "a list of names"),
            }
        }
        names
    }

    /// Reads what the schema allows beside the named properties.
    fn additional_properties(&mut self, merged: &mut MergedSchema<'f>, contract: &mut Contract) {
        for key in ["additionalProperties", "unevaluatedProperties"] {
            for at in merged.read_all(key) {
                match &at.node.kind {
                    DocumentValue::Bool(true) => {}
                    DocumentValue::Bool(false) => contract.drift.extra = OnFail::Fail,
                    _ if at.node.entries().is_some_and(|entries| entries.is_empty()) => {}
                    _ => self.add_loss(
                        at,
                        key,
                        "the type of additional properties is dropped: \
                         contracts describe only named columns",
                    ),
                }
            }
        }
    }

    /// Reads the type and rules of a field into `draft`. Returns whether it can be null.
    fn field(
        &mut self,
        schemas: &[SchemaRef<'f>],
        draft: &mut FieldDraft,
        position: SchemaPosition<'_, 'f>,
    ) -> bool {
        let mut merged = MergedSchema::new(self.reader, self.files, schemas, position.path);
        let at = schemas.first().copied().unwrap_or(self.files.root());
        let nullable = accepts_null(self.files, &merged);
        merged.read_all("nullable");

        draft.field.ty = self.convert_type(&mut merged, at, position);
        draft.field.rules.nested = std::mem::take(&mut self.nested);
        self.rules(&mut merged, draft, position.path);
        nullable
    }
}
