//! Finds the environment's overrides that match no source and no sink.
//!
//! They are warnings in a check, which may see only a part of a workspace, as in a comparison. They
//! prevent a run, which would otherwise use the location that the override was meant to replace.

use super::summary::{FileSummary, ScenarioHead};
use super::{EndpointOverride, Workspace, manifest};
use crate::check::PUSHDOWN;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::nearest;
use runi_model::diagnostics::workspace::unused_rebind;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An entry of `[env.NAME.sources]` or `[env.NAME.sinks]` that has no effect.
pub(super) struct UnusedOverride {
    pub(super) warning: Diagnostic,
    /// The slugs of the scenarios that it may be meant for.
    pub(super) scenarios: BTreeSet<String>,
}

/// The overrides for either sources or sinks.
struct OverrideTable<'w> {
    /// `source` or `sink`.
    kind: &'static str,
    entries: &'w BTreeMap<String, EndpointOverride>,
    /// The names of the sources or sinks, by scenario slug.
    endpoints: Vec<(&'w str, &'w [String])>,
}

impl OverrideTable<'_> {
    /// Every key that matches something.
    fn valid_keys(&self) -> BTreeSet<String> {
        self.endpoints
            .iter()
            .flat_map(|(slug, names)| {
                names
                    .iter()
                    .flat_map(move |name| [name.clone(), format!("{slug}.{name}")])
            })
            .collect()
    }

    /// The scenarios that an invalid key may be meant for, judging by its parts that still match.
    fn scenarios_for(&self, key: &str, valid_keys: &BTreeSet<String>) -> BTreeSet<String> {
        let has_own_entry =
            |slug: &str, name: &str| self.entries.contains_key(&format!("{slug}.{name}"));

        if let Some((slug, name)) = key.split_once('.') {
            // The source or sink was renamed.
            if self.endpoints.iter().any(|(known, _)| *known == slug) {
                return BTreeSet::from([slug.to_owned()]);
            }
            // The scenario was renamed.
            if valid_keys.contains(name) {
                return self
                    .scenarios_with(|slug, known| known == name && !has_own_entry(slug, known));
            }
        }

        self.scenarios_with(|slug, name| {
            !has_own_entry(slug, name) && !self.entries.contains_key(name)
        })
    }

    /// The scenarios with a source or sink that satisfies a predicate on the slug and its name.
    fn scenarios_with(&self, predicate: impl Fn(&str, &str) -> bool) -> BTreeSet<String> {
        self.endpoints
            .iter()
            .filter(|(slug, names)| names.iter().any(|name| predicate(slug, name)))
            .map(|(slug, _)| (*slug).to_owned())
            .collect()
    }
}

impl Workspace {
    pub(super) fn unused_overrides(&self) -> Vec<UnusedOverride> {
        let environment = self.environment();
        if environment.sources.is_empty() && environment.sinks.is_empty() {
            return Vec::new();
        }

        let summaries: Vec<Arc<FileSummary>> = self
            .files
            .values()
            .filter(|file| file.has_scenarios())
            .map(|file| file.summary.get())
            .collect();
        let scenarios: Vec<&ScenarioHead> = summaries
            .iter()
            .flat_map(|summary| &summary.scenarios)
            .collect();

        let references = OverrideTable {
            kind: "source",
            entries: &environment.sources,
            endpoints: scenarios
                .iter()
                .map(|head| (head.written_slug.as_str(), head.references.as_slice()))
                .collect(),
        };
        let reference_keys = references.valid_keys();
        let mut of_sources = environment.sources.clone();
        of_sources.retain(|key, entry| {
            !(reference_keys.contains(key) && entry.args.keys().map(String::as_str).eq([PUSHDOWN]))
        });

        let mut unused = self.unused_in(&OverrideTable {
            kind: "source",
            entries: &of_sources,
            endpoints: scenarios
                .iter()
                .map(|head| (head.written_slug.as_str(), head.sources.as_slice()))
                .collect(),
        });
        unused.extend(
            self.unused_in(&OverrideTable {
                kind: "sink",
                entries: &environment.sinks,
                endpoints: scenarios
                    .iter()
                    .map(|head| (head.written_slug.as_str(), head.sinks.as_slice()))
                    .collect(),
            }),
        );
        unused
    }

    fn unused_in(&self, table: &OverrideTable<'_>) -> Vec<UnusedOverride> {
        let valid_keys = table.valid_keys();
        table
            .entries
            .keys()
            .filter(|key| !valid_keys.contains(*key))
            .map(|key| UnusedOverride {
                warning: unused_rebind(
                    self.override_span(table.kind, key),
                    table.kind,
                    key,
                    nearest(key, &valid_keys),
                ),
                scenarios: table.scenarios_for(key, &valid_keys),
            })
            .collect()
    }

    fn override_span(&self, kind: &str, key: &str) -> DiagnosticSpan {
        let at = (self.environment().name.clone(), format!("{kind}s/{key}"));
        self.settings.reading.rebinds.get(&at).map_or_else(
            || DiagnosticSpan::file(manifest::FILE),
            |range| DiagnosticSpan::range(manifest::FILE, *range),
        )
    }
}
