//! Checkpoints for incremental scenarios (`since=`), which record what has been read so far.
//!
//! Each output table stores the checkpoint in the same commit as its rows, so any node can resume
//! from it. If a node fails between the commits of two tables, one table is a batch ahead; the next
//! run then resumes before that batch and replaces it. A table can also be behind because it is new
//! or was restored, and the input may have changed since. A run therefore only replaces rows that
//! it has actually reread. If the tables have no checkpoint in common, and rereading cannot duplicate
//! rows, the run starts over.

use super::RunOptions;
use super::context::RunContext;
use super::datasets::{Datasets, can_reread};
use super::identity::input_path;
use super::later_files::{check_later_files, plan_rereads};
use super::ordered_feeds::{ordered_sinks, overrides_order, ranks_rows};
use super::since::{
    IncrementalSource, NewRowFilter, OTHER_PARTS, OldRecords, ReadInputs, Redelivery, SinkKinds,
    SourceCheckpoint, SourceSettings,
};
use super::stream::StreamState;
use crate::error::EngineError;
use crate::mask::MaskKeys;
use chrono::{DateTime, Utc};
use runi_io::dataset::StoredCheckpoint;
use runi_io::redaction::SourcePrivacy;
use runi_io::sink::{CheckpointChange, NO_CHECKPOINT};
use runi_io::source::{
    ColumnComparison, FileStamp, ReadBefore, ReadFiles, ReadOptions, RewritePolicy, SourceSpec,
    TableVersion, add_files,
};
use runi_io::{ErrorCategory, StorageError};
use runi_model::diagnostics::quoted_list;
use runi_model::diagnostics::run::{REFRESH_INPUT_MISSING, STATE_DIVERGED};
use runi_model::glob::literal_prefix;
use runi_model::ir::{
    NodeKind, Pipeline, RowRoute, SinkNode, SourceNode, StorageFormat, WriteMode,
};
use runi_model::record::{BatchRecord, RunRecord};
use runi_model::text::quoted;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Read as _, Write as _};
use std::sync::Arc;

/// The number of skipped copies that the notices of one run name. The others are counted.
const MAX_NAMED_COPIES: usize = 20;

/// The maximum decompressed size, which guards against corrupt or malicious checkpoints. It is
/// enough for about seven million files.
const MAX_BYTES: u64 = 1 << 30;

/// The format of an encoded [`RunCheckpoint`], which is always compressed with zstd.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct CheckpointVersion(u32);

impl CheckpointVersion {
    /// A JSON document that includes the files.
    const JSON: Self = Self(1);
    /// A line of JSON, followed by the files in the [postcard] format. Each run decodes and encodes
    /// all files, which is several times slower in JSON.
    ///
    /// [postcard]: https://postcard.jamesmunns.com/wire-format
    const BINARY_FILES: Self = Self(2);

    fn check_supported(&self) -> io::Result<()> {
        if [Self::JSON, Self::BINARY_FILES].contains(self) {
            return Ok(());
        }

        let message = format!("it has version {}, which this build cannot read", self.0);
        Err(io::Error::new(io::ErrorKind::Unsupported, message))
    }
}

/// The part of a checkpoint that all versions have.
#[derive(Deserialize)]
struct CheckpointHeader {
    version: CheckpointVersion,
}

impl Default for CheckpointVersion {
    fn default() -> Self {
        Self::BINARY_FILES
    }
}

/// The checkpoint that a table stores with each batch.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct RunCheckpoint {
    version: CheckpointVersion,
    pub(super) id: i64,
    /// The ID of the checkpoint that the batch resumed from.
    from: i64,
    /// The number of earlier batches, including those before a full refresh. Streams keep this
    /// count in their state instead.
    #[serde(default)]
    number: u64,
    /// See [`BatchRecord::inputs`].
    inputs: Option<String>,
    before: ReadInputs,
    added: ReadInputs,
    /// The state of a stream before the batch, and after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stream: Option<(StreamState, StreamState)>,
}

impl RunCheckpoint {
    /// Builds the checkpoint for a stream batch that resumed from the checkpoint `from`.
    pub(super) fn for_stream(
        from: i64,
        before: StreamState,
        after: StreamState,
    ) -> Result<StoredCheckpoint, EngineError> {
        Self {
            id: new_id(),
            from,
            stream: Some((before, after)),
            ..Self::default()
        }
        .to_stored()
    }

    /// Fails if it was written by a stream, or by a scenario with other materialized steps.
    ///
    /// Not even a merge may start over in the latter case: the table of a step can be left from an
    /// earlier time, and have older versions than the sinks.
    fn check_resumable(&self, pipeline: &Pipeline) -> Result<(), EngineError> {
        if self.stream.is_some() {
            return Err(EngineError::StateNotKept {
                slug: pipeline.slug.clone(),
                why: "the scenario is no longer a stream".to_owned(),
            });
        }

        let stored = self.before.sources.iter().chain(&self.added.sources);
        let stored_steps: BTreeSet<&String> = stored
            .filter(|(_, source)| source.is_materialized_step)
            .map(|(name, _)| name)
            .collect();
        let sources = || pipeline.sources().filter(|(_, it)| it.reads_only_new());
        let steps: BTreeSet<&String> = sources()
            .filter(|(_, source)| source.is_materialized_step)
            .map(|(node, _)| &node.name)
            .collect();
        if self.id == NO_CHECKPOINT || steps == stored_steps {
            return Ok(());
        }

        let new_step = steps.difference(&stored_steps).next().copied();
        let source = new_step.or_else(|| sources().next().map(|(node, _)| &node.name));
        Err(EngineError::SourceReplaced {
            slug: pipeline.written_slug().to_owned(),
            source_name: source.cloned().unwrap_or_default(),
            why: OTHER_PARTS,
        })
    }

