//! Decides whether one regular expression matches strings that another one does not.
//!
//! Both patterns are converted to NFAs (`nfa`) and explored in parallel by subset construction,
//! shortest strings first. A string that only one of them accepts is a witness of the difference.
//! If all reachable pairs of state sets were visited without a witness, the patterns are equivalent
//! in that direction. The search is limited; beyond the limit the result is "unknown", never a
//! guess.

mod nfa;

use nfa::{Nfa, NfaState, StateId};
use rustc_hash::{FxHashMap, FxHashSet};
use std::collections::VecDeque;

/// The maximum number of state set pairs to explore.
const MAX_PAIRS: usize = 20_000;
/// The maximum number of state visits, over all pairs.
const MAX_STEPS: usize = 1_000_000;

/// Matches every string. Stands in for the pattern of a field without one.
pub(super) const ANYTHING: &str = "(?s:.*)";

/// Example strings that show how two patterns differ. Both are `None` if the patterns are
/// equivalent.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct PatternDifference {
    /// A shortest string that only the old pattern matches.
    pub(super) only_old: Option<String>,
    /// A shortest string that only the new pattern matches.
    pub(super) only_new: Option<String>,
}

/// Compares the strings that two patterns match in full, as `@matches` does. `None` if that cannot
/// be decided.
pub(super) fn compare(old: &str, new: &str) -> Option<PatternDifference> {
    let (old, new) = (Nfa::new(old)?, Nfa::new(new)?);
    PairSearch {
        sides: [StateSets::new(&old), StateSets::new(&new)],
        steps: 0,
    }
    .run()
}

/// The visited state sets of one NFA.
struct StateSets<'n> {
    nfa: &'n Nfa,
    visited_sets: FxHashMap<Box<[StateId]>, usize>,
    sets: Vec<Box<[StateId]>>,
    /// Whether a string that ends in the set matches.
    accepting: Vec<bool>,
}

impl<'n> StateSets<'n> {
    fn new(nfa: &'n Nfa) -> Self {
        Self {
            nfa,
            visited_sets: FxHashMap::default(),
            sets: Vec::new(),
            accepting: Vec::new(),
        }
    }

    /// The epsilon closure of these states, as an index into `sets`.
    fn closure(
        &mut self,
        from: impl IntoIterator<Item = StateId>,
        at_start: bool,
        steps: &mut usize,
    ) -> usize {
        let mut seen = FxHashSet::default();
        let mut open: Vec<StateId> = from.into_iter().collect();
        let mut set = Vec::new();
        while let Some(id) = open.pop() {
            if !seen.insert(id) {
                continue;
            }
            *steps += 1;
            match self.nfa.state(id) {
                Some(NfaState::Split(branches)) => open.extend(branches),
                Some(NfaState::Start(next)) if at_start => open.push(*next),
                // `End` states are kept, because the string may end here.
                Some(NfaState::Chars(..) | NfaState::End(_) | NfaState::Match) => set.push(id),
                Some(NfaState::Start(_)) | None => {}
            }
        }

        set.sort_unstable();
        let set: Box<[StateId]> = set.into();
        // At the start, a set may accept the empty string although the same states do not accept it
        // later. So it gets its own index.
        if !at_start && let Some(index) = self.visited_sets.get(&set) {
            return *index;
        }

        let accepting = self.accepts(&set, at_start, steps);
        let number = self.sets.len();
        if !at_start {
            self.visited_sets.insert(set.clone(), number);
        }
        self.sets.push(set);
        self.accepting.push(accepting);
        number
    }

    /// Whether the set accepts if the string ends here.
    fn accepts(&self, set: &[StateId], at_start: bool, steps: &mut usize) -> bool {
        let mut seen = FxHashSet::default();
        let mut open = set.to_vec();
        while let Some(id) = open.pop() {
            if !seen.insert(id) {
                continue;
            }
            *steps += 1;
            match self.nfa.state(id) {
                Some(NfaState::Match) => return true,
                Some(NfaState::Split(branches)) => open.extend(branches),
                Some(NfaState::End(next)) => open.push(*next),
                Some(NfaState::Start(next)) if at_start => open.push(*next),
                Some(NfaState::Start(_) | NfaState::Chars(..)) | None => {}
            }
        }
        false
    }

