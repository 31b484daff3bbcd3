//! What the load protocol of all databases notices about other tools, shown with SQLite.

use super::checks::EqualityFilter;
use super::database_file;
use super::fixture::Fixture;
use super::load::{Load, replace_by, writer};
use runi_io::connector::{ErasureSpec, StateTarget};
use runi_io::dataset::Resolution;
use runi_io::dataset::RowIntegrity::{self, Diverged, Emptied, Intact};
use runi_model::ir::{DatabaseSystem, WriteMode};
use std::sync::Arc;

const DAYS: [&str; 3] = ["2026-01-01", "2026-01-02", "2026-01-03"];

const BACK_UP: &str = "create table backup as select * from orders";
const RESTORE: &str = "delete from orders; insert into orders select * from backup";

fn table() -> Fixture {
    database_file(DatabaseSystem::Sqlite)
}

fn connect(fixture: &Fixture) -> rusqlite::Connection {
    rusqlite::Connection::open(fixture.root().join("shop.db")).unwrap()
}

fn execute(fixture: &Fixture, statements: &str) {
    connect(fixture).execute_batch(statements).unwrap();
}

fn integrity(fixture: &Fixture) -> RowIntegrity {
    fixture.stored().integrity
}

fn has_external_changes(fixture: &Fixture) -> bool {
    let target = StateTarget {
        root: fixture.root(),
        location: &fixture.location,
    };
    let store = fixture.connector.state().unwrap();
    store.verify_rows(&target, None).unwrap() != Intact
}

/// Appends one row, whose ID is the number of the day.
fn load_day(fixture: &Fixture, day: usize) -> [u64; 3] {
    let name = DAYS[day - 1];
    fixture.load_of(name, &[day as i64]).during(name).run()
}

/// A load of these IDs in each write mode.
fn in_each_mode<'a>(fixture: &'a Fixture, inputs: &str, ids: &[i64]) -> [Load<'a>; 4] {
    let load = || fixture.load_of(inputs, ids);
    [
        load(),
        load().with_key("id"),
        load().with_mode(replace_by("id")),
        load().with_mode(WriteMode::OVERWRITE),
    ]
}

#[test]
fn ordinary_changes_by_other_tools_keep_an_append_table_intact() {
    let fixture = table();
    // The oldest day is a backfill.
    for day in [2, 1, 3] {
        load_day(&fixture, day);
    }

    for change in [
        "insert into orders (id) values (9)",
        "alter table orders add column seen integer; update orders set seen = 1",
        "vacuum",
        "create table copy as select * from orders; drop table orders; \
         alter table copy rename to orders",
        "delete from orders where id < 3",
    ] {
        execute(&fixture, change);
        assert_eq!(integrity(&fixture), Intact, "{change}");
    }

    execute(&fixture, "delete from orders");
    assert_eq!(integrity(&fixture), Emptied);
}

#[test]
fn a_restore_that_undoes_any_commit_is_noticed() {
    // A day before the oldest, a new day, a day in a gap, a corrected day, and a day that has lost
    // its rows.
    let commits: [(&str, &[i64]); 5] = [
        ("2025-12-31", &[5]),
        ("2026-01-04", &[4]),
        (DAYS[1], &[2]),
        (DAYS[0], &[7]),
        (DAYS[0], &[]),
    ];
    for (day, ids) in commits {
        let fixture = table();
        load_day(&fixture, 1);
        load_day(&fixture, 3);
        execute(&fixture, BACK_UP);
        fixture.load_of("later", ids).during(day).run();

        execute(&fixture, RESTORE);

        assert_eq!(integrity(&fixture), Diverged, "{day}: {ids:?}");
    }
}

#[test]
fn the_days_of_a_restored_table_are_loaded_again_without_duplicates() {
    let fixture = table();
    load_day(&fixture, 1);
    execute(&fixture, BACK_UP);
    load_day(&fixture, 2);
    execute(&fixture, RESTORE);

    assert_eq!(load_day(&fixture, 1), [1, 0, 1]);
    assert_eq!(load_day(&fixture, 2), [1, 0, 0]);
    assert_eq!((fixture.ids(), integrity(&fixture)), (vec![1, 2], Intact));
}

