//! Edits contract files and `Runi.toml` without changing the rest of the text.

use runi_lang::lower::{FileItems, read_model};
use runi_lang::syntax::{FileKind, SyntaxKind, SyntaxNode, parse};
use runi_lang::workspace::manifest::{KeyOwner, KeylessIdentity, TrustedKey};
use runi_model::scalar::SemanticVersion;
use std::ops::Range;

/// Replaces the `@version` of a contract in the text of a contract file.
///
/// Returns `None` if the file does not declare the contract, or the contract has no `@version`.
#[must_use]
pub fn with_version(text: &str, contract: &str, version: SemanticVersion) -> Option<String> {
    let FileItems::Contracts(file) = read_model("", FileKind::Contract, text).items else {
        return None;
    };
    let tag = file.spans.get(&format!("{contract}/@version"))?;
    let from = usize::from(tag.start());
    let open = from + text.get(from..)?.find('(')?;
    let close = open + text.get(open..)?.find(')')?;
    Some(format!(
        "{}({version}{}",
        text.get(..open)?,
        text.get(close..)?
    ))
}

/// Replaces `[workspace] version` in `Runi.toml`, and keeps layout and comments. `None` if it has
/// no version.
#[must_use]
pub fn with_workspace_version(text: &str, version: SemanticVersion) -> Option<String> {
    let mut manifest: toml_edit::DocumentMut = text.parse().ok()?;
    let item = manifest
        .get_mut("workspace")?
        .as_table_like_mut()?
        .get_mut("version")?
        .as_value_mut()?;
    let decor = item.decor().clone();
    *item = toml_edit::Value::from(version.to_string());
    *item.decor_mut() = decor;
    Some(manifest.to_string())
}

/// Adds or replaces the key `name` under `[keys]` in `Runi.toml`. Returns `None` if `text` is not a
/// valid manifest.
#[must_use]
pub fn with_key(text: &str, name: &str, key: &TrustedKey) -> Option<String> {
    let mut manifest: toml_edit::DocumentMut = text.parse().ok()?;
    let keys = manifest
        .entry("keys")
        .or_insert(implicit_table())
        .as_table_like_mut()?;
    let table = keys
        .entry(name)
        .or_insert(toml_edit::table())
        .as_table_like_mut()?;

    let (public, identity) = match &key.owner {
        KeyOwner::Key { public } => (Some(public), None),
        KeyOwner::Identity(identity) => (None, Some(identity)),
    };
    let issuer = identity
        .map(|identity| &identity.issuer)
        .filter(|issuer| *issuer != KeylessIdentity::GITHUB);

    for (field, value) in [
        ("public", public.cloned().map(toml_edit::value)),
        (
            "identity",
            identity.map(|identity| toml_edit::value(identity.identity.clone())),
        ),
        ("issuer", issuer.cloned().map(toml_edit::value)),
        (
            "repository",
            identity
                .and_then(|identity| identity.repository.clone())
                .map(toml_edit::value),
        ),
        (
            "until",
            key.until.map(|date| toml_edit::value(date.to_string())),
        ),
        (
            "revoked",
            key.revoked.map(|date| toml_edit::value(date.to_string())),
        ),
        ("replaced", key.replaced.then(|| toml_edit::value(true))),
        (
            "signs",
            key.limits()
                .map(|signs| toml_edit::value(toml_edit::Array::from_iter(signs))),
        ),
    ] {
        match value {
            Some(value) => table.insert(field, value),
            None => table.remove(field),
        };
    }

    Some(manifest.to_string())
}

/// Adds a package with the given settings to `[packages]` in `Runi.toml`. Returns `None` if `text`
/// is not a valid manifest.
#[must_use]
pub fn with_package(text: &str, name: &str, settings: &[(&str, &str)]) -> Option<String> {
    let mut manifest: toml_edit::DocumentMut = text.parse().ok()?;
    let packages = manifest
        .entry("packages")
        .or_insert(toml_edit::table())
        .as_table_like_mut()?;
    packages.insert(
        name,
        toml_edit::value(settings.iter().copied().collect::<toml_edit::InlineTable>()),
    );
    Some(manifest.to_string())
}

