//! Compares the settings that are not part of any plan: connections, access control and artifact
//! trust.

use super::change::{FileSpan, ItemChange};
use super::policy::settings_span;
use super::request::SidePair;
use super::side::DiffSide;
use super::text::listed;
use runi_lang::workspace::files::FileRole;
use runi_lang::workspace::manifest::WorkspaceManifest;
use runi_lang::workspace::{Environment, Herd, herd, plugin};
use runi_model::compatibility::rules::P004;
use std::collections::{BTreeMap, BTreeSet};

/// The [`ItemChange::part`] for changes of the keys and the policy of a workspace.
pub(super) const TRUST: &str = "trust";

/// Reports changed settings of the workspace and of each environment, plugin and herd.
pub(super) fn compare(pair: &SidePair) -> Vec<ItemChange> {
    let item = pair.workspace_item();
    let change = |part: String,
                  subject: String,
                  keys: Vec<String>,
                  [before, after]: [Option<FileSpan>; 2]| {
        let message = format!("the settings of {subject} changed: {}", listed(&keys));
        (!keys.is_empty()).then(|| ItemChange {
            before,
            after,
            ..ItemChange::new(&P004, &item, part, message)
        })
    };
    let in_manifest =
        |part: &str| [&pair.base, &pair.head].map(|side| settings_span(side, &format!("[{part}")));

    let mut changes = Vec::from_iter(change(
        TRUST.to_owned(),
        "the workspace".to_owned(),
        trust_changes(&pair.base.manifest, &pair.head.manifest),
        in_manifest("workspace"),
    ));

    for (name, new) in pair
        .head
        .manifest
        .environments
        .iter()
        .filter(|(name, _)| pair.environment.as_ref().is_none_or(|only| only == *name))
    {
        let keys = pair
            .base
            .manifest
            .environments
            .get(name)
            .map(|old| environment_changes(old, new))
            .unwrap_or_default();
        changes.extend(change(
            format!("env.{name}"),
            format!("the environment `{name}`"),
            keys,
            in_manifest(&format!("env.{name}")),
        ));
    }

    if pair.base.manifest.plugins != pair.head.manifest.plugins {
        let [old, new] = [&pair.base, &pair.head]
            .map(|side| plugin::load(side.tree.as_ref(), &side.manifest, None).0);
        for (old, new) in new.iter().filter_map(|new| {
            Some((
                &old.iter()
                    .find(|old| old.plugin.name == new.plugin.name)?
                    .plugin,
                &new.plugin,
            ))
        }) {
            // Removing hosts or lowering limits can make plugin calls fail. New hosts are reported
            // for the scenarios that use the plugin.
            let keys = changed_keys([
                (
                    "hosts",
                    old.hosts.iter().any(|host| !new.hosts.contains(host)),
                ),
                ("memory", old.limits.memory > new.limits.memory),
                ("fuel", old.limits.fuel > new.limits.fuel),
                ("timeout", old.limits.timeout.ms > new.limits.timeout.ms),
            ]);
            let part = format!("plugins.{}", new.name);
            changes.extend(change(
                part.clone(),
                format!("the plugin `{}`", new.name),
                keys,
                in_manifest(&part),
            ));
        }
    }

    let earlier = changed_herds(&pair.base, &pair.changed[0]);
    let later = changed_herds(&pair.head, &pair.changed[1]);
    for name in earlier.keys().chain(later.keys()).collect::<BTreeSet<_>>() {
        // An added or removed herd is compared with the default settings.
        let [(old, before), (new, after)] =
            [&earlier, &later].map(|herds| herds.get(name).cloned().unzip());
        let plain = || herd::read("", &format!("name = {name:?}")).herd;
        let keys = old
            .or_else(plain)
            .zip(new.or_else(plain))
            .map(|(old, new)| herd_changes(&old, &new))
            .unwrap_or_default();
        changes.extend(change(
            format!("herds.{name}"),
            format!("the herd `{name}`"),
            keys,
            [before, after],
        ));
    }

    changes
}

fn changed_keys<const N: usize>(keys: [(&str, bool); N]) -> Vec<String> {
    keys.into_iter()
        .filter(|(_, has_changed)| *has_changed)
        .map(|(key, _)| key.to_owned())
        .collect()
}

fn trust_changes(old: &WorkspaceManifest, new: &WorkspaceManifest) -> Vec<String> {
    let keys = old
        .keys
        .keys()
        .chain(new.keys.keys())
        .filter(|name| old.keys.get(*name) != new.keys.get(*name));
    let keys: BTreeSet<String> = keys.map(|name| format!("keys.{name}")).collect();
    let others = changed_keys([
        ("policy", old.policy != new.policy),
        (
            "privacy.inference",
            old.denies_inference && !new.denies_inference,
        ),
        ("sigstore", old.sigstore != new.sigstore),
    ]);
    keys.into_iter().chain(others).collect()
}

/// The changed settings of an environment. New connections and secrets have no effect until a
/// scenario uses them, and the mask key has its own rule.
fn environment_changes(old: &Environment, new: &Environment) -> Vec<String> {
    let stores = old
        .stores
        .keys()
        .chain(new.stores.keys())
        .filter(|name| old.stores.get(*name) != new.stores.get(*name));
    let stores: BTreeSet<String> = stores.map(|name| format!("stores.{name}")).collect();
    let connections =
        changed(&old.connections, &new.connections).map(|name| format!("connections.{name}"));
    let secrets = changed(&old.secrets, &new.secrets)
        .filter(|reference| **reference != new.mask_key)
        .cloned();
    stores
        .into_iter()
        .chain(connections)
        .chain(secrets)
        .chain(changed_keys([("staging", old.staging != new.staging)]))
        .collect()
}

fn changed<'m, T: PartialEq>(
    old: &'m BTreeMap<String, T>,
    new: &'m BTreeMap<String, T>,
) -> impl Iterator<Item = &'m String> {
    new.iter()
        .filter(|(name, value)| old.get(*name).is_some_and(|old| old != *value))
        .map(|(name, _)| name)
}

/// The changed settings of a herd. Masks and quarantine settings are compared as part of the plans.
fn herd_changes(old: &Herd, new: &Herd) -> Vec<String> {
    let secrets = |herd: &Herd| herd.secrets.iter().cloned().collect::<BTreeSet<_>>();
    changed_keys([
        ("approvals", old.approvals != new.approvals),
        ("budget", old.budget != new.budget),
        ("isolation", old.isolation != new.isolation),
        ("quotas", old.quotas != new.quotas),
        ("roles", old.roles != new.roles),
        ("readers", old.readers != new.readers),
        ("secrets", secrets(old) != secrets(new)),
    ])
}

/// The herds in changed files, keyed by name because files may move.
fn changed_herds(side: &DiffSide, changed: &[String]) -> BTreeMap<String, (Herd, FileSpan)> {
    let read = |path: &String| {
        let reading = herd::read(path, &String::from_utf8(side.tree.read(path).ok()?).ok()?);
        let (herd, range) = (reading.herd?, reading.name_range.unwrap_or_default());
        Some((
            herd.name.clone(),
            (
                herd,
                FileSpan {
                    path: path.clone(),
                    range,
                },
            ),
        ))
    };
    changed
        .iter()
        .filter(|path| FileRole::of(path) == Some(FileRole::Herd))
        .filter_map(read)
        .collect()
}
