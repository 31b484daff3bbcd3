//! The guarantees of `StateStore`, and of the sinks that commit its state.
//!
//! These checks only run if the connector has the trait.

use super::fixture::{Fixture, commit, read_ids};
use super::load::{intervals, replace_by, writer};
use runi_io::dataset::{Fingerprint, Resolution, RowIntegrity, StateConflict, StoredCheckpoint};
use runi_io::sink::{CheckpointChange, CommitOutcome, NO_CHECKPOINT};
use runi_model::contract::Mask;
use runi_model::ir::{StorageFormat, WriteMode};
use runi_model::record::NotWritten;
use std::sync::Arc;

const DAYS: [&str; 3] = ["2026-01-01", "2026-01-02", "2026-01-03"];

fn revision(fixture: &Fixture) -> u64 {
    fixture.stored().state.unwrap().revision
}

/// The first checkpoint of a scenario.
fn first_checkpoint() -> CheckpointChange {
    CheckpointChange {
        start: NO_CHECKPOINT,
        found: [("out".to_owned(), NO_CHECKPOINT)].into(),
        reads_all: true,
        has_all_changes: true,
        is_idle: false,
        is_stream: false,
        next: Some(StoredCheckpoint {
            id: 7,
            bytes: Arc::from(*b"offset"),
        }),
    }
}

pub(super) fn a_missing_dataset_has_no_state(fixture: &Fixture) {
    let stored = fixture.stored();
    assert_eq!(
        (stored.state, stored.integrity, stored.has_rows),
        (None, RowIntegrity::Intact, false)
    );
    assert_eq!(fixture.count_rows(), 0);
}

pub(super) fn the_state_commits_with_its_rows(fixture: &Fixture) {
    fixture.load_of("a", &[1, 2]).run();
    let before = fixture.stored();
    assert_eq!(
        (before.integrity, before.has_rows),
        (RowIntegrity::Intact, true)
    );

    let (mut aborted, _) = fixture.load_of("b", &[3]).prepare().unwrap();
    aborted.keep(false);
    drop(aborted);
    assert_eq!(fixture.stored().state, before.state);

    fixture.load_of("b", &[3]).run();
    let (before, after) = (before.state.unwrap(), fixture.stored().state.unwrap());
    assert_eq!((after.id, after.revision), (before.id, before.revision + 1));
    assert_ne!(after.data_version, before.data_version);

    let (_, last) = writer(fixture.stored()).last.unwrap();
    assert_eq!(
        (last.rows, last.input_versions),
        (1, Some(Fingerprint::of(["b"]).into()))
    );
    assert_eq!(fixture.ids(), fixture.expected(&[1, 2], &[3]));
}

pub(super) fn recovery_commits_the_rows_and_the_state_once(fixture: &Fixture) {
    fixture.load_of("a", &[1]).run();
    let before = revision(fixture);

    let prepared = fixture.load_of("b", &[2]).prepare_and_crash();
    assert_eq!((fixture.ids(), revision(fixture)), (vec![1], before));

    for _ in 0..2 {
        let outcome = commit(&fixture.reconnect(), &prepared);
        assert_eq!(outcome, CommitOutcome::Committed);
        assert_eq!(fixture.ids(), fixture.expected(&[1], &[2]));
        assert_eq!(revision(fixture), before + 1);
        assert_eq!(fixture.stored().integrity, RowIntegrity::Intact);
    }
}

pub(super) fn a_superseded_load_changes_nothing(fixture: &Fixture) {
    fixture.load_of("a", &[1]).run();
    let late = fixture.load_of("c", &[3]).prepare_and_crash();
    fixture.load_of("b", &[2]).run();
    let before = fixture.stored().state;

    commit(&fixture.reconnect(), &late);

    let after = fixture.stored();
    assert_eq!(fixture.ids(), fixture.expected(&[1], &[2]));
    assert_eq!(
        (after.state, after.integrity),
        (before, RowIntegrity::Intact)
    );
}

pub(super) fn a_repeated_batch_adds_no_rows(fixture: &Fixture) {
    let mut load = fixture.load_of("a", &[1, 2]);
    load.run();
    let before = fixture.stored().state.unwrap();

    let (outcome, _) = load.try_run().unwrap();
    if fixture.mode.is_incremental() {
        assert_eq!(outcome, CommitOutcome::NotWritten(NotWritten::Unchanged));
        assert_eq!(revision(fixture), before.revision);
    }

    // The inputs were touched, but have the same rows.
    load.batch.input_versions = Some(Fingerprint::of(["touched"]).into());
    load.try_run().unwrap();
    let after = fixture.stored();
    assert_eq!(after.integrity, RowIntegrity::Intact);
    assert_eq!(
        after.state.as_ref().unwrap().data_version,
        before.data_version
    );
    assert_eq!(
        writer(after).last.unwrap().1.input_versions,
        load.batch.input_versions
    );

    load.batch.is_forced = true;
    assert_eq!(load.run(), [2, 0, 2]);
    assert_eq!(fixture.ids(), [1, 2]);
}

