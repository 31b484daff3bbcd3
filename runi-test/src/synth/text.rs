//! Generates strings from word lists or patterns.

use super::formats::{self, CheckDigits};
use super::locale::{Locale, ascii, sample};
use super::pattern::{LengthRange, PatternGenerator};
use super::random::{derive, index, shuffle};
use super::semantic_type::{self, SemanticType};
use arrow::array::StringViewArray;
use arrow::datatypes::DataType;
use runi_engine::rules::{COUNTRIES, ColumnBounds};
use runi_model::contract::Field;
use std::collections::HashSet;
use std::fmt::Write;
use std::sync::OnceLock;

/// The maximum number of strings in a precomputed table, chosen to fit in the CPU cache.
const MAX_TABLE: u64 = 1 << 14;
/// Values with two parts draw on this many words for each, so that they fit into a table.
const WORDS_PER_PART: usize = MAX_TABLE.isqrt() as usize;
const HOUSE_NUMBERS: usize = 199;
/// How many patterns of a field are combined with each other.
const MAX_COMBINED: usize = 4;

const ADJECTIVES: &str =
    "red,blue,green,small,large,quick,quiet,bright,early,late,new,plain,round,soft,solid,warm";
const NOUNS: &str = "table,river,garden,window,paper,engine,market,bridge,lamp,basket,ticket,forest,bottle,letter,\
     chair,harbor";

/// One strategy for generating a field's strings. The results may still violate the field's rules.
pub(crate) enum StringGenerator {
    Pattern(PatternGenerator),
    /// One word from each list, followed by `end`. With a `separator`, a numeric suffix keeps
    /// strings distinct after all combinations are used.
    Words {
        lists: Vec<Vec<String>>,
        separator: Option<&'static str>,
        end: &'static str,
        /// All combinations, computed lazily for large batches.
        table: OnceLock<StringViewArray>,
    },
}

impl StringGenerator {
    /// The candidate generators for a field, most realistic first. `patterns` are derived from
    /// other rules.
    pub(crate) fn generators(field: &Field, patterns: &[String], locale: &Locale) -> Vec<Self> {
        let lengths = lengths(field);
        let format = field.rules.format.as_ref().map(|(name, _)| name.as_str());
        let check = format.and_then(CheckDigits::of);
        let mut generators = match format {
            Some(format) => of_format(format, lengths, locale),
            None => of_meaning(semantic_type::of(field), lengths, locale),
        };

        let own = field
            .rules
            .matches
            .iter()
            .map(|(pattern, _)| pattern)
            .chain(patterns);
        generators.extend(
            own.clone()
                .filter_map(|source| pattern(source, lengths, check)),
        );

        if own.clone().nth(1).is_some() {
            // One pattern may have the start, another one the end, and a third one the length.
            let common = own
                .clone()
                .map(|source| PatternGenerator::lengths(source))
                .fold(lengths, |(lo, hi), (least, most)| {
                    (lo.max(least), hi.min(most))
                });
            let few = own.clone().take(MAX_COMBINED);
            let pairs = few.clone().flat_map(|start| {
                few.clone()
                    .filter(move |end| *end != start)
                    .map(move |end| format!("({start})({end})"))
            });
            generators.extend(
                few.clone()
                    .cloned()
                    .chain(pairs)
                    .filter_map(|source| pattern(&source, common, check)),
            );
        }

        if format == Some("iban") {
            // A pattern such as `CH.*` names only the country.
            let named = COUNTRIES
                .iter()
                .filter(|country| own.clone().any(|source| source.contains(**country)));
            generators.extend(
                named.filter_map(|country| {
                    pattern(&format!("{country}[0-9]{{19}}"), lengths, check)
                }),
            );
        }

        if format.is_none() {
            generators.extend(
                ["[a-z]*", "[A-Z]*", "[0-9]*", "[A-Za-z0-9]*"]
                    .into_iter()
                    .filter_map(|source| pattern(source, lengths, None)),
            );
        }

        generators
    }

    /// The number of distinct strings that [`StringGenerator::nth`] can return.
    pub(crate) fn count(&self) -> u64 {
        match self {
            Self::Pattern(pattern) => pattern.count(),
            Self::Words {
                separator: Some(_), ..
            } => 1 << 40,
            Self::Words { lists, .. } => combinations(lists),
        }
    }

    /// The string with this number. Distinct numbers yield distinct strings.
    pub(crate) fn nth(&self, number: u64, seed: u64) -> String {
        let mut out = String::with_capacity(40);
        match self {
            Self::Pattern(pattern) => pattern.nth(number, seed, &mut out),
            Self::Words {
                lists,
                separator,
                end,
                ..
            } => {
                let count = combinations(lists);
                out.extend(combination(lists, shuffle(number, count, seed)));
                if let Some(separator) = separator.filter(|_| number >= count) {
                    let _ = write!(out, "{separator}{}", number / count + 1);
                }
                out.push_str(end);
            }
        }
        out
    }

    /// Writes a random string to `out`, which must be empty.
    pub(super) fn any(&self, hash: u64, out: &mut String) {
        match self {
            Self::Pattern(pattern) => pattern.any(hash, out),
            Self::Words { lists, end, .. } => {
                for (at, list) in lists.iter().enumerate() {
                    out.extend(
                        list.get(index(derive(hash, at as u64), list.len()))
                            .map(String::as_str),
                    );
                }
                out.push_str(end);
            }
        }
    }

