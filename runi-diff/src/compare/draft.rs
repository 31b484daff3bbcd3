//! Finds the items that differ between the two versions.

use crate::change::{ChangedItem, ItemChange, ItemKind};
use crate::contract::{self, MakeEngine};
use crate::feature::{self, FeatureSet};
use crate::plans::ComparedPlans;
use crate::policy;
use crate::report::{ItemStatus, WorkspaceDiff};
use crate::request::SidePair;
use crate::scenario_change::{ScenarioChange, located_accepts};
use crate::side::{ParsedContract, ParsedFiles};
use runi_lang::ast::FeatureFile;
use runi_lang::workspace::manifest;
use runi_model::compatibility::CompatibilitySettings;
use runi_model::contract::{AcceptedChange, Contract};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::sql::SqlEngine;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An item that differs, before its changes are judged.
#[derive(Debug)]
pub(super) struct DraftItemDiff {
    pub(super) item: ChangedItem,
    pub(super) status: ItemStatus,
    pub(super) paths: [Option<Arc<str>>; 2],
    /// The old and the new contract, if the item is a contract.
    pub(super) contracts: [Option<ParsedContract>; 2],
    /// The `@accept` tags of a scenario or step. A contract stores its own.
    pub(super) accepted: Vec<(AcceptedChange, DiagnosticSpan)>,
    pub(super) changes: Vec<ItemChange>,
}

impl DraftItemDiff {
    pub(super) fn has_accepts(&self) -> bool {
        let mut contracts = self.contracts.iter().flatten();
        !self.accepted.is_empty() || contracts.any(|parsed| !parsed.contract.accepted.is_empty())
    }
}

/// The contracts that differ. Skips contracts that the other version may declare in a file with
/// errors.
pub(super) fn contracts(
    before: &ParsedFiles,
    after: &ParsedFiles,
    settings: &CompatibilitySettings,
    make_engine: MakeEngine<'_>,
) -> Vec<DraftItemDiff> {
    let names: BTreeSet<&String> = before
        .contracts
        .keys()
        .chain(after.contracts.keys())
        .collect();
    names
        .into_iter()
        .filter_map(|name| contract_draft(name, before, after, settings, make_engine))
        .collect()
}

fn contract_draft(
    name: &str,
    before: &ParsedFiles,
    after: &ParsedFiles,
    settings: &CompatibilitySettings,
    make_engine: MakeEngine<'_>,
) -> Option<DraftItemDiff> {
    let item = ChangedItem::contract(name);
    let contracts = [before, after].map(|parsed| parsed.contracts.get(name).cloned());

    let (status, changes) = match &contracts {
        [Some(old), Some(new)] => {
            let old = with_default_compatibility(old, settings);
            let new = with_default_compatibility(new, settings);
            let changes = if old.contract == new.contract {
                Vec::new()
            } else {
                contract::compare_located(&old.located(), &new.located(), make_engine)
            };
            match (changes.is_empty(), old.path == new.path) {
                (true, true) => return None,
                (true, false) => (ItemStatus::Moved, changes),
                (false, _) => (ItemStatus::Changed, changes),
            }
        }
        [Some(old), None] if !after.may_contain(&item, &old.path) => {
            (ItemStatus::Removed, vec![contract::removed(&old.located())])
        }
        [None, Some(new)] if !before.may_contain(&item, &new.path) => {
            (ItemStatus::Added, vec![contract::added(&new.located())])
        }
        _ => return None,
    };

    let paths = contracts
        .each_ref()
        .map(|contract| Some(Arc::clone(&contract.as_ref()?.path)));
    Some(DraftItemDiff {
        item,
        status,
        paths,
        contracts,
        accepted: Vec::new(),
        changes,
    })
}

/// Fills in the workspace's default for a contract without `@compatibility`, so that adding or
/// removing the tag is compared by its effect.
fn with_default_compatibility(
    parsed: &ParsedContract,
    settings: &CompatibilitySettings,
) -> ParsedContract {
    let compatibility = settings.compatibility(&parsed.contract, parsed.has_compatibility());
    if compatibility == parsed.contract.compatibility {
        return parsed.clone();
    }
    ParsedContract {
        contract: Arc::new(Contract {
            compatibility,
            ..Contract::clone(&parsed.contract)
        }),
        ..parsed.clone()
    }
}

