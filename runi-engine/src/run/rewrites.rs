//! Remembers that an input has only lost rows.
//!
//! A scenario that adds rows compares the digests of its inputs with those of earlier runs. After an erasure, it would take a file for a new one,
//! and add all of its rows again. So `.runi` keeps the digest that each such input had before.

use super::RunOptions;
use super::identity::place;
use super::needed_rows::needed_rows;
use super::position::Start;
use crate::error::EngineError;
use crate::source::{InputFile, ReadBefore, ReadOptions, SourceSpec, drain};
use crate::sql::{Evaluation, RunClock};
use runi_model::ir::{Format, Node, NodeId, NodeKind, Pipeline, SourceNode};
use runi_model::record::FileRecord;
use runi_state::REWRITES;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::path::Path;

/// In [`REWRITES`].
const FILE: &str = "digests.json";
const LOCK: &str = "lock";

/// A source that reads an output.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Reader {
    pub(crate) pipeline: Pipeline,
    pub(crate) source: NodeId,
}

/// The digests of files by those of their paths, which can name a person.
type Digests = BTreeMap<String, String>;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Rewrites {
    /// For a digest, the one that the input had before.
    earlier: BTreeMap<String, String>,
    /// What sources would have read before a change that has not ended.
    pending: Vec<(Reader, Digests)>,
}

impl Rewrites {
    /// Waits while an output is changed.
    pub(crate) fn load(root: &Path) -> Result<Self, EngineError> {
        if !runi_state::readable_path(root, &format!("{REWRITES}/{LOCK}"))?.exists() {
            return Ok(Self::default());
        }
        let _lock = lock(root, "")?;
        Self::read(root, "")
    }

    /// Completes what a killed erasure has left.
    pub(super) fn recover(environment: &str, options: &RunOptions) -> Result<(), EngineError> {
        if Self::load(&options.root)?.pending.is_empty() {
            Ok(())
        } else {
            Self::track(&[], environment, options, || Ok(()))
        }
    }

    /// Calls `change`, which removes rows from what `readers` read.
    pub(crate) fn track<T>(
        readers: &[Reader],
        environment: &str,
        options: &RunOptions,
        change: impl FnOnce() -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let _lock = lock(&options.root, "")?;
        let mut all = Self::read(&options.root, "")?;
        all.complete(environment, options)?;
        for reader in readers.iter().filter(|reader| reader.compares_digests()) {
            all.pending.push((reader.clone(), reader.digests(options)?));
        }
        all.write(&options.root, "")?;
        let changed = change();
        // The next run publishes the rest, and completes this.
        if !matches!(
            changed,
            Err(EngineError::Incomplete { .. } | EngineError::Interrupted)
        ) {
            all.complete(environment, options)?;
            all.write(&options.root, "")?;
        }
        changed
    }

    /// A digest, and those that the input had before, from the newest to the oldest.
    pub(crate) fn history<'a>(&'a self, digest: &'a String) -> impl Iterator<Item = &'a String> {
        std::iter::successors(Some(digest), |digest| self.earlier.get(*digest))
            .take(self.earlier.len() + 1)
    }

    /// Whether an input with this digest has lost rows.
    pub(crate) fn has_changed(&self, digest: &str) -> bool {
        self.earlier.values().any(|earlier| earlier == digest)
    }

    /// The connectors of another environment would read other places.
    fn complete(&mut self, environment: &str, options: &RunOptions) -> Result<(), EngineError> {
        for (reader, before) in self
            .pending
            .extract_if(.., |(reader, _)| reader.pipeline.environment == environment)
        {
            let change = |(path, now): (String, String)| {
                before
                    .get(&path)
                    .filter(|before| **before != now)
                    .map(|before| (now, before.clone()))
            };
            let changes: Vec<_> = reader
                .digests(options)?
                .into_iter()
                .filter_map(change)
                .collect();
            // In a cluster, the scenario sees only its own state.
            let state = reader.pipeline.cluster_state(&options.project);
            if runi_state::readable_path(&options.root, &state)?.is_dir() {
                let _lock = lock(&options.root, &state)?;
                let mut own = Self::read(&options.root, &state)?;
                own.earlier.extend(changes.clone());
                own.write(&options.root, &state)?;
            }
            self.earlier.extend(changes);
        }
        Ok(())
    }

