//! The guarantees of the connector traits.
//!
//! The check of an optional trait passes if the connector lacks it, but then
//! `the_connector_has_the_declared_traits` fails unless the fixture omits it too.

use super::fixture::{Fixture, OptionalTrait, commit, read_ids, read_rows, rows, stage_rows};
use super::load::replace_by;
use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray};
use arrow::buffer::BooleanBuffer;
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type};
use runi_io::StorageError;
use runi_io::connector::{
    DeliveryGuarantee, DiscoveredDatasets, ErasureFilter, ErasureSpec, RowMatches,
};
use runi_io::dataset::DatasetSpec;
use runi_io::sink::{BatchIdentity, CommitOutcome, SinkSpec};
use runi_io::source::{PartitionOffsets, ReadOptions};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

pub(super) fn the_connector_has_the_declared_traits(fixture: &Fixture) {
    let connector = &fixture.connector;
    assert!(connector.source().is_some() && connector.sink().is_some());

    for (optional, is_implemented) in [
        (OptionalTrait::State, connector.state().is_some()),
        (OptionalTrait::Log, connector.log().is_some()),
        (OptionalTrait::Changes, connector.changes().is_some()),
        (OptionalTrait::Eraser, connector.eraser().is_some()),
        (
            OptionalTrait::Maintenance,
            connector.maintenance().is_some(),
        ),
        (OptionalTrait::Discovery, connector.discovery().is_some()),
    ] {
        assert_eq!(
            is_implemented,
            fixture.traits.contains(&optional),
            "{optional:?}"
        );
    }
}

pub(super) fn a_missing_location_is_no_input(fixture: &Fixture) {
    let error = fixture.open(&fixture.sibling("_missing")).err().unwrap();
    assert!((fixture.is_missing)(&error), "{error:?}");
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
        CommitOutcome::Committed
    );
    assert_eq!(
        commit(&fixture.reconnect(), &prepared),
        CommitOutcome::Committed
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
        CommitOutcome::Committed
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
            assert_eq!(commit(&rival, &prepared), CommitOutcome::Committed);
            fixture.expected(&[1], &[2])
        }
    };

    let prepared = first.prepare(&BatchIdentity::default()).unwrap();
    first.keep(true);
    assert_eq!(
        commit(&fixture.connector, &prepared),
        CommitOutcome::Committed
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
    if outcome == CommitOutcome::Committed && fixture.mode.is_incremental() {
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

pub(super) fn one_commit_covers_two_outputs(fixture: &Fixture) {
    let (sibling, run_id) = (fixture.sibling("_second"), Uuid::now_v7().to_string());
    let outputs = [("first", &fixture.location, 1), ("second", &sibling, 2)];
    let mut staged = outputs.map(|(name, location, id)| {
        let rows = rows(&[id]);
        let spec = SinkSpec {
            name,
            ..fixture.sink_spec(location, &run_id, &rows)
        };
        stage_rows(&fixture.connector, &spec, &rows).unwrap()
    });

    let mut prepared = Vec::new();
    for output in &mut staged {
        prepared.push(output.prepare(&BatchIdentity::default()).unwrap());
        output.keep(true);
    }

    let results = fixture.connector.sink().unwrap().commit(prepared);
    let outcomes: Vec<CommitOutcome> = results.into_iter().map(Result::unwrap).collect();
    assert_eq!(
        outcomes,
        [CommitOutcome::Committed, CommitOutcome::Committed]
    );
    assert_eq!(fixture.ids(), [1]);
    assert_eq!(read_ids(fixture.open(&sibling)), [2]);
}

pub(super) fn an_upsert_replaces_rows_with_the_same_key(fixture: &Fixture) {
    // The compiler allows `mode=merge` only for tables.
    if !fixture.location.format.is_table() {
        return;
    }
    let mode = replace_by("id");

    for (ids, note) in [([1, 2], "old"), ([2, 3], "new")] {
        let ids: ArrayRef = Arc::new(Int64Array::from_iter_values(ids));
        let notes: ArrayRef = Arc::new(StringArray::from(vec![note; 2]));
        let columns = [("id", ids, false), ("note", notes, true)];
        let rows = RecordBatch::try_from_iter_with_nullable(columns).unwrap();
        let run_id = Uuid::now_v7().to_string();
        let spec = SinkSpec {
            mode: &mode,
            dataset: DatasetSpec::anonymous(mode.clone()),
            key_is_unique: true,
            ..fixture.sink_spec(&fixture.location, &run_id, &rows)
        };

        let mut staged = stage_rows(&fixture.connector, &spec, &rows).unwrap();
        let prepared = staged.prepare(&BatchIdentity::default()).unwrap();
        staged.keep(true);
        assert_eq!(
            commit(&fixture.connector, &prepared),
            CommitOutcome::Committed
        );
        staged.keep(false);
    }

    let expected =
        [(1, "old"), (2, "new"), (3, "new")].map(|(id, note)| (id, Some(note.to_owned())));
    assert_eq!(read_rows(fixture.open(&fixture.location)), expected);
}

pub(super) fn a_log_is_read_by_offset(fixture: &Fixture) {
    let Some(source) = fixture.connector.log() else {
        return;
    };
    let spec = fixture.source_spec(&fixture.location);
    let log = source.open_log(&spec).unwrap();
    let read =
        |offsets: &PartitionOffsets| read_ids(log.read(&spec, offsets, &ReadOptions::default()));
    let timeout = Duration::from_secs(60);

    fixture.load(&[1, 2, 3]);
    let before = log.offsets(&PartitionOffsets::new(), timeout).unwrap();
    fixture.load(&[4]);
    let mut added = log.offsets(&before, timeout).unwrap();
    for (partition, range) in &mut added {
        range.start = before[partition].end;
    }

    assert_eq!(read(&before), [1, 2, 3]);
    assert_eq!(read(&added), [4]);
}

pub(super) fn a_written_dataset_is_discovered(fixture: &Fixture) {
    let Some(discovery) = fixture.connector.discovery() else {
        return;
    };
    fixture.load(&[1]);

    let name = fixture.location.path.rsplit('/').next().unwrap().to_owned();
    match discovery
        .discover(&fixture.location, std::slice::from_ref(&name))
        .unwrap()
    {
        DiscoveredDatasets::Tables(tables) => {
            assert!(tables.sql.to_lowercase().contains("note"), "{}", tables.sql);
        }
        DiscoveredDatasets::Schemas { selected, .. } => assert_eq!(selected.len(), 1),
        DiscoveredDatasets::Topics(topics) => {
            discovery
                .describe_topic(&fixture.location, &name, 1)
                .unwrap();
            assert_eq!(topics, [name]);
        }
    }
}

/// Selects the rows in which `column` has `value`.
pub(super) struct EqualityFilter {
    pub(super) column: String,
    pub(super) value: i64,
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