/// The scenarios and reusable steps that differ. Skips items that the other version may declare in
/// a file with errors.
pub(super) fn features(
    before: &ParsedFiles,
    after: &ParsedFiles,
    plans: &ComparedPlans,
    engine: &dyn SqlEngine,
) -> Vec<DraftItemDiff> {
    let old = FeatureSet::from_files(&feature_files(before), &plans.before);
    let new = FeatureSet::from_files(&feature_files(after), &plans.after);
    let (old_paths, new_paths) = (paths_by_item(before), paths_by_item(after));

    let mut drafts: BTreeMap<ChangedItem, DraftItemDiff> = BTreeMap::new();
    for change in feature::compare(&old, &new, engine) {
        let item = change.item.clone();
        // A renamed scenario has its old path only in its changes.
        let old_path = old_paths.get(&item).cloned().or_else(|| {
            let span = change.before.as_ref()?;
            (item.kind == ItemKind::Scenario).then(|| span.path.as_str().into())
        });
        let paths = [old_path, new_paths.get(&item).cloned()];
        let (status, may_exist) = match &paths {
            [None, path] => (
                ItemStatus::Added,
                path.as_ref()
                    .is_some_and(|path| before.may_contain(&item, path)),
            ),
            [Some(path), None] => (ItemStatus::Removed, after.may_contain(&item, path)),
            [Some(_), Some(_)] => (ItemStatus::Changed, false),
        };
        if may_exist {
            continue;
        }

        let draft = drafts.entry(item.clone()).or_insert_with(|| {
            let accepted = accepts(after, &item)
                .or_else(|| accepts(before, &item))
                .unwrap_or_default();
            DraftItemDiff {
                item,
                status,
                paths,
                contracts: [None, None],
                accepted,
                changes: Vec::new(),
            }
        });
        draft.changes.push(change);
    }

    drafts.into_values().collect()
}

fn feature_files(parsed: &ParsedFiles) -> Vec<(&str, &FeatureFile)> {
    parsed
        .features
        .iter()
        .map(|(path, file)| (path.as_ref(), file))
        .collect()
}

/// The paths of all scenarios and reusable steps.
fn paths_by_item(parsed: &ParsedFiles) -> BTreeMap<ChangedItem, Arc<str>> {
    parsed
        .features
        .iter()
        .flat_map(|(path, feature)| {
            ChangedItem::all_in(feature).map(move |item| (item, Arc::clone(path)))
        })
        .collect()
}

/// The `@accept` tags of a scenario or step. `None` if this version does not have the item.
fn accepts(
    parsed: &ParsedFiles,
    item: &ChangedItem,
) -> Option<Vec<(AcceptedChange, DiagnosticSpan)>> {
    parsed.features.iter().find_map(|(path, feature)| {
        let accepted = match item.kind {
            ItemKind::Scenario => {
                &feature
                    .units()
                    .find(|scenario| scenario.name.value == item.name)?
                    .accepted
            }
            ItemKind::Step => {
                &feature
                    .steps
                    .iter()
                    .find(|step| step.display_name() == item.name)?
                    .accepted
            }
            ItemKind::Contract | ItemKind::Workspace => return None,
        };
        Some(located_accepts(path, accepted))
    })
}

/// The changed settings. Also adds the texts of their files to the diff.
pub(super) fn settings(pair: &SidePair, diff: &mut WorkspaceDiff) -> Option<DraftItemDiff> {
    let changes = policy::compare(pair);
    if changes.is_empty() {
        return None;
    }

    for (texts, side) in [
        (&mut diff.sources_before, &pair.base),
        (&mut diff.sources_after, &pair.head),
    ] {
        texts.extend(
            side.manifest_text
                .clone()
                .map(|text| (manifest::FILE.to_owned(), text)),
        );
        let spans = changes
            .iter()
            .flat_map(|change| change.before.iter().chain(&change.after))
            .filter(|span| span.path != manifest::FILE);
        texts.extend(spans.filter_map(|span| {
            Some((
                span.path.clone(),
                String::from_utf8(side.tree.read(&span.path).ok()?)
                    .ok()?
                    .into(),
            ))
        }));
    }

    let path: Arc<str> = manifest::FILE.into();
    let paths = [Some(Arc::clone(&path)), Some(path)];
    let accepted = policy::accepts(pair);
    Some(DraftItemDiff {
        item: pair.workspace_item(),
        status: ItemStatus::Changed,
        paths,
        contracts: [None, None],
        accepted,
        changes,
    })
}

/// Adds changes to the drafts of their scenarios.
pub(super) fn add_scenario_changes(drafts: &mut Vec<DraftItemDiff>, changes: &[ScenarioChange]) {
    for ScenarioChange {
        change,
        files,
        accepted,
        ..
    } in changes
    {
        if let Some(draft) = drafts.iter_mut().find(|draft| draft.item == change.item) {
            draft.changes.push(change.clone());
            continue;
        }

        let paths = files
            .each_ref()
            .map(|file| file.as_ref().map(|(path, _)| Arc::clone(path)));
        drafts.push(DraftItemDiff {
            item: change.item.clone(),
            status: if paths[0].is_none() {
                ItemStatus::Added
            } else {
                ItemStatus::Changed
            },
            paths,
            contracts: [None, None],
            accepted: accepted.clone(),
            changes: vec![change.clone()],
        });
    }
}
