//! Turns the members and elements of a type into the nested fields of its column.

use runi_model::contract::{Field, FieldPath, FieldRules, NestedField, PathSegment, Sensitivity};

/// The tags of a member and of the fields inside it, with paths that start at the member.
pub(super) fn take_nested_tags(member: &mut Field) -> Vec<NestedField> {
    let inner = std::mem::take(&mut member.rules.nested);
    let own = NestedField {
        path: FieldPath::default(),
        rules: FieldRules {
            unique: None,
            enumeration: None,
            conversion: None,
            ..member.rules.clone()
        },
        sensitivity: Sensitivity {
            mask: None,
            ..member.sensitivity.clone()
        },
        description: member.description.clone(),
    };

    let own = (own != NestedField::default()).then_some(own);
    own.into_iter().chain(inner).collect()
}

/// Moves nested fields one level down.
pub(super) fn below(
    segment: &PathSegment,
    fields: Vec<NestedField>,
) -> impl Iterator<Item = NestedField> {
    fields.into_iter().map(|mut field| {
        field.path.0.insert(0, segment.clone());
        field
    })
}
