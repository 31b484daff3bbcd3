//! The guarantees of the connector traits. Those of an optional trait apply if it is implemented.

use super::fixture::{Fixture, commit};
use arrow::array::{AsArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type};
use runi_io::StorageError;
use runi_io::connector::{DeliveryGuarantee, ErasureFilter, ErasureSpec, RowMatches};
use runi_io::sink::{BatchIdentity, CheckpointChange, CommitOutcome, NO_CHECKPOINT, NewCheckpoint};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) fn a_missing_location_is_no_input(fixture: &Fixture) {
    let mut missing = fixture.location.clone();
    missing.path.push_str("_missing");

    let error = fixture.open(&missing).err();
    assert!(
        matches!(error, Some(StorageError::NoInput { .. })),
        "{error:?}"
    );
}

pub(super) fn rows_round_trip(fixture: &Fixture) {
    fixture.load(&[1, 2, 3]);
    assert_eq!(fixture.ids(), [1, 2, 3]);

    fixture.load(&[4]);
    assert_eq!(fixture.ids(), fixture.expected(&[1, 2, 3], &[4]));
}

pub(super) fn uncommitted_rows_are_invisible(fixture: &Fixture) {
    fixture.load(&[1]);

    let staged = fixture.stage(&fixture.connector, &[2]).unwrap();
    assert_eq!(fixture.ids(), [1]);
    drop(staged);

    fixture.prepare_and_crash(&[3], &BatchIdentity::default());
    assert_eq!(fixture.ids(), [1]);
}

pub(super) fn an_abort_leaves_no_rows_or_locks(fixture: &Fixture) {
    fixture.load(&[1]);

    drop(fixture.prepare(&[2], &BatchIdentity::default()));
    assert_eq!(fixture.ids(), [1]);

    fixture.load(&[3]);
    assert_eq!(fixture.ids(), fixture.expected(&[1], &[3]));
}

pub(super) fn a_commit_can_be_repeated(fixture: &Fixture) {
    let (mut staged, prepared) = fixture.prepare(&[1, 2], &BatchIdentity::default());
    staged.keep(true);
    assert_eq!(
        commit(&fixture.connector, &prepared),
        CommitOutcome::Published
    );
    assert_eq!(
        commit(&fixture.reconnect(), &prepared),
        CommitOutcome::Published
    );

    let mut ids = fixture.ids();
    if fixture.connector.delivery() == DeliveryGuarantee::AtLeastOnce {
        ids.dedup();
    }
    assert_eq!(ids, [1, 2]);
}

pub(super) fn another_process_completes_a_commit(fixture: &Fixture) {
    fixture.load(&[1]);
    let prepared = fixture.prepare_and_crash(&[2], &BatchIdentity::default());

    assert_eq!(
        commit(&fixture.reconnect(), &prepared),
        CommitOutcome::Published
    );
    assert_eq!(fixture.ids(), fixture.expected(&[1], &[2]));
}

pub(super) fn a_concurrent_writer_is_rejected_or_serialized(fixture: &Fixture) {
    let mut first = fixture.stage(&fixture.connector, &[2]).unwrap();

    let rival = fixture.reconnect();
    let expected = match fixture.stage(&rival, &[1]) {
        Err(StorageError::Busy { .. }) => vec![2],
        second => {
            let mut second = second.unwrap();
            let prepared = second.prepare(&BatchIdentity::default()).unwrap();
            second.keep(true);
            assert_eq!(commit(&rival, &prepared), CommitOutcome::Published);
            fixture.expected(&[1], &[2])
        }
    };

    let prepared = first.prepare(&BatchIdentity::default()).unwrap();
    first.keep(true);
    assert_eq!(
        commit(&fixture.connector, &prepared),
        CommitOutcome::Published
    );
    assert_eq!(fixture.ids(), expected);
}

pub(super) fn a_late_recovery_keeps_newer_rows(fixture: &Fixture) {
    fixture.load(&[1]);
    let late = fixture.prepare_and_crash(&[3], &BatchIdentity::default());
    fixture.load(&[2]);

    let mut expected = fixture.expected(&[1], &[2]);
    let outcome = commit(&fixture.reconnect(), &late);
    // A late overwrite may count as committed and since replaced, but never wins.
    if outcome == CommitOutcome::Published && fixture.mode.keeps_rows() {
        expected.push(3);
    }
    assert_eq!(fixture.ids(), expected);
}

