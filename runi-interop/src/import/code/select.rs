//! Chooses the named types that become contracts.

use super::resolve::TypeResolver;
use super::{DeclKind, SourceType, TypeDecl};
use crate::import::ImportOptions;
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::interop::foreign_type;
use std::collections::BTreeSet;

impl<'a> TypeResolver<'a> {
    /// Returns the requested types. By default, these are the types that no other type uses, and
    /// those that already have a contract.
    pub(super) fn select_types(
        &mut self,
        decls: &'a [TypeDecl],
        options: &ImportOptions,
    ) -> Vec<&'a TypeDecl> {
        let types = &options.types;
        let own: Vec<&TypeDecl> = decls
            .iter()
            .filter(|decl| !decl.is_from_other_file && matches!(decl.kind, DeclKind::Struct(_)))
            .collect();

        if !types.is_empty() {
            let known: Vec<&str> = own.iter().map(|decl| decl.name.as_str()).collect();
            for name in types.iter().filter(|name| !known.contains(&name.as_str())) {
                self.problems
                    .push(foreign_type(DiagnosticSpan::file(self.path), name, &known));
            }
            return types
                .iter()
                .filter_map(|name| own.iter().find(|decl| decl.name == *name).copied())
                .collect();
        }

        let mut used: BTreeSet<&str> = BTreeSet::new();
        for decl in decls {
            used.extend(
                self.used_types(decl)
                    .into_iter()
                    .filter(|name| *name != decl.name),
            );
        }

        let known = |decl: &TypeDecl| {
            options
                .existing_contracts
                .contains(decl.contract.as_ref().unwrap_or(&decl.name))
        };
        let mut chosen: Vec<&TypeDecl> = own
            .iter()
            .filter(|decl| known(decl) || !used.contains(decl.name.as_str()))
            .copied()
            .collect();

        // Types that only use each other are still missing: add the first type of each such group.
        let mut reached: BTreeSet<&str> = BTreeSet::new();
        chosen
            .iter()
            .for_each(|decl| self.collect_reachable(&decl.name, &mut reached));
        for decl in own {
            if !reached.contains(decl.name.as_str()) {
                chosen.push(decl);
                self.collect_reachable(&decl.name, &mut reached);
            }
        }

        chosen
    }

    /// Collects all types that can be reached from a type.
    fn collect_reachable(&self, name: &'a str, reached: &mut BTreeSet<&'a str>) {
        let mut todo = vec![name];
        while let Some(name) = todo.pop() {
            if let Some(decl) = self.names.get(name).copied()
                && reached.insert(name)
            {
                todo.extend(self.used_types(decl));
            }
        }
    }

    /// The named types that a declaration uses directly.
    fn used_types(&self, decl: &'a TypeDecl) -> Vec<&'a str> {
        let mut todo: Vec<&SourceType> = match &decl.kind {
            DeclKind::Struct(members) => members.iter().map(|member| &member.source_type).collect(),
            DeclKind::Alias(source_type) => vec![source_type],
            DeclKind::Enum(_) | DeclKind::Other(_) => Vec::new(),
        };

        // In `a, b struct { … }`, several fields share one anonymous type. Each level of this would
        // double the work.
        let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
        while let Some(source_type) = todo.pop() {
            match source_type {
                SourceType::Optional(inner)
                | SourceType::List(inner)
                | SourceType::Lossy(inner, _) => todo.push(inner),
                SourceType::Map(key, value) => todo.extend([&**key, &**value]),
                SourceType::Anonymous(at) => {
                    let members = self.inline.get(*at).filter(|_| seen.insert(*at));
                    todo.extend(
                        members
                            .into_iter()
                            .flatten()
                            .map(|member| &member.source_type),
                    );
                }
                SourceType::Named(name) => found.push(name.as_str()),
                SourceType::Known(_)
                | SourceType::WithFormat(_)
                | SourceType::WithUnit(_)
                | SourceType::Unsupported(_) => {}
            }
        }

        found
    }
}
