//! Decodes version 1 of the [`pgoutput`
//! protocol](https://www.postgresql.org/docs/current/protocol-logicalrep-message-formats.html), and
//! computes the net changes.
//!
//! The server sends whole transactions in the order of their commits. Each change removes a row,
//! adds one, or does both. So the sum needs no key: a row that is added and removed again counts
//! zero, and so does an update of columns that the contract does not have. If it has the commit time,
//! each transaction is summed on its own.

use crate::postgres::snapshot::time_text;
use bytes::Buf;
use runi_io::source::{FeedCursor, FeedLimits};
use std::collections::HashMap;

/// The memory that a changed row needs apart from its values: in the sum, in the batch, and for its
/// key.
const OVERHEAD: usize = 128;

/// The start of the year 2000, from which the server counts, in microseconds since 1970.
const SERVER_EPOCH: i64 = 946_684_800_000_000;

const WITHOUT_OLD_ROW: DecodeStop =
    DecodeStop::Reload("a row has changed while its replica identity was not `full`");

/// The text values of a row, each prefixed by its length. Null has a negative length.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct TupleValues(Vec<u8>);

impl TupleValues {
    pub(super) fn texts(&self) -> impl Iterator<Item = Option<&[u8]>> {
        let mut rest = self.0.as_slice();
        std::iter::from_fn(move || {
            Some(
                usize::try_from(rest.try_get_i32().ok()?)
                    .ok()
                    .and_then(|length| rest.split_off(..length)),
            )
        })
    }
}

/// Appends a value as the binary format of `copy` has it.
pub(super) fn push_value(row: &mut Vec<u8>, value: Option<&[u8]>) {
    row.extend_from_slice(&value.map_or(-1, |value| value.len() as i32).to_be_bytes());
    row.extend_from_slice(value.unwrap_or_default());
}

#[derive(Debug)]
pub(super) struct ChangedTuple {
    pub(super) values: TupleValues,
    pub(super) is_deleted: bool,
    /// `None` unless the contract has the commit time.
    pub(super) committed_at: Option<String>,
}

/// Why the messages give no changes.
#[derive(Debug, Clone, Copy)]
pub(super) enum DecodeStop {
    /// See [`FeedUpdate::Reload`](runi_io::source::FeedUpdate::Reload).
    Reload(&'static str),
    Damaged,
}

impl From<bytes::TryGetError> for DecodeStop {
    fn from(_: bytes::TryGetError) -> Self {
        Self::Damaged
    }
}

#[derive(Clone, Copy)]
enum TupleCell<'m> {
    Known(Option<&'m [u8]>),
    /// An unchanged TOAST value, which only the old row contains.
    Unchanged,
}

pub(super) struct PgOutputDecoder {
    /// The columns that are read.
    names: Vec<String>,
    ids: Vec<u32>,
    has_commit_time: bool,
    from: FeedCursor,
    bounds: FeedLimits,
    /// For each table, the indices of the columns in its tuples. `None` if a column is missing.
    column_indices: HashMap<u32, Option<Vec<usize>>>,
    /// The rows that the current transaction adds (1) and removes (-1). `None` if the stream has it
    /// already.
    current: Option<Vec<(TupleValues, i64)>>,
    /// For each commit time and row of the complete transactions, when the row first appeared, and
    /// how often it was added.
    sum: HashMap<(Option<i64>, TupleValues), (usize, i64)>,
    /// See [`FeedCursor::time`].
    time: i64,
    seen: usize,
    bytes: usize,
    /// The offset after the last complete transaction.
    reached: u64,
    /// Whether further transactions may come before the end of the bounds.
    is_cut: bool,
    stop: Option<DecodeStop>,
}

impl PgOutputDecoder {
    pub(super) fn new(
        names: Vec<String>,
        ids: Vec<u32>,
        has_commit_time: bool,
        from: FeedCursor,
        bounds: FeedLimits,
    ) -> Self {
        let (column_indices, sum, reached) = (HashMap::new(), HashMap::new(), from.offset);
        Self {
            names,
            ids,
            has_commit_time,
            time: from.time,
            from,
            bounds,
            column_indices,
            current: None,
            sum,
            seen: 0,
            bytes: 0,
            reached,
            is_cut: false,
            stop: None,
        }
    }

    /// Decodes a message, and returns whether to continue. `number` counts all messages, including
    /// those of other tables.
    pub(super) fn add(&mut self, message: &[u8], number: u64) -> bool {
        self.stop = self.decode(message).err();
        let is_full = self.bytes > self.bounds.bytes;
        if is_full && self.sum.is_empty() {
            self.stop = Some(DecodeStop::Reload(
                "a transaction has changed more rows than a batch can hold",
            ));
        }
        self.is_cut = is_full || number >= self.bounds.changes as u64;
        self.stop.is_none() && !is_full
    }

    /// The removed rows, then the added ones, and the offset and the time after them.
    pub(super) fn finish(self) -> Result<(Vec<ChangedTuple>, u64, i64), DecodeStop> {
        self.stop.map_or(Ok(()), Err)?;
        let mut rows: Vec<_> = self.sum.into_iter().collect();
        rows.sort_unstable_by_key(|((time, _), (seen, count))| (*time, *count > 0, *seen));
        let copies = |((time, values), (_, count)): ((Option<i64>, TupleValues), (usize, i64))| {
            std::iter::repeat_n(values, count.unsigned_abs() as usize).map(move |values| {
                ChangedTuple {
                    values,
                    is_deleted: count < 0,
                    committed_at: time.map(time_text),
                }
            })
        };
        Ok((
            rows.into_iter().flat_map(copies).collect(),
            if self.is_cut {
                self.reached
            } else {
                self.reached.max(self.bounds.end)
            },
            self.time,
        ))
    }

