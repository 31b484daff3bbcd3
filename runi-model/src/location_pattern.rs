//! Compares the locations of sources and sinks without listing any files.

use crate::glob::matcher;
use crate::ir::{canonical_address, storage_account};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;

/// The directory in which datasets keep their state, beside their rows.
pub const DATASET_STATE: &str = "_runi";

/// A path or URL that may contain globs, `${start}` and `${end}`. It stands for everything that it
/// matches, and for everything below that.
///
/// This is the identity of a dataset: all comparisons ignore the spelling, such as `s3a://` for
/// `s3://`. `Display` keeps the scheme and the host as written, because its text is shown and stored.
///
/// ```
/// use runi_model::location_pattern::LocationPattern;
///
/// let daily = LocationPattern::new("out/day-${start}.csv");
/// assert!(daily.overlaps(&LocationPattern::new("out/*.csv")));
/// assert!(!daily.overlaps(&LocationPattern::new("out/*.json")));
/// assert!(LocationPattern::new("out").contains(&daily));
/// ```
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LocationPattern {
    /// `/`, a scheme such as `s3://`, or empty for a relative path.
    root: String,
    segments: Vec<String>,
    /// The Azure storage account. `az://` takes it from the settings, so `None` may be any.
    account: Option<String>,
    /// The text of an address that has several spellings.
    spelling: Option<String>,
}

/// Whether two paths or addresses may be spellings of one location.
#[must_use]
pub fn is_same_location(one: &str, other: &str) -> bool {
    LocationPattern::new(one).may_equal(&LocationPattern::new(other))
}

impl LocationPattern {
    /// Resolves `.` and `..` lexically.
    #[must_use]
    pub fn new(location: &str) -> Self {
        let written = Self::parse(location);
        match canonical_address(location) {
            Some(canonical) => Self {
                account: storage_account(location),
                spelling: Some(written.to_string()),
                ..Self::parse(&canonical)
            },
            None => written,
        }
    }

    fn parse(location: &str) -> Self {
        let (root, path) = match crate::ir::scheme(location).and(location.split_once("://")) {
            Some((scheme, path)) => (format!("{}://", scheme.trim().to_ascii_lowercase()), path),
            None if location.starts_with('/') => ("/".to_owned(), location),
            None => (String::new(), location),
        };

        let mut segments: Vec<String> = Vec::new();
        for segment in path.split('/').filter(|it| !matches!(*it, "" | ".")) {
            if segment == ".." && segments.last().is_some_and(|last| last != "..") {
                segments.pop();
            } else if segment != ".." || root.is_empty() {
                segments.push(segment.to_owned());
            }
        }
        Self::of_segments(root, segments)
    }

    fn of_segments(root: String, segments: Vec<String>) -> Self {
        Self {
            root,
            segments,
            account: None,
            spelling: None,
        }
    }

    /// The text that all spellings share, for matching globs and prefixes. It lacks the storage
    /// account, so also ask [`Self::may_share_account`]. Never connect to it or store it.
    #[must_use]
    pub fn canonical(&self) -> String {
        if self.is_relative() && self.segments.is_empty() {
            return ".".to_owned();
        }
        format!("{}{}", self.root, self.segments.join("/"))
    }

    /// A key that is equal exactly if the locations are.
    #[must_use]
    pub fn key(&self) -> String {
        let account = self.account.as_deref().unwrap_or_default();
        format!("{account}@{}", self.canonical())
    }

    /// `false` only if both name a storage account, and these differ.
    #[must_use]
    pub fn may_share_account(&self, other: &Self) -> bool {
        self.account.is_none() || other.account.is_none() || self.account == other.account
    }

    /// Like `==`, but an address without a storage account may be in that of the other.
    #[must_use]
    pub fn may_equal(&self, other: &Self) -> bool {
        self.root == other.root && self.segments == other.segments && self.may_share_account(other)
    }

    fn identity(&self) -> (&str, &[String], Option<&str>) {
        (&self.root, &self.segments, self.account.as_deref())
    }

    #[must_use]
    pub fn is_relative(&self) -> bool {
        self.root.is_empty()
    }

