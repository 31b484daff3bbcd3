//! Collects the members of a struct that become columns. Flattened members are replaced by their
//! own members.

use super::resolve::TypeResolver;
use super::{DeclKind, SourceType, StructMember, TypeDecl};
use crate::import::{MAX_DEPTH, MAX_FIELDS};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::interop::endless_type;
use std::collections::BTreeMap;

/// A member that can become a column.
pub(super) struct CandidateMember<'a> {
    pub(super) member: &'a StructMember,
    /// `Struct.field`.
    pub(super) at: String,
    pub(super) optional: bool,
    /// The number of flattened structs around it.
    pub(super) depth: usize,
}

impl<'a> TypeResolver<'a> {
    /// Collects the members of a struct, and replaces flattened members by their own.
    pub(super) fn collect_members(
        &mut self,
        at: &str,
        members: &'a [StructMember],
        optional: bool,
        depth: usize,
        stack: &mut Vec<&'a str>,
        out: &mut Vec<CandidateMember<'a>>,
    ) {
        for member in members {
            self.parts += 1;
            if self.parts > MAX_FIELDS || depth > MAX_DEPTH {
                self.too_large = true;
                return;
            }

            let here = format!("{at}.{}", member.name);
            if !member.flatten {
                out.push(CandidateMember {
                    member,
                    at: here,
                    optional: optional || member.optional,
                    depth,
                });
                continue;
            }

            let (source_type, missing) = self.resolve_alias(&member.source_type);
            let optional = optional || missing || member.optional;
            match source_type {
                SourceType::Named(name) => match self.names.get(name.as_str()).copied() {
                    Some(TypeDecl {
                        kind: DeclKind::Struct(inner),
                        name,
                        ..
                    }) => {
                        if self.enter_type(name, member, stack) {
                            self.collect_members(&here, inner, optional, depth + 1, stack, out);
                            stack.pop();
                        }
                    }
                    Some(_) => out.push(CandidateMember {
                        member,
                        at: here,
                        optional,
                        depth,
                    }),
                    None => self.add_loss(
                        &here,
                        member.range,
                        format!(
                            "the fields of `{name}` are left out: it is not declared in this file"
                        ),
                    ),
                },
                SourceType::Anonymous(n) => {
                    let inner = self.inline.get(*n).map_or(&[][..], Vec::as_slice);
                    self.collect_members(&here, inner, optional, depth + 1, stack, out);
                }
                SourceType::Map(..) => self.add_loss(
                    &here,
                    member.range,
                    "the flattened map is left out: the names of its columns are unknown",
                ),
                SourceType::Lossy(..) => self.add_loss(
                    &here,
                    member.range,
                    "its fields are left out: the type belongs to another package",
                ),
                SourceType::Unsupported(why) => {
                    self.add_loss(&here, member.range, format!("the field is left out: {why}"))
                }
                _ => out.push(CandidateMember {
                    member,
                    at: here,
                    optional,
                    depth,
                }),
            }
        }
    }

    /// Resolves aliases, and removes `Optional`. Also returns whether the type was optional.
    fn resolve_alias(&self, mut source_type: &'a SourceType) -> (&'a SourceType, bool) {
        let mut optional = false;
        for _ in 0..MAX_DEPTH {
            match source_type {
                SourceType::Optional(inner) => {
                    optional = true;
                    source_type = inner;
                }
                SourceType::Named(name) => match self.names.get(name.as_str()).copied() {
                    Some(TypeDecl {
                        kind: DeclKind::Alias(inner),
                        ..
                    }) => source_type = inner,
                    _ => break,
                },
                _ => break,
            }
        }
        (source_type, optional)
    }

    /// Enters a named type. Reports an error and returns `false` if the type is recursive.
    pub(super) fn enter_type(
        &mut self,
        name: &'a str,
        member: &StructMember,
        stack: &mut Vec<&'a str>,
    ) -> bool {
        if stack.contains(&name) {
            let from = stack.iter().position(|open| *open == name).unwrap_or(0);
            let mut path: Vec<String> = stack
                .iter()
                .skip(from)
                .map(|name| (*name).to_owned())
                .collect();
            path.push(member.name.clone());
            self.problems.push(endless_type(
                DiagnosticSpan::range(self.path, member.range),
                name,
                &path,
            ));
            return false;
        }

        if stack.len() > MAX_DEPTH {
            self.too_large = true;
            return false;
        }
        stack.push(name);
        true
    }

    /// Resolves duplicate column names as `encoding/json` does: the outermost member wins, then the
    /// one whose tag sets the name. If several remain, all are left out.
    pub(super) fn resolve_name_conflicts(
        &mut self,
        candidates: Vec<CandidateMember<'a>>,
    ) -> Vec<CandidateMember<'a>> {
        let mut best: BTreeMap<&str, (usize, bool, usize)> = BTreeMap::new();
        for candidate in &candidates {
            let rank = (candidate.depth, !candidate.member.renamed);
            let entry = best
                .entry(&candidate.member.column)
                .or_insert((rank.0, rank.1, 0));
            if rank < (entry.0, entry.1) {
                *entry = (rank.0, rank.1, 0);
            }
            if rank == (entry.0, entry.1) {
                entry.2 += 1;
            }
        }

        let mut kept = Vec::new();
        for candidate in candidates {
            let Some((depth, named, count)) = best.get(candidate.member.column.as_str()).copied()
            else {
                continue;
            };
            if (candidate.depth, !candidate.member.renamed) != (depth, named) {
                continue;
            }
            if count == 1 {
                kept.push(candidate);
            } else {
                let message = format!(
                    "the field is left out: {count} fields have the name `{}`",
                    candidate.member.column
                );
                self.add_loss(&candidate.at, candidate.member.range, message);
            }
        }

        kept
    }
}