#[test]
fn a_table_that_is_ahead_of_its_state_gets_no_rows_twice() {
    let back_up = "create table backup as select * from runi_datasets";
    let restore = "delete from runi_datasets; insert into runi_datasets select * from backup";

    let batches = table();
    batches.load_of("a", &[1]).run();
    execute(&batches, back_up);
    batches.load_of("b", &[2]).run();
    execute(&batches, restore);
    assert_eq!(batches.load_of("b", &[2]).rejection(), "E0841");

    let days = table();
    load_day(&days, 1);
    load_day(&days, 3);
    execute(&days, back_up);
    load_day(&days, 2);
    execute(&days, restore);
    assert_eq!(load_day(&days, 2), [1, 0, 1]);
}

#[test]
fn tagged_rows_need_a_valid_state() {
    for damage in [
        "drop table runi_datasets",
        "update runi_datasets set document = 'A' || substr(document, 2)",
    ] {
        let fixture = table();
        load_day(&fixture, 1);
        execute(&fixture, damage);

        let mut again = fixture.load_of("corrected", &[2]).during(DAYS[0]);
        assert_eq!(again.rejection(), "E0841", "{damage}");

        again.dataset.resolution = Resolution::Adopt;
        assert_eq!(again.run(), [1, 0, 1], "{damage}");
    }
}

#[test]
fn a_renamed_table_is_not_taken_for_a_new_one() {
    let fixture = table();
    fixture.load_of("a", &[1]).run();
    execute(&fixture, "alter table orders rename to orders_new");

    let target = StateTarget {
        root: fixture.root(),
        location: &fixture.sibling("_new"),
    };
    let renamed = fixture.connector.state().unwrap().load(&target).unwrap();

    assert_eq!((renamed.state, renamed.integrity), (None, Diverged));
}

#[test]
fn rows_that_have_lost_their_tags_are_not_loaded_again() {
    for (change, day) in [
        ("update orders set _runi_load = null", DAYS[1]),
        ("update orders set _runi_load = null where id = 1", DAYS[0]),
    ] {
        let fixture = table();
        load_day(&fixture, 1);
        load_day(&fixture, 2);
        execute(&fixture, change);

        let corrected = fixture.load_of("corrected", &[5]).during(day);
        assert_eq!(corrected.rejection(), "E0841", "{change}");
    }
}

#[test]
fn a_load_is_replaced_after_some_of_its_rows_were_deleted() {
    let fixture = table();
    fixture.load_of("a", &[1, 2]).run();
    execute(&fixture, "delete from orders where id = 1");

    let changes = fixture.load_of("a", &[3]).with_code("second").run();

    assert_eq!((changes, fixture.ids()), ([1, 0, 1], vec![3]));
}

#[test]
fn a_load_is_not_replaced_after_some_of_its_rows_have_lost_their_tags() {
    let fixture = table();
    fixture.load_of("a", &[1, 2]).run();
    execute(&fixture, "update orders set _runi_load = null where id = 1");

    let edited = fixture.load_of("a", &[1, 2]).with_code("second");

    assert_eq!(edited.rejection(), "E0841");
}

#[test]
fn a_forgotten_day_only_loses_rows_if_it_is_forced() {
    let fixture = table();
    for day in [2, 3, 1] {
        load_day(&fixture, day);
    }
    execute(&fixture, "delete from orders where id = 1");
    assert_eq!(integrity(&fixture), Diverged);

    let mut expired = fixture.load_of("expired", &[]).during(DAYS[1]);
    assert_eq!(expired.rejection(), "E0842");

    expired.batch.is_forced = true;
    assert_eq!(expired.run(), [0, 0, 1]);
}