    /// Whether this is a path, and not a URL.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.is_relative() || self.root == "/"
    }

    /// Whether it is inside a directory in which datasets keep their state or stage their files.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        let reserved = [DATASET_STATE, ".runi-tmp"];
        self.segments
            .iter()
            .any(|it| reserved.contains(&it.as_str()))
    }

    /// Resolves a relative path against `directory`.
    #[must_use]
    pub fn resolve(&self, directory: &str) -> Self {
        if self.is_relative() {
            Self::new(&format!("{directory}/{self}"))
        } else {
            self.clone()
        }
    }

    /// The segments before the first one with a wildcard, without the storage account.
    #[must_use]
    pub fn literal_prefix(&self) -> Self {
        let literal = self.segments.iter().take_while(|it| affixes(it).is_none());
        Self::of_segments(self.root.clone(), literal.cloned().collect())
    }

    /// `None` for a root.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        let (_, segments) = self.segments.split_last()?;
        Some(Self {
            account: self.account.clone(),
            ..Self::of_segments(self.root.clone(), segments.to_vec())
        })
    }

    /// Whether both may refer to the same file. The answer errs on the side of `true`: only the text
    /// before the first wildcard of a segment and after its last one is compared.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        if self.root != other.root || !self.may_share_account(other) {
            return false;
        }

        for (own, other) in self.segments.iter().zip(&other.segments) {
            if spans_segments(own) || spans_segments(other) {
                let [own, other] = [own, other].map(|it| affixes(it).map_or(&**it, |it| it.0));
                return own.starts_with(other) || other.starts_with(own);
            }
            if !segments_overlap(own, other) {
                return false;
            }
        }
        true
    }

    /// Whether this location begins with the very segments of `prefix`. Wildcards match nothing here.
    #[must_use]
    pub fn starts_with(&self, prefix: &Self) -> bool {
        self.root == prefix.root
            && self.account == prefix.account
            && self.segments.starts_with(&prefix.segments)
    }

    /// Whether everything that `other` refers to is at or below this location. Only `*`, `${start}`
    /// and `${end}` match here, so the answer errs on the side of `false`.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        let mut pairs = self.segments.iter().zip(&other.segments);
        self.root == other.root
            && self.account == other.account
            && self.segments.len() <= other.segments.len()
            && pairs.all(|(own, other)| own == other || segment_contains(own, other))
    }
}

impl PartialEq for LocationPattern {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Eq for LocationPattern {}

impl PartialOrd for LocationPattern {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for LocationPattern {
    fn cmp(&self, other: &Self) -> Ordering {
        self.identity().cmp(&other.identity())
    }
}

impl fmt::Display for LocationPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.spelling {
            Some(spelling) => f.write_str(spelling),
            None => write!(f, "{}{}", self.root, self.segments.join("/")),
        }
    }
}

/// The text before the first wildcard and after the last one. `None` for a literal segment.
fn affixes(segment: &str) -> Option<(&str, &str)> {
    let (prefix, _) = segment.split_once(['*', '?', '[', '{', '\\'])?;
    let (_, suffix) = segment
        .rsplit_once(['*', '?', ']', '}', '\\'])
        .unwrap_or_default();
    Some((prefix.strip_suffix('$').unwrap_or(prefix), suffix))
}

/// Whether a segment can match a `/`: it has `**` or a character class, such as `[!a]`, or opens a
/// group that a later segment closes.
fn spans_segments(segment: &str) -> bool {
    let is_open = segment.matches('{').count() > segment.matches('}').count();
    segment.contains("**") || segment.contains(['[', '\\']) || is_open
}

/// Whether a literal segment has the affixes of a pattern. An interval begins with its year.
fn may_match(pattern: &str, literal: &str) -> bool {
    let (prefix, suffix) = affixes(pattern).unwrap_or((pattern, ""));
    let wildcard = pattern.strip_prefix(prefix).unwrap_or_default();
    let is_interval = wildcard.starts_with("${start}") || wildcard.starts_with("${end}");

    literal.strip_prefix(prefix).is_some_and(|rest| {
        rest.ends_with(suffix) && (!is_interval || rest.starts_with(|c: char| c.is_ascii_digit()))
    })
}

fn segments_overlap(left: &str, right: &str) -> bool {
    match (affixes(left), affixes(right)) {
        (None, None) => left == right,
        (Some(_), None) => may_match(left, right),
        (None, Some(_)) => may_match(right, left),
        (Some(left), Some(right)) => {
            (left.0.starts_with(right.0) || right.0.starts_with(left.0))
                && (left.1.ends_with(right.1) || right.1.ends_with(left.1))
        }
    }
}

