//! Writes objects. The rows are first stored under a name that no reader looks for, and then copied
//! in the store, which is atomic.

use super::staging::{output_directory, remove_abandoned, staging_directory};
use super::{ObjectCommit, ObjectStep, ObjectStores, wait};
use crate::common::assembly::FileParts;
use crate::common::new_keys::without_deleted;
use crate::common::parts::PartArea;
use crate::common::state_file::{FileTarget, object_stamp};
use arrow::array::RecordBatch;
use object_store::path::Path;
use object_store::{
    Attribute, AttributeValue, Attributes, GetOptions, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, WriteMultipart,
};
use runi_formats::FormatWriter;
use runi_io::dataset::Fingerprint;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, CommitOutcome, OutputSummary, PartMessage, SinkSpec,
    SinkWriter, StagedOutput,
};
use runi_io::{StorageError, if_found};
use runi_model::record::{NotWritten, RowChanges};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Read, Seek};
use std::sync::Arc;
use uuid::Uuid;

/// The size of one part of an upload.
const PART: usize = 8 << 20;

/// The maximum size of a server-side copy in S3, in bytes.
pub(crate) const LARGEST_COPY: u64 = 5_000_000_000;

/// The attribute of an object with the ID of its upload.
const ID: Attribute = Attribute::Metadata(std::borrow::Cow::Borrowed("runi"));

#[derive(Debug)]
struct ObjectWriter {
    stores: ObjectStores,
    address: String,
    staging_directory: String,
    writer: FormatWriter,
    /// The same file, to read it later.
    rows: File,
    parts: FileParts,
    /// Whether the last column of a batch marks deletes, which are not written.
    drops_deleted: bool,
    dataset: FileTarget,
}

/// A prepared commit of one object.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct UploadPlan {
    pub(super) address: String,
    staged: String,
    id: String,
    /// The version of the object that will be replaced.
    before: Option<String>,
}

#[derive(Debug)]
struct StagedObject {
    summary: OutputSummary,
    changes: RowChanges,
    copy: StagedCopy,
    /// Contains the copy, if executors have written it.
    part_area: Option<PartArea>,
    dataset: FileTarget,
}

/// The rows of an object under a temporary name. Dropping it removes them, unless a commit journal
/// needs them.
#[derive(Debug)]
pub(super) struct StagedCopy {
    stores: ObjectStores,
    plan: UploadPlan,
    is_needed: bool,
}

pub(super) fn open(
    stores: &ObjectStores,
    spec: &SinkSpec<'_>,
) -> Result<Box<dyn SinkWriter<ObjectCommit>>, StorageError> {
    let address = spec.location.path.clone();
    // The file has no name to clean up, and an idle stream can outlive a directory in `TMPDIR`.
    let file = tempfile::tempfile_in(std::env::temp_dir())
        .map_err(StorageError::io("create", &address))?;
    let rows = file
        .try_clone()
        .map_err(StorageError::io("create", &address))?;
    // Fail on a wrong URL or credentials before any row is read.
    version(stores, &address)?;
    Ok(Box::new(ObjectWriter {
        stores: stores.clone(),
        writer: FormatWriter::new(spec, &address, file)?,
        dataset: FileTarget::open(stores, spec, std::path::Path::new(&address))?,
        address,
        staging_directory: staging_directory(spec),
        rows,
        parts: FileParts::new(stores, spec, output_directory(spec).as_ref()),
        drops_deleted: spec.mode.delete().is_some(),
    }))
}

/// The version of an object and the ID of its upload.
pub(super) type UploadedVersion = (Option<String>, Option<String>);

/// The current version of an object, or `None` if it does not exist.
pub(super) fn version(
    stores: &ObjectStores,
    address: &str,
) -> Result<Option<UploadedVersion>, StorageError> {
    let (store, path) = stores.get(address)?;
    let found = wait(async move {
        store
            .get_opts(
                &path,
                GetOptions {
                    head: true,
                    ..GetOptions::default()
                },
            )
            .await
    });
    let found = if_found(found).map_err(StorageError::io("write", address))?;
    Ok(found.map(|found| {
        (
            found.meta.e_tag.clone(),
            found.attributes.get(&ID).map(|id| id.as_ref().to_owned()),
        )
    }))
}

