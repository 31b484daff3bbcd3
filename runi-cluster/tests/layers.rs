//! Forbids imports from a higher layer.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// From the bottom to the top.
const LAYERS: [&str; 8] = [
    "util",
    "store",
    "auth",
    "membership",
    "deploy",
    "catalog",
    "scheduling",
    "server",
];

fn source_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(source_files(&path)?);
        } else {
            files.push(path);
        }
    }
    Ok(files)
}

/// The lines that reach the crate root for anything but an `allowed` layer. This includes
/// re-exports and grouped imports, which could hide a layer. `depth` is the module's nesting level.
fn violations<'s>(source: &'s str, depth: usize, allowed: &[&str]) -> Vec<&'s str> {
    let roots = ["crate::".to_owned(), "super::".repeat(depth)];
    let is_allowed = |path: &str| {
        let name = path.split(|c: char| !c.is_alphanumeric()).next();
        name.is_some_and(|name| allowed.contains(&name))
    };

    source
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .filter(|line| {
            roots
                .iter()
                .any(|root| !line.split(root).skip(1).all(is_allowed))
        })
        .collect()
}

#[test]
fn no_layer_imports_from_a_higher_one() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");

    for file in source_files(&root).unwrap() {
        let module = file.strip_prefix(&root).unwrap().with_extension("");
        if module == Path::new("lib") {
            continue;
        }

        let layer = LAYERS.iter().position(|layer| module.starts_with(layer));
        let layer = layer.unwrap_or_else(|| panic!("{module:?} belongs to no layer"));
        let depth = module.iter().filter(|part| *part != "mod").count();
        let source = fs::read_to_string(&file).unwrap();

        let found = violations(&source, depth, &LAYERS[..=layer]);
        assert!(found.is_empty(), "{module:?} imports upwards: {found:#?}");
    }
}

#[test]
fn every_spelling_of_an_upward_import_is_detected() {
    for line in [
        "use crate::server::Cluster;",
        "use crate::{store, server};",
        "use crate::ClusterServer;",
        "let x = super::super::server::start();",
    ] {
        assert_eq!(violations(line, 2, &["store"]), [line]);
    }

    assert!(violations("use crate::store::Barn;", 2, &["store"]).is_empty());
}
