//! Single-file snapshots, for lagging replicas and for backups.
//!
//! A snapshot holds the applied state followed by each key and value, all prefixed with a 4-byte
//! length. It ends with the `END` marker and a BLAKE3 checksum, so truncation is always detected.

use super::disk::DiskReserve;
use super::log::LogStore;
use super::state::StateMachine;
use super::state::{APPLIED_STATE, AppliedState, DATABASE, VALUES};
use super::{RaftTypes, other};
use bytes::Bytes;
use futures::Stream;
use openraft::RaftLogReader;
use openraft::RaftSnapshotBuilder;
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use redb::{Database, ReadTransaction, ReadableDatabase, ReadableTable};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_stream::wrappers::ReceiverStream;

const FILE: &str = "snapshot";
/// The end marker: a length that no record can have.
const END: u32 = u32::MAX;
/// The chunk size for streaming a file, in bytes.
const CHUNK_SIZE: u64 = 1 << 20;

struct SnapshotWriter<W> {
    inner: W,
    hasher: blake3::Hasher,
}

impl<W: Write> SnapshotWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hasher.update(bytes);
        self.inner.write_all(bytes)
    }

    fn part(&mut self, part: &[u8]) -> io::Result<()> {
        self.write(&u32::try_from(part.len()).map_err(other)?.to_be_bytes())?;
        self.write(part)
    }

    fn finish(mut self) -> io::Result<()> {
        self.write(&END.to_be_bytes())?;
        self.inner.write_all(self.hasher.finalize().as_bytes())?;
        self.inner.flush()
    }
}

struct SnapshotReader<R> {
    inner: R,
    hasher: blake3::Hasher,
}

impl<R: Read> SnapshotReader<R> {
    fn new(inner: R) -> Self {
        Self {
            inner,
            hasher: blake3::Hasher::new(),
        }
    }

    /// Reads the next record. `None` at the end of a complete snapshot.
    fn part(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut length = [0; 4];
        self.inner.read_exact(&mut length)?;
        self.hasher.update(&length);
        let length = u32::from_be_bytes(length);
        if length == END {
            let mut hash = [0; 32];
            self.inner.read_exact(&mut hash)?;
            return if self.hasher.finalize() == hash {
                Ok(None)
            } else {
                Err(damaged())
            };
        }
        let mut part = Vec::new();
        (&mut self.inner)
            .take(length.into())
            .read_to_end(&mut part)?;
        if part.len() as u64 != u64::from(length) {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.hasher.update(&part);
        Ok(Some(part))
    }

    fn applied_state(&mut self) -> io::Result<AppliedState> {
        AppliedState::decode(&self.part()?.ok_or_else(damaged)?)
    }

    fn entry(&mut self) -> io::Result<Option<(String, Vec<u8>)>> {
        let Some(key) = self.part()? else {
            return Ok(None);
        };
        Ok(Some((
            String::from_utf8(key).map_err(other)?,
            self.part()?.ok_or_else(damaged)?,
        )))
    }
}

fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the snapshot is damaged")
}

/// An open snapshot.
#[derive(Debug)]
pub(super) struct SnapshotFile {
    path: PathBuf,
    file: File,
}

impl SnapshotFile {
    /// The newest local snapshot.
    pub(super) fn current(directory: &Path) -> io::Result<Option<SnapshotOf<RaftTypes, Self>>> {
        match Self::open(directory.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            snapshot => snapshot.map(Some),
        }
    }

    pub(super) fn open(path: PathBuf) -> io::Result<SnapshotOf<RaftTypes, Self>> {
        let file = File::open(&path)?;
        let applied_state = SnapshotReader::new(&file).applied_state()?;
        let meta = SnapshotMetaOf::<RaftTypes> {
            last_log_id: applied_state.applied,
            last_membership: applied_state.servers,
        };
        Ok(SnapshotOf::<RaftTypes, Self> {
            meta,
            snapshot: Self { path, file },
        })
    }

    /// Streams the whole file.
    pub(super) fn parts(
        self,
    ) -> io::Result<impl Stream<Item = io::Result<Bytes>> + Send + 'static> {
        File::open(&self.path).map(parts)
    }

    /// Atomically replaces the state with the snapshot.
    pub(super) fn install(self, database: &Database, directory: &Path) -> io::Result<()> {
        let change = database.begin_write().map_err(other)?;
        change.delete_table(VALUES).map_err(other)?;

        let mut reader =
            SnapshotReader::new(BufReader::with_capacity(1 << 20, File::open(&self.path)?));
        let applied_state = reader.applied_state()?;
        {
            let applied_state = postcard::to_stdvec(&applied_state).map_err(other)?;
            change
                .open_table(APPLIED_STATE)
                .map_err(other)?
                .insert((), applied_state.as_slice())
                .map_err(other)?;
            let mut values = change.open_table(VALUES).map_err(other)?;
            while let Some((key, value)) = reader.entry()? {
                values
                    .insert(key.as_str(), value.as_slice())
                    .map_err(other)?;
            }
        }

        let current = directory.join(FILE);
        if self.path != current {
            commit_file(&self.file, &self.path, &current)?;
        }
        change.commit().map_err(other)
    }
}

