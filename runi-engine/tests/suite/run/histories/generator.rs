//! Chooses the steps of a random history. They depend only on the seed and the workload.

use super::steps::{Command, Crash, DAYS, Edit, Foreign, MIN_AMOUNT, Mask, Step, Version};
use super::workload::{Mode, Source, Storage, Workload};
use proptest::prelude::RngExt;
use proptest::test_runner::{RngAlgorithm, TestRng};
use runi_io::dataset::Resolution;

pub(super) fn generate(seed: u64, workload: Workload) -> Vec<Step> {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let mut generator = Generator {
        rng: TestRng::from_seed(RngAlgorithm::ChaCha, &bytes),
        workload,
        steps: Vec::new(),
        ids: Vec::new(),
        versions: 0,
    };

    generator.start();
    for _ in 0..8 + generator.below(16) {
        generator.add_event();
    }
    generator.finish();
    generator.steps
}

struct Generator {
    rng: TestRng,
    workload: Workload,
    steps: Vec<Step>,
    /// Of the valid rows.
    ids: Vec<i64>,
    versions: i64,
}

impl Generator {
    fn below(&mut self, end: usize) -> usize {
        self.rng.random_range(0..end)
    }

    fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// Loads a row for each day, and backs the tables up.
    fn start(&mut self) {
        for _ in 0..DAYS {
            let version = self.new_row();
            self.ids.push(version.id);
            self.steps.push(Step::Write(version));
        }

        self.steps.push(Step::Run(self.workload.complete_run()));
        self.steps.push(Step::RunReader { is_backfill: true });
        for table in 0..self.workload.tables().len() {
            self.steps.push(Step::Foreign(table, Foreign::BackUp));
        }
    }

    fn finish(&mut self) {
        let choice = self.below(6);
        self.steps.push(Step::Converge(choice));
        self.steps.push(Step::RunReader { is_backfill: true });
        self.steps.push(Step::RefreshWithoutFile);
    }

    fn add_event(&mut self) {
        match self.below(100) {
            22..30 if self.workload.can_undo() => self.add_undo(),
            0..27 => self.add_source_change(),
            27..30 => self.steps.push(Step::Touch),
            30..43 => self.add_edit(),
            43..56 => self.add_foreign_change(),
            56..59 => self.steps.push(Step::DeleteLocalState),
            59..68 => self.add_crash(),
            68..73 if self.workload.can_replay() => self.add_replay(),
            _ => self.add_run(),
        }
    }

    /// Its revision is a multiple of ten. Amounts repeat, so that some updates change no value.
    fn new_row(&mut self) -> Version {
        let id = self.versions;
        self.versions += 1;
        Version {
            id,
            revision: 100 + 10 * id,
            amount: self.one_of(&[0, 1, MIN_AMOUNT, MIN_AMOUNT, 9]),
        }
    }

    fn add_source_change(&mut self) {
        let Workload { source, mode, .. } = self.workload;
        let has_order =
            source == Source::NewFiles && mode.has_key() && mode != Mode::UnorderedMerge;
        let mut version = self.new_row();

        let is_update = self.chance(if has_order { 80 } else { 45 });
        if is_update {
            let index = self.below(self.ids.len());
            version.id = self.ids[index];
        } else {
            self.ids.push(version.id);
        }

        // A late commit, or a change that arrives out of order.
        if (has_order || !is_update) && self.chance(40) {
            version.revision -= 35;
        }
        self.steps.push(Step::Write(version));
    }

    /// All rows are within the overlap of the cursor.
    fn add_undo(&mut self) {
        let index = self.below(self.ids.len());
        let id = self.ids[index];
        let update = Version {
            id,
            ..self.new_row()
        };

        let run = Step::Run(self.workload.complete_run());
        self.steps
            .extend([Step::Write(update), run, Step::Undo(id)]);
    }

    fn add_edit(&mut self) {
        let edit = match self.below(12) {
            0 | 1 if self.workload.mode.has_key() => Edit::ToggleKey,
            2 => Edit::ToggleType,
            3 | 4 => Edit::Mask(self.one_of(&[Mask::None, Mask::Hash, Mask::Redact])),
            5 => Edit::ToggleMaskKey,
            6 => Edit::RenameScenario,
            7 => Edit::RenameWorkspace,
            _ => Edit::ToggleFilter,
        };
        self.steps.push(Step::Edit(edit));
    }

    fn add_foreign_change(&mut self) {
        let tables = self.workload.tables();
        let table = self.below(tables.len());

        let foreign = match self.below(13) {
            0 | 1 => Foreign::BackUp,
            2 | 3 => Foreign::Restore,
            4 | 5 if tables[table] == Storage::Parquet => {
                Foreign::RestorePartition(self.rng.random_range(1..=DAYS))
            }
            4 | 5 => Foreign::Recreate,
            6 | 7 => Foreign::Compact,
            8 => Foreign::Truncate,
            9 => Foreign::Drop,
            10 => Foreign::Rename,
            11 => Foreign::DamageState,
            _ => Foreign::DeleteState,
        };
        self.steps.push(Step::Foreign(table, foreign));
    }

    fn add_crash(&mut self) {
        // A run with nothing to commit cannot crash.
        if self.chance(60) {
            self.add_source_change();
        }

        let command = self.command();
        let crash = Crash {
            successes: self.one_of(&[0, 0, 0, 1, 1, 2]),
            is_after_commit: self.chance(50),
        };
        self.steps.push(Step::Crash(command, crash));

        match self.below(10) {
            0..4 => self.steps.push(Step::DeleteLocalState),
            4..7 => self.add_foreign_change(),
            _ => {}
        }
    }

    fn add_replay(&mut self) {
        let version = self.new_row();
        let run_reader = Step::RunReader { is_backfill: true };

        self.steps.push(Step::WriteInvalid(version));
        self.steps.push(Step::Run(self.workload.complete_run()));
        self.steps.push(run_reader);
        if self.chance(30) {
            self.add_event();
        }
        self.steps.extend([Step::Replay(version), run_reader]);
    }

    fn add_run(&mut self) {
        let command = self.command();
        self.steps.push(Step::Run(command));

        while self.chance(65) {
            let choice = self.below(6);
            self.steps.push(Step::Follow(choice));
        }
        if self.chance(60) {
            let is_backfill = self.chance(70);
            self.steps.push(Step::RunReader { is_backfill });
        }
    }

    fn command(&mut self) -> Command {
        let mut command = Command::default();
        match self.below(10) {
            0 => command.resolution = Resolution::FullRefresh,
            1 => command.is_forced = true,
            2..5 if self.workload.source == Source::Days => {
                let first = self.rng.random_range(1..=DAYS);
                command.range = Some((first, self.rng.random_range(first..=DAYS)));
                command.is_forced = self.chance(30);
            }
            2 | 3 if self.workload.source == Source::Upstream => command.is_forced = true,
            5 => {}
            _ => command = self.workload.complete_run(),
        }

        if self.workload.writers() > 1 && self.chance(40) {
            command.only = Some(self.below(self.workload.writers()));
        }
        command
    }
}
