//! Runs scenarios with their outputs in a temporary directory, which mirrors the paths of the
//! workspace once for each version.

use super::{Dataset, Obstacle, Side, StoredTable, VersionComparison};
use crate::capture::INVALID;
use crate::pipelines;
use runi_engine::EngineError;
use runi_engine::run::{RunOptions, run};
use runi_io::StorageError;
use runi_io::secret::SecretOrigin;
use runi_io::source::{ReadOptions, SourceSpec};
use runi_io::temp::TempDirectory;
use runi_model::glob::literal_prefix;
use runi_model::ir::{
    Compression, DataLocation, NodeId, NodeKind, Pipeline, RowRoute, SinkNode, SourceNode,
    StorageFormat, StorageKind, path_in_location,
};
use runi_sql::RunClock;
use std::collections::BTreeMap;

/// The directory of the staged quarantines.
const QUARANTINES: &str = ".quarantine";

pub(super) struct Staging {
    /// Created by the first run.
    directory: Option<TempDirectory>,
    /// What `now()` returns in all runs.
    clock: RunClock,
    /// The outcomes of the scenarios that have run, by their slugs.
    runs: BTreeMap<(Side, String), Result<(), Obstacle>>,
    /// How the staged rows of these scenarios fall short of all rows.
    notes: BTreeMap<(Side, String), Vec<String>>,
}

impl Staging {
    pub(super) fn new(clock: RunClock) -> Self {
        Self {
            directory: None,
            clock,
            runs: BTreeMap::new(),
            notes: BTreeMap::new(),
        }
    }

    pub(super) fn notes(&self, side: Side, pipeline: &Pipeline) -> Vec<String> {
        let notes = self.notes.get(&(side, pipeline.slug.clone()));
        notes.cloned().unwrap_or_default()
    }

    fn add_notes(&mut self, side: Side, pipeline: &Pipeline, notes: Vec<String>) {
        let known = self.notes.entry((side, pipeline.slug.clone())).or_default();
        known.extend(notes);
        known.sort();
        known.dedup();
    }

    /// The rows that a sink has staged.
    pub(super) fn table(&self, side: Side, sink: &SinkNode) -> Option<StoredTable> {
        let mut table = StoredTable::of_sink(sink);
        table.location = self.sink_location(side, sink)?;
        Some(table)
    }

    fn path(&self, side: Side, path: &str) -> Option<String> {
        let directory = self.directory.as_ref()?.path().join(side.name());
        let directory = directory.to_string_lossy().replace('\\', "/");
        Some(path_in_location(&directory, &path.replace("../", "__/")))
    }

    /// Files keep their format, so that readers see the same cells. Anything else becomes local.
    fn sink_location(&self, side: Side, sink: &SinkNode) -> Option<DataLocation> {
        let path = self.path(side, &sink.location.path)?;
        let mut location = if is_mirrored(&sink.location) {
            DataLocation {
                path,
                ..sink.location.clone()
            }
        } else if sink.mode.is_incremental() {
            DataLocation::new(path, StorageFormat::Delta)
        } else {
            DataLocation::new(path + ".parquet", StorageFormat::parquet())
        };

        // The files are read back at once and then deleted.
        if let StorageFormat::Parquet { compression, .. } = &mut location.format {
            *compression = Compression::None;
        }
        Some(location)
    }

    /// Points a source at what `sink` has staged.
    fn redirect(&self, side: Side, source: &mut SourceNode, sink: &SinkNode) -> Option<()> {
        if is_mirrored(&sink.location) {
            source.location.path = self.path(side, &source.location.path)?;
        } else {
            source.location = self.sink_location(side, sink)?;
        }
        Some(())
    }
}

fn is_mirrored(location: &DataLocation) -> bool {
    let storage = location.format.capabilities().storage;
    matches!(storage, StorageKind::Files | StorageKind::VersionedTable)
        && !matches!(location.format, StorageFormat::Plugin(_))
}