pub(super) fn changed_code_replaces_the_last_load(fixture: &Fixture) {
    // This mode itself says which rows are replaced.
    if !fixture.mode.key().is_empty() {
        return;
    }
    fixture.load_of("a", &[1]).run();
    fixture.load_of("b", &[2, 3]).run();

    let changes = fixture.load_of("b", &[4]).with_code("second").run();

    assert_eq!(changes, [1, 0, 2]);
    assert_eq!(fixture.ids(), fixture.expected(&[1], &[4]));
    assert_eq!(writer(fixture.stored()).code, Fingerprint::of(["second"]));
}

pub(super) fn row_changes_are_exact(fixture: &Fixture) {
    assert_eq!(fixture.load_of("a", &[1, 2, 3]).run(), [3, 0, 0]);

    let deleted = match &fixture.mode {
        WriteMode::Append => 0,
        mode if mode.is_incremental() => 1,
        _ => 3,
    };
    assert_eq!(fixture.load_of("b", &[3, 4]).run(), [2, 0, deleted]);
    assert_eq!(fixture.count_rows(), 5 - deleted);
}

pub(super) fn an_upsert_counts_its_updates(fixture: &Fixture) {
    if !fixture.location.format.is_table() {
        return;
    }

    assert_eq!(
        fixture.load_of("a", &[1, 2]).with_key("id").run(),
        [2, 0, 0]
    );
    assert_eq!(
        fixture.load_of("b", &[2, 3, 4]).with_key("id").run(),
        [2, 1, 0]
    );
    assert_eq!(fixture.ids(), [1, 2, 3, 4]);
}

pub(super) fn an_interval_replaces_its_own_rows(fixture: &Fixture) {
    if !fixture.mode.is_incremental() {
        return;
    }
    fixture.load_of("a", &[1, 2]).during(DAYS[0]).run();
    fixture.load_of("b", &[3]).during(DAYS[1]).run();

    assert_eq!(fixture.load_of("c", &[4]).during(DAYS[0]).run(), [1, 0, 2]);
    assert_eq!(fixture.ids(), [3, 4]);

    assert_eq!(fixture.load_of("d", &[]).during(DAYS[1]).run(), [0, 0, 1]);
    assert_eq!(fixture.ids(), [4]);
    assert_eq!(intervals(fixture.stored()), DAYS[..2]);
}

pub(super) fn intervals_commute(fixture: &Fixture) {
    if !fixture.mode.is_incremental() {
        return;
    }
    fixture.load_of("a", &[1]).during(DAYS[0]).run();

    // Both are planned for the same state. A database may hold a transaction until the commit.
    let (staged, second) = fixture
        .load_of("b", &[2])
        .during(DAYS[1])
        .prepare()
        .unwrap();
    let _staged = (!fixture.location.format.is_database()).then_some(staged);
    fixture.load_of("c", &[3]).during(DAYS[2]).run();
    let outcome = commit(&fixture.reconnect(), &second);

    assert_eq!(outcome, CommitOutcome::Committed);
    assert_eq!(fixture.ids(), [1, 2, 3]);
    assert_eq!(fixture.stored().integrity, RowIntegrity::Intact);
    assert_eq!(intervals(fixture.stored()), DAYS);
}

pub(super) fn an_interval_cannot_delete_the_rows_of_another(fixture: &Fixture) {
    if !fixture.mode.is_incremental() {
        return;
    }
    let load = |day, ids| {
        let load = fixture.load_of(day, ids);
        load.during(day).with_mode(replace_by("id"))
    };
    load(DAYS[0], &[1, 2]).run();

    let mut overlapping = load(DAYS[1], &[2, 3]);
    assert_eq!(overlapping.rejection(), "E0842");

    overlapping.dataset.deletes.allows_overlap = true;
    assert_eq!(overlapping.run(), [2, 0, 1]);
    assert_eq!(fixture.ids(), [1, 2, 3]);
}

pub(super) fn intervals_with_their_own_outputs_share_a_state(fixture: &Fixture) {
    // Of the databases, the compiler allows `${start}` in a table name only for PostgreSQL.
    if matches!(fixture.location.format, StorageFormat::Database { .. }) {
        return;
    }
    let load = |inputs, day| {
        fixture
            .load_of(inputs, &[1, 2])
            .during(day)
            .with_own_output()
    };
    assert_eq!(fixture.stored_intervals().state, None);

    load("a", DAYS[0]).run();
    load("b", DAYS[1]).run();
    let corrected = load("c", DAYS[0]);
    assert_eq!(corrected.run(), [2, 0, 2]);

    assert_eq!(read_ids(fixture.open(&corrected.location())), [1, 2]);
    assert_eq!(intervals(fixture.stored_intervals()), DAYS[..2]);
}

