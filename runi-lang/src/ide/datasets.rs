//! The datasets that sources read by name.

use super::WorkspaceAnalysis;
use super::document::EditorDocument;
use crate::ast::{ScenarioDef, SourceTag};
use crate::check::{DatasetEntry, DatasetKey, WorkspaceLookup};
use rowan::{TextRange, TextSize};
use runi_model::name::slug;
use std::sync::Arc;

/// The name of a dataset in a source, and the first sink with this name.
pub(super) struct DatasetReference<'d> {
    pub(super) scenario: &'d ScenarioDef,
    pub(super) source: &'d SourceTag,
    pub(super) range: TextRange,
    pub(super) writer: Arc<DatasetEntry>,
}

impl EditorDocument<'_> {
    pub(super) fn reference_at(&self, offset: TextSize) -> Option<DatasetReference<'_>> {
        let mut scenarios = self.feature()?.scenarios.iter();
        let scenario = scenarios.rfind(|scenario| scenario.range.start() <= offset)?;
        scenario.sources.iter().find_map(|source| {
            let name = source
                .dataset
                .as_ref()
                .filter(|name| name.range.contains_inclusive(offset))?;
            let key = DatasetKey::Name(name.value.clone());
            Some(DatasetReference {
                scenario,
                source,
                range: name.range,
                writer: self.lookup.datasets(&key).into_iter().next()?,
            })
        })
    }
}

impl WorkspaceAnalysis {
    /// The path and the range of the `@sink` that writes a dataset.
    pub(super) fn sink_of(&self, dataset: &DatasetEntry) -> Option<(String, TextRange)> {
        let document = self.document(&dataset.file)?;
        let mut scenarios = document.feature()?.units();
        let scenario = scenarios.find(|scenario| slug(&scenario.name.value) == dataset.scenario)?;
        let mut sinks = scenario.sinks.iter().zip(scenario.sink_names());
        let (sink, _) = sinks.find(|(_, name)| *name == dataset.sink)?;
        Some((dataset.file.to_string(), sink.range))
    }
}
