//! Chooses random steps that are possible in the state of the model.

use super::model::Model;
use super::steps::{
    Command, Crash, DAYS, Foreign, MIN_AMOUNT, Mask, Mode, Settings, Source, Step, Version,
};
use proptest::prelude::RngExt;
use proptest::test_runner::{RngAlgorithm, TestRng};

pub(super) struct Generator(TestRng);

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        Self(TestRng::from_seed(RngAlgorithm::ChaCha, &bytes))
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0.random_range(0..end)
    }

    pub(super) fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    pub(super) fn step(&mut self, model: &Model) -> Step {
        match self.below(100) {
            0..28 => self.source_change(model),
            28..40 => Step::Edit(self.edit(model)),
            40..55 if model.allows_foreign_change() => Step::Foreign(self.foreign(model)),
            55..65 => {
                let crash = Crash {
                    is_after_commit: self.chance(40),
                    loses_journal: self.chance(40),
                };
                Step::Crash(self.command(model), crash)
            }
            _ => Step::Run(self.command(model)),
        }
    }

    /// A new row, whose revision is a multiple of ten.
    pub(super) fn new_row(&mut self, model: &Model) -> Version {
        let id = model.versions.len() as i64;
        Version {
            id,
            revision: 100 + 10 * id,
            amount: self.0.random_range(0..2 * MIN_AMOUNT),
        }
    }

    fn source_change(&mut self, model: &Model) -> Step {
        let version = self.new_row(model);
        match self.below(5) {
            0 | 1 => Step::Insert(version),
            2 | 3 => Step::Update(Version {
                id: self.one_of(&model.versions).id,
                ..version
            }),
            _ => Step::LateCommit(Version {
                revision: version.revision - 35,
                ..version
            }),
        }
    }

    fn edit(&mut self, model: &Model) -> Settings {
        let mut settings = model.settings;
        match self.below(7) {
            0 | 1 if model.workload.mode == Mode::Merge => settings.code.has_wide_key ^= true,
            2 => settings.code.has_wide_type ^= true,
            3 => settings.code.mask = self.one_of(&[Mask::None, Mask::Hash, Mask::Redact]),
            4 => settings.mask_key ^= 1,
            _ => settings.code.has_filter ^= true,
        }
        settings
    }

    fn command(&mut self, model: &Model) -> Command {
        match self.below(10) {
            0 => Command::FullRefresh,
            1 => Command::Force,
            2..5 if model.workload.source == Source::Days => {
                let first = self.0.random_range(1..=DAYS);
                Command::Backfill {
                    first,
                    last: self.0.random_range(first..=DAYS),
                    is_forced: self.chance(30),
                }
            }
            5 => Command::Run,
            _ => model.workload.complete_run(),
        }
    }

    fn foreign(&mut self, model: &Model) -> Foreign {
        if model.can_restore() && self.chance(50) {
            return Foreign::Restore;
        }
        if !model.is_disturbed() && self.chance(15) {
            return Foreign::BackUp;
        }

        self.one_of(&[
            Foreign::Truncate,
            Foreign::Drop,
            Foreign::Rename,
            Foreign::Compact,
            Foreign::DamageState,
            Foreign::DeleteState,
        ])
    }
}
