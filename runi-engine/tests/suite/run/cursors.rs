//! `since=` delivers each row once, or fails before it writes.

use super::support::{Fixture, counts, write_foreign_rows};
use chrono::{TimeDelta, Utc};
use runi_io::dataset::DatasetState;
use runi_io::source::ReadFiles;
use runi_model::record::RunRecord;
use std::io::Write as _;

const CONTRACT: &str = "contracts/item.contract";
const FIELDS: &str = "  id int64 @required\n  at timestamp(UTC)\n  v int64\n";
const KEY: &str = "  @key(id)\n";

const NOON: &str = "2026-01-05T12:00:00Z";

fn fixture(key: &str, source: &str, mode: &str) -> Fixture {
    let feature = format!(
        "Feature: Load\n\nScenario: Load\n  \
         @source(type=csv, path=\"in/*.csv\", contract=Item, {source}) as src\n  \
         @sink(type=delta, path=\"out/dst\", contract=Item, mode={mode})\n  \
         @sink(type=delta, path=\"out/bad\", on=invalid, mode=append)\n"
    );
    Fixture::new(&[
        (CONTRACT, &format!("Contract: Item\n{key}{FIELDS}")),
        ("features/load.dsl", &feature),
    ])
}

fn write(fixture: &Fixture, rows: &str) {
    fixture.write("in/a.csv", format!("id,at,v\n{rows}"));
}

#[track_caller]
fn load(fixture: &Fixture, rows: &str) -> RunRecord {
    write(fixture, rows);
    fixture.run(1)
}

/// Asserts that the run fails with `code`, and publishes nothing.
#[track_caller]
fn assert_fails(fixture: &Fixture, rows: &str, code: &str) {
    write(fixture, rows);
    let outcome = fixture.outcome(1);
    let error = outcome.error.unwrap();
    assert_eq!(error.code(), code, "{error}");
    assert!(outcome.record.outputs.is_empty());
}

/// The sorted values of a column of the target.
fn stored(fixture: &Fixture, column: &str) -> Vec<i64> {
    let rows = fixture.table("out/dst");
    let mut values: Vec<i64> = rows
        .iter()
        .map(|row| row[column].as_ref().unwrap().parse().unwrap())
        .collect();
    values.sort_unstable();
    values
}

/// The JSON document of a checkpoint, and the debug output of its files.
pub(super) fn checkpoint_text(compressed: &[u8]) -> String {
    let bytes = zstd::decode_all(compressed).unwrap();
    let (document, files) = bytes.split_at(bytes.iter().position(|it| *it == b'\n').unwrap() + 1);
    let files: (ReadFiles, ReadFiles) = postcard::from_bytes(files).unwrap();
    format!("{}{files:?}", str::from_utf8(document).unwrap())
}

/// The [`checkpoint_text`] of all versions of the target.
pub(super) fn checkpoints(fixture: &Fixture) -> String {
    let states = fixture.contents("out/dst/_delta_log/_runi");
    let texts = states.values().map(|bytes| {
        let writers = DatasetState::decode(bytes).unwrap().writers;
        let checkpoint = writers.into_values().next().unwrap().checkpoint.unwrap();
        checkpoint_text(&checkpoint.bytes)
    });
    texts.collect()
}

#[test]
fn rows_at_the_boundary_and_late_rows_arrive_once() {
    for (key, mode) in [(KEY, "merge"), (KEY, "append"), ("", "append")] {
        let fixture = fixture(key, "since=at", mode);
        let first = format!("1,{NOON},1\nx,{NOON},1\nmalformed\n");
        load(&fixture, &first);

        let more = format!("{first}2,{NOON},1\n3,2026-01-05T11:59:00Z,1\n4,,1\n");
        let record = load(&fixture, &more);
        assert_eq!(counts(&record, "src"), [6, 4, 0, 2], "{mode}");
        assert_eq!(counts(&record, "src#since"), [4, 3, 0, 1], "{mode}");

        assert!(load(&fixture, &more).outputs.is_empty(), "{mode}");
        assert_eq!(stored(&fixture, "id"), [1, 2, 3, 4], "{mode}");
        assert_eq!(fixture.table("out/bad").len(), 2, "{mode}");
    }
}

/// Moves the mark from just before [`NOON`] to the year 2200, as a wrong clock could have done.
fn move_mark_to_the_future(fixture: &Fixture) {
    let mark = |time: &str| {
        let time = chrono::DateTime::parse_from_rfc3339(time).unwrap();
        format!("\"mark\":{}", time.timestamp_nanos_opt().unwrap())
    };
    let (old, new) = (mark("2026-01-05T11:55:00Z"), mark("2200-01-01T00:00:00Z"));

    for table in ["dst", "bad"] {
        let directory = fixture.path(&format!("out/{table}/_delta_log/_runi"));
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let mut state = DatasetState::decode(&std::fs::read(&path).unwrap()).unwrap();
            let writer = state.writers.values_mut().next().unwrap();
            let checkpoint = writer.checkpoint.as_mut().unwrap();

            let text = String::from_utf8(zstd::decode_all(&checkpoint.bytes[..]).unwrap()).unwrap();
            assert!(text.contains(&old), "{text}");
            let edited = text.replace(&old, &new);
            checkpoint.bytes = zstd::encode_all(edited.as_bytes(), 1).unwrap().into();
            std::fs::write(path, state.encode()).unwrap();
        }
    }
}

