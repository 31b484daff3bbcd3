//! Selects the `[compatibility]` settings for a comparison, and reports changes to them and removed
//! environments.

use super::change::{ChangedItem, FileSpan, ItemChange, ItemKind};
use super::contract::compare_modes;
use super::request::{RepositoryFiles, SidePair};
use super::side::DiffSide;
use crate::git::{CodeOwners, GitError};
use runi_lang::workspace::manifest;
use runi_model::compatibility::CompatibilityVerdict::{Breaking, Compatible, Review};
use runi_model::compatibility::rules::{self, P004, X002, X003};
use runi_model::compatibility::{CompatibilitySettings, RuleLevel};
use runi_model::contract::{AcceptedChange, Compatibility};
use runi_model::diagnostic::{DiagnosticSpan, TextRange, TextSize};
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// The common prefix of the `[compatibility]` table headers.
const SETTINGS: &str = "[compatibility";

impl SidePair {
    /// The settings that judge this comparison. They come from the old version, so that a change
    /// cannot loosen the rules that apply to it. If the old version has no `Runi.toml`, they come
    /// from the new one.
    #[must_use]
    pub fn settings(&self) -> &CompatibilitySettings {
        let side = if self.base.has_manifest() {
            &self.base
        } else {
            &self.head
        };
        &side.manifest.compatibility
    }

    pub(super) fn workspace_item(&self) -> ChangedItem {
        ChangedItem {
            kind: ItemKind::Workspace,
            name: self.head.manifest.name.clone(),
        }
    }
}

/// Compares the `[compatibility]` settings, which judge later changes, and finds removed
/// environments.
pub(super) fn compare(pair: &SidePair) -> Vec<ItemChange> {
    if !(pair.base.has_manifest() && pair.head.has_manifest()) {
        return Vec::new();
    }

    let old = &pair.base.manifest.compatibility;
    let new = &pair.head.manifest.compatibility;
    let item = pair.workspace_item();
    let mut changes: Vec<ItemChange> = default_mode(old, new, &item).into_iter().collect();
    changes.extend(levels(old, new, &item));
    for change in &mut changes {
        (change.before, change.after) = (
            settings_span(&pair.base, SETTINGS),
            settings_span(&pair.head, SETTINGS),
        );
    }

    let environments = pair
        .base
        .manifest
        .environments
        .keys()
        .filter(|name| !pair.head.manifest.environments.contains_key(*name));
    changes.extend(environments.map(|name| {
        let message = format!("the environment `{name}` was removed, so no scenario can run in it");
        let before = settings_span(&pair.base, &format!("[env.{name}"));
        ItemChange {
            before,
            ..ItemChange::new(&P004, &item, format!("env.{name}"), message)
        }
    }));

    changes.extend(super::settings::compare(pair));
    changes
}

/// Compares the defaults for contracts without `@compatibility`.
fn default_mode(
    old: &CompatibilitySettings,
    new: &CompatibilitySettings,
    item: &ChangedItem,
) -> Option<ItemChange> {
    let with_defaults = |settings: &CompatibilitySettings| {
        let Compatibility { mode, history } = Compatibility::default();
        Compatibility {
            mode: settings.mode.unwrap_or(mode),
            history: settings.history.clone().unwrap_or(history),
        }
    };

    let (old, new) = (with_defaults(old), with_defaults(new));
    let change = compare_modes(&old, &new, item)?;
    let part = if old.mode == new.mode {
        "history"
    } else {
        "default"
    };

    Some(ItemChange {
        part: part.to_owned(),
        message: format!("for contracts without `@compatibility`, {}", change.message),
        ..change
    })
}

fn levels(
    old: &CompatibilitySettings,
    new: &CompatibilitySettings,
    item: &ChangedItem,
) -> Vec<ItemChange> {
    let ids: BTreeSet<&String> = old.levels.keys().chain(new.levels.keys()).collect();
    let mut changes = Vec::new();
    for rule in ids.into_iter().filter_map(|id| rules::find(id)) {
        let explicit = [old, new].map(|settings| settings.levels.get(rule.id).copied());
        let [before, after] = explicit.map(|level| level.unwrap_or(rule.level));
        // An explicit level also applies to compatible changes, so setting it to the default value
        // is a change.
        let is_strict = explicit.map(|level| level.is_some_and(|level| level > RuleLevel::Allow));

        let message = if before == after {
            let what = if is_strict[1] {
                "is now set explicitly"
            } else {
                "is no longer set explicitly"
            };
            format!("the level `{}` of `{}` {what}", after.as_str(), rule.id)
        } else {
            format!(
                "the level of `{}` is now `{}`, was `{}`",
                rule.id,
                after.as_str(),
                before.as_str()
            )
        };

        let (reported, verdict) = match after.cmp(&before) {
            Ordering::Less if before == RuleLevel::Deny => (&X002, Breaking),
            Ordering::Less => (&X002, Review),
            Ordering::Greater => (&X003, Compatible),
            Ordering::Equal if is_strict == [true, false] => (&X002, Review),
            Ordering::Equal if is_strict == [false, true] => (&X003, Compatible),
            Ordering::Equal => continue,
        };
        changes.push(ItemChange {
            consumer: verdict,
            producer: verdict,
            ..ItemChange::new(reported, item, rule.id, message)
        });
    }

    changes
}

/// The first header in `Runi.toml` that begins with this text, or the start of the file.
pub(super) fn settings_span(side: &DiffSide, header: &str) -> Option<FileSpan> {
    let text = side.manifest_text.as_deref()?;
    let (start, len) = text
        .find(header)
        .map_or((0, 0), |start| (start, header.len()));
    let at = |offset: usize| TextSize::new(u32::try_from(offset).unwrap_or_default());
    Some(FileSpan {
        path: manifest::FILE.to_owned(),
        range: TextRange::new(at(start), at(start + len)),
    })
}

/// The `[[compatibility.accept]]` entries of the new `Runi.toml`.
pub(super) fn accepts(pair: &SidePair) -> Vec<(AcceptedChange, DiagnosticSpan)> {
    let accepted = &pair.head.manifest.compatibility.accepted;
    accepted
        .iter()
        .map(|accept| (accept.clone(), DiagnosticSpan::file(manifest::FILE)))
        .collect()
}

/// The owners of files in the old version, so that a change cannot appoint its own approvers.
///
/// # Errors
/// If `CODEOWNERS` cannot be read. It must not be treated as a file without owners.
pub(super) fn code_owners(pair: &SidePair) -> Result<CodeOwners, GitError> {
    match &pair.repository_files {
        [RepositoryFiles::Tree(tree), _] => tree.code_owners(),
        _ => Ok(pair.owners.clone()),
    }
}

/// The owners of a file that may have moved. The old path takes precedence.
pub(super) fn owners_of(owners: &CodeOwners, paths: [Option<&str>; 2]) -> Vec<String> {
    let mut owners = paths
        .into_iter()
        .flatten()
        .map(|path| owners.owners_of(path));
    owners
        .find(|owners| !owners.is_empty())
        .unwrap_or_default()
        .to_vec()
}
