//! Imports Rust structs, with their attributes `serde` and `#[runi(…)]`. The code is not compiled.
//!
//! Only structs, enums and type aliases are parsed, each after a check of its depth. So function
//! bodies cost no time and cannot overflow the stack.

mod attributes;
mod case;
mod items;
mod types;

use super::ImportInput;
use super::code::{
    self, AnnotationKind, CodeAnnotation, DeclKind, LineEnds, SourceDeclarations, SourceType,
    StructMember, TypeDecl,
};
use crate::{ImportError, ImportedContracts};
use attributes::{FieldAttributes, TypeAttributes};
use items::RustTypeItem;
use proc_macro2::{Span, TokenStream};
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, TextRange};
use runi_model::diagnostics::interop::FOREIGN_UNREADABLE;
use runi_model::types::DataType;
use std::collections::BTreeSet;
use std::thread;
use syn::ext::IdentExt;

const FORMAT: &str = "Rust";

/// The parser recurses as deep as types are nested. [`items`] limits that, but default stacks are
/// still too small. Only the part that is used takes memory.
const STACK: usize = 256 << 20;

pub(super) fn import(input: &ImportInput<'_>) -> Result<ImportedContracts, ImportError> {
    let gave_up = || ImportError::unreadable(FORMAT, "the parser failed", None);
    thread::scope(|scope| {
        let worker = thread::Builder::new()
            .name("rust-import".to_owned())
            .stack_size(STACK)
            .spawn_scoped(scope, || read(input));
        worker
            .map_err(|_| gave_up())?
            .join()
            .map_err(|_| gave_up())?
    })
}

fn read(input: &ImportInput<'_>) -> Result<ImportedContracts, ImportError> {
    let text = super::text(FORMAT, input.bytes)?;
    let tokens: TokenStream = text.parse().map_err(|error: proc_macro2::LexError| {
        unreadable(input.name, error.span(), "invalid Rust syntax")
    })?;
    let (found, serialized) =
        items::find(tokens).map_err(|(span, message)| unreadable(input.name, span, message))?;

    let names: BTreeSet<String> = found
        .iter()
        .map(|item| item.name().unraw().to_string())
        .collect();
    let mut reader = RustReader {
        path: input.name,
        names,
        source: SourceDeclarations::default(),
    };
    for item in &found {
        let decl = reader.declaration(item);
        reader.source.decls.push(decl);
    }

    for name in serialized {
        let text = SourceType::lossy(
            DataType::String,
            format!("`{name}` has its own `impl Serialize`; it is read as `string`"),
        );
        code::replace_serialized_type(&mut reader.source, &name, text);
    }

    code::resolve(reader.source, FORMAT, input, &LineEnds::new(&text))
}

fn unreadable(path: &str, span: Span, message: impl Into<String>) -> ImportError {
    let diagnostic = Diagnostic::new(
        &FOREIGN_UNREADABLE,
        DiagnosticSpan::range(path, range(span)),
        message,
    );
    ImportError::Source {
        diagnostics: vec![diagnostic],
    }
}

fn range(span: Span) -> TextRange {
    let bytes = span.byte_range();
    code::range(bytes.start, bytes.end)
}

struct RustReader<'a> {
    path: &'a str,
    /// The names of all declared types. They take precedence over well-known types with the same
    /// name.
    names: BTreeSet<String>,
    source: SourceDeclarations,
}