#[test]
fn a_mark_in_the_future_hides_no_rows() {
    for mode in ["merge", "append"] {
        let fixture = fixture(KEY, "since=at", mode);
        let first = format!("1,{NOON},1\nx,{NOON},1\n");
        load(&fixture, &first);
        move_mark_to_the_future(&fixture);

        let rows = format!("{first}2,2026-01-06T12:00:00Z,1\n");
        if mode == "append" {
            assert_fails(&fixture, &rows, "E0846");
        } else {
            let notices = load(&fixture, &rows).notices;
            assert!(notices.iter().any(|it| it.contains("in the future")));
            assert_eq!(stored(&fixture, "id"), [1, 2]);
        }
    }
}

#[test]
fn identical_rows_are_counted() {
    let fixture = fixture("", "since=at", "append");
    for copies in [2, 3, 3] {
        load(&fixture, &format!("1,{NOON},1\n").repeat(copies));
        assert_eq!(stored(&fixture, "id").len(), copies);
    }
}

#[test]
fn a_merge_gets_each_update_within_one_tick() {
    let fixture = fixture(KEY, "since=at", "merge");
    for value in [1, 2, 1] {
        load(&fixture, &format!("1,{NOON},{value}\n"));
        assert_eq!(stored(&fixture, "v"), [value]);
    }
}

#[test]
fn a_merge_gets_an_update_that_restores_an_earlier_cursor_value() {
    let fixture = fixture(KEY, "since=at", "merge");
    for (minute, value) in [(0, 1), (1, 2), (0, 1), (1, 2)] {
        let rows = format!("1,2026-01-05T12:0{minute}:00Z,{value}\n2,{NOON},9\n");
        load(&fixture, &rows);
        assert_eq!(stored(&fixture, "v"), [value, 9]);
    }
}

#[test]
fn beside_an_append_only_a_superseded_row_is_delivered_again() {
    let fixture = fixture(KEY, "since=at", "merge");
    fixture.replace(
        "features/load.dsl",
        " as src\n",
        " as src\n  @sink(type=delta, path=\"out/log\", name=log, mode=append)\n",
    );
    let original = format!("1,{NOON},1\n2,{NOON},8\n3,{NOON},9\n");
    load(&fixture, &original);
    load(&fixture, &format!("1,2026-01-05T12:01:00Z,2\n2,{NOON},8\n"));

    let record = load(&fixture, &original);
    assert_eq!(counts(&record, "src#since"), [3, 1, 0, 2]);
    assert_eq!(stored(&fixture, "v"), [1, 8, 9]);
}

#[test]
fn without_a_key_an_undone_change_fails_beside_an_append() {
    let fixture = fixture("", "since=at", "append");
    fixture.write(
        "contracts/latest.contract",
        format!("Contract: Latest\n{KEY}{FIELDS}"),
    );
    fixture.replace(
        "features/load.dsl",
        " as src\n",
        " as src\n  @sink(type=delta, path=\"out/latest\", contract=Latest, mode=merge)\n",
    );

    // A row that is briefly gone has not been replaced.
    let (original, other) = (format!("1,{NOON},1\n"), format!("2,{NOON},9\n"));
    for rows in [
        &format!("{original}{other}"),
        &other,
        &format!("{original}{other}"),
    ] {
        load(&fixture, rows);
    }
    assert_eq!(stored(&fixture, "v"), [1, 9]);

    load(&fixture, &format!("1,2026-01-05T12:01:00Z,2\n{other}"));
    assert_fails(&fixture, &format!("{original}{other}"), "E0847");

    fixture.write(CONTRACT, format!("Contract: Item\n{KEY}{FIELDS}"));
    fixture.run(1);
    let latest = fixture.table("out/latest");
    assert!(latest.iter().all(|row| row["v"].as_deref() != Some("2")));
}

#[test]
fn an_append_does_not_get_a_changed_row_again() {
    let keyed = fixture(KEY, "since=id", "append");
    load(&keyed, "1,,1\n2,,1\n");
    let record = load(&keyed, "1,,1\n2,,5\n3,,1\n");
    assert_eq!(stored(&keyed, "id"), [1, 2, 3]);
    assert!(record.notices.concat().contains("not added again"));

    let keyless = fixture("", "since=id", "append");
    load(&keyless, "1,,1\n2,,1\n");
    assert_fails(&keyless, "1,,1\n2,,5\n3,,1\n", "E0847");
}

#[test]
fn a_row_ahead_of_the_clock_does_not_hide_later_ones() {
    // Without a zone, the source may be seven hours behind UTC.
    for (ty, behind) in [("timestamp(UTC)", 0), ("timestamp", 7)] {
        let fixture = fixture(KEY, "since=at, lookback=1h", "append");
        fixture.replace(CONTRACT, "timestamp(UTC)", ty);
        let time = |hours: i64| {
            let time = Utc::now() + TimeDelta::hours(hours - behind);
            let zone = if behind == 0 { "Z" } else { "" };
            format!("{}{zone}", time.format("%Y-%m-%dT%H:%M:%S"))
        };

        let first = format!("1,{},1\n", time(6));
        load(&fixture, &first);
        load(&fixture, &format!("{first}2,{},1\n", time(0)));
        assert_eq!(stored(&fixture, "id"), [1, 2], "{ty}");
    }
}