impl SinkWriter<ObjectCommit> for ObjectWriter {
    fn write(&mut self, batch: &RecordBatch) -> Result<(), StorageError> {
        let rows = if self.drops_deleted {
            &without_deleted(batch)?
        } else {
            batch
        };

        if self.parts.is_empty() {
            self.writer.write(rows)
        } else {
            self.parts.write(rows)
        }
    }

    fn plan_parts(&mut self) -> Result<Option<PartMessage>, StorageError> {
        self.parts.plan()
    }

    fn add_part(&mut self, part: &PartMessage) -> Result<(), StorageError> {
        self.parts.add(part).map(drop)
    }

    fn finish(self: Box<Self>) -> Result<BoxedStagedOutput<ObjectCommit>, StorageError> {
        let Self {
            stores,
            address,
            staging_directory,
            writer,
            mut rows,
            parts,
            dataset,
            ..
        } = *self;
        let summary = writer.finish()?;
        rows.rewind().map_err(StorageError::io("read", &address))?;

        let (summary, copy, part_area) = if parts.is_empty() {
            let copy = StagedCopy::upload(&stores, &address, &staging_directory, rows)?;
            (summary, copy, None)
        } else {
            let (file, area) = parts.finish_object(&summary, rows)?;
            let copy = StagedCopy::adopt(&stores, &address, &file.staged)?;
            (file.summary(summary.path), copy, Some(area))
        };
        remove_abandoned(&stores, &staging_directory);
        Ok(Box::new(StagedObject {
            summary,
            changes: RowChanges::default(),
            copy,
            part_area,
            dataset,
        }))
    }
}

impl StagedCopy {
    /// Uploads the rows for `address` to an object in a [`staging_directory`]. It has no
    /// extension, so no pattern finds it.
    pub(super) fn upload(
        stores: &ObjectStores,
        address: &str,
        directory: &str,
        rows: File,
    ) -> Result<Self, StorageError> {
        let id = Uuid::now_v7().to_string();
        let (store, staged) = stores.get(&format!("{directory}/{id}"))?;
        let plan = UploadPlan {
            address: address.to_owned(),
            staged: staged.to_string(),
            id: id.clone(),
            before: None,
        };
        wait(upload_staged(store, staged, id, rows)).map_err(StorageError::io("write", address))?;
        Ok(Self {
            stores: stores.clone(),
            plan,
            is_needed: false,
        })
    }

    /// Takes the rows for `address` from the file of a [`PartArea`] with this URL. Its name is the ID
    /// of its upload.
    pub(super) fn adopt(
        stores: &ObjectStores,
        address: &str,
        url: &std::path::Path,
    ) -> Result<Self, StorageError> {
        let (_, staged) = stores.get(&url.to_string_lossy())?;
        let plan = UploadPlan {
            address: address.to_owned(),
            staged: staged.to_string(),
            id: staged.filename().unwrap_or_default().to_owned(),
            before: None,
        };
        Ok(Self {
            stores: stores.clone(),
            plan,
            is_needed: false,
        })
    }

    /// Records which object is there now.
    pub(super) fn prepare(&mut self) -> Result<UploadPlan, StorageError> {
        self.plan.before = version(&self.stores, &self.plan.address)?.and_then(|(tag, _)| tag);
        Ok(self.plan.clone())
    }

    pub(super) fn keep(&mut self, is_needed: bool) {
        self.is_needed = is_needed;
    }
}

