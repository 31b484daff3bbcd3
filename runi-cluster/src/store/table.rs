//! Typed access to the key-value store.
//!
//! A [`Table`] is a key prefix together with the type of its ids, and the type and the encoding of
//! its values. The layers above the store read and write values only through tables and their
//! [`Key`]s, so using an id or a value of the wrong kind does not compile.
//!
//! Reads see the local replica. Call [`Barn::catch_up`] first for a linearizable read.

use super::{Barn, BarnError, RawEntry, Transaction};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::fmt;
use std::io;
use std::marker::PhantomData;
use std::time::SystemTime;
use uuid::Uuid;

/// An encoding from which values of type `T` can be read.
pub(crate) trait Decode<T> {
    fn decode(bytes: &[u8]) -> io::Result<T>;
}

/// An encoding that can represent every value of type `T`.
pub(crate) trait Encode<T> {
    fn encode(value: &T) -> Vec<u8>;
}

/// JSON, for `serde` types. Serialization can fail, so write with [`Transaction::try_put`].
pub(crate) enum Json {}

impl<T: DeserializeOwned> Decode<T> for Json {
    fn decode(bytes: &[u8]) -> io::Result<T> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

/// Protocol Buffers, for API messages.
pub(crate) enum Protobuf {}

impl<T: Message + Default> Decode<T> for Protobuf {
    fn decode(bytes: &[u8]) -> io::Result<T> {
        T::decode(bytes).map_err(io::Error::other)
    }
}

impl<T: Message> Encode<T> for Protobuf {
    fn encode(value: &T) -> Vec<u8> {
        value.encode_to_vec()
    }
}

/// Strings and byte vectors, stored as they are.
pub(crate) enum Plain {}

impl Decode<String> for Plain {
    fn decode(bytes: &[u8]) -> io::Result<String> {
        Ok(String::from_utf8_lossy(bytes).into_owned())
    }
}

impl<T: AsRef<[u8]>> Encode<T> for Plain {
    fn encode(value: &T) -> Vec<u8> {
        value.as_ref().to_vec()
    }
}

/// A table whose keys carry all of the information.
pub(crate) type KeySet = Table<str, (), Protobuf>;

/// The id `PARENT/CHILD`. Select a parent with [`Table::under`] before accessing a row.
pub(crate) struct Nested<Parent: ?Sized, Child: ?Sized>(PhantomData<Parent>, PhantomData<Child>);

/// All keys with one prefix. Their ids have the type `K`: `str` for a single name, a type from
/// [`super::keys`], or [`Nested`]. Their values have the type `T` and the encoding `E`.
pub(crate) struct Table<K: ?Sized, T, E = Json> {
    prefix: Cow<'static, str>,
    id: PhantomData<K>,
    value: PhantomData<fn() -> (T, E)>,
}

impl<K: ?Sized, T, E> Table<K, T, E> {
    pub(crate) const fn new(prefix: &'static str) -> Self {
        Self {
            prefix: Cow::Borrowed(prefix),
            id: PhantomData,
            value: PhantomData,
        }
    }

