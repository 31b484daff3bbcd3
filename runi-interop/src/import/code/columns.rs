//! Converts the members of a struct to columns, including nested types and tags.

use super::annotations::{self, AnnotationKind, CodeAnnotation, tag_name};
use super::members::CandidateMember;
use super::resolve::TypeResolver;
use super::{DeclKind, SourceType, StructMember, bounds};
use crate::import::MAX_DEPTH;
use runi_lang::syntax::write;
use runi_model::contract::{Field, FieldRules, Sensitivity};
use runi_model::types::DataType;

/// A column, and all tags of its member.
pub(super) struct AnnotatedColumn {
    pub(super) field: Field,
    pub(super) annotations: Vec<CodeAnnotation>,
    /// See [`ResolvedType::has_required_parts`].
    pub(super) has_required_parts: bool,
}

/// A converted type, and the tags that it implies.
struct ResolvedType {
    ty: DataType,
    optional: bool,
    meanings: Vec<AnnotationKind>,
    /// The sensitivity of nested fields, which moves up to the column.
    nested_sensitivity: Sensitivity,
    /// Whether a nested field is required, which contracts cannot express.
    has_required_parts: bool,
}

impl ResolvedType {
    fn of(ty: DataType) -> Self {
        Self {
            ty,
            optional: false,
            meanings: Vec::new(),
            nested_sensitivity: Sensitivity::default(),
            has_required_parts: false,
        }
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

        merge_sensitivity(&mut field.sensitivity, &resolved.nested_sensitivity);
        Some(AnnotatedColumn {
            field,
            annotations,
            has_required_parts: resolved.has_required_parts,
        })
    }

    fn resolve_type(
        &mut self,
        at: &str,
        member: &StructMember,
        source_type: &'a SourceType,
        stack: &mut Vec<&'a str>,
        depth: usize,
    ) -> Option<ResolvedType> {
        if depth > MAX_DEPTH {
            self.too_large = true;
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
                    ty: DataType::List(Box::new(item.ty)),
                    optional: false,
                    meanings: Vec::new(),
                    ..item
                }
            }
            SourceType::Map(key, value) => {
                let (key, value) = (inner(self, key)?, inner(self, value)?);
                self.add_tag_losses(at, member, &key.meanings, "map keys");
                self.add_tag_losses(at, member, &value.meanings, "map values");
                ResolvedType {
                    ty: DataType::Map(Box::new(key.ty), Box::new(value.ty)),
                    optional: false,
                    meanings: Vec::new(),
                    ..value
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
                field,
                annotations,
                has_required_parts,
            }) = self.resolve_column(&candidate, stack)
            else {
                continue;
            };
            merge_sensitivity(&mut resolved.nested_sensitivity, &field.sensitivity);
            resolved.has_required_parts |= has_required_parts || field.is_required();

            let mut lost: Vec<String> = lost_tags(&field)
                .into_iter()
                .map(|word| format!("`{word}`").replace("`the description`", "the description"))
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
                    "nested fields keep only their name and type; dropped: {}",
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

/// The names of the tags that a nested field loses. `@required` is reported once for the whole
/// column instead.
fn lost_tags(field: &Field) -> Vec<&'static str> {
    let Field {
        rules,
        sensitivity,
        unit,
        default,
        deprecated,
        description,
        name: _,
        ty: _,
    } = field;
    let FieldRules {
        required: _,
        unique,
        range,
        length,
        matches,
        format,
        enumeration,
        conversion,
    } = rules;

    let tags = [
        ("@unique", unique.is_some()),
        ("@range", range.is_some()),
        ("@length", length.is_some()),
        ("@matches", matches.is_some()),
        ("@format", format.is_some()),
        ("@enum_policy", enumeration.is_some()),
        ("@type", conversion.is_some()),
        ("@mask", sensitivity.mask.is_some()),
        ("@unit", unit.is_some()),
        ("@default", default.is_some()),
        ("@deprecated", deprecated.is_some()),
        ("the description", !description.is_empty()),
    ];

    tags.into_iter()
        .filter(|(_, set)| *set)
        .map(|(word, _)| word)
        .collect()
}

/// Adds the sensitivity of a nested field to its column. Masks are not propagated, since they apply
/// only to the nested field.
fn merge_sensitivity(up: &mut Sensitivity, part: &Sensitivity) {
    if up.pii.is_none() {
        up.pii.clone_from(&part.pii);
    }
    for role in &part.access {
        if !up.access.contains(role) {
            up.access.push(role.clone());
        }
    }
    up.classification = up.classification.max(part.classification);
}
