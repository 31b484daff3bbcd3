//! The wire protocol between a run and a step's slice. Both are the same binary, so it is
//! unversioned.
//!
//! A message consists of a JSON value, any number of Arrow IPC batches, and an empty terminator.
//! Each part is prefixed with its length as a little-endian `u64`.

use super::SliceConnection;
use crate::error::EngineError;
use crate::run::spool::{decode, encode};
use arrow::array::RecordBatch;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chrono::DateTime;
use runi_io::StorageError;
use runi_model::ir::{NodeId, Plugin, PluginFiles, QueryNode, RowsNode, plugins_in_mut};
use runi_model::sql::SqlBindings;
use runi_plugin::PluginError;
use runi_sql::plugin::PluginCalls;
use runi_sql::{EvaluationContext, QueryError, RunClock, SizeLimits};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

/// The first message of a connection. It has a batch without rows for each input.
#[derive(Serialize, Deserialize)]
pub(super) struct SliceTask {
    pub step: String,
    /// The seconds and nanoseconds of `now()`.
    pub clock: (i64, u32),
    /// The run's size limits, so that the same rows pass wherever the step executes.
    pub sizes: SizeLimits,
    pub memory_limit: usize,
    pub work: SliceWork,
    /// The step's plugin files in base64, by plugin name and path.
    pub plugins: BTreeMap<String, BTreeMap<String, String>>,
    /// Whether errors may quote these plugins.
    pub reveals: bool,
}

impl SliceTask {
    /// Reconstructs the run's evaluation context, and attaches the files to their plugins.
    pub(super) fn evaluation(&mut self) -> EvaluationContext {
        for plugin in plugins_in_mut(self.work.bindings()).map(Arc::make_mut) {
            let files = self.plugins.get(&plugin.name).into_iter().flatten();
            plugin.files = PluginFiles(Arc::new(
                files
                    .filter_map(|(path, text)| Some((path.clone(), STANDARD.decode(text).ok()?)))
                    .collect(),
            ));
        }
        let clock =
            RunClock(DateTime::from_timestamp(self.clock.0, self.clock.1).unwrap_or_default());
        EvaluationContext::with_sizes(clock, self.sizes)
            .with_plugins(PluginCalls::new(self.reveals))
    }
}

impl SliceWork {
    fn bindings(&mut self) -> &mut SqlBindings {
        match self {
            Self::Rows(rows) => &mut rows.bindings,
            Self::Query(QueryWork { query, .. }) => &mut query.bindings,
        }
    }

    /// For [`SliceTask::plugins`].
    pub(super) fn plugins(&mut self) -> BTreeMap<String, BTreeMap<String, String>> {
        let files = |plugin: &Plugin| {
            plugin
                .files
                .0
                .iter()
                .map(|(path, bytes)| (path.clone(), STANDARD.encode(bytes)))
                .collect()
        };
        plugins_in_mut(self.bindings())
            .map(|plugin| (plugin.name.clone(), files(plugin)))
            .collect()
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum SliceWork {
    Rows(RowsNode),
    Query(QueryWork),
}

#[derive(Serialize, Deserialize)]
pub(super) struct QueryWork {
    pub query: QueryNode,
    /// The views in the order in which the run sends them, each with the estimated number of its
    /// rows.
    pub inputs: Vec<(NodeId, Option<usize>)>,
    pub workers: usize,
    pub row_bytes: usize,
    pub batch_rows: usize,
}

/// An error of a step, which keeps its code.
#[derive(Serialize, Deserialize)]
pub(super) enum RemoteStepError {
    Query(String),
    OutOfMemory(String),
    Plugin(Box<PluginError>),
    System { context: String, message: String },
    Other(String),
}

impl RemoteStepError {
    pub(super) fn new(error: EngineError) -> Self {
        match error {
            EngineError::Sql(QueryError::Query { message, site, .. }) => {
                let site = site.map(|site| site.to_string()).unwrap_or_default();
                Self::Query(message + &site)
            }
            EngineError::Sql(QueryError::OutOfMemory { details, .. }) => Self::OutOfMemory(details),
            EngineError::Storage(StorageError::Plugin { error, .. }) => Self::Plugin(error),
            EngineError::Storage(StorageError::System { context, message }) => {
                Self::System { context, message }
            }
            EngineError::Storage(StorageError::Io {
                action,
                path,
                source,
            }) => Self::System {
                context: format!("cannot {action} `{}`", path.display()),
                message: source.to_string(),
            },
            other => Self::Other(other.to_string()),
        }
    }

    pub(super) fn into_error(self, step: &str) -> EngineError {
        let stage = step.to_owned();
        match self {
            Self::Query(message) => EngineError::Sql(QueryError::Query {
                stage,
                message,
                site: None,
            }),
            Self::OutOfMemory(details) => {
                EngineError::Sql(QueryError::OutOfMemory { stage, details })
            }
            Self::Plugin(error) => EngineError::Storage(StorageError::Plugin {
                reading: None,
                error,
            }),
            Self::System { context, message } => {
                EngineError::Storage(StorageError::System { context, message })
            }
            Self::Other(message) => EngineError::Other {
                context: format!("step `{stage}` failed"),
                message,
            },
        }
    }
}

pub(super) fn send(
    mut connection: &SliceConnection,
    value: &impl Serialize,
    batches: &[RecordBatch],
) -> io::Result<()> {
    let mut parts = vec![serde_json::to_vec(value)?];
    for batch in batches {
        parts.push(encode(batch, &batch.schema()).map_err(io::Error::other)?);
    }
    parts.push(Vec::new());
    for part in parts {
        connection.write_all(&(part.len() as u64).to_le_bytes())?;
        connection.write_all(&part)?;
    }
    Ok(())
}

pub(super) fn receive<T: DeserializeOwned>(
    connection: &SliceConnection,
) -> io::Result<(T, Vec<RecordBatch>)> {
    let value = serde_json::from_slice(&part(connection)?)?;
    let mut batches = Vec::new();
    loop {
        match part(connection)? {
            block if block.is_empty() => return Ok((value, batches)),
            block => batches.push(decode(&block).map_err(io::Error::other)?),
        }
    }
}

fn part(mut connection: &SliceConnection) -> io::Result<Vec<u8>> {
    /// Caps the preallocation, so that a corrupt length cannot exhaust memory.
    const RESERVED: u64 = 32 << 20;
    let closed = || io::Error::new(io::ErrorKind::UnexpectedEof, "the connection is closed");
    let mut length = [0; 8];
    connection.read_exact(&mut length).map_err(|error| {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            closed()
        } else {
            error
        }
    })?;
    let length = u64::from_le_bytes(length);
    let mut part = Vec::with_capacity(length.min(RESERVED) as usize);
    if connection.take(length).read_to_end(&mut part)? as u64 == length {
        Ok(part)
    } else {
        Err(closed())
    }
}