    /// The rows whose ids start with `prefix`. Their ids are relative to the new table.
    pub(super) fn with_prefix<Rest: ?Sized>(&self, prefix: &str) -> Table<Rest, T, E> {
        Table {
            prefix: format!("{}{prefix}", self.prefix).into(),
            id: PhantomData,
            value: PhantomData,
        }
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    fn path(&self, id: &str) -> String {
        format!("{}{id}", self.prefix)
    }

    pub(crate) fn key(&self, id: &K) -> Key<T, E>
    where
        K: AsRef<str>,
    {
        Key {
            path: self.path(id.as_ref()).into(),
            id_start: self.prefix.len(),
            value: PhantomData,
        }
    }

    /// All rows, in key order.
    pub(crate) fn rows(&self, barn: &Barn) -> Result<Vec<TableRow<T, E>>, BarnError> {
        self.rows_after(barn, "", usize::MAX)
    }

    /// Up to `limit` rows whose ids sort after `id`. An empty id starts at the first row.
    pub(crate) fn rows_after(
        &self,
        barn: &Barn,
        id: &str,
        limit: usize,
    ) -> Result<Vec<TableRow<T, E>>, BarnError> {
        Ok(self.typed(barn.list(&self.prefix, &self.path(id), limit)?))
    }

    /// Up to `limit` rows whose ids sort before `id`, last first. An empty id starts at the last
    /// row.
    pub(crate) fn rows_before(
        &self,
        barn: &Barn,
        id: &str,
        limit: usize,
    ) -> Result<Vec<TableRow<T, E>>, BarnError> {
        let before = if id.is_empty() {
            String::new()
        } else {
            self.path(id)
        };
        Ok(self.typed(barn.list_back(&self.prefix, &before, limit)?))
    }

    fn typed(&self, entries: Vec<RawEntry>) -> Vec<TableRow<T, E>> {
        entries
            .into_iter()
            .map(|entry| TableRow::new(entry, self.prefix.len()))
            .collect()
    }

    /// Whether a row may have changed after `revision`. Also true if the change history no longer
    /// reaches back that far.
    pub(crate) fn changed_since(&self, barn: &Barn, revision: u64) -> bool {
        barn.changes(revision, &self.prefix)
            .is_none_or(|changes| !changes.is_empty())
    }
}

impl<Parent: AsRef<str> + ?Sized, Child: ?Sized, T, E> Table<Nested<Parent, Child>, T, E> {
    /// The rows of one parent. Their ids are relative to the new table.
    pub(crate) fn under(&self, parent: &Parent) -> Table<Child, T, E> {
        self.with_prefix(&format!("{}/", parent.as_ref()))
    }
}

impl<T, E> Table<str, T, E> {
    /// Generates UUIDv7 ids. They always sort after the stored ids, even if the clock of an earlier
    /// leader was ahead.
    pub(crate) fn new_ids(
        &self,
        barn: &Barn,
    ) -> Result<impl Iterator<Item = String> + use<T, E>, BarnError> {
        let newest = self.rows_before(barn, "", 1)?.pop();
        let mut last: Uuid = newest
            .and_then(|row| row.id().parse().ok())
            .unwrap_or_default();

        Ok(std::iter::repeat_with(move || {
            let now = Uuid::now_v7();
            // The first 48 bits are milliseconds.
            let next_millisecond = ((last.as_u128() >> 80) + 1) << 80;
            last = if now > last {
                now
            } else {
                Uuid::from_u128(next_millisecond | (now.as_u128() & ((1 << 80) - 1)))
            };
            last.to_string()
        }))
    }
}

impl<K: ?Sized, T, E: Decode<T>> Table<K, T, E> {
    /// The value with this id, and the revision of its last change.
    pub(crate) fn get(&self, barn: &Barn, id: &K) -> Result<Option<(T, u64)>, BarnError>
    where
        K: AsRef<str>,
    {
        self.key(id).get(barn)
    }

    /// All values, in key order.
    pub(crate) fn values(&self, barn: &Barn) -> Result<Vec<T>, BarnError> {
        self.rows(barn)?.iter().map(TableRow::decode).collect()
    }
}

/// A row and the expiry time of its lease.
type LeasedRow<T, E> = (TableRow<T, E>, SystemTime);

/// The key of one value with the type `T` and the encoding `E`.
pub(crate) struct Key<T, E = Json> {
    path: Cow<'static, str>,
    id_start: usize,
    value: PhantomData<fn() -> (T, E)>,
}

impl<T, E> Key<T, E> {
    /// A singleton key that belongs to no table.
    pub(crate) const fn new(path: &'static str) -> Self {
        Self {
            path: Cow::Borrowed(path),
            id_start: 0,
            value: PhantomData,
        }
    }

    /// Reads the row without decoding its value.
    pub(crate) fn row(&self, barn: &Barn) -> Result<Option<TableRow<T, E>>, BarnError> {
        Ok(barn
            .get(&self.path)?
            .map(|entry| TableRow::new(entry, self.id_start)))
    }

    /// Reads a leased row and its expiry time. Returns `None` as soon as the lease has expired.
    pub(crate) fn leased_row(&self, barn: &Barn) -> Result<Option<LeasedRow<T, E>>, BarnError> {
        Ok(barn
            .get_leased(&self.path)?
            .map(|(entry, until)| (TableRow::new(entry, self.id_start), until)))
    }
}

impl<T, E: Decode<T>> Key<T, E> {
    /// The value, and the revision of its last change.
    pub(crate) fn get(&self, barn: &Barn) -> Result<Option<(T, u64)>, BarnError> {
        self.row(barn)?
            .map(|row| Ok((row.decode()?, row.revision)))
            .transpose()
    }