impl<'a, 'v> VersionComparison<'a, 'v> {
    /// Runs a scenario once, after those whose outputs it needs.
    pub(super) fn run(&mut self, side: Side, pipeline: &Pipeline) -> Result<(), Obstacle> {
        let key = (side, pipeline.slug.clone());
        if let Some(outcome) = self.staging.runs.get(&key) {
            return outcome.clone();
        }

        let cycle = Obstacle::Failed(format!("`{}` is in a cycle", pipeline.slug));
        self.staging.runs.insert(key.clone(), Err(cycle));

        let staged = self.staged(side, pipeline);
        let outcome = staged.and_then(|staged| self.execute(side, &staged));
        self.staging.runs.insert(key, outcome.clone());
        outcome
    }

    fn execute(&mut self, side: Side, pipeline: &Pipeline) -> Result<(), Obstacle> {
        let mut options = RunOptions {
            recorded: false,
            clock: Some(self.staging.clock),
            ..self.version(side).options.clone()
        };
        // Only the test key encrypts a value in the same way twice.
        let keys = pipeline.encryption_key.iter().cloned();
        options
            .secrets
            .extend(keys.map(|key| (key, SecretOrigin::Test)));

        (self.on_run)(pipeline);
        let outcome = run(pipeline, &options);

        let failed_check = outcome.record.failed_checks().next();
        let cause = match (outcome.error.map(Obstacle::from), failed_check) {
            (Some(Obstacle::Failed(cause)), _) => cause,
            (Some(other), _) => return Err(other),
            (None, Some(check)) => format!("{} ({})", check.title, check.observed),
            (None, None) => return Ok(()),
        };
        let (version, slug) = (side.name(), &pipeline.slug);
        Err(Obstacle::RunFailed(format!(
            "the {version} version of `{slug}` fails: {cause}"
        )))
    }

    /// A copy of the pipeline that loads all rows into the staging directory.
    fn staged(&mut self, side: Side, pipeline: &Pipeline) -> Result<Pipeline, Obstacle> {
        if reads_change_feed(pipeline) {
            let reason = format!(
                "`{}` reads a change feed, which cannot be read twice",
                pipeline.slug
            );
            return Err(Obstacle::Failed(reason));
        }
        if self.staging.directory.is_none() {
            let directory = TempDirectory::create(&self.head.options.root);
            self.staging.directory = Some(directory.map_err(EngineError::from)?);
        }

        let mut staged = pipeline.clone();
        staged.alerts.clear();
        staged.unbound_locations.clear();

        for node in &mut staged.nodes {
            if let NodeKind::Source(source) = &mut node.kind {
                (source.since, source.only_new) = (None, false);
                self.stage_source(side, pipeline, node.id, source)?;
            }
        }

        let interval = pipeline.during.iter();
        let mut notes: Vec<String> = interval
            .map(|it| format!("only the interval {it} is loaded"))
            .collect();
        if pipeline.reads_previous() {
            notes.push("`type=previous` has no rows, as in a first run".to_owned());
        }
        self.staging.add_notes(side, pipeline, notes);

        // Without such a sink, invalid rows would go to the quarantine of the workspace.
        if staged
            .sinks
            .iter()
            .all(|sink| sink.route != RowRoute::Invalid)
        {
            let path = format!("{QUARANTINES}/{}.arrow", pipeline.slug);
            let location = DataLocation::new(path, StorageFormat::Arrow);
            staged.sinks.push(SinkNode {
                route: RowRoute::Invalid,
                ..pipelines::sink(INVALID, NodeId(0), location, Vec::new())
            });
        }

        for sink in &mut staged.sinks {
            let location = self.staging.sink_location(side, sink);
            let unstaged = || Obstacle::Failed(format!("`{}` cannot be staged", sink.name));
            sink.location = location.ok_or_else(unstaged)?;
            sink.path_template = None;
            sink.metadata = false;
        }
        Ok(staged)
    }

