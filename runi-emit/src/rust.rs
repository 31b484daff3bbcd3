//! Generates a Rust crate that embeds a workspace, and runs it with `runi-embed`.

use std::collections::BTreeMap;

/// How the generated crate depends on `runi-embed`.
#[derive(Debug, Clone)]
pub struct RuniDependency {
    pub source: RuniSource,
    /// The Cargo features of `runi-embed` to enable.
    pub features: Vec<&'static str>,
}

/// Where Cargo finds Runi's source code.
#[derive(Debug, Clone)]
pub enum RuniSource {
    Git {
        url: String,
        tag: String,
    },
    /// The absolute path of the `runi-embed` directory in a checkout.
    Path(String),
}

/// Generates the crate for the files of a workspace. Both maps have the contents by relative path,
/// with `/` as the separator.
#[must_use]
pub fn rust(
    workspace: BTreeMap<String, Vec<u8>>,
    dependency: &RuniDependency,
) -> BTreeMap<String, Vec<u8>> {
    let generated = [
        (".gitignore", "/target\n".to_owned()),
        ("Cargo.lock", lockfile()),
        ("Cargo.toml", manifest(dependency)),
        ("README.md", include_str!("../template/README.md").into()),
        ("src/main.rs", include_str!("../template/main.rs").into()),
        ("src/workspace.rs", file_list(workspace.keys())),
    ];
    let generated = generated.map(|(path, text)| (path.to_owned(), text.into_bytes()));

    workspace
        .into_iter()
        .map(|(path, contents)| (format!("workspace/{path}"), contents))
        .chain(generated)
        .collect()
}

fn manifest(dependency: &RuniDependency) -> String {
    let quoted = |text: &str| toml::Value::from(text).to_string();
    let source = match &dependency.source {
        RuniSource::Git { url, tag } => format!("git = {}, tag = {}", quoted(url), quoted(tag)),
        RuniSource::Path(path) => format!("path = {}", quoted(path)),
    };
    let features = toml::Value::from(dependency.features.clone());

    include_str!("../template/manifest.toml")
        .replace("{rust-version}", env!("CARGO_PKG_RUST_VERSION"))
        .replace("{runi-embed}", &format!("{source}, features = {features}"))
}

/// The versions with which Runi was tested. The first build removes the packages that the crate does
/// not need.
fn lockfile() -> String {
    include_str!("../../Cargo.lock")
        .split_inclusive("\n\n")
        .filter(|package| !package.contains("name = \"runi-"))
        .collect()
}

/// The module that embeds the files. `Debug` escapes a path as a Rust string literal.
fn file_list<'a>(paths: impl Iterator<Item = &'a String>) -> String {
    let entry = |path: &String| {
        let included = format!("../workspace/{path}");
        format!("    ({path:?}, include_bytes!({included:?})),\n")
    };
    let entries: String = paths.map(entry).collect();

    format!(
        "//! The files of the workspace, which are compiled into the program.\n\
         \n\
         #[rustfmt::skip]\n\
         pub const FILES: &[(&str, &[u8])] = &[\n{entries}];\n"
    )
}
