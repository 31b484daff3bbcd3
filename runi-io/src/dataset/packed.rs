//! A sorted map for the parts of a state that grow with its history.
//!
//! A load reads and rewrites the whole state, but changes only a few of its entries. So the entries
//! are stored in pages. A page is decoded on first use, shared between clones, and encoded again
//! only if it has changed.
//!
//! A page stores each field as a column with
//! [frame-of-reference encoding](https://doi.org/10.1109/ICDE.1998.655800). A field that is the same
//! in all entries of a page, such as the code of consecutive intervals, takes no space per entry.
//!
//! ```text
//! map     = page (" " page)*
//! page    = Base64 of: column+, number of entries (2 bytes)
//! column  = minimum (8 bytes), width (1 byte), each value minus the minimum (width bytes)
//! ```
//!
//! The first column has the keys. All numbers are little-endian.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, OnceLock};

/// A page with more entries is split in two.
const MAX_PAGE_ENTRIES: usize = 512;

/// The bytes of a column before its values. They are a whole number of Base64 groups.
const HEADER_BYTES: usize = 9;

/// A key of a [`PackedMap`].
pub trait PackedKey: Copy + Ord {
    /// A number with the same order as the keys.
    fn pack(self) -> u64;

    /// The inverse of [`PackedKey::pack`]. `None` if no key has this number.
    fn unpack(word: u64) -> Option<Self>;
}

/// A value of a [`PackedMap`].
pub trait PackedValue: Copy {
    /// An array with one number for each field.
    type Words: AsRef<[u64]> + AsMut<[u64]> + Default;

    fn pack(&self) -> Self::Words;

    fn unpack(words: Self::Words) -> Self;
}

/// A sorted map that is cheap to clone, to change in one place, and to serialize again. Its methods
/// behave like those of [`BTreeMap`](std::collections::BTreeMap).
#[derive(Clone)]
pub struct PackedMap<K, V> {
    /// In the order of their keys. None is empty.
    pages: Vec<Arc<Page<K, V>>>,
}

/// Text that is not an encoded [`PackedMap`].
#[derive(Debug, thiserror::Error)]
#[error("a page of packed entries has an invalid header")]
pub struct InvalidPage;

/// At least one of `text` and `entries` is set.
#[derive(Clone)]
struct Page<K, V> {
    first: K,
    text: OnceLock<Box<str>>,
    entries: OnceLock<Vec<(K, V)>>,
}

impl<K: PackedKey, V: PackedValue> PackedMap<K, V> {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    /// Decodes all pages.
    #[must_use]
    pub fn len(&self) -> usize {
        self.pages.iter().map(|page| page.entries().len()).sum()
    }

    #[must_use]
    pub fn get(&self, key: &K) -> Option<&V> {
        let (page, index) = self.find(key)?;
        Some(&self.pages.get(page)?.entries().get(index)?.1)
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (page, index) = self.find(key)?;
        Some(&mut self.entries_mut(page)?.get_mut(index)?.1)
    }

    #[must_use]
    pub fn contains_key(&self, key: &K) -> bool {
        self.find(key).is_some()
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        if let Some(stored) = self.get_mut(&key) {
            return Some(std::mem::replace(stored, value));
        }

        let page = self.page_for(&key);
        let mut entries = self.take_page(page);
        let index = entries.partition_point(|(other, _)| *other < key);
        entries.insert(index, (key, value));
        self.insert_pages(page, entries);
        None
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (page, index) = self.find(key)?;

        let mut entries = self.take_page(page);
        let (_, value) = entries.remove(index);
        self.insert_pages(page, entries);
        Some(value)
    }

