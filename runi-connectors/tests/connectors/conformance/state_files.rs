//! What only holds for the state of files and partitioned directories.

use super::files;
use super::fixture::{Fixture, commit, read_ids};
use super::load::{intervals, replace_by};
use runi_io::connector::{StateTarget, StoredState};
use runi_io::dataset::{Resolution, RowIntegrity};
use runi_io::sink::{BatchIdentity, CommitOutcome};
use runi_model::ir::{StorageFormat, WriteMode};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const DAYS: [&str; 2] = ["2026-01-01", "2026-01-02"];

fn single_file() -> Fixture {
    files("out", StorageFormat::parquet(), WriteMode::OVERWRITE)
}

fn partitions() -> Fixture {
    files("out", StorageFormat::parquet(), replace_by("id")).partitioned()
}

fn output(fixture: &Fixture) -> PathBuf {
    fixture.root().join(&fixture.location.path)
}

fn partition(fixture: &Fixture, id: i64) -> PathBuf {
    output(fixture).join(format!("id={id}/part-runi.parquet"))
}

fn state_file(fixture: &Fixture) -> PathBuf {
    let output = output(fixture);
    if output.is_dir() {
        return output.join("_runi/state");
    }
    output.with_file_name(format!(
        "_runi/{}.state",
        output.file_name().unwrap().display()
    ))
}

/// Changes only the modification time, as a checkout does.
fn touch(path: &Path) {
    let file = File::options().write(true).open(path).unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
}

#[test]
fn an_anonymous_sink_writes_no_state() {
    for fixture in [single_file(), partitions()] {
        fixture.load(&[1]);
        assert!(!state_file(&fixture).parent().unwrap().exists());

        let mut load = fixture.load_of("a", &[1]);
        load.dataset.resolution = Resolution::Adopt;
        load.run();
        assert!(state_file(&fixture).is_file());
    }
}

#[test]
fn a_copy_is_intact_but_other_bytes_are_not() {
    let (file, directory) = (single_file(), partitions());
    for (fixture, path, changed) in [
        (&file, output(&file), RowIntegrity::Modified),
        (&directory, partition(&directory, 1), RowIntegrity::Diverged),
    ] {
        fixture.load_of("a", &[1]).run();
        touch(&path);
        assert_eq!(fixture.stored().integrity, RowIntegrity::Intact);

        let mut bytes = fs::read(&path).unwrap();
        bytes[10] ^= 1;
        fs::write(&path, bytes).unwrap();
        touch(&path);
        assert_eq!(fixture.stored().integrity, changed);
    }
}

#[test]
fn an_old_state_does_not_describe_a_new_file() {
    let fixture = single_file();
    fixture.load_of("a", &[1]).run();
    let old = fs::read(state_file(&fixture)).unwrap();

    // As if the run was killed between the rows and the state, and its journal was lost.
    fixture.load_of("b", &[2, 3]).run();
    fs::write(state_file(&fixture), old).unwrap();

    assert_eq!(fixture.stored().integrity, RowIntegrity::Modified);
    assert_eq!(fixture.load_of("a", &[1]).run(), [1, 0, 0]);
}

#[test]
fn a_damaged_state_only_stops_a_sink_that_keeps_rows() {
    let (file, directory) = (single_file(), partitions());
    for fixture in [&file, &directory] {
        fixture.load_of("a", &[1, 2]).run();
        fs::write(state_file(fixture), "damaged").unwrap();
        assert_eq!(fixture.stored().state, None);
    }

    file.load_of("b", &[3]).run();
    assert_eq!(file.stored().integrity, RowIntegrity::Intact);

    let mut load = directory.load_of("b", &[3]);
    assert_eq!(load.rejection(), "E0841");
    assert_eq!(directory.count_rows(), 2);

    load.dataset.resolution = Resolution::Adopt;
    load.run();
    assert_eq!(directory.ids(), [1, 2, 3]);
    assert_eq!(directory.stored().integrity, RowIntegrity::Intact);
}

