//! Decides whose copy of a dataset a source reads: the environment's own, or that of a base.

use super::redirect::{DeclaredDataset, OutputRedirect, ReadLocations};
use super::{Connectors, StateTarget};
use crate::dataset::RowIntegrity;
use crate::error::{ErrorCategory, StorageError};
use crate::source::SourceSpec;
use runi_model::diagnostics::run::NO_INPUT;
use runi_model::ir::{DataLocation, path_in_location};
use runi_model::location_pattern::LocationPattern;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A file that a source matches in one environment.
struct MatchedFile {
    name: Arc<str>,
    /// The index of its dataset. `None` for an input.
    dataset: Option<usize>,
}

impl Connectors {
    /// Where a source looks for its data: in the outputs of the environment, in those of its bases,
    /// and then at its `declared` location.
    pub fn read_locations(&self, declared: &DataLocation) -> ReadLocations {
        let layers = self.outputs().into_iter().flat_map(OutputRedirect::layers);
        let mut preferred: Vec<_> = layers.map(|layer| layer.of(declared)).collect();
        preferred.retain(|location| location != declared);
        preferred.dedup();

        let hides = |it: &OutputRedirect| it.hides_declared && it.dataset_of(declared).is_some();
        let last = preferred.pop_if(|_| self.outputs().is_some_and(hides));
        ReadLocations {
            preferred,
            last: last.unwrap_or_else(|| declared.clone()),
        }
    }

    /// The environment's own copy of a dataset. `None` if its outputs are not redirected, and for
    /// an input.
    #[must_use]
    pub fn own_copy(&self, declared: &DataLocation) -> Option<DataLocation> {
        let outputs = self.outputs()?;
        outputs.dataset_of(declared).map(|_| outputs.of(declared))
    }