#[test]
fn dates_zoned_timestamps_and_unsigned_integers_are_cursors() {
    for (ty, value) in [
        ("date", "2026-01-05"),
        ("timestamp(Europe/Paris)", NOON),
        ("uint64", "18446744073709551610"),
    ] {
        let lookback = if ty == "uint64" { "0" } else { "1h" };
        let fixture = fixture("", &format!("since=at, lookback={lookback}"), "append");
        fixture.replace(CONTRACT, "timestamp(UTC)", ty);
        fixture.replace(
            "features/load.dsl",
            "@sink(type=delta, path=\"out/dst\", contract=Item,",
            "@step(name=Ids)\n    @do keep id\n  @sink(type=delta, path=\"out/dst\",",
        );

        load(&fixture, &format!("1,{value},1\n"));
        let record = load(&fixture, &format!("1,{value},1\n2,{value},1\n"));
        assert_eq!(stored(&fixture, "id"), [1, 2], "{ty}");
        assert_eq!(record.checkpoints["src.at"], value);
    }
}

#[test]
fn rows_are_recognized_after_the_contract_has_changed() {
    let fixture = fixture("", "since=at", "append");
    load(&fixture, &format!("1,{NOON},1\n"));

    fixture.write(CONTRACT, format!("Contract: Item\n{FIELDS}  w int64\n"));
    fixture.write(
        "in/a.csv",
        format!("id,at,v,w\n1,{NOON},1,7\n2,{NOON},1,7\n"),
    );
    fixture.run(1);
    assert_eq!(stored(&fixture, "id"), [1, 2]);
}

#[test]
fn a_source_that_has_gone_back_is_reread_or_rejected() {
    let (before, after) = ("100,,1\n200,,1\n", "1,,2\n");

    let merged = fixture(KEY, "since=id, lookback=10", "merge");
    load(&merged, before);
    assert!(load(&merged, "").notices.is_empty());
    assert!(
        load(&merged, after)
            .notices
            .concat()
            .contains("read from the start")
    );
    assert_eq!(stored(&merged, "id"), [1, 100, 200]);

    let appended = fixture(KEY, "since=id, lookback=10", "append");
    load(&appended, before);
    assert_fails(&appended, after, "E0846");
    appended.request().accept_gaps().run().succeeds();
    load(&appended, "1,,2\n2,,2\n");
    assert_eq!(stored(&appended, "id"), [2, 100, 200]);
}

#[test]
fn a_restore_is_noticed_although_a_recent_row_survives() {
    let backup = format!("1,2026-01-01T00:00:00Z,1\n2,{NOON},9\n");
    let updated = format!("1,2026-01-05T12:01:00Z,2\n2,{NOON},9\n");

    let merged = fixture(KEY, "since=at", "merge");
    load(&merged, &updated);
    let notices = load(&merged, &backup).notices.concat();
    assert!(notices.contains("read from the start"), "{notices}");
    assert_eq!(stored(&merged, "v"), [1, 9]);

    let appended = fixture(KEY, "since=at", "append");
    load(&appended, &updated);
    assert_fails(&appended, &backup, "E0846");
}

#[test]
fn deleting_a_recent_row_is_not_a_restore() {
    let remaining = format!("1,2026-01-01T00:00:00Z,1\n2,{NOON},1\n");
    for mode in ["merge", "append"] {
        let fixture = fixture(KEY, "since=at", mode);
        load(&fixture, &format!("{remaining}3,{NOON},1\n"));

        assert!(load(&fixture, &remaining).notices.is_empty(), "{mode}");
    }
}

#[test]
fn deleting_the_only_recent_row_is_not_a_restore() {
    let oldest = "1,2026-01-01T00:00:00Z,1\n";
    let remaining = format!("{oldest}2,2026-01-02T00:00:00Z,1\n");
    let reverted = format!("{remaining}3,2026-01-01T06:00:00Z,0\n");

    for mode in ["merge", "append"] {
        let fixture = fixture(KEY, "since=at", mode);
        load(&fixture, &format!("{remaining}3,{NOON},1\n"));
        if mode == "append" {
            assert_fails(&fixture, oldest, "E0846");
            assert_fails(&fixture, &reverted, "E0846");
        }

        assert!(load(&fixture, &remaining).notices.is_empty(), "{mode}");
        load(&fixture, &format!("{remaining}4,2026-01-06T00:00:00Z,1\n"));
        assert_eq!(stored(&fixture, "id"), [1, 2, 3, 4], "{mode}");
    }
}

#[test]
fn a_restore_is_noticed_among_too_many_rows_to_list() {
    let rows = |old: u32, all: u32| -> String {
        let time = |id: u32| {
            if id < old {
                "2026-01-01T00:00:00Z"
            } else {
                NOON
            }
        };
        (0..all)
            .map(|id| format!("{id},{},1\n", time(id)))
            .collect()
    };
    let fixture = fixture(KEY, "since=at", "merge");
    load(&fixture, &rows(10_000, 110_001));

    let notices = load(&fixture, &rows(10_001, 10_002)).notices.concat();

    assert!(notices.contains("read from the start"), "{notices}");
}

#[test]
fn a_source_that_is_refilled_on_both_sides_of_the_mark_is_reread_or_rejected() {
    let before = "1,2026-01-05T00:00:00Z,1\n2,2026-01-09T00:00:00Z,1\n";
    let after = "3,2026-01-05T00:00:00Z,1\n4,2026-01-10T00:00:00Z,1\n";

    let merged = fixture(KEY, "since=at", "merge");
    load(&merged, before);
    load(&merged, after);
    assert_eq!(stored(&merged, "id"), [1, 2, 3, 4]);

    let appended = fixture(KEY, "since=at", "append");
    load(&appended, before);
    assert_fails(&appended, after, "E0846");
}