#[test]
fn an_interrupted_repair_does_not_hide_that_the_state_was_deleted() {
    let fixture = partitions();
    fixture.load_of("a", &[1]).run();
    fs::remove_file(state_file(&fixture)).unwrap();
    let mut repair = fixture.load_of("b", &[2]);
    repair.dataset.resolution = Resolution::Adopt;

    // The commit fails after its claim, and its journal is lost.
    let prepared = repair.prepare_and_crash();
    let obstacle = output(&fixture).join("id=2");
    fs::write(&obstacle, "").unwrap();
    fixture.connector.sink().unwrap().commit(vec![prepared]);
    assert!(state_file(&fixture).is_file());

    // Readers must not take the rows for those of another tool, which have no privacy labels.
    let target = StateTarget {
        root: fixture.root(),
        location: &fixture.location,
    };
    let state = fixture.connector.state().unwrap().read_state(&target);
    assert!(matches!(state, Ok(StoredState::Lost)), "{state:?}");

    fs::remove_file(obstacle).unwrap();
    repair.run();
    assert_eq!(fixture.ids(), [1, 2]);
}

#[test]
fn a_missing_partition_is_loaded_again() {
    let fixture = partitions();
    let first = fixture.load_of("a", &[1]).during(DAYS[0]);
    first.run();
    fixture.load_of("b", &[2]).during(DAYS[1]).run();

    fs::remove_file(partition(&fixture, 1)).unwrap();
    assert_eq!(fixture.stored().integrity, RowIntegrity::Modified);
    assert_eq!(intervals(fixture.stored()), DAYS[1..]);

    first.run();
    assert_eq!(fixture.ids(), [1, 2]);
    assert_eq!(fixture.stored().integrity, RowIntegrity::Intact);
    assert_eq!(intervals(fixture.stored()), DAYS);
}

#[test]
fn a_repeated_batch_records_a_foreign_change() {
    let fixture = partitions();
    fixture.load_of("a", &[1]).during(DAYS[0]).run();
    let second = fixture.load_of("b", &[2]).during(DAYS[1]);
    second.run();

    fs::remove_file(partition(&fixture, 1)).unwrap();
    commit(&fixture.reconnect(), &second.prepare_and_crash());

    assert_eq!(fixture.stored().integrity, RowIntegrity::Intact);
    assert_eq!(intervals(fixture.stored()), DAYS[1..]);
}

#[test]
fn an_expired_partition_stays_missing_after_the_next_load() {
    let fixture = partitions();
    fixture.load_of("a", &[1]).during(DAYS[0]).run();
    fixture.load_of("b", &[2]).during(DAYS[1]).run();

    fs::remove_file(partition(&fixture, 1)).unwrap();
    fixture.load_of("c", &[3]).during("2026-01-03").run();

    assert_eq!(intervals(fixture.stored()), [DAYS[1], "2026-01-03"]);
}

#[test]
fn a_partly_missing_interval_does_not_lose_its_other_partitions() {
    let fixture = partitions();
    fixture.load_of("a", &[1, 2]).during(DAYS[0]).run();
    fixture.load_of("b", &[3]).during(DAYS[1]).run();

    fs::remove_file(partition(&fixture, 1)).unwrap();
    assert_eq!(intervals(fixture.stored()), DAYS[1..]);

    let expired = fixture.load_of("c", &[]).during(DAYS[0]);
    assert_eq!(expired.rejection(), "E0842");
}

#[test]
fn the_interval_of_a_restored_partition_is_missing() {
    let fixture = partitions();
    fixture.load_of("a", &[1]).during(DAYS[0]).run();
    let backup = fs::read(partition(&fixture, 1)).unwrap();
    let corrected = fixture.load_of("b", &[1, 1]).during(DAYS[0]);
    corrected.run();

    fs::write(partition(&fixture, 1), backup).unwrap();
    fixture.load_of("c", &[2]).during(DAYS[1]).run();
    assert_eq!(intervals(fixture.stored()), DAYS[1..]);
    assert!(!fixture.stored().state.unwrap().reload_pending.is_empty());

    let expired = fixture.load_of("d", &[]).during(DAYS[0]);
    assert_eq!(expired.rejection(), "E0842");
    assert_eq!(corrected.run(), [2, 0, 1]);
    assert_eq!(intervals(fixture.stored()), DAYS);
}

