//! Hashes of rows, by which later runs recognize them.
//!
//! Checkpoints store the hashes, so the encoding must not change. A hash that covers a sensitive
//! value is keyed, because whoever can read a table can read its checkpoint.

use super::position::{CursorType, NULL, positions};
use crate::error::EngineError;
use arrow::array::{Array, RecordBatch};
use arrow::datatypes::{DataType, Field, SchemaRef};
use runi_io::canonical;
use runi_io::dataset::Fingerprint;
use runi_model::contract::Contract;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// A key for [`blake3::keyed_hash`].
pub(in crate::run) type HashKey = Zeroizing<[u8; 32]>;

/// What the hashes of a checkpoint cover. With it, a run can compute the same hashes after the
/// contract has gained or renamed a field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HashBasis {
    /// The columns that identify a row among those with the same cursor value.
    identifying: Vec<HashedColumn>,
    /// The other columns that are not sensitive, or see [`HashBasis::with_version_key`].
    others: Vec<HashedColumn>,
    /// Identifies the key, if an identifying column is sensitive.
    key: Option<Fingerprint>,
    /// `None` if the source has no key, or one that includes the cursor.
    key_hash: Option<KeyHash>,
}

/// The part of a [`RowHash`] that covers exactly the key of the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum KeyHash {
    Identity,
    Content,
}

impl KeyHash {
    pub(super) fn of(self, hash: RowHash) -> u64 {
        match self {
            Self::Identity => hash.identity,
            Self::Content => hash.content,
        }
    }
}

impl HashBasis {
    /// Makes [`RowHash::content`] the hash of `key`, which all versions of a row have in common.
    /// Only for a basis that identifies a row by all of its values.
    pub(super) fn with_version_key(mut self, key: &[String]) -> Self {
        self.others.clone_from(&self.identifying);
        self.others.retain(|column| key.contains(&column.name));
        self.key_hash = (self.others.len() == key.len()).then_some(KeyHash::Content);
        self
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct HashedColumn {
    name: String,
    /// The same for all types that encode a value in the same way.
    encoding: String,
}

impl HashedColumn {
    fn of(field: &Field) -> Self {
        let encoding = match field.data_type() {
            ty if ty.is_integer() => "integer".to_owned(),
            DataType::Decimal128(..) => "decimal".to_owned(),
            DataType::Timestamp(_, zone) => zone.as_deref().unwrap_or("UTC").to_owned(),
            ty => ty.to_string(),
        };
        Self {
            name: field.name().clone(),
            encoding,
        }
    }
}

/// The hashes of one row.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RowHash {
    pub(super) identity: u64,
    /// Of [`HashBasis::others`]. It shows that a row has changed, but keeps its identity.
    /// It has 32 bits, unless it stands for the key, which is searched among all rows.
    pub(super) content: u64,
}

/// The columns of a source, and how to protect them.
pub(super) struct SourceColumns<'a> {
    pub(super) schema: &'a SchemaRef,
    pub(super) contract: &'a Contract,
    pub(super) sensitive: &'a [String],
    /// The field of `file_modified=`, which changes without its row.
    pub(super) file_time: Option<&'a String>,
    pub(super) key: Option<HashKey>,
}