    pub fn clear(&mut self) {
        self.pages.clear();
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &V) -> bool) {
        for page in std::mem::take(&mut self.pages) {
            let mut kept = page.entries().to_vec();
            kept.retain(|(key, value)| keeps(key, value));

            if kept.len() == page.entries().len() {
                self.pages.push(page);
            } else {
                self.pages.extend(Page::of(kept));
            }
        }
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        entries_of(&self.pages)
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.pages
            .iter_mut()
            .filter_map(|page| Arc::make_mut(page).entries_mut())
            .flatten()
            .map(|(_, value)| value)
    }

    /// The greatest key that is less than `key`.
    #[must_use]
    pub fn key_before(&self, key: K) -> Option<K> {
        let pages = self.pages.get(..=self.page_for(&key))?;
        let mut keys = entries_of(pages).map(|(other, _)| *other);
        keys.rfind(|other| *other < key)
    }

    /// The keys that are greater than `key`, in ascending order.
    pub fn keys_after(&self, key: K) -> impl Iterator<Item = K> {
        let pages = self.pages.get(self.page_for(&key)..).unwrap_or_default();
        let keys = entries_of(pages).map(|(other, _)| *other);
        keys.filter(move |other| *other > key)
    }

    /// The index of the only page that can have `key`, or 0 if there are no pages.
    fn page_for(&self, key: &K) -> usize {
        let later = self.pages.partition_point(|page| page.first <= *key);
        later.saturating_sub(1)
    }

    /// The index of the page that has `key`, and the index of its entry.
    fn find(&self, key: &K) -> Option<(usize, usize)> {
        let page = self.page_for(key);
        let entries = self.pages.get(page)?.entries();
        let index = entries.binary_search_by_key(key, |(key, _)| *key).ok()?;
        Some((page, index))
    }

    fn entries_mut(&mut self, page: usize) -> Option<&mut Vec<(K, V)>> {
        Arc::make_mut(self.pages.get_mut(page)?).entries_mut()
    }

    /// Removes a page if it exists, and returns its entries.
    fn take_page(&mut self, page: usize) -> Vec<(K, V)> {
        let Some(entries) = self.entries_mut(page).map(std::mem::take) else {
            return Vec::new();
        };
        self.pages.remove(page);
        entries
    }

    /// Stores the entries in as many pages as they need, starting at this index.
    fn insert_pages(&mut self, index: usize, mut entries: Vec<(K, V)>) {
        let kept = if entries.len() > MAX_PAGE_ENTRIES {
            entries.len() / 2
        } else {
            entries.len()
        };
        let rest = entries.split_off(kept);

        let pages = [entries, rest].into_iter().filter_map(Page::of);
        self.pages.splice(index..index, pages);
    }
}

fn entries_of<K: PackedKey, V: PackedValue>(
    pages: &[Arc<Page<K, V>>],
) -> impl DoubleEndedIterator<Item = (&K, &V)> {
    let entries = pages.iter().flat_map(|page| page.entries());
    entries.map(|(key, value)| (key, value))
}

impl<K: PackedKey, V: PackedValue> Page<K, V> {
    /// `None` if there are no entries.
    fn of(entries: Vec<(K, V)>) -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            first: entries.first()?.0,
            text: OnceLock::new(),
            entries: entries.into(),
        }))
    }

    /// Decodes only the minimum of the first column, which is the first key.
    fn parse(text: &str) -> Option<Arc<Self>> {
        let header = BASE64_STANDARD.decode(text.get(..HEADER_BYTES / 3 * 4)?);
        let (minimum, _) = parse_header(&header.ok()?)?;

        Some(Arc::new(Self {
            first: K::unpack(minimum)?,
            text: OnceLock::from(Box::from(text)),
            entries: OnceLock::new(),
        }))
    }

    /// The checksum of the state has already ruled out damage, so only a forged page can fail to
    /// decode. It reads as empty, which its author could as well have written.
    fn entries(&self) -> &[(K, V)] {
        self.entries
            .get_or_init(|| decode(self.text()).unwrap_or_default())
    }

    /// Always `Some`. The keys must not be changed.
    fn entries_mut(&mut self) -> Option<&mut Vec<(K, V)>> {
        self.entries();
        self.text.take();
        self.entries.get_mut()
    }

    fn text(&self) -> &str {
        let entries = || self.entries.get().map_or(&[][..], Vec::as_slice);
        self.text.get_or_init(|| encode(entries()).into())
    }
}

fn encode<K: PackedKey, V: PackedValue>(entries: &[(K, V)]) -> String {
    let mut bytes = Vec::new();
    let keys: Vec<u64> = entries.iter().map(|(key, _)| key.pack()).collect();
    encode_column(&mut bytes, &keys);

    let rows: Vec<V::Words> = entries.iter().map(|(_, value)| value.pack()).collect();
    for field in 0..V::Words::default().as_ref().len() {
        let values: Vec<u64> = rows.iter().map(|row| row.as_ref()[field]).collect();
        encode_column(&mut bytes, &values);
    }

    // The length comes last, so that the first key is at a fixed offset.
    bytes.extend_from_slice(&(entries.len() as u16).to_le_bytes());
    BASE64_STANDARD.encode(bytes)
}