pub(super) fn a_new_run_sees_a_commit_while_an_older_run_reads(fixture: &Fixture) {
    fixture.load(&[1]);
    let _older = fixture.open(&fixture.location).unwrap();

    fixture.load(&[2]);
    assert_eq!(fixture.ids(), fixture.expected(&[1], &[2]));
}

pub(super) fn a_checkpoint_commits_with_its_rows(fixture: &Fixture) {
    let Some(store) = fixture.connector.checkpoints() else {
        return;
    };
    let stored = |writer| store.checkpoint(&fixture.target(writer), "out").unwrap();
    let batch = BatchIdentity {
        writer_id: "writer".to_owned(),
        checkpoint: Some(CheckpointChange {
            start: NO_CHECKPOINT,
            found: [("out".to_owned(), NO_CHECKPOINT)].into(),
            refilled: BTreeSet::new(),
            is_idle: false,
            is_stream: false,
            next: Some(NewCheckpoint {
                id: 7,
                bytes: Arc::from(*b"offset"),
            }),
        }),
        ..BatchIdentity::default()
    };
    assert_eq!(stored("writer"), None);

    let prepared = fixture.prepare_and_crash(&[1], &batch);
    assert_eq!(stored("writer"), None);

    assert_eq!(
        commit(&fixture.reconnect(), &prepared),
        CommitOutcome::Published
    );
    assert_eq!(stored("writer").unwrap(), b"offset");
    assert_eq!(stored("other"), None);

    // A second run that started from the same checkpoint would duplicate the rows.
    let mut stale = fixture.stage(&fixture.connector, &[1]).unwrap();
    assert!(stale.prepare(&batch).is_err());
    drop(stale);
    assert_eq!(fixture.ids(), [1]);
}

pub(super) fn markers_belong_to_their_writer(fixture: &Fixture) {
    let Some(store) = fixture.connector.markers() else {
        return;
    };
    // The markers of a table are in that table. Those of files are in their directory.
    if fixture.location.format.is_table() {
        fixture.load(&[1]);
    }
    let (own, other) = (fixture.target("writer"), fixture.target("other"));
    assert!(store.markers(&own).unwrap().is_empty());

    store.add_marker(&own, "a").unwrap();
    store.add_marker(&own, "b").unwrap();

    let mut markers = fixture
        .reconnect()
        .markers()
        .unwrap()
        .markers(&own)
        .unwrap();
    markers.sort();
    assert_eq!(markers, ["a", "b"]);
    assert!(store.markers(&other).unwrap().is_empty());
}

/// Selects the rows in which `column` has `value`.
struct EqualityFilter {
    column: String,
    value: i64,
}

impl ErasureFilter for EqualityFilter {
    fn columns(&self) -> Vec<&String> {
        vec![&self.column]
    }

    fn needs(&self, column: &str) -> bool {
        column == self.column
    }

    fn suspects(&self, _: &str) -> bool {
        false
    }

    fn match_rows(&mut self, batch: &RecordBatch) -> Result<RowMatches, StorageError> {
        let column = batch.column_by_name(&self.column).unwrap();
        let column = cast(column, &DataType::Int64).unwrap();
        let values = column.as_primitive::<Int64Type>().iter();
        Ok(RowMatches {
            own: values.map(|value| value == Some(self.value)).collect(),
            shared: BooleanBuffer::new_unset(batch.num_rows()),
        })
    }
}

pub(super) fn an_erasure_deletes_only_matching_rows(fixture: &Fixture) {
    let Some(eraser) = fixture.connector.eraser() else {
        return;
    };
    let mut filter = EqualityFilter {
        column: "id".to_owned(),
        value: 2,
    };
    let spec = ErasureSpec {
        root: fixture.root(),
        location: &fixture.location,
        interrupt: &Arc::default(),
        before_purge: &|| Ok(()),
    };
    assert_eq!(eraser.search(&spec, &mut filter).unwrap().own(), 0);

    fixture.load(&[1, 2, 3]);
    assert_eq!(eraser.search(&spec, &mut filter).unwrap().rows, 1);
    assert_eq!(fixture.ids(), [1, 2, 3]);

    assert_eq!(eraser.erase(&spec, &mut filter).unwrap().rows, 1);
    assert_eq!(fixture.ids(), [1, 3]);
    assert_eq!(eraser.search(&spec, &mut filter).unwrap().own(), 0);
}
