//! Computes the [`PromotionKey`] of a run: the versions of its sources, and its settings.

use crate::run::RunOptions;
use crate::run::demand::checks_all_rows;
use crate::status::{InputVersions, find_dataset_in, ignore_denial, key_version};
use runi_io::StorageError;
use runi_io::dataset::{DatasetState, Fingerprint, RowIntegrity, StoredDataset};
use runi_model::contract::Contract;
use runi_model::ir::{DataLocation, Pipeline, PipelineNode, SourceNode, is_interval_template};
use runi_model::location_pattern::LocationPattern;
use runi_model::record::PromotionKey;
use std::collections::BTreeMap;

/// The version of a source in one environment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SourceVersion {
    /// Identifies the rows. Identical copies in two environments can have the same value.
    pub(super) rows: Fingerprint,
    /// Also identifies the last commit to a database table. That commit may have overwritten a change
    /// by another client, which no version has shown.
    pub(super) recorded: Fingerprint,
}

/// The versions of the sources that have one, by name.
#[derive(Debug)]
pub(crate) struct SourceVersions(BTreeMap<String, SourceVersion>);

impl SourceVersions {
    pub(super) fn observe(pipeline: &Pipeline, options: &RunOptions) -> Self {
        Self::of(
            pipeline,
            &InputVersions::observe(pipeline, options),
            options,
        )
    }

    /// `inputs` must have been observed with the same `options`.
    pub(crate) fn of(pipeline: &Pipeline, inputs: &InputVersions, options: &RunOptions) -> Self {
        let versions = PipelineSource::all(pipeline).filter_map(|source| {
            let version = source.version(inputs, options)?;
            Some((source.name().to_owned(), version))
        });
        Self(versions.collect())
    }

    pub(super) fn get(&self, source: &PipelineSource<'_>) -> Option<SourceVersion> {
        self.0.get(source.name()).copied()
    }

    /// The key of a run that has observed these versions and `inputs`, and has since opened its sources.
    pub(crate) fn confirm(
        mut self,
        pipeline: &Pipeline,
        inputs: &InputVersions,
        options: &RunOptions,
    ) -> PromotionKey {
        // The run may have read a later commit, and a revert would bring the observed version back.
        if inputs.has_later_commits(options) {
            let current = Self::observe(pipeline, options);
            self.0.retain(|name, it| current.0.get(name) == Some(it));
        }
        self.into_key(pipeline, options)
    }

    pub(super) fn into_key(self, pipeline: &Pipeline, options: &RunOptions) -> PromotionKey {
        let sources = self.0.into_iter();
        PromotionKey {
            sources: sources
                .map(|(name, version)| (name, version.recorded.to_string()))
                .collect(),
            settings: settings_version(pipeline, options),
        }
    }
}

/// The value for [`PromotionKey::settings`].
pub(super) fn settings_version(pipeline: &Pipeline, options: &RunOptions) -> String {
    let quality = pipeline.quality.iter();
    let settings = serde_json::json!([
        key_version(pipeline, options),
        pipeline.raw_quarantine,
        Vec::from_iter(quality.map(|quality| (quality.of, quality.max_invalid, quality.min_rows))),
        Vec::from_iter(pipeline.asserts.iter().map(|assert| &assert.condition)),
    ]);
    Fingerprint::of([settings.to_string()]).to_string()
}

/// One source of a pipeline.
pub(super) struct PipelineSource<'a> {
    pipeline: &'a Pipeline,
    node: &'a PipelineNode,
    source: &'a SourceNode,
    /// Whether each interval has its own path.
    is_template: bool,
}

impl<'a> PipelineSource<'a> {
    pub(super) fn all(pipeline: &'a Pipeline) -> impl Iterator<Item = Self> {
        let sources = pipeline.sources().enumerate();
        sources.map(move |(index, (node, source))| {
            let unbound = pipeline.unbound_locations.get(index);
            Self {
                pipeline,
                node,
                source,
                is_template: unbound.is_some_and(|it| is_interval_template(&it.path)),
            }
        })
    }

