//! Generates strings that match a regular expression.
//!
//! A pattern is expanded once into *shapes*, each with a fixed length and a character set per
//! position. A string of a shape is a mixed-radix number with these sets as digits. Strings can
//! therefore be enumerated, and distinct numbers yield distinct strings even if the pattern is
//! ambiguous.

use super::formats::CheckDigits;
use super::random::{below, derive, index, shuffle};
use regex_syntax::hir::{Class, Hir, HirKind};
use std::collections::HashSet;
use std::sync::Arc;

/// The maximum length of a generated string, in characters.
pub(crate) const MAX_LENGTH: usize = 1 << 16;
/// The maximum number of optional repetitions in a typical string.
const SPARE: usize = 12;
/// The maximum number of strings enumerated per shape.
const MAX_COUNT: u64 = 1 << 50;
/// How many expansions are tried, and how many parts of the pattern they may visit together.
const EXPANSIONS: u64 = 4096;
const MAX_WORK: usize = 1 << 20;
const MAX_SHAPES: usize = 512;

/// The smallest and the largest number of characters.
pub(crate) type LengthRange = (usize, usize);
/// Sorted characters.
type CharSet = Arc<[char]>;
type CharSequence = Vec<CharSet>;

struct PatternNode {
    kind: PatternNodeKind,
    lengths: LengthRange,
}

enum PatternNodeKind {
    Char(CharSet),
    All(Vec<PatternNode>),
    Either(Vec<PatternNode>),
    Repeat(Box<PatternNode>, usize, usize),
}

impl PatternNode {
    fn new(hir: &Hir) -> Self {
        let char = |set: CharSet| Self {
            kind: PatternNodeKind::Char(set),
            lengths: (1, 1),
        };
        let all = |parts: Vec<Self>| {
            let add = |sum: LengthRange, part: &Self| {
                (
                    sum.0.saturating_add(part.lengths.0),
                    sum.1.saturating_add(part.lengths.1),
                )
            };
            Self {
                lengths: parts.iter().fold((0, 0), add),
                kind: PatternNodeKind::All(parts),
            }
        };

        match hir.kind() {
            HirKind::Empty | HirKind::Look(_) => all(Vec::new()),
            HirKind::Literal(literal) => all(String::from_utf8_lossy(&literal.0)
                .chars()
                .map(|c| char([c].into()))
                .collect()),
            HirKind::Class(class) => char(characters(class)),
            HirKind::Capture(capture) => Self::new(&capture.sub),
            HirKind::Concat(parts) => all(parts.iter().map(Self::new).collect()),
            HirKind::Alternation(parts) => {
                let parts: Vec<Self> = parts.iter().map(Self::new).collect();
                let lengths = parts.iter().fold((usize::MAX, 0), |(lo, hi), part| {
                    (part.lengths.0.min(lo), part.lengths.1.max(hi))
                });
                Self {
                    kind: PatternNodeKind::Either(parts),
                    lengths,
                }
            }
            HirKind::Repetition(repetition) => {
                let part = Self::new(&repetition.sub);
                let least = repetition.min as usize;
                let most = repetition.max.map_or(usize::MAX, |most| most as usize);
                let lengths = (
                    part.lengths.0.saturating_mul(least),
                    part.lengths.1.saturating_mul(most),
                );
                Self {
                    kind: PatternNodeKind::Repeat(Box::new(part), least, most),
                    lengths,
                }
            }
        }
    }