    /// The character transitions of a set.
    fn transitions(&self, set: usize) -> impl Iterator<Item = (&'n [(u32, u32)], StateId)> {
        let states = self.sets.get(set).map(AsRef::as_ref).unwrap_or_default();
        states.iter().filter_map(|id| match self.nfa.state(*id) {
            Some(NfaState::Chars(ranges, next)) => Some((ranges.as_ref(), *next)),
            _ => None,
        })
    }

    fn is_accepting(&self, set: usize) -> bool {
        self.accepting.get(set).copied().unwrap_or_default()
    }

    /// Whether no string can match from this set on.
    fn is_dead(&self, set: usize) -> bool {
        !self.is_accepting(set) && self.transitions(set).next().is_none()
    }
}

/// A visited pair of sets, with the previous pair and the character that led here.
struct VisitedPair {
    sets: [usize; 2],
    from: Option<(usize, char)>,
}

struct PairSearch<'n> {
    sides: [StateSets<'n>; 2],
    steps: usize,
}

impl PairSearch<'_> {
    fn run(mut self) -> Option<PatternDifference> {
        let steps = &mut self.steps;
        let first = self
            .sides
            .each_mut()
            .map(|side| side.closure([side.nfa.start()], true, steps));
        let mut visited = vec![VisitedPair {
            sets: first,
            from: None,
        }];
        let mut seen = FxHashSet::from_iter([first]);
        let mut open = VecDeque::from([0]);
        let mut found = PatternDifference::default();

        while let Some(at) = open.pop_front() {
            let sets = visited.get(at)?.sets;
            let [old, new] = [
                self.sides[0].is_accepting(sets[0]),
                self.sides[1].is_accepting(sets[1]),
            ];
            if old && !new && found.only_old.is_none() {
                found.only_old = Some(witness(&visited, at));
            }
            if new && !old && found.only_new.is_none() {
                found.only_new = Some(witness(&visited, at));
            }
            if found.only_old.is_some() && found.only_new.is_some() {
                break;
            }

            for (low, high) in self.alphabet_ranges(sets) {
                let next = [self.step(0, sets[0], low), self.step(1, sets[1], low)];
                let dead = [
                    self.sides[0].is_dead(next[0]),
                    self.sides[1].is_dead(next[1]),
                ];
                // If only one side can still match, only one kind of witness can follow.
                let useless = match dead {
                    [true, true] => true,
                    [true, false] => found.only_new.is_some(),
                    [false, true] => found.only_old.is_some(),
                    [false, false] => false,
                };

                if self.steps > MAX_STEPS || visited.len() > MAX_PAIRS {
                    return None;
                }
                if !useless && seen.insert(next) {
                    visited.push(VisitedPair {
                        sets: next,
                        from: Some((at, readable_char(low, high)?)),
                    });
                    open.push_back(visited.len() - 1);
                }
            }
        }

        Some(found)
    }

    /// Splits the alphabet into ranges whose characters have the same transitions in both sets. Of
    /// several ranges with equal transitions, only the first one is returned.
    fn alphabet_ranges(&mut self, sets: [usize; 2]) -> Vec<(u32, u32)> {
        let mut cuts = Vec::new();
        for (side, set) in self.sides.iter().zip(sets) {
            for (ranges, _) in side.transitions(set) {
                for (low, high) in ranges {
                    cuts.push(*low);
                    cuts.push(next_char(*high));
                }
            }
        }
        cuts.sort_unstable();
        cuts.dedup();

        let transitions: Vec<&[(u32, u32)]> = self
            .sides
            .iter()
            .zip(sets)
            .flat_map(|(side, set)| side.transitions(set))
            .map(|(ranges, _)| ranges)
            .collect();
        self.steps += cuts.len() * transitions.len();

        // `\w` has hundreds of ranges, but all of them lead to the same states.
        let mut seen = FxHashSet::default();
        let mut is_new = |c: u32| {
            let taken = transitions.iter().fold(0_u128, |taken, ranges| {
                taken << 1 | u128::from(contains_char(ranges, c))
            });
            transitions.len() > 128 || seen.insert(taken)
        };

        let ranges = cuts
            .windows(2)
            .filter_map(|pair| Some((*pair.first()?, previous_char(*pair.get(1)?))));
        ranges.filter(|(low, _)| is_new(*low)).collect()
    }

    /// The set that one side reaches with a character.
    fn step(&mut self, side: usize, set: usize, c: u32) -> usize {
        let Some(sets) = self.sides.get_mut(side) else {
            return 0;
        };
        let mut transition_count = 0;
        let next: Vec<StateId> = sets
            .transitions(set)
            .inspect(|_| transition_count += 1)
            .filter(|(ranges, _)| contains_char(ranges, c))
            .map(|(_, next)| next)
            .collect();
        self.steps += transition_count;
        sets.closure(next, false, &mut self.steps)
    }
}