    /// For a small domain: all strings, and a function that maps a hash to the index of the string
    /// that [`StringGenerator::any`] would write. Rows can then share buffers.
    pub(super) fn table(&self) -> Option<(&StringViewArray, impl Fn(u64) -> u32)> {
        let Self::Words {
            lists, end, table, ..
        } = self
        else {
            return None;
        };
        let count = Some(combinations(lists)).filter(|count| *count <= MAX_TABLE)?;
        let text = |number: u64| combination(lists, number).chain([*end]).collect::<String>();
        let choices: Vec<(u64, usize)> = (0..)
            .zip(lists.iter().map(Vec::len))
            .filter(|(_, words)| *words > 1)
            .collect();
        let position = move |hash| {
            choices.iter().rev().fold(0, |later, (at, words)| {
                later * words + index(derive(hash, *at), *words)
            }) as u32
        };
        Some((
            table.get_or_init(|| StringViewArray::from_iter_values((0..count).map(text))),
            position,
        ))
    }

    /// The shortest and the longest string.
    pub(super) fn extremes(&self, seed: u64) -> Vec<String> {
        match self {
            Self::Pattern(pattern) => pattern.extremes(seed).collect(),
            Self::Words { .. } => Vec::new(),
        }
    }
}

/// The lengths that `@length` allows.
pub(crate) fn lengths(field: &Field) -> LengthRange {
    let size = |bound: i128| usize::try_from(bound.max(0)).unwrap_or(usize::MAX);
    match field
        .rules
        .length
        .as_ref()
        .map(|range| ColumnBounds::parse(range, &DataType::Int64))
    {
        Some(Ok(ColumnBounds::Whole { lo, hi })) => (size(lo), size(hi)),
        _ => (0, usize::MAX),
    }
}

fn combinations(lists: &[Vec<String>]) -> u64 {
    lists.iter().map(|list| list.len() as u64).product()
}

/// The words that the digits of `number` select.
fn combination(lists: &[Vec<String>], number: u64) -> impl Iterator<Item = &str> {
    lists.iter().scan(number as usize, |rest, list| {
        let word = list.get(rest.checked_rem(list.len())?)?;
        *rest /= list.len();
        Some(word.as_str())
    })
}

fn pattern(
    source: &str,
    lengths: LengthRange,
    check: Option<CheckDigits>,
) -> Option<StringGenerator> {
    PatternGenerator::new(source, lengths, check).map(StringGenerator::Pattern)
}

fn words(
    mut lists: Vec<Vec<String>>,
    separator: Option<&'static str>,
    end: &'static str,
) -> StringGenerator {
    for list in &mut lists {
        let mut seen = HashSet::new();
        list.retain(|word| seen.insert(word.clone()));
    }
    StringGenerator::Words {
        lists,
        separator,
        end,
        table: OnceLock::new(),
    }
}

fn list(words: &str) -> Vec<String> {
    words.split(',').map(str::to_owned).collect()
}

fn of_format(format: &str, lengths: LengthRange, locale: &Locale) -> Vec<StringGenerator> {
    let codes = formats::codes(format, locale)
        .into_iter()
        .map(|codes| words(vec![list(&codes.join(","))], None, ""));
    let mut generators: Vec<StringGenerator> = codes.collect();
    if format == "email" {
        let names = |names| sample(names, WORDS_PER_PART).map(ascii).collect();
        generators.push(words(
            vec![
                names(locale.first_names),
                list("."),
                names(locale.last_names),
            ],
            Some(""),
            "@example.com",
        ));
    }
    generators.extend(
        formats::patterns(format, locale)
            .iter()
            .filter_map(|source| pattern(source, lengths, CheckDigits::of(format))),
    );
    generators
}

fn of_meaning(
    meaning: Option<SemanticType>,
    lengths: LengthRange,
    locale: &Locale,
) -> Vec<StringGenerator> {
    let spaced = |lists: Vec<Vec<String>>| {
        let parts = lists
            .into_iter()
            .flat_map(|words| [list(" "), words])
            .skip(1);
        vec![words(parts.collect(), Some(" "), "")]
    };
    let patterns = |sources: &[&str]| {
        sources
            .iter()
            .filter_map(|source| pattern(source, lengths, None))
            .collect()
    };
    let all = |words: &[&str]| words.iter().copied().map(str::to_owned).collect();
    let part = |words| sample(words, WORDS_PER_PART).map(str::to_owned).collect();

    match meaning {
        Some(SemanticType::Format(format)) => of_format(format, lengths, locale),
        Some(SemanticType::FirstName) => spaced(vec![all(locale.first_names)]),
        Some(SemanticType::LastName) => spaced(vec![all(locale.last_names)]),
        Some(SemanticType::Person) => {
            spaced(vec![part(locale.first_names), part(locale.last_names)])
        }
        Some(SemanticType::Company) => spaced(vec![all(locale.last_names), all(locale.companies)]),
        Some(SemanticType::City) => spaced(vec![list(locale.cities)]),
        Some(SemanticType::Street) => {
            let streets = locale.streets(MAX_TABLE as usize / HOUSE_NUMBERS);
            let numbers = (1..=HOUSE_NUMBERS)
                .map(|number| number.to_string())
                .collect();
            spaced(if locale.number_first {
                vec![numbers, streets]
            } else {
                vec![streets, numbers]
            })
        }
        Some(SemanticType::Postcode) => patterns(&[locale.postcode]),
        Some(SemanticType::Phone) => patterns(&[locale.phone, r"\+999[0-9]{9}"]),
        Some(SemanticType::Code) => patterns(&["[A-Z]{2}-[0-9]{7}"]),
        Some(SemanticType::Sentence) => spaced(vec![
            list(ADJECTIVES),
            list(NOUNS),
            list("with,for,near,without"),
            list(ADJECTIVES),
            list(NOUNS),
        ]),
        Some(SemanticType::Birth | SemanticType::Between(..)) | None => {
            spaced(vec![list(ADJECTIVES), list(NOUNS)])
        }
    }
}
