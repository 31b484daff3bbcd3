//! Reads a state file, and replaces it atomically: under a file lock on a disk, and with a
//! conditional PUT in an object store.

use super::{StateDocument, StateFile};
use crate::object::{ObjectStores, wait};
use futures::TryStreamExt;
use object_store::{
    GetResult, GetResultPayload, ObjectStoreExt, PutMode, PutPayload, UpdateVersion,
};
use runi_io::path::{remote_address, sync_parent};
use runi_io::sink::LocalEffect;
use runi_io::{StorageError, if_found, temp};
use runi_model::error::with_causes;
use std::fs::{File, TryLockError};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// A state takes about 30 bytes per interval, and 50 per partition.
const MAX_BYTES: u64 = 1 << 30;

/// How often a PUT may lose against another writer. Each loss means that one of them is done.
const MAX_ATTEMPTS: usize = 100;

/// A writer holds the lock only while it replaces one file.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

impl StateFile {
    /// A missing file reads as an empty document.
    pub(super) fn read(&self, stores: &ObjectStores) -> Result<StateDocument, StorageError> {
        match remote_address(&self.0) {
            Some(address) => Ok(read_object(stores, address)?.0),
            None => self.read_local(),
        }
    }

    /// Applies `edit` to the latest document, and stores the result if it differs. In an object
    /// store, `edit` is called again after a lost race.
    pub(super) fn update<T>(
        &self,
        stores: &ObjectStores,
        edit: impl Fn(&mut StateDocument) -> T,
    ) -> Result<T, StorageError> {
        let Some(address) = remote_address(&self.0) else {
            return self.update_local(edit);
        };

        for _ in 0..MAX_ATTEMPTS {
            let (stored, condition) = read_object(stores, address)?;
            let mut document = stored.clone();
            let result = edit(&mut document);
            if document == stored || write_object(stores, address, &document, condition)? {
                return Ok(result);
            }
        }
        Err(self.busy())
    }

    /// Fails in phase one if phase two would not be allowed to replace the file.
    pub(super) fn check_writable(&self, interrupt: &AtomicBool) -> Result<(), StorageError> {
        // The rows were already staged in the same directory of the store.
        if remote_address(&self.0).is_some() {
            return Ok(());
        }

        let _lock = self.lock(interrupt)?;
        self.create_temporary()
            .map_err(StorageError::io("write", &self.0))?;

        #[cfg(unix)]
        let checked = crate::local::permissions::check_replace(&self.temporary(), &self.0);
        #[cfg(not(unix))]
        let checked = Ok(());
        temp::remove(&self.temporary())?;
        checked
    }

    /// The local files that an update creates or replaces.
    pub(super) fn local_effects(&self) -> Vec<LocalEffect> {
        let effect = |target| LocalEffect {
            target,
            partition_files: Vec::new(),
            table_files: Vec::new(),
            staged: Vec::new(),
        };
        [self.0.clone(), self.temporary(), self.lock_path()]
            .map(effect)
            .into()
    }

    fn read_local(&self) -> Result<StateDocument, StorageError> {
        use io::ErrorKind::{InvalidFilename, NotADirectory, NotFound};

        // The file may have come with a repository, so neither it nor `_runi` may be a link.
        let directory = self.directory();
        if directory.is_symlink() {
            let why = "it must not be a symbolic link";
            let error = io::Error::new(io::ErrorKind::PermissionDenied, why);
            return Err(StorageError::io("read", directory)(error));
        }

        let read = runi_state::check_file(&self.0)
            .map_err(|error| error.source)
            .and_then(|()| File::open(&self.0))
            .and_then(read_state_file);
        match read {
            Ok(bytes) => StateDocument::decode(&bytes).map_err(StorageError::io("read", &self.0)),
            // If a file is in the way, the sink reports it.
            Err(error) if matches!(error.kind(), NotFound | NotADirectory | InvalidFilename) => {
                Ok(StateDocument::default())
            }
            Err(error) => Err(StorageError::io("read", &self.0)(error)),
        }
    }

    fn update_local<T>(&self, edit: impl Fn(&mut StateDocument) -> T) -> Result<T, StorageError> {
        // This is phase two, which an interrupt must not abandon.
        let Some(_lock) = self.lock(&AtomicBool::new(false))? else {
            // The directory of the dataset was deleted, so there is nothing to describe.
            return Ok(edit(&mut StateDocument::default()));
        };

        let stored = self.read_local()?;
        let mut document = stored.clone();
        let result = edit(&mut document);
        if document != stored {
            self.replace(&document, stored == StateDocument::default())
                .map_err(StorageError::io("write", &self.0))?;
        }
        Ok(result)
    }

