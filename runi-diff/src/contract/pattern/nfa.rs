//! Converts a parsed pattern from `regex-syntax` to an NFA over characters.
//!
//! `@matches` searches for `^(?:pattern)$`, so the NFA is: any characters, the anchored pattern,
//! any characters. Only the anchors for the start and the end of the string are supported. Other
//! assertions (`\b`, `(?m:^)`) depend on adjacent characters, which an NFA state does not know.
//!
//! See the [construction by Thompson (1968)](https://doi.org/10.1145/363347.363387).

use regex_syntax::hir::{Class, Hir, HirKind, Look};

pub(super) type StateId = u32;

/// The maximum number of states. Repetitions such as `{1,100000}` are unrolled.
const MAX_STATES: usize = 20_000;

#[derive(Debug)]
pub(super) enum NfaState {
    /// Consumes one character of these sorted, inclusive ranges.
    Chars(Box<[(u32, u32)]>, StateId),
    /// Continues in all of these states without consuming a character.
    Split(Vec<StateId>),
    /// Continues only at the start of the string.
    Start(StateId),
    /// Continues only at the end of the string.
    End(StateId),
    Match,
}

#[derive(Debug)]
pub(super) struct Nfa {
    states: Vec<NfaState>,
    start: StateId,
}

impl Nfa {
    /// Builds the NFA. Returns `None` if the pattern is invalid, too large, or contains unsupported
    /// assertions.
    pub(super) fn new(pattern: &str) -> Option<Self> {
        let hir = regex_syntax::parse(&runi_model::pattern::anchored(pattern).ok()?).ok()?;
        let mut nfa = Self {
            states: Vec::new(),
            start: 0,
        };
        let end = nfa.add(NfaState::Match)?;
        let after = nfa.any_string(end)?;
        let inner = nfa.build(&hir, after)?;
        nfa.start = nfa.any_string(inner)?;
        Some(nfa)
    }

    pub(super) fn start(&self) -> StateId {
        self.start
    }

    pub(super) fn state(&self, id: StateId) -> Option<&NfaState> {
        self.states.get(id as usize)
    }

    fn add(&mut self, state: NfaState) -> Option<StateId> {
        let id = StateId::try_from(self.states.len())
            .ok()
            .filter(|_| self.states.len() < MAX_STATES)?;
        self.states.push(state);
        Some(id)
    }

    /// Matches `.*` including line breaks, then continues in `next`.
    fn any_string(&mut self, next: StateId) -> Option<StateId> {
        let loop_head = self.add(NfaState::Split(vec![next]))?;
        let any = self.add(NfaState::Chars(
            Box::new([(0, u32::from(char::MAX))]),
            loop_head,
        ))?;
        self.split(loop_head, any);
        Some(loop_head)
    }

    fn split(&mut self, at: StateId, to: StateId) {
        if let Some(NfaState::Split(branches)) = self.states.get_mut(at as usize) {
            branches.push(to);
        }
    }

    /// Builds the states for `hir`, followed by `next`, and returns the first one.
    fn build(&mut self, hir: &Hir, next: StateId) -> Option<StateId> {
        match hir.kind() {
            HirKind::Empty => Some(next),
            HirKind::Literal(literal) => {
                let text = std::str::from_utf8(&literal.0).ok()?;
                text.chars().rev().try_fold(next, |next, c| {
                    self.add(NfaState::Chars(
                        Box::new([(u32::from(c), u32::from(c))]),
                        next,
                    ))
                })
            }
            HirKind::Class(class) => {
                let ranges = ranges(class)?;
                self.add(NfaState::Chars(ranges, next))
            }
            HirKind::Look(Look::Start) => self.add(NfaState::Start(next)),
            HirKind::Look(Look::End) => self.add(NfaState::End(next)),
            HirKind::Look(_) => None,
            HirKind::Capture(capture) => self.build(&capture.sub, next),
            HirKind::Concat(parts) => parts
                .iter()
                .rev()
                .try_fold(next, |next, part| self.build(part, next)),
            HirKind::Alternation(branches) => {
                let branches: Option<Vec<StateId>> = branches
                    .iter()
                    .map(|branch| self.build(branch, next))
                    .collect();
                self.add(NfaState::Split(branches?))
            }
            HirKind::Repetition(repetition) => {
                let (sub, min) = (&repetition.sub, repetition.min);
                let mut from = match repetition.max {
                    None => {
                        let loop_head = self.add(NfaState::Split(vec![next]))?;
                        let body = self.build(sub, loop_head)?;
                        self.split(loop_head, body);
                        loop_head
                    }
                    // Each optional repetition can jump straight to the end, which keeps state sets
                    // small.
                    Some(max) => {
                        let optional = max.saturating_sub(min);
                        (0..optional).try_fold(next, |rest, _| {
                            let body = self.build(sub, rest)?;
                            self.add(NfaState::Split(vec![next, body]))
                        })?
                    }
                };

                for _ in 0..min {
                    from = self.build(sub, from)?;
                }
                Some(from)
            }
        }
    }
}

/// The character ranges of a class. `None` if it contains bytes that are not ASCII characters.
fn ranges(class: &Class) -> Option<Box<[(u32, u32)]>> {
    match class {
        Class::Unicode(class) => Some(
            class
                .iter()
                .map(|range| (u32::from(range.start()), u32::from(range.end())))
                .collect(),
        ),
        Class::Bytes(class) => class
            .iter()
            .map(|range| {
                range
                    .end()
                    .is_ascii()
                    .then(|| (u32::from(range.start()), u32::from(range.end())))
            })
            .collect(),
    }
}