#[test]
fn a_restore_is_noticed_in_each_mode_but_a_copy_is_harmless() {
    for mode in 0..4 {
        let fixture = table();
        in_each_mode(&fixture, "a", &[1, 2])[mode].run();
        execute(&fixture, BACK_UP);
        in_each_mode(&fixture, "b", &[2])[mode].run();

        execute(
            &fixture,
            "create table copy as select * from orders; drop table orders; \
             alter table copy rename to orders; vacuum",
        );
        assert_eq!(integrity(&fixture), Intact, "{mode}");

        execute(&fixture, RESTORE);
        assert_eq!(integrity(&fixture), Diverged, "{mode}");
    }
}

#[test]
fn a_restored_keyed_table_is_loaded_again() {
    let fixture = table();
    fixture.load_of("a", &[1]).with_key("id").run();
    execute(&fixture, BACK_UP);
    let second = fixture.load_of("b", &[2]).with_key("id");
    second.run();
    execute(&fixture, RESTORE);

    assert_eq!(second.run(), [1, 0, 0]);
    assert_eq!((fixture.ids(), integrity(&fixture)), (vec![1, 2], Intact));
}

#[test]
fn an_adoption_only_appends_the_last_batch_again_if_it_is_forced() {
    let fixture = table();
    fixture.load_of("a", &[1]).run();
    execute(&fixture, BACK_UP);
    let mut last = fixture.load_of("b", &[2]);
    last.run();
    execute(&fixture, RESTORE);
    assert_eq!(last.rejection(), "E0841");

    last.dataset.resolution = Resolution::Adopt;
    last.try_run().unwrap();
    assert_eq!((fixture.ids(), integrity(&fixture)), (vec![1], Intact));

    last.batch.is_forced = true;
    assert_eq!(last.run(), [1, 0, 0]);
    last.try_run().unwrap();
    assert_eq!((fixture.ids(), integrity(&fixture)), (vec![1, 2], Intact));
}

#[test]
fn deleting_a_small_last_load_is_not_a_restore() {
    // An overwrite has no other rows.
    for mode in 0..3 {
        let fixture = table();
        in_each_mode(&fixture, "a", &[1, 2])[mode].run();
        in_each_mode(&fixture, "b", &[3])[mode].run();

        execute(&fixture, "delete from orders where id > 1");

        assert_eq!(integrity(&fixture), Intact, "{mode}");
        assert_eq!(in_each_mode(&fixture, "c", &[4])[mode].run(), [1, 0, 0]);
    }
}

#[test]
fn a_restore_that_undoes_a_commit_without_rows_is_noticed() {
    let fixture = table();
    fixture.load_of("a", &[1]).run();
    fixture.load_of("b", &[2]).run();
    execute(&fixture, BACK_UP);
    assert_eq!(
        fixture.load_of("b", &[]).with_code("second").run(),
        [0, 0, 1]
    );
    fixture.load_of("c", &[]).with_code("second").run();

    execute(&fixture, RESTORE);

    assert_eq!(integrity(&fixture), Diverged);
}

#[test]
fn a_restore_that_undoes_a_delete_without_marks_is_noticed() {
    let fixture = table();
    let other = |ids: &[i64], code: &str| {
        let mut load = fixture.load_of("b", ids).with_code(code);
        load.dataset.writer = "shop/dev/other".to_owned();
        load.run()
    };
    other(&[2], "other");
    // The last load of a scenario cannot be marked.
    fixture.load_of("a", &[1]).run();
    execute(&fixture, BACK_UP);
    assert_eq!(other(&[], "edited"), [0, 0, 1]);
    assert_eq!(integrity(&fixture), Intact);

    execute(&fixture, RESTORE);

    assert_eq!(integrity(&fixture), Diverged);
}

