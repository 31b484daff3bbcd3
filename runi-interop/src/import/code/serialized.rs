//! Types with custom serialization, such as a `MarshalJSON` method in Go or an `impl Serialize` in
//! Rust.

use super::{DeclKind, SourceDeclarations, SourceType};
use crate::ConversionLoss;

/// Replaces a type whose serialized form does not follow its fields. A top-level struct keeps its
/// fields and gets a loss instead, because custom serializers usually add or change only a few.
pub(in crate::import) fn replace_serialized_type(
    source: &mut SourceDeclarations,
    name: &str,
    replacement: SourceType,
) {
    let is_used = source
        .decls
        .iter()
        .any(|decl| decl.name != name && decl.uses(name))
        || source
            .inline
            .iter()
            .flatten()
            .any(|member| member.source_type.uses(name));
    let Some(decl) = source.decls.iter_mut().find(|decl| decl.name == name) else {
        return;
    };

    if is_used || !matches!(decl.kind, DeclKind::Struct(_)) {
        decl.kind = DeclKind::Alias(replacement);
    } else if !decl.is_from_other_file {
        source.losses.push(ConversionLoss::new(
            name,
            "it has a custom serializer, so the data may have other fields",
        ));
    }
}