#[test]
fn a_source_whose_newest_rows_keep_changing_is_not_refilled() {
    let rows = |day: u32, old: std::ops::Range<u32>| -> String {
        let old = old.map(|id| format!("{id},2026-01-01T00:{id:02}:00Z,1\n"));
        let newest = format!("{},2026-01-{day}T00:00:00Z,1\n", 100 + day / 2);
        old.chain([newest]).collect()
    };

    // The newest row is updated or replaced, while a retention job deletes the oldest ones.
    let fixture = fixture(KEY, "since=at", "append");
    for (day, first) in [(10, 0), (11, 0), (12, 8), (13, 8)] {
        assert!(load(&fixture, &rows(day, first..10)).notices.is_empty());
    }
    assert_eq!(stored(&fixture, "id").len(), 14);
}

#[test]
fn a_renamed_file_is_not_read_again() {
    let fixture = fixture(KEY, "since=last", "append");
    load(&fixture, "1,,1\n2,,1\n");

    for (old, new) in [("in/a.csv", "in/b.csv"), ("in/b.csv", "in/c.csv")] {
        std::fs::rename(fixture.path(old), fixture.path(new)).unwrap();
        fixture.run(1);
        assert_eq!(stored(&fixture, "id"), [1, 2]);
    }

    fixture.write("in/c.csv", "id,at,v\n1,,1\n2,,1\n3,,1\n");
    fixture.run(1);
    assert_eq!(stored(&fixture, "id"), [1, 2, 3]);
}

#[test]
fn a_file_that_is_touched_and_renamed_is_not_read_again() {
    let fixture = fixture("", "since=last", "append");
    load(&fixture, "1,,1\n");
    let file = std::fs::File::open(fixture.path("in/a.csv")).unwrap();
    if file.metadata().unwrap().created().is_err() {
        return test_support::skip("the file system does not record birth times");
    }

    file.set_modified(std::time::SystemTime::now()).unwrap();
    fixture.run(1);
    std::fs::rename(fixture.path("in/a.csv"), fixture.path("in/z.csv")).unwrap();
    fixture.run(1);
    assert_eq!(stored(&fixture, "id"), [1]);
}

#[test]
fn a_file_that_grows_under_changing_names_delivers_each_record_once() {
    // Each action adds a record, renames the file, or both.
    let actions = [
        (true, None),
        (false, Some("in/a.csv")),
        (false, Some("in/b.csv")),
        (true, Some("in/a.csv")),
        (true, Some("in/b.csv")),
    ];
    let fixture = fixture("", "since=last", "append");
    load(&fixture, "0,,1\n");
    let mut path = fixture.path("in/a.csv");
    if path.metadata().unwrap().created().is_err() {
        return test_support::skip("the file system does not record birth times");
    }

    let mut file = std::fs::File::options().append(true).open(&path).unwrap();
    let mut expected = vec![0];
    let pairs = actions
        .iter()
        .flat_map(|first| actions.iter().flat_map(move |second| [first, second]));
    for (step, (grows, name)) in (1..).zip(pairs) {
        if *grows {
            writeln!(file, "{step},,1").unwrap();
            expected.push(step);
        }
        if let Some(name) = name {
            std::fs::rename(&path, fixture.path(name)).unwrap();
            path = fixture.path(name);
        }

        fixture.run(1);
        assert_eq!(stored(&fixture, "id"), expected, "step {step}");
    }
}

#[test]
fn a_rotated_log_delivers_each_record_once() {
    let fixture = fixture("", "since=last", "append");
    load(&fixture, "0,,1\n");
    let metadata = fixture.path("in/a.csv").metadata().unwrap();
    if metadata.created().is_err() {
        return test_support::skip("the file system does not record birth times");
    }

    for round in 1..=4 {
        let mut options = std::fs::File::options();
        let mut log = options.append(true).open(fixture.path("in/a.csv")).unwrap();
        writeln!(log, "{},,1", 2 * round - 1).unwrap();

        // From the third round on, this deletes the oldest file.
        for (old, new) in [("in/a1.csv", "in/a2.csv"), ("in/a.csv", "in/a1.csv")] {
            if fixture.path(old).exists() {
                std::fs::rename(fixture.path(old), fixture.path(new)).unwrap();
            }
        }
        if round % 2 == 0 {
            fixture.run(1);
        }

        let record = load(&fixture, &format!("{},,1\n", 2 * round));
        assert_eq!(stored(&fixture, "id"), Vec::from_iter(0..=2 * round));
        assert_eq!(record.notices, [""; 0]);
    }
}

#[test]
fn a_backup_does_not_make_a_corrected_file_new() {
    let fixture = fixture("", "since=last", "append");
    load(&fixture, "1,,1\n2,,1\n");

    std::fs::copy(fixture.path("in/a.csv"), fixture.path("in/backup.csv")).unwrap();
    assert_fails(&fixture, "1,,1\n2,,5\n", "E0848");
}

/// Loads a log with the IDs 1 and 2, adds ID 3, and copies it as `copytruncate` does.
fn copied_log() -> Fixture {
    let fixture = fixture("", "since=last", "append");
    load(&fixture, "1,,1\n2,,1\n");
    write(&fixture, "1,,1\n2,,1\n3,,1\n");
    std::fs::copy(fixture.path("in/a.csv"), fixture.path("in/a1.csv")).unwrap();
    fixture
}