/// Writes a file to an object with the ID of an upload, by which a commit recognizes its copy.
pub(super) async fn upload_staged(
    store: Arc<dyn ObjectStore>,
    path: Path,
    id: String,
    rows: File,
) -> object_store::Result<()> {
    let attributes = Attributes::from_iter([(ID, AttributeValue::from(id))]);
    upload(store, path, attributes, rows).await
}

/// Writes a file to an object. A large one is sent in parts.
pub(crate) async fn upload(
    store: Arc<dyn ObjectStore>,
    path: Path,
    attributes: Attributes,
    mut rows: File,
) -> object_store::Result<()> {
    let failed = |source: io::Error| object_store::Error::Generic {
        store: "file",
        source: Box::new(source),
    };
    let size = rows.metadata().map_err(failed)?.len();
    if size <= PART as u64 {
        let mut bytes = Vec::new();
        rows.read_to_end(&mut bytes).map_err(failed)?;
        return store
            .put_opts(&path, bytes.into(), attributes.into())
            .await
            .map(drop);
    }

    let options = PutMultipartOptions {
        attributes,
        ..PutMultipartOptions::default()
    };
    let mut upload = WriteMultipart::new_with_chunk_size(
        store.put_multipart_opts(&path, options).await?,
        part_size(size),
    );

    let mut part = vec![0; PART];
    loop {
        let read = rows.read(&mut part).map_err(failed)?;
        let Some(bytes) = part.get(..read).filter(|bytes| !bytes.is_empty()) else {
            break;
        };
        upload.wait_for_capacity(4).await?;
        upload.write(bytes);
    }
    upload.finish().await.map(|_| ())
}

impl StagedOutput<ObjectCommit> for StagedObject {
    fn summary(&self) -> OutputSummary {
        self.summary.clone()
    }

    fn prepare(&mut self, batch: &BatchIdentity) -> Result<ObjectCommit, StorageError> {
        let (commit, changes) = self.dataset.prepare_file(batch, &self.summary, || {
            self.copy.prepare().map(ObjectStep::Object)
        })?;
        self.changes = changes;
        Ok(commit)
    }

    fn verify(&self) -> Result<(), StorageError> {
        self.part_area.as_ref().map_or(Ok(()), PartArea::verify)
    }

    fn changes(&self) -> RowChanges {
        self.changes
    }

    fn keep(&mut self, is_needed: bool) {
        self.copy.keep(is_needed);
        if let Some(area) = &mut self.part_area {
            area.keep(is_needed);
        }
    }
}

impl Drop for StagedCopy {
    fn drop(&mut self) {
        if !self.is_needed
            && let Err(error) = self.plan.remove_staged(&self.stores)
        {
            tracing::warn!(address = self.plan.address, %error, "cannot remove a temporary object");
        }
    }
}

/// An object with this name in the store of `address`.
fn object(address: &str, name: &str) -> Result<Path, StorageError> {
    Path::parse(name).map_err(|error| {
        StorageError::io("write", address)(io::Error::new(io::ErrorKind::InvalidInput, error))
    })
}

/// Removes an object in the store of `address`, if it exists.
pub(super) fn remove_object(
    stores: &ObjectStores,
    address: &str,
    path: Path,
) -> Result<(), StorageError> {
    let (store, _) = stores.get(address)?;
    if_found(wait(async move { store.delete(&path).await }))
        .map(drop)
        .map_err(StorageError::io("write", address))
}

impl UploadPlan {
    /// Whether the staged object still exists.
    pub(super) fn is_pending(&self, stores: &ObjectStores) -> Result<bool, StorageError> {
        let (store, _) = stores.get(&self.address)?;
        let staged = Path::parse(&self.staged)
            .map_err(StorageError::context("cannot read a prepared commit"))?;
        let found = if_found(wait(async move { store.head(&staged).await }));
        Ok(found
            .map_err(StorageError::io("read", &self.address))?
            .is_some())
    }

    /// Whether another writer has replaced the object since phase one.
    pub(super) fn has_conflict(&self, stores: &ObjectStores) -> Result<bool, StorageError> {
        let (tag, id) = version(stores, &self.address)?.unwrap_or_default();
        Ok(id.as_ref() != Some(&self.id) && tag != self.before)
    }