    fn read(root: &Path, state: &str) -> Result<Self, EngineError> {
        let path = runi_state::readable_path(root, &format!("{state}/{REWRITES}/{FILE}"))?;
        match std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            read => read.map_err(EngineError::io("read", &path)),
        }
    }

    fn write(&self, root: &Path, state: &str) -> Result<(), EngineError> {
        let path = runi_state::writable_path(root, &format!("{state}/{REWRITES}/{FILE}"))?;
        let bytes = serde_json::to_vec(self).map_err(std::io::Error::from);
        bytes
            .and_then(|bytes| runi_state::write_file(&path, &bytes))
            .map_err(EngineError::io("write", &path))
    }
}

/// `state` is a directory in `.runi`, or empty.
fn lock(root: &Path, state: &str) -> Result<File, EngineError> {
    let path = runi_state::writable_path(root, &format!("{state}/{REWRITES}/{LOCK}"))?;
    let file = OpenOptions::new().create(true).append(true).open(&path);
    file.and_then(|file| file.lock().map(|()| file))
        .map_err(EngineError::io("lock", &path))
}

impl Reader {
    fn node(&self) -> Option<(&Node, &SourceNode)> {
        let node = self.pipeline.nodes.get(self.source.index())?;
        if let NodeKind::Source(source) = &node.kind {
            Some((node, source))
        } else {
            None
        }
    }

    fn follows_versions(&self) -> bool {
        self.node()
            .is_some_and(|(_, source)| source.only_new && source.location.format == Format::Delta)
    }

    /// This also holds for a scenario that only overwrites, because the readers of its outputs compare what it has read.
    fn compares_digests(&self) -> bool {
        !self.follows_versions()
            && self
                .node()
                .is_some_and(|(_, source)| source.since.is_none())
    }

    /// Fails if the source has `since=last`, and still needs the files of a Delta table as they are.
    pub(crate) fn check_has_read(&self, options: &RunOptions) -> Result<(), EngineError> {
        if !self.follows_versions() {
            return Ok(());
        }
        let Some(start) = Start::find(&self.pipeline, options, true)?.filter(Start::is_later)
        else {
            return Ok(());
        };
        if self
            .read(Some(&start.read), options)?
            .iter()
            .all(|file| file.records == 0)
        {
            return Ok(());
        }
        let slug = &self.pipeline.slug;
        Err(EngineError::engine("cannot change the table")(format!(
            "`{slug}` has not read its new rows yet; run `runi run {slug}`, and erase again; in a cluster, use `runi runs trigger {slug} --wait`, \
             and first `runi runs pause` a stream that writes the table"
        )))
    }

    fn digests(&self, options: &RunOptions) -> Result<Digests, EngineError> {
        let entry = |InputFile {
                         path,
                         bytes,
                         digest,
                         records,
                     }: InputFile| {
            let file = FileRecord {
                name: self.pipeline.node_name(self.source).to_owned(),
                path,
                bytes,
                digest,
                rows: records,
            };
            (
                crate::digest(blake3::hash(place(&self.pipeline, &file).as_bytes())),
                file.digest,
            )
        };
        let adds_rows = self
            .pipeline
            .sinks
            .iter()
            .any(|sink| sink.mode.keeps_rows());
        match self.read(None, options) {
            // A scenario that only overwrites must not stop an erasure because it cannot use the data.
            Err(
                EngineError::Drift { .. }
                | EngineError::BadInput { .. }
                | EngineError::BadShape { .. },
            ) if !adds_rows => Ok(Digests::new()),
            files => Ok(files?.into_iter().map(entry).collect()),
        }
    }

    /// Reads the source as a run does.
    fn read(
        &self,
        read_before: Option<&ReadBefore>,
        options: &RunOptions,
    ) -> Result<Vec<InputFile>, EngineError> {
        let Some((node, source)) = self.node() else {
            return Ok(Vec::new());
        };
        let needed = needed_rows(
            &self.pipeline,
            &Evaluation::new(RunClock::now(), options.memory_limit),
        )
        .remove(&node.id)
        .unwrap_or_default();
        let spec = SourceSpec::of(
            &node.name,
            &source.location,
            source.contract.as_ref().map(|binding| &binding.contract),
            &options.root,
        );
        drain(
            options.connectors.read(
                &SourceSpec {
                    read_before,
                    needed: &needed,
                    ..spec
                },
                &ReadOptions::default(),
            ),
            &mut |_| Ok(()),
        )
    }
}