#[test]
fn the_copy_of_a_log_is_not_appended_before_or_after_the_truncation() {
    let fixture = copied_log();
    let message = ["E0854", "`in/a1.csv` repeats the content of `in/a.csv`"];
    fixture.run_all().fails().errors_contain(&message);

    assert_fails(&fixture, "4,,1\n", "E0848");
    assert_eq!(stored(&fixture, "id"), [1, 2]);

    // The recovery from the error's page.
    std::fs::copy(fixture.path("in/a.csv"), fixture.path("in/b.csv")).unwrap();
    std::fs::copy(fixture.path("in/a1.csv"), fixture.path("in/a.csv")).unwrap();
    std::fs::remove_file(fixture.path("in/a1.csv")).unwrap();
    fixture.run(1);
    assert_eq!(stored(&fixture, "id"), [1, 2, 3, 4]);
}

#[test]
fn accepting_gaps_does_not_append_the_copy_of_a_log() {
    let fixture = copied_log();
    write(&fixture, "4,,1\n");
    fixture.request().accept_gaps().run().succeeds();
    assert_eq!(stored(&fixture, "id"), [1, 2]);

    let notices = fixture.records().pop().unwrap().notices.concat();
    for path in ["`in/a.csv` was skipped", "`in/a1.csv` was skipped"] {
        assert!(notices.contains(path), "{notices}");
    }

    load(&fixture, "4,,1\n5,,1\n");
    assert_eq!(stored(&fixture, "id"), [1, 2, 5]);
}

#[test]
fn a_skipped_backup_is_not_reported_as_appended() {
    let fixture = fixture("", "since=last", "append");
    load(&fixture, "1,,1\n");
    std::fs::copy(fixture.path("in/a.csv"), fixture.path("in/backup.csv")).unwrap();
    write(&fixture, "1,,1\n2,,1\n");

    fixture.request().accept_gaps().run().succeeds();
    assert_eq!(stored(&fixture, "id"), [1, 2]);
    assert_eq!(
        fixture.records().pop().unwrap().notices,
        ["the current content of `in/backup.csv` was skipped"]
    );
}

#[test]
fn a_copy_is_recognized_if_it_was_empty_in_the_last_run() {
    let fixture = fixture("", "since=last", "append");
    fixture.write("in/a1.csv", "id,at,v\n");
    load(&fixture, "1,,1\n");

    fixture.write("in/a1.csv", "id,at,v\n1,,1\n2,,1\n");
    assert_fails(&fixture, "1,,1\n2,,1\n", "E0854");
}

#[test]
fn a_reverted_file_with_a_sensitive_path_is_merged_again() {
    let fixture = fixture("", "since=last", "merge");
    fixture.replace("features/load.dsl", "in/*.csv", "in/email=*/*.csv");
    fixture.write(
        CONTRACT,
        "Contract: Item\n  @key(id)\n  id int64 @required\n  v int64\n  \
         email string @pii(email) @mask(hash)\n",
    );

    for value in [1, 2, 1, 2, 3, 1] {
        fixture.write("in/email=ann/a.csv", format!("id,v\n1,{value}\n"));
        fixture.run(1);
        assert_eq!(stored(&fixture, "v"), [value]);
    }
    assert!(fixture.run(1).outputs.is_empty());

    // An older file that takes the name of a newer one does not count as reverted.
    let [older, newer] = ["in/email=ann/a.csv", "in/email=ann/b.csv"];
    fixture.write(newer, "id,v\n1,5\n");
    fixture.run(1);
    std::fs::rename(fixture.path(older), fixture.path(newer)).unwrap();
    fixture.run(1);
    fixture.write("in/email=ann/c.csv", "id,v\n2,7\n");
    fixture.run(1);
    assert_eq!(stored(&fixture, "v"), [5, 7]);
    assert!(!checkpoints(&fixture).contains("email=ann"));
}

#[test]
fn a_rotated_log_that_leaves_the_source_fails_until_it_is_moved_back() {
    let fixture = fixture("", "since=last", "append");
    load(&fixture, "1,,1\n");
    write(&fixture, "1,,1\n2,,1\n");
    let rename = |old, new| std::fs::rename(fixture.path(old), fixture.path(new)).unwrap();

    rename("in/a.csv", "in/a.csv.1");
    assert_fails(&fixture, "3,,1\n", "E0848");

    rename("in/a.csv.1", "in/a1.csv");
    fixture.run(1);
    assert_eq!(stored(&fixture, "id"), [1, 2, 3]);
}

#[test]
fn a_rename_does_not_hide_a_rewrite() {
    let fixture = fixture("", "since=last", "append");
    load(&fixture, "1,,1\n2,,1\n");
    let metadata = fixture.path("in/a.csv").metadata().unwrap();
    if metadata.created().is_err() {
        return test_support::skip("the file system does not record birth times");
    }

    std::fs::write(fixture.path("in/a.csv"), "id,at,v\n1,,1\n3,,1\n").unwrap();
    std::fs::rename(fixture.path("in/a.csv"), fixture.path("in/b.csv")).unwrap();
    let message = ["E0848", "`in/b.csv`"];
    fixture.run_all().fails().errors_contain(&message);
    assert_eq!(stored(&fixture, "id"), [1, 2]);

    fixture.request().full_refresh().run().succeeds();
    assert_eq!(stored(&fixture, "id"), [1, 3]);
}