    fn to_stored(&self) -> Result<StoredCheckpoint, EngineError> {
        Ok(StoredCheckpoint {
            id: self.id,
            bytes: self
                .encode()
                .map_err(EngineError::context("cannot store what the run has read"))?
                .into(),
        })
    }

    pub(super) fn decode(compressed: &[u8]) -> io::Result<Self> {
        // The content is about three times as large. Growing the buffer would copy it repeatedly.
        let mut bytes = Vec::with_capacity(compressed.len().saturating_mul(4).min(1 << 28));
        zstd::Decoder::new(compressed)?
            .take(MAX_BYTES)
            .read_to_end(&mut bytes)?;

        let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
        let document = parts.next().unwrap_or_default();
        let mut checkpoint: Self = match serde_json::from_slice(document) {
            Ok(checkpoint) => checkpoint,
            Err(error) => {
                // A later version may have other fields.
                let header: CheckpointHeader = serde_json::from_slice(document)?;
                header.version.check_supported()?;
                return Err(error.into());
            }
        };

        let version = std::mem::take(&mut checkpoint.version);
        version.check_supported()?;
        if version == CheckpointVersion::BINARY_FILES {
            let files = postcard::from_bytes(parts.next().unwrap_or_default());
            (checkpoint.before.files, checkpoint.added.files) = files.map_err(io::Error::other)?;
        }
        Ok(checkpoint)
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        // 100,000 files take 15 MB, so they are compressed while they are written.
        let mut output = BufWriter::with_capacity(1 << 17, zstd::Encoder::new(Vec::new(), 1)?);
        serde_json::to_writer(&mut output, self)?;
        output.write_all(b"\n")?;

        let files = (&self.before.files, &self.added.files);
        postcard::to_io(&files, &mut output).map_err(io::Error::other)?;
        output.into_inner()?.finish()
    }
}

/// What to do with a batch that only some outputs have committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PartialBatch {
    /// Resume before the batch, and replace it.
    Redo,
    /// Resume after the batch, which leaves a gap in the other outputs.
    Skip,
}

/// The checkpoint that a run resumes from.
pub(crate) struct ResumePoint {
    pub(crate) read: ReadBefore,
    /// The checkpoints of the sources, by the view names that they had.
    stored: BTreeMap<String, SourceCheckpoint>,
    /// By view name. Empty until [`ResumePoint::check_sources`].
    sources: BTreeMap<String, IncrementalSource>,
    id: i64,
    /// See [`RunCheckpoint::number`], for the next batch.
    number: u64,
    /// The input digest of the previous batch, unless a table is ahead of it.
    inputs: Option<String>,
    /// The checkpoint of each table, by the name of its sink.
    found: BTreeMap<String, i64>,
    ahead: Vec<AheadTable>,
    reread: Option<Reread>,
    /// The files whose rows a full refresh deletes.
    discarded_files: ReadFiles,
    accepts_gaps: bool,
}

/// A run that ignores the checkpoints of its tables.
#[derive(Debug)]
struct Reread {
    reason: RereadReason,
    /// The files that earlier runs have read. Without them, a table would lack rows, or get older
    /// versions of them back.
    files: BTreeSet<String>,
}

/// Why a run reads its sources from the start.
#[derive(Debug, Clone, Copy)]
pub(super) enum RereadReason {
    NoCommonCheckpoint,
    CodeChanged,
}

impl RereadReason {
    /// The sentence for the run record.
    pub(super) fn notice(self) -> String {
        let reason = match self {
            Self::NoCommonCheckpoint => "the tables have no checkpoint in common",
            Self::CodeChanged => "the scenario, a contract or an upstream scenario has changed",
        };
        format!("the sources are read from the start, because {reason}")
    }
}

/// A table that is one batch ahead of the others.
#[derive(Debug)]
struct AheadTable {
    sink: String,
    /// Whether the run must deliver all valid rows of this batch again. An append would otherwise
    /// lose them, and after an upsert, the other tables would never get them.
    needs_all_rows: bool,
    batch: RunCheckpoint,
}

/// A sink, and the checkpoint in its table.
pub(super) type CheckpointedSink<'a> = (&'a SinkNode, RunCheckpoint);

