//! Collects statistics about one column in limited memory, and guesses its type.

use super::guess::percentage;
use super::value::{NULL_WORDS, ValueKind, classify, format, pattern};
use runi_model::text::quoted;
use runi_model::types::{DataType, TimeUnit};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The maximum number of distinct values whose hashes are stored, to find duplicates. All columns
/// share it.
pub(super) const MAX_HASHES: usize = 2_000_000;
/// The maximum number of distinct values that are stored as text, to find enums.
const MAX_DISTINCT_VALUES: usize = 24;

#[derive(Debug, Default)]
pub(super) struct ValueProfile {
    /// The number of cells that are neither empty nor a word that often means null.
    values: u64,
    /// The number of cells for each word that often means null.
    null_words: BTreeMap<String, u64>,
    integers: u64,
    digit_strings: u64,
    decimals: u64,
    floats: u64,
    booleans: u64,
    dates: u64,
    times: u64,
    /// The number of timestamps without and with an offset.
    timestamps: [u64; 2],
    max_fraction_digits: u8,
    /// The maximum number of digits before the point.
    digits_before: u8,
    /// The minimum and maximum number of digits after the point.
    scale: Option<(u8, u8)>,
    /// The minimum and maximum integer.
    pub(super) range: Option<(i128, i128)>,
    formats: BTreeMap<&'static str, u64>,
    pub(super) max_length: usize,
    /// The patterns of the first few strings, for remarks.
    text_patterns: Vec<String>,
    /// The hashes of all values, until there are too many or a duplicate is found.
    hashes: HashSet<u64, BuildHasherDefault<DefaultHasher>>,
    has_duplicates: bool,
    has_too_many_hashes: bool,
    /// The distinct values, until there are too many.
    distinct: BTreeSet<String>,
    has_too_many_distinct: bool,
}

impl ValueProfile {
    pub(super) fn add(&mut self, text: &str) {
        if NULL_WORDS.contains(&text) {
            *self.null_words.entry(text.to_owned()).or_default() += 1;
            return;
        }

        self.values += 1;
        self.max_length = self.max_length.max(text.chars().count());
        self.remember(text);

        match classify(text) {
            ValueKind::Integer(value) => {
                self.integers += 1;
                self.range = Some(self.range.map_or((value, value), |(min, max)| {
                    (min.min(value), max.max(value))
                }));
            }
            ValueKind::DigitString => self.digit_strings += 1,
            ValueKind::Decimal(before, behind) => {
                self.decimals += 1;
                self.digits_before = self.digits_before.max(before);
                self.scale = Some(self.scale.map_or((behind, behind), |(min, max)| {
                    (min.min(behind), max.max(behind))
                }));
            }
            ValueKind::Float => self.floats += 1,
            ValueKind::Boolean => self.booleans += 1,
            ValueKind::Date => self.dates += 1,
            ValueKind::Time => self.times += 1,
            ValueKind::Timestamp(zoned, digits) => {
                let [plain, with] = &mut self.timestamps;
                *(if zoned { with } else { plain }) += 1;
                self.max_fraction_digits = self.max_fraction_digits.max(digits);
            }
            ValueKind::Text => {
                if let Some(format) = format(text) {
                    *self.formats.entry(format).or_default() += 1;
                }
                let pattern = pattern(text);
                if self.text_patterns.len() < 3 && !self.text_patterns.contains(&pattern) {
                    self.text_patterns.push(pattern);
                }
            }
        }
    }

    fn remember(&mut self, text: &str) {
        if !self.has_too_many_hashes {
            let hash = self.hashes.hasher().hash_one(text);
            self.has_duplicates |= !self.hashes.insert(hash);
            // A column with duplicates cannot be a key, so the hashes are no longer needed.
            if self.has_duplicates && self.hashes.len() > MAX_DISTINCT_VALUES {
                self.limit_hashes(0);
            }
        }
        if self.has_too_many_distinct || self.distinct.contains(text) {
            return;
        }
        if self.distinct.len() >= MAX_DISTINCT_VALUES || text.len() > 64 {
            self.has_too_many_distinct = true;
            self.distinct.clear();
        } else {
            self.distinct.insert(text.to_owned());
        }
    }

    /// Removes the hashes if there are more than `most`. Returns how many hashes are left for other
    /// columns.
    pub(super) fn limit_hashes(&mut self, most: usize) -> usize {
        if self.hashes.len() > most {
            self.has_too_many_hashes = true;
            self.hashes = HashSet::default();
        }
        most - self.hashes.len()
    }

    /// The number of values, if the words in `nulls` mean null.
    pub(super) fn values(&self, nulls: &[String]) -> u64 {
        let not_null: u64 = self
            .null_words
            .iter()
            .filter(|(word, _)| !nulls.contains(word))
            .map(|(_, count)| count)
            .sum();
        self.values + not_null
    }

