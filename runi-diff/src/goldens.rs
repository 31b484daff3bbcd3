//! Compares golden files. They are data files, so the comparison of source files does not cover
//! them.

use super::change::{ChangedItem, FileSpan, ItemChange};
use super::feature::named_arguments;
use super::request::{RequestError, SidePair};
use super::scenario_change::{ScenarioChange, located_accepts};
use super::selection::{FileText, with_variables};
use rayon::prelude::*;
use runi_lang::ast::{GoldenTag, ScenarioDef};
use runi_lang::lower::{FileItems, read_model};
use runi_lang::syntax::FileKind;
use runi_lang::workspace::files::FileRole;
use runi_model::compatibility::CompatibilityRule;
use runi_model::compatibility::rules::{V019, V020};
use std::io::ErrorKind;
use std::sync::Arc;

/// Reports the goldens whose files changed.
///
/// # Errors
///
/// If the new version cannot be listed.
pub(super) fn changes(pair: &SidePair) -> Result<Vec<ScenarioChange>, RequestError> {
    // A partial clone may lack unchanged features. Unreadable changed features are reported
    // elsewhere.
    let text = |path: Arc<str>| -> Option<FileText> {
        let text = String::from_utf8(pair.head.tree.read(&path).ok()?).ok()?;
        text.contains("@golden").then(|| (path, text.into()))
    };
    let features = pair
        .head
        .paths(FileRole::Feature)
        .map_err(|error| pair.head.unreadable(error))?;

    let mut found = Vec::new();
    for file in &features
        .into_par_iter()
        .filter_map(text)
        .collect::<Vec<_>>()
    {
        let FileItems::Feature(feature) = read_model(&file.0, FileKind::Feature, &file.1).items
        else {
            continue;
        };
        for scenario in &feature.scenarios {
            found.extend(
                scenario
                    .goldens
                    .iter()
                    .filter_map(|golden| golden_change(pair, file, scenario, golden)),
            );
        }
    }

    Ok(found)
}

fn golden_change(
    pair: &SidePair,
    (path, text): &FileText,
    scenario: &ScenarioDef,
    golden: &GoldenTag,
) -> Option<ScenarioChange> {
    let environment = pair.head.environment();
    // All other arguments are paths.
    let is_source = |name: &str| {
        scenario
            .sources
            .iter()
            .filter_map(|source| source.name.as_ref())
            .any(|source| source.value == name)
    };
    let is_path = |name: &str| {
        !["sink", "of"].contains(&name) && (!GoldenTag::MODES.contains(&name) || is_source(name))
    };
    let files = named_arguments(&golden.args)
        .into_iter()
        .filter(|(name, _)| is_path(name));

    let (rule, message) = files
        .map(|(_, file)| with_variables(&file, &environment))
        .find_map(|file| file_change(pair, &file))?;

    let item = ChangedItem::scenario(&scenario.name.value);
    let after = Some(FileSpan {
        path: path.to_string(),
        range: golden.range,
    });
    Some(ScenarioChange {
        change: ItemChange {
            after,
            ..ItemChange::new(rule, &item, "", message)
        },
        files: [
            Some((Arc::clone(path), Arc::clone(text))),
            Some((Arc::clone(path), Arc::clone(text))),
        ],
        accepted: located_accepts(path, &scenario.accepted),
        uses: None,
    })
}

/// Compares the rows of one file. `None` if they are the same, or if one of the versions cannot be
/// read.
fn file_change(pair: &SidePair, path: &str) -> Option<(&'static CompatibilityRule, String)> {
    // Line endings depend on the git configuration.
    let rows = |bytes: Vec<u8>| {
        bytes
            .into_iter()
            .filter(|byte| *byte != b'\r')
            .collect::<Vec<_>>()
    };

    let before = rows(pair.base.tree.read(path).ok()?);
    let after = match pair.head.tree.read(path) {
        Ok(bytes) => rows(bytes),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Some((
                &V019,
                format!("the file of the golden `{path}` was removed"),
            ));
        }
        Err(_) => return None,
    };

    match (before == after, after.trim_ascii().is_empty()) {
        (true, _) => None,
        (false, true) => Some((
            &V019,
            format!("the file of the golden `{path}` is now empty"),
        )),
        (false, false) => Some((&V020, format!("the golden `{path}` has different rows"))),
    }
}