#[test]
fn a_removed_partition_that_comes_back_is_noticed() {
    let fixture = partitions();
    fixture.load_of("a", &[1, 2]).during(DAYS[0]).run();
    let path = partition(&fixture, 1);
    let backup = fs::read(&path).unwrap();
    fixture.load_of("b", &[2]).during(DAYS[0]).run();

    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, backup).unwrap();
    assert_eq!(fixture.stored().integrity, RowIntegrity::Diverged);
}

#[test]
fn a_new_interval_neither_lists_nor_hides_the_other_partitions() {
    let fixture = partitions();
    fixture.load_of("a", &[1]).during(DAYS[0]).run();

    // A load that saw this file would record it.
    fs::write(output(&fixture).join("notes.txt"), "notes").unwrap();
    fixture.load_of("b", &[2]).during(DAYS[1]).run();

    assert_eq!(fixture.stored().integrity, RowIntegrity::Modified);
    assert_eq!(intervals(fixture.stored()), DAYS);
}

#[test]
fn an_erased_partition_is_not_missing() {
    let mut fixture = partitions();
    fixture.load_of("a", &[1, 2, 2]).during(DAYS[0]).run();

    // An erasure overwrites the directory without a scenario.
    fixture.mode = WriteMode::OVERWRITE;
    fixture.load(&[2]);

    assert_eq!(fixture.stored().integrity, RowIntegrity::Intact);
    assert_eq!(intervals(fixture.stored()), DAYS[..1]);
}

#[test]
fn a_partition_that_is_deleted_after_an_erasure_is_not_loaded_again() {
    let mut fixture = partitions();
    fixture.load_of("a", &[1, 1]).during(DAYS[0]).run();
    fixture.load_of("b", &[2]).during(DAYS[1]).run();

    let mode = std::mem::replace(&mut fixture.mode, WriteMode::OVERWRITE);
    fixture.load(&[1, 2]);
    fixture.mode = mode;

    fs::remove_file(partition(&fixture, 1)).unwrap();
    let repeated = fixture.load_of("a", &[1, 1]).during(DAYS[0]);
    assert_eq!(repeated.rejection(), "E0841");
}

#[test]
fn an_interval_does_not_leave_adopted_partitions_that_may_be_its_own() {
    let fixture = partitions();
    fixture.load_of("a", &[1, 2]).during(DAYS[0]).run();
    fs::remove_file(state_file(&fixture)).unwrap();

    let mut adopted = fixture.load_of("b", &[3]).during("2999-01-01");
    adopted.dataset.resolution = Resolution::Adopt;
    adopted.run();

    for ids in [&[][..], &[1]] {
        let smaller = fixture.load_of("c", ids).during(DAYS[0]);
        assert_eq!(smaller.rejection(), "E0841");
    }

    fs::remove_file(partition(&fixture, 2)).unwrap();
    fixture.load_of("c", &[1]).during(DAYS[0]).run();
    assert_eq!(fixture.ids(), [1, 3]);
}

#[test]
fn the_state_does_not_name_partitions() {
    let fixture = partitions();
    fixture.load_of("a", &[123_456_789_012]).run();

    let state = fs::read_to_string(state_file(&fixture)).unwrap();
    assert!(!state.contains("123456789012"), "{state}");
}

#[test]
fn an_interval_that_deletes_the_last_partition_leaves_a_readable_directory() {
    let fixture = partitions();
    fixture.load_of("a", &[1]).during(DAYS[0]).run();

    let mut empty = fixture.load_of("b", &[]).during(DAYS[0]);
    assert_eq!(empty.rejection(), "E0842");
    empty.dataset.deletes.allows_empty = true;
    empty.run();

    assert!(fixture.open(&fixture.location).is_ok());
    assert_eq!(fixture.ids(), [0; 0]);
}