impl ResumePoint {
    /// Reads the checkpoints of the scenario's tables. Returns `None` if no source is incremental.
    ///
    /// # Errors
    ///
    /// If a checkpoint is damaged, or no run can bring all tables to the same checkpoint.
    pub(super) fn find(
        pipeline: &Pipeline,
        options: &RunOptions,
        datasets: &Datasets,
        partial: PartialBatch,
    ) -> Result<Option<Self>, EngineError> {
        if !options.recorded
            || !pipeline
                .sources()
                .any(|(_, source)| source.reads_only_new())
        {
            return Ok(None);
        }

        let tables = pipeline
            .sinks
            .iter()
            .filter(|sink| sink.location.format.is_table());
        let mut tables = tables
            .map(|sink| Ok((sink, load_checkpoint(pipeline, sink, datasets)?)))
            .collect::<Result<Vec<CheckpointedSink<'_>>, EngineError>>()?;

        // A table's state before its last batch is gone, so a scenario that reads its own output
        // cannot rewind.
        let can_rewind = partial == PartialBatch::Redo && !pipeline.reads_previous();
        let accepts_gaps = options.stream.accepts_gaps;
        let common = common_checkpoint(pipeline, &mut tables, can_rewind, accepts_gaps);
        if !accepts_gaps {
            for (_, checkpoint) in &tables {
                checkpoint.check_resumable(pipeline)?;
            }
        }

        // Files and table versions may be deleted once they are read, but a column covers all rows.
        let has_only_columns = pipeline.sources().all(|(_, source)| !source.only_new);
        let reason = match common {
            Ok(_) if has_only_columns && datasets.needs_reread() => Some(RereadReason::CodeChanged),
            Ok(_) => None,
            Err(_) => Some(RereadReason::NoCommonCheckpoint),
        };
        if let Some(reason) = reason.filter(|_| can_reread(pipeline)) {
            return Ok(Some(Self::from_start(pipeline, options, &tables, reason)));
        }

        let (id, found) = common?;
        let mut read = ReadInputs::default();
        let mut inputs = None;
        let mut ahead = Vec::new();
        let (discarded_files, discarded_batches) = discarded_progress(datasets);
        let number = tables
            .iter()
            .map(|(_, checkpoint)| {
                checkpoint
                    .number
                    .saturating_add(u64::from(checkpoint.id == id))
            })
            .fold(discarded_batches, u64::max);
        for (sink, mut batch) in tables {
            read = std::mem::take(&mut batch.before);
            if batch.id == id {
                read.extend(batch.added);
                inputs = batch.inputs;
            } else {
                // An upsert keeps its rows, so the others can catch up on part of the batch.
                let is_checked = sink.mode == WriteMode::Append || !accepts_gaps;
                ahead.push(AheadTable {
                    sink: sink.name.clone(),
                    needs_all_rows: is_checked && sink.route != RowRoute::Invalid,
                    batch,
                });
            }
        }

        ahead.sort_by_key(|ahead| !ahead.needs_all_rows);
        let replaced = ahead
            .iter()
            .filter(|ahead| ahead.needs_all_rows)
            .flat_map(|ahead| ReadFiles::clone(&ahead.batch.added.files))
            .collect();
        let ReadInputs { files, sources } = read;
        let files = Arc::unwrap_or_clone(files);
        let privacy = SourcePrivacy::new(pipeline);
        let mut read = ReadBefore::new(files, replaced, privacy, &options.root);
        read.versions = sources
            .iter()
            .filter_map(|(name, source)| Some((name.clone(), source.version?)))
            .collect();
        let inputs = inputs.filter(|_| ahead.is_empty());

        Ok(Some(Self {
            read,
            stored: sources,
            sources: BTreeMap::new(),
            id,
            number,
            inputs,
            found,
            ahead,
            reread: None,
            discarded_files,
            accepts_gaps,
        }))
    }