/// Whether sorted ranges contain a character.
fn contains_char(ranges: &[(u32, u32)], c: u32) -> bool {
    let at = ranges.partition_point(|(_, high)| *high < c);
    ranges.get(at).is_some_and(|(low, _)| *low <= c)
}

/// The string that leads to a pair.
fn witness(visited: &[VisitedPair], at: usize) -> String {
    let mut letters = Vec::new();
    let mut at = at;
    while let Some((from, c)) = visited.get(at).and_then(|visited| visited.from) {
        letters.push(c);
        at = from;
    }
    letters.iter().rev().collect()
}

/// The next character, skipping the surrogate range.
fn next_char(c: u32) -> u32 {
    if c == 0xD7FF { 0xE000 } else { c + 1 }
}

fn previous_char(c: u32) -> u32 {
    if c == 0xE000 { 0xD7FF } else { c - 1 }
}

/// A character of the range, preferably a readable one.
fn readable_char(low: u32, high: u32) -> Option<char> {
    let preferred = ['a', 'A', '0', 'x', 'X', '9', '-', '!', 'à', '一'];
    let preferred = preferred
        .into_iter()
        .find(|c| (low..=high).contains(&u32::from(*c)));
    preferred
        .or_else(|| {
            (low..=high)
                .take(256)
                .filter_map(char::from_u32)
                .find(|c| !c.is_control() && !c.is_whitespace())
        })
        .or(char::from_u32(low))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use regex::Regex;

    fn relation(old: &str, new: &str) -> &'static str {
        match compare(old, new) {
            None => "unknown",
            Some(PatternDifference {
                only_old: None,
                only_new: None,
            }) => "same",
            Some(PatternDifference {
                only_old: Some(_),
                only_new: None,
            }) => "narrower",
            Some(PatternDifference {
                only_old: None,
                only_new: Some(_),
            }) => "wider",
            Some(PatternDifference {
                only_old: Some(_),
                only_new: Some(_),
            }) => "other",
        }
    }

    #[test]
    fn equivalent_patterns_are_equal() {
        for (old, new, wanted) in [
            ("[A-Z]{3}", "[A-Z][A-Z][A-Z]", "same"),
            ("a|b|c", "[a-c]", "same"),
            ("(ab)*", "(?:ab)*", "same"),
            ("^abc$", "abc", "same"),
            ("a+", "aa*", "same"),
            ("(a|b)*", "(a*b*)*", "same"),
            (r"\d", r"\p{Nd}", "same"),
            ("(?i)abc", "[aA][bB][cC]", "same"),
            (ANYTHING, r"(?:.|\n)*", "same"),
            (ANYTHING, ".*", "narrower"),
            (r"\d", "[0-9]", "narrower"),
            ("[A-Z]{3}", "[A-Z]{3,4}", "wider"),
            ("[A-Z0-9]{1,8}", "[A-Z]{1,8}", "narrower"),
            ("EUR|USD|GBP", "EUR|USD", "narrower"),
            ("EUR|USD", "[A-Z]{3}", "wider"),
            ("[A-Z]{3}", "[a-z]{3}", "other"),
            (r"[A-Z]{2}\d{4}", r"[A-Z]{2}\d{5}", "other"),
            ("a{0,1000}", "a{0,1001}", "wider"),
            ("a^b|c", "c", "same"),
            ("[^a]", ".", "other"),
            ("é+", "[à-ü]+", "wider"),
            // An invalid pattern that would become valid between parentheses.
            ("a)|(?:b", "ab", "unknown"),
            (r"\bab\b", "ab", "unknown"),
            ("(?m)^a$", "a", "unknown"),
            ("a{1,100000}", "a+", "unknown"),
            // Needs 2^40 state sets, so the search gives up.
            ("(a|b)*a(a|b){40}", "(a|b)*b(a|b){40}", "unknown"),
            ("[", "a", "unknown"),
        ] {
            assert_eq!(relation(old, new), wanted, "{old} to {new}");
        }
    }

    #[test]
    fn examples_of_differences_are_short() {
        let found = compare("[A-Z]{1,3}", r"[A-Z]{2}\d?").unwrap();
        assert_eq!(
            (found.only_old.as_deref(), found.only_new.as_deref()),
            (Some("A"), Some("AA0"))
        );
        assert_eq!(compare("x*", "x+").unwrap().only_old.as_deref(), Some(""));
    }

    /// Small patterns over three letters, with all constructs that the NFA supports.
    fn patterns() -> impl Strategy<Value = String> {
        let leaf = prop_oneof![
            "[abc]",
            Just("[ab]".to_owned()),
            Just("[^a]".to_owned()),
            Just(".".to_owned()),
            Just(String::new()),
            Just("^".to_owned()),
            Just("$".to_owned()),
            Just(r"\w".to_owned()),
        ];

        leaf.prop_recursive(4, 16, 3, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 1..4).prop_map(|parts| parts.concat()),
                prop::collection::vec(inner.clone(), 2..4)
                    .prop_map(|parts| format!("(?:{})", parts.join("|"))),
                (
                    inner,
                    prop_oneof![
                        Just("*"),
                        Just("+"),
                        Just("?"),
                        Just("{2}"),
                        Just("{1,3}"),
                        Just("{0,2}"),
                        Just("{2,}"),
                        Just("*?")
                    ]
                )
                    .prop_map(|(part, times)| format!("(?:{part}){times}")),
            ]
        })
    }

    /// Every string of up to four of these letters.
    fn texts() -> Vec<String> {
        let mut all = vec![String::new()];
        let mut last = all.clone();
        for _ in 0..4 {
            last = last
                .iter()
                .flat_map(|text| ["a", "b", "c", "\n"].map(|letter| format!("{text}{letter}")))
                .collect();
            all.extend(last.iter().cloned());
        }
        all
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(300))]
        #[test]
        fn differences_agree_with_the_regex_engine(old in patterns(), new in patterns(), more in "[abcdé0\n]{0,12}") {
            let matcher = |pattern: &str| Regex::new(&format!("^(?:{pattern})$")).unwrap();
            let (was, is) = (matcher(&old), matcher(&new));
            let Some(found) = compare(&old, &new) else { return Ok(()) };
            if let Some(witness) = &found.only_old {
                prop_assert!(was.is_match(witness) && !is.is_match(witness), "{old} to {new}: {witness:?}");
            }
            if let Some(witness) = &found.only_new {
                prop_assert!(!was.is_match(witness) && is.is_match(witness), "{old} to {new}: {witness:?}");
            }
            for text in texts().iter().chain([&more]) {
                let (was, is) = (was.is_match(text), is.is_match(text));
                prop_assert!(!was || is || found.only_old.is_some(), "{old} to {new} loses {text:?}");
                prop_assert!(was || !is || found.only_new.is_some(), "{old} to {new} gains {text:?}");
            }
        }
    }
}
