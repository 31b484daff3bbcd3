//! Types that code of their own writes, such as a method `MarshalJSON` in Go or an `impl Serialize`
//! in Rust.

use super::{DeclKind, SourceDeclarations, SourceType};
use crate::ConversionLoss;

/// Replaces a type whose data does not have its fields. A struct that no other type contains keeps
/// its fields, with a loss: usually its code only adds or changes some of them.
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
            "its own code writes it, so the data may have other fields",
        ));
    }
}
