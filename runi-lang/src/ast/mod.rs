//! The contents of files as plain values. [`crate::lower`] creates them, and every check reads
//! them.
//!
//! Contracts contain no offsets (see [`ItemSpans`]): two contracts with the same meaning are equal,
//! and an edit that only moves text does not re-run the checks of other files. Features contain
//! their ranges, because no other file reads them.

mod feature;
mod step;
mod tag;

pub use feature::{
    AlertTag, ExampleTable, ExamplesBlock, FeatureFile, GoldenTag, ModuleTag, Narration,
    NarrationWord, QualityTag, ScenarioDef, SinkRoute, SinkTag, SourceTag, SpannedSql,
    SyntheticTag, TableRow, ThenCheck, TitledSql, WindowTag,
};
pub use step::{DoBlock, ParamType, StepAction, StepBody, StepDef, StepParam, StepUse};
pub use tag::{ArgValue, TagArg, TagArgs};

use rowan::TextRange;
use runi_model::contract::Contract;
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;
use std::fmt;

/// A value and its range in the file.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Spanned<T> {
    pub value: T,
    pub range: TextRange,
}

impl<T> Spanned<T> {
    pub fn new(value: T, range: TextRange) -> Self {
        Self { value, range }
    }
}

/// The contents of a contract file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContractFile {
    /// Usually one.
    pub contracts: Vec<Contract>,
    pub spans: ItemSpans,
}

/// The ranges of a file's items, by the paths that [`runi_model::diagnostic::ItemPath`] uses.
///
/// Keys of a contract file: `<Contract>` (its name), `<Contract>/field/<name>` (the field's name),
/// `<Contract>/field/<name>/type`, `<Contract>/field/<name>/@<tag>`, `<Contract>/@<tag>` (with
/// `#2`, `#3` … for repeated tags), `<Contract>/rule/<n>` (the title, or the expression),
/// `<Contract>/rule/<n>/sql`. Keys of a feature file: `Step/<name>` or `Step/<name>@<version>`,
/// `Scenario/<name>`, and `<name>` for a sink without a contract.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct ItemSpans(pub FxHashMap<String, TextRange>);

impl fmt::Debug for ItemSpans {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sorted: BTreeMap<&String, &TextRange> = self.0.iter().collect();
        f.debug_tuple("ItemSpans").field(&sorted).finish()
    }
}

impl ItemSpans {
    #[must_use]
    pub fn get(&self, key: &str) -> Option<TextRange> {
        self.0.get(key).copied()
    }
}
