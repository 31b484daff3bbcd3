//! Reads the other files of a Go package, for types that the imported file uses but does not
//! declare.

use super::facts::GoFileFacts;
use super::{GoReader, package_name, parse};
use crate::import::ImportInput;
use crate::import::code::{DeclKind, SourceDeclarations, StructMember};
use runi_model::diagnostic::TextRange;
use std::fs;
use std::path::{Path, PathBuf};

const MAX_FILES: usize = 500;
/// Larger files are skipped.
const MAX_BYTES: u64 = 4 << 20;

/// Adds the types from the other files of the package. Files with syntax errors are skipped, since
/// they are not the import's target.
pub(super) fn add_other_files(
    source: &mut SourceDeclarations,
    facts: &mut GoFileFacts,
    input: &ImportInput<'_>,
    package: &str,
) {
    let Some(path) = input.path else { return };
    let known: Vec<String> = source.decls.iter().map(|decl| decl.name.clone()).collect();
    let mut known_structs = source.inline.len();

    for file in other_files(path) {
        let Ok(text) = fs::read_to_string(&file) else {
            continue;
        };
        let Some(tree) = parse(&text) else { continue };
        if tree.root_node().has_error() || package_name(tree.root_node(), &text) != package {
            continue;
        }

        let name = name_in_same_directory(input.name, &file);
        let mut reader = GoReader::new(&text, &name);
        // The indexes of anonymous structs continue across files.
        reader.source.inline = std::mem::take(&mut source.inline);
        reader.read_file(tree.root_node());
        let GoReader {
            source: mut other,
            facts: other_facts,
            ..
        } = reader;

        facts.merge(other_facts);
        // Their ranges belong to another file, so messages must not use them.
        other
            .inline
            .iter_mut()
            .skip(known_structs)
            .flatten()
            .for_each(clear_ranges);
        known_structs = other.inline.len();
        source.inline = other.inline;
        source.problems.extend(other.problems);

        for mut decl in other
            .decls
            .into_iter()
            .filter(|decl| !known.contains(&decl.name))
        {
            decl.is_from_other_file = true;
            decl.range = TextRange::default();
            if let DeclKind::Struct(members) = &mut decl.kind {
                members.iter_mut().for_each(clear_ranges);
            }
            source.decls.push(decl);
        }
    }
}

fn clear_ranges(member: &mut StructMember) {
    member.range = TextRange::default();
    member
        .annotations
        .iter_mut()
        .for_each(|annotation| annotation.range = TextRange::default());
}

/// The name of a file in the same directory, for messages.
fn name_in_same_directory(input: &str, file: &Path) -> String {
    let name = file
        .file_name()
        .map(|name| name.to_string_lossy().into_owned())
        .unwrap_or_default();
    input
        .rsplit_once('/')
        .map_or_else(|| name.clone(), |(folder, _)| format!("{folder}/{name}"))
}

/// The other Go files in the directory, sorted by name, without tests and symbolic links.
fn other_files(path: &Path) -> Vec<PathBuf> {
    let parent = path.parent().map_or(Path::new("."), |parent| {
        if parent.as_os_str().is_empty() {
            Path::new(".")
        } else {
            parent
        }
    });
    let Ok(entries) = fs::read_dir(parent) else {
        return Vec::new();
    };

    let mut files: Vec<PathBuf> = entries
        .flatten()
        .filter(|entry| {
            entry.file_type().is_ok_and(|ty| ty.is_file())
                && entry.metadata().is_ok_and(|meta| meta.len() <= MAX_BYTES)
        })
        .map(|entry| entry.path())
        .filter(|other| other.file_name() != path.file_name())
        .filter(|other| {
            other
                .to_str()
                .is_some_and(|name| name.ends_with(".go") && !name.ends_with("_test.go"))
        })
        .collect();

    files.sort();
    files.truncate(MAX_FILES);
    files
}
