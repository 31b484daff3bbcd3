//! Verifies that a run has read the rows that the target environment would read.
//!
//! A promotion is a cache hit: the same code and the same source rows stand in for a run in the
//! target. So it cannot publish rows that the target has since corrected or erased, and it needs no
//! record of what has happened there. A source matches if it is unchanged since the run, and either
//! of these holds:
//!
//! - It has the same version in the target.
//! - Each of its outputs is promoted as well, or has the same bytes in the target.

use super::Promotion;
use super::key::{PipelineSource, SourceVersions};
use crate::run::RunOptions;
use runi_io::StorageError;
use runi_io::source::{DataFile, SourceSpec, content_digest};
use runi_model::glob::{literal_prefix, trim_path};
use runi_model::ir::DataLocation;
use runi_model::location_pattern::LocationPattern;
use runi_model::record::PromotionKey;
use std::collections::BTreeMap;

/// Why a source may have other rows in the target than a run has read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SourceMismatch {
    /// It has changed since the run.
    Changed,
    /// There is no way to tell whether it has changed, as with an HTTP API.
    Unversioned,
    /// Runi has not changed a database table, but another client may have.
    SharedTable,
    /// The run has read a copy that differs from the target's, and that is not promoted.
    OtherCopy,
}

impl SourceMismatch {
    /// Whether [`StaleInputs::Allow`](super::StaleInputs::Allow) accepts it. It never accepts a change
    /// that Runi has made to a dataset.
    pub(super) fn is_stale_input(self, source: &PipelineSource<'_>) -> bool {
        match self {
            Self::Changed | Self::Unversioned => source.is_input(),
            Self::SharedTable => true,
            Self::OtherCopy => false,
        }
    }
}

/// The locations that a promotion writes, by the declared path of their dataset.
#[derive(Debug, Default)]
pub(crate) struct PromotedOutputs(BTreeMap<String, Vec<LocationPattern>>);

impl PromotedOutputs {
    pub(crate) fn of<'p>(promotions: impl IntoIterator<Item = &'p Promotion<'p>>) -> Self {
        let mut outputs = Self::default();
        for sink in promotions.into_iter().flat_map(|it| &it.pipeline.sinks) {
            let locations = outputs.0.entry(sink.dataset_location().path).or_default();
            locations.push(LocationPattern::new(&sink.location.path));
        }
        outputs
    }

    fn read_by(&self, source: &PipelineSource<'_>) -> Vec<&LocationPattern> {
        let read = source.pattern();
        source
            .upstream_paths()
            .filter_map(|path| self.0.get(path))
            .flatten()
            .filter(|output| output.overlaps(&read))
            .collect()
    }
}

/// The sources of a run, as two environments see them now.
pub(super) struct SourceComparison<'a> {
    promoted: &'a PromotedOutputs,
    key: Option<&'a PromotionKey>,
    origin: EnvironmentView,
    target: EnvironmentView,
}

/// The options of one environment, and the current versions of the sources there.
struct EnvironmentView {
    options: RunOptions,
    versions: SourceVersions,
}

impl<'a> SourceComparison<'a> {
    /// `options` are those of the target.
    pub(super) fn observe(
        promotion: &Promotion<'a>,
        promoted: &'a PromotedOutputs,
        options: &RunOptions,
    ) -> Self {
        let view = |options: RunOptions| EnvironmentView {
            versions: SourceVersions::observe(&promotion.pipeline, &options),
            options,
        };
        Self {
            promoted,
            key: promotion.run.promotion_key.as_ref(),
            origin: view(promotion.source_options(options)),
            target: view(options.clone()),
        }
    }

    /// `None` if the run has read the rows that the target has after the promotion.
    ///
    /// # Errors
    /// If the files or the state of the source cannot be read.
    pub(super) fn mismatch(
        &self,
        source: &PipelineSource<'_>,
    ) -> Result<Option<SourceMismatch>, StorageError> {
        let recorded = self.key.and_then(|key| key.sources.get(source.name()));
        let in_origin = self.origin.versions.get(source);
        if recorded != in_origin.map(|it| it.recorded.to_string()).as_ref() {
            return Ok(Some(SourceMismatch::Changed));
        }
        let Some(in_origin) = in_origin else {
            return Ok(Some(SourceMismatch::Unversioned));
        };

        let replaced = self.promoted.read_by(source);
        let in_target = self.target.versions.get(source);
        if replaced.is_empty() && in_target.is_some_and(|it| it.rows == in_origin.rows) {
            let is_database = source.location().format.is_database();
            return Ok(is_database.then_some(SourceMismatch::SharedTable));
        }

        let is_same = if source.distinguishes_copies() {
            false
        } else if source.location().format.is_table() {
            !replaced.is_empty()
        } else {
            self.has_same_files(source.location(), &replaced)?
        };
        Ok((!is_same).then_some(SourceMismatch::OtherCopy))
    }

    /// Whether both environments have the same files at `location`, apart from the `replaced` ones.
    fn has_same_files(
        &self,
        location: &DataLocation,
        replaced: &[&LocationPattern],
    ) -> Result<bool, StorageError> {
        let remaining_files = |options: &RunOptions| {
            let mut files = files_by_declared_path(location, options)?;
            files.retain(|path, _| {
                let file = LocationPattern::new(path);
                !replaced.iter().any(|output| output.contains(&file))
            });
            Ok::<_, StorageError>(files)
        };
        let read = remaining_files(&self.origin.options)?;
        let published = remaining_files(&self.target.options)?;
        if !read.keys().eq(published.keys()) {
            return Ok(false);
        }

        for (read, published) in read.values().zip(published.values()) {
            if read.bytes != published.bytes || content_digest(read)? != content_digest(published)?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The files that a source reads in one environment, by their paths without its redirect.
fn files_by_declared_path(
    declared: &DataLocation,
    options: &RunOptions,
) -> Result<BTreeMap<String, DataFile>, StorageError> {
    let spec = SourceSpec {
        interrupt: &options.interrupt,
        ..SourceSpec::of(&declared.path, declared, None, &options.root)
    };
    let copies = options.connectors.read_locations(declared);
    let prefix = |location: &DataLocation| trim_path(literal_prefix(&location.path)).to_owned();

    let declared_path = |name: &str| {
        let mut prefixes = copies.iter().map(prefix);
        let rest = prefixes.find_map(|prefix| name.strip_prefix(&prefix));
        match (prefix(declared), rest) {
            (prefix, Some(rest)) if prefix.is_empty() => rest.trim_start_matches('/').to_owned(),
            (prefix, Some(rest)) => prefix + rest,
            (_, None) => name.to_owned(),
        }
    };

    let files = options.connectors.files(&spec)?.into_iter();
    Ok(files
        .map(|file| (declared_path(&file.name), file))
        .collect())
}