#[test]
fn concurrent_intervals_cannot_write_the_same_partition() {
    let fixture = partitions();
    let (_staged, late) = fixture
        .load_of("a", &[1, 2])
        .during(DAYS[0])
        .prepare()
        .unwrap();
    fixture.load_of("b", &[2, 3]).during(DAYS[1]).run();

    assert_ne!(commit(&fixture.connector, &late), CommitOutcome::Committed);
    assert_eq!(fixture.ids(), [2, 3]);
    assert_eq!(intervals(fixture.stored()), DAYS[1..]);
}

#[test]
fn an_unfinished_load_retracts_its_interval() {
    let fixture = partitions();
    let first = fixture.load_of("a", &[1]).during(DAYS[0]);
    first.run();
    fixture.load_of("b", &[9]).during(DAYS[1]).run();

    // The commit writes partition 2, and fails at partition 3.
    let (mut staged, prepared) = fixture
        .load_of("c", &[2, 3])
        .during(DAYS[0])
        .prepare()
        .unwrap();
    let obstacle = output(&fixture).join("id=3");
    std::os::unix::fs::symlink("missing", &obstacle).unwrap();
    let results = fixture.connector.sink().unwrap().commit(vec![prepared]);
    assert!(results[0].is_err());

    // Its journal is lost.
    staged.keep(false);
    drop(staged);
    fs::remove_file(obstacle).unwrap();
    assert_eq!(fixture.ids(), [1, 2, 9]);
    assert_eq!(intervals(fixture.stored()), DAYS[1..]);

    first.run();
    assert_eq!(fixture.ids(), [1, 9]);
    assert_eq!(intervals(fixture.stored()), DAYS);
    assert_eq!(fixture.stored().integrity, RowIntegrity::Intact);
}

#[test]
fn an_interval_without_its_own_output_is_missing() {
    for fixture in [single_file(), partitions()] {
        let loads = DAYS.map(|day| fixture.load_of(day, &[1]).during(day).with_own_output());
        for load in &loads {
            load.run();
        }

        let path = fixture.root().join(loads[0].location().path);
        fs::remove_file(&path)
            .or_else(|_| fs::remove_dir_all(&path))
            .unwrap();
        assert_eq!(intervals(fixture.stored_intervals()), DAYS[1..]);

        assert_eq!(loads[0].run(), [1, 0, 0]);
        assert_eq!(read_ids(fixture.open(&loads[0].location())), [1]);
        assert_eq!(intervals(fixture.stored_intervals()), DAYS);
    }
}

#[test]
fn the_last_writer_of_an_interval_owns_its_file() {
    let fixture = single_file();
    let mut load = fixture.load_of("a", &[1]).during(DAYS[0]).with_own_output();
    load.run();

    load.dataset.writer = "shop/prod/load".to_owned();
    load.run();
    assert_eq!(intervals(fixture.stored_intervals()), [""; 0]);
}

#[test]
fn the_state_is_not_written_through_a_link() {
    let (fixture, elsewhere) = (single_file(), tempfile::tempdir().unwrap());
    let mut staged = fixture.load_of("a", &[1]).stage().unwrap();
    std::os::unix::fs::symlink(elsewhere.path(), fixture.root().join("out/_runi")).unwrap();

    let error = staged.prepare(&BatchIdentity::default()).unwrap_err();
    assert!(error.to_string().contains("symbolic link"), "{error}");
    assert_eq!(fs::read_dir(elsewhere.path()).unwrap().count(), 0);
}

#[test]
fn a_journal_declares_the_state_file() {
    let fixture = single_file();
    let prepared = fixture.load_of("a", &[1]).prepare_and_crash();

    let sink = fixture.connector.sink().unwrap();
    let effects = sink.local_effects(&prepared).unwrap();
    let name = state_file(&fixture);
    let name = name.strip_prefix(fixture.root()).unwrap();
    assert!(effects.iter().any(|effect| effect.target.ends_with(name)));
}
