//! Maps the entries of a JSON object to the fields of the schema.

use super::extra::ExtraKeys;
use crate::text::{Marks, Refusal, Span, TextFormat};
use runi_io::cell::{Cell, Kind};
use runi_io::json::{Entries, Scanner};
use runi_io::rows::RawCell;
use runi_io::source::{Drift, Names};
use std::collections::HashMap;
use std::sync::Arc;

/// What a key of a JSON object means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Key {
    /// The name of the field with this index.
    Field(usize),
    /// An old name of a field. It is only used for objects without the current name.
    OldName(usize),
    /// The contract does not have the key, and its drift is already reported.
    Ignored,
}

/// The keys of a source. The fields come first, in the order of the schema.
#[derive(Debug, Default)]
pub(crate) struct Keys {
    pub(crate) names: Names,
    pub(crate) meanings: Vec<Key>,
    /// The names in JSON. `None` if they need escapes.
    quoted: Vec<Option<Vec<u8>>>,
}

impl Keys {
    pub(crate) fn push(&mut self, name: &str, meaning: Key) {
        let quoted = serde_json::to_vec(name)
            .ok()
            .filter(|quoted| quoted.len() == name.len() + 2);
        self.names.push(name.to_owned());
        self.meanings.push(meaning);
        self.quoted.push(quoted);
    }

    /// Adds the unknown keys among `seen`, whose drift is already reported.
    pub(crate) fn ignore_others(&mut self, seen: &Names) {
        let others: Vec<&str> = seen
            .iter()
            .filter(|key| self.names.find(key.as_bytes(), 0).is_none())
            .collect();
        others
            .into_iter()
            .for_each(|key| self.push(key, Key::Ignored));
    }
}

/// The format of one file.
#[derive(Debug)]
pub(crate) struct JsonFormat {
    keys: Arc<Keys>,
    /// The number of fields in the schema.
    width: usize,
    /// `None` without a contract.
    extra: Option<ExtraKeys>,
}

impl JsonFormat {
    pub(crate) fn new(keys: Arc<Keys>, width: usize, extra: Option<ExtraKeys>) -> Self {
        Self { keys, width, extra }
    }
}

/// Stores the values of one object in a row.
struct Row<'a> {
    data: &'a [u8],
    keys: &'a Keys,
    /// The key that is probably next, because most objects of a file have the same order.
    next: usize,
    cells: &'a mut [Cell],
    seen: Seen,
    /// A duplicate key. The record is malformed, because either value could be the right one.
    duplicate: Option<usize>,
    /// The keys that are not in `keys`.
    unknown: Vec<Cell>,
}

/// One bit for each key. Only objects of contracts with more than 128 keys need an allocation.
#[derive(Default)]
struct Seen {
    first: u128,
    others: Vec<u64>,
}

impl Seen {
    #[inline]
    fn contains(&self, key: usize) -> bool {
        match key {
            0..128 => self.first >> key & 1 == 1,
            _ => self
                .others
                .get(key / 64)
                .is_some_and(|word| word >> (key % 64) & 1 == 1),
        }
    }

    #[inline]
    fn insert(&mut self, key: usize) {
        if key < 128 {
            self.first |= 1 << key;
            return;
        }
        if self.others.len() <= key / 64 {
            self.others.resize(key / 64 + 1, 0);
        }
        if let Some(word) = self.others.get_mut(key / 64) {
            *word |= 1 << (key % 64);
        }
    }
}

impl Entries for Row<'_> {
    #[inline]
    fn next_key(&self) -> Option<&[u8]> {
        self.keys.quoted.get(self.next)?.as_deref()
    }

    #[inline]
    fn entry(&mut self, key: Cell, value: Cell) {
        let found = self.keys.names.find(&key.value(self.data, b'"'), self.next);
        let Some((index, meaning)) =
            found.and_then(|index| Some((index, *self.keys.meanings.get(index)?)))
        else {
            self.unknown.push(key);
            return;
        };
        self.next = index + 1;
        let field = match meaning {
            Key::Field(field) => field,
            // The index of a field is also that of its current name.
            Key::OldName(field) if !self.seen.contains(field) => field,
            Key::OldName(_) | Key::Ignored => return,
        };
        if self.seen.contains(index) {
            self.duplicate.get_or_insert(index);
        }
        self.seen.insert(index);
        if let Some(slot) = self.cells.get_mut(field) {
            *slot = value;
        }
    }
}

impl TextFormat for JsonFormat {
    fn split(
        &self,
        data: &[u8],
        span: Span,
        _: Marks,
        cells: &mut Vec<Cell>,
    ) -> Result<(), Refusal> {
        let base = cells.len();
        cells.resize(base + self.width, Cell::NULL);
        let mut row = Row {
            data,
            keys: &self.keys,
            next: 0,
            cells: cells.get_mut(base..).unwrap_or_default(),
            seen: Seen::default(),
            duplicate: None,
            unknown: Vec::new(),
        };

        Scanner::new(data, span.start as usize, span.end as usize).record(&mut row)?;
        if let Some(index) = row.duplicate {
            let is_field = !matches!(self.keys.meanings.get(index), Some(Key::Ignored) | None);
            let may_show = is_field || !self.extra.as_ref().is_some_and(ExtraKeys::hides_names);
            return Err(Refusal::Malformed(match may_show {
                true => format!("has the key `{}` twice", self.keys.names.get(index)),
                false => "has a key twice".to_owned(),
            }));
        }

        match &self.extra {
            Some(extra) if !row.unknown.is_empty() => {
                extra.report(row.unknown.iter().map(|key| key.value(data, b'"')))
            }
            _ => Ok(()),
        }
    }

    /// If an unknown key occurs more than once, its last value counts.
    fn raw(&self, record: &[u8]) -> Vec<RawCell> {
        let mut cells: Vec<RawCell> = Vec::new();
        let mut positions: HashMap<String, usize> = HashMap::new();
        // This cannot fail, because its batch has already scanned the record.
        let _ = Scanner::new(record, 0, record.len()).record(&mut |key: Cell, value: Cell| {
            let column = key.text(record, b'"').unwrap_or_default();
            let json = matches!(value.kind(), Kind::Number | Kind::Literal | Kind::Nested);
            let cell = RawCell {
                column: column.clone(),
                text: value.text(record, b'"'),
                json,
            };
            let position = *positions.entry(column).or_insert(cells.len());
            match cells.get_mut(position) {
                Some(earlier) => *earlier = cell,
                None => cells.push(cell),
            }
        });
        cells
    }

    /// Each object has its own keys, and some data sets use values as keys.
    fn names_are_data(&self) -> bool {
        true
    }

    fn quotes_texts(&self) -> bool {
        true
    }

    fn late_drift(&self) -> Vec<Drift> {
        self.extra
            .as_ref()
            .map(ExtraKeys::drift)
            .unwrap_or_default()
    }
}
