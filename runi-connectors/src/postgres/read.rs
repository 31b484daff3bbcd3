//! Reads a table: several connections send its blocks at the same time, and the rows keep their
//! order.

use super::PgTableName;
use super::catalog::{self, PgRelation};
use super::narrow_read;
use super::session::{PgSession, io_error};
use super::snapshot::{self, PgSnapshot};
use bytes::{Buf, Bytes, BytesMut};
use futures::channel::mpsc::{Receiver, Sender, channel};
use futures::executor::block_on;
use futures::{SinkExt, StreamExt};
use runi_formats::pgcopy::{CopyColumns, CopyEncoding};
use runi_io::source::{ColumnComparison, DataFile, OpenSource, ReadAt, ReadOptions, SourceSpec};
use runi_io::{StaleSnapshot, StorageError};
use runi_model::ir::{COMMIT_TIME_FIELD, DELETED_FIELD};
use std::io;
use std::sync::{Arc, Mutex};

/// The number of blocks that one `copy` reads.
const BLOCKS: u64 = 512;

/// The size of the messages between the threads.
const MESSAGE: usize = 256 << 10;

/// The size of what `copy` sends before the rows.
const HEADER: usize = 19;

/// The size of what `copy` sends after the rows.
const TRAILER: usize = 2;

/// The channel capacity, which applies backpressure to a connection.
const MESSAGES: usize = 32;

/// Opens a table as a source. `connect` opens an additional connection.
pub(super) fn open(
    spec: &SourceSpec<'_>,
    table: &PgTableName,
    snapshot: &Arc<PgSnapshot>,
    connect: &dyn Fn() -> Result<PgSession, StorageError>,
    options: &ReadOptions,
) -> Result<OpenSource, StorageError> {
    let address = spec.location.path.as_str();
    let Some(mut relation) = catalog::find(&snapshot.session, table)? else {
        if catalog::exists(&snapshot.session, &table.to_string())? {
            return Err(StorageError::io("read", address)(StaleSnapshot.into()));
        }
        return Err(StorageError::NoInput {
            source_name: spec.name.to_owned(),
            pattern: address.to_owned(),
            nearest: None,
        });
    };

    if spec.wants_load_column() {
        relation.reveal_load_column();
    }

    let from = if relation.add_deleted(spec) {
        let mut fields = format!("false as {DELETED_FIELD}");
        if relation.add_commit_time(spec) {
            let time = super::snapshot::time_text(snapshot.time()?);
            fields += &format!(", '{time}'::timestamptz as {COMMIT_TIME_FIELD}");
        }
        format!("{table}, (select {fields}) as \"runi:row\"")
    } else {
        table.to_string()
    };
    let mut columns = CopyColumns::new(
        spec,
        relation
            .columns
            .iter()
            .map(|column| column.name.clone())
            .collect(),
    )?;
    columns.has_unique_keys = has_unique_keys(&relation, spec, &columns);

    let mut conditions = conditions(&relation, spec);
    if let Some(narrow) = narrow_read::plan(spec, &relation, &columns)
        && narrow_read::is_plain_table(&snapshot.session, table)?
        && !narrow_read::has_violation(&narrow, &from, &conditions, snapshot, connect)?
    {
        narrow.apply(&mut columns);
        conditions.extend(narrow.predicates);
    }

    let columns_with_types = relation.columns.iter().zip(columns.types());
    let selected = columns_with_types.map(|(column, ty)| {
        ty.map_or_else(
            || ("null".to_owned(), CopyEncoding::Text),
            |ty| column.copy_expression(ty),
        )
    });
    let (expressions, encodings): (Vec<String>, Vec<CopyEncoding>) = selected.unzip();

    let (bytes, blocks) = catalog::size(&snapshot.session, table)?;
    let queries = queries(&from, &conditions, blocks, &expressions.join(", "));
    let readers = readers(snapshot, &queries, connect)?;
    let connections = readers.len();
    let mut parts = Vec::new();
    for (first, session) in readers.into_iter().enumerate() {
        let (sender, receiver) = channel(MESSAGES);
        let own = queries
            .iter()
            .skip(first)
            .step_by(connections)
            .cloned()
            .collect();
        send(session, own, sender)?;
        parts.push(receiver);
    }

    let rows = CopyRows {
        parts,
        next: 0,
        left: queries.len(),
        message: Bytes::new(),
        position: 0,
    };
    let stream = CopyStream {
        rows: Mutex::new(rows),
        _snapshot: Arc::clone(snapshot),
    };
    Ok(columns.open(
        spec,
        encodings,
        DataFile::fixed(address, bytes, stream),
        options,
    ))
}

