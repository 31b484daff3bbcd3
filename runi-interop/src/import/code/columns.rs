//! Converts the members of a struct to columns, including nested types and tags.

use super::annotations::{self, AnnotationKind, CodeAnnotation, tag_name};
use super::members::CandidateMember;
use super::resolve::TypeResolver;
use super::{DeclKind, SourceType, StructMember, bounds};
use crate::import::MAX_DEPTH;
use crate::import::nested::{below, take_nested_tags};
use runi_lang::syntax::write;
use runi_model::contract::{Field, NestedField, PathSegment};
use runi_model::types::DataType;

/// A column, and all tags of its member.
pub(super) struct AnnotatedColumn {
    pub(super) field: Field,
    pub(super) annotations: Vec<CodeAnnotation>,
}

/// A converted type, and the tags that it implies.
struct ResolvedType {
    ty: DataType,
    optional: bool,
    meanings: Vec<AnnotationKind>,
    /// The tags of the values inside it, outermost first.
    nested: Vec<NestedField>,
}

impl ResolvedType {
    fn of(ty: DataType) -> Self {
        Self {
            ty,
            optional: false,
            meanings: Vec::new(),
            nested: Vec::new(),
        }
    }

    /// The nested fields of a list or a map whose elements have this type.
    fn into_elements(self) -> Vec<NestedField> {
        below(&PathSegment::Elements, self.nested).collect()
    }
}

impl<'a> TypeResolver<'a> {
    pub(super) fn resolve_column(
        &mut self,
        candidate: &CandidateMember<'a>,
        stack: &mut Vec<&'a str>,
    ) -> Option<AnnotatedColumn> {
        let CandidateMember {
            member,
            at,
            optional,
            depth,
        } = candidate;
        let mut annotations = member.annotations.clone();
        let written_type = annotations.iter().find_map(|annotation| {
            if let AnnotationKind::Type(words) = &annotation.meaning {
                Some((words.clone(), annotation.range))
            } else {
                None
            }
        });
        let mut resolved = match written_type {
            Some((words, range)) => ResolvedType::of(annotations::parse_type(
                self.path,
                &words,
                range,
                &mut self.problems,
            )),
            None => self.resolve_type(at, member, &member.source_type, stack, *depth)?,
        };

        annotations.extend(resolved.meanings.drain(..).map(|meaning| CodeAnnotation {
            meaning,
            range: member.range,
        }));
        bounds::convert_conditions(
            self.path,
            &member.column,
            &mut resolved.ty,
            &mut annotations,
            &mut self.problems,
        );

        let mut field = annotations::parse_field(
            self.path,
            &member.column,
            resolved.ty,
            &annotations,
            &mut self.problems,
        );

        let mut required = !(*optional || resolved.optional);
        field.description = write::words(&member.doc);
        for CodeAnnotation { meaning, range } in &annotations {
            match meaning {
                AnnotationKind::Description(text) => field.description = write::words(text),
                AnnotationKind::Required(says) => required = *says,
                AnnotationKind::Loss(why) => self.add_loss(at, *range, why.clone()),
                _ => {}
            }
        }
        if required && field.rules.required.is_none() {
            field.rules.required = Some(None);
        }

        for nested in &resolved.nested {
            if !field.sensitivity.inherit(&nested.sensitivity, None) {
                let message = "no role may read all of its nested fields";
                self.add_loss(at, member.range, message);
            }
        }
        field.rules.nested = resolved.nested;
        Some(AnnotatedColumn { field, annotations })
    }

