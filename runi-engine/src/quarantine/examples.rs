//! A few quarantined rows of a run, for people to look at. They are not part of its record.

use super::QuarantineReason;
use runi_model::lock;
use serde::Serialize;
use std::sync::Mutex;

/// The most examples of one run.
const MAX_EXAMPLES: usize = 10;

/// The most examples with the same rules at the same stage.
const MAX_ALIKE: usize = 3;

/// Longer texts are cut after this number of characters.
const MAX_CHARS: usize = 1000;

/// A quarantined row. Its sensitive cells are `***`, even if the herd allows raw rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct QuarantineExample {
    pub run_id: String,
    pub stage: String,
    pub titles: Vec<String>,
    pub errors: Vec<String>,
    pub source: Option<String>,
    pub row: Option<u64>,
    pub line: Option<u64>,
    /// The row as JSON, or the start of this text and `…`.
    pub record: String,
}

/// The examples that all workers of a run have found.
#[derive(Debug, Default)]
pub struct QuarantineExamples(Mutex<Vec<QuarantineExample>>);

impl QuarantineExamples {
    /// Calls `example` only if it is wanted. One with new rules takes the place of one whose rules
    /// are there several times.
    pub(super) fn offer<E>(
        &self,
        stage: &str,
        reasons: &[QuarantineReason],
        example: impl FnOnce() -> Result<QuarantineExample, E>,
    ) -> Result<(), E> {
        let mut all = lock(&self.0);
        let is_alike = |other: &&QuarantineExample| {
            other.stage == stage
                && other
                    .titles
                    .iter()
                    .eq(reasons.iter().map(|reason| &reason.title))
        };
        let alike = all.iter().filter(is_alike).count();
        if alike
            >= if all.len() < MAX_EXAMPLES {
                MAX_ALIKE
            } else {
                1
            }
        {
            return Ok(());
        }

        if all.len() >= MAX_EXAMPLES {
            let is_repeated = |one: &QuarantineExample| {
                all.iter()
                    .filter(|other| other.stage == one.stage && other.titles == one.titles)
                    .count()
                    > 1
            };
            let Some(at) = all.iter().rposition(is_repeated) else {
                return Ok(());
            };
            all.remove(at);
        }

        let mut example = example()?;
        example
            .errors
            .iter_mut()
            .chain([&mut example.record])
            .for_each(shorten);
        all.push(example);
        Ok(())
    }

    pub(crate) fn take(&self) -> Vec<QuarantineExample> {
        std::mem::take(&mut lock(&self.0))
    }
}

fn shorten(text: &mut String) {
    if let Some((end, _)) = text.char_indices().nth(MAX_CHARS) {
        text.replace_range(end.., "…");
    }
}