    /// Appends a random shape with a length from `lo` to `hi`. `None` if the choices lead to none,
    /// or `work` is used up.
    fn expand(
        &self,
        (lo, hi): LengthRange,
        hash: u64,
        work: &mut usize,
        out: &mut CharSequence,
    ) -> Option<()> {
        *work = work.checked_sub(1)?;
        let fits = |node: &Self| lo.max(node.lengths.0) <= hi.min(node.lengths.1);
        if !fits(self) {
            return None;
        }

        let start = out.len();
        // A part gets the lengths that leave enough, and not too much, for the parts after it.
        let mut part = |node: &Self, at: usize, rest: LengthRange| {
            let used = out.len() - start;
            let lengths = (
                lo.saturating_sub(used).saturating_sub(rest.1),
                hi.checked_sub(used)?.checked_sub(rest.0)?,
            );
            node.expand(lengths, derive(hash, at as u64), work, out)
        };

        match &self.kind {
            PatternNodeKind::Char(set) => (!set.is_empty()).then(|| out.push(Arc::clone(set))),
            PatternNodeKind::All(parts) => {
                let most = |node: &Self| node.lengths.1.min(MAX_LENGTH);
                let mut rest = (self.lengths.0, parts.iter().map(most).sum::<usize>());
                parts.iter().enumerate().try_for_each(|(at, node)| {
                    rest = (rest.0 - node.lengths.0, rest.1 - most(node));
                    part(node, at, rest)
                })
            }
            PatternNodeKind::Either(parts) => {
                let possible: Vec<&Self> = parts.iter().filter(|node| fits(node)).collect();
                part(possible.get(index(hash, possible.len()))?, 0, (0, 0))
            }
            PatternNodeKind::Repeat(node, least, most) => {
                let (shortest, longest) = node.lengths;
                let least = lo.div_ceil(longest.max(1)).max(*least);
                let most = hi
                    .checked_div(shortest)
                    .unwrap_or(usize::MAX)
                    .min(*most)
                    .min(least + SPARE);
                let times = least + index(hash, most.checked_sub(least)? + 1);
                (0..times).rev().try_for_each(|left| {
                    part(node, left, (shortest * left, longest.saturating_mul(left)))
                })
            }
        }
    }
}

/// The characters of a class that are used: the readable ones, if it has any.
fn characters(class: &Class) -> CharSet {
    let ranges: Vec<(char, char)> = match class {
        Class::Unicode(class) => class
            .iter()
            .map(|range| (range.start(), range.end()))
            .collect(),
        Class::Bytes(class) => class
            .iter()
            .map(|range| (char::from(range.start()), char::from(range.end().min(0x7F))))
            .collect(),
    };

    let all = || ranges.iter().flat_map(|(start, end)| *start..=*end);
    let printable: Vec<char> = all()
        .take_while(char::is_ascii)
        .filter(|c| !c.is_control())
        .collect();
    match printable.len() {
        0 => all().take(256).collect(),
        // Such a class means "anything but …".
        80.. => printable
            .into_iter()
            .filter(char::is_ascii_alphanumeric)
            .collect(),
        _ => printable.into(),
    }
}

/// Generates the strings that match a pattern within a length range.
pub(crate) struct PatternGenerator {
    /// The shapes of typical strings. Never empty.
    shapes: Vec<CharSequence>,
    /// Disjoint shapes, each with the cumulative number of strings.
    counted: Vec<(CharSequence, u64)>,
    /// The shortest shape, and the longest one if there is a limit.
    extremes: Vec<CharSequence>,
    check: Option<CheckDigits>,
}

impl PatternGenerator {
    /// The lengths of the shortest and the longest matching string.
    pub(super) fn lengths(pattern: &str) -> LengthRange {
        regex_syntax::parse(pattern).map_or((0, usize::MAX), |hir| PatternNode::new(&hir).lengths)
    }

