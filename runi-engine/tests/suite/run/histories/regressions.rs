//! Histories that have gone wrong, and that a short random run is unlikely to repeat.

use super::history;
use super::steps::{Command, Crash, Edit, Foreign, Mask, Step, Version};
use super::workload::{Mode, Source, Storage, Topology, Workload};
use runi_io::dataset::Resolution;

const PLAIN: Command = Command {
    only: None,
    range: None,
    resolution: Resolution::Strict,
    is_forced: false,
    accepts_gaps: false,
};
const RUN: Step = Step::Run(PLAIN);
const TOGGLE_FILTER: Step = Step::Edit(Edit::ToggleFilter);
const BACK_UP: Step = Step::Foreign(0, Foreign::BackUp);
const RUN_READER: Step = Step::RunReader { is_backfill: true };

#[track_caller]
fn play_with(topology: Topology, storage: Storage, source: Source, mode: Mode, steps: &[Step]) {
    let workload = Workload::new(storage, source, mode, topology);
    if let (_, Some(failure)) = history::play(workload, steps) {
        panic!("{workload:?}\n{failure}");
    }
}

#[track_caller]
fn play(storage: Storage, source: Source, mode: Mode, steps: &[Step]) {
    play_with(Topology::Single, storage, source, mode, steps);
}

/// A row that the filter drops, and that belongs to the day `id + 1`.
fn row(id: i64) -> Version {
    Version {
        id,
        revision: 100 + id,
        amount: 0,
    }
}

fn insert(id: i64) -> Step {
    Step::Write(row(id))
}

fn update(id: i64, revision: i64, amount: i64) -> Step {
    Step::Write(Version {
        id,
        revision,
        amount,
    })
}

fn backfill(first: i64, last: i64) -> Step {
    Step::Run(Command {
        range: Some((first, last)),
        ..PLAIN
    })
}

fn run_with(resolution: Resolution) -> Step {
    Step::Run(Command {
        resolution,
        ..PLAIN
    })
}

#[test]
fn removing_a_filter_that_has_dropped_all_rows_is_noticed() {
    let steps = [insert(0), TOGGLE_FILTER, RUN, TOGGLE_FILTER, RUN];
    play(Storage::Delta, Source::Cursor, Mode::Merge, &steps);
    play(Storage::Sqlite, Source::NewFiles, Mode::Append, &steps);
}

#[test]
fn a_fresh_scenario_can_adopt_the_rows_of_older_code() {
    let adopt = run_with(Resolution::Adopt);
    let steps = [insert(0), RUN, TOGGLE_FILTER, RUN, adopt];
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
        BACK_UP,
        backfill(1, 1),
        Step::Foreign(0, Foreign::Restore),
        backfill(1, 2),
    ];
    play(Storage::Sqlite, Source::Days, Mode::Append, &steps);
}

#[test]
fn a_day_is_not_fresh_once_its_rows_have_a_mask_that_its_code_lacks() {
    let steps = [
        insert(0),
        Step::Edit(Edit::Mask(Mask::None)),
        backfill(1, 1),
        Step::Edit(Edit::Mask(Mask::Hash)),
        backfill(1, 1),
        // `runi table mask`
        Step::Follow(0),
        Step::Edit(Edit::Mask(Mask::None)),
        backfill(1, 1),
    ];
    play(Storage::Delta, Source::Days, Mode::Append, &steps);
}

#[test]
fn a_crash_between_the_quarantine_and_the_table_is_recovered() {
    let crash = Crash {
        successes: 0,
        is_after_commit: true,
    };
    let invalid = Step::WriteInvalid(row(3));
    let steps = [insert(0), invalid, Step::Crash(PLAIN, crash), RUN];
    play(Storage::Delta, Source::NewFiles, Mode::Merge, &steps);
}

#[test]
fn old_rows_in_a_keyed_table_are_noticed() {
    for restore in [Foreign::Restore, Foreign::Recreate] {
        let restore = Step::Foreign(0, restore);
        let steps = [
            insert(0),
            RUN,
            BACK_UP,
            update(0, 110, 6),
            RUN,
            restore,
            RUN,
        ];
        play(Storage::Sqlite, Source::NewFiles, Mode::Merge, &steps);
    }
}

#[test]
fn the_same_bytes_of_an_upstream_are_not_appended_again() {
    let force = Step::Run(Command {
        is_forced: true,
        ..PLAIN
    });
    let steps = [insert(0), RUN, Step::Touch, Step::DeleteLocalState, force];
    play(Storage::Sqlite, Source::Upstream, Mode::Append, &steps);
}

#[test]
fn scenarios_with_identical_code_each_append_their_rows() {
    let steps = [insert(0), RUN, insert(1), RUN];
    let (source, mode) = (Source::NewFiles, Mode::Append);
    play_with(Topology::Twins, Storage::Sqlite, source, mode, &steps);
}

#[test]
fn a_replay_makes_a_downstream_day_stale() {
    let steps = [
        insert(0),
        Step::WriteInvalid(row(3)),
        backfill(1, 3),
        RUN_READER,
        Step::Replay(row(3)),
        RUN_READER,
    ];
    let (source, mode) = (Source::Days, Mode::Merge);
    play_with(Topology::Reader, Storage::Delta, source, mode, &steps);
}

