//! Removes sensitive values from paths, such as that in `name=Ann/part-0.parquet`, before a run reports or records them. It also
//! decides whether an error may quote a plugin.

use crate::error::EngineError;
use crate::quarantine::SourcePrivacy;
use runi_model::record::RunRecord;

pub(super) fn record(record: &mut RunRecord, privacy: &SourcePrivacy) {
    for drift in &mut record.drift {
        drift.message = privacy
            .shown_path(&drift.source, &drift.message)
            .into_owned();
    }
    for input in &mut record.inputs {
        input.path = privacy.shown_path(&input.name, &input.path).into_owned();
    }
}

pub(super) fn error(error: EngineError, privacy: &SourcePrivacy) -> EngineError {
    let shown = |source: &str, text: &str| privacy.shown_path(source, text).into_owned();
    match error {
        EngineError::BadInput {
            source_name,
            file,
            message,
        } => {
            let (file, message) = (shown(&source_name, &file), shown(&source_name, &message));
            EngineError::BadInput {
                source_name,
                file,
                message,
            }
        }
        EngineError::BadShape {
            code,
            source_name,
            file,
            message,
        } => EngineError::BadShape {
            code,
            file: shown(&source_name, &file),
            source_name,
            message,
        },
        EngineError::Plugin { reading, error } => EngineError::Plugin {
            reading: reading.map(|(source, file)| (source.clone(), shown(&source, &file))),
            error: if privacy.has_any_sensitive() {
                error
            } else {
                Box::new(error.revealed())
            },
        },
        EngineError::Changed { source_name, file } => EngineError::Changed {
            file: shown(&source_name, &file),
            source_name,
        },
        EngineError::Drift {
            source_name,
            contract,
            details,
        } => EngineError::Drift {
            details: shown(&source_name, &details),
            source_name,
            contract,
        },
        EngineError::NoInput {
            source_name,
            pattern,
            nearest,
        } => {
            // The name can be that of a directory.
            let is_open =
                |name: &String| shown(&source_name, &format!("{name}/")) == format!("{name}/");
            EngineError::NoInput {
                nearest: nearest.filter(is_open),
                source_name,
                pattern,
            }
        }
        EngineError::Io {
            action,
            path,
            source,
        } => {
            // The last name can be that of a directory, too.
            let path = path
                .to_str()
                .and_then(|path| {
                    Some(
                        privacy
                            .shown_text(&format!("{path}/"))
                            .strip_suffix('/')?
                            .into(),
                    )
                })
                .unwrap_or(path);
            EngineError::Io {
                action,
                path,
                source,
            }
        }
        EngineError::Engine { context, message } => EngineError::Engine {
            context: privacy.shown_text(&context).into_owned(),
            message: privacy.shown_text(&message).into_owned(),
        },
        EngineError::Incomplete { paths, error } => EngineError::Incomplete {
            paths,
            error: Box::new(self::error(*error, privacy)),
        },
        other => other,
    }
}