#[test]
fn a_renamed_file_is_not_resumed_from_an_outdated_stamp() {
    let fixture = fixture(KEY, "since=last", "merge");
    let rename = |old, new| std::fs::rename(fixture.path(old), fixture.path(new)).unwrap();
    let overwrite = |text: &str| std::fs::write(fixture.path("in/b.csv"), text).unwrap();
    load(&fixture, "1,,1\n");
    rename("in/a.csv", "in/b.csv");
    fixture.run(1);
    overwrite("id,at,v\n1,,2\n");
    fixture.run(1);

    overwrite("id,at,v\n1,,1\n2,,1\n");
    rename("in/b.csv", "in/c.csv");
    fixture.run(1);
    assert_eq!(stored(&fixture, "v"), [1, 1]);
}

#[test]
fn a_reread_by_one_source_does_not_make_another_one_forget_a_file() {
    let fixture = fixture(KEY, "since=last", "merge");
    fixture.write(
        "features/load.dsl",
        r#"Feature: Load

Scenario: Load
  @source(type=csv, path="in/*.csv", contract=Item, since=last) as all_files
  @source(type=csv, path="in/b*.csv", contract=Item, since=last) as b_files
  @step(name=First)
    @do select * from all_files
  @sink(type=delta, path="out/all", contract=Item, mode=merge)
  @step(name=Second)
    @do select * from b_files
  @sink(type=delta, path="out/dst", contract=Item, mode=merge)
"#,
    );
    fixture.write("in/b1.csv", "id,at,v\n1,,1\n");
    load(&fixture, "9,,0\n");
    fixture.write("in/b2.csv", "id,at,v\n1,,2\n");
    fixture.run(1);
    load(&fixture, "9,,5\n");

    std::fs::rename(fixture.path("in/b1.csv"), fixture.path("in/b1x.csv")).unwrap();
    fixture.run(1);
    assert_eq!(stored(&fixture, "v"), [2]);
}

#[test]
fn each_source_recognizes_the_renamed_files_that_it_has_read() {
    let fixture = fixture("", "since=last", "append");
    fixture.replace(
        "features/load.dsl",
        "as src\n",
        "as all_files\n  \
         @source(type=csv, path=\"in/a*.csv\", contract=Item, since=last) as a_files\n  \
         @step(name=Both)\n    \
         @do select * from all_files union all select id * 10, at, v from a_files\n",
    );
    fixture.write("in/b.csv", "id,at,v\n2,,1\n");
    load(&fixture, "1,,1\n");
    assert_eq!(stored(&fixture, "id"), [1, 2, 10]);

    for (old, new, expected) in [
        ("in/a.csv", "in/a1.csv", [1, 2, 10].as_slice()),
        ("in/b.csv", "in/a2.csv", &[1, 2, 10, 20]),
        ("in/a2.csv", "in/a3.csv", &[1, 2, 10, 20]),
    ] {
        std::fs::rename(fixture.path(old), fixture.path(new)).unwrap();
        fixture.run(1);
        assert_eq!(stored(&fixture, "id"), expected, "{new}");
    }

    let metadata = fixture.path("in/a3.csv").metadata().unwrap();
    if metadata.created().is_err() {
        return test_support::skip("the file system does not record birth times");
    }

    // The file grows while only one of the sources reads it.
    std::fs::rename(fixture.path("in/a3.csv"), fixture.path("in/c.csv")).unwrap();
    fixture.run(1);
    std::fs::write(fixture.path("in/c.csv"), "id,at,v\n2,,1\n3,,1\n").unwrap();
    fixture.run(1);
    std::fs::rename(fixture.path("in/c.csv"), fixture.path("in/a4.csv")).unwrap();
    fixture.run(1);
    assert_eq!(stored(&fixture, "id"), [1, 2, 3, 10, 20, 30]);
}

#[test]
fn a_restarted_sequence_is_not_mistaken_for_old_rows() {
    let fixture = fixture(KEY, "since=id", "append");
    load(&fixture, "1,,1\n2,,1\n");
    assert_fails(&fixture, "1,,7\n2,,7\n3,,7\n", "E0846");
}

#[test]
fn too_many_rows_to_list_are_verified_as_a_whole() {
    let rows: String = (0..=50_000).map(|id| format!("{id},,1\n")).collect();
    let more = format!("{rows}-1,,1\n");

    let appended = fixture(KEY, "since=at", "append");
    load(&appended, &rows);
    assert!(checkpoints(&appended).len() < 5_000);
    assert!(load(&appended, &rows).outputs.is_empty());
    assert_fails(&appended, &more, "E0847");

    let merged = fixture(KEY, "since=at", "merge");
    load(&merged, &rows);
    assert_eq!(counts(&load(&merged, &more), "src#since")[1], 50_002);
}

#[test]
fn fingerprints_of_sensitive_rows_are_keyed() {
    let fixture = fixture(KEY, "since=at", "merge");
    fixture.replace(CONTRACT, "v int64", "v string @pii(pay) @mask(redact)");
    load(&fixture, &format!("1,{NOON},secret-1111\n"));
    assert!(fixture.pipelines()[0].mask_key.is_some());

    let record = load(&fixture, &format!("1,{NOON},secret-2222\n"));
    assert_eq!(counts(&record, "src#since"), [1, 1, 0, 0]);
    assert!(!checkpoints(&fixture).contains("\"key\":null"));
}