fn segment_contains(outer: &str, inner: &str) -> bool {
    let glob = outer.replace("${start}", "*").replace("${end}", "*");
    match affixes(inner) {
        None => may_match(outer, inner) && matcher(&glob).is_some_and(|it| it.is_match(inner)),
        Some((prefix, suffix)) => {
            let single = glob.split_once('*').filter(|(_, rest)| !rest.contains('*'));
            let covers = |(start, end): (&str, &str)| {
                let is_date = |rest: &str| rest.starts_with(|c: char| c.is_ascii_digit());
                let is_interval = |segment: &str| {
                    segment
                        .strip_prefix(start)
                        .is_some_and(|it| it.starts_with("${"))
                };
                let rest = prefix.strip_prefix(start);
                rest.is_some_and(|rest| !is_interval(outer) || is_interval(inner) || is_date(rest))
                    && suffix.ends_with(end)
            };
            !spans_segments(inner) && single.is_some_and(covers)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::glob::parents;

    #[test]
    fn spellings_of_a_location_are_equal() {
        for (written, normal) in [
            ("./out//a/", "out/a"),
            ("out/x/../a", "out/a"),
            ("../../a", "../../a"),
            ("/srv/../../a", "/a"),
            ("S3://lake/a/", "s3://lake/a"),
        ] {
            assert_eq!(LocationPattern::new(written).to_string(), normal);
        }

        let resolved = LocationPattern::new("../finance/a").resolve("/srv/web");
        assert_eq!(resolved.to_string(), "/srv/finance/a");
    }

    #[test]
    fn spellings_of_an_address_are_one_dataset_but_keep_their_text() {
        for (one, other) in [
            ("s3a://lake/t", "s3://lake/./t/"),
            ("gs://lake/t", "gs://lake//t/"),
            ("abfs://x@a.dfs.net/t", "abfss://x@A.blob.net/t"),
            ("postgres://127.0.0.1/db/s.t", "postgres://localhost/db/s.t"),
        ] {
            let [left, right] = [one, other].map(LocationPattern::new);
            assert_eq!(left, right);
            assert!(left.overlaps(&right) && left.contains(&right), "{one}");
            assert_eq!(left.to_string(), one);
        }

        let [any, named] = ["az://x/t", "abfss://x@a.dfs.net/t"].map(LocationPattern::new);
        assert!(any.may_equal(&named) && any.overlaps(&named) && !any.contains(&named));
        assert_eq!(any.literal_prefix(), named.literal_prefix());
    }

    #[test]
    fn unrelated_locations_do_not_overlap() {
        for (left, right) in [
            ("abfss://x@a.dfs.net/t", "abfss://x@b.dfs.net/t"),
            ("out/a", "out/ab"),
            ("out/a", "/out/a"),
            ("s3://lake/a", "gs://lake/a"),
            ("out/*.csv", "out/a.json"),
            ("out/a-${start}.csv", "out/b-${start}.csv"),
            ("in/**/*.csv", "out/a.csv"),
            ("out/${start}.csv", "out/salaries.csv"),
        ] {
            let [left, right] = [left, right].map(LocationPattern::new);
            assert!(!left.overlaps(&right) && !right.overlaps(&left), "{left}");
        }
    }

    #[test]
    fn an_interval_matches_its_own_files() {
        let daily = LocationPattern::new("out/${start}.csv");
        for read in ["out/2026-01-05.csv", "out/2026-*.csv", "out/${start}.csv"] {
            let read = LocationPattern::new(read);
            assert!(daily.overlaps(&read) && daily.contains(&read), "{read}");
        }
        for read in ["out/salaries.csv", "out/*.csv", "out/2[!a]*.csv"] {
            assert!(!daily.contains(&LocationPattern::new(read)), "{read}");
        }
    }

    /// The glob matcher that reads files is the oracle.
    #[test]
    fn comparisons_agree_with_the_files_that_patterns_match() {
        let names = ["a", "b", "ab", "a.c", "ba.c"];
        let mut files: Vec<String> = Vec::new();
        for (x, y) in names.iter().flat_map(|x| names.map(|y| (x, y))) {
            files.extend(names.map(|z| format!("{x}/{y}/{z}")));
        }

        let segments = [
            "a", "ab", "*", "a*", "*.c", "*a*", "a*a", "?", "[ab]", "a[!a]b", "{a,ab}", "{b/a,ab}",
            "**",
        ];
        let mut patterns: Vec<String> = segments.map(str::to_owned).into();
        for first in segments {
            patterns.extend(segments.map(|second| format!("{first}/{second}")));
        }

        let matched = |pattern: &String| -> Vec<bool> {
            let glob = matcher(pattern).unwrap();
            let is_match =
                |file: &String| glob.is_match(file) || parents(file).any(|it| glob.is_match(it));
            files.iter().map(is_match).collect()
        };
        let all: Vec<_> = patterns
            .iter()
            .map(|pattern| (LocationPattern::new(pattern), matched(pattern)))
            .collect();

        for (outer, outer_files) in &all {
            for (inner, inner_files) in &all {
                let pairs = || outer_files.iter().zip(inner_files);
                if pairs().any(|(left, right)| *left && *right) {
                    assert!(outer.overlaps(inner), "{outer} {inner}");
                }
                if outer.contains(inner) {
                    assert!(
                        pairs().all(|(outer, inner)| *outer || !inner),
                        "{outer} {inner}"
                    );
                }
            }
        }
    }
}
