//! What a command has done, and how that can break the rules of the test.

use super::steps::Day;
use runi_model::record::RowChanges;
use std::fmt::Debug;

#[derive(Debug, Default)]
pub(super) struct Report {
    /// The runs that have succeeded, in order.
    pub(super) loaded: Vec<Run>,
    /// The runs that were skipped.
    pub(super) fresh: Vec<Run>,
    /// The total of the successful runs, for each table.
    pub(super) changes: [RowChanges; 2],
    /// The writers for which the command has named days that remain to be loaded.
    pub(super) names_remaining_days: Vec<usize>,
    /// What has ended the command.
    pub(super) failure: Option<Failure>,
}

impl Report {
    /// The runs whose tables Runi claims to be up to date.
    pub(super) fn up_to_date(&self) -> impl Iterator<Item = &Run> {
        self.loaded.iter().chain(&self.fresh)
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Run {
    pub(super) writer: usize,
    pub(super) day: Day,
    pub(super) notices: Vec<String>,
}

#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) run: Run,
    /// Empty if the command was rejected before any run.
    pub(super) code: &'static str,
    pub(super) message: String,
}

impl Failure {
    /// Whether a run was rejected because it would leave an output with none of its rows.
    pub(super) fn is_all_quarantined(&self) -> bool {
        self.code == "E0842" && self.message.contains("were quarantined")
    }
}

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) rule: &'static str,
    pub(super) evidence: String,
}

impl Violation {
    pub(super) fn new(rule: &'static str, evidence: impl Debug) -> Self {
        Self {
            rule,
            evidence: format!("{evidence:#?}"),
        }
    }
}

pub(super) type Check = Result<(), Violation>;

pub(super) fn require(holds: bool, rule: &'static str, evidence: impl Debug) -> Check {
    if holds {
        Ok(())
    } else {
        Err(Violation::new(rule, evidence))
    }
}