    /// Identifies the committed object in the witness of its dataset. `None` if another writer has
    /// replaced it.
    pub(super) fn stamp(&self, stores: &ObjectStores) -> Result<Option<Fingerprint>, StorageError> {
        let (tag, id) = version(stores, &self.address)?.unwrap_or_default();
        let own_tag = tag.filter(|_| id.as_ref() == Some(&self.id));
        Ok(own_tag.as_deref().map(object_stamp))
    }

    pub(super) fn remove_staged(&self, stores: &ObjectStores) -> Result<(), StorageError> {
        remove_object(stores, &self.address, object(&self.address, &self.staged)?)
    }

    /// Copies the staged object into place, unless that is already done or another writer has
    /// replaced it.
    pub(super) fn commit(&self, stores: &ObjectStores) -> Result<CommitOutcome, StorageError> {
        let now = version(stores, &self.address)?;
        let is_done = now
            .as_ref()
            .is_some_and(|(_, id)| id.as_ref() == Some(&self.id));
        if !is_done {
            if now.and_then(|(tag, _)| tag) != self.before {
                self.remove_staged(stores)?;
                return Ok(CommitOutcome::conflict(
                    "was not written: another writer changed it while the run published",
                ));
            }
            let (store, path) = stores.get(&self.address)?;
            let staged = object(&self.address, &self.staged)?;
            match wait(copy(store, staged, path, LARGEST_COPY)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    return Ok(CommitOutcome::NotWritten(NotWritten::Deleted));
                }
                copied => copied.map_err(StorageError::io("write", &self.address))?,
            }
        }
        self.remove_staged(stores)?;
        Ok(CommitOutcome::Committed)
    }
}

/// Copies an object atomically. One larger than `limit` bytes is streamed through this process.
pub(crate) async fn copy(
    store: Arc<dyn ObjectStore>,
    from: Path,
    to: Path,
    limit: u64,
) -> object_store::Result<()> {
    let found = store
        .get_opts(
            &from,
            GetOptions {
                head: true,
                ..GetOptions::default()
            },
        )
        .await?;
    let size = found.meta.size;
    if size <= limit {
        return store.copy(&from, &to).await;
    }

    let options = PutMultipartOptions {
        attributes: found.attributes,
        ..PutMultipartOptions::default()
    };
    let part = part_size(size);
    let mut upload =
        WriteMultipart::new_with_chunk_size(store.put_multipart_opts(&to, options).await?, part);

    for start in (0..size).step_by(part) {
        upload.wait_for_capacity(4).await?;
        upload.put(
            store
                .get_range(&from, start..size.min(start + part as u64))
                .await?,
        );
    }
    upload.finish().await.map(drop)
}

/// An upload can have 10,000 parts.
fn part_size(bytes: u64) -> usize {
    usize::try_from(bytes.div_ceil(10_000))
        .unwrap_or(usize::MAX)
        .max(PART)
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::memory::InMemory;

    #[test]
    fn an_object_that_the_store_cannot_copy_keeps_its_bytes_and_its_id() {
        let store = Arc::new(InMemory::new());
        let from = Path::from("from");
        let to = Path::from("to");
        let bytes: Vec<u8> = (0..PART * 2 + 5).map(|at| (at % 251) as u8).collect();
        let expected = bytes.clone();
        let (id, copied) = wait(async move {
            store
                .put_opts(
                    &from,
                    bytes.into(),
                    Attributes::from_iter([(ID, "7")]).into(),
                )
                .await?;
            copy(Arc::clone(&store) as _, from, to.clone(), 100).await?;
            let found = store.get(&to).await?;
            Ok((found.attributes.get(&ID).cloned(), found.bytes().await?))
        })
        .unwrap();
        assert!(id == Some("7".into()) && copied == expected);
    }
}