/// Opens at least one connection in the snapshot, and at most one per core and query.
fn readers(
    snapshot: &PgSnapshot,
    queries: &[String],
    connect: &dyn Fn() -> Result<PgSession, StorageError>,
) -> Result<Vec<PgSession>, StorageError> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut readers = Vec::new();
    for query in queries.iter().take(cores) {
        let reader = connect()?;
        let is_optional = !readers.is_empty();
        if is_optional {
            // Queueing behind DDL that waits for the first reader is a deadlock that the server
            // cannot detect.
            reader.execute("set lock_timeout = '1s'")?;
        }

        match snapshot.import(&reader, query) {
            Ok(()) => readers.push(reader),
            Err(StorageError::Io { source, .. })
                if is_optional && source.kind() == io::ErrorKind::ResourceBusy =>
            {
                break;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(readers)
}

/// Whether the table has a unique index for each key of the contract.
fn has_unique_keys(relation: &PgRelation, spec: &SourceSpec<'_>, columns: &CopyColumns) -> bool {
    let apart = relation
        .columns
        .iter()
        .zip(columns.types())
        .filter(|(column, ty)| ty.is_some_and(|ty| column.preserves_uniqueness(ty)));
    let apart: Vec<&String> = apart.map(|(column, _)| &column.name).collect();
    let is_unique = |key: &[String]| {
        relation.unique.iter().any(|index| {
            index
                .iter()
                .all(|column| key.contains(column) && apart.contains(&column))
        })
    };
    spec.contract
        .is_some_and(|contract| contract.unique_columns().all(is_unique))
}

/// The queries whose results are the rows.
fn queries(table: &str, conditions: &[String], blocks: u64, columns: &str) -> Vec<String> {
    let select = |part: &str| format!("select {columns} from {table}{part}");
    if !conditions.is_empty() {
        // The database may have an index for them.
        return vec![select(&format!(" where {}", conditions.join(" and ")))];
    }
    if blocks <= BLOCKS {
        return vec![select("")];
    }

    let starts = (0..blocks).step_by(usize::try_from(BLOCKS).unwrap_or(usize::MAX));
    let part = |start: u64| {
        // The table may have grown since its size was read.
        let end = start + BLOCKS;
        let end = if end < blocks {
            format!(" and ctid < '({end},0)'")
        } else {
            String::new()
        };
        select(&format!(" where ctid >= '({start},0)'{end}"))
    };
    starts.map(part).collect()
}

/// The predicates to push down, unless the skipped rows could be duplicates of others.
fn conditions(relation: &PgRelation, spec: &SourceSpec<'_>) -> Vec<String> {
    let is_unique = |key: &[String]| {
        relation
            .unique
            .iter()
            .any(|index| index.iter().all(|column| key.contains(column)))
    };
    if !spec
        .contract
        .is_some_and(|contract| contract.unique_columns().all(is_unique))
    {
        return Vec::new();
    }
    let condition = |comparison: &ColumnComparison| {
        relation
            .columns
            .iter()
            .find(|column| column.name == comparison.column)?
            .condition(comparison)
    };
    spec.scope().iter().filter_map(condition).collect()
}

/// Rows, an error, or `None` at the end of a `copy`.
type CopyMessage = io::Result<Option<Bytes>>;

fn send(
    session: PgSession,
    queries: Vec<String>,
    mut to: Sender<CopyMessage>,
) -> Result<(), StorageError> {
    let client = session.client();
    session.spawn(async move {
        let mut queries = queries.into_iter().peekable();
        while let Some(query) = queries.next() {
            let query = format!("copy ({query}) to stdout (format binary)");
            let result = async {
                let mut rows = Box::pin(client.copy_out(&query).await?);
                let mut message = BytesMut::with_capacity(MESSAGE);
                let mut header = HEADER;
                while let Some(received) = rows.next().await {
                    message.extend_from_slice(received?.get(header..).unwrap_or_default());
                    header = 0;
                    if message.len() >= MESSAGE {
                        let full = message.split_to(message.len() - TRAILER);
                        message.reserve(MESSAGE);
                        // The reader is gone after an error.
                        if to.send(Ok(Some(full.freeze()))).await.is_err() {
                            return Ok(None);
                        }
                    }
                }
                message.truncate(message.len().saturating_sub(TRAILER));
                Ok(Some(message.freeze()))
            };
            let last = match result.await {
                Ok(Some(last)) => last,
                Ok(None) => return,
                Err(error) => {
                    let _ = to.send(Err(io_error(&error))).await;
                    return;
                }
            };

            // A function in a view locks its tables only when it runs.
            if queries.peek().is_none()
                && let Err(error) = snapshot::validate(&client).await
            {
                let _ = to.send(Err(error)).await;
                return;
            }
            if to.send(Ok(Some(last))).await.is_err() || to.send(Ok(None)).await.is_err() {
                return;
            }
        }
    })
}

/// The rows of a table as a file that can be read once.
struct CopyStream {
    rows: Mutex<CopyRows>,
    /// It must not end before the rows were read.
    _snapshot: Arc<PgSnapshot>,
}

struct CopyRows {
    /// Each sends the results of every n-th `copy`.
    parts: Vec<Receiver<CopyMessage>>,
    /// The part with the current `copy`.
    next: usize,
    /// The number of `copy` statements that are not complete.
    left: usize,
    /// The rest of the last message.
    message: Bytes,
    /// Its position in the file.
    position: u64,
}

impl ReadAt for CopyStream {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut rows = runi_model::lock(&self.rows);
        if offset != rows.position {
            return Err(io::Error::other("the rows of a table cannot be read again"));
        }
        while rows.message.is_empty() {
            let Some(message) = rows.receive()? else {
                return Ok(0);
            };
            rows.message = message;
        }
        let read = rows.message.len().min(buffer.len());
        rows.message
            .split_to(read)
            .copy_to_slice(buffer.get_mut(..read).unwrap_or_default());
        rows.position += read as u64;
        Ok(read)
    }
}

impl CopyRows {
    /// The next bytes, or `None` at the end of the table.
    fn receive(&mut self) -> io::Result<Option<Bytes>> {
        while self.left > 0 {
            let part = self
                .parts
                .get_mut(self.next)
                .and_then(|part| block_on(part.next()));
            match part.unwrap_or_else(|| {
                Err(io::Error::new(
                    io::ErrorKind::ConnectionAborted,
                    "the connection was closed",
                ))
            })? {
                Some(bytes) => return Ok(Some(bytes)),
                None => {
                    self.left -= 1;
                    self.next = (self.next + 1) % self.parts.len().max(1);
                }
            }
        }
        Ok(None)
    }
}