    fn from_start(
        pipeline: &Pipeline,
        options: &RunOptions,
        tables: &[CheckpointedSink<'_>],
        reason: RereadReason,
    ) -> Self {
        let checkpoints = || tables.iter().map(|(_, checkpoint)| checkpoint);
        let has_files = pipeline.sources().any(|(_, source)| source.only_new);
        let files = checkpoints()
            .filter(|_| has_files)
            .flat_map(|checkpoint| [&checkpoint.before, &checkpoint.added])
            .flat_map(|read| read.files.keys().cloned())
            .collect();

        Self {
            read: ReadBefore::new(
                ReadFiles::new(),
                ReadFiles::new(),
                SourcePrivacy::new(pipeline),
                &options.root,
            ),
            stored: BTreeMap::new(),
            sources: BTreeMap::new(),
            id: NO_CHECKPOINT,
            number: checkpoints()
                .map(|checkpoint| checkpoint.number.saturating_add(1))
                .max()
                .unwrap_or_default(),
            inputs: None,
            found: checkpoint_ids(tables),
            ahead: Vec::new(),
            reread: Some(Reread { reason, files }),
            discarded_files: ReadFiles::new(),
            accepts_gaps: options.stream.accepts_gaps,
        }
    }

    /// Why the run ignores the checkpoints of its tables, if it does.
    pub(super) fn reread_reason(&self) -> Option<RereadReason> {
        self.reread.as_ref().map(|reread| reread.reason)
    }

    /// Whether the run may deliver rows that earlier runs have delivered, for whatever reason.
    pub(super) fn redelivers(&self) -> bool {
        self.reread.is_some()
            || self.sources.values().any(IncrementalSource::redelivers)
            || self.read.later_files().values().any(|it| it.reread > 0)
    }

    /// Fails if a run that starts over has not found all files again.
    fn check_reread(&self, pipeline: &Pipeline, added: &ReadInputs) -> Result<(), EngineError> {
        let mut earlier = self.reread.iter().flat_map(|reread| &reread.files);
        let Some(file) = earlier.find(|file| !added.files.contains_key(*file)) else {
            return Ok(());
        };

        let source = pipeline.sources().find(|(_, source)| source.only_new);
        Err(EngineError::RecordsGone {
            slug: pipeline.slug.clone(),
            source_name: source
                .map(|(node, _)| node.name.clone())
                .unwrap_or_default(),
            what: format!("the rows from `{file}` are gone, but only some of the tables have them"),
        })
    }

    /// Fails if a full refresh has not found all files again, under any name. The files of a
    /// location that the scenario no longer reads are given up on purpose.
    fn check_refresh(&self, pipeline: &Pipeline, added: &ReadInputs) -> Result<(), EngineError> {
        if self.accepts_gaps || self.discarded_files.is_empty() {
            return Ok(());
        }

        let digests: BTreeSet<&String> = added.files.values().map(|stamp| &stamp.digest).collect();
        let identities: BTreeSet<_> = added
            .files
            .values()
            .flat_map(FileStamp::identities)
            .collect();
        let is_expected = |name: &str| {
            pipeline.sources().any(|(_, source)| {
                let prefix = literal_prefix(&source.location.path).trim_start_matches("./");
                let is_inside = name.trim_start_matches("./").starts_with(prefix);
                source.only_new && (is_inside || ReadBefore::is_hidden(name))
            })
        };

        let mut gone = self.discarded_files.iter().filter(|(name, stamp)| {
            stamp.records > 0
                && !added.files.contains_key(*name)
                && !digests.contains(&stamp.digest)
                && !stamp.identities().any(|it| identities.contains(&it))
                && is_expected(name)
        });
        let Some((first, _)) = gone.next() else {
            return Ok(());
        };

        let inputs = match gone.count() {
            0 => format!("`{first}`"),
            others => format!("`{first}` and {others} more"),
        };
        Err(refresh_error(&pipeline.slug, &inputs))
    }

    /// Fails if a Delta source was read from the start, and a sink may have rows that it has lost.
    /// Such a read has no deletes, so these rows would stay forever. Nor does it have the earlier
    /// versions of updated rows, which may outrank the current ones in a merge with `order=`.
    ///
    /// A replica would even replace newer rows, so its rows must have come from the same table.
    ///
    /// Without `deleted=`, a delete fails a run that continues from the checkpoint, with or without
    /// a change data feed, so it must fail this one too.
    fn check_deletes(
        &self,
        pipeline: &Pipeline,
        context: &RunContext,
        added: &ReadInputs,
    ) -> Result<(), EngineError> {
        if self.accepts_gaps {
            return Ok(());
        }

        let datasets = &context.datasets;
        let snapshots = pipeline
            .sources()
            .filter(|(node, source)| source.only_new && self.read.version(&node.name).is_none());
        for (node, source) in snapshots {
            let current = added.sources.get(&node.name);
            let is_table = source.location.format == StorageFormat::Delta;
            let is_feed = self.read.is_feed(&node.name);

            for sink in pipeline.sinks.iter().filter(|it| datasets.keeps_keys(it)) {
                let needs_changes = source.location.shape.deleted.is_some()
                    || is_feed && ranks_rows(pipeline, datasets, sink, &node.name);
                let overrides = is_feed && overrides_order(pipeline, datasets, sink, &node.name);
                if !needs_changes && !is_table {
                    continue;
                }

                let checkpoint = load_checkpoint(pipeline, sink, datasets)?;
                let mut read = checkpoint.before;
                read.extend(checkpoint.added);

                // The source may have had a name that the scenario no longer uses.
                let earlier: Vec<&SourceCheckpoint> = read
                    .sources
                    .iter()
                    .filter(|(name, _)| **name == node.name || !self.sources.contains_key(*name))
                    .map(|(_, earlier)| earlier)
                    .collect();
                let has_other_rows = earlier.iter().any(|it| it.has_rows_outside(current));
                let has_other_origin = current.is_some_and(|current| {
                    earlier.is_empty() || !earlier.iter().all(|it| it.precedes(current))
                });

                if (needs_changes || overrides) && checkpoint.id == NO_CHECKPOINT
                    || needs_changes && has_other_rows
                    || overrides && has_other_origin
                    || !needs_changes
                        && may_skip_deletes(context, &node.name, source, &earlier, current)?
                {
                    let error =
                        skipped_deletes_error(pipeline, &node.name, sink, datasets, overrides);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Compares each incremental source with its checkpoint. Call it before any source is opened.
    ///
    /// # Errors
    ///
    /// If a source cannot be reached, or its rows would be skipped or appended twice.
    pub(super) fn check_sources(
        &mut self,
        pipeline: &Pipeline,
        options: &RunOptions,
        datasets: &Datasets,
        mask_keys: &MaskKeys,
        started: DateTime<Utc>,
        redeliveries: &BTreeMap<String, Redelivery>,
    ) -> Result<(), EngineError> {
        let settings = SourceSettings {
            pipeline,
            options,
            datasets,
            mask_key: mask_keys.hashes.as_ref(),
            started,
            stored: self.has_checkpoint().then_some(&self.stored),
            replaced: self
                .ahead
                .iter()
                .filter(|ahead| ahead.needs_all_rows)
                .map(|ahead| (ahead.sink.as_str(), &ahead.batch.added))
                .collect(),
            redeliveries,
        };

        let mut sources = BTreeMap::new();
        for (node, source) in pipeline.sources() {
            if source.reads_only_new() {
                let incremental = IncrementalSource::new(node, source, &settings)?;
                sources.insert(node.name.clone(), incremental);
            }
        }

        self.read.versions = sources
            .iter()
            .filter_map(|(name, source)| Some((name.clone(), source.resumed()?.version?)))
            .collect();

        let sinks = SinkKinds::of(pipeline);
        let mut nodes = pipeline.nodes.iter();
        self.read.groups_by_file =
            sinks.upserts || nodes.any(|node| matches!(node.kind, NodeKind::Query(_)));
        self.read.only_merges = sinks.only_merges;
        self.read.applies_deletes = sinks.applies_deletes;
        self.read.ordered_sinks = sources
            .keys()
            .map(|name| (name.clone(), ordered_sinks(pipeline, datasets, name)))
            .collect();
        self.read.sinks_ahead = self.ahead.len();
        self.read.on_rewrite = match (sinks.appends, self.accepts_gaps) {
            (false, _) => RewritePolicy::Reread,
            (true, true) => RewritePolicy::Skip,
            (true, false) => RewritePolicy::Reject {
                scenario: pipeline.slug.clone(),
            },
        };
        self.read.on_copy = pipeline
            .sources()
            .filter(|_| sinks.appends)
            .map(|(node, source)| (node.name.clone(), source.copies))
            .collect();
        self.read.rereads_later_files = plan_rereads(pipeline, self.accepts_gaps);
        self.sources = sources;
        Ok(())
    }

    /// See [`IncrementalSource::pushdown`].
    pub(super) fn pushdown(&self, source: &str) -> Option<ColumnComparison> {
        self.sources.get(source)?.pushdown()
    }

    /// See [`IncrementalSource::filter`].
    pub(super) fn filter(&self, source: &str) -> Option<NewRowFilter> {
        self.sources.get(source)?.filter(&self.read)
    }

    /// What [`Self::filter`] drops.
    pub(super) fn old_records(&self, source: &str) -> Option<OldRecords> {
        self.sources.get(source)?.old_records(&self.read)
    }

    /// See [`IncrementalSource::revision`].
    pub(super) fn revisions(&self) -> Vec<u64> {
        let sources = self.sources.values();
        sources.filter_map(IncrementalSource::revision).collect()
    }

    /// See [`gap`].
    pub(super) fn gap(&self, pipeline: &Pipeline) -> Option<String> {
        gap(pipeline, &self.found).filter(|_| self.reread.is_none())
    }

    /// Whether an earlier run has committed a checkpoint.
    pub(super) fn has_checkpoint(&self) -> bool {
        self.id != NO_CHECKPOINT
    }

    /// Whether the run only continues its checkpoint. Any other one takes a file that it does not
    /// find for lost, so it has to list its sources after it has read the checkpoint.
    pub(super) fn only_adds_files(&self) -> bool {
        self.has_checkpoint()
            && self.ahead.is_empty()
            && self.reread.is_none()
            && !self.accepts_gaps
    }

    /// Computes the checkpoint update for a successful run, and adds its cursors and notices to
    /// `record`. `has_rows` is whether any sink received a row.
    ///
    /// # Errors
    ///
    /// If the run may have skipped or repeated rows, or would replace a batch without having reread
    /// all of its inputs.
    pub(super) fn change(
        &self,
        pipeline: &Pipeline,
        context: &RunContext,
        record: &mut RunRecord,
        batch: Option<&BatchRecord>,
        has_rows: bool,
    ) -> Result<CheckpointChange, EngineError> {
        let added = self.added(pipeline, context, record)?;
        self.check_reread(pipeline, &added)?;
        self.check_refresh(pipeline, &added)?;
        self.check_deletes(pipeline, context, &added)?;
        let datasets = &context.datasets;
        check_later_files(pipeline, datasets, &self.read, self.accepts_gaps, record)?;

        if let Some((ahead, missing)) = self
            .ahead
            .iter()
            .find_map(|ahead| Some((ahead, self.missing(ahead, &added)?)))
        {
            return Err(EngineError::RecordsGone {
                slug: pipeline.slug.clone(),
                source_name: self.sources.keys().next().cloned().unwrap_or_default(),
                what: format!(
                    "the rows from `{missing}` are gone, but they belong to a batch that `{}` has \
                     and other tables lack",
                    ahead.sink
                ),
            });
        }

        let inputs = batch.map(|batch| batch.inputs.clone());
        // Without a new checkpoint, the next run would meet the same gap.
        let is_settled = self.ahead.is_empty() && self.has_checkpoint() && !self.accepts_gaps;
        let has_same_files = added.files.is_empty() && !self.read.has_renames();
        let has_nothing_new = has_same_files && added.sources.is_empty() && is_settled;
        let is_idle = has_nothing_new && !has_rows;
        let is_same = is_idle || has_nothing_new && inputs.is_some() && inputs == self.inputs;

        let next = if is_same {
            None
        } else {
            let started = milliseconds(context.evaluation.clock.0);
            let before = ReadInputs {
                files: self.read.confirmed_at(started),
                sources: self
                    .sources
                    .iter()
                    .filter_map(|(name, source)| Some((name.clone(), source.stored.clone()?)))
                    .collect(),
            };
            Some(
                RunCheckpoint {
                    id: new_id(),
                    from: self.id,
                    number: self.number,
                    inputs,
                    before,
                    added,
                    ..RunCheckpoint::default()
                }
                .to_stored()?,
            )
        };

        Ok(CheckpointChange {
            start: self.id,
            found: self.found.clone(),
            reads_all: self.reread.is_some(),
            has_all_changes: self.reread.is_some()
                || self.sources.values().all(IncrementalSource::starts_over),
            is_idle,
            is_stream: false,
            next,
        })
    }

    /// Names a file or a source from which a table has rows of its last batch, but which this run
    /// has not read again. A cursor checks its own rows.
    fn missing<'a>(&self, ahead: &'a AheadTable, added: &ReadInputs) -> Option<&'a String> {
        let batch = &ahead.batch.added;
        let file = batch
            .files
            .keys()
            .find(|name| !added.files.contains_key(*name) || self.read.has_lost_rows(name));

        let version = |source: &SourceCheckpoint| source.version.map(|read| read.version);
        let source = batch.sources.iter().find(|(name, then)| {
            let now = added.sources.get(*name).and_then(version);
            !self.sources.contains_key(*name) || now < version(then)
        });
        file.or(source
            .filter(|_| ahead.needs_all_rows)
            .map(|(name, _)| name))
    }

    /// What a run has read for the first time.
    fn added(
        &self,
        pipeline: &Pipeline,
        context: &RunContext,
        record: &mut RunRecord,
    ) -> Result<ReadInputs, EngineError> {
        let mut added = ReadInputs::default();
        let mut versions = BTreeMap::new();
        for input in record
            .inputs
            .iter()
            .filter(|input| source(pipeline, &input.name).is_some_and(|source| source.only_new))
        {
            let version = input
                .path
                .strip_prefix(input_path(pipeline, input))
                .and_then(|version| version.strip_prefix('@')?.parse().ok());
            if let Some(version) = version {
                let at = milliseconds(Utc::now());
                versions.insert(input.name.clone(), TableVersion { version, at });
                continue;
            }

            self.read.reject_or_skip_copy(input)?;
            let stamp = self
                .read
                .stamp(input, milliseconds(context.evaluation.clock.0));
            Arc::make_mut(&mut added.files).insert(self.read.name(input), stamp);
        }

        for path in self.read.skipped_files() {
            let notice = format!("the current content of `{path}` was skipped");
            record.notices.push(notice);
        }

        let inputs = record.inputs.iter();
        let mut copies = inputs.filter_map(|it| self.read.describe_skipped_copy(it));
        for copy in copies.by_ref().take(MAX_NAMED_COPIES) {
            record.notices.push(format!("`copies=skip` ignored {copy}"));
        }
        let more = copies.count();
        if more > 0 {
            let notice = format!("`copies=skip` ignored {more} more of the new files");
            record.notices.push(notice);
        }

        for (name, source) in &self.sources {
            if let Some(next) = source.finish(context, versions.remove(name), record)? {
                added.sources.insert(name.clone(), next);
            }
        }
        Ok(added)
    }
}

/// The files whose rows a full refresh deletes, and the number of batches before it. Counting on
/// from there ranks a refreshed table above one that has missed the commit.
fn discarded_progress(datasets: &Datasets) -> (ReadFiles, u64) {
    let mut files = ReadFiles::new();
    let mut batches = 0;
    for discarded in datasets.discarded_checkpoints() {
        // A full refresh is also the repair for a damaged checkpoint.
        let Ok(checkpoint) = RunCheckpoint::decode(&discarded.stored.bytes) else {
            continue;
        };

        batches = checkpoint.number.saturating_add(1).max(batches);
        if discarded.has_rows {
            files.extend(Arc::unwrap_or_clone(checkpoint.before.files));
            add_files(&mut files, Arc::unwrap_or_clone(checkpoint.added.files));
        }
    }
    (files, batches)
}

/// The error for a full refresh whose sources no longer have these `inputs`.
pub(super) fn refresh_error(slug: &str, inputs: &str) -> EngineError {
    EngineError::Storage(StorageError::External {
        code: REFRESH_INPUT_MISSING.id,
        category: ErrorCategory::Data,
        message: format!(
            "a full refresh would delete rows that `{slug}` cannot load again, because it cannot \
             find {inputs}; nothing was deleted. Restore these inputs, or give up their rows with \
             `runi run {slug} --full-refresh --accept-gaps`"
        ),
    })
}

/// Whether a source without `deleted=` may have lost rows since one of the `earlier` checkpoints of
/// a table. A table that has never followed a Delta table has no deletes to miss.
fn may_skip_deletes(
    context: &RunContext,
    name: &str,
    source: &SourceNode,
    earlier: &[&SourceCheckpoint],
    current: Option<&SourceCheckpoint>,
) -> Result<bool, EngineError> {
    let continued = earlier
        .iter()
        .filter(|it| current.is_some_and(|current| it.precedes(current)))
        .filter_map(|it| it.version)
        .min_by_key(|read| read.version);
    let Some(since) = continued else {
        return Ok(earlier.iter().any(|it| it.version.is_some()));
    };

    let mut read = ReadBefore::default();
    read.versions.insert(name.to_owned(), since);
    read.only_merges = true;

    let contract = source.contract.as_ref().map(|binding| &binding.contract);
    let spec = SourceSpec {
        read_before: Some(&read),
        interrupt: &context.interrupt,
        ..SourceSpec::of(name, &source.location, contract, &context.root)
    };

    // Opening the source computes its changes, which fails for a delete and for a gap in the log.
    match context.connectors.read(&spec, &ReadOptions::default()) {
        Ok(_) => Ok(false),
        Err(StorageError::BadInput { .. }) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

fn skipped_deletes_error(
    pipeline: &Pipeline,
    source: &str,
    sink: &SinkNode,
    datasets: &Datasets,
    replaces_newer_rows: bool,
) -> EngineError {
    let slug = &pipeline.slug;
    // The failed run has not committed its adoption.
    let flags = if datasets.adopts(sink) {
        "--accept-gaps --adopt"
    } else {
        "--accept-gaps"
    };

    let others = datasets.other_writers(sink);
    let is_new_writer = datasets.checkpoint(sink).is_none() && !others.is_empty();
    let rename = if is_new_writer && !datasets.adopts(sink) {
        format!(
            ". The table has loads of {}; if that is an earlier name of this scenario, continue \
             them with `runi run {slug} --adopt`",
            quoted(others)
        )
    } else {
        String::new()
    };

    let newer = if replaces_newer_rows {
        " The rows of the source then replace those with the same key, even newer ones."
    } else {
        ""
    };

    let why = format!(
        "source `{source}` has to be read from the start, which skips its deletes, so the table \
         may keep existing rows that the source no longer has; nothing was changed. To keep \
         them, run `runi run {slug} {flags}` once.{newer} To delete all rows of the table and \
         reload it, preview that with `runi run {slug} --full-refresh`{rename}"
    );
    checkpoint_error(&sink.name, &why)
}

fn source<'a>(pipeline: &'a Pipeline, name: &str) -> Option<&'a SourceNode> {
    pipeline
        .sources()
        .find(|(node, _)| node.name == name)
        .map(|(_, source)| source)
}

/// Finds the checkpoint from which all tables can resume, and each table's current checkpoint ID.
/// Removes the tables that are ignored. If there is no common checkpoint and `accepts_gaps` is set,
/// the table with the latest batch wins.
pub(super) fn common_checkpoint(
    pipeline: &Pipeline,
    tables: &mut Vec<CheckpointedSink<'_>>,
    can_rewind: bool,
    accepts_gaps: bool,
) -> Result<(i64, BTreeMap<String, i64>), EngineError> {
    // A quarantine may have been added later, deleted, or skipped by a restore. It then only
    // receives future rows.
    if latest_common_id(tables, can_rewind).is_none()
        && tables
            .iter()
            .any(|(sink, _)| sink.route != RowRoute::Invalid)
    {
        tables.retain(|(sink, _)| sink.route != RowRoute::Invalid);
    }

    if accepts_gaps && latest_common_id(tables, can_rewind).is_none() {
        let furthest = tables
            .iter()
            .max_by_key(progress)
            .map(|(_, checkpoint)| checkpoint.id);
        tables.retain(|(_, checkpoint)| Some(checkpoint.id) == furthest);
    }

    let id =
        latest_common_id(tables, can_rewind).ok_or_else(|| diverged_error(pipeline, tables))?;
    Ok((id, checkpoint_ids(tables)))
}

/// The current checkpoint ID of each table, by the name of its sink.
pub(super) fn checkpoint_ids(tables: &[CheckpointedSink<'_>]) -> BTreeMap<String, i64> {
    // Without a checkpoint, a quarantine may still have the rows of failed runs.
    let counts = |(sink, checkpoint): &&CheckpointedSink<'_>| {
        sink.route != RowRoute::Invalid || checkpoint.id != NO_CHECKPOINT
    };
    tables
        .iter()
        .filter(counts)
        .map(|(sink, checkpoint)| (sink.name.clone(), checkpoint.id))
        .collect()
}

fn new_id() -> i64 {
    // The lower half of a UUID has 62 random bits.
    (uuid::Uuid::now_v7().as_u64_pair().1 << 2 >> 1) as i64 | 1
}

/// The newest checkpoint that every table either has, or started its last batch from.
fn latest_common_id(tables: &[CheckpointedSink<'_>], can_rewind: bool) -> Option<i64> {
    let first = tables
        .first()
        .map_or(NO_CHECKPOINT, |(_, checkpoint)| checkpoint.id);
    if tables.iter().all(|(_, checkpoint)| checkpoint.id == first) {
        return Some(first);
    }
    let starts = || {
        tables
            .iter()
            .map(|(_, checkpoint)| checkpoint)
            .filter(|checkpoint| checkpoint.id != NO_CHECKPOINT)
            .map(|checkpoint| checkpoint.from)
    };
    let has = |checkpoint: &RunCheckpoint, id: i64| {
        checkpoint.id == id || checkpoint.id != NO_CHECKPOINT && checkpoint.from == id
    };
    starts().find(|id| can_rewind && tables.iter().all(|(_, checkpoint)| has(checkpoint, *id)))
}

/// Decodes the checkpoint in a sink's table.
pub(super) fn load_checkpoint(
    pipeline: &Pipeline,
    sink: &SinkNode,
    datasets: &Datasets,
) -> Result<RunCheckpoint, EngineError> {
    let Some(stored) = datasets.checkpoint(sink) else {
        return Ok(RunCheckpoint::default());
    };

    RunCheckpoint::decode(&stored.bytes).map_err(|error| {
        let remedy = match error.kind() {
            io::ErrorKind::Unsupported => "upgrade Runi".to_owned(),
            _ => format!("reload it with `runi run {} --full-refresh`", pipeline.slug),
        };
        let why = format!("the checkpoint in its table cannot be read: {error}; {remedy}");
        checkpoint_error(&sink.name, &why)
    })
}

/// Names the input that a run skips if it resumes from a checkpoint. The values of cursors are left
/// out, because they may be sensitive.
pub(super) fn describe_skipped_input(pipeline: &Pipeline, stored: &StoredCheckpoint) -> String {
    let sources: Vec<&String> = pipeline
        .sources()
        .filter(|(_, source)| source.reads_only_new())
        .map(|(node, _)| &node.name)
        .collect();
    let input = if sources.is_empty() {
        "the input up to its checkpoint".to_owned()
    } else {
        format!("the input of {} up to its checkpoint", quoted(sources))
    };

    let checkpoint = RunCheckpoint::decode(&stored.bytes).unwrap_or_default();
    let files = checkpoint.added.files;
    let shown = files.keys().find(|name| !ReadBefore::is_hidden(name));
    match (shown, files.len().saturating_sub(1)) {
        (None, _) => input,
        (Some(file), 0) => format!("{input} (most recently `{file}`)"),
        (Some(file), others) => format!("{input} (most recently `{file}` and {others} more)"),
    }
}

/// The error for a sink whose checkpoint cannot be used. `why` ends with the next step.
pub(super) fn checkpoint_error(sink: &str, why: &str) -> EngineError {
    EngineError::Storage(StorageError::External {
        code: STATE_DIVERGED.id,
        category: ErrorCategory::Data,
        message: format!("cannot write to sink `{sink}`: {why}"),
    })
}

/// Describes the outputs that resume with missing rows. `found` comes from [`common_checkpoint`].
pub(super) fn gap(pipeline: &Pipeline, found: &BTreeMap<String, i64>) -> Option<String> {
    let has_cursor = |sink: &&SinkNode| {
        sink.route != RowRoute::Invalid && (sink.location.format.is_table() || sink.adds_files())
    };
    let lacking: Vec<String> = pipeline
        .sinks
        .iter()
        .filter(has_cursor)
        .map(|sink| sink.name.clone())
        .filter(|name| !found.contains_key(name))
        .collect();
    (!found.is_empty() && !lacking.is_empty()).then(|| {
        format!(
            "rows that other outputs have are left out of {}",
            quoted_list(&lacking)
        )
    })
}

/// Orders tables by the age of their last batch, oldest first.
fn progress((_, checkpoint): &&CheckpointedSink<'_>) -> (bool, u64, u64) {
    let (refreshes, batches) = match &checkpoint.stream {
        Some((_, after)) => (after.refreshes, after.batches),
        None => (0, checkpoint.number),
    };
    (checkpoint.id != NO_CHECKPOINT, refreshes, batches)
}

/// The error for tables whose checkpoints have diverged.
fn diverged_error(pipeline: &Pipeline, tables: &[CheckpointedSink<'_>]) -> EngineError {
    let (Some((behind, checkpoint)), Some((ahead, _))) = (
        tables.iter().min_by_key(progress),
        tables.iter().max_by_key(progress),
    ) else {
        return EngineError::bug("cannot find the checkpoint", "there are no tables");
    };
    let state = if checkpoint.id == NO_CHECKPOINT {
        "is new"
    } else {
        "has other batches"
    };
    let why = format!(
        "its table {state}, but earlier runs have read rows for `{}` that would be left out; \
         restore the tables to the same run, or reload them with `runi run {} --full-refresh`. \
         `--accept-gaps` continues without these rows",
        ahead.name, pipeline.slug
    );
    checkpoint_error(&behind.name, &why)
}

fn milliseconds(time: DateTime<Utc>) -> u64 {
    u64::try_from(time.timestamp_millis()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file with all fields, in version 1.
    const JSON_FILES: &str = r#"{"a": {"bytes": 1, "digest": "d", "records": 2, "at": 3,
        "arrival": 4, "identity": "05", "other_identities": ["06"],
        "heads": [{"source": "s", "fingerprint": "07", "first_record": "08", "digest": "e"}],
        "replaced_heads": [{"source": "t", "fingerprint": "09", "digest": "f", "has_gap": true,
            "bytes": 11, "records": 12}],
        "supersedes": ["b"]}}"#;

    /// The same in version 2, followed by no added files.
    const BINARY_FILES: &[u8] = b"\x01\x01a\x01\x01d\x02\x03\
        \x04\x01\x05\x01\x06\
        \x01\x01s\x01\x07\x01\x08\x01\x01e\x00\
        \x01\x01t\x09\x01f\x01\x0b\x0c\
        \x01\x01b\
        \x00";

    fn decode(version: u32, inline_files: &str, rest: &[u8]) -> io::Result<RunCheckpoint> {
        let document = format!(
            r#"{{"version": {version}, "id": 3, "from": 1, "inputs": null,
                "before": {{{inline_files} "sources": {{}}}}, "added": {{"sources": {{}}}}}}"#
        );
        let bytes = [document.replace('\n', "").as_bytes(), rest].concat();
        RunCheckpoint::decode(&zstd::encode_all(bytes.as_slice(), 1)?)
    }

    #[test]
    fn both_versions_describe_the_same_files() {
        let first = decode(1, &format!(r#""files": {JSON_FILES},"#), b"").unwrap();
        let second = decode(2, "", &[b"\n", BINARY_FILES].concat()).unwrap();
        assert_eq!(format!("{first:?}"), format!("{second:?}"));

        let upgraded = zstd::decode_all(first.encode().unwrap().as_slice()).unwrap();
        assert!(upgraded.starts_with(br#"{"version":2,"#));
        assert!(upgraded.ends_with(BINARY_FILES));
    }

    #[test]
    fn missing_files_and_later_versions_are_errors() {
        let rest = [b"\n", BINARY_FILES].concat();
        for length in 0..rest.len() {
            assert!(decode(2, "", &rest[..length]).is_err(), "{length}");
        }

        for changed_fields in ["", r#""files": 7,"#] {
            let error = decode(3, changed_fields, &rest).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::Unsupported);
            assert!(error.to_string().contains("version 3"), "{error}");
        }
    }
}