#[test]
fn a_rerun_repairs_a_table_that_is_overwritten_or_merged_in_full() {
    let changes = [
        "delete from orders where id = 1",
        "update orders set note = 'edited' where id = 1",
    ];
    for (mode, change) in [1, 3]
        .into_iter()
        .flat_map(|it| changes.map(|sql| (it, sql)))
    {
        let fixture = table();
        let loads = in_each_mode(&fixture, "a", &[1, 2]);
        loads[mode].run();
        execute(
            &fixture,
            "alter table orders add column seen integer; update orders set seen = 1",
        );
        assert!(!has_external_changes(&fixture), "{mode}");

        // Reading the state does not scan the table.
        execute(&fixture, change);
        assert_eq!(integrity(&fixture), Intact, "{mode}: {change}");
        assert!(has_external_changes(&fixture), "{mode}: {change}");

        loads[mode].run();
        let query = "select count(*) from orders where note is not 'edited'";
        let rows: i64 = connect(&fixture)
            .query_row(query, [], |row| row.get(0))
            .unwrap();
        assert_eq!(rows, 2, "{mode}: {change}");
        assert!(!has_external_changes(&fixture), "{mode}: {change}");
    }
}

#[test]
fn a_repair_does_not_undo_an_erasure() {
    for mode in [1, 3] {
        let fixture = table();
        let loads = in_each_mode(&fixture, "a", &[1, 2]);
        loads[mode].run();

        let spec = ErasureSpec {
            root: fixture.root(),
            location: &fixture.location,
            interrupt: &Arc::default(),
            before_purge: &|| Ok(()),
        };
        let mut subject = EqualityFilter {
            column: "id".to_owned(),
            value: 2,
        };
        let eraser = fixture.connector.eraser().unwrap();
        eraser.erase(&spec, &mut subject).unwrap();
        execute(&fixture, "update orders set id = 14, note = null");

        assert_eq!(loads[mode].rejection(), "E0841", "{mode}");
        assert_eq!(fixture.ids(), [14], "{mode}");
    }
}

#[test]
fn the_load_of_another_scenario_does_not_hide_a_change() {
    let fixture = table();
    let other = |inputs: &str, ids: &[i64]| {
        let mut load = fixture
            .load_of(inputs, ids)
            .with_key("id")
            .with_code("other");
        load.dataset.writer = "shop/dev/other".to_owned();
        load.run();
    };
    let own = fixture.load_of("a", &[1]).with_key("id");
    own.run();
    other("b", &[2]);

    execute(&fixture, "delete from orders where id = 1");
    other("c", &[3]);
    assert!(writer(fixture.stored()).needs_repair);

    own.run();
    assert_eq!(fixture.ids(), [1, 2, 3]);
    let writers = fixture.stored().state.unwrap().writers;
    assert!(writers.values().all(|writer| !writer.needs_repair));
}

#[test]
fn a_restore_from_before_a_rewrite_is_noticed() {
    for day in [None, Some(DAYS[0])] {
        let fixture = table();
        let load = |inputs: &str| {
            let load = fixture.load_of(inputs, &[1]);
            match day {
                Some(day) => load.during(day),
                None => load,
            }
        };
        load("a").run();
        execute(&fixture, BACK_UP);

        // The rows of a rewrite bring their own tags.
        let query = "select _runi_load from orders";
        let tag: i64 = connect(&fixture)
            .query_row(query, [], |row| row.get(0))
            .unwrap();
        let mut rewrite = fixture.load_of("", &[1]).with_mode(WriteMode::OVERWRITE);
        rewrite.dataset.rewrites = Some(fixture.stored().state.unwrap().data_version);
        rewrite.tag = Some(tag);
        rewrite.run();
        assert_eq!(integrity(&fixture), Intact, "{day:?}");

        execute(&fixture, "create table rewritten as select * from orders");
        execute(&fixture, RESTORE);
        assert_eq!(integrity(&fixture), Diverged, "{day:?}");

        // The rewritten rows still belong to their load.
        execute(&fixture, &RESTORE.replace("backup", "rewritten"));
        assert_eq!(load("a").with_code("second").run(), [1, 0, 1], "{day:?}");
    }
}

#[test]
fn a_load_is_not_replaced_after_another_scenario_has_upserted_its_rows() {
    let fixture = table();
    fixture.load_of("a", &[1, 2]).run();
    let mut upsert = fixture.load_of("b", &[1]).with_key("id").with_code("other");
    upsert.dataset.writer = "shop/dev/other".to_owned();
    upsert.dataset.scenario = "other".to_owned();
    upsert.run();

    let edited = fixture.load_of("a", &[1, 2]).with_code("second");

    assert_eq!(edited.rejection(), "E0841");
}

