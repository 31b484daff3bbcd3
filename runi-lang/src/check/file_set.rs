//! The files that a source may read, as a set of path patterns, and whether two such sets overlap.

use super::glob::{alternatives, directory_prefix};
use runi_model::ir::RecordFormat;

/// Lower case, because some file systems ignore case.
pub(super) fn fold_case(path: &str) -> String {
    path.to_lowercase()
}

/// A part of a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GlobToken {
    Char(char),
    /// `?` or `[…]`: any character except `/`.
    AnyChar,
    /// `*`: any characters except `/`.
    Star,
    /// `**`: any characters.
    DoubleStar,
}

impl GlobToken {
    fn repeats(self) -> bool {
        matches!(self, Self::Star | Self::DoubleStar)
    }

    /// Whether one character can match both. A class such as `[ab]` counts as any character.
    fn shares_char_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Char(a), Self::Char(b)) => a == b,
            (Self::DoubleStar, _) | (_, Self::DoubleStar) => true,
            (Self::Char(c), _) | (_, Self::Char(c)) => c != '/',
            _ => true,
        }
    }
}

/// The files that a source may read.
#[derive(Debug, Clone)]
pub(super) struct FileSet {
    /// One pattern per alternative.
    patterns: Vec<Vec<GlobToken>>,
    /// For a directory or partitions: only files with an extension of this format count.
    format: Option<RecordFormat>,
    /// The path, if it is not a pattern.
    path: Option<String>,
}

impl FileSet {
    pub(super) fn path(path: &str) -> Self {
        let path = fold_case(path);
        Self {
            patterns: vec![path.chars().map(GlobToken::Char).collect()],
            format: None,
            path: Some(path),
        }
    }

    /// All files of a format below a directory.
    pub(super) fn directory(path: &str, format: RecordFormat) -> Self {
        let pattern = directory_prefix(&fold_case(path))
            .chars()
            .map(GlobToken::Char)
            .chain([GlobToken::DoubleStar])
            .collect();
        Self {
            patterns: vec![pattern],
            format: Some(format),
            path: None,
        }
    }

    pub(super) fn glob(pattern: &str) -> Self {
        let patterns = alternatives(&fold_case(pattern))
            .iter()
            .map(|pattern| tokens(pattern))
            .collect();
        Self {
            patterns,
            format: None,
            path: None,
        }
    }

    /// The files with this name in all partitions below `path`, which may be a glob.
    pub(super) fn partitions(path: &str, file: &str, format: RecordFormat) -> Self {
        Self {
            format: Some(format),
            ..Self::glob(&format!("{}**/{file}", directory_prefix(path)))
        }
    }

    /// The tables with this name in all schemas of a database.
    pub(super) fn in_any_schema(database: &str, table: &str) -> Self {
        let prefix = fold_case(&format!("{database}/"));
        let suffix = fold_case(&format!(".{table}"));

        let mut pattern: Vec<GlobToken> = prefix.chars().map(GlobToken::Char).collect();
        pattern.push(GlobToken::Star);
        pattern.extend(suffix.chars().map(GlobToken::Char));
        Self {
            patterns: vec![pattern],
            format: None,
            path: None,
        }
    }

    pub(super) fn is_path(&self) -> bool {
        self.path.is_some()
    }

    /// Whether a file can be in both sets.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.allows_extensions_of(other)
            && other.allows_extensions_of(self)
            && self
                .patterns
                .iter()
                .any(|ours| other.patterns.iter().any(|theirs| intersect(ours, theirs)))
    }

    fn allows_extensions_of(&self, other: &Self) -> bool {
        match (self.format, &other.path, other.format) {
            (Some(format), Some(path), _) => format.has_file(path),
            (Some(format), None, Some(other)) => format.extensions() == other.extensions(),
            _ => true,
        }
    }
}

fn tokens(pattern: &str) -> Vec<GlobToken> {
    let mut tokens = Vec::new();
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        if c == '{' {
            // `alternatives` reached its limit and left these braces: let them match anything.
            tokens.push(GlobToken::DoubleStar);
            break;
        }

        tokens.push(match c {
            '*' if chars.peek() == Some(&'*') => {
                while chars.next_if_eq(&'*').is_some() {}
                // `a/**/b` also matches `a/b`.
                chars.next_if_eq(&'/');
                GlobToken::DoubleStar
            }
            '*' => GlobToken::Star,
            '?' => GlobToken::AnyChar,
            '[' => {
                // A `]` at the start of a class belongs to it.
                chars.next_if(|c| matches!(c, '!' | '^'));
                chars.next_if_eq(&']');
                while chars.next().is_some_and(|c| c != ']') {}
                GlobToken::AnyChar
            }
            '\\' => GlobToken::Char(chars.next().unwrap_or(c)),
            c => GlobToken::Char(c),
        });
    }

    tokens
}