    /// Points a source at staged rows, unless it reads only stored datasets that the change does not
    /// affect.
    fn stage_source(
        &mut self,
        side: Side,
        pipeline: &Pipeline,
        node: NodeId,
        source: &mut SourceNode,
    ) -> Result<(), Obstacle> {
        if source.previous {
            let mut sinks = pipeline.sinks.iter();
            if let Some(sink) = sinks.find(|sink| sink.location.path == source.location.path) {
                self.staging.redirect(side, source, sink);
            }
            return Ok(());
        }

        let mut datasets: Vec<&'a Dataset<'v>> = Vec::new();
        let (mut is_affected, mut differs) = (false, false);
        for sink in pipeline.sinks_read_by(node) {
            if let Some(&index) = self.by_path.get(&(side, sink.path.clone())) {
                let verdict = self.verdict(index)?;
                is_affected |= verdict.is_affected;
                differs |= verdict.differs;
                datasets.extend(self.datasets.get(index));
            }
        }
        if datasets.is_empty() {
            return Ok(());
        }

        // Staged rows lack other intervals, and files that no scenario writes.
        let has_other_files = self.has_other_files(side, source, &datasets)?;
        let is_partial = has_other_files
            || datasets
                .iter()
                .any(|it| it.interval().is_some() && it.interval() != pipeline.during.as_ref());
        let needs_staged = if is_partial { differs } else { is_affected };
        if !needs_staged && self.is_stored(side, source) {
            return Ok(());
        }
        if has_other_files {
            let (slug, path) = (&pipeline.slug, &source.location.path);
            return Err(Obstacle::Failed(format!(
                "`{slug}` reads `{path}`, which has both changed outputs and other files"
            )));
        }

        // A dataset that was never built, as in a fresh checkout, is computed once for both versions.
        let writing_side = if is_affected { side } else { Side::Head };
        let mut writers = datasets.iter().flat_map(|it| it.writers(writing_side));
        for writer in writers.clone() {
            self.run(writing_side, writer.pipeline)?;
            let inherited = self.staging.notes(writing_side, writer.pipeline);
            self.staging.add_notes(side, pipeline, inherited);
        }
        if let Some(writer) = writers.next() {
            self.staging.redirect(writing_side, source, writer.sink);
        }
        Ok(())
    }

    /// Whether a glob or a directory has files that do not belong to `datasets`.
    fn has_other_files(
        &self,
        side: Side,
        source: &SourceNode,
        datasets: &[&Dataset<'v>],
    ) -> Result<bool, EngineError> {
        let writers = datasets.iter().flat_map(|it| it.writers(side));
        let outputs: Vec<String> = writers
            .map(|writer| writer.sink.dataset_location().of_all_intervals().path)
            .collect();
        if outputs.contains(&source.location.path) {
            return Ok(false);
        }

        let options = &self.version(side).options;
        let spec = SourceSpec::of("upstream", &source.location, None, &options.root);
        let files = match options.connectors.files(&spec) {
            Err(StorageError::NoInput { .. }) => Vec::new(),
            listed => listed?,
        };

        let is_output = |file: &str| {
            outputs
                .iter()
                .any(|path| file.starts_with(literal_prefix(path)))
        };
        Ok(files.iter().any(|file| !is_output(&file.name)))
    }

    fn is_stored(&self, side: Side, source: &SourceNode) -> bool {
        let options = &self.version(side).options;
        let contract = source.contract.as_ref().map(|binding| &binding.contract);
        let spec = SourceSpec::of("upstream", &source.location, contract, &options.root);

        let opened = options.connectors.read(&spec, &ReadOptions::default());
        !matches!(opened, Err(StorageError::NoInput { .. }))
    }
}

fn reads_change_feed(pipeline: &Pipeline) -> bool {
    let streamed = pipeline.stream.iter().flat_map(|stream| &stream.sources);
    let streamed: Vec<&str> = streamed.map(|source| source.name.as_str()).collect();

    pipeline.sources().any(|(node, source)| {
        source.location.format.capabilities().has_change_feed && streamed.contains(&&*node.name)
    })
}