    /// The location that a stream follows: for a dataset, the first of its [`Self::read_locations`]
    /// at which `probe` does not fail with [`StorageError::NoInput`].
    ///
    /// # Errors
    /// Those of `probe`.
    pub fn locate_stream(
        &self,
        spec: &SourceSpec<'_>,
        probe: impl Fn(&SourceSpec<'_>) -> Result<(), StorageError>,
    ) -> Result<DataLocation, StorageError> {
        if self.own_copy(spec.location).is_none() {
            return Ok(spec.location.clone());
        }
        self.with_first_input(spec, |spec| probe(spec).map(|()| spec.location.clone()))
    }

    /// Like [`Self::read_locations`], but a scenario never builds on a base's previous output.
    pub(super) fn source_locations(&self, spec: &SourceSpec<'_>) -> ReadLocations {
        let own = spec
            .is_previous_output
            .then(|| self.own_copy(spec.location));
        match own.flatten() {
            Some(last) => ReadLocations {
                preferred: Vec::new(),
                last,
            },
            None => self.read_locations(spec.location),
        }
    }

    /// Calls `action` for each of the [`Self::source_locations`], until one has input.
    pub(super) fn with_first_input<T>(
        &self,
        spec: &SourceSpec<'_>,
        action: impl Fn(&SourceSpec<'_>) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let locations = self.source_locations(spec);
        for (layer, location) in locations.preferred.iter().enumerate() {
            match action(&SourceSpec { location, ..*spec }) {
                Err(StorageError::NoInput { .. })
                    if !self.has_enclosing_dataset(layer, spec)? => {}
                result => return result,
            }
        }

        let location = &locations.last;
        action(&SourceSpec { location, ..*spec })
    }

    /// Whether a source reads a part of a dataset that has been built in the preferred location
    /// with index `layer`. A partition without files is then empty, and not to be taken from a base.
    pub(super) fn has_enclosing_dataset(
        &self,
        layer: usize,
        spec: &SourceSpec<'_>,
    ) -> Result<bool, StorageError> {
        let dataset = self.outputs().and_then(|it| it.dataset_of(spec.location));
        let read = LocationPattern::new(&spec.location.path);
        let Some(dataset) = dataset.filter(|dataset| dataset.pattern != read) else {
            return Ok(false);
        };

        let copies = self.read_locations(&spec.location.with_template(Some(&dataset.path)));
        let Some(location) = copies.preferred.get(layer) else {
            return Ok(false);
        };
        let Some(store) = self.get(location)?.state() else {
            return Ok(false);
        };

        let root = spec.root;
        match store.load(&StateTarget { root, location }) {
            Ok(stored) => Ok(stored.state.is_some() && stored.integrity != RowIntegrity::Emptied),
            Err(StorageError::NoInput { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Checks a source that may match several datasets, or datasets and inputs. It reads only the
    /// first location that has files, so that location must have everything.
    pub(super) fn reject_split_source(&self, spec: &SourceSpec<'_>) -> Result<(), StorageError> {
        let Some(outputs) = self.outputs().filter(|_| !spec.location.format.is_table()) else {
            return Ok(());
        };
        let read = LocationPattern::new(&spec.location.path);
        let datasets = outputs.datasets.iter();
        let datasets: Vec<_> = datasets.filter(|it| it.pattern.overlaps(&read)).collect();
        if datasets.is_empty() || outputs.dataset_of(spec.location).is_some() {
            return Ok(());
        }

        let mut layers = Vec::new();
        for layer in outputs.layers() {
            layers.push(self.matched_files(Some(layer), &datasets, spec)?);
        }
        layers.retain(|files| !files.is_empty());
        layers.dedup_by_key(|files| files.first().map(|file| Arc::clone(&file.name)));

        let mut declared = self.matched_files(None, &datasets, spec)?;
        let is_hidden = |file: &MatchedFile| outputs.hides_declared && file.dataset.is_some();
        let Some((first, bases)) = layers.split_first() else {
            return match declared.iter().find(|file| is_hidden(file)) {
                Some(file) => Err(foreign_output(spec, outputs, &file.name)),
                None => Ok(()),
            };
        };
        declared.retain(|file| !is_hidden(file));

        let built: BTreeSet<usize> = first.iter().filter_map(|file| file.dataset).collect();
        let mut others = bases.iter().flatten().chain(&declared);
        match others.find(|file| file.dataset.is_none_or(|it| !built.contains(&it))) {
            Some(file) => Err(split_source(spec, outputs, file)),
            None => Ok(()),
        }
    }

    /// The files of a source in the outputs of `layer`, or else at its declared location.
    fn matched_files(
        &self,
        layer: Option<&OutputRedirect>,
        datasets: &[&DeclaredDataset],
        spec: &SourceSpec<'_>,
    ) -> Result<Vec<MatchedFile>, StorageError> {
        let root = spec.root.to_string_lossy();
        let resolve = |path: &str| LocationPattern::new(path).resolve(&root);
        let locate = |dataset: &&DeclaredDataset| match layer {
            Some(layer) => resolve(&path_in_location(&layer.path, &dataset.path)),
            None => resolve(&dataset.path),
        };
        let patterns: Vec<_> = datasets.iter().map(locate).collect();

        let location = layer.map_or_else(|| spec.location.clone(), |it| it.of(spec.location));
        let files = self.files_at(&location, spec)?.into_iter().map(|file| {
            let path = resolve(&file.name);
            MatchedFile {
                dataset: patterns.iter().position(|it| it.contains(&path)),
                name: file.name,
            }
        });
        Ok(files.collect())
    }
}

fn foreign_output(spec: &SourceSpec<'_>, outputs: &OutputRedirect, file: &str) -> StorageError {
    let environment = &outputs.environment;
    let problem = format!(
        "matches `{file}`, which is the output of another environment; first run the scenario that \
         writes it with `--env {environment}`"
    );
    incomplete_source(spec, &problem)
}

fn split_source(
    spec: &SourceSpec<'_>,
    outputs: &OutputRedirect,
    missed: &MatchedFile,
) -> StorageError {
    let environment = &outputs.environment;
    let next = match missed.dataset {
        Some(_) => format!("also run the scenario that writes it with `--env {environment}`"),
        None => "no scenario writes it, so delete it if it is an old output, or else read it with a source of its own".to_owned(),
    };
    let problem = format!(
        "matches outputs that `{environment}` reads from another location than `{}`, so that file \
         would be left out; {next}",
        missed.name
    );
    incomplete_source(spec, &problem)
}

/// Not [`StorageError::NoInput`], which an incremental source takes for an empty batch.
fn incomplete_source(spec: &SourceSpec<'_>, problem: &str) -> StorageError {
    StorageError::External {
        code: NO_INPUT.id,
        category: ErrorCategory::Environment,
        message: format!("source `{}`: `{}` {problem}", spec.name, spec.location.path),
    }
}