    /// The value without its revision.
    pub(crate) fn value(&self, barn: &Barn) -> Result<Option<T>, BarnError> {
        Ok(self.get(barn)?.map(|(value, _)| value))
    }

    /// The value, revision and expiry time of a key whose lease has not expired.
    pub(crate) fn get_leased(
        &self,
        barn: &Barn,
    ) -> Result<Option<(T, u64, SystemTime)>, BarnError> {
        self.leased_row(barn)?
            .map(|(row, until)| Ok((row.decode()?, row.revision, until)))
            .transpose()
    }
}

impl<T, E> fmt::Display for Key<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.path)
    }
}

impl<T, E> From<Key<T, E>> for String {
    fn from(key: Key<T, E>) -> Self {
        key.path.into_owned()
    }
}

impl<T, E> From<&Key<T, E>> for String {
    fn from(key: &Key<T, E>) -> Self {
        key.to_string()
    }
}

/// A stored value. It is decoded on demand, because many scans need only keys and revisions.
pub(crate) struct TableRow<T, E = Json> {
    /// The full key, including the prefix of the table.
    pub key: String,
    /// The revision of the last change.
    pub revision: u64,
    pub bytes: Vec<u8>,
    id_start: usize,
    value: PhantomData<fn() -> (T, E)>,
}

impl<T, E> TableRow<T, E> {
    fn new(entry: RawEntry, id_start: usize) -> Self {
        Self {
            key: entry.key,
            revision: entry.revision,
            bytes: entry.value,
            id_start,
            value: PhantomData,
        }
    }

    /// The key without the prefix of the table that it was read from.
    pub(crate) fn id(&self) -> &str {
        self.key.get(self.id_start..).unwrap_or_default()
    }

    pub(crate) fn decode(&self) -> Result<T, BarnError>
    where
        E: Decode<T>,
    {
        self.project()
    }

    /// Decodes into a type that has a subset of the fields of `T`.
    pub(crate) fn project<P>(&self) -> Result<P, BarnError>
    where
        E: Decode<P>,
    {
        E::decode(&self.bytes).map_err(|error| {
            io::Error::other(format!("`{}` cannot be read: {error}", self.key)).into()
        })
    }
}

impl Transaction {
    #[must_use]
    pub(crate) fn put<T, E: Encode<T>>(self, key: &Key<T, E>, value: &T) -> Self {
        self.put_bytes(key, E::encode(value))
    }

    /// Stores a JSON value. Fails if the value cannot be serialized.
    pub(crate) fn try_put<T: Serialize>(self, key: &Key<T>, value: &T) -> Result<Self, BarnError> {
        Ok(self.put_bytes(key, to_json(value)?))
    }
}

pub(crate) fn to_json(value: &impl Serialize) -> Result<Vec<u8>, BarnError> {
    serde_json::to_vec(value).map_err(|error| io::Error::other(error).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tests::{open, runtime};

    #[test]
    fn scans_stay_within_their_table_and_use_relative_ids() {
        const NUMBERS: Table<Nested<str, str>, u32> = Table::new("numbers/");
        let ids = |rows: Vec<TableRow<u32>>| rows.iter().map(TableRow::id).collect::<String>();
        let directory = tempfile::tempdir().unwrap();

        runtime().block_on(async {
            let barn = open(directory.path()).await;
            for (parent, id, value) in [
                ("a", "x", 1),
                ("b", "x", 2),
                ("b", "y", 3),
                ("b", "z", 4),
                ("bc", "x", 5),
            ] {
                let write = Transaction::default().try_put(&NUMBERS.under(parent).key(id), &value);
                barn.commit(write.unwrap()).await.unwrap();
            }

            let table = NUMBERS.under("b");
            assert_eq!(table.values(&barn).unwrap(), [2, 3, 4]);
            assert_eq!(ids(table.rows_after(&barn, "x", 9).unwrap()), "yz");
            assert_eq!(ids(table.rows_before(&barn, "z", 9).unwrap()), "yx");
            assert_eq!(ids(table.rows_before(&barn, "", 1).unwrap()), "z");

            let (_, last_change) = table.get(&barn, "z").unwrap().unwrap();
            assert!(table.changed_since(&barn, last_change - 1));
            assert!(!table.changed_since(&barn, last_change));
            barn.close().await;
        });
    }
}