impl SourceColumns<'_> {
    /// The basis for new hashes. Without a `key`, a row is identified by all of its values.
    pub(super) fn basis(&self, cursor: &str, key: Option<&[String]>) -> HashBasis {
        let (identifying, mut others): (Vec<_>, Vec<_>) = self
            .schema
            .fields()
            .iter()
            .filter(|field| field.name() != cursor && Some(field.name()) != self.file_time)
            .map(|field| HashedColumn::of(field))
            .partition(|column| key.is_none_or(|key| key.contains(&column.name)));

        let is_sensitive = |column: &HashedColumn| self.sensitive.contains(&column.name);
        others.retain(|column| !is_sensitive(column));
        HashBasis {
            key: self
                .key_id()
                .filter(|_| identifying.iter().any(is_sensitive)),
            key_hash: key
                .filter(|key| key.len() == identifying.len())
                .map(|_| KeyHash::Identity),
            identifying,
            others,
        }
    }

    /// `None` if an identifying column is gone or has another type, or if the key has changed.
    pub(super) fn hasher(&self, basis: &HashBasis) -> Option<RowHasher> {
        if basis.key.is_some() && basis.key != self.key_id() {
            return None;
        }

        Some(RowHasher {
            identifying: self.indexes(&basis.identifying)?,
            others: self.indexes(&basis.others),
            key_hash: basis.key_hash,
            key: basis.key.and(self.key.clone()),
        })
    }

    fn key_id(&self) -> Option<Fingerprint> {
        let id = blake3::derive_key("runi 2026 ID of a row hash key", self.key.as_deref()?);
        Some(Fingerprint::of([id]))
    }

    fn indexes(&self, columns: &[HashedColumn]) -> Option<Vec<usize>> {
        let index = |column: &HashedColumn| {
            let mut renamed = self.contract.renamed.iter();
            let name = renamed
                .find(|renamed| renamed.from == column.name)
                .map_or(&column.name, |renamed| &renamed.to);
            let (index, field) = self.schema.column_with_name(name)?;
            (HashedColumn::of(field).encoding == column.encoding).then_some(index)
        };
        columns.iter().map(index).collect()
    }
}

/// Computes the hashes of one [`HashBasis`].
#[derive(PartialEq, Eq)]
pub(super) struct RowHasher {
    identifying: Vec<usize>,
    /// `None` if some of these columns can no longer be hashed.
    others: Option<Vec<usize>>,
    pub(super) key_hash: Option<KeyHash>,
    key: Option<HashKey>,
}

impl RowHasher {
    /// Whether [`RowHash::content`] can be compared with stored values.
    pub(super) fn hashes_content(&self) -> bool {
        self.others.is_some()
    }

    pub(super) fn hash(&self, batch: &RecordBatch) -> Result<Vec<RowHash>, EngineError> {
        let identities = hash_columns(batch, &self.identifying, self.key.as_ref())?;
        let others = self.others.as_deref().unwrap_or_default();
        let contents = hash_columns(batch, others, self.key.as_ref())?;

        let is_key = self.key_hash == Some(KeyHash::Content);
        let hashes = identities.into_iter().zip(contents);
        Ok(hashes
            .map(|(identity, content)| RowHash {
                identity,
                content: if is_key { content } else { content >> 32 },
            })
            .collect())
    }

    /// Computes only the [`KeyHash`] of each row. The basis must have one.
    pub(super) fn hash_keys(&self, batch: &RecordBatch) -> Result<Vec<u64>, EngineError> {
        let columns = match (self.key_hash, &self.others) {
            (Some(KeyHash::Content), Some(key)) => key,
            _ => &self.identifying,
        };
        hash_columns(batch, columns, self.key.as_ref())
    }
}

/// The hash of the values that each row has in `columns`.
pub(in crate::run) fn hash_columns(
    batch: &RecordBatch,
    columns: &[usize],
    key: Option<&HashKey>,
) -> Result<Vec<u64>, EngineError> {
    if columns.is_empty() {
        return Ok(vec![0; batch.num_rows()]);
    }

    let mut encoded = vec![Vec::new(); batch.num_rows()];
    for index in columns {
        let mut rows = encoded.iter_mut();
        let mut append = |value: Option<&[u8]>| {
            if let Some(row) = rows.next() {
                let length = value.map_or(u32::MAX, |bytes| bytes.len() as u32);
                row.extend_from_slice(&length.to_le_bytes());
                row.extend_from_slice(value.unwrap_or_default());
            }
        };

        // Formatting integers and times as text would take most of the time.
        let column = batch.column(*index);
        if CursorType::of(column.data_type()).is_some() {
            for position in positions(column)? {
                append((position != NULL).then_some(position.to_le_bytes().as_slice()));
            }
        } else {
            canonical::visit(column, &mut append)?;
        }
    }

    Ok(encoded.iter().map(|row| hash_bytes(row, key)).collect())
}

pub(super) fn hash_bytes(bytes: &[u8], key: Option<&HashKey>) -> u64 {
    let hash = match key {
        Some(key) => blake3::keyed_hash(key, bytes),
        None => blake3::hash(bytes),
    };
    u64::from_le_bytes(hash.as_bytes().first_chunk().copied().unwrap_or_default())
}
