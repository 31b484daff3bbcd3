//! Deletion vectors: the rows of a data file that no longer belong to its Delta table.
//!
//! Implements the [deletion vector
//! format](https://github.com/delta-io/delta/blob/master/PROTOCOL.md#deletion-vector-format). The
//! library's reader is not used, because it follows paths that leave the table, and rereads a whole
//! file for each of its vectors.

use deltalake_core::kernel::{DeletionVectorDescriptor, StorageType};
use roaring::RoaringTreemap;
use runi_formats::parquet::DeletedRows;
use runi_io::StorageError;
use runi_io::source::DataFile;
use std::io::{Read, Seek, SeekFrom};
use uuid::Uuid;

/// The first byte of a file with vectors.
const VERSION: u8 = 1;

/// The first bytes of a vector.
const MAGIC: [u8; 4] = 1_681_511_377_u32.to_le_bytes();

/// The length of a Z85-encoded UUID.
const ID_LENGTH: usize = 20;

pub(crate) enum ReadError {
    /// A phrase that says what is wrong with the vector, and what to do.
    Invalid(&'static str),
    Engine(StorageError),
}

const DAMAGED: ReadError = ReadError::Invalid(
    "is damaged; copy its file back from a backup, or go back to an earlier version with \
     `runi table restore`",
);

/// Reads the vector of a file with `rows` rows. `open` receives a decoded path, which may be absolute,
/// and the file's minimum size.
pub(crate) fn read_vector(
    vector: &DeletionVectorDescriptor,
    rows: i64,
    open: impl FnOnce(&str, u64) -> Result<DataFile, StorageError>,
) -> Result<DeletedRows, ReadError> {
    let bytes = match vector.storage_type {
        StorageType::Inline => z85::decode(&vector.path_or_inline_dv).map_err(|_| DAMAGED)?,
        StorageType::UuidRelativePath | StorageType::AbsolutePath => stored(vector, open)?,
    };
    let bitmap = bytes
        .strip_prefix(&MAGIC)
        .and_then(|bitmap| RoaringTreemap::deserialize_from(bitmap).ok())
        .ok_or(DAMAGED)?;

    let fits = i64::try_from(bitmap.len()) == Ok(vector.cardinality)
        && bitmap.max().is_none_or(|last| last < rows.max(0) as u64);
    if fits {
        Ok(DeletedRows(bitmap))
    } else {
        Err(DAMAGED)
    }
}

/// The bytes of a vector that is in a file, between its size and its checksum.
fn stored(
    vector: &DeletionVectorDescriptor,
    open: impl FnOnce(&str, u64) -> Result<DataFile, StorageError>,
) -> Result<Vec<u8>, ReadError> {
    let name = stored_path(vector).ok_or(DAMAGED)?;
    let start = u64::try_from(vector.offset.unwrap_or(1)).map_err(|_| DAMAGED)?;
    let length = u64::try_from(vector.size_in_bytes).map_err(|_| DAMAGED)? + 8;
    let file = open(&name, start + length).map_err(ReadError::Engine)?;
    if file.bytes < start + length {
        return Err(DAMAGED);
    }

    let opened = file
        .open_range(start..start + length, length)
        .map_err(ReadError::Engine)?;
    let mut framed = Vec::new();
    let mut reader = opened.reader();
    let read = reader
        .seek(SeekFrom::Start(start))
        .and_then(|_| reader.take(length).read_to_end(&mut framed));
    read.map_err(|error| ReadError::Engine(StorageError::io("read", file.path())(error)))?;

    let (size, rest) = framed.split_first_chunk().ok_or(DAMAGED)?;
    let (bytes, checksum) = rest.split_last_chunk().ok_or(DAMAGED)?;
    let is_intact = i32::from_be_bytes(*size) == vector.size_in_bytes
        && u32::from_be_bytes(*checksum) == crc32fast::hash(bytes);
    if is_intact {
        Ok(bytes.to_vec())
    } else {
        Err(DAMAGED)
    }
}

/// As [`file_of`], but also returns an absolute path, which is decoded.
pub(super) fn stored_path(vector: &DeletionVectorDescriptor) -> Option<String> {
    match vector.storage_type {
        StorageType::AbsolutePath => decode_path(&vector.path_or_inline_dv),
        _ => file_of(vector),
    }
}

fn decode_path(path: &str) -> Option<String> {
    let decoded = percent_encoding::percent_decode_str(path).decode_utf8();
    decoded.ok().map(String::from)
}

/// Returns the file that stores a vector, relative to the table. Returns `None` for inline vectors,
/// absolute paths and invalid descriptors.
pub(crate) fn file_of(vector: &DeletionVectorDescriptor) -> Option<String> {
    let text = Some(&vector.path_or_inline_dv)
        .filter(|_| vector.storage_type == StorageType::UuidRelativePath)?;
    let directory = text.get(..text.len().checked_sub(ID_LENGTH)?)?;
    let name = file_name(id_of(text)?);
    match directory {
        "" => Some(name),
        _ => directory
            .split(['/', '\\'])
            .all(|part| !["", ".."].contains(&part))
            .then(|| format!("{directory}/{name}")),
    }
}

/// The ID at the end of the encoded path of a vector.
pub(crate) fn id_of(text: &str) -> Option<Uuid> {
    Uuid::from_slice(&z85::decode(text.get(text.len().checked_sub(ID_LENGTH)?..)?).ok()?).ok()
}

pub(crate) fn file_name(id: Uuid) -> String {
    format!("deletion_vector_{id}.bin")
}

/// A new file with the vectors of one commit.
pub(crate) struct VectorFile {
    id: Uuid,
    pub(crate) bytes: Vec<u8>,
}

impl VectorFile {
    pub(crate) fn new() -> Self {
        Self {
            id: Uuid::now_v7(),
            bytes: vec![VERSION],
        }
    }

    /// The path in the table.
    pub(crate) fn name(&self) -> String {
        file_name(self.id)
    }

    /// Appends a vector. `None` if the file would be larger than the 2 GiB that the protocol
    /// allows.
    pub(crate) fn add(
        &mut self,
        DeletedRows(mut rows): DeletedRows,
    ) -> Option<DeletionVectorDescriptor> {
        rows.optimize();
        let mut bytes = MAGIC.to_vec();
        rows.serialize_into(&mut bytes).ok()?;
        let offset = i32::try_from(self.bytes.len()).ok()?;
        let size = i32::try_from(bytes.len()).ok()?;
        let cardinality = i64::try_from(rows.len()).ok()?;

        self.bytes.extend(
            [
                &size.to_be_bytes()[..],
                &bytes,
                &crc32fast::hash(&bytes).to_be_bytes(),
            ]
            .concat(),
        );
        Some(DeletionVectorDescriptor {
            storage_type: StorageType::UuidRelativePath,
            path_or_inline_dv: z85::encode(self.id.as_bytes()),
            offset: Some(offset),
            size_in_bytes: size,
            cardinality,
        })
    }
}
