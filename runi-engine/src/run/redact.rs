//! Redacts sensitive values in paths, such as `name=Ann/part-0.parquet`, before a run reports or
//! records them. Also decides whether an error may quote a plugin's message, or the failing row of a
//! `select`.

use crate::error::EngineError;
use runi_io::StorageError;
use runi_io::redaction::SourcePrivacy;
use runi_model::ir::{NodeKind, Pipeline};
use runi_model::record::RunRecord;
use runi_sql::QueryError;
use std::path::PathBuf;

pub(super) fn record(record: &mut RunRecord, privacy: &SourcePrivacy) {
    for drift in &mut record.drift {
        drift.message = privacy.shown_message(&drift.source, &drift.message);
    }
    for input in &mut record.inputs {
        input.path = privacy.shown_path(&input.name, &input.path).into_owned();
    }
}

pub(super) fn error(error: EngineError, privacy: &SourcePrivacy) -> EngineError {
    match error {
        EngineError::Storage(_) | EngineError::Other { .. } => {
            storage_error(error.into(), privacy).into()
        }
        other => other,
    }
}

/// Finds the failing expression of a `select` in its step.
pub(super) fn locate(mut error: EngineError, pipeline: &Pipeline) -> EngineError {
    if let EngineError::Sql(QueryError::Query {
        stage,
        site: Some(site),
        ..
    }) = &mut error
        && let Some(step) = pipeline.nodes.iter().find(|node| node.name == *stage)
        && let NodeKind::Query(query) = &step.kind
    {
        let sensitive = query
            .views
            .iter()
            .filter_map(|(view, node)| {
                Some((&**view, &*pipeline.nodes.get(node.index())?.sensitive))
            })
            .collect();
        site.resolve(query, &step.origin, &sensitive);
    }
    error
}

fn storage_error(error: StorageError, privacy: &SourcePrivacy) -> StorageError {
    let redact = |source: &str, path: &str| privacy.shown_path(source, path).into_owned();

    match error {
        StorageError::BadInput {
            source_name,
            file,
            message,
        } => {
            let file = redact(&source_name, &file);
            let message = privacy.shown_message(&source_name, &message);
            StorageError::BadInput {
                source_name,
                file,
                message,
            }
        }
        StorageError::BadShape {
            code,
            source_name,
            file,
            message,
        } => StorageError::BadShape {
            code,
            file: redact(&source_name, &file),
            source_name,
            message,
        },
        StorageError::Plugin { reading, error } => StorageError::Plugin {
            reading: reading.map(|(source, file)| (source.clone(), redact(&source, &file))),
            error: if privacy.has_any_sensitive() {
                error
            } else {
                Box::new(error.revealed())
            },
        },
        StorageError::Changed { source_name, file } => StorageError::Changed {
            file: redact(&source_name, &file),
            source_name,
        },
        StorageError::Drift {
            source_name,
            contract,
            details,
        } => StorageError::Drift {
            details: privacy.shown_message(&source_name, &details),
            source_name,
            contract,
        },
        StorageError::NoInput {
            source_name,
            pattern,
            nearest,
        } => {
            // The name can be that of a directory.
            let is_open =
                |name: &String| redact(&source_name, &format!("{name}/")) == format!("{name}/");
            StorageError::NoInput {
                nearest: nearest.filter(is_open),
                source_name,
                pattern,
            }
        }
        StorageError::Io {
            action,
            path,
            source,
        } => {
            // The last name can be that of a directory, too.
            let path = path
                .to_str()
                .map(|path| {
                    let shown = privacy.shown_text(&format!("{path}/")).into_owned();
                    PathBuf::from(shown.strip_suffix('/').unwrap_or(&shown))
                })
                .unwrap_or(path);
            StorageError::Io {
                action,
                path,
                source,
            }
        }
        StorageError::SinkRejected { sink, message } => StorageError::SinkRejected {
            sink: privacy.shown_text(&sink).into_owned(),
            message: privacy.shown_text(&message).into_owned(),
        },
        StorageError::System { context, message } => StorageError::System {
            context: privacy.shown_text(&context).into_owned(),
            message: privacy.shown_text(&message).into_owned(),
        },
        StorageError::Other { context, message } => StorageError::Other {
            context: privacy.shown_text(&context).into_owned(),
            message: privacy.shown_text(&message).into_owned(),
        },
        StorageError::Incomplete { paths, error } => StorageError::Incomplete {
            paths,
            error: Box::new(storage_error(*error, privacy)),
        },
        other => other,
    }
}