pub(super) fn a_checkpoint_commits_with_its_rows(fixture: &Fixture) {
    let mut load = fixture.load_of("a", &[1]);
    load.batch.checkpoint = Some(first_checkpoint());

    let prepared = load.prepare_and_crash();
    assert_eq!(fixture.stored().state, None);

    let outcome = commit(&fixture.reconnect(), &prepared);
    assert_eq!(outcome, CommitOutcome::Committed);
    assert_eq!(writer(fixture.stored()).checkpoint, first_checkpoint().next);

    // A second run that started from the same checkpoint would duplicate the rows.
    assert_eq!(load.rejection(), "E0809");
}

pub(super) fn a_changed_key_is_rejected(fixture: &Fixture) {
    if !fixture.location.format.is_table() {
        return;
    }
    fixture.load_of("a", &[1, 3]).with_key("id").run();

    let load = fixture.load_of("b", &[4]).with_key("note");
    let conflict = fixture.stored().reconcile(&load.dataset).unwrap_err();
    assert!(matches!(conflict, StateConflict::KeyChanged { .. }));
    // A database may reject the key even before it looks at the state.
    load.rejection();
}

pub(super) fn a_changed_mask_is_rejected_if_rows_are_kept(fixture: &Fixture) {
    let masked = |inputs, id, mask, key: &str| {
        let mut load = fixture.load_of(inputs, &[id]);
        load.dataset.layout.columns[1].mask = mask;
        load.dataset.layout.columns[1].mask_key = Some(Fingerprint::of([key]));
        load
    };
    masked("a", 1, Some(Mask::Hash), "key").run();

    let changes = [
        masked("b", 2, Some(Mask::Hash), "other key"),
        masked("b", 2, Some(Mask::Tokenise), "key"),
        masked("b", 2, None, "key"),
    ];
    for load in changes {
        if fixture.mode.is_incremental() {
            assert_eq!(load.rejection(), "E0840");
        } else {
            load.run();

            let mut expected = load.dataset.layout.clone();
            expected.rehashed_at = Some(load.dataset.started_at);
            assert_eq!(fixture.stored().state.unwrap().layout, expected);
        }
    }
}

pub(super) fn a_full_refresh_deletes_all_rows_and_checkpoints(fixture: &Fixture) {
    fixture.load_of("a", &[1, 2]).run();
    let mut last = fixture.load_of("b", &[3]);
    last.batch.checkpoint = Some(CheckpointChange {
        found: [].into(),
        ..first_checkpoint()
    });
    last.run();
    let rows = fixture.count_rows();
    assert_eq!(rows, fixture.ids().len() as u64);

    let mut refresh = fixture.load_of("b", &[4]);
    refresh.dataset.resolution = Resolution::FullRefresh;
    refresh.dataset.layout.columns[1].mask = Some(Mask::Redact);
    assert_eq!(refresh.run(), [1, 0, rows]);

    let stored = fixture.stored();
    assert_eq!(fixture.ids(), [4]);
    assert_eq!(stored.integrity, RowIntegrity::Intact);
    assert_eq!(
        stored.state.as_ref().unwrap().layout,
        refresh.dataset.layout
    );
    assert_eq!(writer(stored).checkpoint, None);
}

pub(super) fn emptying_a_dataset_must_be_allowed(fixture: &Fixture) {
    fixture.load_of("a", &[1, 2]).run();

    let mut empty = fixture.load_of("b", &[]).with_mode(WriteMode::OVERWRITE);
    assert_eq!(empty.rejection(), "E0842");

    empty.dataset.deletes.allows_empty = true;
    assert_eq!(empty.run(), [0, 0, 2]);
    let stored = fixture.stored();
    assert_eq!(
        (fixture.ids(), stored.integrity, stored.has_rows),
        (Vec::new(), RowIntegrity::Intact, false)
    );

    // It has no more rows to lose.
    empty.dataset.deletes.allows_empty = false;
    assert_eq!(empty.run(), [0, 0, 0]);
}

pub(super) fn an_emptied_dataset_is_loaded_again(fixture: &Fixture) {
    let Some(delete_rows) = fixture.delete_rows else {
        return;
    };
    let mut load = fixture.load_of("a", &[1, 2]);
    load.batch.checkpoint = Some(first_checkpoint());
    load.run();

    delete_rows(fixture);
    let stored = fixture.stored();
    assert!(!stored.has_rows);
    assert!(
        stored.state.is_none() || stored.integrity == RowIntegrity::Emptied,
        "{stored:?}"
    );

    assert_eq!(load.run(), [2, 0, 0]);
    assert_eq!(fixture.ids(), [1, 2]);
    assert_eq!(fixture.stored().integrity, RowIntegrity::Intact);
}