fn encode_column(bytes: &mut Vec<u8>, values: &[u64]) {
    let minimum = values.iter().copied().min().unwrap_or(0);
    let range = values
        .iter()
        .map(|value| value - minimum)
        .max()
        .unwrap_or(0);
    let width = (u64::BITS - range.leading_zeros()).div_ceil(8) as usize;

    bytes.extend_from_slice(&minimum.to_le_bytes());
    bytes.push(width as u8);
    for value in values {
        bytes.extend_from_slice(&(value - minimum).to_le_bytes()[..width]);
    }
}

fn decode<K: PackedKey, V: PackedValue>(text: &str) -> Option<Vec<(K, V)>> {
    let bytes = BASE64_STANDARD.decode(text).ok()?;
    let (mut rest, length) = bytes.split_last_chunk()?;
    let length = usize::from(u16::from_le_bytes(*length));
    if length > MAX_PAGE_ENTRIES {
        return None;
    }

    let keys = Column::read(&mut rest, length)?;
    let fields = 0..V::Words::default().as_ref().len();
    let columns: Vec<Column<'_>> = fields
        .map(|_| Column::read(&mut rest, length))
        .collect::<Option<_>>()?;

    let mut entries = Vec::with_capacity(length);
    for index in 0..length {
        let mut words = V::Words::default();
        for (word, column) in words.as_mut().iter_mut().zip(&columns) {
            *word = column.get(index);
        }
        entries.push((K::unpack(keys.get(index))?, V::unpack(words)));
    }
    Some(entries)
}

/// The minimum and the width of a column.
fn parse_header(bytes: &[u8]) -> Option<(u64, usize)> {
    let (minimum, rest) = bytes.split_first_chunk()?;
    let width = usize::from(*rest.first()?);
    (width <= 8).then_some((u64::from_le_bytes(*minimum), width))
}

/// One field of all entries in a page.
struct Column<'a> {
    minimum: u64,
    width: usize,
    offsets: &'a [u8],
}

impl<'a> Column<'a> {
    /// Removes a column with `length` values from the start of `bytes`.
    fn read(bytes: &mut &'a [u8], length: usize) -> Option<Self> {
        let (minimum, width) = parse_header(bytes.split_off(..HEADER_BYTES)?)?;
        let offsets = bytes.split_off(..length * width)?;

        Some(Self {
            minimum,
            width,
            offsets,
        })
    }

    fn get(&self, index: usize) -> u64 {
        let bytes = &self.offsets[index * self.width..][..self.width];
        let offset = bytes
            .iter()
            .rfold(0, |offset, byte| offset << 8 | u64::from(*byte));
        self.minimum.wrapping_add(offset)
    }
}

impl<K, V> Default for PackedMap<K, V> {
    fn default() -> Self {
        Self { pages: Vec::new() }
    }
}

impl<K: PackedKey, V: PackedValue> FromIterator<(K, V)> for PackedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

impl<K: PackedKey, V: PackedValue + PartialEq> PartialEq for PackedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let pages = self.pages.iter().map(Arc::as_ptr);
        pages.eq(other.pages.iter().map(Arc::as_ptr)) || self.iter().eq(other.iter())
    }
}

impl<K: PackedKey, V: PackedValue + Eq> Eq for PackedMap<K, V> {}

impl<K: PackedKey + fmt::Debug, V: PackedValue + fmt::Debug> fmt::Debug for PackedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: PackedKey, V: PackedValue> fmt::Display for PackedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for page in &self.pages {
            write!(f, "{separator}{}", page.text())?;
            separator = " ";
        }
        Ok(())
    }
}

impl<K: PackedKey, V: PackedValue> FromStr for PackedMap<K, V> {
    type Err = InvalidPage;

    fn from_str(text: &str) -> Result<Self, InvalidPage> {
        let pages = text.split_terminator(' ').map(Page::parse);
        Ok(Self {
            pages: pages.collect::<Option<_>>().ok_or(InvalidPage)?,
        })
    }
}