    pub(super) fn name(&self) -> &'a str {
        &self.node.name
    }

    pub(super) fn location(&self) -> &'a DataLocation {
        &self.source.location
    }

    pub(super) fn pattern(&self) -> LocationPattern {
        LocationPattern::new(&self.location().path)
    }

    /// The declared paths of the workspace's datasets that it reads.
    pub(super) fn upstream_paths(&self) -> impl Iterator<Item = &'a String> {
        let sinks = self.pipeline.sinks_read_by(self.node.id);
        sinks.map(|sink| &sink.path)
    }

    /// Whether no scenario of the workspace writes it.
    pub(super) fn is_input(&self) -> bool {
        self.upstream_paths().next().is_none()
    }

    /// Whether identical copies give different rows, because it reads their history or metadata.
    pub(super) fn distinguishes_copies(&self) -> bool {
        let shape = &self.location().shape;
        shape.as_of.is_some() || shape.filename.is_some() || shape.file_modified.is_some()
    }

    /// Whether only the rows of its interval affect the run, and one state shows which commits have
    /// touched them.
    fn selects_interval(&self) -> bool {
        if self.is_template {
            return true;
        }

        let contract = self.source.contract.as_ref().map(|it| &it.contract);
        let of_steps = self.pipeline.nodes.iter().flat_map(|it| &it.contract);
        let mut contracts = contract.into_iter().chain(of_steps.map(|it| &it.contract));
        // The row of another interval can be the first one with a key.
        let has_key = |contract: &Contract| {
            !contract.keys.is_empty() || contract.fields.iter().any(|it| it.rules.unique.is_some())
        };

        !self.source.time_columns.is_empty()
            && self.pipeline.dataset_paths(self.node.id).is_empty()
            && !checks_all_rows(self.pipeline, contract)
            && !contracts.any(has_key)
    }

    /// The version that decides freshness, plus erasures and the identity of the copy where these matter.
    fn version(&self, inputs: &InputVersions, options: &RunOptions) -> Option<SourceVersion> {
        let observed = inputs.of_source(self.name())?;
        let of_interval = observed.interval.filter(|_| self.selects_interval());
        let is_own_table = self.location().format.is_database() && !self.is_input();

        let needs_states = of_interval.is_some() || is_own_table || self.distinguishes_copies();
        let datasets = if needs_states {
            self.datasets(options).ok()?
        } else {
            Vec::new()
        };
        let states: Vec<&DatasetState> = datasets
            .iter()
            .filter_map(|dataset| dataset.state.as_ref())
            .collect();

        // A database table has no version for freshness, because its state does not show all changes
        // by other clients. It does show those of Runi, including erasures.
        let is_intact = |it: &StoredDataset| it.integrity == RowIntegrity::Intact;
        let has_table_version = is_own_table && datasets.iter().all(is_intact);
        let of_table = states.first().filter(|_| has_table_version);
        let version = of_interval
            .or(observed.whole)
            .or(of_table.map(|state| state.data_version))?;

        let (mut rows, mut commits) = (vec![version.to_string()], Vec::new());
        for state in states {
            // An erasure does not make intervals stale, because it reaches their outputs by itself.
            if let Some(erased_at) = state.erased_at.filter(|_| of_interval.is_some()) {
                rows.push(erased_at.to_string());
            }
            if self.distinguishes_copies() {
                rows.push(state.id.to_string());
            }
            if is_own_table {
                commits.push(format!("{} {}", state.id, state.revision));
            }
        }

        Some(SourceVersion {
            rows: Fingerprint::of(&rows),
            recorded: Fingerprint::of(rows.iter().chain(&commits)),
        })
    }

    /// The datasets with a state that it reads in one environment.
    fn datasets(&self, options: &RunOptions) -> Result<Vec<StoredDataset>, StorageError> {
        let location = self.location();
        let others = self.pipeline.dataset_paths(self.node.id);

        let mut datasets = Vec::new();
        for path in std::iter::once(&location.path).chain(&others) {
            let declared = location.with_template(Some(path));
            let lookup = find_dataset_in(&declared, &options.connectors, &options.root);
            let found = ignore_denial(lookup, &declared, !self.is_input())?;
            datasets.extend(found.filter(|dataset| dataset.state.is_some()));
        }
        Ok(datasets)
    }
}