/// Whether any string matches both patterns. Searches the reachable pairs of pattern positions.
fn intersect(a: &[GlobToken], b: &[GlobToken]) -> bool {
    let width = b.len() + 1;
    let mut visited = vec![false; (a.len() + 1) * width];
    let mut queue = vec![(0, 0)];

    while let Some((i, j)) = queue.pop() {
        match visited.get_mut(i * width + j) {
            Some(visited) if !*visited => *visited = true,
            _ => continue,
        }
        match (a.get(i), b.get(j)) {
            (None, None) => return true,
            (Some(x), None) if x.repeats() => queue.push((i + 1, j)),
            (None, Some(y)) if y.repeats() => queue.push((i, j + 1)),
            (Some(x), Some(y)) => {
                if x.repeats() {
                    queue.push((i + 1, j));
                }
                if y.repeats() {
                    queue.push((i, j + 1));
                }
                if x.shares_char_with(*y) {
                    match (x.repeats(), y.repeats()) {
                        (true, false) => queue.push((i, j + 1)),
                        (false, true) => queue.push((i + 1, j)),
                        (false, false) => queue.push((i + 1, j + 1)),
                        (true, true) => {}
                    }
                }
            }
            _ => {}
        }
    }

    false
}

#[cfg(test)]
mod tests {
    use super::*;

    const CSV: RecordFormat = RecordFormat::Csv {
        header: true,
        delimiter: b',',
        quote: b'"',
    };

    #[test]
    fn patterns_overlap_if_a_path_matches_both() {
        for (a, b, expected) in [
            ("data/*.csv", "data/o*.csv", true),
            ("data/a*.csv", "data/b*.csv", false),
            ("data/*.csv", "data/*.json", false),
            ("data/*.csv", "data/x/*.csv", false),
            ("data/**/*.csv", "data/x/*.csv", true),
            ("data/**/*.csv", "data/*.csv", true),
            ("**", "a/b/c", true),
            ("data/[ab].csv", "data/a.csv", true),
            ("data/[]x].csv", "data/x.csv", true),
            ("data/?.csv", "data/ab.csv", false),
            ("{in,out}/a.csv", "out/?.csv", true),
            ("{in,out}/a.csv", "put/?.csv", false),
            ("a*/b", "a/b", true),
            ("a*c", "ab*", true),
            ("*a", "*b", false),
            ("{a,b}{a,b}{a,b}{a,b}{a,b}{a,b}{a,b}{a,b}", "abababab", true),
        ] {
            assert_eq!(
                FileSet::glob(a).overlaps(&FileSet::glob(b)),
                expected,
                "{a} {b}"
            );
            assert_eq!(
                FileSet::glob(b).overlaps(&FileSet::glob(a)),
                expected,
                "{b} {a}"
            );
        }
    }

    #[test]
    fn a_directory_contains_the_files_of_its_format() {
        let data = FileSet::directory("data", CSV);
        for (path, expected) in [
            ("data/a.csv", true),
            ("DATA/x/a.csv.gz", true),
            ("data/a.json", false),
            ("other/a.csv", false),
            ("data", false),
        ] {
            assert_eq!(data.overlaps(&FileSet::path(path)), expected, "{path}");
        }
        assert!(data.overlaps(&FileSet::directory(".", CSV)));
        assert!(!data.overlaps(&FileSet::directory("data", RecordFormat::Json)));
        assert!(data.overlaps(&FileSet::glob("data/*")));
        assert!(!FileSet::path("a*b").overlaps(&FileSet::path("acb")));
    }

    proptest::proptest! {
        /// If two patterns match the same path, `overlaps` returns true for them.
        #[test]
        fn patterns_that_match_the_same_path_overlap(name in "[ab/]{1,6}", a in "[ab/*?]{1,6}", b in "[ab/*?]{1,6}") {
            let matches = |pattern: &str| {
                let glob = globset::GlobBuilder::new(pattern).literal_separator(true).build().unwrap();
                glob.compile_matcher().is_match(&name)
            };
            if matches(&a) && matches(&b) {
                proptest::prop_assert!(FileSet::glob(&a).overlaps(&FileSet::glob(&b)));
            }
            if matches(&a) {
                proptest::prop_assert!(FileSet::glob(&a).overlaps(&FileSet::path(&name)));
            }
        }
    }
}
