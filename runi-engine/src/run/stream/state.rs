//! The state that a stream's outputs store with each batch. It refers to records, but contains no
//! row data.

use super::clock::PartitionClock;
use super::updates::ProvisionalWindows;
use crate::error::EngineError;
use runi_io::connector::Connectors;
use runi_io::digests::digest;
use runi_io::source::{RecordStamp, SourceSpec};
use runi_model::ir::{NodeKind, Pipeline, PipelineNode, SourceNode, StreamSource, StreamSpec};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct StreamState {
    /// Since the last full refresh.
    pub(crate) batches: u64,
    /// The number of full refreshes.
    #[serde(default)]
    pub(crate) refreshes: u64,
    pub(super) read: u64,
    pub(super) late: u64,
    /// See [`StreamSpec::shape`].
    pub(super) shape: String,
    /// All windows that end at this time or before are final. In microseconds.
    pub(super) closed: Option<i64>,
    pub(super) sources: Vec<SourceState>,
    /// See [`tables`].
    #[serde(default)]
    pub(super) tables: BTreeMap<String, String>,
    /// Only with `late=update`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) provisional: Option<ProvisionalWindows>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct SourceState {
    pub(super) name: String,
    pub(super) path: String,
    /// By partition. A directory has only the partition 0.
    pub(super) clocks: BTreeMap<i32, PartitionClock>,
    /// The offset at which the stream began to read each partition.
    pub(super) first: BTreeMap<i32, u64>,
    /// The first offset of each partition that was not read.
    pub(super) next: BTreeMap<i32, u64>,
    /// The last record that was read from each partition. It identifies the log.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) last: BTreeMap<i32, RecordStamp>,
    /// The files that were read.
    pub(super) files: BTreeMap<String, SeenFile>,
    /// Whether files that were read and then removed are no longer among the `files`.
    #[serde(default)]
    pub(super) has_forgotten_files: bool,
    /// The records that wait, by their partition or file.
    pub(super) held: BTreeMap<String, OffsetRanges>,
    /// The cursor of a CDC source, which uses none of the fields above.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) followed: Option<super::change_stream::ChangeStreamCheckpoint>,
}

impl SourceState {
    /// Names records that `later` has read, and that a stream with this state and these `unread`
    /// files will never read.
    pub(super) fn lacks(&self, later: &Self, unread: &BTreeSet<&str>) -> Option<String> {
        let mut files = later
            .files
            .iter()
            .filter(|(_, seen)| seen.gone.is_none())
            .map(|(name, _)| name);
        if let Some(name) =
            files.find(|name| !self.files.contains_key(*name) && !unread.contains(name.as_str()))
        {
            return Some(format!("`{name}`"));
        }
        let mut read = later
            .first
            .iter()
            .filter(|(partition, first)| later.next.get(partition) > Some(first));
        let (partition, _) = read
            .find(|(partition, first)| self.first.get(partition).is_none_or(|own| own > first))?;
        Some(format!("the start of partition {partition}"))
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SeenFile {
    pub(super) bytes: u64,
    pub(super) digest: String,
    /// When it was last changed, in microseconds. If this is the same, its content is not compared.
    pub(super) changed: Option<i64>,
    /// When it was first missed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) gone: Option<i64>,
}

/// Offsets or numbers of records, as ascending ranges without their ends.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct OffsetRanges(pub(super) Vec<(u64, u64)>);

impl OffsetRanges {
    /// Adds an offset that is greater than all others.
    pub(super) fn push(&mut self, offset: u64) {
        match self.0.last_mut() {
            Some((_, end)) if *end == offset => *end += 1,
            _ => self.0.push((offset, offset + 1)),
        }
    }

    pub(super) fn contains(&self, offset: u64) -> bool {
        self.0
            .get(self.0.partition_point(|(_, end)| *end <= offset))
            .is_some_and(|(start, _)| *start <= offset)
    }

    pub(super) fn count(&self) -> u64 {
        self.0
            .iter()
            .map(|(start, end)| end.saturating_sub(*start))
            .fold(0, u64::saturating_add)
    }
}

/// A version digest for each source that is read in full, which changes whenever its set of invalid
/// rows may change. Sources with an unknown version are omitted.
pub(super) fn tables(
    pipeline: &Pipeline,
    connectors: &Connectors,
    root: &Path,
) -> BTreeMap<String, String> {
    let version = |node: &PipelineNode| {
        let NodeKind::Source(SourceNode {
            location,
            contract: Some(binding),
            only_new: false,
            ..
        }) = &node.kind
        else {
            return None;
        };
        if binding
            .contract
            .references
            .iter()
            .any(|reference| reference.contract != binding.contract.name)
        {
            return None;
        }

        let version = connectors.version(&SourceSpec::of(
            &node.name,
            location,
            Some(&binding.contract),
            root,
        ))?;
        let location = serde_json::to_string(location).ok()?;
        Some((
            node.name.clone(),
            digest(blake3::hash(
                format!("{}{location}{version}", binding.hash).as_bytes(),
            )),
        ))
    };

    pipeline.nodes.iter().filter_map(version).collect()
}

impl StreamState {
    /// This state as if no file had been missed since it was read. A stream that starts over needs
    /// all of them.
    pub(super) fn with_gone_files(&self) -> Self {
        let mut state = self.clone();
        for source in &mut state.sources {
            source.files.values_mut().for_each(|seen| seen.gone = None);
        }
        state
    }

    /// Adapts the stored state to the current scenario, with one entry per source, and returns
    /// whether any state was lost. `has_checkpoint` is whether the outputs have a checkpoint.
    pub(super) fn adapt_to(
        mut self,
        pipeline: &Pipeline,
        stream: &StreamSpec,
        has_checkpoint: bool,
        accepts_gaps: bool,
    ) -> Result<(Self, bool), EngineError> {
        let mut why = None;
        if has_checkpoint && self.shape != stream.shape() {
            why = Some("its window or the time of a join has changed".to_owned());
            (self.closed, self.provisional) = (None, None);
        }

        let updates = stream
            .window
            .as_ref()
            .is_some_and(|window| window.updates.is_some());
        if self
            .provisional
            .take_if(|_| !updates)
            .is_some_and(|provisional| provisional.has_windows())
        {
            why = Some("it has lost `late=update` before all of its windows were final".to_owned());
        }

        let mut stored = std::mem::take(&mut self.sources);
        for StreamSource { name, .. } in &stream.sources {
            let path = match pipeline
                .nodes
                .iter()
                .find(|node| node.name == *name)
                .map(|node| &node.kind)
            {
                Some(NodeKind::Source(source)) => source.location.path.clone(),
                _ => String::new(),
            };
            // A source may be renamed, as long as it reads the same location.
            let is_renamed =
                |old: &SourceState| stream.sources.iter().all(|source| source.name != old.name);
            let found = stored
                .iter()
                .position(|old| old.path == path && (old.name == *name || is_renamed(old)))
                .map(|at| stored.remove(at));
            if found.is_none() && has_checkpoint {
                why = Some(format!("earlier runs have not read `{path}` as a stream"));
            }
            self.sources.push(SourceState {
                name: name.clone(),
                path,
                ..found.unwrap_or_default()
            });
        }

        match why {
            Some(why) if !accepts_gaps => Err(EngineError::StateNotKept {
                slug: pipeline.slug.clone(),
                why,
            }),
            why => Ok((self, why.is_some())),
        }
    }
}