impl<K: PackedKey, V: PackedValue> Serialize for PackedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de, K: PackedKey, V: PackedValue> Deserialize<'de> for PackedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    type Map = PackedMap<u64, [u64; 2]>;

    impl PackedKey for u64 {
        fn pack(self) -> u64 {
            self
        }

        fn unpack(word: u64) -> Option<Self> {
            Some(word)
        }
    }

    impl PackedValue for [u64; 2] {
        type Words = Self;

        fn pack(&self) -> Self {
            *self
        }

        fn unpack(words: Self) -> Self {
            words
        }
    }

    #[derive(Debug, Clone)]
    enum Operation {
        /// Inserts this many consecutive keys, whose second field has at most `bits` bits.
        Insert {
            start: u64,
            count: u64,
            bits: u32,
        },
        Remove {
            start: u64,
            count: u64,
        },
        RetainMultiples(u64),
        Increment,
        Reparse,
    }

    fn operation() -> impl Strategy<Value = Operation> {
        let range = || (0..2000_u64, 1..900_u64);
        prop_oneof![
            3 => (range(), 1..=64_u32)
                .prop_map(|((start, count), bits)| Operation::Insert { start, count, bits }),
            1 => range().prop_map(|(start, count)| Operation::Remove { start, count }),
            1 => (1..4_u64).prop_map(Operation::RetainMultiples),
            1 => Just(Operation::Increment),
            2 => Just(Operation::Reparse),
        ]
    }

    fn apply(operation: &Operation, map: &mut Map, model: &mut BTreeMap<u64, [u64; 2]>) {
        match *operation {
            Operation::Insert { start, count, bits } => {
                for key in start..start + count {
                    let value = [
                        start,
                        key.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - bits),
                    ];
                    assert_eq!(map.insert(key, value), model.insert(key, value));
                }
            }
            Operation::Remove { start, count } => {
                for key in start..start + count {
                    assert_eq!(map.remove(&key), model.remove(&key));
                }
            }
            Operation::RetainMultiples(factor) => {
                map.retain(|key, _| key % factor == 0);
                model.retain(|key, _| key % factor == 0);
            }
            Operation::Increment => {
                map.values_mut().for_each(|value| value[0] += 1);
                model.values_mut().for_each(|value| value[0] += 1);
            }
            Operation::Reparse => *map = map.to_string().parse().unwrap(),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn behaves_like_a_btree_map(
            history in prop::collection::vec((operation(), 0..3000_u64), 1..12),
        ) {
            let (mut map, mut model) = (Map::default(), BTreeMap::new());
            for (operation, key) in history {
                let (clone, before) = (map.clone(), model.clone());
                apply(&operation, &mut map, &mut model);

                prop_assert_eq!(map.get(&key), model.get(&key));
                prop_assert_eq!(map.key_before(key), model.range(..key).next_back().map(|it| *it.0));
                prop_assert!(map.keys_after(key).eq(model.range(key + 1..).map(|it| *it.0)));
                prop_assert!(map.iter().eq(&model));
                prop_assert_eq!(map.is_empty(), model.is_empty());
                prop_assert!(clone.iter().eq(&before));
            }
        }

        #[test]
        fn a_forged_page_does_not_panic(index in 0..60_usize, byte: u8, length in 0..=60_usize) {
            let map: Map = (0..5).map(|key| (key, [7, key << 20])).collect();
            let mut bytes = BASE64_STANDARD.decode(map.to_string()).unwrap();
            bytes.resize(length.max(index + 1), 0);
            bytes[index] = byte;

            if let Ok(mut forged) = BASE64_STANDARD.encode(bytes).parse::<Map>() {
                forged.insert(3, [1, 1]);
                forged.remove(&4);
                prop_assert!(forged.to_string().parse::<Map>().is_ok());
            }
        }
    }

    #[test]
    fn the_stored_encoding_does_not_change() {
        let stored = "AQAAAAAAAAABAAEHAAAAAAAAAAAKAAAAAAAAAAIAACIBAgA=";
        let entries = [(1, [7, 10]), (2, [7, 300])];

        assert_eq!(entries.into_iter().collect::<Map>().to_string(), stored);
        assert_eq!(stored.parse::<Map>().unwrap().get(&2), Some(&[7, 300]));
    }

    #[test]
    fn adding_an_entry_decodes_one_page() {
        let map: Map = (0..10_000).map(|key| (key, [7, 7])).collect();
        let text = map.to_string();
        assert!(text.len() < 20_000, "constant fields take no space");

        let mut map: Map = text.parse().unwrap();
        map.insert(10_000, [7, 7]);
        assert_eq!(map.to_string().parse::<Map>().unwrap().len(), 10_001);

        let decoded = map.pages.iter().filter(|page| page.entries.get().is_some());
        assert_eq!(decoded.count(), 1);
    }
}