    /// Expands a pattern. Returns `None` if no matching string was found.
    pub(super) fn new(
        pattern: &str,
        lengths: LengthRange,
        check: Option<CheckDigits>,
    ) -> Option<Self> {
        let node = PatternNode::new(&regex_syntax::parse(pattern).ok()?);
        let lo = lengths.0.max(node.lengths.0);
        let limit = lengths.1.min(node.lengths.1);
        let hi = limit.min(MAX_LENGTH);

        let expand = |lengths: LengthRange, tries: u64| {
            let (node, mut work) = (&node, MAX_WORK);
            (0..tries).filter_map(move |number| {
                let mut shape = CharSequence::new();
                node.expand(lengths, derive(0, number), &mut work, &mut shape)?;
                // Check digits are computed, so they do not distinguish strings.
                for at in check
                    .map(|check| check.positions(shape.len()))
                    .unwrap_or_default()
                {
                    *shape.get_mut(at)? = ['0'].into();
                }
                Some(shape)
            })
        };

        let exactly = |length: usize| {
            expand((length, length), 32)
                .next()
                .filter(|_| (lo..=hi).contains(&length))
        };
        let extremes: Vec<CharSequence> =
            [exactly(lo), exactly(hi).filter(|_| limit == hi && hi > lo)]
                .into_iter()
                .flatten()
                .collect();

        let (mut shapes, mut seen, mut repeats) = (Vec::new(), HashSet::new(), 0);
        // The empty string is a boundary value, not a typical one.
        for shape in expand((lo.max(1), hi), EXPANSIONS) {
            if seen.insert(shape.clone()) {
                shapes.push(shape);
                repeats = 0;
            } else {
                repeats += 1;
            }
            // After so many known shapes in a row, a new one is unlikely.
            if repeats > 32 + 8 * shapes.len() || shapes.len() == MAX_SHAPES {
                break;
            }
        }
        if shapes.is_empty() {
            shapes.push(extremes.first()?.clone());
        }

        let mut counted: Vec<(CharSequence, u64)> = Vec::new();
        let mut total = 0;
        // A pattern with a small alphabet needs longer strings for many rows.
        let longer = exactly(hi.min(lo.saturating_add(40)));
        for (at, shape) in shapes.iter().chain(&longer).enumerate() {
            let is_needed = at < shapes.len() || total < 1 << 32;
            if is_needed
                && !shape.is_empty()
                && !counted.iter().any(|(other, _)| overlap(shape, other))
            {
                total += shape
                    .iter()
                    .fold(1_u64, |count, set| count.saturating_mul(set.len() as u64))
                    .min(MAX_COUNT);
                counted.push((shape.clone(), total));
            }
        }

        Some(Self {
            shapes,
            counted,
            extremes,
            check,
        })
    }

    pub(super) fn count(&self) -> u64 {
        self.counted.last().map_or(0, |(_, total)| *total)
    }

    pub(super) fn any(&self, hash: u64, out: &mut String) {
        if let Some(shape) = self.shapes.get(index(hash, self.shapes.len())) {
            self.write(shape, derive(hash, 0) % MAX_COUNT, out);
        }
    }

    pub(super) fn nth(&self, number: u64, seed: u64, out: &mut String) {
        let number = shuffle(number, self.count(), seed);
        let at = self.counted.partition_point(|(_, end)| *end <= number);
        let start = at
            .checked_sub(1)
            .and_then(|before| self.counted.get(before))
            .map_or(0, |(_, end)| *end);
        if let Some((shape, _)) = self.counted.get(at) {
            self.write(shape, number - start, out);
        }
    }

    pub(super) fn extremes(&self, seed: u64) -> impl Iterator<Item = String> {
        self.extremes.iter().map(move |shape| {
            let mut text = String::new();
            self.write(shape, seed % MAX_COUNT, &mut text);
            text
        })
    }

    /// Writes the string for `number`: its digits first, and hash-derived characters for any
    /// remaining positions.
    fn write(&self, shape: &CharSequence, number: u64, out: &mut String) {
        let (mut rest, mut texts) = (number, 1_u64);
        for (at, set) in shape.iter().enumerate() {
            let size = set.len() as u64;
            let digit = if size == 1 {
                0
            } else if texts < MAX_COUNT {
                let digit = rest % size;
                (rest, texts) = (rest / size, texts.saturating_mul(size));
                digit
            } else {
                below(derive(number, at as u64), size)
            };
            out.extend(set.get(digit as usize));
        }
        if let Some(check) = self.check {
            check.compute(out);
        }
    }
}

/// Whether a string can match both shapes.
fn overlap(one: &CharSequence, other: &CharSequence) -> bool {
    one.len() == other.len()
        && one
            .iter()
            .zip(other)
            .all(|(one, other)| one.iter().any(|c| other.binary_search(c).is_ok()))
}