    fn replace(&self, document: &StateDocument, is_first: bool) -> io::Result<()> {
        let mut file = self.create_temporary()?;
        file.write_all(document.encode().as_bytes())?;
        file.sync_all()?;

        std::fs::rename(self.temporary(), &self.0)?;
        sync_parent(&self.0)?;
        if is_first {
            sync_parent(self.directory())?;
        }
        Ok(())
    }

    /// Creates the directory and locks it. Returns `None` if its parent does not exist.
    fn lock(&self, interrupt: &AtomicBool) -> Result<Option<File>, StorageError> {
        let path = self.lock_path();
        let opened =
            temp::create_shared(self.directory()).and_then(|()| temp::create_or_open(&path));
        let Some((file, _)) = if_found(opened).map_err(StorageError::io("write", &self.0))? else {
            return Ok(None);
        };

        let start = Instant::now();
        // On a file system without locks, a lost update only makes a load count as missing.
        while let Err(TryLockError::WouldBlock) = file.try_lock() {
            if interrupt.load(Relaxed) {
                return Err(StorageError::Interrupted);
            }
            if start.elapsed() >= LOCK_TIMEOUT {
                return Err(self.busy());
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(Some(file))
    }

    /// The caller must hold the lock. Replaces what a killed run has left.
    fn create_temporary(&self) -> io::Result<File> {
        let path = self.temporary();
        if_found(std::fs::remove_file(&path))?;
        File::create_new(path)
    }

    fn directory(&self) -> &Path {
        self.0.parent().unwrap_or(&self.0)
    }

    fn temporary(&self) -> PathBuf {
        self.0.with_extension("tmp")
    }

    fn lock_path(&self) -> PathBuf {
        self.directory().join("lock")
    }

    fn busy(&self) -> StorageError {
        StorageError::Busy {
            path: self.0.clone(),
        }
    }
}

/// Reads an encoded state. Stops as soon as it is too long or has a zero byte, as a sparse file does,
/// so that the result then fails to decode.
fn read_state_file(file: File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    BufReader::with_capacity(256 << 10, file.take(MAX_BYTES)).read_until(0, &mut bytes)?;
    Ok(bytes)
}

/// Like [`read_state_file`], for an object.
pub(crate) async fn download_state(found: GetResult) -> object_store::Result<Vec<u8>> {
    let mut chunks = match found.payload {
        GetResultPayload::Stream(chunks) => chunks,
        // As a stream, a local file would take a round trip to another thread for every 8 KiB.
        GetResultPayload::File(file, _) => {
            return read_state_file(file).map_err(|error| object_store::Error::Generic {
                store: "LocalFileSystem",
                source: error.into(),
            });
        }
    };

    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.try_next().await? {
        bytes.extend_from_slice(&chunk);
        if chunk.contains(&0) || bytes.len() as u64 > MAX_BYTES {
            break;
        }
    }
    Ok(bytes)
}

/// Returns the document, and the condition under which a PUT replaces exactly this version.
fn read_object(
    stores: &ObjectStores,
    address: &str,
) -> Result<(StateDocument, PutMode), StorageError> {
    let (store, path) = stores.get(address)?;
    let found = wait(async move {
        let found = store.get(&path).await?;
        Ok((found.meta.clone(), download_state(found).await?))
    });
    let Some((meta, bytes)) = if_found(found).map_err(StorageError::io("read", address))? else {
        return Ok((StateDocument::default(), PutMode::Create));
    };

    let condition = match (meta.e_tag, meta.version) {
        (None, None) => PutMode::Overwrite,
        (e_tag, version) => PutMode::Update(UpdateVersion { e_tag, version }),
    };
    let document = StateDocument::decode(&bytes).map_err(StorageError::io("read", address))?;
    Ok((document, condition))
}

/// Returns `false` if another writer was first.
///
/// A store without conditional writes gets a plain PUT. If that overwrites a concurrent update, the
/// other load counts as missing and is repeated.
fn write_object(
    stores: &ObjectStores,
    address: &str,
    document: &StateDocument,
    condition: PutMode,
) -> Result<bool, StorageError> {
    use object_store::Error::{AlreadyExists, Precondition};

    let (store, path) = stores.get(address)?;
    let payload = PutPayload::from(document.encode());
    let written = wait(async move {
        match store
            .put_opts(&path, payload.clone(), condition.into())
            .await
        {
            Ok(_) => Ok(true),
            Err(AlreadyExists { .. } | Precondition { .. }) => Ok(false),
            Err(error) if is_unsupported(&error) => store.put(&path, payload).await.map(|_| true),
            Err(error) => Err(error),
        }
    });
    written.map_err(StorageError::io("write", address))
}

/// Whether the store has no conditional writes, or does not report the version that they need.
fn is_unsupported(error: &object_store::Error) -> bool {
    let text = with_causes(error);
    matches!(error, object_store::Error::NotImplemented { .. })
        || text.contains("501 Not Implemented")
        || text.contains("required for conditional")
}