#[test]
fn a_table_with_statistics_still_delivers_rows_without_a_value() {
    let fixture = fixture("", "since=last", "append");
    fixture.write(
        "features/copy.dsl",
        "Feature: Copy\n\nScenario: Copy\n  \
         @source(type=delta, path=\"out/dst\", contract=Item, since=at) as src\n  \
         @sink(type=delta, path=\"out/copy\", contract=Item, mode=append)\n",
    );

    for (id, at) in ["2026-01-01T00:00:00Z", NOON, ""].iter().enumerate() {
        fixture.write(&format!("in/{id}.csv"), format!("id,at,v\n{id},{at},1\n"));
        fixture.run_all().succeeds();
    }

    let records = fixture.records();
    let copy = records
        .iter()
        .rfind(|record| record.slug == "copy")
        .unwrap();
    assert_eq!(counts(copy, "src#since"), [2, 1, 0, 1]);
    assert_eq!(fixture.table("out/copy").len(), 3);
}

#[test]
fn only_the_new_records_of_a_grown_file_are_appended() {
    let fixture = fixture(KEY, "since=last", "append");
    let first = "1,,1\nx,,1\nmalformed\n2,,1";
    load(&fixture, first);
    load(&fixture, &format!("{first}\n3,,1\ny,,1\n4,,1"));
    assert_eq!(stored(&fixture, "id"), [1, 2, 3, 4]);
    assert_eq!(fixture.table("out/bad").len(), 3);

    // The last record was not complete.
    let rewritten = format!("{first}\n3,,1\ny,,1\n4,,15\n5,,1\n");
    assert_fails(&fixture, &rewritten, "E0848");
    fixture.request().accept_gaps().run().succeeds();
    load(&fixture, &format!("{rewritten}6,,1\n"));
    assert_eq!(stored(&fixture, "id"), [1, 2, 3, 4, 6]);
}

/// Loads `a.csv` with the IDs 1 and 2, and then `b.csv`, which corrects ID 1 from 80 to 85.
fn load_corrected_file(fixture: &Fixture) {
    load(fixture, &format!("1,{NOON},80\n2,{NOON},1\n"));
    let correction = format!("id,at,v\n1,{NOON},85\nx,,1\nmalformed\n");
    fixture.write("in/b.csv", correction);
    fixture.run(1);
}

#[test]
fn a_rewritten_file_does_not_replace_the_rows_of_later_files() {
    for key in [KEY, "  @key(id, duplicates=keep_last, order=at)\n"] {
        let fixture = fixture(key, "since=last", "merge");
        load_corrected_file(&fixture);

        load(&fixture, &format!("1,{NOON},80\n2,{NOON},22\n"));
        assert_eq!(stored(&fixture, "v"), [22, 85], "{key}");
        assert_eq!(fixture.table("out/bad").len(), 2, "{key}");

        // The later file has also grown.
        let grown = format!("id,at,v\n1,{NOON},85\nx,,1\nmalformed\n3,{NOON},3\ny,,1\n");
        fixture.write("in/b.csv", grown);
        load(&fixture, &format!("1,{NOON},80\n2,{NOON},23\n"));
        assert_eq!(stored(&fixture, "v"), [3, 23, 85], "{key}");
        assert_eq!(fixture.table("out/bad").len(), 3, "{key}");
        assert!(fixture.run(1).outputs.is_empty(), "{key}");
    }
}

#[test]
fn a_rewritten_file_does_not_undo_the_changes_of_another_scenario() {
    let fixture = fixture(KEY, "since=last", "merge");
    load_corrected_file(&fixture);

    let patch = r#"Feature: Patch

Scenario: Patch
  @source(type=csv, path="patch.csv", contract=Item) as patch
  @sink(type=delta, path="out/dst", contract=Item, mode=merge)
"#;
    fixture.write("features/patch.dsl", patch);
    fixture.write("patch.csv", format!("id,at,v\n1,{NOON},90\n"));
    fixture.run_scenario("patch").succeeds();

    write(&fixture, &format!("1,{NOON},80\n2,{NOON},22\n"));
    let message = ["E0848", "another scenario"];
    fixture
        .run_scenario("load")
        .fails()
        .errors_contain(&message);
    assert_eq!(stored(&fixture, "v"), [1, 90]);
}

#[test]
fn a_rewritten_file_does_not_undo_a_foreign_change_that_precedes_the_last_load() {
    let fixture = fixture(KEY, "since=last", "merge");
    load(&fixture, "1,,1\n");
    write_foreign_rows(&fixture, "out/dst", "Overwrite");
    fixture.write("in/b.csv", "id,at,v\n2,,2\n");
    fixture.run(1);

    assert_fails(&fixture, "1,,11\n", "E0848");
    assert_eq!(stored(&fixture, "v"), [1, 2]);
}

#[test]
fn a_rewritten_file_does_not_reverse_the_arrival_of_other_files() {
    let fixture = fixture(KEY, "since=last", "merge");
    fixture.write("in/b9.csv", "id,at,v\n2,,10\n");
    load(&fixture, "1,,1\n");
    fixture.write("in/b10.csv", "id,at,v\n2,,20\n");
    fixture.run(1);

    assert_fails(&fixture, "1,,11\n", "E0848");
    fixture.request().accept_gaps().run().succeeds();
    assert_eq!(stored(&fixture, "v"), [11, 20]);
}