/// Streams a file in chunks. The stream ends after the first error.
pub(crate) fn parts(mut file: File) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
    let (sender, receiver) = tokio::sync::mpsc::channel(4);
    tokio::task::spawn_blocking(move || {
        let mut next = || -> io::Result<Vec<u8>> {
            let mut part = Vec::new();
            (&mut file).take(CHUNK_SIZE).read_to_end(&mut part)?;
            Ok(part)
        };

        loop {
            match next() {
                Ok(part) if part.is_empty() => return,
                Ok(part) => {
                    if sender.blocking_send(Ok(part.into())).is_err() {
                        return;
                    }
                }
                Err(error) => {
                    let _ = sender.blocking_send(Err(error));
                    return;
                }
            }
        }
    });
    ReceiverStream::new(receiver)
}

/// Creates the state of a new cluster in `directory` from a snapshot, with the entries that `keep`
/// accepts.
pub(crate) fn restore(
    copy: impl Read,
    directory: &Path,
    mut keep: impl FnMut(&str, &[u8]) -> bool,
) -> io::Result<()> {
    let mut reader = SnapshotReader::new(copy);
    let applied_state = reader.applied_state()?.for_new_cluster();

    let database = Database::create(directory.join(DATABASE)).map_err(other)?;
    let change = database.begin_write().map_err(other)?;
    {
        let applied_state = postcard::to_stdvec(&applied_state).map_err(other)?;
        change
            .open_table(APPLIED_STATE)
            .map_err(other)?
            .insert((), applied_state.as_slice())
            .map_err(other)?;
        let mut values = change.open_table(VALUES).map_err(other)?;
        while let Some((key, value)) = reader.entry()? {
            // The value follows the revision.
            if keep(&key, value.get(8..).unwrap_or_default()) {
                values
                    .insert(key.as_str(), value.as_slice())
                    .map_err(other)?;
            }
        }
    }

    change.commit().map_err(other)
}

/// Writes a snapshot of a replica that has lost its quorum, including all entries of its log: the
/// leader may have acknowledged some that this replica does not know to be committed.
///
/// This changes the replica, so `directory` must be a copy.
pub(crate) async fn salvage(directory: &Path, path: &Path) -> io::Result<()> {
    let disk = Arc::new(DiskReserve::open(directory));
    let mut log = LogStore::open(&directory.join("log"), disk)?;
    let mut machine = StateMachine::open(directory, log.clone())?;
    machine.check()?;

    let applied = machine.state.applied_state()?.applied;
    let next = applied.map_or(0, |applied| applied.index + 1);
    machine.apply_all(&log.try_get_log_entries(next..).await?)?;
    write(&machine.state.database.begin_read().map_err(other)?, path)
}

/// Makes a complete file visible under its final name.
fn commit_file(file: &File, temporary: &Path, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    std::fs::rename(temporary, path)?;
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}

/// Writes a point-in-time snapshot without blocking writes.
pub(super) struct SnapshotBuilder {
    view: Option<io::Result<ReadTransaction>>,
    directory: PathBuf,
}

impl SnapshotBuilder {
    pub(super) fn new(database: &Database, directory: PathBuf) -> Self {
        let view = tokio::task::block_in_place(|| {
            // The log will be purged up to the snapshot, so the state must be durable first.
            database
                .begin_write()
                .map_err(other)?
                .commit()
                .map_err(other)?;
            database.begin_read().map_err(other)
        });
        Self {
            view: Some(view),
            directory,
        }
    }
}

impl RaftSnapshotBuilder<RaftTypes> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<RaftTypes, SnapshotFile>> {
        let view = self
            .view
            .take()
            .ok_or_else(|| other("a builder makes only one snapshot"))??;
        let directory = self.directory.clone();
        let build = move || {
            let (temporary, path) = (directory.join("snapshot.new"), directory.join(FILE));
            write(&view, &temporary)?;
            commit_file(&File::open(&temporary)?, &temporary, &path)?;
            SnapshotFile::open(path)
        };
        tokio::task::spawn_blocking(build).await.map_err(other)?
    }
}

pub(super) fn write(view: &ReadTransaction, path: &Path) -> io::Result<()> {
    let mut writer = SnapshotWriter {
        inner: BufWriter::with_capacity(1 << 20, File::create(path)?),
        hasher: blake3::Hasher::new(),
    };
    let applied_state = view.open_table(APPLIED_STATE).map_err(other)?;
    let applied_state = applied_state
        .get(())
        .map_err(other)?
        .ok_or_else(|| other("the state has no metadata"))?;
    writer.part(applied_state.value())?;
    for entry in view
        .open_table(VALUES)
        .map_err(other)?
        .iter()
        .map_err(other)?
    {
        let (key, value) = entry.map_err(other)?;
        writer.part(key.value().as_bytes())?;
        writer.part(value.value())?;
    }
    writer.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_snapshot_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let database = Database::create(directory.path().join("a")).unwrap();
        let change = database.begin_write().unwrap();
        let applied_state = postcard::to_stdvec(&AppliedState::default()).unwrap();
        change
            .open_table(APPLIED_STATE)
            .unwrap()
            .insert((), applied_state.as_slice())
            .unwrap();
        change
            .open_table(VALUES)
            .unwrap()
            .insert("key", &b"12345678value"[..])
            .unwrap();
        change.commit().unwrap();

        let path = directory.path().join("copy");
        write(&database.begin_read().unwrap(), &path).unwrap();
        let copy = std::fs::read(&path).unwrap();
        let attempt = |bytes: &[u8]| {
            let target = tempfile::tempdir().unwrap();
            restore(bytes, target.path(), |_, value| value == b"value")
        };

        attempt(&copy).unwrap();
        for end in 0..copy.len() {
            assert!(attempt(&copy[..end]).is_err(), "{end}");
        }

        let mut changed = copy.clone();
        *changed.last_mut().unwrap() ^= 1;
        assert!(attempt(&changed).is_err());
    }
}