#[test]
fn marks_spare_the_last_load_of_another_scenario() {
    let fixture = table();
    fixture.load_of("a", &[1]).run();
    let mut other = fixture.load_of("b", &[2]).with_code("other");
    other.dataset.writer = "shop/dev/other".to_owned();
    other.run();

    fixture.load_of("a", &[3]).with_code("second").run();

    assert_eq!(fixture.ids(), [2, 3]);
}

#[test]
fn a_table_without_state_gets_no_rows_twice() {
    for (mode, is_tagged) in (0..4).flat_map(|mode| [(mode, true), (mode, false)]) {
        let fixture = table();
        let loads = in_each_mode(&fixture, "a", &[1, 2]);
        let load = &loads[mode];
        load.run();
        execute(&fixture, "delete from runi_datasets");
        if !is_tagged {
            execute(&fixture, "update orders set _runi_load = null");
        }

        let is_append = load.dataset.mode == WriteMode::Append;
        if is_append || is_tagged && load.dataset.keeps_rows() {
            assert_eq!(load.rejection(), "E0841", "{mode} {is_tagged}");
        } else {
            load.run();
        }
        assert_eq!(fixture.ids(), [1, 2], "{mode} {is_tagged}");
    }
}

#[test]
fn an_append_adopts_the_rows_of_another_tool() {
    let fixture = table();
    execute(
        &fixture,
        "create table orders (id integer, note text); insert into orders (id) values (8)",
    );
    let mut first = fixture.load_of("a", &[1]);
    assert_eq!(first.rejection(), "E0841");

    first.dataset.resolution = Resolution::Adopt;
    first.run();
    execute(&fixture, "delete from orders where id = 1");

    assert_eq!(fixture.load_of("b", &[2]).run(), [1, 0, 0]);
    assert_eq!(fixture.ids(), [2, 8]);
}

#[test]
fn a_large_state_is_stored_in_parts() {
    let fixture = table();
    let mut load = fixture.load_of("a", &[1]).with_mode(replace_by("id"));
    load.dataset.owner.name = "x".repeat(500_000);
    load.run();

    let query = "select count(*) from runi_datasets";
    let parts: i64 = connect(&fixture)
        .query_row(query, [], |row| row.get(0))
        .unwrap();

    assert_eq!(parts, 3);
    assert!(fixture.stored().state.unwrap().owner == load.dataset.owner);
}

#[test]
fn an_overwrite_keeps_the_rows_that_other_tables_refer_to() {
    let fixture = table();
    execute(
        &fixture,
        "create table orders (id integer primary key, note text, dropped text); \
         create table items (id integer references orders); \
         insert into orders values (1, 'old', 'old'), (9, 'old', 'old'); \
         insert into items values (1)",
    );
    let overwrite = |ids: &[i64]| fixture.load_of("a", ids).with_mode(WriteMode::OVERWRITE);

    assert_eq!(overwrite(&[1, 2]).run(), [1, 1, 1]);
    assert_eq!(fixture.ids(), [1, 2]);
    let query = "select count(dropped) from orders";
    let kept: i64 = connect(&fixture)
        .query_row(query, [], |row| row.get(0))
        .unwrap();
    assert_eq!(kept, 0);

    // A duplicate key, and a missing row that is still referenced.
    assert_eq!(overwrite(&[1, 1]).rejection(), "E0822");
    assert_eq!(overwrite(&[2]).rejection(), "E0822");
}

#[test]
fn an_error_of_a_check_does_not_quote_its_row() {
    let fixture = table();
    execute(
        &fixture,
        "create table orders (id integer check (json_extract('{}', id || '') is null), note text)",
    );

    let error = fixture.load_of("a", &[7346119]).try_run().unwrap_err();

    assert_eq!(error.code(), "E0822");
    assert!(!error.to_string().contains("7346119"), "{error}");
}
