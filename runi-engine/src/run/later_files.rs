//! Keeps a rewritten file of a source with `since=last` from replacing the rows of later files.
//!
//! In a full run, the last file with a key wins. A run that reads a rewritten file therefore also
//! delivers the valid rows of the files after it again. If it cannot, it fails or says so.

use super::datasets::Datasets;
use super::key_versions::is_upserted_by;
use super::since::SinkKinds;
use crate::error::EngineError;
use runi_io::source::{LaterFiles, ReadBefore};
use runi_io::{ErrorCategory, StorageError};
use runi_model::diagnostics::run::FILE_REWRITTEN;
use runi_model::ir::{Pipeline, RowRoute, SinkNode};
use runi_model::record::{RunRecord, StageKind};
use std::collections::BTreeMap;

/// Computes [`ReadBefore::rereads_later_files`].
pub(super) fn plan_rereads(pipeline: &Pipeline, accepts_gaps: bool) -> BTreeMap<String, bool> {
    let mut rereads = BTreeMap::new();
    // An append never gets the rows of a rewritten file.
    if SinkKinds::of(pipeline).appends {
        return rereads;
    }

    for (node, source) in pipeline.sources().filter(|(_, source)| source.only_new) {
        let filename = source.location.shape.filename.as_ref();
        let binding = source.contract.as_ref();
        let key = binding.and_then(|binding| binding.contract.primary_key());
        let is_upserted = key.is_some_and(|key| is_upserted_by(pipeline, &node.name, key));

        // A file cannot replace the rows of another one if its name is part of the key.
        let shared = pipeline.sinks.iter().filter(|sink| {
            sink.route != RowRoute::Invalid
                && sink.mode.is_upsert()
                && !filename.is_some_and(|name| sink.mode.key().contains(name))
        });
        let last_row_wins = |sink: &SinkNode| {
            sink.has_unique_key() && (is_upserted || sink.mode.is_unordered_replace())
        };

        if shared.clone().any(last_row_wins) {
            // A sink with several rows per key would keep those of all files in the batch.
            let is_repeatable = shared.clone().all(SinkNode::has_unique_key);
            rereads.insert(node.name.clone(), is_repeatable && !accepts_gaps);
        }
    }
    rereads
}

/// Adds a notice to `record` for each source with a rewritten file that others follow.
///
/// # Errors
///
/// If these files could not be read again, or their rows could undo other changes or be quarantined
/// twice.
pub(super) fn check_later_files(
    pipeline: &Pipeline,
    datasets: &Datasets,
    read: &ReadBefore,
    accepts_gaps: bool,
    record: &mut RunRecord,
) -> Result<(), EngineError> {
    // Only a source knows which of its invalid rows an earlier run has quarantined.
    let mut sinks = pipeline.sinks.iter();
    let mut stages = record.stages.iter();
    let may_quarantine_twice = sinks.any(|sink| sink.route == RowRoute::Invalid)
        && stages.any(|stage| stage.kind != StageKind::Source && stage.quarantined > 0);

    for (source, later) in read.later_files() {
        // The files before one that is gone are skipped on purpose, which the notice reports.
        let is_repeatable = read.rereads_later_files.get(&source) == Some(&true);
        let skips_for_gone_file = is_repeatable && later.gone.is_some();
        if later.skipped > 0 && !skips_for_gone_file && !accepts_gaps {
            let why = "they have not arrived in path order, or a sink replaces groups of rows";
            return Err(rewritten_error(pipeline, &source, &later, why));
        }
        if later.reread > 0 && datasets.has_outside_changes() {
            let why =
                "they could undo an erasure, a replay or the changes of another scenario or tool";
            return Err(rewritten_error(pipeline, &source, &later, why));
        }
        if later.reread > 0 && may_quarantine_twice {
            let why = "rows that a step or a sink rejects could be quarantined twice";
            return Err(rewritten_error(pipeline, &source, &later, why));
        }

        record.notices.extend(notice(&source, &later));
    }
    Ok(())
}

fn notice(source: &str, later: &LaterFiles) -> Option<String> {
    let outcome = match &later.gone {
        Some(gone) => {
            format!("its rows may have replaced newer ones, because the later `{gone}` is gone")
        }
        None if later.skipped > 0 => {
            "its rows may have replaced newer ones from the files after it".to_owned()
        }
        None if later.reread > 0 => "the files after it were read again".to_owned(),
        None => return None,
    };
    Some(format!(
        "source `{source}`: `{}` was rewritten, and {outcome}",
        later.rewritten
    ))
}

fn rewritten_error(
    pipeline: &Pipeline,
    source: &str,
    later: &LaterFiles,
    why: &str,
) -> EngineError {
    let slug = &pipeline.slug;
    EngineError::Storage(StorageError::External {
        code: FILE_REWRITTEN.id,
        category: ErrorCategory::Data,
        message: format!(
            "source `{source}`: `{}` has changed, so its rows could replace newer ones from the \
             files after it, which cannot be read again because {why}; restore it and give the \
             corrected rows a file of their own, or reload everything with `runi run {slug} \
             --full-refresh`. If no later file has its keys, apply it with `runi run {slug} \
             --accept-gaps`",
            later.rewritten
        ),
    })
}
