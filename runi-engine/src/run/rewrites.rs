//! Records in [`InputRewrites`] how an erasure changes the digests of downstream inputs.

use super::RunOptions;
use super::checkpoint::PartialBatch;
use super::checkpoint::ResumePoint;
use super::datasets::Datasets;
use super::demand::scope;
use super::identity::input_path;
use crate::error::EngineError;
use runi_io::StorageError;
use runi_io::connector::drain;
use runi_io::rewrites::{DownstreamSource, FileDigests, InputRewrites, lock};
use runi_io::source::{InputFile, ReadBefore, ReadOptions, SourceDemand, SourceSpec};
use runi_model::ir::{NodeKind, PipelineNode, SourceNode};
use runi_model::record::FileRecord;
use runi_sql::{EvaluationContext, RunClock};

/// Completes the bookkeeping of an interrupted erasure.
pub(super) fn recover(environment: &str, options: &RunOptions) -> Result<(), EngineError> {
    if InputRewrites::load(&options.root)?.pending.is_empty() {
        Ok(())
    } else {
        track(&[], environment, options, || Ok(()))
    }
}

/// Runs `change`, which deletes rows from the inputs of `readers`, and records the new digests.
pub(crate) fn track<T>(
    readers: &[DownstreamSource],
    environment: &str,
    options: &RunOptions,
    change: impl FnOnce() -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    let _lock = lock(&options.root, "")?;
    let mut all = InputRewrites::read(&options.root, "")?;
    complete(&mut all, environment, options)?;

    for reader in readers.iter().filter(|reader| compares_digests(reader)) {
        all.pending
            .push((reader.clone(), digests(reader, options)?));
    }
    all.write(&options.root, "")?;

    let changed = change();
    // After an incomplete commit, the next run finishes both the commit and this bookkeeping.
    if !matches!(
        changed,
        Err(EngineError::Storage(StorageError::Incomplete { .. }) | EngineError::Interrupted)
    ) {
        complete(&mut all, environment, options)?;
        all.write(&options.root, "")?;
    }
    changed
}

/// Resolves the pending rewrites of `environment`. Other environments read from other locations.
fn complete(
    all: &mut InputRewrites,
    environment: &str,
    options: &RunOptions,
) -> Result<(), EngineError> {
    for (reader, before) in all
        .pending
        .extract_if(.., |(reader, _)| reader.pipeline.environment == environment)
    {
        let change = |(path, now): (String, String)| {
            before
                .get(&path)
                .filter(|before| **before != now)
                .map(|before| (now, before.clone()))
        };
        let changes: Vec<_> = digests(&reader, options)?
            .into_iter()
            .filter_map(change)
            .collect();

        // In a cluster, the scenario sees only its own state.
        let state = reader.pipeline.cluster_state(&options.project);
        if runi_state::readable_path(&options.root, &state)?.is_dir() {
            let _lock = lock(&options.root, &state)?;
            let mut own = InputRewrites::read(&options.root, &state)?;
            own.earlier.extend(changes.clone());
            own.write(&options.root, &state)?;
        }
        all.earlier.extend(changes);
    }
    Ok(())
}

fn node(reader: &DownstreamSource) -> Option<(&PipelineNode, &SourceNode)> {
    let node = reader.pipeline.nodes.get(reader.source.index())?;
    if let NodeKind::Source(source) = &node.kind {
        Some((node, source))
    } else {
        None
    }
}

fn follows_versions(reader: &DownstreamSource) -> bool {
    node(reader).is_some_and(|(_, source)| source.only_new && source.location.format.is_versioned())
}

/// Whether the source is identified by its digests. This includes scenarios that only overwrite,
/// because their inputs identify the batch downstream.
fn compares_digests(reader: &DownstreamSource) -> bool {
    !follows_versions(reader) && node(reader).is_some_and(|(_, source)| source.since.is_none())
}

/// Fails if a `since=last` source has yet to read files of the Delta table.
pub(crate) fn check_has_read(
    reader: &DownstreamSource,
    options: &RunOptions,
) -> Result<(), EngineError> {
    if !follows_versions(reader) {
        return Ok(());
    }
    let datasets = Datasets::inspect(&reader.pipeline, options)?;
    let Some(start) = ResumePoint::find(&reader.pipeline, options, &datasets, PartialBatch::Redo)?
        .filter(ResumePoint::has_checkpoint)
    else {
        return Ok(());
    };
    if read(reader, Some(&start.read), options)?
        .iter()
        .all(|file| file.records == 0)
    {
        return Ok(());
    }
    let slug = &reader.pipeline.slug;
    Err(EngineError::context("cannot change the table")(format!(
        "`{slug}` has not read its new rows yet; run `runi run {slug}`, and erase again; in a \
         cluster, use `runi runs trigger {slug} --wait`, and first `runi runs pause` a stream \
         that writes the table"
    )))
}

fn digests(reader: &DownstreamSource, options: &RunOptions) -> Result<FileDigests, EngineError> {
    let entry = |InputFile {
                     path,
                     bytes,
                     digest,
                     records,
                     ..
                 }: InputFile| {
        let file = FileRecord {
            name: reader.pipeline.node_name(reader.source).to_owned(),
            path,
            bytes,
            digest,
            rows: records,
        };
        (
            runi_io::digests::digest(blake3::hash(input_path(&reader.pipeline, &file).as_bytes())),
            file.digest,
        )
    };

    let adds_rows = reader
        .pipeline
        .sinks
        .iter()
        .any(|sink| sink.mode.is_incremental());
    let is_pinned = node(reader).is_some_and(|(_, source)| source.location.shape.as_of.is_some());
    match read(reader, None, options) {
        // An erasure deletes the files of the earlier versions that have the subject's rows.
        Err(EngineError::Storage(_)) if is_pinned => Ok(FileDigests::new()),
        // A scenario that only overwrites must not stop an erasure because it cannot use the data.
        Err(
            EngineError::Storage(StorageError::Drift { .. })
            | EngineError::Storage(StorageError::BadInput { .. })
            | EngineError::Storage(StorageError::BadShape { .. }),
        ) if !adds_rows => Ok(FileDigests::new()),
        files => Ok(files?.into_iter().map(entry).collect()),
    }
}

/// Reads the source as a run does.
fn read(
    reader: &DownstreamSource,
    read_before: Option<&ReadBefore>,
    options: &RunOptions,
) -> Result<Vec<InputFile>, EngineError> {
    let Some((node, source)) = node(reader) else {
        return Ok(Vec::new());
    };

    let evaluation = EvaluationContext::new(RunClock::now(), options.memory_limit);
    let demand = SourceDemand::within(scope(&reader.pipeline, node, &evaluation, None));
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
                skips_dangling_links: source.skips_dangling_links(),
                is_previous_output: source.previous,
                demand: Some(&demand),
                ..spec
            },
            &ReadOptions::default(),
        ),
        &mut |_| Ok(()),
    )
}
