//! Information about a package's types from outside their declarations: constants and marshal
//! methods.

use crate::import::code::{DeclKind, SourceDeclarations, SourceType, replace_serialized_type};
use runi_model::types::DataType;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct GoFileFacts {
    /// The values of typed constants, by type.
    pub(super) constants: BTreeMap<String, Vec<String>>,
    /// Types with a method `MarshalJSON` or `MarshalText`.
    pub(super) marshaled_types: BTreeSet<String>,
    /// The types that each struct embeds.
    pub(super) embedded_types: BTreeMap<String, Vec<SourceType>>,
}

impl GoFileFacts {
    /// Adds the facts of another file of the package.
    pub(super) fn merge(&mut self, other: Self) {
        for (name, values) in other.constants {
            let known = self.constants.entry(name).or_default();
            let new: Vec<String> = values
                .into_iter()
                .filter(|value| !known.contains(value))
                .collect();
            known.extend(new);
        }
        self.marshaled_types.extend(other.marshaled_types);
        self.embedded_types.extend(other.embedded_types);
    }

    pub(super) fn apply(mut self, source: &mut SourceDeclarations) {
        for decl in &mut source.decls {
            if let DeclKind::Alias(SourceType::Known(DataType::String)) = decl.kind
                && let Some(values) = self.constants.remove(&decl.name)
            {
                decl.kind = DeclKind::Enum(values);
            }
        }
        for (name, replacement) in self.replacements() {
            replace_serialized_type(source, &name, replacement);
        }
    }

    /// The types with custom marshaling, and the types of their serialized form.
    fn replacements(&self) -> BTreeMap<String, SourceType> {
        let text = |name: &String| {
            SourceType::lossy(
                DataType::String,
                format!("`{name}` has its own marshal method; it is read as `string`"),
            )
        };
        let mut replacements: BTreeMap<String, SourceType> = self
            .marshaled_types
            .iter()
            .map(|name| (name.clone(), text(name)))
            .collect();

        // A struct has the marshal method of the type that it embeds, unless there are several.
        loop {
            let is_marshaled = |ty: &&SourceType| is_marshaled(ty, &replacements);
            let promoted = self
                .embedded_types
                .iter()
                .filter(|(name, _)| !replacements.contains_key(*name))
                .find_map(|(name, types)| {
                    let mut marshaled = types.iter().filter(is_marshaled);
                    Some((
                        name.clone(),
                        marshaled
                            .next()
                            .filter(|_| marshaled.next().is_none())?
                            .clone(),
                    ))
                });

            let Some((name, ty)) = promoted else {
                return replacements;
            };
            replacements.insert(name, ty);
        }
    }
}

/// Whether a type has a marshal method.
fn is_marshaled(ty: &SourceType, replacements: &BTreeMap<String, SourceType>) -> bool {
    match ty {
        SourceType::Named(name) => replacements.contains_key(name),
        SourceType::Optional(inner) => is_marshaled(inner, replacements),
        SourceType::WithFormat(_)
        | SourceType::Known(DataType::Timestamp { .. } | DataType::Date | DataType::Time) => true,
        _ => false,
    }
}