    fn resolve_type(
        &mut self,
        at: &str,
        member: &StructMember,
        source_type: &'a SourceType,
        stack: &mut Vec<&'a str>,
        depth: usize,
    ) -> Option<ResolvedType> {
        self.too_large |= depth > MAX_DEPTH;
        if self.too_large {
            return None;
        }

        let mut inner = |this: &mut Self, source_type: &'a SourceType| {
            this.resolve_type(at, member, source_type, stack, depth + 1)
        };
        Some(match source_type {
            SourceType::Known(ty) => ResolvedType::of(ty.clone()),
            SourceType::WithFormat(format) => ResolvedType {
                meanings: vec![AnnotationKind::Implied(format!("@format({format})"))],
                ..ResolvedType::of(DataType::String)
            },
            SourceType::WithUnit(unit) => ResolvedType {
                meanings: vec![AnnotationKind::Implied(format!("@unit({unit})"))],
                ..ResolvedType::of(DataType::Int64)
            },
            SourceType::Optional(source_type) => ResolvedType {
                optional: true,
                ..inner(self, source_type)?
            },
            SourceType::List(source_type) => {
                let item = inner(self, source_type)?;
                self.add_tag_losses(at, member, &item.meanings, "list items");
                ResolvedType {
                    ty: DataType::List(Box::new(item.ty.clone())),
                    optional: false,
                    meanings: Vec::new(),
                    nested: item.into_elements(),
                }
            }
            SourceType::Map(key, value) => {
                let (key, value) = (inner(self, key)?, inner(self, value)?);
                self.add_tag_losses(at, member, &key.meanings, "map keys");
                self.add_tag_losses(at, member, &value.meanings, "map values");
                ResolvedType {
                    ty: DataType::Map(Box::new(key.ty), Box::new(value.ty.clone())),
                    optional: false,
                    meanings: Vec::new(),
                    nested: value.into_elements(),
                }
            }
            SourceType::Lossy(source_type, why) => {
                let resolved = inner(self, source_type)?;
                self.add_loss(at, member.range, why.clone());
                resolved
            }
            SourceType::Unsupported(why) => {
                self.add_loss(at, member.range, format!("the field is left out: {why}"));
                return None;
            }
            SourceType::Anonymous(n) => {
                let members = self.inline.get(*n).map_or(&[][..], Vec::as_slice);
                self.resolve_struct(at, member, members, stack, depth)?
            }
            SourceType::Named(name) => self.resolve_named(at, member, name, stack, depth)?,
        })
    }

    /// Resolves a type by the name of its declaration.
    fn resolve_named(
        &mut self,
        at: &str,
        member: &StructMember,
        name: &str,
        stack: &mut Vec<&'a str>,
        depth: usize,
    ) -> Option<ResolvedType> {
        let Some(decl) = self.names.get(name).copied() else {
            self.add_loss(
                at,
                member.range,
                format!("`{name}` is not declared in this file; it is read as `string`"),
            );
            return Some(ResolvedType::of(DataType::String));
        };

        Some(match &decl.kind {
            DeclKind::Enum(values) => ResolvedType::of(DataType::Enum(values.clone())),
            DeclKind::Other(what) => {
                self.add_loss(
                    at,
                    member.range,
                    format!("the field is left out: `{name}` is {what}"),
                );
                return None;
            }
            DeclKind::Alias(source_type) => {
                if !self.enter_type(&decl.name, member, stack) {
                    return Some(ResolvedType::of(DataType::Unknown));
                }
                let resolved = self.resolve_type(at, member, source_type, stack, depth + 1);
                stack.pop();
                resolved?
            }
            DeclKind::Struct(members) => {
                if !self.enter_type(&decl.name, member, stack) {
                    return Some(ResolvedType::of(DataType::Unknown));
                }
                let resolved = self.resolve_struct(at, member, members, stack, depth);
                stack.pop();
                resolved?
            }
        })
    }

    /// Reports the tags of nested values, which keep only their type.
    fn add_tag_losses(
        &mut self,
        at: &str,
        member: &StructMember,
        meanings: &[AnnotationKind],
        what: &str,
    ) {
        for meaning in meanings {
            if let AnnotationKind::Implied(tag) | AnnotationKind::Tag(tag) = meaning {
                self.add_loss(
                    at,
                    member.range,
                    format!("`{tag}` is dropped: {what} keep only their type"),
                );
            }
        }
    }

    fn resolve_struct(
        &mut self,
        at: &str,
        member: &StructMember,
        members: &'a [StructMember],
        stack: &mut Vec<&'a str>,
        depth: usize,
    ) -> Option<ResolvedType> {
        let mut found = Vec::new();
        self.collect_members(at, members, false, depth + 1, stack, &mut found);

        let mut resolved = ResolvedType::of(DataType::Unknown);
        let mut parts = Vec::new();
        for mut candidate in self.resolve_name_conflicts(found) {
            candidate.depth = depth + 1;
            let Some(AnnotatedColumn {
                mut field,
                annotations,
            }) = self.resolve_column(&candidate, stack)
            else {
                continue;
            };
            let segment = PathSegment::Member(field.name.clone());
            resolved
                .nested
                .extend(below(&segment, take_nested_tags(&mut field)));

            let mut lost: Vec<String> = lost_tags(&field)
                .into_iter()
                .map(|word| format!("`{word}`"))
                .collect();
            lost.extend(
                annotations
                    .iter()
                    .filter_map(|annotation| match &annotation.meaning {
                        AnnotationKind::Contract(tag) => Some(format!("`@{}`", tag_name(tag))),
                        AnnotationKind::Key => Some("`@key`".to_owned()),
                        _ => None,
                    }),
            );
            if !lost.is_empty() {
                let message = format!(
                    "these tags apply only to columns, and are dropped: {}",
                    lost.join(", ")
                );
                self.add_loss(&candidate.at, candidate.member.range, message);
            }
            parts.push((field.name, field.ty));
        }

        if parts.is_empty() {
            self.add_loss(
                at,
                member.range,
                "the field is left out: the struct has no fields",
            );
            return None;
        }
        resolved.ty = DataType::Struct(parts);
        Some(resolved)
    }
}

/// The tags of a member that apply only to columns.
fn lost_tags(field: &Field) -> Vec<&'static str> {
    let tags = [
        ("@unique", field.rules.unique.is_some()),
        ("@enum_policy", field.rules.enumeration.is_some()),
        ("@type", field.rules.conversion.is_some()),
        ("@mask", field.sensitivity.mask.is_some()),
        ("@unit", field.unit.is_some()),
        ("@default", field.default.is_some()),
        ("@deprecated", field.deprecated.is_some()),
    ];
    tags.into_iter()
        .filter(|(_, set)| *set)
        .map(|(word, _)| word)
        .collect()
}