#[test]
fn a_compacted_table_that_is_ahead_can_be_adopted() {
    let steps = [
        insert(0),
        RUN,
        Step::Foreign(1, Foreign::Compact),
        Step::Foreign(0, Foreign::Truncate),
        RUN,
    ];
    let (storage, source, mode) = (Storage::Sqlite, Source::NewFiles, Mode::Append);

    // The same batch is not added again.
    let adopt = [&steps[..], &[run_with(Resolution::Adopt), RUN]].concat();
    play_with(Topology::TwoSinks, storage, source, mode, &adopt);

    // The second suggestion is `--adopt`.
    let grow = [&steps[..], &[insert(1), RUN, Step::Follow(1)]].concat();
    play_with(Topology::TwoSinks, storage, source, mode, &grow);
}

#[test]
fn adopting_a_renamed_workspace_does_not_hide_a_new_mask_key() {
    let steps = [
        insert(0),
        backfill(1, 3),
        Step::Edit(Edit::RenameWorkspace),
        Step::Edit(Edit::ToggleMaskKey),
        Step::Converge(1),
    ];
    play(Storage::Sqlite, Source::Days, Mode::Append, &steps);
}

#[test]
fn adopting_a_table_without_its_state_does_not_duplicate_the_days_of_an_earlier_name() {
    for (storage, rename) in [
        (Storage::Sqlite, Edit::RenameScenario),
        (Storage::Delta, Edit::RenameWorkspace),
    ] {
        let steps = [
            insert(2),
            backfill(3, 3),
            Step::Foreign(0, Foreign::DeleteState),
            Step::Edit(rename),
            run_with(Resolution::Adopt),
            // Under the earlier name, the rows can be kept.
            Step::Edit(rename),
            run_with(Resolution::Adopt),
        ];
        play(storage, Source::Days, Mode::Append, &steps);
    }
}

#[test]
fn restored_days_of_an_earlier_name_are_not_appended_again() {
    let steps = [
        insert(2),
        backfill(3, 3),
        BACK_UP,
        Step::Edit(Edit::RenameWorkspace),
        run_with(Resolution::FullRefresh),
        Step::Foreign(0, Foreign::Restore),
        Step::Converge(0),
    ];
    play(Storage::Sqlite, Source::Days, Mode::Append, &steps);
}

#[test]
fn adopted_days_count_as_current() {
    let steps = [
        insert(0),
        backfill(1, 3),
        TOGGLE_FILTER,
        run_with(Resolution::Adopt),
        RUN,
        backfill(1, 3),
    ];
    play(Storage::Delta, Source::Days, Mode::Append, &steps);
}

#[test]
fn an_update_that_is_undone_within_the_overlap_is_undone_in_the_table() {
    let steps = [
        insert(0),
        insert(1),
        RUN,
        update(0, 110, 6),
        RUN,
        Step::Undo(0),
        RUN,
    ];
    play(Storage::Sqlite, Source::Cursor, Mode::Merge, &steps);
}

#[test]
fn a_full_refresh_keeps_the_rows_of_an_archived_file() {
    let steps = [insert(0), Step::Converge(0), Step::RefreshWithoutFile];
    for source in [Source::NewFiles, Source::Days] {
        play(Storage::Sqlite, source, Mode::Append, &steps);
    }
}

#[test]
fn the_row_of_the_last_file_wins_however_the_files_are_batched() {
    let refresh = run_with(Resolution::FullRefresh);
    let steps = [
        insert(0),
        update(0, 110, 6),
        RUN,
        update(0, 120, 9),
        RUN,
        refresh,
    ];
    play(
        Storage::Delta,
        Source::NewFiles,
        Mode::UnorderedMerge,
        &steps,
    );
}

#[test]
fn a_renamed_and_edited_scenario_leaves_no_partition_behind() {
    let steps = [
        insert(0),
        update(1, 110, 9),
        backfill(1, 3),
        Step::Edit(Edit::RenameScenario),
        TOGGLE_FILTER,
        backfill(1, 1),
        Step::Converge(0),
    ];
    play(Storage::Parquet, Source::Days, Mode::Replace, &steps);
}

#[test]
fn a_full_refresh_reloads_the_days_of_an_earlier_name() {
    for rename in [Edit::RenameScenario, Edit::RenameWorkspace] {
        let steps = [
            insert(0),
            backfill(1, 3),
            Step::Edit(rename),
            Step::Edit(Edit::Mask(Mask::None)),
            run_with(Resolution::FullRefresh),
        ];
        play(Storage::Delta, Source::Days, Mode::Merge, &steps);
    }
}

#[test]
fn a_full_refresh_reloads_a_day_whose_repetition_was_interrupted() {
    let force = Command {
        is_forced: true,
        ..PLAIN
    };
    let crash = Crash {
        successes: 0,
        is_after_commit: false,
    };
    let steps = [
        insert(2),
        backfill(1, 3),
        Step::Crash(force, crash),
        Step::Foreign(0, Foreign::Compact),
        run_with(Resolution::FullRefresh),
    ];
    play(Storage::Parquet, Source::Days, Mode::Replace, &steps);
}
