//! What a workspace exports as a package: its contracts, reusable steps and plugins.

use super::files::{FileRole, FileTree, WorkspaceScope};
use super::manifest::{self, WorkspaceManifest};
use super::{OpenError, lock, plugin};
use crate::syntax::{FileKind, SyntaxKind, decode, parse};
use std::collections::BTreeMap;

/// The files of a package. Scenarios and herds are left out, because they belong to its own
/// workspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackageContents {
    pub manifest: WorkspaceManifest,
    /// By path, relative to the package.
    pub files: BTreeMap<String, Vec<u8>>,
    /// The paths of the files that belong to plugins.
    pub plugin_files: Vec<String>,
}

impl PackageContents {
    /// Collects the exported files of the workspace in `tree`.
    ///
    /// # Errors
    /// When there is no `Runi.toml`, or a file cannot be read.
    pub fn of(tree: &dyn FileTree) -> Result<Self, OpenError> {
        let text = tree
            .read(manifest::FILE)
            .map_err(OpenError::io(manifest::FILE))?;
        let manifest = manifest::read(manifest::FILE, &String::from_utf8_lossy(&text)).manifest;

        let mut files = BTreeMap::new();
        for entry in tree
            .list(&WorkspaceScope::of(&manifest))
            .map_err(|source| OpenError::List { source })?
        {
            let bytes = tree.read(&entry.path).map_err(OpenError::io(&entry.path))?;
            let shared = match entry.role {
                FileRole::Contract => Some(bytes),
                FileRole::Feature => without_scenarios(&decode(&bytes).0).map(String::into_bytes),
                FileRole::Herd => None,
            };
            files.extend(shared.map(|bytes| (entry.path.to_string(), bytes)));
        }

        let (plugins, _) = plugin::load(tree, &manifest, None);
        let own = plugins.iter().filter(|plugin| plugin.package().is_none());
        let of_plugins: BTreeMap<String, Vec<u8>> = own
            .flat_map(|plugin| plugin.files().map(|(path, bytes)| (path, bytes.to_vec())))
            .collect();
        let plugin_files = of_plugins.keys().cloned().collect();
        files.extend(of_plugins);

        Ok(Self {
            manifest,
            files,
            plugin_files,
        })
    }

    /// The hash of the files, as in `Runi.lock`.
    #[must_use]
    pub fn content(&self) -> String {
        lock::content_of(&self.files)
    }
}

/// The text of a feature without its scenarios. `None` if there are no reusable steps.
fn without_scenarios(text: &str) -> Option<String> {
    let tree = parse(text, FileKind::Feature);
    let items: Vec<_> = tree.syntax().children().collect();
    if !items.iter().any(|item| item.kind() == SyntaxKind::StepDef) {
        return None;
    }
    let mut kept = text.to_owned();
    for scenario in items
        .iter()
        .rev()
        .filter(|item| item.kind() == SyntaxKind::Scenario)
    {
        kept.replace_range(
            usize::from(scenario.text_range().start())..usize::from(scenario.text_range().end()),
            "",
        );
    }
    Some(format!("{}\n", kept.trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::MemoryTree;

    #[test]
    fn contracts_and_steps_are_shared() {
        let step = "@module(domain=common)\nStep: Trim(column: column<string>)\n  @do  $column = trim($column)\n";
        let scenario =
            "@module(domain=common)\nScenario: Own\n  @source(type=csv, path=\"a.csv\") as a\n";
        let tree = MemoryTree::new([
            (
                "Runi.toml",
                "[workspace]\nname = \"base\"\nlicense = \"MIT\"\n".to_owned(),
            ),
            (
                "contracts/a.contract",
                "Contract: A\n  id  int64\n".to_owned(),
            ),
            (
                "features/steps.dsl",
                format!("Feature: Steps\n\n{scenario}\n{step}\n{scenario}"),
            ),
            ("features/own.dsl", format!("Feature: Own\n\n{scenario}")),
            ("data/a.csv", "id\n".to_owned()),
        ]);

        let package = PackageContents::of(&tree).unwrap();
        assert_eq!(package.manifest.license.as_deref(), Some("MIT"));
        assert_eq!(
            package.files.keys().collect::<Vec<_>>(),
            ["contracts/a.contract", "features/steps.dsl"]
        );

        let steps = String::from_utf8(package.files["features/steps.dsl"].clone()).unwrap();
        assert!(
            steps.starts_with("Feature: Steps\n")
                && steps.ends_with(step)
                && !steps.contains("Scenario"),
            "{steps}"
        );
    }
}