impl RustReader<'_> {
    fn declaration(&mut self, item: &RustTypeItem) -> TypeDecl {
        let (attributes, generics) = match item {
            RustTypeItem::Struct(item) => (&item.attrs, &item.generics),
            RustTypeItem::Enum(item) => (&item.attrs, &item.generics),
            RustTypeItem::Type(item) => (&item.attrs, &item.generics),
        };
        let attributes = TypeAttributes::read(self.path, attributes, &mut self.source.problems);
        let kind = match item {
            _ if has_parameters(generics) => DeclKind::Other("a generic type"),
            _ if let Some(ty) = &attributes.into => DeclKind::Alias(self.source_type(ty)),
            RustTypeItem::Struct(item) => self.struct_kind(item, &attributes),
            RustTypeItem::Enum(item) => self.enum_kind(item, &attributes),
            RustTypeItem::Type(item) => DeclKind::Alias(self.source_type(&item.ty)),
        };
        TypeDecl {
            name: item.name().unraw().to_string(),
            contract: attributes.name,
            range: range(item.name().span()),
            doc: attributes.doc,
            annotations: attributes.annotations,
            kind,
            is_from_other_file: false,
        }
    }

    fn struct_kind(&mut self, item: &syn::ItemStruct, attributes: &TypeAttributes) -> DeclKind {
        match &item.fields {
            syn::Fields::Named(fields) if attributes.transparent => match fields.named.first() {
                Some(field) => DeclKind::Alias(self.source_type(&field.ty)),
                None => DeclKind::Other("a struct without fields"),
            },
            syn::Fields::Named(fields) => DeclKind::Struct(
                fields
                    .named
                    .iter()
                    .filter_map(|field| self.member(field, attributes))
                    .collect(),
            ),
            syn::Fields::Unnamed(fields) => match fields.unnamed.first() {
                Some(field) if fields.unnamed.len() == 1 => {
                    DeclKind::Alias(self.source_type(&field.ty))
                }
                _ => DeclKind::Other("a tuple"),
            },
            syn::Fields::Unit => DeclKind::Other("a struct without fields"),
        }
    }

    fn enum_kind(&mut self, item: &syn::ItemEnum, attributes: &TypeAttributes) -> DeclKind {
        let mut values = Vec::new();
        for variant in &item.variants {
            let variant_attributes =
                FieldAttributes::read(self.path, "", &variant.attrs, &mut self.source.problems);
            if variant_attributes.skip {
                continue;
            }
            let name = variant.ident.unraw().to_string();
            let renamed = variant_attributes
                .rename
                .or_else(|| attributes.case.map(|case| case.apply_to_variant(&name)));
            values.push(renamed.unwrap_or(name));
        }

        if attributes.numbers {
            return DeclKind::Alias(SourceType::Known(DataType::Int64));
        }
        let has_values = item
            .variants
            .iter()
            .any(|variant| !matches!(variant.fields, syn::Fields::Unit));
        if has_values || values.is_empty() {
            return DeclKind::Other("an enum whose variants hold values");
        }
        DeclKind::Enum(values)
    }

    fn member(
        &mut self,
        field: &syn::Field,
        type_attributes: &TypeAttributes,
    ) -> Option<StructMember> {
        let ident = field.ident.as_ref()?;
        let name = ident.unraw().to_string();
        // Tags contain the name of the column, so it must be known first.
        let rename = FieldAttributes::read(self.path, "", &field.attrs, &mut Vec::new()).rename;
        let renamed = rename.is_some();
        let column = rename
            .or_else(|| type_attributes.case.map(|case| case.apply_to_field(&name)))
            .unwrap_or_else(|| name.clone());

        let attributes =
            FieldAttributes::read(self.path, &column, &field.attrs, &mut self.source.problems);
        if attributes.skip {
            return None;
        }

        let source_type = self.source_type(&field.ty);
        let mut annotations = attributes.annotations;
        let has_default = attributes.default || type_attributes.default;
        if has_default
            && !annotations
                .iter()
                .any(|annotation| matches!(annotation.meaning, AnnotationKind::Default(_)))
            && let Some(value) = default_value(&source_type)
        {
            annotations.push(CodeAnnotation {
                meaning: AnnotationKind::Default(value.to_owned()),
                range: range(ident.span()),
            });
        }

        Some(StructMember {
            column,
            renamed,
            name,
            range: range(ident.span()),
            source_type,
            optional: attributes.optional || has_default,
            flatten: attributes.flatten,
            annotations,
            doc: attributes.doc,
        })
    }
}

/// The value of `Default::default()`, if it is known.
fn default_value(source_type: &SourceType) -> Option<&'static str> {
    match source_type {
        SourceType::Known(DataType::Boolean) => Some("false"),
        SourceType::Known(ty) if ty.is_numeric() => Some("0"),
        SourceType::Known(DataType::String) => Some(""),
        _ => None,
    }
}

fn has_parameters(generics: &syn::Generics) -> bool {
    generics
        .params
        .iter()
        .any(|param| !matches!(param, syn::GenericParam::Lifetime(_)))
}