#[test]
fn a_rewritten_file_replaces_the_rows_of_files_that_arrived_before_it() {
    let fixture = fixture(KEY, "since=last", "merge");
    fixture.write("in/history.csv", "id,at,v\n1,,1\n");
    fixture.run(1);

    for value in [20, 300, 4000] {
        load(&fixture, &format!("1,,{value}\n"));
        assert_eq!(stored(&fixture, "v"), [value]);
    }
}

#[test]
fn a_rewritten_file_is_reported_if_a_later_file_is_gone() {
    let fixture = fixture(KEY, "since=last", "merge");
    load(&fixture, "1,,1\n");
    fixture.write("in/b.csv", "id,at,v\n2,,80\n");
    fixture.write("in/c.csv", "id,at,v\n2,,85\n");
    fixture.run(1);
    std::fs::remove_file(fixture.path("in/c.csv")).unwrap();

    let notices = load(&fixture, "1,,22\n").notices.concat();
    assert!(notices.contains("`in/a.csv` was rewritten"), "{notices}");
    assert!(notices.contains("`in/c.csv` is gone"), "{notices}");
    assert_eq!(stored(&fixture, "v"), [22, 85]);
}

#[test]
fn an_export_with_fewer_files_replaces_the_previous_one() {
    let fixture = fixture(KEY, "since=last", "merge");
    fixture.write("in/b.csv", "id,at,v\n2,,2\n");
    load(&fixture, "1,,1\n");
    std::fs::remove_file(fixture.path("in/b.csv")).unwrap();

    load(&fixture, "1,,10\n2,,20\n");
    assert_eq!(stored(&fixture, "v"), [10, 20]);
}

#[test]
fn each_rewritten_file_is_checked_against_the_files_that_arrived_after_it() {
    let fixture = fixture(KEY, "since=last", "merge");
    fixture.write("in/b.csv", "id,at,v\n1,,80\n2,,2\n");
    fixture.write("in/c.csv", "id,at,v\n1,,85\n");
    fixture.run(1);
    load(&fixture, "3,,3\n");

    // `c.csv` arrived before the first rewritten file, but not before the second one.
    fixture.write("in/b.csv", "id,at,v\n1,,80\n2,,22\n");
    assert_fails(&fixture, "3,,44\n", "E0848");
    assert_eq!(stored(&fixture, "v"), [2, 3, 85]);
}

#[test]
fn a_rewritten_file_does_not_quarantine_the_rows_of_later_files_twice() {
    let fixture = fixture(KEY, "since=last", "merge");
    fixture.replace(
        "features/load.dsl",
        "as src\n",
        "as src\n  @step(name=Checked)\n    @do v = v + v\n",
    );
    load(&fixture, "1,,1\n");
    fixture.write("in/b.csv", "id,at,v\n2,,9223372036854775807\n");
    fixture.run(1);

    assert_fails(&fixture, "1,,11\n", "E0848");
    fixture.request().accept_gaps().run().succeeds();
    assert_eq!(stored(&fixture, "v"), [22]);
    assert_eq!(fixture.table("out/bad").len(), 1);
}

#[test]
fn a_literal_quote_does_not_hide_the_end_of_a_grown_file() {
    for arguments in ["since=last, quote=none", r#"since=last, escape="\\""#] {
        let fixture = fixture(KEY, arguments, "append");
        let first = "1,,1\n2,,\"a\\\"b\"\n";
        load(&fixture, first);
        load(&fixture, &format!("{first}3,,1\n"));
        assert_eq!(stored(&fixture, "id"), [1, 3], "{arguments}");
    }
}

#[test]
fn a_grown_file_is_read_in_full_for_a_total_of_its_rows() {
    let fixture = Fixture::new(&[
        (
            CONTRACT,
            "Contract: Line\n  id int64 @required\n  file string @required\n\n\
             Contract: Total\n  @key(file)\n  file string @required\n  n int64\n",
        ),
        (
            "features/load.dsl",
            "Feature: Load\n\nScenario: Load\n  \
             @source(type=csv, path=\"in/*.csv\", contract=Line, since=last, filename=file) as src\n  \
             @step(name=Count)\n    @do select file, count(*) as n from src group by file\n  \
             @sink(type=delta, path=\"out/dst\", contract=Total, mode=merge)\n",
        ),
    ]);

    for rows in ["1\n2\n", "1\n2\n3\n"] {
        fixture.write("in/a.csv", format!("id\n{rows}"));
        fixture.run(1);
    }
    assert_eq!(stored(&fixture, "n"), [3]);
}

#[test]
fn a_sensitive_file_name_is_stored_nowhere() {
    let fixture = fixture("", "since=last, filename=email", "append");
    fixture.write(
        CONTRACT,
        "Contract: Item\n  id int64 @required\n  email string @pii(email) @mask(hash)\n",
    );
    for rows in ["1\nx\n", "1\nx\n2\n"] {
        fixture.write("in/one@example.com.csv", format!("id\n{rows}"));
        fixture.run(1);
    }
    assert_eq!(stored(&fixture, "id"), [1, 2]);

    fixture.write("in/one@example.com.csv", "id\n3\n");
    let error = fixture.outcome(1).error.unwrap().to_string();
    let quarantine = format!("{:?}", fixture.table("out/bad"));
    let log = fixture.text(".runi/runs/log.jsonl");
    for text in [&error, &quarantine, &log] {
        assert!(text.contains("in/***") && !text.contains("one@"), "{text}");
    }
    assert!(!checkpoints(&fixture).contains("one@"));
}