    /// Words that may mean null but can also be values: `NA` is the code of a country.
    pub(super) fn possible_nulls(&self, nulls: &[String]) -> Vec<String> {
        self.null_words
            .keys()
            .filter(|word| !nulls.contains(word))
            .cloned()
            .collect()
    }

    /// Whether no value occurs twice. Returns `false` if there were too many values to know.
    pub(super) fn is_unique(&self, nulls: &[String]) -> bool {
        !self.has_duplicates
            && !self.has_too_many_hashes
            && self.values > 0
            && self
                .null_words
                .iter()
                .all(|(word, n)| nulls.contains(word) || *n <= 1)
    }

    /// The distinct values, if there are only a few.
    pub(super) fn distinct_values(&self, nulls: &[String]) -> Option<Vec<String>> {
        let mut distinct = self.distinct.clone();
        distinct.extend(self.possible_nulls(nulls));
        (!self.has_too_many_distinct).then(|| distinct.into_iter().collect())
    }

    /// The format that all values have, if there is one.
    pub(super) fn format(&self, nulls: &[String]) -> Option<&'static str> {
        self.formats
            .iter()
            .find(|(_, count)| **count == self.values(nulls))
            .map(|(format, _)| *format)
    }

    /// The words that mean null, since all other values of the column have the same type, which is
    /// not text.
    pub(super) fn nulls(&self) -> Vec<String> {
        if self.common_type().is_some() {
            self.null_words.keys().cloned().collect()
        } else {
            Vec::new()
        }
    }

    /// The type that all values have; `None` for text.
    fn common_type(&self) -> Option<DataType> {
        let numbers = self.integers + self.decimals + self.floats;
        let all = |count: u64| count == self.values && count > 0;
        let [plain, zoned] = self.timestamps;
        let unit = if self.max_fraction_digits > 6 {
            TimeUnit::Nanosecond
        } else {
            TimeUnit::Microsecond
        };

        if all(self.integers) {
            let (min, max) = self.range?;
            return Some(match (max > i128::from(i64::MAX), min < 0) {
                (false, _) => DataType::Int64,
                (true, false) => DataType::UInt64,
                // Some values are negative and others above 2^63: no integer type holds both.
                (true, true) => DataType::Decimal {
                    precision: 20,
                    scale: 0,
                },
            });
        }

        if all(self.decimals) && self.values >= 20 {
            return Some(match self.scale {
                // Money is written with the same number of digits everywhere; measurements are not.
                Some((min, max)) if min == max && max <= 4 && self.digits_before <= 12 => {
                    DataType::Decimal {
                        precision: 18,
                        scale: i8::try_from(max).unwrap_or(0),
                    }
                }
                _ => DataType::Float64,
            });
        }

        let types = [
            (numbers, DataType::Float64),
            (self.booleans, DataType::Boolean),
            (self.dates, DataType::Date),
            (self.times, DataType::Time),
            (plain, DataType::Timestamp { unit, zone: None }),
            (
                zoned,
                DataType::Timestamp {
                    unit,
                    zone: Some("UTC".to_owned()),
                },
            ),
        ];
        types
            .into_iter()
            .find(|(count, _)| all(*count))
            .map(|(_, ty)| ty)
    }

    /// Guesses the type. Also returns a remark if the values are text, but many of them look like
    /// another type.
    pub(super) fn guess_type(&self) -> (DataType, Vec<String>) {
        if let Some(ty) = self.common_type() {
            return (ty, Vec::new());
        }

        if self.digit_strings > 0 && self.digit_strings + self.integers == self.values {
            let count = self.digit_strings;
            let remark = format!(
                "only digits, but {count} values would change as numbers (leading zeros, or too \
                 many digits)"
            );
            return (DataType::String, vec![remark]);
        }

        let [plain, zoned] = self.timestamps;
        let kinds = [
            (self.integers + self.decimals + self.floats, "numbers"),
            (self.dates, "dates"),
            (plain, "timestamps without an offset"),
            (zoned, "timestamps with an offset"),
            (self.booleans, "`true` or `false`"),
        ];
        // Report near misses: a few invalid cells made the column text.
        let Some((count, kind)) = kinds
            .into_iter()
            .max()
            .filter(|(count, _)| *count * 2 > self.values)
        else {
            return (DataType::String, Vec::new());
        };

        let mut remark = format!(
            "{} of the values are {kind}",
            percentage(count, self.values)
        );
        if !self.text_patterns.is_empty() {
            remark += &format!("; others look like {}", quoted(&self.text_patterns));
        }
        (DataType::String, vec![remark])
    }
}
