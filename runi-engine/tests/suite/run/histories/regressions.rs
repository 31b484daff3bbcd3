//! Histories that have gone wrong, and that a short random run is unlikely to repeat.

use super::History;
use super::steps::{
    Code, Command, Foreign, Mask, Mode, Settings, Source, Step, Storage, Version, Workload,
};

const RUN: Step = Step::Run(Command::Run);

fn play(storage: Storage, source: Source, mode: Mode, steps: &[Step]) {
    History::new(storage, Workload { source, mode }).play(steps);
}

/// Inserts a row that the filter drops, and that belongs to the day `id + 1`.
fn insert(id: i64) -> Step {
    Step::Insert(Version {
        id,
        revision: 100 + id,
        amount: 0,
    })
}

fn filter(has_filter: bool) -> Step {
    Step::Edit(Settings {
        code: Code {
            has_filter,
            ..Code::default()
        },
        ..Settings::default()
    })
}

fn backfill(first: i64, last: i64) -> Step {
    Step::Run(Command::Backfill {
        first,
        last,
        is_forced: false,
    })
}

#[test]
fn removing_a_filter_that_has_dropped_all_rows_is_noticed() {
    let steps = [insert(0), filter(true), RUN, filter(false), RUN];
    play(Storage::Delta, Source::Cursor, Mode::Merge, &steps);
    play(Storage::Sqlite, Source::NewFiles, Mode::Append, &steps);
}

#[test]
fn a_fresh_scenario_can_adopt_the_rows_of_older_code() {
    let adopt = Step::Run(Command::Adopt);
    let steps = [insert(0), RUN, filter(true), RUN, adopt];
    play(Storage::Delta, Source::NewFiles, Mode::Append, &steps);
}

#[test]
fn a_day_without_rows_does_not_block_the_partitions_of_the_next() {
    let steps = [insert(1), backfill(1, 2)];
    play(Storage::Parquet, Source::Days, Mode::Replace, &steps);
}

#[test]
fn a_restore_that_undoes_a_backfill_of_the_oldest_day_is_noticed() {
    let steps = [
        insert(0),
        insert(1),
        backfill(2, 2),
        Step::Foreign(Foreign::BackUp),
        backfill(1, 1),
        Step::Foreign(Foreign::Restore),
        backfill(1, 2),
    ];
    play(Storage::Sqlite, Source::Days, Mode::Append, &steps);
}

#[test]
fn a_day_is_not_fresh_once_its_rows_have_a_mask_that_its_code_lacks() {
    let mut unmasked = Settings::default();
    unmasked.code.mask = Mask::None;

    let steps = [
        insert(0),
        Step::Edit(unmasked),
        backfill(1, 1),
        Step::Edit(Settings::default()),
        Step::MaskRows,
        Step::Edit(unmasked),
        backfill(1, 1),
    ];
    play(Storage::Delta, Source::Days, Mode::Append, &steps);
}