    fn decode(&mut self, mut message: &[u8]) -> Result<(), DecodeStop> {
        let rest = &mut message;
        match rest.try_get_u8()? {
            b'B' => {
                let commit = rest.try_get_u64()?;
                let _time = rest.try_get_u64()?;
                let id = rest.try_get_u32()?;
                self.current = (!self.has(commit, id)).then(Vec::new);
            }
            b'C' => {
                let _flags = rest.try_get_u8()?;
                let _commit = rest.try_get_u64()?;
                let end = rest.try_get_u64()?;
                let committed = rest.try_get_i64()?.saturating_add(SERVER_EPOCH);
                let rows = self.current.take().unwrap_or_default();
                if !rows.is_empty() {
                    self.time = committed.max(self.time.saturating_add(1));
                }

                let time = self.has_commit_time.then_some(self.time);
                for (values, count) in rows {
                    self.seen += 1;
                    self.sum.entry((time, values)).or_insert((self.seen, 0)).1 += count;
                }
                self.reached = self.reached.max(end);
            }
            b'R' => {
                let id = rest.try_get_u32()?;
                let columns = columns(rest)?;
                let index =
                    |name: &String| columns.iter().position(|column| *column == name.as_bytes());
                self.column_indices
                    .insert(id, self.names.iter().map(index).collect());
            }
            _ if self.current.is_none() => {}
            b'T' => {
                let tables = rest.try_get_u32()?;
                let _options = rest.try_get_u8()?;
                for _ in 0..tables {
                    if self.ids.contains(&rest.try_get_u32()?) {
                        return Err(DecodeStop::Reload("it was truncated"));
                    }
                }
            }
            kind @ (b'I' | b'U' | b'D') => self.change(kind, rest)?,
            // Types and origins.
            _ => {}
        }
        Ok(())
    }

    /// Whether the stream has this transaction already.
    fn has(&self, commit: u64, id: u32) -> bool {
        let included = self
            .from
            .included
            .as_ref()
            .filter(|included| commit < included.end);
        // IDs wrap around.
        commit < self.from.offset
            || included.is_some_and(|all| {
                (id.wrapping_sub(all.next) as i32) < 0 && !all.open.contains(&id)
            })
    }

    fn change(&mut self, kind: u8, rest: &mut &[u8]) -> Result<(), DecodeStop> {
        let column_indices = self
            .column_indices
            .get(&rest.try_get_u32()?)
            .ok_or(DecodeStop::Damaged)?;
        let column_indices = column_indices
            .as_ref()
            .ok_or(DecodeStop::Reload("its columns have changed"))?;

        let old = if kind == b'I' {
            None
        } else {
            Some(tuple(rest, b'O')?)
        };
        let new = if kind == b'D' {
            None
        } else {
            Some(tuple(rest, b'N')?)
        };

        for (cells, count) in [(&old, -1), (&new, 1)] {
            let Some(cells) = cells else { continue };
            let mut row = Vec::new();
            for index in column_indices {
                match (
                    cells.get(*index).ok_or(DecodeStop::Damaged)?,
                    old.as_ref().and_then(|old| old.get(*index)),
                ) {
                    (TupleCell::Known(value), _)
                    | (TupleCell::Unchanged, Some(TupleCell::Known(value))) => {
                        push_value(&mut row, *value)
                    }
                    (TupleCell::Unchanged, _) => return Err(WITHOUT_OLD_ROW),
                }
            }
            self.bytes += row.capacity() + OVERHEAD;
            self.current
                .get_or_insert_default()
                .push((TupleValues(row), count));
        }
        Ok(())
    }
}

fn text<'m>(rest: &mut &'m [u8]) -> Result<&'m [u8], DecodeStop> {
    let text = memchr::memchr(0, rest)
        .and_then(|end| rest.split_off(..end))
        .ok_or(DecodeStop::Damaged)?;
    rest.try_get_u8()?;
    Ok(text)
}

/// The names of the columns of a table.
fn columns<'m>(rest: &mut &'m [u8]) -> Result<Vec<&'m [u8]>, DecodeStop> {
    let _schema = text(rest)?;
    let _table = text(rest)?;
    let _identity = rest.try_get_u8()?;
    let count = rest.try_get_u16()?;
    let mut names = Vec::new();
    for _ in 0..count {
        let _flags = rest.try_get_u8()?;
        let name = text(rest)?;
        let _type = rest.try_get_u64()?;
        names.push(name);
    }
    Ok(names)
}

/// The cells of a row. `mark` is `O` for a whole old row, and `N` for a new one.
fn tuple<'m>(rest: &mut &'m [u8], mark: u8) -> Result<Vec<TupleCell<'m>>, DecodeStop> {
    if rest.try_get_u8()? != mark {
        return Err(WITHOUT_OLD_ROW);
    }
    let mut cells = Vec::new();
    for _ in 0..rest.try_get_u16()? {
        cells.push(match rest.try_get_u8()? {
            b'n' => TupleCell::Known(None),
            b'u' => TupleCell::Unchanged,
            b't' => {
                let length = rest.try_get_u32()? as usize;
                TupleCell::Known(Some(rest.split_off(..length).ok_or(DecodeStop::Damaged)?))
            }
            _ => return Err(DecodeStop::Damaged),
        });
    }
    Ok(cells)
}