/// Adds an empty `[plugins.NAME]` table to `Runi.toml`. Returns `None` if `text` is not a valid
/// manifest.
#[must_use]
pub fn with_plugin(text: &str, name: &str) -> Option<String> {
    let mut manifest: toml_edit::DocumentMut = text.parse().ok()?;
    manifest
        .entry("plugins")
        .or_insert(implicit_table())
        .as_table_like_mut()?
        .insert(name, toml_edit::table());
    Some(manifest.to_string())
}

/// A table of tables. An ordinary one would be written as a header without entries, such as
/// `[keys]`.
fn implicit_table() -> toml_edit::Item {
    let mut table = toml_edit::Table::new();
    table.set_implicit(true);
    toml_edit::Item::Table(table)
}

/// Replaces one contract of a file with its version in `source`, or appends it if the file lacks
/// it. `None` if `source` does not contain the contract.
#[must_use]
pub fn with_contract(text: &str, contract: &str, source: &str) -> Option<String> {
    let new = source.get(contract_range(source, contract)?)?.trim();
    match contract_range(text, contract) {
        Some(range) => {
            let before = text.get(..range.start)?;
            let after = text.get(range.end..)?.trim_start_matches('\n');
            Some(if after.trim().is_empty() {
                format!("{before}{new}\n")
            } else {
                format!("{before}{new}\n\n{after}")
            })
        }
        None if text.trim().is_empty() => Some(format!("{new}\n")),
        None => Some(format!("{}\n\n{new}\n", text.trim_end())),
    }
}

/// The byte range of a contract, from its keyword to the next contract.
fn contract_range(text: &str, contract: &str) -> Option<Range<usize>> {
    let tree = parse(text, FileKind::Contract);
    let contracts: Vec<SyntaxNode> = tree
        .syntax()
        .children()
        .filter(|item| item.kind() == SyntaxKind::Contract)
        .collect();

    let has_name = |item: &SyntaxNode| {
        let text = item.text().to_string();
        let first_line = text.trim_start().lines().next().unwrap_or_default();
        first_line
            .trim_start_matches("Contract:")
            .split('#')
            .next()
            .unwrap_or_default()
            .trim()
            .trim_matches('"')
            == contract
    };

    let index = contracts.iter().position(has_name)?;
    let start = contracts.get(index)?.text_range().start();
    let end = contracts
        .get(index + 1)
        .map_or(text.len(), |next| usize::from(next.text_range().start()));
    Some(usize::from(start)..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO: &str = "# both\nContract: A\n  @version( 1.0.0 )  # first\n  @owner(x)\n\n  id  int64\n\nContract: B\n  @version(2.0.0)\n\n  id  int64\n";

    #[test]
    fn only_the_version_changes() {
        let version = SemanticVersion {
            major: 1,
            minor: 1,
            patch: 0,
        };
        let new = with_version(TWO, "A", version).unwrap();
        assert_eq!(new, TWO.replace("( 1.0.0 )", "(1.1.0)"));
        assert_eq!(
            with_version("Contract: A\n  id int64\n", "A", version),
            None
        );
        assert_eq!(with_version(TWO, "C", version), None);
    }

    #[test]
    fn the_manifest_keeps_its_layout() {
        let text = "# ours\n[workspace]\nname   = \"w\"\nversion = \"1.2.0\"   # raised by hand\n\n[env.dev.vars]\nversion = \"x\"\n";
        let version = SemanticVersion {
            major: 2,
            minor: 0,
            patch: 0,
        };
        assert_eq!(
            with_workspace_version(text, version).unwrap(),
            text.replace("1.2.0", "2.0.0")
        );
        assert_eq!(
            with_workspace_version("[workspace]\nname = \"w\"\n", version),
            None
        );
    }

    #[test]
    fn only_the_contract_changes() {
        let old = "Contract: A\n  @version(0.9.0)\n\n  key  string\n";
        let new = with_contract(TWO, "A", old).unwrap();
        assert!(
            new.starts_with(
                "# both\nContract: A\n  @version(0.9.0)\n\n  key  string\n\nContract: B\n"
            ),
            "{new}"
        );
        assert!(new.ends_with("  @version(2.0.0)\n\n  id  int64\n"), "{new}");
        assert_eq!(
            with_contract("", "A", TWO).unwrap(),
            "Contract: A\n  @version( 1.0.0 )  # first\n  @owner(x)\n\n  id  int64\n"
        );
        assert_eq!(with_contract(TWO, "C", old), None);
    }
}
